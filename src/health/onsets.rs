//! The only memory of the health: which reasons have outlasted their grace times.

use super::assess::assess;
use super::facts::Facts;
use super::kinds::{Severity, Subjects, Trouble};

/// Knows for how long each subject has had each kind of trouble without a break.
#[derive(Debug, Clone)]
pub struct Onsets {
    /// Valid for the subjects in `present`.
    since_ms: [[u64; u64::BITS as usize]; Trouble::ALL.len()],
    present: Subjects,
    lasting: Subjects,
}

impl Onsets {
    /// Before the first look.
    pub const NONE: Onsets = Onsets { since_ms: [[0; _]; _], present: Subjects::NONE, lasting: Subjects::NONE };

    /// The subjects that have outlasted a grace time. One stays so until its trouble is gone, even if the grace time
    /// grows, as it does when a node that has failed is booting again.
    pub const fn lasting(&self) -> Subjects {
        self.lasting
    }

    /// Takes a look at the facts.
    pub fn update(&mut self, facts: &Facts<'_>, now_ms: u64) {
        let (mut present, mut lasting) = (Subjects::NONE, Subjects::NONE);
        assess(facts, &mut |reason| {
            if reason.trouble.severity() == Severity::Notice {
                return;
            }
            for (index, one) in reason.each() {
                let since_ms = &mut self.since_ms[reason.trouble as usize][index];
                if !self.present.has(one) {
                    *since_ms = now_ms;
                }
                present.insert(one);
                if self.lasting.has(one) || now_ms >= *since_ms + reason.grace_ms {
                    lasting.insert(one);
                }
            }
        });
        (self.present, self.lasting) = (present, lasting);
    }
}
