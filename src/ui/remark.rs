//! A line of free text in the event log.

use core::fmt::{self, Display, Formatter, Write};

use crate::base::limits::REMARK_BYTES_MAX;

/// A line that an operation on a resource has printed or noted, padded with spaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Remark([u8; REMARK_BYTES_MAX]);

impl Remark {
    /// The beginning of a line. Consoles get printable text only.
    pub fn of(line: &[u8]) -> Remark {
        Remark(core::array::from_fn(|at| match line.get(at) {
            Some(byte @ b' '..=b'~') => *byte,
            Some(b'\t') | None => b' ',
            Some(_) => b'?',
        }))
    }
}

impl Display for Remark {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.0.trim_ascii().iter().try_for_each(|byte| f.write_char((*byte).into()))
    }
}
