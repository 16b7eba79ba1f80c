//! Reads new messages of the kernel log, and writes lines to it.

use std::io;
use std::os::fd::OwnedFd;

use log::Level;
use rustix::fs::{Mode, OFlags, SeekFrom, open, seek};
use rustix::io::{Errno, retry_on_intr};
use rustix::net::{AddressFamily, SendFlags, SocketFlags, SocketType, send, socketpair};

/// The device. Each read returns one record (Documentation/ABI/testing/dev-kmsg).
const DEVICE: &str = "/dev/kmsg";
/// Largest record in bytes (CONSOLE_EXT_LOG_MAX in the kernel's printk/internal.h).
const RECORD_BYTES_MAX: usize = 8192;
/// Largest record written, in bytes. The kernel accepts up to 1023.
const LINE_BYTES_MAX: usize = 512;
/// Stack of the thread that writes.
const STACK_BYTES: usize = super::process::stack_bytes(64);
/// Records read per call. The rest is left for the next call, so that a flood of messages cannot block the caller.
const RECORDS_MAX: usize = 4096;

/// A read position in the kernel log.
pub struct Kmsg {
    device: OwnedFd,
}

impl Kmsg {
    /// Starts at the end of the log.
    pub fn open() -> io::Result<Kmsg> {
        let device = open(DEVICE, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?;
        seek(&device, SeekFrom::End(0))?;
        Ok(Kmsg { device })
    }

    /// Passes all messages since the last call to `each`.
    pub fn read_new(&mut self, each: &mut dyn FnMut(&str)) {
        let mut record = [0; RECORD_BYTES_MAX];
        for _ in 0..RECORDS_MAX {
            match rustix::io::read(&self.device, &mut record) {
                Ok(0) => return,
                Ok(length) => {
                    if let Some(message) = message(record.get(..length).unwrap_or_default()) {
                        each(message);
                    }
                }
                // EPIPE: older records were overwritten, and the next read returns the oldest remaining one.
                Err(Errno::PIPE | Errno::INTR) => {}
                Err(_) => return,
            }
        }
    }
}

/// Writes lines to the kernel log. They reach the console and the system journal, which need not be running yet.
///
/// The kernel prints to a serial console in the time of the writer, a third of a second for a long line at 9600 baud.
/// So a thread writes them, and the caller only queues.
pub struct Lines {
    queue: OwnedFd,
}

impl Lines {
    /// Opens the log for writing.
    pub fn open() -> io::Result<Lines> {
        Lines::to(open(DEVICE, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())?)
    }

    fn to(device: OwnedFd) -> io::Result<Lines> {
        // Each message stays one record, and the thread sees the end when this is dropped.
        let (ours, theirs) = socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        std::thread::Builder::new().name("kmsg".into()).stack_size(STACK_BYTES).spawn(move || {
            let mut record = [0; LINE_BYTES_MAX];
            while let Ok(length @ 1..) = retry_on_intr(|| rustix::io::read(&theirs, &mut record)) {
                let _ = rustix::io::write(&device, &record[..length]);
            }
        })?;
        Ok(Lines { queue: ours })
    }

    /// Queues a line without its time stamp, since the kernel adds its own. It is dropped if the queue is full, or by
    /// the kernel's rate limit.
    pub fn put(&self, level: Level, line: &str) {
        let mut record = heapless::String::<LINE_BYTES_MAX>::new();
        // Without a newline the kernel waits for a continuation, and shows the line only when the next one arrives.
        let _ = [priority(level), without_time(line), "\n"].into_iter().try_for_each(|part| record.push_str(part));
        let _ = send(&self.queue, record.as_bytes(), SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
    }
}

/// The facility daemon (3 << 3) with the level err, warning or notice (linux/kern_levels.h).
const fn priority(level: Level) -> &'static str {
    match level {
        Level::Error => "<27>",
        Level::Warn => "<28>",
        Level::Info | Level::Debug | Level::Trace => "<29>",
    }
}

/// `[    1.234] quorate: text`
fn without_time(line: &str) -> &str {
    line.strip_prefix('[').and_then(|line| line.split_once("] ")).map_or(line, |(_, text)| text)
}

/// The text of a record: `priority,number,time,flags;text`, then lines of properties.
fn message(record: &[u8]) -> Option<&str> {
    let text = core::str::from_utf8(record).ok()?;
    let (_, message) = text.split_once(';')?;
    message.lines().next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_written_with_its_priority_and_its_end() {
        let (reader, writer) = io::pipe().unwrap();
        let lines = Lines::to(writer.into()).unwrap();
        [Level::Error, Level::Warn, Level::Info].into_iter().for_each(|level| lines.put(level, "text"));
        drop(lines);
        assert_eq!(io::read_to_string(reader).unwrap(), "<27>text\n<28>text\n<29>text\n");
    }

    #[test]
    fn a_log_that_hangs_does_not_block_the_caller() {
        let (_unread, writer) = io::pipe().unwrap();
        let lines = Lines::to(writer.into()).unwrap();
        (0..10_000).for_each(|_| lines.put(Level::Error, &"x".repeat(400)));
    }

    #[test]
    fn the_time_of_a_line_is_removed() {
        assert_eq!(without_time("[    1.234] quorate: a [b] c"), "quorate: a [b] c");
        assert_eq!(without_time("(3 lines lost)"), "(3 lines lost)");
    }

    #[test]
    fn a_record_is_its_first_line_after_the_semicolon() {
        let record = b"6,339,5140900,-;dlm: storage: joining the lockspace group...\n SUBSYSTEM=x\n";
        assert_eq!(message(record), Some("dlm: storage: joining the lockspace group..."));
        let newer = b"6,339,5140900,-,caller=T1;a; b\n";
        assert_eq!(message(newer), Some("a; b"));
        assert_eq!(message(b"garbage"), None);
        assert_eq!(message(b"6,1,1,-;\xff\n"), None);
    }
}
