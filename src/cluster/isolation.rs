//! Distinguishes a failure of silent peers from a failure of this node's own network.
//!
//! A switch that restarts disconnects all nodes at the same moment, and with the quorum disk's votes a single node may
//! have quorum. So before a node evicts others that still write to the quorum disk, it checks its own network: the
//! heuristics must have passed since the silence began. A partition with fewer votes than the silent nodes also waits
//! for `ISOLATION_MS`.
//!
//! With the default timing, for a node that hears nobody:
//!
//! ```text
//!  0 s    the switch goes silent
//!  2.1 s  half the suspect time: the heuristics run at once
//!  3.3 s  the peers are lost; if their slots have stopped changing too, they are evicted
//! 18.3 s  `ISOLATION_MS` is over, and the grace period begins
//! 22.5 s  they are evicted if the heuristics have passed, after a head start for any stronger partition
//! ```

use super::node::Node;
use super::votes::votes_of;
use crate::base::{NodeId, NodeSet};
use crate::disk::Standing;

/// The time that other nodes get to recover from a fault that they may share with this one: a silent network, or lost
/// paths to the quorum disk. Most such outages are shorter.
pub const ISOLATION_MS: u64 = 15_000;
/// Time that nodes may need to hear each other again once the network works. After some seconds of silence Linux has
/// dropped their MAC addresses from its ARP cache, and asks for them once a second (`retrans_time_ms` of arp(7)).
pub(super) const RETURN_MS: u64 = 3_000;

impl Node {
    /// Tracks since when this node has been able to use the quorum disk, and to claim its votes.
    pub(super) fn track_qdisk_use(&mut self) {
        let (usable, claimable) = (self.qdisk_usable(), self.may_claim_qdisk() && self.heuristics_passed());
        self.qdisk.record_usable(usable, self.now_ms, ISOLATION_MS);
        self.qdisk.record_claimable(claimable, self.now_ms, self.suspect_ms() / 2);
    }

    /// Nodes that write to the quorum disk but are not heard on the network. After an outage of the disk, nodes regain
    /// access one by one. So nodes that wrote before the outage are included for `ISOLATION_MS` after its end.
    pub(super) fn alive_on_disk_only(&self) -> NodeSet {
        // A stall of this length does not cause an eviction, so a slot up to this old counts as alive.
        let alive_ms = self.fresh_ms().max(self.settings.timing.standstill_ms());
        let fresh = self.peers.fresh_slots(self.now_ms, alive_ms);
        let back_ms = self.qdisk.usable_since_ms.filter(|back_ms| self.now_ms < back_ms + ISOLATION_MS);
        let not_back = back_ms.zip(self.qdisk.outage_since_ms).map_or(NodeSet::EMPTY, |(back_ms, away_ms)| {
            // The first read after the outage may show writes from before it, and does not count.
            let seen_since = self.peers.fresh_slots(self.now_ms, (self.now_ms - back_ms).saturating_sub(1));
            self.peers.fresh_slots(away_ms, alive_ms).without(seen_since)
        });
        fresh.union(not_back).intersection(self.settings.nodes).without(self.hears())
    }

    /// No node is evicted before this time. After an outage of the network or of the quorum disk the nodes come back
    /// one after the other, and each gets time to do so.
    pub(super) fn grace_until_ms(&self) -> u64 {
        let suspect_ms = self.suspect_ms();
        let disk_ms = self.qdisk.claimable_since_ms.map_or(0, |back_ms| back_ms + suspect_ms);
        disk_ms.max(self.grace_from_ms.map_or(0, |back_ms| back_ms + suspect_ms.max(RETURN_MS)))
    }

    /// Called when a peer is heard again. If it is the first one, or an outage has just ended, the network may be
    /// coming back port by port, so the grace period of the other peers restarts.
    pub(super) fn extend_grace(&mut self) {
        let outage_end_ms = self.qdisk.claimable_since_ms.max(self.grace_from_ms);
        let outage_just_ended = outage_end_ms.is_some_and(|at_ms| self.now_ms < at_ms + self.suspect_ms());
        if self.warm() && self.peers.alive().count() == 1 || outage_just_ended {
            self.grace_from_ms = Some(self.now_ms);
        }
    }

    /// Called before a frame is recorded. If it ends a silence of all peers, the grace period begins even though some
    /// of them were not lost: an outage of about one suspect time ends too late for some peers and not for others.
    pub(super) fn notice_end_of_silence(&mut self, from: NodeId) {
        let silent = |node: NodeId| {
            let no_frames =
                self.peers.of(node).frame_ms.is_none_or(|at_ms| self.now_ms - at_ms > self.suspect_ms() / 2);
            no_frames && self.doubted_at_ms(node) < self.now_ms
        };
        let alive = self.peers.alive();
        if self.warm() && silent(from) && !alive.is_empty() && alive.iter().all(silent) {
            self.grace_from_ms = Some(self.now_ms);
        }
    }

