//! Configuration errors: key path, reason and suggested fix.

use core::fmt::{self, Write};

use heapless::String;

/// One refusal. It is shown as `place: reason; way out`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckError {
    /// The key path, e.g. `node[2].votes`: the `votes` of the second `[[node]]`.
    pub path: String<48>,
    /// The reason for the error.
    pub reason: String<224>,
    /// The suggested fix.
    pub hint: String<224>,
}

impl CheckError {
    /// Texts that do not fit are truncated.
    pub fn new(path: fmt::Arguments<'_>, reason: fmt::Arguments<'_>, hint: fmt::Arguments<'_>) -> CheckError {
        CheckError { path: truncated(path), reason: truncated(reason), hint: truncated(hint) }
    }
}

fn truncated<const N: usize>(text: fmt::Arguments<'_>) -> String<N> {
    struct Truncate<const N: usize>(String<N>);
    impl<const N: usize> Write for Truncate<N> {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            text.chars().try_for_each(|c| self.0.push(c)).map_err(|_| fmt::Error)
        }
    }
    let mut out = Truncate(String::new());
    // An error only indicates truncation.
    let _ = out.write_fmt(text);
    out.0
}

impl fmt::Display for CheckError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}; {}", self.path, self.reason, self.hint)
    }
}

impl core::error::Error for CheckError {}

/// `refuse!("place"; "reason"; "way out")` is an `Err`. The three are format strings that capture variables.
macro_rules! refuse {
    ($path:literal; $reason:literal; $hint:literal) => {
        Err($crate::config::CheckError::new(format_args!($path), format_args!($reason), format_args!($hint)))
    };
}
pub(crate) use refuse;

/// Receives the refusals of the checks, which continue after a mistake.
pub trait Report {
    /// Takes the outcome of one check. A second refusal of a key is dropped.
    fn note(&mut self, outcome: Result<(), CheckError>);

    /// True if nothing at, above or below this key path was refused. A check asks before it relies on another key than
    /// the one it refuses. `node.votes` stands for the votes of all nodes, and the empty path for everything.
    fn trusts(&self, path: &dyn fmt::Display) -> bool;
}

/// Keeps the first refusal.
impl Report for Result<(), CheckError> {
    fn note(&mut self, outcome: Result<(), CheckError>) {
        if self.is_ok() {
            *self = outcome;
        }
    }

    fn trusts(&self, _place: &dyn fmt::Display) -> bool {
        self.is_ok()
    }
}

/// Why the name is invalid, if it is. Valid names consist of ASCII letters, digits, `-`, `_` and `.`.
pub(super) fn bad_name(name: &str) -> Option<&'static str> {
    if name.is_empty() {
        return Some("the name is empty");
    }
    if name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)) {
        return None;
    }
    Some("the name contains a character that is not allowed")
}
