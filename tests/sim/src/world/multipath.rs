//! Several paths to the first data disk: the product's `scsi::paths` between core and target, and a multipath map that
//! spreads the applications' writes over its paths.

use std::collections::BTreeMap;

use quorate::base::{NodeId, PrKey};
use quorate::scsi::paths::{Job, Output, POLL_MS, Paths};
use quorate::scsi::{PrCommand, PrError, PrOutcome, PrReply};

use super::machine::Power;
use super::{CLUSTER, Due, SESSION, World, node_id};
use crate::queue::{MS, Micros};
use crate::unit::{Effects, Nexus};

/// The distance between two initiator ports of a machine.
const PORT: Nexus = 128;

/// The condition of a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Link {
    /// Works.
    Good,
    /// Commands fail at once.
    Cut,
    /// Commands wait until the path works again, and are executed even if they have timed out.
    Hangs,
    /// Only the next REGISTER waits in that way.
    DelaysRegister,
    /// Each command takes 300 ms.
    Slow,
}

/// A scheduled event of the paths.
#[derive(Debug, Clone, Copy)]
pub(super) enum PathDue {
    /// The disk's thread polls for the core's command with this ticket.
    Poll(usize, u64),
    /// A job takes effect.
    Land(u64),
}

#[derive(Debug, Clone)]
struct Device {
    nexus: Nexus,
    link: Link,
    mapped: bool,
    /// The ticket of the REGISTER that `DelaysRegister` has caught.
    delayed: Option<u64>,
}

#[derive(Debug, Clone)]
struct Host {
    boot: u32,
    paths: Paths,
    devices: Vec<Device>,
    /// The ticket of the core's command, and whether the node had been fenced before it.
    pending: Option<(u64, bool)>,
    /// The key was preempted while the gate was open.
    fenced: bool,
}

#[derive(Debug, Clone, Copy)]
struct Flight {
    node: usize,
    index: usize,
    job: Job,
    /// When the initiator gives up; `None` once it has.
    timeout: Option<Micros>,
}

/// The paths of all machines. There are no hosts in a world with single paths.
#[derive(Debug, Clone, Default)]
pub(super) struct Multipath {
    hosts: Vec<Host>,
    flights: BTreeMap<u64, Flight>,
    ports: Nexus,
    refused: u64,
}

impl World {
    /// Gives every machine this many paths. Call it before they boot.
    pub fn use_paths(&mut self, count: Nexus) {
        let host = |node| {
            let device = |port| Device { nexus: node + port * PORT, link: Link::Good, mapped: true, delayed: None };
            let devices = (0..count).map(device).collect();
            Host { boot: u32::MAX, paths: Paths::new(0, None), devices, pending: None, fenced: false }
        };
        self.multipath.hosts = (0..self.machines.len() as Nexus).map(host).collect();
        self.multipath.ports = count;
    }

    /// Changes the condition of a path.
    pub fn set_link(&mut self, node: NodeId, index: usize, link: Link) {
        self.tell(|| format!("n{node}: path {index} is {link:?}"));
        let device = &mut self.multipath.hosts[node.index()].devices[index];
        device.link = link;
        if device.delayed.take().is_some() {
            // A unit attention would stop the late REGISTER, but multipathd's path checker may have taken it.
            let _ = self.disks[0].target.tool(device.nexus, PrCommand::TestUnitReady);
        }
    }

    /// Makes a path another I_T nexus, without any sign of that on its machine.
    pub fn renew_path(&mut self, node: NodeId, index: usize) {
        self.multipath.hosts[node.index()].devices[index].nexus = node.index() as Nexus + self.multipath.ports * PORT;
        self.multipath.ports += 1;
    }

    /// Gives each path of a machine a new session under its present initiator name.
    pub fn renew_sessions_of_paths(&mut self, node: NodeId) {
        self.multipath.hosts[node.index()].devices.iter_mut().for_each(|device| device.nexus += SESSION);
    }

