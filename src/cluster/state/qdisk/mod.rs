//! The quorum disk as this node knows it. At most one operation is in flight.
//!
//! A *cycle* writes this node's slot and then reads the whole disk. It is *good* if the read shows the write. Only a
//! good cycle proves that this node can use the disk, and that no other node had promised a higher term before the
//! read. A result that returns after the I/O timeout does not count.
//!
//! `cycle` has the operations, `slots` the slots of the other nodes as last read, and `repair` mends damaged records.

mod cycle;
mod repair;
mod slots;

pub use cycle::{Own, Written};
pub use slots::Slots;

use crate::base::{Incarnation, NodeId, NodeSet, Term, View};
use crate::cluster::cx::Cx;
use crate::cluster::event::Op;
use crate::cluster::status::QdiskStatus;
use crate::disk::{DiskError, HeaderFault, HeaderInfo, Slot};

/// The operation in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum InFlight {
    /// Writes this version of this node's slot.
    Slot(u64),
    /// Rewrites a damaged record.
    Repair,
    /// Reads the whole disk. In a cycle, the version of this node's slot that was written before the read; otherwise
    /// `None`.
    Read(Option<u64>),
}

/// May this node write its slot?
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Access {
    /// No, it was not read yet. A write would destroy the promises of the earlier incarnation.
    Unread,
    /// Yes. Its promises have been restored.
    Writable,
    /// No, neither copy can be read. It is written once another node has repaired it, or once a view that was committed
    /// without the disk admits this node.
    Unreadable,
}

/// This node's slot.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct OwnSlot {
    access: Access,
    /// Its durable version: that of the last write that succeeded in time. After an outage a write counts only at the
    /// end of its cycle, because another node may be repairing the slot.
    stored_version: u64,
    /// Sequence of the last write. Its parity selects the copy that is written.
    sequence: u64,
    /// The last write has not succeeded. The next one uses the same sequence, and so the same copy, because the other
    /// copy still has the last promises that were stored.
    repeat_write: bool,
    /// The slot was written after the last good read. The other copy is not overwritten until a read shows that no
    /// other machine writes the slot. Two writes without a read would destroy all traces of a clone, and of the writes
    /// that this incarnation made before the machine was restored from a snapshot.
    unread_write: bool,
    /// The incarnation that wrote the slot before the present one.
    previous_incarnation: Incarnation,
}

/// The result of a good cycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Cycle {
    /// Version of this node's slot that was written before the read began.
    pub version: u64,
    /// Highest term promised in any other slot.
    pub promised: Term,
    /// Other nodes whose slots are damaged.
    pub unreadable: NodeSet,
    /// The subset of `unreadable` for which this node has no cached copy.
    pub lost: NodeSet,
    /// When the read returned.
    pub at_ms: u64,
}

/// The quorum disk.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Qdisk {
    /// The operation in flight: its number, its kind, and when it was sent.
    in_flight: Option<(Op, InFlight, u64)>,
    /// The operation in flight is overdue.
    hung: bool,
    /// When the next routine cycle begins.
    next_ms: u64,
    /// Begin a cycle as soon as possible. A new version of this node's slot does that as well.
    cycle_requested: bool,
    /// Version of this node's slot when the last cycle began.
    cycle_version: u64,
    /// When it began.
    cycle_began_ms: u64,
    /// The last good cycle; `None` after an error.
    good_cycle: Option<Cycle>,
    /// When the last good cycle ended, even if there were errors since.
    last_good_ms: Option<u64>,
    /// Its duration.
    cycle_took_ms: u64,
    /// When the disk was first and last read successfully.
    read_ms: Option<(u64, u64)>,
    /// Identity of the disk; its uuid is 0 until it was read.
    header: HeaderInfo,
    /// Why the header does not match this cluster's quorum disk.
    header_fault: Option<HeaderFault>,
    /// The last error, until the next good cycle.
    error: Option<DiskError>,
    /// Number of operations that failed.
    errors: u32,
    /// At least one operation has returned, successful or not, or was overdue.
    was_tried: bool,
    /// The last slot write that a reservation refused; 0 if none. Valid only while that is the last error.
    refused_op: Op,
    own: OwnSlot,
    slots: Slots,
    damage: repair::Damage,
}

