//! Phase 2 of a view: proposes it, counts the acceptances, and commits or withdraws it.
//!
//! A proposer has one proposal at a time. It is committed once a quorum has accepted it.

use super::acceptor_state::ProposerRequest;
use super::node::Node;
use super::proposer_state::{JoinRound, Leading, Outstanding, Proposer, ReleaseProgress};
use super::step::Step;
use super::votes::{Ballot, needs_cold_votes_for_eviction};
use crate::base::{NodeId, NodeSet, Phase, Proposal, ViewId};
use crate::disk::Standing;
use crate::wire::Message;

/// Cap on the exponent of the randomized exponential back-off after a failed term.
const DOUBLINGS_MAX: u8 = 3;

impl Node {
    /// Takes the next step towards a view: requests promises, proposes, commits, or plans the next view.
    pub(super) fn poll_proposer(&mut self, step: &mut Step<'_>) {
        self.notice_quorum(step);
        self.track_qdisk_use();
        match &self.proposer {
            Proposer::Idle => self.maybe_prepare(step),
            Proposer::Preparing(_) => self.poll_promises(step),
            Proposer::Leading(leading) => {
                if self.acceptor.promised() != leading.term || self.qdisk_shows_higher(leading.term) {
                    return self.step_down(step);
                }
                match leading.outstanding.clone() {
                    Some(outstanding) => self.poll_acceptances(&outstanding, step),
                    None => self.plan_next_view(step),
                }
            }
        }
    }

    /// Gives up this node's term. A proposal that is not committed is withdrawn.
    pub(super) fn step_down(&mut self, step: &mut Step<'_>) {
        let before = core::mem::replace(&mut self.proposer, Proposer::Idle);
        if let Proposer::Leading(Leading { outstanding: Some(outstanding), .. }) = &before {
            self.withdraw(outstanding.proposal.view.id, step);
        }
        self.delay_evictions(false, step);
        if !matches!(before, Proposer::Idle) {
            let suspect_ms = self.suspect_ms();
            // Widen the back-off window: if it is shorter than an election, proposers keep interrupting each other.
            let spread_ms = suspect_ms << self.failed_terms.min(DOUBLINGS_MAX);
            self.failed_terms = self.failed_terms.saturating_add(1);
            self.backoff_until_ms = self.now_ms + suspect_ms / 2 + step.draw(spread_ms);
            step.progressed = true;
        }
    }

    /// Proposes the next view of this term, with these members in their present incarnations. `ballot`: the votes that
    /// it is expected to get.
    pub(super) fn propose(&mut self, members: NodeSet, ballot: Ballot, step: &mut Step<'_>) {
        let Some(leading) = self.proposer.leading() else { return };
        let base = leading.base;
        let view = self.next_view(leading, members, ballot).filter(|view| view.has_member(self.me(), self.incarnation));
        let Some(view) = view else { return self.step_down(step) };
        let may_admit = |node| base.is_none_or(|base| base.may_admit(node, view.incarnations.of(node)));
        assert!(view.members.iter().all(may_admit), "B9: an evicted incarnation never returns");
        self.inherit_aborts(base.as_ref(), &view);
        let proposal = Proposal { view, base };
        if !self.accept_proposal(&proposal, step) {
            return self.step_down(step);
        }
        let (since_ms, version) = (self.now_ms, step.counters.slot_version);
        let Some(leading) = self.proposer.leading_mut() else { return };
        leading.epoch = view.id.epoch;
        leading.round += 1;
        let round = leading.round;
        leading.outstanding = Some(Outstanding { proposal, round, since_ms, version, ballot: Ballot::default() });
        step.send(self.peers.alive(), Message::Accept { round, proposal });
        self.answer(self.me(), ProposerRequest::Accept { round, id: view.id }, step);
    }

