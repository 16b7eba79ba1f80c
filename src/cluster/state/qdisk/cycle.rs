//! Operations on the quorum disk.
//!
//! Every disk interval, or sooner if this node's slot has changed, a cycle writes the slot and then reads the whole
//! disk. Repairs are written between cycles. A read is taken in four steps, because other parts of
//! the core learn from it in between: `begin_read`, `check_own_slot`, `record_slots` and `end_cycle`.

use super::{Access, Cycle, InFlight, Qdisk};
use crate::base::{NodeId, NodeSet, Term};
use crate::cluster::cx::Cx;
use crate::cluster::event::{Action, Op};
use crate::cluster::step::Step;
use crate::cluster::trace::Trace;
use crate::disk::{DiskError, HeaderFault, HeaderInfo, Image, Slot, SlotRead};

/// The result of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Written {
    /// Nothing follows for other parts.
    Done,
    /// A reservation refused it. The disk works, but this node may have been fenced.
    Refused,
}

/// The state of this node's own slot in a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Own {
    /// The rest of the read counts.
    AsExpected,
    /// It lacks the write of this cycle, so the rest of the read does not count.
    Missing,
    /// Another machine writes it, or this one did before it was restored from a snapshot.
    Clone,
}

impl Qdisk {
    /// Begins the next operation if none is in flight. `refused`: a reservation would refuse a write. If the result is
    /// an operation, the caller has to write this node's slot under that number.
    pub fn poll(&mut self, cx: &Cx, refused: bool, step: &mut Step<'_>) -> Option<Op> {
        if let Some((_, _, sent_ms)) = self.in_flight {
            if !self.hung && cx.now_ms - sent_ms > cx.io_timeout_ms() {
                (self.hung, self.was_tried, self.good_cycle) = (true, true, None);
                step.trace(Trace::QdiskHung);
                step.progressed = true;
            }
            return None;
        }
        let writable = self.own.access == Access::Writable && self.header_fault.is_none() && !refused;
        if self.cycle_requested || self.cycle_version < step.counters.slot_version || cx.now_ms >= self.next_ms {
            return self.begin_cycle(cx, writable && cx.has_incarnation(), step);
        }
        if writable {
            self.repair(cx, step);
        }
        None
    }

    /// Begins a cycle with a write of this node's slot. Only reads the disk if the slot may not be written now.
    fn begin_cycle(&mut self, cx: &Cx, writable: bool, step: &mut Step<'_>) -> Option<Op> {
        (self.cycle_requested, self.cycle_version) = (false, step.counters.slot_version);
        (self.cycle_began_ms, self.next_ms) = (cx.now_ms, cx.now_ms + cx.disk_interval_ms());
        if !writable || self.own.unread_write {
            self.read(cx, None, step);
            return None;
        }
        self.announce_repair(cx);
        if !self.own.repeat_write {
            self.own.sequence += 1;
        }
        self.own.repeat_write = true;
        Some(self.begin(cx, InFlight::Slot(step.counters.slot_version), step))
    }

    /// Reads the whole disk. `version`: see `InFlight::Read`.
    fn read(&mut self, cx: &Cx, version: Option<u64>, step: &mut Step<'_>) {
        let op = self.begin(cx, InFlight::Read(version), step);
        step.push(Action::QdiskRead { op, not_after_ms: cx.not_after_ms() });
    }

    pub(super) fn begin(&mut self, cx: &Cx, kind: InFlight, step: &mut Step<'_>) -> Op {
        assert!(self.in_flight.is_none(), "B7: one operation on the quorum disk at a time");
        let op = step.next_op();
        self.in_flight = Some((op, kind, cx.now_ms));
        op
    }

    /// Ends the operation in flight. Returns its kind, and whether it returned in time. `None` if `op` is not in
    /// flight.
    fn end(&mut self, op: Op) -> Option<(InFlight, bool)> {
        let (_, kind, _) = self.in_flight.take_if(|(in_flight, _, _)| *in_flight == op)?;
        Some((kind, !core::mem::take(&mut self.hung)))
    }

    fn failed(&mut self, error: DiskError, step: &mut Step<'_>) {
        self.was_tried = true;
        self.errors = self.errors.saturating_add(1);
        if error == DiskError::Stale {
            // The operation was never sent, so this says nothing about the disk. The next cycle begins at once.
            self.cycle_requested = true;
            return;
        }
        if self.error.replace(error).is_none() {
            step.trace(Trace::QdiskLost(error));
        }
        self.good_cycle = None;
        step.progressed = true;
    }

