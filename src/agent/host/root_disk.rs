//! Tests the node's own root disk (rule S13). The agent lives in memory, and would outlive that disk unawares.
//!
//! The test only reads. A write would also fail on a root that is full or read-only, where services may work well.

use std::io;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use crate::agent::worker::Worker;
use crate::drv::disk::block::AlignedBuf;

/// The installed program. An image or an initramfs has no such file on a disk, and so is not tested.
pub const PROGRAM: &str = "/usr/sbin/quorate";
/// Time between two reads.
const EVERY_MS: u64 = 2_000;
/// A read that takes this long hangs. A busy disk can take seconds.
const HANGS_MS: u64 = 10_000;
const READ_BYTES: usize = 4096;

/// The main loop's side of the thread that reads.
pub struct RootDisk {
    /// Tells whether the read has met an I/O error.
    reads: Worker<(), bool>,
    /// When the last read began.
    begun_ms: u64,
    /// When the first read began that has hung or failed, with no good one since.
    doubted_ms: Option<u64>,
    /// When the first and the last of the reads began that have failed since then.
    failed_ms: Option<(u64, u64)>,
}

impl RootDisk {
    /// Starts the thread, which reads the beginning of this file.
    pub fn start(path: &'static str) -> io::Result<RootDisk> {
        let mut block = AlignedBuf::zeroed(READ_BYTES);
        RootDisk::reading_by(move |()| read(path, &mut block).is_err_and(is_io_error))
    }

    fn reading_by(read: impl FnMut(()) -> bool + Send + 'static) -> io::Result<RootDisk> {
        let reads = Worker::start_ordinary("root-disk", read)?;
        Ok(RootDisk { reads, begun_ms: 0, doubted_ms: None, failed_ms: None })
    }

    /// Takes the result of a read, and begins the next one when it is due.
    pub fn turn(&mut self, now_ms: u64) {
        match self.reads.collect() {
            Some(true) => {
                let first_ms = self.failed_ms.map_or(self.begun_ms, |(first_ms, _)| first_ms);
                self.failed_ms = Some((first_ms, self.begun_ms));
            }
            Some(false) => {
                self.doubted_ms = None;
                self.failed_ms = None;
            }
            None => {}
        }
        if now_ms >= self.begun_ms + EVERY_MS && self.reads.submit(()).is_ok() {
            self.begun_ms = now_ms;
            self.doubted_ms.get_or_insert(now_ms);
        }
    }

    /// Has a read failed, or does one take long? That is only told.
    pub fn is_in_trouble(&self, now_ms: u64) -> bool {
        self.failed_ms.is_some() || self.doubted_ms.is_some_and(|since_ms| now_ms >= since_ms + HANGS_MS)
    }

    /// Have all reads failed for this long? One that hangs proves nothing.
    pub fn has_failed_for(&self, length_ms: u32) -> bool {
        self.failed_ms.is_some_and(|(first_ms, last_ms)| last_ms - first_ms >= length_ms.into())
    }
}

fn read(path: &str, block: &mut [u8]) -> Result<usize, Errno> {
    let file = rustix::fs::open(path, OFlags::RDONLY | OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty())?;
    rustix::io::pread(file, block, 0)
}

/// The errors that a disk causes (block/blk-core.c). A missing file or a lack of memory says nothing about it.
fn is_io_error(errno: Errno) -> bool {
    [Errno::IO, Errno::NODEV, Errno::NXIO, Errno::NOLINK, Errno::TIMEDOUT, Errno::REMOTEIO, Errno::NODATA]
        .contains(&errno)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    /// Begins a read at this time, and takes its result.
    fn read_at(disk: &mut RootDisk, now_ms: u64) {
        disk.turn(now_ms);
        smol::block_on(std::future::poll_fn(|cx| disk.reads.poll_done(cx)));
        disk.turn(now_ms);
    }

    #[test]
    fn only_errors_that_last_are_a_failure_and_a_hang_is_only_trouble() {
        let (results, given) = channel();
        let mut disk = RootDisk::reading_by(move |()| given.recv().unwrap_or(false)).unwrap();
        for (now_ms, is_error, has_failed) in [
            (2_000, true, false),
            (4_000, false, false),
            (6_000, true, false),
            (8_000, true, false),
            (10_000, true, true),
        ] {
            results.send(is_error).unwrap();
            read_at(&mut disk, now_ms);
            assert_eq!((disk.is_in_trouble(now_ms), disk.has_failed_for(4_000)), (is_error, has_failed), "{now_ms}");
        }
        results.send(false).unwrap();
        read_at(&mut disk, 12_000);
        disk.turn(14_000);
        assert!(!disk.is_in_trouble(15_000));
        disk.turn(90_000);
        assert!(disk.is_in_trouble(90_000) && !disk.has_failed_for(4_000));
    }

    #[test]
    fn a_missing_program_is_no_trouble() {
        let mut disk = RootDisk::start("/absent").unwrap();
        read_at(&mut disk, EVERY_MS);
        assert!(!disk.is_in_trouble(60_000));
    }
}
