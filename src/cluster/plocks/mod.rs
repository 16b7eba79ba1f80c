//! POSIX locks of a cluster file system.
//!
//! ```text
//! kernel <-> Client (every node) <-> Server (the coordinator)
//! ```
//!
//! A node *opens* a file at the server before it uses it. A file that no other node has open is *delegated*: the node
//! decides on its locks alone, without the network. When another node opens it, the server *recalls* it with its locks
//! and waiters, and decides itself for as long as the file is *shared*.
//!
//! Two owners never hold conflicting locks (P1). Within a term each file has one table that decides. Between terms:
//!
//! - A node takes answers only from the coordinator of the view that it follows. So once it has reported its files and
//!   locks to one coordinator, no earlier one can give it more.
//! - A coordinator serves only when all members have reported, and only while its view is active. So all nodes outside
//!   the view are proven fenced.
//!
//! None of this needs a clock, or the latest view: a node that lags only delays the others.
//! docs/internals/protocol/plocks.md has all rules.

mod client;
mod doubts;
mod limits;
pub mod report;
mod server;
mod streams;
mod table;
mod waiters;

use self::client::Client;
pub use self::client::Kernel;
pub use self::limits::WINDOW;
use self::report::{ROWS_MAX, Report, RowState};
use self::server::Server;
use self::table::Table;
use self::waiters::{Check, Waiter};
use crate::base::slab::Memory;
use crate::base::{FileId, Incarnation, NodeId, NodeSet, Plock, PlockRequest, View};
use crate::config::Locks;
use crate::wire::plocks::{Body, Frame};

/// The state of the core that POSIX locks follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Membership {
    /// This node's incarnation. It never changes once the node has been a member.
    pub incarnation: Incarnation,
    /// The committed view; `None` if this node is not a member.
    pub view: Option<View>,
    /// The view is active and quorate.
    pub active: bool,
    /// The number of configured nodes.
    pub nodes: u32,
}

impl Membership {
    /// A node that has not joined yet.
    pub const NONE: Membership = Membership { incarnation: Incarnation::NONE, view: None, active: false, nodes: 0 };
}

/// POSIX locks on this node: the client, and the server for the time in which this node is the coordinator.
pub struct Plocks<M: Memory> {
    me: NodeId,
    membership: Membership,
    client: Client<M>,
    server: Server<M>,
}

impl<M: Memory> Plocks<M> {
    /// No locks, and no view yet. Takes all the memory that it will ever use; `None` if there is not enough.
    /// `closes_interrupt`: the kernel reports an interrupted wait by a `Close`, as Linux before 6.6 does.
    pub fn new(me: NodeId, limits: Locks, closes_interrupt: bool) -> Option<Self> {
        let (client, server) = (Client::new(me, limits, closes_interrupt)?, Server::new(&limits)?);
        Some(Plocks { me, membership: Membership::NONE, client, server })
    }

    /// Follows the core. States in between may be skipped.
    pub fn follow(&mut self, membership: &Membership) {
        if self.membership == *membership {
            return;
        }
        self.membership = *membership;
        let Membership { incarnation, view, active, nodes } = membership;
        let view = view.as_ref().filter(|view| view.has_member(self.me, *incarnation));
        self.client.follow(view.map(|view| view.id.term));
        self.server.follow(view.filter(|view| view.coordinator() == Some(self.me)), *active, *nodes);
    }

    /// Is there room for another request? While there is none, requests stay in the kernel.
    pub fn has_room(&self) -> bool {
        self.client.has_room()
    }

    /// The number of requests that have been taken and not answered, with those that wait for a lock.
    pub fn unanswered(&self) -> usize {
        self.client.unanswered()
    }

    /// Takes a request of the kernel, which a process of this user has made. Must be called only if `has_room`.
    pub fn request(&mut self, now_ms: u64, request: PlockRequest, lock: &Plock, user: u32) {
        self.client.request(now_ms, request, lock, user);
    }

    /// Drops all locks and requests of a lockspace that the kernel has left. Must be called before the first request of
    /// its next mount.
    pub fn leave_lockspace(&mut self, now_ms: u64, lockspace: u32, kernel: Kernel<'_>) {
        self.client.leave_lockspace(now_ms, lockspace, kernel);
    }

