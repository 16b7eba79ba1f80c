//! Guards that fail, programs that try to write, and operators who repair. They come on top of `incidents`, in half of
//! the seeds with services, and have a random stream of their own.

use quorate::base::directives::{Flags, ServiceRequest, Verb};
use quorate::base::{NodeId, NodeSet, ServiceId};

use super::specs::devices_of;
use super::state::{Access, Guard};
use super::{Defect, Resource};
use crate::queue::{MS, Micros, S};
use crate::rng::Rng;
use crate::world::{World, node_id};

#[derive(Debug, Clone, Copy)]
enum Work {
    /// The guard is lost, and has this defect.
    Defect(Defect),
    /// A program opens a device on any node.
    Write,
    /// An operator stops a service, or asks for the repair of one that is stopped.
    Repair,
    /// Two operators do so at once.
    TwoRepairs,
    /// A command about a service that is being repaired, or about the node of the repair.
    Interfere(Verb),
}

/// What happens to the devices in this run.
#[derive(Debug, Clone)]
pub(super) struct Repairs {
    pub rng: Rng,
    works: Vec<Work>,
    /// The mean time between two of them.
    every: Micros,
    next: Micros,
}

impl Repairs {
    pub fn new(seed: u64) -> Repairs {
        use Verb::{Drain, Freeze, Move, Restart, Start, Stop, Thaw, Undrain};
        let mut rng = Rng::new(seed ^ 0x5157_4f52_4d00_0071);
        let defects = [Defect::GuardFails, Defect::GuardHangs, Defect::GuardIsLate];
        let mut works: Vec<Work> = defects.into_iter().filter(|_| rng.below(3) == 0).map(Work::Defect).collect();
        for verbs in [&[Stop][..], &[Move, Restart], &[Freeze, Thaw], &[Drain, Undrain]] {
            if rng.coin() {
                works.extend(verbs.iter().copied().map(Work::Interfere));
            }
        }
        works.extend([Work::Repair; 4]);
        works.extend([Work::TwoRepairs, Work::Write, Work::Write, Work::Interfere(Start), Work::Interfere(Start)]);
        if rng.coin() {
            works.clear();
        }
        Repairs { works, every: rng.magnitude(300 * MS, 5 * S), next: S, rng }
    }
}

fn request(verb: Verb, service: ServiceId, node: Option<NodeId>) -> ServiceRequest {
    ServiceRequest { verb, service, node, force: false }
}

impl World {
    /// Lets the next work on a device happen if it is due.
    pub(super) fn work_on_devices(&mut self) {
        let is_on = self.has_incidents();
        let Repairs { rng, works, every, next } = &mut self.services.repairs;
        if !is_on || works.is_empty() || self.now < *next {
            return;
        }
        *next = self.now + rng.between(1, 2 * *every);
        let [by, node, other] = [(); 3].map(|()| node_id(rng.below(self.machines.len() as u64) as usize));
        let specs = &self.machines[by.index()].host.specs;
        let all: Vec<_> = specs.iter().flat_map(|spec| devices_of(spec).map(|device| (spec.id, device))).collect();
        if all.is_empty() {
            return;
        }
        // Among many services, no two commands would ever meet.
        let (service, device) = rng.pick(&all[..all.len().min(3)]);
        let (work, length) = (rng.pick(works), rng.magnitude(500 * MS, 64 * S));
        let access = rng.pick(&[Access::Exclusive, Access::Shared]);
        let force = rng.below(8) == 0;
        self.log(|| format!("*** {work:?} ({node}, device {device}, {} ms)", length / MS));
        let lent = self.with_guard(device, Guard::Lent);
        for repairer in lent.iter() {
            self.open_device(repairer, device, access, length / 2);
        }
        match work {
            Work::Defect(defect) => {
                let choices = [NodeSet::of(node), self.holders_of(device).union(lent), self.settings.nodes];
                let nodes = self.services.repairs.rng.pick(&choices);
                self.lose_guard(defect, nodes, device, length);
            }
            Work::Write => _ = self.open_device(node, device, access, length),
            Work::Repair => self.type_repair(by, service, node),
            Work::TwoRepairs => [node, other].into_iter().for_each(|node| self.type_repair(node, service, node)),
            Work::Interfere(verb @ (Verb::Drain | Verb::Undrain)) => {
                self.request_service(by, request(verb, ServiceId::NONE, lent.first().or(Some(node))));
            }
            Work::Interfere(verb) => {
                let force = force && matches!(verb, Verb::Stop | Verb::Restart | Verb::Move);
                self.request_service(by, ServiceRequest { force, ..request(verb, service, None) });
            }
        }
    }

    fn type_repair(&mut self, by: NodeId, service: ServiceId, node: NodeId) {
        let view = self.view_of(by);
        let is_stopped = view.is_some_and(|(view, _)| view.directives.of(service).flags.contains(Flags::STOPPED));
        self.request_service(by, request(Verb::Stop, service, is_stopped.then_some(node)));
    }

    /// The device returns under another name on these nodes, and its new guard has a defect for a while.
    pub fn lose_guard(&mut self, defect: Defect, nodes: NodeSet, device: Resource, length: Micros) {
        self.add_defect(defect, nodes, device, length);
        let machines = self.machines.iter_mut().filter(|machine| nodes.contains(node_id(machine.index)));
        machines.for_each(|machine| machine.host.devices.force(device));
    }
}