    /// Is the score sufficient if only the last run of each heuristic counts? True if no score is required.
    pub(super) fn heuristics_passed(&self) -> bool {
        !self.needs_heuristics() || self.score.passed_ms.is_some()
    }

    fn needs_heuristics(&self) -> bool {
        self.settings.qdisk.is_some_and(|qdisk| qdisk.min_score > 0)
    }

    /// When the link to this peer comes into doubt: after half the suspect time without an echo.
    fn doubted_at_ms(&self, node: NodeId) -> u64 {
        self.peers.of(node).echoed_ms.unwrap_or(self.started_ms) + self.suspect_ms() / 2
    }

    /// When this node last began to doubt the network to a peer. The agent then runs the heuristics at once, to learn
    /// whether this node's own network works. `None` if that was more than `ISOLATION_MS` ago: the regular runs
    /// suffice.
    pub fn doubts_since_ms(&self) -> Option<u64> {
        let others = self.settings.nodes.iter().filter(|node| *node != self.me());
        let is_recent = |at_ms: &u64| (*at_ms..at_ms + ISOLATION_MS).contains(&self.now_ms);
        others.map(|node| self.doubted_at_ms(node)).filter(is_recent).max()
    }

    /// Could the fault lie in this node's network rather than in the silent nodes? If so, their eviction is deferred.
    /// `since_ms`: when they went missing. While this node is outvoted, each call restarts the grace period
    /// (`grace_until_ms`).
    ///
    /// A fault of the whole network leaves no majority of the nodes connected, so a majority never waits. A smaller
    /// partition waits until its heuristics have passed since the silence began. If the silent nodes have more votes
    /// than the partition, it also waits for `ISOLATION_MS`. Silent nodes whose own heuristics fail are not counted.
    pub(super) fn poll_isolation(&mut self, since_ms: u64) -> bool {
        if !self.qdisk_usable() || self.warm_majority() {
            return false;
        }
        let silent = self.alive_on_disk_only();
        let doubted_ms = silent.iter().map(|node| self.doubted_at_ms(node)).max();
        let unconfirmed = self.needs_heuristics()
            && doubted_ms.is_some_and(|at_ms| self.score.passed_ms.is_none_or(|passed_ms| passed_ms <= at_ms));
        let has_network =
            |node: &NodeId| self.peers.of(*node).slot.is_some_and(|slot| !slot.standing.contains(Standing::UNANSWERED));
        let silent_votes = votes_of(&self.settings, silent.iter().filter(has_network).collect());
        let outvoted = silent_votes > votes_of(&self.settings, self.hears());
        let outvoted = outvoted && self.now_ms < since_ms + ISOLATION_MS;
        if outvoted {
            self.grace_from_ms = Some(self.now_ms);
        }
        unconfirmed || outvoted || silent.iter().any(|node| self.may_still_recover(node))
    }

    /// Did this peer go silent in an outage that this node had too, and from which this node recovered less than
    /// `ISOLATION_MS` ago? A switch enables its ports one after the other.
    fn may_still_recover(&self, node: NodeId) -> bool {
        let Some((began_ms, ended_ms)) = self.qdisk.long_break_ms else { return false };
        // A heuristic or a disk command needs some time to fail, so the peer may have been doubted first.
        let same_outage = (began_ms.saturating_sub(self.suspect_ms())..ended_ms).contains(&self.doubted_at_ms(node));
        self.warm() && same_outage && self.now_ms < ended_ms + ISOLATION_MS
    }

    /// Does the quorum disk show a node with an open gate that this starting partition does not hear? Such a node must
    /// not be evicted, because a node that starts loses nothing by waiting. If it has no quorum, the wait ends after
    /// `ISOLATION_MS`, counted from when this node can claim the quorum disk's votes.
    pub(super) fn running_node_is_unheard(&self, since_ms: u64) -> bool {
        let since_ms = since_ms.max(self.qdisk.claimable_since_ms.unwrap_or(0));
        let all_are_starting = !self.warm() && !self.peers.alive().iter().any(|peer| self.is_warm_peer(peer));
        let must_be_waited_for = |node: NodeId| {
            self.peers.of(node).slot.is_some_and(|slot| {
                let quorate = slot.standing.contains(Standing::QUORATE);
                slot.standing.contains(Standing::GATE_OPEN) && (quorate || self.now_ms < since_ms + ISOLATION_MS)
            })
        };
        all_are_starting && self.qdisk_usable() && self.alive_on_disk_only().iter().any(must_be_waited_for)
    }
}
