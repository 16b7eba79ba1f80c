//! Starts the process that calls mount(2) or umount2(2), and reads its reports. `cli::child` is the process itself.

use std::io::{self, PipeReader, Read};
use std::os::fd::AsFd;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::ioctl_fionbio;

use super::{Fault, REPORT_BYTES, Report, Wanted};

/// The task of a helper.
#[derive(Debug, Clone, Copy)]
pub enum Task<'a> {
    /// Mount this.
    Mount(Wanted<'a>),
    /// Unmount what is on this directory.
    Unmount(&'a str),
}

/// A running helper.
pub struct Helper {
    child: Child,
    pipe: PipeReader,
}

/// A message of a helper.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Received {
    /// Its progress.
    Report(Report),
    /// No message yet.
    Nothing,
    /// The helper has ended.
    End,
}

impl Helper {
    /// Starts a helper. It exits with the process `agent`, if that is given.
    pub fn start(task: Task<'_>, agent: Option<u32>) -> Result<Helper, Fault> {
        Helper::spawn(task, agent).map_err(|error| Fault::Start(error.raw_os_error().unwrap_or(libc::EIO)))
    }

    fn spawn(task: Task<'_>, agent: Option<u32>) -> io::Result<Helper> {
        let (pipe, theirs) = io::pipe()?;
        ioctl_fionbio(&pipe, true)?;
        let mut command = Command::new("/proc/self/exe");
        command.arg("child");
        if let Some(agent) = agent {
            command.args(["--agent", &agent.to_string()]);
        }
        match task {
            Task::Mount(Wanted { device, directory, kind, options }) => {
                command.args(["--", "mount", device, directory, kind, options])
            }
            Task::Unmount(directory) => command.args(["--", "umount", directory]),
        };
        let child = command.stdin(Stdio::null()).stdout(theirs).spawn()?;
        Ok(Helper { child, pipe })
    }

    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Reads the next message without waiting.
    pub fn listen(&mut self) -> Received {
        let mut bytes = [0; REPORT_BYTES];
        match self.pipe.read(&mut bytes) {
            Ok(REPORT_BYTES) => Report::decode(bytes).map_or(Received::End, Received::Report),
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {
                Received::Nothing
            }
            // A report is written atomically, so a partial one is an error.
            Ok(_) | Err(_) => Received::End,
        }
    }

    /// Waits this long for the next message.
    pub fn wait(&mut self, time: Duration) -> Received {
        let time = Timespec { tv_sec: time.as_secs() as i64, tv_nsec: time.subsec_nanos().into() };
        let _ = poll(&mut [PollFd::from_borrowed_fd(self.pipe.as_fd(), PollFlags::IN)], Some(&time));
        self.listen()
    }

    /// Kills the helper. The kernel finishes a mount that it has begun.
    pub fn end(&mut self) {
        let _ = self.child.kill();
    }
}
