//! Repairs damaged records of the quorum disk, so that one bad sector does not cost the cluster the disk's votes.
//!
//! An unreadable slot may contain a promise, so until it is repaired no view is committed with the disk's votes.
//! 1. If the owner runs, it overwrites the slot within a disk interval.
//! 2. Otherwise every node that remembers the slot writes back the same contents.
//! 3. If no node remembers it, its owner has to start, or an operator confirms that it stays off (`replace-slot`).
//!
//! A repair must not overwrite a write by the returning owner, so the two exclude each other as in Dekker's algorithm.
//! The repairing node announces the repair in its own slot (`announce_repair`), and then reads whether the slot is
//! still damaged. The owner writes its slot, and then reads whether a repair is announced
//! (`peer_may_overwrite_own_slot`). At least one of them sees the other.

use super::{InFlight, Qdisk};
use crate::base::{Incarnation, NodeId, NodeSet};
use crate::cluster::cx::Cx;
use crate::cluster::event::{Action, Repair};
use crate::cluster::step::Step;
use crate::cluster::trace::Trace;
use crate::disk::{Image, NodeFlags, Slot, SlotRead};

/// The header is repaired only after it has been damaged for this long. Until then an operator may be formatting the
/// disk.
const HEADER_AFTER_MS: u64 = 3_000;

/// The damage that the last good cycle has shown.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct Damage {
    /// Damaged slots of other nodes. Those that are still damaged at `repair_at_ms` are repaired.
    slots: NodeSet,
    repair_at_ms: u64,
    /// This node's slot announces its intent to repair other slots.
    announced: bool,
    /// Since when the header has been damaged.
    header_since_ms: Option<u64>,
    /// Lost slots that the event log has already reported.
    logged_unrecoverable: NodeSet,
}

/// The longest time that a running node needs to write a slot: its own, or one that it repairs.
fn slot_write_ms_max(cx: &Cx) -> u64 {
    cx.io_timeout_ms() + cx.fresh_ms()
}

impl Qdisk {
    /// Is this slot damaged, with no cached copy on this node?
    pub fn slot_is_unrecoverable(&self, cx: &Cx, node: NodeId) -> bool {
        if node == cx.me() {
            return self.own_slot_is_unreadable() && cx.has_incarnation();
        }
        self.good_cycle.is_some_and(|cycle| cycle.lost.contains(node))
    }

    /// Does this node's slot have to announce a repair?
    pub fn announces_repair(&self) -> bool {
        self.damage.announced
    }

    /// The slot of a node as last read. `None` if it was never read, or if its owner still writes it.
    fn remembered_slot(&self, cx: &Cx, node: NodeId) -> Option<&Slot> {
        let writes = self.slots.fresh(cx.now_ms, cx.fresh_ms()).contains(node);
        self.slots.of(node).filter(|_| !writes)
    }

    /// Records the damage to slots and header seen in this read. `lost`: damaged slots with no cached copy.
    pub(super) fn record_damage(&mut self, cx: &Cx, image: &Image, lost: NodeSet, step: &mut Step<'_>) {
        for node in lost.without(self.damage.logged_unrecoverable).iter() {
            step.trace(Trace::QdiskSlotUnrecoverable(node));
        }
        self.damage.logged_unrecoverable = lost;
        let since_ms = self.damage.header_since_ms.unwrap_or(cx.now_ms);
        self.damage.header_since_ms = image.header_damaged.then_some(since_ms);
        let is_damaged = |node: &NodeId| {
            let read = image.slots[node.index()].valid().map(|slot| (slot.incarnation, slot.sequence));
            let is_older = |known: &Slot| read < Some((known.incarnation, known.sequence));
            self.slots.of(*node).is_some_and(is_older) && self.remembered_slot(cx, *node).is_some()
        };
        let found: NodeSet = cx.others().iter().filter(is_damaged).collect();
        let still_damaged = self.damage.slots.intersection(found);
        if still_damaged.is_empty() {
            // By then a running owner has rewritten its slot, however slow the disk is.
            self.damage.repair_at_ms = cx.now_ms + slot_write_ms_max(cx);
        }
        self.damage.slots = if still_damaged.is_empty() { found } else { still_damaged };
    }

    /// Decides whether the next write of this node's slot announces a repair. Never right after an outage: two nodes
    /// that announce repairs based on stale reads would wait for each other.
    pub(super) fn announce_repair(&mut self, cx: &Cx) {
        let is_due = !self.damage.slots.is_empty() && cx.now_ms >= self.damage.repair_at_ms;
        self.damage.announced = self.good_cycle.is_some() && is_due;
    }

    /// Could a peer be repairing this node's slot, unaware that its owner is back? Until the repair ends, any write by
    /// this node may be overwritten. An announcement expires after the maximum repair time.
    pub(super) fn peer_may_overwrite_own_slot(&self, cx: &Cx, image: &Image) -> bool {
        let repair_ms = slot_write_ms_max(cx);
        let read_lately = self.read_ms.is_some_and(|(first_ms, _)| cx.now_ms <= first_ms + repair_ms);
        let writers = self.slots.fresh(cx.now_ms, repair_ms);
        let repairs =
            |slot: &Slot| slot.flags.contains(NodeFlags::REPAIRS_SLOTS) && (read_lately || writers.contains(slot.node));
        let mut others = image.slots.iter().filter_map(SlotRead::valid).filter(|slot| slot.node != cx.me());
        self.good_cycle.is_none() && others.any(repairs)
    }

    /// Begins to repair the next damaged record, if one is due.
    pub(super) fn repair(&mut self, cx: &Cx, step: &mut Step<'_>) {
        let Some(cycle) = self.good_cycle else { return };
        // The header is written right after a read. Later the path may lead to another disk, which would become a
        // duplicate.
        let header_due = |since_ms: u64| cycle.at_ms == cx.now_ms && cx.now_ms >= since_ms + HEADER_AFTER_MS;
        let damaged = self.damage.slots.first().filter(|_| self.damage.announced);
        let what = if let Some(node) = damaged {
            self.damage.slots.remove(node);
            let Some(slot) = self.remembered_slot(cx, node) else { return };
            Repair::Slot(Slot { disk: self.uuid(), ..*slot })
        } else if self.damage.header_since_ms.is_some_and(header_due) {
            self.damage.header_since_ms = None;
            Repair::Header(self.uuid())
        } else {
            return;
        };
        let op = self.begin(cx, InFlight::Repair, step);
        step.trace(Trace::QdiskRepaired(damaged));
        step.push(Action::QdiskRepair { op, not_after_ms: cx.not_after_ms(), what });
    }

    /// Replaces a lost slot by one of `incarnation` without promises, because an operator has confirmed that the
    /// incarnation which wrote it has ended.
    pub fn presume_no_promise(&mut self, cx: &Cx, node: NodeId, incarnation: Incarnation) {
        if node == cx.me() {
            return self.overwrite_own_slot();
        }
        self.slots.presume(node, Slot { incarnation, sequence: 1, ..Slot::blank(cx.settings.cluster, node) });
        (self.damage.slots, self.damage.repair_at_ms, self.cycle_requested) = (NodeSet::of(node), cx.now_ms, true);
    }
}
