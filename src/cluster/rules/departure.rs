//! Members that are missing from the next view: why, and whether they may have left writes behind.

use crate::base::{Incarnation, NodeId, NodeSet, View};
use crate::cluster::cx::Cx;
use crate::cluster::requests::{Departure, DepartureReason, NeedsReboot};
use crate::cluster::state::State;
use crate::disk::NodeFlags;
use crate::wire::EvictionRequest;

/// Is this node leaving, with no command to a data disk in flight? A late REGISTER would bring back the key that the
/// others have removed.
pub fn is_ready_to_leave(state: &State) -> bool {
    state.member.is_leaving() && state.disks.are_quiet()
}

/// The request in this node's heartbeats. `wish`: its request to evict another node. The others take a
/// request for this node's own eviction as its word that it writes no more.
pub fn request(cx: &Cx, state: &State, wish: Option<EvictionRequest>) -> Option<EvictionRequest> {
    let own = EvictionRequest { node: cx.me(), incarnation: cx.incarnation };
    is_ready_to_leave(state).then_some(own).or(wish.filter(|wish| wish.node != cx.me()))
}

/// The members of `old` that its successor `new` lacks, those that have rebooted included. Each is given as the request
/// that would have evicted it.
pub fn gone(old: &View, new: &View) -> impl Iterator<Item = EvictionRequest> {
    let members = old.members.iter().map(|node| EvictionRequest { node, incarnation: old.incarnations.of(node) });
    members.filter(|gone| !new.has_member(gone.node, gone.incarnation))
}

/// Has this member asked for its own eviction? It has no command in flight then, and sends none.
pub fn has_left(state: &State, gone: EvictionRequest) -> bool {
    state.peers.of(gone.node).eviction_request() == Some(gone)
}

/// The members that have asked for their own eviction.
pub fn leavers(cx: &Cx, state: &State) -> NodeSet {
    let Some(view) = state.member.committed() else { return NodeSet::EMPTY };
    let has_asked = |node: &NodeId| match *node == cx.me() {
        true => is_ready_to_leave(state),
        false => has_left(state, EvictionRequest { node: *node, incarnation: view.incarnations.of(*node) }),
    };
    view.members.iter().filter(has_asked).collect()
}

/// Do all members of the view leave? Then none will propose a view without the others.
pub fn all_leave(cx: &Cx, state: &State) -> bool {
    state.member.joined(cx).is_some_and(|view| view.members == leavers(cx, state))
}

/// Has this member left with all its writes answered? After a disk fault it cannot know that.
pub fn has_left_cleanly(state: &State, gone: EvictionRequest) -> bool {
    has_left(state, gone) && !state.peers.of(gone.node).flags().contains(NodeFlags::DISK_FAULT)
}

/// Is this incarnation evicted, with nothing to show that it has ended? Then it can write to any disk that is not a
/// data disk.
pub fn may_still_run(cx: &Cx, state: &State, node: NodeId, incarnation: Incarnation) -> bool {
    let Some(view) = state.member.committed() else { return false };
    let is_its_leave =
        |it: &Departure| (it.node, it.incarnation, it.reason) == (node, incarnation, DepartureReason::Left);
    let has_left = state.departures.all().iter().any(is_its_leave);
    let has_rebooted = state.peers.of(node).incarnation > incarnation;
    // The operator who removes a node from the configuration states that it is off.
    let is_off = state.member.is_confirmed_off(view, node) || !cx.settings.nodes.contains(node);
    !view.members.contains(node) && !has_left && !has_rebooted && !is_off
}

/// Why no further incarnation may begin in this boot; `None` if one may, provided that the kernel has let go of the
/// disks. A target knows the session, not the incarnation, so it would take an old command for one of the successor.
pub fn needs_reboot(state: &State, flags: NodeFlags) -> Option<NeedsReboot> {
    let reasons = [
        (flags.contains(NodeFlags::DISK_FAULT), NeedsReboot::DiskFault),
        (state.disks.may_get_register(|_| true), NeedsReboot::Register),
    ];
    reasons.into_iter().find_map(|(holds, why)| holds.then_some(why))
}

/// Why this member is not in the view `new`. `own`: this node's request.
pub fn reason(
    cx: &Cx,
    state: &State,
    new: &View,
    gone: EvictionRequest,
    own: Option<EvictionRequest>,
) -> DepartureReason {
    let request_of = |by: NodeId| if by == cx.me() { own } else { state.peers.of(by).eviction_request() };
    match cx.settings.nodes.iter().find(|by| request_of(*by) == Some(gone)) {
        _ if has_left(state, gone) => DepartureReason::Left,
        _ if state.peers.of(gone.node).is_blocking() && cx.reads.stalled.is_empty() => DepartureReason::StorageLost,
        Some(by) => DepartureReason::Requested(by),
        None if new.members.contains(gone.node) => DepartureReason::Rebooted,
        None => DepartureReason::Lost,
    }
}

/// Does the new coordinator of a view with this base know all nodes that may have writes queued?
///
/// A node with an open gate has missed none: a view is activated only when that node has acknowledged it or was fenced.
/// Any other node knows all writers only of a base that was activated, and only if no later view may be forgotten.
/// Rule R21.
pub fn knows_all_writers(state: &State, base: Option<&View>, view: &View) -> bool {
    let has_active_base = base.is_some_and(|base| state.member.has_activated(base));
    state.member.gate_is_open() || (has_active_base && view.forgotten.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{NodeSet, ViewId};
    use crate::cluster::fixture::id;

    #[test]
    fn a_forgotten_view_may_have_had_other_writers() {
        let mut state = State::new(&Cx::of_test(3));
        let base = View { id: ViewId { sequence: 1, ..ViewId::ZERO }, ..View::of_test() };
        state.member.follow(&base);
        state.member.record_activation(&base, 0);
        assert!(knows_all_writers(&state, Some(&base), &base));
        assert!(!knows_all_writers(&state, Some(&base), &View { forgotten: NodeSet::of(id(2)), ..base }));
    }
}
