//! MOVE: no service is stopped without a reason. L2: after all faults have ended, every service that can run does run.

use quorate::base::directives::{Flags, ServiceRequest, Verb};
use quorate::base::service::{Obstacle, Operation};
use quorate::base::{DiskSet, NodeId, ServiceId, View, ViewId};
use quorate::cluster::Node;
use quorate::cluster::event::DiskRole;
use quorate::cluster::services::spec::ServiceSpec;

use super::safety::{is_listed, rivals};
use super::specs::{devices_of, have_same_resources, resources_of, unchanged_of};
use super::state::Reasons;
use super::{Call, Guard, Host, Resource};
use crate::queue::{MS, Micros, S};
use crate::world::machine::{Input, Power};
use crate::world::{World, node_id};

/// The bound of L2: a slow boot, a round of probes, a reset that was already decided, and some timeouts.
const RUNS_WITHIN: Micros = 120 * S;
/// The longest pause after a node has given a service up. It extends the bound.
const PAUSE_MAX: Micros = 320 * S;

/// The longest taint of a simulated service, and a pause that extends it.
const TAINT_MAX: Micros = 200 * S;

impl Reasons {
    fn note(&mut self, service: ServiceId) {
        self.by_service.insert(service.0, self.view);
    }

    /// A start, a check or a stop has failed. `lasting`: the resource, if the node lacks something for it.
    pub fn failed(&mut self, service: ServiceId, lasting: Option<Resource>) {
        self.unfit.extend(lasting);
        self.note(service);
    }

    /// A check has passed. An order that the fault has caused may still be on its way.
    pub fn passed(&mut self, service: ServiceId, resource: Resource) {
        if self.unfit.remove(&resource) {
            self.note(service);
        }
    }
}

impl World {
    /// Records the reasons that a node has after a step.
    pub(super) fn note_reasons(&mut self, node: usize, input: &Input) {
        let mut reasons = std::mem::take(&mut self.machines[node].host.reasons);
        let machine = &self.machines[node];
        if let Some(core) = machine.node.as_ref().filter(|_| machine.marked)
            && let Some((view, _)) = core.followed()
        {
            let delay_ms = u64::from(self.settings.timing.io_timeout_ms) / 2;
            let silent = |at_ms: &Option<u64>| at_ms.is_none_or(|at_ms| machine.stepped_ms - at_ms > delay_ms);
            let disks = self.disks_in_role(core.id(), DiskRole::Active).iter();
            let lost: DiskSet = disks.filter(|disk| reasons.answered_ms.get(disk).is_none_or(silent)).collect();
            let no_disk = !lost.is_empty();
            reasons.disk_faults.extend(lost.iter().map(|disk| (disk, self.now)));
            // Healthy services leave a node before it is evicted for another one.
            let is_tainted = |spec| self.may_be_tainted(&reasons, spec);
            let may_be_evicted = machine.host.specs.len() > 1
                && (machine.host.specs.iter().any(is_tainted) || !machine.host.stuck.is_empty());
            let for_all = may_be_evicted || !self.has_lease(node) || view.directives.drained.contains(core.id());
            reasons.view = Some(view.id);
            self.note_changes(core, &machine.host, &mut reasons);
            // The owner gives way to a node that has one of the new resources, or whose writes to one may still arrive.
            let changed = reasons.changed.clone();
            let is_tainted_elsewhere = |spec: &ServiceSpec| {
                self.machines.iter().any(|other| other.index != node && self.may_be_tainted(&other.host.reasons, spec))
            };
            let may_yield = |spec: &ServiceSpec| {
                changed.contains(&spec.id.0) && (self.was_meddled(spec) || is_tainted_elsewhere(spec))
            };
            // While no view could record a stop, it holds wherever it was typed.
            let is_stopped = |spec: &ServiceSpec| view.members.iter().any(|by| self.has_typed_stop(by, spec.id));
            let unwanted = machine.host.specs.iter().filter(|spec| {
                for_all
                    || machine.host.root_fails()
                    || (no_disk && is_stopped(spec))
                    || view.members.iter().any(|by| self.has_pending_stop(by, spec.id))
                    || !lost.intersection(spec.disks).is_empty()
                    || self.is_mounted_by_hand(spec)
                    || may_yield(spec)
                    || self.is_unwanted(core, view, spec)
            });
            unwanted.for_each(|spec| reasons.note(spec.id));
        }
        if let Input::WritesGivenUp(disk) = input {
            reasons.disk_faults.insert(usize::from(*disk), self.now);
        }
        if let Input::PrDone(disk, _, outcome) = input {
            reasons.answered_ms.insert(usize::from(*disk), outcome.is_ok().then_some(machine.stepped_ms));
        }
        self.machines[node].host.reasons = reasons;
    }

