//! Faults of resources, shutdowns, and the requests of operators. They come on top of the faults of `nemesis`.

use quorate::base::directives::{ServiceRequest, Verb};
use quorate::base::service::{Fault, Operation};
use quorate::base::{NodeId, NodeSet, ServiceId};

use super::Resource;
use super::specs::{is_mount, is_required, resources_of};
use super::state::{Access, Defect, Held};
use crate::queue::{MS, Micros, S};
use crate::rng::Rng;
use crate::world::arbitration::Outage;
use crate::world::machine::{Input, Power};
use crate::world::{Device, Due, World, node_id};

/// A shutdown waits this long for the services.
const SHUTDOWN: Micros = 15 * S;

#[derive(Debug, Clone)]
pub(super) struct ActiveDefect {
    defect: Defect,
    nodes: NodeSet,
    resource: Resource,
    since: Micros,
    until: Micros,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Incident {
    Defect(Defect),
    /// A resource ends by itself.
    Death,
    /// A resource ends by itself, and cannot be cleaned up.
    Wedge,
    /// The owner's path to the service's disk hangs, or is unplugged.
    DeadPath,
    /// The path dies and the resource ends, so that it is stopped on the dead path.
    DeathOnDeadPath,
    StartByHand,
    /// Somebody starts the daemon alone.
    Stray,
    Shutdown,
    Request(Verb),
}

/// Each seed has a random subset of the incidents.
pub(super) fn draw_incidents(rng: &mut Rng) -> Vec<Incident> {
    use Verb::{Drain, Forget, Freeze, Move, Restart, Start, Stop, Thaw, Undrain};
    let mut all = vec![Incident::Wedge, Incident::Shutdown, Incident::DeadPath, Incident::DeathOnDeadPath];
    all.extend([Defect::Slow, Defect::Broken, Defect::NoLink, Defect::Crashes].map(Incident::Defect));
    all.extend([Defect::NotMounted, Defect::SaysRunning, Defect::Enabled, Defect::NeedsRepair].map(Incident::Defect));
    all.extend([Fault::Upgrading, Fault::Upgraded].map(Defect::CheckSays).map(Incident::Defect));
    all.push(Incident::Stray);
    for operation in [Operation::Probe, Operation::Start, Operation::Check, Operation::Stop] {
        all.extend([Defect::Fails(operation), Defect::Hangs(operation)].map(Incident::Defect));
    }
    all.retain(|_| rng.below(3) == 0);
    for verbs in [
        &[Stop, Start, Start][..],
        &[Freeze, Thaw, Thaw],
        &[Drain, Undrain],
        &[Move, Move],
        &[Restart],
        &[Forget, Forget],
    ] {
        if rng.coin() {
            all.extend(verbs.iter().copied().map(Incident::Request));
        }
    }
    // After a start by hand less can be checked, so most seeds do without.
    all.extend((rng.below(5) == 0).then_some(Incident::StartByHand));
    all.push(Incident::Death);
    all
}

impl World {
    /// Lets the next incident happen and schedules another.
    pub(in crate::world) fn inject_incident(&mut self) {
        if !self.has_incidents() {
            return;
        }
        self.forget_stuck_definitions();
        let rng = &mut self.services.rng;
        self.queue.push(self.now + rng.between(1, 2 * self.services.incident_every), Due::Incident);
        let [node, other] = [(); 2].map(|()| node_id(rng.below(self.machines.len() as u64) as usize));
        let specs = &self.machines[node.index()].host.specs;
        let Some(spec) = specs.get(rng.below(specs.len() as u64) as usize) else { return };
        let (service, resource) = (spec.id, rng.pick(&resources_of(spec).collect::<Vec<_>>()));
        let (incident, length) = (rng.pick(&self.services.incidents), rng.magnitude(500 * MS, 64 * S));
        let holders = self.holders_of(resource);
        let nodes = self.services.rng.pick(&[holders, holders, NodeSet::of(node), self.settings.nodes]);
        self.log(|| format!("*** {incident:?} ({node}, resource {resource} on {nodes}, {} ms)", length / MS));
        let daemon = resource & !3 | 2;
        match incident {
            // The address of the same service, if it has one.
            Incident::Defect(Defect::NoLink) => self.add_defect(Defect::NoLink, nodes, resource | 3, length),
            Incident::Defect(Defect::NotMounted) => self.add_defect(Defect::NotMounted, nodes, resource & !3, length),
            Incident::Defect(defect @ (Defect::SaysRunning | Defect::Enabled | Defect::CheckSays(_))) => {
                self.add_defect(defect, nodes, daemon, length);
            }
            Incident::Stray => self.start_by_hand(node, daemon),
            Incident::StartByHand if is_required(resource) => {}
            // A backup has frozen the mount under the daemon.
            Incident::Defect(Defect::Hangs(Operation::Check)) if is_mount(resource) && length.is_multiple_of(2) => {
                self.add_defect(Defect::Warns(Operation::Check), nodes, resource, length);
                self.add_defect(Defect::Hangs(Operation::Check), nodes, daemon, length);
            }
            Incident::Defect(Defect::Fails(Operation::Check)) if resource == daemon && length.is_multiple_of(2) => {
                self.add_defect(Defect::CheckSays(Fault::CheckFailed(1)), nodes, daemon, length);
            }
            Incident::Defect(Defect::Fails(Operation::Probe)) if is_mount(resource) && length.is_multiple_of(2) => {
                for node in nodes.iter().filter(|node| node.index() < self.machines.len()).collect::<Vec<_>>() {
                    self.open_device(node, resource, Access::Shared, length);
                    self.open_device(node, resource, Access::Exclusive, length / 2);
                }
            }
            Incident::Defect(Defect::Fails(Operation::Start)) if length.is_multiple_of(2) => {
                self.add_defect(Defect::Warns(Operation::Probe), nodes, resource, length);
                self.add_defect(Defect::Fails(Operation::Start), nodes, resource, length);
            }
            Incident::Defect(Defect::Broken) if length.is_multiple_of(2) => {
                self.add_defect(Defect::RootFails, nodes, resource, length);
                self.add_defect(Defect::Broken, nodes, resource, length);
            }
            Incident::Defect(defect) => self.add_defect(defect, nodes, resource, length),
            Incident::Death => self.end_resource(resource),
            Incident::Wedge => {
                self.add_defect(Defect::Fails(Operation::Stop), nodes, resource, length);
                self.end_resource(resource);
            }
            Incident::DeadPath => self.fail_paths(holders, resource, 2 * length),
            Incident::DeathOnDeadPath => {
                self.fail_paths(holders, resource, length);
                self.end_resource(resource);
            }
            Incident::StartByHand => self.start_by_hand(node, resource),
            Incident::Shutdown if self.now + SHUTDOWN + S < self.options.faults_for => {
                self.count_service("shutdowns");
                self.shut_down_within(node, SHUTDOWN);
            }
            Incident::Shutdown => {}
            Incident::Request(verb) => self.type_request(node, verb, service, other),
        }
    }

