//! The agreement on views (I1, I2): Paxos, with the quorum disk as one more acceptor as in Disk Paxos.
//!
//! An acceptor neither promises a term below the one that it has promised, nor accepts a view of such a term. It writes
//! each answer to its slot before it sends it, so that its next incarnation keeps the promise.
//!
//! A proposer first wins a term. The highest view in the promises may have been committed, so its own has to follow
//! that one. A quorum of promises cannot miss a committed view, because any two quorums overlap.

use super::{configs, disk_changes, quorum};
use crate::base::{NodeId, NodeSet, Phase, Proposal, Term, View, ViewId};
use crate::cluster::cx::Cx;
use crate::cluster::state::State;
use crate::cluster::state::acceptor::ProposerRequest;
use crate::cluster::state::proposer::{Check, Preparing, Tally, higher};
use crate::cluster::votes::{Votes, is_quorum};
use crate::disk::NodeFlags;
use crate::wire::{Heartbeat, Message};

// ---- the acceptor ---------------------------------------------------------------------------------------------------

/// The reaction to a proposer's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reply {
    Ignore,
    Refuse,
    Grant,
}

/// Judges the request to promise a term. `welcome`: this node has no objection to a takeover by `from`.
pub fn judge_prepare(cx: &Cx, state: &State, from: NodeId, term: Term, welcome: bool) -> Reply {
    if !state.peers.is_senders_term(from, term) || configs::removed(cx, state).is_some() {
        return Reply::Ignore;
    }
    if term < state.acceptor.promised() || !welcome { Reply::Refuse } else { Reply::Grant }
}

/// Judges the request to accept a view. `welcome`: as for `judge_prepare`; it matters only for a new term. Rule R1.
pub fn judge_accept(cx: &Cx, state: &State, from: NodeId, view: &View, welcome: bool) -> Reply {
    let (term, promised) = (view.id.term, state.acceptor.promised());
    // This node must have the view's configuration, which determines whose votes count.
    if !state.peers.is_senders_term(from, term) || !configs::can_accept(cx, state, view) {
        return Reply::Ignore;
    }
    if term < promised || (term > promised && !welcome) { Reply::Refuse } else { Reply::Grant }
}

/// The answer to a request that was granted, now that the slot is written. A higher promise may have come in between.
pub fn answer(state: &State, request: ProposerRequest, flags: NodeFlags) -> Message {
    let (acceptor, promised) = (&state.acceptor, state.acceptor.promised());
    match request {
        ProposerRequest::Promise(term) if term == promised => {
            Message::Promise { term, accepted: acceptor.accepted().copied(), phase: acceptor.phase(), flags }
        }
        ProposerRequest::Promise(term) => Message::Refuse { term, promised },
        ProposerRequest::Accept { id, .. } if id.term < promised => Message::Refuse { term: id.term, promised },
        ProposerRequest::Accept { round, id } => Message::Accepted { round, id, flags },
    }
}

// ---- winning a term -------------------------------------------------------------------------------------------------

/// May a node that has no term begin one? Not by the votes of a configuration that is known to be outdated.
pub fn may_prepare(cx: &Cx, state: &State) -> bool {
    configs::missing(cx, state).is_none() && configs::removed(cx, state).is_none()
}

/// A term above all that this node has seen. `None` on overflow, which is unreachable in practice.
pub fn next_term(cx: &Cx, state: &State) -> Option<Term> {
    assert!(!cx.is_starting(), "a term names an incarnation that is never used again");
    let next = state.acceptor.counter_seen().max(state.acceptor.promised().counter).checked_add(1)?;
    let counter =
        if quorum::may_claim_qdisk(cx, state) { next } else { next.max(counter_floor(cx, state, NodeSet::EMPTY)) };
    Some(Term { counter, node: Some(cx.me()), incarnation: cx.incarnation })
}

/// A term counter above any that the living nodes, or those that have `promised`, used before they rebooted. Without a
/// quorum disk those terms may all be forgotten, but incarnations increase monotonically.
fn counter_floor(cx: &Cx, state: &State, promised: NodeSet) -> u64 {
    let nodes = state.peers.reachable().union(promised).iter();
    nodes.map(|node| u64::from(state.peers.incarnation_of(cx, node).0)).max().unwrap_or(0) << 24
}

/// Has this node promised a higher term than its own, or does a slot show one?
pub fn is_superseded(state: &State, term: Term) -> bool {
    state.acceptor.promised() != term || state.qdisk.shows_higher(term)
}

/// The promises for the term, with that of the quorum disk.
pub fn promises(cx: &Cx, state: &State, preparing: &Preparing) -> Votes {
    let Tally { version, votes, .. } = preparing.tally();
    Votes { qdisk: quorum::may_claim_qdisk(cx, state) && state.qdisk.confirms(version, preparing.term()), ..votes }
}

