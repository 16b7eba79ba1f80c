//! The acceptor: the promised term, the accepted proposal, the abandoned ones, and the answers that are sent
//! once the quorum disk has stored them. `rules::paxos` has the rules.

use heapless::Vec;

use crate::base::limits::NODES_MAX;
use crate::base::{NodeId, Phase, Proposal, Term, View, ViewId};
use crate::disk::Slot;

/// Abandoned proposals to remember. Overflow is harmless: a later view may be based on one that never took effect.
const ABANDONED_MAX: usize = 8;

/// The promise and the accepted proposal of this node. Its next incarnation reads both from the slot.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Acceptor {
    promised: Term,
    accepted: Option<Proposal>,
    phase: Phase,
    abandoned: Vec<ViewId, ABANDONED_MAX>,
    answers: Vec<Answer, NODES_MAX>,
    counter_seen: u64,
}

/// A promise or an acceptance. It may be sent once this node's slot, which contains it, is on the quorum disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Answer {
    /// The proposer, which may be this node.
    to: NodeId,
    /// This version of this node's slot, or a later one, must be on the disk first.
    version: u64,
    /// The request that it answers.
    request: ProposerRequest,
}

/// A proposer's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ProposerRequest {
    /// Phase 1: promise this term.
    Promise(Term),
    /// Phase 2: accept this view.
    Accept {
        /// The proposer's round, which the answer repeats.
        round: u32,
        /// The view.
        id: ViewId,
    },
}

/// Result of `Acceptor::accept`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acceptance {
    /// Accepted now: the slot has to be written.
    New,
    /// It had been accepted before.
    Repeated,
    /// Not accepted: it was abandoned, or a later one or a namesake was accepted.
    Refused,
}

impl Acceptor {
    /// An acceptor that has promised nothing.
    pub fn new() -> Acceptor {
        Acceptor {
            promised: Term::ZERO,
            accepted: None,
            phase: Phase::Accepted,
            abandoned: Vec::new(),
            answers: Vec::new(),
            counter_seen: 0,
        }
    }

    /// The promised term. No proposal of a lower term is accepted.
    pub fn promised(&self) -> Term {
        self.promised
    }

    /// The latest accepted proposal.
    pub fn accepted(&self) -> Option<&Proposal> {
        self.accepted.as_ref()
    }

    /// The phase of that proposal; `Accepted` if there is none.
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// The highest counter of any term that this node has seen.
    pub fn counter_seen(&self) -> u64 {
        self.counter_seen
    }

    /// Records the counter of a term, so that this node's next term is higher.
    pub fn record_counter(&mut self, counter: u64) {
        self.counter_seen = self.counter_seen.max(counter);
    }

    /// Promises a term. False if it is not higher than the promised one, which then remains.
    pub fn promise(&mut self, term: Term) -> bool {
        self.record_counter(term.counter);
        let higher = term > self.promised;
        self.promised = self.promised.max(term);
        higher
    }

    /// Accepts a proposal whose term is not below the promised one.
    pub fn accept(&mut self, proposal: &Proposal) -> Acceptance {
        let id = proposal.view.id;
        assert!(id.term >= self.promised, "the caller refuses lower terms");
        match &self.accepted {
            // The answer carries only the name, so it must not count for a view that this node does not hold.
            Some(held) if held.view.id > id || held.view.is_namesake_of(&proposal.view) => Acceptance::Refused,
            Some(held) if held.view.id == id && self.phase == Phase::Abandoned => Acceptance::Refused,
            Some(held) if held.view.id == id => Acceptance::Repeated,
            Some(_) | None => {
                (self.accepted, self.phase) = (Some(*proposal), Phase::Accepted);
                Acceptance::New
            }
        }
    }

    /// Replaces an older accepted view by this one, which is committed or active. If it is the same view, raises its
    /// phase. A namesake ([`View::is_namesake_of`]) is replaced as well, or the slot would call its victims fenced.
    pub fn learn(&mut self, view: &View, phase: Phase) {
        if self.accepted.is_none_or(|held| held.view.id < view.id || held.view.is_namesake_of(view)) {
            (self.accepted, self.phase) = (Some(Proposal { view: *view, base: None }), phase);
        }
        if self.accepted.is_some_and(|held| held.view.id == view.id) {
            self.phase = self.phase.max(phase);
        }
    }

