//! Keeps on the local disk the services whose last start on this node has failed (rule S12).
//!
//! The view has such a record too, but a cluster without a quorum disk loses its view when all nodes stop.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::task::Context;

use crate::agent::worker::Worker;
use crate::base::limits::SERVICES_MAX;
use crate::base::{NodeId, ServiceId};
use crate::cluster::event::FailedStart;

/// A write that has failed is repeated after this time. A full disk may be why the start has failed.
const RETRY_MS: u64 = 10_000;
/// An entry of the file has the id of the service and the digest of its resources, both big-endian.
const ENTRY_BYTES: usize = 6;

/// The content of the file.
pub type Entries = heapless::Vec<FailedStart, SERVICES_MAX>;

enum Job {
    Read,
    Write(Entries),
}

enum Done {
    Read(Entries),
    Written(Entries),
    Failed(io::Error),
}

/// The main loop's side of the thread.
pub struct FailedStarts {
    thread: Worker<Job, Done>,
    is_busy: bool,
    /// The content of the file; `None` until the file is read.
    stored: Option<Entries>,
    /// When the last write has failed, unless one has succeeded since.
    failed_ms: Option<u64>,
}

impl FailedStarts {
    /// Starts the thread.
    pub fn start(directory: &Path, node: NodeId) -> io::Result<FailedStarts> {
        let path = directory.join(format!("failed-starts-node{node}"));
        let file = Record { directory: directory.into(), draft: path.with_extension("new"), path };
        let thread = Worker::start_ordinary("failed-starts", move |job| match job {
            Job::Read => Done::Read(file.read()),
            Job::Write(entries) => file.write(&entries).map_or_else(Done::Failed, |()| Done::Written(entries)),
        })?;
        Ok(FailedStarts { thread, is_busy: false, stored: None, failed_ms: None })
    }

    /// Takes the result of a job. Returns once what an earlier agent has left in the file, which the core must know
    /// before the next `store`.
    pub fn collect(&mut self, now_ms: u64) -> Entries {
        let Some(done) = self.thread.collect() else { return Entries::new() };
        self.is_busy = false;
        match done {
            Done::Read(entries) => return self.stored.insert(entries).clone(),
            Done::Written(entries) => (self.stored, self.failed_ms) = (Some(entries), None),
            Done::Failed(error) => {
                if self.failed_ms.replace(now_ms).is_none() {
                    log::warn!("cannot record on the local disk which services have failed to start: {error}");
                }
            }
        }
        Entries::new()
    }

    /// Brings the file up to date, after reading it once. Call this only when the local file systems are mounted.
    pub fn store(&mut self, entries: Entries, now_ms: u64) {
        if self.is_busy || self.failed_ms.is_some_and(|failed_ms| now_ms < failed_ms + RETRY_MS) {
            return;
        }
        let job = match &self.stored {
            None => Job::Read,
            Some(stored) if *stored == entries => return,
            Some(_) => Job::Write(entries),
        };
        self.is_busy = self.thread.submit(job).is_ok();
    }

    /// Has a job begun whose result `collect` has not taken?
    pub fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// Wakes the task when a job has ended.
    pub fn poll(&self, cx: &mut Context<'_>) -> bool {
        self.thread.poll_done(cx).is_ready()
    }
}

/// The file. Its methods block. A loss of power leaves the old content or the new one.
struct Record {
    directory: PathBuf,
    path: PathBuf,
    draft: PathBuf,
}

impl Record {
    fn read(&self) -> Entries {
        let mut bytes = [0; ENTRY_BYTES * SERVICES_MAX];
        let length = File::open(&self.path).and_then(|mut file| file.read(&mut bytes)).unwrap_or(0);
        let entry = |&[high, low, digest @ ..]: &[u8; ENTRY_BYTES]| FailedStart {
            service: ServiceId(u16::from_be_bytes([high, low])),
            resources_digest: u32::from_be_bytes(digest),
        };
        bytes[..length].as_chunks().0.iter().map(entry).collect()
    }

    fn write(&self, entries: &Entries) -> io::Result<()> {
        fs::create_dir_all(&self.directory)?;
        let mut file = File::create(&self.draft)?;
        for entry in entries {
            file.write_all(&entry.service.0.to_be_bytes())?;
            file.write_all(&entry.resources_digest.to_be_bytes())?;
        }
        file.sync_all()?;
        fs::rename(&self.draft, &self.path)?;
        File::open(&self.directory)?.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finish(starts: &mut FailedStarts, now_ms: u64) -> Entries {
        assert!(starts.is_busy());
        smol::block_on(std::future::poll_fn(|cx| starts.thread.poll_done(cx)));
        starts.collect(now_ms)
    }

    #[test]
    fn a_write_that_has_failed_is_repeated_and_the_next_agent_reads_it() {
        let directory = std::env::temp_dir().join(format!("quorate-failed-starts-{}", std::process::id()));
        let start = || FailedStarts::start(&directory, NodeId::new(1).unwrap()).unwrap();
        let entries = Entries::from([FailedStart { service: ServiceId(0x0102), resources_digest: 0x0304_0506 }]);
        fs::write(&directory, "a file in place of the directory").unwrap();
        let mut starts = start();
        for _read_and_write in 0..2 {
            starts.store(entries.clone(), 0);
            assert_eq!(finish(&mut starts, 0), Entries::new());
        }
        fs::remove_file(&directory).unwrap();
        starts.store(entries.clone(), RETRY_MS - 1);
        assert!(!starts.is_busy());
        starts.store(entries.clone(), RETRY_MS);
        finish(&mut starts, RETRY_MS);
        assert_eq!(fs::read(directory.join("failed-starts-node1")).unwrap(), [1, 2, 3, 4, 5, 6]);
        let mut next = start();
        next.store(Entries::new(), 0);
        assert_eq!(finish(&mut next, 0), entries);
        fs::remove_dir_all(&directory).unwrap();
    }
}
