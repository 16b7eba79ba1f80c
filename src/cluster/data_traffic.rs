//! Chooses the next command for each data disk. In this order: probe the target, register this node, prove that the
//! victims of a view are fenced, remove keys that have come back, audit the keys. Each disk has at most one command in
//! flight.

use super::data::{Consequence, Facts, Identity, Registration};
use super::event::{Action, Op};
use super::node::Node;
use super::step::Step;
use super::trace::Trace;
use crate::base::{Incarnation, NodeId, NodeSet, Phase};
use crate::scsi::{PrCommand, PrOutcome};

impl Node {
    /// Sends the next command to each idle data disk. `proof`: the command that the proof of a view needs, with the
    /// index of its disk.
    pub(super) fn drive_data_disks(&mut self, proof: Option<(usize, PrCommand)>, step: &mut Step<'_>) {
        for index in 0..self.disks.len() {
            let disk = &mut self.disks[index];
            if let Some((_, command, sent_ms)) = disk.in_flight {
                if !disk.hung && self.now_ms - sent_ms > disk.timeout_ms(command, self.settings.timing.io_timeout_ms) {
                    let verdict = disk.overdue(step);
                    self.act_on(index, 0, verdict, step);
                }
                continue;
            }
            if self.now_ms < disk.not_before_ms {
                continue;
            }
            let proof = proof.filter(|(disk, _)| *disk == index).map(|(_, command)| command);
            if let Some(command) = self.next_command(index, proof) {
                let op = step.next_op();
                self.disks[index].sent(op, command, self.now_ms);
                step.push(Action::Pr { disk: index as u8, op, not_after_ms: self.not_after_ms(), command });
            }
        }
    }

    /// The most urgent command for this disk, if it needs one.
    fn next_command(&self, index: usize, proof: Option<PrCommand>) -> Option<PrCommand> {
        if self.leaves() {
            return None;
        }
        let disk = &self.disks[index];
        if !disk.probe.ready {
            return Some(PrCommand::TestUnitReady);
        }
        if disk.keys_op == 0 {
            return Some(PrCommand::ReadKeys);
        }
        if self.incarnation == Incarnation::NONE {
            return None;
        }
        if let Some(command) = self.probe_command(index) {
            return Some(command);
        }
        if disk.refused.is_some() {
            return (self.now_ms >= disk.audit_ms).then_some(PrCommand::ReadKeys);
        }
        // The registration comes before the proof: the target would refuse every PREEMPT of a nexus that is not
        // registered.
        if let Some(command) = self.registration_command(index).or_else(|| self.confirmation(index)) {
            return Some(command);
        }
        // These reads also come before the proof, which must not use keys that are known to be outdated.
        if disk.keys_op <= disk.keys_wanted_after {
            return Some(PrCommand::ReadKeys);
        }
        // If the disk also has a key of an earlier incarnation, only the reservation shows whether this node still has
        // access.
        if disk.earlier_keys > 0 && disk.reservation_op < disk.keys_op {
            return Some(PrCommand::ReadReservation);
        }
        // This node may have just unregistered from another disk, to register there again.
        let proof = proof.filter(|_| self.registered());
        proof.or_else(|| self.remove_returned_key(index)).or_else(|| self.audit_command(index))
    }

    /// The next capability probe.
    fn probe_command(&self, index: usize) -> Option<PrCommand> {
        let probe = &self.disks[index].probe;
        if probe.check_path {
            return Some(PrCommand::ReadKeys);
        }
        if probe.lio.is_none() {
            return Some(PrCommand::Identify);
        }
        if probe.persist.is_none() {
            return Some(PrCommand::ReportCapabilities);
        }
        // This node's key is not registered yet, so a target that supports the command answers RESERVATION CONFLICT.
        let own = self.own_key();
        probe.abort.is_none().then_some(PrCommand::PreemptAbort { own, victim: own })
    }

    /// The command that confirms the registration of this I_T nexus, if it is due (see `DataDisk::confirm_ms`).
    fn confirmation(&self, index: usize) -> Option<PrCommand> {
        let disk = &self.disks[index];
        // There is nothing to confirm if the target has lost the key.
        let needed = disk.registration == Registration::Verified && disk.unconfirmed_op.is_none() && !disk.lost_state;
        (needed && self.now_ms >= disk.confirm_ms)
            .then(|| PrCommand::Confirm { key: self.own_key(), aptpl: disk.aptpl() })
    }

    /// The audit: reads the keys in each disk interval, then the reservation, and reserves if there is none.
    fn audit_command(&self, index: usize) -> Option<PrCommand> {
        let disk = &self.disks[index];
        if self.now_ms >= disk.audit_ms {
            return Some(PrCommand::ReadKeys);
        }
        if self.needs_ports(index) {
            return Some(PrCommand::ReadFullStatus);
        }
        if disk.reservation_op < disk.keys_op {
            return Some(PrCommand::ReadReservation);
        }
        let own = self.own_key();
        let audited = disk.registration == Registration::Verified && disk.keys.contains(&own);
        let registers_again = self.gate.is_none() && disk.earlier_keys > 0;
        (audited && disk.reservation.is_none() && !registers_again).then_some(PrCommand::Reserve { key: own })
    }

