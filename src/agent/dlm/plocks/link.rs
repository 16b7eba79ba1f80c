//! Exchanges the frames of POSIX locks with the other members, on all networks.
//!
//! It holds no conversation of its own about nonces and keys: the main loop has learned them from the heartbeats.

use std::net::SocketAddr;

use crate::agent::net::peers::Contacts;
use crate::base::limits::{FRAME_BYTES_MAX, NETWORKS_MAX};
use crate::base::{ClusterId, Incarnation, NodeId, Nonce};
use crate::config::{Address, Cluster};
use crate::drv::net::udp::Socket;
use crate::wire::plocks::{self, Frame, MAGIC};
use crate::wire::{Envelope, sender};

pub struct Link {
    cluster: ClusterId,
    pub me: NodeId,
    nonce: Nonce,
    incarnation: Incarnation,
    addresses: heapless::Vec<Address, NETWORKS_MAX>,
    sockets: [Option<Socket>; NETWORKS_MAX],
    contacts: Contacts,
    /// One byte longer than the largest frame, so that a longer datagram fails its check.
    received: [u8; FRAME_BYTES_MAX + 1],
    sealed: [u8; FRAME_BYTES_MAX],
}

impl Link {
    /// A link without sockets and contacts.
    pub fn new(cluster: &Cluster, me: NodeId, nonce: Nonce) -> Box<Link> {
        Box::new(Link {
            cluster: cluster.id,
            me,
            nonce,
            incarnation: Incarnation::NONE,
            addresses: cluster.node(me).map(|node| node.addresses.clone()).unwrap_or_default(),
            sockets: [const { None }; _],
            contacts: Contacts::NONE,
            received: [0; _],
            sealed: [0; _],
        })
    }

    /// Binds the sockets that are missing. False if one still is. A port that is taken must not keep a node out of a
    /// cluster that may use no locks at all.
    pub fn bind(&mut self) -> bool {
        for (socket, address) in self.sockets.iter_mut().zip(&self.addresses).filter(|(socket, _)| socket.is_none()) {
            *socket = Socket::bind(address.ip, address.lock_port(), true).ok();
        }
        self.sockets.iter().flatten().count() == self.addresses.len()
    }

    pub fn follow(&mut self, incarnation: Incarnation, contacts: &Contacts) {
        self.incarnation = incarnation;
        self.contacts.clone_from(contacts);
    }

    /// The socket of each network.
    pub fn sockets(&self) -> impl Iterator<Item = Option<&Socket>> + Clone {
        self.sockets.iter().map(Option::as_ref)
    }

    /// Sends a frame on every common network. It is lost if the member has not been heard yet.
    pub fn send(&mut self, to: NodeId, frame: &Frame) {
        let Link { cluster, me: from, nonce, incarnation, .. } = *self;
        let Some((peer, key)) = self.contacts.of(to) else { return };
        let envelope = Envelope { cluster, from, to, incarnation, nonce, to_nonce: peer.nonce, sequence: 0 };
        let Some(length) = plocks::seal(key, &envelope, frame, &mut self.sealed) else { return };
        for (socket, address) in self.sockets.iter_mut().zip(&peer.addresses) {
            if let Some(socket) = socket {
                socket.send(&self.sealed[..length], SocketAddr::new(address.ip, address.lock_port()));
            }
        }
    }

    /// Receives one datagram, and calls `take` if it is a valid frame of a member. False if there is none.
    pub fn receive(&mut self, network: usize, take: &mut dyn FnMut((NodeId, Incarnation), &Frame)) -> bool {
        let Some((length, _)) = self.sockets[network].as_mut().and_then(|it| it.receive(&mut self.received)) else {
            return false;
        };
        let bytes = &self.received[..length];
        if let Some((peer, _)) = sender(MAGIC, bytes).and_then(|from| self.contacts.of(from)) {
            let (from, incarnation, nonce) = (peer.node, peer.incarnation, peer.nonce);
            let (cluster, to, to_nonce) = (self.cluster, self.me, self.nonce);
            let expected = Envelope { cluster, from, to, incarnation, nonce, to_nonce, sequence: 0 };
            if let Some(frame) = &plocks::open(self.contacts.keys.iter().flatten(), &expected, bytes) {
                take((from, incarnation), frame);
            }
        }
        true
    }
}
