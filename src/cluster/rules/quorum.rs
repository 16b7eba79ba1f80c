//! Whether the committed view has quorum now, and who may count the votes of the quorum disk.
//!
//! Members count the disk's votes only through their coordinator. So in a partition these votes count on the side of
//! the coordinator.

use crate::base::{NodeId, NodeSet, Phase, Proposal, View};
use crate::cluster::cx::Cx;
use crate::cluster::state::State;
use crate::cluster::votes::{Votes, is_quorum};
use crate::disk::NodeFlags;

/// The committed view, if this node coordinates it and has not proposed the next one.
pub fn led_view(state: &State) -> Option<&View> {
    if state.proposer.outstanding().is_some() {
        return None;
    }
    let activation = state.proposer.activation()?;
    state.member.committed().filter(|view| view.id == activation.id())
}

/// Was this quorum disk adopted, by a committed view or by the operator who formatted it? Until then its votes do not
/// count.
pub fn qdisk_is_adopted(cx: &Cx, state: &State) -> bool {
    let uuid = state.qdisk.uuid();
    if uuid == 0 {
        return false;
    }
    if let Some(view) = state.member.committed().filter(|view| state.member.is_warm() && view.qdisk_uuid != 0) {
        return view.qdisk_uuid == uuid;
    }
    let own = state.acceptor.accepted().map(|held| (held, state.acceptor.phase()));
    let adopts = |(held, phase): (&Proposal, Phase)| phase >= Phase::Committed && held.view.qdisk_uuid == uuid;
    state.qdisk.was_formatted_as_adopted() || state.qdisk.slots().proposals(cx).chain(own).any(adopts)
}

/// May this node propose a view that needs the quorum disk's votes, or count these votes for the committed one?
pub fn may_claim_qdisk(cx: &Cx, state: &State) -> bool {
    // A damaged slot with a cached copy is merely awaiting repair. Meanwhile the committed view keeps the disk's
    // votes, but a new view must wait (see `Qdisk::confirms`).
    let readable = state.qdisk.good_cycle().is_some_and(|cycle| cycle.lost.is_empty());
    state.qdisk.is_usable(cx) && readable && qdisk_is_adopted(cx, state) && cx.score_ok()
}

/// The votes that are present under the committed view, and whether those of the quorum disk are among them.
pub fn present_votes(cx: &Cx, state: &State) -> (u32, bool) {
    let Some(view) = state.member.joined(cx).filter(|view| view.config == cx.config) else { return (0, false) };
    let qdisk = view.holds_qdisk && qdisk_counts_through(cx, state, view);
    (cx.votes(view.members.intersection(state.peers.reachable()), qdisk), qdisk)
}

/// Does the coordinator count the quorum disk's votes, and is it alive? Then this node counts them, too.
fn qdisk_counts_through(cx: &Cx, state: &State, view: &View) -> bool {
    let counts = NodeFlags::QUORATE | NodeFlags::QDISK_OK | NodeFlags::SCORE_OK;
    match view.coordinator() {
        Some(coordinator) if coordinator == cx.me() => !state.proposer.is_idle() && may_claim_qdisk(cx, state),
        Some(other) => state.peers.is_alive(other) && state.peers.of(other).flags().contains(counts),
        None => false,
    }
}

/// Is this node a member of a committed view that has quorum now? The view need not be active.
pub fn is_quorate(cx: &Cx, state: &State) -> bool {
    present_votes(cx, state).0 >= cx.quorum() && !state.member.is_excluded()
}

/// Would the living nodes be a quorum if all of them agreed, with or without the quorum disk?
pub fn living_are_quorum(cx: &Cx, state: &State, qdisk: bool, first: bool) -> bool {
    let mut votes = Votes { qdisk, ..Votes::default() };
    votes.add(cx.me(), state.member.is_warm());
    state.peers.alive().iter().for_each(|peer| votes.add(peer, state.peers.of(peer).is_warm()));
    is_quorum(&cx.settings, votes, first)
}

/// Would the living nodes and, if this node may claim it, the quorum disk be a quorum?
pub fn could_be_quorate(cx: &Cx, state: &State) -> bool {
    living_are_quorum(cx, state, may_claim_qdisk(cx, state), state.acceptor.accepted().is_none())
}

/// Are the living nodes a quorum without the quorum disk? Only such a quorum may adopt another disk.
pub fn is_quorum_without_qdisk(cx: &Cx, state: &State) -> bool {
    living_are_quorum(cx, state, false, false)
}

/// The votes that are present without the `evicted` members. Those of the quorum disk count if one of the remaining
/// members may claim them.
pub fn votes_without(cx: &Cx, state: &State, view: &View, evicted: NodeSet) -> u32 {
    let remaining = view.members.intersection(state.peers.reachable()).without(evicted);
    let claimed_here = !evicted.contains(cx.me()) && may_claim_qdisk(cx, state);
    let may_claim = |node: NodeId| state.peers.of(node).flags().contains(NodeFlags::QDISK_OK | NodeFlags::SCORE_OK);
    cx.votes(remaining, claimed_here || (qdisk_is_adopted(cx, state) && remaining.iter().any(may_claim)))
}
