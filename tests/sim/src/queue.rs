//! The event queue: a heap ordered by time, then by insertion.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Simulated time in microseconds.
pub type Micros = u64;

/// One simulated millisecond.
pub const MS: Micros = 1_000;
/// One simulated second.
pub const S: Micros = 1_000_000;

/// The event queue.
#[derive(Debug, Clone)]
pub struct Queue<E> {
    /// Time, number of insertion, and index in `events`. The events are large, so they stay out of the heap.
    heap: BinaryHeap<Reverse<(Micros, u32, u32)>>,
    events: Vec<Option<E>>,
    /// Unused indexes of `events`.
    free: Vec<u32>,
    number: u32,
}

impl<E> Queue<E> {
    /// An empty queue.
    pub fn new() -> Queue<E> {
        Queue { heap: BinaryHeap::new(), events: Vec::new(), free: Vec::new(), number: 0 }
    }

    /// Schedules an event.
    pub fn push(&mut self, at: Micros, what: E) {
        let index = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            self.events.len() as u32 - 1
        });
        self.events[index as usize] = Some(what);
        self.number += 1;
        self.heap.push(Reverse((at, self.number, index)));
    }

    /// Whether an event that satisfies `is_it` is scheduled.
    pub fn has(&self, is_it: impl Fn(&E) -> bool) -> bool {
        self.events.iter().flatten().any(is_it)
    }

    /// Removes and returns the next event, unless it is later than `until`.
    pub fn pop_until(&mut self, until: Micros) -> Option<(Micros, E)> {
        let Reverse((at, _, index)) = *self.heap.peek().filter(|Reverse((at, ..))| *at <= until)?;
        self.heap.pop();
        self.free.push(index);
        Some((at, self.events[index as usize].take().expect("the heap lists scheduled events only")))
    }
}

impl<E> Default for Queue<E> {
    fn default() -> Queue<E> {
        Queue::new()
    }
}
