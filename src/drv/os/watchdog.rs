//! /dev/watchdog, which resets the machine unless it is fed regularly.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsFd;

use crate::drv::sys;

/// How many times the watchdog is fed within its timeout.
const FEEDS: u64 = 4;

/// An armed watchdog. Dropping it without `disarm` leaves it armed on purpose.
pub struct Watchdog {
    device: File,
    timeout_s: u32,
    fed_ms: u64,
}

impl Watchdog {
    /// Opens and thereby arms the device, and requests a timeout. The driver may choose another one.
    pub fn open(path: &str, timeout_s: u32, now_ms: u64) -> io::Result<Watchdog> {
        let device = OpenOptions::new().write(true).open(path)?;
        // Drivers with a fixed timeout refuse this, and are used nevertheless.
        let settled = sys::watchdog_set_timeout(device.as_fd(), timeout_s as i32).and_then(valid_timeout);
        let timeout_s = settled.unwrap_or(timeout_s);
        let mut watchdog = Watchdog { device, timeout_s, fed_ms: now_ms };
        watchdog.feed_now(now_ms)?;
        Ok(watchdog)
    }

    /// Requests another timeout. The driver may choose a different one.
    pub fn set_timeout(&mut self, timeout_s: u32, now_ms: u64) -> io::Result<()> {
        self.timeout_s = sys::watchdog_set_timeout(self.device.as_fd(), timeout_s as i32).and_then(valid_timeout)?;
        self.feed_now(now_ms)
    }

    /// The current timeout in seconds.
    pub fn timeout_s(&self) -> u32 {
        self.timeout_s
    }

    /// When it has to be fed next.
    pub fn due_ms(&self) -> u64 {
        self.fed_ms + u64::from(self.timeout_s) * 1000 / FEEDS
    }

    /// Feeds it if that is due.
    pub fn feed(&mut self, now_ms: u64) -> io::Result<()> {
        if now_ms >= self.due_ms() { self.feed_now(now_ms) } else { Ok(()) }
    }

    fn feed_now(&mut self, now_ms: u64) -> io::Result<()> {
        self.device.write_all(b"\0")?;
        self.fed_ms = now_ms;
        Ok(())
    }

    /// Sets the shortest timeout that the driver accepts, as a fallback for a self-fence.
    pub fn hasten(&self) {
        let _ = sys::watchdog_set_timeout(self.device.as_fd(), 1);
    }

    /// Disarms the watchdog with a magic close, for an orderly exit. Drivers with NOWAYOUT remain armed.
    pub fn disarm(mut self) {
        let _ = self.device.write_all(b"V");
    }
}

/// The times of feeding follow from the timeout that the driver reports, so an invalid one is an error.
fn valid_timeout(settled_s: i32) -> io::Result<u32> {
    if settled_s > 0 { Ok(settled_s as u32) } else { Err(io::Error::other("the driver reports no timeout")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A regular file replaces the device. This covers drivers with a fixed timeout, and records what is written.
    #[test]
    fn feeds_when_due_and_closes_with_the_magic_letter() {
        let path = std::env::temp_dir().join(format!("quorate-watchdog-{}", std::process::id()));
        std::fs::write(&path, b"").unwrap();
        let mut watchdog = Watchdog::open(path.to_str().unwrap(), 8, 1_000).unwrap();
        assert_eq!((watchdog.timeout_s(), watchdog.due_ms()), (8, 3_000));
        watchdog.feed(2_999).unwrap();
        watchdog.feed(3_000).unwrap();
        watchdog.feed(3_001).unwrap();
        assert!(watchdog.set_timeout(8, 3_001).is_err(), "the device refuses the timeout");
        watchdog.disarm();
        assert_eq!(std::fs::read(&path).unwrap(), b"\0\0V");
        std::fs::remove_file(&path).unwrap();
    }

    #[test]
    fn a_driver_must_report_a_timeout() {
        assert_eq!([-1, 0, 8].map(|settled_s| valid_timeout(settled_s).ok()), [None, None, Some(8)]);
    }
}