    /// S14: a change is no reason to stop the resources before the first changed one, if they all work.
    fn note_changes(&self, core: &Node, host: &Host, reasons: &mut Reasons) {
        for old in &host.specs {
            let Some(new) = core.settings().services.iter().find(|new| new.id == old.id) else { continue };
            if have_same_resources(old, new) && host.runs(new) {
                reasons.changed.remove(&old.id.0);
            }
            if have_same_resources(old, new) {
                continue;
            }
            let unchanged = unchanged_of(old, new);
            let first = if host.runs_all(unchanged.clone()) { unchanged.end } else { unchanged.start };
            let before = reasons.by_change.get(&old.id.0).map_or(first, |(_, before)| *before);
            reasons.by_change.insert(old.id.0, (reasons.view, first.min(before)));
        }
    }

    /// A paused node takes no step while a stop is pending, and may find the order for it when it resumes.
    pub(super) fn note_stop_for_paused_nodes(&mut self, by: NodeId, service: ServiceId) {
        if !self.has_pending_stop(by, service) {
            return;
        }
        let paused = self.machines.iter_mut().filter(|machine| matches!(machine.power, Power::Paused { .. }));
        paused.for_each(|machine| machine.host.reasons.note(service));
    }

    /// Has an operator of this node typed a stop that still waits for its view, as beside a silent member? It may wait
    /// behind an earlier request.
    fn has_pending_stop(&self, by: NodeId, service: ServiceId) -> bool {
        let Some(core) = &self.machines[by.index()].node else { return false };
        let Some(pending) = core.pending_service_request() else { return false };
        let own_report = core.service_overview().and_then(|all| Some(all.report(all.index(service)?, by)));
        let is_queued = own_report.is_some_and(|report| report.obstacle == Some(Obstacle::StoppedHere));
        (pending.verb, pending.service) == (Verb::Stop, service) || (is_queued && self.has_typed_stop(by, service))
    }

    /// Has a disk of the service failed lately? A taint can outlast a configuration that gives the service other disks.
    pub(super) fn may_be_tainted(&self, reasons: &Reasons, spec: &ServiceSpec) -> bool {
        let disks = if self.checker.configs.is_empty() { spec.disks } else { DiskSet::ALL };
        reasons.disk_faults.iter().any(|(disk, at)| disks.contains(*disk) && self.now < at + TAINT_MAX)
    }

    /// Does some machine have a file system of this service mounted without its agent?
    fn is_mounted_by_hand(&self, spec: &ServiceSpec) -> bool {
        let is_by_hand = |mount| self.machines.iter().any(|it| it.host.held.get(mount).is_some_and(|it| !it.by_agent));
        self.services.meddled.range(resources_of(spec)).any(is_by_hand)
    }

    /// Whether an operator or the configuration wants the service stopped on this node.
    fn is_unwanted(&self, core: &Node, view: &View, started: &ServiceSpec) -> bool {
        let (me, specs) = (core.id(), &core.settings().services);
        let Some(spec) = specs.iter().find(|spec| spec.id == started.id) else { return true };
        let directive = view.directives.of(spec.id);
        let mut preferred = spec.nodes.iter().take_while(|node| **node != me);
        let fails_back = spec.failback && preferred.any(|node| view.members.contains(*node));
        // Services that have to stay apart can share a node only after a new configuration or a mount by hand.
        let may_meet = |rival| !self.checker.configs.is_empty() || self.was_meddled(spec) || self.was_meddled(rival);
        directive.flags.contains(Flags::STOPPED)
            || view
                .directives
                .last
                .is_some_and(|last| (last.request.verb, last.request.service) == (Verb::Restart, spec.id))
            || directive.moved_to.map_or(fails_back, |node| node != me)
            || !is_listed(spec, me)
            || rivals(specs, spec.id).any(may_meet)
    }

