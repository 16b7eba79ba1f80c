//! The guards of the devices on one machine, and the programs that try to write to them: X3 to X6, and X9.
//!
//! Each mount has a device of its own, which has the number of that resource. The checkers judge by the state of the
//! guards here, and never by what the core thinks of them.

use std::collections::BTreeMap;

use quorate::base::guards::Guarding;
use quorate::base::service::{Fault, Outcome, State};
use quorate::base::{NodeId, NodeSet};
use quorate::cluster::services::spec::ServiceSpec;

use super::specs::{devices_of, is_mount};
use super::state::{Access, Devices, Guard, Program};
use super::{Call, Defect, Resource};
use crate::queue::Micros;
use crate::world::machine::Power;
use crate::world::{World, node_id};

const EACCES: Fault = Fault::Errno(13);

impl Devices {
    fn guard(&self, device: Resource) -> Guard {
        self.guards.get(&device).copied().unwrap_or(Guard::Down)
    }

    fn is_lifted(&self, device: Resource) -> bool {
        matches!(self.guard(device), Guard::Lifted | Guard::Lent)
    }

    fn has_program(&self, test: impl Fn(&Program) -> bool) -> bool {
        self.programs.iter().any(test)
    }

    /// Has a program opened the device exclusively?
    pub fn is_claimed(&self, device: Resource) -> bool {
        self.has_program(|it| it.device == device && it.access == Access::Exclusive)
    }

    fn is_open(&self, device: Resource) -> bool {
        self.has_program(|it| it.device == device)
    }

    /// Is the program of a repair at work on any device?
    pub fn has_repair_at_work(&self) -> bool {
        self.has_program(|it| it.repairs)
    }

    pub fn is_lent(&self, spec: &ServiceSpec) -> bool {
        devices_of(spec).any(|device| self.guard(device) == Guard::Lent)
    }

    /// Root gets around the guard, as with `blockdev --setrw`.
    pub fn force(&mut self, device: Resource) {
        if self.guard(device) == Guard::Up {
            self.guards.remove(&device);
        }
    }

    pub fn end_programs(&mut self) {
        self.programs.clear();
    }

    /// An agent that has left lifts its guards once its key is gone.
    pub fn without_agent(self) -> Devices {
        Devices { guards: BTreeMap::new(), ..self }
    }
}

/// The devices whose guards an operation on this resource has to raise.
fn restored_by(spec: &ServiceSpec, resource: Resource, guarding: Guarding) -> impl Iterator<Item = Resource> + use<> {
    devices_of(spec)
        .filter(move |device| guarding.restores() || (guarding == Guarding::RestoreRest && *device >= resource))
}

impl World {
    fn devices(&self, node: usize) -> &Devices {
        &self.machines[node].host.devices
    }

    /// The guard of a mount's device on this machine.
    pub fn guard_of(&self, node: NodeId, device: Resource) -> Guard {
        self.devices(node.index()).guard(device)
    }

    /// The machines on which the guard of this device is in this state.
    pub fn with_guard(&self, device: Resource, guard: Guard) -> NodeSet {
        (0..self.machines.len()).filter(|node| self.devices(*node).guard(device) == guard).map(node_id).collect()
    }

    /// A program opens a device for writing, and keeps it open for this long. Returns whether it can write.
    pub fn open_device(&mut self, node: NodeId, device: Resource, access: Access, length: Micros) -> bool {
        let guard = self.guard_of(node, device);
        let is_taken = guard == Guard::Up || self.is_in_use(node.index(), device);
        if self.machines[node.index()].power != Power::On || (access == Access::Exclusive && is_taken) {
            return false;
        }
        self.log(|| format!("{node}: {access:?} writer on device {device}, guard {guard:?}"));
        self.count_service(format!("writers where the guard is {guard:?}").to_lowercase());
        let program = Program { device, access, repairs: guard == Guard::Lent, until: self.now + length };
        self.machines[node.index()].host.devices.programs.push(program);
        guard != Guard::Up
    }

    /// Does a mount or a program keep the agent from claiming the device?
    fn is_in_use(&self, node: usize, device: Resource) -> bool {
        let host = &self.machines[node].host;
        host.devices.is_claimed(device) || host.held.get(&device).is_some_and(|held| held.works)
    }

    /// The agent's keeper raises the guards of all devices that no service has released.
    pub(super) fn keep_guards(&mut self, node: usize) {
        let now = self.now;
        self.machines[node].host.devices.programs.retain(|program| now < program.until);
        if self.machines[node].power != Power::On {
            return;
        }
        self.check_guards_are_back(node);
        let devices: Vec<Resource> = self.machines[node].host.specs.iter().flat_map(devices_of).collect();
        let guards = &mut self.machines[node].host.devices.guards;
        guards.retain(|device, guard| *guard != Guard::Up || devices.contains(device));
        let defects = [Defect::GuardFails, Defect::GuardHangs, Defect::GuardIsLate];
        for device in devices {
            if !defects.into_iter().any(|defect| self.has_defect(node, device, defect)) {
                self.raise_unless_released(node, device);
            }
        }
    }

    /// Two services have one device while a configuration changes. It stays released if either says so.
    fn raise_unless_released(&mut self, node: usize, device: Resource) {
        if self.devices(node).guard(device) == Guard::Up {
            return;
        }
        let Some(core) = &self.machines[node].node else { return };
        let is_released = core.supervised().any(|it| it.is_released && devices_of(it.spec).any(|own| own == device));
        if !is_released {
            self.raise(node, device);
        }
    }

