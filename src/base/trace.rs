//! The event log: a fixed ring of small values. The agent turns them into log lines, the console shows them, and tests
//! assert on them.

use core::hash::{Hash, Hasher};

use heapless::Deque;

use super::limits::TRACE_RING;

/// A logged event. Repetitions of the newest event only increase its count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Entry<T> {
    /// Sequence number of the entry, never reused. Readers keep the last one seen.
    pub number: u64,
    /// Time of the first occurrence.
    pub at_ms: u64,
    /// Number of consecutive occurrences, at least 1.
    pub times: u32,
    /// The event.
    pub what: T,
}

/// The last `TRACE_RING` events. The oldest is dropped when the ring is full.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ring<T> {
    entries: Deque<Entry<T>, TRACE_RING>,
    next: u64,
}

impl<T: Copy + PartialEq> Ring<T> {
    /// An empty ring.
    pub const fn new() -> Ring<T> {
        Ring { entries: Deque::new(), next: 0 }
    }

    /// Adds an event, or increases the count of the newest one if it is the same.
    pub fn record(&mut self, at_ms: u64, what: T) {
        if let Some(last) = self.entries.back_mut()
            && last.what == what
        {
            last.times = last.times.saturating_add(1);
            return;
        }
        self.push(at_ms, what);
    }

    /// Adds an event as a new entry, even if it repeats the newest one.
    pub fn push(&mut self, at_ms: u64, what: T) {
        if self.entries.is_full() {
            self.entries.pop_front();
        }
        // Cannot fail: an entry was just removed if the ring was full.
        let _ = self.entries.push_back(Entry { number: self.next, at_ms, times: 1, what });
        self.next += 1;
    }

    /// All entries, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Entry<T>> {
        self.entries.iter()
    }

    /// Entries numbered `from` and above, oldest first.
    pub fn since(&self, from: u64) -> impl Iterator<Item = &Entry<T>> {
        self.entries.iter().filter(move |entry| entry.number >= from)
    }

    /// The number of the next new entry.
    pub fn next_number(&self) -> u64 {
        self.next
    }
}

/// Equal rings may start at different positions in memory, so only their contents are hashed.
impl<T: Hash> Hash for Ring<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.next.hash(state);
        self.entries.len().hash(state);
        self.entries.iter().for_each(|entry| entry.hash(state));
    }
}

impl<T: Copy + PartialEq> Default for Ring<T> {
    fn default() -> Ring<T> {
        Ring::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_count_and_old_events_fall_out() {
        let mut ring = Ring::new();
        ring.record(1, 'a');
        ring.record(2, 'a');
        assert_eq!(ring.iter().next().unwrap().times, 2);
        for n in 0..TRACE_RING {
            ring.record(3, if n % 2 == 0 { 'b' } else { 'c' });
        }
        assert_eq!(ring.iter().count(), TRACE_RING);
        assert_eq!(ring.iter().next().unwrap().what, 'b');
        assert_eq!(ring.next_number(), TRACE_RING as u64 + 1);
    }
}
