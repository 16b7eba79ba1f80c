//! Clone detection at startup: is another machine already running with this node's id?
//!
//! The running machine stays a member; the starting one neither chooses an incarnation nor writes to a shared disk.
//! There are two signs of a clone: peers report recent frames from this node, or its quorum disk slot keeps changing.
//! Both also occur briefly after a reset of this machine, so they must persist for `CLONE_PROOF_MS` to prove a clone.

use super::node::Node;
use super::step::Step;
use super::trace::Trace;
use super::votes::votes_of;
use crate::base::{Incarnation, NodeSet};
use crate::disk::SlotRead;

/// How long the signs must persist to prove a clone. Delayed frames and writes from before a reset have all arrived by
/// then.
const CLONE_PROOF_MS: u64 = 15_000;

impl Node {
    /// Handles a member's report of how long ago it last heard this node; `None` if never.
    pub(super) fn check_network_for_clone(&mut self, heard_ms_ago: Option<u32>, step: &mut Step<'_>) {
        let heard_ms = heard_ms_ago.and_then(|ago_ms| self.now_ms.checked_sub(ago_ms.into()));
        match heard_ms.filter(|heard_ms| *heard_ms > self.started_ms) {
            Some(heard_ms) => self.record_clone_sign(heard_ms, step),
            // A clone sends in every heartbeat interval, so by now the member would have heard it, unless it is paused.
            None => {
                let reported_ms = heard_ms_ago.filter(|_| !self.clone_signs.was_stalled).map_or(0, u64::from);
                self.clone_signs.peer_hears_none |= reported_ms.max(self.now_ms - self.started_ms) >= self.inquiry_ms();
            }
        }
        if let Some(ago_ms) = heard_ms_ago {
            // Allow time for a paused machine to resume and be heard, and for this one to query the peers again.
            let silence_ms = self.settings.timing.standstill_ms() + 2 * self.inquiry_ms();
            self.clone_signs.may_be_paused_until_ms =
                (self.now_ms + silence_ms).saturating_sub(ago_ms.into()).max(self.clone_signs.may_be_paused_until_ms);
        }
    }

    /// Handles a read of this node's slot. Before this node has an incarnation, only a clone can change the slot.
    pub(super) fn check_slot_for_clone(&mut self, own: &SlotRead, step: &mut Step<'_>) {
        if self.incarnation != Incarnation::NONE {
            return;
        }
        let sequence = own.valid().map(|slot| slot.sequence);
        if self.clone_signs.slot_sequence.is_some() && sequence.is_some() && sequence != self.clone_signs.slot_sequence
        {
            self.record_clone_sign(self.now_ms, step);
        }
        self.clone_signs.slot_sequence = sequence;
    }

    fn record_clone_sign(&mut self, at_ms: u64, step: &mut Step<'_>) {
        // A longer gap than this begins a new series. A single late sign proves nothing: a peer that was stalled may
        // take an old frame for a new one.
        let gap_ms = self.suspect_ms();
        let continues =
            |(first_ms, last_ms): &(u64, u64)| (first_ms.saturating_sub(gap_ms)..=last_ms + gap_ms).contains(&at_ms);
        let (first_ms, last_ms) = self.clone_signs.seen_ms.filter(continues).unwrap_or((at_ms, at_ms));
        let was_proven = self.clone_proven();
        self.clone_signs.seen_ms = Some((first_ms.min(at_ms), last_ms.max(at_ms)));
        if !was_proven && self.clone_proven() {
            step.trace(Trace::CloneNode(self.boot.node));
        }
    }

    /// The time for which this node waits for the answers of its peers before it chooses its incarnation.
    pub(super) fn inquiry_ms(&self) -> u64 {
        u64::from(self.settings.timing.heartbeat_ms) * 2
    }

    /// Is this machine a proven clone? If so, it stays out of the cluster until its next boot. Otherwise it would
    /// replace the original as soon as that reboots.
    pub(super) fn clone_proven(&self) -> bool {
        self.clone_signs.seen_ms.is_some_and(|(first_ms, last_ms)| last_ms - first_ms >= CLONE_PROOF_MS)
    }

