//! One service on this node: starts its resources in order, checks them, and stops them in reverse order.
//!
//! ```text
//! Stopped -> Starting -> Running -> Stopping -> Stopped
//!    |        ^    ^                 |   |
//!    v        |    +---- restart ----+   v
//!  Found -----+                        Stuck (until the resource stops after all)
//! ```

use super::context::{Context, Effects};
use super::spec::ServiceSpec;
use crate::base::directives::{ServiceRequest, Verb};
use crate::base::limits::RESOURCES_MAX;
use crate::base::service::{Failure, Fault, Obstacle, OnStuck, Operation, Outcome, ServiceReport, State};
use crate::cluster::event::Op;
use crate::cluster::trace::ServiceEvent;

/// Time between two probes of a service that this node does not own.
const PROBE_MS: u64 = 30_000;
/// Interval between probes while a placement may depend on the result.
const URGENT_PROBE_MS: u64 = 2_000;
/// Pause before a failed stop is repeated.
const STOP_RETRY_MS: u64 = 1_000;
/// Pause after this node has given a service up. It doubles each time, up to 320 s.
const PAUSE_MS: u32 = 5_000;
const DOUBLINGS_MAX: u8 = 6;

/// This node's goal for a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Duty {
    /// Start it, and restart it when it fails.
    Run,
    /// Start nothing. Checks continue, and so does a stop that has begun.
    Keep,
    /// Stop it.
    Stop,
    /// Begin no operation at all.
    Freeze,
}

/// An operation whose result has not been evaluated yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct InFlight {
    op: Op,
    resource: u8,
    operation: Operation,
    /// A failure would be due to an outage that the service cannot be blamed for.
    excused: bool,
    outcome: Option<Outcome>,
}

/// The probes of a service. One round tries all resources in turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Probes {
    /// End of the last round. `None` if the state is unknown until the next one has ended.
    ended_ms: Option<u64>,
    /// The next resource of this round.
    next: u8,
    /// The first failure of this round.
    failure: Option<Failure>,
}

/// The failures of a service on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct History {
    last: Option<Failure>,
    /// Restarts in the window that ends at `window_end_ms`.
    restarts: u16,
    window_end_ms: u64,
    give_ups: u8,
    /// Why the service was given up, and when the pause ends.
    pause: Option<(Failure, u64)>,
}

impl History {
    fn pause_ms(&self) -> u32 {
        PAUSE_MS << self.give_ups.saturating_sub(1).min(DOUBLINGS_MAX)
    }
}

/// One service on this node.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Instance {
    /// The definition by which it was started.
    pub spec: ServiceSpec,
    /// See `Obstacle::StoppedHere`.
    pub stopped_here: bool,
    /// See `ServiceReport::was_here`.
    pub was_here: bool,
    /// The last sign of a disk fault under this service, for as long as it taints this node (rule V7).
    pub fault_ms: Option<u64>,
    /// When the last stop of a resource has succeeded.
    stopped_ms: u64,
    duty: Duty,
    /// Never `Unknown`.
    state: State,
    since_ms: u64,
    /// The resources below this index may be active.
    held: u8,
    /// The resources below this index are started.
    started: u8,
    /// The stop is part of a restart, and ends with this resource.
    restart_from: Option<u8>,
    in_flight: Option<InFlight>,
    /// When each resource is due for its next check, or for another attempt to stop it.
    due_ms: [u64; RESOURCES_MAX],
    probes: Probes,
    /// The failure of the last round of probes, or of a check that found the link down.
    unfit: Option<Failure>,
    history: History,
    on_stuck: OnStuck,
}

impl Instance {
    /// `fault_ms`: the taint that it inherits.
    pub fn new(spec: &ServiceSpec, fault_ms: Option<u64>) -> Instance {
        Instance {
            spec: spec.clone(),
            stopped_here: false,
            was_here: false,
            fault_ms: fault_ms.filter(|_| spec.may_write()),
            stopped_ms: 0,
            duty: Duty::Keep,
            state: State::Stopped,
            since_ms: 0,
            held: 0,
            started: 0,
            restart_from: None,
            in_flight: None,
            due_ms: [0; RESOURCES_MAX],
            probes: Probes::default(),
            unfit: None,
            history: History::default(),
            on_stuck: OnStuck::ResetOnce,
        }
    }

    pub fn state(&self) -> State {
        self.state
    }

