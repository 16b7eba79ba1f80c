//! State of the quorum disk as this node knows it.
//!
//! A *cycle* writes this node's slot and then reads the whole disk. It is *good* if the read shows the write. Only a
//! good cycle proves that this node can use the disk, and that no other node had promised a higher term before the
//! read.

use super::event::Op;
use crate::base::{Incarnation, NodeSet, Term};
use crate::disk::{DiskError, HeaderFault, Slot, Standing};

/// The operation in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum InFlight {
    /// Writes this version of this node's slot.
    Slot(u64),
    /// Writes a victim's eviction block.
    Eviction,
    /// Rewrites a damaged record.
    Repair,
    /// Reads the whole disk. In a cycle, the version of this node's slot that was written before the read; otherwise
    /// `None`.
    Read(Option<u64>),
}

/// May this node write its slot?
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum OwnSlot {
    /// No, it was not read yet. A write would destroy the promises of the earlier incarnation.
    Unread,
    /// Yes. Its promises have been restored.
    Writable,
    /// No, neither copy can be read. It is written once another node has repaired it, or once a view that was committed
    /// without the disk admits this node.
    Unreadable,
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
    /// The operation in flight, at most one: its number, its kind, and when it was sent.
    pub in_flight: Option<(Op, InFlight, u64)>,
    /// The operation in flight is overdue.
    pub hung: bool,
    /// When the next routine cycle begins.
    pub next_ms: u64,
    /// Begin a cycle as soon as possible. A new version of this node's slot does that as well.
    pub cycle_requested: bool,
    /// Version of this node's slot when the last cycle began.
    pub cycle_version: u64,
    /// The durable version of this node's slot: that of the last write that succeeded in time. After an outage a write
    /// counts only at the end of its cycle, because another node may be repairing the slot (see `repair`).
    pub stored_version: u64,
    /// Whether this node may write its slot.
    pub own_slot: OwnSlot,
    /// Sequence of this node's last slot write. Its parity selects the copy that is written.
    pub sequence: u64,
    /// When that sequence was first used.
    pub sequence_ms: u64,
    /// The last slot write has not succeeded. The next one uses the same sequence, and so the same copy, because the
    /// other copy still has the last promises that were stored.
    pub repeat_write: bool,
    /// This node's slot was written after the last good read. The other copy is not overwritten until a read shows that
    /// no other machine writes the slot. Two writes without a read would destroy all traces of a clone, and of the
    /// writes that this incarnation made before the machine was restored from a snapshot.
    pub unread_write: bool,
    /// A good cycle has shown this incarnation in this node's slot.
    pub shows_incarnation: bool,
    /// The incarnation that wrote this node's slot before the present one.
    pub previous_incarnation: Incarnation,
    /// The last good cycle; `None` after an error.
    pub good_cycle: Option<Cycle>,
    /// When the last good cycle ended, even if there were errors since.
    pub last_good_ms: Option<u64>,
    /// When the present cycle began.
    pub cycle_began_ms: u64,
    /// Duration of the last good cycle.
    pub cycle_took_ms: u64,
    /// Since when the disk's votes have been continuously claimable.
    pub claimable_since_ms: Option<u64>,
    /// When the votes became unclaimable, if they still are.
    unclaimable_since_ms: Option<u64>,
    /// Start and end of the last such interruption that was more than a single failed command or heuristic.
    pub long_break_ms: Option<(u64, u64)>,
    /// Since when the disk has been continuously usable.
    pub usable_since_ms: Option<u64>,
    /// When the last good cycle before the latest outage ended.
    pub outage_since_ms: Option<u64>,
    /// When the disk was first usable again after the latest outage.
    first_return_ms: Option<u64>,
    /// Identity of the disk; 0 until it was read.
    pub uuid: u128,
    /// The operator who formatted the disk adopted it for this cluster.
    pub adopted: bool,
    /// Why the header does not match this cluster's quorum disk.
    pub header_fault: Option<HeaderFault>,
    /// The last error, until the next good cycle.
    pub error: Option<DiskError>,
    /// Number of operations that failed.
    pub errors: u32,
    /// At least one operation has returned, successful or not, or was overdue.
    pub was_tried: bool,
    /// The last slot write that a reservation refused; 0 if none. Valid only while that is the last error.
    pub refused_op: Op,
    /// When the disk was first and last read successfully.
    pub read_ms: Option<(u64, u64)>,
    /// Damaged slots of other nodes. Those that are still damaged at `repair_at_ms` are repaired.
    pub damaged: NodeSet,
    /// See `damaged`.
    pub repair_at_ms: u64,
    /// This node's slot announces its intent to repair other slots.
    pub announces_repair: bool,
    /// Since when the header has been damaged.
    pub header_damaged_since_ms: Option<u64>,
    /// Lost slots that the event log has already reported.
    pub logged_lost: NodeSet,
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
            stored_version: 0,
            own_slot: OwnSlot::Unread,
            sequence: 0,
            sequence_ms: now_ms,
            repeat_write: false,
            unread_write: false,
            shows_incarnation: false,
            previous_incarnation: Incarnation::NONE,
            good_cycle: None,
            last_good_ms: None,
            cycle_began_ms: now_ms,
            cycle_took_ms: 0,
            claimable_since_ms: None,
            unclaimable_since_ms: None,
            long_break_ms: None,
            first_return_ms: None,
            usable_since_ms: None,
            outage_since_ms: None,
            uuid: 0,
            adopted: false,
            header_fault: None,
            error: None,
            errors: 0,
            was_tried: false,
            refused_op: 0,
            read_ms: None,
            damaged: NodeSet::EMPTY,
            repair_at_ms: now_ms,
            announces_repair: false,
            header_damaged_since_ms: None,
            logged_lost: NodeSet::EMPTY,
        }
    }

    /// Is this the cluster's disk, and has a recent cycle been good?
    pub fn usable(&self, now_ms: u64, fresh_ms: u64) -> bool {
        self.header_fault.is_none()
            && self.error.is_none()
            && !self.hung
            && self.own_slot == OwnSlot::Writable
            && self.good_cycle.is_some_and(|cycle| now_ms.saturating_sub(cycle.at_ms) <= fresh_ms)
    }

    /// Has a cycle that wrote `version`, or a later one, found no promise above `term`, and no damaged slot? This is
    /// one phase of Disk Paxos.
    pub fn confirms(&self, version: u64, term: Term) -> bool {
        self.header_fault.is_none()
            && self.error.is_none()
            && self
                .good_cycle
                .is_some_and(|cycle| cycle.version >= version && cycle.promised <= term && cycle.unreadable.is_empty())
    }

    /// The repair-intent flag to publish in this node's slot.
    pub fn announced(&self) -> Standing {
        if self.announces_repair { Standing::REPAIRS_SLOTS } else { Standing::empty() }
    }

    /// Called after a stall of this process. Requests another cycle, and gives the operation in flight a full timeout
    /// from now.
    pub fn stood_still(&mut self, now_ms: u64) {
        (self.good_cycle, self.read_ms, self.cycle_requested) = (None, None, true);
        if let Some((_, _, sent_ms)) = &mut self.in_flight {
            *sent_ms = now_ms;
        }
    }

    /// Records whether the disk can be used. If it fails within `settled_ms` of first recovering, that counts as the
    /// same outage.
    pub fn record_usable(&mut self, usable: bool, now_ms: u64, settled_ms: u64) {
        if usable {
            self.usable_since_ms.get_or_insert(now_ms);
            if self.outage_since_ms.is_some() {
                self.first_return_ms.get_or_insert(now_ms);
            }
        } else if self.usable_since_ms.take().is_some() {
            let bounces = self.first_return_ms.is_some_and(|back_ms| now_ms < back_ms + settled_ms);
            if !bounces {
                (self.outage_since_ms, self.first_return_ms) = (self.last_good_ms, None);
            }
        }
    }

    /// Records whether the disk's votes can be claimed. An interruption of at least `long_ms` is recorded.
    pub fn record_claimable(&mut self, claimable: bool, now_ms: u64, long_ms: u64) {
        if !claimable {
            if self.claimable_since_ms.take().is_some() {
                self.unclaimable_since_ms = Some(now_ms);
            }
            return;
        }
        self.claimable_since_ms.get_or_insert(now_ms);
        if let Some(began_ms) = self.unclaimable_since_ms.take().filter(|began_ms| now_ms - began_ms >= long_ms) {
            self.long_break_ms = Some((began_ms, now_ms));
        }
    }

    /// Resumes from the slot of an earlier incarnation. The sequence never decreases, since this node's earlier writes
    /// would then look like those of a clone. Its parity is chosen such that the next write does not overwrite the copy
    /// that was read.
    pub fn carry_on(&mut self, slot: &Slot) {
        let highest = self.sequence.max(slot.sequence);
        self.sequence = highest + ((highest ^ slot.sequence) & 1);
        self.previous_incarnation = slot.incarnation;
    }

    /// Allows this node to overwrite its unreadable slot, because nothing in it is valid any more.
    pub fn overwrite_own_slot(&mut self) {
        (self.own_slot, self.cycle_requested) = (OwnSlot::Writable, true);
    }
}
