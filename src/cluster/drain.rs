//! The wait for writes that a target had accepted from a node before its key was removed.
//!
//! A missing key stops new writes. Those inside the target end only with a PREEMPT AND ABORT that was answered, on a
//! target that aborts properly. In every other case a timer decides. It starts with the reads that show the key gone,
//! and not with a reply: a reply can be lost, or can have gone to another coordinator.
//!
//! Every node notes who may have writes queued, as it follows the views, until it learns of a release. So a successor
//! owes the same wait as the coordinator that it replaces.

use super::data::DataDisk;
use super::node::Node;
use super::requests::DepartureReason;
use super::step::Step;
use super::trace::{DrainWait, Trace};
use crate::base::{NodeId, Phase, View};
use crate::config::defaults::{ABORT_MS, DRAIN_MS};
use crate::disk::Standing;
use crate::wire::EvictionRequest;

impl Node {
    /// The time that a fence waits for the writes in this disk's queue even if all answers arrive.
    pub(super) fn drain_ms(&self, disk: &DataDisk) -> u32 {
        self.settings.fencing.drain_ms.unwrap_or(if disk.aborts() { 0 } else { DRAIN_MS })
    }

    /// Notes the members of `old` that its successor `new` evicts, those that have rebooted included.
    pub(super) fn note_evicted_writers(&mut self, old: &View, new: &View) {
        for (node, incarnation) in old.members.iter().map(|node| (node, old.incarnations.of(node))) {
            if new.has_member(node, incarnation) {
                continue;
            }
            let has_left = self.departure_reason(new, EvictionRequest { node, incarnation }) == DepartureReason::Left;
            if has_left && !self.peers.of(node).standing().contains(Standing::DISK_FAULT) {
                self.drain.left.raise(node, incarnation);
            } else if node == self.me() {
                // This node's REGISTER may replace that key, and leave none to abort.
                self.drain.restart();
            } else {
                self.drain.add_writer(node, incarnation);
            }
        }
    }

    /// Notes the writers that this node may have missed. Called just before it follows `view`, which it has proposed.
    ///
    /// A node with an open gate has missed none: a view is released only when that node has acknowledged it or was
    /// fenced. Any other node knows all writers only of a base that was released, or that it has led itself.
    pub(super) fn note_missed_writers(&mut self, base: Option<&View>, view: &View) {
        if base.is_some_and(|base| base.id.term == view.id.term) {
            return;
        }
        // Only a coordinator watches the disks for its timers. Since this node last did, a key may have come and gone.
        self.drain.since_ms.fill(None);
        let is_released = |base: &View| {
            self.committed_phase == Phase::Released && self.committed.is_some_and(|known| known.id == base.id)
        };
        if self.gate.is_some() || base.is_some_and(is_released) {
            return;
        }
        // A fence leaves the key of the node that fenced. So with neither a view nor a key, no abort is running.
        let has_keys = self.disks.iter().any(|disk| disk.owners(self.settings.cluster).next().is_some());
        self.drain.needs_abort_timer |= base.is_some() || has_keys;
        self.drain.restart();
    }

    /// Notes a disk that was just read to have no reservation. It accepts the writes of nodes without a key, and no
    /// abort finds those.
    pub(super) fn note_keyless_writes(&mut self, index: usize) {
        self.drain.needs_abort_timer |= self.drain.due && self.registered() && self.disks[index].reservation.is_none();
    }

    /// Notes each listed key of a non-member as a writer. Starts the wait of a disk anew whenever its latest reads show
    /// that a node outside the view can write there.
    pub(super) fn note_writable_disks(&mut self, view: &View) {
        for disk in &self.disks {
            let mut is_open = disk.reservation.is_none();
            for (node, incarnation) in disk.owners(self.settings.cluster) {
                if view.has_member(node, incarnation) || self.drain.left.of(node) == incarnation {
                    continue;
                }
                is_open = true;
                match incarnation.is_plausible() {
                    true => self.drain.add_writer(node, incarnation),
                    false => self.drain.restart(),
                }
            }
            self.drain.since_ms[usize::from(disk.index)].take_if(|_| is_open);
        }
    }

    /// Starts the timer of a disk unless it runs. The latest reads must prove that only members can write to the disk.
    pub(super) fn begin_drain(&mut self, index: usize, step: &mut Step<'_>) {
        if self.drain.since_ms[index].is_none() {
            self.drain.since_ms[index] = Some(self.now_ms);
            if let Some(wait) = self.drain_wait().filter(|_| index + 1 == self.disks.len()) {
                step.trace(Trace::Draining(wait));
            }
        }
    }

    /// Is the abort of every writer known to have ended on this disk, or is there a better proof than a timer?
    fn aborts_have_ended(&self, disk: &DataDisk) -> bool {
        let is_aborted = |node: NodeId| disk.aborted.of(node) >= self.drain.writers.of(node);
        let mut nodes = (0..self.drain.writers.0.len()).filter_map(NodeId::from_index);
        disk.probe.slow_abort.is_some_and(|slow| slow.in_order)
            || (!self.drain.needs_abort_timer && nodes.all(is_aborted))
    }

    /// When the wait of a disk ends, and whether it replaces the missing answer to an abort. `None` if no wait is due,
    /// or it has not begun.
    fn drain_end_of(&self, disk: &DataDisk) -> Option<(u64, bool)> {
        let since_ms = self.drain.since_ms[usize::from(disk.index)].filter(|_| self.drain.due)?;
        let unanswered = disk.aborts() && !self.aborts_have_ended(disk);
        let abort_ms = if unanswered { disk.probe.slow_abort.map_or(ABORT_MS, |slow| slow.within_ms) } else { 0 };
        Some((since_ms + u64::from(self.drain_ms(disk).max(abort_ms)), unanswered))
    }

    fn drain_wait_of(&self, disk: &DataDisk) -> Option<DrainWait> {
        let (end_ms, unanswered) = self.drain_end_of(disk).filter(|(end_ms, _)| *end_ms > self.now_ms)?;
        Some(DrainWait { left_ms: end_ms - self.now_ms, disk: disk.index, unanswered })
    }

    /// The longest wait that is not over. The disks drain at the same time.
    pub(super) fn drain_wait(&self) -> Option<DrainWait> {
        self.disks.iter().filter_map(|disk| self.drain_wait_of(disk)).max()
    }

    /// The latest end of a wait that has begun; 0 if none has.
    pub(super) fn drain_end_ms(&self) -> u64 {
        self.disks.iter().filter_map(|disk| self.drain_end_of(disk)).map(|(end_ms, _)| end_ms).max().unwrap_or(0)
    }
}
