//! The commands to the data disks and to the quorum disk, and what their answers mean for the other parts.

use super::Node;
use crate::base::limits::DATA_DISKS_MAX;
use crate::base::{DiskSet, NodeSet};
use crate::cluster::event::{Action, Op, SelfFence};
use crate::cluster::policy::election;
use crate::cluster::rules::proof::Commands;
use crate::cluster::rules::{commands, disk_changes, exclusion, flags, quorum, register, returned_keys};
use crate::cluster::state::State;
use crate::cluster::state::disks::{Consequence, SHARED_DISK};
use crate::cluster::state::qdisk::{Cycle, Own, Written};
use crate::cluster::step::Step;
use crate::cluster::trace::Trace;
use crate::disk::{DiskError, Image, SlotRead};
use crate::scsi::PrOutcome;

impl Node {
    // ---- data disks -------------------------------------------------------------------------------------------------

    /// Sends the next command to each idle data disk. `proof`: those that the proof of a view needs.
    pub(super) fn poll_data_disks(&mut self, proof: &Commands, step: &mut Step<'_>) {
        let State { disks, member, .. } = &mut self.state;
        let keys_left = disks.forget_finished(&self.cx, member.joined(&self.cx));
        // A disk that is added under that index tells of its keys by itself.
        self.alarms.keys_left = self.alarms.keys_left.union(keys_left).without(self.state.disks.indices());
        for index in self.state.disks.indices().iter() {
            let Node { cx, state, policy, .. } = self;
            let early =
                index == SHARED_DISK && cx.settings.shares_lun && election::should_register_early(cx, state, policy);
            let proof = proof.iter().find(|(disk, _)| *disk == index).map(|(_, command)| *command);
            // One permit at a time: an UNREGISTER sent to one disk changes what the next may be sent.
            let permit = commands::permit(cx, state, index, early, proof);
            if let Some(consequence) = state.disks.poll(cx, index, permit.as_ref(), step) {
                self.act_on(index, 0, consequence, step);
            }
        }
    }

    /// Handles the answer of a data disk.
    pub(super) fn on_disk_answer(&mut self, index: usize, op: Op, outcome: PrOutcome, step: &mut Step<'_>) {
        if index < DATA_DISKS_MAX && self.state.disks.indices().contains(index) {
            let context = commands::disk_context(&self.cx, &self.state, index);
            let consequence = self.state.disks.answered(index, op, outcome, &context, step);
            if self.state.disks[index].is_active() && self.state.disks[index].was_read_by(op) {
                self.notice_returned_keys(index, step);
            }
            self.act_on(index, op, consequence, step);
        }
    }

    /// Raises the alarm for the keys that have come back to this disk. A made-up key has no machine that could write.
    fn notice_returned_keys(&mut self, index: usize, step: &mut Step<'_>) {
        for (key, node, incarnation) in returned_keys::on_disk(&self.cx, &self.state, index) {
            if incarnation.is_plausible() && !self.alarms.returned_keys.contains(node) {
                self.alarms.returned_keys.insert(node);
                step.trace(Trace::KeyReturned { disk: index as u8, key });
                step.heartbeat_now = true;
            }
        }
    }

    /// Applies the consequence of an answer, or of its absence.
    fn act_on(&mut self, index: usize, op: Op, consequence: Consequence, step: &mut Step<'_>) {
        let Node { cx, state, .. } = self;
        if !state.disks[index].is_active() {
            return state.disks.note_trial(cx, index, (op, step.counters.op), consequence);
        }
        if state.member.gate_is_open() {
            state.disks.note_failure(index);
        }
        match consequence {
            Consequence::SelfFence(reason) => self.self_fence(reason, step),
            Consequence::MayWrite if state.qdisk.refused_write().is_some() => state.qdisk.request_cycle(),
            Consequence::Registered if register::is_registered(state) => {
                step.slot_changed();
                step.heartbeat_now = true;
                step.trace(Trace::Registered);
            }
            Consequence::Nothing | Consequence::MayWrite | Consequence::Registered => {}
            Consequence::Unregistered => {
                // The node will register again, and a leadership check has to come after its last REGISTER.
                state.proposer.forget_checks(cx.now_ms);
                state.member.forget_report();
                // After the activation no check precedes the coordinator's own gate, so it needs a new view.
                if state.proposer.leading().is_some() && state.member.is_active() {
                    self.step_down(step);
                }
            }
            Consequence::Preempted { victim, good } => {
                state.proposer.record_preempt(index, op);
                if good {
                    step.trace(Trace::Preempted { disk: index as u8, key: victim });
                }
            }
        }
    }

    /// Takes an operator's request to give up a disk, unless it is refused.
    pub(super) fn give_up_disk(&mut self, index: usize, step: &mut Step<'_>) {
        let Node { cx, state, .. } = self;
        if index < DATA_DISKS_MAX && disk_changes::may_give_up(cx, state, index).is_ok() {
            state.disks.set_own_give_ups(state.disks.own_give_ups().union(DiskSet::of(index)));
            step.heartbeat_now = true;
        }
    }

