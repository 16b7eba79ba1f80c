//! The changes of state that several files share. Each is a plain list of calls, whose order matters. No event can come
//! between two of them.

use super::Node;
use crate::base::{NodeSet, Phase, Proposal, Term, View, ViewId};
use crate::cluster::cx::End;
use crate::cluster::event::{Action, SelfFence};
use crate::cluster::rules::gate::GatePermit;
use crate::cluster::rules::{departure, flags, register};
use crate::cluster::state::member::Learned;
use crate::cluster::step::Step;
use crate::cluster::trace::Trace;
use crate::disk::{NodeFlags, Slot};
use crate::wire::{EvictionRequest, Message};

impl Node {
    // ---- the end of an incarnation ----------------------------------------------------------------------------------

    /// Resets the machine.
    pub(super) fn self_fence(&mut self, reason: SelfFence, step: &mut Step<'_>) {
        if !self.cx.is_over() {
            self.cx.ended = Some(End::SelfFence(reason));
            step.trace(Trace::SelfFence(reason));
            step.end_with(Action::SelfFence(reason));
        }
    }

    /// Tells the others whether this node means to leave.
    pub(super) fn intend_to_leave(&mut self, intends: bool, step: &mut Step<'_>) {
        self.state.member.set_intent_to_leave(intends.then_some(self.state.peers.next_number()));
        step.heartbeat_now = true;
    }

    /// Nothing on this machine can write to the shared disks any more. From now on this node begins no command to a
    /// data disk. The other members remove its key.
    pub(super) fn begin_to_leave(&mut self, step: &mut Step<'_>) {
        if self.state.member.begin_to_leave() {
            self.policy.requests.cancel();
            step.heartbeat_now = true;
            step.trace(Trace::Leaving);
        }
    }

    /// A view excludes this node. If it was about to leave, it has now left. Any other node resets itself.
    pub(super) fn leave_or_self_fence(&mut self, reason: SelfFence, view: ViewId, step: &mut Step<'_>) {
        if !departure::is_ready_to_leave(&self.state) || self.cx.is_over() {
            return self.self_fence(reason, step);
        }
        self.cx.ended = Some(End::Left(view));
        step.trace(Trace::Left(view));
        step.end_with(Action::Left(view));
    }

    // ---- stalls -----------------------------------------------------------------------------------------------------

    /// This much time has passed since the last step.
    pub(super) fn was_off_cpu(&mut self, ms: u64, step: &mut Step<'_>) {
        // `deadline_ms` is never later than the next heartbeat. For any time beyond that, this process was stalled.
        let stalled_ms = ms.saturating_sub(self.cx.heartbeat_ms());
        if stalled_ms > 0 {
            self.state.peers.discount_stall(stalled_ms);
            self.state.disks.discount_stall(stalled_ms);
            self.policy.detector.discount_stall(&self.state, stalled_ms);
            self.services.discount_stall(stalled_ms);
        }
        // The stall may have begun right after the last step.
        if self.policy.heartbeats.is_overdue(&self.cx) {
            self.policy.detector.discount_missed_frames(ms);
        }
        // It has missed two disk intervals, or the others may have evicted it.
        if ms > self.cx.suspect_ms().min(2 * self.cx.disk_interval_ms()) {
            self.stalled(ms, step);
        }
    }

    /// After a long stall the node discards all checks, restarts all waits, and reads the disks again.
    fn stalled(&mut self, ms: u64, step: &mut Step<'_>) {
        let Node { cx, state, policy, .. } = self;
        step.trace(Trace::Stalled { ms });
        if ms > cx.suspect_ms() {
            policy.detector.restart_timers(cx, state);
        }
        state.qdisk.stalled(cx.now_ms);
        state.disks.stalled(step.counters.op, cx.now_ms);
        state.member.stalled(cx.now_ms);
        state.proposer.forget_checks(cx.now_ms);
        policy.election.stalled(step);
        if !cx.has_incarnation() {
            cx.started_ms = cx.now_ms;
            state.startup.stalled();
        }
    }

    // ---- terms and proposals ----------------------------------------------------------------------------------------

    /// Promises a term, unless a higher one is promised. If this node leads or proposes under a lower term, it steps
    /// down.
    pub(super) fn promise_term(&mut self, term: Term, step: &mut Step<'_>) {
        if term > self.state.acceptor.promised() && term.node != Some(self.cx.me()) {
            self.step_down(step);
        }
        if self.state.acceptor.promise(term) {
            step.slot_changed();
        }
    }

