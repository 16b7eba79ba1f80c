//! The envelope of a frame: sender, receiver and incarnation, with a signature over the whole frame.
//!
//! | bytes | content |
//! |---|---|
//! | 0..3 | magic `QRM` |
//! | 3 | version |
//! | 4..6 | cluster id |
//! | 6, 7 | sender, receiver |
//! | 8..12 | sender's incarnation |
//! | 12..20 | sender's nonce |
//! | 20..28 | receiver's nonce as known to the sender; 0 if unknown |
//! | 28..36 | sequence |
//! | 36.. | the message, postcard |
//! | the last 32 | HMAC-SHA-256 over everything before it |
//!
//! Numbers are little-endian. The signature is not truncated, because even the largest frame has room for all 32 bytes.

use serde::Serialize;
use serde::de::DeserializeOwned;
use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::Message;
pub use crate::base::key::TAG_BYTES;
use crate::base::limits::{FRAME_BYTES_MAX, NODES_MAX};
use crate::base::{ClusterId, Incarnation, Key, NodeId, Nonce};

/// First bytes of every frame.
pub const MAGIC: &[u8; 3] = b"QRM";
/// The frame format; see docs/internals/formats.md.
pub const VERSION: u8 = 2;
/// Bytes before the message.
pub const HEAD_BYTES: usize = 36;
/// Largest encoded message in bytes.
pub const MESSAGE_BYTES_MAX: usize = FRAME_BYTES_MAX - HEAD_BYTES - TAG_BYTES;
const _: () = assert!(super::message::PADDING.len() + 2 == MESSAGE_BYTES_MAX, "the padding fills a frame");

/// Sender, receiver and session of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Envelope {
    /// The cluster.
    pub cluster: ClusterId,
    /// The sender.
    pub from: NodeId,
    /// The receiver. Every frame is for one node, so it cannot be reflected to another.
    pub to: NodeId,
    /// The sender's incarnation; 0 while the sender is choosing one.
    pub incarnation: Incarnation,
    /// The sender's nonce.
    pub nonce: Nonce,
    /// The receiver's nonce as known to the sender, 0 if unknown. The frame is valid only for the incarnation with this
    /// nonce.
    pub to_nonce: Nonce,
    /// Increases by one with every frame from this sender to this receiver, see [`Sequences`].
    pub sequence: u64,
}

#[derive(PartialEq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct HeadBytes {
    pub(super) magic: [u8; 3],
    pub(super) version: u8,
    pub(super) cluster: U16,
    pub(super) from: u8,
    pub(super) to: u8,
    pub(super) incarnation: U32,
    pub(super) nonce: U64,
    pub(super) to_nonce: U64,
    pub(super) sequence: U64,
}

const _: () = assert!(size_of::<HeadBytes>() == HEAD_BYTES);

impl HeadBytes {
    pub(super) fn new(magic: &[u8; 3], envelope: &Envelope) -> HeadBytes {
        HeadBytes {
            magic: *magic,
            version: VERSION,
            cluster: envelope.cluster.0.into(),
            from: envelope.from.get(),
            to: envelope.to.get(),
            incarnation: envelope.incarnation.0.into(),
            nonce: envelope.nonce.0.into(),
            to_nonce: envelope.to_nonce.0.into(),
            sequence: envelope.sequence.into(),
        }
    }
}

/// Encodes and signs a frame; returns its length. Send the same bytes on every network: the receiver drops duplicates.
///
/// # Panics
/// If the message does not fit. No message of this format is that large (tests/it/protocol/frames.rs seals the
/// largest).
pub fn seal(key: &Key, envelope: &Envelope, message: &Message, frame: &mut [u8; FRAME_BYTES_MAX]) -> usize {
    wrap(MAGIC, key, envelope, message, frame).expect("the largest message fits a frame")
}

/// Encodes and signs a frame of either kind; returns its length. `None` if the message does not fit.
pub(super) fn wrap(
    magic: &[u8; 3],
    key: &Key,
    envelope: &Envelope,
    message: &impl Serialize,
    frame: &mut [u8; FRAME_BYTES_MAX],
) -> Option<usize> {
    frame[..HEAD_BYTES].copy_from_slice(HeadBytes::new(magic, envelope).as_bytes());
    let room = &mut frame[HEAD_BYTES..HEAD_BYTES + MESSAGE_BYTES_MAX];
    let end = HEAD_BYTES + postcard::to_slice(message, room).ok()?.len();
    let tag = key.tag(&[&frame[..end]]);
    frame[end..end + TAG_BYTES].copy_from_slice(&tag);
    Some(end + TAG_BYTES)
}

/// Decodes the message of a frame. `None` if the bytes are malformed, or if some are left over.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    postcard::from_bytes_exact(bytes).ok()
}

/// The sender claimed by a frame with this magic, unverified. `None` if the datagram has no such header.
pub fn sender(magic: &[u8; 3], frame: &[u8]) -> Option<NodeId> {
    let (head, _) = HeadBytes::ref_from_prefix(frame).ok()?;
    NodeId::new(head.from).filter(|_| head.magic == *magic)
}

/// The next sequence number for each receiver. Receivers track a window of 64 numbers. With one counter for all
/// receivers, 63 frames to other nodes would push a delayed frame out of that window.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sequences([u64; NODES_MAX]);

impl Sequences {
    /// For a new nonce: every counter begins at 1.
    pub const fn new() -> Sequences {
        Sequences([0; NODES_MAX])
    }

    /// The sequence number of the next frame to this node.
    pub fn next(&mut self, to: NodeId) -> u64 {
        let last = &mut self.0[to.index()];
        *last += 1;
        *last
    }
}

impl Default for Sequences {
    fn default() -> Sequences {
        Sequences::new()
    }
}
