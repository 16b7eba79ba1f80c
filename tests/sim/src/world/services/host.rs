//! The agent's operations on the resources of one machine.

use std::ops::Range;

use quorate::base::guards::Guarding;
use quorate::base::service::{Fault, Operation, Outcome, STANDSTILL_MS, ServiceReport};
use quorate::base::{NodeId, NodeSet, ServiceId};
use quorate::cluster::event::{Op, System};
use quorate::cluster::services::Supervised;
use quorate::cluster::services::spec::ServiceSpec;

use super::specs::{is_daemon, is_endpoint, is_mount, is_required, needed_of, resources_of};
use super::state::{Held, Host, Job};
use super::{Call, Defect, Resource};
use crate::fault::DeadStop;
use crate::queue::{MS, Micros, S};
use crate::world::machine::{Input, Power};
use crate::world::{Due, World, node_id};

const EIO: Fault = Fault::Errno(5);

/// For this long after a boot, a missing mount counts as under way. The agent waits longer than most worlds last.
const MOUNT_UNDER_WAY: Micros = 30 * S;

impl Host {
    /// The agent has left, and the system goes on without it.
    pub(in crate::world) fn forget_agent(&mut self) {
        let (held, shutting_down) = (std::mem::take(&mut self.held), self.reboot_by.is_some());
        let devices = std::mem::take(&mut self.devices).without_agent();
        *self = Host { held, devices, up_at: self.up_at, shutting_down, reboot_by: self.reboot_by, ..Host::default() };
    }

    /// Has its agent been told that the root disk fails?
    pub(super) fn root_fails(&self) -> bool {
        self.reported.is_some_and(|(system, _)| system == System::RootFails)
    }

    pub(super) fn holds_part_of(&self, spec: &ServiceSpec) -> bool {
        self.held.range(resources_of(spec)).next().is_some()
    }

    /// Does it hold a part of the service that its agent has started?
    pub(super) fn owns(&self, spec: &ServiceSpec) -> bool {
        self.held.range(resources_of(spec)).any(|(_, held)| held.by_agent)
    }

    /// Has the stop of one of these resources begun, and not succeeded?
    pub(super) fn is_stopping(&self, resources: Range<Resource>) -> bool {
        let is_stop = |job: &Job| resources.contains(&job.resource) && job.operation == Operation::Stop;
        self.jobs.iter().any(is_stop) || self.stuck.range(resources).next().is_some()
    }

    pub(super) fn runs(&self, spec: &ServiceSpec) -> bool {
        self.runs_all(needed_of(spec))
    }

    pub(super) fn runs_all(&self, mut resources: Range<Resource>) -> bool {
        resources.all(|resource| is_required(resource) || self.held.get(&resource).is_some_and(|held| held.works))
    }

    /// Is the resource optional in the definition by which the agent works?
    pub(super) fn is_optional(&self, service: ServiceId, resource: Resource) -> bool {
        self.specs.iter().any(|spec| spec.id == service && resource >= needed_of(spec).end)
    }
}

impl World {
    pub(in crate::world) fn boot_host(&mut self, node: usize) {
        if self.has_incidents() {
            let length = self.services.rng.magnitude(100 * MS, 25 * S);
            self.delay_system(node_id(node), length);
        }
        let enabled: Vec<_> = self.defects_of(node, Defect::Enabled).collect();
        enabled.into_iter().for_each(|(daemon, _)| self.start_by_hand(node_id(node), daemon));
    }

    /// The operating system of a node that has just booted is up after this time.
    pub fn delay_system(&mut self, node: NodeId, by: Micros) {
        self.machines[node.index()].host.up_at = self.now + by;
    }

    /// The node's operating system begins to shut down.
    pub fn shut_down(&mut self, node: NodeId) {
        self.machines[node.index()].host.shutting_down = true;
    }

    /// A shutdown that cannot be called off. The machine goes down when its services have stopped, or after this time.
    pub fn shut_down_within(&mut self, node: NodeId, limit: Micros) {
        self.shut_down(node);
        self.machines[node.index()].host.reboot_by.get_or_insert(self.now + limit);
    }

    /// The node's services may run again, as after a leave that was called off.
    pub fn call_off_shutdown(&mut self, node: NodeId) {
        let host = &mut self.machines[node.index()].host;
        host.shutting_down = host.reboot_by.is_some();
    }

