//! POSIX locks (fcntl) on cluster file systems: byte ranges of files, locked by processes on all nodes.

use serde::{Deserialize, Serialize};

use super::NodeId;

/// A byte range of a file that a process has locked or requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Plock {
    /// The file system's lockspace, as `LockspaceName::id`.
    pub lockspace: u32,
    /// Inode number of the file.
    pub inode: u64,
    /// The kernel's number for the lock owner; unique on its node and shared by all threads of a process.
    pub owner: u64,
    /// Process id, for display only.
    pub pid: u32,
    /// True for a write lock, which excludes all other locks on the range. A read lock excludes only write locks.
    pub exclusive: bool,
    /// First byte of the range.
    pub start: u64,
    /// Last byte of the range, inclusive; `i64::MAX` means to the end of the file.
    pub end: u64,
}

impl Plock {
    /// True if both are locks on the same file.
    pub fn same_file(&self, other: &Plock) -> bool {
        (self.lockspace, self.inode) == (other.lockspace, other.inode)
    }

    /// True if both cover a common byte of the same file.
    pub fn overlaps(&self, other: &Plock) -> bool {
        self.same_file(other) && self.start <= other.end && other.start <= self.end
    }
}

/// A request of a process for a byte range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PlockRequest {
    /// Acquire the lock.
    Lock {
        /// Block until conflicting locks are released.
        waits: bool,
    },
    /// Release the lock.
    Unlock {
        /// The kernel has already dropped all the owner's locks on this file, because it was closed or a blocking
        /// request was interrupted. The range is meaningless and the kernel expects no answer.
        closes: bool,
    },
    /// Report a conflicting lock (F_GETLK).
    Get,
    /// Cancel exactly this blocking request after a signal. Kernels from Linux 6.6 on send this; older ones send an
    /// unlock with `closes`.
    Cancel,
    /// An operation (`optype`) unknown to this release. It is refused.
    Other(u8),
}

/// One entry of the ordered stream from a node to the lock server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PlockItem {
    /// The node still holds this lock from an earlier term.
    Holds(Plock),
    /// All `Holds` entries have been sent.
    Ready,
    /// A new request.
    Request {
        /// The sender's number for the request.
        op: u32,
        /// The operation.
        request: PlockRequest,
        /// The byte range.
        lock: Plock,
    },
    /// The node has left this lockspace (`LockspaceName::id`) and dropped all its locks and requests there.
    Leaves(u32),
}

/// One entry of the ordered stream from the lock server to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PlockAnswer {
    /// The node's number for the request.
    pub op: u32,
    /// The result.
    pub result: PlockResult,
}

/// The result of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PlockResult {
    /// Locked, or unlocked.
    Done,
    /// A conflicting lock exists and the request was not blocking (EAGAIN), or the file was closed while the request
    /// waited (EINTR).
    Busy,
    /// A lock table is full (ENOLCK).
    NoRoom,
    /// Answer to `Get`: no conflicting lock. Answer to `Cancel`: no such request waits, because the lock was granted
    /// before.
    Free,
    /// Answer to `Get`: a conflicting lock.
    Conflict {
        /// The node that holds it.
        node: NodeId,
        /// The conflicting lock.
        lock: Plock,
    },
}

/// Entries per message.
pub const PLOCK_ITEMS: usize = 8;
