//! The network: real frames on one or two networks that lose, delay, duplicate, reorder, replay and corrupt them.
//!
//! Messages are sealed as by the agent: one frame for each receiver, with the same bytes on every network. Each
//! arriving datagram must pass the receiver's own `wire::Verifier` before it reaches a core.

use std::rc::Rc;

use quorate::base::limits::FRAME_BYTES_MAX;
use quorate::base::{NodeId, NodeSet, Nonce, Phase};
use quorate::wire::{Envelope, Heartbeat, Key, Message, Opened, Refusal, Ungreeted, seal};

use super::datagram::{Datagram, Sealed};
use super::machine::Input;
use super::recordings::Recording;
use super::{CLUSTER, Due, World, node_id};
use crate::check::Emitted;
use crate::queue::{MS, Micros, S};
use crate::rng::Rng;

/// One delivered copy of a frame.
#[derive(Debug, Clone, Copy)]
struct Copy {
    network: usize,
    at: Micros,
    damaged: bool,
}

/// The links of one network.
#[derive(Debug, Clone)]
pub(super) struct Links {
    /// `cut[from][to]`: the number of faults that currently cut this direction.
    pub cut: Vec<Vec<u32>>,
    /// Lost frames per million for each node, in both directions.
    pub loss: Vec<u32>,
    /// Corrupted frames per million for each node, in both directions.
    pub damage: Vec<u32>,
}

/// All networks.
#[derive(Debug, Clone)]
pub(super) struct Net {
    pub links: Vec<Links>,
    /// Lost frames per million on every link.
    pub base_loss: u32,
    /// Corrupted frames per million on every link.
    pub base_damage: u32,
    /// The cluster's key.
    pub key: Key,
    /// A frame that an attacker may have recorded.
    pub recorded: Option<Rc<Sealed>>,
    /// The attacker's recording in progress.
    pub recording: Option<Recording>,
    buffer: Box<[u8; FRAME_BYTES_MAX]>,
    copies: Vec<Copy>,
}

impl Net {
    pub fn new(nodes: usize, networks: u8, base_loss: u32, base_damage: u32, key: Key) -> Net {
        let links = Links { cut: vec![vec![0; nodes]; nodes], loss: vec![0; nodes], damage: vec![0; nodes] };
        Net {
            links: vec![links; usize::from(networks)],
            base_loss,
            base_damage,
            key,
            recorded: None,
            recording: None,
            buffer: Box::new([0; FRAME_BYTES_MAX]),
            copies: Vec::new(),
        }
    }

    /// Clears all faults of the networks.
    pub fn heal(&mut self) {
        (self.base_loss, self.base_damage) = (0, 0);
        for links in &mut self.links {
            links.cut.iter_mut().flatten().for_each(|cut| *cut = 0);
            links.loss.iter_mut().for_each(|loss| *loss = 0);
            links.damage.iter_mut().for_each(|damage| *damage = 0);
        }
    }
}

impl World {
    pub(super) fn send(&mut self, node: usize, to: NodeSet, message: Message) {
        self.check_message(node, &message);
        if let Message::Heartbeat(Heartbeat { eviction_request: Some(wanted), .. }) = &message {
            self.checker.eviction_request(self.machines[node].incarnation_id(), (wanted.node, wanted.incarnation));
        }
        let message = Rc::new(message);
        to.iter().for_each(|receiver| self.send_one(node, receiver, None, &message));
    }

    /// Sends a greeting, as the agent does after it refused a frame.
    pub(super) fn greet(&mut self, node: usize, ungreeted: &Ungreeted) {
        let Some(core) = &self.machines[node].node else { return };
        let now_ms = self.machines[node].clock.ms(self.now);
        let greeting = match ungreeted.removed {
            true => core.removal_notice(),
            false => core.greeting(now_ms, ungreeted.node, ungreeted.asks),
        };
        if let Some(greeting) = greeting {
            self.send_one(node, ungreeted.node, Some(ungreeted), &Rc::new(greeting));
        }
    }

