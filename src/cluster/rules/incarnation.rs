//! This node's incarnation: one above the highest on record, and at least the wall-clock time in seconds.
//!
//! Earlier incarnations are recorded by the peers, in the quorum disk slots, and in this node's keys on the data disks.
//! All are asked first, and also whether a clone runs (see `state::startup`).

use crate::base::{Incarnation, NodeId};
use crate::cluster::cx::{Cx, Identity};
use crate::cluster::state::State;
use crate::cluster::state::disks::DataDisk;
use crate::wire::Message;

/// The incarnation of this boot, once every source of earlier ones has responded or timed out. If it would overflow,
/// the node never starts. Rules R26 and R27.
pub fn choose(cx: &Cx, state: &State) -> Option<Incarnation> {
    assert!(!cx.has_incarnation(), "a boot has one incarnation");
    let asked_peers = state.startup.has_seen_all_peers(cx) || cx.waited_ms() >= cx.inquiry_ms();
    let asked_disks = (!cx.has_qdisk() || state.qdisk.was_tried()) && state.disks.iter().all(DataDisk::was_tried);
    // With a valid clock, wait at most one I/O timeout for an unresponsive disk: the clock alone yields a higher
    // incarnation.
    let asked_memory = match cx.boot.clock_s {
        0 => knows_earlier_ones(cx, state),
        _ => asked_disks || cx.waited_ms() >= cx.io_timeout_ms(),
    };
    if !asked_peers || !asked_memory || !clone_is_ruled_out(cx, state) {
        return None;
    }
    let own_keys = state.disks.owners(cx).filter(|(node, incarnation)| *node == cx.me() && incarnation.is_plausible());
    let held = state.qdisk.slots().proposals(cx).map(|(held, _)| held).chain(state.acceptor.accepted());
    let in_views = held.map(|held| held.view.incarnations.of(cx.me()));
    let known = state.peers.of(cx.me()).known.max(state.qdisk.previous_incarnation());
    let known = in_views.fold(known, Incarnation::max);
    let known = own_keys.map(|(_, incarnation)| incarnation).fold(known, Incarnation::max);
    known.0.max(cx.boot.clock_s).checked_add(1).map(Incarnation)
}

/// Have this node's slot on the quorum disk and the keys on all data disks been read? A machine without a clock depends
/// on the slot: the key of an evicted incarnation is gone, and the peers may have started after it.
pub fn knows_earlier_ones(cx: &Cx, state: &State) -> bool {
    cx.has_qdisk() && state.qdisk.own_slot_is_writable() && state.disks.were_read_after(0)
}

/// Can a clone be ruled out? The best evidence is a peer that sees no clone; the next best is an idle slot.
fn clone_is_ruled_out(cx: &Cx, state: &State) -> bool {
    if state.startup.clone_suspected(cx) || state.startup.original_may_be_paused(cx) {
        return false;
    }
    state.startup.peer_sees_no_clone() || own_slot_is_idle(cx, state) || must_start_without_slot(cx, state)
}

/// Has this node's slot been idle for too long to belong to a running machine? True if there is no slot.
fn own_slot_is_idle(cx: &Cx, state: &State) -> bool {
    let Some((first_ms, last_ms)) = state.qdisk.read_ms() else { return !cx.has_qdisk() || state.qdisk.is_foreign() };
    // If other slots show a running cluster, the original may be a member that is merely paused.
    let cluster_runs = state.peers.quorate_shown_ms() > cx.started_ms;
    let pause_ms = if cluster_runs { cx.settings.timing.tolerated_pause_ms() } else { 0 };
    !state.startup.has_seen_own_slot() || last_ms - first_ms >= cx.fresh_ms() + pause_ms
}

/// Is the quorum disk unreadable, while a cluster could form without it? If none could, this node waits: it may be a
/// clone whose disks are attached late.
fn must_start_without_slot(cx: &Cx, state: &State) -> bool {
    let unreadable = state.qdisk.read_ms().is_none() || cx.waited_ms() >= cx.io_timeout_ms();
    let has_peers = state.startup.has_seen_any_peer() || cx.votes(cx.others(), false) == 0;
    let has_data_disks = state.disks.were_read_after(0);
    // A peer that has started may need this node's vote.
    let peer_started = cx.others().iter().any(|peer| state.peers.of(peer).incarnation != Incarnation::NONE);
    unreadable && ((has_peers && has_data_disks) || peer_started)
}

/// The highest known incarnation of a node.
pub fn known(state: &State, node: NodeId) -> Incarnation {
    let in_view = state.member.committed().map_or(Incarnation::NONE, |view| view.incarnations.of(node));
    state.peers.of(node).known.max(in_view)
}

/// The answer to a frame of `node` that was refused (see `wire::verifier`). `asks`: the sender has no incarnation yet
/// and asks for the highest one that others know. `None` if this node has none either: two such nodes would otherwise
/// answer each other forever.
pub fn greeting(cx: &Cx, state: &State, now_ms: u64, node: NodeId, asks: bool) -> Option<Message> {
    let ago_ms = |at_ms: u64| u32::try_from(now_ms.saturating_sub(at_ms)).unwrap_or(u32::MAX);
    // An incarnation that has left is not paused, so its successor need not wait for it.
    let has_left = state.peers.of(node).left_op.is_some()
        && state.member.committed().is_some_and(|view| !view.members.contains(node));
    let seen_ms_ago = if has_left { Some(u32::MAX) } else { state.peers.of(node).frame_ms.map(ago_ms) };
    (!asks || cx.has_incarnation()).then(|| Message::Greeting { known_incarnation: known(state, node), seen_ms_ago })
}

/// Does a data disk have a key of a later incarnation of this node than its present one?
pub fn has_later_key(cx: &Cx, state: &State, node: NodeId) -> bool {
    let present = Identity { node, incarnation: state.peers.incarnation_of(cx, node), ..cx.identity() };
    state.disks.iter().any(|disk| disk.later_incarnation(present).is_some())
}
