//! The acceptor: decides which terms this node promises and which views it accepts.
//!
//! The nodes agree on each view by Paxos. An acceptor neither promises a term below the one that it has promised, nor
//! accepts a view of such a term. It writes each answer to its slot on the quorum disk before it sends it, so that its
//! next incarnation keeps the promise.

use super::acceptor_state::{Acceptance, Answer, ProposerRequest};
use super::node::Node;
use super::proposer_state::Proposer;
use super::qdisk::OwnSlot;
use super::step::Step;
use super::trace::Trace;
use crate::base::{NodeId, NodeSet, Phase, Proposal, Term, ViewId};
use crate::disk::Slot;
use crate::wire::Message;

impl Node {
    /// Phase 1: answers the request to promise a term.
    pub(super) fn prepare(&mut self, from: NodeId, term: Term, step: &mut Step<'_>) {
        if !self.is_senders_term(from, term) || self.removed().is_some() {
            return;
        }
        self.acceptor.record_counter(term.counter);
        let promised = self.acceptor.promised();
        if term < promised || !self.peers.is_alive(from) || self.follows_another_coordinator(from) {
            return step.send(NodeSet::of(from), Message::Refuse { term, promised });
        }
        self.promise_term(term, step);
        self.answer(from, ProposerRequest::Promise(term), step);
    }

    /// Phase 2: answers the request to accept a view. A fresh check resends the committed view.
    pub(super) fn accept(&mut self, from: NodeId, round: u32, proposal: &Proposal, step: &mut Step<'_>) {
        let id = proposal.view.id;
        // This node must have the view's configuration, which determines whose votes count.
        if !self.is_senders_term(from, id.term) || !self.can_accept(&proposal.view) {
            return;
        }
        let promised = self.acceptor.promised();
        if id.term < promised || (id.term > promised && self.follows_another_coordinator(from)) {
            return step.send(NodeSet::of(from), Message::Refuse { term: id.term, promised });
        }
        // In a fresh check the acceptor may hold a later proposal, which was withdrawn.
        let committed = self.committed.is_some_and(|view| view.id == id);
        if committed || self.accept_proposal(proposal, step) {
            self.answer(from, ProposerRequest::Accept { round, id }, step);
        }
    }

    /// Accepts a proposal whose term is not below the promised one. False if it was withdrawn or a later one was
    /// accepted.
    pub(super) fn accept_proposal(&mut self, proposal: &Proposal, step: &mut Step<'_>) -> bool {
        self.promise_term(proposal.view.id.term, step);
        match self.acceptor.accept(proposal) {
            Acceptance::Refused => return false,
            Acceptance::Repeated => {}
            Acceptance::New => _ = step.slot_changed(),
        }
        true
    }

    /// Is this a term of the sender's present incarnation?
    fn is_senders_term(&self, from: NodeId, term: Term) -> bool {
        term.node == Some(from) && term.incarnation == self.peers.of(from).incarnation
    }

    /// Does this node follow a live coordinator other than `from`? If so, it rejects a takeover by `from`.
    fn follows_another_coordinator(&self, from: NodeId) -> bool {
        // All members lose a dead coordinator at nearly the same moment, and `from` may be the first.
        let soon_ms = self.now_ms + self.settings.timing.jitter_ms();
        let lasts = |node| node == self.me() || self.heard_until_ms(node) >= Some(soon_ms);
        self.living_coordinator().is_some_and(|coordinator| coordinator != from && lasts(coordinator))
    }

    /// Promises a term, unless a higher one is promised. If this node leads or proposes under a lower term, it steps
    /// down.
    pub(super) fn promise_term(&mut self, term: Term, step: &mut Step<'_>) {
        if term > self.acceptor.promised() && term.node != Some(self.me()) {
            self.step_down(step);
        }
        if self.acceptor.promise(term) {
            step.slot_changed();
        }
    }

    /// Queues a promise or an acceptance. It is sent once this node's slot, which contains it, is on the quorum disk.
    pub(super) fn answer(&mut self, to: NodeId, request: ProposerRequest, step: &mut Step<'_>) {
        self.acceptor.queue(Answer { to, version: step.counters.slot_version, request });
        step.progressed = true;
    }

