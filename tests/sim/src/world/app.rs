//! Applications. On every node whose gate has opened they write to the data disks, whatever the agent does.

use quorate::base::{DiskSet, NodeId, Phase, ViewId};
use quorate::cluster::requests::WaitEnd;
use quorate::cluster::status::{DiskRole, Stage};
use quorate::config::defaults::OPEN_LOGIN_MS;
use quorate::disk::NodeFlags;

use super::machine::{Machine, Power};
use super::{CLUSTER, DataDisk, Due, Resource, SESSION, World};
use crate::check::Write;
use crate::options::SILENT_HOST_MS;
use crate::queue::{MS, Micros, S};
use crate::unit::Nexus;

/// The longest time of a write inside a unit, as measured on LIO with a slow disk (docs/internals/targets.md).
const WORK_MAX: Micros = 6 * S;
/// The longest time for which a sick disk holds a write. Only evidence covers that.
const HELD_MAX: Micros = 100 * S;
/// The time in which a member that is able to has to remove a key that has come back. It needs about a second.
const REMOVAL_MAX: Micros = 20 * S;

/// A write in flight.
#[derive(Debug, Clone)]
pub(super) struct WriteFlight {
    node: usize,
    disk: usize,
    write: Write,
    /// The unit has accepted the write from this I_T nexus: the reservation has been checked.
    inside: Option<Nexus>,
    /// When it reaches the medium, once it is inside.
    ends: Micros,
    /// The write was accepted while the target had lost its reservation or its fence: the exceptions of I4.
    unguarded: bool,
    /// It takes longer than the timer assumes. Since this time it was inside, and its key was gone if it ever was.
    held_since: Option<Micros>,
    /// Its session of open-iscsi has never registered, so no login finds it (docs/reference/limits.md).
    is_unlisted: bool,
    /// The resource of a service that has issued it.
    resource: Option<Resource>,
    /// That resource has been stopped, and nothing on its machine waits for the write.
    abandoned: bool,
}

impl WriteFlight {
    pub(super) fn is_awaited_by(&self, node: usize) -> bool {
        self.node == node && !self.abandoned
    }

    pub(super) fn is_of(&self, node: usize) -> bool {
        self.node == node
    }
}

impl World {
    pub(super) fn app_turn(&mut self, node: usize, boot: u32) {
        if self.machines[node].boot != boot || self.machines[node].power == Power::Off {
            return;
        }
        self.time_returned_keys();
        if self.machines[node].power == Power::On {
            self.app_write(node);
            self.report_reads(node);
        }
        let next = self.now + self.rng.between(MS, 2 * self.options.app_every);
        self.queue.push(next, Due::App { node, boot });
    }

    /// Tracks for how long the members have left a key on a disk that they could have removed.
    fn time_returned_keys(&mut self) {
        for disk in 0..self.disks.len() {
            let is_removable = !self.disks[disk].returned.is_empty()
                && (0..self.machines.len()).any(|node| self.can_remove_returned_key(node, disk));
            let since = &mut self.disks[disk].removable_since;
            *since = is_removable.then(|| since.unwrap_or(self.now));
        }
    }

    /// Whether this node works with all its disks, under an active view that evicts a key which is back on this one.
    fn can_remove_returned_key(&self, node: usize, disk: usize) -> bool {
        let (machine, DataDisk { target, returned, .. }) = (&self.machines[node], &self.disks[disk]);
        let Some(status) = self.status(node).filter(|_| machine.power == Power::On && machine.gate_open) else {
            return false;
        };
        let Some((view, Phase::Active)) = status.view else { return false };
        let mut owners = target.keys().filter(|key| returned.contains(key)).filter_map(|key| key.owner(CLUSTER));
        status.flags.contains(NodeFlags::REGISTERED | NodeFlags::DATA_OK)
            && self.disks_in_role(status.node, DiskRole::Active).contains(disk)
            && owners.any(|(owner, incarnation)| view.evicts(owner, incarnation))
    }