impl Qdisk {
    /// A disk that has not been read.
    pub fn new(now_ms: u64) -> Qdisk {
        Qdisk {
            in_flight: None,
            hung: false,
            next_ms: now_ms,
            cycle_requested: true,
            cycle_version: 0,
            cycle_began_ms: now_ms,
            good_cycle: None,
            last_good_ms: None,
            cycle_took_ms: 0,
            read_ms: None,
            header: HeaderInfo { uuid: 0, adopted: false },
            header_fault: None,
            error: None,
            errors: 0,
            was_tried: false,
            refused_op: 0,
            own: OwnSlot {
                access: Access::Unread,
                stored_version: 0,
                sequence: 0,
                repeat_write: false,
                unread_write: false,
                previous_incarnation: Incarnation::NONE,
            },
            slots: Slots::new(),
            damage: repair::Damage::default(),
        }
    }

    // ---- does it work? ----------------------------------------------------------------------------------------------

    /// Is this the cluster's disk, and has a recent cycle been good?
    pub fn is_usable(&self, cx: &Cx) -> bool {
        self.header_fault.is_none()
            && !self.is_failing()
            && self.own.access == Access::Writable
            && self.good_cycle.is_some_and(|cycle| cx.now_ms.saturating_sub(cycle.at_ms) <= 2 * cx.fresh_ms())
    }

    /// Has the last operation failed, or is the present one overdue?
    pub fn is_failing(&self) -> bool {
        self.error.is_some() || self.hung
    }

    /// Did the last read show a disk that is not this cluster's?
    pub fn is_foreign(&self) -> bool {
        self.header_fault.is_some()
    }

    /// Has any operation returned, or become overdue?
    pub fn was_tried(&self) -> bool {
        self.was_tried
    }

    /// The last write of this node's slot, if a reservation refused it. This can also happen on a dedicated LUN.
    pub fn refused_write(&self) -> Option<Op> {
        (self.error == Some(DiskError::Conflict)).then_some(self.refused_op)
    }

    /// When the disk was first and last read successfully.
    pub fn read_ms(&self) -> Option<(u64, u64)> {
        self.read_ms
    }

    /// When the last good cycle ended, even if there were errors since.
    pub fn last_good_ms(&self) -> Option<u64> {
        self.last_good_ms
    }

    /// Duration of the last good cycle.
    pub fn cycle_took_ms(&self) -> u64 {
        self.cycle_took_ms
    }

    /// When the disk needs a timer.
    pub fn deadline_ms(&self, cx: &Cx) -> Option<u64> {
        (cx.has_qdisk() && self.in_flight.is_none()).then_some(self.next_ms)
    }

    // ---- what it shows ----------------------------------------------------------------------------------------------

    /// The identity of the disk; 0 until it was read.
    pub fn uuid(&self) -> u128 {
        self.header.uuid
    }

    /// Did the operator who formatted the disk adopt it for this cluster?
    pub fn was_formatted_as_adopted(&self) -> bool {
        self.header.adopted
    }

    /// The slots of the other nodes.
    pub fn slots(&self) -> &Slots {
        &self.slots
    }

    /// The last good cycle; `None` after an error.
    pub fn good_cycle(&self) -> Option<&Cycle> {
        self.good_cycle.as_ref()
    }

    /// Has a cycle that wrote `version`, or a later one, found no promise above `term`, and no damaged slot? This is
    /// one phase of Disk Paxos. Rule R3.
    pub fn confirms(&self, version: u64, term: Term) -> bool {
        self.header_fault.is_none()
            && self.error.is_none()
            && self
                .good_cycle
                .is_some_and(|cycle| cycle.version >= version && cycle.promised <= term && cycle.unreadable.is_empty())
    }

    /// `confirms` for the term of a view. Only the disk named in the view counts, since no other holds the promises.
    pub fn confirms_view(&self, version: u64, view: &View) -> bool {
        self.uuid() == view.qdisk_uuid && self.confirms(version, view.id.term)
    }

    /// Does a slot show the promise of a higher term?
    pub fn shows_higher(&self, term: Term) -> bool {
        self.good_cycle.is_some_and(|cycle| cycle.promised > term)
    }

    // ---- this node's slot -------------------------------------------------------------------------------------------

    /// Were the promises of the earlier incarnation restored, or given up?
    pub fn own_slot_is_writable(&self) -> bool {
        self.own.access == Access::Writable
    }

