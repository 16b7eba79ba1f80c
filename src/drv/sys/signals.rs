//! The signals that would end a process.

use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{FromRawFd, OwnedFd};
use std::ptr::null_mut;

/// Blocks the signals that end a process, and returns a descriptor that becomes readable when one arrives. So a
/// terminal in raw mode can be restored first.
pub fn end_signals() -> io::Result<OwnedFd> {
    let mut set = MaybeUninit::<libc::sigset_t>::uninit();
    // JUSTIFICATION: rustix leaves signals to the C library, and a signal handler would be harder to get right.
    // SAFETY: sigemptyset initializes the set before it is read. The calls keep no pointers. The descriptor is new and
    // has no other owner.
    unsafe {
        libc::sigemptyset(set.as_mut_ptr());
        for signal in [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT, libc::SIGTERM] {
            libc::sigaddset(set.as_mut_ptr(), signal);
        }
        if libc::sigprocmask(libc::SIG_BLOCK, set.as_ptr(), null_mut()) != 0 {
            return Err(io::Error::last_os_error());
        }
        match libc::signalfd(-1, set.as_ptr(), libc::SFD_CLOEXEC) {
            -1 => Err(io::Error::last_os_error()),
            fd => Ok(OwnedFd::from_raw_fd(fd)),
        }
    }
}

/// Makes SIGHUP do nothing. Children would inherit an ignored or blocked signal, but execve(2) removes a handler.
pub fn survive_hangup() {
    extern "C" fn nothing(_: libc::c_int) {}
    // JUSTIFICATION: rustix leaves signals to the C library, whose signal() restarts interrupted system calls.
    // SAFETY: the handler has the signature that signal(2) expects, and touches nothing.
    unsafe { libc::signal(libc::SIGHUP, nothing as extern "C" fn(libc::c_int) as libc::sighandler_t) };
}