    /// MOVE. Every move and every restart begins with a stop.
    pub(super) fn check_reason(&mut self, call: Call, spec: &ServiceSpec, view: ViewId) {
        let (service, is_stray) = (spec.id, !self.machines[call.node.index()].host.owns(spec));
        let excused = is_stray || self.has_typed_stop(call.node, service);
        let host = &mut self.machines[call.node.index()].host;
        let is_unfit = host.reasons.unfit.range(resources_of(spec)).next().is_some();
        let by_change = host.reasons.by_change.get(&service.0).copied();
        let has_failed = host.reasons.failed_optional.contains(&call.resource) || host.stuck.contains(&call.resource);
        let is_optional = host.is_optional(service, call.resource);
        let excused =
            excused || (is_optional && has_failed) || by_change.is_some_and(|(_, first)| call.resource >= first);
        if call.operation == Operation::Start && by_change.is_some_and(|(under, _)| under != Some(view)) {
            host.reasons.by_change.remove(&service.0);
        }
        match (call.operation, host.reasons.by_service.get(&service.0)) {
            (Operation::Start, Some(under)) if *under != Some(view) => _ = host.reasons.by_service.remove(&service.0),
            (Operation::Stop, None) if !(excused || host.shutting_down || is_unfit) => {
                self.fail_service("MOVE", format!("{} stops {service:?} without a reason", call.node));
            }
            _ => {}
        }
    }

    /// L2. Operators only thaw services, since a frozen one may stay in any state, and end their repairs.
    pub(in crate::world) fn check_services_recover(&mut self) {
        if !self.has_services() || !self.converged() {
            return;
        }
        let bound = self.now + RUNS_WITHIN + PAUSE_MAX.min(self.now);
        while self.checker.violation.is_none() {
            let view = self.view_of(node_id(0)).map(|(view, _)| view).filter(|_| self.converged());
            let unsettled = |spec: &&ServiceSpec| view.is_none_or(|view| !self.has_recovered(spec, &view));
            let services: Vec<ServiceId> =
                self.settings.services.iter().filter(unsettled).map(|spec| spec.id).collect();
            if services.is_empty() {
                return;
            }
            if self.waits_for_operator() {
                self.set_missing_clocks();
            }
            if self.now >= bound {
                let text = format!("{services:?} did not recover{}", self.describe_service(services[0]));
                return self.checker.fail("L2", self.now, text);
            }
            let frozen =
                |id: &ServiceId| view.is_some_and(|view| view.directives.of(*id).flags.contains(Flags::FROZEN));
            let thaw = services.into_iter().find(frozen).map(|service| (Verb::Thaw, service));
            let start = self.settings.services.iter().find(|spec| self.is_lent(spec)).map(|it| (Verb::Start, it.id));
            if let Some((verb, service)) = thaw.or(start) {
                self.request_service(node_id(0), ServiceRequest { verb, service, node: None, force: false });
            }
            self.run_to(self.now + 500 * MS);
            self.admit_all();
        }
    }

    fn is_lent(&self, spec: &ServiceSpec) -> bool {
        self.machines.iter().any(|machine| machine.host.devices.is_lent(spec))
    }

    /// Whether the service runs on one node that may run it, or on none if there is no such node.
    fn has_recovered(&self, spec: &ServiceSpec, view: &View) -> bool {
        let host = |node: NodeId| &self.machines[node.index()].host;
        let flags = view.directives.of(spec.id).flags;
        let allowed =
            |node| !flags.contains(Flags::STOPPED) && is_listed(spec, node) && !view.directives.drained.contains(node);
        let apart = |node| !rivals(&self.settings.services, spec.id).any(|rival| host(node).holds_part_of(rival));
        let idle = |node| {
            !host(node).stuck.iter().any(|it| host(node).held.contains_key(it))
                && host(node).jobs.iter().all(|job| job.operation.only_reads())
        };
        let holders: Vec<NodeId> = view.members.iter().filter(|node| host(*node).holds_part_of(spec)).collect();
        let is_guarded =
            |node| holders.contains(&node) || devices_of(spec).all(|it| self.guard_of(node, it) == Guard::Up);
        match holders[..] {
            _ if flags.contains(Flags::FROZEN) || !view.members.iter().all(idle) => false,
            _ if self.is_lent(spec) || !view.members.iter().all(is_guarded) => false,
            [] => !view.members.iter().any(|node| allowed(node) && apart(node)),
            [owner] => allowed(owner) && host(owner).runs_all(resources_of(spec)),
            _ => false,
        }
    }

    fn describe_service(&self, service: ServiceId) -> String {
        let line = |core: &Node| {
            let overview = core.service_overview()?;
            let (me, index) = (core.id(), overview.index(service)?);
            let (order, directive) = (overview.plan.orders[index], overview.directive(index));
            Some(format!("\n    {me}: {order:?}, {directive:?}, {:?}", overview.report(index, me)))
        };
        self.machines.iter().filter_map(|machine| line(machine.node.as_ref()?)).collect()
    }
}