    /// Handles a frame. `from`: the sender and its incarnation.
    pub fn receive(&mut self, now_ms: u64, from: (NodeId, Incarnation), frame: &Frame, kernel: Kernel<'_>) {
        if frame.incarnation != self.membership.incarnation {
            return;
        }
        match &frame.body {
            Body::ToServer(batch) => self.server.receive(now_ms, from, frame.term, batch),
            Body::ToClient(batch) => self.client.receive(now_ms, from, frame.term, batch, kernel),
        }
    }

    /// Does all that is due. Call this after any of the above, and at the deadline.
    pub fn turn(&mut self, now_ms: u64, send: &mut dyn FnMut(NodeId, &Frame), kernel: Kernel<'_>) {
        self.client.turn(now_ms, kernel);
        while let Some((to, frame)) = &self.client.next(now_ms).or_else(|| self.server.next(now_ms)) {
            if *to != self.me {
                send(*to, frame);
                continue;
            }
            self.receive(now_ms, (self.me, self.membership.incarnation), frame, kernel);
            if matches!(frame.body, Body::ToClient(_)) {
                self.client.turn(now_ms, kernel);
            }
        }
    }

    /// When `turn` has to be called next unless something happens first.
    pub fn deadline_ms(&self) -> Option<u64> {
        [self.client.deadline_ms(), self.server.deadline_ms()].into_iter().flatten().min()
    }

    /// Writes the present state into a report.
    pub fn report(&self, report: &mut Report) {
        let Plocks { client, server, .. } = self;
        let members = self.membership.view.map_or(NodeSet::of(self.me), |view| view.members);
        let (files, delegated) = client.files();
        let pools = members.iter().map(|node| client.usage(node).pool).filter(|pool| *pool > 0);
        report.limits = Locks { max: pools.fold(client.limits().max, u32::min), ..client.limits() };
        report.usages = members.iter().map(|node| (node, client.usage(node))).filter(|it| it.1.entries > 0).collect();
        (report.files, report.delegated) = (files as u32, delegated as u32);
        report.oldest_request_ms = client.oldest_request_ms();
        report.missing_reports = server.missing_reports();
        report.has_overflowed = client.has_overflowed() || server.has_overflowed();
        report.notices = client.notices;
        report.rows.clear();
        report.is_cut_short = false;
        list(&client.table, None, ROWS_MAX - ROWS_MAX.min(2 * server.table.entries()) / 2, report);
        list(&server.table, Some(self.me), ROWS_MAX - report.rows.len(), report);
    }
}

/// Lists at most `most` rows of a table, apart from those of one node. Up to half are waiters, and each lockspace gets
/// an equal part of the rest. A bounded number of rows is looked at, so that a report takes a bounded time.
fn list<M: Memory>(table: &Table<M>, except: Option<NodeId>, most: usize, report: &mut Report) {
    const LOOKED_AT_MAX: usize = 4 * ROWS_MAX;
    let is_listed = |(lock, _): &(Plock, RowState)| Some(lock.node) != except;
    let row = |it: Waiter| (it.lock, if it.check == Check::Deadlock { RowState::Deadlock } else { RowState::Waits });
    let end = report.rows.len() + most;
    report.is_cut_short |= table.entries() > LOOKED_AT_MAX;
    report.list(table.waiters.iter().take(LOOKED_AT_MAX).map(row).filter(is_listed), most / 2);
    let first_from =
        |lockspace| table.locks(FileId { lockspace, inode: 0 }, FileId::LAST).next().map(|it| it.lockspace);
    let lockspaces = || core::iter::successors(first_from(0), |last| first_from(last.checked_add(1)?));
    let count = lockspaces().count();
    for (index, lockspace) in lockspaces().enumerate() {
        let locks = table.locks(FileId { lockspace, inode: 0 }, FileId { lockspace, inode: u64::MAX });
        let rows = locks.take(LOOKED_AT_MAX / count + 1).map(|lock| (lock, RowState::Held)).filter(is_listed);
        report.list(rows, (end - report.rows.len()) / (count - index));
    }
}
