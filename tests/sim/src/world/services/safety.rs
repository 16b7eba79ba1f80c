//! V1 to V7, judged by the resources that are really active, the keys on the targets, and the requests that operators
//! have typed. No report or plan of the core is consulted.

use quorate::base::directives::{Amendment, Verb};
use quorate::base::service::Operation;
use quorate::base::{NodeId, ServiceId, ViewId};
use quorate::cluster::services::spec::ServiceSpec;

use super::specs::{have_same_resources, is_endpoint, is_required, needed_of, resources_of};
use super::{Call, Defect, Host, Resource};
use crate::queue::{MS, Micros};
use crate::world::machine::Machine;
use crate::world::{World, node_id};

/// A resource that an agent has started.
#[derive(Clone, Copy)]
struct Claim {
    resource: Resource,
    node: NodeId,
}

/// The services from which this one has to stay apart.
pub(super) fn rivals(specs: &[ServiceSpec], service: ServiceId) -> impl Iterator<Item = &ServiceSpec> {
    let own = specs.iter().position(|spec| spec.id == service);
    let apart =
        move |one: usize, other: usize| specs[one].apart_from.contains(other) || specs[other].apart_from.contains(one);
    (0..specs.len()).filter(move |other| own.is_some_and(|own| apart(own, *other))).map(|other| &specs[other])
}

pub(super) fn is_listed(spec: &ServiceSpec, node: NodeId) -> bool {
    spec.nodes.is_empty() || spec.nodes.contains(&node)
}

impl World {
    /// A snapshot brings back resources that were stopped, so nothing is promised until the cluster has got over a
    /// restore.
    pub(super) fn fail_service(&mut self, rule: &'static str, text: String) {
        if !self.has_restore {
            self.checker.fail(rule, self.now, text);
        }
    }

    /// Checks every resource that the agents of two machines hold.
    pub(super) fn check_holders(&mut self) {
        let mut claims = Vec::new();
        for machine in &self.machines {
            let node = node_id(machine.index);
            let started = machine.host.held.iter().filter(|(_, held)| held.by_agent);
            claims.extend(started.map(|(&resource, _)| Claim { resource, node }));
        }
        claims.sort_by_key(|claim| claim.resource);
        for (index, one) in claims.iter().enumerate() {
            for other in claims[index + 1..].iter().take_while(|other| other.resource == one.resource) {
                if let Some((rule, text)) = self.judge_overlap(*one, *other) {
                    let Claim { node, resource, .. } = one;
                    self.fail_service(rule, format!("{node} and {} hold resource {resource}, and {text}", other.node));
                }
            }
        }
    }

    /// Can both nodes write to some disk?
    pub(super) fn share_a_disk(&self, nodes: [NodeId; 2]) -> bool {
        let has_key = |node: NodeId, disk| self.keys_in_use(node.index(), disk).any(|key| key == self.key_of(node));
        let has_both = |disk| nodes.iter().all(|node| has_key(*node, disk));
        self.fenced_disks().iter().any(has_both)
    }

    fn judge_overlap(&self, one: Claim, other: Claim) -> Option<(&'static str, &'static str)> {
        let nodes = [one.node, other.node];
        if self.share_a_disk(nodes) {
            return Some(("V1", "neither is fenced"));
        }
        let answers = |node: &NodeId| self.answering(one.resource).contains(*node) && !self.escapes_lease(*node);
        (is_endpoint(one.resource) && nodes.iter().all(answers)).then_some(("V5", "both answer clients"))
    }

    /// The exceptions of V5: a clock that has just jumped, by which a successor may not have waited long enough; a
    /// paused machine until its lease has ended by its own clock; and an evicted node that has not lost its quorum yet.
    fn escapes_lease(&self, node: NodeId) -> bool {
        let lease = 2 * u64::from(self.settings.timing.disk_interval_ms) * MS;
        let paused = self.is_paused(node) || self.now < self.machines[node.index()].well_since + 2 * lease;
        let fenced = !self.keys(0).contains(&self.key_of(node));
        let silence = self.settings.timing.suspect_ms() * MS;
        let jumped = self.last_jump.is_some_and(|at| self.now < at + 2 * (silence + lease));
        jumped || paused || (fenced && self.has_quorum(node))
    }

    pub(super) fn has_quorum(&self, node: NodeId) -> bool {
        self.status_of(node).is_some_and(|status| status.quorate)
    }