    /// Issues one write under the locks of the node's view, and one that writes back dirty pages.
    pub(super) fn app_write(&mut self, node: usize) {
        if !self.machines[node].gate_open {
            return;
        }
        let (under, who) = match self.machines[node].rewound {
            false => (self.running_view(node), self.machines[node].incarnation_id()),
            // The write has the rights of the incarnation that is registered for the I_T nexus.
            true => (None, self.checker.newest_incarnation(self.machines[node].incarnation_id())),
        };
        for under in [under, None] {
            let disk = self.rng.below(self.disks.len() as u64) as usize;
            let write = Write { who, issued: self.now, under: under.filter(|_| self.has_assembled(node, disk)) };
            if self.options.spare_disks > 0 && self.has_assembled(node, disk) {
                self.checker.write_issued(self.now, disk as u8, &write);
            }
            if self.uses_disk(node, disk) {
                self.issue_write(node, disk, write, None);
            }
        }
        for resource in self.writing_resources(node) {
            self.issue_write(
                node,
                self.disk_of(resource),
                Write { who, issued: self.now, under: None },
                Some(resource),
            );
        }
    }

    fn issue_write(&mut self, node: usize, disk: usize, write: Write, resource: Option<Resource>) {
        let (ticket, flight) = (self.ticket(), WriteFlight { resource, ..self.write_flight(node, disk, write) });
        self.writes.insert(ticket, flight);
        let arrives = self.now + self.disk_latency();
        self.queue.push(arrives, Due::WriteLand(ticket));
    }

    fn write_flight(&self, node: usize, disk: usize, write: Write) -> WriteFlight {
        let (inside, held_since, resource) = (None, None, None);
        let (unguarded, is_unlisted, abandoned) = (false, false, false);
        WriteFlight { node, disk, write, inside, ends: 0, unguarded, held_since, is_unlisted, resource, abandoned }
    }

    /// Puts a write of the node into the target, which keeps it for this long.
    pub(super) fn plant_write(&mut self, node: usize, disk: usize, nexus: Nexus, length: Micros) {
        let write = Write { who: self.machines[node].incarnation_id(), issued: self.now, under: None };
        let (ticket, inside, ends) = (self.ticket(), Some(nexus), self.now + length);
        let unguarded = self.disks[disk].unguarded || self.disks[disk].returned.contains(&self.key_of(write.who.0));
        self.writes.insert(ticket, WriteFlight { inside, ends, unguarded, ..self.write_flight(node, disk, write) });
        self.queue.push(ends, Due::WriteDone(ticket));
    }

    /// Does that for each path to the first disk. No timer excuses these writes.
    pub fn queue_writes(&mut self, node: NodeId, length: Micros) {
        (0..self.nexuses_of(node.index(), 0).len()).for_each(|path| self.queue_write_on_path(node, path, length));
    }

    /// Like `queue_writes`, but only on this path.
    pub fn queue_write_on_path(&mut self, node: NodeId, path: usize, length: Micros) {
        self.plant_write(node.index(), 0, self.nexuses_of(node.index(), 0)[path], length);
    }

    /// The nexus of each write inside these disks.
    pub(super) fn queued_nexuses(&self, disks: DiskSet) -> impl Iterator<Item = Nexus> {
        self.writes.values().filter(move |flight| disks.contains(flight.disk)).filter_map(|flight| flight.inside)
    }

    /// The key of this nexus is gone, so no timer for its writes has begun earlier.
    pub(super) fn note_fenced_writes(&mut self, disk: usize, nexus: Nexus) {
        let of_it = self.writes.values_mut().filter(|flight| (flight.disk, flight.inside) == (disk, Some(nexus)));
        of_it.filter_map(|flight| flight.held_since.as_mut()).for_each(|since| *since = self.now);
    }

    /// The disks have recovered.
    pub(super) fn release_held_writes(&mut self) {
        for (ticket, _) in self.writes.iter().filter(|(_, flight)| flight.held_since.is_some()) {
            self.queue.push(self.now, Due::WriteDone(*ticket));
        }
    }

    /// Whether a stop of this resource has writes to wait for.
    pub(super) fn has_writes_of(&self, node: usize, resource: Resource) -> bool {
        self.writes.values().any(|flight| flight.is_awaited_by(node) && flight.resource == Some(resource))
    }

    /// Whether a flush of this disk has writes to wait for.
    pub(super) fn has_writes_to(&self, node: usize, disk: usize) -> bool {
        self.writes.values().any(|flight| (flight.node, flight.disk) == (node, disk))
    }