    /// Deletes a path device, which ends its commands, and creates it again. udev keeps the new one out of the map.
    pub fn rescan_path(&mut self, node: NodeId, index: usize) {
        self.tell(|| format!("n{node}: path {index} is a new device"));
        let node = node.index();
        self.multipath.flights.retain(|_, flight| (flight.node, flight.index) != (node, index));
        let host = &mut self.multipath.hosts[node];
        host.paths.done(index, Err(PrError::Transport), self.machines[node].clock.ms(self.now));
        host.paths.remove(index);
        host.paths.add(index);
        host.devices[index].mapped = false;
    }

    /// Whether a REGISTER waits on this path.
    pub fn delays_register(&self, node: NodeId, index: usize) -> bool {
        self.multipath.hosts[node.index()].devices[index].delayed.is_some()
    }

    /// Whether the path is in the map and has the node's key.
    pub fn path_in_use(&self, node: NodeId, index: usize) -> bool {
        let device = &self.multipath.hosts[node.index()].devices[index];
        device.mapped && self.disks[0].target.key_of(device.nexus) == Some(self.key_of(node))
    }

    /// The number of writes that the reservation has refused to nodes that were not fenced.
    pub fn writes_refused_to_members(&self) -> u64 {
        self.multipath.refused
    }

    /// The I_T nexus that a write takes; `None` if the map has no working path.
    pub(super) fn nexus_of_write(&mut self, node: usize, disk: usize) -> Option<Nexus> {
        let Some(host) = self.multipath.hosts.get(node).filter(|_| disk == 0) else {
            return Some(self.disks[disk].nexuses[node]);
        };
        let works = |device: &&Device| device.mapped && !matches!(device.link, Link::Cut | Link::Hangs);
        let nexuses: Vec<Nexus> = host.devices.iter().filter(works).map(|device| device.nexus).collect();
        let nexus = (!nexuses.is_empty()).then(|| self.rng.pick(&nexuses))?;
        let member = self.machines[node].gate_open && !host.fenced;
        self.multipath.refused += u64::from(member && !self.disks[0].target.lets_write(nexus));
        Some(nexus)
    }

    /// Passes a command of the core to the paths. False if the disk has a single path.
    pub(super) fn submit_to_paths(&mut self, node: usize, disk: usize, ticket: u64, command: PrCommand) -> bool {
        let Some(host) = self.multipath.hosts.get_mut(node).filter(|_| disk == 0) else { return false };
        let (machine, timing) = (&self.machines[node], self.settings.timing);
        if host.boot != machine.boot {
            (host.boot, host.paths, host.fenced) = (machine.boot, Paths::new(timing.io_timeout_ms, None), false);
            for (index, device) in host.devices.iter_mut().enumerate() {
                device.mapped = true;
                host.paths.add(index);
            }
            self.multipath.flights.retain(|_, flight| flight.node != node);
        }
        let now_ms = machine.clock.ms(self.now);
        host.paths.submit(command, now_ms + u64::from(timing.disk_interval_ms), now_ms);
        host.pending = Some((ticket, host.fenced));
        self.queue.push(self.now, Due::Path(PathDue::Poll(node, ticket)));
        true
    }

    pub(super) fn path_event(&mut self, due: PathDue) {
        match due {
            PathDue::Land(ticket) => self.land_job(ticket),
            PathDue::Poll(node, ticket) => {
                if self.multipath.hosts[node].pending.is_some_and(|(pending, _)| pending == ticket) {
                    self.queue.push(self.now + POLL_MS * MS, Due::Path(due));
                    self.poll_paths(node);
                }
            }
        }
    }

    fn poll_paths(&mut self, node: usize) {
        let machine = &self.machines[node];
        if machine.power != Power::On || machine.boot != self.multipath.hosts[node].boot {
            return;
        }
        let now_ms = machine.clock.ms(self.now);
        while let Some(output) = self.multipath.hosts[node].paths.poll(now_ms) {
            match output {
                Output::Start(index, job) => self.start_job(node, index, job, now_ms),
                Output::Answer(outcome) => return self.answer_core(node, outcome),
            }
        }
    }

