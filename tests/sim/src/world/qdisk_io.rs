//! Commands to the quorum disk: they take time, hang, fail, tear, are lost or misdirected, and a read sees its sectors
//! at different moments.

use std::ops::Range;

use quorate::base::NodeId;
use quorate::cluster::event::{Op, Repair};
use quorate::disk::{DiskError, NodeFlags, Slot, SlotRead};

use super::machine::{Input, Power};
use super::{Device, Due, World};
use crate::qdisk::{SECTOR_BYTES, Strange, empty_image};
use crate::queue::{MS, Micros};
use crate::report::Mishap;

/// A command in flight.
#[derive(Debug, Clone)]
pub(super) struct QdiskFlight {
    node: usize,
    boot: u32,
    op: Op,
    work: Work,
    issued: Micros,
    /// Nothing has reached the disk yet, because a directed test holds the command.
    held: bool,
    /// The command will return an error.
    failed: bool,
    /// The error is a reservation conflict: nothing was executed.
    refused: bool,
}

impl QdiskFlight {
    pub(super) fn is_of(&self, node: usize) -> bool {
        self.node == node
    }

    pub(super) fn is_write_of(&self, node: usize) -> bool {
        self.node == node && matches!(self.work, Work::Write(_))
    }
}

#[derive(Debug, Clone)]
enum Work {
    Write(Write),
    Read(Read),
}

#[derive(Debug, Clone)]
struct Write {
    offset: usize,
    /// One unit.
    bytes: Vec<u8>,
    /// The decoded slot, if the record is one.
    slot: Option<Box<Slot>>,
    /// The sectors of the unit that still have to reach the disk, once the write has begun.
    rest: Option<Range<usize>>,
    /// The number of sectors that have reached the disk.
    landed: usize,
    /// The written record was damaged, or is on a disk other than the node's current one.
    damaged: bool,
}

#[derive(Debug, Clone)]
struct Read {
    bytes: Vec<u8>,
    /// The sectors that have not been read yet.
    rest: Range<usize>,
    began: Micros,
}

/// The fate of a write.
enum Fate {
    Nothing,
    /// These sectors of the unit are written now.
    Part(Range<usize>),
    /// The first range is written now, the second one later.
    Halves(Range<usize>, Range<usize>),
    Elsewhere,
}

impl World {
    pub(super) fn qdisk_write(&mut self, node: usize, op: Op, in_time: bool, slot: Slot) {
        if let Some(proposal) = &slot.accepted {
            self.checker.proposal_seen(self.now, proposal, slot.phase);
            let who = self.machines[node].incarnation_id();
            if slot.phase == quorate::base::Phase::Active && proposal.view.id.term.node == Some(who.0) {
                self.checker.activated_by(self.now, who, &proposal.view);
            }
        }
        self.log(|| {
            let accepted =
                slot.accepted.map(|p| format!(" accepted {} {:?}", p.view.id, slot.phase)).unwrap_or_default();
            format!("n{}: writes slot {}: promised {}{accepted}", node + 1, slot.sequence, slot.promised)
        });
        let (offset, bytes) = self.qdisk.encode_slot(&slot);
        let write = Write { offset, bytes, slot: Some(Box::new(slot)), rest: None, landed: 0, damaged: false };
        self.qdisk_issue(node, op, in_time, Work::Write(write));
    }

    pub(super) fn qdisk_repair(&mut self, node: usize, op: Op, in_time: bool, what: Repair) {
        self.counters.repairs += 1;
        let (offset, bytes) = match what {
            Repair::Slot(slot) => self.qdisk.encode_slot(&slot),
            Repair::Header(uuid) => self.qdisk.encode_header(uuid),
        };
        let write = Write { offset, bytes, slot: None, rest: None, landed: 0, damaged: false };
        self.qdisk_issue(node, op, in_time, Work::Write(write));
    }

    /// An attacker without the key writes a well-formed record.
    pub fn forge_record(&mut self, node: Option<NodeId>, record: u8, bits: u64) {
        let offset = self.qdisk.forge(node, record, bits);
        self.record_damaged(offset);
    }

    pub(super) fn qdisk_read(&mut self, node: usize, op: Op, in_time: bool) {
        let bytes = self.qdisk.bytes();
        let read = Read { bytes: vec![0; bytes], rest: 0..bytes / SECTOR_BYTES, began: self.now };
        self.qdisk_issue(node, op, in_time, Work::Read(read));
    }

