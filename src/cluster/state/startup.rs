//! A starting node's evidence of a clone: another machine that already runs with this node's id.
//!
//! The running machine stays a member; the starting one neither chooses an incarnation nor writes to a shared disk.
//! There are two signs of a clone: peers report recent frames from this node, or its quorum disk slot keeps changing.
//! Both also occur briefly after a reset of this machine, so they must persist for `CLONE_PROOF_MS` to prove a clone.
//! One witness must see them all: a peer that resumes from a pause takes an old frame for a new one, but only once.

use crate::base::{NodeId, NodeSet};
use crate::cluster::cx::Cx;
use crate::cluster::step::Step;
use crate::cluster::trace::Trace;
use crate::disk::SlotRead;

/// How long the signs must persist to prove a clone. Delayed frames and writes from before a reset have all arrived by
/// then.
const CLONE_PROOF_MS: u64 = 15_000;

/// An uninterrupted series of signs of a clone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Signs {
    /// The peer that has reported them, or this node if it has seen them in its slot.
    witness: NodeId,
    first_ms: u64,
    last_ms: u64,
}

/// The answers that this node has got since it started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Startup {
    signs: Option<Signs>,
    /// The last sign of any witness, or the last change of this node's slot in either direction.
    suspected_ms: Option<u64>,
    /// A member has reported that it gets no heartbeats from another machine with this node's id.
    peer_sees_none: bool,
    /// Until this time, the machine last heard under this node's id may be merely paused rather than off.
    may_be_paused_until_ms: u64,
    /// The nodes from which a frame has arrived.
    seen: NodeSet,
    /// This process was stalled, so the frames of `seen` may be old.
    was_stalled: bool,
    /// Sequence of this node's slot as last read.
    slot_sequence: Option<u64>,
    /// The highest sequence that any read has shown.
    slot_sequence_max: Option<u64>,
}

impl Startup {
    /// Is this machine a proven clone? If so, it stays out of the cluster until its next boot. Otherwise it would
    /// replace the original as soon as that reboots.
    pub fn clone_proven(&self) -> bool {
        self.signs.is_some_and(|signs| signs.last_ms - signs.first_ms >= CLONE_PROOF_MS)
    }

    /// Does another machine seem to run as this node right now?
    pub fn clone_suspected(&self, cx: &Cx) -> bool {
        let recent = self.suspected_ms.is_some_and(|last_ms| cx.now_ms <= last_ms + cx.suspect_ms());
        recent || self.clone_proven()
    }

    /// Could the machine that was last heard under this node's id be merely paused?
    pub fn original_may_be_paused(&self, cx: &Cx) -> bool {
        cx.now_ms < self.may_be_paused_until_ms
    }

    /// Has a member reported that it sees no other machine with this node's id?
    pub fn peer_sees_no_clone(&self) -> bool {
        self.peer_sees_none
    }

    /// Did the last read show a valid slot of this node?
    pub fn has_seen_own_slot(&self) -> bool {
        self.slot_sequence.is_some()
    }

    pub fn has_seen_any_peer(&self) -> bool {
        !self.seen.is_empty()
    }

    /// Has a recent frame of every other node arrived?
    pub fn has_seen_all_peers(&self, cx: &Cx) -> bool {
        cx.others().is_subset(self.seen) && !self.was_stalled
    }

    /// Records a frame of a peer. True if it is the first one.
    pub fn record_frame(&mut self, from: NodeId) -> bool {
        let is_first = !self.seen.contains(from);
        self.seen.insert(from);
        is_first
    }

    /// Records a member's report of how long ago it last saw this node; `None` if never.
    pub fn record_greeting(&mut self, cx: &Cx, from: NodeId, seen_ms_ago: Option<u32>, step: &mut Step<'_>) {
        let last_seen_ms = seen_ms_ago.and_then(|ago_ms| cx.now_ms.checked_sub(ago_ms.into()));
        match last_seen_ms.filter(|last_seen_ms| *last_seen_ms > cx.started_ms) {
            Some(last_seen_ms) => self.record_sign(cx, from, last_seen_ms, step),
            // A clone sends in every heartbeat interval, so by now the member would have heard it, unless it is paused.
            None => {
                let reported_ms = seen_ms_ago.filter(|_| !self.was_stalled).map_or(0, u64::from);
                self.peer_sees_none |= reported_ms.max(cx.waited_ms()) >= cx.inquiry_ms();
            }
        }
        if let Some(ago_ms) = seen_ms_ago {
            // Allow time for a paused machine to resume and be heard, and for this one to query the peers again.
            let silence_ms = cx.settings.timing.tolerated_pause_ms() + 2 * cx.inquiry_ms();
            let until_ms = (cx.now_ms + silence_ms).saturating_sub(ago_ms.into());
            self.may_be_paused_until_ms = self.may_be_paused_until_ms.max(until_ms);
        }
    }

