//! Machines: a node with its process, its clock, its pauses and its resets.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate::base::directives::ServiceRequest;
use quorate::base::limits::DATA_DISKS_MAX;
use quorate::base::service::Outcome;
use quorate::base::trace::Ring;
use quorate::base::{DiskSet, Incarnation, LockspaceError, LockspaceName, NodeId, Phase, Roster, Term, ViewId};
use quorate::cluster::event::{FailedStart, Grade, Op, Packets, Reads, Score, System, Uplink};
use quorate::cluster::leaving::Leaving;
use quorate::cluster::status::Status;
use quorate::cluster::trace::Trace;
use quorate::cluster::{Action, Node, Settings};
use quorate::disk::{DiskError, Image, Slot};
use quorate::scsi::PrOutcome;
use quorate::scsi::sessions::{Progress, Sessions};

use super::datagram::{Datagram, Wire};
use super::services::Host;
use super::{Due, World, node_id};
use crate::check::IncarnationId;
use crate::clock::Clock;
use crate::queue::{MS, Micros, S};
use crate::unit::Unit;

/// An input that waits for the core.
#[derive(Debug, Clone)]
pub(super) enum Input {
    Tick,
    Frame(Datagram),
    QdiskWritten(Op, Result<(), DiskError>),
    QdiskRead(Op, Result<Box<Image>, DiskError>),
    PrDone(u8, Op, Box<PrOutcome>),
    Flushed(u8, Op, bool),
    SessionsEnded(Op, Progress),
    WritesGivenUp(u8),
    Reads(Reads),
    MissesLargeFrames(bool),
    OffLockNetwork(bool),
    Packets(Packets),
    Score(Score),
    Uplink(Uplink),
    Fence(NodeId),
    IntendToLeave(bool),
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
    LockspaceUnfenced(LockspaceName, bool),
    LockspaceDone(Op, Result<(), LockspaceError>),
    System(System),
    StartFailedBefore(FailedStart),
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
    pub leaving: Leaving,
    /// The agent was told that nothing on this machine can write any more.
    pub asked_to_leave: bool,
    /// The gate has opened in this boot.
    pub marked: bool,
    /// After the leave its agent starts again.
    pub restarts: bool,
    pub volumes: Volumes,
    pub kernel: Kernel,
    pub host: Host,
    /// The file of `Node::failed_starts`, which outlasts a boot.
    pub failed_starts: Vec<FailedStart>,
    /// The state of the data disks' reads, as last reported to the core.
    pub reads: Reads,
    /// Its agent's table of the sessions of fenced nodes.
    pub sessions: Box<Sessions>,
    /// The last `Action::EndSessions`. The agent gives up the logins of any other.
    pub wanted_login: Op,
    /// Its initiator's name has capitals.
    pub has_capitals: bool,
    /// The disk that it takes for the first data disk, if that is another one.
    pub wrong_disk: Option<Box<Unit>>,
    pub score: u16,
    /// When the heuristics last succeeded.
    pub passed_ms: Option<u64>,
    /// The heuristics are being run out of turn.
    pub asking: bool,
    /// The grade that its cable to the clients would get if there is a router.
    pub cable: Grade,
    /// The last result of that test, and the boot that has got it. `None` while one is running.
    pub uplink: Option<(Grade, u32)>,
    /// If none of its frames leave, or none arrive, the cause is its own firewall.
    pub has_firewall: bool,
    /// The last report on that, and the boot that has got it.
    pub packets: (Packets, u32),
    pub wire: Option<Wire>,
    pub pauses: u64,
    /// When the machine's current uninterrupted run began.
    pub well_since: Micros,
    /// Commands in flight in the driver: the qdisk, then one for each data disk.
    pub qdisk_busy: bool,
    pub pr_busy: [bool; DATA_DISKS_MAX],
    /// For each disk, the last REGISTER that was sent to it.
    pub last_register: [Option<Op>; DATA_DISKS_MAX],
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
    /// This boot was restored from a snapshot, even if it had sent nothing since.
    pub restored: bool,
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
}

/// Frames that a socket buffers while its process does not read.
const SOCKET_FRAMES_MAX: usize = 512;

/// The commitments of a member: its promise, its view and its gate. They only grow within an incarnation.
pub(super) type Word = (Term, (ViewId, Phase), Option<ViewId>);

/// The use of the data disks on one machine.
#[derive(Debug, Clone, Default)]
pub(super) struct Volumes {
    /// The disks that the kernel writes to.
    pub assembled: DiskSet,
    /// The disks that an operator has detached, because the machine was removed from the cluster.
    pub detached: DiskSet,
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
    /// The last `Input::OffLockNetwork`.
    pub is_off_network: bool,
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
            failed_starts: Vec::new(),
            todo: VecDeque::new(),
            inbox: VecDeque::new(),
            wake_at: Micros::MAX,
            stepped_ms: 0,
            logged: 0,
            log: Ring::new(),
            gate_open: false,
            marked: false,
            leaving: Leaving::No,
            asked_to_leave: false,
            reads: Reads::default(),
            sessions: Box::new(Sessions::new(false)),
            wanted_login: 0,
            has_capitals: false,
            wrong_disk: None,
            score: 1,
            passed_ms: None,
            asking: false,
            cable: Grade::Good,
            uplink: Some((Grade::Down, 0)),
            has_firewall: false,
            packets: (Packets::Pass, 0),
            wire: None,
            pauses: 0,
            well_since: 0,
            qdisk_busy: false,
            pr_busy: [false; _],
            last_register: [None; _],
            stays_off: false,
            boot_id: 0,
            wall_off_s: 0,
            had_clock: false,
            delivered: 0,
            sent: 0,
            word: None,
            rewound: false,
            restored: false,
            must_go: false,
            slot_in_snapshot: 0,
            slot_lost: 0,
            unconfirmed_slot: None,
            qdisk_read: 0,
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
        machine.leaving = Leaving::No;
        let kernel = std::mem::take(&mut machine.kernel);
        machine.host = Host::default();
        let (boot, who) = (machine.boot, machine.incarnation_id());
        self.checker.incarnation_ended(who);
        // A lockspace that is waiting to leave has already been unmounted.
        for (name, lockspace) in
            kernel.lockspaces.iter().filter(|(_, lockspace)| lockspace.leaving && !lockspace.running)
        {
            self.checker.left(*name, lockspace.instance);
        }
        self.log(|| format!("n{}: off ({why})", node + 1));
        let back = self.now + self.rng.between(2 * S, 20 * S);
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

    /// The status of the node; `None` while it is off.
    pub(super) fn status(&self, node: usize) -> Option<Status> {
        let machine = &self.machines[node];
        machine.node.as_ref().map(|core| core.status(machine.stepped_ms))
    }
}

fn on_off(on: bool) -> &'static str {
    if on { "running" } else { "flags" }
}