    /// Checks an operation that a node begins under this view.
    pub(super) fn check_call(&mut self, call: Call, spec: &ServiceSpec, view: ViewId) {
        let Call { node, resource, operation, .. } = call;
        if operation == Operation::Probe {
            return;
        }
        let (starts, stops) = (operation == Operation::Start, operation == Operation::Stop);
        let (host, all) = (&self.machines[node.index()].host, resources_of(spec));
        let wishes = self.checker.wishes(view, spec.id, node);
        let local_stop = stops && (host.shutting_down || self.has_typed_stop(node, spec.id));
        let configured = self.checker.history_of(view, spec.id).next().map(|(_, spec)| spec);
        let active = self.checker.views.get(&view).is_some_and(|known| known.active.is_some());
        // The agent has had a chance to notice if the mount went before its last start or stop of this service.
        let lacks_mount = || {
            let is_work = |it: &&Call| it.node == node && all.contains(&it.resource) && !it.operation.only_reads();
            let last = || self.calls().iter().rfind(is_work).map_or(Micros::MAX, |call| call.at);
            let mut missing = self.defects_of(node.index(), Defect::NotMounted);
            missing.any(|(it, since)| is_required(it) && (all.start..resource).contains(&it) && since < last())
        };
        // S15: a restart in place leaves an optional resource whose stop has failed.
        let is_left = |later: Resource| later >= needed_of(spec).end && host.stuck.contains(&later);
        // A change may merge two services. A resource that the other one still has does not rest on this one.
        let is_anothers = |service| service != spec.id && host.specs.iter().any(|other| other.id == service);
        let started = host.held.range(resource + 1..all.end).filter(|(_, held)| held.by_agent);
        let mut later = started.filter(|(_, held)| !is_anothers(held.service));
        let is_later_held = later.any(|(it, _)| !is_left(*it));
        let is_configured = configured.is_some_and(|configured| have_same_resources(configured, spec));
        let rules = [
            (
                "V1",
                starts && !(all.start..resource).all(|below| is_required(below) || host.held.contains_key(&below)),
                "out of order",
            ),
            ("V1", stops && is_later_held, "out of order"),
            ("V2", starts && !is_configured, "by an outdated configuration"),
            ("V1", starts && !active, "before the activation"),
            ("S10", starts && lacks_mount(), "without the mount that it requires"),
            ("V5", starts && !self.has_quorum(node), "without quorum"),
            ("V6", starts && wishes.stopped, "although the service was stopped"),
            ("V6", starts && wishes.drained, "although the node was drained"),
            ("V6", wishes.frozen && !local_stop, "although the service was frozen"),
            ("PLACE", starts && configured.is_some_and(|spec| !is_listed(spec, node)), "although it is not listed"),
            ("PLACE", starts && self.is_beside_a_rival(host, spec, view), "beside a rival"),
        ];
        if let Some((rule, _, text)) = rules.into_iter().find(|(_, broken, _)| *broken) {
            self.fail_service(rule, format!("{node} begins {operation:?} of resource {resource} {text}"));
        }
    }

    /// Checks a release for a repair that a node begins under this view.
    pub(super) fn check_repair(&mut self, Call { node, resource, .. }: Call, spec: &ServiceSpec, view: ViewId) {
        let wishes = self.checker.wishes(view, spec.id, node);
        let configured = self.checker.history_of(view, spec.id).next().map(|(_, spec)| spec);
        let active = self.checker.views.get(&view).is_some_and(|known| known.active.is_some());
        let mut typed = self.services.typed.iter().map(|(_, typed)| typed);
        let is_asked = typed.any(|it| it.is_repair() && (it.service, it.node) == (spec.id, Some(node)));
        let is_holder = |other: &Machine| {
            other.index != node.index() && other.host.owns(spec) && self.share_a_disk([node, node_id(other.index)])
        };
        let rules = [
            ("X6", !is_asked, "although nobody has asked for that"),
            ("X6", !wishes.stopped, "although the service was not stopped"),
            ("X6", !active, "before the activation"),
            ("X6", self.machines.iter().any(is_holder), "while another node holds the service"),
            ("V2", configured.is_none_or(|it| !have_same_resources(it, spec)), "by an outdated configuration"),
            ("V5", !self.has_quorum(node), "without quorum"),
            ("V6", wishes.frozen, "although the service was frozen"),
        ];
        if let Some((rule, _, text)) = rules.into_iter().find(|(_, broken, _)| *broken) {
            self.fail_service(rule, format!("{node} releases device {resource} for a repair {text}"));
        }
    }

    /// Has the agent started a service from which this one has to stay apart? Two of them may share a node only if a
    /// new configuration has found both there, or after a mount by hand.
    fn is_beside_a_rival(&self, host: &Host, spec: &ServiceSpec, view: ViewId) -> bool {
        let Some(known) = self.checker.views.get(&view) else { return false };
        let specs = &self.checker.settings_of(known.view.config).services;
        // While an earlier definition is being stopped, its resources may be taken for those of a rival.
        if host.specs.iter().any(|supervised| !specs.contains(supervised)) {
            return false;
        }
        let is_inherited = |spec| host.inherited.range(resources_of(spec)).next().is_some();
        let may_meet =
            |rival| (is_inherited(spec) && is_inherited(rival)) || self.was_meddled(spec) || self.was_meddled(rival);
        rivals(specs, spec.id).any(|rival| host.owns(rival) && !may_meet(rival))
    }

    /// Has somebody ever mounted a file system of this service by hand?
    pub(super) fn was_meddled(&self, spec: &ServiceSpec) -> bool {
        self.services.meddled.range(resources_of(spec)).next().is_some()
    }

    /// Without quorum such a stop takes effect on this node, and no view shows it.
    pub(super) fn has_typed_stop(&self, node: NodeId, service: ServiceId) -> bool {
        let mut typed = self.machines[node.index()].host.typed.iter();
        typed.any(|typed| (typed.verb, typed.service, typed.node) == (Verb::Stop, service, None))
    }

