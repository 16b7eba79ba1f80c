//! Keeps the alarm of an open login on the local disk. No other node knows of it, and it has to outlast a reboot.

use std::io;
use std::path::Path;
use std::task::Context;

use super::last_run::Record;
use crate::agent::worker::Worker;
use crate::base::{NodeId, PrKey};

enum Job {
    Read,
    Write(PrKey),
    Remove,
}

/// The main loop's side of the thread.
pub struct OpenLoginFile {
    /// Returns whether the alarm counts as stored.
    thread: Worker<Job, bool>,
    is_busy: bool,
    /// `None` until the file is read.
    is_stored: Option<bool>,
    /// An earlier agent has raised the alarm, and nobody has dismissed it.
    pub is_inherited: bool,
}

impl OpenLoginFile {
    /// Starts the thread.
    pub fn start(directory: &Path, node: NodeId) -> io::Result<OpenLoginFile> {
        let file = Record::new(directory, &format!("open-login-node{node}"));
        let thread = Worker::start_ordinary("open-login", move |job| {
            let (done, is_stored) = match job {
                Job::Read => return file.read().is_some(),
                Job::Write(key) => (file.write(key), true),
                Job::Remove => (file.remove(), false),
            };
            if let Err(error) = done {
                log::warn!("cannot record on the local disk whether the alert open-login is raised: {error}");
            }
            is_stored
        })?;
        Ok(OpenLoginFile { thread, is_busy: false, is_stored: None, is_inherited: false })
    }

    /// Brings the file up to date. `key`: that of this node, which the file names. Call this only when the local file
    /// systems are mounted.
    pub fn turn(&mut self, is_raised: bool, key: PrKey) {
        if self.is_busy {
            let Some(is_stored) = self.thread.collect() else { return };
            self.is_inherited |= is_stored && self.is_stored.is_none();
            (self.is_busy, self.is_stored) = (false, Some(is_stored));
        }
        let job = match (self.is_stored, is_raised || self.is_inherited) {
            (None, _) => Job::Read,
            (Some(false), true) => Job::Write(key),
            (Some(true), false) => Job::Remove,
            (Some(_), _) => return,
        };
        self.is_busy = self.thread.submit(job).is_ok();
    }

    /// Wakes the task when a job has ended.
    pub fn poll(&self, cx: &mut Context<'_>) -> bool {
        self.thread.poll_done(cx).is_ready()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settle(file: &mut OpenLoginFile, is_raised: bool) {
        file.turn(is_raised, PrKey(1));
        while file.is_busy {
            smol::block_on(std::future::poll_fn(|cx| file.thread.poll_done(cx)));
            file.turn(is_raised, PrKey(1));
        }
    }

    #[test]
    fn the_alarm_outlasts_its_agent_until_it_is_dismissed() {
        let directory = tempfile::tempdir().unwrap();
        let next_agent = |is_raised| {
            let mut file = OpenLoginFile::start(directory.path(), NodeId::new(1).unwrap()).unwrap();
            settle(&mut file, is_raised);
            file
        };
        assert!(!next_agent(true).is_inherited);
        assert!(next_agent(false).is_inherited);
        let mut third = next_agent(false);
        assert!(std::mem::take(&mut third.is_inherited));
        settle(&mut third, false);
        assert!(!next_agent(false).is_inherited);
    }
}
