//! From a committed view to its activation, and to open gates.
//!
//! The coordinator goes through these steps: a leadership check that no newer view can exist; the proof that the
//! victims are fenced; the acknowledgement of each member that it acts on no older view; and another leadership check.

use super::Node;
use crate::base::{Incarnation, NodeId, NodeSet, Nonce, Phase, View, ViewId};
use crate::cluster::event::SelfFence;
use crate::cluster::policy::election;
use crate::cluster::requests::WaitEnd;
use crate::cluster::rules::proof::{Commands, Proof};
use crate::cluster::rules::{exclusion, gate, paxos, proof, quorum, register};
use crate::cluster::state::proposer::{Activation, Check, CheckFor};
use crate::cluster::step::Step;
use crate::cluster::trace::Trace;
use crate::wire::{EvictionRequest, Message};

impl Node {
    // ---- the coordinator --------------------------------------------------------------------------------------------

    /// Drives the view that this node leads towards activation; once it is active, answers joining members. Adds the
    /// next commands of the proof to `commands`.
    pub(super) fn poll_activation(&mut self, commands: &mut Commands, step: &mut Step<'_>) {
        let Some(&view) = quorum::led_view(&self.state) else { return };
        if self.state.member.is_active() {
            self.open_own_gate(step);
            return self.poll_joins(&view, step);
        }
        match self.prove(&view, commands, step) {
            Proof::Done => self.activation(&view, step),
            Proof::KeyGone(disk) => self.self_fence(SelfFence::KeyGone { disk }, step),
            _ if !self.cx.is_over() && election::gives_up_fencing(&self.cx, &self.state, &view) => {
                step.trace(Trace::CannotFence);
                self.policy.election.yield_fencing(&self.cx);
                self.step_down(step);
                commands.clear();
            }
            Proof::Command(_) | Proof::Wait => {}
        }
    }

    /// Advances the proof that the victims of the view are fenced.
    fn prove(&mut self, view: &View, commands: &mut Commands, step: &mut Step<'_>) -> Proof {
        if !register::is_registered(&self.state) {
            return Proof::Wait;
        }
        self.state.disks.note_writable_disks(&self.cx, view);
        // The leadership check must follow this node's last REGISTER. Then either the check detects the newer term, or
        // that term's coordinator sees this node's key and removes it before activating its view.
        if !self.leadership_check(view, CheckFor::Fencing, step) {
            // A path of the quorum disk fails over. If the others can do without it, they get a view without it.
            if view.holds_qdisk && !self.state.qdisk.is_usable(&self.cx) {
                self.state.proposer.excuse_delay(self.cx.now_ms);
            }
            return Proof::Wait;
        }
        let Node { cx, state, .. } = self;
        let activation = state.proposer.begin_proof(step.counters.op);
        state.disks.note_ordered_keys(cx, view, |index| activation.keys_after(index));
        let (keys, fenced, next) = proof::of_keys(cx, state, view);
        *commands = next;
        state.proposer.record_fenced(fenced, cx.now_ms);
        state.disks.begin_drain(cx, fenced, step);
        state.disks.time_logins(cx, step);
        if keys != Proof::Done {
            return keys;
        }
        state.disks.end_sessions(cx, step);
        if proof::late_writers(&self.cx, &self.state, view).is_some() {
            return Proof::Wait;
        }
        if self.state.proposer.mark_proven() {
            step.trace(Trace::Proven(view.id));
        }
        Proof::Done
    }

    /// Activates a view whose victims are proven fenced, once its members have acknowledged it. Rules R22 and R23.
    fn activation(&mut self, view: &View, step: &mut Step<'_>) {
        let acknowledged = register::unacknowledged(&self.cx, &self.state, view).is_empty();
        if acknowledged && self.leadership_check(view, CheckFor::Activation, step) {
            self.record_wait_end(step);
            self.learn(view, Phase::Active, step);
            step.heartbeat_now = true;
            step.send(self.state.peers.alive(), Message::Commit { view: *view, phase: Phase::Active });
            self.open_own_gate(step);
        }
    }