    /// Counts an acceptance, for the proposal or for a fresh check.
    pub(super) fn accepted_by(
        &mut self,
        from: NodeId,
        round: u32,
        id: ViewId,
        standing: Standing,
        step: &mut Step<'_>,
    ) {
        let incarnation = self.incarnation_of(from);
        let Some(leading) = self.proposer.leading_mut().filter(|leading| leading.term == id.term) else { return };
        let warm = standing.contains(Standing::WARM);
        // A cold node that has rebooted since its promise may have forgotten it.
        if !warm && leading.incarnations[from.index()] != incarnation {
            return;
        }
        if let Some(outstanding) = &mut leading.outstanding
            && outstanding.round == round
            && outstanding.proposal.view.id == id
        {
            self.peers.record_answer(from, outstanding.since_ms);
            outstanding.ballot.add(from, warm);
            step.progressed = true;
        }
        let release = &mut leading.release;
        for check in [&mut release.before_fencing, &mut release.before_release, &mut leading.joining.check] {
            step.progressed |= check.count(round, id, from, warm);
        }
    }

    /// Commits the proposal once a quorum has accepted it, or withdraws it after a while.
    fn poll_acceptances(&mut self, outstanding: &Outstanding, step: &mut Step<'_>) {
        let view = outstanding.proposal.view;
        let mut ballot = outstanding.ballot;
        ballot.qdisk = view.holds_qdisk && self.qdisk_confirms(&view, outstanding.version);
        let needs_qdisk = view.holds_qdisk && !ballot.qdisk;
        let first = outstanding.proposal.base.is_none();
        // If fewer warm nodes accepted than expected, the quorum may need cold votes, and `forgotten` should have named
        // these members. Such a view is not committed.
        let unmarked = !view.members.intersection(ballot.warm).is_subset(view.forgotten);
        let joint = view.config != self.config;
        let wrongly_unmarked = unmarked && self.by_either_config(joint, needs_cold_votes_for_eviction, ballot);
        let agreed = !needs_qdisk && !wrongly_unmarked && self.is_quorum_for(view.config, ballot, first);
        let waited_ms = self.now_ms - outstanding.since_ms;
        if !agreed && waited_ms < self.suspect_ms() * 2 + self.slot_lag_ms() {
            return;
        }
        let now_ms = self.now_ms;
        let Some(leading) = self.proposer.leading_mut() else { return };
        leading.outstanding = None;
        if agreed {
            leading.joint = false;
            leading.failures = 0;
            leading.base = Some(view);
            leading.release = ReleaseProgress::new(view.id, now_ms);
            leading.joining = JoinRound::default();
            self.eviction_blocks_due = if view.holds_qdisk { view.victims } else { NodeSet::EMPTY };
            self.note_missed_writers(outstanding.proposal.base.as_ref(), &view);
            self.learn(&view, Phase::Committed, step);
            // Members count the quorum disk's votes only if their coordinator reports that it has quorum.
            step.heartbeat_now = true;
            return step.send(self.peers.alive(), Message::Commit { view, phase: Phase::Committed });
        }
        leading.failures += 1;
        let failures = leading.failures;
        self.withdraw(view.id, step);
        if failures >= 2 || self.committed.is_none_or(|committed| committed.id.term != view.id.term) {
            self.step_down(step);
        }
    }

    /// Retransmits unanswered requests. Called with every heartbeat.
    pub(super) fn repeat_requests(&self, step: &mut Step<'_>) {
        let answered = |ballot: &Ballot| ballot.warm.union(ballot.cold);
        let (to, message) = match &self.proposer {
            Proposer::Idle => return,
            Proposer::Preparing(preparing) => {
                (self.peers.alive().without(answered(&preparing.ballot)), Message::Prepare { term: preparing.term })
            }
            Proposer::Leading(Leading { outstanding: Some(Outstanding { ballot, round, proposal, .. }), .. }) => {
                (self.peers.alive().without(answered(ballot)), Message::Accept { round: *round, proposal: *proposal })
            }
            Proposer::Leading(_) => match self.missed_withdrawal() {
                Some(missed) => missed,
                None => return,
            },
        };
        if !to.is_empty() {
            step.send(to, message);
        }
    }

    /// The withdrawal of the last proposal, for peers that have its configuration staged. If such a peer has missed the
    /// withdrawal, it stages no later configuration.
    fn missed_withdrawal(&self) -> Option<(NodeSet, Message)> {
        let held = self.acceptor.accepted().filter(|_| self.acceptor.phase() == Phase::Withdrawn)?;
        let has_staged = |node: &NodeId| self.configs_of(*node).1 == held.view.config;
        Some((self.peers.alive().iter().filter(has_staged).collect(), Message::Withdrawn { id: held.view.id }))
    }
}
