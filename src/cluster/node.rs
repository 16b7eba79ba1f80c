//! `Node` is the state of the core. `Node::step` takes one event, then polls every part of the core until nothing
//! changes any more.
//!
//! Each part is an `impl Node` in a file of its own. `Node::poll` calls them in order.

use heapless::Vec;

use super::acceptor_state::{Acceptor, PendingExclusion};
use super::data::{DataDisk, Drain};
use super::event::{Action, Actions, Boot, Event, Op, Score, SelfFence, Settings};
use super::lockspaces::{SpaceCoordinator, Spaces};
use super::named_configs::NamedConfigs;
use super::peers::{CloneSigns, Peers, Session};
use super::proposer_state::Proposer;
use super::qdisk::Qdisk;
use super::requests::{DEPARTURES_MAX, Departure, LastingAlarms, OperatorRequest};
use super::services::Services;
use super::step::{Counters, Step};
use super::trace::Trace;
use crate::base::limits::DATA_DISKS_MAX;
use crate::base::trace::Ring;
use crate::base::{ConfigStamp, Incarnation, Incarnations, NodeId, NodeSet, Nonce, Phase, PrKey, View, ViewId};
use crate::wire::{Heartbeat, Message, SpacesPage};

/// Maximum number of polls per step. Polling repeats while it makes progress, so only a livelock reaches this limit.
const POLLS_MAX: u32 = 64;

/// One node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Node {
    /// The active configuration, by which this node counts votes.
    pub(super) settings: Settings,
    /// Version and checksum of `settings`.
    pub(super) config: ConfigStamp,
    /// The configuration that becomes active once a view is committed under it (see `reconfigure`), with its version
    /// and checksum.
    pub(super) staged: Option<(Settings, ConfigStamp)>,
    /// The configurations of a view that was found in promises. This node lacks one of them, and stepped down for that
    /// reason.
    pub(super) configs_in_promises: Option<(ViewId, NamedConfigs)>,
    /// The latest active configuration that does not contain this node, according to a member.
    pub(super) removed_by: ConfigStamp,

    pub(super) boot: Boot,
    /// Time of the last step.
    pub(super) now_ms: u64,
    /// Start of the waits for other nodes: when this node started, announced its incarnation, or switched to another
    /// configuration.
    pub(super) started_ms: u64,
    pub(super) counters: Counters,
    /// This incarnation; 0 while it is being chosen.
    pub(super) incarnation: Incarnation,
    /// Signs of another machine that runs as this node.
    pub(super) clone_signs: CloneSigns,
    pub(super) score: Score,
    pub(super) next_heartbeat_ms: u64,
    /// The first heartbeat that had the contents of the latest one.
    pub(super) unchanged_since: Option<Heartbeat>,
    /// When `send_reminders` last sent any.
    pub(super) reminded_ms: u64,
    /// The latest end of any pause that this node has announced, even if it was cancelled.
    pub(super) announced_until_ms: u64,

    pub(super) peers: Peers,
    pub(super) qdisk: Qdisk,
    pub(super) disks: Vec<DataDisk, DATA_DISKS_MAX>,
    pub(super) drain: Drain,
    pub(super) acceptor: Acceptor,

    /// The highest committed view that this node knows.
    pub(super) committed: Option<View>,
    /// The phase of `committed`: `Committed` or `Released`.
    pub(super) committed_phase: Phase,
    /// The last view that this node knows to be released, and the last operation that was issued before it knew.
    pub(super) last_release: Option<(View, Op)>,
    /// The view that admitted this incarnation.
    pub(super) admitted: Option<ViewId>,
    /// This node acts on no view older than this one.
    pub(super) acked_view: ViewId,
    /// Nonce of this node's registration report, echoed in the answer; 0 before the first report.
    pub(super) join_nonce: Nonce,
    /// The view under which the gate was opened; `None` while it is shut.
    pub(super) gate: Option<ViewId>,
    pub(super) gate_opened_ms: u64,
    /// A view that excludes this node and may be committed.
    pub(super) pending_exclusion: Option<PendingExclusion>,
    /// The last view that excludes this node and was the highest one in the promises of its own term.
    pub(super) excluding_base: Option<ViewId>,
    /// Why this node resets its machine. No step follows.
    pub(super) self_fenced: Option<SelfFence>,
    /// The view by which this node has left. No step follows.
    pub(super) left: Option<ViewId>,
    /// Result of the last `is_quorate`, to log changes.
    pub(super) was_quorate: bool,

    /// The request of this node's operator.
    pub(super) request: OperatorRequest,
    /// Per node, the latest incarnation that an operator has confirmed dead. Covers all earlier ones too.
    pub(super) vouched: Incarnations,
    /// The alarms that no operator has dismissed yet.
    pub(super) alarms: LastingAlarms,
    /// Recently evicted members.
    pub(super) departures: Vec<Departure, DEPARTURES_MAX>,

    pub(super) proposer: Proposer,
    /// Victims whose eviction blocks are still to be written.
    pub(super) eviction_blocks_due: NodeSet,
    /// End of the back-off after a failed attempt to lead.
    pub(super) backoff_until_ms: u64,
    /// Number of terms that this node has given up since the last committed view.
    pub(super) failed_terms: u8,
    /// Until then this node reports that it cannot fence, and requests no promises.
    pub(super) cannot_fence_until_ms: u64,
    /// Since when there has been no living coordinator.
    pub(super) leaderless_since_ms: Option<u64>,
    /// Since when members have been missing from the view that this node leads.
    pub(super) split_since_ms: Option<u64>,
    /// This node leads and would evict members, but waits for a stronger partition or for the network.
    pub(super) delays_evictions: bool,
    /// When this node last had reason to blame the network rather than the silent nodes (see `isolation`).
    pub(super) grace_from_ms: Option<u64>,
    /// When a heartbeat or a slot last showed a node that has quorum.
    pub(super) quorate_shown_ms: u64,

    /// The lockspaces of this node's kernel.
    pub(super) spaces: Spaces,
    /// View and version of the last report on lockspaces.
    pub(super) spaces_reported: (ViewId, u32),
    /// The coordinator's part of changes to lockspaces.
    pub(super) space_coordinator: SpaceCoordinator,

    pub(super) services: Services,
}

