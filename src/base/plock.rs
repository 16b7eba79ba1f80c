//! POSIX locks (fcntl) on cluster file systems: byte ranges of files, locked by processes on all nodes.

use serde::{Deserialize, Serialize};

use super::NodeId;

/// A file of a cluster file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FileId {
    /// The file system's lockspace, as `LockspaceName::id`.
    pub lockspace: u32,
    /// Inode number.
    pub inode: u64,
}

impl FileId {
    /// No file comes before this one.
    pub const FIRST: FileId = FileId { lockspace: 0, inode: 0 };
    /// No file comes after this one.
    pub const LAST: FileId = FileId { lockspace: u32::MAX, inode: u64::MAX };
}

/// A byte range of a file that a process has locked or requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Plock {
    /// The file system's lockspace, as `LockspaceName::id`.
    pub lockspace: u32,
    /// Inode number of the file.
    pub inode: u64,
    /// The node of the process.
    pub node: NodeId,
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
    /// The file.
    pub const fn file(&self) -> FileId {
        FileId { lockspace: self.lockspace, inode: self.inode }
    }

    /// True if both have the same owner and are in the same file.
    pub fn is_sibling(&self, other: &Plock) -> bool {
        self.owner == other.owner && self.node == other.node && self.file() == other.file()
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
    /// Release the range.
    Unlock,
    /// The kernel has already dropped all the owner's locks on this file, because it was closed or a blocking request
    /// was interrupted. The range is meaningless and the kernel expects no answer.
    Close,
    /// Report a conflicting lock (F_GETLK).
    Get,
    /// Cancel exactly this blocking request after a signal. Kernels from Linux 6.6 on send this; older ones send
    /// `Close`.
    Cancel,
    /// An operation (`optype`) unknown to this release. It is refused.
    Other(u8),
}

/// The result of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PlockResult {
    /// Locked, unlocked, or cancelled.
    Done,
    /// A conflicting lock exists and the request was not blocking (EAGAIN), or the file was closed while the request
    /// waited (EINTR).
    Busy,
    /// The request waits for a conflicting lock. The kernel is never told this.
    Queued,
    /// A limit of `[locks]` is reached (ENOLCK).
    NoRoom,
    /// The wait is part of a deadlock (EDEADLK).
    Deadlock,
    /// Answer to `Get`: no conflicting lock. Answer to `Cancel`: no such request waits, because the lock was granted
    /// before.
    Free,
    /// Answer to `Get`: the conflicting lock with the lowest offset.
    Conflict(Plock),
}

/// The user who is charged for the locks of NFS clients, and of other requests that no process has made.
pub const KERNEL_USER: u32 = u32::MAX;

/// A user or a lock owner, with the entries of the pool that it uses on its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct PlockHolder {
    /// The effective user id, or [`KERNEL_USER`].
    pub user: u32,
    /// The process that took the first of the entries.
    pub pid: u32,
    /// A lock is one entry, and a request that waits is two.
    pub entries: u32,
}

/// A node's use of the pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct PlockUsage {
    /// The entries of all its processes.
    pub entries: u32,
    /// The size of its own pool. The smallest one counts for all.
    pub pool: u32,
    /// Its waiting requests that were found in a deadlock.
    pub deadlocks: u32,
    /// The user with the most entries.
    pub user: PlockHolder,
    /// The lock owner with the most entries.
    pub owner: PlockHolder,
}