    fn record_wait_end(&mut self, step: &mut Step<'_>) {
        let Some(end) = self.state.disks.wait_end(&self.cx) else { return };
        self.state.departures.record_wait_end(end);
        if end == WaitEnd::OpenLogin {
            self.alarms.has_open_login = true;
            step.trace(Trace::LoginLeftOpen);
        }
    }

    fn open_own_gate(&mut self, step: &mut Step<'_>) {
        if let Some(permit) = gate::of_coordinator(&self.cx, &self.state) {
            self.open_gate(permit, step);
        }
    }

    /// Advances a leadership check of the view that this node leads. True once it has succeeded.
    fn leadership_check(&mut self, view: &View, which: CheckFor, step: &mut Step<'_>) -> bool {
        let Node { cx, state, .. } = self;
        let check = state.proposer.activation().expect("only the coordinator checks").check(which);
        let passed = paxos::check_has_passed(cx, state, view, check);
        match check {
            Check::Done => return true,
            Check::Idle => {
                let (version, asks_nodes) =
                    (view.holds_qdisk.then(|| step.slot_changed()), paxos::check_needs_nodes(cx, view));
                if let Some(round) = state.proposer.begin_check(which, cx.me(), version, asks_nodes) {
                    let proposal = paxos::committed_proposal(state, view);
                    step.send(state.peers.alive(), Message::Accept { round, proposal });
                }
            }
            Check::Pending { .. } if passed => state.proposer.pass_check(which),
            Check::Pending { .. } => return false,
        }
        step.progressed = true;
        passed
    }

    /// Retransmits unanswered leadership checks and unacknowledged commits. Called with every heartbeat.
    pub(super) fn repeat_checks(&self, step: &mut Step<'_>) {
        let Node { cx, state, .. } = self;
        let Some((view, activation)) = quorum::led_view(state).zip(state.proposer.activation()) else { return };
        for check in activation.checks() {
            if let Check::Pending { round: Some(round), votes, .. } = check {
                let proposal = paxos::committed_proposal(state, view);
                step.send(state.peers.alive().without(votes.nodes()), Message::Accept { round, proposal });
            }
        }
        let missing = register::unacknowledged(cx, state, view).intersection(state.peers.alive());
        if !missing.is_empty() {
            step.send(missing, Message::Commit { view: *view, phase: state.member.phase() });
        }
    }

    /// A member acknowledges this view.
    pub(super) fn on_ack(&mut self, from: NodeId, id: ViewId) {
        self.state.peers.record_ack(from, id);
        if let Some(activation) = self.state.proposer.activation().filter(|activation| activation.id() == id) {
            self.policy.detector.answer(from, activation.since_ms());
        }
    }

    /// An operator confirms that a machine is off: the owner of a lost slot, or a victim.
    pub(super) fn confirm_off(&mut self, node: NodeId, step: &mut Step<'_>) {
        let Ok(EvictionRequest { incarnation, .. }) = self.may_confirm_off(node) else { return };
        let Node { cx, state, .. } = self;
        if state.qdisk.slot_is_unrecoverable(cx, node) {
            // This confirms only that no promise of the node is lost. Its machine does not count as fenced. In case it
            // runs after all, the slot gets an earlier incarnation, or the node would take it for a clone's.
            let earlier = Incarnation(incarnation.0.saturating_sub(state.peers.is_alive(node).into()));
            return state.qdisk.presume_no_promise(cx, node, earlier);
        }
        state.member.confirm_off(node, incarnation);
        step.trace(Trace::ConfirmedOff(node, incarnation));
    }

    // ---- joins ------------------------------------------------------------------------------------------------------

    /// A member reports that it is registered on every disk.
    pub(super) fn on_registered(&mut self, from: NodeId, id: ViewId, nonce: Nonce, step: &mut Step<'_>) {
        let ordered = self.state.member.committed().is_some_and(|view| view.reregister.contains(from));
        // A new nonce stands for a new registration, which a check that has already begun does not cover.
        if self.state.peers.of(from).report.is_some_and(|last| last.nonce != nonce) {
            self.state.proposer.postpone_join(from);
        }
        self.state.peers.record_report(from, id, nonce, ordered, step.counters.op);
    }

