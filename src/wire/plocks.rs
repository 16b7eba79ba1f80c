//! The frames of POSIX locks. They have a port and a thread of their own, and never reach the core.
//!
//! They use the [envelope] of all frames with a magic of their own, so that neither kind passes for
//! the other. Its sequence is 0: the items are numbered instead, and a replayed frame has no new one.

use heapless::Vec;
use serde::{Deserialize, Serialize};
use zerocopy::FromBytes;

use super::envelope::{self, Envelope, HEAD_BYTES, HeadBytes, MESSAGE_BYTES_MAX, TAG_BYTES};
use crate::base::limits::FRAME_BYTES_MAX;
use crate::base::{FileId, Incarnation, Key, NodeId, Plock, PlockRequest, PlockResult, PlockUsage, Term};

/// First bytes of every frame.
pub const MAGIC: &[u8; 3] = b"QRL";
/// Items in a frame. Fewer fit if they are large.
pub const ITEMS_MAX: usize = 48;
/// Bytes of the items of a frame. The rest of it takes at most 44.
pub const ITEMS_BYTES_MAX: usize = MESSAGE_BYTES_MAX - 44;

/// A frame between a member and the coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Frame {
    /// The coordinator's term. Each term has new streams.
    pub term: Term,
    /// The receiver's incarnation that the frame is for.
    pub incarnation: Incarnation,
    /// The content.
    pub body: Body,
}

/// The content of a frame, by its direction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    /// From a member.
    ToServer(Batch<ToServer>),
    /// From the coordinator.
    ToClient(Batch<ToClient>),
}

/// A piece of a stream, and the acknowledgement for the opposite one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch<T> {
    /// The position of the first item in the stream, from 0.
    pub first: u64,
    /// The number of items that the sender has taken from the opposite stream.
    pub received: u64,
    /// The items; none in a mere acknowledgement.
    pub items: Vec<T, ITEMS_MAX>,
}

/// An item from a member. The stream of each term begins with its report, which ends with `Ready`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToServer {
    /// Report: the member has opened this file in an earlier term.
    Has {
        /// The file.
        file: Opening,
        /// The file is delegated to it. Otherwise it is shared, and its locks and waiters follow.
        delegated: bool,
    },
    /// Report, or return of a file: a lock that is held.
    Holds(Plock),
    /// Report, or return of a file: a request that waits.
    Waits(Plock),
    /// Report: an unanswered request for a read lock that would replace a write lock of its owner.
    Downgrades(Plock),
    /// Report: an unanswered unlock. It may have taken a part of a lock whose grant was lost too.
    Unlocks(Plock),
    /// The end of the report.
    Ready {
        /// The entries of the pool that the member may use.
        allowance: u32,
        /// The size of the member's own pool.
        pool: u32,
    },
    /// The member wants to use a file. Answered by `Delegated` or `Shared`.
    Open(Opening),
    /// The member has no more use for a file, and no lock in it.
    Close(FileId),
    /// After `Recall`: all locks and waiters of the file have been sent.
    Returned(FileId),
    /// A request for a shared file. Answered by `Answer`, unless the file has been delegated meanwhile.
    Request {
        /// The member's number for the request.
        op: u32,
        /// The operation.
        request: PlockRequest,
        /// The byte range.
        lock: Plock,
    },
    /// The member asks for this allowance, or has lowered its own to it. Answered by `Allows`.
    Wants(u32),
    /// For display.
    Usage(PlockUsage),
    /// Asks who blocks the probe's request.
    Probe(Probe),
}

/// An item from the coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToClient {
    /// Asks for the report. Nothing is sent in a cluster in which no process has used a lock.
    Report,
    /// No other member uses the file: the receiver decides on its locks from now on.
    Delegated(Opening),
    /// Other members use the file too: the coordinator decides.
    Shared(Opening),
    /// Another member wants a delegated file.
    Recall(Opening),
    /// The result of a request.
    Answer {
        /// The member's number for the request.
        op: u32,
        /// The result.
        result: PlockResult,
    },
    /// A request that was queued has got its lock.
    Granted(Plock),
    /// The answer to `Wants`.
    Allows {
        /// The entries of the pool that the member may use.
        allowance: u32,
        /// The entries that are kept for each node, whatever the others use.
        share: u32,
    },
    /// For display: the use of the pool by another member.
    Usage(NodeId, PlockUsage),
    /// The probe's lock, which is the receiver's, blocks a request.
    Probe(Probe),
}

/// A member's use of a file from an `Open` to a `Close`. Items about an earlier use may still be on their way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opening {
    /// The file.
    pub file: FileId,
    /// The member's number for this use.
    pub number: u32,
}

/// Follows a chain of waiting owners. If it comes back to its origin, they are in a deadlock (Chandy, Misra and Haas,
/// "Distributed Deadlock Detection", 1983).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// The node of the request from which the probe has started.
    pub node: NodeId,
    /// The owner of that request.
    pub owner: u64,
    /// That node's number for it.
    pub ticket: u64,
    /// The number of owners that the probe may still visit.
    pub hops: u8,
    /// The request or the lock at which the probe has arrived.
    pub lock: Plock,
}

/// The bytes that an item takes in a frame.
pub fn encoded_bytes(item: &impl Serialize) -> usize {
    postcard::serialized_size(item).unwrap_or(ITEMS_BYTES_MAX)
}

/// Encodes and signs a frame; returns its length. `None` if its items take more than [`ITEMS_BYTES_MAX`].
pub fn seal(key: &Key, envelope: &Envelope, frame: &Frame, bytes: &mut [u8; FRAME_BYTES_MAX]) -> Option<usize> {
    envelope::wrap(MAGIC, key, envelope, frame, bytes)
}

/// Decodes a frame if it has exactly the envelope that is expected, and is signed with one of the keys.
pub fn open<'a>(mut keys: impl Iterator<Item = &'a Key>, expected: &Envelope, bytes: &[u8]) -> Option<Frame> {
    let (signed, tag) = bytes.split_last_chunk::<TAG_BYTES>()?;
    let (head, _) = HeadBytes::ref_from_prefix(signed).ok()?;
    let is_valid = *head == HeadBytes::new(MAGIC, expected) && keys.any(|key| key.verifies(&[signed], tag));
    is_valid.then(|| envelope::decode(&signed[HEAD_BYTES..])).flatten()
}
