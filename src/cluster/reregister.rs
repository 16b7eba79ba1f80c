//! Re-registration after a target has lost all keys.
//!
//! A missing key normally means that its owner was fenced, and a node never registers twice. So a view has to name the
//! members that may re-register, and on which disks (`View::reregister`, `View::lost_disks`).

use super::data::DataDisk;
use super::node::Node;
use crate::base::{NodeId, NodeSet, PrKey, View};

impl Node {
    /// The members that a view has to order to register again: they were registered on all disks that have lost their
    /// keys.
    pub(super) fn lost_state_members(&self, view: &View) -> NodeSet {
        if !self.disks.iter().any(|disk| disk.lost_state) {
            return NodeSet::EMPTY;
        }
        // An order covers all of its nodes on all of its disks. If it included a disk that still has a node's key, that
        // node could mistake a fence there for key loss. So finish any order for other disks first.
        if !view.reregister.is_empty() && view.lost_disks & !self.lost_disks() != 0 {
            return NodeSet::EMPTY;
        }
        let lost = |node: &NodeId| {
            let mut disks = self.disks.iter().filter(|disk| disk.lost_state);
            disks.all(|disk| self.had_registered(view, *node, disk))
        };
        view.members.without(view.forgotten).iter().filter(lost).collect()
    }

    /// Was this member registered on the disk before the target lost the keys? A node that has registered since then
    /// has lost nothing. It must not be ordered to register again, because it would follow the order even after it was
    /// fenced.
    fn had_registered(&self, view: &View, node: NodeId, disk: &DataDisk) -> bool {
        if node == self.me() {
            return disk.was_registered;
        }
        let key = PrKey::new(self.settings.cluster, node, view.incarnations.of(node));
        self.peers.of(node).registered_op.is_some_and(|op| disk.keys_op > op) && !disk.keys.contains(&key)
    }

    /// The data disks that have lost all keys, one bit each.
    pub(super) fn lost_disks(&self) -> u8 {
        let lost = self.disks.iter().filter(|disk| disk.lost_state);
        lost.fold(0, |bits, disk| bits | 1 << disk.index)
    }

    /// `View::reregister` of the next view: the members that have lost their keys since the base, and the nodes of the
    /// base's order that have not reported yet.
    pub(super) fn reregister_order(
        &self,
        base: Option<View>,
        members: NodeSet,
        victims: NodeSet,
        forgotten: NodeSet,
    ) -> NodeSet {
        let Some(base) = base else { return NodeSet::EMPTY };
        let added = self.lost_state_members(&base).without(forgotten);
        let unfinished = |node: &NodeId| {
            let is_awaited = members.contains(*node)
                && !self.has_reregistered(&base, *node)
                && base.has_member(*node, self.incarnation_of(*node));
            victims.contains(*node) || is_awaited
        };
        let unfinished: NodeSet = base.reregister.iter().filter(unfinished).collect();
        unfinished.union(added.intersection(members))
    }

    /// Has this node reported under this view, or a later one, that it is registered?
    fn has_reregistered(&self, view: &View, node: NodeId) -> bool {
        if node == self.me() {
            return self.registered() && !self.disks.iter().any(|disk| disk.lost_state);
        }
        self.peers.of(node).report.is_some_and(|report| report.id >= view.id)
    }

    /// Have all members that were ordered to register again reported that they have?
    pub(super) fn all_reported(&self, view: &View) -> bool {
        view.reregister.intersection(view.members).iter().all(|node| self.has_reregistered(view, node))
    }
}
