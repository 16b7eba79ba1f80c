//! Several paths to the first data disk: the product's `scsi::paths` between core and target, and a multipath map that
//! spreads the applications' writes over its paths.

use std::collections::BTreeMap;

use quorate::base::{NodeId, PrKey};
use quorate::scsi::paths::{Job, KeyState, Output, POLL_MS, Path, Paths};
use quorate::scsi::{PrCommand, PrError, PrOutcome, PrReply};

use super::machine::{Input, Power};
use super::{CLUSTER, Device, Due, Mend, SESSION, World, node_id};
use crate::check::IncarnationId;
use crate::options::{Fault, Options};
use crate::queue::{MS, Micros};
use crate::unit::Nexus;

/// The distance between two initiator ports of a machine.
pub(super) const PORT: Nexus = 128;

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
    /// A job takes effect, or its answer arrives.
    Land(u64),
}

#[derive(Debug, Clone)]
struct PathDevice {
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
    devices: Vec<PathDevice>,
    /// The ticket of the core's command, and whether the node had been fenced before it.
    pending: Option<(u64, bool)>,
    /// The key was preempted while the gate was open.
    fenced: bool,
    /// No path can be taken out of the map until this time.
    holds_fail_until: Micros,
    /// A path has failed with writes in flight, and the core learns that with its next answer.
    has_given_up_writes: bool,
}

#[derive(Debug, Clone)]
struct Flight {
    node: usize,
    boot: u32,
    who: IncarnationId,
    index: usize,
    job: Job,
    /// The answer on its way back, and when it arrives.
    answer: Option<(PrOutcome, Micros)>,
    /// When the initiator gives up; `None` once it has.
    timeout: Option<Micros>,
}

/// The paths of all machines. There are no hosts in a world with single paths.
#[derive(Debug, Clone)]
pub(super) struct Multipath {
    hosts: Vec<Host>,
    flights: BTreeMap<u64, Flight>,
    ports: Nexus,
    refused: u64,
}

impl Multipath {
    pub fn new(options: &Options) -> Multipath {
        let ports = Nexus::from(options.paths);
        let host = |node| {
            let device = |port| PathDevice { nexus: node + port * PORT, link: Link::Good, mapped: true, delayed: None };
            let (devices, paths) = ((0..ports).map(device).collect(), Paths::new(0, None));
            Host {
                boot: u32::MAX,
                paths,
                devices,
                pending: None,
                fenced: false,
                holds_fail_until: 0,
                has_given_up_writes: false,
            }
        };
        let hosts = (0..options.nodes.into()).filter(|_| ports > 1).map(host).collect();
        Multipath { hosts, flights: BTreeMap::new(), ports, refused: 0 }
    }

    pub fn has_jobs_of(&self, node: usize) -> bool {
        self.flights.values().any(|flight| flight.node == node)
    }

    pub fn drop_jobs_of(&mut self, node: usize) {
        self.flights.retain(|_, flight| flight.node != node);
    }

    fn host(&self, node: usize, disk: usize) -> Option<&Host> {
        self.hosts.get(node).filter(|_| disk == 0)
    }
}

impl World {
    /// The I_T nexuses through which the machine may write to this disk.
    pub(super) fn nexuses_of(&self, node: usize, disk: usize) -> Vec<Nexus> {
        match self.multipath.host(node, disk) {
            Some(host) => host.devices.iter().filter(|device| device.mapped).map(|device| device.nexus).collect(),
            None => vec![self.disks[disk].nexuses[node]],
        }
    }

    /// Whether the node cannot tell its state from a fence: a path lacks the key or may have registered it again late,
    /// and no path that was admitted before is left to answer.
    pub(super) fn has_no_witness(&self, node: usize, key: PrKey) -> bool {
        let Some(host) = self.multipath.host(node, 0) else { return false };
        let paths = || (0..host.devices.len()).filter_map(|index| Some((index, host.paths.path(index)?)));
        let is_silent =
            |index| self.multipath.flights.values().any(|flight| (flight.node, flight.index) == (node, index));
        let lacks_key = host.devices.iter().any(|device| self.disks[0].target.key_of(device.nexus) != Some(key));
        (lacks_key || paths().any(|(_, path)| matches!(path.key, KeyState::Sent | KeyState::Landed(_))))
            && paths().all(|(index, path)| !path.carries_writes() || is_silent(index))
    }

    /// One of them, which works if any does.
    pub(super) fn nexus_of(&self, node: usize, disk: usize) -> Nexus {
        let devices = self.multipath.host(node, disk).into_iter().flat_map(|host| &host.devices);
        let best = devices.min_by_key(|device| (!device.mapped, device.link != Link::Good));
        best.map_or(self.disks[disk].nexuses[node], |device| device.nexus)
    }