    fn raise(&mut self, node: usize, device: Resource) {
        if self.is_in_use(node, device) {
            return;
        }
        if self.devices(node).has_program(|it| it.device == device && it.repairs) {
            self.fail_service("X6", format!("n{} guards device {device} in the middle of its repair", node + 1));
        }
        self.machines[node].host.devices.guards.insert(device, Guard::Up);
    }

    /// The first part of a start. Returns false if a program keeps the guards from being lifted.
    pub(super) fn lift_guards(&mut self, node: usize, spec: &ServiceSpec, started: Resource) -> bool {
        let devices = self.devices(node);
        let is_mounted = |device: &Resource| *device < started && devices.guard(*device) == Guard::Lifted;
        if devices_of(spec).filter(|device| !is_mounted(device)).any(|device| devices.is_open(device)) {
            self.count_service("refused releases");
            return false;
        }
        for device in devices_of(spec) {
            let devices = &mut self.machines[node].host.devices;
            if !devices.is_lifted(device) {
                devices.guards.insert(device, Guard::Lifted);
            }
            self.check_one_release(node, device);
        }
        true
    }

    /// The result of a stop that has ended its resource, and has to restore the guards. `None` while that hangs.
    pub(super) fn restore_outcome(
        &self,
        node: usize,
        spec: &ServiceSpec,
        (stopped, guarding): (Resource, Guarding),
        done: Outcome,
    ) -> Option<Outcome> {
        let devices = self.devices(node);
        let missing = || restored_by(spec, stopped, guarding).filter(|device| devices.guard(*device) != Guard::Up);
        let has = |defect| missing().any(|device| self.has_defect(node, device, defect));
        let fault = match guarding {
            Guarding::RestoreAfterRepair if devices_of(spec).any(|device| devices.is_open(device)) => Fault::Written,
            _ if missing().any(|device| devices.is_claimed(device)) => Fault::Written,
            _ if missing().any(|device| device != stopped && self.is_in_use(node, device)) => Fault::Busy,
            _ if has(Defect::GuardHangs) => return None,
            _ if has(Defect::GuardFails) => EACCES,
            _ => return Some(done),
        };
        Some(Outcome::Failed(fault))
    }

    /// The result of a probe that has found no mount, and verifies the guard. `None` while that hangs.
    pub(super) fn verify_outcome(&self, node: usize, device: Resource) -> Option<Outcome> {
        match self.devices(node).guard(device) {
            Guard::Up => Some(Outcome::Done),
            _ if self.has_defect(node, device, Defect::GuardHangs) => None,
            _ if self.has_defect(node, device, Defect::GuardFails) => Some(Outcome::Warning(EACCES)),
            _ => Some(Outcome::Done),
        }
    }

    /// A probe of a mount has ended.
    pub(super) fn probed_device(&mut self, node: usize, device: Resource, outcome: Outcome) {
        match outcome {
            Outcome::Done => self.raise_unless_released(node, device),
            // The core cannot tell a program's claim from a mount by hand.
            Outcome::FoundExclusive if self.devices(node).is_claimed(device) => {
                self.services.meddled.insert(device);
            }
            _ => {}
        }
    }

    /// An operation has succeeded.
    pub(super) fn end_guarding(&mut self, node: usize, spec: &ServiceSpec, (resource, guarding): (Resource, Guarding)) {
        restored_by(spec, resource, guarding).for_each(|device| self.raise(node, device));
        for device in devices_of(spec) {
            if guarding == Guarding::ReleaseForRepair {
                self.machines[node].host.devices.guards.insert(device, Guard::Lent);
            }
        }
        match guarding {
            Guarding::ReleaseForRepair => self.count_service("repairs"),
            Guarding::RestoreRest => self.count_service("partial restores"),
            Guarding::RestoreAfterRepair => self.count_service("ended repairs"),
            _ => {}
        }
    }

    // ---- checkers ---------------------------------------------------------------------------------------------------

    /// X5: this node has just lifted a guard, so every other one that has done so is fenced.
    fn check_one_release(&mut self, node: usize, device: Resource) {
        let is_second = |other: &usize| {
            *other != node
                && self.devices(*other).is_lifted(device)
                && self.share_a_disk([node_id(node), node_id(*other)])
        };
        if let Some(other) = (0..self.machines.len()).find(is_second) {
            let text = format!("n{} and n{} have released device {device}, and neither is fenced", node + 1, other + 1);
            self.fail_service("X5", text);
        }
    }

    /// X5: under a guard, a mount would silently be read-only.
    pub(super) fn check_mount_is_released(&mut self, Call { node, resource, .. }: Call) {
        if is_mount(resource) && self.guard_of(node, resource) != Guard::Lifted {
            let guard = self.guard_of(node, resource);
            self.fail_service("X5", format!("{node} mounts device {resource}, whose guard is {guard:?}"));
        }
    }

    /// X4: a node that has let go of a service, or of its definition, has none of its guards lifted.
    fn check_guards_are_back(&mut self, node: usize) {
        let machine = &self.machines[node];
        let Some(core) = &machine.node else { return };
        let is_let_go = |device: &Resource| {
            let has_device = |spec: &ServiceSpec| devices_of(spec).any(|own| own == *device);
            let says_stopped =
                |index| self.report_of(node_id(node), index).is_some_and(|it| it.state == State::Stopped);
            core.services_are_stopped()
                || !core.supervised().any(|it| has_device(it.spec))
                || core.settings().services.iter().position(has_device).is_some_and(says_stopped)
        };
        let devices = &machine.host.devices;
        if let Some(device) = devices.guards.keys().copied().filter(|it| devices.is_lifted(*it)).find(is_let_go) {
            self.fail_service("X4", format!("n{} has let go of device {device} without its guard", node + 1));
        }
    }
}
