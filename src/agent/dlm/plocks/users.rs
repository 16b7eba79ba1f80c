//! Finds the user of a lock request. The kernel's request has a process id only.

use std::fmt::Write;
use std::os::fd::OwnedFd;

use rustix::fs::{AtFlags, Mode, OFlags, open, openat, statat};

use crate::base::KERNEL_USER;

/// Processes that are remembered, each in the place that its id selects.
const KNOWN_MAX: usize = 1024;
/// A process is looked up again after this time, since it may have changed its user, or ended.
const KNOWN_MS: u64 = 2_000;

#[derive(Clone, Copy)]
struct Known {
    pid: u32,
    user: u32,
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
        Box::new(Users { proc, known: [Known { pid: 0, user: 0, until_ms: 0 }; KNOWN_MAX] })
    }

    /// The effective user id of a process. `KERNEL_USER` for a thread of the kernel, such as nfsd, and for an id that
    /// no process has, such as one that an NFSv3 client has chosen.
    pub fn of(&mut self, now_ms: u64, pid: u32) -> u32 {
        let place = pid as usize % KNOWN_MAX;
        if self.known[place].pid != pid || now_ms >= self.known[place].until_ms {
            self.known[place] =
                Known { pid, user: self.look_up(pid).unwrap_or(KERNEL_USER), until_ms: now_ms + KNOWN_MS };
        }
        self.known[place].user
    }

    /// Neither call takes a lock that the process could hold while it waits for a cluster file system.
    fn look_up(&self, pid: u32) -> Option<u32> {
        let (proc, mut path) = (self.proc.as_ref()?, heapless::String::<24>::new());
        write!(path, "{pid}").ok()?;
        // Unlike the files in it, the directory belongs to the user even if the process is not dumpable
        // (`task_dump_owner` in fs/proc/base.c).
        let user = statat(proc, path.as_str(), AtFlags::empty()).ok()?.st_uid;
        if user != 0 {
            return Some(user);
        }
        // A thread of the kernel has no memory of its own.
        let mut size = [0];
        path.push_str("/statm").ok()?;
        let file = openat(proc, path.as_str(), OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()).ok()?;
        rustix::io::read(file, &mut size).ok()?;
        (size != *b"0").then_some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_has_its_user_and_any_other_id_the_kernel() {
        let mut users = Users::new();
        let (pid, user) = (std::process::id(), rustix::process::geteuid().as_raw());
        assert_eq!(users.of(1, pid), user);
        assert_eq!(users.of(1, pid + (KNOWN_MAX as u32 * 8192)), KERNEL_USER, "no process has an id above 2^22");
        assert_eq!(users.of(1, pid), user);
    }
}
