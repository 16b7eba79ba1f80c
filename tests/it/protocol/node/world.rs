//! The nodes, their network and their disks, and the commands of a script.

use std::collections::VecDeque;
use std::fmt::Write;

use quorate::base::trace::Ring;
use quorate::base::{Incarnation, LockspaceName, NodeId, NodeSet, Nonce, PrKey};
use quorate::cluster::event::{Action, Actions, Boot, Op, Repair};
use quorate::cluster::trace::Trace;
use quorate::cluster::{Event, Node, Settings};
use quorate::config::Demand;
use quorate::config::build::Loopback;
use quorate::disk::{DiskError, HeaderInfo, Image, SlotRead};
use quorate::scsi::target::{Access, Personality, Target};
use quorate::scsi::{PrCommand, PrError, PrOutcome};
use quorate::wire::Message;

use super::names::{CLUSTER, Names};

/// A frame in flight, or the result of a disk operation.
pub enum Coming {
    Frame { from: NodeId, incarnation: Incarnation, nonce: Nonce, to_nonce: Nonce, message: Box<Message> },
    Written(Op, Result<(), DiskError>),
    Read(Op, Box<Image>),
    Pr(u8, Op, Box<PrOutcome>),
    Flushed(u8, Op),
}

pub struct Machine {
    pub node: Box<Node>,
    pub nonce: Nonce,
    /// The nonces of the other nodes, as last heard. The incarnations follow.
    nonces: [Nonce; 64],
    incarnations: [Incarnation; 64],
    log: Ring<Trace>,
    reported: u64,
    /// The last logged text of what the node waits for.
    waits_for: String,
}

pub struct World {
    settings: Settings,
    next: Option<Settings>,
    pub now_ms: u64,
    pub machines: Vec<Option<Machine>>,
    names: Names,
    /// The wall clocks of the nodes are not set.
    clockless: bool,
    /// Nodes for which the log shows every change of what they wait for.
    asked: NodeSet,
    /// A copy of this node's machine runs and writes to its slot.
    copied: Option<NodeId>,
    paused: NodeSet,
    cut: NodeSet,
    target: Target,
    /// The disk belongs to dm-multipath.
    multipath: bool,
    image: Box<Image>,
    qdisk_fails: bool,
    data_disk_hangs: bool,
    pub coming: VecDeque<(u64, NodeId, Coming)>,
    pub story: String,
}

const DISK_MS: u64 = 3;
/// The interval at which a copied machine writes its slot.
const COPY_MS: u64 = 500;

pub fn node(id: &str) -> NodeId {
    NodeId::new(id.parse().unwrap()).unwrap()
}

impl World {
    pub fn new(nodes: u8, qdisk: bool) -> World {
        let qdisk = qdisk.then_some("qdisk.img");
        let plan =
            Loopback { name: "node", id: CLUSTER.0, nodes, first_port: 17001, key: [1; 32], data: "data.img", qdisk };
        let mut image = Box::new(Image::empty());
        image.header = Ok(HeaderInfo { uuid: 7, adopted: true });
        World {
            settings: Settings::from_cluster(&plan.cluster().unwrap()),
            next: None,
            now_ms: 1_000,
            machines: (0..nodes).map(|_| None).collect(),
            names: Names::default(),
            clockless: false,
            asked: NodeSet::EMPTY,
            copied: None,
            paused: NodeSet::EMPTY,
            cut: NodeSet::EMPTY,
            target: Target::default(),
            multipath: false,
            image,
            qdisk_fails: false,
            data_disk_hangs: false,
            coming: VecDeque::new(),
            story: String::new(),
        }
    }

    fn boot(&mut self, id: NodeId) {
        let boots = self.names.boots.entry(id).or_default();
        *boots += 1;
        let nonce = Nonce(u64::from(*boots) * 1000 + u64::from(id.get()));
        let clock_s = if self.clockless { 0 } else { 100 * *boots };
        let boot = Boot { node: id, nonce, boot_id: 1, clock_s, random: u64::from(id.get()) };
        let node = Box::new(Node::new(self.settings.clone(), boot, self.now_ms));
        self.machines[id.index()] = Some(Machine {
            node,
            nonce,
            nonces: [Nonce(0); 64],
            incarnations: [Incarnation::NONE; 64],
            log: Ring::new(),
            reported: 0,
            waits_for: String::new(),
        });
    }

