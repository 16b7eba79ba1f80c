//! The operations on the resources of one service: which one is due, and what follows from its result.

use super::{Duty, HasSuccessor, InFlight, Instance};
use crate::base::ResourceSet;
use crate::base::guards::Guarding;
use crate::base::service::{Failure, Fault, Obstacle, OnStuck, Operation, Outcome, State};
use crate::cluster::event::Op;
use crate::cluster::services::context::{Context, Effects};
use crate::cluster::services::spec::{Role, ServiceSpec};
use crate::cluster::trace::ServiceEvent;

/// Pause before a failed stop is repeated.
const STOP_RETRY_MS: u64 = 1_000;
/// That pause while a view may call the stop off. The second attempt begins with SIGKILL.
const PIN_WAIT_MS: u64 = 5_000;
/// The first check follows a start after this time at the latest. A daemon that rejects its files has ended by then.
const FIRST_CHECK_MS: u64 = 2_000;
/// The agent has ended an operation this long after its time limit, unless it makes progress.
const OVERDUE_MS: u64 = 2_000;

impl Instance {
    /// Begins the next operation if one is due. `urgent`: a placement may depend on this node's probes.
    pub fn drive(
        &mut self,
        node_obstacle: Option<Obstacle>,
        urgent: bool,
        cx: &Context<'_>,
        effects: &mut dyn Effects,
    ) {
        if self.in_flight.is_some() || self.duty == Duty::Freeze {
            return;
        }
        let is_due = |index: &usize| cx.now_ms >= self.due_ms[*index];
        let next = self.spec.needed().without(self.started).first();
        let (operation, index) = match self.state {
            State::Found if self.repair.is_some() => {
                let may_release = cx.may_start() && node_obstacle.is_none();
                (Operation::Start, if may_release { self.due_for_repair() } else { None })
            }
            State::Unknown | State::Stopped | State::Found if node_obstacle.is_some() => return,
            State::Unknown | State::Stopped | State::Found => {
                (Operation::Probe, self.probes.due(urgent || self.awaited_answer().is_some(), cx.now_ms))
            }
            // During a pause or a wait for other members, the earlier resources are looked after as if the service ran.
            State::Starting if !self.is_paused_at(next) && !next.is_some_and(|it| self.awaits_admission(it)) => {
                let waits = |index: &usize| self.spec.resources[*index].role == Role::Endpoint && !cx.endpoints_free;
                (Operation::Start, next.filter(|it| self.may_start(cx) && !waits(it)))
            }
            State::Starting | State::Running => {
                let checked =
                    self.started.intersection(self.spec.needed()).iter().filter(|it| self.is_checked(*it, cx));
                let check = checked.min_by_key(|index| self.due_ms[*index]).filter(is_due);
                match self.due_optional(check.map(|index| self.due_ms[index]), cx) {
                    Some((operation, index)) if self.state == State::Running => (operation, Some(index)),
                    _ => (Operation::Check, check),
                }
            }
            State::Stopping | State::Stuck => (Operation::Stop, self.left_to_stop().last().filter(is_due)),
        };
        if operation != Operation::Check || index.is_none() {
            self.optional.checked = ResourceSet::EMPTY;
        }
        if let Some(index) = index {
            self.begin(operation, index, cx, effects);
        }
    }

    pub(super) fn may_start(&self, cx: &Context<'_>) -> bool {
        self.duty == Duty::Run && cx.lost_disk(&self.spec).is_none()
    }

    /// False while an outage would make the check of this resource fail.
    pub(super) fn is_checked(&self, index: usize, cx: &Context<'_>) -> bool {
        !is_excused(Operation::Check, index, &self.spec, cx)
    }

    /// Rules S10 and S11: until a required mount or a late probe has had its time, the node has not failed. It is not
    /// chosen for the service meanwhile.
    pub(super) fn awaited_answer(&self) -> Option<Obstacle> {
        match self.unfit?.fault {
            Fault::MountUnderWay => Some(Obstacle::Booting),
            // With this obstacle, a finding would count without a second round.
            Fault::Late if self.finding().is_none() => Some(Obstacle::Probing),
            _ => None,
        }
    }

    fn is_paused_at(&self, resource: Option<usize>) -> bool {
        self.history.pause.is_some_and(|(failure, _)| resource == Some(failure.resource.into()))
    }