    /// Whether a node that shuts down need not wait for its services any longer.
    pub fn services_are_stopped(&self, node: NodeId) -> bool {
        let machine = &self.machines[node.index()];
        let knows = machine.host.reported == Some((System::ShuttingDown, machine.boot));
        !self.has_services() || (knows && machine.node.as_ref().is_some_and(|core| core.services_are_stopped()))
    }

    /// The agent's work after a step of the core.
    pub(in crate::world) fn host_stepped(&mut self, node: usize, input: &Input) {
        if !self.has_services() {
            return;
        }
        let machine = &mut self.machines[node];
        let Some(core) = &machine.node else { return };
        let specs = || core.supervised().map(|it| it.spec);
        if !specs().eq(&machine.host.specs) {
            let is_known = |spec| machine.host.specs.contains(spec) || core.settings().services.contains(spec);
            assert!(specs().all(is_known), "the agent has no other definition");
            let before = std::mem::replace(&mut machine.host.specs, specs().cloned().collect());
            let is_changed = |new: &&ServiceSpec| {
                before.iter().any(|old| old.id == new.id && old.resources_digest != new.resources_digest)
            };
            let kept = specs().filter(is_changed).filter(|new| machine.host.owns(new));
            for service in kept.map(|spec| spec.id).collect::<Vec<_>>() {
                machine.host.reasons.changed.insert(service.0);
                *self.counters.services.entry("changes that keep resources".into()).or_default() += 1;
            }
            let starting = core.supervised().filter(|it| it.is_starting).flat_map(|it| resources_of(it.spec));
            machine.host.inherited = machine.host.held.keys().copied().chain(starting).collect();
        }
        self.note_reasons(node, input);
    }

    /// Carries out `Action::Resource`.
    pub(in crate::world) fn begin_operation(
        &mut self,
        node: usize,
        op: Op,
        (service, index): (ServiceId, u8),
        (operation, guarding): (Operation, Guarding),
        timeout_ms: u32,
    ) {
        let machine = &self.machines[node];
        let spec = machine.host.specs.iter().find(|spec| spec.id == service).expect("a configured service").clone();
        let resource = resources_of(&spec).nth(index.into()).expect("a configured resource");
        let view = machine.node.as_ref().and_then(|core| core.followed()).expect("a member").0.id;
        let is_up = machine.marked && self.now >= machine.host.up_at;
        if !is_up || machine.host.jobs.iter().any(|job| job.service == service && !job.operation.only_reads()) {
            self.fail_service("V1", format!("n{}: {operation:?} of resource {resource} comes too early", node + 1));
        }
        let call = Call { at: self.now, node: node_id(node), resource, operation };
        if !operation.only_reads() {
            self.count_service(if operation == Operation::Start { "starts" } else { "stops" });
            self.log(|| {
                format!("n{}: {operation:?} resource {resource} of {service:?} ({guarding:?}, op {op})", node + 1)
            });
        }
        let starts = operation == Operation::Start && guarding != Guarding::ReleaseForRepair;
        if guarding == Guarding::ReleaseForRepair {
            self.check_repair(call, &spec, view);
        } else {
            self.check_call(call, &spec, view);
            self.check_reason(call, &spec, view);
        }
        self.services.calls.push(call);
        let is_refused = guarding.releases() && !self.lift_guards(node, &spec, resource);
        if starts && !is_refused {
            self.check_mount_is_released(call);
        }
        if starts {
            let machine = &mut self.machines[node];
            let pending = machine.node.as_ref().and_then(|core| core.pending_service_request());
            machine.host.typed.retain(|typed| typed.service != service || Some(*typed) == pending);
            machine.host.started_under.insert(service.0, view);
        }
        let begun_ms = self.machines[node].clock.ms(self.now);
        let deadline_ms = begun_ms + u64::from(timeout_ms);
        let slow = self.has_defect(node, resource, Defect::Slow);
        let ready =
            self.now + if slow { self.services.rng.between(S, 4 * S) } else { self.services.rng.between(MS, 40 * MS) };
        self.queue.push(ready, Due::Host(node));
        let host = &mut self.machines[node].host;
        host.jobs.retain(|job| job.service != service);
        host.jobs.push(Job {
            op,
            service,
            resource,
            operation,
            guarding,
            is_refused,
            ready,
            deadline: self.now + u64::from(timeout_ms) * MS,
            begun_ms,
            deadline_ms,
        });
        if starts && !is_required(resource) {
            host.stuck.remove(&resource);
            host.held.insert(resource, Held { works: false, by_agent: true, service, since: self.now });
            self.check_holders();
        }
    }

