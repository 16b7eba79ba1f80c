//! The data disks: their keys and reservations as last read, this node's registrations, and the writes of fenced nodes
//! that may still land.
//!
//! `disk` has one of them, with its commands and answers. `drain` has the timers for queued writes, `evidence` ends
//! them early, and `changes` adds and removes disks. Unless a method says otherwise, it concerns the active disks only.

mod changes;
mod disk;
mod drain;
mod evidence;

pub use disk::{Consequence, DataDisk, DiskContext, Permit, Registration};

use core::ops::{Index, IndexMut};

use heapless::Vec;

use self::changes::Changes;
use self::drain::Drain;
use self::evidence::Evidence;
use crate::base::limits::DATA_DISKS_MAX;
use crate::base::{DiskSet, Incarnation, NodeId, View};
use crate::cluster::cx::Cx;
use crate::cluster::event::Op;
use crate::cluster::status::DiskRole;
use crate::cluster::step::Step;
use crate::cluster::trace::Trace;
use crate::scsi::PrOutcome;

/// Index of the data disk whose LUN may have the quorum disk as well.
pub const SHARED_DISK: usize = 0;

/// All data disks with reservations.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Disks {
    all: Table,
    drain: Drain,
    evidence: Evidence,
    changes: Changes,
}

/// Disks in the order of their indices, by which they are looked up. Most clusters have few, and each step visits all.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct Table {
    indices: DiskSet,
    disks: Vec<DataDisk, DATA_DISKS_MAX>,
}

impl Table {
    fn position(&self, index: usize) -> usize {
        (self.indices.0 & !(u64::MAX << index)).count_ones() as usize
    }

    fn insert(&mut self, disk: DataDisk) {
        let index = disk.index().into();
        assert!(!self.indices.contains(index) && self.disks.insert(self.position(index), disk).is_ok(), "one at each");
        self.indices.set(index, true);
    }

    fn remove(&mut self, index: usize) {
        self.disks.retain(|disk| usize::from(disk.index()) != index);
        self.indices.set(index, false);
    }

    fn iter_mut(&mut self) -> impl Iterator<Item = &mut DataDisk> {
        self.disks.iter_mut()
    }
}

impl Index<usize> for Table {
    type Output = DataDisk;

    fn index(&self, index: usize) -> &DataDisk {
        assert!(self.indices.contains(index), "there is such a disk");
        &self.disks[self.position(index)]
    }
}

impl IndexMut<usize> for Table {
    fn index_mut(&mut self, index: usize) -> &mut DataDisk {
        assert!(self.indices.contains(index), "there is such a disk");
        let position = self.position(index);
        &mut self.disks[position]
    }
}

/// The disk with this index, in any role.
impl Index<usize> for Disks {
    type Output = DataDisk;

    fn index(&self, index: usize) -> &DataDisk {
        &self.all[index]
    }
}

impl Disks {
    /// No command was sent yet. All disks are active until a view says otherwise.
    pub fn new(cx: &Cx) -> Disks {
        let (drain, evidence) = (Drain::DONE, Evidence::NONE);
        let mut disks = Disks { all: Table::default(), drain, evidence, changes: Changes::default() };
        for index in cx.settings.data_disks.indices().iter() {
            disks.all.insert(DataDisk::new(index as u8, cx.settings.data_disks.0[index], DiskRole::Active, cx.now_ms));
        }
        disks
    }

    /// The active disks, in the order of their indices.
    pub fn iter(&self) -> impl Iterator<Item = &DataDisk> + Clone {
        self.in_role(DiskRole::Active)
    }

    pub fn in_role(&self, role: DiskRole) -> impl Iterator<Item = &DataDisk> + Clone {
        self.in_any_role().iter().filter(move |disk| disk.role() == role)
    }

    pub fn in_any_role(&self) -> &[DataDisk] {
        &self.all.disks
    }

    /// The indices of the disks in any role.
    pub fn indices(&self) -> DiskSet {
        self.all.indices
    }

    /// The indices of the disks in any role that pass this test.
    pub fn those(&self, test: impl Fn(&DataDisk) -> bool) -> DiskSet {
        self.in_any_role().iter().filter(|disk| test(disk)).map(|disk| disk.index().into()).collect()
    }

    /// Do all disks answer, and may they be used?
    pub fn are_usable(&self) -> bool {
        self.iter().all(DataDisk::is_usable)
    }

    /// Is this node registered on all disks, and was its key read back?
    pub fn are_registered(&self) -> bool {
        self.iter().all(|disk| disk.registration() == Registration::Verified)
    }

    /// Is no command in flight?
    pub fn are_quiet(&self) -> bool {
        self.iter().all(DataDisk::is_idle)
    }

    /// Were the keys of all disks read after this operation? With 0: at all?
    pub fn were_read_after(&self, op: Op) -> bool {
        self.iter().all(|disk| disk.was_read_after(op))
    }

    /// Node and incarnation of each key of this cluster, on all disks.
    pub fn owners(&self, cx: &Cx) -> impl Iterator<Item = (NodeId, Incarnation)> {
        self.iter().flat_map(|disk| disk.owners(cx.settings.cluster))
    }

