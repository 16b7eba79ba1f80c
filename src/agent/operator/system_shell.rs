//! The shell of an image, or `cluster test`, on a pseudo terminal. The agent keeps the serial line, so a logout locks
//! the shell, and no program can take the console away.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{ioctl_fionbio, read, write};
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};

use crate::agent::workload::gate;
use crate::drv::os::{boot, process};
use crate::ui::console::Console;

/// The size that a serial terminal has unless its user knows better.
const SIZE: Winsize = Winsize { ws_row: 24, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 };
const CHUNK_BYTES: usize = 1024;

/// A shell that runs. Dropping it hangs its terminal up, which ends it and its jobs.
pub struct SystemShell {
    terminal: OwnedFd,
    /// Readable when the shell has ended. A job in the background may keep the terminal open.
    process: OwnedFd,
    /// Nobody has the other end open, so the terminal is readable for ever.
    is_hung_up: bool,
}

/// True in an image that was built to have one. A /bin/sh for scripts must not open the machine to its console.
pub fn is_offered() -> bool {
    process::is_init() && Path::new(boot::SHELL).exists()
}

impl SystemShell {
    /// Starts the task of `quorate child` that this line names. The loop reaps it like an orphan.
    pub fn start(line: &str) -> io::Result<SystemShell> {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let terminal = openpt(flags)?;
        unlockpt(&terminal)?;
        ioctl_fionbio(&terminal, true)?;
        tcsetwinsize(&terminal, SIZE)?;
        let theirs = ioctl_tiocgptpeer(&terminal, flags)?;
        let mut command = gate::this_binary("child");
        command.arg("--").args(line.split_ascii_whitespace());
        command.stdin(theirs.try_clone()?).stdout(theirs.try_clone()?).stderr(theirs);
        let child = process::spawn_with_priority(&mut command)?;
        let process = pidfd_open(Pid::from_child(&child), PidfdFlags::empty())?;
        Ok(SystemShell { terminal, process, is_hung_up: false })
    }

    /// Moves bytes between shell and console without blocking. False once the shell has ended, and all is shown.
    pub fn relay(&mut self, console: &mut Console) -> bool {
        let _ = write(&self.terminal, &console.take_shell_input());
        // A program that writes faster than the serial line has to wait.
        if !console.pending().is_empty() {
            return true;
        }
        let has_ended = poll(&mut [PollFd::new(&self.process, PollFlags::IN)], Some(&Timespec::default())) == Ok(1);
        let mut bytes = [0; CHUNK_BYTES];
        let count = read(&self.terminal, &mut bytes);
        self.is_hung_up = count == Err(rustix::io::Errno::IO);
        console.show_shell_output(&bytes[..count.unwrap_or(0)]);
        !has_ended || count == Ok(CHUNK_BYTES)
    }

    /// The conditions of poll(2) under which `relay` has work for a console that has sent all its output.
    pub fn descriptors(&self) -> impl Iterator<Item = PollFd<'_>> {
        let terminal = if self.is_hung_up { None } else { Some(&self.terminal) };
        terminal.into_iter().chain([&self.process]).map(|file| PollFd::new(file, PollFlags::IN))
    }
}
