//! A line of free text in the event log.

use core::fmt::{self, Display, Formatter, Write};

use crate::base::limits::RESOURCE_LINE_BYTES_MAX;

/// A line that an operation on a resource has printed or noted, padded with spaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OutputLine([u8; RESOURCE_LINE_BYTES_MAX]);

impl OutputLine {
    /// The beginning of a line. Consoles get printable text only.
    pub fn of(line: &[u8]) -> OutputLine {
        OutputLine(core::array::from_fn(|at| match line.get(at) {
            Some(byte @ b' '..=b'~') => *byte,
            Some(b'\t') | None => b' ',
            Some(_) => b'?',
        }))
    }
}

impl Display for OutputLine {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.0.trim_ascii().iter().try_for_each(|byte| f.write_char((*byte).into()))
    }
}