    fn answer_core(&mut self, node: usize, outcome: PrOutcome) {
        let (ticket, fenced) = self.multipath.hosts[node].pending.take().expect("an answer has its command");
        let own = self.key_of(node_id(node));
        if fenced && matches!(&outcome, Ok(PrReply::Keys { keys, .. }) if keys.contains(&own)) {
            self.checker.fail("I5", self.now, format!("the preempted key {own} is shown to its owner as valid"));
        }
        self.pr_finish(ticket, outcome);
    }

    fn start_job(&mut self, node: usize, index: usize, job: Job, now_ms: u64) {
        let (ticket, usual) = (self.ticket(), self.disk_latency());
        let host = &mut self.multipath.hosts[node];
        let device = &mut host.devices[index];
        let latency = match job {
            Job::Hold | Job::Offer => self.rng.between(MS, 800 * MS),
            Job::Send { not_after_ms, .. } if now_ms > not_after_ms => {
                return host.paths.done(index, Err(PrError::Stale), now_ms);
            }
            Job::Send { command: PrCommand::Register { .. }, .. } if device.link == Link::DelaysRegister => {
                device.delayed.get_or_insert(ticket);
                usual
            }
            Job::Send { .. } if device.link == Link::Slow => 300 * MS,
            Job::Send { .. } => usual,
        };
        let timeout = Some(self.now + u64::from(self.settings.timing.io_timeout_ms) * MS);
        self.multipath.flights.insert(ticket, Flight { node, index, job, timeout });
        self.queue.push(self.now + latency, Due::Path(PathDue::Land(ticket)));
    }

    fn land_job(&mut self, ticket: u64) {
        let Some(flight) = self.multipath.flights.remove(&ticket) else { return };
        let Flight { node, index, job, timeout } = flight;
        let host = &mut self.multipath.hosts[node];
        if host.boot != self.machines[node].boot || self.machines[node].power == Power::Off {
            return;
        }
        let device = &mut host.devices[index];
        let outcome = match job {
            Job::Hold | Job::Offer => {
                device.mapped = job == Job::Offer;
                Ok(PrReply::Good)
            }
            Job::Send { .. } if device.link == Link::Cut => Err(PrError::Transport),
            Job::Send { .. } if device.link == Link::Hangs || device.delayed == Some(ticket) => {
                let timeout = timeout.filter(|at| self.now < *at);
                self.multipath.flights.insert(ticket, Flight { timeout, ..flight });
                self.queue.push(self.now + 20 * MS, Due::Path(PathDue::Land(ticket)));
                if timeout.is_some() {
                    return;
                }
                Err(PrError::Transport)
            }
            Job::Send { command, .. } => {
                let nexus = device.nexus;
                self.execute_on_path(node, nexus, command)
            }
        };
        if timeout.is_some() {
            self.tell(|| format!("n{}: path {index}: {job:?} -> {:?}", node + 1, outcome.as_ref().err()));
            self.multipath.hosts[node].paths.done(index, outcome, self.machines[node].clock.ms(self.now));
            self.poll_paths(node);
        }
    }

    fn execute_on_path(&mut self, node: usize, nexus: Nexus, command: PrCommand) -> PrOutcome {
        let mut effects = Effects::default();
        let outcome = self.disks[0].target.execute(nexus, &command, &mut effects);
        for (nexus, key) in effects.removed {
            self.record_preempt(node, key);
            self.abort_writes(nexus, 0);
        }
        self.disks[0].unguarded &= self.disks[0].target.held().is_none();
        outcome
    }

    fn record_preempt(&mut self, by: usize, key: PrKey) {
        self.checker.preempted(self.now, self.machines[by].incarnation_id(), 0, key);
        if let Some((owner, _)) = key.owner(CLUSTER).filter(|(owner, _)| self.key_of(*owner) == key) {
            self.multipath.hosts[owner.index()].fenced |= self.machines[owner.index()].gate_open;
        }
    }
}
