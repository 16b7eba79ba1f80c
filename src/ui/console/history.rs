//! The history: a ring of sixteen lines. A line that repeats the last one is not added.

use heapless::{Deque, Vec};

/// Maximum input line length in bytes. The longest path of `config apply` fits.
pub const LINE_BYTES_MAX: usize = 128;
/// Lines that the history keeps.
pub const HISTORY_LINES: usize = 16;

pub(super) type Line = Vec<u8, LINE_BYTES_MAX>;

pub(super) struct History {
    lines: Deque<Line, HISTORY_LINES>,
    /// Position of the visible line, counted from the newest; 0 for the one being typed.
    back: usize,
    /// The line being typed, while an older one is visible.
    own: Line,
}

impl History {
    pub(super) const fn new() -> History {
        History { lines: Deque::new(), back: 0, own: Vec::new() }
    }

    /// Adds a line that was entered.
    pub(super) fn keep(&mut self, line: &Line) {
        self.back = 0;
        if line.iter().all(|byte| *byte == b' ') || self.lines.back() == Some(line) {
            return;
        }
        if self.lines.is_full() {
            self.lines.pop_front();
        }
        // There is room: the oldest line was removed.
        let _ = self.lines.push_back(line.clone());
    }

    /// Replaces `line` by the next older one; false if there is none.
    pub(super) fn older(&mut self, line: &mut Line) -> bool {
        if self.back == self.lines.len() {
            return false;
        }
        if self.back == 0 {
            self.own = line.clone();
        }
        self.back += 1;
        self.show(line)
    }

    /// Replaces `line` by the next newer one, and finally by the line that was being typed.
    pub(super) fn newer(&mut self, line: &mut Line) -> bool {
        if self.back == 0 {
            return false;
        }
        self.back -= 1;
        self.show(line)
    }

    fn show(&self, line: &mut Line) -> bool {
        let shown = match self.back {
            0 => Some(&self.own),
            back => self.lines.iter().nth(self.lines.len() - back),
        };
        if let Some(shown) = shown {
            line.clone_from(shown);
        }
        shown.is_some()
    }
}
