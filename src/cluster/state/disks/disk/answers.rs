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

use super::{Consequence, DataDisk, DiskContext, FOREIGN_MAX, Registration};
use crate::base::limits::{KEYS_MAX, REGISTRANTS_MAX};
use crate::base::{Incarnation, PrKey};
use crate::cluster::event::{Op, SelfFence, TargetRefusal};
use crate::cluster::status::DiskRole;
use crate::cluster::step::Step;
use crate::cluster::trace::Trace;
use crate::scsi::{PrCommand, PrError, PrReply, Registrant, TYPE_WERO};

/// Disk intervals between two confirmations of the registration: see `OwnKey::confirm_ms`.
const CONFIRM_INTERVALS: u64 = 20;

impl DataDisk {
    /// Handles the answer to the command in flight. An answer to another command is ignored.
    pub fn answered(
        &mut self,
        op: Op,
        outcome: Result<PrReply, PrError>,
        context: &DiskContext,
        step: &mut Step<'_>,
    ) -> Consequence {
        let Some((_, command, _)) = self.path.in_flight.filter(|(waiting, _, _)| *waiting == op) else {
            return Consequence::Nothing;
        };
        self.path.in_flight = None;
        step.progressed = true;
        if core::mem::take(&mut self.path.hung) {
            // The initiator may have dropped the session and retried the command on a new one.
            self.own.confirm_ms = step.now_ms;
        }
        let not_sent = matches!(outcome, Err(PrError::Multipath | PrError::Stale));
        if command == PrCommand::ReportCapabilities && !not_sent {
            self.refused.take_if(|why| *why == TargetRefusal::Multipath);
        }
        if let PrCommand::PreemptAbort { own, victim } = command
            && own != victim
        {
            self.record_abort(victim, outcome.as_ref().err(), context);
        }
        match outcome {
            Ok(reply) => {
                self.path.error = None;
                self.path.good_ms = Some(step.now_ms);
                self.succeeded(op, command, reply, context, step)
            }
            Err(error) => self.failed(op, command, error, context, step),
        }
    }

    /// Records whether the answer to an abort proves that the victim's commands have ended (see `rules::aborts`).
    fn record_abort(&mut self, victim: PrKey, error: Option<&PrError>, context: &DiskContext) {
        let Some((node, incarnation)) = victim.owner(context.own.cluster) else { return };
        let in_order = self.probe.slow_abort.is_some_and(|slow| slow.in_order);
        let ended = error.is_none_or(|error| *error == PrError::ReservationConflict && in_order);
        // A forged key must not vouch for the incarnations to come.
        if ended && incarnation.is_plausible() {
            self.quiesce.aborted.raise(node, incarnation);
        } else if !ended {
            self.quiesce.abort_begun.insert(node);
        }
    }

    // ---- successful commands ----------------------------------------------------------------------------------------

