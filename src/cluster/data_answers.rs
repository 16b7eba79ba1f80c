//! Handles the answers of a data disk, which show the state of the target, of the keys and of this node's registration.
//!
//! An answer resets the node in four cases:
//! - The result of a REGISTER is unknown. It may still be carried out after the node was fenced.
//! - This node's key is missing while others are there: the node was fenced.
//! - This node's key is registered to another I_T nexus, or has lost its access: the disk refuses the node's writes.
//! - A later incarnation of this node has a key.
//!
//! All other errors are retried.

use heapless::Vec;

use super::data::{Consequence, DataDisk, FOREIGN_MAX, Facts, Registration};
use super::event::{Op, SelfFence, TargetRefusal};
use super::step::Step;
use super::trace::Trace;
use crate::base::limits::{KEYS_MAX, REGISTRANTS_MAX};
use crate::base::{Incarnation, PrKey};
use crate::config::Demand;
use crate::scsi::{PrCommand, PrError, PrReply, Registrant, TYPE_WERO};

/// Disk intervals between two confirmations of the registration: see `DataDisk::confirm_ms`.
const CONFIRM_INTERVALS: u64 = 20;
/// After this many consecutive inconclusive probes, a command counts as unsupported, provided that READ KEYS works.
const UNANSWERED_MAX: u8 = 3;

impl DataDisk {
    /// Handles the answer to the command in flight. An answer to another command is ignored.
    pub fn answered(
        &mut self,
        op: Op,
        outcome: Result<PrReply, PrError>,
        facts: &Facts,
        step: &mut Step<'_>,
    ) -> Consequence {
        let Some((_, command, _)) = self.in_flight.filter(|(waiting, _, _)| *waiting == op) else {
            return Consequence::Nothing;
        };
        self.in_flight = None;
        step.progressed = true;
        if core::mem::take(&mut self.hung) {
            // The initiator may have dropped the session and retried the command on a new one.
            self.confirm_ms = step.now_ms;
        }
        let not_sent = matches!(outcome, Err(PrError::Multipath | PrError::Stale));
        if command == PrCommand::ReportCapabilities && !not_sent {
            self.refused.take_if(|why| *why == TargetRefusal::Multipath);
        }
        if let PrCommand::PreemptAbort { own, victim } = command
            && own != victim
        {
            self.record_abort(victim, outcome.as_ref().err(), facts);
        }
        match outcome {
            Ok(reply) => {
                self.error = None;
                self.good_ms = Some(step.now_ms);
                self.succeeded(op, command, reply, facts, step)
            }
            Err(error) => self.failed(op, command, error, facts, step),
        }
    }

    /// Records whether the answer to an abort proves that the victim's commands have ended (see `drain` and `aborts`).
    fn record_abort(&mut self, victim: PrKey, error: Option<&PrError>, facts: &Facts) {
        let Some((node, incarnation)) = victim.owner(facts.own.cluster) else { return };
        let in_order = self.probe.slow_abort.is_some_and(|slow| slow.in_order);
        let ended = error.is_none_or(|error| *error == PrError::ReservationConflict && in_order);
        // A forged key must not vouch for the incarnations to come.
        if ended && incarnation.is_plausible() {
            self.aborted.raise(node, incarnation);
        } else if !ended {
            self.abort_begun.insert(node);
        }
    }

    // ---- successful commands -----------------------------------------------------------------------------------------

