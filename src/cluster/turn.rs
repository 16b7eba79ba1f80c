//! Decides when a node without a coordinator proposes a view itself, and which nodes it defers to.
//!
//! The order of the proposers decides which side of a partition is likely to survive. It never decides whether a view
//! is safe: for that a quorum has to agree.

use super::data::DataDisk;
use super::node::Node;
use super::step::Step;
use super::trace::Trace;
use super::votes::votes_of;
use crate::base::{NodeId, NodeSet, View};
use crate::disk::Standing;

/// For this many disk intervals a weaker partition waits for a stronger one to evict it.
const HEAD_START_INTERVALS: u64 = 4;

/// Strength of a partition. The votes are compared first, then which side has the present coordinator, then the lowest
/// id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Strength {
    votes: u32,
    coordinator: bool,
    lowest: core::cmp::Reverse<u8>,
}

impl Node {
    /// Requests promises if there is no living coordinator and it is this node's turn.
    pub(super) fn maybe_prepare(&mut self, step: &mut Step<'_>) {
        let requested_evictions = self.committed.map_or(NodeSet::EMPTY, |view| self.requested_evictions(&view));
        let leaves = self.leaves() || requested_evictions.contains(self.me());
        if self.living_coordinator().is_some() || leaves || self.pending_exclusion.is_some() {
            self.leaderless_since_ms = None;
            return;
        }
        let since_ms = *self.leaderless_since_ms.get_or_insert(self.now_ms);
        let Some(rank) = self.rank() else { return };
        // After an outage the turns begin when the missing nodes have had their grace period. Otherwise the whole
        // partition would propose at once. So a node has to track the outage even before its turn.
        let isolated = self.poll_isolation(since_ms);
        let outage_end_ms = if self.misses_members() { self.grace_until_ms() } else { self.grace_from_ms.unwrap_or(0) };
        let begun_ms = since_ms.max(outage_end_ms);
        let before = rank + u64::from(self.coordinator_may_regain_quorum(requested_evictions));
        let turn_ms = begun_ms + before * self.suspect_ms();
        if self.now_ms < turn_ms.max(self.backoff_until_ms).max(self.cannot_fence_until_ms) {
            return;
        }
        if self.must_not_propose(since_ms)
            || isolated
            || self.expects_more_losses(since_ms)
            || self.must_give_head_start(since_ms, step)
        {
            return;
        }
        self.prepare_now(step);
    }

    /// Is the coordinator heard although it does not report quorum? Then it gets one more suspect time to regain it,
    /// unless it does not hear this node.
    fn coordinator_may_regain_quorum(&self, requested_evictions: NodeSet) -> bool {
        let present =
            |view: View| view.coordinator().filter(|node| view.has_member(*node, self.peers.of(*node).incarnation));
        self.committed.and_then(present).is_some_and(|coordinator| {
            let peer = self.peers.of(coordinator);
            let hears_us = self.peers.is_alive(coordinator)
                || peer.heartbeat.is_none_or(|heartbeat| heartbeat.hears.contains(self.me()));
            coordinator != self.me()
                && hears_us
                && self.is_heard(coordinator)
                && !requested_evictions.contains(coordinator)
        })
    }

    /// Would a proposal of this node be useless, or harm a cluster that works? `since_ms`: when the coordinator was
    /// lost.
    fn must_not_propose(&self, since_ms: u64) -> bool {
        !self.disks.iter().all(DataDisk::usable)
            || self.waits_for_others()
            || self.missing_config().is_some()
            || self.removed().is_some()
            || self.qdisk_shows_coordinator()
            || self.running_node_is_unheard(since_ms)
            || !self.could_be_quorate()
    }

    /// The number of nodes that may propose before this one. Registered warm nodes with working paths to the disks come
    /// first, then other warm ones, then cold ones, then nodes with a broken path, and last those that cannot fence.
    /// Ids decide within each group. `None` if the committed view condemns this incarnation.
    pub(super) fn rank(&self) -> Option<u64> {
        if self.committed.is_some_and(|view| view.condemns(self.me(), self.incarnation)) {
            return None;
        }
        let group = |standing: Standing| {
            let paths = standing.contains(Standing::DATA_OK)
                && (self.settings.qdisk.is_none() || standing.contains(Standing::QDISK_OK));
            let warm = standing.contains(Standing::WARM);
            if standing.contains(Standing::CANNOT_FENCE) {
                4
            } else if warm && standing.contains(Standing::REGISTERED) && paths {
                0
            } else if warm && paths {
                1
            } else if paths {
                2
            } else {
                3
            }
        };
        let mine = (group(self.standing()), self.me());
        let before = self.peers.alive().iter().filter(|peer| (group(self.peers.of(*peer).standing()), *peer) < mine);
        Some(before.count() as u64)
    }

    /// Does this cold node still wait for the others? It does so for `join_wait_ms`, so that one view admits them all,
    /// and at least until it would have heard every running node and seen its slot change.
    pub(super) fn waits_for_others(&self) -> bool {
        let all = self.settings.nodes.is_subset(self.hears());
        let waited_ms = self.now_ms - self.started_ms;
        let silence_ms = (self.fresh_ms() + self.disk_interval_ms()).max(self.suspect_ms());
        let incomplete = !all && waited_ms < u64::from(self.settings.timing.join_wait_ms).max(silence_ms);
        // Nodes with a working quorum disk rank higher. Until all have finished their first cycle on it, several nodes
        // would each rank themselves first.
        let peer_has_qdisk = |node: NodeId| self.peers.of(node).standing().contains(Standing::QDISK_OK);
        let ranked =
            self.settings.qdisk.is_none() || (self.qdisk_usable() && self.peers.alive().iter().all(peer_has_qdisk));
        // A peer refuses a proposer that it does not hear yet, and the next attempt takes a heartbeat.
        let hears_us = |node| self.peers.of(node).heartbeat.is_some_and(|last| last.hears.contains(self.me()));
        let ready = (ranked && self.peers.alive().iter().all(hears_us)) || waited_ms >= self.disk_interval_ms();
        !self.warm() && (incomplete || !ready)
    }

