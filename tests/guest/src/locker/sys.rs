//! The calls for which rustix has no safe function: locks on single bytes, fork, and memory that processes share.

#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::sync::atomic::AtomicU64;

/// Calls fcntl for one byte. Returns false if another process holds it.
pub fn fcntl(file: &File, command: i32, kind: i32, byte: usize) -> io::Result<bool> {
    let mut lock = libc::flock { l_type: kind as i16, l_whence: 0, l_start: byte as i64, l_len: 1, l_pid: 0 };
    // SAFETY: the lock commands read and write only this structure.
    if unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut lock) } == 0 {
        return Ok(command != libc::F_GETLK || i32::from(lock.l_type) == libc::F_UNLCK);
    }
    let error = io::Error::last_os_error();
    let is_held = command == libc::F_SETLK && kind != libc::F_UNLCK && error.raw_os_error() == Some(libc::EAGAIN);
    if is_held { Ok(false) } else { Err(error) }
}

/// Runs `work` in a new process, which dies with this one.
pub fn fork(work: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    // SAFETY: this program has a single thread.
    match unsafe { libc::fork() } {
        0 => {
            let tied = rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL));
            let done = tied.map_err(io::Error::from).and_then(|()| work());
            std::process::exit(done.inspect_err(|error| eprintln!("locker: {error}")).is_err().into())
        }
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}

/// Counters that start at zero, and that this process shares with its children.
pub fn counters(count: usize) -> io::Result<&'static [AtomicU64]> {
    let (access, flags) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_SHARED | libc::MAP_ANONYMOUS);
    // SAFETY: the mapping is new, aligned and filled with zeros, and it is never removed.
    unsafe {
        match libc::mmap(std::ptr::null_mut(), count * size_of::<AtomicU64>(), access, flags, -1, 0) {
            libc::MAP_FAILED => Err(io::Error::last_os_error()),
            start => Ok(std::slice::from_raw_parts(start.cast(), count)),
        }
    }
}
