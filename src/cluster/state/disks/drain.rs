//! The wait for writes that a target had accepted from a node before its key was removed.
//!
//! A missing key stops new writes. Those inside the target end only with a PREEMPT AND ABORT that was answered, on a
//! target that the operator trusts, or on `evidence`. Otherwise a timer decides. The timer relies on READ KEYS to show
//! that the key is gone, since the reply to a PREEMPT can be lost, or can have gone to another coordinator. A target
//! may answer READ KEYS from memory while its disk stands still, so the timer starts only when the disk has answered a
//! later block read and a flush.
//!
//! Every node notes who may have writes queued, as it follows the views, until it learns of an activation. So a
//! successor owes the same wait as the coordinator that it replaces.

use super::{DataDisk, Disks};
use crate::base::limits::DATA_DISKS_MAX;
use crate::base::{DiskSet, Incarnation, Incarnations, NodeId, View};
use crate::cluster::cx::Cx;
use crate::cluster::event::Op;
use crate::cluster::requests::WaitEnd;
use crate::cluster::step::Step;
use crate::cluster::trace::{DrainWait, Trace};
use crate::config::defaults::ABORT_MS;
use crate::wire::EvictionRequest;

/// The writes that may still be queued in any data disk, and how long the disks have had to finish them.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Drain {
    /// Some incarnation that is no member may have writes queued.
    due: bool,
    /// For each node, the one such incarnation whose key an abort can name.
    pub(super) writers: Incarnations,
    /// There may be writes that no abort by this node covers: those of writers besides these, whose abort by another
    /// coordinator may still be running, or those that a disk accepted while it had no reservation.
    needs_abort_timer: bool,
    /// A disk has had a key whose incarnation is made up, and so is not among the writers.
    has_forged_key: bool,
    /// For each node, an incarnation that has left with all its writes answered.
    left: Incarnations,
    timers: [Timer; DATA_DISKS_MAX],
}

/// How far the wait of one disk has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Timer {
    /// A node outside the view may be able to write.
    Open,
    /// By the time of this operation, reads had shown that only members can write.
    Fenced(Op),
    /// The disk has answered a later flush at this time.
    Running(u64),
}

impl Drain {
    /// No write of a node outside the view is queued.
    pub(super) const DONE: Drain = Drain {
        due: false,
        writers: Incarnations::NONE,
        needs_abort_timer: false,
        has_forged_key: false,
        left: Incarnations::NONE,
        timers: [Timer::Open; DATA_DISKS_MAX],
    };

    /// Starts the wait anew, for writes that need no abort.
    fn restart(&mut self) {
        (self.due, self.timers) = (true, [Timer::Open; DATA_DISKS_MAX]);
    }

    /// Notes an incarnation that may have writes queued.
    fn add_writer(&mut self, node: NodeId, incarnation: Incarnation) {
        let known = self.writers.of(node);
        if known != incarnation {
            self.needs_abort_timer |= known != Incarnation::NONE;
            self.writers.raise(node, incarnation);
            self.restart();
        }
    }

    /// May there be writes of others than the writers?
    pub(super) fn has_unknown_writers(&self) -> bool {
        self.needs_abort_timer || self.has_forged_key
    }

    /// A disk was just read to have no reservation. It accepts the writes of nodes without a key, and no abort finds
    /// those.
    pub(super) fn note_keyless_writes(&mut self) {
        self.needs_abort_timer |= self.due;
    }

    /// Do aborts cover all queued writes, and have they ended on this disk? `rules::aborts` sees to the latter on a
    /// target that answers aborts in order.
    fn aborts_have_ended(&self, disk: &DataDisk) -> bool {
        let is_aborted = |node: NodeId| disk.abort_has_ended(node, self.writers.of(node));
        let mut nodes = (0..self.writers.0.len()).filter_map(NodeId::from_index);
        !self.needs_abort_timer && (disk.slow_abort().is_some_and(|slow| slow.in_order) || nodes.all(is_aborted))
    }
}

/// The length of the wait on this disk. `unanswered`: it replaces the answer to an abort.
pub(super) fn length_ms(cx: &Cx, disk: &DataDisk, unanswered: bool) -> u64 {
    let abort_ms = if unanswered { disk.slow_abort().map_or(ABORT_MS, |slow| slow.within_ms) } else { 0 };
    disk.queued_writes_ms(cx).max(abort_ms).into()
}

