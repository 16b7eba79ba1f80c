//! Frames: a message that the receiver's checks accept was sent by a node, to this node, in its current incarnation,
//! and is accepted once.

use std::rc::Rc;

use quorate::base::{Incarnation, NodeId, Nonce};
use quorate::wire::{Message, Opened};

use super::Checker;
use crate::queue::Micros;

/// A message that a core gave to its network.
#[derive(Debug, Clone)]
pub struct Emitted {
    /// Sequence number among all frames of the run.
    pub number: usize,
    /// The sender.
    pub from: NodeId,
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// The sender's nonce.
    pub nonce: Nonce,
    /// The receiver.
    pub to: NodeId,
    /// The receiver's nonce, as the sender knew it.
    pub to_nonce: Nonce,
    /// The message.
    pub message: Rc<Message>,
}

/// The highest incarnation of a sender that was accepted in one boot of a receiver.
#[derive(Debug, Clone, Copy, Default)]
pub struct Received {
    boot: u32,
    incarnation: Incarnation,
}

impl Checker {
    /// Allocates the number of the next frame.
    pub fn frame_number(&mut self) -> usize {
        self.opened_in.push(0);
        self.opened_in.len() - 1
    }

    /// A receiver accepted a frame. `emitted` is the message that a node really sent with exactly these bytes, if there
    /// is one.
    pub fn frame_opened(
        &mut self,
        now: Micros,
        receiver: (NodeId, u32, Nonce),
        opened: &Opened,
        emitted: Option<&Emitted>,
    ) {
        let (to, boot, nonce) = receiver;
        let from = opened.from;
        let Some(emitted) = emitted else {
            return self.fail(
                "FRAME",
                now,
                format!("{to} accepted from {from} a message that no node sent: {:?}", opened.message),
            );
        };
        let received = &mut self.received[to.index()][from.index()];
        if received.boot != boot {
            *received = Received { boot, incarnation: Incarnation::NONE };
        }
        let back = opened.incarnation < received.incarnation;
        received.incarnation = opened.incarnation;
        for (wrong, text) in [
            (emitted.to != to, "a message to another node"),
            (emitted.from != from, "a message from another node"),
            (
                (emitted.incarnation, emitted.nonce) != (opened.incarnation, opened.nonce),
                "a message from another incarnation",
            ),
            (*emitted.message != opened.message, "a message that differs from the one sent"),
            (emitted.to_nonce != nonce, "a message to an earlier session of the receiver"),
            (self.opened_in[emitted.number] == boot, "the same frame twice"),
            (back, "an older incarnation than before"),
        ] {
            if wrong {
                self.fail("FRAME", now, format!("{to} accepted from {from} {text}; {:?}", opened.message));
            }
        }
        self.opened_in[emitted.number] = boot;
    }
}
