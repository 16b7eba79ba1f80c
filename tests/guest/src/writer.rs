//! A workload that writes stamps to its node's region of the first data disk. It asks the agent which node and
//! which disk that is.
//!
//! Emulated machines that write without a pause take all processors of their host. So the writer rests between its
//! writes, until the harness tells it to hurry (`stamp::hurry_offset`), as it does before it lets the node fail.

use std::env;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate::api::report::{Nodes, Status};
use quorate::api::{Client, Failure};
use quorate::base::{Incarnation, NodeId};
use quorate::disk::signature::{PROBE_BYTES, Signature, at_start};
use quorate::drv::disk::emu::EmuDisk;
use quorate::drv::os::{boot, clock};
use quorate::ui::input::query::SocketQuery;
use rustix::fs::OFlags;

use crate::stamp::{self, Stamp};

/// The argument that makes the guest tool a writer.
pub const VERB: &str = "--writer";
/// In the environment, which a workload has from its agent: the value of the agent's `--socket`, if any.
pub const SOCKET: &str = "WRITER_SOCKET";
/// In the environment: the file of the first data disk, if the agent emulates its disks.
pub const EMULATE: &str = "WRITER_EMULATE";
/// In the environment: a file for the log. Without it the agent passes the log on, which a stopped agent cannot do.
pub const LOG: &str = "WRITER_LOG";

/// A writer that rests looks for the order to hurry once in this many writes.
pub const WRITES_PER_LOOK: u64 = 8;
const REST: Duration = Duration::from_millis(50);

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
    fn open(device: Option<&String>, node: NodeId) -> io::Result<Disk> {
        if let Some(path) = env::var_os(EMULATE).map(PathBuf::from) {
            refuse_content(&path)?;
            return Ok(Disk::Emulated(EmuDisk::open(&path, u32::from(node.get()))?));
        }
        let device = device.ok_or(io::Error::other("the agent names no data disk"))?;
        let path = boot::resolve_device(device)?.ok_or(io::ErrorKind::NotFound)?;
        refuse_content(&path)?;
        let file = OpenOptions::new().read(true).write(true).custom_flags(OFlags::DIRECT.bits() as i32).open(path)?;
        let block_bytes = rustix::fs::ioctl_blksszget(&file).map_or(512, |bytes| bytes as usize);
        Ok(Disk::Device { file, block_bytes: block_bytes.clamp(512, 4096) })
    }

    fn block_bytes(&self) -> usize {
        match self {
            Disk::Device { block_bytes, .. } => *block_bytes,
            Disk::Emulated(_) => 512,
        }
    }

    /// Whether this incarnation is to write without a pause. Writes to an emulated disk cost little.
    fn says_hurry(&self, node: NodeId, incarnation: Incarnation, block: &mut Block) -> bool {
        let Disk::Device { file, .. } = self else { return true };
        let is_read = file.read_exact_at(&mut block.0, stamp::hurry_offset(node)).is_ok();
        is_read && block.0.starts_with(&incarnation.0.to_le_bytes())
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

/// This node, its incarnation, and the names of its data disks.
fn ask_agent() -> Result<(Option<NodeId>, Incarnation, Vec<String>), Failure> {
    let socket = env::var(SOCKET).ok();
    let agent = Client::new(socket.as_deref());
    let node = agent.report::<Nodes>()?.machines().find(|node| node.local).and_then(|node| NodeId::new(node.id));
    let incarnation = Incarnation(agent.report::<Status>()?.incarnation);
    Ok((node, incarnation, agent.query(SocketQuery::DataDisks)?.into_value()?))
}

/// Runs the writer. Returns only if it cannot begin.
pub fn run() -> io::Result<()> {
    let (node, incarnation, disks) = ask_agent().map_err(|(_, why)| io::Error::other(why))?;
    let node = node.ok_or(io::Error::other("the agent lists no node as its own"))?;
    let disk = Disk::open(disks.first(), node)?;
    let mut open_log = OpenOptions::new();
    open_log.append(true).custom_flags(OFlags::NOCTTY.bits() as i32);
    let log = env::var_os(LOG).map(|path| open_log.open(path)).transpose()?;
    let mut block = Box::new(Block([0; 4096]));
    let mut count = Count { acknowledged: 0, failing: None, reported_ms: clock::boottime_ms() };
    let (mut counter, mut hurries) = (0, false);
    loop {
        if !hurries && counter % WRITES_PER_LOOK == 0 {
            hurries = disk.says_hurry(node, incarnation, &mut block);
        }
        counter += 1;
        let now_ms = clock::boottime_ms();
        let stamp = Stamp { node, incarnation, counter, at_ms: now_ms };
        let bytes = disk.block_bytes();
        stamp.encode(&mut block.0[..bytes]);
        let result = disk.write(stamp::block_offset(node, counter, bytes as u64), &block.0[..bytes]);
        let failed = result.is_err();
        if let Some(line) = count.note(&result, now_ms) {
            print(log.as_ref(), &line, now_ms);
        }
        if failed {
            // Repeat the same write, so that the counters of acknowledged writes have no gaps.
            counter -= 1;
            std::thread::sleep(RETRY);
        } else if !hurries {
            std::thread::sleep(REST);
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
                    format!("{} writes acknowledged", self.acknowledged)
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
                    format!("write refused: {what}; {} writes acknowledged before", self.acknowledged)
                })
            }
        }
    }
}

/// Writes a line as the agent would show it. A single write keeps it whole in a file that the agent appends to as well.
fn print(log: Option<&File>, line: &str, now_ms: u64) {
    let (seconds, ms) = (now_ms / 1000, now_ms % 1000);
    let _ = match log {
        Some(mut log) => log.write_all(format!("[{seconds:5}.{ms:03}] quorate: workload: {line}\n").as_bytes()),
        None => writeln!(io::stdout(), "{line}"),
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_write_is_reported_once() {
        let mut count = Count { acknowledged: 0, failing: None, reported_ms: 0 };
        assert_eq!(count.note(&Ok(()), 1).unwrap(), "1 writes acknowledged");
        assert_eq!(count.note(&Ok(()), 2), None);
        let refused = || Err(io::Error::from_raw_os_error(rustix::io::Errno::BADE.raw_os_error()));
        assert_eq!(
            count.note(&refused(), 3).unwrap(),
            "write refused: reservation conflict (EBADE); 2 writes acknowledged before"
        );
        assert_eq!(count.note(&refused(), 4), None);
        assert_eq!(count.note(&Ok(()), 5).unwrap(), "3 writes acknowledged");
    }
}