    /// Handles the result of a write.
    pub fn written(&mut self, cx: &Cx, op: Op, result: Result<(), DiskError>, step: &mut Step<'_>) -> Written {
        let Some((kind, in_time)) = self.end(op) else { return Written::Done };
        match (kind, result) {
            (InFlight::Slot(version), Ok(())) => {
                (self.own.unread_write, self.own.repeat_write) = (true, false);
                if !in_time {
                    // The write is too late to count, but it is on the disk. The next write goes to the other copy.
                    self.cycle_requested = true;
                    return Written::Done;
                }
                if self.good_cycle.is_some() {
                    self.own.stored_version = self.own.stored_version.max(version);
                }
                step.progressed = true;
                self.read(cx, Some(version), step);
            }
            (_, Ok(())) => {}
            (_, Err(error)) => {
                let is_expected = error == DiskError::Conflict && cx.settings.shares_lun && self.last_good_ms.is_none();
                if is_expected && self.error.replace(error).is_none() {
                    step.trace(Trace::QdiskAwaitsKey);
                }
                self.failed(error, step);
            }
        }
        if result != Err(DiskError::Conflict) {
            return Written::Done;
        }
        self.refused_op = op;
        Written::Refused
    }

    // ---- a read -----------------------------------------------------------------------------------------------------