    fn succeeded(
        &mut self,
        op: Op,
        command: PrCommand,
        reply: PrReply,
        facts: &Facts,
        step: &mut Step<'_>,
    ) -> Consequence {
        match (command, reply) {
            (PrCommand::TestUnitReady, _) => self.probe.ready = true,
            (PrCommand::Identify, PrReply::Identity { lio }) => self.probe.lio = Some(lio),
            (PrCommand::ReadKeys, PrReply::Keys { generation, keys }) => {
                self.generation = generation;
                return self.take_keys(op, keys, facts, step);
            }
            (PrCommand::ReadFullStatus, PrReply::Registrants(all)) => self.take_ports(op, &all, facts, step.now_ms),
            (PrCommand::ReadReservation, PrReply::Reservation { generation, held }) => {
                (self.generation, self.reservation, self.reservation_op) = (generation, held, op);
                return self.judge_reservation(facts, step);
            }
            (PrCommand::ReportCapabilities, PrReply::Capabilities(capabilities)) => {
                self.probe.persist = Some(capabilities.ptpl_capable);
                self.probe.slow_abort = capabilities.slow_abort;
                self.question_answered(TargetRefusal::NoPersistence);
                self.judge_persistence(facts, step);
            }
            (PrCommand::Register { .. }, _) => {
                if let Some(slow) = self.probe.slow_abort.filter(|_| self.was_registered || self.lost_state) {
                    self.keyless_writes_until_ms = step.now_ms + u64::from(slow.within_ms);
                }
                self.registration = Registration::Unverified(op);
                (self.was_registered, self.refused_once) = (true, false);
                // Counted now, because an earlier key may be removed before the keys are read again.
                self.earlier_keys = self.count_earlier_keys(facts.own);
                (self.lost_state, self.lost_since_ms) = (false, None);
                self.confirm_ms = step.now_ms + facts.interval_ms * CONFIRM_INTERVALS;
                return Consequence::MayWrite;
            }
            (PrCommand::Confirm { .. }, _) => {
                (self.confirm_ms, self.refused_once) = (step.now_ms + facts.interval_ms * CONFIRM_INTERVALS, false);
            }
            (PrCommand::Unregister { .. }, _) => {
                (self.registration, self.was_registered) = (Registration::Absent, false);
                return Consequence::Unregistered;
            }
            (PrCommand::Reserve { .. }, _) => {
                self.reservation_op = 0;
                step.trace(Trace::Reserved { disk: self.index });
            }
            // The probe for PREEMPT AND ABORT.
            (PrCommand::PreemptAbort { own, victim }, _) if own == victim => {
                self.probe.abort = Some(true);
                self.question_answered(TargetRefusal::NoPreemptAbort);
            }
            (PrCommand::PreemptAbort { victim, .. } | PrCommand::Preempt { victim, .. }, _) => {
                return Consequence::Preempted { victim, good: true };
            }
            (
                PrCommand::Identify
                | PrCommand::ReadKeys
                | PrCommand::ReadReservation
                | PrCommand::ReportCapabilities
                | PrCommand::ReadFullStatus,
                _,
            ) => return self.failed(op, command, PrError::Malformed, facts, step),
        }
        Consequence::Nothing
    }

    /// Handles the answer to READ KEYS.
    fn take_keys(&mut self, op: Op, keys: Vec<PrKey, KEYS_MAX>, facts: &Facts, step: &mut Step<'_>) -> Consequence {
        let Facts { own, .. } = *facts;
        let new_foreign = |key: &&PrKey| key.owner(own.cluster).is_none() && !self.keys.contains(key);
        if let Some(&key) = keys.iter().find(new_foreign) {
            // Raise an alarm: this key may block the next fence.
            step.trace(Trace::ForeignKey { disk: self.index, key });
        }
        // A key that is listed after its abort needs another one. The pause is for targets that never remove it.
        for (node, incarnation) in keys.iter().filter_map(|key| key.owner(own.cluster)) {
            if (Incarnation(1)..=self.aborted.of(node)).contains(&incarnation) {
                self.aborted.0[node.index()] = Incarnation::NONE;
                self.not_before_ms = step.now_ms + facts.pause_ms;
            }
        }
        (self.keys, self.keys_op, self.keys_ms) = (keys, op, Some(step.now_ms));
        self.audit_ms = step.now_ms + facts.interval_ms;
        self.refused.take_if(|why| matches!(why, TargetRefusal::NoReservations(_)));
        self.probe.check_path = false;
        if let Some(later) = self.later_incarnation(own).filter(|_| !facts.starting) {
            return Consequence::SelfFence(SelfFence::Overtaken(later));
        }
        let listed = self.keys.contains(&own.key());
        if listed {
            self.own_key_ms = Some(self.issued_ms);
            // A target that restarts may list no key at first, and restore them a moment later.
            (self.lost_state, self.lost_since_ms) = (false, None);
        }
        if matches!(self.registration, Registration::Ordered(after) if after < op) {
            // If the key is still there, there is no need to register again.
            self.registration = if listed { Registration::Unverified(op) } else { Registration::Absent };
            (self.lost_state, self.lost_since_ms) = (false, None);
        }
        // No key at all although members had reported theirs: the target has lost them. This must be noted before this
        // node registers, since its key would hide the loss.
        if self.keys.is_empty() && facts.members_registered_op.is_some_and(|registered| registered < op) {
            self.lost_state = true;
        }
        if self.unconfirmed_op.is_some_and(|refused| refused < op) {
            self.unconfirmed_op = None;
            // The key is registered to another I_T nexus, and the target refuses the writes of this one. Or the target
            // has restarted, and restored the key between the two commands. A second refusal decides.
            let is_refused =
                listed && matches!(self.registration, Registration::Verified | Registration::Unverified(_));
            if core::mem::replace(&mut self.refused_once, is_refused) && is_refused {
                return Consequence::SelfFence(SelfFence::NexusLost { disk: self.index });
            }
            self.confirm_ms = if is_refused { step.now_ms } else { self.confirm_ms };
        }
        if listed {
            self.earlier_keys = self.earlier_keys.max(self.count_earlier_keys(own));
            return Consequence::Nothing;
        }
        self.judge_missing_key(op, facts, step)
    }