    /// Gives up this node's term. A proposal that is not committed is abandoned.
    pub(super) fn step_down(&mut self, step: &mut Step<'_>) {
        let had_term = !self.state.proposer.is_idle();
        if let Some(id) = self.state.proposer.resign() {
            self.abandon(id, step);
        }
        self.policy.election.stepped_down(&self.cx, had_term, step);
        step.progressed |= had_term;
    }

    /// Abandons a proposal of this node that is not committed, and tells the other nodes. The next write of this
    /// node's slot shows it, too.
    pub(super) fn abandon(&mut self, id: ViewId, step: &mut Step<'_>) {
        self.record_abandoned(id, step);
        step.trace(Trace::Abandoned(id));
        step.send(self.state.peers.alive(), Message::Abandoned { id });
    }

    /// Records an abandonment. The proposal can no longer be accepted or serve as the base of a view.
    pub(super) fn record_abandoned(&mut self, id: ViewId, step: &mut Step<'_>) {
        if self.state.acceptor.abandon(id) {
            step.slot_changed();
        }
        self.state.member.abandoned(id);
        self.state.configs.abandoned(id);
        if self.state.acceptor.record_abandoned(id) {
            self.state.proposer.abandoned(id);
            step.progressed = true;
        }
    }

    /// Records the abandonment that a slot or a promise shows, if it shows one.
    pub(super) fn record_phase(&mut self, held: Option<&Proposal>, phase: Phase, step: &mut Step<'_>) {
        if let Some(held) = held.filter(|_| phase == Phase::Abandoned) {
            self.record_abandoned(held.view.id, step);
        }
    }

    /// Restores the promise and the accepted proposal that an earlier incarnation of this node wrote to its slot. This
    /// incarnation has to keep them.
    pub(super) fn restore(&mut self, slot: &Slot, step: &mut Step<'_>) {
        self.state.qdisk.restore(slot);
        self.record_phase(slot.accepted.as_ref(), slot.phase, step);
        self.state.acceptor.restore(slot);
        if self.state.acceptor.promised().node != Some(self.cx.me()) {
            self.state.proposer.resign();
        }
        step.slot_changed();
    }

    // ---- views ------------------------------------------------------------------------------------------------------

    /// Handles a view that is committed or active. Older views and lower phases are ignored.
    pub(super) fn learn(&mut self, view: &View, phase: Phase, step: &mut Step<'_>) {
        match self.state.member.classify(&self.cx, view, phase) {
            _ if self.cx.is_over() => {}
            Learned::Old => {}
            Learned::Active => {
                self.state.acceptor.learn(view, phase);
                step.slot_changed();
                step.progressed = true;
                self.record_activation(view, step);
            }
            Learned::Follow => self.follow(view, phase, step),
            Learned::Evicted => self.leave_or_self_fence(SelfFence::Evicted(view.id), view.id, step),
            Learned::Overtaken => self.self_fence(SelfFence::Overtaken(view.incarnations.of(self.cx.me())), step),
        }
    }

    /// Installs a newer committed view. This node is either a member or still eligible to join.
    fn follow(&mut self, view: &View, phase: Phase, step: &mut Step<'_>) {
        let before = self.state.member.committed().copied();
        self.promise_term(view.id.term, step);
        self.state.acceptor.learn(view, phase);
        for gone in before.iter().flat_map(|old| departure::gone(old, view)) {
            self.record_departure(gone, view);
        }
        self.state.disks.follow(before.as_ref(), view);
        self.activate_config_of(view, step);
        self.state.disks.note_setting(&self.cx, view);
        self.state.member.follow(view);
        self.assign_disk_roles(step);
        self.policy.election.followed();
        if view.qdisk_uuid != before.map_or(0, |known| known.qdisk_uuid) {
            step.trace(Trace::QdiskAdopted);
        }
        step.slot_changed();
        step.progressed = true;
        step.trace(Trace::Committed(view.id, view.members));
        if phase == Phase::Active {
            self.record_activation(view, step);
        }
        if self.cx.is_member_of(view) {
            self.become_member(before.as_ref(), view, step);
        }
    }