    /// Whether this is one of several paths, and outside the map or behind a gate that is closed.
    pub(super) fn is_idle_path(&self, node: usize, disk: usize, nexus: Nexus) -> bool {
        let devices = self.multipath.host(node, disk).map_or(&[][..], |host| &host.devices);
        devices.iter().any(|device| device.nexus == nexus && !(device.mapped && self.machines[node].gate_open))
    }

    /// An agent starts, and finds all paths in the map.
    pub(super) fn start_paths(&mut self, node: usize) {
        let Some(host) = self.multipath.hosts.get_mut(node) else { return };
        let paths = Paths::new(self.settings.timing.io_timeout_ms, None);
        (host.boot, host.paths, host.fenced, host.pending) = (self.machines[node].boot, paths, false, None);
        for (index, device) in host.devices.iter_mut().enumerate() {
            device.mapped = true;
            host.paths.add(index);
        }
    }

    pub(super) fn inject_path_fault(&mut self, fault: Fault, node: usize, end: Micros) {
        let (id, index) = (node_id(node), self.rng.below(self.options.paths.into()) as usize);
        // A target has room for few registrations, and those of old sessions stay until their node is fenced.
        let may_renew = self.keys(0).len() < 60 && self.multipath.ports < SESSION / PORT;
        match fault {
            Fault::PathFails => {
                let link = self.rng.pick(&[Link::Cut, Link::Hangs, Link::Slow, Link::DelaysRegister]);
                self.set_link(id, index, link);
                self.queue.push(end, Due::Mend(Mend::Link(node, index)));
            }
            Fault::PathReplaced => {
                if self.rng.coin() && may_renew {
                    self.renew_path(id, index);
                }
                self.rescan_path(id, index);
            }
            Fault::PathRenewed if may_renew => self.renew_path(id, index),
            Fault::HoldFails => self.multipath.hosts[node].holds_fail_until = end,
            _ => {}
        }
    }

    pub(super) fn heal_paths(&mut self) {
        for node in 0..self.multipath.hosts.len() {
            (0..self.options.paths.into()).for_each(|index| self.set_link(node_id(node), index, Link::Good));
        }
    }

    /// Operators follow the advice for a path whose REGISTER has ended without a result.
    pub(super) fn rescan_lost_paths(&mut self) {
        for node in 0..self.multipath.hosts.len() {
            for index in 0..self.options.paths.into() {
                if self.multipath.hosts[node].paths.path(index).is_some_and(Path::register_is_lost) {
                    self.rescan_path(node_id(node), index);
                }
            }
        }
    }

    /// Changes the condition of a path.
    pub fn set_link(&mut self, node: NodeId, index: usize, link: Link) {
        self.log(|| format!("n{node}: path {index} is {link:?}"));
        if matches!(link, Link::Cut | Link::Hangs) {
            self.give_up_writes(node.index(), index);
        }
        let device = &mut self.multipath.hosts[node.index()].devices[index];
        device.link = link;
        if device.delayed.take().is_some() {
            // A unit attention would stop the late REGISTER, but multipathd's path checker may have taken it.
            let _ = self.disks[0].target.tool(device.nexus, PrCommand::TestUnitReady);
        }
    }

    fn give_up_writes(&mut self, node: usize, index: usize) {
        let had_writes = self.repeat_writes_of_path(self.multipath.hosts[node].devices[index].nexus);
        self.multipath.hosts[node].has_given_up_writes |= had_writes;
    }

    /// Makes a path another I_T nexus, without any sign of that on its machine.
    pub fn renew_path(&mut self, node: NodeId, index: usize) {
        self.multipath.hosts[node.index()].devices[index].nexus = node.index() as Nexus + self.multipath.ports * PORT;
        self.multipath.ports += 1;
    }

    /// Gives each path of a machine a new session under its present initiator name.
    pub(super) fn renew_sessions_of_paths(&mut self, node: usize) {
        let devices = self.multipath.hosts.get_mut(node).into_iter().flat_map(|host| &mut host.devices);
        devices.for_each(|device| device.nexus += SESSION);
    }

