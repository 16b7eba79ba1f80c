//! The environment of one core. It keeps the contract of `Action` and `Event`, and by default returns correct results.

use std::collections::{BTreeMap, VecDeque};

use quorate::base::limits::{DATA_DISKS_MAX, FRAME_BYTES_MAX};
use quorate::base::service::{Operation, Outcome};
use quorate::base::trace::Ring;
use quorate::base::{Incarnation, LockspaceError, NodeId, NodeSet, Nonce, ServiceId};
use quorate::cluster::event::{Op, Repair};
use quorate::cluster::trace::Trace;
use quorate::cluster::{Action, Actions, Event, Node};
use quorate::disk::layout::RECORD_BYTES;
use quorate::disk::{DiskError, HeaderInfo, Image, Slot, SlotRead, slot};
use quorate::scsi::{PrCommand, PrOutcome, Target};
use quorate::wire::{Envelope, Key, Message, seal};

use crate::frame;
use crate::values::node_id;

/// The maximum number of remembered requests.
const ASKED_MAX: usize = 64;

/// An operation of the core on the quorum disk.
#[derive(Debug, Clone)]
enum QdiskJob {
    Write(Box<Slot>),
    Repair,
    Read,
}

/// One node with its disks and peers.
pub struct Driver {
    pub node: Box<Node>,
    pub log: Ring<Trace>,
    pub now_ms: u64,
    pub image: Box<Image>,
    pub targets: Vec<Target>,
    /// The incarnation and nonce of each peer, by index.
    pub incarnations: [(Incarnation, Nonce); 64],
    /// The messages of the node with their receivers, oldest first.
    pub asked: VecDeque<(NodeSet, Message)>,
    /// The number of the node's last heartbeat.
    pub number: u32,
    pub qdisk_op: Op,
    pub pr_ops: [Op; DATA_DISKS_MAX],
    /// The number of events so far.
    pub steps: u32,
    qdisk_job: Option<QdiskJob>,
    commands: [Option<PrCommand>; DATA_DISKS_MAX],
    /// The command to the kernel's lockspaces; there is only one at a time.
    lockspace_op: Option<Op>,
    /// The operations on resources, oldest first.
    resource_ops: VecDeque<(ServiceId, Operation, Op)>,
    /// The number of resources that were started.
    pub starts: u32,
    op_max: Op,
    /// The flush in flight on each data disk.
    flushes: BTreeMap<usize, Op>,
    gates: u32,
    fenced: bool,
}

impl Driver {
    pub fn new(node: Node, targets: Vec<Target>) -> Driver {
        let mut image = Box::new(Image::empty());
        image.header = Ok(HeaderInfo { uuid: 1, adopted: true });
        Driver {
            node: Box::new(node),
            log: Ring::new(),
            now_ms: 0,
            image,
            targets,
            incarnations: [(Incarnation(7), Nonce(7)); 64],
            asked: VecDeque::new(),
            number: 0,
            qdisk_op: 0,
            pr_ops: [0; DATA_DISKS_MAX],
            steps: 0,
            qdisk_job: None,
            commands: [None; DATA_DISKS_MAX],
            lockspace_op: None,
            resource_ops: VecDeque::new(),
            starts: 0,
            flushes: BTreeMap::new(),
            op_max: 0,
            gates: 0,
            fenced: false,
        }
    }

    /// Passes one event to the core and checks all resulting actions.
    pub fn step(&mut self, event: Event<'_>) {
        let mut actions = Actions::new();
        self.steps += 1;
        self.node.step(self.now_ms, event, &mut actions, &mut self.log);
        assert!(!self.fenced || actions.is_empty(), "a fenced node does nothing");
        assert!(self.node.deadline_ms() > self.now_ms, "the agent would spin");
        for action in &actions {
            self.check_action(action, actions.len());
        }
    }

