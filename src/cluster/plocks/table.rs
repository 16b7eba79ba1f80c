//! A table of POSIX locks, and of the requests that wait for them.
//!
//! A range belongs to its owner, not to the call that locked it. A new lock replaces the owner's existing ones in its
//! range, whether for reading or for writing, and an unlock removes the range from them. So the locks of one owner
//! never overlap, and one call may split a lock into two.
//!
//! The search for a conflict costs O(log n). A lock or an unlock costs that again for each of the owner's own locks in
//! its range.

use core::ops::Bound;

use super::waiters::{Waiter, Waiters};
use crate::base::slab::Memory;
use crate::base::tree::{Item, Tree};
use crate::base::{FileId, NodeId, Plock, PlockRequest, PlockResult};

/// The entries of the pool that a waiting request takes: its lock may split another one of its owner.
pub const WAITER_ENTRIES: usize = 2;

/// A lock in the interval tree that finds conflicts. Read locks are kept apart, so that a reader need not pass them.
#[derive(Clone, Copy)]
struct ByRange(Plock);

impl Item for ByRange {
    type Key = (FileId, bool, u64, u8, u64);

    fn key(&self) -> Self::Key {
        let ByRange(lock) = self;
        (lock.file(), lock.exclusive, lock.start, lock.node.get(), lock.owner)
    }

    fn weight(&self) -> u64 {
        self.0.end
    }

    fn is_alike(&self, other: &Self) -> bool {
        self.0.is_sibling(&other.0)
    }
}

/// A lock among those of its owner. They do not overlap, so their ends are in order too.
#[derive(Clone, Copy)]
struct ByOwner(Plock);

impl Item for ByOwner {
    type Key = (FileId, u8, u64, u64);

    fn key(&self) -> Self::Key {
        let ByOwner(lock) = self;
        (lock.file(), lock.node.get(), lock.owner, lock.end)
    }
}

/// Bytes of a file that have been released, and how far the search for requests that wait for them has come.
#[derive(Debug, Clone, Copy)]
pub struct Released {
    file: FileId,
    start: u64,
    end: u64,
    /// Earlier waiters have been looked at.
    ticket: u64,
    /// A write lock that has taken all the bytes. Only its owner's other requests can still be granted.
    taken_by: Option<Plock>,
    /// The first and last byte that the grants of this search have released in turn. They get one search together.
    next: Option<(u64, u64)>,
}

impl Released {
    /// Any byte of this file may have been released.
    pub const fn all(file: FileId) -> Released {
        Released { file, start: 0, end: u64::MAX, ticket: 0, taken_by: None, next: None }
    }

    /// A new search, in a range that covers both.
    fn with(self, other: Option<Released>) -> Released {
        let Released { start, end, .. } = other.unwrap_or(self);
        Released { start: start.min(self.start), end: end.max(self.end), ..Released::all(self.file) }
    }

    /// The search that follows this one.
    fn following(&self) -> Option<Released> {
        self.next.map(|(start, end)| Released { start, end, ..Released::all(self.file) })
    }
}

/// The locks and the waiters.
pub struct Table<M: Memory> {
    by_range: Tree<ByRange, M>,
    by_owner: Tree<ByOwner, M>,
    /// The requests that wait.
    pub waiters: Waiters<M>,
}

impl<M: Memory> Table<M> {
    /// An empty table for this many entries.
    pub fn new(entries: usize) -> Option<Self> {
        let waiters = Waiters::new(entries / WAITER_ENTRIES)?;
        Some(Table { by_range: Tree::new(entries)?, by_owner: Tree::new(entries)?, waiters })
    }

    /// The entries of the pool in use.
    pub fn entries(&self) -> usize {
        self.by_owner.count() + WAITER_ENTRIES * self.waiters.count()
    }

    /// Has a lock or a waiter been lost for lack of room?
    pub fn has_overflowed(&self) -> bool {
        self.by_owner.has_overflowed() || self.waiters.has_overflowed()
    }

    /// Removes everything.
    pub fn clear(&mut self) {
        self.by_range.clear();
        self.by_owner.clear();
        self.waiters.clear();
    }

