//! Handles the commands to a data disk that fail, and judges what the target can do.

use super::{Consequence, DataDisk, DiskContext, Registration};
use crate::base::PrKey;
use crate::cluster::event::{Op, SelfFence, TargetRefusal};
use crate::cluster::step::Step;
use crate::cluster::trace::Trace;
use crate::config::Demand;
use crate::scsi::{PrCommand, PrError};

/// After this many consecutive inconclusive probes, a command counts as unsupported, provided that READ KEYS works.
const UNANSWERED_MAX: u8 = 3;

impl DataDisk {
    // ---- target capabilities ----------------------------------------------------------------------------------------

    pub(super) fn judge_persistence(&mut self, context: &DiskContext, step: &mut Step<'_>) {
        if self.probe.persist == Some(false) && context.fencing.persist == Demand::Required {
            self.refuse(TargetRefusal::NoPersistence, step);
        }
    }

    /// READ KEYS `op` has returned. A peer with an open gate has its key on every active disk. If this one has none, it
    /// is another disk, on which every fence would look proven. That stays so when the peer falls silent.
    pub(super) fn judge_name(&mut self, op: Op, context: &DiskContext, step: &mut Step<'_>) {
        let has_peer = self.owners(context.own.cluster).any(|(node, _)| node != context.own.node);
        self.is_shared |= has_peer || self.own.was_registered;
        if self.is_shared || !self.is_active() {
            self.refused.take_if(|why| *why == TargetRefusal::OtherDisk);
        } else if self.refused.is_none() && context.peer_key_expected_after.is_some_and(|heard| heard < op) {
            self.refuse(TargetRefusal::OtherDisk, step);
        }
    }

    fn refuse(&mut self, why: TargetRefusal, step: &mut Step<'_>) {
        if self.refused.replace(why) != Some(why) {
            step.trace(Trace::TargetRefused { disk: self.index, why });
        }
    }

    /// A capability probe was inconclusive. Some hosts fail unsupported commands with a generic error
    /// (`scsi::target::Personality::Azure`) that looks like a path failure, so READ KEYS tests the path between
    /// retries.
    fn question_unanswered(&mut self, command: PrCommand, context: &DiskContext, step: &mut Step<'_>) {
        self.path.not_before_ms = step.now_ms + context.pause_ms;
        self.probe.check_path = true;
        self.probe.unanswered = self.probe.unanswered.saturating_add(1);
        if self.probe.unanswered < UNANSWERED_MAX {
            return;
        }
        let (demand, ability, why) = match command {
            PrCommand::ReportCapabilities => {
                (context.fencing.persist, &mut self.probe.persist, TargetRefusal::NoPersistence)
            }
            _ => (context.fencing.abort, &mut self.probe.abort, TargetRefusal::NoPreemptAbort),
        };
        match demand {
            Demand::Preferred => {
                *ability = Some(false);
                self.probe.unanswered = 0;
            }
            // Keep probing: if the path was at fault, a later response clears the refusal.
            Demand::Required => self.refuse(why, step),
        }
    }

    /// A capability probe completed. Clears refusal `why`, which unanswered probes may have caused.
    pub(super) fn question_answered(&mut self, why: TargetRefusal) {
        self.probe.unanswered = 0;
        self.refused.take_if(|refusal| *refusal == why);
    }

    // ---- failed commands --------------------------------------------------------------------------------------------

