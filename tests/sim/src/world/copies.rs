//! A copy of a node's machine that boots while the original runs: a second core with the same id, key and disks.
//!
//! The copy may send greetings and read. Any other action is a violation of T3, so its disks need no queues: they
//! answer at once.

use std::collections::VecDeque;

use quorate::base::limits::FRAME_BYTES_MAX;
use quorate::base::trace::Ring;
use quorate::base::{NodeId, Nonce};
use quorate::cluster::status::Waiting;
use quorate::cluster::{Action, Actions, Boot, Event, Node};
use quorate::disk::DiskError;
use quorate::scsi::{PrCommand, PrError};
use quorate::wire::{Envelope, Message, Opened, Sequences, Verifier, seal};

use super::datagram::Datagram;
use super::{CLUSTER, Due, FOREIGN, World};
use crate::qdisk::empty_image;
use crate::queue::{MS, Micros};
use crate::unit::Effects;

/// The time between two turns of the copy's agent.
const TURN: Micros = 20 * MS;

/// The copied machine.
struct CopiedMachine {
    core: Box<Node>,
    nonce: Nonce,
    verifier: Verifier,
    sequences: Sequences,
    todo: VecDeque<Action>,
    /// Its commands fail until this time, as before an iSCSI login.
    disks_at: Micros,
}

impl CopiedMachine {
    fn step(&mut self, now: Micros, event: Event<'_>) {
        let mut actions = Actions::new();
        self.core.step(now / MS, event, &mut actions, &mut Ring::new());
        self.todo.extend(actions.iter().cloned());
    }
}

impl World {
    /// Boots a copy of the node and switches it off after `length`. If it is `connected`, its frames reach the cluster,
    /// and it sees the frames for the original. Returns what the copy was waiting for at the end.
    pub(super) fn run_copy(&mut self, node: NodeId, connected: bool, length: Micros) -> Waiting {
        let (settings, keys) = self.image_of(node.index());
        let (nonce, clock_s) = (Nonce(self.rng.bits() | 1), self.wall_clock_s(node.index()));
        let boot = Boot { node, nonce, boot_id: nonce.0.into(), clock_s, random: self.rng.bits() };
        let mut copy = CopiedMachine {
            verifier: Verifier::new(CLUSTER, node, nonce, settings.nodes, keys),
            core: Box::new(Node::new(settings, boot, self.now / MS)),
            nonce,
            sequences: Sequences::new(),
            todo: VecDeque::new(),
            disks_at: self.now + if self.rng.coin() { self.rng.below(length / 2) } else { 0 },
        };
        let end = self.now + length;
        while self.now < end && self.checker.violation.is_none() {
            for frame in self.record_for(TURN).frames_for(node).filter(|_| connected) {
                if let Ok(Opened { from, incarnation, nonce, message }) = copy.verifier.open(frame) {
                    copy.step(self.now, Event::Frame { from, incarnation, nonce, message: &message });
                }
            }
            copy.step(self.now, Event::Tick);
            while let Some(action) = copy.todo.pop_front() {
                self.copy_acts(&mut copy, action, connected);
            }
        }
        copy.core.status(self.now / MS).waiting_for
    }

    fn copy_acts(&mut self, copy: &mut CopiedMachine, action: Action, connected: bool) {
        match action {
            Action::Send { to, message: greeting @ Message::Greeting { .. } } => {
                to.iter().filter(|_| connected).for_each(|to| self.copy_sends(copy, to, &greeting));
            }
            Action::QdiskRead { op, .. } if self.now < copy.disks_at => {
                copy.step(self.now, Event::QdiskRead { op, result: Err(DiskError::Io) });
            }
            Action::Pr { disk, op, .. } if self.now < copy.disks_at => {
                copy.step(self.now, Event::PrDone { disk, op, outcome: Err(PrError::Transport) });
            }
            Action::QdiskRead { op, .. } => {
                let mut image = empty_image();
                self.qdisk.decode(&self.qdisk.snapshot(), &mut image);
                copy.step(self.now, Event::QdiskRead { op, result: Ok(&image) });
            }
            // Without a registration, no other command changes the target.
            Action::Pr { disk, op, command, .. } if !matches!(command, PrCommand::Register { .. }) => {
                let outcome = self.disks[usize::from(disk)].target.execute(FOREIGN, &command, &mut Effects::default());
                copy.step(self.now, Event::PrDone { disk, op, outcome });
            }
            other => self.checker.fail("CLONE", self.now, format!("the copy of a running machine acts: {other:?}")),
        }
    }

    fn copy_sends(&mut self, copy: &mut CopiedMachine, to: NodeId, message: &Message) {
        let envelope = Envelope {
            cluster: CLUSTER,
            from: copy.core.id(),
            to,
            incarnation: copy.core.announced_incarnation(),
            nonce: copy.nonce,
            to_nonce: copy.verifier.address(to),
            sequence: copy.sequences.next(to),
        };
        let mut frame = [0; FRAME_BYTES_MAX];
        let length = seal(&self.net.key, &envelope, message, &mut frame);
        let datagram = Datagram { network: 0, sealed: None, altered: Some(frame[..length].into()), foreign: false };
        self.queue.push(self.now + self.options.delay_max, Due::Frame(datagram, to.index()));
    }
}