    /// Ends the requests and withdrawals that are over, and times the drain of the pending disks.
    pub(super) fn poll_disk_changes(&mut self, step: &mut Step<'_>) {
        let Node { cx, state, .. } = self;
        if !state.disks.own_give_ups().union(state.disks.withdrawn()).is_empty() {
            let wanted = disk_changes::withdrawals(cx, state);
            state
                .disks
                .set_own_give_ups(state.disks.own_give_ups().intersection(disk_changes::allowed_give_ups(cx, state)));
            step.heartbeat_now |= state.disks.set_withdrawn(state.disks.withdrawn().intersection(wanted.disks));
        }
        let are_guarded =
            quorum::led_view(state).is_some_and(|view| disk_changes::pending_are_guarded(cx, state, view));
        state.disks.time_pending(cx, are_guarded);
    }

    // ---- the quorum disk --------------------------------------------------------------------------------------------

    /// Begins the next operation on the quorum disk, if one is due.
    pub(super) fn poll_qdisk(&mut self, step: &mut Step<'_>) {
        let Node { cx, state, .. } = self;
        if !cx.has_qdisk() {
            return;
        }
        let refused = register::slot_would_be_refused(cx, state);
        if let Some(op) = state.qdisk.poll(cx, refused, step) {
            let slot = flags::own_slot(&self.cx, &self.state, self.flags());
            step.push(Action::QdiskWrite { op, not_after_ms: self.cx.not_after_ms(), slot });
        }
    }

    /// Handles the result of a write. After a refusal on a shared LUN the keys are read at once, and the target has to
    /// confirm that this I_T nexus is registered.
    pub(super) fn on_qdisk_written(&mut self, op: Op, result: Result<(), DiskError>, step: &mut Step<'_>) {
        if self.state.qdisk.written(&self.cx, op, result, step) == Written::Refused && self.cx.settings.shares_lun {
            self.state.disks.doubt_registration(op, self.cx.now_ms);
        }
    }

    /// Handles the result of a read.
    pub(super) fn on_qdisk_read(&mut self, op: Op, result: Result<&Image, DiskError>, step: &mut Step<'_>) {
        let Node { cx, state, policy, .. } = self;
        let Some((image, version)) = state.qdisk.begin_read(cx, op, result, step) else { return };
        // A changed slot shows the flags of its owner, even if this node's own write was lost.
        for slot in image.slots.iter().filter_map(SlotRead::valid) {
            if state.qdisk.slots().of(slot.node).is_some_and(|before| before.sequence != slot.sequence) {
                state.peers.record_flags(slot.flags, cx.now_ms);
                policy.detector.running(cx, slot.node);
            }
        }
        let own = &image.slots[cx.me().index()];
        state.startup.record_own_slot(cx, own, step);
        if let Some(earlier) = state.qdisk.slot_to_restore(cx, own) {
            self.restore(earlier, step);
        }
        match self.state.qdisk.check_own_slot(&self.cx, own, version, step) {
            Own::AsExpected => self.read_slots(image, version, step),
            Own::Missing => {}
            Own::Clone => self.self_fence(SelfFence::Clone, step),
        }
    }

    /// Takes the slots of the other nodes from a read. In a cycle, `version` of this node's was written before.
    fn read_slots(&mut self, image: &Image, version: Option<u64>, step: &mut Step<'_>) {
        let cycle = self.state.qdisk.record_slots(&self.cx, image, version);
        let slots_of = |nodes: NodeSet| nodes.iter().filter_map(|node| image.slots[node.index()].valid());
        for slot in slots_of(self.cx.others()) {
            self.state.peers.record_incarnation(slot.node, slot.incarnation);
            self.state.acceptor.record_counter(slot.promised.counter);
            self.record_phase(slot.accepted.as_ref(), slot.phase, step);
        }
        if let Some(cycle) = cycle {
            self.end_cycle(cycle, image, step);
        }
        step.progressed = true;
        if !self.cx.has_incarnation() {
            return;
        }
        for slot in slots_of(self.cx.settings.nodes) {
            slot.accepted.iter().for_each(|held| self.learn(&held.view, slot.phase, step));
        }
        let Some(id) = exclusion::on_qdisk(&self.cx, &self.state) else {
            return self.state.member.lift_exclusion();
        };
        self.notice_exclusion(id, step);
        self.state.member.count_exclusion_read();
    }

    /// Ends a good cycle: this node's slot is on the disk, and everything was read after it.
    fn end_cycle(&mut self, cycle: Cycle, image: &Image, step: &mut Step<'_>) {
        let Node { cx, state, .. } = self;
        state.qdisk.end_cycle(cx, cycle, image, step);
        if cx.is_starting() {
            // This incarnation is now visible to peers, so start the wait for them here.
            cx.started_ms = cx.now_ms;
            step.heartbeat_now = true;
        }
        cx.incarnation_stored = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_from_before_a_new_registration_no_longer_matches() {
        let mut node = Node::of_test(2);
        let nonce = node.in_step(|node, step| node.state.member.report_nonce(step));
        node.in_step(|node, step| node.act_on(0, 1, Consequence::Unregistered, step));
        assert!(!node.state.member.has_reported(nonce));
    }

    /// A path was redirected, and then led back to this node's damaged slot. The disk's votes must not count.
    #[test]
    fn a_cycle_does_not_count_if_its_write_went_to_another_disk() {
        let mut node = Node::of_test(2);
        let own = [Some(1), None].map(|version| {
            node.in_step(|node, step| node.state.qdisk.check_own_slot(&node.cx, &SlotRead::Unreadable, version, step))
        });
        assert_eq!(own, [Own::Missing, Own::AsExpected]);
    }
}
