//! /dev/watchdog, which resets the machine unless it is fed regularly, and an emulation that ends the process instead.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::clock;
use crate::base::limits::WATCHDOG_FEEDS;
use crate::drv::sys;

/// An armed watchdog. Dropping it without `disarm` leaves it armed on purpose.
pub struct Watchdog {
    kind: Kind,
    timeout_s: u32,
    fed_ms: u64,
}

enum Kind {
    Device(File),
    /// Boot time in ms at which it fires.
    Emulated(Arc<AtomicU64>),
}

/// The thread of an emulated watchdog only waits and makes one call.
const EMULATED_STACK_BYTES: usize = 64 * 1024;

impl Watchdog {
    /// Opens and thereby arms the device, and requests a timeout. The driver may choose another one.
    pub fn open(path: &str, timeout_s: u32, now_ms: u64) -> io::Result<Watchdog> {
        let device = OpenOptions::new().write(true).open(path)?;
        // Drivers with a fixed timeout refuse this, and are used nevertheless.
        let settled = sys::watchdog_set_timeout(device.as_fd(), timeout_s as i32).and_then(valid_timeout);
        let timeout_s = settled.unwrap_or(timeout_s);
        let mut watchdog = Watchdog { kind: Kind::Device(device), timeout_s, fed_ms: now_ms };
        watchdog.feed_now(now_ms)?;
        Ok(watchdog)
    }

    /// An emulated watchdog that calls `fire` from a thread of this process. If the process is stopped, so is the
    /// watchdog, like that of a paused VM.
    pub fn emulated(timeout_s: u32, now_ms: u64, fire: impl FnOnce() + Send + 'static) -> io::Result<Watchdog> {
        let fires_ms = Arc::new(AtomicU64::new(now_ms + u64::from(timeout_s) * 1000));
        let watched = fires_ms.clone();
        std::thread::Builder::new().name("watchdog".into()).stack_size(EMULATED_STACK_BYTES).spawn(move || {
            loop {
                let left_ms = watched.load(Ordering::SeqCst).saturating_sub(clock::boottime_ms());
                if left_ms == 0 {
                    return fire();
                }
                std::thread::sleep(Duration::from_millis(left_ms));
            }
        })?;
        Ok(Watchdog { kind: Kind::Emulated(fires_ms), timeout_s, fed_ms: now_ms })
    }

    /// Requests another timeout and returns the one that the driver chose.
    pub fn set_timeout(&mut self, timeout_s: u32, now_ms: u64) -> io::Result<u32> {
        if let Kind::Device(device) = &self.kind {
            self.timeout_s = sys::watchdog_set_timeout(device.as_fd(), timeout_s as i32).and_then(valid_timeout)?;
            self.feed_now(now_ms)?;
        }
        Ok(self.timeout_s)
    }

    /// The current timeout in seconds.
    pub fn timeout_s(&self) -> u32 {
        self.timeout_s
    }

    /// When it has to be fed next.
    pub fn due_ms(&self) -> u64 {
        self.fed_ms + u64::from(self.timeout_s) * 1000 / WATCHDOG_FEEDS
    }

    /// Feeds it if that is due.
    pub fn feed(&mut self, now_ms: u64) -> io::Result<()> {
        if now_ms >= self.due_ms() { self.feed_now(now_ms) } else { Ok(()) }
    }

    fn feed_now(&mut self, now_ms: u64) -> io::Result<()> {
        match &mut self.kind {
            Kind::Device(device) => device.write_all(b"\0")?,
            Kind::Emulated(fires_ms) => fires_ms.store(now_ms + u64::from(self.timeout_s) * 1000, Ordering::SeqCst),
        }
        self.fed_ms = now_ms;
        Ok(())
    }

    /// Sets the shortest timeout that the driver accepts, as a fallback for a self-fence.
    pub fn hasten(&self) {
        if let Kind::Device(device) = &self.kind {
            let _ = sys::watchdog_set_timeout(device.as_fd(), 1);
        }
    }

    /// Disarms the watchdog with a magic close, for an orderly exit. Drivers with NOWAYOUT remain armed.
    pub fn disarm(self) {
        match self.kind {
            Kind::Device(mut device) => {
                let _ = device.write_all(b"V");
            }
            Kind::Emulated(fires_ms) => fires_ms.store(u64::MAX, Ordering::SeqCst),
        }
    }
}

/// Other nodes may rely on the timeout that the driver reports, so an invalid one is an error.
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
        assert!(watchdog.set_timeout(8, 3_001).is_err(), "a device that refuses the timeout must not report one");
        watchdog.disarm();
        assert_eq!(std::fs::read(&path).unwrap(), b"\0\0V");
        std::fs::remove_file(&path).unwrap();
    }

    #[test]
    fn a_driver_must_report_a_timeout() {
        assert_eq!([-1, 0, 8].map(|settled_s| valid_timeout(settled_s).ok()), [None, None, Some(8)]);
    }

    #[test]
    fn an_emulated_one_fires_a_timeout_after_it_was_fed() {
        let fires_ms = Arc::new(AtomicU64::new(0));
        Watchdog { kind: Kind::Emulated(fires_ms.clone()), timeout_s: 8, fed_ms: 0 }.feed(9_000).unwrap();
        assert_eq!(fires_ms.load(Ordering::SeqCst), 17_000);
    }
}