    pub fn own_slot_is_unreadable(&self) -> bool {
        self.own.access == Access::Unreadable
    }

    /// The incarnation that wrote this node's slot before the present one.
    pub fn previous_incarnation(&self) -> Incarnation {
        self.own.previous_incarnation
    }

    /// The sequence of the last write of this node's slot.
    pub fn sequence(&self) -> u64 {
        self.own.sequence
    }

    /// The version of this node's slot that is on the disk. `None` if answers need not wait for it: there is no quorum
    /// disk, or it does not work. `votes::is_quorum` has stricter rules for a quorum without the disk.
    pub fn stored_version(&self, cx: &Cx) -> Option<u64> {
        let at_once = !cx.has_qdisk() || self.is_foreign() || self.is_failing() || self.own_slot_is_unreadable();
        (!at_once).then_some(self.own.stored_version)
    }

    /// The longest time for which an acceptor may have to hold back an answer until its slot is written: the rest of
    /// the present cycle and the next write. Proposers add this to their timeouts, so that a slow disk does not prevent
    /// consensus.
    pub fn slot_lag_ms(&self, cx: &Cx) -> u64 {
        if self.stored_version(cx).is_none() {
            return 0;
        }
        let in_flight_ms = self.in_flight.map_or(0, |(_, _, sent_ms)| cx.now_ms - sent_ms);
        (self.cycle_took_ms.max(in_flight_ms) * 2).min(cx.io_timeout_ms() * 2)
    }

    /// Resumes from the slot of an earlier incarnation. The sequence never decreases, since this node's earlier writes
    /// would then look like those of a clone. Its parity is chosen such that the next write does not overwrite the copy
    /// that was read.
    pub fn restore(&mut self, slot: &Slot) {
        let highest = self.own.sequence.max(slot.sequence);
        self.own.sequence = highest + ((highest ^ slot.sequence) & 1);
        self.own.previous_incarnation = slot.incarnation;
    }

    /// Allows this node to overwrite its unreadable slot, because nothing in it is valid any more.
    pub fn overwrite_own_slot(&mut self) {
        (self.own.access, self.cycle_requested) = (Access::Writable, true);
    }

    // ---- other changes ----------------------------------------------------------------------------------------------

    /// Begins a cycle as soon as possible.
    pub fn request_cycle(&mut self) {
        self.cycle_requested = true;
    }

    /// Requests another cycle, and gives the operation in flight a full timeout from now.
    pub fn stalled(&mut self, now_ms: u64) {
        (self.good_cycle, self.read_ms, self.cycle_requested) = (None, None, true);
        if let Some((_, _, sent_ms)) = &mut self.in_flight {
            *sent_ms = now_ms;
        }
    }

    /// Forgets a node that was removed from the configuration.
    pub fn forget(&mut self, node: NodeId) {
        self.slots.forget(node);
    }

    /// The disk for `status`. `adopted`: see `rules::quorum::qdisk_is_adopted`.
    pub fn status(&self, cx: &Cx, adopted: bool, now_ms: u64) -> Option<QdiskStatus> {
        Some(QdiskStatus {
            votes: cx.settings.qdisk?.votes,
            usable: self.is_usable(cx),
            good_ms_ago: self.last_good_ms.map(|at_ms| now_ms - at_ms),
            cycle_ms: self.cycle_took_ms,
            fault: self.header_fault,
            hung: self.hung,
            error: self.error,
            shares_lun: cx.settings.shares_lun,
            uuid: self.uuid(),
            adopted,
            errors: self.errors,
            lost: cx.settings.nodes.iter().filter(|node| self.slot_is_unrecoverable(cx, *node)).collect(),
        })
    }
}

#[cfg(test)]
impl Qdisk {
    /// Pretends that the disk with this uuid was read, with this result.
    pub fn pretend(&mut self, uuid: u128, good_cycle: Option<Cycle>) {
        (self.header.uuid, self.good_cycle, self.own.access) = (uuid, good_cycle, Access::Writable);
    }

    /// Pretends that the disk was read once, at this time.
    pub fn pretend_reads(&mut self, at_ms: u64) {
        self.read_ms = Some((at_ms, at_ms));
    }

    /// Pretends that this slot was read.
    pub fn pretend_slot(&mut self, slot: &Slot) {
        self.slots.record(slot.node, slot, 0);
    }
}