    pub fn obey(&mut self, line: &str) {
        let args: Vec<&str> = line.split_whitespace().collect();
        match args[..] {
            ["nodes", count] => *self = World::new(count.parse().unwrap(), false),
            ["nodes", count, "qdisk"] => *self = World::new(count.parse().unwrap(), true),
            // An empty target that behaves like this platform.
            ["target", name] => self.target = name.parse::<Personality>().unwrap().target(),
            ["multipath", "takes", "the", "disk"] => self.multipath = true,
            ["multipath", "lets", "go"] => self.multipath = false,
            // The settings `abort = "preferred"` and `persist = "preferred"`.
            ["accept", "any", "target"] => {
                self.settings.fencing.abort = Demand::Preferred;
                self.settings.fencing.persist = Demand::Preferred;
            }
            // A key of another cluster.
            ["foreign", "key"] => {
                let command = PrCommand::Register { key: PrKey(0xbad), aptpl: false };
                self.target.ask(99, command).unwrap();
            }
            ["quorum", "disk", "on", "the", "data", "disk"] => self.settings.shares_lun = true,
            ["no", "clock"] => self.clockless = true,
            ["copy", id] => self.copied = Some(node(id)),
            // Drops the log so far. Every start is the same, and the first case shows it.
            ["formed"] => {
                let is_open = |world: &World| {
                    world.machines.iter().flatten().all(|machine| machine.node.status(world.now_ms).gate_open.is_some())
                };
                // Some targets begin with a wait for queued writes.
                for _ in 0..3 {
                    (0..4_000).for_each(|_| self.millisecond());
                    if is_open(self) {
                        break;
                    }
                }
                assert!(is_open(self), "{}", self.story);
                self.story.clear();
            }
            // From now on the log shows what these nodes wait for, in the words of `quorate status`.
            ["why", ref ids @ ..] => ids.iter().for_each(|id| self.asked.insert(node(id))),
            ["boot", ref ids @ ..] => ids.iter().for_each(|id| self.boot(node(id))),
            ["version", version] => self.settings.config_version = version.parse().unwrap(),
            // Operators apply the next configuration: its version, and the votes of each node, or `-` for a removed
            // one.
            ["next", version, ref votes @ ..] => {
                let mut next = self.settings.clone();
                next.config_version = version.parse().unwrap();
                for (index, votes) in votes.iter().enumerate() {
                    next.votes[index] = votes.parse().unwrap_or(0);
                    if *votes == "-" {
                        next.nodes.remove(NodeId::from_index(index).unwrap());
                    }
                }
                self.next = Some(next);
            }
            ["give", ref ids @ ..] => {
                let next = self.next.clone().unwrap();
                ids.iter().for_each(|id| self.step(node(id), Event::Config(&next)));
            }
            ["off", ref ids @ ..] => ids.iter().for_each(|id| self.machines[node(id).index()] = None),
            ["fence", by, id] => self.step(node(by), Event::Fence(node(id))),
            ["admit", by, id] => self.step(node(by), Event::Admit(node(id))),
            ["ack", by, id] => self.step(node(by), Event::ConfirmOff(node(id))),
            ["leave", id] => self.step(node(id), Event::Leave),
            // The node's GFS2 withdraws after an error and leaves its journal to the other nodes.
            ["withdraw", id] => {
                let name = LockspaceName::new("storage").unwrap();
                self.step(node(id), Event::LockspaceOffline { name, failed: true });
            }
            ["pause", id] => self.paused.insert(node(id)),
            ["resume", id] => self.paused.remove(node(id)),
            ["cut", ref ids @ ..] => self.cut = ids.iter().map(|id| node(id)).collect(),
            ["qdisk", "fails"] => self.qdisk_fails = true,
            ["qdisk", "works"] => self.qdisk_fails = false,
            ["disk", "hangs"] => self.data_disk_hangs = true,
            ["disk", "answers"] => self.data_disk_hangs = false,
            ["qdisk", "formatted"] => {
                let uuid = self.image.header.map_or(0, |header| header.uuid) + 1;
                *self.image = Image::empty();
                self.image.header = Ok(HeaderInfo { uuid, adopted: false });
            }
            // Runs until the log contains this, for at most a minute.
            ["until", ref what @ ..] => {
                let (what, before) = (what.join(" "), self.story.len());
                for _ in 0..60_000 {
                    if self.story[before..].contains(&what) {
                        return;
                    }
                    self.millisecond();
                }
                panic!("`{what}` did not happen:\n{}", self.story);
            }
            ["run", ms] => (0..ms.parse().unwrap()).for_each(|_| self.millisecond()),
            ["keys"] => {
                let keys: Vec<String> = self.target.registrations().map(|(_, key)| self.names.key(key)).collect();
                let keys = if keys.is_empty() { "nobody".into() } else { keys.join(" ") };
                let held = self.target.held().map_or("nobody".into(), |held| self.names.key(held.key));
                self.log(format_args!("registered: {keys}; reserved by {held}"));
            }
            _ => panic!("`{line}` is not a command"),
        }
    }

