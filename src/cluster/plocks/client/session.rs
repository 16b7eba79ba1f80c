//! The client's exchange with the coordinator of one term.

use core::ops::Bound;

use super::files::{File, Mode};
use super::window::{Op, Stage};
use super::{Client, Kernel};
use crate::base::slab::Memory;
use crate::base::{FileId, Incarnation, NodeId, PlockRequest, PlockResult, PlockUsage, Term};
use crate::cluster::plocks::table::Released;
use crate::cluster::plocks::waiters::Check;
use crate::config::Locks;
use crate::wire::plocks::{Batch, Body, Frame, ToClient, ToServer};

/// The least time between two reports of the usage.
const USAGE_MS: u64 = 1_000;

impl<M: Memory> Client<M> {
    /// Follows the term of this node's view; `None` if the node is not a member.
    pub fn follow(&mut self, term: Option<Term>) {
        self.term = term;
    }

    /// Queues an item for the coordinator of the session. A later session begins with a report instead.
    pub(super) fn send(&mut self, item: ToServer) {
        if let Some(server) = self.session.and_then(|term| term.node) {
            self.streams.push(server, item);
        }
    }

    /// Begins a session with the coordinator of the present term, unless there is one: reports what this node has.
    pub(super) fn connect(&mut self, now_ms: u64) {
        if self.session == self.term {
            return;
        }
        self.session = self.term;
        self.streams.clear();
        self.usages[self.me.index()] = PlockUsage::default();
        for index in 0..self.window.ops.len() {
            let Op { request, lock, stage: Stage::Sent, .. } = self.window.ops[index] else { continue };
            self.window.ops[index].stage = Stage::New;
            match request {
                // Another node may hold these bytes already. The request is sent again for the sake of its answer, and
                // a close for the owner's waiters.
                PlockRequest::Close => self.release_early(now_ms, index),
                PlockRequest::Unlock => {
                    self.release_early(now_ms, index);
                    self.send(ToServer::Unlocks(lock));
                }
                PlockRequest::Lock { .. } if self.table.downgrades(&lock) => self.send(ToServer::Downgrades(lock)),
                _ => {}
            }
        }
        self.each_file(|client, File { opening, mode, .. }| {
            if mode != Mode::Opening {
                client.send(ToServer::Has { file: opening, delegated: mode == Mode::Delegated });
            }
            if mode == Mode::Shared {
                client.send_locks(now_ms, opening.file, true);
            }
        });
        let allowance = self.quota.report();
        self.send(ToServer::Ready { allowance, pool: self.quota.limits.max });
        self.each_file(|client, file| {
            if file.mode == Mode::Opening {
                client.send(ToServer::Open(file.opening));
            }
        });
    }

    /// Removes the range of an unanswered unlock or close from the table.
    fn release_early(&mut self, now_ms: u64, index: usize) {
        let Op { request, mut lock, user, admitted, .. } = self.window.ops[index];
        if request == PlockRequest::Close {
            (lock.start, lock.end) = (0, u64::MAX);
        }
        let before = self.table.entries() + admitted.unwrap_or(0);
        self.table.record(now_ms, PlockRequest::Unlock, &lock, PlockResult::Done);
        self.quota.charge(&lock, user, before, self.table.entries());
        self.window.ops[index].admitted = Some(0);
    }

    fn each_file(&mut self, mut visit: impl FnMut(&mut Self, File)) {
        let mut from = Bound::Unbounded;
        while let Some(file) = self.files.seek(from) {
            from = Bound::Excluded(file.opening.file);
            visit(self, file);
        }
    }

    /// Sends the locks and waiters of a file. `reports`: to a new coordinator, whose predecessor may have granted some
    /// of the waiters, and lost their probes.
    fn send_locks(&mut self, now_ms: u64, file: FileId, reports: bool) {
        let Some(server) = self.session.and_then(|term| term.node) else { return };
        self.table.locks(file, file).for_each(|lock| self.streams.push(server, ToServer::Holds(lock)));
        let mut ticket = 0;
        while let Some(waiter) = { self.table.waiters.of_file(file, ticket, 0).next() } {
            ticket = waiter.ticket + 1;
            self.send(ToServer::Waits(waiter.lock));
            if reports && self.table.downgrades(&waiter.lock) {
                self.send(ToServer::Downgrades(waiter.lock));
            }
            if reports {
                self.table.waiters.mark(&waiter, Check::Pending(now_ms));
            }
        }
    }