    fn check_action(&mut self, action: &Action, actions: usize) {
        match action {
            Action::Send { to, message } => {
                let others = { self.node.settings().nodes }.without(NodeSet::of(self.node.id()));
                assert!(to.is_subset(others), "a message to the node itself or to an unknown node");
                self.check_frame(message);
                if let Message::Heartbeat(beat) = message {
                    self.number = beat.number;
                } else if !to.is_empty() {
                    if self.asked.len() == ASKED_MAX {
                        self.asked.pop_front();
                    }
                    self.asked.push_back((*to, *message));
                }
            }
            Action::QdiskWrite { op, slot, .. } => {
                let mut record = [0xa5; RECORD_BYTES];
                let copy = slot::encode(slot, &mut record);
                assert_eq!(copy, slot::copy_of(slot.sequence));
                assert_eq!(slot.node, self.node.id());
                self.qdisk_begins(*op, QdiskJob::Write(Box::new(*slot)));
            }
            Action::QdiskRepair { op, what, .. } => {
                if let Repair::Slot(slot) = what {
                    slot::encode(slot, &mut [0xa5; RECORD_BYTES]);
                    assert!(slot.node != self.node.id(), "the node repairs its own slot");
                }
                self.qdisk_begins(*op, QdiskJob::Repair);
            }
            Action::QdiskRead { op, .. } => self.qdisk_begins(*op, QdiskJob::Read),
            Action::Lockspace { op, .. } | Action::Disconnect { op, .. } => {
                assert!(self.lockspace_op.replace(*op).is_none(), "two lockspace commands in flight");
                self.begins(*op);
            }
            Action::Pr { disk, op, command, .. } => {
                let waiting = &mut self.commands[usize::from(*disk)];
                assert!(waiting.is_none(), "two commands in flight on one disk");
                *waiting = Some(*command);
                self.pr_ops[usize::from(*disk)] = *op;
                self.begins(*op);
            }
            Action::Flush { disk, op } => {
                assert!(self.flushes.insert(usize::from(*disk), *op).is_none(), "two flushes in flight on one disk");
                self.begins(*op);
            }
            Action::EndSessions { .. } => unreachable!("these clusters have no evidence"),
            Action::Resource { op, service, operation, .. } => {
                assert_eq!(self.gates, 1, "an operation on a resource while the gate is closed");
                self.resource_ops.retain(|(of, replaced, _)| of != service || !replaced.only_reads());
                assert!(self.resource_ops.iter().all(|(of, ..)| of != service), "a start or a stop is replaced");
                self.resource_ops.push_back((*service, *operation, *op));
                self.starts += u32::from(*operation == Operation::Start);
                self.begins(*op);
            }
            Action::OpenGate { .. } => {
                self.gates += 1;
                assert_eq!(self.gates, 1, "the gate opened twice in one incarnation");
            }
            Action::SelfFence(_) | Action::Left(_) => {
                assert_eq!(actions, 1, "other actions accompany a self-fence or a departure");
                self.fenced = true;
            }
        }
    }

    /// Checks that the message fits into a frame.
    fn check_frame(&self, message: &Message) {
        let envelope = Envelope {
            cluster: self.node.settings().cluster,
            from: self.node.id(),
            to: node_id(self.node.id().get() % 64 + 1),
            incarnation: self.node.incarnation(),
            nonce: Nonce(1),
            to_nonce: Nonce(1),
            sequence: 1,
        };
        seal(&Key::new(&frame::KEY), &envelope, message, &mut [0; FRAME_BYTES_MAX]);
    }

    fn qdisk_begins(&mut self, op: Op, job: QdiskJob) {
        assert!(self.qdisk_job.is_none(), "two operations in flight on the quorum disk");
        self.qdisk_job = Some(job);
        self.qdisk_op = op;
        self.begins(op);
    }

    fn begins(&mut self, op: Op) {
        assert!(op > self.op_max, "an operation number was reused");
        self.op_max = op;
    }

    /// Receives a frame from the peer's current incarnation.
    pub fn receive(&mut self, from: NodeId, message: &Message) {
        let (incarnation, nonce) = self.incarnations[from.index()];
        self.step(Event::Frame { from, incarnation, nonce, message });
    }

    /// Completes the pending operation on the quorum disk, or fails it. Returns false if there is none.
    pub fn finish_qdisk(&mut self, error: Option<DiskError>) -> bool {
        let Some(job) = self.qdisk_job.take() else { return false };
        let op = self.qdisk_op;
        let image = self.image.clone();
        match (job, error) {
            (QdiskJob::Read, Some(error)) => self.step(Event::QdiskRead { op, result: Err(error) }),
            (QdiskJob::Read, None) => self.step(Event::QdiskRead { op, result: Ok(&image) }),
            (_, Some(error)) => self.step(Event::QdiskWritten { op, result: Err(error) }),
            (QdiskJob::Write(slot), None) => {
                self.image.slots[slot.node.index()] = SlotRead::Valid(*slot);
                self.step(Event::QdiskWritten { op, result: Ok(()) });
            }
            (QdiskJob::Repair, None) => self.step(Event::QdiskWritten { op, result: Ok(()) }),
        }
        true
    }

    /// Completes the pending lockspace command with this result. Returns false if there is none.
    pub fn finish_lockspace(&mut self, result: Result<(), LockspaceError>) -> bool {
        let Some(op) = self.lockspace_op.take() else { return false };
        self.step(Event::LockspaceDone { op, result });
        true
    }

    /// Completes the oldest operation on a resource, if there is one.
    pub fn finish_resource(&mut self, outcome: Outcome) {
        if let Some((.., op)) = self.resource_ops.pop_front() {
            self.step(Event::ResourceDone { op, outcome });
        }
    }

    /// Completes the pending command on a data disk with this outcome, or with that of the target. Returns false if
    /// there is none. A pending flush ends too, and fails if there is an outcome.
    pub fn finish_pr(&mut self, disk: usize, outcome: Option<PrOutcome>) -> bool {
        if let Some(op) = self.flushes.remove(&disk) {
            self.step(Event::Flushed { disk: disk as u8, op, good: outcome.is_none() });
        }
        let Some(command) = self.commands[disk].take() else { return false };
        let outcome = outcome.unwrap_or_else(|| self.targets[disk].execute(0, command));
        self.step(Event::PrDone { disk: disk as u8, op: self.pr_ops[disk], outcome });
        true
    }
}
