//! The main loop's interface to the thread that serves POSIX locks.
//!
//! Any user can keep that thread busy, so it has ordinary priority and a port of its own, and the main loop never waits
//! for it: the loop only *tries* the mutexes between them, and comes back later if the thread has one.

mod answers;
mod link;
mod thread;
mod users;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use self::link::Link;
use self::thread::{Mailbox, Orders, Thread};
use crate::agent::dlm::lockspaces::table::ENTRIES_MAX;
use crate::agent::net::peers::Contacts;
use crate::base::{NodeId, Nonce};
use crate::cluster::plocks::report::{Notice, Notices, Report};
use crate::cluster::plocks::{Membership, Plocks};
use crate::config::{Cluster, Locks};
use crate::drv::dlm::plock::{self, Device};
use crate::drv::file_error::FileError;

/// The addresses, nonces and keys of the members are compared with those that the thread has at this interval.
const CONTACTS_MS: u64 = 1_000;
/// Any user can cause notices, and they must not displace other events from the log. So the least time between two of a
/// kind doubles with each, from the first value on, until there has been none for the second.
const NOTICE_MS: u64 = 60_000;
const NOTICE_QUIET_MS: u64 = 24 * 3_600_000;

/// The last event of a kind of notice.
#[derive(Default)]
struct Logged {
    /// The number of notices until then.
    count: u64,
    at_ms: u64,
    /// The least time until the next event.
    pause_ms: u64,
}

/// The thread, and what has been exchanged with it.
pub struct PlockThread {
    mailbox: Arc<Mailbox>,
    /// The latest orders, and whether the thread has yet to get them.
    orders: Box<Orders>,
    is_pending: bool,
    contacts_ms: u64,
    /// Ids of the lockspaces that the kernel had joined at the last look.
    joined: heapless::Vec<u32, ENTRIES_MAX>,
    logged: [Logged; Notices::KINDS],
}

impl PlockThread {
    /// Reserves the pool and starts the thread. A node without a `device` has no locks of its own, but
    /// it may become the coordinator of nodes that have. Until then it touches no page of the pool.
    pub fn start(
        cluster: &Cluster,
        me: NodeId,
        nonce: Nonce,
        device: Option<Result<Device, FileError>>,
    ) -> io::Result<PlockThread> {
        // A smaller pool is better than a node that stays out. Strict overcommit may refuse the address space.
        let mut sizes = core::iter::successors(Some(cluster.locks.max), |max| Some(max / 2).filter(|max| *max > 0));
        let reserve = |max| {
            let plocks = Plocks::new(me, Locks { max, ..cluster.locks }, !plock::kernel_cancels()).map(Box::new);
            plocks.or_else(|| {
                log::error!("cannot reserve memory for {max} POSIX locks, and tries half; lower locks.max");
                None
            })
        };
        let plocks = sizes.find_map(reserve).ok_or(io::ErrorKind::OutOfMemory)?;
        let mailbox = Arc::new(Mailbox::new(cluster.locks)?);
        Thread::new(plocks, Link::new(cluster, me, nonce), device, Arc::clone(&mailbox)).spawn()?;
        Ok(PlockThread {
            mailbox,
            orders: Box::new(Orders::NONE),
            is_pending: false,
            contacts_ms: 0,
            joined: heapless::Vec::new(),
            logged: Default::default(),
        })
    }

    /// Passes on the membership, and the contacts of the members.
    pub fn follow(&mut self, now_ms: u64, membership: &Membership, contacts: impl FnOnce() -> Contacts) {
        if self.orders.membership != *membership || now_ms >= self.contacts_ms {
            let orders = Orders { membership: *membership, contacts: contacts() };
            self.is_pending |= *self.orders != orders;
            (*self.orders, self.contacts_ms) = (orders, now_ms + CONTACTS_MS);
        }
        self.is_pending = self.is_pending && !self.mailbox.try_post(&self.orders);
    }

    /// Has `follow` to be called again soon, because the thread had the mailbox?
    pub fn is_pending(&self) -> bool {
        self.is_pending
    }

    /// Tells the thread which lockspaces the kernel has left, before the main loop can join one again.
    pub fn follow_lockspaces(&mut self, joined: heapless::Vec<u32, ENTRIES_MAX>) {
        if joined != self.joined {
            self.joined.iter().filter(|id| !joined.contains(id)).for_each(|id| self.mailbox.post_left(*id));
            self.joined = joined;
        }
    }

    /// The kernel is leaving a lockspace. It may join it again before `follow_lockspaces` has seen it gone.
    pub fn leave_lockspace(&self, id: u32) {
        self.mailbox.post_left(id);
    }

    /// Takes the thread's latest report, if it is available. Calls `log` with the notices that are due.
    pub fn collect(&mut self, now_ms: u64, report: &mut Report, log: &mut dyn FnMut(Notice)) {
        self.mailbox.try_collect(report);
        for (&(count, last), logged) in report.notices.0.iter().zip(&mut self.logged) {
            if let Some(notice) = last.filter(|_| count != logged.count && now_ms >= logged.at_ms + logged.pause_ms) {
                let doubled_ms = if now_ms < logged.at_ms + NOTICE_QUIET_MS { 2 * logged.pause_ms } else { 0 };
                *logged = Logged { count, at_ms: now_ms, pause_ms: doubled_ms.max(NOTICE_MS) };
                log(notice);
            }
        }
    }
}

impl Drop for PlockThread {
    fn drop(&mut self) {
        self.mailbox.closed.store(true, Ordering::SeqCst);
        self.mailbox.ring();
    }
}

#[cfg(test)]
mod tests;
