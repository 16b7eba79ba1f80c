//! What a report has of one machine.

use std::collections::BTreeMap;

/// What was collected on one machine.
pub struct Findings {
    /// Its host name, fit to be the name of a directory.
    pub name: String,
    /// How far its clock is ahead of this machine's; `None` if it did not tell.
    pub ahead_ms: Option<i64>,
    /// The contents of each file, by its name.
    pub files: BTreeMap<&'static str, String>,
}