    /// The locks of these files, by file and owner.
    pub fn locks(&self, first: FileId, last: FileId) -> impl Iterator<Item = Plock> {
        self.by_owner.range((first, 0, 0, 0)..=(last, u8::MAX, 0, 0), 0).map(|ByOwner(lock)| lock)
    }

    /// Is there a lock or a waiter in this file?
    pub fn has(&self, file: FileId) -> bool {
        let first = self.by_owner.seek(Bound::Included((file, 0, 0, 0)), 0);
        first.is_some_and(|ByOwner(lock)| lock.file() == file) || self.waiters.has(file)
    }

    /// The lock of another owner with the lowest offset that conflicts with this one.
    pub fn conflict(&self, lock: &Plock) -> Option<Plock> {
        let first = |exclusive: bool| {
            let from = Bound::Included((lock.file(), exclusive, 0, 0, 0));
            let ByRange(other) = self.by_range.seek_unlike(from, lock.start, &ByRange(*lock))?;
            (other.file() == lock.file() && other.exclusive == exclusive && other.start <= lock.end).then_some(other)
        };
        match (first(true), if lock.exclusive { first(false) } else { None }) {
            (Some(writer), Some(reader)) if reader.start < writer.start => Some(reader),
            (writer, reader) => writer.or(reader),
        }
    }

    /// Would this read lock replace a write lock of its owner, and so release bytes for other readers?
    pub fn downgrades(&self, lock: &Plock) -> bool {
        !lock.exclusive && self.siblings(lock, lock.start, lock.end).any(|own| own.exclusive)
    }

    /// The most entries that this request can add.
    pub fn growth(&self, request: PlockRequest, lock: &Plock) -> usize {
        let cut = |range: &Plock, adds: usize| {
            let own = self.siblings(range, range.start, range.end);
            let (before, after) = own.fold((0, adds), |(before, after), own| {
                (before + 1, after + usize::from(own.start < range.start) + usize::from(own.end > range.end))
            });
            after.saturating_sub(before)
        };
        match request {
            PlockRequest::Lock { waits: true } => WAITER_ENTRIES,
            PlockRequest::Lock { waits: false } => cut(&self.merged(lock), 1),
            PlockRequest::Unlock => cut(lock, 0),
            _ => 0,
        }
    }

    /// The result of a request. It changes nothing until it is [recorded](Self::record).
    pub fn decide(&self, request: PlockRequest, lock: &Plock) -> PlockResult {
        match request {
            PlockRequest::Lock { waits } => match self.conflict(lock) {
                None => PlockResult::Done,
                Some(_) if waits => PlockResult::Queued,
                Some(_) => PlockResult::Busy,
            },
            PlockRequest::Unlock | PlockRequest::Close => PlockResult::Done,
            PlockRequest::Get => self.conflict(lock).map_or(PlockResult::Free, PlockResult::Conflict),
            PlockRequest::Cancel => self.waiters.find(lock).map_or(PlockResult::Free, |_| PlockResult::Done),
            PlockRequest::Other(_) => PlockResult::NoRoom,
        }
    }

    /// Changes the table by the result of a request. Returns the bytes that others may get now.
    pub fn record(
        &mut self,
        now_ms: u64,
        request: PlockRequest,
        lock: &Plock,
        result: PlockResult,
    ) -> Option<Released> {
        match (request, result) {
            (PlockRequest::Lock { .. }, PlockResult::Done) => return self.lock(lock),
            (PlockRequest::Lock { .. }, PlockResult::Queued) => self.waiters.add(now_ms, lock),
            (PlockRequest::Unlock, PlockResult::Done) => return self.cut(lock, |_| true),
            (PlockRequest::Cancel, PlockResult::Done) => _ = self.waiters.take(lock),
            (PlockRequest::Close, PlockResult::Done) => {
                // A lock that another thread got after the close would never be released.
                while let Some(waiter) = { self.waiters.siblings(lock).next() } {
                    self.waiters.remove(&waiter);
                }
                return self.cut(&Plock { start: 0, end: u64::MAX, ..*lock }, |_| true);
            }
            _ => {}
        }
        None
    }