    /// The report on this service. `node_obstacle`: why this node can run no service at all. It does not probe then.
    pub fn report(&self, node_obstacle: Option<Obstacle>) -> ServiceReport {
        let failed = self.history.pause.map(|(failure, _)| failure).or(self.unfit).map(Obstacle::Failed);
        let probing = self.state == State::Stopped && self.probes.ended_ms.is_none() && node_obstacle.is_none();
        ServiceReport {
            state: if probing { State::Unknown } else { self.state },
            busy: self.is_busy(),
            obstacle: node_obstacle.or(self.stopped_here.then_some(Obstacle::StoppedHere)).or(failed),
            failure: self.history.last,
            give_ups: self.history.give_ups,
            on_stuck: self.on_stuck,
            tainted: self.is_tainted(),
            was_here: self.was_here,
        }
    }

    /// The resource that is being started or stopped.
    pub fn busy_resource(&self) -> Option<u8> {
        self.in_flight.filter(|_| self.is_busy()).map(|in_flight| in_flight.resource)
    }

    fn is_busy(&self) -> bool {
        self.in_flight.is_some_and(|in_flight| !in_flight.operation.only_reads())
    }

    fn count(&self) -> u8 {
        self.spec.resources.len() as u8
    }

    fn enter(&mut self, state: State, cx: &Context<'_>, effects: &mut dyn Effects) {
        if self.state != state {
            (self.state, self.since_ms) = (state, cx.now_ms);
            // A probe or a check would describe the state before.
            self.in_flight.take_if(|in_flight| in_flight.operation.only_reads());
            effects.log(ServiceEvent::State(self.spec.id, cx.me, state));
        }
    }

    /// Begins to stop the resources: all of them, or for a restart those from `restart_from` on.
    fn stop(&mut self, restart_from: Option<u8>, cx: &Context<'_>, effects: &mut dyn Effects) {
        self.restart_from = restart_from;
        if matches!(self.state, State::Found | State::Starting | State::Running) {
            self.due_ms = [0; RESOURCES_MAX];
            self.enter(State::Stopping, cx, effects);
        }
    }

    // ---- disk faults ------------------------------------------------------------------------------------------------

    pub fn is_tainted(&self) -> bool {
        self.fault_ms.is_some()
    }

    fn taint(&mut self, cx: &Context<'_>, effects: &mut dyn Effects) {
        if self.spec.may_write() && self.fault_ms.replace(cx.now_ms).is_none() {
            effects.log(ServiceEvent::Tainted(self.spec.id, cx.me));
        }
    }

    /// The end of a stop that is not reported yet. An unmount also succeeds if its writes have failed, and the path
    /// may have gone only a moment ago. So the disks have to answer first, or to fail.
    pub fn unconfirmed_stop_ms(&self) -> Option<u64> {
        let has_stopped = self.state == State::Stopping && self.held == 0 && self.restart_from.is_none();
        (has_stopped && self.spec.may_write() && !self.is_tainted()).then_some(self.stopped_ms)
    }

    // ---- requests and duties ----------------------------------------------------------------------------------------

    /// Handles an operator's request about this service, which a view has carried out.
    pub fn requested(&mut self, request: ServiceRequest, cx: &Context<'_>, effects: &mut dyn Effects) {
        // Any other request was made before the local stop was known.
        self.stopped_here &= request.verb != Verb::Stop;
        if matches!(request.verb, Verb::Start | Verb::Move | Verb::Restart | Verb::Thaw) {
            // The operator may have repaired something, or started it by hand: forget the failures, and probe again.
            (self.history, self.probes) = Default::default();
            self.in_flight.take_if(|in_flight| in_flight.operation.only_reads());
        }
        self.leave_to_operator(request.force);
        match request.verb {
            Verb::Stop => self.stop(None, cx, effects),
            Verb::Restart if self.state.holds() => self.stop(Some(0), cx, effects),
            // The operator calls off a stop that does not end.
            Verb::Start if self.state == State::Stuck => {
                self.started = 0;
                self.enter(State::Starting, cx, effects);
            }
            _ => {}
        }
    }

    /// Rule V3: an operator has caused the next stop, and decides whether it may reset the node.
    pub fn leave_to_operator(&mut self, force: bool) {
        if self.state.holds() {
            self.on_stuck = if force { OnStuck::Reset } else { OnStuck::Ask };
        }
    }