impl Node {
    /// A node that has just started. `now_ms` comes from a clock that also runs while the machine sleeps.
    pub fn new(settings: Settings, boot: Boot, now_ms: u64) -> Node {
        assert!(settings.nodes.contains(boot.node), "a node must be in its own configuration");
        let random = boot.random ^ boot.nonce.0;
        Node {
            config: settings.stamp(),
            disks: (0..settings.data_disks).map(|index| DataDisk::new(index, now_ms)).collect(),
            settings,
            staged: None,
            configs_in_promises: None,
            removed_by: ConfigStamp::NONE,
            boot,
            now_ms,
            started_ms: now_ms,
            counters: Counters { op: 0, slot_version: 1, random },
            incarnation: Incarnation::NONE,
            clone_signs: CloneSigns::default(),
            score: Score { sum: u16::MAX, passed_ms: None },
            next_heartbeat_ms: now_ms,
            unchanged_since: None,
            reminded_ms: 0,
            announced_until_ms: 0,
            peers: Peers::new(),
            qdisk: Qdisk::new(now_ms),
            drain: Drain::DONE,
            acceptor: Acceptor::new(),
            committed: None,
            committed_phase: Phase::Committed,
            last_release: None,
            admitted: None,
            acked_view: ViewId::ZERO,
            join_nonce: Nonce(0),
            gate: None,
            gate_opened_ms: 0,
            pending_exclusion: None,
            excluding_base: None,
            self_fenced: None,
            left: None,
            was_quorate: false,
            request: OperatorRequest::None,
            vouched: Incarnations::NONE,
            alarms: LastingAlarms::default(),
            departures: Vec::new(),
            proposer: Proposer::Idle,
            eviction_blocks_due: NodeSet::EMPTY,
            backoff_until_ms: now_ms,
            failed_terms: 0,
            cannot_fence_until_ms: 0,
            leaderless_since_ms: None,
            split_since_ms: None,
            delays_evictions: false,
            grace_from_ms: None,
            quorate_shown_ms: 0,
            spaces: Spaces::new(),
            spaces_reported: (ViewId::ZERO, 0),
            space_coordinator: SpaceCoordinator::new(),
            services: Services::new(),
        }
    }