    fn qdisk_issue(&mut self, node: usize, op: Op, in_time: bool, work: Work) {
        let boot = self.machines[node].boot;
        if !in_time {
            return self.qdisk_answer(node, boot, op, work, Err(DiskError::Stale));
        }
        if self.machines[node].qdisk_busy {
            self.checker.fail("contract", self.now, format!("n{}: two qdisk commands in flight", node + 1));
        }
        self.machines[node].qdisk_busy = true;
        let ticket = self.ticket();
        let slot = matches!(&work, Work::Write(Write { slot: Some(_), .. }));
        let held = slot && self.holds_slot_writes(node);
        let flight = QdiskFlight { node, boot, op, work, issued: self.now, held, failed: false, refused: false };
        self.qdisk_flights.insert(ticket, flight);
        let latency = match self.qdisk_slow {
            true => self.rng.between(100 * MS, 2_000 * MS),
            false => self.way_to(Device::Qdisk, node),
        };
        self.queue.push(self.now + latency, Due::QdiskBlock(ticket));
    }

    /// Releases the held slot writes of a node.
    pub(super) fn release_slots(&mut self, node: usize) {
        let mut tickets = Vec::new();
        for (ticket, flight) in &mut self.qdisk_flights {
            if flight.node == node && flight.held {
                flight.held = false;
                tickets.push(*ticket);
            }
        }
        for ticket in tickets {
            self.queue.push(self.now, Due::QdiskBlock(ticket));
        }
    }

    /// The command, or its next part, reaches the disk.
    pub(super) fn qdisk_block(&mut self, ticket: u64) {
        let Some(flight) = self.qdisk_flights.get(&ticket) else { return };
        if flight.held {
            return;
        }
        let hung = self.qdisk_paths[flight.node].hung_until;
        if hung > self.now {
            return self.queue.push(hung, Due::QdiskBlock(ticket));
        }
        let mut flight = self.qdisk_flights.remove(&ticket).expect("just seen");
        let node = flight.node;
        let refused = self.reservation_refuses(node);
        let more = match &mut flight.work {
            Work::Write(write) => match write.rest.take() {
                // PREEMPT AND ABORT ended the write halfway.
                Some(_) if refused && self.options.target_aborts => {
                    flight.failed = true;
                    false
                }
                Some(rest) => {
                    self.land(node, write, rest);
                    false
                }
                None if refused => {
                    flight.refused = true;
                    self.write_refused(node, flight.boot);
                    false
                }
                None => self.begin_write(node, flight.boot, write, &mut flight.failed),
            },
            Work::Read(read) => {
                let failing = &mut self.qdisk.paths[node].failing_reads;
                let fails = *failing > 0;
                *failing = failing.saturating_sub(1);
                let path = &self.qdisk_paths[node];
                flight.failed = self.rng.chance(path.errors) || fails || path.unplugged;
                self.read_part(node, read);
                !read.rest.is_empty() && !flight.failed
            }
        };
        self.qdisk_flights.insert(ticket, flight);
        if more {
            let again = self.now + self.rng.between(0, self.options.disk_latency_max);
            return self.queue.push(again, Due::QdiskBlock(ticket));
        }
        let back = self.now + self.disk_latency();
        self.queue.push(back, Due::QdiskReturn(ticket));
    }

    /// Whether the reservation on the shared LUN refuses this node's writes to the qdisk.
    fn reservation_refuses(&self, node: usize) -> bool {
        let shared = self.options.shares_lun && !self.qdisk.paths[node].elsewhere;
        shared && !self.disks[0].target.lets_write(self.nexus_of(node, 0))
    }

    fn write_refused(&mut self, node: usize, boot: u32) {
        self.log(|| format!("n{}: write to the qdisk refused by the reservation", node + 1));
        self.counters.slots_refused += 1;
        if self.machines[node].boot == boot {
            let who = self.machines[node].incarnation_id();
            self.checker.write_refused(who);
        }
    }

    /// A write reaches the disk. Returns whether another part of it follows later.
    fn begin_write(&mut self, node: usize, boot: u32, write: &mut Write, failed: &mut bool) -> bool {
        match self.fate_of_write(node, boot, write.slot.is_some(), failed) {
            Fate::Nothing => false,
            Fate::Part(sectors) => {
                self.land(node, write, sectors);
                false
            }
            Fate::Halves(first, second) => {
                self.land(node, write, first);
                write.rest = Some(second);
                true
            }
            Fate::Elsewhere => {
                let offset = self.random_other_record(write.offset);
                self.qdisk.write(node, offset, &write.bytes, 0..write.bytes.len() / SECTOR_BYTES);
                self.record_damaged(offset);
                false
            }
        }
    }