    fn begin(&mut self, operation: Operation, index: usize, cx: &Context<'_>, effects: &mut dyn Effects) {
        let (spec, resource) = (self.spec.resources[index], index as u8);
        let timeout_ms = match operation {
            Operation::Probe | Operation::Check => spec.check_timeout_ms,
            Operation::Start => spec.start_ms,
            Operation::Stop => spec.stop_ms,
        };
        if !operation.only_reads() && spec.role != Role::Requirement {
            // Even a start that fails may leave the resource active.
            self.held.set(index, true);
            self.started.set(index, false);
            // Rule S10: they are checked again before the next start. A daemon may have died because its mount went.
            if self.state != State::Running {
                self.started = self.started.without(self.spec.requirements());
            }
        }
        let guarding = self.begin_guarding(operation, index);
        let op = effects.begin(self.spec.id, resource, operation, guarding, timeout_ms);
        let overdue_ms = Some(cx.now_ms + u64::from(timeout_ms) + OVERDUE_MS);
        self.in_flight = Some(InFlight {
            op,
            resource,
            operation,
            guarding,
            begun_ms: cx.now_ms,
            excused: false,
            may_block: false,
            overdue_ms,
            outcome: None,
        });
    }

    /// Records the result of an operation, if it is this service's.
    pub fn done(&mut self, op: Op, outcome: Outcome) {
        if let Some(in_flight) = self.in_flight.as_mut().filter(|in_flight| in_flight.op == op) {
            in_flight.outcome = Some(outcome);
        }
    }

    pub(super) fn take_outcome(
        &mut self,
        has_successor: HasSuccessor<'_>,
        cx: &Context<'_>,
        effects: &mut dyn Effects,
    ) {
        let Some(in_flight) = &mut self.in_flight else { return };
        in_flight.excused |= is_excused(in_flight.operation, in_flight.resource.into(), &self.spec, cx);
        // A cluster file system blocks its users until the view is active.
        in_flight.may_block |= !cx.may_start() && !self.spec.requirements().is_empty();
        let is_at_work = in_flight.outcome.is_none() && !in_flight.operation.only_reads();
        if in_flight.overdue_ms.take_if(|at_ms| is_at_work && cx.now_ms >= *at_ms).is_some() {
            effects.log(ServiceEvent::Overdue(self.spec.id, in_flight.resource));
        }
        let ended = *in_flight;
        let InFlight { resource, operation, excused, may_block, outcome: Some(outcome), .. } = ended else {
            return;
        };
        let excused = excused || (may_block && outcome == Outcome::Failed(Fault::TimedOut));
        self.in_flight = None;
        let failure = match outcome {
            Outcome::Done | Outcome::DoneAfterIoError | Outcome::DoneWithErrorMark => None,
            Outcome::Found | Outcome::FoundExclusive | Outcome::Warning(_) => None,
            Outcome::Failed(fault) => Some(Failure { resource, operation, fault }),
        };
        if operation != Operation::Probe && outcome.is_io_error() {
            self.taint(cx, effects);
        }
        let index = usize::from(resource);
        if failure.is_none() {
            self.end_guarding(ended.guarding, index);
        }
        if operation == Operation::Stop {
            self.stopping.meets_writer = outcome == Outcome::Failed(Fault::Written);
        }
        if ended.guarding == Guarding::ReleaseForRepair {
            return self.released(index, failure, cx, effects);
        }
        if !matches!(outcome, Outcome::Warning(_)) {
            self.error_marks.set(index, outcome == Outcome::DoneWithErrorMark);
        }
        let check_ms = self.spec.resources[index].check_ms;
        self.due_ms[index] = match self.state {
            // A fault that is over must not look like a lasting one, which moves the service after `io_timeout_ms`.
            State::Running if failure.is_some() => cx.now_ms + u64::from(check_ms.min(cx.timing.io_timeout_ms / 4)),
            State::Starting | State::Running => cx.now_ms + u64::from(check_ms),
            _ if operation == Operation::Stop && failure.is_some() => {
                cx.now_ms
                    + if self.stopping.was_well && self.state != State::Stuck { PIN_WAIT_MS } else { STOP_RETRY_MS }
            }
            _ => 0,
        };
        let counts = operation.only_reads() && !(excused && failure.is_some());
        let is_repeated = counts && self.warn(ended, outcome, cx, effects);
        let is_optional = self.spec.resources[index].optional;
        if is_optional && !operation.only_reads() && failure.is_none() {
            self.optional_done(operation, index, cx);
        }
        self.optional.checked.set(index, operation == Operation::Check);
        match (operation, failure) {
            (Operation::Probe, Some(_)) if excused => {}
            (Operation::Probe, _) if is_repeated => self.probed(Outcome::Failed(Fault::Late), cx, effects),
            (Operation::Probe, _) => self.probed(outcome, cx, effects),
            (Operation::Start, None) => {
                self.started.set(index, true);
                self.new_checks.set(index, false);
                self.unverified.set(index, true);
                self.due_ms[index] = self.due_ms[index].min(cx.now_ms + FIRST_CHECK_MS);
            }
            (Operation::Check, None) => {
                self.unverified.set(index, false);
                self.untried.set(index, false);
                self.new_checks.set(index, false);
                self.unfit.take_if(|unfit| unfit.resource == resource);
                self.history.last.take_if(|last| last.resource == resource && last.fault.is_of_upgrade());
            }
            (Operation::Stop, None) => {
                self.held.set(index, false);
                self.stopping.ended_ms = cx.now_ms;
                if self.state == State::Stuck {
                    self.enter(State::Stopping, cx, effects);
                }
            }
            (Operation::Check, Some(_)) if excused || is_repeated || self.duty == Duty::Freeze => {}
            (_, Some(failure)) if is_optional && !(operation == Operation::Stop && self.needs_proof_of_stop()) => {
                self.optional_failed(failure, excused, cx, effects);
            }
            // With several addresses, the first one without a link stands for all.
            (Operation::Check, Some(Failure { fault: Fault::NoLink | Fault::Inactive, .. }))
                if self.unfit.is_some() => {}
            (_, Some(failure)) => self.failed(failure, excused, has_successor, cx, effects),
        }
    }

