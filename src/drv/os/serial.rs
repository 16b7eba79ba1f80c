//! A console device: a tty, or any file that accepts text. Never blocks. Output that does not fit is dropped and
//! counted, because the main loop must not wait for it.

use std::io;
use std::os::fd::OwnedFd;

use core::convert::Infallible;
use embedded_io::{ErrorType, Read, ReadReady, Write, WriteReady};
use heapless::Deque;
use rustix::event::{PollFd, PollFlags};
use rustix::fs::{Mode, OFlags, open};
use rustix::io::{Errno, read, write};
use rustix::termios::{ControlModes, OptionalActions, tcgetattr, tcsetattr};

use super::process;

/// Output buffer of a device that is not a tty. On a tty the console has its own buffer.
pub const PENDING_BYTES_MAX: usize = 16 * 1024;

/// One console.
pub struct Serial {
    device: OwnedFd,
    pending: Option<Box<Deque<u8, PENDING_BYTES_MAX>>>,
    /// Bytes dropped because the device was too slow. Reset when the loss is reported.
    dropped: usize,
    /// True for a tty in raw mode.
    raw: bool,
    /// The device has accepted all output of this turn.
    writable: bool,
    /// The tty has failed, was hung up by its other end or was taken over by a getty. It would be readable forever
    /// without returning data.
    hung_up: bool,
}

impl Serial {
    /// Opens a device. A tty is switched to raw mode and read; anything else is only written.
    pub fn open(path: &str) -> io::Result<Serial> {
        let both = OFlags::RDWR | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        if let Ok(fd) = open(path, both, Mode::empty())
            && let Ok(mut settings) = tcgetattr(&fd)
        {
            settings.make_raw();
            // Ignore the carrier signal, which a three-wire serial line does not have.
            settings.control_modes |= ControlModes::CLOCAL;
            tcsetattr(&fd, OptionalActions::Now, &settings)?;
            return Ok(Serial::with(fd, true));
        }
        let write_only = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::APPEND | OFlags::CLOEXEC;
        Ok(Serial::with(open(path, write_only, Mode::empty())?, false))
    }

    /// The standard error of this process.
    pub fn standard_error() -> io::Result<Serial> {
        Ok(Serial::with(process::standard_error()?, false))
    }

    fn with(device: OwnedFd, raw: bool) -> Serial {
        let pending = if raw { None } else { Some(Box::new(Deque::new())) };
        Serial { device, pending, dropped: 0, raw, writable: true, hung_up: false }
    }

    /// True if the device accepts input.
    pub fn is_interactive(&self) -> bool {
        self.raw
    }

    /// Queues text. If it does not fit completely, nothing is queued.
    pub fn put(&mut self, text: &[u8]) {
        let Some(pending) = &mut self.pending else { return };
        let mut note = heapless::String::<48>::new();
        if self.dropped > 0 {
            let _ = fmt_write(&mut note, format_args!("\n({} bytes lost: console too slow)\n", self.dropped));
        }
        if PENDING_BYTES_MAX - pending.len() < text.len() + note.len() {
            self.dropped += text.len();
            return;
        }
        self.dropped = 0;
        for &byte in note.as_bytes().iter().chain(text) {
            // Cannot fail: the space was checked.
            let _ = pending.push_back(byte);
        }
    }

    /// Writes as much as the device accepts. True if output remains.
    pub fn flush(&mut self) -> bool {
        let Some(pending) = &mut self.pending else { return false };
        while !pending.is_empty() {
            let (front, _) = pending.as_slices();
            match write(&self.device, front) {
                Ok(count) if count > 0 => (0..count).for_each(|_| _ = pending.pop_front()),
                Err(Errno::INTR) => {}
                Ok(_) | Err(Errno::AGAIN) => return true,
                Err(_) => {
                    // The device is gone, for example a closed pipe. Drop its output.
                    pending.clear();
                    return false;
                }
            }
        }
        false
    }

