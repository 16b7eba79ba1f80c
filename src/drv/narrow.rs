//! Limits a disk's queue to one command at a time while a PREEMPT AND ABORT is in progress.
//!
//! According to SPC-4 5.13.11.3 a target aborts the commands of every nexus that loses its registration. If the victim holds the
//! reservation, LIO aborts the commands of all nexuses. It then blocks the sender's connection waiting for the sender's own commands, whose
//! completion must be acknowledged on that same connection. The deadlock lasts until the initiator drops the session; the sender then loses
//! its registration and resets itself (docs/targets.md). So this machine must have no other command at the target when the PREEMPT AND
//! ABORT arrives.
//!
//! The kernel can ensure that. With a queue depth of 1 (`device/queue_depth`, `sdev_store_queue_depth`) it sends a command only when no
//! other is outstanding (`scsi_dev_queue_ready`), including passed-through ones. `inflight` counts the commands sent earlier that have not
//! been answered yet.

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::os::fd::AsFd;
use std::time::Duration;

use heapless::String;

/// How long to wait for outstanding commands, in ms. This is longer than a write takes on a healthy disk; an unhealthy one must not delay a
/// fence.
const PATIENCE_MS: u32 = 300;
/// Polling interval.
const LOOK: Duration = Duration::from_millis(1);

/// Limits the queue to one command at a time until dropped.
#[derive(Debug)]
pub struct Narrow {
    file: File,
    depth: u16,
}

impl Narrow {
    /// Limits the queue of a disk, and waits for commands that were sent earlier. `None` if that is not possible: not a SCSI disk
    /// (dm-multipath has no queue of its own), or a driver with a fixed queue depth. In that case the command is sent anyway.
    pub fn new(disk: impl AsFd) -> Option<Narrow> {
        let stat = rustix::fs::fstat(disk).ok()?;
        if !rustix::fs::FileType::from_raw_mode(stat.st_mode).is_block_device() {
            return None;
        }
        let (major, minor) = (rustix::fs::major(stat.st_rdev), rustix::fs::minor(stat.st_rdev));
        let mut own = String::<64>::new();
        core::fmt::write(&mut own, format_args!("/sys/dev/block/{major}:{minor}")).ok()?;
        // A partition's directory is in the directory of its disk, and they share a queue.
        let partition = File::open(path(&own, "partition")?.as_str()).is_ok();
        if partition {
            own.push_str("/..").ok()?;
        }
        Narrow::at(&own)
    }

    /// Like [`Narrow::new`], for the disk with this directory in /sys.
    fn at(folder: &str) -> Option<Narrow> {
        let name = path(folder, "device/queue_depth")?;
        let file = OpenOptions::new().read(true).write(true).open(name.as_str()).ok()?;
        let [depth] = numbers(&file)?;
        let depth = u16::try_from(depth).ok()?;
        // From here on, dropping `narrow` restores the old depth in every case.
        let narrow = Narrow { file, depth };
        narrow.set(1)?;
        let inflight = path(folder, "inflight")?;
        for _ in 0..PATIENCE_MS {
            if File::open(inflight.as_str()).ok().and_then(|file| numbers(&file)) == Some([0, 0]) {
                break;
            }
            std::thread::sleep(LOOK);
        }
        Some(narrow)
    }

    fn set(&self, depth: u16) -> Option<()> {
        let mut text = String::<8>::new();
        core::fmt::write(&mut text, format_args!("{depth}\n")).ok()?;
        (&self.file).write_all(text.as_bytes()).ok()
    }
}

impl Drop for Narrow {
    fn drop(&mut self) {
        if self.set(self.depth).is_none() {
            log::warn!("cannot restore queue_depth {}; the disk stays at 1 command at a time", self.depth);
        }
    }
}

fn path(folder: &str, name: &str) -> Option<String<96>> {
    let mut path = String::new();
    core::fmt::write(&mut path, format_args!("{folder}/{name}")).ok()?;
    Some(path)
}

/// The first `N` numbers in a file of /sys.
fn numbers<const N: usize>(mut file: &File) -> Option<[u32; N]> {
    let mut bytes = [0; 64];
    let count = file.read(&mut bytes).ok()?;
    let mut words = core::str::from_utf8(&bytes[..count]).ok()?.split_ascii_whitespace();
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = words.next()?.parse().ok()?;
    }
    Some(numbers)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn the_queue_depth_is_1_during_a_fence() {
        let root = std::env::temp_dir().join(format!("quorate-narrow-{}", std::process::id()));
        fs::create_dir_all(root.join("device")).unwrap();
        let depth = root.join("device/queue_depth");
        fs::write(&depth, "128\n").unwrap();
        fs::write(root.join("inflight"), "       0        0\n").unwrap();
        // Unlike files in /sys, this one keeps earlier writes; its last line counts.
        let last = || fs::read_to_string(&depth).unwrap().lines().last().unwrap().to_string();
        let narrow = Narrow::at(root.to_str().unwrap()).unwrap();
        assert_eq!(last(), "1");
        drop(narrow);
        assert_eq!(last(), "128");
        fs::remove_dir_all(&root).unwrap();
    }

    #[test]
    fn earlier_commands_are_awaited() {
        let root = std::env::temp_dir().join(format!("quorate-narrow-busy-{}", std::process::id()));
        fs::create_dir_all(root.join("device")).unwrap();
        fs::write(root.join("device/queue_depth"), "128\n").unwrap();
        let inflight = root.join("inflight");
        fs::write(&inflight, "       1        5\n").unwrap();
        let folder = root.to_str().unwrap().to_string();
        let narrowing = std::thread::spawn(move || {
            Narrow::at(&folder).map(|narrow| fs::read_to_string(&inflight).map(|text| (narrow, text)))
        });
        while !fs::read_to_string(root.join("device/queue_depth")).unwrap().ends_with("\n1\n") {
            std::thread::yield_now();
        }
        assert!(!narrowing.is_finished(), "six commands are out");
        fs::write(root.join("inflight"), "0 0\n").unwrap();
        let (_narrow, seen) = narrowing.join().unwrap().unwrap().unwrap();
        assert_eq!(seen, "0 0\n");
        fs::remove_dir_all(&root).unwrap();
    }

    #[test]
    fn a_device_without_a_queue_is_not_changed() {
        assert!(Narrow::at("/nowhere").is_none());
        assert!(Narrow::new(File::open("/dev/null").unwrap()).is_none());
    }
}