    /// Lets the data disks follow the active configuration and the committed view.
    pub(super) fn assign_disk_roles(&mut self, step: &mut Step<'_>) {
        let Node { cx, state, .. } = self;
        if let Some(reason) = state.disks.assign_roles(cx, state.member.committed(), step) {
            self.self_fence(reason, step);
        }
    }

    /// Records a member that the view `new` lacks.
    fn record_departure(&mut self, gone: EvictionRequest, new: &View) {
        let Node { cx, state, policy, .. } = self;
        let reason = departure::reason(cx, state, new, gone, policy.requests.wish(cx));
        state.departures.record(gone, new.id, reason, cx.now_ms);
        let is_clean = departure::has_left_cleanly(state, gone);
        state.disks.note_evicted_writer(cx, gone, is_clean);
    }

    fn record_activation(&mut self, view: &View, step: &mut Step<'_>) {
        self.state.member.record_activation(view, step.counters.op);
        self.state.departures.record_activation(self.cx.now_ms);
        self.state.disks.record_activation(&self.cx, view, step);
        step.trace(Trace::Activated(view.id, view.members));
    }

    /// The view has this incarnation as a member. It acts on no older one any more, and says so.
    fn become_member(&mut self, before: Option<&View>, view: &View, step: &mut Step<'_>) {
        if self.state.member.acknowledge_view() && register::is_registered(&self.state) {
            step.trace(Trace::Registered);
        }
        self.state.disks.take_orders(&self.cx, before, view, step);
        if let Some(coordinator) = view.coordinator().filter(|coordinator| *coordinator != self.cx.me()) {
            step.send(NodeSet::of(coordinator), Message::Ack { id: view.id, lockspaces: self.lockspaces.version() });
        }
    }

    /// Records a view that excludes this node and may be committed.
    pub(super) fn notice_exclusion(&mut self, id: ViewId, step: &mut Step<'_>) {
        if self.state.member.exclude(id, self.cx.now_ms) {
            step.trace(Trace::Excluded(id));
            self.state.qdisk.request_cycle();
        }
    }

    /// Opens the gate: the system may use the shared storage from now on.
    pub(super) fn open_gate(&mut self, permit: GatePermit, step: &mut Step<'_>) {
        let view = permit.view();
        self.state.member.open_gate(view, self.cx.now_ms);
        self.state.disks.gate_opened(step.counters.op);
        self.lockspaces.gate_opened();
        step.slot_changed();
        step.trace(Trace::GateOpened(view));
        step.push(Action::OpenGate { view });
    }

    // ---- configurations ---------------------------------------------------------------------------------------------

    /// Activates the configuration of a committed view if it is staged.
    fn activate_config_of(&mut self, view: &View, step: &mut Step<'_>) {
        self.state.configs.forget_promises();
        if self.state.configs.is_staged(view.config) {
            // Promises made under the old configuration must not be counted with the new vote weights.
            if self.state.proposer.preparing().is_some() {
                self.step_down(step);
            }
            self.activate_staged(step);
        } else if view.config.version > self.cx.config.version {
            step.trace(Trace::ConfigMissing(view.config));
        }
    }

    /// Makes the staged configuration the active one.
    pub(super) fn activate_staged(&mut self, step: &mut Step<'_>) {
        let Node { cx, state, policy, .. } = self;
        let Some((next, config)) = state.configs.take_staged() else { return };
        for node in cx.settings.nodes.without(next.nodes).iter() {
            state.peers.forget(node);
            state.qdisk.forget(node);
            policy.detector.forget(node);
        }
        state.disks.forget_withdrawals(cx.settings.data_disks.kept_in(&next.data_disks));
        (cx.settings, cx.config) = (next, config);
        // Queued answers would be counted by the old votes. Proposers repeat their requests.
        state.acceptor.drop_answers();
        // No peer is lost merely because the new suspect time is shorter.
        policy.detector.restart_timers(cx, state);
        policy.election.reconfigured();
        step.heartbeat_now = true;
        step.trace(Trace::ConfigTaken(config));
        step.slot_changed();
        step.progressed = true;
    }

    /// This node's state, as its heartbeats and its slot on the quorum disk report it.
    pub(super) fn flags(&self) -> NodeFlags {
        flags::of(&self.cx, &self.state, self.policy.election.stance(&self.cx), self.services.has_taint())
    }
}