    /// Writes as much as the device accepts now and returns the number of bytes. If the device is gone, all bytes are
    /// reported as written.
    pub fn write_some(&mut self, bytes: &[u8]) -> usize {
        if !self.writable {
            return 0;
        }
        loop {
            match write(&self.device, bytes) {
                Ok(count) => return count,
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => {
                    self.writable = false;
                    return 0;
                }
                Err(_) => return bytes.len(),
            }
        }
    }

    /// Starts a new turn, in which the device may accept output again.
    pub fn write_again(&mut self) {
        self.writable = true;
    }

    /// The condition of poll(2) for input; `None` if none can come.
    pub fn input(&self) -> Option<PollFd<'_>> {
        (self.raw && !self.hung_up).then(|| PollFd::new(&self.device, PollFlags::IN))
    }
}

impl ErrorType for Serial {
    /// Errors are not reported, because callers cannot react to them.
    type Error = Infallible;
}

impl ReadReady for Serial {
    fn read_ready(&mut self) -> Result<bool, Infallible> {
        // The device is non-blocking, so trying costs no more than asking.
        Ok(self.input().is_some())
    }
}

impl Read for Serial {
    fn read(&mut self, buffer: &mut [u8]) -> Result<usize, Infallible> {
        Ok(match read(&self.device, buffer) {
            Err(Errno::AGAIN | Errno::INTR) => 0,
            Ok(0) | Err(_) => {
                self.hung_up = true;
                0
            }
            Ok(count) => count,
        })
    }
}

impl WriteReady for Serial {
    fn write_ready(&mut self) -> Result<bool, Infallible> {
        Ok(self.writable)
    }
}

impl Write for Serial {
    fn write(&mut self, bytes: &[u8]) -> Result<usize, Infallible> {
        Ok(self.write_some(bytes))
    }

    fn flush(&mut self) -> Result<(), Infallible> {
        Ok(())
    }
}

fn fmt_write(into: &mut impl core::fmt::Write, what: core::fmt::Arguments<'_>) -> core::fmt::Result {
    core::fmt::write(into, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_line_drops_whole_texts_and_reports_how_much() {
        let path = std::env::temp_dir().join(format!("quorate-serial-{}", std::process::id()));
        std::fs::write(&path, b"").unwrap();
        let mut serial = Serial::open(path.to_str().unwrap()).unwrap();
        assert!(!serial.is_interactive());
        serial.put(&vec![b'a'; PENDING_BYTES_MAX]);
        serial.put(b"lost");
        assert!(!serial.flush());
        serial.put(b"kept");
        serial.flush();
        let written = std::fs::read_to_string(&path).unwrap();
        assert!(written.ends_with("a\n(4 bytes lost: console too slow)\nkept"));
        std::fs::remove_file(&path).unwrap();
    }

    #[test]
    fn a_closed_line_causes_no_more_wakeups() {
        use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
        let other_end = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
        grantpt(&other_end).unwrap();
        unlockpt(&other_end).unwrap();
        let path = ptsname(&other_end, Vec::new()).unwrap().into_string().unwrap();
        let mut serial = Serial::open(&path).unwrap();
        write(&other_end, b"x").unwrap();
        let mut buffer = [0; 8];
        let readable = |serial: &Serial| rustix::event::poll(&mut [serial.input().unwrap()], None).unwrap();
        readable(&serial);
        assert_eq!(serial.read(&mut buffer), Ok(1));
        drop(other_end);
        readable(&serial);
        assert_eq!(serial.read(&mut buffer), Ok(0));
        assert!(serial.input().is_none());
    }

    #[test]
    fn a_line_that_cannot_be_read_is_not_readable_for_ever() {
        // The writing end of a pipe without a reader reports an error to poll(2), and EBADF to read(2).
        let writer = OwnedFd::from(io::pipe().unwrap().1);
        let mut serial = Serial::with(writer, true);
        assert_eq!(Read::read(&mut serial, &mut [0; 8]), Ok(0));
        assert!(serial.input().is_none());
    }
}
