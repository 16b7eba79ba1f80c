//! Rule S15: an optional resource is restarted alone, and never decides whether or where its service runs.

use super::{DOUBLINGS_MAX, Duty, History, Instance, PAUSE_MS};
use crate::base::ResourceSet;
use crate::base::limits::RESOURCES_MAX;
use crate::base::service::{Failure, Fault, Operation, State};
use crate::cluster::services::context::{Context, Effects};
use crate::cluster::trace::ServiceEvent;

/// An operation on an optional resource lets the checks of the needed ones go first for this long. Slow checks may
/// never all be done.
const PATIENCE_MS: u64 = 10_000;

/// The optional resources of one service on its owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Optional {
    attempts: [Attempts; RESOURCES_MAX],
    /// Those whose last stop has failed.
    unstoppable: ResourceSet,
    /// The requirements that were checked just now (rule S10).
    pub checked: ResourceSet,
}

/// How one of them has fared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Attempts {
    /// The last failure, until the resource has run for `restart_window_ms`.
    failure: Option<Failure>,
    /// The pauses since then, up to `DOUBLINGS_MAX`.
    doublings: u8,
    /// When the resource was started. If it is not started: when its next start or stop is due.
    at_ms: u64,
}

impl Attempts {
    fn none(now_ms: u64) -> Attempts {
        Attempts { at_ms: now_ms, ..Attempts::default() }
    }

    fn pause(&mut self, now_ms: u64) {
        self.at_ms = now_ms + u64::from(PAUSE_MS << self.doublings);
        self.doublings = DOUBLINGS_MAX.min(self.doublings + 1);
    }
}

impl Instance {
    /// The failure that the owner reports. That of a resource which is down goes first.
    pub(super) fn optional_failure(&self) -> Option<Failure> {
        let failures = self.spec.optional().iter().filter_map(|index| self.optional.attempts[index].failure);
        failures.filter(|_| self.state == State::Running).min_by_key(|it| self.started.contains(it.resource.into()))
    }

    /// The operation on an optional resource that is due in a running service. `check_ms`: since when the check of a
    /// needed resource has been due, if one is.
    pub(super) fn due_optional(&self, check_ms: Option<u64>, cx: &Context<'_>) -> Option<(Operation, usize)> {
        let work = self.spec.optional().iter().filter_map(|index| {
            let at_ms = self.optional.attempts[index].at_ms;
            if self.started.contains(index) {
                return self.is_checked(index, cx).then_some((self.due_ms[index], Operation::Check, index));
            }
            if self.held.contains(index) {
                return Some((at_ms, Operation::Stop, index));
            }
            self.may_start_optional(index, cx).then_some((at_ms, Operation::Start, index))
        });
        let (due_ms, operation, index) = work.min_by_key(|(due_ms, ..)| *due_ms)?;
        let has_waited = |check_ms| due_ms.max(self.since_ms) + PATIENCE_MS < check_ms;
        if cx.now_ms < due_ms || !check_ms.is_none_or(has_waited) {
            return None;
        }
        match self.spec.requirements().without(self.optional.checked).first() {
            Some(requirement) if operation == Operation::Start => Some((Operation::Check, requirement)),
            _ => Some((operation, index)),
        }
    }

    /// A start may take long, and nothing is checked meanwhile. So it waits until the needed resources are well.
    fn may_start_optional(&self, index: usize, cx: &Context<'_>) -> bool {
        let is_in_doubt = |needed: usize| self.unverified.contains(needed) || self.warnings.is_repeated(needed);
        let is_well = self.unfit.is_none() && !self.spec.needed().iter().any(is_in_doubt);
        is_well && self.may_start(cx) && !self.awaits_admission(index)
    }

    /// Takes the success of a start or a stop of an optional resource.
    pub(super) fn optional_done(&mut self, operation: Operation, index: usize, cx: &Context<'_>) {
        self.optional.unstoppable.set(index, false);
        let attempts = &mut self.optional.attempts[index];
        attempts.at_ms = cx.now_ms;
        if operation == Operation::Stop && self.state == State::Running && attempts.failure.is_some() {
            attempts.pause(cx.now_ms);
        }
    }

    /// Takes a failed start, check or stop of an optional resource, other than a stop that has to be proven.
    pub(super) fn optional_failed(
        &mut self,
        failure: Failure,
        excused: bool,
        cx: &Context<'_>,
        effects: &mut dyn Effects,
    ) {
        let index = usize::from(failure.resource);
        // A start now would run the old program, and without an order nothing could start the new one.
        if failure.fault == Fault::Upgrading || (failure.fault == Fault::Upgraded && self.duty != Duty::Run) {
            return;
        }
        self.started.set(index, false);
        self.warnings.answered(index, None);
        let attempts = &mut self.optional.attempts[index];
        attempts.at_ms = cx.now_ms;
        let is_to_blame = !excused && failure.fault != Fault::Upgraded;
        if is_to_blame && attempts.failure.replace(failure) != Some(failure) {
            effects.log(ServiceEvent::Warned(self.spec.id, cx.me, failure));
        }
        if failure.operation == Operation::Stop {
            attempts.pause(cx.now_ms);
            self.optional.unstoppable.set(index, true);
            if self.state == State::Stuck {
                self.enter(State::Stopping, cx, effects);
            }
        }
    }

    /// Does the stop under way hand resources over, to another node or to another definition?
    pub(super) fn needs_proof_of_stop(&self) -> bool {
        let is_stopping = matches!(self.state, State::Stopping | State::Stuck);
        is_stopping && (self.stopping.restart_from.is_none() || matches!(self.duty, Duty::Shed(_)))
    }

    /// The resources that the stop under way waits for. A restart in place leaves an optional one that does not stop.
    pub(super) fn left_to_stop(&self) -> ResourceSet {
        if self.needs_proof_of_stop() { self.held } else { self.held.without(self.optional.unstoppable) }
    }

    /// Ends the failures of the optional resources that have run for `restart_window_ms` since.
    pub(super) fn let_optional_failures_age(&mut self, cx: &Context<'_>) {
        for index in self.started.intersection(self.spec.optional()).iter() {
            let attempts = &mut self.optional.attempts[index];
            if cx.now_ms >= attempts.at_ms + u64::from(self.spec.restart_window_ms) {
                *attempts = Attempts::none(attempts.at_ms);
            }
        }
    }

    /// Forgets how the optional resources have fared, except for these. Their pauses end.
    pub(super) fn forget_optional_failures(&mut self, except: ResourceSet, now_ms: u64) {
        self.optional.unstoppable = self.optional.unstoppable.intersection(except);
        for index in ResourceSet::ALL.without(except).iter() {
            self.optional.attempts[index] = Attempts::none(now_ms);
        }
    }

    /// Follows a new definition, which has the `kept` resources of the old one. An operator makes a resource optional
    /// because it fails, so its failures no longer count against the service.
    pub(super) fn follow_optional(&mut self, kept: ResourceSet, now_ms: u64) {
        let optional = self.spec.optional();
        self.forget_optional_failures(optional.intersection(kept), now_ms);
        let is_optional = |failure: Failure| optional.contains(failure.resource.into());
        self.untried = self.untried.without(optional);
        self.unfit.take_if(|unfit| is_optional(*unfit));
        if self.history.last.or(self.history.failed_start).is_some_and(is_optional) && self.state != State::Stuck {
            self.history = History::default();
        }
    }
}