    fn send_one(&mut self, node: usize, receiver: NodeId, ungreeted: Option<&Ungreeted>, message: &Rc<Message>) {
        let machine = &mut self.machines[node];
        let Some((core, wire)) = machine.node.as_ref().zip(machine.wire.as_mut()) else { return };
        let (from, incarnation) = (node_id(node), core.announced_incarnation());
        // A lost frame uses up a sequence number as well.
        let sequence = wire.sequences.next(receiver);
        let to_nonce = ungreeted.map_or_else(|| wire.verifier.address(receiver), |ungreeted| ungreeted.nonce);
        let nonce = wire.nonce;
        self.counters.frames += 1;
        self.plan_copies(node, receiver.index());
        if self.net.copies.is_empty() {
            return;
        }
        let envelope = Envelope { cluster: CLUSTER, from, to: receiver, incarnation, nonce, to_nonce, sequence };
        let wire = self.machines[node].wire.as_mut().expect("just seen");
        let key = match ungreeted {
            Some(ungreeted) => wire.verifier.key_of(ungreeted),
            None => wire.verifier.keys_mut().to(receiver, sequence),
        };
        let length = seal(key, &envelope, message, &mut self.net.buffer);
        let number = self.checker.frame_number();
        let message = message.clone();
        let emitted = Emitted { number, from, incarnation, nonce, to: receiver, to_nonce, message };
        let sealed = Rc::new(Sealed { bytes: self.net.buffer[..length].into(), emitted });
        for index in 0..self.net.copies.len() {
            let copy = self.net.copies[index];
            let altered = copy.damaged.then(|| self.damage(&sealed.bytes));
            let datagram = Datagram { network: copy.network, sealed: Some(sealed.clone()), altered, foreign: false };
            self.queue.push(copy.at, Due::Frame(datagram, receiver.index()));
        }
        self.record(sealed);
    }

    /// Decides for each network whether a frame is lost or delivered, how often, and with what delays.
    fn plan_copies(&mut self, from: usize, to: usize) {
        self.net.copies.clear();
        for network in 0..self.net.links.len() {
            let links = &self.net.links[network];
            let (cut, losses) = (links.cut[from][to] > 0, [self.net.base_loss, links.loss[from], links.loss[to]]);
            let damages = [self.net.base_damage, links.damage[from], links.damage[to]];
            let lost = losses.into_iter().any(|rate| self.rng.chance(rate));
            let mut plan = |at, rng: &mut Rng| {
                let damaged = damages.into_iter().any(|rate| rng.chance(rate));
                self.net.copies.push(Copy { network, at, damaged });
            };
            let (low, high) = (self.options.delay_min, self.options.delay_max);
            if !cut && !lost {
                plan(self.now + self.rng.between(low, high), &mut self.rng);
            }
            if self.rng.chance(self.options.duplicate) {
                plan(self.now + 2 * self.rng.between(low, high), &mut self.rng);
            }
            if self.rng.chance(self.options.replay) {
                plan(self.now + self.rng.magnitude(S / 10, 60 * S), &mut self.rng);
            }
        }
    }

    /// Corrupts a frame: flips bits, truncates it, or appends bytes.
    fn damage(&mut self, bytes: &[u8]) -> Box<[u8]> {
        self.counters.frames_damaged += 1;
        let mut bytes = bytes.to_vec();
        match self.rng.below(4) {
            0 => bytes.truncate(self.rng.below(bytes.len() as u64) as usize),
            1 => {
                let more = self.rng.magnitude(1, 1500);
                bytes.extend((0..more).map(|_| self.rng.bits() as u8));
            }
            _ => {
                // Different bytes, as flipping one bit twice would change nothing.
                let first = self.rng.below(bytes.len() as u64) as usize;
                for flip in 0..self.rng.magnitude(1, 32) as usize {
                    let at = (first + flip) % bytes.len();
                    bytes[at] ^= 1 << self.rng.below(8);
                }
            }
        }
        bytes.into()
    }

    pub(super) fn frame_arrives(&mut self, datagram: Datagram, to: usize) {
        let cut = |sealed: &Rc<Sealed>| self.net.links[datagram.network].cut[sealed.emitted.from.index()][to] > 0;
        if datagram.sealed.as_ref().is_some_and(cut) {
            return;
        }
        let boot = self.machines[to].boot;
        self.give(to, boot, Input::Frame(datagram));
    }

