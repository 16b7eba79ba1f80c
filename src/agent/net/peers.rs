//! Exchanges frames with the other nodes on all networks.

use std::net::SocketAddr;

use super::large_frames::LargeFrames;
use super::mismatches::{Mismatches, Signs};
use super::witness::Witness;
use crate::base::limits::{FRAME_BYTES_MAX, NETWORKS_MAX, NODES_MAX};
use crate::base::{ClusterId, ConfigStamp, Incarnation, NodeId, NodeSet, Nonce};
use crate::cluster::Settings;
use crate::config::{Address, Cluster, NextSecrets};
use crate::drv::net::udp::{self, Sent, Socket};
use crate::drv::os::clock;
use crate::trial::call::{Call, Datagram};
use crate::wire::envelope::MAGIC;
use crate::wire::keys::KEYS;
use crate::wire::message::Padding;
use crate::wire::pieces::{self, Assembly};
use crate::wire::{self, Drops, Envelope, Key, Keys, Message, Opened, Sequences, Ungreeted, Verifier, seal, sender};

/// The sockets of this node, and the state needed to sign and verify frames.
pub struct Peers {
    pub(super) cluster: ClusterId,
    me: NodeId,
    pub(super) nonce: Nonce,
    verifier: Verifier,
    sequences: Sequences,
    sockets: heapless::Vec<Socket, NETWORKS_MAX>,
    addresses: [heapless::Vec<SocketAddr, NETWORKS_MAX>; NODES_MAX],
    sealed: [u8; FRAME_BYTES_MAX],
    /// One byte longer than the largest frame, so that longer datagrams are detected.
    received: [u8; FRAME_BYTES_MAX + 1],
    /// Frames sent, counted once per peer regardless of networks.
    pub sent: u64,
    /// Datagrams received.
    pub arrived: u64,
    suspect_ms: u64,
    signs: [Signs; NODES_MAX],
    /// When each node was last heard on each network; 0 if never.
    heard_ms: [[u64; NETWORKS_MAX]; NODES_MAX],
    pub(in crate::agent) large_frames: LargeFrames,
    /// Counts the messages that may have been sent in pieces.
    splits: u32,
    assemblies: [Assembly; NODES_MAX],
    witness: Witness,
}

/// All that another thread needs to exchange frames with some peers.
#[derive(Clone, PartialEq)]
pub struct Contacts {
    /// The valid keys.
    pub keys: [Option<Key>; KEYS],
    peers: heapless::Vec<Contact, NODES_MAX>,
}

/// A peer that has been heard.
#[derive(Clone, PartialEq)]
pub struct Contact {
    /// The node.
    pub node: NodeId,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// Its nonce.
    pub nonce: Nonce,
    /// Its address on each network.
    pub addresses: heapless::Vec<Address, NETWORKS_MAX>,
    /// The index of the key that it used last.
    key: usize,
}

impl Contacts {
    /// No peers.
    pub const NONE: Contacts = Contacts { keys: [const { None }; KEYS], peers: heapless::Vec::new() };

    /// A peer, and a key that it has.
    pub fn of(&self, node: NodeId) -> Option<(&Contact, &Key)> {
        let peer = self.peers.iter().find(|peer| peer.node == node)?;
        Some((peer, self.keys[peer.key].as_ref()?))
    }
}

/// A socket cannot be bound.
#[derive(Debug)]
pub struct CannotBind {
    /// The address.
    pub address: SocketAddr,
    /// The error.
    pub why: std::io::Error,
}

impl std::fmt::Display for CannotBind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "cannot listen on UDP {}: {}; check that this machine has the IP address and no other agent uses it",
            self.address, self.why
        )
    }
}

