//! Carries out the core's operations on resources. Each runs in a child process with a process group of its own (see
//! `crate::resource`), so that it can neither block the loop nor use its memory, and can be killed as a whole.

mod child;
mod runner;

use std::process::Stdio;

use rustix::event::PollFd;

use rustix::process::Pid;

use super::operator::event_log::EventLog;
use super::workload::gate;
use crate::base::limits::SERVICES_MAX;
use crate::base::{NodeId, ServiceId};
use crate::cluster::event::{Action, Event};
use crate::config::Cluster;
use crate::config::service::{Kind, Services};
use crate::resource::task::Task;
use crate::resource::unit::{self, Unit};
use runner::{Job, Runner};

/// The resources of all services on this node.
pub struct Resources {
    node: NodeId,
    emulated: bool,
    /// The configuration that `services` comes from. A service is stopped by the one that started it (rule V2).
    version: u32,
    services: Services,
    runners: heapless::Vec<Runner, SERVICES_MAX>,
}

impl Resources {
    /// Also guards the units, which in an initramfs happens before systemd could start them.
    pub fn new(cluster: &Cluster, node: NodeId, emulated: bool) -> Box<Resources> {
        let runners = heapless::Vec::new();
        let mut resources = Box::new(Resources { node, emulated, version: 0, services: Services::NONE, runners });
        resources.adopt(cluster);
        resources
    }

    /// Switches to the active configuration once the core supervises its services.
    pub fn follow(&mut self, supervised_version: u32, cluster: &Cluster) {
        if supervised_version == cluster.version && self.version != cluster.version {
            self.adopt(cluster);
        }
    }

    fn adopt(&mut self, cluster: &Cluster) {
        if !self.emulated {
            guard_units(&self.services, &cluster.services);
        }
        self.version = cluster.version;
        self.runners.retain_mut(|runner| {
            let digest = |services: &Services| services.get(runner.service).map(|service| service.resources_digest());
            let (before, now) = (digest(&self.services), digest(&cluster.services));
            if now != before {
                // The old resources are stopped, and others take their places.
                runner.memories = Default::default();
            }
            if now.is_none() {
                runner.abandon();
            }
            now.is_some()
        });
        self.services.clone_from(&cluster.services);
        for service in cluster.services.iter() {
            if self.runner(service.id()).is_none() {
                // Cannot overflow: same capacity.
                let _ = self.runners.push(Runner::new(service.id()));
            }
        }
    }

    fn runner(&mut self, service: ServiceId) -> Option<&mut Runner> {
        self.runners.iter_mut().find(|runner| runner.service == service)
    }

    /// Takes the action if it is an operation on a resource. `turn` begins it.
    pub fn submit(&mut self, asked_ms: u64, action: &Action) {
        if let Action::Resource { op, service, resource, operation, timeout_ms } = *action
            && let Some(runner) = self.runner(service)
        {
            let deadline_ms = asked_ms + u64::from(timeout_ms);
            runner.submit(Job { op, resource: resource.into(), operation, asked_ms, deadline_ms });
        }
    }

