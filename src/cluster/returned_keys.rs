//! The key of a fenced node that is on a data disk again.
//!
//! A target may restart with an older copy of its reservations, or a tool may register the key. The fence is undone
//! then, so every member that sees the key removes it and raises an alarm. That needs neither a view nor a fresh check:
//! a released view has condemned the key, so no later view can have its owner as a member.

use super::data::DataDisk;
use super::node::Node;
use super::step::Step;
use super::trace::Trace;
use crate::base::{Incarnation, NodeId, NodeSet, Phase, PrKey};
use crate::scsi::PrCommand;

impl Node {
    /// The keys that the last released view condemns, and that a read since its release has listed.
    fn returned_keys<'a>(&'a self, disk: &'a DataDisk) -> impl Iterator<Item = (PrKey, NodeId, Incarnation)> {
        let released = self.last_release.as_ref().filter(|(_, op)| disk.keys_op > *op);
        disk.keys.iter().filter_map(move |key| {
            let (node, incarnation) = key.owner(self.settings.cluster)?;
            let is_member = self.committed.as_ref().is_some_and(|view| view.has_member(node, incarnation));
            (!is_member && released?.0.condemns_key(node, incarnation)).then_some((*key, node, incarnation))
        })
    }

    /// Raises the alarm for the keys that have come back to this disk. A made-up key has no machine that could write.
    pub(super) fn notice_returned_keys(&mut self, index: usize, step: &mut Step<'_>) {
        let mut seen = self.alarms.returned_keys;
        for (key, node, incarnation) in self.returned_keys(&self.disks[index]) {
            if incarnation.is_plausible() && !seen.contains(node) {
                seen.insert(node);
                step.trace(Trace::KeyReturned { disk: index as u8, key });
                step.heartbeat_now = true;
            }
        }
        self.alarms.returned_keys = seen;
    }

    /// The nodes that the alarm in this peer's last heartbeat names.
    pub(super) fn returned_keys_told_by(&self, peer: NodeId) -> NodeSet {
        self.peers.of(peer).heartbeat.map_or(NodeSet::EMPTY, |heartbeat| heartbeat.returned_keys)
    }

    /// Takes over a peer's alarm, which would otherwise end with that peer. Only what is new in its heartbeat counts, or
    /// no node could dismiss the alarm before the others.
    pub(super) fn adopt_returned_keys(&mut self, peer: NodeId, told_before: NodeSet, step: &mut Step<'_>) {
        let new = self.returned_keys_told_by(peer).without(told_before).without(self.alarms.returned_keys);
        if !new.is_empty() {
            self.alarms.returned_keys = self.alarms.returned_keys.union(new);
            step.trace(Trace::KeyReturnReported { by: peer, owners: new });
        }
    }

    /// The command that removes such a key. There is one for each audit, so a key that keeps coming back causes no
    /// busy loop. Under a view that is not released yet, its coordinator's proof removes the key.
    pub(super) fn remove_returned_key(&self, index: usize) -> Option<PrCommand> {
        let disk = &self.disks[index];
        let view =
            self.committed.as_ref().filter(|_| self.committed_phase == Phase::Released && self.gate.is_some())?;
        let mut keys = self.returned_keys(disk).filter(|_| disk.keys_op > disk.preempt_op && self.registered());
        let (key, ..) = keys.find(|(_, node, _)| !self.members_beside_earlier_key(view).contains(*node))?;
        Some(disk.preempt(self.own_key(), key))
    }
}
