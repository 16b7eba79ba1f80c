//! Tells the peers why this agent has panicked. A panic can come on any thread, and in the middle of a use of `Peers`,
//! so the courier has its own copy of all that a frame needs.

use std::fmt;
use std::net::UdpSocket;
use std::sync::{Mutex, PoisonError};

use super::peers::{Contacts, Peers};
use crate::base::limits::{FRAME_BYTES_MAX, NETWORKS_MAX};
use crate::base::{ClusterId, Incarnation, NodeFailure, NodeId, NodeSet, Nonce, Text};
use crate::config::{Address, Cluster};
use crate::drv::os::clock;
use crate::wire::{Envelope, Message, seal};

/// No frame follows the last words, so they can take the highest number.
const LAST_SEQUENCE: u64 = u64::MAX;

static COURIER: Mutex<Option<Courier>> = Mutex::new(None);

/// This node, and the peers that it hears.
pub struct Courier {
    cluster: ClusterId,
    me: NodeId,
    incarnation: Incarnation,
    nonce: Nonce,
    addresses: heapless::Vec<Address, NETWORKS_MAX>,
    receivers: NodeSet,
    contacts: Contacts,
}

impl Courier {
    /// A courier that can reach these nodes without `peers`.
    pub fn new(peers: &Peers, cluster: &Cluster, incarnation: Incarnation, receivers: NodeSet) -> Courier {
        let (me, contacts) = (peers.me(), peers.contacts(cluster, receivers));
        let addresses = cluster.node(me).map(|node| node.addresses.clone()).unwrap_or_default();
        Courier { cluster: peers.cluster, me, incarnation, nonce: peers.nonce, addresses, receivers, contacts }
    }

    /// Replaces the courier that `tell` uses.
    pub fn keep(self) {
        *COURIER.lock().unwrap_or_else(PoisonError::into_inner) = Some(self);
    }

    fn deliver(&self, reason: fmt::Arguments<'_>) {
        let Courier { cluster, me: from, incarnation, nonce, .. } = *self;
        let words = NodeFailure::of_reset(from, incarnation, clock::wall_clock_s(), Text::written(reason));
        let mut frame = [0; FRAME_BYTES_MAX];
        for (peer, key) in self.receivers.iter().filter_map(|node| self.contacts.of(node)) {
            let (to, to_nonce) = (peer.node, peer.nonce);
            let envelope = Envelope { cluster, from, to, incarnation, nonce, to_nonce, sequence: LAST_SEQUENCE };
            let length = seal(key, &envelope, &Message::NodeFailure(words), &mut frame);
            for (own, theirs) in self.addresses.iter().zip(&peer.addresses) {
                // A receiver checks the sender's IP address, and not its port. A new socket has room for one datagram.
                if let Ok(socket) = UdpSocket::bind((own.ip, 0)) {
                    let _ = socket.send_to(&frame[..length], (theirs.ip, theirs.port));
                }
            }
        }
    }
}

/// Sends the reason to the peers. It neither allocates nor waits for another thread.
pub fn tell(reason: fmt::Arguments<'_>) {
    if let Ok(kept) = COURIER.try_lock()
        && let Some(courier) = kept.as_ref()
    {
        courier.deliver(reason);
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::time::{Duration, Instant};

    use super::*;
    use crate::config::build::Loopback;

    #[test]
    fn a_peer_accepts_the_words_of_the_courier() {
        let plan = Loopback { name: "a", id: 1, nodes: 2, first_port: 9100, key: [7; 32], data: "d", qdisk: None };
        let mut cluster = Box::new(plan.cluster().unwrap());
        let [.., high, low] = std::process::id().to_be_bytes();
        for node in &mut cluster.nodes {
            node.addresses[0].ip = Ipv4Addr::new(127, high, low, node.id.get()).into();
        }
        let [sender, mut receiver] = Peers::pair(&cluster, Incarnation(1), |node| Nonce(node.get().into()));
        Courier::new(&sender, &cluster, Incarnation(1), NodeSet::of(receiver.me())).keep();
        tell(format_args!("a bug"));
        let deadline = Instant::now() + Duration::from_secs(30);
        let failure = loop {
            assert!(Instant::now() < deadline, "no last words have arrived");
            if let Some(Message::NodeFailure(failure)) = receiver.receive(0, 1).flatten().map(|it| it.message) {
                break failure;
            }
        };
        assert_eq!((failure.node, failure.last_words.unwrap().cause.to_string()), (sender.me(), "a bug".into()));
    }
}