/// Has a quorum promised the term, this node included, and were the keys on all data disks read since it began?
pub fn has_won(cx: &Cx, state: &State, preparing: &Preparing, votes: Votes) -> bool {
    let keys_read = disk_changes::could_fence(cx, state, preparing.keys_after());
    // If the base changes to the staged configuration, a quorum of both configurations is needed.
    let base = preparing.base();
    let config = base.filter(|base| state.configs.changes_to_staged(cx, base)).map_or(cx.config, |base| base.config);
    keys_read && votes.nodes().contains(cx.me()) && state.configs.is_quorum_for(cx, config, votes, base.is_none())
}

/// The first view of a term that was won.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FirstView {
    /// The view that it has to follow.
    pub base: Option<View>,
    /// The base changes to the staged configuration, and so does this view.
    pub joint: bool,
    /// The nodes that have promised, and that the base allows as members.
    pub members: NodeSet,
}

/// Why a node that has won a term may not lead it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoLead {
    /// The term was begun with the quorum disk and is won without it. Its counter has to be above this one.
    CounterBelow(u64),
    /// This base may have been committed under a configuration that this node lacks.
    ConfigMissing(View),
    /// The base changes to a configuration in which the promises are no quorum, or this node leaves.
    Unfit,
    /// This base excludes this node.
    Excluded(ViewId),
}

/// The first view of a term that `has_won`, unless the highest known view forbids one.
pub fn first_view(cx: &Cx, state: &State, preparing: &Preparing, votes: Votes) -> Result<FirstView, NoLead> {
    let floor = counter_floor(cx, state, votes.nodes());
    if !votes.qdisk && preparing.term().counter < floor {
        return Err(NoLead::CounterBelow(floor));
    }
    let base = highest_view(cx, state, preparing);
    let joint = base.is_some_and(|base| state.configs.changes_to_staged(cx, base));
    if let Some(ahead) = base.filter(|base| !joint && base.config.version > cx.config.version) {
        return Err(NoLead::ConfigMissing(*ahead));
    }
    let lacks_votes = joint && !state.configs.is_quorum_for(cx, state.configs.staged_stamp(), votes, false);
    // The request to leave may have arrived after the term began. Another node will propose.
    if lacks_votes || state.member.is_leaving() {
        return Err(NoLead::Unfit);
    }
    if let Some(base) = base.filter(|base| !base.may_admit(cx.me(), cx.incarnation)) {
        return Err(NoLead::Excluded(base.id));
    }
    let may_join = |node: &NodeId| {
        let incarnation = state.proposer.promised_in(*node);
        base.is_none_or(|base| base.may_admit(*node, incarnation))
            && state.peers.incarnation_of(cx, *node) == incarnation
    };
    Ok(FirstView { base: base.copied(), joint, members: votes.nodes().iter().filter(may_join).collect() })
}

/// The highest view in the promises and on the quorum disk.
fn highest_view<'a>(cx: &'a Cx, state: &'a State, preparing: &'a Preparing) -> Option<&'a View> {
    // This node may have read the slot of its earlier incarnation after its own promise was counted.
    let promised = higher(preparing.base(), state.acceptor.effective_own());
    // The slots count even if the quorum does not include the disk. Choosing a higher base is always safe.
    let on_slots = state.qdisk.slots().proposals(cx).map(|(held, phase)| state.acceptor.effective(held, phase));
    on_slots.fold(promised, higher)
}

// ---- committing a view ----------------------------------------------------------------------------------------------

/// Does the acceptance of this node count? A cold node that has rebooted since its promise may have forgotten it.
pub fn may_count(cx: &Cx, state: &State, from: NodeId, warm: bool) -> bool {
    warm || state.proposer.promised_in(from) == state.peers.incarnation_of(cx, from)
}

/// The votes that a further proposal of the present term can get.
pub fn obtainable_votes(cx: &Cx, state: &State) -> Votes {
    let mut votes = Votes { qdisk: quorum::may_claim_qdisk(cx, state), ..Votes::default() };
    for node in state.peers.reachable().iter() {
        let warm = node == cx.me() || state.peers.of(node).is_warm();
        if may_count(cx, state, node, warm) {
            votes.add(node, warm);
        }
    }
    votes
}

/// Has a cycle that wrote slot `version` or later confirmed this view, with a score that allows to count the disk?
fn qdisk_confirms(cx: &Cx, state: &State, view: &View, version: u64) -> bool {
    cx.score_ok() && state.qdisk.confirms_view(version, view)
}

/// Has a quorum accepted the proposal? Rule R6.
pub fn is_committed(cx: &Cx, state: &State, proposal: &Proposal, tally: &Tally) -> bool {
    let view = &proposal.view;
    let votes = Votes { qdisk: view.holds_qdisk && qdisk_confirms(cx, state, view, tally.version), ..tally.votes };
    let lacks_qdisk = view.holds_qdisk && !votes.qdisk;
    // A quorum that needs cold votes may have missed an eviction, so `View::forgotten` must name every warm member. If
    // the proposer expected more warm votes and named none, the view is not committed.
    let unmarked = !view.members.intersection(votes.warm).is_subset(view.forgotten);
    let joint = view.config != cx.config;
    let forgets_a_member = unmarked && state.configs.needs_cold_votes(cx, joint, votes);
    !lacks_qdisk && !forgets_a_member && state.configs.is_quorum_for(cx, view.config, votes, proposal.base.is_none())
}

