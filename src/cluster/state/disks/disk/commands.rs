//! Chooses the next command for a data disk. In this order: probe the target, register this node, prove that the
//! victims of a view are fenced, remove keys that have come back, audit the keys. At most one command is in flight.

use super::{Consequence, DataDisk, Registration};
use crate::base::PrKey;
use crate::cluster::cx::Cx;
use crate::cluster::event::{Action, Op, SelfFence, TargetRefusal};
use crate::cluster::status::DiskRole;
use crate::cluster::step::Step;
use crate::cluster::trace::Trace;
use crate::scsi::{PrCommand, PrError};

/// The commands that `rules::commands` allows on one disk, besides reads and the upkeep of a registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Permit {
    /// Nothing but reads, and the UNREGISTER if that is allowed. Not even the probes: that for PREEMPT AND ABORT is
    /// harmless only where this node has no key.
    pub only_reads: bool,
    /// A REGISTER, if this node is not registered.
    pub register: bool,
    /// An UNREGISTER, in order to register again, or because the disk was removed.
    pub unregister: bool,
    /// Something may rely on this node's registration: see `DataDisk::is_relied_on`.
    pub is_relied_on: bool,
    /// No node has to be fenced, so the initiator ports that a read shows can be remembered.
    pub ports: bool,
    /// The next command of a proof, or the removal of a key that has come back.
    pub fence: Option<PrCommand>,
}

impl DataDisk {
    /// Is no command in flight?
    pub fn is_idle(&self) -> bool {
        self.path.in_flight.is_none()
    }

    /// Could a command be sent now?
    pub fn is_ready(&self, cx: &Cx) -> bool {
        self.is_idle() && cx.now_ms >= self.path.not_before_ms
    }

    /// Was the last command issued before this time?
    pub fn was_issued_before(&self, at_ms: u64) -> bool {
        self.path.issued_ms < at_ms
    }

    /// When the disk needs a timer. While the incarnation is being chosen, the keys are read only once.
    pub fn deadline_ms(&self, cx: &Cx) -> Option<u64> {
        let is_done = (cx.is_starting() && self.keys_op > 0) || self.role == DiskRole::Dropped;
        (self.is_idle() && !is_done).then_some(self.audit_ms.max(self.path.not_before_ms))
    }

    /// The command that removes a key from this disk.
    pub fn preempt(&self, own: PrKey, victim: PrKey) -> PrCommand {
        if self.uses_abort() { PrCommand::PreemptAbort { own, victim } } else { PrCommand::Preempt { own, victim } }
    }

    /// Requests another READ KEYS, with a higher operation number than `op`.
    pub fn read_keys_after(&mut self, op: Op) {
        self.keys_wanted_after = self.keys_wanted_after.max(op);
    }

    /// Requests another READ KEYS, and gives the command in flight a full timeout from now.
    pub fn stalled(&mut self, op: Op, now_ms: u64) {
        self.read_keys_after(op);
        if let Some((_, _, sent_ms)) = &mut self.path.in_flight {
            *sent_ms = now_ms;
        }
    }

    /// Handles the order of a view to register again. False if this node is not registered.
    pub fn order_registration(&mut self, op: Op) -> bool {
        let registered = self.own.registration.exists();
        if registered {
            self.own.registration = Registration::Ordered(op);
            self.read_keys_after(op);
        }
        registered
    }

    /// Requests an immediate check of the keys and of the I_T nexus. Called after a refused write to the same LUN,
    /// since this node may have been fenced.
    pub fn doubt_registration(&mut self, op: Op, now_ms: u64) {
        self.read_keys_after(op);
        self.own.confirm_ms = now_ms;
    }

    /// Sends the next command, if there is a permit. Returns a consequence when the one in flight becomes overdue.
    pub fn poll(&mut self, cx: &Cx, permit: Option<&Permit>, step: &mut Step<'_>) -> Option<Consequence> {
        if let Some((_, command, sent_ms)) = self.path.in_flight {
            let is_overdue = !self.path.hung && cx.now_ms - sent_ms > self.timeout_ms(cx, command);
            return is_overdue.then(|| self.overdue(command, step));
        }
        self.refused.take_if(|why| *why == TargetRefusal::Capitals && !cx.settings.fencing.evidence);
        if let Some(command) = self.next_command(cx, permit?) {
            self.send(cx, command, step);
        }
        None
    }

