//! The programs and loop devices that have a device open for writing. Only its flag stops them (rules X4 and X5).

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal, kill_process};

use super::requests::Verdict;
use super::table::soon;
use crate::drv::disk::claim;
use crate::drv::disk::wwid::entries;
use crate::resource::device;
use crate::resource::users::{self, Writer};

/// Names one that could write to one of these devices if it had no flag.
pub fn any_of(paths: &[PathBuf]) -> Option<Verdict> {
    paths.first()?;
    if let Some((name, path)) = users::writer_of(paths) {
        return Some(written(&name, &path));
    }
    let (upper, path) = claim::writing_loop_devices(paths).pop()?;
    Some(written(&upper.to_string_lossy(), &path))
}

/// Rule X4: the kernel tests the flag only when a write begins. So this ends the writes that began before these devices
/// got their flags: a program that cannot be seen to have none left is killed. Names a writer that has not ended yet.
pub fn end_last_writes(paths: &[PathBuf]) -> Option<Verdict> {
    paths.first()?;
    let mut doubtful = users::writers_of(paths).filter(|writer| !comes_to_rest(writer)).peekable();
    if let Some(first) = doubtful.peek() {
        let name = users::name(first.pid);
        let verdict = Verdict::Killed(format!("killed {name}, which could still write to {}", first.device.display()));
        // It keeps its descriptors until its writes have returned, and the stop asks again. Those of an io_uring
        // outlast it, and only the drain waits for them.
        doubtful.filter(|writer| writer.pid != Pid::INIT).for_each(|writer| _ = kill_process(writer.pid, Signal::KILL));
        return Some(verdict);
    }
    let mut loop_devices = claim::writing_loop_devices(paths).into_iter();
    let (upper, path) = loop_devices.find(|(upper, _)| !soon(|| !claim::has_writes_in_flight(upper)))?;
    Some(written(&upper.to_string_lossy(), &path))
}

/// True if a program is soon seen to have no write under way.
fn comes_to_rest(writer: &Writer) -> bool {
    let mut threads: Vec<Thread> = entries(format!("/proc/{}/task", writer.pid).as_ref()).map(Thread::at).collect();
    soon(|| {
        threads.retain(|thread| !thread.has_left_its_write());
        threads.is_empty() && !can_write_asleep(&writer.directory)
    })
}

/// True for a process with a ring for asynchronous I/O, or with a shared mapping of a device.
fn can_write_asleep(process: &Path) -> bool {
    let maps = String::from_utf8_lossy_owned(fs::read(process.join("maps")).unwrap_or_default());
    maps.lines().any(|line| {
        let mut columns = line.split_ascii_whitespace();
        let (rights, name) = (columns.nth(1).unwrap_or_default(), columns.nth(3).unwrap_or_default());
        let is_mapped_device = rights == "rw-s" && name.starts_with("/dev/") && device::number(name.as_ref()).is_some();
        is_mapped_device || name == "/[aio]" || name == "anon_inode:[io_uring]"
    })
}

fn written(writer: &str, path: &Path) -> Verdict {
    Verdict::Written(format!("{writer} has {} open for writing", path.display()))
}

/// A thread that may be inside a write to a block device.
struct Thread {
    /// Its directory in /proc.
    directory: PathBuf,
    writes_ended: Option<u64>,
}

impl Thread {
    fn at(directory: PathBuf) -> Thread {
        Thread { writes_ended: writes_ended(&directory), directory }
    }

    /// Inside such a write a thread runs (R), or waits in a way that only a fatal signal ends (D).
    fn has_left_its_write(&self) -> bool {
        let Ok(stat) = fs::read(self.directory.join("stat")) else { return !self.directory.exists() };
        // The state follows the name, which may contain anything.
        let after_name = stat.rsplit(|byte| *byte == b')').next().unwrap_or_default();
        let is_at_rest = matches!(after_name.trim_ascii_start().first(), Some(b'S' | b'T' | b't' | b'Z'));
        let counts = self.writes_ended.zip(writes_ended(&self.directory));
        is_at_rest || counts.is_some_and(|(before, now)| now > before)
    }
}

/// The kernel counts a write when it returns, also with an error.
fn writes_ended(thread: &Path) -> Option<u64> {
    let counters = fs::read_to_string(thread.join("io")).ok()?;
    counters.lines().find_map(|line| line.strip_prefix("syscw: "))?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_thread_counts_as_writing_until_a_write_has_returned() {
        let directory = std::env::temp_dir().join(format!("quorate-thread-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let show = |stat: &[u8], writes: u64| {
            fs::write(directory.join("stat"), stat).unwrap();
            fs::write(directory.join("io"), format!("syscr: 1\nsyscw: {writes}\n")).unwrap();
        };
        show(b"7 (dd) R 1", 3);
        let thread = Thread::at(directory.clone());
        for (stat, writes, has_left) in [
            (&b"7 (dd) R 1"[..], 3, false),
            (b"7 (dd) D 1", 3, false),
            (b"7 (\xff) S (x) D 1", 3, false),
            (b"7 (dd) R 1", 4, true),
            (b"7 (dd) S 1", 3, true),
            (b"7 (dd) T 1", 3, true),
        ] {
            show(stat, writes);
            assert_eq!(thread.has_left_its_write(), has_left, "{}", stat.escape_ascii());
        }
        fs::remove_dir_all(&directory).unwrap();
        assert!(thread.has_left_its_write());
    }
}
