//! Switches the terminal of a command to raw mode while an interactive console runs. The old settings are restored when
//! the value is dropped, when a signal asks the process to end, and before a panic message is printed.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Mutex, PoisonError};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, read, write};
use rustix::stdio::{stdin, stdout};
use rustix::termios::{OptionalActions, Termios, isatty, tcgetattr, tcgetwinsize, tcsetattr};

use crate::drv::sys;

/// The settings to restore; `None` if the terminal is unchanged.
static SAVED: Mutex<Option<Termios>> = Mutex::new(None);

/// Standard input and output in raw mode.
pub struct Terminal {
    signals: OwnedFd,
}

/// The result of waiting for input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Input {
    /// This number of bytes was read.
    Typed(usize),
    /// The timeout expired.
    Nothing,
    /// The terminal was hung up, or a signal asks the process to end.
    End,
}

/// True if both standard input and output are a terminal.
pub fn is_there() -> bool {
    isatty(stdin()) && isatty(stdout())
}

impl Terminal {
    /// Switches the terminal to raw mode.
    pub fn open() -> io::Result<Terminal> {
        let saved = tcgetattr(stdin())?;
        let mut raw = saved.clone();
        raw.make_raw();
        let signals = sys::end_signals()?;
        *SAVED.lock().unwrap_or_else(PoisonError::into_inner) = Some(saved);
        let reported = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            put_right();
            reported(panic);
        }));
        tcsetattr(stdin(), OptionalActions::Now, &raw)?;
        Ok(Terminal { signals })
    }

    /// Number of lines; 0 if unknown.
    pub fn lines(&self) -> u16 {
        tcgetwinsize(stdout()).map_or(0, |size| size.ws_row)
    }

    /// Waits for input.
    pub fn wait(&self, wait_ms: u64, keys: &mut [u8]) -> io::Result<Input> {
        let wait = Timespec { tv_sec: (wait_ms / 1000) as i64, tv_nsec: (wait_ms % 1000 * 1_000_000) as i64 };
        let input = stdin();
        let mut doors = [PollFd::new(&input, PollFlags::IN), PollFd::new(&self.signals, PollFlags::IN)];
        match poll(&mut doors, Some(&wait)) {
            Ok(0) | Err(Errno::INTR) => return Ok(Input::Nothing),
            Ok(_) => {}
            Err(error) => return Err(error.into()),
        }
        if !doors[1].revents().is_empty() {
            return Ok(Input::End);
        }
        match read(input, keys) {
            Ok(0) | Err(Errno::IO) => Ok(Input::End),
            Ok(count) => Ok(Input::Typed(count)),
            Err(Errno::INTR | Errno::AGAIN) => Ok(Input::Nothing),
            Err(error) => Err(error.into()),
        }
    }

    /// Writes as much as the terminal accepts and returns the number of bytes.
    pub fn show(&self, bytes: &[u8]) -> io::Result<usize> {
        loop {
            match write(stdout(), bytes) {
                Err(Errno::INTR) => {}
                done => return Ok(done?),
            }
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        put_right();
    }
}

fn put_right() {
    if let Some(saved) = SAVED.lock().unwrap_or_else(PoisonError::into_inner).take() {
        // Fails only if the terminal is gone.
        let _ = tcsetattr(stdin(), OptionalActions::Now, &saved);
    }
}