    fn has_forgetful_operator(&self) -> bool {
        self.has_incidents() && self.services.incidents.iter().any(|it| matches!(it, Incident::Request(Verb::Forget)))
    }

    /// An operator often changes a service because its script is broken.
    pub(super) fn break_changed_script(&mut self, resource: Resource) {
        if self.has_forgetful_operator() && self.services.incidents.iter().any(|it| matches!(it, Incident::Wedge)) {
            self.add_defect(Defect::Fails(Operation::Stop), self.settings.nodes, resource & !3 | 2, 30 * S);
        }
    }

    /// A request at a random time would hardly ever meet such a service.
    fn forget_stuck_definitions(&mut self) {
        for service in (1..=8).map(ServiceId) {
            let request = ServiceRequest { verb: Verb::Forget, service, node: None, force: false };
            let is_stuck = self.machines[0].node.as_ref().is_some_and(|core| core.may_request(request).is_ok());
            if is_stuck && self.has_forgetful_operator() && self.request_service(node_id(0), request) {
                self.count_service("`forget`");
            }
        }
    }

    fn fail_paths(&mut self, nodes: NodeSet, resource: Resource, length: Micros) {
        let (disk, end) = (Device::Data(self.disk_of(resource)), (self.now + length).min(self.options.faults_for));
        let outage = self.services.rng.pick(&[Outage::Hangs, Outage::Unplugged]);
        nodes.iter().for_each(|node| self.outage(disk, node.index(), outage, end));
    }