    /// Rule S11: records the trouble of a probe or a check. True if it is repeated, and has not failed yet.
    fn warn(&mut self, ended: InFlight, outcome: Outcome, cx: &Context<'_>, effects: &mut dyn Effects) -> bool {
        let InFlight { resource, operation, begun_ms, .. } = ended;
        let warning = |fault| Failure { resource, operation, fault };
        // The warnings about needed and about optional resources must not hide each other.
        let is_optional = self.spec.resources[usize::from(resource)].optional;
        let group = self.spec.those(|other| other.optional == is_optional);
        let before = self.warnings.first_of(group);
        let mut is_repeated = false;
        let is_new = operation == Operation::Check && self.new_checks.contains(resource.into());
        match outcome {
            Outcome::Failed(fault) if is_optional && operation == Operation::Probe => {
                self.warnings.answered(resource.into(), Some(warning(fault)));
            }
            // The daemon has run well without it, and no start would pass it if it has a mistake.
            Outcome::Failed(fault @ (Fault::TimedOut | Fault::CheckFailed(_))) if is_new => {
                self.warnings.answered(resource.into(), Some(warning(fault)));
                self.unverified.set(resource.into(), false);
                is_repeated = true;
            }
            Outcome::Failed(fault @ (Fault::TimedOut | Fault::CheckFailed(_))) => {
                is_repeated = self.repeat(warning(fault), begun_ms, cx);
            }
            Outcome::Warning(fault) => self.warnings.answered(resource.into(), Some(warning(fault))),
            _ => self.warnings.answered(resource.into(), None),
        }
        if let Some(first) = self.warnings.first_of(group)
            && before != Some(first)
        {
            effects.log(ServiceEvent::Warned(self.spec.id, cx.me, first));
        }
        is_repeated
    }

    /// Counts an attempt that has not passed. True if the resource has time left for another.
    fn repeat(&mut self, failure: Failure, begun_ms: u64, cx: &Context<'_>) -> bool {
        let index = usize::from(failure.resource);
        let timeout_ms = self.spec.resources[index].check_timeout_ms;
        if self.warnings.lacks_writes() {
            // A restart would not help, and its stop would end the freeze of a backup.
            return self.warnings.tolerate(failure, timeout_ms);
        }
        // An earlier mount may be the cause, and must get to say so before the time is up.
        self.bring_checks_forward(index, cx);
        self.warnings.count(index, cx.now_ms - begun_ms);
        let has_time = self.warnings.tolerate(failure, timeout_ms);
        self.warnings.count(index, self.due_ms[index].saturating_sub(cx.now_ms));
        has_time
    }

    /// Makes the checks of the first resources due. One that is repeated keeps its time, since that wait is counted.
    pub(super) fn bring_checks_forward(&mut self, count: usize, cx: &Context<'_>) {
        for (index, due_ms) in self.due_ms[..count].iter_mut().enumerate() {
            if !self.warnings.is_repeated(index) {
                *due_ms = cx.now_ms.min(*due_ms);
            }
        }
    }

    fn probed(&mut self, outcome: Outcome, cx: &Context<'_>, effects: &mut dyn Effects) {
        let was_confirmed = self.finding().is_some_and(|finding| finding.confirmed);
        if let Some(failure) = self.probes.record(outcome, &self.spec, cx.now_ms) {
            // The optional resources come last, so their failures hide no other.
            let unfit = failure.filter(|failure| !self.spec.is_optional(*failure));
            if let Some(failure) = unfit
                && self.unfit != unfit
                && !matches!(failure.fault, Fault::MountUnderWay | Fault::Late)
            {
                effects.log(ServiceEvent::Failed(self.spec.id, cx.me, failure));
            }
            self.unfit = unfit;
        }
        self.held = self.probes.found();
        self.enter(if self.held.is_empty() { State::Stopped } else { State::Found }, cx, effects);
        if let Some(finding) = self.finding().filter(|finding| finding.confirmed && !was_confirmed) {
            effects.log(ServiceEvent::Found(self.spec.id, cx.me, finding.resource));
        }
    }