    fn succeeded(
        &mut self,
        op: Op,
        command: PrCommand,
        reply: PrReply,
        context: &DiskContext,
        step: &mut Step<'_>,
    ) -> Consequence {
        match (command, reply) {
            (PrCommand::TestUnitReady, _) => self.probe.ready = true,
            (PrCommand::Identify, PrReply::Identity { lio }) => self.probe.lio = Some(lio),
            (PrCommand::ReadKeys, PrReply::Keys { generation, keys }) => {
                self.generation = generation;
                return self.take_keys(op, keys, context, step);
            }
            (PrCommand::ReadFullStatus, PrReply::Registrants(all)) => self.take_ports(op, &all, context, step.now_ms),
            (PrCommand::ReadReservation, PrReply::Reservation { generation, held }) => {
                (self.generation, self.reservation, self.reservation_op) = (generation, held, op);
                return self.judge_reservation(context, step);
            }
            (PrCommand::ReportCapabilities, PrReply::Capabilities(capabilities)) => {
                self.probe.persist = Some(capabilities.ptpl_capable);
                self.probe.slow_abort = capabilities.slow_abort;
                self.question_answered(TargetRefusal::NoPersistence);
                self.judge_persistence(context, step);
            }
            (PrCommand::Register { .. }, _) => {
                if let Some(slow) = self.probe.slow_abort.filter(|_| self.own.was_registered || self.lost_state) {
                    self.quiesce.keyless_writes_until_ms = step.now_ms + u64::from(slow.within_ms);
                }
                self.own.registration = Registration::Unverified(op);
                (self.own.was_registered, self.own.refused_once) = (true, false);
                // Counted now, because an earlier key may be removed before the keys are read again.
                self.own.earlier_keys = self.count_earlier_keys(context.own);
                (self.lost_state, self.own.lost_since_ms) = (false, None);
                self.own.confirm_ms = step.now_ms + context.interval_ms * CONFIRM_INTERVALS;
                return Consequence::MayWrite;
            }
            (PrCommand::Confirm { .. }, _) => {
                (self.own.confirm_ms, self.own.refused_once) =
                    (step.now_ms + context.interval_ms * CONFIRM_INTERVALS, false);
            }
            (PrCommand::Unregister { .. }, _) => {
                (self.own.registration, self.own.was_registered) = (Registration::Absent, false);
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
                if let Some((node, incarnation)) = victim.owner(context.own.cluster) {
                    self.quiesce.removed.raise(node, incarnation);
                }
                return Consequence::Preempted { victim, good: true };
            }
            (
                PrCommand::Identify
                | PrCommand::ReadKeys
                | PrCommand::ReadReservation
                | PrCommand::ReportCapabilities
                | PrCommand::ReadFullStatus,
                _,
            ) => return self.failed(op, command, PrError::Malformed, context, step),
        }
        Consequence::Nothing
    }

    /// Handles the answer to READ KEYS.
    fn take_keys(
        &mut self,
        op: Op,
        keys: Vec<PrKey, KEYS_MAX>,
        context: &DiskContext,
        step: &mut Step<'_>,
    ) -> Consequence {
        let DiskContext { own, .. } = *context;
        let new_foreign = |key: &&PrKey| key.owner(own.cluster).is_none() && !self.keys.contains(key);
        if let Some(&key) = keys.iter().find(new_foreign) {
            // Raise an alarm: this key may block the next fence.
            step.trace(Trace::ForeignKey { disk: self.index, key });
        }
        // A key that is listed after its abort needs another one. The pause is for targets that never remove it.
        for (node, incarnation) in keys.iter().filter_map(|key| key.owner(own.cluster)) {
            if (Incarnation(1)..=self.quiesce.aborted.of(node)).contains(&incarnation) {
                self.quiesce.aborted.0[node.index()] = Incarnation::NONE;
                self.path.not_before_ms = step.now_ms + context.pause_ms;
            }
            if self.quiesce.removed.of(node) == incarnation {
                self.quiesce.removed.0[node.index()] = Incarnation::NONE;
            }
        }
        (self.keys, self.keys_op, self.keys_ms) = (keys, op, Some(step.now_ms));
        self.audit_ms = step.now_ms + context.interval_ms;
        self.refused.take_if(|why| matches!(why, TargetRefusal::NoReservations(_)));
        self.probe.check_path = false;
        self.judge_name(op, context, step);
        if let Some(later) = self.later_incarnation(own).filter(|_| !context.starting) {
            return Consequence::SelfFence(SelfFence::Overtaken(later));
        }
        let listed = self.keys.contains(&own.key());
        if listed {
            self.own.listed_ms = Some(self.path.issued_ms);
            // A target that restarts may list no key at first, and restore them a moment later.
            (self.lost_state, self.own.lost_since_ms) = (false, None);
        }
        if matches!(self.own.registration, Registration::Ordered(after) if after < op) {
            // If the key is still there, there is no need to register again.
            self.own.registration = if listed { Registration::Unverified(op) } else { Registration::Absent };
            (self.lost_state, self.own.lost_since_ms) = (false, None);
        }
        // A restored key uses the order up. A fence takes that key for the ordered REGISTER, so none may follow it.
        if listed && context.ordered && self.own.registration == Registration::Absent {
            self.own.registration = Registration::Unverified(op);
        }
        // No key at all although members had reported theirs: the target has lost them. This must be noted before this
        // node registers, since its key would hide the loss.
        if self.keys.is_empty() && context.members_registered_op.is_some_and(|registered| registered < op) {
            self.lost_state = true;
        }
        if self.own.unconfirmed_op.is_some_and(|refused| refused < op) {
            self.own.unconfirmed_op = None;
            // The key is registered to another I_T nexus, and the target refuses the writes of this one. Or the target
            // has restarted, and restored the key between the two commands. A second refusal decides.
            let is_refused = listed && self.own.registration.exists();
            if core::mem::replace(&mut self.own.refused_once, is_refused) && is_refused {
                return Consequence::SelfFence(SelfFence::NexusLost { disk: self.index });
            }
            self.own.confirm_ms = if is_refused { step.now_ms } else { self.own.confirm_ms };
        }
        if listed {
            self.own.earlier_keys = self.own.earlier_keys.max(self.count_earlier_keys(own));
            return Consequence::Nothing;
        }
        self.judge_missing_key(op, context, step)
    }

