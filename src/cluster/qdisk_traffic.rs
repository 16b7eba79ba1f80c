//! Operations on the quorum disk. At most one is in flight.
//!
//! Every disk interval, or sooner if this node's slot has changed, a cycle writes the slot and then reads the whole
//! disk. Eviction blocks and repairs are written between cycles. A result that returns after the I/O timeout does not
//! count.

use super::event::{Action, Op, SelfFence};
use super::node::Node;
use super::qdisk::{Cycle, InFlight, OwnSlot};
use super::step::Step;
use super::trace::Trace;
use crate::base::{Incarnation, NodeId, NodeSet, Phase, Term};
use crate::disk::{DiskError, Eviction, HeaderFacts, HeaderFault, Image, Slot, SlotRead};

impl Node {
    /// Begins the next operation if none is in flight.
    pub(super) fn drive_qdisk(&mut self, step: &mut Step<'_>) {
        if self.settings.qdisk.is_none() {
            return;
        }
        if let Some((_, _, sent_ms)) = self.qdisk.in_flight {
            if !self.qdisk.hung && self.now_ms - sent_ms > self.io_timeout_ms() {
                self.qdisk.hung = true;
                self.qdisk.was_tried = true;
                self.qdisk.good_cycle = None;
                step.trace(Trace::QdiskHung);
                step.progressed = true;
            }
            return;
        }
        let cycle_due = self.qdisk.cycle_requested || self.qdisk.cycle_version < step.counters.slot_version;
        if cycle_due || self.now_ms >= self.qdisk.next_ms {
            return self.begin_cycle(step);
        }
        self.repair_qdisk(step);
        if self.qdisk.in_flight.is_none() {
            self.write_evictions(step);
        }
    }

    /// Begins a cycle with a write of this node's slot. Only reads the disk if the slot may not be written now.
    fn begin_cycle(&mut self, step: &mut Step<'_>) {
        let writable = self.qdisk.own_slot == OwnSlot::Writable
            && self.incarnation != Incarnation::NONE
            && self.qdisk.header_fault.is_none()
            && !self.would_be_refused();
        (self.qdisk.cycle_requested, self.qdisk.cycle_version) = (false, step.counters.slot_version);
        self.qdisk.next_ms = self.now_ms + self.disk_interval_ms();
        self.qdisk.cycle_began_ms = self.now_ms;
        if !writable || self.qdisk.unread_write {
            return self.read_qdisk(None, step);
        }
        self.qdisk.announces_repair = self.slot_repair_is_due();
        if !self.qdisk.repeat_write {
            self.qdisk.sequence += 1;
            self.qdisk.sequence_ms = self.now_ms;
        }
        self.qdisk.repeat_write = true;
        let op = step.next_op();
        self.qdisk.in_flight = Some((op, InFlight::Slot(step.counters.slot_version), self.now_ms));
        step.push(Action::QdiskWrite { op, not_after_ms: self.not_after_ms(), slot: self.own_slot() });
    }

    /// Reads the whole disk. `version`: see `InFlight::Read`.
    fn read_qdisk(&mut self, version: Option<u64>, step: &mut Step<'_>) {
        let op = step.next_op();
        self.qdisk.in_flight = Some((op, InFlight::Read(version), self.now_ms));
        step.push(Action::QdiskRead { op, not_after_ms: self.not_after_ms() });
    }

    /// Writes the next eviction block that is due.
    fn write_evictions(&mut self, step: &mut Step<'_>) {
        let Some(victim) = self.eviction_blocks_due.first() else { return };
        self.eviction_blocks_due.remove(victim);
        let Some(view) = self.led_view().filter(|view| !view.members.contains(victim)) else { return };
        let op = step.next_op();
        self.qdisk.in_flight = Some((op, InFlight::Eviction, self.now_ms));
        let eviction = Eviction {
            cluster: self.settings.cluster,
            victim,
            incarnation: view.incarnations.of(victim),
            by: self.me(),
            view: view.id,
        };
        step.push(Action::EvictionWrite { op, not_after_ms: self.not_after_ms(), eviction });
    }