impl Disks {
    /// Notes a member that the next view evicts, or that has rebooted. `is_clean`: it has left with all its writes
    /// answered.
    pub fn note_evicted_writer(&mut self, cx: &Cx, gone: EvictionRequest, is_clean: bool) {
        if is_clean {
            self.drain.left.raise(gone.node, gone.incarnation);
        } else if gone.node == cx.me() {
            // This node's REGISTER may replace that key, and leave none to abort.
            self.drain.restart();
            self.drain.needs_abort_timer = true;
        } else {
            self.drain.add_writer(gone.node, gone.incarnation);
        }
    }

    /// This node has committed the first view of its term. `knows_writers`: see `rules::departure::knows_all_writers`.
    pub fn note_missed_writers(&mut self, cx: &Cx, has_base: bool, knows_writers: bool) {
        // Only a coordinator watches the disks for its timers. Since this node last did, a key may have come and gone.
        self.drain.timers.fill(Timer::Open);
        if !knows_writers {
            // A fence leaves the key of the node that fenced. So with neither a view nor a key, no abort is running.
            let has_keys = self.owners(cx).next().is_some();
            self.drain.needs_abort_timer |= has_base || has_keys;
            self.drain.restart();
        }
    }

    /// Notes each listed key of a non-member as a writer. Starts the wait of a disk anew whenever its latest reads show
    /// that a node outside the view can write there.
    pub fn note_writable_disks(&mut self, cx: &Cx, view: &View) {
        for disk in self.all.disks.iter().filter(|disk| disk.is_active()) {
            let mut is_open = disk.reservation().is_none();
            for (node, incarnation) in disk.owners(cx.settings.cluster) {
                if view.has_member(node, incarnation) || self.drain.left.of(node) == incarnation {
                    continue;
                }
                is_open = true;
                if incarnation.is_plausible() {
                    self.drain.add_writer(node, incarnation);
                } else {
                    self.drain.has_forged_key = true;
                    self.drain.restart();
                }
            }
            if is_open {
                self.drain.timers[usize::from(disk.index())] = Timer::Open;
            }
        }
        if self.iter().any(|disk| self.timer_of(disk) == Timer::Open) {
            self.evidence.void();
        }
    }

    /// Sends the flushes that start the timers. `fenced` has each disk on which the latest reads prove that only
    /// members can write.
    pub fn begin_drain(&mut self, cx: &Cx, fenced: DiskSet, step: &mut Step<'_>) {
        for index in fenced.iter() {
            // A disk that stands still finishes no writes, so its wait begins again.
            let is_timed = self.wait_of(cx, &self[index]).is_some_and(|wait| !wait.awaits_flush);
            let is_interrupted = is_timed && self[index].has_stalled(cx);
            if self.drain.timers[index] == Timer::Open || is_interrupted {
                self.drain.timers[index] = Timer::Fenced(step.counters.op);
            }
            if self.wait_of(cx, &self[index]).is_some_and(|wait| wait.awaits_flush) {
                self.all[index].flush(cx, step);
            }
        }
    }

    /// Handles the result of a flush.
    pub fn flushed(&mut self, cx: &Cx, index: usize, op: Op, good: bool, step: &mut Step<'_>) {
        let is_known = index < DATA_DISKS_MAX && self.indices().contains(index);
        if !is_known || !self.all[index].end_flush(cx, op, good) {
            return;
        }
        let Timer::Fenced(fenced_op) = self.drain.timers[index] else { return };
        if !good || op <= fenced_op {
            return;
        }
        self.drain.timers[index] = Timer::Running(cx.now_ms);
        self.trace_timer(cx, step);
    }

    /// Logs the wait once all timers run, unless a login is about to end it.
    pub(super) fn trace_timer(&self, cx: &Cx, step: &mut Step<'_>) {
        if self.last_timer_ms(cx) > 0 && self.wait_end(cx) != Some(WaitEnd::OpenLogin) {
            self.trace_wait(cx, step);
        }
    }

