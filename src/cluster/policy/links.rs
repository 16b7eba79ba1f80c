//! Broken links between members that a third one hears.
//!
//! A view needs only the links to its coordinator. So a coordinator that loses a member hands its role to one that
//! still hears them both, and nobody is reset. Lockspaces need all links, so there one end has to go.

use core::cmp::Reverse;

use super::detector::RETURN_MS;
use crate::base::{NodeId, NodeSet};
use crate::cluster::cx::Cx;
use crate::cluster::event::Grade;
use crate::cluster::rules::flags::{self, Stance};
use crate::cluster::rules::prospects::{heard_by, unlinked_ends};
use crate::cluster::rules::quorum;
use crate::cluster::state::State;
use crate::cluster::step::Step;
use crate::cluster::trace::Trace;
use crate::disk::NodeFlags;

/// Two nodes that hear each other again have told a third one within this many heartbeats.
const NEWS_HEARTBEATS: u64 = 3;

/// The broken links between members with lockspaces.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Links {
    /// The ends of those links, and since when these are the ones.
    ends: (NodeSet, u64),
    /// The end that this coordinator evicts.
    loser: Option<NodeId>,
}

impl Links {
    /// Watches the links, and chooses the end that has to go.
    pub fn poll(&mut self, cx: &Cx, state: &State, step: &mut Step<'_>) {
        let locking = locking_members(cx, state);
        let ends = unlinked_ends(cx, state, locking);
        if ends != self.ends.0 {
            self.ends = (ends, cx.now_ms);
        }
        // After an outage or a pause the links do not return all at once.
        let has_lasted = cx.now_ms >= self.ends.1 + RETURN_MS + NEWS_HEARTBEATS * cx.heartbeat_ms();
        let is_due = has_lasted && state.member.coordinator() == Some(cx.me());
        let loser = if is_due { lesser_end(cx, state, ends) } else { None };
        if let Some(node) = loser
            && loser != self.loser
        {
            step.trace(Trace::FencingLinkEnd(node, cut_off_from(cx, state, node, ends)));
        }
        self.loser = loser;
    }

    pub(super) fn losers(&self) -> NodeSet {
        self.loser.into_iter().collect()
    }
}

/// The members with lockspaces that this node hears now.
fn locking_members(cx: &Cx, state: &State) -> NodeSet {
    let Some(view) = state.member.joined(cx) else { return NodeSet::EMPTY };
    let has_lockspaces = |node: &NodeId| match *node == cx.me() {
        true => cx.load.contains(NodeFlags::HAS_LOCKSPACES),
        false => state.peers.of(*node).flags().contains(NodeFlags::HAS_LOCKSPACES),
    };
    let heard = view.members.without(state.peers.silent(view.members));
    heard.iter().filter(has_lockspaces).filter(|node| state.peers.is_member_of(cx, view, *node)).collect()
}

/// Those of `others` that have no link to this node, by its word or by theirs.
fn cut_off_from(cx: &Cx, state: &State, node: NodeId, others: NodeSet) -> NodeSet {
    let hears = |one, other| heard_by(cx, state, one).contains(other);
    others.iter().filter(|&other| !hears(node, other) || !hears(other, node)).collect()
}

/// The end whose eviction stops the fewest services, and then mends the most links. The rest must keep its quorum.
fn lesser_end(cx: &Cx, state: &State, ends: NodeSet) -> Option<NodeId> {
    let view = state.member.joined(cx)?;
    let can_go = |node: &NodeId| quorum::votes_without(cx, state, view, NodeSet::of(*node)) >= cx.quorum();
    let cost = |node: &NodeId| {
        let broken = cut_off_from(cx, state, *node, ends).count();
        (served(cx, state, *node), Reverse(broken), Reverse(*node))
    };
    ends.without(NodeSet::of(cx.me())).iter().filter(can_go).min_by_key(cost)
}

/// Those of these members that a node would have to hear before it may join them. Its mounts would block their
/// lockspaces otherwise.
pub fn missing_for_lockspaces(cx: &Cx, state: &State, node: NodeId, members: NodeSet) -> NodeSet {
    let missing = members.without(heard_by(cx, state, node));
    let has_lockspaces = |member| flags_of(member, cx, state).contains(NodeFlags::HAS_LOCKSPACES);
    if !missing.is_empty() && members.iter().any(has_lockspaces) { missing } else { NodeSet::EMPTY }
}

