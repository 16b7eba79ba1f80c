//! The longest time between two signs of life.

use std::time::{Duration, Instant};

#[derive(Debug, Clone, Copy)]
pub struct Gaps {
    pub last: Instant,
    longest: Duration,
}

impl Gaps {
    /// Begins with a sign of life.
    pub fn new() -> Gaps {
        Gaps { last: Instant::now(), longest: Duration::ZERO }
    }

    pub fn mark(&mut self, at: Instant) {
        self.longest = self.longest.max(at.saturating_duration_since(self.last));
        self.last = self.last.max(at);
    }

    /// Includes the gap that is still open.
    pub fn longest_ms(&self) -> u32 {
        self.longest.max(self.last.elapsed()).as_millis().try_into().unwrap_or(u32::MAX)
    }
}