    fn log(&mut self, what: std::fmt::Arguments<'_>) {
        // Whole seconds, so that a change of some milliseconds does not change the log.
        let seconds = (self.now_ms - 1_000) / 1_000;
        let _ = writeln!(self.story, "{seconds:>3} {what}");
    }

    fn millisecond(&mut self) {
        self.now_ms += 1;
        for _ in 0..self.coming.len() {
            let Some((at, to, coming)) = self.coming.pop_front() else { break };
            if at > self.now_ms || self.paused.contains(to) {
                self.coming.push_back((at, to, coming));
            } else {
                self.arrive(to, coming);
            }
        }
        for id in self.settings.nodes.without(self.paused).iter() {
            if self.machines[id.index()].as_ref().is_some_and(|machine| machine.node.deadline_ms() <= self.now_ms) {
                self.step(id, Event::Tick);
            }
        }
        if let Some(id) = self.copied.filter(|_| self.now_ms.is_multiple_of(COPY_MS))
            && let SlotRead::Valid(slot) = &mut self.image.slots[id.index()]
        {
            slot.sequence += 1;
        }
        for id in self.asked.iter() {
            let Some(machine) = &mut self.machines[id.index()] else { continue };
            let waits_for = self.names.waiting(machine.node.status(self.now_ms).waiting_for);
            if waits_for != machine.waits_for {
                machine.waits_for.clone_from(&waits_for);
                let name = self.names.latest(id);
                self.log(format_args!("{name} waits for {waits_for}"));
            }
        }
    }

    fn arrive(&mut self, to: NodeId, coming: Coming) {
        match coming {
            Coming::Frame { from, incarnation, nonce, to_nonce, message } => {
                let Some(machine) = &mut self.machines[to.index()] else { return };
                if !machine.node.settings().nodes.contains(from) {
                    let removed = machine.node.removal_notice();
                    return removed.into_iter().for_each(|removed| self.send(to, from, nonce, removed));
                }
                if to_nonce == machine.nonce {
                    // As in `wire::Verifier`: a node that has no incarnation yet sends only questions.
                    if incarnation < machine.incarnations[from.index()] {
                        let asks = incarnation == Incarnation::NONE;
                        let greeting = machine.node.greeting(self.now_ms, from, asks).filter(|_| asks);
                        return greeting.into_iter().for_each(|greeting| self.send(to, from, nonce, greeting));
                    }
                    (machine.nonces[from.index()], machine.incarnations[from.index()]) = (nonce, incarnation);
                    return self.step(to, Event::Frame { from, incarnation, nonce, message: &message });
                }
                let greeting =
                    machine.node.greeting(self.now_ms, from, false).expect("a first contact is always answered");
                self.send(to, from, nonce, greeting);
            }
            Coming::Written(op, _) if self.qdisk_fails => {
                self.step(to, Event::QdiskWritten { op, result: Err(DiskError::Io) });
            }
            Coming::Read(op, _) if self.qdisk_fails => {
                self.step(to, Event::QdiskRead { op, result: Err(DiskError::Io) });
            }
            Coming::Written(op, result) => self.step(to, Event::QdiskWritten { op, result }),
            Coming::Read(op, image) => self.step(to, Event::QdiskRead { op, result: Ok(&image) }),
            // The command stays in flight until the disk answers again.
            Coming::Pr(..) if self.data_disk_hangs => self.coming.push_back((self.now_ms + DISK_MS, to, coming)),
            Coming::Flushed(disk, op) => self.step(to, Event::Flushed { disk, op, good: true }),
            Coming::Pr(disk, op, outcome) => self.step(to, Event::PrDone { disk, op, outcome: *outcome }),
        }
    }