    /// A node logs that its view has carried out its request. That must not happen more often than it was typed.
    pub(in crate::world) fn check_amendment(&mut self, node: usize, Amendment { by, request, .. }: Amendment) {
        let Some((view, _)) = self.view_of(by).filter(|_| by.index() == node) else { return };
        self.count_service(format!("`{:?}`", request.verb).to_lowercase());
        let key = (by, request.verb, request.service);
        let typed = self.services.typed.iter().filter(|(by, typed)| (*by, typed.verb, typed.service) == key).count();
        let amendments = self.checker.ancestors(view.id).filter_map(|known| known.amendment);
        let done = amendments.filter(|done| (done.by, done.request.verb, done.request.service) == key).count();
        // A definition that cannot be stopped also outlasts the configurations that do not have its service.
        let specs = self.checker.ancestors(view.id).flat_map(|it| &self.checker.settings_of(it.view.config).services);
        let is_meddled = specs.filter(|spec| spec.id == request.service).any(|spec| self.was_meddled(spec));
        match request.verb {
            Verb::Conflict if !is_meddled => self.fail_service("V4", format!("false alarm: {request:?}")),
            Verb::DrainFailed if self.services.answered_drains.contains(by) => {
                self.fail_service("V6", format!("{request:?} after the drain has reported success"))
            }
            Verb::Conflict | Verb::Reset | Verb::ResetAfterFault | Verb::Pin | Verb::DrainFailed => {}
            _ if done > typed => {
                self.fail_service("V6", format!("{request:?}: typed {typed} times, done {done} times"))
            }
            _ => {}
        }
    }

    /// V7: a write reaches the disk after the stop of its resource.
    pub(in crate::world) fn check_late_write(&mut self, node: usize, resource: Resource, issued: Micros) {
        let has_started = |machine: &&Machine| {
            let held = machine.host.held.get(&resource);
            machine.index != node && held.is_some_and(|held| held.by_agent && held.since > issued)
        };
        if let Some(owner) = self.machines.iter().find(has_started) {
            let text = format!("a write of n{} to resource {resource} lands under n{}", node + 1, owner.index + 1);
            self.fail_service("V7", text);
        }
    }

    /// V7: a node resets itself because of a disk fault under this service.
    pub(in crate::world) fn check_eviction_for_a_disk(&mut self, node: usize, service: ServiceId) {
        let Some((view, _)) = self.view_of(node_id(node)) else { return };
        let wishes = self.checker.wishes(view.id, service, node_id(node));
        let host = &self.machines[node].host;
        let is_tainted = host.specs.iter().any(|spec| spec.id == service && self.may_be_tainted(&host.reasons, spec));
        let rules = [
            (!is_tainted, "none of its disks has failed"),
            (wishes.frozen, "it is frozen"),
            (wishes.stopped, "it was stopped"),
            (host.devices.has_repair_at_work(), "a repair is at work there"),
        ];
        if let Some((_, text)) = rules.into_iter().find(|(broken, _)| *broken) {
            self.fail_service("I8", format!("n{} is evicted for {service:?}, although {text}", node + 1));
        }
    }

    /// V3: a node resets itself because of this service.
    pub(in crate::world) fn check_service_reset(&mut self, node: usize, service: ServiceId) {
        let Some((view, _)) = self.view_of(node_id(node)) else { return };
        let host = &self.machines[node].host;
        let spec = host.specs.iter().find(|spec| spec.id == service);
        let wishes = self.checker.wishes(view.id, service, node_id(node));
        // `--force` counts until the node starts the service again.
        let started = host.started_under.get(&service.0).copied().unwrap_or(ViewId::ZERO);
        let forced = self.checker.is_forced_since(started, service)
            || host.typed.iter().any(|typed| typed.service == service && typed.force);
        let has_run = spec.is_some_and(|spec| needed_of(spec).all(|it| self.services.checked.contains(&it)));
        let is_well = |other: &ServiceSpec| {
            other.id != service
                && host.owns(other)
                && host.runs(other)
                && host.stuck.range(resources_of(other)).next().is_none()
        };
        let is_tainted = host.specs.iter().any(|spec| self.may_be_tainted(&host.reasons, spec));
        let harms = host.specs.iter().any(is_well) && !is_tainted;
        let rules = [
            (spec.is_none_or(|spec| host.stuck.range(resources_of(spec)).next().is_none()), "no stop has failed"),
            (wishes.frozen, "it is frozen"),
            (!forced && (wishes.stopped || wishes.drained), "an operator has caused the stop"),
            (!forced && host.devices.has_repair_at_work(), "a repair is at work there"),
            (!forced && !has_run, "it has never run"),
            (!forced && harms, "another service runs well there"),
            (!forced && wishes.resets > 1, "another node was reset for it before"),
        ];
        if let Some((_, text)) = rules.into_iter().find(|(broken, _)| *broken) {
            self.fail_service("V3", format!("n{} resets itself for {service:?}, although {text}", node + 1));
        }
    }
}
