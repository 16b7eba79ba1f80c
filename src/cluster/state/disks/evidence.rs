//! Ends the wait for queued writes as soon as a target shows that they are over (rules E1, E3 and E5 of
//! docs/internals/protocol/evidence.md). Wherever that evidence is missing, the timers of `drain` decide.
//!
//! On Linux's NVMe target the evidence is the success of an abort. On LIO it is a login in the place of each session of
//! the fenced nodes, which `scsi::sessions` lists.

use super::{DataDisk, Disks};
use crate::base::{DiskSet, Incarnation, Incarnations, NodeId, NodeSet, View};
use crate::cluster::cx::Cx;
use crate::cluster::event::{Action, Op};
use crate::cluster::requests::{NoEvidence, WaitEnd};
use crate::cluster::status::Barrier;
use crate::cluster::step::Step;
use crate::config::defaults::OPEN_LOGIN_MS;
use crate::scsi::sessions::{Gap, Progress};

/// The pause before a login is repeated that the target has ended. One that has taken this long is worth a message.
const REPEAT_MS: u64 = 1_000;

/// The evidence since the last activation.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Evidence {
    /// The setting was on at that activation, and ever since. So no writer has a name that defeats a login.
    was_on: bool,
    /// The last operation before that activation.
    since_op: Op,
    /// The members of the view that this node leads.
    members: NodeSet,
    logins: Logins,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Logins {
    None,
    Open(Question),
    Over { disks: DiskSet, gap: Option<Gap>, since_ms: u64 },
}

/// The question that `Action::EndSessions` repeats until no login is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Question {
    /// `None` if its answer would be void. Its logins still count as open, and are asked for again.
    op: Option<Op>,
    disks: DiskSet,
    writers: NodeSet,
    /// When the next login is due; `None` during one.
    next_ms: Option<u64>,
    /// For how long it has been open while its disks worked, and when that was last raised.
    waited_ms: u64,
    counted_ms: u64,
}

impl Evidence {
    /// No activation is known.
    pub(super) const NONE: Evidence =
        Evidence { was_on: false, since_op: 0, members: NodeSet::EMPTY, logins: Logins::None };

    /// A node outside the view may have been able to write since the logins were made.
    pub(super) fn void(&mut self) {
        self.logins = match self.logins {
            Logins::Open(question) => Logins::Open(Question { op: None, ..question }),
            Logins::None | Logins::Over { .. } => Logins::None,
        };
    }

    /// How much longer an open login holds the wait up.
    pub(super) fn login_left_ms(&self) -> u64 {
        let Logins::Open(question) = self.logins else { return 0 };
        u64::from(OPEN_LOGIN_MS).saturating_sub(question.waited_ms)
    }

    /// When a login was last seen to wait beside disks that work, or has ended; 0 if there was none.
    pub(super) fn login_seen_ms(&self) -> u64 {
        match self.logins {
            Logins::None => 0,
            Logins::Open(question) => question.counted_ms,
            // The proof may be repeating a read just then.
            Logins::Over { since_ms, .. } => since_ms,
        }
    }
}

impl Question {
    /// Counts the time since the last call, but no stall of the disks or of this agent. True if the question has just
    /// become worth a message.
    fn count(&mut self, cx: &Cx) -> bool {
        let before_ms = self.waited_ms;
        if before_ms < OPEN_LOGIN_MS.into() && cx.reads.stalled.intersection(self.disks).is_empty() {
            // Polls come with each heartbeat.
            self.waited_ms += (cx.now_ms - self.counted_ms).min(2 * cx.heartbeat_ms());
            self.counted_ms = cx.now_ms;
        }
        before_ms < REPEAT_MS && self.waited_ms >= REPEAT_MS
    }
}

fn is_on_in(cx: &Cx, view: &View) -> bool {
    cx.settings.fencing.evidence && view.config == cx.config
}

impl Disks {
    /// This node follows a committed view, with its configuration if it has that.
    pub fn note_setting(&mut self, cx: &Cx, view: &View) {
        self.evidence.was_on &= is_on_in(cx, view);
        self.evidence.members = view.members;
    }

    /// The view is active, so the lists of sessions have served their purpose.
    pub(super) fn renew_evidence(&mut self, cx: &Cx, view: &View, step: &mut Step<'_>) {
        let has_lists = self.in_any_role().iter().any(|disk| disk.has_listed_since(self.evidence.since_op));
        let has_question = matches!(self.evidence.logins, Logins::Open(_));
        if has_question || (has_lists && cx.settings.fencing.evidence) {
            let (disks, writers) = (DiskSet::EMPTY, Incarnations::NONE);
            step.push(Action::EndSessions { op: 0, not_after_ms: 0, disks, writers });
        }
        let (was_on, since_op) = (is_on_in(cx, view), step.counters.op);
        self.evidence = Evidence { was_on, since_op, members: view.members, logins: Logins::None };
    }