    fn fate_of_write(&mut self, node: usize, boot: u32, slot: bool, failed: &mut bool) -> Fate {
        let sectors = self.qdisk.unit_bytes() / SECTOR_BYTES;
        let halves = if self.rng.coin() { (0..1, 1..sectors) } else { (1..sectors, 0..1) };
        *failed = self.rng.chance(self.qdisk_paths[node].errors);
        let machine = &self.machines[node];
        let orphan = machine.boot != boot || machine.power == Power::Off;
        let path = &self.qdisk.paths[node];
        let (lost, misdirected) = (path.lost, path.misdirected);
        let scripted = if slot { self.qdisk.paths[node].script.pop_front() } else { None };
        *failed |= scripted.is_some();
        if self.qdisk_paths[node].unplugged {
            *failed = true;
            self.counters.mishap(Mishap::NotWritten);
            return Fate::Nothing;
        }
        if *failed {
            const DRAWN: [Mishap; 4] = [Mishap::Torn, Mishap::FailedButWritten, Mishap::NotWritten, Mishap::NotWritten];
            let mishap = scripted.unwrap_or_else(|| self.rng.pick(&DRAWN));
            self.counters.mishap(mishap);
            return match mishap {
                Mishap::Torn => Fate::Part(halves.0),
                Mishap::FailedButWritten => Fate::Part(0..sectors),
                _ => Fate::Nothing,
            };
        }
        if orphan && self.rng.below(3) == 0 {
            self.counters.mishap(Mishap::TornByCrash);
            return Fate::Part(halves.0);
        }
        if self.rng.chance(lost) {
            self.disk_lied(Mishap::Lost);
            return Fate::Nothing;
        }
        if self.rng.chance(misdirected) {
            self.disk_lied(Mishap::Misdirected);
            return Fate::Elsewhere;
        }
        if self.rng.below(8) == 0 {
            self.counters.mishap(Mishap::InTwoParts);
            return Fate::Halves(halves.0, halves.1);
        }
        Fate::Part(0..sectors)
    }

    /// The offset of any other record, but rarely the header, which only an operator can repair.
    fn random_other_record(&mut self, right: usize) -> usize {
        let units = self.qdisk.units() as u64;
        let first = u64::from(self.rng.below(16) != 0);
        let place = self.rng.between(first, units - 2) as usize;
        // Skip the correct offset.
        let place = if self.qdisk.offset_of(place) >= right { place + 1 } else { place };
        self.qdisk.offset_of(place)
    }

    fn disk_lied(&mut self, mishap: Mishap) {
        self.counters.mishap(mishap);
        self.checker.qdisk_lied = true;
    }

    fn land(&mut self, node: usize, write: &mut Write, sectors: Range<usize>) {
        write.landed += sectors.len();
        self.qdisk.write(node, write.offset, &write.bytes, sectors);
        let Some(slot) = &write.slot else { return };
        if write.landed == write.bytes.len() / SECTOR_BYTES {
            self.machines[slot.node.index()].delivered += 1;
            self.checker.slot_landed(slot);
        }
        if slot.node.index() != node {
            // Rewritten by a node that remembers it, possibly with older contents ("Signatures and repair" in
            // docs/internals/PROTOCOL.md).
            let shown = self.qdisk.slot(slot.node.index());
            if self.checker.slot_went_back(slot.node, &shown).is_some() {
                self.slot_damaged(slot.node.index());
            }
        } else if !self.qdisk.paths[node].elsewhere {
            let shown = self.qdisk.slot(node);
            self.checker.slot_shows(self.now, slot.node, &shown);
        }
    }

    /// Reads all remaining sectors at once, or only some of them, from either end.
    fn read_part(&mut self, node: usize, read: &mut Read) {
        let rest = read.rest.clone();
        let some = if self.rng.coin() { rest.len() } else { self.rng.between(1, rest.len() as u64) as usize };
        let part = if self.rng.below(4) == 0 { rest.end - some..rest.end } else { rest.start..rest.start + some };
        read.rest = if part.start == rest.start { part.end..rest.end } else { rest.start..part.start };
        self.qdisk.read(node, &mut read.bytes, part.clone());
        let Some(old) = self.qdisk.paths[node].stale.clone() else { return };
        // Caches return old pages, and rarely old sectors.
        let grain = if self.rng.below(8) == 0 { 1 } else { self.qdisk.unit_bytes() / SECTOR_BYTES };
        for first in part.step_by(grain) {
            if self.rng.below(3) == 0 {
                let chunk = first * SECTOR_BYTES..(first + grain) * SECTOR_BYTES;
                let chunk = chunk.start..chunk.end.min(old.len());
                if read.bytes[chunk.clone()] != old[chunk.clone()] {
                    read.bytes[chunk.clone()].copy_from_slice(&old[chunk]);
                    self.disk_lied(Mishap::Stale);
                }
            }
        }
    }