    pub(super) fn failed(
        &mut self,
        op: Op,
        command: PrCommand,
        error: PrError,
        context: &DiskContext,
        step: &mut Step<'_>,
    ) -> Consequence {
        let probe = matches!(command, PrCommand::PreemptAbort { own, victim } if own == victim);
        if (probe || command == PrCommand::ReportCapabilities) && error.outcome_unknown() {
            self.question_unanswered(command, context, step);
            return Consequence::Nothing;
        }
        if error == PrError::SharedHostId {
            self.refuse(TargetRefusal::SharedHostId, step);
        }
        if error == PrError::Capitals {
            self.refuse(TargetRefusal::Capitals, step);
        }
        let verdict = match command {
            PrCommand::Register { .. } | PrCommand::Unregister { .. } | PrCommand::Confirm { .. } => {
                self.registration_failed(op, command, error)
            }
            PrCommand::PreemptAbort { .. } if probe => self.abort_probe_failed(error, context, step),
            PrCommand::PreemptAbort { victim, .. } | PrCommand::Preempt { victim, .. } => {
                return self.preempt_failed(command, victim, error, context, step);
            }
            PrCommand::Reserve { .. } => self.reserve_failed(op, error, context, step),
            PrCommand::ReportCapabilities => self.capabilities_failed(error, context, step),
            PrCommand::ReadFullStatus => self.full_status_failed(op, error),
            PrCommand::ReadKeys => {
                // If READ KEYS has ever succeeded, the disk supports it and this is an ordinary error.
                if matches!(error, PrError::IllegalRequest { .. }) && self.keys_op == 0 && self.refused.is_none() {
                    self.refuse(TargetRefusal::NoReservations(error), step);
                }
                None
            }
            // LIO has this page. Any other failure proves nothing, and the question is repeated.
            PrCommand::Identify if matches!(error, PrError::IllegalRequest { .. }) => {
                self.probe.lio = Some(false);
                Some(Consequence::Nothing)
            }
            PrCommand::TestUnitReady | PrCommand::Identify | PrCommand::ReadReservation => None,
        };
        if verdict.is_none() {
            self.path_failed(error, context, step);
        }
        verdict.unwrap_or(Consequence::Nothing)
    }

    /// Handles the failure of a command that concerns this node's registration. `None`: the error is due to the path.
    /// Rule R12.
    fn registration_failed(&mut self, op: Op, command: PrCommand, error: PrError) -> Option<Consequence> {
        match (command, error) {
            (PrCommand::Register { .. } | PrCommand::Unregister { .. }, error) if error.outcome_unknown() => {
                return Some(Consequence::SelfFence(SelfFence::RegisterUnknown { disk: self.index }));
            }
            // With any other error the command was not carried out, so the registration is as before.
            (PrCommand::Register { .. }, _) => self.own.registration = Registration::Absent,
            (PrCommand::Confirm { .. } | PrCommand::Unregister { .. }, PrError::ReservationConflict) => {
                self.own.unconfirmed_op = Some(op);
                if matches!(self.own.registration, Registration::Unverified(_) | Registration::InFlight) {
                    self.own.registration = Registration::Unverified(op);
                }
                self.read_keys_after(op);
                return Some(Consequence::Nothing);
            }
            (PrCommand::Unregister { .. }, _) => self.own.registration = Registration::Unverified(op),
            _ => {}
        }
        None
    }

    /// Handles the failure of the probe for PREEMPT AND ABORT. `None`: the error is due to the path.
    fn abort_probe_failed(
        &mut self,
        error: PrError,
        context: &DiskContext,
        step: &mut Step<'_>,
    ) -> Option<Consequence> {
        match error {
            // The expected answer, since this node's key is not registered yet: the target supports the command.
            PrError::ReservationConflict => {
                self.probe.abort = Some(true);
                self.path.error = None;
                self.question_answered(TargetRefusal::NoPreemptAbort);
            }
            PrError::IllegalRequest { .. } => self.record_missing_abort(context, step),
            _ => return None,
        }
        Some(Consequence::Nothing)
    }

    /// Records that the target does not support PREEMPT AND ABORT.
    fn record_missing_abort(&mut self, context: &DiskContext, step: &mut Step<'_>) {
        self.probe.abort = Some(false);
        if context.fencing.abort == Demand::Required {
            self.refuse(TargetRefusal::NoPreemptAbort, step);
        }
    }