impl Peers {
    /// Binds a socket for each address of this node. The machine must have one of them. The other may come later,
    /// since network managers set no address on a card without a link.
    pub fn bind(cluster: &Cluster, me: NodeId, nonce: Nonce) -> Result<Peers, CannotBind> {
        let mut sockets = heapless::Vec::new();
        let own = || cluster.node(me).into_iter().flat_map(|node| &node.addresses);
        let has_one = own().any(|address| udp::is_local(address.ip));
        for address in own() {
            let socket = Socket::bind(address.ip, address.port, has_one)
                .map_err(|why| CannotBind { address: SocketAddr::new(address.ip, address.port), why })?;
            // Cannot overflow: same capacity as the address list.
            let _ = sockets.push(socket);
        }
        let mut addresses = [const { heapless::Vec::new() }; NODES_MAX];
        for node in &cluster.nodes {
            addresses[node.id.index()] =
                node.addresses.iter().map(|address| SocketAddr::new(address.ip, address.port)).collect();
        }
        let nodes: NodeSet = cluster.nodes.iter().map(|node| node.id).collect();
        let (config, own, previous) = keys_of(cluster);
        Ok(Peers {
            cluster: cluster.id,
            me,
            nonce,
            verifier: Verifier::new(cluster.id, me, nonce, nodes, Keys::new(config, own, previous)),
            sequences: Sequences::new(),
            sockets,
            addresses,
            sealed: [0; FRAME_BYTES_MAX],
            received: [0; FRAME_BYTES_MAX + 1],
            sent: 0,
            arrived: 0,
            suspect_ms: cluster.timing.suspect_ms(),
            signs: [Signs::new(clock::boottime_ms()); NODES_MAX],
            heard_ms: [[0; NETWORKS_MAX]; NODES_MAX],
            large_frames: LargeFrames::new(),
            splits: 0,
            assemblies: [Assembly::EMPTY; NODES_MAX],
            witness: Witness::default(),
        })
    }

    /// Switches to the nodes, addresses and keys of another configuration.
    pub fn follow(&mut self, cluster: &Cluster) {
        self.addresses = [const { heapless::Vec::new() }; NODES_MAX];
        for node in &cluster.nodes {
            self.addresses[node.id.index()] =
                node.addresses.iter().map(|address| SocketAddr::new(address.ip, address.port)).collect();
        }
        self.suspect_ms = cluster.timing.suspect_ms();
        self.verifier.admit(cluster.nodes.iter().map(|node| node.id).collect());
        let (config, own, previous) = keys_of(cluster);
        self.verifier.keys_mut().follow(config, own, previous);
    }

    /// Sets or clears the staged configuration and the next secrets, whose key is accepted too.
    pub fn expect(&mut self, staged: Option<&Cluster>, next: Option<&NextSecrets>) {
        let candidates = [staged.map(|staged| &staged.key), next.map(|next| &next.key)];
        self.verifier.keys_mut().expect(candidates.into_iter().flatten().map(Key::new));
    }

    /// This node.
    pub fn me(&self) -> NodeId {
        self.me
    }

    /// The keys by peer.
    pub fn keys(&self) -> &Keys {
        self.verifier.keys()
    }

    /// The contacts of those of these nodes that have been heard.
    pub fn contacts(&self, cluster: &Cluster, nodes: NodeSet) -> Contacts {
        let keys = self.keys();
        let contact = |node: NodeId| {
            let (incarnation, nonce) = self.verifier.session(node)?;
            let key = keys.all().iter().position(|key| key.as_ref() == keys.shared_with(node) && key.is_some());
            Some(Contact {
                node,
                incarnation,
                nonce,
                addresses: cluster.node(node)?.addresses.clone(),
                key: key.unwrap_or(0),
            })
        };
        Contacts { keys: keys.all().clone(), peers: nodes.iter().filter_map(contact).collect() }
    }

    /// Sends a message to each of these nodes, on every common network.
    pub fn send(&mut self, to: NodeSet, incarnation: Incarnation, message: &Message) {
        for node in to.iter() {
            if self.large_frames.reach(node) {
                self.send_frame(node, incarnation, message);
            } else {
                self.splits = self.splits.wrapping_add(1);
                pieces::split(message, self.splits, &mut |piece| self.send_frame(node, incarnation, piece));
            }
        }
    }

    /// Sends a padded frame to each of these peers. Call this once a second.
    pub fn try_large_frames(&mut self, alive: NodeSet, incarnation: Incarnation) {
        for node in alive.iter() {
            let padded = Message::Padded { gets_yours: self.large_frames.come_from(node), padding: Padding };
            self.send_frame(node, incarnation, &padded);
        }
        self.large_frames.look(alive);
    }

