//! Orders to register again after a target has lost all keys.
//!
//! A missing key normally means that its owner was fenced, and a node never registers twice. So a view has to name the
//! members that may, and on which disks (`View::reregister`, `View::cleared_disks`).

use super::register;
use crate::base::{DiskSet, NodeId, NodeSet, View};
use crate::cluster::cx::Cx;
use crate::cluster::state::State;
use crate::cluster::state::disks::DataDisk;

/// The members that a view has to order to register again: they were registered on all disks that have lost their keys.
pub fn members_without_keys(cx: &Cx, state: &State, view: &View) -> NodeSet {
    let cleared_disks = state.disks.cleared();
    // An order covers all of its nodes on all of its disks. If it included a disk that still has a node's key, that
    // node could mistake a fence there for key loss. So finish any order for other disks first.
    if cleared_disks.is_empty() || (!view.reregister.is_empty() && !view.cleared_disks.is_subset(cleared_disks)) {
        return NodeSet::EMPTY;
    }
    let lost = |node: &NodeId| {
        let mut disks = state.disks.iter().filter(|disk| disk.keys_are_cleared());
        disks.all(|disk| had_registered(cx, state, view, *node, disk))
    };
    view.members.without(view.forgotten).iter().filter(lost).collect()
}

/// Was this member registered on the disk before the target lost the keys? A node that has registered since then has
/// lost nothing. It must not be ordered to register again, because it would follow the order even after it was fenced.
fn had_registered(cx: &Cx, state: &State, view: &View, node: NodeId, disk: &DataDisk) -> bool {
    if node == cx.me() {
        return disk.was_registered();
    }
    state.peers.of(node).registered_op.is_some_and(|op| disk.was_read_after(op)) && !disk.lists(cx.key_in(view, node))
}

/// `View::reregister` and `View::cleared_disks` for `next`, the successor of `base`. The order names the members that
/// have lost their keys since the base, and the nodes of the base's order that have not reported yet.
pub fn order(cx: &Cx, state: &State, base: &View, next: &View) -> (NodeSet, DiskSet) {
    let added = members_without_keys(cx, state, base).without(next.forgotten);
    let is_unfinished = |node: &NodeId| {
        let is_awaited = next.members.contains(*node)
            && !has_reregistered(cx, state, base, *node)
            && state.peers.is_member_of(cx, base, *node);
        next.victims.contains(*node) || is_awaited
    };
    let unfinished: NodeSet = base.reregister.iter().filter(is_unfinished).collect();
    let nodes = unfinished.union(added.intersection(next.members));
    let open = if base.reregister.intersection(nodes).is_empty() { DiskSet::EMPTY } else { base.cleared_disks };
    let new = if added.is_empty() || nodes.is_empty() { DiskSet::EMPTY } else { state.disks.cleared() };
    (nodes, open.union(new))
}

/// Has this node reported under this view, or a later one, that it is registered?
pub fn has_reregistered(cx: &Cx, state: &State, view: &View, node: NodeId) -> bool {
    if node == cx.me() {
        return register::is_registered(state) && state.disks.cleared().is_empty();
    }
    state.peers.of(node).report.is_some_and(|report| report.id >= view.id)
}
