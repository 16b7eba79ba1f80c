//! The reported requests that the last coordinator may have carried out, although their answers are missing. They are
//! kept until all members have reported.

use super::limits::WINDOW;
use super::table::Table;
use super::waiters::Waiters;
use crate::base::Plock;
use crate::base::limits::NODES_MAX;
use crate::base::slab::Memory;

/// The requests in doubt.
pub struct Doubts<M: Memory> {
    /// Read locks that would replace a write lock of their owner.
    pub downgrades: Waiters<M>,
    /// An owner has at most one in each file, because its requests wait for each other.
    pub unlocks: Waiters<M>,
}

impl<M: Memory> Doubts<M> {
    /// Room for this many downgrades.
    pub fn new(downgrades: usize) -> Option<Self> {
        Some(Doubts { downgrades: Waiters::new(downgrades)?, unlocks: Waiters::new(NODES_MAX * WINDOW)? })
    }

    /// Has a request been lost for lack of room?
    pub fn has_overflowed(&self) -> bool {
        self.downgrades.has_overflowed() || self.unlocks.has_overflowed()
    }

    /// Removes all.
    pub fn clear(&mut self) {
        self.downgrades.clear();
        self.unlocks.clear();
    }

    /// Removes a downgrade that may have been granted, as far as this table shows, and returns it.
    pub fn take_downgrade(&mut self, table: &Table<M>) -> Option<Plock> {
        let is_free = |lock: &Plock| self.parts_kept(lock).iter().flatten().all(|part| table.conflict(part).is_none());
        let found = self.downgrades.iter().find(|found| is_free(&found.lock))?;
        self.downgrades.remove(&found);
        Some(found.lock)
    }

    /// The parts of a lock that are left if another thread's unlock has followed it. Others may hold the rest by now.
    fn parts_kept(&self, lock: &Plock) -> [Option<Plock>; 2] {
        let Some(unlock) = self.unlocks.siblings(lock).next().map(|it| it.lock) else { return [Some(*lock), None] };
        [
            (lock.start < unlock.start).then(|| Plock { end: lock.end.min(unlock.start - 1), ..*lock }),
            (lock.end > unlock.end).then(|| Plock { start: lock.start.max(unlock.end + 1), ..*lock }),
        ]
    }
}