    /// Handles a failed start, check or stop.
    fn failed(
        &mut self,
        failure: Failure,
        excused: bool,
        has_successor: HasSuccessor<'_>,
        cx: &Context<'_>,
        effects: &mut dyn Effects,
    ) {
        let lasts = self.state == State::Stuck || failure.fault == Fault::Upgrading;
        if !(lasts && self.history.last == Some(failure)) {
            effects.log(ServiceEvent::Failed(self.spec.id, cx.me, failure));
        }
        let is_required = self.spec.requirements().contains(failure.resource.into());
        let has_worked = !self.unverified.contains(failure.resource.into());
        // A service may do without a unit that it requires, so that is no reason to call it down.
        if !is_required {
            self.unverified.set(failure.resource.into(), true);
        }
        let history = &mut self.history;
        history.last = Some(failure);
        // Otherwise a daemon that starts slowly and never works would be restarted here for ever.
        let may_count_anew = has_worked || history.restarts == 0;
        if cx.now_ms >= history.window_end_ms && may_count_anew {
            (history.restarts, history.window_end_ms) = (0, cx.now_ms + u64::from(self.spec.restart_window_ms));
        }
        match failure.operation {
            Operation::Stop if excused || self.state != State::Stopping => {}
            Operation::Stop => self.enter(State::Stuck, cx, effects),
            Operation::Start if excused && self.state == State::Starting => {
                self.stop(Some(failure.resource), cx, effects)
            }
            // The service keeps running until another node has what this one lacks.
            Operation::Check
                if failure.fault == Fault::NoLink || (is_required && failure.fault != Fault::NotMounted) =>
            {
                self.unfit = Some(failure);
            }
            // Rule S10: it would write to the root file system. That is no failure of the service.
            _ if is_required => {
                self.unfit = Some(failure);
                self.stop(None, cx, effects);
            }
            // A start now would run the old program.
            Operation::Check if failure.fault == Fault::Upgrading => {}
            // Nothing could start the new one.
            Operation::Check if failure.fault == Fault::Upgraded && self.duty != Duty::Run => {}
            Operation::Check if failure.fault == Fault::Upgraded => {
                (self.stopping.was_well, self.stopping.on_stuck) = (true, OnStuck::Ask);
                self.stop(Some(failure.resource), cx, effects);
            }
            Operation::Check if history.restarts < self.spec.restarts => {
                history.restarts += 1;
                self.stop(Some(failure.resource), cx, effects);
            }
            _ => {
                // Rule S12: a daemon that ends right after its start has not started.
                if (failure.operation == Operation::Start || !has_worked) && failure.is_fault() {
                    history.failed_start = Some(Failure { operation: Operation::Start, ..failure });
                }
                self.give_up(failure, has_successor, cx, effects);
            }
        }
    }

    /// Leaves the service to a node that may do better. Without one, this node does what a single machine would: it
    /// keeps what works, restarts what has crashed, and pauses only before it repeats a start that has failed.
    fn give_up(
        &mut self,
        failure: Failure,
        has_successor: HasSuccessor<'_>,
        cx: &Context<'_>,
        effects: &mut dyn Effects,
    ) {
        self.history.give_ups = self.history.give_ups.saturating_add(1);
        let is_leaving = self.state == State::Stopping && self.stopping.restart_from.is_none();
        let stays = !is_leaving && !has_successor(self.history.give_ups);
        if stays && failure.operation == Operation::Check {
            return self.stop(Some(failure.resource), cx, effects);
        }
        self.history.pause = Some((failure, u64::MAX));
        if failure.is_fault() {
            effects.log(ServiceEvent::GaveUp(self.spec.id, self.history.pause_ms()));
        }
        let keeps_some = stays && self.held.first() < Some(failure.resource.into());
        self.stop(keeps_some.then_some(failure.resource), cx, effects);
    }
}

/// Is there an outage that makes this operation fail, and that may have hit all nodes alike?
fn is_excused(operation: Operation, resource: usize, spec: &ServiceSpec, cx: &Context<'_>) -> bool {
    match operation {
        // Rule S10: this check needs no disk, and a lost disk is a likely reason to unmount its file system.
        Operation::Check if spec.requirements().contains(resource) => false,
        Operation::Check => cx.lost_disk(spec).is_some() || !cx.leased,
        Operation::Stop => !cx.quorate,
        Operation::Start => cx.lost_disk(spec).is_some(),
        Operation::Probe => false,
    }
}
