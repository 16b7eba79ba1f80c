//! Free text of a fixed size, for the event log and for frames. It is only shown, and nothing is decided by it.

use core::fmt::{self, Display, Formatter, Write};

use serde::{Deserialize, Serialize};

use super::serde_array;

/// At most `N` bytes of one line, padded with spaces. It is shown as printable ASCII, wherever it came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Text<const N: usize>(#[serde(with = "serde_array")] [u8; N]);

impl<const N: usize> Text<N> {
    /// The beginning of a line.
    pub fn of(line: &[u8]) -> Text<N> {
        Text(core::array::from_fn(|at| line.get(at).copied().unwrap_or(b' ')))
    }

    /// Does it have this character?
    pub fn contains(&self, byte: u8) -> bool {
        self.0.contains(&byte)
    }

    /// A formatted text, if it fits.
    pub fn whole(text: impl Display) -> Option<Text<N>> {
        let mut line = heapless::String::<N>::new();
        write!(line, "{text}").ok()?;
        Some(Text::of(line.as_bytes()))
    }

    /// The beginning of a formatted text.
    pub fn written(text: impl Display) -> Text<N> {
        struct Beginning<const N: usize>(heapless::Vec<u8, N>);
        impl<const N: usize> Write for Beginning<N> {
            fn write_str(&mut self, text: &str) -> fmt::Result {
                text.bytes().try_for_each(|byte| self.0.push(byte).map_err(|_| fmt::Error))
            }
        }
        let mut beginning = Beginning::<N>(heapless::Vec::new());
        // An error means that the rest does not fit.
        let _ = write!(beginning, "{text}");
        Text::of(&beginning.0)
    }
}

impl<const N: usize> Display for Text<N> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.0.trim_ascii().iter().try_for_each(|byte| {
            f.write_char(match byte {
                b' '..=b'~' => char::from(*byte),
                b'\t' => ' ',
                _ => '?',
            })
        })
    }
}

/// The version of a quorate binary, as in `1.10.2-rc.1`.
pub type Version = Text<24>;
