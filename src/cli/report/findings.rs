//! One machine's part of a report.

use std::collections::BTreeMap;

/// The files that were collected on one machine.
#[derive(Default)]
pub struct Findings {
    /// Its host name, fit to be the name of a directory.
    pub name: String,
    /// How far its clock is ahead of this machine's; `None` if it did not tell.
    pub ahead_ms: Option<i64>,
    /// The contents of each file, by its name.
    pub files: BTreeMap<&'static str, String>,
    /// At which file the machine stopped answering, and why.
    pub lost: Option<String>,
}

impl Findings {
    /// A sentence for each thing that the reader must know to be missing.
    pub fn gaps(&self) -> impl Iterator<Item = String> {
        let name = &self.name;
        let has_text = |file: &&str| self.files.get(file).is_some_and(|text| !text.trim().is_empty());
        let has_config = ["running.toml", "installed.toml"].iter().any(has_text);
        let lost = self.lost.iter().map(move |why| format!("{name} stopped answering at {why}."));
        lost.chain(
            (!has_config).then(|| format!("{name} has no readable configuration, so its secrets are not known.")),
        )
    }
}