    /// Advances the state by the result of the last operation, and by the duty.
    pub fn poll(&mut self, duty: Duty, node_obstacle: Option<Obstacle>, cx: &Context<'_>, effects: &mut dyn Effects) {
        self.duty = duty;
        if !cx.disks_ok && (self.state.holds() || self.is_tainted()) {
            self.taint(cx, effects);
        }
        self.fault_ms.take_if(|fault_ms| cx.now_ms >= *fault_ms + self.spec.taint_ms(&cx.timing));
        self.take_outcome(cx, effects);
        self.complete(cx, effects);
        if matches!(self.state, State::Stopped | State::Found) {
            self.history.pause.take_if(|(_, end_ms)| cx.now_ms >= *end_ms);
        }
        match (duty, self.state) {
            (Duty::Stop, _) => self.stop(None, cx, effects),
            (Duty::Run, State::Stopped | State::Found) if self.report(node_obstacle).obstacle.is_none() => {
                (self.started, self.was_here) = (0, false);
                self.enter(State::Starting, cx, effects);
            }
            (Duty::Run, State::Running) => {
                // During a move the owner keeps this duty until the target has probed the service.
                if cx.view.directives.of(self.spec.id).moved_to.is_none_or(|node| node == cx.me) {
                    self.on_stuck = OnStuck::ResetOnce;
                }
                if cx.now_ms - self.since_ms >= self.spec.restart_window_ms.into() {
                    self.history = History::default();
                }
            }
            _ => {}
        }
        self.complete(cx, effects);
    }

    /// Ends a start or a stop that has no resource left.
    fn complete(&mut self, cx: &Context<'_>, effects: &mut dyn Effects) {
        match self.state {
            _ if self.is_busy() => {}
            State::Starting if self.started == self.count() => self.enter(State::Running, cx, effects),
            State::Stopping if self.restart_from == Some(self.held) => self.enter(State::Starting, cx, effects),
            State::Stopping if self.held == 0 && self.unconfirmed_stop_ms().is_none_or(|ms| ms <= cx.disks_read_ms) => {
                // The pause begins only now. Otherwise a slow stop would use it up, and the service would never move.
                let end_ms = cx.now_ms + u64::from(self.history.pause_ms());
                self.history.pause = self.history.pause.map(|(failure, _)| (failure, end_ms));
                self.probes = Probes { ended_ms: Some(cx.now_ms), ..Probes::default() };
                self.on_stuck = OnStuck::ResetOnce;
                self.enter(State::Stopped, cx, effects);
            }
            _ => {}
        }
    }

