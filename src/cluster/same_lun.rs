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
use crate::scsi::PrCommand;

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

    /// Must this command to a data disk wait until no operation on the quorum disk is in flight? A PREEMPT AND ABORT on
    /// the shared LUN must: a target may abort commands of nodes other than the victim, and LIO hangs forever if the
    /// sender has a command in flight (docs/targets.md).
    pub(super) fn waits_for_qdisk(&self, index: usize, command: PrCommand) -> bool {
        let busy = self.qdisk.in_flight.is_some() && !self.qdisk.hung;
        self.settings.shares_lun && index == SHARED_DISK && busy && aborts(command)
    }

    /// Until when the next operation on the quorum disk waits for a PREEMPT AND ABORT in flight on the shared LUN; 0 if
    /// there is none. It waits for one disk interval at most, since a command that hangs must not cost the quorum
    /// disk's votes.
    pub(super) fn abort_in_flight_until_ms(&self) -> u64 {
        let sent = if self.settings.shares_lun { self.disks[SHARED_DISK].in_flight } else { None };
        sent.filter(|(_, command, _)| aborts(*command)).map_or(0, |(_, _, sent_ms)| sent_ms + self.disk_interval_ms())
    }

    /// A stall of this process does not count towards that wait: the PREEMPT AND ABORT may have been sent only after it.
    pub(super) fn extend_wait_for_abort(&mut self, paused_ms: u64) {
        if self.abort_in_flight_until_ms() > 0 {
            self.disks[SHARED_DISK].sent_later(paused_ms);
        }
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

/// Does this command abort commands of another node? The PREEMPT AND ABORT that only probes the target names this
/// node's own key as the victim, and aborts nothing.
fn aborts(command: PrCommand) -> bool {
    matches!(command, PrCommand::PreemptAbort { own, victim } if own != victim)
}
