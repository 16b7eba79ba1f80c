//! Machines: a node with its process, its clock, its pauses and its resets.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate::base::directives::ServiceRequest;
use quorate::base::limits::DATA_DISKS_MAX;
use quorate::base::service::Outcome;
use quorate::base::trace::Ring;
use quorate::base::{
    DiskSet, Incarnation, LockspaceError, LockspaceName, NodeId, Phase, PrKey, Roster, Term, View, ViewId,
};
use quorate::cluster::event::{DiskRole, Grade, Op, Score, SelfFence, System, Uplink};
use quorate::cluster::status::Status;
use quorate::cluster::trace::{ServiceEvent, Trace};
use quorate::cluster::{Action, Event, Node, Settings};
use quorate::disk::{DiskError, Image, Slot};
use quorate::scsi::{PrOutcome, PrReply, TYPE_WERO};
use quorate::wire::{Message, Opened};

use super::datagram::{Datagram, Wire};
use super::services::Host;
use super::{CLUSTER, Due, World, node_id};
use crate::check::{IncarnationId, Known};
use crate::clock::Clock;
use crate::coverage::event_kind;
use crate::queue::{MS, Micros, S};

/// An input that waits for the core.
#[derive(Debug, Clone)]
pub(super) enum Input {
    Tick,
    Frame(Datagram),
    QdiskWritten(Op, Result<(), DiskError>),
    QdiskRead(Op, Result<Box<Image>, DiskError>),
    PrDone(u8, Op, Box<PrOutcome>),
    Score(Score),
    Uplink(Uplink),
    Fence(NodeId),
    Leave,
    ConfirmOff(NodeId),
    GiveUp(u8),
    Withdrawn(DiskSet),
    Admit(NodeId),
    Dismiss,
    ExpectPause(u32),
    Config(Box<Settings>),
    LockspaceOnline(LockspaceName),
    LockspaceOffline(LockspaceName),
    LockspaceWithdrawn(LockspaceName),
    LockspaceGone(LockspaceName),
    LockspaceDone(Op, Result<(), LockspaceError>),
    System(System),
    ServiceRequest(ServiceRequest),
    ResourceDone(Op, Outcome),
}

/// An action that waits to be performed.
#[derive(Debug, Clone)]
pub(super) struct Todo {
    pub action: Action,
    /// The driver has read the clock already, so a later pause goes unnoticed.
    pub checked: bool,
}

/// The state of the machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Power {
    Off,
    On,
    /// The start time, the number of the pause, and whether the clock keeps running.
    Paused {
        since: Micros,
        number: u64,
        clock_runs: bool,
    },
}

/// A simulated machine.
#[derive(Debug, Clone)]
pub(super) struct Machine {
    pub index: usize,
    pub node: Option<Box<Node>>,
    pub boot: u32,
    pub power: Power,
    pub clock: Clock,
    pub incarnation: Incarnation,
    pub todo: VecDeque<Todo>,
    pub inbox: VecDeque<Input>,
    pub wake_at: Micros,
    pub stepped_ms: u64,
    pub logged: u64,
    pub log: Ring<Trace>,
    pub gate_open: bool,
    /// The agent was told that nothing on this machine can write any more.
    pub asked_to_leave: bool,
    /// The gate has opened in this boot.
    pub marked: bool,
    /// After the leave its agent starts again.
    pub restarts: bool,
    pub volumes: Volumes,
    pub kernel: Kernel,
    pub host: Host,
    pub score: u16,
    /// When the heuristics last succeeded.
    pub passed_ms: Option<u64>,
    /// The heuristics are being run out of turn.
    pub asking: bool,
    /// The grade that its cable to the clients would get if there is a router.
    pub cable: Grade,
    /// The last result of that test, and the boot that has got it. `None` while one is running.
    pub uplink: Option<(Grade, u32)>,
    pub wire: Option<Wire>,
    pub pauses: u64,
    /// When the machine's current uninterrupted run began.
    pub well_since: Micros,
    /// Commands in flight in the driver: the qdisk, then one for each data disk.
    pub qdisk_busy: bool,
    pub pr_busy: [bool; DATA_DISKS_MAX],
    /// A directed test keeps the machine off.
    pub stays_off: bool,
    /// The boot id of the kernel.
    pub boot_id: u128,
    /// The error of the wall clock in seconds.
    pub wall_off_s: i64,
    /// The wall clock was valid when the agent started.
    pub had_clock: bool,
    /// How often a peer received a frame of this machine, or the qdisk accepted its slot. Keeps counting across boots
    /// and snapshots.
    pub delivered: u64,
    /// How often the machine sent a frame or performed another action. Keeps counting in the same way.
    pub sent: u64,
    /// The highest commitments of earlier states of this incarnation.
    pub word: Option<Word>,
    /// The machine was restored from a snapshot.
    pub rewound: bool,
    /// A peer or a disk has seen a later state, so the machine must reset or be evicted.
    pub must_go: bool,
    /// In a snapshot: the sequence of the machine's slot on the qdisk when it was taken.
    pub slot_in_snapshot: u64,
    /// When the contents of the machine's slot were last destroyed.
    pub slot_lost: Micros,
    /// The slot that the node wrote last, if the node may not yet rely on it.
    pub unconfirmed_slot: Option<Slot>,
    /// When the last completed read of the qdisk began.
    pub qdisk_read: Micros,
    /// The watchdog, if watchdog fencing is used.
    pub wdt: Option<Wdt>,
    /// When the previous boot ended.
    pub died: Micros,
    /// When the current turn of the agent's loop began, by the machine's clock.
    pub turn_ms: Option<u64>,
}

