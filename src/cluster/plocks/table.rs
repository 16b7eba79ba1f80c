//! A table of POSIX locks: ranges of files and their owners.
//!
//! A range belongs to its owner, not to the call that locked it. A new lock replaces the owner's existing ones in its
//! range, whether for reading or for writing, and an unlock removes the range from them. So the locks of one owner
//! never overlap, and one call may split a lock into two.

use heapless::Vec;

use crate::base::{NodeId, Plock};

/// A lock and its owner's node id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Entry {
    /// The owner's node.
    pub node: NodeId,
    /// The lock.
    pub lock: Plock,
}

impl Entry {
    /// Whether this is a lock of the same owner in the same file.
    pub fn is_owners(&self, node: NodeId, lock: &Plock) -> bool {
        self.node == node && self.lock.owner == lock.owner && self.lock.same_file(lock)
    }
}

/// Error: the table has no room for the change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Full;

/// At most `N` locks.
#[derive(Debug, Clone)]
pub struct Table<const N: usize> {
    entries: Vec<Entry, N>,
}

impl<const N: usize> Table<N> {
    /// No locks.
    pub const fn new() -> Self {
        Table { entries: Vec::new() }
    }

    /// All locks, in no particular order.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// A lock of another owner that conflicts with this one.
    pub fn conflicting(&self, node: NodeId, lock: &Plock) -> Option<&Entry> {
        self.entries.iter().find(|entry| {
            entry.lock.overlaps(lock) && !entry.is_owners(node, lock) && (entry.lock.exclusive || lock.exclusive)
        })
    }

    /// The number of a node's locks.
    pub fn count(&self, node: NodeId) -> usize {
        self.entries.iter().filter(|entry| entry.node == node).count()
    }

    /// Adds a lock, which replaces the owner's existing ones in this range.
    ///
    /// # Errors
    /// Changes nothing if the node would then have more than `limit` locks.
    pub fn lock(&mut self, node: NodeId, lock: &Plock, limit: usize) -> Result<(), Full> {
        // The owner's locks of the same kind that touch the range are merged with it.
        let merges = |entry: &Entry| {
            let reaches = |a: &Plock, b: &Plock| a.end == u64::MAX || b.start <= a.end + 1;
            let Entry { lock: own, .. } = entry;
            entry.is_owners(node, lock) && own.exclusive == lock.exclusive && reaches(own, lock) && reaches(lock, own)
        };
        // Only the final number counts: an owner that locks its whole file needs fewer locks than before.
        let left = self.count_after_removal(node, lock, |entry| !merges(entry));
        self.has_room(node, left + 1, limit)?;
        let mut whole = *lock;
        for entry in self.entries.iter().filter(|entry| merges(entry)) {
            whole.start = whole.start.min(entry.lock.start);
            whole.end = whole.end.max(entry.lock.end);
        }
        self.entries.retain(|entry| !merges(entry));
        self.remove_range(node, lock);
        // Cannot fail: `has_room` has counted this entry.
        self.entries.push(Entry { node, lock: whole }).map_err(|_| Full)
    }

    /// Removes this range from the owner's locks.
    ///
    /// # Errors
    /// Changes nothing if the node would then have more than `limit` locks, since unlocking the middle of a lock splits
    /// it.
    pub fn unlock(&mut self, node: NodeId, lock: &Plock, limit: usize) -> Result<(), Full> {
        self.has_room(node, self.count_after_removal(node, lock, |_| true), limit)?;
        self.remove_range(node, lock);
        Ok(())
    }

    /// The number of a node's locks after this range is removed from those of its owner. Only entries for which
    /// `counts` is true are counted.
    fn count_after_removal(&self, node: NodeId, lock: &Plock, counts: impl Fn(&Entry) -> bool) -> usize {
        let own = self.entries.iter().filter(|entry| entry.node == node && counts(entry));
        own.map(|entry| if entry.is_owners(node, lock) { pieces(&entry.lock, lock).count() } else { 1 }).sum()
    }

    /// Whether a node may have this many locks.
    fn has_room(&self, node: NodeId, wanted: usize, limit: usize) -> Result<(), Full> {
        let others = self.entries.len() - self.count(node);
        if wanted > limit || others + wanted > N { Err(Full) } else { Ok(()) }
    }

    fn remove_range(&mut self, node: NodeId, lock: &Plock) {
        let mut place = 0;
        while let Some(entry) = self.entries.get(place).copied() {
            if !entry.is_owners(node, lock) || !entry.lock.overlaps(lock) {
                place += 1;
                continue;
            }
            let mut left = pieces(&entry.lock, lock).map(|lock| Entry { lock, ..entry });
            match left.next() {
                None => _ = self.entries.swap_remove(place),
                Some(first) => {
                    self.entries[place] = first;
                    place += 1;
                }
            }
            // Cannot fail: `has_room` has counted the second piece. It does not overlap the range, so the loop skips
            // it.
            left.for_each(|second| _ = self.entries.push(second));
        }
    }

    /// Removes all entries for which `keep` is false.
    pub fn retain(&mut self, keep: impl FnMut(&Entry) -> bool) {
        self.entries.retain(keep);
    }
}

impl<const N: usize> Default for Table<N> {
    fn default() -> Self {
        Table::new()
    }
}