    pub(super) fn qdisk_return(&mut self, ticket: u64) {
        let Some(flight) = self.qdisk_flights.get(&ticket) else { return };
        let hung = self.qdisk_paths[flight.node].hung_until;
        if hung > self.now {
            return self.queue.push(hung, Due::QdiskReturn(ticket));
        }
        let flight = self.qdisk_flights.remove(&ticket).expect("just seen");
        let unplugged = self.qdisk_paths[flight.node].unplugged;
        let failed = flight.failed || unplugged || self.spoils(flight.node, flight.boot, flight.op);
        let result = match (failed, flight.refused) {
            (true, _) => Err(DiskError::Io),
            (false, true) => Err(DiskError::Conflict),
            (false, false) => Ok(()),
        };
        if self.machines[flight.node].boot == flight.boot {
            self.machines[flight.node].qdisk_busy = false;
            let overdue = u64::from(self.settings.timing.io_timeout_ms) * MS;
            if self.now - flight.issued > overdue {
                self.counters.mishap(Mishap::Overdue);
            }
        }
        self.qdisk_answer(flight.node, flight.boot, flight.op, flight.work, result);
        self.pump(flight.node);
    }

    fn qdisk_answer(&mut self, node: usize, boot: u32, op: Op, work: Work, result: Result<(), DiskError>) {
        let machine = &self.machines[node];
        let alive = machine.boot == boot && machine.power != Power::Off;
        // The path may have been redirected to another disk, where an older slot with a higher sequence number hides
        // the write. The next read tells the owner.
        let knows_the_disk = machine.qdisk_read >= machine.slot_lost;
        let input = match work {
            Work::Write(write) => {
                if let Some(slot) = write.slot
                    && result.is_ok()
                    && alive
                    && !write.damaged
                    && knows_the_disk
                {
                    if slot.flags.contains(NodeFlags::QDISK_OK) {
                        self.checker.slot_reported(&slot);
                    } else {
                        // After an outage a write counts once a read shows that no other node repairs the slot.
                        self.machines[node].unconfirmed_slot = Some(*slot);
                    }
                }
                Input::QdiskWritten(op, result)
            }
            Work::Read(_) if !alive => return,
            Work::Read(read) => Input::QdiskRead(op, result.map(|()| self.decode(node, &read))),
        };
        self.enqueue(node, boot, input);
    }

    fn decode(&mut self, node: usize, read: &Read) -> Box<quorate::disk::Image> {
        let mut image = self.images.pop().unwrap_or_else(empty_image);
        self.qdisk.decode(&read.bytes, &mut image);
        let elsewhere = self.qdisk.paths[node].elsewhere;
        match image.header {
            Err(_) => self.counters.mishap(Mishap::HeaderRefused),
            Ok(header) if elsewhere && self.qdisk.header().is_ok_and(|own| own.uuid != header.uuid) => {
                self.counters.mishap(Mishap::OtherUuid)
            }
            Ok(_) => {}
        }
        let slots = &image.slots[..self.machines.len()];
        let unreadable = slots.iter().filter(|slot| matches!(slot, SlotRead::Unreadable)).count();
        (0..unreadable).for_each(|_| self.counters.mishap(Mishap::Unreadable));
        self.machines[node].qdisk_read = read.began;
        let announces = |slot: &Slot| slot.flags.contains(NodeFlags::REPAIRS_SLOTS);
        if let Some(written) = self.machines[node].unconfirmed_slot.take()
            && slots[node].valid() == Some(&written)
            && read.began >= self.machines[node].slot_lost
        {
            if slots.iter().filter_map(SlotRead::valid).any(announces) {
                // The announcement may have expired. If the node says so (`QdiskUp`), the write has to last.
                self.machines[node].unconfirmed_slot = Some(written);
            } else {
                self.checker.slot_reported(&written);
            }
        }
        let who = self.machines[node].incarnation_id();
        // The slots of a foreign disk are not evidence.
        if image.header.is_ok() {
            self.checker.qdisk_read(self.now, read.began, who, slots);
        }
        image
    }