    fn writing_nodes(&self) -> NodeSet {
        let nodes = (0..self.drain.writers.0.len()).filter_map(NodeId::from_index);
        nodes.filter(|node| self.drain.writers.of(*node) != Incarnation::NONE).collect()
    }

    /// Why this node cannot account for all writes that may be queued in this disk. Rule E1.
    fn obstacle(&self, cx: &Cx, disk: &DataDisk) -> Option<NoEvidence> {
        let writers = self.writing_nodes();
        if !cx.settings.fencing.evidence {
            return Some(NoEvidence::Off);
        }
        if disk.barrier().is_none() {
            return Some(NoEvidence::Target);
        }
        if !writers.intersection(self.evidence.members).is_empty() {
            return Some(NoEvidence::Rebooted);
        }
        if self.drain.has_unknown_writers() || writers.is_empty() {
            return Some(NoEvidence::UnknownWriters);
        }
        if !self.evidence.was_on {
            return Some(NoEvidence::WasOff);
        }
        let is_own_fence = writers.iter().all(|node| disk.was_removed_alone(node, self.drain.writers.of(node)));
        if is_own_fence { None } else { Some(NoEvidence::NotOwnFence) }
    }

    /// How the wait of this disk ends, as things stand. Rule E5.
    pub(super) fn end_of(&self, cx: &Cx, disk: &DataDisk) -> WaitEnd {
        let index = disk.index().into();
        if matches!(self.evidence.logins, Logins::Open(question) if question.disks.contains(index)) {
            return WaitEnd::OpenLogin;
        }
        if let Some(why) = self.obstacle(cx, disk) {
            return WaitEnd::Timer(why);
        }
        match self.evidence.logins {
            // Without an obstacle, this node's own aborts have succeeded.
            _ if disk.barrier() == Some(Barrier::Abort) => WaitEnd::Evidence,
            Logins::Over { disks, .. } if disks.contains(index) => WaitEnd::Evidence,
            Logins::Over { gap: Some(gap), .. } => WaitEnd::Timer(NoEvidence::Sessions(gap)),
            _ => WaitEnd::Timer(NoEvidence::Sessions(Gap::NotListed)),
        }
    }

    /// Counts the time of an open login. Called with each poll of the proof, also while that repeats a read.
    pub fn time_logins(&mut self, cx: &Cx, step: &mut Step<'_>) {
        if let Logins::Open(question) = &mut self.evidence.logins
            && question.count(cx)
        {
            self.trace_wait(cx, step);
        }
    }

    /// Asks for the next login. Call this only while the latest reads of all disks show that only members can write:
    /// a victim that still has a key would log in again, and write on. Rule E3.
    pub fn end_sessions(&mut self, cx: &Cx, step: &mut Step<'_>) {
        // A rebooted node has its old ISID, so a login for its earlier key would end the session that it uses now.
        let writers = self.writing_nodes().without(self.evidence.members);
        let accounted = |disk: &DataDisk| disk.is_active() && disk.is_lio() && self.obstacle(cx, disk).is_none();
        let mut question = match self.evidence.logins {
            Logins::Over { .. } => return,
            Logins::Open(question) if question.op.is_some() && question.writers == writers => question,
            // A target that held writes for the last question still does, even if no login can prove their end.
            Logins::Open(void) => new_question(cx, self.those(accounted).union(void.disks), writers),
            Logins::None => new_question(cx, self.those(accounted), writers),
        };
        if question.disks.is_empty() || writers.is_empty() || !cx.settings.fencing.evidence {
            self.evidence.logins = Logins::None;
            return;
        }
        if question.next_ms.take_if(|next_ms| *next_ms <= cx.now_ms).is_some() {
            let op = *question.op.get_or_insert_with(|| step.next_op());
            let mut incarnations = Incarnations::NONE;
            writers.iter().for_each(|node| incarnations.raise(node, self.drain.writers.of(node)));
            let (not_after_ms, disks) = (cx.not_after_ms(), question.disks);
            step.push(Action::EndSessions { op, not_after_ms, disks, writers: incarnations });
        }
        self.evidence.logins = Logins::Open(question);
    }

    /// Handles the result of a login.
    pub fn sessions_ended(&mut self, cx: &Cx, op: Op, progress: Progress, step: &mut Step<'_>) {
        let Logins::Open(question) = &mut self.evidence.logins else { return };
        if question.op != Some(op) {
            return;
        }
        match progress {
            Progress::More => question.next_ms = Some(cx.now_ms),
            Progress::Open => question.next_ms = Some(cx.now_ms + REPEAT_MS),
            Progress::Over { disks, gap } => {
                self.evidence.logins = Logins::Over { disks, gap, since_ms: cx.now_ms };
                self.trace_timer(cx, step);
            }
        }
    }
}

fn new_question(cx: &Cx, disks: DiskSet, writers: NodeSet) -> Question {
    Question { op: None, disks, writers, next_ms: Some(cx.now_ms), waited_ms: 0, counted_ms: cx.now_ms }
}
