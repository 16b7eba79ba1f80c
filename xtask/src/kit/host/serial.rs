//! A connection to a serial line, whose output is read as plain text.

use std::io::{Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::process;
use crate::qemu::log;

/// The size of a UART's buffer, and the time that a guest gets to empty it.
const PIECE_BYTES: usize = 16;
const PIECE_TIME: Duration = Duration::from_millis(5);
const RECENT_BYTES_MAX: usize = 8192;

/// The other end has closed the line.
#[derive(Debug)]
pub struct Closed;

impl std::fmt::Display for Closed {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("the VM was switched off")
    }
}

impl std::error::Error for Closed {}

pub struct Serial {
    stream: UnixStream,
    /// A thread reads all the time, because a guest stands still while nobody takes its output.
    arriving: Receiver<Vec<u8>>,
    filter: Filter,
    unread: Vec<u8>,
    recent: Vec<u8>,
}

impl Serial {
    pub fn connect(socket: &Path) -> Result<Self> {
        let stream = UnixStream::connect(socket)?;
        let (sender, arriving) = mpsc::channel();
        let mut reader = stream.try_clone()?;
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(count @ 1..) = reader.read(&mut bytes)
                && sender.send(bytes[..count].to_vec()).is_ok()
            {}
        });
        Ok(Self { stream, arriving, filter: Filter::Text, unread: Vec::new(), recent: Vec::new() })
    }

    pub fn send(&mut self, text: &str) -> Result<(), Closed> {
        for piece in text.as_bytes().chunks(PIECE_BYTES) {
            self.stream.write_all(piece).map_err(|_| Closed)?;
            std::thread::sleep(PIECE_TIME);
        }
        Ok(())
    }

    /// Reads up to the end of the first of these patterns to appear. Returns its index and the text before it, or
    /// `None` if the time is up.
    pub fn read_to(&mut self, patterns: &[&str], within: Duration) -> Result<Option<(usize, String)>, Closed> {
        let started = Instant::now();
        loop {
            let ends = patterns.iter().map(|pattern| log::find_end(&self.unread, pattern)).zip(0..);
            if let Some((end, index)) = ends.filter_map(|(end, index)| Some((end?, index))).min() {
                let before = log::text(&self.unread[..end - patterns[index].len()]);
                self.unread.drain(..end);
                return Ok(Some((index, before)));
            }
            match self.arriving.recv_timeout(within.saturating_sub(started.elapsed())) {
                Ok(bytes) => self.take(bytes),
                Err(RecvTimeoutError::Timeout) => return Ok(None),
                Err(RecvTimeoutError::Disconnected) => return Err(Closed),
            }
        }
    }

    fn take(&mut self, mut bytes: Vec<u8>) {
        bytes.retain(|byte| self.filter.passes(*byte));
        self.unread.extend(&bytes);
        self.recent.extend(bytes);
        self.recent.drain(..self.recent.len().saturating_sub(RECENT_BYTES_MAX));
    }

    /// Whether the output so far ends with this text, which has not been read.
    pub fn ends_with(&self, text: &str) -> bool {
        self.unread.ends_with(text.as_bytes())
    }

    /// The last lines, for diagnosis.
    pub fn tail(&self) -> String {
        process::tail(&log::text(&self.recent), 12)
    }
}

impl Drop for Serial {
    fn drop(&mut self) {
        // Ends the thread. It fails only if the line is closed already.
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}

/// Drops carriage returns and ANSI sequences.
#[derive(Clone, Copy)]
enum Filter {
    Text,
    Escape,
    Sequence,
}

impl Filter {
    fn passes(&mut self, byte: u8) -> bool {
        *self = match (*self, byte) {
            (_, 0x1b) => Self::Escape,
            (Self::Text, _) => return byte != b'\r',
            (Self::Escape, b'[') | (Self::Sequence, 0x20..0x40) => Self::Sequence,
            (Self::Escape | Self::Sequence, _) => Self::Text,
        };
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_text_passes() {
        let (mut bytes, mut filter) = (b"\r\x1b[Kanna:/# \x1b[6nls \x1b[1;34mwww\x1b[m\r\n".to_vec(), Filter::Text);
        bytes.retain(|byte| filter.passes(*byte));
        assert_eq!(bytes, b"anna:/# ls www\n");
    }
}
