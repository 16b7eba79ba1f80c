//! The requests that wait for a lock, by file in the order of their arrival, and by owner.

use core::ops::Bound;

use crate::base::slab::Memory;
use crate::base::tree::{Item, Tree};
use crate::base::{FileId, NodeId, Plock};

/// A request that is blocked by a conflicting lock.
#[derive(Debug, Clone, Copy)]
pub struct Waiter {
    /// The requested lock.
    pub lock: Plock,
    /// Increases with every waiter of a table.
    pub ticket: u64,
    /// Only the waiter's own node keeps this up to date.
    pub check: Check,
}

/// The search for a deadlock that a waiter is part of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Check {
    /// It has not begun. The request has waited since this time.
    Pending(u64),
    /// A probe was sent, and has not come back.
    Probed,
    /// The probe has come back.
    Deadlock,
}

/// A ticket and its lock.
#[derive(Clone, Copy)]
struct ByFile(u64, Plock);

impl Item for ByFile {
    type Key = (FileId, u64);

    fn key(&self) -> Self::Key {
        (self.1.file(), self.0)
    }

    fn weight(&self) -> u64 {
        self.1.end
    }
}

impl Item for Waiter {
    type Key = (NodeId, u64, FileId, u64);

    fn key(&self) -> Self::Key {
        (self.lock.node, self.lock.owner, self.lock.file(), self.ticket)
    }

    /// The heaviest waiter is the next to be checked.
    fn weight(&self) -> u64 {
        if let Check::Pending(since_ms) = self.check { u64::MAX - since_ms } else { 0 }
    }
}

/// The waiters of a table.
pub struct Waiters<M: Memory> {
    by_file: Tree<ByFile, M>,
    by_owner: Tree<Waiter, M>,
    ticket: u64,
    deadlocks: u32,
}

impl<M: Memory> Waiters<M> {
    /// Room for this many.
    pub fn new(capacity: usize) -> Option<Self> {
        Some(Waiters { by_file: Tree::new(capacity)?, by_owner: Tree::new(capacity)?, ticket: 0, deadlocks: 0 })
    }

    /// The number of waiters.
    pub fn count(&self) -> usize {
        self.by_owner.count()
    }

    /// The number of those that were found in a deadlock.
    pub fn deadlocks(&self) -> u32 {
        self.deadlocks
    }

    /// Has a waiter been lost for lack of room?
    pub fn has_overflowed(&self) -> bool {
        self.by_owner.has_overflowed()
    }

    /// Removes all.
    pub fn clear(&mut self) {
        self.by_file.clear();
        self.by_owner.clear();
        self.deadlocks = 0;
    }

    /// Has this file a waiter?
    pub fn has(&self, file: FileId) -> bool {
        self.by_file.seek(Bound::Included((file, 0)), 0).is_some_and(|ByFile(_, lock)| lock.file() == file)
    }

    /// All waiters, by owner.
    pub fn iter(&self) -> impl Iterator<Item = Waiter> {
        self.by_owner.iter()
    }

    /// The waiters of a file from this ticket on whose ranges do not end before `start`, oldest first.
    pub fn of_file(&self, file: FileId, ticket: u64, start: u64) -> impl Iterator<Item = Waiter> {
        let found = self.by_file.range((file, ticket)..=(file, u64::MAX), start);
        found.filter_map(move |ByFile(ticket, lock)| self.by_owner.get((lock.node, lock.owner, file, ticket)))
    }

    /// The waiters of an owner, in all files.
    pub fn of_owner(&self, node: NodeId, owner: u64) -> impl Iterator<Item = Waiter> {
        self.by_owner.range((node, owner, FileId::FIRST, 0)..=(node, owner, FileId::LAST, u64::MAX), 0)
    }

    /// The waiters of the same owner in the same file, oldest first.
    pub fn siblings(&self, lock: &Plock) -> impl Iterator<Item = Waiter> {
        let key = |ticket: u64| (lock.node, lock.owner, lock.file(), ticket);
        self.by_owner.range(key(0)..=key(u64::MAX), 0)
    }

    /// The oldest waiter for exactly this lock. The kernel cannot tell equal ones apart either.
    pub fn find(&self, lock: &Plock) -> Option<Waiter> {
        self.siblings(lock).find(|waiter| waiter.lock == *lock)
    }

    /// The waiter that has waited longest without a check, and since when.
    pub fn unchecked(&self) -> Option<(Waiter, u64)> {
        let waiter = self.by_owner.heaviest()?;
        if let Check::Pending(since_ms) = waiter.check { Some((waiter, since_ms)) } else { None }
    }

    /// Queues a request.
    pub fn add(&mut self, now_ms: u64, lock: &Plock) {
        self.ticket += 1;
        self.by_file.put(ByFile(self.ticket, *lock));
        self.by_owner.put(Waiter { lock: *lock, ticket: self.ticket, check: Check::Pending(now_ms) });
    }

    /// Records the progress of a check. A waiter that was found in a deadlock stays so.
    pub fn mark(&mut self, waiter: &Waiter, check: Check) {
        if waiter.check != Check::Deadlock {
            self.deadlocks += u32::from(check == Check::Deadlock);
            self.by_owner.put(Waiter { check, ..*waiter });
        }
    }

    /// Removes the oldest waiter for exactly this lock. False if there is none.
    pub fn take(&mut self, lock: &Plock) -> bool {
        self.find(lock).inspect(|waiter| self.remove(waiter)).is_some()
    }

    /// Removes a waiter.
    pub fn remove(&mut self, waiter: &Waiter) {
        self.by_file.remove((waiter.lock.file(), waiter.ticket));
        self.by_owner.remove(waiter.key());
        self.deadlocks -= u32::from(waiter.check == Check::Deadlock);
    }

    /// Removes a node's waiters in a file.
    pub fn remove_node(&mut self, file: FileId, node: NodeId) {
        let mut ticket = 0;
        while let Some(waiter) = { self.of_file(file, ticket, 0).find(|waiter| waiter.lock.node == node) } {
            ticket = waiter.ticket;
            self.remove(&waiter);
        }
    }
}
