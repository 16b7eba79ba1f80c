//! L2: the score of a node's heuristics. Pure, like the core: it takes results and the time, and returns a score and
//! notes. Only the score reaches the core.

mod tracker;

pub use tracker::{Last, Row, State, Tracker, Try};

use heapless::Vec;

use crate::base::limits::{OUTPUT_LINE_BYTES_MAX, OUTPUT_LINES_MAX};

/// Result of one heuristic run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Success.
    Good,
    /// No result within the timeout.
    Late,
    /// The kernel returned this errno.
    Os(i32),
    /// The interface is up but has no carrier.
    NoCarrier,
    /// The interface is down.
    LinkDown,
    /// The device is smaller than one block.
    Short,
    /// The path is neither a block device nor a file.
    NotADisk,
    /// The program ended with this exit code, which is not 0.
    Exit(i32),
    /// The program was killed by this signal.
    Signal(i32),
}

/// An entry for the journal. `heuristic` counts from 0, in the order of the configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Note {
    /// The heuristic is up: its score counts.
    Up {
        /// Index of the heuristic.
        heuristic: u8,
    },
    /// The heuristic is down: its score does not count.
    Down {
        /// Index of the heuristic.
        heuristic: u8,
        /// Result of its last run.
        outcome: Outcome,
        /// Failures in a row.
        failures: u32,
    },
    /// A run is still blocked long after its timeout. The next run starts only when it returns.
    Hung {
        /// Index of the heuristic.
        heuristic: u8,
    },
    /// The hung run has returned.
    Returned {
        /// Index of the heuristic.
        heuristic: u8,
    },
    /// Output of a program whose result differs from its previous run.
    Output {
        /// Index of the heuristic.
        heuristic: u8,
        /// One line of the output.
        line: Line,
    },
    /// The score is sufficient.
    Sufficient {
        /// The score.
        score: u16,
    },
    /// The score is too low.
    Insufficient {
        /// The score.
        score: u16,
    },
    /// The machine is reset because of its score (`reboot_on_low_score`).
    Resets {
        /// The score.
        score: u16,
    },
}

/// One line of a program's output: printable ASCII, truncated to `OUTPUT_LINE_BYTES_MAX`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Line {
    bytes: [u8; OUTPUT_LINE_BYTES_MAX],
    length: u8,
}

const _: () = assert!(OUTPUT_LINE_BYTES_MAX <= u8::MAX as usize);

impl Line {
    /// Truncates the text, and replaces bytes that are not printable ASCII by `?`.
    pub fn new(text: &[u8]) -> Line {
        let mut line = Line { bytes: [0; OUTPUT_LINE_BYTES_MAX], length: 0 };
        for (to, &from) in line.bytes.iter_mut().zip(text) {
            *to = if matches!(from, b' '..=b'~') { from } else { b'?' };
            line.length += 1;
        }
        line
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        core::str::from_utf8(&self.bytes[..usize::from(self.length)]).unwrap_or("")
    }
}

/// The first lines that a program printed.
pub type Output = Vec<Line, OUTPUT_LINES_MAX>;

/// The first lines of a text that are not blank.
pub fn lines(text: &[u8]) -> Output {
    let lines = text.split(|&byte| byte == b'\n').map(<[u8]>::trim_ascii_end).filter(|line| !line.is_empty());
    lines.take(OUTPUT_LINES_MAX).map(Line::new).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_is_cut_to_a_few_printable_lines() {
        let long = [b'x'; 200];
        let text = [b"one\r\n\n\x1b[31mtwo\n" as &[u8], &long, b"\nfour\nfive\n"].concat();
        let found = lines(&text);
        let found: std::vec::Vec<&str> = found.iter().map(Line::as_str).collect();
        let cut = core::str::from_utf8(&long[..OUTPUT_LINE_BYTES_MAX]).unwrap();
        assert_eq!(found, ["one", "?[31mtwo", cut, "four"]);
        assert!(lines(b"\n \n").is_empty());
    }
}