    /// Ends the operation in flight. Returns its kind, and whether it returned in time. `None` if `op` is not in
    /// flight.
    fn end_qdisk_op(&mut self, op: Op) -> Option<(InFlight, bool)> {
        let (_, kind, _) = self.qdisk.in_flight.take_if(|(in_flight, _, _)| *in_flight == op)?;
        let in_time = !core::mem::take(&mut self.qdisk.hung);
        Some((kind, in_time))
    }

    fn qdisk_failed(&mut self, error: DiskError, step: &mut Step<'_>) {
        self.qdisk.was_tried = true;
        self.qdisk.errors = self.qdisk.errors.saturating_add(1);
        if error == DiskError::Stale {
            // The operation was never sent, so this says nothing about the disk. The next cycle begins at once.
            self.qdisk.cycle_requested = true;
            return;
        }
        if self.qdisk.error.is_none() {
            step.trace(Trace::QdiskLost(error));
        }
        self.qdisk.error = Some(error);
        self.qdisk.good_cycle = None;
        step.progressed = true;
    }

    /// Handles the result of a write.
    pub(super) fn qdisk_written(&mut self, op: Op, result: Result<(), DiskError>, step: &mut Step<'_>) {
        let Some((kind, in_time)) = self.end_qdisk_op(op) else { return };
        self.qdisk.unread_write |= matches!((kind, result), (InFlight::Slot(_), Ok(())));
        match (kind, result) {
            (InFlight::Slot(version), Ok(())) if in_time => {
                self.qdisk.repeat_write = false;
                if self.qdisk.good_cycle.is_some() {
                    self.qdisk.stored_version = self.qdisk.stored_version.max(version);
                }
                step.progressed = true;
                self.read_qdisk(Some(version), step);
            }
            (InFlight::Eviction | InFlight::Repair, Ok(())) => {}
            (_, Err(error)) => {
                if error == DiskError::Conflict {
                    self.write_was_refused(op);
                }
                self.qdisk_failed(error, step);
            }
            // The write is too late to count, but it is on the disk. The next write goes to the other copy.
            (_, Ok(())) => {
                self.qdisk.repeat_write &= !matches!(kind, InFlight::Slot(_));
                self.qdisk.cycle_requested = true;
            }
        }
    }

    /// Handles the result of a read.
    pub(super) fn qdisk_read(&mut self, op: Op, result: Result<&Image, DiskError>, step: &mut Step<'_>) {
        let Some((kind, in_time)) = self.end_qdisk_op(op) else { return };
        let InFlight::Read(version) = kind else { return };
        self.qdisk.was_tried = true;
        let image = match result {
            Ok(image) if in_time => image,
            Ok(_) => {
                self.qdisk.cycle_requested = true;
                return;
            }
            Err(error) => return self.qdisk_failed(error, step),
        };
        let Some(header) = self.check_header(image, step) else { return };
        self.identify_qdisk(header, image.header_damaged, step);
        self.qdisk.read_ms = Some((self.qdisk.read_ms.map_or(self.now_ms, |(first_ms, _)| first_ms), self.now_ms));
        // A changed slot shows the standing of its owner, even if this node's own write was lost.
        for slot in image.slots.iter().filter_map(SlotRead::valid) {
            if self.peers.of(slot.node).slot.is_some_and(|before| before.sequence != slot.sequence) {
                self.record_standing(slot.standing);
                self.record_running(slot.node);
            }
        }
        let is_valid = self.check_own_slot(image, version, step);
        // This read took the place of a slot write (see `begin_cycle`), so a cycle with a write follows at once.
        self.qdisk.cycle_requested |= core::mem::take(&mut self.qdisk.unread_write) && version.is_none();
        if !is_valid {
            return;
        }
        let cycle = self.read_slots(image, version.unwrap_or(0), step);
        if version.is_some() && !self.peer_may_overwrite_own_slot(image) {
            self.end_cycle(cycle, image, step);
        }
        step.progressed = true;
        self.learn_from_slots(image, step);
    }

