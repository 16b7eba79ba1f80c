//! Finds the user of a lock request. The kernel's request has a process id only.

use std::fmt::Write;
use std::os::fd::OwnedFd;

use rustix::fs::{AtFlags, Mode, OFlags, open, openat, statat};

use crate::base::KERNEL_USER;

/// Processes that are remembered, each in the place that its id selects.
const KNOWN_MAX: usize = 1024;
/// A process is looked up again after this time, since it may have changed its user, or ended.
const KNOWN_MS: u64 = 2_000;

/// The sender of a request.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Caller {
    /// A process with this effective user id.
    User(u32),
    /// A thread of nfsd.
    NfsServer,
    /// Another thread of the kernel, or an id that no process has, such as one that an NFSv3 client has chosen.
    Unknown,
}

impl Caller {
    /// The user to whom its locks are charged.
    pub fn user(self) -> u32 {
        if let Caller::User(user) = self { user } else { KERNEL_USER }
    }
}

#[derive(Clone, Copy)]
struct Known {
    pid: u32,
    caller: Caller,
    until_ms: u64,
}

pub struct Users {
    /// It stays valid when the system moves from the initramfs to its root.
    proc: Option<OwnedFd>,
    known: [Known; KNOWN_MAX],
}

impl Users {
    pub fn new() -> Box<Users> {
        let proc = open("/proc", OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()).ok();
        Box::new(Users { proc, known: [Known { pid: 0, caller: Caller::Unknown, until_ms: 0 }; KNOWN_MAX] })
    }

    /// The caller with this process id.
    pub fn of(&mut self, now_ms: u64, pid: u32) -> Caller {
        let place = pid as usize % KNOWN_MAX;
        if self.known[place].pid != pid || now_ms >= self.known[place].until_ms {
            self.known[place] =
                Known { pid, caller: self.look_up(pid).unwrap_or(Caller::Unknown), until_ms: now_ms + KNOWN_MS };
        }
        self.known[place].caller
    }

    /// No call takes a lock that the process could hold while it waits for a cluster file system.
    fn look_up(&self, pid: u32) -> Option<Caller> {
        let (proc, mut path) = (self.proc.as_ref()?, heapless::String::<24>::new());
        write!(path, "{pid}").ok()?;
        // Unlike the files in it, the directory belongs to the user even if the process is not dumpable
        // (`task_dump_owner` in fs/proc/base.c).
        let user = statat(proc, path.as_str(), AtFlags::empty()).ok()?.st_uid;
        if user != 0 {
            return Some(Caller::User(user));
        }
        let begins = |name: &str, text: &[u8]| {
            let (mut path, mut bytes) = (path.clone(), [0; 8]);
            write!(path, "/{name}").ok()?;
            let file = openat(proc, path.as_str(), OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()).ok()?;
            rustix::io::read(file, &mut bytes).ok().map(|_| bytes.starts_with(text))
        };
        // A thread of the kernel has no memory of its own.
        match begins("statm", b"0")? {
            true => begins("comm", b"nfsd\n")?.then_some(Caller::NfsServer),
            false => Some(Caller::User(0)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_has_its_user_and_any_other_id_the_kernel() {
        let mut users = Users::new();
        let (pid, user) = (std::process::id(), Caller::User(rustix::process::geteuid().as_raw()));
        assert_eq!(users.of(1, pid), user);
        assert_eq!(users.of(1, pid + (KNOWN_MAX as u32 * 8192)).user(), KERNEL_USER, "no process has an id above 2^22");
        assert_eq!(users.of(1, pid), user);
    }
}