    /// Handles one event, which arrives at `now_ms`. The caller carries out all `actions`, in their order, and empties
    /// the list before the next step. Entries for the event log are added to `log`.
    pub fn step(&mut self, now_ms: u64, event: Event<'_>, actions: &mut Actions, log: &mut Ring<Trace>) {
        if self.is_over() {
            return;
        }
        let off_cpu_ms = now_ms.saturating_sub(self.now_ms);
        self.now_ms = self.now_ms.max(now_ms);
        let mut step = Step::new(self.now_ms, self.counters, actions, log);
        // `deadline_ms` is never later than the next heartbeat. If more time than that has passed, this process was
        // stalled.
        let paused_ms = off_cpu_ms.saturating_sub(self.settings.timing.heartbeat_ms.into());
        if paused_ms > 0 {
            self.peers.stood_still(paused_ms);
            self.drain.stood_still(paused_ms);
            self.services.stood_still(paused_ms);
        }
        // The stall may have begun right after the last step.
        if self.now_ms > self.next_heartbeat_ms + self.settings.timing.jitter_ms() {
            self.peers.was_deaf(off_cpu_ms);
        }
        if off_cpu_ms > self.stall_ms() {
            self.stalled(off_cpu_ms, &mut step);
        }
        self.take_event(event, &mut step);
        if step.routine && self.now_ms < self.next_heartbeat_ms {
            self.counters = step.counters;
            return;
        }
        self.settle(Node::poll, &mut step);
        if !self.is_over() {
            // At most once in a step: `ACTIONS_MAX` depends on it.
            self.drive_services(&mut step);
            step.make_room_for_heartbeats();
            self.send_heartbeats(&mut step);
            self.send_reminders(&mut step);
        }
        self.counters = step.counters;
        if self.is_over() {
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
            if !self.is_over() {
                poll(self, step);
            }
            if !step.progressed || self.is_over() {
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
            Event::Score(score) => self.score = score,
            Event::Fence(node) => self.request_fence(node, step),
            Event::Leave => self.request_leave(step),
            Event::Acknowledge(node) => self.acknowledge(node, step),
            Event::Dismiss => self.alarms = LastingAlarms::default(),
            Event::Admit(node) => self.forgive_failures(node, step),
            Event::ExpectPause(ms) => self.announce_pause(ms, step),
            Event::Config(settings) => self.stage_config(settings, step),
            Event::Frame { from, incarnation, nonce, message } => self.frame(from, incarnation, nonce, message, step),
            Event::Twin { from, incarnation } => self.handle_twin(from, incarnation, step),
            Event::QdiskWritten { op, result } => self.qdisk_written(op, result, step),
            Event::QdiskRead { op, result } => self.qdisk_read(op, result, step),
            Event::PrDone { disk, op, outcome } => self.pr_done(disk, op, outcome, step),
            Event::SpaceOnline(name) => self.space_online(name, step),
            Event::SpaceOffline { name, failed } => self.space_offline(name, failed, step),
            Event::SpaceGone(name) => self.space_gone(name, step),
            Event::SpaceDone { op, result } => self.space_done(op, result, step),
            Event::System(system) => self.services.system = system,
            Event::ServiceRequest(request) => self.request_service(request),
            Event::ResourceDone { op, outcome } => self.services.done(op, outcome),
        }
    }

    /// Polls every part of the core once. The result of one part may enable the next.
    fn poll(&mut self, step: &mut Step<'_>) {
        self.poll_peers(step);
        self.choose_incarnation(step);
        let mut proof = None;
        if !self.is_starting() {
            self.flush_answers(step);
            self.poll_requests(step);
            self.poll_config(step);
            self.poll_membership(step);
            self.poll_proposer(step);
            proof = self.poll_fencing(step);
            self.poll_spaces(step);
            self.poll_services(step);
        }
        self.drive_data_disks(proof, step);
        self.drive_qdisk(step);
    }

    /// The time at which the node needs a `Tick` if no other event comes before.
    pub fn deadline_ms(&self) -> u64 {
        if self.is_over() {
            return u64::MAX;
        }
        let mut deadline = self.next_heartbeat_ms;
        for peer in self.peers.alive().iter() {
            let lost_ms = self.alive_until_ms(peer).map(|at_ms| at_ms + 1);
            deadline = lost_ms.into_iter().chain(self.reminder_ms(peer)).fold(deadline, u64::min);
        }
        // A coordinator is followed for as long as it is heard, which may be longer than it is alive.
        let leaderless_ms = self.coordinator().and_then(|node| self.heard_until_ms(node)).map(|at_ms| at_ms + 1);
        let turns = leaderless_ms.into_iter().chain([self.backoff_until_ms, self.drain_end_ms()]);
        deadline = turns.filter(|at_ms| *at_ms > self.now_ms).fold(deadline, u64::min);
        if self.settings.qdisk.is_some() && self.qdisk.in_flight.is_none() {
            deadline = deadline.min(self.qdisk.next_ms);
        }
        let retries = [
            self.spaces.retry_ms(self.now_ms),
            self.space_coordinator.retry_ms(self.now_ms),
            self.services_deadline_ms(),
        ];
        deadline = retries.into_iter().flatten().fold(deadline, u64::min);
        for disk in self.disks.iter().filter(|disk| self.needs_disk_deadline(disk)) {
            deadline = deadline.min(disk.audit_ms.max(disk.not_before_ms));
        }
        // Never now or in the past, or the caller would spin.
        deadline.max(self.now_ms + 1)
    }

    /// Does this data disk need a timer? Not while a command is in flight or this node is leaving. While the
    /// incarnation is being chosen, the keys are read only once.
    fn needs_disk_deadline(&self, disk: &DataDisk) -> bool {
        disk.in_flight.is_none() && !self.leaves() && !(self.is_starting() && disk.keys_op > 0)
    }

    /// This incarnation; 0 while it is being chosen.
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// The coordinator of the committed view.
    pub fn coordinator(&self) -> Option<NodeId> {
        self.committed.and_then(|view| view.coordinator())
    }

    /// The committed view if this incarnation is a member, and whether that view is released and has quorum.
    pub fn followed(&self) -> Option<(&View, bool)> {
        let view = self.committed.as_ref().filter(|view| view.has_member(self.me(), self.incarnation))?;
        Some((view, self.committed_phase == Phase::Released && self.is_quorate()))
    }

    /// The core's part of the active configuration.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// This node's id.
    pub fn id(&self) -> NodeId {
        self.boot.node
    }

    /// This incarnation, once it may be announced to peers; 0 until then.
    pub fn announced_incarnation(&self) -> Incarnation {
        if self.is_starting() { Incarnation::NONE } else { self.incarnation }
    }

    /// The highest known incarnation of a node.
    pub fn known_incarnation(&self, node: NodeId) -> Incarnation {
        let in_view = self.committed.map_or(Incarnation::NONE, |view| view.incarnations.of(node));
        self.peers.of(node).known.max(in_view)
    }

    pub(super) fn me(&self) -> NodeId {
        self.boot.node
    }

    pub(super) fn own_key(&self) -> PrKey {
        self.identity().key()
    }

    /// Resets the machine.
    pub(super) fn self_fence(&mut self, reason: SelfFence, step: &mut Step<'_>) {
        if !self.is_over() {
            self.self_fenced = Some(reason);
            step.trace(Trace::SelfFence(reason));
            step.end_with(Action::SelfFence(reason));
        }
    }

    /// A peer is lost if it has not echoed any heartbeat that was sent within this time.
    pub(super) fn suspect_ms(&self) -> u64 {
        self.settings.timing.suspect_ms()
    }

    pub(super) fn disk_interval_ms(&self) -> u64 {
        u64::from(self.settings.timing.disk_interval_ms)
    }

    pub(super) fn io_timeout_ms(&self) -> u64 {
        u64::from(self.settings.timing.io_timeout_ms)
    }

    /// The latest time at which a disk command issued now may start. If the process is stalled until then, the command
    /// is dropped, and the core decides again.
    pub(super) fn not_after_ms(&self) -> u64 {
        self.now_ms + self.disk_interval_ms()
    }

    /// True if this incarnation has been a member. It then remembers everything that it promised.
    pub(super) fn warm(&self) -> bool {
        self.admitted.is_some()
    }

    /// After a stall of this length the node reads the disks again before it decides anything: it has missed two disk
    /// intervals, or the others may have evicted it.
    fn stall_ms(&self) -> u64 {
        self.suspect_ms().min(2 * self.disk_interval_ms())
    }

    /// Called after a stall of more than `stall_ms`. Discards all checks and restarts all waits.
    pub(super) fn stalled(&mut self, ms: u64, step: &mut Step<'_>) {
        step.trace(Trace::Stalled { ms });
        if ms > self.suspect_ms() {
            self.peers.restart_suspect_timers(self.now_ms);
        }
        self.qdisk.stood_still(self.now_ms);
        let (op, now_ms) = (step.counters.op, self.now_ms);
        self.disks.iter_mut().for_each(|disk| disk.stood_still(op, now_ms));
        if let Some(seen) = &mut self.pending_exclusion {
            (seen.since_ms, seen.reads) = (self.now_ms, 0);
        }
        self.forget_checks();
        self.leaderless_since_ms = None;
        self.split_since_ms = None;
        self.delay_evictions(false, step);
        if self.incarnation == Incarnation::NONE {
            // The answers that arrive now belong to greetings from before the stall.
            self.started_ms = self.now_ms;
            self.clone_signs.restart();
        }
    }

    /// Handles a frame of a peer. The peer's incarnation is 0 while it is being chosen.
    fn frame(&mut self, from: NodeId, incarnation: Incarnation, nonce: Nonce, message: &Message, step: &mut Step<'_>) {
        if from == self.me() || !self.settings.nodes.contains(from) {
            return;
        }
        self.greet_back(from, step);
        if incarnation != Incarnation::NONE {
            self.notice_end_of_silence(from);
            match self.peers.update_session(from, incarnation, nonce, self.now_ms) {
                Session::Earlier => return,
                Session::Twin => return self.handle_twin(from, incarnation, step),
                Session::Current => {}
            }
            self.beat_soon_for(from, message);
            self.end_silence(from, step);
        }
        if let Message::Greeting { known_incarnation, heard_ms_ago } = message {
            if incarnation != Incarnation::NONE && self.incarnation == Incarnation::NONE {
                self.check_network_for_clone(*heard_ms_ago, step);
            }
            return self.check_known_incarnation(*known_incarnation, step);
        }
        // A node without an incarnation sends greetings only, and accepts greetings and heartbeats only.
        if incarnation == Incarnation::NONE {
            return;
        }
        if let Message::Heartbeat(heartbeat) = message {
            return self.heartbeat(from, heartbeat, step);
        }
        if self.incarnation != Incarnation::NONE {
            self.message(from, message, step);
        }
    }

    fn message(&mut self, from: NodeId, message: &Message, step: &mut Step<'_>) {
        match *message {
            Message::Heartbeat(_) | Message::Greeting { .. } => {}
            Message::ShortHeartbeat { number, echo } => self.short_heartbeat(from, number, echo, step),
            Message::Alive { pause_ms } => self.record_announcement(from, pause_ms, step),
            Message::Prepare { term } => self.prepare(from, term, step),
            Message::Promise { term, accepted, phase, standing } => {
                self.promised_by(from, term, accepted.as_ref(), phase, standing, step);
            }
            Message::Refuse { term, promised } => self.refused(term, promised, step),
            Message::Accept { round, proposal } => self.accept(from, round, &proposal, step),
            Message::Accepted { round, id, standing } => self.accepted_by(from, round, id, standing, step),
            Message::Commit { view, phase } => self.learn(&view, phase, step),
            Message::Ack { id, spaces } => {
                self.acknowledged(from, id);
                self.spaces_announced(from, id, spaces);
            }
            Message::Registered { id, nonce } => self.report(from, id, nonce, step),
            Message::JoinAnswer { id, nonce } => self.join_answer(id, nonce, step),
            Message::Withdrawn { id } => self.withdrawn_by(from, id, step),
            Message::Spaces { view, version, spaces } => {
                self.spaces_reported(from, &SpacesPage { view, version, index: 0, count: 1, spaces }, step)
            }
            Message::SpacesPage(page) => self.spaces_reported(from, &page, step),
            Message::SpaceOrder { change, name, order } => self.space_order(from, change, name, &order, step),
            Message::Services(report) => self.services_reported(from, &report, step),
            Message::Removed { config } => self.learn_removal(config, step),
            // Handled by the agent, which gives the first two to `cluster::plocks`.
            Message::PlockRequests { .. } | Message::PlockAnswers { .. } => {}
            Message::ConfigAsk { .. } | Message::ConfigPiece { .. } => {}
        }
    }

    /// Checks invariants that hold after every step.
    fn assert_invariants(&self) {
        let promised = self.acceptor.promised();
        if let Some(proposal) = self.acceptor.accepted() {
            assert!(proposal.view.id.term <= promised, "accepted above the promise");
        }
        if let Some(view) = &self.committed {
            assert!(view.id.term <= promised, "committed above the promise");
        }
        assert!(self.gate.is_none() || self.warm(), "a gate opens only on a member");
    }
}

#[cfg(test)]
impl Node {
    /// Calls a part of a step and drops its actions.
    pub(super) fn in_step<T>(&mut self, part: impl FnOnce(&mut Node, &mut Step<'_>) -> T) -> T {
        let (mut actions, mut log) = (Actions::new(), Ring::new());
        let mut step = Step::new(self.now_ms, self.counters, &mut actions, &mut log);
        let result = part(self, &mut step);
        self.counters = step.counters;
        result
    }

    /// Node 1 of a cluster of `nodes` nodes with a quorum disk, just started.
    pub(super) fn of_test(nodes: u8) -> Node {
        let plan = crate::config::build::Loopback {
            name: "a",
            id: 1,
            nodes,
            first_port: 1,
            key: [7; 32],
            data: "d",
            qdisk: Some("q"),
        };
        let settings = Settings::from_cluster(&plan.cluster().expect("it is in order"));
        let node = NodeId::new(1).expect("1 is an id");
        Node::new(settings, Boot { node, nonce: Nonce(1), boot_id: 1, clock_s: 1, random: 1 }, 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_that_does_not_end_raises_an_alarm_and_leaves_room_for_the_heartbeats() {
        let (mut node, mut actions, mut log) = (Node::of_test(64), Actions::new(), Ring::new());
        node.incarnation = Incarnation(1);
        let mut step = Step::new(0, node.counters, &mut actions, &mut log);
        let livelock = |node: &mut Node, step: &mut Step<'_>| {
            node.settings.nodes.iter().for_each(|to| step.send(NodeSet::of(to), Message::Alive { pause_ms: 0 }));
            step.progressed = true;
        };
        node.settle(livelock, &mut step);
        step.make_room_for_heartbeats();
        node.send_heartbeats(&mut step);
        let is_heartbeat = |action: &&Action| matches!(action, Action::Send { message: Message::Heartbeat(_), .. });
        assert_eq!(actions.iter().filter(is_heartbeat).count(), 63);
        assert_eq!((node.alarms.unfinished_steps, node.self_fenced), (1, None));
        assert!(log.iter().any(|entry| entry.what == Trace::StepUnfinished));
        actions.clear();
        node.step(1, Event::Dismiss, &mut actions, &mut log);
        assert_eq!(node.alarms.unfinished_steps, 0);
    }
}
