//! Frames on their way, and a machine's end of the network.

use super::CLUSTER;
use crate::check::Emitted;
use quorate::base::limits::FRAME_BYTES_MAX;
use quorate::base::{ConfigStamp, NodeId, NodeSet, Nonce};
use quorate::wire::{Key, Keys, Sequences, Ungreeted, Verifier};
use std::rc::Rc;

/// A frame as a node sealed it.
#[derive(Debug)]
pub(super) struct Sealed {
    pub bytes: Box<[u8]>,
    /// The checkers' record of the message.
    pub emitted: Emitted,
}

/// A datagram in transit.
#[derive(Debug, Clone)]
pub(super) struct Datagram {
    pub network: usize,
    /// The frame that a node sealed; `None` if an attacker made the datagram.
    pub sealed: Option<Rc<Sealed>>,
    /// The bytes that arrive, if they differ from the sealed ones.
    pub altered: Option<Box<[u8]>>,
    /// The source address does not belong to the node that the frame names.
    pub foreign: bool,
}

impl Datagram {
    /// The bytes as a socket returns them. One byte more than the maximum reveals a frame that is too long.
    pub fn received(&self) -> &[u8] {
        let sealed = || self.sealed.as_ref().map_or(&[][..], |sealed| &sealed.bytes);
        let bytes = self.altered.as_deref().unwrap_or_else(sealed);
        &bytes[..bytes.len().min(FRAME_BYTES_MAX + 1)]
    }
}

/// The protocol state of one run of an agent, as in `src/agent/net/peers.rs`.
#[derive(Debug, Clone)]
pub(super) struct Wire {
    pub nonce: Nonce,
    pub verifier: Verifier,
    pub sequences: Sequences,
    /// When the agent last read its sockets.
    pub read_ms: u64,
}

impl Wire {
    pub fn new(keys: Keys, me: NodeId, nonce: Nonce, nodes: NodeSet) -> Wire {
        Wire {
            nonce,
            verifier: Verifier::new(CLUSTER, me, nonce, nodes, keys),
            sequences: Sequences::new(),
            read_ms: 0,
        }
    }

    /// Follows the core to a different configuration.
    pub fn follow(&mut self, nodes: NodeSet, config: ConfigStamp, own: Key, previous: Option<Key>) {
        self.verifier.admit(nodes);
        self.verifier.keys_mut().follow(config, own, previous);
    }

    /// Accepts a staged configuration's key as well.
    pub fn expect(&mut self, next: Key) {
        self.verifier.keys_mut().expect(Some(next));
    }

    /// After a refusal: the sender that needs a greeting, if any.
    pub fn take_ungreeted(&mut self) -> Option<Ungreeted> {
        self.verifier.take_ungreeted()
    }
}