    /// Adds a lock, whatever others hold. Returns the bytes that it has released for readers.
    pub fn lock(&mut self, lock: &Plock) -> Option<Released> {
        let whole = self.merged(lock);
        let released = self.cut(&whole, |own| own.exclusive && !lock.exclusive);
        self.insert(whole);
        released
    }

    /// Grants the oldest request that waits for the released bytes and has no conflict left, and returns its lock. Call
    /// this until it returns `None`.
    pub fn grant_next(&mut self, released: &mut Released) -> Option<Plock> {
        if self.waiters.count() == 0 {
            return None;
        }
        let waiter = self.first_free(released).or_else(|| {
            *released = released.following()?;
            self.first_free(released)
        })?;
        let Waiter { lock, ticket, .. } = waiter;
        self.waiters.remove(&waiter);
        released.ticket = ticket;
        if lock.exclusive && lock.start <= released.start && lock.end >= released.end {
            released.taken_by = Some(lock);
        }
        if let Some(more) = self.lock(&lock) {
            let Released { start, end, .. } = more.with(released.following());
            released.next = Some((start, end));
        }
        Some(lock)
    }

    fn first_free(&self, released: &Released) -> Option<Waiter> {
        let is_free = |waiter: &Waiter| waiter.lock.start <= released.end && self.conflict(&waiter.lock).is_none();
        match &released.taken_by {
            Some(lock) => self.waiters.siblings(lock).find(is_free),
            None => self.waiters.of_file(released.file, released.ticket, released.start).find(is_free),
        }
    }

    /// Removes a node's locks and waiters in a file.
    pub fn remove_node(&mut self, file: FileId, node: NodeId) {
        let keys = (file, node.get(), 0, 0)..=(file, node.get(), u64::MAX, u64::MAX);
        while let Some(ByOwner(lock)) = { self.by_owner.range(keys.clone(), 0).next() } {
            self.remove(lock);
        }
        self.waiters.remove_node(file, node);
    }

    /// The locks of the same owner that have a byte in this range.
    fn siblings(&self, lock: &Plock, start: u64, end: u64) -> impl Iterator<Item = Plock> {
        let mut next = Some(start);
        core::iter::from_fn(move || {
            let ByOwner(own) =
                self.by_owner.seek(Bound::Included((lock.file(), lock.node.get(), lock.owner, next?)), 0)?;
            next = own.end.checked_add(1).filter(|next| *next <= end);
            (own.is_sibling(lock) && own.start <= end).then_some(own)
        })
    }

    /// The lock, extended by the owner's locks of the same kind that touch it.
    fn merged(&self, lock: &Plock) -> Plock {
        let touching = self.siblings(lock, lock.start.saturating_sub(1), lock.end.saturating_add(1));
        touching.filter(|own| own.exclusive == lock.exclusive).fold(*lock, |whole, own| Plock {
            start: whole.start.min(own.start),
            end: whole.end.max(own.end),
            ..whole
        })
    }

    /// Removes a range from its owner's locks. Returns the bytes that it takes from those for which `counts` is true.
    fn cut(&mut self, range: &Plock, counts: impl Fn(&Plock) -> bool) -> Option<Released> {
        let mut released = None;
        while let Some(own) = { self.siblings(range, range.start, range.end).next() } {
            self.remove(own);
            if own.start < range.start {
                self.insert(Plock { end: range.start - 1, ..own });
            }
            if own.end > range.end {
                self.insert(Plock { start: range.end + 1, ..own });
            }
            if counts(&own) {
                let (start, end) = (own.start.max(range.start), own.end.min(range.end));
                released = Some(Released { start, end, ..Released::all(own.file()) }.with(released));
            }
        }
        released
    }

    fn insert(&mut self, lock: Plock) {
        self.by_range.put(ByRange(lock));
        self.by_owner.put(ByOwner(lock));
    }

    fn remove(&mut self, lock: Plock) {
        self.by_range.remove(ByRange(lock).key());
        self.by_owner.remove(ByOwner(lock).key());
    }
}
