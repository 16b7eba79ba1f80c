//! Connects the planner with the supervisors: the exchange of reports, plans and requests under the current view.

use super::context::{Context, Effects};
use super::displaced::Displaced;
use super::instance::{Instance, Supervised};
use super::overview::{DepartedFailures, Overview, Reports};
use super::planner::Planner;
use super::spec::ServiceSpec;
use super::supervisor::{self, Supervisor};
use crate::base::directives::{Amendment, ServiceRequest, Verb};
use crate::base::limits::NODES_MAX;
use crate::base::service::{Failure, Operation, Outcome, Plan, ServiceReport, State};
use crate::base::{Directives, NodeId, NodeSet, ServiceId, View, ViewId};
use crate::cluster::event::{FailedStart, Op, SelfFence, System};
use crate::cluster::leaving::Handover;
use crate::cluster::trace::ServiceEvent;
use crate::wire::ServicesReport;

/// Timeout of an operator's request.
const REQUEST_MS: u64 = 30_000;
/// A changed report is sent with each of five heartbeats, and then with every fifth.
const REPEATS: u8 = 5;
/// Further plans wait for the next poll, so that a planner that contradicts itself ends in the alarm for an unfinished
/// step.
const PLANS_MAX: u8 = 8;

/// Everything that one node knows and decides about services.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Services {
    /// Whether the operating system can run services.
    pub system: System,
    /// The view to which `plan` and `planner` belong.
    view: Option<View>,
    plan: Plan,
    planner: Planner,
    supervisor: Supervisor,
    reports: Reports,
    departed_failures: DepartedFailures,
    /// That of the last `Context`.
    without_clients: NodeSet,
    /// No report has shown a service as held yet.
    first_start: bool,
    /// The request of this node's operator, and when it expires.
    request: Option<(ServiceRequest, u64)>,
    /// When this node's report is sent next, and how often it has been since it changed.
    send_ms: u64,
    sent: u8,
}

impl Default for Services {
    fn default() -> Services {
        Services::new()
    }
}

impl Services {
    /// The state of a node that has just started.
    pub fn new() -> Services {
        Services {
            system: System::Booting,
            view: None,
            plan: Plan::default(),
            planner: Planner::default(),
            supervisor: Supervisor::default(),
            reports: [None; NODES_MAX],
            departed_failures: [None; _],
            without_clients: NodeSet::EMPTY,
            first_start: true,
            request: None,
            send_ms: 0,
            sent: 0,
        }
    }

    /// The services of the cluster; `None` before this node is a member. `specs`: those of the view's configuration.
    pub fn overview<'a>(&'a self, specs: &'a [ServiceSpec]) -> Option<Overview<'a>> {
        let Services { view, reports, plan, departed_failures, without_clients, .. } = self;
        Some(Overview {
            view: view.as_ref()?,
            specs,
            reports,
            plan: *plan,
            departed_failures,
            without_clients: *without_clients,
        })
    }

    /// The resource of a service that this node is starting or stopping.
    pub fn busy_resource(&self, service: ServiceId) -> Option<u8> {
        self.supervisor.instances.iter().find(|instance| instance.spec.id == service)?.busy_resource()
    }

    /// The directives for the successor of this view, if the planner needs them changed.
    pub fn amended(&self, view: ViewId) -> Option<Directives> {
        self.planner.amended.filter(|_| self.view.as_ref().is_some_and(|followed| followed.id == view))
    }