    // ---- operations -------------------------------------------------------------------------------------------------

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
        let is_due = |resource: &u8| cx.now_ms >= self.due_ms[usize::from(*resource)];
        let (operation, resource) = match self.state {
            State::Unknown | State::Stopped | State::Found => {
                let every_ms = if urgent { URGENT_PROBE_MS } else { PROBE_MS };
                let due = self.probes.ended_ms.is_none_or(|ended_ms| cx.now_ms - ended_ms >= every_ms);
                (Operation::Probe, (due && node_obstacle.is_none()).then_some(self.probes.next))
            }
            State::Starting => {
                let waits = self.spec.resources[usize::from(self.started)].endpoint && !cx.endpoints_free;
                (Operation::Start, (self.duty == Duty::Run && cx.disks_ok && !waits).then_some(self.started))
            }
            State::Running => {
                let first = (0..self.count()).min_by_key(|resource| self.due_ms[usize::from(*resource)]);
                (Operation::Check, first.filter(is_due).filter(|_| !is_excused(Operation::Check, cx)))
            }
            State::Stopping | State::Stuck => (Operation::Stop, self.held.checked_sub(1).filter(is_due)),
        };
        let Some(resource) = resource else { return };
        let spec = self.spec.resources[usize::from(resource)];
        let timeout_ms = match operation {
            Operation::Probe | Operation::Check => spec.check_timeout_ms,
            Operation::Start => spec.start_ms,
            Operation::Stop => spec.stop_ms,
        };
        if operation == Operation::Start {
            // Even a start that fails may leave the resource active.
            self.held = self.held.max(resource + 1);
        }
        let op = effects.begin(self.spec.id, resource, operation, timeout_ms);
        self.in_flight = Some(InFlight { op, resource, operation, excused: false, outcome: None });
    }

    /// Records the result of an operation, if it is this service's.
    pub fn done(&mut self, op: Op, outcome: Outcome) {
        if let Some(in_flight) = self.in_flight.as_mut().filter(|in_flight| in_flight.op == op) {
            in_flight.outcome = Some(outcome);
        }
    }

    fn take_outcome(&mut self, cx: &Context<'_>, effects: &mut dyn Effects) {
        let Some(in_flight) = &mut self.in_flight else { return };
        in_flight.excused |= is_excused(in_flight.operation, cx);
        let InFlight { resource, operation, excused, outcome: Some(outcome), .. } = *in_flight else { return };
        self.in_flight = None;
        let failure = match outcome {
            Outcome::Done | Outcome::DoneAfterIoError | Outcome::Found => None,
            Outcome::Failed(fault) => Some(Failure { resource, operation, fault }),
        };
        if operation != Operation::Probe && outcome.is_io_error() {
            self.taint(cx, effects);
        }
        let index = usize::from(resource);
        self.due_ms[index] = match self.state {
            State::Starting | State::Running => cx.now_ms + u64::from(self.spec.resources[index].check_ms),
            _ if operation == Operation::Stop && failure.is_some() => cx.now_ms + STOP_RETRY_MS,
            _ => 0,
        };
        match (operation, failure) {
            (Operation::Probe, _) => self.probed(outcome == Outcome::Found, failure, cx, effects),
            (Operation::Start, None) => self.started = resource + 1,
            (Operation::Check, None) => _ = self.unfit.take_if(|unfit| unfit.resource == resource),
            (Operation::Stop, None) => {
                (self.held, self.started, self.stopped_ms) = (resource, self.started.min(resource), cx.now_ms);
                if self.state == State::Stuck {
                    self.enter(State::Stopping, cx, effects);
                }
            }
            (Operation::Check, Some(_)) if excused || self.duty == Duty::Freeze => {}
            // With several addresses, the first one without a link stands for all.
            (Operation::Check, Some(Failure { fault: Fault::NoLink, .. })) if self.unfit.is_some() => {}
            (_, Some(failure)) => self.failed(failure, excused, cx, effects),
        }
    }

    fn probed(&mut self, found: bool, failure: Option<Failure>, cx: &Context<'_>, effects: &mut dyn Effects) {
        self.probes.failure = self.probes.failure.or(failure);
        self.probes.next += 1;
        // A start elsewhere may be waiting for this round, so it ends with its first timeout.
        let hangs = failure.is_some_and(|failure| failure.fault == Fault::TimedOut);
        if !found && !hangs && self.probes.next < self.count() {
            return;
        }
        if let Some(failure) = self.probes.failure.filter(|failure| self.unfit != Some(*failure)) {
            effects.log(ServiceEvent::Failed(self.spec.id, cx.me, failure));
        }
        self.unfit = self.probes.failure;
        self.probes = Probes { ended_ms: Some(cx.now_ms), ..Probes::default() };
        if found {
            self.held = self.count();
            self.enter(State::Found, cx, effects);
        } else if self.unfit.is_none() {
            // A probe that has failed does not show that a resource which was found is gone.
            self.held = 0;
            self.enter(State::Stopped, cx, effects);
        }
    }

    /// Handles a failed start, check or stop.
    fn failed(&mut self, failure: Failure, excused: bool, cx: &Context<'_>, effects: &mut dyn Effects) {
        let repeated = self.state == State::Stuck && self.history.last == Some(failure);
        if !repeated {
            effects.log(ServiceEvent::Failed(self.spec.id, cx.me, failure));
        }
        let history = &mut self.history;
        history.last = Some(failure);
        if cx.now_ms >= history.window_end_ms {
            (history.restarts, history.window_end_ms) = (0, cx.now_ms + u64::from(self.spec.restart_window_ms));
        }
        match failure.operation {
            Operation::Stop if excused || self.state != State::Stopping => {}
            Operation::Stop => self.enter(State::Stuck, cx, effects),
            Operation::Start if excused && self.state == State::Starting => {
                self.stop(Some(failure.resource), cx, effects)
            }
            // The service keeps running until another node has a link.
            Operation::Check if failure.fault == Fault::NoLink => self.unfit = Some(failure),
            Operation::Check if history.restarts < self.spec.restarts => {
                history.restarts += 1;
                self.stop(Some(failure.resource), cx, effects);
            }
            _ => {
                history.give_ups = history.give_ups.saturating_add(1);
                history.pause = Some((failure, u64::MAX));
                effects.log(ServiceEvent::GaveUp(self.spec.id, history.pause_ms()));
                self.stop(None, cx, effects);
            }
        }
    }
}

/// Is there an outage that makes this operation fail, and that may have hit all nodes alike?
fn is_excused(operation: Operation, cx: &Context<'_>) -> bool {
    match operation {
        Operation::Check => !cx.disks_ok || !cx.leased,
        Operation::Stop => !cx.quorate,
        Operation::Start => !cx.disks_ok,
        Operation::Probe => false,
    }
}
