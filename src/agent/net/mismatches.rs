//! Finds out why the frames of a node are refused, for `status` and the event log. No decision depends on it.

use crate::base::limits::NODES_MAX;
use crate::base::{NodeId, Nonce};
use crate::ui::Mismatch;
use crate::wire::Refusal;

/// How long a mismatch is reported after its last sign.
const REPORTED_MS: u64 = 10_000;

/// The nodes that have a mismatch.
pub type Mismatches = heapless::Vec<(NodeId, Mismatch), NODES_MAX>;

/// The recent frames of one node.
#[derive(Clone, Copy)]
pub struct Signs {
    /// Time of the last valid frame, or of the start of this agent.
    good_ms: u64,
    /// The last nonce other than that of the node's session, and when it first appeared.
    other_nonce: (Nonce, u64),
    /// The last mismatch, and the time of its last sign.
    last: Option<(Mismatch, u64)>,
}

impl Signs {
    /// The state before the first frame.
    pub const fn new(now_ms: u64) -> Signs {
        Signs { good_ms: now_ms, other_nonce: (Nonce(0), now_ms), last: None }
    }

    /// Records a valid frame.
    pub fn accepted(&mut self, now_ms: u64) {
        self.good_ms = now_ms;
        self.last = self.last.filter(|(why, _)| *why == Mismatch::Clone);
    }

    /// Records a refused frame from the node's address. It is ignored if there are recent valid frames: others may
    /// forge frames in the node's name, and while a key is being replaced some are signed with the old one.
    pub fn refused(&mut self, now_ms: u64, refusal: Refusal, suspect_ms: u64) {
        let why = match refusal {
            Refusal::Tag => Mismatch::Key,
            Refusal::Version => Mismatch::Version,
            Refusal::Cluster => Mismatch::Cluster,
            _ => return,
        };
        if now_ms > self.good_ms + suspect_ms {
            self.last = Some((why, now_ms));
        }
    }

    /// Records a signed frame from outside the node's session. A reboot causes those too, but ends the valid frames.
    pub fn other_session(&mut self, now_ms: u64, nonce: Nonce, suspect_ms: u64) {
        if nonce != self.other_nonce.0 {
            self.other_nonce = (nonce, now_ms);
        } else if self.good_ms > self.other_nonce.1 + suspect_ms {
            self.last = Some((Mismatch::Clone, now_ms.min(self.good_ms)));
        }
    }

    /// The mismatch to report now.
    pub fn mismatch(&self, now_ms: u64) -> Option<Mismatch> {
        self.last.filter(|(_, at_ms)| now_ms <= at_ms + REPORTED_MS).map(|(why, _)| why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_frames_count_only_without_valid_ones() {
        let mut signs = Signs::new(0);
        signs.refused(1_000, Refusal::Version, 1_000);
        assert_eq!(signs.mismatch(1_000), None);
        signs.refused(1_001, Refusal::Version, 1_000);
        assert_eq!((signs.mismatch(11_001), signs.mismatch(11_002)), (Some(Mismatch::Version), None));
        signs.accepted(2_000);
        assert_eq!(signs.mismatch(2_000), None);
    }

    #[test]
    fn a_reboot_is_no_clone() {
        for (first_still_sends, want) in [(false, None), (true, Some(Mismatch::Clone))] {
            let mut signs = Signs::new(0);
            for now_ms in (0..5_000).step_by(200) {
                signs.other_session(now_ms, Nonce(2), 1_000);
                if first_still_sends {
                    signs.accepted(now_ms);
                }
            }
            assert_eq!(signs.mismatch(5_000), want);
        }
    }
}