    /// Does the quorum disk show that the coordinator of the committed view is alive and has quorum? If so, a node that
    /// has just started or is in a weaker partition must not take over, even if it cannot hear the coordinator.
    pub(super) fn qdisk_shows_coordinator(&self) -> bool {
        let Some(view) = self.committed else { return false };
        let Some(coordinator) = view.coordinator().filter(|coordinator| *coordinator != self.me()) else {
            return false;
        };
        let Some(slot) = self.peers.of(coordinator).slot else { return false };
        self.qdisk_usable()
            && self.peers.fresh_slots(self.now_ms, self.fresh_ms()).contains(coordinator)
            && view.has_member(coordinator, slot.incarnation)
            && slot.standing.contains(Standing::QUORATE)
            && !slot.standing.contains(Standing::CANNOT_FENCE)
            && (!self.warm() || self.stronger_partition().is_some())
    }

    /// Must an eviction wait, because more peers may be lost soon?
    ///
    /// A partition cuts off all remote nodes at once, but their timeouts expire up to two heartbeats apart. If this
    /// node acted on the first, it would count the rest as its own side, mistake that side for the stronger one, and
    /// evict working nodes. So it waits while any live peer has been silent for half the suspect time. Packet loss can
    /// look the same, so the wait is capped at one suspect time, or the longer standstill that the peer is forgiven.
    ///
    /// After an outage of the network or of the quorum disk, members are not evicted before `grace_until_ms`.
    pub(super) fn expects_more_losses(&self, since_ms: u64) -> bool {
        let half_ms = self.suspect_ms() / 2;
        if self.misses_members() && self.now_ms < self.grace_until_ms() {
            return true;
        }
        let silent = |node: NodeId| self.peers.of(node).echoed_ms.is_none_or(|at| self.now_ms - at > half_ms);
        let excused_ms = |node| self.excused_until_ms(node).saturating_sub(self.peers.of(node).echoed_ms.unwrap_or(0));
        let is_awaited = |node| self.now_ms < since_ms + self.suspect_ms().max(excused_ms(node));
        self.peers.alive().iter().any(|node| silent(node) && is_awaited(node))
    }

    /// Is this node warm, with a member of its view unreachable?
    fn misses_members(&self) -> bool {
        self.warm() && !self.committed.as_ref().is_some_and(|view| view.members.is_subset(self.hears()))
    }

    /// Sets whether this coordinator waits before it evicts members. It does not report QUORATE meanwhile. If frames
    /// are lost in one direction only, a stronger partition would hear that and follow it, and both would wait.
    pub(super) fn delay_evictions(&mut self, delay: bool, step: &mut Step<'_>) {
        if self.delays_evictions != delay {
            self.delays_evictions = delay;
            step.heartbeat_now = true;
            step.slot_changed();
        }
    }

    /// Is a stronger partition, seen on the quorum disk, still within its head start to evict this node? `since_ms`:
    /// start of the wait.
    pub(super) fn must_give_head_start(&self, since_ms: u64, step: &mut Step<'_>) -> bool {
        if !self.qdisk_usable() {
            return false;
        }
        // While the disk was down, partitions could neither see nor evict each other.
        let since_ms = since_ms.max(self.grace_until_ms());
        let over = self.now_ms >= since_ms + HEAD_START_INTERVALS * self.disk_interval_ms();
        let stronger = self.stronger_partition().filter(|_| !over);
        if let Some(node) = stronger {
            step.trace(Trace::HeadStart(node));
        }
        stronger.is_some()
    }

    /// A node of a stronger partition: it is not heard here, and its slot on the quorum disk is fresh.
    fn stronger_partition(&self) -> Option<NodeId> {
        let mine = self.hears();
        let fresh = self.peers.fresh_slots(self.now_ms, self.fresh_ms()).intersection(self.settings.nodes);
        let others = fresh.without(mine);
        let own_strength = self.strength(mine, true);
        others.iter().find(|node| {
            let Some(slot) = &self.peers.of(*node).slot else { return false };
            let is_heard_by =
                |other: NodeId| self.peers.of(other).slot.is_some_and(|theirs| theirs.hears.contains(*node));
            let same_side = |other: &NodeId| *other == *node || (slot.hears.contains(*other) && is_heard_by(*other));
            let side: NodeSet = others.iter().filter(same_side).collect();
            self.strength(side, false) > own_strength
        })
    }

    /// Strength of a partition. Votes count only for nodes with a sufficient score. `mine`: it is the partition of this
    /// node, whose heartbeats are newer than its slots.
    fn strength(&self, side: NodeSet, mine: bool) -> Strength {
        let scored = |node: &NodeId| {
            if *node == self.me() {
                return self.score_ok();
            }
            let peer = self.peers.of(*node);
            let standing = match (mine, &peer.heartbeat, &peer.slot) {
                (true, Some(heartbeat), _) => heartbeat.standing,
                (_, _, Some(slot)) => slot.standing,
                _ => Standing::empty(),
            };
            standing.contains(Standing::SCORE_OK)
        };
        let coordinator = self.committed.and_then(|view| view.coordinator());
        Strength {
            votes: votes_of(&self.settings, side.iter().filter(scored).collect()),
            coordinator: coordinator.is_some_and(|node| side.contains(node)),
            lowest: core::cmp::Reverse(side.first().map_or(u8::MAX, NodeId::get)),
        }
    }
}