    /// The disk is removed from the kernel, which fails the writes that the target has not accepted.
    pub(super) fn fail_queued_writes(&mut self, node: usize, disk: usize) {
        self.writes.retain(|_, flight| (flight.node, flight.disk) != (node, disk) || flight.inside.is_some());
    }

    /// The resource has been stopped. Its writes go on without it.
    pub(super) fn abandon_writes(&mut self, node: usize, resource: Resource) {
        let flights =
            self.writes.values_mut().filter(|flight| (flight.node, flight.resource) == (node, Some(resource)));
        flights.for_each(|flight| flight.abandoned = true);
    }

    /// A path to the first disk has failed. The writes of services that were inside the target are repeated on another
    /// path, so no stop waits for their first copies. Returns whether the path had any.
    pub(super) fn repeat_writes_of_path(&mut self, nexus: Nexus) -> bool {
        let is_of_path = |flight: &&mut WriteFlight| (flight.disk, flight.inside) == (0, Some(nexus));
        let mut had_writes = false;
        for flight in self.writes.values_mut().filter(is_of_path) {
            had_writes = true;
            // A medium that holds writes holds the second copy too.
            flight.abandoned |= flight.resource.is_some() && flight.ends <= self.now + WORK_MAX;
        }
        had_writes
    }

    /// The view whose locks are granted on this node. Only an active view grants locks.
    fn running_view(&self, node: usize) -> Option<ViewId> {
        let status = self.status(node)?;
        (status.stage == Stage::Active).then_some(status.view?.0.id)
    }

    pub(super) fn write_land(&mut self, ticket: u64) {
        let Some(flight) = self.writes.get(&ticket) else { return };
        let (node, disk) = (flight.node, flight.disk);
        let path = &self.disks[disk].paths[node];
        if path.hung_until > self.now {
            let until = path.hung_until;
            return self.queue.push(until, Due::WriteLand(ticket));
        }
        let (errors, unplugged) = (path.errors, path.unplugged);
        let Some(nexus) = self.nexus_of_write(node, disk) else {
            self.writes.remove(&ticket);
            return;
        };
        let refused = self.rng.chance(errors) || unplugged || !self.disks[disk].target.admits_write(nexus);
        if refused {
            self.writes.remove(&ticket);
            self.counters.writes_refused += 1;
            return;
        }
        let DataDisk { target, returned, removable_since, unguarded, .. } = &self.disks[disk];
        let is_overdue = removable_since.is_some_and(|since| self.now > since + REMOVAL_MAX);
        // LIO admits a new session by the key of its initiator's earlier one.
        let of_initiator = || target.registrations().find(|(other, _)| other % SESSION == nexus % SESSION);
        let key = target.key_of(nexus).or_else(|| Some(of_initiator().filter(|_| target.is_lio())?.1));
        let has_returned = key.is_some_and(|key| returned.contains(&key));
        let unguarded = *unguarded || (has_returned && !is_overdue);
        let has_logins = target.is_lio() && self.options.logins.may_be_on();
        let is_unlisted = has_logins && !self.options.new_session_at_boot && target.key_of(nexus).is_none();
        let may_be_held = has_logins && !is_unlisted && self.faults_on && self.writes[&ticket].resource.is_none();
        let slowest = self.slowest_write();
        let is_slow = self.rng.chance(self.options.slow_writes);
        let begins = self.now.max(self.disks[disk].holds_writes_until);
        let mut ends = begins + if is_slow { self.rng.between(MS, slowest) } else { self.rng.between(10, MS) };
        let is_held = may_be_held && self.logins.rng.chance(self.options.logins.held_writes);
        if is_held {
            ends = begins + self.logins.rng.magnitude(slowest, HELD_MAX);
        }
        let flight = self.writes.get_mut(&ticket).expect("just seen");
        (flight.inside, flight.ends, flight.unguarded) = (Some(nexus), ends, unguarded);
        (flight.held_since, flight.is_unlisted) = (is_held.then_some(self.now), is_unlisted);
        self.queue.push(ends, Due::WriteDone(ticket));
    }