    /// The result of an operation that has ended or timed out.
    pub fn collect(&mut self, now_ms: u64, event_log: &mut EventLog) -> Option<Event<'static>> {
        self.runners.iter_mut().find_map(|runner| {
            let service = runner.service;
            let (op, outcome) = runner.collect(now_ms, &mut |line| event_log.note_output(now_ms, service, line))?;
            Some(Event::ResourceDone { op, outcome })
        })
    }

    /// Passes the lease on, and begins the operation that has waited longest. One process per turn keeps turns short.
    pub fn turn(&mut self, now_ms: u64, lease_ms: u64, shutting_down: bool, cluster: &Cluster) {
        self.runners.iter_mut().for_each(|runner| runner.tend(lease_ms, now_ms));
        let ready = self.runners.iter_mut().filter_map(|runner| Some((runner.ready()?, runner)));
        let Some((job, runner)) = ready.min_by_key(|(job, _)| job.op) else { return };
        let task = self.services.get(runner.service).and_then(|service| {
            let resource = service.resources.iter().nth(job.resource)?;
            let mounts = service.resources.iter().take(job.resource).filter_map(|earlier| match &earlier.kind {
                Kind::Mount { device, directory, .. } => Some([device.clone(), directory.clone()]),
                _ => None,
            });
            Some(Task {
                op: job.op,
                operation: job.operation,
                kind: resource.kind.clone(),
                service: service.name.clone(),
                resource: job.resource as u8,
                dependent: service.resources.iter().take(job.resource).any(|earlier| !earlier.kind.is_endpoint()),
                mounts: mounts.collect(),
                memory: runner.memories[job.resource],
                trust_stop: resource.trust_stop,
                outside: service.outside,
                check_ms: resource.check_ms,
                deadline_ms: job.deadline_ms,
                lease_ms,
                node: cluster.node(self.node).map(|node| node.name.clone()).unwrap_or_default(),
                data: cluster.data.iter().map(|disk| disk.device.clone()).collect(),
                emulated: self.emulated,
                shutting_down,
            })
        });
        runner.begin(job, task);
    }

    /// The longest time that stopping all services may take, including a start that has to end first.
    pub fn stop_ms(&self) -> u64 {
        let times_ms = self.services.iter().map(|service| {
            let start_ms = service.resources.iter().map(|resource| resource.start_ms).max().unwrap_or(0);
            service.resources.iter().fold(u64::from(start_ms), |sum_ms, resource| sum_ms + u64::from(resource.stop_ms))
        });
        times_ms.max().unwrap_or(0)
    }

    /// True if there are no services.
    pub fn is_empty(&self) -> bool {
        self.runners.is_empty()
    }

    /// True while a start or a stop is in flight.
    pub fn is_busy(&self) -> bool {
        self.runners.iter().any(Runner::is_busy)
    }

    /// True if this child, which has ended, must not be reaped yet.
    pub fn keeps(&mut self, pid: Pid) -> bool {
        self.runners.iter_mut().any(|runner| runner.keeps(pid))
    }

    /// When the loop has to run again.
    pub fn deadline_ms(&self, now_ms: u64) -> u64 {
        self.runners.iter().filter_map(|runner| runner.deadline_ms(now_ms)).min().unwrap_or(u64::MAX)
    }

    /// The conditions of poll(2) for the operations that run.
    pub fn descriptors(&self) -> impl Iterator<Item = PollFd<'_>> {
        self.runners.iter().filter_map(Runner::descriptor)
    }
}

/// Removes the drop-ins of dropped units and writes those of new ones. They are in /run, which does not block.
fn guard_units(before: &Services, now: &Services) {
    let mut changed = false;
    for (services, others, guards) in [(before, now, false), (now, before, true)] {
        for resource in services.iter().flat_map(|service| service.resources.iter().collect::<Vec<_>>()) {
            let Kind::Unit(name) = &resource.kind else { continue };
            if others.iter().any(|other| other.resources.iter().any(|other| other.kind == resource.kind)) {
                continue;
            }
            changed = true;
            if let Err(error) = if guards { Unit(name).guard() } else { Unit(name).unguard() } {
                log::error!("cannot update the drop-in that keeps {name} from starting on other nodes: {error}");
            }
        }
    }
    // Otherwise the generator goes on guarding the units of the file, which is safe.
    let _ = unit::take_over_guards();
    if changed && unit::has_systemd() {
        let mut reload = gate::this_binary("child");
        // The loop reaps it like an orphan.
        if let Err(error) = reload.args(["--", "run", "systemctl", "daemon-reload"]).stdout(Stdio::null()).spawn() {
            log::error!("cannot start `systemctl daemon-reload`: {error}; run it by hand");
        }
    }
}
