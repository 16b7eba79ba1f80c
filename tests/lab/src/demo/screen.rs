//! Input and output of `demo --play`: a terminal in raw mode, or pipes.

use std::io::{Write, stdin, stdout};
use std::os::fd::OwnedFd;

use anyhow::Result;
use quorate::drv::os::terminal::{self, Terminal};
use quorate::ui::console::Console;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, read, retry_on_intr};

/// A terminal in raw mode sends this byte instead of a signal.
pub const CTRL_C: u8 = 3;
/// The longest wait for input, and thus the delay of an event.
const POLL: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };
/// The console erases its prompt with this before it prints an event.
const ERASE: &[u8] = b"\x1b[K";

pub enum Input {
    Key(u8),
    Nothing,
    /// The end of the input, or a signal that asks the process to end.
    End,
}

pub struct Screen {
    terminal: Option<Terminal>,
    signals: OwnedFd,
    /// Without a terminal: the incomplete last line, which may still be erased.
    line: Vec<u8>,
}

impl Screen {
    /// `signals` becomes readable when the process is asked to end.
    pub fn open(signals: OwnedFd) -> Result<Screen> {
        let terminal = terminal::is_there().then(Terminal::open).transpose()?;
        Ok(Screen { terminal, signals, line: Vec::new() })
    }

    pub fn is_terminal(&self) -> bool {
        self.terminal.is_some()
    }

    /// Waits briefly for one byte.
    pub fn read(&self) -> Result<Input> {
        let mut key = [0];
        match self.poll(true)? {
            [true, _] => Ok(Input::End),
            [_, false] => Ok(Input::Nothing),
            _ => match read(stdin(), &mut key) {
                Ok(0) | Err(Errno::IO) => Ok(Input::End),
                done => Ok(done.map(|_| Input::Key(key[0]))?),
            },
        }
    }

    /// Waits briefly for a signal or a keypress, and leaves it for [`Screen::read`]. The rest of a script does not
    /// count.
    pub fn is_interrupted(&self) -> Result<bool> {
        Ok(self.poll(self.is_terminal())?.contains(&true))
    }

    /// Whether a signal, and whether input is pending.
    fn poll(&self, with_input: bool) -> Result<[bool; 2]> {
        let input = stdin();
        let mut sources = [PollFd::new(&self.signals, PollFlags::IN), PollFd::new(&input, PollFlags::IN)];
        retry_on_intr(|| poll(&mut sources[..=usize::from(with_input)], Some(&POLL)))?;
        Ok(sources.map(|source| !source.revents().is_empty()))
    }

    /// Prints the console's pending output; without a terminal, as plain lines.
    pub fn show(&mut self, console: &mut Console) -> Result<()> {
        let mut out = stdout().lock();
        while let Some(&byte) = console.pending().first() {
            console.sent(1);
            if self.is_terminal() {
                out.write_all(&[byte])?;
                continue;
            }
            self.line.extend((byte != b'\r').then_some(byte));
            if byte == b'\n' {
                out.write_all(&self.line)?;
            }
            if byte == b'\n' || self.line.ends_with(ERASE) {
                self.line.clear();
            }
        }
        Ok(out.flush()?)
    }
}