    /// Has the last `Action::Flush` failed, with no other in flight?
    pub fn refuses_flush(&self) -> bool {
        self.quiesce.flush_has_failed
    }

    /// Sends an `Action::Flush`, unless one is in flight or has just ended.
    pub fn flush(&mut self, cx: &Cx, step: &mut Step<'_>) {
        if self.quiesce.flush_op.is_none() && cx.now_ms >= self.quiesce.next_flush_ms {
            let op = step.next_op();
            (self.quiesce.flush_op, self.quiesce.flush_has_failed) = (Some(op), false);
            step.push(Action::Flush { disk: self.index, op });
        }
    }

    /// Ends the `Action::Flush` in flight. False if `op` is another operation.
    pub fn end_flush(&mut self, cx: &Cx, op: Op, good: bool) -> bool {
        if self.quiesce.flush_op != Some(op) {
            return false;
        }
        (self.quiesce.flush_op, self.quiesce.flush_has_failed) = (None, !good);
        self.quiesce.next_flush_ms = cx.now_ms + cx.heartbeat_ms();
        true
    }

    /// The time after which a command is overdue.
    fn timeout_ms(&self, cx: &Cx, command: PrCommand) -> u64 {
        let behind_abort_ms = self.probe.slow_abort.filter(|_| command.is_out()).map_or(0, |slow| slow.within_ms);
        cx.io_timeout_ms().max(behind_abort_ms.into())
    }

    fn overdue(&mut self, command: PrCommand, step: &mut Step<'_>) -> Consequence {
        self.path.hung = true;
        step.progressed = true;
        step.trace(Trace::DataDiskError { disk: self.index, error: PrError::Transport });
        match command {
            PrCommand::Register { .. } | PrCommand::Unregister { .. } => {
                Consequence::SelfFence(SelfFence::RegisterUnknown { disk: self.index })
            }
            _ => Consequence::Nothing,
        }
    }

    fn send(&mut self, cx: &Cx, command: PrCommand, step: &mut Step<'_>) {
        assert!(self.is_ready(cx), "one command at a time, and none during a pause");
        let op = step.next_op();
        (self.path.in_flight, self.path.issued_ms) = (Some((op, command, cx.now_ms)), cx.now_ms);
        match command {
            PrCommand::Register { .. } | PrCommand::Unregister { .. } => self.own.registration = Registration::InFlight,
            PrCommand::Preempt { .. } | PrCommand::PreemptAbort { .. } => self.preempt_op = op,
            PrCommand::ReadFullStatus => self.foreign.generation = Some(self.generation),
            _ => {}
        }
        step.push(Action::Pr { disk: self.index, op, not_after_ms: cx.not_after_ms(), command });
    }

    /// The most urgent command, if the disk needs one.
    fn next_command(&self, cx: &Cx, permit: &Permit) -> Option<PrCommand> {
        if !self.probe.ready {
            return Some(PrCommand::TestUnitReady);
        }
        if self.keys_op == 0 {
            return Some(PrCommand::ReadKeys);
        }
        if !cx.has_incarnation() {
            return None;
        }
        if permit.only_reads {
            return self.read_command(cx, permit);
        }
        if let Some(command) = self.probe_command(cx) {
            return Some(command);
        }
        if self.refused.is_some() {
            return (cx.now_ms >= self.audit_ms).then_some(PrCommand::ReadKeys);
        }
        // The registration comes before the proof: the target would refuse every PREEMPT of a nexus that is not
        // registered.
        if let Some(command) = self.registration_command(cx, permit) {
            return Some(command);
        }
        // These reads also come before the proof, which must not use keys that are known to be outdated.
        if self.keys_op <= self.keys_wanted_after {
            return Some(PrCommand::ReadKeys);
        }
        // If the disk also has a key of an earlier incarnation, only the reservation shows whether this node still has
        // access.
        if self.own.earlier_keys > 0 && self.reservation_is_old() {
            return Some(PrCommand::ReadReservation);
        }
        permit.fence.or_else(|| self.audit_command(cx, permit))
    }