/// The parts of a lock outside of the range `without`: all of it, one or two pieces, or nothing.
fn pieces(lock: &Plock, without: &Plock) -> impl Iterator<Item = Plock> + use<> {
    let lock = *lock;
    let apart = !lock.overlaps(without);
    let before = (lock.start < without.start).then(|| Plock { end: without.start - 1, ..lock });
    let behind = (lock.end > without.end).then(|| Plock { start: without.end + 1, ..lock });
    let whole = apart.then_some(lock);
    let parts = if apart { [None, None] } else { [before, behind] };
    whole.into_iter().chain(parts.into_iter().flatten())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: Plock = Plock { lockspace: 1, inode: 2, owner: 0, pid: 0, exclusive: true, start: 0, end: 0 };

    fn range(owner: u64, exclusive: bool, start: u64, end: u64) -> Plock {
        Plock { owner, exclusive, start, end, ..FILE }
    }

    fn node(number: u8) -> NodeId {
        NodeId::new(number).unwrap()
    }

    fn shown<const N: usize>(table: &Table<N>) -> std::vec::Vec<(u64, bool, u64, u64)> {
        let mut all: std::vec::Vec<_> = table
            .entries()
            .iter()
            .map(|Entry { lock, .. }| (lock.owner, lock.exclusive, lock.start, lock.end))
            .collect();
        all.sort_unstable();
        all
    }

    #[test]
    fn unlocking_the_middle_splits_a_lock() {
        let mut table = Table::<2>::new();
        table.lock(node(1), &range(7, true, 10, 29), 8).unwrap();
        table.unlock(node(1), &range(7, true, 15, 19), 8).unwrap();
        assert_eq!(shown(&table), [(7, true, 10, 14), (7, true, 20, 29)]);
        let before = shown(&table);
        assert_eq!(table.unlock(node(1), &range(7, true, 22, 22), 8), Err(Full));
        assert_eq!(shown(&table), before);
        table.unlock(node(1), &range(7, true, 0, u64::MAX), 8).unwrap();
        assert!(table.entries().is_empty());
    }

    #[test]
    fn adjacent_locks_merge_and_the_other_kind_replaces() {
        let mut table = Table::<4>::new();
        for start in [0, 20, 10] {
            table.lock(node(1), &range(7, false, start, start + 9), 8).unwrap();
        }
        assert_eq!(shown(&table), [(7, false, 0, 29)]);
        table.lock(node(1), &range(7, true, 10, 19), 8).unwrap();
        assert_eq!(shown(&table), [(7, false, 0, 9), (7, false, 20, 29), (7, true, 10, 19)]);
        table.lock(node(1), &range(7, false, 5, 24), 8).unwrap();
        assert_eq!(shown(&table), [(7, false, 0, 29)]);
        table.lock(node(1), &range(7, false, 40, u64::MAX), 8).unwrap();
        table.lock(node(1), &range(7, false, 30, 39), 8).unwrap();
        assert_eq!(shown(&table), [(7, false, 0, u64::MAX)]);
    }

    #[test]
    fn a_full_table_accepts_changes_that_need_no_more_entries() {
        let mut table = Table::<3>::new();
        for start in [0, 20, 40] {
            table.lock(node(1), &range(7, true, start, start + 9), 8).unwrap();
        }
        assert_eq!(table.lock(node(1), &range(8, true, 60, 69), 8), Err(Full));
        assert_eq!(table.lock(node(1), &range(7, false, 2, 3), 8), Err(Full));
        table.lock(node(1), &range(7, true, 0, 69), 8).unwrap();
        assert_eq!(shown(&table), [(7, true, 0, 69)]);
    }

    #[test]
    fn shared_locks_do_not_conflict() {
        let mut table = Table::<4>::new();
        table.lock(node(1), &range(7, false, 0, 9), 8).unwrap();
        assert!(table.conflicting(node(2), &range(7, false, 0, 9)).is_none());
        assert!(table.conflicting(node(2), &range(7, true, 9, 9)).is_some());
        assert!(table.conflicting(node(2), &range(7, true, 10, 10)).is_none());
        assert!(table.conflicting(node(1), &range(7, true, 0, 9)).is_none());
        assert!(table.conflicting(node(1), &range(8, true, 0, 9)).is_some());
    }

    /// Compares the table with an array that has the lock of every byte of a small file.
    #[test]
    fn random_changes_match_a_lock_per_byte() {
        let mut seed = 1u64;
        let mut draw = |below: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (seed >> 33) % below
        };
        for _ in 0..300 {
            let mut table = Table::<8>::new();
            let mut bytes = [[None::<bool>; 24]; 2];
            for _ in 0..60 {
                let (owner, start) = (draw(2), draw(24));
                let end = start + draw(24 - start);
                let lock = range(owner, draw(2) == 0, start, end);
                let locks = draw(3) != 0;
                let done = match locks {
                    true if table.conflicting(node(1), &lock).is_some() => continue,
                    true => table.lock(node(1), &lock, 8),
                    false => table.unlock(node(1), &lock, 8),
                };
                if done.is_ok() {
                    for byte in start..=end {
                        bytes[owner as usize][byte as usize] = locks.then_some(lock.exclusive);
                    }
                }
                for owner in 0..2u64 {
                    for byte in 0..24u64 {
                        let at = range(owner, false, byte, byte);
                        let mut found = table
                            .entries()
                            .iter()
                            .filter(|entry| entry.is_owners(node(1), &at) && entry.lock.overlaps(&at));
                        let kind = found.next().map(|entry| entry.lock.exclusive);
                        assert_eq!(
                            kind,
                            bytes[owner as usize][byte as usize],
                            "byte {byte} of {owner}: {:?}",
                            shown(&table)
                        );
                        assert!(found.next().is_none(), "twice: {:?}", shown(&table));
                    }
                }
            }
        }
    }
}