    fn preempt_failed(
        &mut self,
        command: PrCommand,
        victim: PrKey,
        error: PrError,
        context: &DiskContext,
        step: &mut Step<'_>,
    ) -> Consequence {
        if let (PrCommand::PreemptAbort { .. }, PrError::IllegalRequest { .. }) = (command, error) {
            self.record_missing_abort(context, step);
            return Consequence::Nothing;
        }
        let verdict = Consequence::Preempted { victim, good: false };
        if context.held_by_earlier_key {
            // LIO will refuse the next PREEMPT as well.
            self.path.not_before_ms = step.now_ms + context.pause_ms;
        }
        // Either the victim's key is gone, or this node's. The next READ KEYS shows which.
        if error == PrError::ReservationConflict {
            self.own.confirm_ms = step.now_ms;
            return verdict;
        }
        self.path_failed(error, context, step);
        verdict
    }

    /// Handles the failure of a RESERVE. `None`: the error is due to the path.
    ///
    /// RESERVATION CONFLICT means that another node holds the reservation, which is fine, or that this node's key is
    /// gone. LIO answers NOT READY if the key is gone, like a disk that is really not ready. Only READ KEYS can tell
    /// these cases apart.
    fn reserve_failed(
        &mut self,
        op: Op,
        error: PrError,
        context: &DiskContext,
        step: &mut Step<'_>,
    ) -> Option<Consequence> {
        match error {
            PrError::ReservationConflict => {}
            PrError::NotReady { .. } => {
                self.own.confirm_ms = step.now_ms;
                self.path.not_before_ms = step.now_ms + context.pause_ms;
            }
            _ => return None,
        }
        self.reservation_op = 0;
        self.keys_wanted_after = op;
        if matches!(self.own.registration, Registration::Unverified(_)) {
            self.own.registration = Registration::Unverified(op);
        }
        Some(Consequence::Nothing)
    }

    /// Handles the failure of REPORT CAPABILITIES. `None`: the error is due to the path.
    fn capabilities_failed(
        &mut self,
        error: PrError,
        context: &DiskContext,
        step: &mut Step<'_>,
    ) -> Option<Consequence> {
        if !matches!(error, PrError::IllegalRequest { .. }) {
            return None;
        }
        self.probe.persist = Some(false);
        self.judge_persistence(context, step);
        Some(Consequence::Nothing)
    }

    /// Handles the failure of READ FULL STATUS. `None`: the command was not carried out.
    ///
    /// Some targets lack this command and reject it with what looks like a path failure. A real path failure will show
    /// up on the next command.
    fn full_status_failed(&mut self, op: Op, error: PrError) -> Option<Consequence> {
        if matches!(error, PrError::Stale | PrError::UnitAttention { .. }) {
            return None;
        }
        (self.foreign.op, self.foreign.all_known) = (op, false);
        Some(Consequence::Nothing)
    }

    /// Handles an error of the path or of the disk, which is not specific to the command.
    fn path_failed(&mut self, error: PrError, context: &DiskContext, step: &mut Step<'_>) {
        if error == PrError::Multipath {
            // Keep probing, since the disk may be removed from dm-multipath. A registered node continues to audit its
            // key.
            if !self.own.was_registered {
                self.probe.persist = None;
                self.probe.check_path = true;
            }
            self.path.not_before_ms = step.now_ms + context.pause_ms;
            self.refuse(TargetRefusal::Multipath, step);
            return;
        }
        // After such a fault the session may be a new I_T nexus without a registration.
        if matches!(error, PrError::Transport | PrError::UnitAttention { .. } | PrError::NoUnit) {
            self.own.confirm_ms = step.now_ms;
        }
        if matches!(error, PrError::Stale | PrError::UnitAttention { .. }) {
            // The command did not execute, but the disk is healthy: retry at once.
            return;
        }
        self.path.not_before_ms = step.now_ms + context.pause_ms;
        // A busy target asks for patience. It gets as much as a silent one.
        let has_answered_lately = self.path.good_ms.is_some_and(|at_ms| step.now_ms <= at_ms + context.io_timeout_ms);
        if error == PrError::Busy && has_answered_lately {
            return;
        }
        self.keys_ms = None;
        self.probe.unanswered = 0;
        if self.path.error != Some(error) {
            self.path.error = Some(error);
            step.trace(Trace::DataDiskError { disk: self.index, error });
        }
    }
}
