//! Remembers on the local disk that this node is a member, until it leaves. An agent that finds the file knows that its
//! predecessor went down without leaving, even if all other nodes went down too.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::task::Context;

use crate::agent::worker::Worker;
use crate::base::{NodeId, PrKey};

/// A job of the thread. The file has a reservation key, which names the cluster, the node and its incarnation.
#[derive(Clone, Copy)]
enum Job {
    Read,
    Write(PrKey),
    Remove,
}

/// The main loop's side of the thread.
pub struct LastRun {
    /// Returns the key that a read has found.
    thread: Worker<Job, Option<PrKey>>,
    is_busy: bool,
    has_read: bool,
    /// The key that this agent has put into the file.
    written: Option<PrKey>,
}

impl LastRun {
    /// Starts the thread.
    pub fn start(directory: &Path, node: NodeId) -> io::Result<LastRun> {
        let file = Record::new(directory, &format!("member-node{node}"));
        let thread = Worker::start_ordinary("last-run", move |job| {
            let done = match job {
                Job::Read => return file.read(),
                Job::Write(key) => file.write(key),
                Job::Remove => file.remove(),
            };
            if let Err(error) = done {
                let path = file.path.display();
                log::warn!("cannot change {path}: {error}; the next agent may be wrong about how this one has ended");
            }
            None
        })?;
        Ok(LastRun { thread, is_busy: false, has_read: false, written: None })
    }

    /// Brings the file up to date. `key`: that of this node while it is a member. Returns once the key of an earlier
    /// member that has not left. Call this only when the local file systems are mounted.
    pub fn turn(&mut self, key: Option<PrKey>) -> Option<PrKey> {
        if self.is_busy {
            let found = self.thread.collect()?;
            self.is_busy = false;
            return found.or_else(|| self.turn(key));
        }
        let job = match key {
            _ if !self.has_read => Job::Read,
            _ if key == self.written => return None,
            Some(key) => Job::Write(key),
            None => Job::Remove,
        };
        if self.has_read {
            self.written = key;
        }
        self.has_read = true;
        self.is_busy = self.thread.submit(job).is_ok();
        None
    }

    /// Would the next agent take this one for a member that has not left?
    pub fn is_on_record(&self) -> bool {
        self.written.is_some() || self.is_busy
    }

    /// Wakes the task when a job has ended.
    pub fn poll(&self, cx: &mut Context<'_>) -> bool {
        self.thread.poll_done(cx).is_ready()
    }
}

/// A file with a key. Its methods block. Each change is synced, because a loss of power may follow.
pub(super) struct Record {
    directory: PathBuf,
    path: PathBuf,
}

impl Record {
    pub(super) fn new(directory: &Path, name: &str) -> Record {
        Record { directory: directory.into(), path: directory.join(name) }
    }

    pub(super) fn read(&self) -> Option<PrKey> {
        let mut bytes = [0; _];
        File::open(&self.path).ok()?.read_exact(&mut bytes).ok()?;
        Some(PrKey(u64::from_be_bytes(bytes)))
    }

    pub(super) fn write(&self, key: PrKey) -> io::Result<()> {
        fs::create_dir_all(&self.directory)?;
        let mut file = File::create(&self.path)?;
        file.write_all(&key.0.to_be_bytes())?;
        file.sync_all()?;
        File::open(&self.directory)?.sync_all()
    }

    pub(super) fn remove(&self) -> io::Result<()> {
        fs::remove_file(&self.path)?;
        File::open(&self.directory)?.sync_all()
    }
}
