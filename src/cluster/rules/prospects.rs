//! Whether a new view could become active now (rule S6). All that changes the view by choice asks first, because a
//! view that is committed and stays inactive blocks the file systems, and lets no service start.
//!
//! Evictions, conflicts, give-ups and views about keys cannot wait, and never ask.

use super::{proof, quorum};
use crate::base::{NodeId, NodeSet, View};
use crate::cluster::cx::Cx;
use crate::cluster::requests::{Impediment, RequestRefused};
use crate::cluster::state::State;
use crate::disk::NodeFlags;

/// Why a view with these members could not become active now; `None` if it could.
pub fn impediment(cx: &Cx, state: &State, members: NodeSet) -> Option<Impediment> {
    if !quorum::is_quorate(cx, state) {
        return Some(Impediment::NoQuorum);
    }
    let silent = silent(state, members);
    if !silent.is_empty() {
        return Some(Impediment::Silent(silent));
    }
    if with_all_disks(cx, state, members).is_empty() {
        return Some(Impediment::NoDisk(missing_disk(state, members)));
    }
    if cx.settings.nodes.is_subset(members) {
        return None;
    }
    let blocked = state.disks.iter().find(|disk| proof::foreign_key_would_block(cx, disk));
    blocked.map(|disk| Impediment::ForeignKey(disk.index()))
}

/// The nodes that this one hears, itself among them, by its last heartbeat.
pub fn heard_by(cx: &Cx, state: &State, node: NodeId) -> NodeSet {
    match node == cx.me() {
        true => state.peers.reachable(),
        false => state.peers.of(node).heartbeat.map_or(NodeSet::EMPTY, |last| last.reachable),
    }
}

/// Those of these nodes that lack a link to another one of them.
pub fn unlinked_ends(cx: &Cx, state: &State, nodes: NodeSet) -> NodeSet {
    let ends_at = |node| match nodes.without(heard_by(cx, state, node)) {
        NodeSet::EMPTY => NodeSet::EMPTY,
        unheard => unheard.union(NodeSet::of(node)),
    };
    nodes.iter().map(ends_at).fold(NodeSet::EMPTY, NodeSet::union)
}

/// Until when no heartbeat or echo of these peers was overdue, apart from those whose loss the coordinator knows of.
pub fn linked_ms(cx: &Cx, state: &State, mut peers: NodeSet) -> u64 {
    if state.member.coordinator().is_some_and(|node| node == cx.me() || state.peers.knows_of_losses(node)) {
        peers = peers.intersection(state.peers.alive());
    }
    let last_sign_ms = |node| {
        let echo_ms = state.peers.echoed_ms(node).map(|sent_ms| sent_ms + cx.heartbeat_ms());
        state.peers.of(node).frame_ms.min(echo_ms).unwrap_or(0)
    };
    let oldest_ms = peers.iter().map(last_sign_ms).min();
    oldest_ms.map_or(u64::MAX, |at_ms| at_ms + cx.heartbeat_ms() + cx.settings.timing.jitter_ms())
}

/// Two of these nodes that do not hear each other, unless a third one hears all and so could lead them.
fn broken_link(cx: &Cx, state: &State, nodes: NodeSet) -> Option<(NodeId, NodeId)> {
    let unheard_by = |node| nodes.without(heard_by(cx, state, node)).first();
    if nodes.iter().any(|node| unheard_by(node).is_none()) {
        return None;
    }
    let first = nodes.first()?;
    Some((first, unheard_by(first)?))
}

/// Those of these members that would not acknowledge a view now. A view needs only the links to its coordinator, so
/// where this node has lost its own link to a member, the coordinator's word counts.
pub fn silent(state: &State, members: NodeSet) -> NodeSet {
    let unheard = state.peers.silent(members);
    let coordinator = state.member.coordinator().filter(|node| state.peers.silent(NodeSet::of(*node)).is_empty());
    let Some(heartbeat) = coordinator.and_then(|node| state.peers.of(node).heartbeat) else { return unheard };
    unheard.without(heartbeat.reachable.without(state.peers.alive()))
}

/// Could the other members go on without this node, and without all that mean to leave too?
///
/// Of two nodes that begin to leave at the same moment, at least one learns of the other before it gets a yes: it waits
/// until all members have echoed its intent, and each echo comes with that of its sender.
pub fn may_leave(cx: &Cx, state: &State, view: &View) -> Result<(), RequestRefused> {
    let others = view.members.without(NodeSet::of(cx.me()));
    let heartbeat_of = |node: &NodeId| state.peers.of(*node).heartbeat;
    let staying: NodeSet = others.iter().filter(|it| !heartbeat_of(it).is_some_and(|it| it.intends_to_leave)).collect();
    if let Some(impediment) = impediment(cx, state, staying)
        && !staying.is_empty()
    {
        return Err(RequestRefused::Impeded(impediment));
    }
    if let Some((one, other)) = broken_link(cx, state, staying) {
        return Err(RequestRefused::BrokenLink(one, other));
    }
    // A member without its disks may have to be fenced, which needs a quorum without that member.
    let sound = with_all_disks(cx, state, staying).iter().filter(|it| !state.peers.of(*it).is_blocking()).collect();
    let have = quorum::votes_without(cx, state, view, view.members.without(sound));
    if have < cx.quorum() {
        return Err(RequestRefused::Votes { have, need: cx.quorum() });
    }
    let Some(number) = state.member.intent_to_leave() else { return Ok(()) };
    let linked = staying.intersection(state.peers.alive());
    let unaware: NodeSet = linked.iter().filter(|it| heartbeat_of(it).is_none_or(|it| it.echo < number)).collect();
    if !unaware.is_empty() {
        return Err(RequestRefused::Impeded(Impediment::Silent(unaware)));
    }
    Ok(())
}

/// Those of these nodes that reach all data disks, and so could prove a fence.
pub fn with_all_disks(cx: &Cx, state: &State, nodes: NodeSet) -> NodeSet {
    let has_all = |node| match node == cx.me() {
        true => state.disks.are_usable(),
        false => state.peers.is_alive(node) && state.peers.of(node).flags().contains(NodeFlags::DATA_OK),
    };
    nodes.iter().filter(|node| has_all(*node)).collect()
}

/// A data disk that this node or one of the members lacks.
fn missing_disk(state: &State, members: NodeSet) -> u8 {
    if let Some(disk) = state.disks.iter().find(|disk| !disk.is_usable()) {
        return disk.index();
    }
    let reported = members.iter().find_map(|node| state.peers.of(node).heartbeat?.disks.unreachable.first());
    // A peer names a disk only when that has failed for a while.
    reported.map(|disk| disk as u8).or(state.disks.iter().next().map(|disk| disk.index())).unwrap_or(0)
}
