//! An **emulated** data disk in a file, for demos and tests on one machine. Never use it for valuable data.
//!
//! The file holds the blocks. `<file>.pr` holds the state of the modelled target (`scsi::Target`) as text, so `cat`
//! shows the registrations. Every process that opens the file with its own nexus number is an initiator of the same
//! target.
//!
//! - Each operation takes an exclusive flock on the data file, reads the state, executes, and writes the state back if
//!   it has changed. The state file is replaced by rename, so that nobody reads a partial state.
//! - A write checks the reservation **and** writes under the same lock. After a PREEMPT has returned, no write of the
//!   victim is in progress or can start, like after PREEMPT AND ABORT on a real target.
//!
//! A quorum disk on the same LUN has a file of its own. Its writes go through [`EmuDisk::guarded`] and thus respect the
//! reservation.
//!
//! The target behaves like the platform named in its state (`scsi::target::Personality`), or like SPC-4 if none is.
//!
//! Differences from a real disk: a process that is stopped (SIGSTOP) while it holds the lock stops the target for all,
//! and others get BUSY after `LOCK_WAIT_MS_MAX`. Nothing is synced, so the state survives a process exit but not a
//! machine crash.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use crate::scsi::target::{Access, Request};
use crate::scsi::{PrError, PrOutcome, Target};

/// How long an operation waits for the lock before it returns BUSY.
pub const LOCK_WAIT_MS_MAX: u64 = 2000;
/// Interval between attempts to take the lock; flock has no timeout.
const LOCK_POLL_MS: u64 = 1;

/// An emulated disk as seen by one I_T nexus.
#[derive(Debug)]
pub struct EmuDisk {
    /// An flock belongs to the open file, not to a thread, so the mutex serializes the threads of this process.
    file: Mutex<File>,
    state: PathBuf,
    nexus: u32,
}

/// Holds the lock on the target until dropped.
struct Locked<'a> {
    file: MutexGuard<'a, File>,
    target: Target,
}

impl Drop for Locked<'_> {
    fn drop(&mut self) {
        // Cannot fail on an open file, and closing the file would release the lock too.
        let _ = flock(&*self.file, FlockOperation::Unlock);
    }
}

impl EmuDisk {
    /// Opens an existing file as this nexus. Without a `<file>.pr` the target is new (`Target::default`).
    pub fn open(path: &Path, nexus: u32) -> io::Result<EmuDisk> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        let mut state = path.as_os_str().to_owned();
        state.push(".pr");
        let disk = EmuDisk { file: Mutex::new(file), state: state.into(), nexus };
        disk.lock()?;
        Ok(disk)
    }

    /// Executes one command of this nexus on the shared target, atomically.
    ///
    /// `Busy`: the lock was not available, and nothing was done. `Transport`: the state could not be read or written.
    pub fn execute(&self, command: impl Into<Request>) -> PrOutcome {
        let command = command.into();
        match self.change(|target| target.ask(self.nexus, command)) {
            Ok(outcome) => outcome,
            Err(error) if error.kind() == ErrorKind::WouldBlock => Err(PrError::Busy),
            Err(_) => Err(PrError::Transport),
        }
    }

    /// Writes if the reservation allows it, under the lock that a PREEMPT needs too. A reservation conflict is EBADE,
    /// as from the kernel's block layer. Unit attentions stay pending, because the kernel handles them itself and does
    /// not report them to writers.
    pub fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let locked = self.lock()?;
        self.check(&locked.target, Access::Write)?;
        locked.file.write_all_at(bytes, offset)
    }

    /// Calls `act` atomically if the reservation allows this nexus to write. Used for writes to another file that
    /// represents a partition of the same LUN.
    pub fn guarded<R>(&self, act: impl FnOnce() -> R) -> io::Result<R> {
        let locked = self.lock()?;
        self.check(&locked.target, Access::Write)?;
        Ok(act())
    }

    /// Reads exactly `bytes.len()` bytes if the reservation allows it (types 3, 6 and 8 may not).
    pub fn read(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        let locked = self.lock()?;
        self.check(&locked.target, Access::Read)?;
        locked.file.read_exact_at(bytes, offset)
    }

    /// Changes the target directly, for example to simulate a power cycle or another platform.
    pub fn change<R>(&self, act: impl FnOnce(&mut Target) -> R) -> io::Result<R> {
        let mut locked = self.lock()?;
        let before = locked.target.clone();
        let result = act(&mut locked.target);
        if locked.target != before {
            self.store(&locked.target)?;
        }
        Ok(result)
    }

    /// The target's state as text, as in `<file>.pr`.
    pub fn describe(&self) -> io::Result<String> {
        Ok(self.lock()?.target.to_string())
    }

    fn check(&self, target: &Target, access: Access) -> io::Result<()> {
        target.may(self.nexus, access).ok_or_else(|| Errno::BADE.into())
    }

    /// Takes the lock and reads the state. `WouldBlock` if the lock was not available in time.
    fn lock(&self) -> io::Result<Locked<'_>> {
        // A poisoned mutex is fine: the state is in the file, and a thread that panicked has not changed it partially.
        let file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        let give_up = Instant::now() + Duration::from_millis(LOCK_WAIT_MS_MAX);
        while let Err(error) = flock(&*file, FlockOperation::NonBlockingLockExclusive) {
            if !matches!(error, Errno::WOULDBLOCK | Errno::INTR) || Instant::now() >= give_up {
                return Err(error.into());
            }
            thread::sleep(Duration::from_millis(LOCK_POLL_MS));
        }
        // Dropping this releases the lock, also on the error path below.
        let mut locked = Locked { file, target: Target::default() };
        match fs::read_to_string(&self.state) {
            Ok(text) => locked.target = text.parse().map_err(|bad| io::Error::new(ErrorKind::InvalidData, bad))?,
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        Ok(locked)
    }

    /// Call only with the lock held, because all processes use the same name for the temporary file.
    fn store(&self, target: &Target) -> io::Result<()> {
        let mut new = self.state.as_os_str().to_owned();
        new.push(".new");
        fs::write(&new, target.to_string())?;
        fs::rename(&new, &self.state)
    }
}