    /// The agent reads a datagram from its socket. Returns `None` if the frame is refused, which is counted.
    pub(super) fn open(&mut self, node: usize, datagram: &Datagram) -> Option<Opened> {
        let machine = &mut self.machines[node];
        let (boot, who) = (machine.boot, machine.incarnation_id());
        let wire = machine.wire.as_mut()?;
        // Datagrams that arrive within a millisecond are read in one turn.
        let now_ms = self.now / MS;
        if wire.read_ms != now_ms {
            wire.read_ms = now_ms;
            wire.verifier.take_flood();
        }
        if datagram.foreign && !wire.verifier.admits_foreign_address(now_ms) {
            self.counters.refusals[Refusal::Address as usize] += 1;
            return None;
        }
        let opened = match wire.verifier.open(datagram.received()) {
            Ok(opened) => opened,
            Err(refusal) => {
                self.counters.refusals[refusal as usize] += 1;
                return None;
            }
        };
        let nonce = wire.nonce;
        let intact = datagram.sealed.as_ref().filter(|sealed| *sealed.bytes == *datagram.received());
        self.checker.frame_opened(self.now, (who.0, boot, nonce), &opened, intact.map(|sealed| &sealed.emitted));
        if matches!(opened.message, Message::Heartbeat(_) | Message::ShortHeartbeat { .. }) {
            self.machines[opened.from.index()].delivered += 1;
        }
        match opened.message {
            Message::Abandoned { id } => self.checker.learned_abandoned(who, id),
            Message::Promise { accepted: Some(proposal), phase: Phase::Abandoned, .. } => {
                self.checker.learned_abandoned(who, proposal.view.id);
            }
            _ => {}
        }
        Some(opened)
    }

    /// The current nonce of a node.
    pub(super) fn nonce_of(&self, node: usize) -> Nonce {
        self.machines[node].wire.as_ref().map_or(Nonce(0), |wire| wire.nonce)
    }

    /// Passes each sent message to the checkers.
    fn check_message(&mut self, node: usize, message: &Message) {
        let who = self.machines[node].incarnation_id();
        let now = self.now;
        let configs = self.configs_of(node);
        let checker = &mut self.checker;
        match message {
            Message::Heartbeat(heartbeat) => {
                checker.names_committed(now, who, heartbeat.committed);
                checker.acknowledged(now, who, heartbeat.acked_view);
            }
            Message::Promise { term, accepted, phase, flags } => {
                checker.promise_sent(now, who, *term, *flags);
                if let Some(proposal) = accepted {
                    checker.proposal_seen(now, proposal, *phase);
                }
            }
            Message::Accept { proposal, .. } => checker.proposal_seen(now, proposal, Phase::Accepted),
            Message::Accepted { id, flags, .. } => {
                checker.check_same_config(now, who, *id, &configs);
                checker.acceptance_sent(now, who, *id, *flags);
            }
            Message::Commit { view, phase } => {
                checker.committed(now, view);
                if *phase == Phase::Active && view.id.term.node == Some(who.0) {
                    checker.activated_by(now, who, view);
                }
            }
            Message::Ack { id, .. } => checker.acknowledged(now, who, *id),
            Message::Abandoned { id } => checker.abandoned(now, *id),
            _ => {}
        }
        if !matches!(
            message,
            Message::Heartbeat(_) | Message::ShortHeartbeat { .. } | Message::Alive { .. } | Message::Greeting { .. }
        ) {
            self.log(|| format!("n{}: sends {}", node + 1, brief(message)));
        }
    }
}

/// A one-line description of a message.
pub(super) fn brief(message: &Message) -> String {
    match message {
        Message::Promise { term, accepted, phase, .. } => match accepted {
            Some(proposal) => format!("Promise {term}, accepted {} {:?}", proposal.view.id, phase),
            None => format!("Promise {term}, nothing accepted"),
        },
        Message::Accept { round, proposal } => {
            format!("Accept round {round} {}", brief_view(&proposal.view))
        }
        Message::Commit { view, phase } => format!("{phase:?} {}", brief_view(view)),
        other => format!("{other:?}"),
    }
}

fn brief_view(view: &quorate::base::View) -> String {
    let incarnations: Vec<String> = view.members.iter().map(|n| format!("{n}.{}", view.incarnations.of(n))).collect();
    format!("{} members {} victims {}", view.id, incarnations.join(" "), view.victims)
}