    /// Tells the agent the state of its system, and the results of its operations.
    pub(in crate::world) fn poll_host(&mut self, node: usize) {
        let reboot_by = self.machines[node].host.reboot_by;
        if reboot_by.is_some_and(|by| self.now >= by || self.services_are_stopped(node_id(node))) {
            return self.kill(node, "shutdown");
        }
        self.keep_guards(node);
        while self.machines[node].power == Power::On
            && self.machines[node].node.is_some()
            && let Some(input) = self.next_system_state(node).or_else(|| self.next_result(node))
        {
            self.give(node, self.machines[node].boot, input);
        }
        self.record_failed_starts(node);
    }

    /// Nodes with an even id keep a file over a reboot. The others stand for images, which have no local disk.
    fn record_failed_starts(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let has_files = node % 2 == 1 && machine.power == Power::On && self.now >= machine.host.up_at;
        let Some(core) = machine.node.as_ref().filter(|core| has_files && core.service_overview().is_some()) else {
            return;
        };
        let boot = machine.boot;
        if machine.host.recalled_by.replace(boot) == Some(boot) {
            machine.failed_starts = core.failed_starts().collect();
            return;
        }
        for start in machine.failed_starts.clone() {
            self.give(node, boot, Input::StartFailedBefore(start));
        }
    }

    fn next_system_state(&mut self, node: usize) -> Option<Input> {
        let root_fails = self.defects_of(node, Defect::RootFails).next().is_some();
        let machine = &mut self.machines[node];
        let system = match machine.host.shutting_down {
            true => System::ShuttingDown,
            false if self.now < machine.host.up_at => return None,
            false if root_fails => System::RootFails,
            false => System::Up,
        };
        let reported = (system, machine.boot);
        (machine.host.reported.replace(reported) != Some(reported)).then_some(Input::System(system))
    }

    fn next_result(&mut self, node: usize) -> Option<Input> {
        let mut ready = self.machines[node].host.jobs.iter().filter(|job| self.now >= job.ready);
        let (job, outcome) = ready.find_map(|job| {
            let timeout =
                (self.now >= job.deadline && !self.is_repairing(node, job)).then_some(Outcome::Failed(Fault::TimedOut));
            Some((*job, self.outcome_with_guards(node, job).or(timeout)?))
        })?;
        let Job { op, service, resource, operation, guarding, deadline_ms, .. } = job;
        let works = !self.has_defect(node, resource, Defect::Crashes);
        let machine = &mut self.machines[node];
        let host = &mut machine.host;
        host.jobs.retain(|job| job.op != op);
        if operation == Operation::Check && machine.clock.ms(self.now) > deadline_ms + 1_000 {
            // The script's own timeout has counted a pause. That is no reason for a stop.
            return Some(Input::ResourceDone(op, Outcome::Failed(Fault::TimedOut)));
        }
        let must_be_repeated = self.must_be_repeated(node, &job, outcome);
        let host = &mut self.machines[node].host;
        match (operation, outcome) {
            (Operation::Start, _) if guarding == Guarding::ReleaseForRepair => {}
            (Operation::Start, Outcome::Done) => _ = host.held.entry(resource).and_modify(|held| held.works = works),
            (Operation::Stop, Outcome::Done | Outcome::DoneAfterIoError) => {
                _ = (host.held.remove(&resource), host.stuck.remove(&resource));
                if self.has_writes_of(node, resource) {
                    self.count_service("stops that give writes up");
                    self.abandon_writes(node, resource);
                    let disk = self.disk_of(resource);
                    self.disks[disk].paths[node].gave_up = outcome == Outcome::Done;
                }
            }
            (Operation::Check, Outcome::Done | Outcome::DoneWithErrorMark | Outcome::Warning(_)) => {
                host.reasons.passed(service, resource);
                self.services.checked.insert(resource);
            }
            (Operation::Stop, _) => _ = host.stuck.insert(resource),
            (Operation::Probe, _) if is_mount(resource) => self.probed_device(node, resource, outcome),
            _ => {}
        }
        if guarding != Guarding::Keep && !matches!(outcome, Outcome::Failed(_)) {
            let spec = self.spec_of(node, &job).clone();
            self.end_guarding(node, &spec, (resource, guarding));
        }
        let disk = self.disk_of(resource);
        let host = &mut self.machines[node].host;
        if outcome.is_io_error() {
            host.reasons.disk_faults.insert(disk, self.now);
        }
        // S15: such a failure is a reason to stop this resource, and no other.
        if host.is_optional(service, resource) {
            if matches!(outcome, Outcome::Failed(_)) && operation != Operation::Probe {
                host.reasons.failed_optional.insert(resource);
                self.count_service("failed optional resources");
            } else if operation == Operation::Start {
                host.reasons.failed_optional.remove(&resource);
            }
        } else if let Outcome::Failed(fault) = outcome
            && operation != Operation::Probe
            && guarding != Guarding::ReleaseForRepair
            && fault != Fault::Upgrading
            && !must_be_repeated
        {
            let lasts = fault == Fault::NoLink || is_required(resource) || operation == Operation::Start;
            host.reasons.failed(service, lasts.then_some(resource));
            self.count_service(format!("failed {operation:?}s").to_lowercase());
        }
        Some(Input::ResourceDone(op, outcome))
    }

