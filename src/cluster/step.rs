//! `Step` collects the effects of one call of `Node::step`: actions for the caller, entries for the event log, and
//! whether the core has to be polled again.

use super::event::{Action, Actions, Op};
use super::trace::Trace;
use crate::base::NodeSet;
use crate::base::limits::ACTIONS_MAX;
use crate::base::trace::Ring;
use crate::wire::Message;

/// The effects of one step. Every part of the core gets it as an argument.
pub(super) struct Step<'a> {
    /// Time of the step.
    pub now_ms: u64,
    /// Copied from the node, and copied back at the end of the step.
    pub counters: Counters,
    /// Something changed that another part may depend on: the core is polled again.
    pub progressed: bool,
    /// Heartbeats are sent at the end of the step even if they are not due.
    pub heartbeat_now: bool,
    /// The event was a punctual heartbeat without news, so there is nothing to poll for.
    pub routine: bool,
    /// A frame is dropped if there are this many actions already.
    frames_below: usize,
    actions: &'a mut Actions,
    log: &'a mut Ring<Trace>,
}

/// Counters of one incarnation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Counters {
    /// Number of the last operation, across all disks. An operation with a higher number began later.
    pub op: Op,
    /// Version of the contents of this node's slot; grows with every change. It is not part of the slot on the disk.
    pub slot_version: u64,
    /// State of the generator behind `Step::draw`.
    pub random: u64,
}

impl<'a> Step<'a> {
    pub fn new(now_ms: u64, counters: Counters, actions: &'a mut Actions, log: &'a mut Ring<Trace>) -> Step<'a> {
        let frames_below = ACTIONS_MAX / 2;
        Step { now_ms, counters, progressed: false, heartbeat_now: false, routine: false, frames_below, actions, log }
    }

    /// Adds an action for the caller. There is room, since each disk, each service and the kernel have one operation in
    /// flight at most.
    pub fn push(&mut self, action: Action) {
        assert!(self.actions.push(action).is_ok(), "a step emits at most ACTIONS_MAX actions");
    }

    /// Sends a message to each of these nodes. The frames of a livelock are dropped, as any network may drop them.
    pub fn send(&mut self, to: NodeSet, message: Message) {
        if self.actions.len() < self.frames_below {
            self.push(Action::Send { to, message });
        }
    }

    /// Lets frames fill the rest of the list. No other action may follow.
    pub fn make_room_for_heartbeats(&mut self) {
        self.frames_below = ACTIONS_MAX;
    }

    /// Replaces this step's actions with the incarnation's terminal action.
    pub fn end_with(&mut self, last: Action) {
        self.actions.clear();
        self.push(last);
    }

    /// Adds an entry to the event log.
    pub fn trace(&mut self, what: Trace) {
        self.log.record(self.now_ms, what);
    }

    /// The number for a new operation.
    pub fn next_op(&mut self) -> Op {
        self.counters.op += 1;
        self.counters.op
    }

    /// Requests a write of this node's slot as soon as possible. Returns the version of its contents: that write stores
    /// this version or a later one.
    pub fn slot_changed(&mut self) -> u64 {
        self.counters.slot_version += 1;
        self.counters.slot_version
    }

    /// A random number below `below`, by xorshift64*. It is good enough to spread back-offs and to number reports.
    pub fn draw(&mut self, below: u64) -> u64 {
        let random = &mut self.counters.random;
        *random |= 1;
        *random ^= *random >> 12;
        *random ^= *random << 25;
        *random ^= *random >> 27;
        (random.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 32) % below.max(1)
    }
}

#[cfg(test)]
impl Step<'_> {
    /// Calls a part of a step, and drops its actions.
    pub fn of_test<T>(now_ms: u64, part: impl FnOnce(&mut Step<'_>) -> T) -> T {
        let counters = Counters { op: 0, slot_version: 1, random: 1 };
        part(&mut Step::new(now_ms, counters, &mut Actions::new(), &mut Ring::new()))
    }
}