    /// Sends the answers that have been persisted to the quorum disk. Without a usable disk they are sent at once:
    /// `votes::is_quorum` has stricter rules for a quorum without the disk.
    pub(super) fn flush_answers(&mut self, step: &mut Step<'_>) {
        let written = (!self.answers_at_once()).then_some(self.qdisk.stored_version);
        while let Some(answer) = self.acceptor.next_answer(written) {
            self.send_answer(answer, step);
            step.progressed = true;
        }
    }

    /// True if answers need not wait for the quorum disk: there is none, or it does not work.
    pub(super) fn answers_at_once(&self) -> bool {
        self.settings.qdisk.is_none()
            || self.qdisk.header_fault.is_some()
            || self.qdisk.error.is_some()
            || self.qdisk.hung
            || self.qdisk.own_slot == OwnSlot::Unreadable
    }

    fn send_answer(&mut self, answer: Answer, step: &mut Step<'_>) {
        let standing = self.standing();
        let promised = self.acceptor.promised();
        let to_me = answer.to == self.me();
        let message = match answer.request {
            ProposerRequest::Promise(term) if term == promised => {
                let (accepted, phase) = (self.acceptor.accepted().copied(), self.acceptor.phase());
                if to_me {
                    return self.promised_by(answer.to, term, accepted.as_ref(), phase, standing, step);
                }
                Message::Promise { term, accepted, phase, standing }
            }
            ProposerRequest::Promise(term) => Message::Refuse { term, promised },
            ProposerRequest::Accept { id, .. } if id.term < promised => Message::Refuse { term: id.term, promised },
            ProposerRequest::Accept { round, id } if to_me => {
                return self.accepted_by(answer.to, round, id, standing, step);
            }
            ProposerRequest::Accept { round, id } => Message::Accepted { round, id, standing },
        };
        if !to_me {
            step.send(NodeSet::of(answer.to), message);
        }
    }

    /// Handles the message that a proposer has withdrawn its proposal.
    pub(super) fn withdrawn_by(&mut self, from: NodeId, id: ViewId, step: &mut Step<'_>) {
        if self.is_senders_term(from, id.term) {
            self.record_withdrawn(id, step);
        }
    }

    /// Records a withdrawal. The proposal can no longer be accepted or serve as the base of a view.
    pub(super) fn record_withdrawn(&mut self, id: ViewId, step: &mut Step<'_>) {
        if self.acceptor.withdraw(id) {
            step.slot_changed();
        }
        if self.pending_exclusion.is_some_and(|seen| seen.id == id) {
            self.pending_exclusion = None;
        }
        self.configs_in_promises = self.configs_in_promises.filter(|(view, _)| *view != id);
        if !self.acceptor.record_withdrawn(id) {
            return;
        }
        if let Proposer::Preparing(preparing) = &mut self.proposer {
            preparing.base_withdrawn |= preparing.base.is_some_and(|base| base.id == id);
        }
        step.progressed = true;
    }

    /// Withdraws a proposal of this node that is not committed, and tells the other nodes. The next write of this
    /// node's slot shows it, too.
    pub(super) fn withdraw(&mut self, id: ViewId, step: &mut Step<'_>) {
        self.record_withdrawn(id, step);
        step.trace(Trace::Withdrawn(id));
        step.send(self.peers.alive(), Message::Withdrawn { id });
    }

    /// The contents of this node's slot for the next write.
    pub(super) fn own_slot(&self) -> Slot {
        Slot {
            cluster: self.settings.cluster,
            node: self.me(),
            incarnation: self.incarnation,
            nonce: self.boot.nonce,
            boot_id: self.boot.boot_id,
            sequence: self.qdisk.sequence,
            promised: self.acceptor.promised(),
            accepted: self.acceptor.accepted().copied(),
            phase: self.acceptor.phase(),
            hears: self.hears(),
            score: self.score.sum,
            standing: self.standing() | self.qdisk.announced(),
            disk: self.signing_uuid(),
        }
    }

    /// Restores the promise and the accepted proposal that an earlier incarnation of this node wrote to its slot. This
    /// incarnation has to keep them.
    pub(super) fn carry_on(&mut self, slot: &Slot, step: &mut Step<'_>) {
        self.qdisk.carry_on(slot);
        if let Some(old) = slot.accepted.filter(|_| slot.phase == Phase::Withdrawn) {
            self.record_withdrawn(old.view.id, step);
        }
        self.acceptor.carry_on(slot);
        if !matches!(self.proposer, Proposer::Idle) && self.acceptor.promised().node != Some(self.me()) {
            self.proposer = Proposer::Idle;
        }
        step.slot_changed();
    }
}