    /// The services that this node supervises.
    pub fn supervised(&self) -> impl Iterator<Item = Supervised<'_>> + Clone {
        self.supervisor.instances.iter().map(Instance::supervised)
    }

    /// The services whose last start on this node has failed.
    pub fn failed_starts(&self) -> impl Iterator<Item = FailedStart> {
        self.supervisor.instances.iter().filter_map(Instance::failed_start)
    }

    /// Takes over a failed start from an earlier agent on this machine.
    pub fn recall_failed_start(&mut self, start: FailedStart) {
        if let Some(instance) = self.supervisor.instance(start.service) {
            instance.recall_failed_start(start);
        }
    }

    /// True if this node is the owner of any service.
    pub fn owns_any(&self) -> bool {
        self.supervisor.instances.iter().any(Instance::is_owned)
    }

    /// True if this node has ever followed a view with services.
    pub fn is_in_use(&self) -> bool {
        self.view.is_some()
    }

    /// True if this node holds resources of any service.
    pub fn holds_any(&self) -> bool {
        self.supervisor.holds_any()
    }

    /// The state of each service of which this node holds resources, under whichever definition.
    pub fn held(&self) -> impl Iterator<Item = ServiceReport> {
        self.supervisor.instances.iter().filter(|it| it.state().holds()).map(Instance::own_report)
    }

    /// What has become of the services that this node has given up for a drain or a leave.
    pub fn handover(&self) -> Handover {
        let displaced = || self.supervisor.instances.iter().filter_map(|it| Some((it.spec.id, it.displaced?)));
        if let Some((service, _)) = displaced().find(|(_, it)| it.is_lost) {
            return Handover::Lost(service);
        }
        if let Some((service, _)) = displaced().find(|(_, it)| it.is_failing()) {
            return Handover::Failing(service);
        }
        if displaced().next().is_some() { Handover::UnderWay } else { Handover::Done }
    }

    /// May writes that a service has given up still be on their way (rule V7)?
    pub fn has_taint(&self) -> bool {
        self.supervisor.outdated_fault_ms.is_some() || self.supervisor.instances.iter().any(Instance::is_tainted)
    }

    /// Rule V7: a path to this disk has failed with writes in flight, although the disk still answers.
    pub fn note_given_up_writes(&mut self, disk: u8, me: NodeId, now_ms: u64, effects: &mut dyn Effects) {
        for instance in self.supervisor.instances.iter_mut().filter(|it| it.spec.disks.contains(disk.into())) {
            instance.note_given_up_writes(me, now_ms, effects);
        }
    }

    /// When the last stop ended that counts only once all data disks have answered (rule V7).
    pub fn unconfirmed_stop_ms(&self) -> Option<u64> {
        self.supervisor.instances.iter().filter_map(Instance::unconfirmed_stop_ms).max()
    }

    /// A stall does not end a taint, since a clock that has jumped looks the same.
    pub fn discount_stall(&mut self, ms: u64) {
        let supervisor = &mut self.supervisor;
        supervisor.instances.iter_mut().for_each(|instance| instance.discount_stall(ms));
        supervisor.outdated_fault_ms = supervisor.outdated_fault_ms.map(|fault_ms| fault_ms + ms);
    }

    /// The request of this node's operator that no view has carried out yet.
    pub fn pending(&self) -> Option<ServiceRequest> {
        self.request.map(|(request, _)| request)
    }

    /// Passes an operator's request on to the coordinator.
    pub fn request(&mut self, request: ServiceRequest, now_ms: u64) {
        self.request = Some((request, now_ms + REQUEST_MS));
    }

    /// Stops a service on this node, while no view could record that. The request is passed on when one can.
    pub fn stop_here(&mut self, service: ServiceId) {
        if let Some(instance) = self.supervisor.instance(service) {
            instance.stopped_here = true;
            self.request.take_if(|(earlier, _)| earlier.service == service);
        }
    }

    /// Records the result of an operation. The next `poll` evaluates it.
    pub fn done(&mut self, op: Op, outcome: Outcome) {
        self.supervisor.instances.iter_mut().for_each(|instance| instance.done(op, outcome));
    }

    /// Handles the report of another member.
    pub fn reported(
        &mut self,
        from: NodeId,
        report: &ServicesReport,
        specs: &[ServiceSpec],
        effects: &mut dyn Effects,
    ) {
        let Some(view) = self.view.as_ref().filter(|view| view.id == report.view) else { return };
        let report =
            &ServicesReport { services: report.services.map(ServiceReport::with_writer_as_finding), ..*report };
        let stored = &mut self.reports[from.index()];
        if stored.as_ref().is_some_and(|old| old.view == report.view && old.version >= report.version) {
            return;
        }
        if view.coordinator() == Some(from) {
            self.plan = report.plan;
        }
        let Some(old) = stored.replace(*report) else { return };
        for ((spec, old), new) in specs.iter().zip(old.services).zip(report.services) {
            if let Some(failure) = new.failure.filter(|_| new.failure != old.failure) {
                effects.log(ServiceEvent::Failed(spec.id, from, failure));
            }
            if let Some(warning) = new.warning
                && new.warning != old.warning
                && (warning.operation != Operation::Start || spec.is_optional(warning))
            {
                effects.log(ServiceEvent::Warned(spec.id, from, warning));
            }
            if let Some(displaced) = self.supervisor.instance(spec.id).and_then(|it| it.displaced.as_mut()) {
                displaced.note(from, old, new);
            }
            if new.tainted && !old.tainted {
                effects.log(ServiceEvent::Tainted(spec.id, from));
            }
            if new.holds_for_repair() || (old.holds_for_repair() && !new.state.holds()) {
                if new.state != old.state {
                    effects.log(ServiceEvent::Repair(spec.id, from, new.state));
                }
                continue;
            }
            if new.state != old.state && (new.state.holds() || old.state.holds()) {
                effects.log(ServiceEvent::State(spec.id, from, new.state));
            }
            if let Some(finding) = new.finding.filter(|it| it.confirmed && old.finding.is_none_or(|it| !it.confirmed)) {
                effects.log(ServiceEvent::Found(spec.id, from, finding.resource));
            }
        }
    }

    /// Advances everything as far as it goes without a further message or result. False if more may be left to do.
    ///
    /// # Errors
    /// The reason why this node has to reset itself.
    pub fn poll(&mut self, cx: &Context<'_>, effects: &mut dyn Effects) -> Result<bool, SelfFence> {
        if self.view.as_ref().is_none_or(|view| view.id != cx.view.id) {
            self.follow_view(cx, effects)?;
        }
        self.without_clients = cx.without_clients;
        self.poll_request(cx, effects);
        for failure in &mut self.departed_failures {
            failure.take_if(|(_, until_ms)| cx.now_ms >= *until_ms);
        }
        self.learn_from_reports(cx);
        // With other members, a new plan waits for their reports. A node that is alone makes at most a few in a row.
        for _ in 0..PLANS_MAX {
            let overview = under(cx, &self.reports, self.plan);
            self.supervisor.poll(&overview, self.system, cx, effects);
            self.update_report(cx);
            let overview = under(cx, &self.reports, self.plan);
            self.first_start =
                self.first_start && (0..cx.specs.len()).all(|service| overview.holders(service).is_empty());
            if cx.view.coordinator() != Some(cx.me) || cx.specs.is_empty() {
                return Ok(true);
            }
            let Some(plan) = self.planner.poll(overview, self.first_start, cx) else { return Ok(true) };
            self.plan = plan;
        }
        Ok(false)
    }

    /// Rule V2: the orders of an older view are void.
    fn follow_view(&mut self, cx: &Context<'_>, effects: &mut dyn Effects) -> Result<(), SelfFence> {
        self.plan = Plan::default();
        self.planner = Planner::default();
        let Some(old) = self.view.replace(*cx.view) else { return Ok(()) };
        // The other reports stay, to be shown until new ones arrive.
        if old.config != cx.view.config {
            self.reports.fill(None);
            self.departed_failures.fill(None);
        }
        for node in old.members.iter().filter(|node| !cx.view.has_member(*node, old.incarnations.of(*node))) {
            self.drop_report(node, cx);
        }
        for drained in cx.view.directives.drained.without(old.directives.drained).iter() {
            self.begin_drain(drained, cx);
        }
        match cx.view.directives.last {
            Some(last) if old.directives.last != Some(last) => self.take_amendment(last, &old.directives, cx, effects),
            _ => Ok(()),
        }
    }

    /// Drops the report of a former member. Its failures stay in the health, since its departure has repaired nothing.
    fn drop_report(&mut self, node: NodeId, cx: &Context<'_>) {
        let Some(report) = self.reports[node.index()].take() else { return };
        for (service, spec) in cx.specs.iter().enumerate() {
            if report.services[service].failure.is_some_and(Failure::is_fault) {
                self.departed_failures[service] = Some((node, cx.now_ms + u64::from(spec.restart_window_ms)));
            }
        }
    }

    /// Does this node's part of a request that a view has carried out.
    fn take_amendment(
        &mut self,
        last: Amendment,
        before: &Directives,
        cx: &Context<'_>,
        effects: &mut dyn Effects,
    ) -> Result<(), SelfFence> {
        let Amendment { by, request, .. } = last;
        effects.log(ServiceEvent::Amended(last));
        self.request.take_if(|(own, _)| (cx.me, *own) == (by, request));
        if let Some(service) = cx.specs.iter().position(|spec| spec.id == request.service)
            && request.verb.forgets_failures()
        {
            self.departed_failures[service] = None;
        }
        // Rule X6: a coordinator of 0.2.0 spares no node for a repair.
        let has_writer = self.supervisor.instances.iter().any(Instance::has_writer);
        let Some(instance) = self.supervisor.instance(request.service) else { return Ok(()) };
        // This node may learn of the order late, when those that were to take over are gone.
        let resets = request.node == Some(cx.me) && cx.resettable.contains(cx.me);
        match request.verb {
            Verb::Reset if resets && instance.state() == State::Stuck && (!has_writer || instance.is_forced()) => {
                return Err(SelfFence::ServiceStuck(request.service));
            }
            Verb::ResetAfterFault if resets && instance.is_tainted() && !has_writer => {
                return Err(SelfFence::DiskFault(request.service));
            }
            Verb::Pin if request.node == Some(cx.me) => instance.call_off_stop(cx, effects),
            Verb::Conflict => instance.stop(None, cx, effects),
            Verb::Reset | Verb::ResetAfterFault | Verb::Pin | Verb::DrainFailed => {}
            _ => instance.requested(request, before.of(request.service).is_vouched_for(request.verb), cx, effects),
        }
        Ok(())
    }

    /// Rule S3. A command that repeats a drain begins none, since its node may be under maintenance by now.
    fn begin_drain(&mut self, drained: NodeId, cx: &Context<'_>) {
        let overview = under(cx, &self.reports, self.plan);
        for instance in &mut self.supervisor.instances {
            let service = overview.index(instance.spec.id);
            if drained == cx.me {
                instance.displaced = service.and_then(|service| Displaced::new(service, cx.me, &overview));
            } else if service.is_some_and(|service| overview.owners(service).contains(drained)) {
                // The operator may have repaired this node after an earlier drain.
                instance.offer_another_try();
            }
        }
    }

    fn poll_request(&mut self, cx: &Context<'_>, effects: &mut dyn Effects) {
        if let Some((request, _)) = self.request.take_if(|(_, until_ms)| cx.now_ms >= *until_ms) {
            effects.log(ServiceEvent::NotDone(request));
        }
        let stopped = self.supervisor.instances.iter().find(|instance| instance.stopped_here);
        if let Some(service) = stopped.map(|instance| instance.spec.id).filter(|_| self.request.is_none()) {
            self.request = Some((ServiceRequest { verb: Verb::Stop, service, node: None, force: false }, u64::MAX));
        }
    }

    /// Takes from the members' reports what needs no agreement: that a service has run, how a drain or a leave goes,
    /// and an operator's `forget`.
    fn learn_from_reports(&mut self, cx: &Context<'_>) {
        let overview = under(cx, &self.reports, self.plan);
        self.request.take_if(|(own, _)| own.verb == Verb::Forget && overview.outdated(own.service).is_empty());
        // A tainted node waits for none of its services, since the tainted one stays down until that node is fenced.
        let leaves = self.system == System::ShuttingDown && !self.has_taint();
        for instance in &mut self.supervisor.instances {
            let service = cx.specs.iter().position(|spec| spec.is_unchanged(&instance.spec));
            if leaves && instance.displaced.is_none() {
                instance.displaced = service.and_then(|service| Displaced::by_leave(service, cx.me, &overview));
            }
            instance.displaced = instance.displaced.and_then(|it| it.follow(service?, cx.me, leaves, &overview));
            match service {
                Some(service) => instance.note_current(|| overview.has_run(service)),
                None => instance.note_outdated(overview.is_requested(Verb::Forget, instance.spec.id)),
            }
        }
    }

    /// The request that takes the drain of this node back.
    fn failed_drain(&self, cx: &Context<'_>) -> Option<ServiceRequest> {
        let Handover::Lost(service) = self.handover() else { return None };
        let request = ServiceRequest { verb: Verb::DrainFailed, service, node: Some(cx.me), force: false };
        cx.view.directives.drained.contains(cx.me).then_some(request)
    }

    fn update_report(&mut self, cx: &Context<'_>) {
        let report_on =
            |index| cx.specs.get(index).map(|spec| self.supervisor.report(spec, self.system, cx)).unwrap_or_default();
        let (services, request) = (core::array::from_fn(report_on), self.pending().or_else(|| self.failed_drain(cx)));
        let outdated = self.supervisor.outdated(cx).map(|instance| (instance.spec.id, instance.state()));
        let outdated = outdated.max_by_key(|(_, state)| *state == State::Stuck);
        let stored = &mut self.reports[cx.me.index()];
        let version = stored.as_ref().map_or(0, |old| old.version);
        let report = ServicesReport { view: cx.view.id, version, plan: self.plan, services, outdated, request };
        if *stored != Some(report) {
            *stored = Some(ServicesReport { version: version + 1, ..report });
            (self.send_ms, self.sent) = (0, 0);
        }
    }

    /// Begins the operations that are due, and returns this node's report if it has to be sent to the other members.
    /// Called once in a step, after `poll`.
    pub fn drive(&mut self, cx: &Context<'_>, effects: &mut dyn Effects) -> Option<ServicesReport> {
        let overview = under(cx, &self.reports, self.plan);
        for instance in &mut self.supervisor.instances {
            let urgent = overview.index(instance.spec.id).is_some_and(|service| overview.needs_a_place(service));
            instance.drive(supervisor::obstacle(instance, self.system, cx), urgent, cx, effects);
        }
        self.update_report(cx);
        if cx.now_ms < self.send_ms {
            return None;
        }
        self.sent = REPEATS.min(self.sent + 1);
        let heartbeats = if self.sent < REPEATS { 1 } else { u64::from(REPEATS) };
        self.send_ms = cx.now_ms + heartbeats * u64::from(cx.timing.heartbeat_ms);
        self.reports[cx.me.index()]
    }
}

/// The overview by which this node decides.
fn under<'a>(cx: &Context<'a>, reports: &'a Reports, plan: Plan) -> Overview<'a> {
    Overview {
        view: cx.view,
        specs: cx.specs,
        reports,
        plan,
        departed_failures: &[None; _],
        without_clients: cx.without_clients,
    }
}