    /// Has the kernel refused all frames since the last call? `None` if there were none.
    pub fn take_refusal(&mut self) -> Option<bool> {
        let sent = self.sockets.iter_mut().map(Socket::take_sent).max()?;
        (sent != Sent::Nothing).then_some(sent == Sent::Refused)
    }

    fn send_frame(&mut self, to: NodeId, incarnation: Incarnation, message: &Message) {
        let envelope = Envelope { to_nonce: self.verifier.address(to), ..self.envelope(to, incarnation) };
        let length = seal(self.verifier.keys_mut().to(to, envelope.sequence), &envelope, message, &mut self.sealed);
        self.put(to, length);
    }

    /// Greets the sender of a refused frame from this network. A removed node is answered at its source address,
    /// because the configuration has no address for it.
    pub fn greet(&mut self, network: usize, ungreeted: &Ungreeted, incarnation: Incarnation, greeting: &Message) {
        let envelope = Envelope { to_nonce: ungreeted.nonce, ..self.envelope(ungreeted.node, incarnation) };
        let length = seal(self.verifier.key_of(ungreeted), &envelope, greeting, &mut self.sealed);
        match self.sockets.get_mut(network).filter(|_| ungreeted.removed) {
            Some(socket) => socket.answer(&self.sealed[..length]),
            None => self.put(ungreeted.node, length),
        }
    }

    /// The envelope of the next frame to this node.
    fn envelope(&mut self, to: NodeId, incarnation: Incarnation) -> Envelope {
        let sequence = self.sequences.next(to);
        Envelope {
            cluster: self.cluster,
            from: self.me,
            to,
            incarnation,
            nonce: self.nonce,
            to_nonce: Nonce(0),
            sequence,
        }
    }

    /// Sends the frame in `sealed` to a node, on every common network.
    fn put(&mut self, node: NodeId, length: usize) {
        for (network, address) in self.addresses[node.index()].iter().enumerate() {
            // The peer's n-th address is on our n-th network. If we have fewer networks, use the first socket.
            let network = if network < self.sockets.len() { network } else { 0 };
            if let Some(socket) = self.sockets.get_mut(network).filter(|socket| socket.reaches(address.ip())) {
                socket.send(&self.sealed[..length], *address);
            }
        }
        self.sent += 1;
    }

    /// Receives and verifies one datagram from a network. `None`: there is none; `Some(None)`: it was refused and
    /// counted, or was a call for the witness.
    pub fn receive(&mut self, network: usize, now_ms: u64) -> Option<Option<Opened>> {
        let (length, ip) = self.sockets.get_mut(network)?.receive(&mut self.received)?;
        self.arrived += 1;
        let frame = &self.received[..length];
        if frame.starts_with(Call::MAGIC)
            && self.addresses.iter().flatten().any(|address| address.ip() == ip)
            && let Some(secret) = &self.verifier.keys().all()[0]
            && self.witness.take(frame, secret, &self.sockets[network], now_ms)
        {
            return Some(None);
        }
        let claimed = sender(MAGIC, frame);
        let addresses = claimed.map(|node| &self.addresses[node.index()]);
        let is_its_own = addresses.is_some_and(|addresses| addresses.iter().any(|address| address.ip() == ip));
        // Datagrams without our header are cheap to reject and must not consume the rate limit for removed nodes.
        if claimed.is_some() && !is_its_own && !self.verifier.admits_foreign_address(now_ms) {
            return Some(None);
        }
        let opened = self.verifier.open(frame);
        // Each frame comes on every network, and all but the first are refused after their signature was checked.
        if let (Ok(_) | Err(wire::Refusal::Replay), Some(node)) = (&opened, claimed) {
            self.heard_ms[node.index()][network] = now_ms;
            self.large_frames.record(node, network, length == FRAME_BYTES_MAX);
        }
        match (&opened, claimed) {
            (Ok(opened), _) => self.signs[opened.from.index()].accepted(now_ms),
            (Err(refusal), Some(node)) if is_its_own && node != self.me => {
                self.signs[node.index()].refused(now_ms, *refusal, self.suspect_ms)
            }
            _ => {}
        }
        Some(opened.ok().map(|opened| self.assemble(opened)))
    }

