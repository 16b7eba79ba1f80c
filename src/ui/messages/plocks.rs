//! The words for POSIX locks, and the conditions that `plocks` and the health share.

use core::fmt::{self, Display, Formatter};

use super::super::snapshot::Snapshot;
use crate::base::KERNEL_USER;
use crate::cluster::plocks::report::{Limit, Notice};

/// A request that has waited this long for the coordinator is not just waiting for a repeated frame.
const STALLED_MS: u64 = 2_000;

/// Do requests of this node wait for the coordinator, or does this node as the coordinator keep them waiting?
pub fn is_stalled(snapshot: &Snapshot<'_>) -> bool {
    let report = snapshot.agent.plocks;
    let waits = report.oldest_request_ms.is_some_and(|since_ms| snapshot.agent.now_ms >= since_ms + STALLED_MS);
    let is_faulty = report.fault.is_some() && !snapshot.agent.lockspaces.is_empty();
    waits || is_faulty || report.has_overflowed || !report.missing_reports.is_empty()
}

/// `user 1000`, or the words for the kernel's own requests.
pub struct User(pub u32);

impl Display for User {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if self.0 == KERNEL_USER { f.write_str("the NFS server") } else { write!(f, "user {}", self.0) }
    }
}

/// The sentences of an event.
pub fn notice(notice: Notice, f: &mut Formatter<'_>) -> fmt::Result {
    let (outcome, pid, user, limit) = match notice {
        Notice::Refused { pid, user, limit } => ("A POSIX lock failed with ENOLCK", pid, user, limit),
        Notice::NotSplit { pid, user, limit } => ("The middle of a POSIX lock stays locked", pid, user, limit),
        Notice::Deadlock { pid, inode } => {
            return write!(f, "Process {pid} is in a deadlock: it waits for a POSIX lock of inode {inode}.");
        }
    };
    let key = match limit {
        Limit::Owner => "max_per_owner",
        Limit::User => "max_per_user",
        Limit::Pool => "max",
    };
    let user = User(user);
    write!(f, "{outcome}: process {pid} of {user} has met locks.{key}. `plocks` names the largest holders.")
}
