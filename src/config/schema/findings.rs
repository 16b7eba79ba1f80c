//! Collects the mistakes of a file, and drops those that follow from an earlier one.

use core::fmt::Display;
use std::string::{String, ToString};
use std::vec::Vec;

use super::names::{general, is_within};
use crate::config::refusal::{CheckError, Report};

/// Maximum number of mistakes, and of warnings, that are kept. Nobody reads more, and the file is then probably
/// no configuration at all.
pub const FINDINGS_MAX: usize = 100;

/// A mistake or a warning.
pub(super) struct Finding {
    /// Byte offset in the file; `None`: that of `path`.
    pub at: Option<usize>,
    pub path: String,
    pub what: String,
}

impl Finding {
    fn of(refused: &CheckError) -> Finding {
        Finding { at: None, path: refused.path.as_str().into(), what: refused.to_string() }
    }
}

/// The mistakes and warnings found so far.
#[derive(Default)]
pub struct Findings {
    mistakes: Vec<Finding>,
    warnings: Vec<Finding>,
    /// Refusals that count only if the key path beside them is still trusted in the end.
    deferred: Vec<(Finding, String)>,
    /// Key paths whose values are wrong or unknown. Empty unless there is a mistake.
    distrusted: Vec<String>,
}

impl Findings {
    /// Takes the outcome of a check whose failure leaves the configuration valid.
    pub fn warn(&mut self, outcome: Result<(), CheckError>) {
        if let Err(doubt) = outcome
            && !self.covers(&doubt.path)
            && self.warnings.len() < FINDINGS_MAX
        {
            self.warnings.push(Finding::of(&doubt));
        }
    }

    /// Adds a mistake at a byte offset.
    pub(super) fn add(&mut self, at: usize, what: String) {
        if !self.covers("") {
            self.mistakes.push(Finding { at: Some(at), path: String::new(), what });
        }
    }

    /// Adds a mistake, unless a later check refuses `relies_on`.
    pub(super) fn defer(&mut self, refused: &CheckError, relies_on: String) {
        self.deferred.push((Finding::of(refused), relies_on));
        self.distrust(&refused.path);
    }

    /// Drops all further findings at or below this path.
    pub(super) fn distrust(&mut self, path: &str) {
        if !self.covers(path) {
            self.distrusted.push(path.into());
        }
    }

    /// Would a finding at this path be dropped?
    pub(super) fn covers(&self, path: &str) -> bool {
        self.mistakes.len() >= FINDINGS_MAX || self.distrusted.iter().any(|outer| is_within(path, outer))
    }

    /// The mistakes and the warnings.
    pub(super) fn finish(mut self) -> [Vec<Finding>; 2] {
        for (finding, relies_on) in core::mem::take(&mut self.deferred) {
            if self.trusts(&relies_on) {
                self.mistakes.push(finding);
            }
        }
        [self.mistakes, self.warnings]
    }
}

impl Report for Findings {
    fn note(&mut self, outcome: Result<(), CheckError>) {
        if let Err(refused) = outcome
            && !self.covers(&refused.path)
        {
            self.distrust(&refused.path);
            self.mistakes.push(Finding::of(&refused));
        }
    }

    fn trusts(&self, path: &dyn Display) -> bool {
        let path = path.to_string();
        let touches = |other: &String| {
            let name = general(other);
            let other = if path.contains('[') { other } else { name.trim_end_matches("[]") };
            is_within(other, &path) || is_within(&path, other)
        };
        !self.covers(&path) && !self.distrusted.iter().any(touches)
    }
}