    /// An operator who sets `queued_writes_ms` knows that the disk is faster than that.
    pub(super) fn slowest_write(&self) -> Micros {
        WORK_MAX.min(u64::from(self.options.queued_writes_ms) * MS * 6 / 7)
    }

    /// Whether a target has accepted writes of this node that have not reached the medium yet.
    pub fn has_queued_writes(&self, node: NodeId) -> bool {
        self.writes.values().any(|flight| flight.node == node.index() && flight.inside.is_some())
    }

    pub(super) fn write_done(&mut self, ticket: u64) {
        let Some(flight) = self.writes.remove(&ticket) else { return };
        self.counters.writes_taken += 1;
        // The documented exception: after a target lost its state, until a node holds a reservation again.
        if !flight.unguarded && !self.is_beyond_the_wait(&flight) {
            self.checker.write_accepted(self.now, flight.disk as u8, &flight.write);
        }
        if let Some(resource) = flight.resource.filter(|_| flight.abandoned && !flight.unguarded) {
            self.check_late_write(flight.node, resource, flight.write.issued);
        }
    }

    /// The other exceptions: a held write has outlasted the timer that ended the wait, or no login could find it.
    fn is_beyond_the_wait(&self, flight: &WriteFlight) -> bool {
        let (node, incarnation) = flight.write.who;
        let mut evictions =
            self.checker.active.iter().filter(|(_, id)| self.checker.views[id].view.evicts(node, incarnation));
        let Some((active, id)) = evictions.next() else { return false };
        let timer = match self.logins.wait_ends.get(id) {
            Some(WaitEnd::Evidence) => return flight.is_unlisted,
            // Clocks drift.
            Some(WaitEnd::OpenLogin) => u64::from(OPEN_LOGIN_MS) * MS * 6 / 7,
            Some(WaitEnd::Timer(_) | WaitEnd::TrustedAbort) | None => self.slowest_write(),
        };
        flight.held_since.is_some_and(|since| *active >= since + timer)
    }

    /// Drops the writes of an initiator that are inside the unit, whichever of its sessions has sent them.
    pub(super) fn abort_writes(&mut self, nexus: Nexus, disk: usize) {
        let of_it = |inside: Nexus| inside % SESSION == nexus % SESSION;
        self.writes.retain(|_, flight| !(flight.inside.is_some_and(of_it) && flight.disk == disk));
    }

    /// An abort cannot take back a write that the medium is working on, and waits for it. On NVMe a frozen machine has
    /// one there whose data arrive just before the target would give up. Returns the time at which all have ended.
    pub(super) fn await_writes(&mut self, nexus: Nexus, disk: usize, unguarded: bool) -> Micros {
        let node = (nexus % SESSION) as usize;
        let frozen = |machine: &&Machine| machine.gate_open && !matches!(machine.power, Power::On | Power::Off);
        let has_write = |_: &&Machine| self.options.personality.is_nvme() && self.uses_disk(node, disk);
        if let Some(machine) = self.machines.get(node).filter(frozen).filter(has_write) {
            let write = Write { who: machine.incarnation_id(), issued: self.now, under: None };
            let arrives = self.now + u64::from(SILENT_HOST_MS) * MS - MS;
            let (ticket, inside, ends) = (self.ticket(), Some(nexus), arrives + S.min(self.slowest_write()));
            self.writes.insert(ticket, WriteFlight { inside, ends, unguarded, ..self.write_flight(node, disk, write) });
            self.queue.push(ends, Due::WriteDone(ticket));
        }
        let of_it = |flight: &&WriteFlight| flight.inside.is_some_and(|inside| inside % SESSION == nexus % SESSION);
        let queued = self.writes.values().filter(of_it).filter(|flight| flight.disk == disk);
        queued.map(|flight| flight.ends + 1).fold(self.now, Micros::max)
    }

    /// A power cycle or LOGICAL UNIT RESET drops all writes inside the unit.
    pub(super) fn lose_queue(&mut self, disk: usize) {
        self.writes.retain(|_, flight| !(flight.inside.is_some() && flight.disk == disk));
    }

    pub(super) fn drop_writes(&mut self, node: usize) {
        self.writes.retain(|_, flight| flight.node != node);
    }
}
