//! Keys that earlier incarnations of this node left on a data disk of LIO.
//!
//! LIO grants access by the initiator's name, not by the session (docs/targets.md). This has two consequences:
//! - When the key of an earlier incarnation is removed, the present registration loses its access as well. Only the
//!   holder of the reservation is not refused, for as long as it holds it.
//! - While the earlier key holds the reservation, LIO refuses every command of the present session except REGISTER.
//!
//! So a gate opens only on a registration that was made after the last earlier key had gone. docs/PROTOCOL.md, "The key
//! of an earlier incarnation", derives the rules from this.

use super::data::DataDisk;
use super::node::Node;
use crate::base::{NodeId, NodeSet, PrKey, View};

impl Node {
    /// Index of a disk whose reservation is held by a key of an earlier incarnation. Another node has to remove that
    /// key.
    pub(super) fn held_by_earlier_key(&self) -> Option<usize> {
        (0..self.disks.len()).find(|index| self.earlier_key_holds(*index))
    }

    /// Does a key of an earlier incarnation hold the reservation of this disk?
    pub(super) fn earlier_key_holds(&self, index: usize) -> bool {
        let disk = &self.disks[index];
        let holder = disk.reservation.map(|held| held.key);
        disk.earlier_keys_of(self.identity()).any(|key| Some(key) == holder)
    }

    /// Is this node registered on all data disks, and is it certain that they accept its writes? Only then does it
    /// report that it is registered, and open its gate.
    pub(super) fn can_write_everywhere(&self) -> bool {
        // If the quorum disk is on the same LUN, a refused slot write shows that the disk does not accept writes, for
        // example after the session was renewed.
        let refused = self.settings.shares_lun && self.slot_is_refused();
        self.registered() && !refused && self.disks.iter().all(|disk| disk.has_access(self.identity()))
    }

    /// Must this node unregister from the disk and register again, because its registration has lost its access? That
    /// is safe only while the gate is shut, since nothing was written under the old registration.
    pub(super) fn must_register_again(&self, index: usize) -> bool {
        self.gate.is_none() && self.disks[index].has_lost_access(self.identity())
    }

    /// The members whose earlier key has come back beside the key with which they work. Removing it would take their
    /// access away unnoticed, so the next view evicts them.
    pub(super) fn members_beside_earlier_key(&self, view: &View) -> NodeSet {
        let is_beside = |node: &NodeId| {
            let present = PrKey::new(self.settings.cluster, *node, view.incarnations.of(*node));
            let peer = self.peers.of(*node);
            let reported = |disk: &&DataDisk| peer.registered_op.or(peer.gate_op).is_some_and(|op| disk.keys_op > op);
            let mut disks = self.disks.iter().filter(|disk| disk.is_lio()).filter(reported);
            disks.any(|disk| disk.keys.iter().any(|key| key.is_earlier_than(present)))
        };
        view.members.without(NodeSet::of(self.me())).iter().filter(is_beside).collect()
    }
}