    /// READ KEYS `op` did not list this node's key. Decides whether the node was fenced.
    fn judge_missing_key(&mut self, op: Op, facts: &Facts, step: &mut Step<'_>) -> Consequence {
        let expected = match self.registration {
            Registration::Verified => true,
            Registration::Unverified(registered) => registered < op,
            // The key was lost before. Without an order to register again it does not come back.
            Registration::Absent => self.was_registered && !facts.ordered,
            Registration::InFlight | Registration::Ordered(_) => false,
        };
        if !expected {
            return Consequence::Nothing;
        }
        // A fence leaves at least the key of the node that fenced. If there is no key at all, the target has lost them.
        // That affects all nodes, and resetting them would not help.
        if !self.keys.is_empty() {
            return Consequence::SelfFence(SelfFence::KeyGone { disk: self.index });
        }
        if self.lost_since_ms.is_none() {
            self.lost_since_ms = Some(step.now_ms);
            step.trace(Trace::ReservationLost { disk: self.index });
        }
        self.lost_state = true;
        Consequence::Nothing
    }

    /// Handles the answer to READ FULL STATUS: the initiator ports of all registrations. New ones are remembered only
    /// while no node has to be fenced.
    fn take_ports(&mut self, op: Op, all: &Vec<Registrant, REGISTRANTS_MAX>, facts: &Facts, now_ms: u64) {
        let (cluster, known) = (facts.own.cluster, &self.foreign.known);
        let foreign = || all.iter().filter(|registrant| registrant.key.owner(cluster).is_none());
        if facts.in_released_view {
            for (node, port) in all.iter().filter_map(|one| Some((one.key.owner(cluster)?.0, one.port))) {
                self.foreign.ports[node.index()] = Some(port);
            }
            let since_ms = |one: &Registrant| {
                known.iter().find(|(known, _)| known == one).map_or(now_ms, |(_, since_ms)| *since_ms)
            };
            self.foreign.known = foreign().take(FOREIGN_MAX).map(|one| (*one, since_ms(one))).collect();
        }
        // The proof rests on the last READ KEYS. An answer with other keys says nothing about the ports of those.
        let same_keys = all.iter().all(|one| self.keys.contains(&one.key))
            && self.keys.iter().all(|key| all.iter().any(|one| one.key == *key));
        self.foreign.all_known =
            same_keys && foreign().all(|one| self.foreign.known.iter().any(|(known, _)| known == one));
        self.foreign.op = op;
    }

    fn judge_reservation(&mut self, facts: &Facts, step: &mut Step<'_>) -> Consequence {
        // A node that will have to register again must not reserve: the reservation would go with its registration.
        let held = self.reservation.map_or(self.earlier_keys > 0, |held| held.kind == TYPE_WERO);
        let holder = self.reservation.map(|held| held.key);
        match self.registration {
            // Behind an open gate only a reboot brings the access back.
            Registration::Verified if facts.gate_open && holder.is_some() && self.has_lost_access(facts.own) => {
                return Consequence::SelfFence(SelfFence::NexusLost { disk: self.index });
            }
            Registration::Unverified(registered) if registered <= self.keys_op && held => {
                // This node has not reserved, so it can hold the reservation only in place of its earlier key.
                if self.earlier_keys > 0 && holder == Some(facts.own.key()) {
                    (self.earlier_keys, self.keeps_its_nexus) = (0, true);
                }
                self.registration = Registration::Verified;
                return Consequence::Registered;
            }
            Registration::Verified if !held && holder.is_none() && self.keys.contains(&facts.own.key()) => {
                step.trace(Trace::ReservationLost { disk: self.index });
            }
            _ => {}
        }
        Consequence::Nothing
    }