    /// READ KEYS `op` did not list this node's key. Decides whether the node was fenced. Rule R13.
    fn judge_missing_key(&mut self, op: Op, context: &DiskContext, step: &mut Step<'_>) -> Consequence {
        let expected = match self.own.registration {
            Registration::Verified => true,
            Registration::Unverified(registered) => registered < op,
            // The key was lost before. Without an order to register again it does not come back.
            Registration::Absent => self.own.was_registered && !context.ordered,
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
        if self.own.lost_since_ms.is_none() {
            self.own.lost_since_ms = Some(step.now_ms);
            step.trace(Trace::ReservationLost { disk: self.index });
        }
        self.lost_state = true;
        Consequence::Nothing
    }

    /// Handles the answer to READ FULL STATUS: the initiator ports of all registrations. New ones are remembered only
    /// while no node has to be fenced.
    fn take_ports(&mut self, op: Op, all: &Vec<Registrant, REGISTRANTS_MAX>, context: &DiskContext, now_ms: u64) {
        let (cluster, known) = (context.own.cluster, &self.foreign.known);
        let foreign = || all.iter().filter(|registrant| registrant.key.owner(cluster).is_none());
        if context.in_active_view {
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

    fn judge_reservation(&mut self, context: &DiskContext, step: &mut Step<'_>) -> Consequence {
        // A node that will have to register again must not reserve: the reservation would go with its registration.
        let held = self.reservation.map_or(self.own.earlier_keys > 0, |held| held.kind == TYPE_WERO);
        let holder = self.reservation.map(|held| held.key);
        match self.own.registration {
            // Behind an open gate only a reboot brings the access back.
            Registration::Verified if context.is_relied_on && holder.is_some() && self.has_lost_access(context.own) => {
                return Consequence::SelfFence(SelfFence::NexusLost { disk: self.index });
            }
            Registration::Unverified(registered) if registered <= self.keys_op && held => {
                // This node has not reserved, so it can hold the reservation only in place of its earlier key.
                if self.own.earlier_keys > 0 && holder == Some(context.own.key()) {
                    (self.own.earlier_keys, self.own.keeps_its_nexus) = (0, true);
                }
                self.own.registration = Registration::Verified;
                return Consequence::Registered;
            }
            // The reservation of a removed disk goes with the key of its holder.
            Registration::Verified if self.role == DiskRole::Removed => {}
            Registration::Verified if !held && holder.is_none() && self.keys.contains(&context.own.key()) => {
                step.trace(Trace::ReservationLost { disk: self.index });
            }
            _ => {}
        }
        Consequence::Nothing
    }
}