/// The limit on steps and actions while time does not advance: far more than a full socket can cause.
const TURNS_MAX: u32 = 100_000;

/// Frames that a socket buffers while its process does not read.
const SOCKET_FRAMES_MAX: usize = 512;

/// The commitments of a member: its promise, its view and its gate. They only grow within an incarnation.
pub(super) type Word = (Term, (ViewId, Phase), Option<ViewId>);

/// A watchdog.
#[derive(Debug, Clone)]
pub(super) struct Wdt {
    pub clock: Clock,
    /// When it fires, by its own clock.
    pub fires_ms: u64,
    /// When the agent last fed it, by the machine's clock.
    pub fed_ms: u64,
}

/// The use of the data disks on one machine.
#[derive(Debug, Clone, Default)]
pub(super) struct Volumes {
    /// The disks that the kernel writes to.
    pub assembled: DiskSet,
    /// The disks that its core had after the last step.
    pub known: DiskSet,
    /// A `Due::Withdraw` is scheduled.
    pub is_withdrawing: bool,
    /// An operator keeps these disks mounted.
    pub kept: DiskSet,
}

/// The lockspaces of one machine.
#[derive(Debug, Clone, Default)]
pub(super) struct Kernel {
    pub lockspaces: BTreeMap<LockspaceName, Lockspace>,
    /// The incarnations to which the DLM has connections.
    pub connected: BTreeSet<IncarnationId>,
}

/// A lockspace in one kernel.
#[derive(Debug, Clone)]
pub struct Lockspace {
    /// Identifies this stay among those of all machines.
    pub instance: u64,
    /// The lockspace has started at least once, and its mount has returned.
    pub entered: bool,
    /// Locks are granted.
    pub running: bool,
    /// An unmount is waiting.
    pub leaving: bool,
    /// The last member list that the kernel received.
    pub roster: Option<Roster>,
}

impl Machine {
    pub fn new(index: usize) -> Machine {
        Machine {
            index,
            node: None,
            boot: 0,
            power: Power::Off,
            clock: Clock::new(0, 0, 0),
            incarnation: Incarnation::NONE,
            restarts: false,
            volumes: Volumes::default(),
            kernel: Kernel::default(),
            host: Host::default(),
            todo: VecDeque::new(),
            inbox: VecDeque::new(),
            wake_at: Micros::MAX,
            stepped_ms: 0,
            logged: 0,
            log: Ring::new(),
            gate_open: false,
            marked: false,
            asked_to_leave: false,
            score: 1,
            passed_ms: None,
            asking: false,
            cable: Grade::Good,
            uplink: Some((Grade::Down, 0)),
            wire: None,
            pauses: 0,
            well_since: 0,
            qdisk_busy: false,
            pr_busy: [false; _],
            stays_off: false,
            boot_id: 0,
            wall_off_s: 0,
            had_clock: false,
            delivered: 0,
            sent: 0,
            word: None,
            rewound: false,
            must_go: false,
            slot_in_snapshot: 0,
            slot_lost: 0,
            unconfirmed_slot: None,
            qdisk_read: 0,
            wdt: None,
            died: 0,
            turn_ms: None,
        }
    }

