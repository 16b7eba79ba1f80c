//! How a search has ended. A search that stops at its cap of states has not seen all of them, and is no pass.

use std::fmt;

/// The end of a search, from best to worst. The verdict of several searches is their maximum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// All reachable states were visited, and every property holds.
    Complete,
    /// The search stopped at its cap. It has found nothing so far, and has not looked for traps.
    Capped,
    /// A property is violated, or a counterexample was not reproduced.
    Failed,
}

impl Verdict {
    /// The verdict of one search.
    pub const fn of(is_broken: bool, is_capped: bool) -> Verdict {
        match (is_broken, is_capped) {
            (true, _) => Verdict::Failed,
            (false, true) => Verdict::Capped,
            (false, false) => Verdict::Complete,
        }
    }

    /// The exit code of the program.
    pub const fn exit_code(self) -> u8 {
        match self {
            Verdict::Complete => 0,
            Verdict::Failed => 1,
            Verdict::Capped => 2,
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Verdict::Complete => "complete",
            Verdict::Capped => "CAPPED",
            Verdict::Failed => "FAILED",
        })
    }
}
