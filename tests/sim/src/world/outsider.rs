//! An attacker on the networks, who knows everything but the cluster's key. It sends noise, frames of other clusters,
//! forgeries, and recorded frames with modified headers or to other receivers. Every such frame must be refused, and so
//! must replays and the frames of a copy of this cluster.

use quorate::base::limits::FRAME_BYTES_MAX;
use quorate::base::{ClusterId, Incarnation, NodeId, NodeSet, Nonce, Phase, Term, View, ViewId};
use quorate::disk::NodeFlags;
use quorate::wire::envelope::HEAD_BYTES;
use quorate::wire::{Envelope, Heartbeat, Key, Message, seal};

use super::datagram::Datagram;
use super::{CLUSTER, Due, World, node_id};
use crate::queue::{MS, Micros};

impl World {
    /// Sends one frame and schedules the next, until the attack ends.
    pub(super) fn forge(&mut self, until: Micros) {
        if !self.faults_on || self.now >= until {
            return;
        }
        let next = self.now + self.rng.between(MS / 10, 40 * MS);
        self.queue.push(next, Due::Forge { until });
        let to = self.rng.below(self.machines.len() as u64) as usize;
        let (to, bytes) = match self.rng.below(10) {
            0 => (to, self.noise()),
            1 | 2 => (to, self.sealed_with_another_key(CLUSTER, to)),
            3 => (to, self.sealed_with_another_key(ClusterId(CLUSTER.0 ^ 1), to)),
            4 => (to, self.frame_of_another_cluster(to)),
            5 | 6 => self.recorded_and_changed(to),
            7 => self.recorded_for_another(to),
            8 => (to, self.frame_of_a_copy(to)),
            _ => return self.play_some(),
        };
        self.counters.frames_forged += 1;
        let network = self.rng.below(self.net.links.len() as u64) as usize;
        // Source addresses can be forged too.
        let foreign = self.rng.coin();
        self.frame_arrives(Datagram { network, sealed: None, altered: Some(bytes), foreign }, to);
    }

    fn noise(&mut self) -> Box<[u8]> {
        let length = self.rng.below(2 * FRAME_BYTES_MAX as u64);
        (0..length).map(|_| self.rng.bits() as u8).collect()
    }

    /// The most harmful message impersonating a node, with all the knowledge of an eavesdropper.
    fn forged(&mut self, to: usize) -> (NodeId, Incarnation, Nonce, Message) {
        let from = self.rng.below(self.machines.len() as u64) as usize;
        let (from, incarnation) = (node_id(from), self.machines[from].incarnation);
        let later = Incarnation(incarnation.0.saturating_add(self.rng.below(3) as u32));
        let term = Term { counter: u64::MAX / 2, node: Some(from), incarnation };
        let id = ViewId { term, sequence: u64::MAX / 2 };
        let message = match self.rng.below(4) {
            0 => Message::Heartbeat(Heartbeat {
                number: u32::MAX,
                echo: 1,
                known_incarnation: Incarnation(u32::MAX - 1),
                promised: term,
                committed: id,
                active: true,
                acked_view: id,
                reachable: NodeSet::EMPTY,
                score: u16::MAX,
                flags: NodeFlags::all(),
                config: self.settings.stamp(),
                staged: self.settings.stamp(),
                lockspaces: u32::MAX,
                eviction_request: None,
                intends_to_leave: false,
                misses_large_frames: false,
                returned_keys: NodeSet::EMPTY,
                disks: Default::default(),
            }),
            1 => Message::Prepare { term },
            2 => Message::Abandoned { id: self.status(to).and_then(|status| status.view).map_or(id, |view| view.0.id) },
            _ => match self.status(to).and_then(|status| status.view) {
                None => Message::Ack { id, lockspaces: u32::MAX },
                Some((view, _)) => {
                    let members = view.members.without(NodeSet::of(node_id(to)));
                    Message::Commit { view: View { id, members, ..view }, phase: Phase::Active }
                }
            },
        };
        (from, later, Nonce(self.rng.bits() | 1), message)
    }

    fn seal_as(&mut self, key: &Key, cluster: ClusterId, to: usize) -> Box<[u8]> {
        self.seal_to(key, cluster, to, self.nonce_of(to))
    }

    fn seal_to(&mut self, key: &Key, cluster: ClusterId, to: usize, to_nonce: Nonce) -> Box<[u8]> {
        let (from, incarnation, nonce, message) = self.forged(to);
        let sequence = self.rng.magnitude(1, 1 << 40);
        let to = node_id(to);
        let envelope = Envelope { cluster, from, to, incarnation, nonce, to_nonce, sequence };
        let mut frame = [0; FRAME_BYTES_MAX];
        let length = seal(key, &envelope, &message, &mut frame);
        frame[..length].into()
    }

    fn sealed_with_another_key(&mut self, cluster: ClusterId, to: usize) -> Box<[u8]> {
        let key = Key::new(&std::array::from_fn(|_| self.rng.bits() as u8));
        self.seal_as(&key, cluster, to)
    }

    /// A frame of another cluster that uses the same key on the same network.
    fn frame_of_another_cluster(&mut self, to: usize) -> Box<[u8]> {
        let (key, cluster) = (self.net.key.clone(), ClusterId(CLUSTER.0 ^ 1 << self.rng.below(16)));
        self.seal_as(&key, cluster, to)
    }

    /// A frame of a copy of this cluster in another network, with the same key but other nonces.
    fn frame_of_a_copy(&mut self, to: usize) -> Box<[u8]> {
        let (key, nonce) = (self.net.key.clone(), self.rng.bits() & 1);
        let nonce = if nonce == 0 { Nonce(0) } else { Nonce(self.rng.bits() | 1) };
        self.seal_to(&key, CLUSTER, to, nonce)
    }

    /// A recorded frame with one bit of its header changed: the sender, incarnation, nonce or sequence number.
    fn recorded_and_changed(&mut self, to: usize) -> (usize, Box<[u8]>) {
        let Some(recorded) = self.net.recorded.clone() else { return (to, self.noise()) };
        let mut bytes = recorded.bytes.clone();
        bytes[self.rng.below(HEAD_BYTES as u64) as usize] ^= 1 << self.rng.below(8);
        (recorded.emitted.to.index(), bytes)
    }

    /// A recorded frame, sent back to its sender or on to a third node.
    fn recorded_for_another(&mut self, to: usize) -> (usize, Box<[u8]>) {
        let Some(recorded) = self.net.recorded.clone() else { return (to, self.noise()) };
        let other = if to == recorded.emitted.to.index() { recorded.emitted.from.index() } else { to };
        (other, recorded.bytes.clone())
    }
}