/// These nodes, without the newcomers that lack such a link. Those stay if the rest needs their votes.
pub fn without_unlinked_newcomers(cx: &Cx, state: &State, nodes: NodeSet) -> NodeSet {
    let Some(view) = state.member.joined(cx) else { return nodes };
    let members: NodeSet = nodes.iter().filter(|node| state.peers.is_member_of(cx, view, *node)).collect();
    let is_unlinked = |node: &NodeId| !missing_for_lockspaces(cx, state, *node, members).is_empty();
    let rest = nodes.without(nodes.without(members).iter().filter(is_unlinked).collect());
    if rest == nodes || cx.votes(rest, quorum::may_claim_qdisk(cx, state)) < cx.quorum() { nodes } else { rest }
}

/// The members that could lead all whom the coordinator hears, and one that it has lost. `outgoing`: the members that
/// leave or are to be evicted.
pub(super) fn heirs(cx: &Cx, state: &State, outgoing: impl FnOnce() -> NodeSet) -> NodeSet {
    let Some((view, coordinator)) = state.member.joined(cx).zip(state.member.coordinator()) else {
        return NodeSet::EMPTY;
    };
    let led = view.members.intersection(heard_by(cx, state, coordinator));
    if led == view.members {
        return NodeSet::EMPTY;
    }
    let staying = view.members.without(outgoing());
    let staying: NodeSet = staying.iter().filter(|node| state.peers.is_member_of(cx, view, *node)).collect();
    let is_heir = |node: &NodeId| {
        let (flags, surely) = (flags_of(*node, cx, state), surely_heard_by(cx, state, *node));
        flags.contains(NodeFlags::DATA_OK)
            && !flags.contains(NodeFlags::CANNOT_FENCE)
            && staying.intersection(led).is_subset(heard_by(cx, state, *node))
            && surely.contains(coordinator)
            && !staying.intersection(surely).is_subset(led)
    };
    staying.without(state.peers.silent(staying)).iter().filter(is_heir).collect()
}

/// Could this member lead all whom the coordinator does? Such a takeover harms nobody. A link that loses most frames
/// comes and goes, so the others cannot ask whether that member is an heir at this moment.
pub(super) fn could_lead_all(cx: &Cx, state: &State, node: NodeId) -> bool {
    let Some((view, coordinator)) = state.member.joined(cx).zip(state.member.coordinator()) else { return false };
    state.peers.is_member_of(cx, view, node)
        && surely_heard_by(cx, state, node).contains(coordinator)
        && surely_heard_by(cx, state, coordinator).contains(node)
        && view.members.intersection(heard_by(cx, state, coordinator)).is_subset(heard_by(cx, state, node))
}

/// Does a peer have a link to this node that is beyond doubt?
pub fn is_heard_by_a_peer(cx: &Cx, state: &State, node: NodeId) -> bool {
    let peers = state.peers.alive().without(NodeSet::of(node));
    peers.without(state.peers.silent(peers)).iter().any(|peer| surely_heard_by(cx, state, peer).contains(node))
}

/// The nodes that this one hears, without those that it is about to lose. All lose a dead node at about the same time,
/// and its failover must not wait for the last of them.
fn surely_heard_by(cx: &Cx, state: &State, node: NodeId) -> NodeSet {
    let heard = heard_by(cx, state, node);
    if node == cx.me() {
        return heard.without(state.peers.silent(heard));
    }
    let slots = state.qdisk.slots();
    let is_fresh = slots.changed_ms(node).is_some_and(|at_ms| cx.now_ms <= at_ms + cx.fresh_ms());
    match slots.of(node) {
        Some(slot) if is_fresh => heard.intersection(slot.reachable),
        _ => heard,
    }
}

/// The number of services that clients reach on this node. The flag is newer than the last report of a lost node.
pub(super) fn served(cx: &Cx, state: &State, node: NodeId) -> u32 {
    let flags = flags_of(node, cx, state);
    if !flags.contains(NodeFlags::RUNS_SERVICES) || flags::grade(flags) < Grade::Unknown {
        return 0;
    }
    cx.owners.services[node.index()].max(1).into()
}

/// The latest flags of a node. Heartbeats are newer than slots.
pub(super) fn flags_of(node: NodeId, cx: &Cx, state: &State) -> NodeFlags {
    if node == cx.me() {
        return flags::of(cx, state, Stance { yields: false, delays: false }, false);
    }
    let heartbeat = state.peers.of(node).heartbeat.filter(|_| state.peers.is_alive(node));
    heartbeat.map(|heartbeat| heartbeat.flags).or(state.qdisk.slots().flags_of(node)).unwrap_or_default()
}