    /// The next command under `Permit::only_reads`.
    fn read_command(&self, cx: &Cx, permit: &Permit) -> Option<PrCommand> {
        // After a refusal, a read shows whether the key belongs to another session.
        if permit.unregister && self.own.unconfirmed_op.is_none() {
            return Some(PrCommand::Unregister { key: cx.own_key(), aptpl: self.probe.persist == Some(true) });
        }
        if cx.now_ms >= self.audit_ms || self.keys_op <= self.keys_wanted_after {
            return Some(PrCommand::ReadKeys);
        }
        self.reservation_is_old().then_some(PrCommand::ReadReservation)
    }

    /// The next capability probe.
    fn probe_command(&self, cx: &Cx) -> Option<PrCommand> {
        if self.probe.check_path {
            return Some(PrCommand::ReadKeys);
        }
        if self.probe.lio.is_none() {
            return Some(PrCommand::Identify);
        }
        if self.probe.persist.is_none() {
            return Some(PrCommand::ReportCapabilities);
        }
        // This node's key is not registered yet, so a target that supports the command answers RESERVATION CONFLICT.
        let own = cx.own_key();
        self.probe.abort.is_none().then_some(PrCommand::PreemptAbort { own, victim: own })
    }

    /// The next command for this node's registration: REGISTER, then the reads that verify it, and RESERVE if there is
    /// no reservation. From then on it is confirmed now and then (see `OwnKey::confirm_ms`).
    fn registration_command(&self, cx: &Cx, permit: &Permit) -> Option<PrCommand> {
        // APTPL asks the target to keep the registration through a power loss.
        let (key, aptpl) = (cx.own_key(), self.probe.persist == Some(true));
        let must_confirm = cx.now_ms >= self.own.confirm_ms && self.own.unconfirmed_op.is_none();
        match self.own.registration {
            Registration::Absent if permit.register => Some(PrCommand::Register { key, aptpl }),
            Registration::Verified if permit.unregister => Some(PrCommand::Unregister { key, aptpl }),
            // There is nothing to confirm if the target has lost the key.
            Registration::Verified if must_confirm && !self.lost_state => Some(PrCommand::Confirm { key, aptpl }),
            Registration::Absent | Registration::Verified | Registration::InFlight | Registration::Ordered(_) => None,
            Registration::Unverified(_) if self.lost_state => None,
            Registration::Unverified(op) if self.keys_op < op => Some(PrCommand::ReadKeys),
            Registration::Unverified(_) if self.reservation_is_old() => Some(PrCommand::ReadReservation),
            // The last RESERVE may have been refused because this nexus is not registered any more.
            Registration::Unverified(_) if must_confirm => Some(PrCommand::Confirm { key, aptpl }),
            // Wrong reservation type. Only the holder or an operator can release it; the audit keeps polling it.
            Registration::Unverified(_) if self.reservation.is_some() => None,
            Registration::Unverified(_) => Some(PrCommand::Reserve { key }),
        }
    }

    /// The audit: reads the keys in each disk interval, then the reservation, and reserves if there is none.
    fn audit_command(&self, cx: &Cx, permit: &Permit) -> Option<PrCommand> {
        if cx.now_ms >= self.audit_ms {
            return Some(PrCommand::ReadKeys);
        }
        let has_changed = self.foreign.generation != Some(self.generation);
        if permit.ports && has_changed && self.foreign_key(cx.settings.cluster).is_some() {
            return Some(PrCommand::ReadFullStatus);
        }
        if self.reservation_is_old() {
            return Some(PrCommand::ReadReservation);
        }
        let key = cx.own_key();
        let audited = self.own.registration == Registration::Verified && self.lists(key);
        let registers_again = !permit.is_relied_on && self.own.earlier_keys > 0;
        (audited && self.reservation.is_none() && !registers_again).then_some(PrCommand::Reserve { key })
    }
}
