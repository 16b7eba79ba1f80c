//! L1: the messages between nodes.
//!
//! A [`Message`] travels in an [`Envelope`], one per UDP datagram. [`seal`] encodes a frame and a [`Verifier`] decodes
//! it. Frames that the verifier accepts were sent by a configured peer with the cluster key to this incarnation of this
//! node, and have not been received before.

pub mod envelope;
pub mod keys;
pub mod message;
pub mod pieces;
pub mod plocks;
mod text;
pub mod verifier;

pub use crate::base::Key;
pub use envelope::{Envelope, Sequences, seal, sender};
pub use keys::Keys;
pub use message::{
    DiskReport, EvictionRequest, Heartbeat, LockspaceOrder, LockspaceReport, LockspacesPage, Message, ServicesReport,
};
pub use verifier::{Drops, Opened, Refusal, Ungreeted, Verifier};