    /// The next command for this node's registration: REGISTER, then the reads that verify it, and RESERVE if there is
    /// no reservation.
    fn registration_command(&self, index: usize) -> Option<PrCommand> {
        let disk = &self.disks[index];
        let key = self.own_key();
        match disk.registration {
            Registration::Verified if self.must_register_again(index) => {
                Some(PrCommand::Unregister { key, aptpl: disk.aptpl() })
            }
            Registration::Absent if self.may_register(index) => Some(PrCommand::Register { key, aptpl: disk.aptpl() }),
            Registration::Absent | Registration::Verified | Registration::InFlight | Registration::Ordered(_) => None,
            Registration::Unverified(_) if disk.lost_state => None,
            Registration::Unverified(op) if disk.keys_op < op => Some(PrCommand::ReadKeys),
            Registration::Unverified(_) if disk.reservation_op < disk.keys_op => Some(PrCommand::ReadReservation),
            // The last RESERVE may have been refused because this nexus is not registered any more.
            Registration::Unverified(_) if self.now_ms >= disk.confirm_ms && disk.unconfirmed_op.is_none() => {
                Some(PrCommand::Confirm { key, aptpl: disk.aptpl() })
            }
            // Wrong reservation type. Only the holder or an operator can release it; the audit keeps polling it.
            Registration::Unverified(_) if disk.reservation.is_some() => None,
            Registration::Unverified(_) => Some(PrCommand::Reserve { key }),
        }
    }

    /// Handles the answer of a data disk.
    pub(super) fn pr_done(&mut self, index: u8, op: Op, outcome: PrOutcome, step: &mut Step<'_>) {
        let index = usize::from(index);
        if index < self.disks.len() {
            let facts = self.facts(index);
            let verdict = self.disks[index].answered(op, outcome, &facts, step);
            if self.disks[index].keys_op == op {
                self.notice_returned_keys(index, step);
            }
            if self.disks[index].reservation_op == op {
                self.note_keyless_writes(index);
            }
            self.act_on(index, op, verdict, step);
        }
    }

    /// The contents of this incarnation's reservation key.
    pub(super) fn identity(&self) -> Identity {
        Identity { cluster: self.settings.cluster, node: self.me(), incarnation: self.incarnation }
    }

    fn facts(&self, index: usize) -> Facts {
        let members = self.joined_members().without(NodeSet::of(self.me()));
        Facts {
            own: self.identity(),
            starting: self.is_starting(),
            gate_open: self.gate.is_some(),
            in_released_view: self.works_under_released_view(),
            ordered: self.ordered_to_register(index),
            members_registered_op: members.iter().filter_map(|node| self.peers.of(node).registered_op).min(),
            held_by_earlier_key: self.held_by_earlier_key().is_some(),
            fencing: self.settings.fencing,
            interval_ms: self.disk_interval_ms(),
            pause_ms: u64::from(self.settings.timing.heartbeat_ms),
        }
    }

    /// Members of the committed view that still run the incarnation it admitted.
    fn joined_members(&self) -> NodeSet {
        let Some(view) = &self.committed else { return NodeSet::EMPTY };
        view.members.iter().filter(|node| view.has_member(*node, self.incarnation_of(*node))).collect()
    }

    /// Applies the consequence of a disk's response.
    fn act_on(&mut self, index: usize, op: Op, verdict: Consequence, step: &mut Step<'_>) {
        let disk = &mut self.disks[index];
        disk.has_failed |= self.gate.is_some() && !disk.usable();
        match verdict {
            Consequence::Nothing => {}
            Consequence::SelfFence(reason) => self.self_fence(reason, step),
            Consequence::MayWrite => self.qdisk.cycle_requested |= self.slot_is_refused(),
            Consequence::Registered if self.registered() => {
                step.slot_changed();
                step.heartbeat_now = true;
                step.trace(Trace::Registered);
            }
            Consequence::Registered => {}
            Consequence::Unregistered => {
                // The node will register again, and a fresh check has to come after its last REGISTER.
                self.forget_checks();
                self.forget_report();
                // After the release no check precedes the coordinator's own gate, so it needs a new view.
                if self.proposer.leading().is_some() && self.committed_phase == Phase::Released {
                    self.step_down(step);
                }
            }
            Consequence::Preempted { victim, good } => self.preempt_done(index, op, victim, good, step),
        }
    }

    /// Does a data disk have a key of a later incarnation of this node?
    pub(super) fn has_later_key(&self, node: NodeId) -> bool {
        let present = Identity { node, incarnation: self.incarnation_of(node), ..self.identity() };
        self.disks.iter().any(|disk| disk.later_incarnation(present).is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Nonce;

    #[test]
    fn an_answer_from_before_a_new_registration_no_longer_matches() {
        let mut node = Node::of_test(2);
        node.join_nonce = Nonce(7);
        node.in_step(|node, step| node.act_on(0, 1, Consequence::Unregistered, step));
        assert_ne!(node.join_nonce, Nonce(7));
    }
}