    /// S11: a check without a clear answer is no reason for a stop until that has lasted for three time limits.
    fn must_be_repeated(&mut self, node: usize, job: &Job, outcome: Outcome) -> bool {
        let machine = &mut self.machines[node];
        let host = &mut machine.host;
        if job.operation != Operation::Check
            || !matches!(outcome, Outcome::Failed(Fault::TimedOut | Fault::CheckFailed(_)))
        {
            if !matches!(outcome, Outcome::Failed(_)) {
                host.unanswered_ms.remove(&job.resource);
            }
            return false;
        }
        let since_ms = *host.unanswered_ms.entry(job.resource).or_insert(job.begun_ms);
        let specs = host.specs.iter().filter(|spec| spec.id == job.service);
        let mut resources = specs.flat_map(|spec| resources_of(spec).zip(&spec.resources));
        let Some((_, resource)) = resources.find(|(number, _)| *number == job.resource) else { return false };
        // The core may read its clock a little later, and does not count a longer standstill.
        machine.clock.ms(self.now) + STANDSTILL_MS < since_ms + 3 * u64::from(resource.check_timeout_ms)
    }

    fn supervised(&self, node: usize, job: &Job) -> Option<Supervised<'_>> {
        self.machines[node].node.as_ref()?.supervised().find(|it| it.spec.id == job.service)
    }

    /// Does the agent let this operation go on past its limit?
    fn is_repairing(&self, node: usize, job: &Job) -> bool {
        job.operation == Operation::Start
            && self.has_defect(node, job.resource, Defect::NeedsRepair)
            && self.supervised(node, job).is_some_and(|it| it.is_starting)
    }

    /// The definition for a start or a stop. The core keeps it while one is in flight.
    fn spec_of(&self, node: usize, job: &Job) -> &ServiceSpec {
        self.machines[node].host.specs.iter().find(|spec| spec.id == job.service).expect("a supervised service")
    }

    /// The result of an operation if it ended now; `None` while it hangs.
    fn outcome_with_guards(&self, node: usize, job: &Job) -> Option<Outcome> {
        if job.is_refused {
            return Some(Outcome::Failed(Fault::Written));
        }
        match self.outcome(node, job)? {
            Outcome::Done if job.operation == Operation::Probe && is_mount(job.resource) => {
                self.verify_outcome(node, job.resource)
            }
            done @ (Outcome::Done | Outcome::DoneAfterIoError)
                if job.guarding.restores() || job.guarding == Guarding::RestoreRest =>
            {
                self.restore_outcome(node, self.spec_of(node, job), (job.resource, job.guarding), done)
            }
            outcome => Some(outcome),
        }
    }

    /// That result as far as the resource itself decides it.
    fn outcome(&self, node: usize, job: &Job) -> Option<Outcome> {
        use Operation::{Check, Probe, Start, Stop};
        let has = |defect| self.has_defect(node, job.resource, defect);
        let held = self.machines[node].host.held.get(&job.resource);
        let endpoint = is_endpoint(job.resource);
        let index = self.disk_of(job.resource);
        let (disk, dead_stop) = (&self.disks[index], self.options.dead_stop);
        let path = &disk.paths[node];
        let is_dead = !endpoint && (path.unplugged || path.hung_until > self.now);
        let fails_all = disk.unmapped_until > self.now || path.errors == 1_000_000;
        let is_daemon = is_daemon(job.resource);
        let is_claimed = self.machines[node].host.devices.is_claimed(job.resource);
        let is_forgotten = || is_daemon && self.supervised(node, job).is_some_and(|it| it.is_forgotten);
        let has_typo = || {
            let spec = self.spec_of(node, job);
            resources_of(spec).zip(&spec.resources).any(|(number, it)| number == job.resource && self.has_typo(it))
        };
        let is_fresh = self.now < self.machines[node].host.up_at + MOUNT_UNDER_WAY;
        let fault = match job.operation {
            // Operators forget only a daemon that has ended.
            Stop if is_forgotten() => return Some(Outcome::Done),
            Start if is_daemon && self.machines[node].host.reboot_by.is_some() => Fault::Shutdown,
            Start if has(Defect::NeedsRepair) => return None,
            operation if has(Defect::Hangs(operation)) => return None,
            Start if has_typo() => Fault::Misconfigured,
            operation if has(Defect::Fails(operation)) => Fault::Exit(1),
            _ if has(Defect::Broken) => Fault::Exit(127),
            Probe if is_required(job.resource) && has(Defect::NotMounted) && is_fresh => Fault::MountUnderWay,
            _ if is_required(job.resource) && has(Defect::NotMounted) => Fault::NotMounted,
            _ if is_required(job.resource) && has(Defect::CheckSays(Fault::Inactive)) => Fault::Inactive,
            _ if is_required(job.resource) => return Some(Outcome::Done),
            Probe if held.is_some() || is_claimed || has(Defect::SaysRunning) => {
                return Some(if is_mount(job.resource) { Outcome::FoundExclusive } else { Outcome::Found });
            }
            Start if is_claimed => Fault::Busy,
            Check if has(Defect::CheckSays(Fault::Upgrading)) => Fault::Upgrading,
            Check if has(Defect::CheckSays(Fault::Upgraded)) => Fault::Upgraded,
            Check if has(Defect::CheckSays(Fault::CheckFailed(1))) => Fault::CheckFailed(1),
            Probe | Start | Check if endpoint && has(Defect::NoLink) => Fault::NoLink,
            Stop if is_dead && dead_stop == DeadStop::Reports => return Some(Outcome::DoneAfterIoError),
            Stop if is_dead && dead_stop == DeadStop::Succeeds => return Some(Outcome::Done),
            // The initiator queues commands while it has no session.
            Start | Check | Stop if is_dead => return None,
            Stop if self.has_writes_of(node, job.resource) => return None,
            Probe if is_mount(job.resource) && fails_all => Fault::Io,
            Start | Check if !endpoint && fails_all => EIO,
            Start if !endpoint && !disk.target.lets_write(self.nexus_of(node, index)) => EIO,
            Check if !held.is_some_and(|held| held.works) || (endpoint && !self.has_lease(node)) => Fault::NotRunning,
            Probe if has(Defect::Warns(Probe)) => return Some(Outcome::Warning(Fault::TooSmall)),
            Check if has(Defect::Warns(Check)) => return Some(Outcome::Warning(Fault::WriteHangs)),
            Check if is_mount(job.resource) && has(Defect::NeedsRepair) => return Some(Outcome::DoneWithErrorMark),
            _ => return Some(Outcome::Done),
        };
        Some(Outcome::Failed(fault))
    }

    /// The mounts that work and that the agent has started. One that is being stopped writes no more.
    pub(crate) fn writing_resources(&self, node: usize) -> Vec<Resource> {
        let Host { held, jobs, .. } = &self.machines[node].host;
        let is_stopping =
            |resource| jobs.iter().any(|job| (job.resource, job.operation) == (resource, Operation::Stop));
        let started = held.iter().filter(|(_, held)| held.works && held.by_agent);
        started
            .map(|(resource, _)| *resource)
            .filter(|resource| is_mount(*resource) && !is_stopping(*resource))
            .collect()
    }

    /// The agent withdraws its addresses while this is false.
    pub(super) fn has_lease(&self, node: usize) -> bool {
        let machine = &self.machines[node];
        machine.node.as_ref().is_some_and(|core| machine.clock.ms(self.now) < core.service_lease_ms())
    }

    /// The report of a node on the service with this index.
    pub fn report_of(&self, node: NodeId, service: usize) -> Option<ServiceReport> {
        Some(self.machines[node.index()].node.as_ref()?.service_overview()?.report(service, node))
    }

    /// The machines on which this resource may be active.
    pub fn holders_of(&self, resource: Resource) -> NodeSet {
        let holders = self.machines.iter().filter(|machine| machine.host.held.contains_key(&resource));
        holders.map(|machine| node_id(machine.index)).collect()
    }

    /// The machines that answer clients on this address.
    pub fn answering(&self, address: Resource) -> NodeSet {
        let answers = |node: usize| self.machines[node].host.held[&address].works && self.has_lease(node);
        self.holders_of(address).iter().filter(|node| answers(node.index())).collect()
    }
}
