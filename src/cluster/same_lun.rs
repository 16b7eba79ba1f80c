//! Rules for a quorum disk that is on the LUN of the first data disk. The reservation on that LUN lets every node read,
//! but refuses writes to the quorum disk from nodes that are not registered.
//!
//! A node whose slot write was refused goes on reading. If the cluster runs, its coordinator admits the node like one
//! without a path to the quorum disk. The node then registers its key, and writes its slot. If no cluster runs, nodes
//! may need the quorum disk's votes to form one, so they may register before they are admitted (`may_register_early`).

use super::data::{DataDisk, Registration};
use super::event::Op;
use super::node::Node;
use super::proposer_state::Proposer;
use super::votes::{Ballot, is_quorum};
use crate::base::{NodeSet, PrKey};
use crate::disk::{DiskError, Standing};

/// Index of the data disk whose LUN has the quorum disk.
pub const SHARED_DISK: usize = 0;

impl Node {
    /// A reservation refused a write to the quorum disk. The disk works, but this node may have been fenced. So the
    /// keys are read at once, and the target has to confirm that this I_T nexus is registered.
    pub(super) fn write_was_refused(&mut self, op: Op) {
        self.qdisk.refused_op = op;
        if self.settings.shares_lun {
            self.disks[SHARED_DISK].doubt_registration(op, self.now_ms);
        }
    }

    /// Did a reservation refuse the last write of this node's slot? This can also happen on a dedicated LUN.
    pub(super) fn slot_is_refused(&self) -> bool {
        self.qdisk.error == Some(DiskError::Conflict)
    }

    /// Would the next write to the quorum disk be refused? True if the last one was, unless this node has since
    /// registered or the reservation was released.
    pub(super) fn would_be_refused(&self) -> bool {
        if !self.settings.shares_lun || !self.slot_is_refused() {
            return false;
        }
        let disk = &self.disks[SHARED_DISK];
        let registered = matches!(disk.registration, Registration::Unverified(_) | Registration::Verified);
        let released = disk.reservation_op > self.qdisk.refused_op && disk.reservation.is_none();
        !registered && !released
    }

    /// May this node REGISTER on the shared LUN before a view admits it? Only if it needs the quorum disk's votes for
    /// quorum, and if no quorate node has been seen for a full I/O timeout. The coordinator of a running cluster would
    /// preempt the key, because it does not belong to a member. This node would then reset and register again in an
    /// endless loop.
    pub(super) fn may_register_early(&self) -> bool {
        // A starting node without a clock has not stored its incarnation yet, so its next boot could take the same one.
        let outside = !self.warm()
            && !self.is_starting()
            && self.pending_exclusion.is_none()
            && matches!(self.proposer, Proposer::Idle);
        let disks_work = self.disks.iter().all(DataDisk::usable) && self.qdisk.header_fault.is_none();
        let only_refused = self.would_be_refused() && !self.disks[SHARED_DISK].was_registered;
        let may_use_votes = self.qdisk_adopted() && self.score_ok();
        outside
            && disks_work
            && only_refused
            && may_use_votes
            && !self.waits_for_others()
            && self.needs_qdisk_for_quorum()
            && self.rank().is_some_and(|rank| self.no_cluster_runs(rank * self.suspect_ms()))
    }

    /// Would the living nodes have quorum with the quorum disk's votes, and not without them?
    fn needs_qdisk_for_quorum(&self) -> bool {
        let mut ballot = Ballot { qdisk: true, ..Ballot::default() };
        ballot.add(self.me(), false);
        for peer in self.peers.alive().iter() {
            ballot.add(peer, self.is_warm_peer(peer));
        }
        is_quorum(&self.settings, ballot, false) && !self.could_be_quorate()
    }

    /// Has this node read the quorum disk for longer than the I/O timeout, and found no quorate node there or on the
    /// network? `head_start_ms` is added to that time, so that better-ranked nodes register first.
    fn no_cluster_runs(&self, head_start_ms: u64) -> bool {
        let Some((first_ms, last_ms)) = self.qdisk.read_ms else { return false };
        let since_ms = first_ms.max(self.started_ms).max(self.quorate_shown_ms);
        let read_recently = self.now_ms - last_ms <= self.fresh_ms();
        read_recently && self.now_ms - since_ms > self.io_timeout_ms() + head_start_ms
    }

    /// Notes whether another node has quorum, according to its heartbeat or to a slot that has changed.
    pub(super) fn record_standing(&mut self, standing: Standing) {
        if standing.contains(Standing::QUORATE) {
            self.quorate_shown_ms = self.now_ms;
        }
    }

    /// The subset of `nodes` whose present incarnation has a key on a data disk.
    pub(super) fn with_key_on_disk(&self, nodes: NodeSet) -> NodeSet {
        let has_key = |node: &_| {
            let key = PrKey::new(self.settings.cluster, *node, self.incarnation_of(*node));
            self.disks.iter().any(|disk| disk.keys.contains(&key))
        };
        nodes.iter().filter(has_key).collect()
    }
}