    /// Notes what a padded frame says, and replaces the last piece of a message by that message.
    fn assemble(&mut self, opened: Opened) -> Opened {
        match &opened.message {
            Message::Padded { gets_yours, .. } => self.large_frames.record_word(opened.from, *gets_yours),
            Message::Piece(piece)
                if let Some(message) = self.assemblies[opened.from.index()].add(opened.nonce, piece) =>
            {
                return Opened { message, ..opened };
            }
            _ => {}
        }
        opened
    }

    /// The nodes whose frames are refused for a lasting reason.
    pub fn mismatches(&self, now_ms: u64) -> Mismatches {
        (0..NODES_MAX).filter_map(|index| NodeId::from_index(index).zip(self.signs[index].mismatch(now_ms))).collect()
    }

    /// The nodes that are heard on one network, and have been silent on another that they share with this node.
    pub fn on_one_network(&self) -> NodeSet {
        let lags = |node: &NodeId| {
            let shared = &self.heard_ms[node.index()][..self.addresses[node.index()].len().min(self.sockets.len())];
            shared.iter().any(|heard_ms| shared.iter().any(|other_ms| heard_ms + self.suspect_ms < *other_ms))
        };
        (0..NODES_MAX).filter_map(NodeId::from_index).filter(lags).collect()
    }

    /// The nodes that are heard on another network, and have been silent on the first one.
    pub fn off_first_network(&self) -> NodeSet {
        let lags = |node: &NodeId| self.heard_ms[node.index()].iter().any(|ms| *ms > self.heard_ms[node.index()][0]);
        self.on_one_network().iter().filter(lags).collect()
    }

    /// Has the first network carried no frame of any node for `lag_ms`, while another one has?
    pub fn hears_none_on_first_network(&self, lag_ms: u64) -> bool {
        let first_ms = self.heard_ms.iter().map(|networks| networks[0]).max().unwrap_or(0);
        self.heard_ms.as_flattened().iter().any(|heard_ms| *heard_ms > first_ms + lag_ms)
    }

    /// Call this after each batch of frames. True during a flood of invalid frames.
    pub fn take_flood(&mut self) -> bool {
        self.verifier.take_flood()
    }

    /// The sender to greet after a refusal, if any.
    pub fn take_ungreeted(&mut self) -> Option<Ungreeted> {
        let ungreeted = self.verifier.take_ungreeted()?;
        if ungreeted.nonce != self.verifier.address(ungreeted.node) {
            self.signs[ungreeted.node.index()].other_session(clock::boottime_ms(), ungreeted.nonce, self.suspect_ms);
        }
        Some(ungreeted)
    }

    /// Frees the ports.
    pub fn close(&mut self) {
        self.sockets.clear();
    }

    /// Number of networks.
    pub fn networks(&self) -> usize {
        self.sockets.len()
    }

    /// The sockets, for polling.
    pub fn sockets(&self) -> &[Socket] {
        &self.sockets
    }

    /// Refused frames by reason.
    pub fn drops(&self) -> &Drops {
        self.verifier.drops()
    }
}

/// The stamp of a configuration, its key and its previous key.
fn keys_of(cluster: &Cluster) -> (ConfigStamp, Key, Option<Key>) {
    (Settings::from_cluster(cluster).stamp(), Key::new(&cluster.key), cluster.previous_key.as_ref().map(Key::new))
}

#[cfg(test)]
impl Peers {
    /// The first two nodes, after they have heard each other.
    pub(crate) fn pair(cluster: &Cluster, incarnation: Incarnation, nonce: fn(NodeId) -> Nonce) -> [Peers; 2] {
        let ids = [0, 1].map(|index| cluster.nodes[index].id);
        let both: NodeSet = ids.into_iter().collect();
        let mut pair = ids.map(|node| Peers::bind(cluster, node, nonce(node)).unwrap());
        let greeting = Message::Greeting { known_incarnation: Incarnation::NONE, seen_ms_ago: None };
        while pair.iter().any(|peers| both.iter().all(|node| peers.contacts(cluster, both).of(node).is_none())) {
            for peers in &mut pair {
                peers.send(both.without(NodeSet::of(peers.me())), incarnation, &greeting);
                while peers.receive(0, 1).is_some() {
                    peers.take_ungreeted().into_iter().for_each(|to| peers.greet(0, &to, incarnation, &greeting));
                }
            }
        }
        pair
    }
}