    // ---- target capabilities -----------------------------------------------------------------------------------------

    fn judge_persistence(&mut self, facts: &Facts, step: &mut Step<'_>) {
        if self.probe.persist == Some(false) && facts.fencing.persist == Demand::Required {
            self.refuse(TargetRefusal::NoPersistence, step);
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
    fn question_unanswered(&mut self, command: PrCommand, facts: &Facts, step: &mut Step<'_>) {
        self.not_before_ms = step.now_ms + facts.pause_ms;
        self.probe.check_path = true;
        self.probe.unanswered = self.probe.unanswered.saturating_add(1);
        if self.probe.unanswered < UNANSWERED_MAX {
            return;
        }
        let (demand, ability, why) = match command {
            PrCommand::ReportCapabilities => {
                (facts.fencing.persist, &mut self.probe.persist, TargetRefusal::NoPersistence)
            }
            _ => (facts.fencing.abort, &mut self.probe.abort, TargetRefusal::NoPreemptAbort),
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
    fn question_answered(&mut self, why: TargetRefusal) {
        self.probe.unanswered = 0;
        self.refused.take_if(|refusal| *refusal == why);
    }

    // ---- failed commands ---------------------------------------------------------------------------------------------

    fn failed(
        &mut self,
        op: Op,
        command: PrCommand,
        error: PrError,
        facts: &Facts,
        step: &mut Step<'_>,
    ) -> Consequence {
        let probe = matches!(command, PrCommand::PreemptAbort { own, victim } if own == victim);
        if (probe || command == PrCommand::ReportCapabilities) && error.outcome_unknown() {
            self.question_unanswered(command, facts, step);
            return Consequence::Nothing;
        }
        if error == PrError::SharedHostId {
            self.refuse(TargetRefusal::SharedHostId, step);
        }
        let verdict = match command {
            PrCommand::Register { .. } | PrCommand::Unregister { .. } | PrCommand::Confirm { .. } => {
                self.registration_failed(op, command, error)
            }
            PrCommand::PreemptAbort { .. } if probe => self.abort_probe_failed(error, facts, step),
            PrCommand::PreemptAbort { victim, .. } | PrCommand::Preempt { victim, .. } => {
                return self.preempt_failed(command, victim, error, facts, step);
            }
            PrCommand::Reserve { .. } => self.reserve_failed(op, error, facts, step),
            PrCommand::ReportCapabilities => self.capabilities_failed(error, facts, step),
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
            self.path_failed(error, facts, step);
        }
        verdict.unwrap_or(Consequence::Nothing)
    }

    /// Handles the failure of a command that concerns this node's registration. `None`: the error is due to the path.
    fn registration_failed(&mut self, op: Op, command: PrCommand, error: PrError) -> Option<Consequence> {
        match (command, error) {
            (PrCommand::Register { .. } | PrCommand::Unregister { .. }, error) if error.outcome_unknown() => {
                return Some(Consequence::SelfFence(SelfFence::RegisterUnknown { disk: self.index }));
            }
            // With any other error the command was not carried out, so the registration is as before.
            (PrCommand::Register { .. }, _) => self.registration = Registration::Absent,
            (PrCommand::Confirm { .. } | PrCommand::Unregister { .. }, PrError::ReservationConflict) => {
                self.unconfirmed_op = Some(op);
                if matches!(self.registration, Registration::Unverified(_) | Registration::InFlight) {
                    self.registration = Registration::Unverified(op);
                }
                self.read_keys_after(op);
                return Some(Consequence::Nothing);
            }
            (PrCommand::Unregister { .. }, _) => self.registration = Registration::Unverified(op),
            _ => {}
        }
        None
    }

    /// Handles the failure of the probe for PREEMPT AND ABORT. `None`: the error is due to the path.
    fn abort_probe_failed(&mut self, error: PrError, facts: &Facts, step: &mut Step<'_>) -> Option<Consequence> {
        match error {
            // The expected answer, since this node's key is not registered yet: the target supports the command.
            PrError::ReservationConflict => {
                self.probe.abort = Some(true);
                self.error = None;
                self.question_answered(TargetRefusal::NoPreemptAbort);
            }
            PrError::IllegalRequest { .. } => self.record_missing_abort(facts, step),
            _ => return None,
        }
        Some(Consequence::Nothing)
    }

    /// Records that the target does not support PREEMPT AND ABORT.
    fn record_missing_abort(&mut self, facts: &Facts, step: &mut Step<'_>) {
        self.probe.abort = Some(false);
        if facts.fencing.abort == Demand::Required {
            self.refuse(TargetRefusal::NoPreemptAbort, step);
        }
    }

    fn preempt_failed(
        &mut self,
        command: PrCommand,
        victim: PrKey,
        error: PrError,
        facts: &Facts,
        step: &mut Step<'_>,
    ) -> Consequence {
        if let (PrCommand::PreemptAbort { .. }, PrError::IllegalRequest { .. }) = (command, error) {
            self.record_missing_abort(facts, step);
            return Consequence::Nothing;
        }
        let verdict = Consequence::Preempted { victim, good: false };
        if facts.held_by_earlier_key {
            // LIO will refuse the next PREEMPT as well.
            self.not_before_ms = step.now_ms + facts.pause_ms;
        }
        // Either the victim's key is gone, or this node's. The next READ KEYS shows which.
        if error == PrError::ReservationConflict {
            self.confirm_ms = step.now_ms;
            return verdict;
        }
        self.path_failed(error, facts, step);
        verdict
    }

    /// Handles the failure of a RESERVE. `None`: the error is due to the path.
    ///
    /// RESERVATION CONFLICT means that another node holds the reservation, which is fine, or that this node's key is
    /// gone. LIO answers NOT READY if the key is gone, like a disk that is really not ready. Only READ KEYS can tell
    /// these cases apart.
    fn reserve_failed(&mut self, op: Op, error: PrError, facts: &Facts, step: &mut Step<'_>) -> Option<Consequence> {
        match error {
            PrError::ReservationConflict => {}
            PrError::NotReady { .. } => {
                self.confirm_ms = step.now_ms;
                self.not_before_ms = step.now_ms + facts.pause_ms;
            }
            _ => return None,
        }
        self.reservation_op = 0;
        self.keys_wanted_after = op;
        if matches!(self.registration, Registration::Unverified(_)) {
            self.registration = Registration::Unverified(op);
        }
        Some(Consequence::Nothing)
    }

    /// Handles the failure of REPORT CAPABILITIES. `None`: the error is due to the path.
    fn capabilities_failed(&mut self, error: PrError, facts: &Facts, step: &mut Step<'_>) -> Option<Consequence> {
        if !matches!(error, PrError::IllegalRequest { .. }) {
            return None;
        }
        self.probe.persist = Some(false);
        self.judge_persistence(facts, step);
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
    fn path_failed(&mut self, error: PrError, facts: &Facts, step: &mut Step<'_>) {
        if error == PrError::Multipath {
            // Keep probing, since the disk may be removed from dm-multipath. A registered node continues to audit its
            // key.
            if !self.was_registered {
                self.probe.persist = None;
                self.probe.check_path = true;
            }
            self.not_before_ms = step.now_ms + facts.pause_ms;
            self.refuse(TargetRefusal::Multipath, step);
            return;
        }
        // After such a fault the session may be a new I_T nexus without a registration.
        if matches!(error, PrError::Transport | PrError::UnitAttention { .. } | PrError::NoUnit) {
            self.confirm_ms = step.now_ms;
        }
        if matches!(error, PrError::Stale | PrError::UnitAttention { .. }) {
            // The command did not execute, but the disk is healthy: retry at once.
            return;
        }
        self.not_before_ms = step.now_ms + facts.pause_ms;
        self.keys_ms = None;
        self.probe.unanswered = 0;
        if self.error != Some(error) {
            self.error = Some(error);
            step.trace(Trace::DataDiskError { disk: self.index, error });
        }
    }
}
