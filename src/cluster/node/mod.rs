//! The wiring. `Node::step` takes one event, then polls every part of the core until nothing changes any more.
//!
//! This is the only place that changes more than one part of `State`. It asks `policy` what to try, asks `rules`
//! whether that is allowed, and applies the result. Each file calls only those above it:
//!
//! | file | content |
//! |---|---|
//! | `transitions` | the changes of state that several files share |
//! | `activation` | from a committed view to its activation and to open gates |
//! | `agree` | promises, proposals and commits |
//! | `storage` | the commands to the disks, and their answers |
//! | `frames` | the network, the incarnation, and configurations |
//! | `api` | the questions that the agent asks between steps |

mod activation;
mod agree;
mod api;
mod frames;
mod storage;
mod transitions;

use super::cx::Cx;
use super::event::{Actions, Boot, Event, Settings};
use super::lockspaces::glue::Lockspaces;
use super::policy::{Policy, heartbeats};
use super::requests::LastingAlarms;
use super::rules::proof::Commands;
use super::services::{Services, glue as services};
use super::state::State;
use super::step::{Counters, Step};
use super::trace::Trace;
use crate::base::trace::Ring;
use crate::disk::NodeFlags;

/// Maximum number of polls per step. Polling repeats while it makes progress, so only a livelock reaches this limit.
const POLLS_MAX: u32 = 64;

/// One node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Node {
    cx: Cx,
    counters: Counters,
    state: State,
    policy: Policy,
    /// The alarms that no operator has dismissed yet.
    alarms: LastingAlarms,
    lockspaces: Lockspaces,
    services: Services,
}

impl Node {
    /// A node that has just started. `now_ms` comes from a clock that also runs while the machine sleeps.
    pub fn new(settings: Settings, boot: Boot, now_ms: u64) -> Node {
        let cx = Cx::new(settings, boot, now_ms);
        Node {
            counters: Counters { op: 0, slot_version: 1, random: cx.boot.random ^ cx.boot.nonce.0 },
            state: State::new(&cx),
            policy: Policy::new(&cx),
            alarms: LastingAlarms::default(),
            lockspaces: Lockspaces::new(),
            services: Services::new(),
            cx,
        }
    }

    /// Handles one event, which arrives at `now_ms`. The caller carries out all `actions`, in their order, and empties
    /// the list before the next step. Entries for the event log are added to `log`.
    pub fn step(&mut self, now_ms: u64, event: Event<'_>, actions: &mut Actions, log: &mut Ring<Trace>) {
        if self.cx.is_over() {
            return;
        }
        let off_cpu_ms = now_ms.saturating_sub(self.cx.now_ms);
        self.cx.now_ms += off_cpu_ms;
        let mut step = Step::new(self.cx.now_ms, self.counters, actions, log);
        self.was_off_cpu(off_cpu_ms, &mut step);
        self.take_event(event, &mut step);
        if step.routine && !self.policy.heartbeats.is_due(&self.cx) {
            self.counters = step.counters;
            return;
        }
        self.settle(Node::poll, &mut step);
        if !self.cx.is_over() {
            // At most once in a step: `ACTIONS_MAX` depends on it.
            services::drive(&self.cx, &self.state, &mut self.services, &mut step);
            step.make_room_for_heartbeats();
            self.send_heartbeats(&mut step);
            self.send_reminders(&mut step);
        }
        self.counters = step.counters;
        if self.cx.is_over() {
            // `Step::end_with` put the terminal action first. Discard any added after it.
            actions.truncate(1);
        }
        self.assert_invariants();
    }

