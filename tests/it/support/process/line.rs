//! A terminal (pty) and its user.

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::sync::mpsc::{Receiver, channel};
use std::time::Instant;

use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

use super::TIMEOUT;

/// The user's side of a pty.
pub struct Line {
    ours: File,
    /// Keeps the other side open. Otherwise reads would fail whenever no process has it open.
    _theirs: File,
    pub path: String,
    shows: Receiver<u8>,
    /// The output that was read so far.
    pub shown: String,
    /// Number of bytes of `shown` that earlier waits have consumed.
    seen: usize,
}

impl Line {
    pub fn new() -> Line {
        let ours: OwnedFd = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
        grantpt(&ours).unwrap();
        unlockpt(&ours).unwrap();
        let path = ptsname(&ours, Vec::new()).unwrap().into_string().unwrap();
        let ours = File::from(ours);
        let mut reads = ours.try_clone().unwrap();
        let (sender, shows) = channel();
        let _theirs = open(&path);
        std::thread::spawn(move || {
            let mut byte = [0];
            while reads.read(&mut byte).is_ok_and(|count| count == 1) && sender.send(byte[0]).is_ok() {}
        });
        Line { ours, _theirs, path, shows, shown: String::new(), seen: 0 }
    }

    /// The side that a process uses as its terminal.
    pub fn theirs(&self) -> File {
        open(&self.path)
    }

    pub fn type_in(&mut self, keys: &str) {
        self.ours.write_all(keys.as_bytes()).unwrap();
    }

    /// Reads the output until it contains `text` after the point where the previous wait stopped.
    pub fn wait(&mut self, text: &str) {
        let until = Instant::now() + TIMEOUT;
        while !self.shown[self.seen..].contains(text) {
            let left = until.saturating_duration_since(Instant::now());
            let byte = self.shows.recv_timeout(left);
            self.shown.push(char::from(byte.unwrap_or_else(|_| panic!("no `{text}` in:\n{}", self.shown))));
        }
        self.seen = self.shown.len();
    }
}

fn open(path: &str) -> File {
    OpenOptions::new().read(true).write(true).open(path).unwrap()
}