    /// Deletes a path device, which ends its commands, and creates it again. udev keeps the new one out of the map.
    pub fn rescan_path(&mut self, node: NodeId, index: usize) {
        self.log(|| format!("n{node}: path {index} is a new device"));
        let node = node.index();
        self.give_up_writes(node, index);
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
        let Some(host) = self.multipath.host(node, disk) else {
            return Some(self.disks[disk].nexuses[node]);
        };
        let works = |device: &&PathDevice| device.mapped && !matches!(device.link, Link::Cut | Link::Hangs);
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
                let is_pending = self.multipath.hosts[node].pending.is_some_and(|(pending, _)| pending == ticket);
                if is_pending && self.machines[node].node.is_some() {
                    self.queue.push(self.now + POLL_MS * MS, Due::Path(due));
                    self.poll_paths(node);
                } else {
                    self.pr_flights.remove(&ticket);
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
        let came_back = self.disks[0].returned.contains(&own);
        if fenced && !came_back && matches!(&outcome, Ok(PrReply::Keys { keys, .. }) if keys.contains(&own)) {
            self.checker.fail("I5", self.now, format!("the preempted key {own} is shown to its owner as valid"));
        }
        if matches!(&outcome, Ok(PrReply::Keys { keys, .. }) if keys.is_empty()) && self.keys(0).contains(&own) {
            self.checker.only_key_hidden(self.machines[node].incarnation_id(), 0);
        }
        self.disks[0].paths[node].gave_up &= outcome.is_ok();
        if std::mem::take(&mut self.multipath.hosts[node].has_given_up_writes) {
            self.enqueue(node, self.machines[node].boot, Input::WritesGivenUp(0));
        }
        self.pr_finish(ticket, outcome);
    }

    fn start_job(&mut self, node: usize, index: usize, job: Job, now_ms: u64) {
        let (ticket, usual) = (self.ticket(), self.way_to(Device::Data(0), node));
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
        let (boot, who) = (self.machines[node].boot, self.machines[node].incarnation_id());
        self.multipath.flights.insert(ticket, Flight { node, boot, who, index, job, answer: None, timeout });
        self.queue.push(self.now + latency, Due::Path(PathDue::Land(ticket)));
    }

    /// A command takes effect even if its issuer has given up or died.
    fn land_job(&mut self, ticket: u64) {
        let Some(mut flight) = self.multipath.flights.remove(&ticket) else { return };
        let Flight { node, boot, index, job, timeout, .. } = flight;
        if flight.answer.is_none() {
            flight.answer = self.carry_out_job(ticket, &flight).map(|(outcome, takes)| (outcome, self.now + takes));
        }
        let outcome = match flight.answer.take_if(|(_, at)| *at <= self.now) {
            Some((outcome, _)) => outcome,
            None => {
                flight.timeout.take_if(|at| *at <= self.now);
                let waits = flight.timeout.is_some();
                self.multipath.flights.insert(ticket, flight);
                self.queue.push(self.now + 20 * MS, Due::Path(PathDue::Land(ticket)));
                if waits {
                    return;
                }
                Err(PrError::Transport)
            }
        };
        if timeout.is_some() && self.machines[node].boot == boot && self.machines[node].power != Power::Off {
            self.log(|| format!("n{}: path {index}: {job:?} -> {:?}", node + 1, outcome.as_ref().err()));
            self.multipath.hosts[node].paths.done(index, outcome, self.machines[node].clock.ms(self.now));
            self.poll_paths(node);
        }
    }

    /// The result of a job, and the time until it is known. `None` while the job hangs.
    fn carry_out_job(&mut self, ticket: u64, flight: &Flight) -> Option<(PrOutcome, Micros)> {
        let hangs = self.disks[0].paths[flight.node].hung_until > self.now;
        let host = &mut self.multipath.hosts[flight.node];
        let device = &mut host.devices[flight.index];
        let outcome = match flight.job {
            Job::Hold if host.holds_fail_until > self.now => Err(PrError::Transport),
            Job::Hold | Job::Offer => {
                device.mapped = flight.job == Job::Offer;
                Ok(PrReply::Good)
            }
            Job::Send { .. } if device.link == Link::Cut => Err(PrError::Transport),
            Job::Send { .. } if hangs || device.link == Link::Hangs || device.delayed == Some(ticket) => return None,
            Job::Send { command, .. } => {
                let nexus = device.nexus;
                return Some(self.reach_target(nexus, flight.node, 0, flight.who, &command));
            }
        };
        Some((outcome, 0))
    }

    pub(super) fn note_preempt_of_paths(&mut self, disk: usize, key: PrKey) {
        let owner = key.owner(CLUSTER).filter(|(owner, _)| disk == 0 && self.key_of(*owner) == key);
        if let Some((owner, _)) = owner
            && let Some(host) = self.multipath.hosts.get_mut(owner.index())
        {
            host.fenced |= self.machines[owner.index()].gate_open;
        }
    }
}