    pub(super) fn trace_wait(&self, cx: &Cx, step: &mut Step<'_>) {
        if let Some(wait) = self.drain_wait(cx) {
            step.trace(Trace::Draining(wait));
        }
    }

    /// A pause of this agent does not count as drain time, since a clock that has jumped looks the same.
    pub fn discount_stall(&mut self, ms: u64) {
        for timer in &mut self.drain.timers {
            if let Timer::Running(since_ms) = timer {
                *since_ms += ms;
            }
        }
        self.changes.discount_stall(ms);
    }

    fn timer_of(&self, disk: &DataDisk) -> Timer {
        self.drain.timers[usize::from(disk.index())]
    }

    /// The length of the wait that a disk owes, and whether it replaces the missing answer to an abort.
    fn owed_by(&self, cx: &Cx, disk: &DataDisk) -> (u64, bool) {
        let unanswered = disk.uses_abort() && !self.drain.aborts_have_ended(disk);
        (if self.drain.due { length_ms(cx, disk, unanswered) } else { 0 }, unanswered)
    }

    /// The wait of a disk on which only members can write, unless it is over.
    fn wait_of(&self, cx: &Cx, disk: &DataDisk) -> Option<DrainWait> {
        let (length_ms, unanswered) = self.owed_by(cx, disk);
        let (left_ms, awaits_flush) = match self.timer_of(disk) {
            Timer::Open => return None,
            Timer::Fenced(_) => (length_ms, true),
            Timer::Running(since_ms) => (self.left_ms(cx, disk, since_ms), false),
        };
        let disk_wait =
            || DrainWait { awaits_flush, left_ms, disk: disk.index(), unanswered, end: self.end_of(cx, disk) };
        (left_ms > 0).then(disk_wait)
    }

    /// The rest of the wait of a disk that has answered its flush at that time.
    fn left_ms(&self, cx: &Cx, disk: &DataDisk, since_ms: u64) -> u64 {
        let timer_ms = (since_ms + self.owed_by(cx, disk).0).saturating_sub(cx.now_ms);
        match self.end_of(cx, disk) {
            WaitEnd::Evidence => 0,
            WaitEnd::OpenLogin => timer_ms.max(self.evidence.login_left_ms()),
            WaitEnd::TrustedAbort | WaitEnd::Timer(_) => timer_ms,
        }
    }

    /// How the wait of all disks ends, as things stand; `None` if none is due.
    pub fn wait_end(&self, cx: &Cx) -> Option<WaitEnd> {
        let is_trusted = |disk: &DataDisk| self.owed_by(cx, disk).0 == 0;
        let ends = self.iter().map(|disk| if is_trusted(disk) { WaitEnd::TrustedAbort } else { self.end_of(cx, disk) });
        if self.drain.due { ends.max() } else { None }
    }

    /// The longest wait that is not over. The disks drain at the same time.
    pub fn drain_wait(&self, cx: &Cx) -> Option<DrainWait> {
        self.iter().filter_map(|disk| self.wait_of(cx, disk)).max()
    }

    /// Are all disks fenced, while one of them works on its flush?
    pub fn is_flushing(&self, cx: &Cx) -> bool {
        let works = |disk: &DataDisk| self.wait_of(cx, disk).is_some_and(|it| it.awaits_flush) && !disk.refuses_flush();
        self.iter().all(|disk| self.timer_of(disk) != Timer::Open) && self.iter().any(works)
    }

    /// Until when the coordinator has a reason to wait. A successor would know nothing of an open login.
    pub fn drain_end_ms(&self, cx: &Cx) -> u64 {
        self.last_timer_ms(cx).max(self.evidence.login_seen_ms())
    }

    /// The end of the last timer; 0 until all have begun. A disk that is not fenced may restart the others for ever.
    fn last_timer_ms(&self, cx: &Cx) -> u64 {
        let end_ms = |disk: &DataDisk| match self.timer_of(disk) {
            Timer::Open => None,
            Timer::Fenced(_) => self.wait_of(cx, disk).is_none().then_some(0),
            Timer::Running(since_ms) => Some(since_ms + self.owed_by(cx, disk).0),
        };
        self.iter().try_fold(0, |last_ms, disk| Some(end_ms(disk)?.max(last_ms))).unwrap_or(0)
    }
}
