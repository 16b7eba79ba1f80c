//! The medium behind a target, and the agent's reads and flushes. Reservation commands are answered from memory, so
//! they pass a medium that has stalled.

use quorate::base::NodeId;
use quorate::cluster::event::{DiskRole, Op, Reads};

use super::machine::Input;
use super::{Device, Due, World, node_id};
use crate::queue::{Micros, S};
use crate::unit::Unit;

/// An `Action::Flush` on its way.
#[derive(Debug, Clone, Copy)]
pub(super) struct Flush {
    node: usize,
    boot: u32,
    disk: usize,
    op: Op,
    /// The disk has carried it out, with this result.
    good: Option<bool>,
}

impl Flush {
    pub(super) fn is_of(&self, node: usize) -> bool {
        self.node == node
    }
}

impl World {
    /// Until then the medium holds the writes and flushes that reach it. The target serves reads from its cache.
    pub fn hold_writes(&mut self, disk: usize, until: Micros) {
        self.disks[disk].holds_writes_until = until.max(self.disks[disk].holds_writes_until);
        if disk == 0 && self.options.shares_lun {
            (0..self.machines.len()).for_each(|node| self.hang(Device::Qdisk, node, until));
        }
    }

    /// Until then the medium holds reads too.
    pub fn stall_medium(&mut self, disk: usize, until: Micros) {
        self.hold_writes(disk, until);
        (0..self.machines.len()).for_each(|node| self.stall_queue(node_id(node), disk, until));
    }

    /// Until then no read of this node completes, as behind a queue of writes that are held.
    pub fn stall_queue(&mut self, node: NodeId, disk: usize, until: Micros) {
        let path = self.path(Device::Data(disk), node.index());
        path.stalled_until = until.max(path.stalled_until);
    }

    /// Until then this node's own writes fill its queue. They complete, and all that its agent sends has to wait.
    pub fn fill_queue(&mut self, node: NodeId, disk: usize, until: Micros) {
        let path = self.path(Device::Data(disk), node.index());
        path.full_until = until.max(path.full_until);
    }

    /// Nearly all reservation commands of this node fail, while the kernel's retries let its reads succeed.
    pub fn fail_commands(&mut self, node: NodeId, disk: usize, fail: bool) {
        self.set_errors(Device::Data(disk), Some(node.index()), if fail { 999_999 } else { 0 });
    }

    /// From now on each flush of this disk takes so long, or fails if that is `None`.
    pub fn slow_flushes(&mut self, disk: usize, takes: Option<Micros>) {
        self.disks[disk].flush_takes = takes;
    }

    /// The name of the first data disk leads this node to a blank disk of its own, or to the right one again.
    pub fn misname_disk(&mut self, node: NodeId, is_wrong: bool) {
        let blank = is_wrong.then(|| Box::new(Unit::new(self.disks[0].target.make(), 0..1)));
        self.machines[node.index()].wrong_disk = blank;
    }

    /// Tells the core how its disks answer reads, if that has changed. Each lockspace uses all disks.
    pub(super) fn report_reads(&mut self, node: usize) {
        let mut reads = Reads::default();
        for disk in self.disks_in_role(node_id(node), DiskRole::Active).iter() {
            let has_stalled = self.reads_fail(node, disk) || self.reads_hang_until(node, disk) > self.now;
            reads.stalled.set(disk, has_stalled);
            reads.are_late |= has_stalled || self.disks[disk].paths[node].full_until > self.now;
        }
        let machine = &mut self.machines[node];
        reads.is_blocking = !reads.stalled.is_empty() && !machine.kernel.lockspaces.is_empty();
        let boot = machine.boot;
        if std::mem::replace(&mut machine.reads, reads) != reads {
            self.give(node, boot, Input::Reads(reads));
        }
    }

    fn reads_fail(&self, node: usize, disk: usize) -> bool {
        let path = &self.disks[disk].paths[node];
        path.unplugged || path.errors == 1_000_000 || self.disks[disk].unmapped_until > self.now
    }

    fn reads_hang_until(&self, node: usize, disk: usize) -> Micros {
        let path = &self.disks[disk].paths[node];
        path.hung_until.max(path.stalled_until).max(self.blocked_until(disk))
    }

    /// The end of an abort during which the disk serves no initiator.
    pub(super) fn blocked_until(&self, disk: usize) -> Micros {
        if self.options.personality.abort_blocks_disk() { self.disks[disk].abort_ends } else { 0 }
    }

    /// No agent may ask to fence a node for its disks long after they have all returned.
    pub(super) fn check_blocker(&mut self, by: usize, blocker: NodeId) {
        self.counters.blockers += 1;
        if self.now > self.calm_since.saturating_add(5 * S) {
            self.checker.fail("I8", self.now, format!("n{} wants {blocker} fenced, whose disks work", by + 1));
        }
    }

    pub(super) fn begin_flush(&mut self, node: usize, disk: usize, op: Op) {
        self.log(|| format!("n{}: disk {disk} <- flush", node + 1));
        let flush = Flush { node, boot: self.machines[node].boot, disk, op, good: None };
        self.queue.push(self.now + self.options.disk_latency_max, Due::Flush(flush));
    }

    /// A flush does not wait for single writes that are slow: on LIO it overtakes them.
    pub(super) fn advance_flush(&mut self, flush: Flush) {
        let Flush { node, boot, disk, op, good } = flush;
        if let Some(good) = good {
            return self.give(node, boot, Input::Flushed(disk as u8, op, good));
        }
        let data = &self.disks[disk];
        let until = self.reads_hang_until(node, disk).max(data.holds_writes_until).max(data.paths[node].full_until);
        if until > self.now {
            // A fault may be healed before its end.
            return self.queue.push(until.min(self.now + S), Due::Flush(flush));
        }
        let good = Some(!self.reads_fail(node, disk) && data.flush_takes.is_some());
        self.queue.push(self.now + data.flush_takes.unwrap_or(0), Due::Flush(Flush { good, ..flush }));
    }
}