    /// The disks that have lost all keys.
    pub fn cleared(&self) -> DiskSet {
        self.those(|disk| disk.is_active() && disk.keys_are_cleared())
    }

    /// A disk whose reservation is held by a key of an earlier incarnation. Another node has to remove that key.
    pub fn held_by_earlier_key(&self, cx: &Cx) -> Option<u8> {
        self.iter().find(|disk| disk.earlier_key_holds(cx.identity())).map(DataDisk::index)
    }

    /// Sends the next command to a disk, or returns what follows because the one in flight is overdue.
    pub fn poll(&mut self, cx: &Cx, index: usize, permit: Option<&Permit>, step: &mut Step<'_>) -> Option<Consequence> {
        self.all[index].poll(cx, permit, step)
    }

    /// Handles the answer of a disk.
    pub fn answered(
        &mut self,
        index: usize,
        op: Op,
        outcome: PrOutcome,
        context: &DiskContext,
        step: &mut Step<'_>,
    ) -> Consequence {
        let consequence = self.all[index].answered(op, outcome, context, step);
        if context.warm && self.are_registered() && self[index].is_active() && self[index].showed_no_reservation(op) {
            self.drain.note_keyless_writes();
        }
        consequence
    }

    /// Notes whether a disk has failed behind an open gate.
    pub fn note_failure(&mut self, index: usize) {
        self.all[index].note_failure();
    }

    /// Requests another READ KEYS after the operation `op` on the disks that `which` selects.
    pub fn read_keys_after(&mut self, op: Op, which: impl Fn(&DataDisk) -> bool) {
        self.all.iter_mut().filter(|disk| which(disk)).for_each(|disk| disk.read_keys_after(op));
    }

    /// A write to the quorum disk on the LUN of `SHARED_DISK` was refused.
    pub fn doubt_registration(&mut self, op: Op, now_ms: u64) {
        self.all[SHARED_DISK].doubt_registration(op, now_ms);
    }

    /// Requests new keys, and gives the commands in flight a full timeout from now.
    pub fn stalled(&mut self, op: Op, now_ms: u64) {
        self.all.iter_mut().for_each(|disk| disk.stalled(op, now_ms));
    }

    // ---- views ------------------------------------------------------------------------------------------------------

    /// This node proposes `view`. It takes over victims from the view of another term, whose coordinator may have begun
    /// to abort them.
    pub fn inherit_aborts(&mut self, base: Option<&View>, view: &View) {
        if let Some(base) = base.filter(|base| base.id.term != view.id.term) {
            self.all.iter_mut().for_each(|disk| disk.note_aborts(base.victims.intersection(view.victims)));
        }
    }

    /// This node follows `view` in place of `before`.
    pub fn follow(&mut self, before: Option<&View>, view: &View) {
        // A node that has joined and failed again since may have been ordered anew.
        let is_same =
            |node: &NodeId| before.is_some_and(|old| old.incarnations.of(*node) == view.incarnations.of(*node));
        let same_victims = view.victims.iter().filter(is_same).collect();
        self.all.iter_mut().for_each(|disk| disk.keep_ordered_keys(same_victims));
    }

    /// Takes the orders to register again that `view` gives this node, and that `before` did not.
    pub fn take_orders(&mut self, cx: &Cx, before: Option<&View>, view: &View, step: &mut Step<'_>) {
        for disk in self.all.iter_mut().filter(|disk| disk.is_active()) {
            let index = disk.index().into();
            let was_named =
                before.is_some_and(|old| old.reregister.contains(cx.me()) && old.cleared_disks.contains(index));
            if view.reregisters(cx.me(), index) && !was_named && disk.order_registration(step.counters.op) {
                step.trace(Trace::OrderedToRegister { disk: disk.index() });
            }
        }
    }

    /// Notes the victims that were ordered to register again, and whose keys a read after `keys_after` has shown. That
    /// is a fact and not a check, so it outlives stalls, lost answers and further views.
    pub fn note_ordered_keys(&mut self, cx: &Cx, view: &View, keys_after: impl Fn(usize) -> Op) {
        for disk in self.all.iter_mut() {
            if disk.was_read_after(keys_after(disk.index().into())) {
                let ordered = view.victims.intersection(view.reregister).iter();
                disk.note_ordered_keys(ordered.filter(|node| disk.lists(cx.key_in(view, *node))).collect());
            }
        }
    }

    /// The committed view is active, so no write of a node outside it is left.
    pub fn record_activation(&mut self, cx: &Cx, view: &View, step: &mut Step<'_>) {
        self.drain = Drain::DONE;
        self.renew_evidence(cx, view, step);
        self.all.iter_mut().for_each(DataDisk::forget_aborts);
        // The keys of this node's earlier incarnations have been removed. The next read shows that it may register.
        self.read_keys_after(step.counters.op, |disk| disk.has_earlier_key(cx.identity()));
    }
}

#[cfg(test)]
impl Disks {
    pub fn first_mut(&mut self) -> &mut DataDisk {
        &mut self.all[0]
    }
}