    fn type_request(&mut self, by: NodeId, verb: Verb, service: ServiceId, other: NodeId) {
        let force = matches!(verb, Verb::Stop | Verb::Restart | Verb::Move) && self.services.rng.below(6) == 0;
        let (service, node) = match verb {
            Verb::Drain | Verb::Undrain => (ServiceId::NONE, Some(other)),
            Verb::Start | Verb::Move => (service, self.services.rng.coin().then_some(other)),
            _ => (service, None),
        };
        self.request_service(by, ServiceRequest { verb, service, node, force });
    }

    /// An operator of node `by` makes a request. Returns whether the node accepts it.
    pub fn request_service(&mut self, by: NodeId, request: ServiceRequest) -> bool {
        let machine = &self.machines[by.index()];
        if machine.power != Power::On {
            return false;
        }
        // The agent answers from the state after a step.
        self.give(by.index(), machine.boot, Input::Tick);
        let machine = &self.machines[by.index()];
        let accepted =
            machine.power == Power::On && machine.node.as_ref().is_some_and(|core| core.may_request(request).is_ok());
        if accepted {
            self.services.typed.push((by, request));
            self.machines[by.index()].host.typed.push(request);
            self.log(|| format!("{by}: operator requests {request:?}"));
            self.give(by.index(), self.machines[by.index()].boot, Input::ServiceRequest(request));
            self.note_stop_for_paused_nodes(by, request.service);
        }
        accepted
    }

    /// Gives a resource a defect on these nodes for a while. A reboot does not cure it.
    pub fn add_defect(&mut self, defect: Defect, nodes: NodeSet, resource: Resource, length: Micros) {
        self.services.defects.retain(|active| self.now < active.until);
        self.services.defects.push(ActiveDefect { defect, nodes, resource, since: self.now, until: self.now + length });
    }

    pub(super) fn has_defect(&self, node: usize, resource: Resource, defect: Defect) -> bool {
        self.defects_of(node, defect).any(|(of, _)| of == resource)
    }

    /// Has an incident taken the carrier from an address of this node? Its test of the clients' network sees that too.
    pub(in crate::world) fn has_lost_a_link(&self, node: usize) -> bool {
        self.has_incidents() && self.defects_of(node, Defect::NoLink).next().is_some()
    }

    /// The resources that have this defect on the node, and since when.
    pub(super) fn defects_of(&self, node: usize, defect: Defect) -> impl Iterator<Item = (Resource, Micros)> {
        let here = self.services.defects.iter().filter(move |active| active.nodes.contains(node_id(node)));
        here.filter(move |active| active.defect == defect && self.now < active.until).map(|it| (it.resource, it.since))
    }

    /// The resource stops working wherever it is active.
    pub fn end_resource(&mut self, resource: Resource) {
        let active = self.machines.iter_mut().filter_map(|machine| machine.host.held.get_mut(&resource));
        active.for_each(|held| held.works = false);
    }

    /// Somebody starts a resource without the agent, and gets around its guard.
    pub fn start_by_hand(&mut self, node: NodeId, resource: Resource) {
        self.count_service("starts by hand");
        self.services.meddled.extend(is_mount(resource).then_some(resource));
        self.machines[node.index()].host.devices.force(resource);
        self.machines[node.index()].host.held.entry(resource).or_insert(Held {
            works: true,
            by_agent: false,
            service: quorate::base::ServiceId::NONE,
            since: self.now,
        });
    }

    /// Ends all defects and programs, and stops the resources that were started by hand.
    pub fn repair_resources(&mut self) {
        self.services.defects.clear();
        self.machines.iter_mut().for_each(|machine| machine.host.devices.end_programs());
        self.machines.iter_mut().for_each(|machine| machine.host.held.retain(|_, held| held.by_agent));
    }
}