    /// Records a read of this node's slot. Before this node has an incarnation, only a clone can change the slot. But a
    /// disk that returns an old and a new copy by turns looks the same, so only a new write counts towards the proof.
    pub fn record_own_slot(&mut self, cx: &Cx, own: &SlotRead, step: &mut Step<'_>) {
        if cx.has_incarnation() {
            return;
        }
        let sequence = own.valid().map(|slot| slot.sequence);
        if self.slot_sequence.is_some() && sequence.is_some() && sequence != self.slot_sequence {
            self.suspected_ms = Some(cx.now_ms);
            if sequence > self.slot_sequence_max {
                self.record_sign(cx, cx.me(), cx.now_ms, step);
            }
        }
        (self.slot_sequence, self.slot_sequence_max) = (sequence, sequence.max(self.slot_sequence_max));
    }

    fn record_sign(&mut self, cx: &Cx, witness: NodeId, at_ms: u64, step: &mut Step<'_>) {
        self.suspected_ms = self.suspected_ms.max(Some(at_ms));
        if self.clone_proven() {
            return;
        }
        match &mut self.signs {
            Some(signs) if at_ms <= signs.last_ms + cx.suspect_ms() => {
                if signs.witness == witness {
                    signs.last_ms = signs.last_ms.max(at_ms);
                }
            }
            // A gap begins a new series.
            _ => self.signs = Some(Signs { witness, first_ms: at_ms, last_ms: at_ms }),
        }
        if self.clone_proven() {
            step.trace(Trace::CloneNode(cx.me()));
        }
    }

    /// Forgets all signs: the answers that arrive after a stall belong to greetings from before it.
    pub fn stalled(&mut self) {
        *self = Startup { seen: self.seen, was_stalled: true, ..Startup::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signs_with_a_long_gap_prove_no_clone() {
        let (cx, mut startup) = (Cx::of_test(2), Startup::default());
        for at_ms in [100, 100 + CLONE_PROOF_MS] {
            Step::of_test(0, |step| startup.record_sign(&cx, cx.me(), at_ms, step));
        }
        assert!(!startup.clone_proven());
    }

    #[test]
    fn peers_that_each_report_one_old_frame_prove_no_clone() {
        for (peers, is_proof) in [(40, false), (1, true)] {
            let (mut cx, mut startup) = (Cx::of_test(2), Startup::default());
            for report in 0..40 {
                cx.now_ms = 100 + u64::from(report) * cx.suspect_ms() * 9 / 10;
                let from = NodeId::new(2 + report % peers).expect("it is an id");
                Step::of_test(0, |step| startup.record_greeting(&cx, from, Some(0), step));
            }
            assert_eq!((startup.clone_suspected(&cx), startup.clone_proven()), (true, is_proof));
        }
    }

    #[test]
    fn a_slot_that_goes_back_and_forth_is_suspect_and_proves_no_clone() {
        for (period, is_proof) in [(2, false), (u64::MAX, true)] {
            let (mut cx, mut startup) = (Cx::of_test(2), Startup::default());
            cx.incarnation = crate::base::Incarnation::NONE;
            for read in 0..2 * CLONE_PROOF_MS / 500 {
                cx.now_ms = 500 * read;
                let slot = crate::disk::Slot::blank(cx.settings.cluster, cx.me());
                let own = SlotRead::Valid(crate::disk::Slot { sequence: read % period, ..slot });
                Step::of_test(0, |step| startup.record_own_slot(&cx, &own, step));
            }
            assert_eq!((startup.clone_suspected(&cx), startup.clone_proven()), (true, is_proof));
        }
    }
}