    pub fn step(&mut self, id: NodeId, event: Event<'_>) {
        let Some(machine) = &mut self.machines[id.index()] else { return };
        let mut actions = Actions::new();
        machine.node.step(self.now_ms, event, &mut actions, &mut machine.log);
        let fresh: Vec<Trace> = machine.log.since(machine.reported).map(|entry| entry.what).collect();
        machine.reported = machine.log.next_number();
        for what in fresh {
            let text = self.names.trace(id, what);
            self.log(format_args!("{} {text}", self.names.latest(id)));
        }
        for action in &actions {
            self.apply(id, action);
        }
    }

    fn send(&mut self, id: NodeId, to: NodeId, to_nonce: Nonce, message: Message) {
        let Some(machine) = &self.machines[id.index()] else { return };
        if self.cut.contains(to) == self.cut.contains(id) {
            let (incarnation, nonce) = (machine.node.announced_incarnation(), machine.nonce);
            let frame = Coming::Frame { from: id, incarnation, nonce, to_nonce, message: Box::new(message) };
            self.coming.push_back((self.now_ms + 1, to, frame));
        }
    }

    fn apply(&mut self, id: NodeId, action: &Action) {
        let Some(machine) = &self.machines[id.index()] else { return };
        let back_ms = self.now_ms + DISK_MS;
        let refused = self.settings.shares_lun && !self.target.may(id.get().into(), Access::Write);
        match action {
            Action::Send { to, message } => {
                let nonces = machine.nonces;
                to.iter().for_each(|to| self.send(id, to, nonces[to.index()], *message));
            }
            Action::QdiskWrite { op, .. } if self.qdisk_fails || refused => {
                let error = if refused { DiskError::Conflict } else { DiskError::Io };
                self.coming.push_back((back_ms, id, Coming::Written(*op, Err(error))));
            }
            Action::QdiskWrite { op, slot, .. } => {
                self.image.slots[id.index()] = SlotRead::Valid(*slot);
                self.coming.push_back((back_ms, id, Coming::Written(*op, Ok(()))));
            }
            Action::QdiskRepair { op, what, .. } => {
                if let Repair::Slot(slot) = what {
                    self.image.slots[slot.node.index()] = SlotRead::Valid(*slot);
                }
                self.coming.push_back((back_ms, id, Coming::Written(*op, Ok(()))));
            }
            Action::QdiskRead { op, .. } => {
                self.coming.push_back((back_ms, id, Coming::Read(*op, self.image.clone())));
            }
            Action::Pr { disk, op, command, .. } => {
                let registers = matches!(command, PrCommand::ReportCapabilities | PrCommand::Register { .. });
                let outcome = if self.multipath && registers {
                    Err(PrError::Multipath)
                } else {
                    self.target.ask(id.get().into(), *command)
                };
                let outcome = Box::new(outcome);
                self.coming.push_back((back_ms, id, Coming::Pr(*disk, *op, outcome)));
            }
            Action::Flush { disk, op } => self.coming.push_back((back_ms, id, Coming::Flushed(*disk, *op))),
            // The traces already show both.
            Action::Lockspace { .. } | Action::Disconnect { .. } => unreachable!("no kernel here has lockspaces"),
            Action::EndSessions { .. } => unreachable!("these clusters have no evidence"),
            Action::OpenGate { .. } => {}
            Action::Resource { .. } => unreachable!("these clusters have no services"),
            Action::SelfFence(_) | Action::Left(_) => self.machines[id.index()] = None,
        }
    }
}
