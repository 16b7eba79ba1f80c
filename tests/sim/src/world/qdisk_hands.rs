//! The controls of directed tests for the quorum disk: the fate of a node's writes, and changes by others.

use quorate::base::NodeId;
use quorate::disk::{Slot, SlotRead};

use super::World;
use crate::qdisk::Strange;
use crate::queue::Micros;
use crate::report::Mishap;

impl World {
    /// A node's slot as it is on the disk.
    pub fn slot_on_disk(&self, node: NodeId) -> Option<Slot> {
        self.slot_read(node).valid().copied()
    }

    /// A node's slot as readers resolve it from its two copies.
    pub fn slot_read(&self, node: NodeId) -> SlotRead {
        self.qdisk.slot(node.index())
    }

    /// The next slot writes of the node return errors, one for each entry: torn, written, or not written.
    pub fn fail_slot_writes(&mut self, node: NodeId, how: &[Mishap]) {
        self.qdisk.paths[node.index()].script = how.iter().copied().collect();
    }

    /// This many of the node's next reads return errors.
    pub fn fail_reads(&mut self, node: NodeId, reads: u32) {
        self.qdisk.paths[node.index()].failing_reads = reads;
    }

    /// Flips a bit in each copy of the slot.
    pub fn rot_slot(&mut self, node: NodeId) {
        (0..2).for_each(|copy| self.rot_record(node.index(), copy));
    }

    /// Flips a bit in the copy of the slot that was written last.
    pub fn rot_newest_copy(&mut self, node: NodeId) {
        let copy = self.slot_on_disk(node).map_or(0, |slot| quorate::disk::slot::copy_of(slot.sequence));
        self.rot_record(node.index(), copy.into());
    }

    /// A second machine writes to the slot, as a clone or a restored snapshot does.
    pub fn write_as_clone(&mut self, slot: &Slot) {
        self.checker.second_writer((slot.node, slot.incarnation));
        let record = self.qdisk.encode_slot(slot);
        self.qdisk.plant(record);
    }

    /// Creates another disk. Some kinds are copies of the current one.
    pub fn make_other_qdisk(&mut self, what: Strange, uuid: u128) {
        self.qdisk.place(what, uuid);
    }

    /// Redirects a node's path to that other disk, or back.
    pub fn redirect_qdisk(&mut self, node: NodeId, elsewhere: bool) {
        self.redirect_qdisk_paths(Some(node.index()), elsewhere);
    }

    /// When the node's last completed read began.
    pub fn last_qdisk_read(&self, node: NodeId) -> Micros {
        self.machines[node.index()].qdisk_read
    }

    /// All bytes of the disk.
    pub fn qdisk_bytes(&self) -> std::rc::Rc<[u8]> {
        self.qdisk.snapshot()
    }

    /// Overwrites the disk.
    pub fn lose_qdisk(&mut self) {
        self.wipe_qdisk();
    }

    /// An operator formats the disk without adopting it.
    pub fn new_qdisk(&mut self, uuid: u128) {
        self.format_qdisk(uuid, false);
    }

    /// Overwrites the start of the qdisk with zeros, up to the last record of this node.
    pub fn zero_qdisk_up_to(&mut self, node: NodeId) {
        let is_later = |offset: &usize| self.qdisk.owner_of(*offset) > Some(node.index());
        let end = (0..self.qdisk.units()).map(|unit| self.qdisk.offset_of(unit)).find(is_later);
        self.qdisk.plant((0, vec![0; end.unwrap_or(self.qdisk.bytes())]));
    }

    /// Makes the other disk a copy of the qdisk. Two histories are possible then.
    pub fn copy_qdisk(&mut self) {
        self.qdisk.place_copy();
        self.checker.qdisk_lied = true;
    }
}