    pub fn incarnation_id(&self) -> (quorate::base::NodeId, Incarnation) {
        (node_id(self.index), self.incarnation)
    }
}

impl World {
    /// Switches the machine off. Commands in flight continue without their issuer.
    pub(super) fn kill(&mut self, node: usize, why: &str) {
        if self.machines[node].power == Power::Off {
            return;
        }
        let machine = &mut self.machines[node];
        machine.power = Power::Off;
        machine.word = machine.highest_word();
        machine.node = None;
        machine.wire = None;
        machine.todo.clear();
        machine.inbox.clear();
        machine.gate_open = false;
        let kernel = std::mem::take(&mut machine.kernel);
        machine.host = Host::default();
        machine.died = self.now;
        let (boot, who) = (machine.boot, machine.incarnation_id());
        self.checker.incarnation_ended(who);
        // A lockspace that is waiting to leave has already been unmounted.
        for (name, lockspace) in
            kernel.lockspaces.iter().filter(|(_, lockspace)| lockspace.leaving && !lockspace.running)
        {
            self.checker.left(*name, lockspace.instance);
        }
        self.log(|| format!("n{}: off ({why})", node + 1));
        let quick = self.options.watchdog.is_some() && self.rng.below(3) == 0;
        let back = self.now + if quick { self.rng.between(300 * MS, 2 * S) } else { self.rng.between(2 * S, 20 * S) };
        self.queue.push(back, Due::Boot { node, boot });
    }

    /// Pauses the machine between two instructions, for `length` or until it is resumed.
    pub(super) fn pause_for(&mut self, node: usize, length: Option<Micros>, clock_runs: bool) {
        if self.machines[node].power != Power::On {
            return;
        }
        let machine = &mut self.machines[node];
        machine.pauses += 1;
        let number = machine.pauses;
        machine.power = Power::Paused { since: self.now, number, clock_runs };
        self.log(|| match length {
            Some(length) => format!("n{}: paused for {} ms, clock {}", node + 1, length / MS, on_off(clock_runs)),
            None => format!("n{}: paused, clock {}", node + 1, on_off(clock_runs)),
        });
        if let Some(length) = length {
            self.queue.push(self.now + length, Due::Resume { node, pause: number });
        }
    }

    pub(super) fn resume_if(&mut self, node: usize, pause: u64) {
        if matches!(self.machines[node].power, Power::Paused { number, .. } if number == pause) {
            self.resume_machine(node);
        }
    }

    pub(super) fn resume_machine(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let Power::Paused { since, clock_runs, .. } = machine.power else { return };
        machine.power = Power::On;
        machine.well_since = self.now;
        if !clock_runs {
            machine.clock.forget(since, self.now);
        }
        let length = self.now - since;
        self.log(|| format!("n{}: resumes after {} ms", node + 1, length / MS));
        // The most dangerous moment: the kernel writes before the agent has noticed the pause.
        self.app_write(node);
        if self.rng.coin() {
            self.machines[node].inbox.push_front(Input::Tick);
        }
        self.pump(node);
    }

    pub(super) fn wake(&mut self, node: usize, boot: u32) {
        let machine = &mut self.machines[node];
        if machine.boot != boot || machine.node.is_none() || machine.wake_at > self.now {
            return;
        }
        machine.wake_at = Micros::MAX;
        if !matches!(machine.inbox.back(), Some(Input::Tick)) {
            machine.inbox.push_back(Input::Tick);
        }
        self.pump(node);
    }

    /// Passes an input to a node, now or when it runs again.
    pub(super) fn give(&mut self, node: usize, boot: u32, input: Input) {
        let machine = &mut self.machines[node];
        if machine.boot != boot || machine.node.is_none() {
            return;
        }
        if machine.inbox.len() >= SOCKET_FRAMES_MAX && matches!(input, Input::Frame(_)) {
            return;
        }
        machine.inbox.push_back(input);
        self.pump(node);
    }

    /// Like `give`, for a machine that is running already.
    pub(super) fn enqueue(&mut self, node: usize, boot: u32, input: Input) {
        let machine = &mut self.machines[node];
        if machine.boot == boot && machine.node.is_some() {
            machine.inbox.push_back(input);
        }
    }