    /// Polls until nothing changes any more, or gives up until the next event.
    ///
    /// All nodes compute the same from the same frames, so a panic here would reset them all together. Safety does not
    /// need the last poll: each one leaves a state in which the next event could have arrived.
    fn settle(&mut self, poll: impl Fn(&mut Node, &mut Step<'_>), step: &mut Step<'_>) {
        for _ in 0..POLLS_MAX {
            step.progressed = false;
            if !self.cx.is_over() {
                poll(self, step);
            }
            if !step.progressed || self.cx.is_over() {
                return;
            }
        }
        self.alarms.unfinished_steps = self.alarms.unfinished_steps.saturating_add(1);
        if self.alarms.unfinished_steps == 1 {
            step.trace(Trace::StepUnfinished);
        }
    }

    fn take_event(&mut self, event: Event<'_>, step: &mut Step<'_>) {
        match event {
            Event::Tick => {}
            Event::Score(score) => self.cx.score = score,
            Event::MissesLargeFrames(misses) => self.cx.misses_large_frames = misses,
            Event::OffLockNetwork(is_off) => self.cx.is_off_lock_network = is_off,
            Event::Packets(packets) => {
                self.cx.packets = packets;
                step.slot_changed();
            }
            Event::Reads(reads) => self.cx.reads = reads,
            Event::Uplink(uplink) => self.cx.uplink = uplink,
            Event::Fence(node) => self.policy.requests.request_fence(&self.cx, &self.state, node, step),
            Event::IntendToLeave(intends) => self.intend_to_leave(intends, step),
            Event::Leave => self.begin_to_leave(step),
            Event::ConfirmOff(node) => self.confirm_off(node, step),
            Event::GiveUp(disk) => self.give_up_disk(disk.into(), step),
            Event::Withdrawn(disks) => step.heartbeat_now |= self.state.disks.report_withdrawn(disks),
            Event::Dismiss => self.alarms = LastingAlarms::default(),
            Event::Admit(node) => self.state.departures.tolerate(node),
            Event::ExpectPause(ms) => self.announce_pause(ms, step),
            Event::Config(settings) => self.stage_config(settings, step),
            Event::Frame { from, incarnation, nonce, message } => {
                self.on_frame(from, incarnation, nonce, message, step)
            }
            Event::Clone { from, incarnation } => self.on_clone(from, incarnation, step),
            Event::QdiskWritten { op, result } => self.on_qdisk_written(op, result, step),
            Event::QdiskRead { op, result } => self.on_qdisk_read(op, result, step),
            Event::PrDone { disk, op, outcome } => self.on_disk_answer(disk.into(), op, outcome, step),
            Event::Flushed { disk, op, good } => self.state.disks.flushed(&self.cx, disk.into(), op, good, step),
            Event::SessionsEnded { op, progress } => self.state.disks.sessions_ended(&self.cx, op, progress, step),
            Event::WritesGivenUp(disk) => self.services.note_given_up_writes(disk, self.cx.me(), self.cx.now_ms, step),
            Event::LockspaceOnline(name) => self.lockspaces.online(name, step),
            Event::LockspaceOffline { name, failed } => {
                self.lockspaces.offline(name, failed, step).unwrap_or_else(|reason| self.self_fence(reason, step))
            }
            Event::LockspaceGone(name) => self.lockspaces.gone(name, step),
            Event::LockspaceUnfenced { name, is_unfenced } => self.lockspaces.set_unfenced(name, is_unfenced),
            Event::LockspaceDone { op, result } => self.lockspaces.done(op, result, step),
            Event::System(system) => self.services.system = system,
            Event::StartFailedBefore(start) => self.services.recall_failed_start(start),
            Event::ServiceRequest(request) => services::request(&self.cx, &self.state, &mut self.services, request),
            Event::ResourceDone { op, outcome } => self.services.done(op, outcome),
        }
    }

    /// Polls every part of the core once. The result of one part may enable the next.
    fn poll(&mut self, step: &mut Step<'_>) {
        self.poll_peers(step);
        self.choose_incarnation(step);
        let mut proof = Commands::new();
        if !self.cx.is_starting() {
            self.flush_answers(step);
            self.policy.requests.poll(&self.cx, &self.state, step);
            self.poll_config(step);
            self.poll_membership(step);
            self.poll_disk_changes(step);
            self.poll_proposer(step);
            self.poll_activation(&mut proof, step);
            self.lockspaces.poll(&self.cx, &self.state, step);
            self.poll_services(step);
            self.cx.load.set(NodeFlags::RUNS_SERVICES, self.services.owns_any());
            self.cx.load.set(NodeFlags::HAS_LOCKSPACES, !self.lockspaces.is_empty());
            self.cx.owners = services::owners(&self.cx, &self.services);
        }
        self.poll_data_disks(&proof, step);
        self.poll_qdisk(step);
    }

    fn poll_services(&mut self, step: &mut Step<'_>) {
        if let Err(reason) = services::poll(&self.cx, &self.state, &mut self.services, step) {
            self.self_fence(reason, step);
        }
        // The audit would do the same, but a move should not wait for it.
        if let Some(stopped_ms) = self.services.unconfirmed_stop_ms() {
            self.state.disks.read_keys_after(step.counters.op, |disk| disk.was_issued_before(stopped_ms));
        }
    }

    /// The time at which the node needs a `Tick` if no other event comes before.
    pub fn deadline_ms(&self) -> u64 {
        let Node { cx, state, .. } = self;
        if cx.is_over() {
            return u64::MAX;
        }
        let timers = [
            Some(state.disks.drain_end_ms(cx)).filter(|at_ms| *at_ms > cx.now_ms),
            state.qdisk.deadline_ms(cx),
            self.lockspaces.retry_ms(cx),
            services::deadline_ms(cx, state, &self.services),
            state
                .disks
                .in_any_role()
                .iter()
                .filter(|_| !state.member.is_leaving())
                .filter_map(|disk| disk.deadline_ms(cx))
                .min(),
        ];
        let deadline_ms = timers.into_iter().flatten().fold(heartbeats::deadline_ms(cx, state, &self.policy), u64::min);
        // Never now or in the past, or the caller would spin.
        deadline_ms.max(cx.now_ms + 1)
    }

    /// Checks what holds between the parts after every step.
    fn assert_invariants(&self) {
        let State { acceptor, member, .. } = &self.state;
        let accepted = acceptor.accepted().map(|proposal| proposal.view.id);
        assert!(accepted.is_none_or(|id| id.term <= acceptor.promised()), "accepted above the promise");
        assert!(member.committed_id().term <= acceptor.promised(), "committed above the promise");
        assert!(!member.gate_is_open() || member.is_warm(), "a gate opens only on a member");
    }
}

#[cfg(test)]
impl Node {
    /// Calls a part of a step and drops its actions.
    fn in_step<T>(&mut self, part: impl FnOnce(&mut Node, &mut Step<'_>) -> T) -> T {
        let (mut actions, mut log) = (Actions::new(), Ring::new());
        let mut step = Step::new(self.cx.now_ms, self.counters, &mut actions, &mut log);
        let result = part(self, &mut step);
        self.counters = step.counters;
        result
    }

    /// Node 1 of a cluster of `nodes` nodes with a quorum disk, just started.
    fn of_test(nodes: u8) -> Node {
        let Cx { settings, boot, .. } = Cx::of_test(nodes);
        Node::new(settings, boot, 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{Incarnation, NodeSet};
    use crate::cluster::event::Action;
    use crate::wire::Message;

    #[test]
    fn a_step_that_does_not_end_raises_an_alarm_and_leaves_room_for_the_heartbeats() {
        let (mut node, mut actions, mut log) = (Node::of_test(64), Actions::new(), Ring::new());
        node.cx.incarnation = Incarnation(1);
        let mut step = Step::new(0, node.counters, &mut actions, &mut log);
        let livelock = |node: &mut Node, step: &mut Step<'_>| {
            node.cx.settings.nodes.iter().for_each(|to| step.send(NodeSet::of(to), Message::Alive { pause_ms: 0 }));
            step.progressed = true;
        };
        node.settle(livelock, &mut step);
        step.make_room_for_heartbeats();
        node.send_heartbeats(&mut step);
        let is_heartbeat = |action: &&Action| matches!(action, Action::Send { message: Message::Heartbeat(_), .. });
        assert_eq!(actions.iter().filter(is_heartbeat).count(), 63);
        assert_eq!((node.alarms.unfinished_steps, node.cx.ended), (1, None));
        assert!(log.iter().any(|entry| entry.what == Trace::StepUnfinished));
        actions.clear();
        node.step(1, Event::Dismiss, &mut actions, &mut log);
        assert_eq!(node.alarms.unfinished_steps, 0);
    }
}