    /// Handles the result of a read. If it shows this cluster's disk in time, returns it with the version of this
    /// node's slot that the cycle has written.
    pub fn begin_read<'a>(
        &mut self,
        cx: &Cx,
        op: Op,
        result: Result<&'a Image, DiskError>,
        step: &mut Step<'_>,
    ) -> Option<(&'a Image, Option<u64>)> {
        let (InFlight::Read(version), in_time) = self.end(op)? else { return None };
        self.was_tried = true;
        let image = result.inspect_err(|error| self.failed(*error, step)).ok()?;
        if !in_time {
            self.cycle_requested = true;
            return None;
        }
        let is_wiped = image.header_damaged && self.is_wiped(cx, image);
        match image.header.and_then(|header| if is_wiped { Err(HeaderFault::NotAQdisk) } else { Ok(header) }) {
            Ok(header) => self.identify(header, image.header_damaged, step),
            Err(fault) => {
                self.refuse(fault, step);
                return None;
            }
        }
        self.read_ms = Some((self.read_ms.map_or(cx.now_ms, |(first_ms, _)| first_ms), cx.now_ms));
        Some((image, version))
    }

    /// Has a disk whose header is damaged lost slots as well? The promises of an empty one would be missing unnoticed.
    /// And a disk on which half of the slots are not valid may be another one, which has only got stray writes.
    fn is_wiped(&self, cx: &Cx, image: &Image) -> bool {
        let (nodes, read) = (cx.settings.nodes.iter(), |node: NodeId| &image.slots[node.index()]);
        let was_emptied = |node| matches!(read(node), SlotRead::Empty) && self.slots.of(node).is_some();
        // This node would write its own slot to any disk, so damage to that one tells nothing.
        let is_own_damage = |node| node == cx.me() && matches!(read(node), SlotRead::Unreadable);
        let missing = nodes.clone().filter(|node| read(*node).valid().is_none() && !is_own_damage(*node)).count();
        nodes.clone().any(was_emptied) || missing * 2 >= nodes.count()
    }

    /// The disk is not this cluster's, and is not used.
    fn refuse(&mut self, fault: HeaderFault, step: &mut Step<'_>) {
        if self.header_fault.is_none() && self.own.unread_write {
            // The last write may have gone to this other disk. If the next one went there as well, the two must not
            // look consecutive (`disk::slot::consecutive`). The parity selects the copy, and stays.
            self.own.sequence += 2;
        }
        if self.header_fault.replace(fault) != Some(fault) {
            step.trace(Trace::QdiskFault(fault));
        }
        self.good_cycle = None;
        step.progressed = true;
    }

    /// Records the disk's identity. If it has changed, all earlier reads and writes are invalidated.
    fn identify(&mut self, header: HeaderInfo, header_damaged: bool, step: &mut Step<'_>) {
        self.header_fault = None;
        let is_other = self.uuid() != header.uuid;
        if is_other && self.uuid() != 0 {
            (self.own.access, self.good_cycle, self.read_ms) = (Access::Unread, None, None);
            self.slots.clear();
        }
        if is_other || !header_damaged {
            self.header = header;
        }
        step.progressed |= is_other;
    }

    /// This node's slot, if an earlier incarnation wrote it and its promises are not restored yet. The caller has to
    /// restore them before `check_own_slot`.
    pub fn slot_to_restore<'a>(&self, cx: &Cx, own: &'a SlotRead) -> Option<&'a Slot> {
        own.valid().filter(|slot| self.own.access != Access::Writable && slot.nonce != cx.boot.nonce)
    }

    /// Checks this node's own slot in a read. In a cycle (`version`) it must be the one that was written before.
    pub fn check_own_slot(&mut self, cx: &Cx, own: &SlotRead, version: Option<u64>, step: &mut Step<'_>) -> Own {
        // This read took the place of a slot write (see `begin_cycle`), so a cycle with a write follows at once.
        self.cycle_requested |= core::mem::take(&mut self.own.unread_write) && version.is_none();
        if self.own.access != Access::Writable && matches!(own, SlotRead::Unreadable) {
            if core::mem::replace(&mut self.own.access, Access::Unreadable) != Access::Unreadable {
                step.trace(Trace::QdiskSlotUnrecoverable(cx.me()));
            }
            // The write of a cycle went to a different disk.
            return if version.is_some() { Own::Missing } else { Own::AsExpected };
        }
        if self.own.access != Access::Writable {
            self.overwrite_own_slot();
        }
        if own.valid().is_some_and(|slot| self.is_written_by_clone(cx, slot)) {
            return Own::Clone;
        }
        let is_stored = |slot: &Slot| slot.nonce == cx.boot.nonce && slot.sequence == self.own.sequence;
        if version.is_some() && !own.valid().is_some_and(is_stored) {
            // The write was lost, misdirected or wiped, or the read returned old data.
            self.failed(DiskError::Io, step);
            return Own::Missing;
        }
        Own::AsExpected
    }

    fn is_written_by_clone(&self, cx: &Cx, slot: &Slot) -> bool {
        let other_writer = slot.nonce != cx.boot.nonce && cx.has_incarnation() && slot.incarnation >= cx.incarnation;
        let ahead = slot.nonce == cx.boot.nonce && slot.sequence > self.own.sequence;
        other_writer || ahead
    }

    /// Records the other nodes' slots. Returns the result of the cycle, if the read was part of one and counts.
    pub fn record_slots(&mut self, cx: &Cx, image: &Image, version: Option<u64>) -> Option<Cycle> {
        let (mut promised, mut unreadable, mut lost) = (Term::ZERO, NodeSet::EMPTY, NodeSet::EMPTY);
        for node in cx.others().iter() {
            match &image.slots[node.index()] {
                SlotRead::Valid(slot) => {
                    self.slots.record(node, slot, cx.now_ms);
                    // If the newest copy is damaged, the read returned an older one, so include the cached promise.
                    let remembered = self.slots.of(node).map_or(Term::ZERO, |known| known.promised);
                    promised = promised.max(slot.promised).max(remembered);
                }
                // Slots become empty only when the disk is formatted, which gives it another uuid. In all other cases
                // the slot is damaged, and the last valid read still counts.
                SlotRead::Empty => unreadable.set(node, self.slots.of(node).is_some()),
                SlotRead::Unreadable => {
                    unreadable.insert(node);
                    lost.set(node, self.slots.of(node).is_none());
                }
            }
        }
        let version = version.filter(|_| !self.peer_may_overwrite_own_slot(cx, image))?;
        Some(Cycle { version, promised, unreadable, lost, at_ms: cx.now_ms })
    }

    /// Ends a good cycle: this node's slot is on the disk, and everything was read after it.
    pub fn end_cycle(&mut self, cx: &Cx, cycle: Cycle, image: &Image, step: &mut Step<'_>) {
        if self.good_cycle.replace(cycle).is_none() {
            step.trace(Trace::QdiskUp);
            step.heartbeat_now = true;
        }
        self.error = None;
        self.own.stored_version = self.own.stored_version.max(cycle.version);
        (self.last_good_ms, self.cycle_took_ms) = (Some(cx.now_ms), cx.now_ms - self.cycle_began_ms);
        self.record_damage(cx, image, cycle.lost, step);
    }
}