    /// Handles a batch of a coordinator.
    pub fn receive(
        &mut self,
        now_ms: u64,
        (node, incarnation): (NodeId, Incarnation),
        term: Term,
        batch: &Batch<ToClient>,
        kernel: Kernel<'_>,
    ) {
        // Only the coordinator that this node follows may grant locks. Locks granted by an earlier or a later one would
        // be missing from the report to this one.
        if self.term != Some(term) || (term.node, term.incarnation) != (Some(node), incarnation) {
            return;
        }
        self.connect(now_ms);
        let items = self.streams.receive(now_ms, node, batch);
        items.iter().for_each(|item| self.carry_out(now_ms, *item, kernel));
        self.streams.taken(now_ms, node, items.len());
    }

    fn carry_out(&mut self, now_ms: u64, item: ToClient, kernel: Kernel<'_>) {
        match item {
            ToClient::Report => {}
            ToClient::Delegated(opening) => {
                let Some(file) = self.files.of(opening) else { return };
                self.files.change(&file, File { mode: Mode::Delegated, ..file });
                // The coordinator ignores the requests that it has not answered by now.
                let ignored = self.window.ops.iter_mut().filter(|op| op.lock.file() == opening.file);
                ignored.filter(|op| op.stage == Stage::Sent).for_each(|op| op.stage = Stage::New);
                self.wake(Released::all(opening.file), kernel);
            }
            ToClient::Shared(opening) | ToClient::Recall(opening) => {
                let Some(file) = self.files.of(opening) else { return };
                self.files.change(&file, File { mode: Mode::Shared, ..file });
                if file.mode == Mode::Delegated {
                    self.send_locks(now_ms, opening.file, false);
                    self.send(ToServer::Returned(opening.file));
                }
            }
            ToClient::Answer { op: number, result } => {
                let is_it = |op: &Op| op.number == number && op.stage == Stage::Sent;
                if let Some(index) = self.window.ops.iter().position(is_it) {
                    self.record(now_ms, index, result, kernel);
                }
            }
            ToClient::Granted(lock) => {
                let before = self.table.entries();
                if self.table.waiters.take(&lock) {
                    self.table.lock(&lock);
                    self.granted(&lock, before, kernel);
                }
            }
            ToClient::Allows { allowance, share } => self.quota.allow(allowance, share),
            ToClient::Usage(node, usage) => self.usages[node.index()] = usage,
            ToClient::Probe(probe) => self.pass_on(now_ms, probe),
        }
    }

    /// The next frame for the coordinator, if one is due.
    pub fn next(&mut self, now_ms: u64) -> Option<(NodeId, Frame)> {
        let term = self.session.filter(|_| self.session == self.term && !self.has_overflowed())?;
        let (to, batch) = self.streams.next(now_ms)?;
        Some((to, Frame { term, incarnation: term.incarnation, body: Body::ToServer(batch) }))
    }

    pub(super) fn send_usage(&mut self, now_ms: u64) {
        self.is_usage_due = true;
        if now_ms < self.usage_ms || self.usage_deadline_ms().is_none() {
            return;
        }
        self.is_usage_due = false;
        let usage = self.usage(self.me);
        if usage != self.usages[self.me.index()] {
            (self.usages[self.me.index()], self.usage_ms) = (usage, now_ms + USAGE_MS);
            self.send(ToServer::Usage(usage));
        }
    }

    pub(super) fn usage_deadline_ms(&self) -> Option<u64> {
        (self.is_usage_due && self.streams.keeps_up(self.session?.node?)).then_some(self.usage_ms)
    }

    /// A node's use of the pool. That of another node is up to a second old.
    pub fn usage(&self, node: NodeId) -> PlockUsage {
        if node != self.me {
            return self.usages[node.index()];
        }
        let [user, owner] = self.quota.largest();
        PlockUsage {
            entries: self.quota.used(),
            pool: self.quota.limits.max,
            deadlocks: self.table.waiters.deadlocks(),
            user,
            owner,
        }
    }

    pub fn limits(&self) -> Locks {
        self.quota.limits
    }

    /// The number of files in use, and of those that are delegated to this node.
    pub fn files(&self) -> (usize, usize) {
        self.files.counts()
    }

    /// Since when the oldest request has waited for the coordinator.
    pub fn oldest_request_ms(&self) -> Option<u64> {
        self.window.ops.first().map(|op| op.since_ms)
    }
}
