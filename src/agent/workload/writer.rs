//! The built-in test workload. It writes stamps to the node's region of the first data disk as fast as the disk accepts
//! them. It is a separate process, so that hanging I/O cannot affect the agent, with normal priority, so that it cannot
//! delay the agent.

use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

use rustix::fs::OFlags;

use crate::agent::storage::devices::emulated_path;
use crate::base::Incarnation;
use crate::disk::signature::{PROBE_BYTES, Signature, at_start};
use crate::disk::stamp::{self, Stamp};
use crate::drv::disk::emu::EmuDisk;
use crate::drv::os::serial::Serial;
use crate::drv::os::{boot, clock, process};
use crate::ui::options::WriterCommand;

/// Delay before a refused write is retried.
const RETRY: Duration = Duration::from_millis(300);
/// Interval between log lines with the number of acknowledged writes.
const REPORT_MS: u64 = 10_000;

/// Minimum duration of a write to an emulated disk. Otherwise the writers of several nodes on the same machine would
/// use all the CPU time that their agents need.
const EMULATED_WRITE: Duration = Duration::from_millis(1);

/// A buffer aligned for O_DIRECT.
#[repr(C, align(4096))]
struct Block([u8; 4096]);

/// The disk to write to.
enum Disk {
    Device { file: File, block_bytes: usize },
    Emulated(EmuDisk),
}

impl Disk {
    fn open(options: &WriterCommand) -> io::Result<Disk> {
        if let Some(folder) = &options.emulate {
            let path = emulated_path(folder, &options.device);
            refuse_content(&path)?;
            return Ok(Disk::Emulated(EmuDisk::open(&path, u32::from(options.node.get()))?));
        }
        let path = boot::resolve_device(&options.device)?.ok_or(io::ErrorKind::NotFound)?;
        refuse_content(&path)?;
        let file = OpenOptions::new().write(true).custom_flags(OFlags::DIRECT.bits() as i32).open(path)?;
        let block_bytes = rustix::fs::ioctl_blksszget(&file).map_or(512, |bytes| bytes as usize);
        Ok(Disk::Device { file, block_bytes: block_bytes.clamp(512, 4096) })
    }

    fn block_bytes(&self) -> usize {
        match self {
            Disk::Device { block_bytes, .. } => *block_bytes,
            Disk::Emulated(_) => 512,
        }
    }

    fn write(&self, offset: u64, block: &[u8]) -> io::Result<()> {
        match self {
            Disk::Device { file, .. } => file.write_all_at(block, offset),
            Disk::Emulated(disk) => {
                std::thread::sleep(EMULATED_WRITE);
                disk.write(offset, block)
            }
        }
    }
}

/// Refuses a disk that holds other data, which the writer would destroy. A quorum disk is allowed, since it uses a
/// separate area.
fn refuse_content(path: &Path) -> io::Result<()> {
    let mut head = Vec::with_capacity(PROBE_BYTES);
    File::open(path)?.take(PROBE_BYTES as u64).read_to_end(&mut head)?;
    match at_start(&head).into_iter().find(|signature| *signature != Signature::Quorate) {
        None => Ok(()),
        Some(signature) => {
            let path = path.display();
            Err(io::Error::other(format!(
                "{path} contains {signature}, which the test writer would destroy; remove [workload] from the \
                 configuration"
            )))
        }
    }
}

/// Runs the writer. Returns only if the disk cannot be opened.
pub fn run(options: &WriterCommand) -> io::Result<()> {
    // The workload must end with its agent. In emulation the agent's process represents the machine.
    if !process::is_child_of(options.agent) {
        return Err(io::Error::other("the agent that started this writer has ended"));
    }
    let _ = process::oom_score(0);
    let node = options.node;
    let disk = Disk::open(options)?;
    let mut voice = Serial::standard_error().ok();
    let mut block = Box::new(Block([0; 4096]));
    let mut count = Count { acknowledged: 0, failing: None, reported_ms: clock::boottime_ms() };
    let mut counter = 0;
    loop {
        counter += 1;
        let now_ms = clock::boottime_ms();
        let stamp = Stamp { node, incarnation: Incarnation(options.incarnation), counter, at_ms: now_ms };
        let bytes = disk.block_bytes();
        stamp.encode(&mut block.0[..bytes]);
        let result = disk.write(stamp::block_offset(node, counter, bytes as u64), &block.0[..bytes]);
        let failed = result.is_err();
        if let Some(line) = count.note(&result, now_ms) {
            say(&mut voice, &line);
        }
        if failed {
            // Repeat the same write, so that the counters of acknowledged writes have no gaps.
            counter -= 1;
            std::thread::sleep(RETRY);
        }
    }
}

/// Progress of the writer, for log lines.
struct Count {
    acknowledged: u64,
    failing: Option<Option<i32>>,
    reported_ms: u64,
}

impl Count {
    /// Records the result of a write. Returns a log line if something has changed or one is due.
    fn note(&mut self, result: &io::Result<()>, now_ms: u64) -> Option<String> {
        match result {
            Ok(()) => {
                self.acknowledged += 1;
                let due = now_ms >= self.reported_ms + REPORT_MS || self.acknowledged == 1 || self.failing.is_some();
                self.failing = None;
                due.then(|| {
                    self.reported_ms = now_ms;
                    format!("workload: {} writes acknowledged", self.acknowledged)
                })
            }
            Err(error) => {
                let kind = error.raw_os_error();
                let changed = self.failing != Some(kind);
                self.failing = Some(kind);
                changed.then(|| {
                    let what = match kind.map(rustix::io::Errno::from_raw_os_error) {
                        Some(rustix::io::Errno::BADE) => "reservation conflict (EBADE)".to_string(),
                        _ => error.to_string(),
                    };
                    format!("workload: write refused: {what}; {} writes acknowledged before", self.acknowledged)
                })
            }
        }
    }
}

/// Writes a log line to standard error, which was reopened in append mode in case it is a file shared with the agent.
fn say(voice: &mut Option<Serial>, line: &str) {
    let mut text = heapless::String::<256>::new();
    let now_ms = clock::boottime_ms();
    let _ = core::fmt::write(&mut text, format_args!("[{:5}.{:03}] quorate: {line}\n", now_ms / 1000, now_ms % 1000));
    if let Some(serial) = voice {
        serial.put(text.as_bytes());
        serial.flush();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_write_is_reported_once() {
        let mut count = Count { acknowledged: 0, failing: None, reported_ms: 0 };
        assert_eq!(count.note(&Ok(()), 1).unwrap(), "workload: 1 writes acknowledged");
        assert_eq!(count.note(&Ok(()), 2), None);
        let refused = || Err(io::Error::from_raw_os_error(rustix::io::Errno::BADE.raw_os_error()));
        assert_eq!(
            count.note(&refused(), 3).unwrap(),
            "workload: write refused: reservation conflict (EBADE); 2 writes acknowledged before"
        );
        assert_eq!(count.note(&refused(), 4), None);
        assert_eq!(count.note(&Ok(()), 5).unwrap(), "workload: 3 writes acknowledged");
    }
}