/// Does a leadership check of this view have to ask other nodes? The quorum disk alone is enough only if it makes a
/// quorum with this node. Otherwise the others may have won a term without either of the two. Rule R14.
pub fn check_needs_nodes(cx: &Cx, view: &View) -> bool {
    let alone = Votes { warm: NodeSet::of(cx.me()), cold: NodeSet::EMPTY, qdisk: true };
    !view.holds_qdisk || !is_quorum(&cx.settings, alone, false)
}

/// Does this leadership check show that the view is still the newest one?
pub fn check_has_passed(cx: &Cx, state: &State, view: &View, check: Check) -> bool {
    match check {
        Check::Idle => false,
        Check::Pending { version, votes, .. } => {
            let qdisk = version.is_some_and(|version| qdisk_confirms(cx, state, view, version));
            qdisk == view.holds_qdisk && is_quorum(&cx.settings, Votes { qdisk, ..votes }, false)
        }
        Check::Done => true,
    }
}

/// The committed view as a proposal. The base is unknown if the acceptor holds a later, abandoned proposal.
pub fn committed_proposal(state: &State, view: &View) -> Proposal {
    let held = state.acceptor.accepted().filter(|held| held.view.id == view.id);
    Proposal { view: *view, base: held.and_then(|held| held.base) }
}

// ---- lost frames ----------------------------------------------------------------------------------------------------

/// The proposer's last request, and the living peers that have not answered it.
pub fn unanswered(cx: &Cx, state: &State) -> Option<(NodeSet, Message)> {
    let alive = state.peers.alive();
    let (to, message) = if let Some(preparing) = state.proposer.preparing() {
        (alive.without(preparing.tally().votes.nodes()), Message::Prepare { term: preparing.term() })
    } else if let Some((proposal, round, tally)) = state.proposer.outstanding() {
        (alive.without(tally.votes.nodes()), Message::Accept { round: *round, proposal: *proposal })
    } else {
        missed_abandonment(cx, state)?
    };
    (!to.is_empty()).then_some((to, message))
}

/// The abandonment of the last proposal, for peers that have its configuration staged. If such a peer has missed the
/// message, it stages no later configuration.
fn missed_abandonment(cx: &Cx, state: &State) -> Option<(NodeSet, Message)> {
    state.proposer.leading()?;
    if state.acceptor.phase() != Phase::Abandoned {
        return None;
    }
    let held = state.acceptor.accepted()?;
    let has_staged = |node: &NodeId| configs::of(cx, state, *node).1 == held.view.config;
    Some((state.peers.alive().iter().filter(has_staged).collect(), Message::Abandoned { id: held.view.id }))
}

/// The committed view for the sender of this heartbeat, if it knows less. This also answers a node that finds itself
/// excluded by a view and has to learn whether that view was committed.
pub fn news_for(state: &State, heartbeat: &Heartbeat) -> Option<Message> {
    let view = state.member.committed()?;
    let knows_less = (heartbeat.committed, heartbeat.active) < (view.id, state.member.is_active());
    knows_less.then(|| Message::Commit { view: *view, phase: state.member.phase() })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::base::{Incarnation, Nonce};
    use crate::cluster::fixture::{DISK, cycle, id, member, view};

    #[test]
    fn a_view_with_the_quorum_disk_is_not_confirmed_by_the_nodes_alone() {
        let ((cx, mut state), view) = (member(), view(4, &[1, 2, 3]));
        let votes = Votes { warm: view.members, ..Votes::default() };
        assert!(is_quorum(&cx.settings, votes, false));
        let check = Check::Pending { version: Some(1), round: Some(1), votes };
        assert!(!check_has_passed(&cx, &state, &view, check));
        state.qdisk.pretend(DISK, Some(cycle(1, Term::ZERO)));
        assert!(check_has_passed(&cx, &state, &view, check));
    }

    #[test]
    fn the_floor_of_a_term_includes_a_node_that_has_promised_but_counts_as_dead() {
        let (cx, mut state) = member();
        _ = state.peers.open(id(2), Incarnation(9), Nonce(3), 0);
        state.proposer.begin(Term { counter: 8 << 24, node: Some(id(1)), incarnation: cx.incarnation }, 0, 0, 0);
        let votes = Votes { warm: cx.settings.nodes, ..Votes::default() };
        let first = first_view(&cx, &state, state.proposer.preparing().unwrap(), votes);
        assert_matches!(first, Err(NoLead::CounterBelow(floor)) if floor == 9 << 24);
    }
}