    /// Returns the header if it is that of this cluster's quorum disk. Otherwise the disk is not used.
    fn check_header(&mut self, image: &Image, step: &mut Step<'_>) -> Option<HeaderFacts> {
        let header = image.header.and_then(|header| match image.header_damaged && self.is_wiped(image) {
            true => Err(HeaderFault::NotAQdisk),
            false => Ok(header),
        });
        match header {
            Ok(header) => {
                self.qdisk.header_fault = None;
                Some(header)
            }
            Err(fault) => {
                if self.qdisk.header_fault.is_none() && self.qdisk.unread_write {
                    // The last write may have gone to this other disk. If the next one went there as well, the two
                    // must not look consecutive (`disk::slot::consecutive`). The parity selects the copy, and stays.
                    self.qdisk.sequence += 2;
                }
                if self.qdisk.header_fault.replace(fault) != Some(fault) {
                    step.trace(Trace::QdiskFault(fault));
                }
                self.qdisk.good_cycle = None;
                step.progressed = true;
                None
            }
        }
    }

    /// Has a disk whose header is damaged lost slots as well? Their promises would be missing unnoticed. It counts as
    /// wiped if a previously seen slot is empty, or at least half of all slots are. A damaged slot is noticed anyway.
    fn is_wiped(&self, image: &Image) -> bool {
        let is_empty = |node: NodeId| matches!(image.slots[node.index()], SlotRead::Empty);
        let nodes = self.settings.nodes;
        let empty = nodes.iter().filter(|node| is_empty(*node)).count();
        nodes.iter().any(|node| is_empty(node) && self.peers.of(node).slot.is_some())
            || empty * 2 >= nodes.iter().count()
    }

    /// Records the disk's identity. If it has changed, all earlier reads and writes are invalidated.
    fn identify_qdisk(&mut self, header: HeaderFacts, header_damaged: bool, step: &mut Step<'_>) {
        if self.qdisk.uuid != header.uuid {
            if self.qdisk.uuid != 0 {
                self.qdisk.own_slot = OwnSlot::Unread;
                self.qdisk.good_cycle = None;
                self.qdisk.read_ms = None;
                self.peers.forget_slots();
            }
            (self.qdisk.uuid, self.qdisk.adopted) = (header.uuid, header.adopted);
            step.progressed = true;
        }
        if !header_damaged {
            self.qdisk.adopted = header.adopted;
        }
    }

    /// Checks this node's own slot in a read. Returns whether the rest of the read is valid: in a cycle (`version`) it
    /// must show the slot that was written before.
    fn check_own_slot(&mut self, image: &Image, version: Option<u64>, step: &mut Step<'_>) -> bool {
        let own = &image.slots[self.me().index()];
        self.check_slot_for_clone(own, step);
        if self.qdisk.own_slot != OwnSlot::Writable {
            match own {
                SlotRead::Valid(slot) if slot.nonce != self.boot.nonce => self.carry_on(slot, step),
                SlotRead::Valid(_) | SlotRead::Empty => {}
                SlotRead::Unreadable => {
                    if core::mem::replace(&mut self.qdisk.own_slot, OwnSlot::Unreadable) != OwnSlot::Unreadable {
                        step.trace(Trace::QdiskSlotLost(self.me()));
                    }
                    // Discard the cycle: its write went to a different disk.
                    return version.is_none();
                }
            }
            self.qdisk.own_slot = OwnSlot::Writable;
            self.qdisk.cycle_requested = true;
        }
        if own.valid().is_some_and(|slot| self.is_written_by_clone(slot)) {
            self.self_fence(SelfFence::Clone, step);
            return false;
        }
        let is_stored =
            own.valid().is_some_and(|slot| slot.nonce == self.boot.nonce && slot.sequence == self.qdisk.sequence);
        if version.is_some() && !is_stored {
            // The write was lost, misdirected or wiped, or the read returned old data.
            self.qdisk_failed(DiskError::Io, step);
        }
        version.is_none() || is_stored
    }