    /// Restores the promise and the accepted proposal of an earlier incarnation from its slot.
    pub fn restore(&mut self, slot: &Slot) {
        self.promise(slot.promised);
        if let Some(old) = &slot.accepted
            && self.accepted.is_none_or(|held| held.view.id < old.view.id)
        {
            (self.accepted, self.phase) = (Some(*old), slot.phase);
        }
    }

    /// Marks the accepted proposal as abandoned. False if another one is accepted, or if this one is committed.
    pub fn abandon(&mut self, id: ViewId) -> bool {
        let held = self.phase == Phase::Accepted && self.accepted.is_some_and(|held| held.view.id == id);
        if held {
            self.phase = Phase::Abandoned;
        }
        held
    }

    /// Remembers that a proposal was abandoned, whether or not it was accepted here. False if that was known.
    pub fn record_abandoned(&mut self, id: ViewId) -> bool {
        if self.is_abandoned(id) {
            return false;
        }
        if self.abandoned.is_full() {
            self.abandoned.remove(0);
        }
        // Cannot fail: room was just made.
        let _ = self.abandoned.push(id);
        true
    }

    /// Is this proposal known to be abandoned?
    pub fn is_abandoned(&self, id: ViewId) -> bool {
        self.abandoned.contains(&id)
    }

    /// The base that this proposal imposes on later views: the proposed view or, if it was abandoned, its own base.
    pub fn effective<'a>(&self, proposal: &'a Proposal, phase: Phase) -> Option<&'a View> {
        // If the name of a committed view was abandoned, that was meant for a namesake.
        let abandoned = phase == Phase::Abandoned || (phase == Phase::Accepted && self.is_abandoned(proposal.view.id));
        if abandoned { proposal.base.as_ref() } else { Some(&proposal.view) }
    }

    /// `effective` of the proposal that this node has accepted.
    pub fn effective_own(&self) -> Option<&View> {
        self.effective(self.accepted.as_ref()?, self.phase)
    }

    /// Queues an answer. It replaces an earlier one to the same proposer. `version`: see `Answer`.
    pub fn queue(&mut self, to: NodeId, request: ProposerRequest, version: u64) {
        self.answers.retain(|waiting| waiting.to != to);
        // Cannot fail: there is room for one answer to every node.
        let _ = self.answers.push(Answer { to, version, request });
    }

    /// Dequeues an answer that is ready to send. `written`: version of this node's slot on the quorum disk; `None` if
    /// answers need not wait for the disk.
    pub fn next_answer(&mut self, written: Option<u64>) -> Option<(NodeId, ProposerRequest)> {
        let ready = |answer: &Answer| written.is_none_or(|written| answer.version <= written);
        let position = self.answers.iter().position(ready)?;
        let Answer { to, request, .. } = self.answers.swap_remove(position);
        Some((to, request))
    }

    /// Drops the queued answers, because the configuration by which they would be counted has changed. Proposers repeat
    /// their requests.
    pub fn drop_answers(&mut self) {
        self.answers.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::NodeSet;
    use crate::cluster::fixture::{id, member, view};
    use crate::cluster::state::member::Learned;

    fn namesakes() -> (View, View) {
        (view(5, &[1, 2, 3]), View { victims: NodeSet::of(id(3)), ..view(5, &[1, 2]) })
    }

    #[test]
    fn a_committed_view_replaces_its_namesake_and_outlives_its_abandonment() {
        let ((real, namesake), mut acceptor) = (namesakes(), Acceptor::new());
        let [first, second] = [namesake, real].map(|view| acceptor.accept(&Proposal { view, base: None }));
        assert_eq!((first, second), (Acceptance::New, Acceptance::Refused));
        acceptor.learn(&real, Phase::Committed);
        acceptor.record_abandoned(namesake.id);
        assert_eq!(acceptor.effective_own(), Some(&real));
    }

    #[test]
    fn a_view_is_not_active_because_its_namesake_is() {
        let ((real, namesake), (cx, mut state)) = (namesakes(), member());
        state.member.follow(&real);
        let learned = [real, namesake].map(|view| state.member.classify(&cx, &view, Phase::Active));
        assert_eq!(learned, [Learned::Active, Learned::Old]);
        state.member.record_activation(&real, 0);
        assert_eq!([real, namesake].map(|view| state.member.has_activated(&view)), [true, false]);
    }
}