    /// Does another machine seem to run as this node right now?
    pub(super) fn clone_suspected(&self) -> bool {
        let recent = self.clone_signs.seen_ms.is_some_and(|(_, last_ms)| self.now_ms <= last_ms + self.suspect_ms());
        recent || self.clone_proven()
    }

    /// Can a clone be ruled out? The best evidence is a peer that hears no clone; the next best is an idle slot.
    pub(super) fn clone_ruled_out(&self) -> bool {
        if self.clone_suspected() || self.now_ms < self.clone_signs.may_be_paused_until_ms {
            return false;
        }
        self.clone_signs.peer_hears_none || self.own_slot_is_idle() || self.must_start_without_slot()
    }

    /// Has this node's slot been idle for too long to belong to a running machine? True if there is no slot.
    fn own_slot_is_idle(&self) -> bool {
        let Some((first_ms, last_ms)) = self.qdisk.read_ms else {
            return self.settings.qdisk.is_none() || self.qdisk.header_fault.is_some();
        };
        // If other slots show a running cluster, the original may be a member that is merely paused.
        let cluster_runs = self.quorate_shown_ms > self.started_ms;
        let pause_ms = if cluster_runs { self.settings.timing.standstill_ms() } else { 0 };
        self.clone_signs.slot_sequence.is_none() || last_ms - first_ms >= self.fresh_ms() + pause_ms
    }

    /// Is the quorum disk unreadable, while a cluster could form without it? If none could, this node waits: it may be
    /// a clone whose disks are attached late.
    fn must_start_without_slot(&self) -> bool {
        let unreadable = self.qdisk.read_ms.is_none() || self.now_ms - self.started_ms >= self.io_timeout_ms();
        let peers = self.settings.nodes.without(NodeSet::of(self.me()));
        let has_peers = !self.clone_signs.heard.is_empty() || votes_of(&self.settings, peers) == 0;
        let has_data_disks = self.disks.iter().all(|disk| disk.keys_op > 0);
        // A peer that has started may need this node's vote.
        let peer_started = peers.iter().any(|peer| self.peers.of(peer).incarnation != Incarnation::NONE);
        unreadable && ((has_peers && has_data_disks) || peer_started)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::trace::Ring;
    use crate::base::{NodeId, Nonce};
    use crate::cluster::event::{Actions, Event};
    use crate::wire::Message;

    const HEARTBEAT_MS: u64 = 200;

    /// Boots node 1 and runs it for `for_ms`. In every heartbeat interval a member answers how long ago it heard node
    /// 1.
    fn boots(heard_ms_ago: impl Fn(u64) -> Option<u32>, for_ms: u64) -> Node {
        let mut node = Node::of_test(2);
        let from = NodeId::new(2).unwrap();
        for now_ms in (0..=for_ms).step_by(10) {
            let mut actions = Actions::new();
            node.step(now_ms, Event::Tick, &mut actions, &mut Ring::new());
            if now_ms % HEARTBEAT_MS == 0 {
                let message =
                    Message::Greeting { known_incarnation: Incarnation(7), heard_ms_ago: heard_ms_ago(now_ms) };
                let event = Event::Frame { from, incarnation: Incarnation(5), nonce: Nonce(9), message: &message };
                node.step(now_ms, event, &mut actions, &mut Ring::new());
            }
        }
        node
    }

    #[test]
    fn a_clone_of_a_running_machine_gets_no_incarnation() {
        let clone = boots(|_| Some(120), 30_000);
        assert!(clone.clone_proven() && clone.incarnation() == Incarnation::NONE);
    }

    #[test]
    fn signs_with_a_long_gap_prove_no_clone() {
        let mut node = Node::of_test(2);
        for at_ms in [100, 100 + CLONE_PROOF_MS] {
            node.in_step(|node, step| node.record_clone_sign(at_ms, step));
        }
        assert!(!node.clone_proven());
    }

    #[test]
    fn frames_from_before_a_reset_are_no_clone() {
        // This machine was reset 800 ms before it started again.
        let node = boots(|now_ms| Some(now_ms as u32 + 800), 20_000);
        assert_eq!(node.incarnation(), Incarnation(8));
        // The last frame from before the reset arrived 100 ms after the start.
        let node = boots(|now_ms| Some((now_ms as u32).saturating_sub(100)), 20_000);
        assert!(!node.clone_proven() && node.incarnation() == Incarnation(8));
    }
}
