//! Repairs damaged records of the quorum disk, so that one bad sector does not cost the cluster the disk's votes.
//!
//! An unreadable slot may contain a promise, so until it is repaired no view is committed with the disk's votes.
//! 1. If the owner runs, it overwrites the slot within a disk interval.
//! 2. Otherwise every node that remembers the slot writes back the same contents, signed if the disk has a key.
//! 3. If no node remembers it, its owner has to start, or an operator confirms that it stays off (`ack`).
//!
//! A repair must not overwrite a write by the returning owner, so the two exclude each other as in Dekker's algorithm.
//! The repairing node announces the repair in its own slot (`qdisk_traffic::begin_cycle`), and then reads whether the
//! slot is still damaged. The owner writes its slot, and then reads whether a repair is announced
//! (`peer_may_overwrite_own_slot`). At least one of them sees the other.

use super::event::{Action, Repair};
use super::node::Node;
use super::qdisk::{InFlight, OwnSlot};
use super::step::Step;
use super::trace::Trace;
use crate::base::{Incarnation, NodeId, NodeSet};
use crate::disk::{Image, Slot, SlotRead, Standing};

/// The header is repaired only after it has been damaged for this long. Until then an operator may be formatting the
/// disk.
const HEADER_AFTER_MS: u64 = 3_000;

impl Node {
    /// The uuid of the disk for the records that this node writes; 0 if the disk is not signed.
    pub(super) fn signing_uuid(&self) -> u128 {
        if self.settings.qdisk.is_some_and(|qdisk| qdisk.key_check != 0) { self.qdisk.uuid } else { 0 }
    }

    /// The longest time that a running node needs to write a slot: its own, or one that it repairs.
    fn slot_write_ms_max(&self) -> u64 {
        self.io_timeout_ms() + self.fresh_ms()
    }

    /// The slot of a node as last read. `None` if it was never read, or if its owner still writes it.
    fn remembered_slot(&self, node: NodeId) -> Option<Slot> {
        let writes = self.peers.fresh_slots(self.now_ms, self.fresh_ms()).contains(node);
        self.peers.of(node).slot.filter(|_| !writes)
    }

    /// Records the damage to slots and header seen in this read. `lost`: damaged slots with no cached copy.
    pub(super) fn record_damage(&mut self, image: &Image, lost: NodeSet, step: &mut Step<'_>) {
        for node in lost.without(self.qdisk.logged_lost).iter() {
            step.trace(Trace::QdiskSlotLost(node));
        }
        self.qdisk.logged_lost = lost;
        let since_ms = self.qdisk.header_damaged_since_ms.unwrap_or(self.now_ms);
        self.qdisk.header_damaged_since_ms = Some(since_ms).filter(|_| image.header_damaged);
        let damaged = |node: &NodeId| match (&image.slots[node.index()], self.remembered_slot(*node)) {
            (SlotRead::Unreadable | SlotRead::Empty, Some(_)) => true,
            (SlotRead::Valid(slot), Some(known)) => {
                (slot.incarnation, slot.sequence) < (known.incarnation, known.sequence)
            }
            (_, None) => false,
        };
        let found: NodeSet = self.settings.nodes.without(NodeSet::of(self.me())).iter().filter(damaged).collect();
        let still_damaged = self.qdisk.damaged.intersection(found);
        if still_damaged.is_empty() {
            // By then a running owner has rewritten its slot, however slow the disk is.
            self.qdisk.repair_at_ms = self.now_ms + self.slot_write_ms_max();
        }
        self.qdisk.damaged = if still_damaged.is_empty() { found } else { still_damaged };
    }

    /// Is another node's slot due for repair? Never right after an outage: two nodes announcing repairs based on stale
    /// reads would wait for each other.
    pub(super) fn slot_repair_is_due(&self) -> bool {
        self.qdisk.good_cycle.is_some() && !self.qdisk.damaged.is_empty() && self.now_ms >= self.qdisk.repair_at_ms
    }

    /// Could a peer be repairing this node's slot, unaware that its owner is back? Until the repair ends, any write by
    /// this node may be overwritten. An announcement expires after the maximum repair time.
    pub(super) fn peer_may_overwrite_own_slot(&self, image: &Image) -> bool {
        let repair_ms = self.slot_write_ms_max();
        let read_lately = self.qdisk.read_ms.is_some_and(|(first_ms, _)| self.now_ms <= first_ms + repair_ms);
        let writers = self.peers.fresh_slots(self.now_ms, repair_ms);
        let repairs = |slot: &Slot| {
            slot.standing.contains(Standing::REPAIRS_SLOTS) && (read_lately || writers.contains(slot.node))
        };
        let mut others = image.slots.iter().filter_map(SlotRead::valid).filter(|slot| slot.node != self.me());
        self.qdisk.good_cycle.is_none() && others.any(repairs)
    }

    /// Begins to repair the next damaged record, if one is due.
    pub(super) fn repair_qdisk(&mut self, step: &mut Step<'_>) {
        let works = self.qdisk.good_cycle.is_some()
            && self.qdisk.own_slot == OwnSlot::Writable
            && self.qdisk.header_fault.is_none();
        if !works || self.would_be_refused() {
            return;
        }
        // The header is written right after a read. Later the path may lead to another disk, which would become a twin.
        let read_now = self.qdisk.good_cycle.is_some_and(|cycle| cycle.at_ms == self.now_ms);
        let header_due = |since_ms: u64| read_now && self.now_ms >= since_ms + HEADER_AFTER_MS;
        let damaged = self.qdisk.damaged.first().filter(|_| self.qdisk.announces_repair);
        let what = if let Some(node) = damaged {
            self.qdisk.damaged.remove(node);
            let Some(slot) = self.remembered_slot(node) else { return };
            Repair::Slot(Slot { disk: self.signing_uuid(), ..slot })
        } else if self.qdisk.header_damaged_since_ms.is_some_and(header_due) {
            self.qdisk.header_damaged_since_ms = None;
            Repair::Header(self.qdisk.uuid)
        } else {
            return;
        };
        let op = step.next_op();
        self.qdisk.in_flight = Some((op, InFlight::Repair, self.now_ms));
        step.trace(Trace::QdiskRepaired(damaged));
        step.push(Action::QdiskRepair { op, not_after_ms: self.not_after_ms(), what });
    }

    /// Is this slot damaged, with no cached copy on this node?
    pub(super) fn slot_is_lost(&self, node: NodeId) -> bool {
        if node == self.me() {
            return self.qdisk.own_slot == OwnSlot::Unreadable && self.incarnation != Incarnation::NONE;
        }
        self.qdisk.good_cycle.is_some_and(|cycle| cycle.lost.contains(node))
    }

    /// Replaces a lost slot by one without promises, because an operator has confirmed that the incarnation which wrote
    /// it has ended.
    pub(super) fn presume_no_promise(&mut self, node: NodeId) {
        if node == self.me() {
            return self.qdisk.overwrite_own_slot();
        }
        let peer = self.peers.of(node);
        let blank = Slot::blank(self.settings.cluster, node);
        // In case the owner is running after all, use an earlier incarnation than its current one. Otherwise it would
        // mistake the slot for a clone's.
        let incarnation = Incarnation(peer.known.0 - u32::from(self.peers.is_alive(node)));
        self.peers.presume_slot(node, Slot { incarnation, sequence: 1, ..blank });
        self.qdisk.damaged = NodeSet::of(node);
        (self.qdisk.repair_at_ms, self.qdisk.cycle_requested) = (self.now_ms, true);
    }
}