    /// Runs a machine until it has nothing to do, or is paused between two actions.
    pub(super) fn pump(&mut self, node: usize) {
        let mut turns = 0;
        while self.machines[node].power == Power::On && self.checker.violation.is_none() {
            turns += 1;
            if turns > TURNS_MAX {
                self.checker.fail(
                    "busy",
                    self.now,
                    format!("n{}: livelock: work continues but time does not advance", node + 1),
                );
                return;
            }
            if let Some(todo) = self.machines[node].todo.pop_front() {
                self.act(node, todo);
                continue;
            }
            self.turn_ends(node);
            if let Some(input) = self.machines[node].inbox.pop_front() {
                self.turn_begins(node);
                self.step(node, input);
            } else {
                return self.rearm(node);
            }
        }
    }

    fn rearm(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let Some(core) = &machine.node else { return };
        let deadline = machine.clock.when(self.now, core.deadline_ms()).max(self.now + 200);
        if deadline < machine.wake_at {
            machine.wake_at = deadline;
            let boot = machine.boot;
            // The scheduler wakes a process up to 1 ms late.
            let late = self.rng.between(0, MS);
            self.queue.push(deadline + late, Due::Wake { node, boot });
        }
    }

    fn step(&mut self, node: usize, input: Input) {
        let opened = match &input {
            Input::Frame(datagram) => self.open(node, datagram),
            _ => None,
        };
        let machine = &mut self.machines[node];
        let ungreeted = machine.wire.as_mut().and_then(Wire::take_ungreeted);
        let clone = ungreeted.and_then(|ungreeted| ungreeted.clone);
        if matches!(input, Input::Frame(_)) && opened.is_none() && clone.is_none() {
            if let Some(ungreeted) = ungreeted {
                self.greet(node, &ungreeted);
            }
            return;
        }
        if let Some(opened) = &opened {
            self.fetch_configs(node, opened);
        }
        let machine = &mut self.machines[node];
        let Some(core) = machine.node.as_mut() else { return };
        let mut actions = self.actions.take().expect("steps do not nest");
        let now_ms = machine.clock.ms(self.now);
        machine.stepped_ms = now_ms;
        let event = match &input {
            Input::Tick => Event::Tick,
            Input::Frame(_) if opened.is_none() => Event::Clone {
                from: ungreeted.expect("checked above").node,
                incarnation: clone.expect("checked above"),
            },
            Input::Frame(_) => {
                let Opened { from, incarnation, nonce, message } = opened.as_ref().expect("opened above");
                Event::Frame { from: *from, incarnation: *incarnation, nonce: *nonce, message }
            }
            Input::QdiskWritten(op, result) => Event::QdiskWritten { op: *op, result: *result },
            Input::QdiskRead(op, result) => {
                Event::QdiskRead { op: *op, result: result.as_deref().map_err(|error| *error) }
            }
            Input::PrDone(disk, op, outcome) => Event::PrDone { disk: *disk, op: *op, outcome: (**outcome).clone() },
            Input::Score(score) => Event::Score(*score),
            Input::Uplink(uplink) => Event::Uplink(*uplink),
            Input::Fence(victim) => Event::Fence(*victim),
            Input::Leave => Event::Leave,
            Input::ConfirmOff(victim) => Event::ConfirmOff(*victim),
            Input::ExpectPause(ms) => Event::ExpectPause(*ms),
            Input::GiveUp(disk) => Event::GiveUp(*disk),
            Input::Withdrawn(disks) => Event::Withdrawn(*disks),
            Input::Dismiss => Event::Dismiss,
            Input::Admit(node) => Event::Admit(*node),
            Input::Config(settings) => Event::Config(settings),
            Input::LockspaceOnline(name) => Event::LockspaceOnline(*name),
            Input::LockspaceOffline(name) => Event::LockspaceOffline { name: *name, failed: false },
            Input::LockspaceWithdrawn(name) => Event::LockspaceOffline { name: *name, failed: true },
            Input::LockspaceGone(name) => Event::LockspaceGone(*name),
            Input::LockspaceDone(op, result) => Event::LockspaceDone { op: *op, result: *result },
            Input::System(system) => Event::System(*system),
            Input::ServiceRequest(request) => Event::ServiceRequest(*request),
            Input::ResourceDone(op, outcome) => Event::ResourceDone { op: *op, outcome: *outcome },
        };
        *self.counters.inputs.entry(event_kind(&event)).or_default() += 1;
        let who = (node_id(node), machine.incarnation);
        if let Input::LockspaceWithdrawn(_) = input {
            self.checker.journal_left(who);
        }
        if let Input::ConfirmOff(owner) = input
            && core.status(now_ms).qdisk.is_some_and(|qdisk| qdisk.lost.contains(owner))
        {
            let others = (0..usize::from(self.options.nodes)).filter(|other| *other != owner.index());
            let slots = others.filter_map(|other| self.qdisk.slot(other).valid().copied());
            let committed = slots.filter(|slot| slot.phase >= Phase::Committed).filter_map(|slot| slot.accepted);
            self.checker.slot_given_up(owner, committed.map(|held| held.view.id).max());
        }
        if let Input::PrDone(disk, _, outcome) = &input
            && let Ok(PrReply::Keys { keys, .. }) = &**outcome
        {
            let is_active = core.data_disks().any(|it| (it.0, it.2) == (usize::from(*disk), DiskRole::Active));
            self.checker.keys_shown(self.now, who, *disk, is_active, keys);
        }
        if let Event::QdiskRead { result: Ok(image), .. } = &event
            && image.header.is_ok()
        {
            self.checker.slots_shown(machine.qdisk_read, who, &image.slots);
        }
        if let Event::Frame { message: Message::Heartbeat(heartbeat), .. } = &event {
            self.checker.heartbeat_shown(self.now, who, heartbeat.flags);
        }
        // The panic is caught here, so that the trace leads up to it.
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| core.step(now_ms, event, &mut actions, &mut machine.log)))
        {
            self.checker.fail("assert", self.now, format!("n{}: {}", node + 1, crate::panic_text(panic.as_ref())));
        }
        crate::digest::add_step(core, now_ms, &actions, &machine.log, machine.logged);
        self.counters.steps += 1;
        if !actions.iter().any(|action| matches!(action, Action::SelfFence(_) | Action::Left(_))) {
            self.checker.continues(self.now, who);
        }
        while let Some(action) = actions.pop() {
            machine.todo.push_front(Todo { action, checked: false });
        }
        self.actions = Some(actions);
        self.host_stepped(node, &input);
        if let Input::QdiskRead(_, Ok(image)) = input {
            self.images.push(image);
        }
        self.read_traces(node);
        self.follow_disks(node);
        self.ask_heuristics(node);
        self.test_uplink(node);
        if let Some(ungreeted) = ungreeted {
            self.greet(node, &ungreeted);
        }
    }

    /// Reads the events that the node has recorded since its last step. The checkers verify its claims of commits and
    /// activations.
    fn read_traces(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let next = machine.log.next_number();
        if next == machine.logged {
            return;
        }
        let news: Vec<Trace> = machine.log.since(machine.logged).map(|entry| entry.what).collect();
        machine.logged = next;
        for what in news {
            self.log(|| format!("n{}:   {what:?}", node + 1));
            match what {
                Trace::ConfigStaged(config) => self.expect_config(node, config),
                Trace::ConfigTaken(_) => {
                    self.counters.configs_taken += 1;
                    self.follow_config(node);
                }
                Trace::Started(incarnation) => {
                    self.machines[node].incarnation = incarnation;
                    let (who, boot) = (self.machines[node].incarnation_id(), self.machines[node].boot);
                    self.checker.started(who, boot);
                }
                Trace::Committed(..) | Trace::Activated(..) => self.check_claim(node),
                Trace::QdiskUp => {
                    if let Some(written) = self.machines[node].unconfirmed_slot.take() {
                        self.checker.slot_reported(&written);
                    }
                }
                Trace::StepUnfinished => {
                    self.checker.fail("busy", self.now, format!("n{}: a step does not end", node + 1))
                }
                Trace::DiskRole { disk, role } => {
                    *self.counters.disk_roles.entry(format!("{role:?}").to_lowercase()).or_default() += 1;
                    if role == DiskRole::Pending {
                        self.checker.disk_added(self.machines[node].incarnation_id(), disk);
                    }
                }
                Trace::Preempted { .. } => self.counters.preempts += 1,
                Trace::Service(ServiceEvent::Amended(amendment)) => self.check_amendment(node, amendment),
                _ => {}
            }
        }
    }

    fn check_claim(&mut self, node: usize) {
        let who = self.machines[node].incarnation_id();
        let Some(Status { view: Some((view, phase)), .. }) = self.status(node) else { return };
        if phase >= Phase::Committed {
            self.checker.committed(self.now, &view);
            self.checker.learned(who, &view);
            if view.id.term.node == Some(who.0) && phase == Phase::Committed {
                self.check_healthy_members(&view);
            }
        }
        if phase == Phase::Active && view.id.term.node == Some(who.0) && view.id.term.incarnation == who.1 {
            self.checker.activated_by(self.now, who, &view);
        }
    }

    /// A stricter form of I8: after all faults have ended, no healthy member may be evicted.
    fn check_healthy_members(&mut self, view: &View) {
        for node in 0..self.machines.len() {
            let machine = &self.machines[node];
            let calm_since = machine.well_since.max(self.calm_since);
            let who = machine.incarnation_id();
            let well = machine.power == Power::On && machine.gate_open && calm_since.saturating_add(5 * S) < self.now;
            let key = quorate::base::PrKey::new(super::CLUSTER, who.0, who.1);
            // A node whose key was preempted by an outside initiator has to reset anyway.
            let registered = self.options.watchdog.is_some()
                || self.fenced_disks().iter().all(|disk| self.keys(disk).contains(&key));
            // A removed node that runs alone from an old image is evicted when the configured nodes return.
            let wanted = self.checker.settings_of(view.config).nodes.contains(who.0)
                && !self.checker.requested_evictions.contains(&who);
            // A view that was accepted before may have been committed, so its successor has to carry it out.
            let was_decided =
                |known: &Known| known.seen < calm_since && !known.abandoned && known.view.evicts(who.0, who.1);
            let is_new = || !self.checker.views.values().any(was_decided);
            if well && registered && wanted && view.evicts(who.0, who.1) && is_new() {
                let text = format!("view {} evicts {}, which has been healthy for at least 5 s", view.id, who.0);
                self.checker.fail("I8", self.now, text);
            }
        }
    }

    pub(super) fn act(&mut self, node: usize, todo: Todo) {
        let Some(todo) = self.placed(node, todo) else { return };
        if self.stopped_by_hook(node, &todo.action) {
            self.machines[node].todo.push_front(todo);
            return self.pause_for(node, None, false);
        }
        if self.faults_on && self.rng.chance(self.options.pause_between_actions) {
            let checked = todo.checked || (self.rng.coin() && self.in_time(node, &todo.action));
            self.machines[node].todo.push_front(Todo { action: todo.action, checked });
            let length = self.rng.magnitude(50 * MS, self.options.fault_length_max);
            let clock_runs = self.rng.coin() || self.options.watchdog.is_some();
            self.counters.pauses_between_actions += 1;
            return self.pause_for(node, Some(length), clock_runs);
        }
        let in_time = todo.checked || self.in_time(node, &todo.action);
        self.machines[node].sent += 1;
        match todo.action {
            Action::Send { message, .. } if self.loses_frame(node, &message) => {}
            Action::Send { to, message } => self.send(node, to, message),
            Action::QdiskWrite { op, slot, .. } => self.qdisk_write(node, op, in_time, slot),
            Action::QdiskRepair { op, what, .. } => self.qdisk_repair(node, op, in_time, what),
            Action::QdiskRead { op, .. } => self.qdisk_read(node, op, in_time),
            Action::Pr { disk, op, command, .. } => self.pr_issue(node, disk, op, in_time, command),
            Action::Lockspace { op, name, command } => self.lockspace_command(node, op, name, command),
            Action::Disconnect { op, cluster, incarnations } => self.disconnect(node, op, cluster, &incarnations),
            Action::Resource { op, service, resource, operation, timeout_ms } => {
                self.begin_operation(node, op, (service, resource), operation, timeout_ms);
            }
            Action::OpenGate { view } => {
                self.log(|| format!("n{}: gate opens under {view}", node + 1));
                let who = self.machines[node].incarnation_id();
                (self.machines[node].gate_open, self.machines[node].marked) = (true, true);
                self.checker.gate_opened(self.now, who, view);
                self.assemble_at_boot(node);
                self.check_can_write_everywhere(node);
                self.counters.gates += 1;
            }
            Action::SelfFence(why) => self.self_fence(node, why),
            Action::Left(view) => self.left(node, view),
        }
    }

    /// A node whose gate opens while it is registered must be able to write. Otherwise a file system that it mounts
    /// would fail.
    fn check_can_write_everywhere(&mut self, node: usize) {
        let (id, incarnation) = self.machines[node].incarnation_id();
        let key = PrKey::new(CLUSTER, id, incarnation);
        let refused = |disk: &usize| {
            let target = &self.disks[*disk].target;
            let guarded = target.held().is_some_and(|held| held.kind == TYPE_WERO);
            let refuses = |nexus| target.key_of(nexus) == Some(key) && !target.lets_write(nexus);
            guarded && self.nexuses_of(node, *disk).into_iter().any(refuses)
        };
        match self.disks_in_role(id, DiskRole::Active).iter().find(refused) {
            Some(disk) if self.disks[disk].cut_off.contains(&key) => self.kill(node, "rebooted: it cannot write"),
            Some(disk) => {
                let text = format!("the gate of node {id} opens, but disk {disk} refuses its writes");
                self.checker.fail("I6", self.now, text);
            }
            None => {}
        }
    }

    /// Whether the driver, reading the clock, still sends this action.
    fn in_time(&self, node: usize, action: &Action) -> bool {
        let now_ms = self.machines[node].clock.ms(self.now);
        match action {
            Action::QdiskWrite { not_after_ms, .. }
            | Action::QdiskRepair { not_after_ms, .. }
            | Action::QdiskRead { not_after_ms, .. }
            | Action::Pr { not_after_ms, .. } => now_ms <= *not_after_ms,
            _ => true,
        }
    }

    fn self_fence(&mut self, node: usize, why: SelfFence) {
        self.log(|| format!("n{}: fences itself: {why:?}", node + 1));
        let who = self.machines[node].incarnation_id();
        let key = quorate::base::PrKey::new(super::CLUSTER, who.0, who.1);
        // Several paths hide the key from the core when those in the map are gone, or one of them has lost it.
        let is_there = |disk: usize| {
            let has_key = |nexus| self.disks[disk].target.key_of(nexus) == Some(key);
            let mapped = self.nexuses_of(node, disk);
            let is_lost = mapped.is_empty() || !mapped.into_iter().all(has_key) || self.has_no_witness(node, key);
            let is_hidden = disk == 0 && self.options.paths > 1 && is_lost;
            self.keys(disk).contains(&key) && !is_hidden
        };
        let there: Vec<bool> = (0..self.disks.len()).map(is_there).collect();
        let ours: Vec<bool> = (0..self.disks.len()).map(|disk| self.works_on_all_paths(node, disk)).collect();
        self.checker.self_fenced(self.now, who, why, |disk| there[usize::from(disk)], |disk| ours[usize::from(disk)]);
        match why {
            SelfFence::KeyGone { disk } | SelfFence::NexusLost { disk } | SelfFence::RegisterUnknown { disk }
                if !self.disks_in_role(who.0, DiskRole::Active).contains(disk.into()) =>
            {
                self.checker.fail("I8", self.now, format!("{} resets for a disk that is not active: {why:?}", who.0));
            }
            SelfFence::ServiceStuck(service) => self.check_service_reset(node, service),
            SelfFence::DiskFault(service) => self.check_eviction_for_a_disk(node, service),
            _ => {}
        }
        *self.counters.self_fences.entry(reason(why)).or_default() += 1;
        self.kill(node, "self-fence");
    }

    /// The status of the node; `None` while it is off.
    pub(super) fn status(&self, node: usize) -> Option<Status> {
        let machine = &self.machines[node];
        machine.node.as_ref().map(|core| core.status(machine.stepped_ms))
    }
}

fn on_off(on: bool) -> &'static str {
    if on { "running" } else { "flags" }
}

fn reason(why: SelfFence) -> &'static str {
    match why {
        SelfFence::Evicted(_) => "evicted",
        SelfFence::Excluded(_) => "excluded",
        SelfFence::KeyGone { .. } => "key gone",
        SelfFence::NexusLost { .. } => "nexus lost",
        SelfFence::RegisterUnknown { .. } => "register unknown",
        SelfFence::Clone => "clone",
        SelfFence::JournalLeft(_) => "journal left",
        SelfFence::ServiceStuck(_) => "service stuck",
        SelfFence::DiskFault(_) => "disk fault",
        SelfFence::Overtaken(_) => "overtaken",
    }
}