    /// Drops the commands of a dead incarnation that have not reached the disk when the machine boots again.
    pub(super) fn drop_qdisk_flights(&mut self, node: usize) {
        self.qdisk_flights.retain(|_, flight| flight.node != node);
        self.machines[node].unconfirmed_slot = None;
    }

    /// The record at this offset has been overwritten.
    fn record_damaged(&mut self, offset: usize) {
        match self.qdisk.owner_of(offset) {
            Some(node) => self.slot_damaged(node),
            None => self.all_slots_damaged(),
        }
    }

    /// The contents of a node's slot are lost, and no node is to blame.
    pub(super) fn slot_damaged(&mut self, node: usize) {
        self.checker.slot_damaged(node);
        // The slot can no longer reveal that the machine was restored from a snapshot.
        self.machines[node].must_go = false;
        self.machines[node].slot_lost = self.now;
        self.machines[node].unconfirmed_slot = None;
        for flight in self.qdisk_flights.values_mut().filter(|flight| flight.node == node) {
            if let Work::Write(write) = &mut flight.work {
                write.damaged = true;
            }
        }
    }

    fn all_slots_damaged(&mut self) {
        (0..self.machines.len()).for_each(|node| self.slot_damaged(node));
    }

    /// Flips a bit of a copy of a slot, 0 or 1.
    pub(super) fn rot_record(&mut self, node: usize, record: usize) {
        let offset = self.qdisk.offset_of(1 + 2 * node + record);
        let bit = self.rng.bits() as usize % (8 * quorate::disk::layout::RECORD_BYTES);
        self.qdisk.rot(offset, bit);
        self.counters.mishap(Mishap::Rotted);
        self.record_damaged(offset);
    }

    /// Formats the disk.
    pub(super) fn format_qdisk(&mut self, uuid: u128, adopted: bool) {
        self.qdisk.format(uuid, adopted);
        if adopted {
            self.checker.qdisk_adopted(uuid);
        }
        self.all_slots_damaged();
    }

    /// Overwrites the disk with zeros or random data.
    pub(super) fn wipe_qdisk(&mut self) {
        if self.rng.coin() {
            self.qdisk.overwrite(|| 0);
        } else {
            let rng = &mut self.rng;
            self.qdisk.overwrite(|| rng.bits() as u8);
        }
        self.all_slots_damaged();
    }

    /// Redirects one node's path, or all, to a foreign disk.
    pub(super) fn replace_qdisk(&mut self, node: Option<usize>) {
        self.place_strange_qdisk();
        self.redirect_qdisk_paths(node, true);
    }

    /// Creates a foreign disk, to which paths can be redirected.
    pub(super) fn place_strange_qdisk(&mut self) {
        let what = self.rng.pick(&Strange::ALL);
        let uuid = u128::from(self.rng.bits()) << 64 | 3;
        self.log(|| format!("    it is {what:?}"));
        self.qdisk.place(what, uuid);
    }

    /// Redirects paths to the foreign disk, or back to the cluster's own.
    pub(super) fn redirect_qdisk_paths(&mut self, node: Option<usize>, elsewhere: bool) {
        for path in (0..self.machines.len()).filter(|path| node.is_none_or(|only| only == *path)) {
            if std::mem::replace(&mut self.qdisk.paths[path].elsewhere, elsewhere) || elsewhere {
                self.slot_damaged(path);
            }
        }
    }

    /// Restores the disk from its snapshot. All writes since then are lost.
    pub(super) fn roll_back_qdisk(&mut self) {
        let Some(old) = self.qdisk_snapshot.take() else { return };
        self.qdisk.roll_back(&old);
        self.disk_lied(Mishap::RolledBack);
    }

    /// Writes only the first sector of a slot.
    pub(super) fn tear_slot_write(&mut self, node: usize, slot: &Slot) {
        let (offset, bytes) = self.qdisk.encode_slot(slot);
        self.qdisk.write(node, offset, &bytes, 0..1);
        self.counters.mishap(Mishap::Torn);
    }

    /// Makes a path hang until this time.
    pub(super) fn hang(&mut self, device: Device, node: usize, until: Micros) {
        let path = self.path(device, node);
        path.hung_until = path.hung_until.max(until);
    }
}