    /// Answers the reports that have arrived. One leadership check and one read of the keys serve all of them together.
    /// Rule R24.
    fn poll_joins(&mut self, view: &View, step: &mut Step<'_>) {
        if self.state.proposer.activation().and_then(Activation::joiners_keys_after).is_none() {
            let waiting = gate::waiting_members(&self.cx, &self.state, view);
            if waiting.is_empty() {
                return;
            }
            self.state.proposer.begin_joins(waiting, step.counters.op);
            self.state.disks.read_keys_after(step.counters.op, |_| true);
            step.progressed = true;
        }
        if !self.leadership_check(view, CheckFor::Joining, step) || !gate::keys_are_read(&self.state) {
            return;
        }
        step.progressed = true;
        for node in self.state.proposer.end_joins().iter() {
            let Some(report) = self.state.peers.mark_report_handled(node) else { continue };
            if gate::may_answer(&self.cx, &self.state, view, node, &report) {
                // The member opens its gate now. No view is activated while its key is missing, even if the heartbeat
                // that reports the open gate is lost.
                self.state.peers.record_open_gate(node, step.counters.op);
                step.send(NodeSet::of(node), Message::JoinAnswer { id: view.id, nonce: report.nonce });
            }
        }
    }

    // ---- a member ---------------------------------------------------------------------------------------------------

    /// Reports to the coordinator that this node is registered, if that is due. Called with every heartbeat.
    pub(super) fn repeat_report(&mut self, step: &mut Step<'_>) {
        if let Some((coordinator, id)) = gate::report_is_due(&self.cx, &self.state) {
            let nonce = self.state.member.report_nonce(step);
            step.send(NodeSet::of(coordinator), Message::Registered { id, nonce });
        }
    }

    /// The coordinator answers that report. After the report had arrived, it made a leadership check and read this
    /// node's key on every disk.
    pub(super) fn on_join_answer(&mut self, id: ViewId, nonce: Nonce, step: &mut Step<'_>) {
        let Some(view) = self.state.member.joined(&self.cx).copied() else { return };
        if gate::answer_is_current(&self.cx, &self.state, id, nonce) {
            self.learn(&view, Phase::Active, step);
        }
        if let Some(permit) = gate::of_member(&self.cx, &self.state, id, nonce) {
            self.open_gate(permit, step);
        }
    }

    /// Resets this node if it must be considered evicted.
    pub(super) fn poll_membership(&mut self, step: &mut Step<'_>) {
        if exclusion::own_slot_is_void(&self.cx, &self.state) {
            self.state.qdisk.overwrite_own_slot();
        }
        if let Some(disk) = exclusion::key_given_up(&self.cx, &self.state) {
            return self.self_fence(SelfFence::KeyGone { disk }, step);
        }
        let Some(pending) = self.state.member.exclusion() else { return };
        if exclusion::proposer_will_report(&self.state, pending.id) {
            self.state.member.lift_exclusion();
        } else if exclusion::is_final(&self.cx, &self.state, pending) {
            self.leave_or_self_fence(SelfFence::Excluded(pending.id), pending.id, step);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::fixture::id;
    use crate::cluster::state::proposer::Proposer;

    #[test]
    fn a_report_with_a_new_nonce_waits_for_the_next_round() {
        let mut node = Node::of_test(2);
        node.state.proposer = Proposer::of_test(ViewId::ZERO, 0);
        node.state.proposer.begin_joins(NodeSet::of(id(2)), 0);
        let in_round = [7, 7, 8].map(|nonce| {
            node.in_step(|node, step| node.on_registered(id(2), ViewId::ZERO, Nonce(nonce), step));
            node.state.proposer.activation().unwrap().joiners_keys_after().is_some()
        });
        assert_eq!(in_round, [true, true, false]);
    }
}