    /// Was this node's slot written by another machine, or by this one before it was restored from a snapshot?
    fn is_written_by_clone(&self, slot: &Slot) -> bool {
        let same_or_later = self.incarnation != Incarnation::NONE && slot.incarnation >= self.incarnation;
        let other_writer = slot.nonce != self.boot.nonce && same_or_later;
        let ahead = slot.nonce == self.boot.nonce && slot.sequence > self.qdisk.sequence;
        other_writer || ahead
    }

    /// Records the other nodes' slots and summarizes them as a `Cycle`.
    fn read_slots(&mut self, image: &Image, version: u64, step: &mut Step<'_>) -> Cycle {
        let (mut promised, mut unreadable, mut lost) = (Term::ZERO, NodeSet::EMPTY, NodeSet::EMPTY);
        for node in self.settings.nodes.without(NodeSet::of(self.me())).iter() {
            let read = &image.slots[node.index()];
            let known = self.peers.of(node).slot.is_some();
            self.peers.record_slot(node, read, self.now_ms);
            if matches!(read, SlotRead::Unreadable) || (known && matches!(read, SlotRead::Empty)) {
                unreadable.insert(node);
                if self.peers.of(node).slot.is_none() {
                    lost.insert(node);
                }
            }
            let Some(slot) = read.valid() else { continue };
            // If the newest copy is damaged, the read returned an older one, so include the cached promise.
            let remembered = self.peers.of(node).slot.map_or(Term::ZERO, |known| known.promised);
            promised = promised.max(slot.promised).max(remembered);
            self.acceptor.record_counter(slot.promised.counter);
            if let Some(held) = slot.accepted.as_ref().filter(|_| slot.phase == Phase::Withdrawn) {
                self.record_withdrawn(held.view.id, step);
            }
        }
        Cycle { version, promised, unreadable, lost, at_ms: self.now_ms }
    }

    /// Ends a good cycle: this node's slot is on the disk, and everything was read after it.
    fn end_cycle(&mut self, cycle: Cycle, image: &Image, step: &mut Step<'_>) {
        if self.qdisk.good_cycle.is_none() {
            step.trace(Trace::QdiskUp);
            step.heartbeat_now = true;
        }
        self.qdisk.error = None;
        self.qdisk.good_cycle = Some(cycle);
        self.qdisk.stored_version = self.qdisk.stored_version.max(cycle.version);
        self.record_damage(image, cycle.lost, step);
        let evicts_us = |node: &NodeId| {
            let held = image.slots[node.index()].valid().and_then(|slot| Some((slot.accepted?, slot.phase)));
            held.is_some_and(|(held, phase)| self.excludes_us(&held, phase))
        };
        let others = self.settings.nodes.without(NodeSet::of(self.me())).without(cycle.unreadable);
        let harmless = others.without(others.iter().filter(evicts_us).collect());
        // A retried write reuses its sequence, so peers cannot tell it from the original. Use the time of the first
        // attempt.
        self.renew_by_qdisk(harmless, self.qdisk.sequence_ms);
        self.qdisk.last_good_ms = Some(self.now_ms);
        self.qdisk.cycle_took_ms = self.now_ms - self.qdisk.cycle_began_ms;
        self.confirm_own_slot(step);
    }

    /// Learns of committed views from the slots, and of this node's eviction from its eviction block.
    fn learn_from_slots(&mut self, image: &Image, step: &mut Step<'_>) {
        if self.incarnation == Incarnation::NONE {
            return;
        }
        for node in self.settings.nodes.iter() {
            if let Some(slot) = image.slots[node.index()].valid()
                && let Some(held) = &slot.accepted
            {
                self.learn(&held.view, slot.phase, step);
            }
        }
        let block = image.evictions[self.me().index()];
        let eviction = block.filter(|block| block.incarnation == self.incarnation && block.victim == self.me());
        self.detect_exclusion(eviction.map(|eviction| eviction.view), step);
    }
}
