//! A QEMU process that outlives the command that has started it.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use fs_err as fs;
use rustix::process::{Flock, FlockType, Pid, Signal, fcntl_getlk, kill_process};
use serde_json::Value;

use super::place::Place;
use crate::qemu::qmp::Qmp;
use crate::{process, wait};

pub const QEMU: &str = "qemu-system-x86_64";
const ENDS_WITHIN: Duration = Duration::from_secs(30);

/// The process with this name, running or not.
pub struct Daemon<'a> {
    pub place: &'a Place,
    pub name: &'a str,
}

impl Daemon<'_> {
    /// Returns when QEMU has opened its sockets and disks.
    pub fn start(&self, arguments: &[String]) -> Result<()> {
        let monitor = format!("unix:{},server=on,wait=off", escaped(&self.place.socket(self.name, "qmp")));
        let mut command = Command::new(QEMU);
        command.args(arguments).args(["-qmp", &monitor, "-daemonize", "-pidfile"]);
        command.arg(self.place.file(self.name, "pid"));
        process::output(&mut command).with_context(|| format!("cannot start {}", self.name)).map(drop)
    }

    /// The process that holds the lock on the pid file. The number in that file may be another process's by now.
    fn pid(&self) -> Result<Option<Pid>> {
        let file = match fs::File::open(self.place.file(self.name, "pid")) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        Ok(fcntl_getlk(&file, &Flock::from(FlockType::WriteLock))?.and_then(|lock| lock.pid))
    }

    pub fn is_running(&self) -> Result<bool> {
        Ok(self.pid()?.is_some())
    }

    /// Kills the process if it runs, and waits for its end.
    pub fn kill(&self) -> Result<()> {
        let Some(pid) = self.pid()? else { return Ok(()) };
        if let Err(error) = kill_process(pid, Signal::KILL)
            && self.is_running()?
        {
            return Err(error).with_context(|| format!("cannot end {}", self.name));
        }
        wait::until(&format!("{} to end", self.name), ENDS_WITHIN, || Ok(self.pid()?.is_none().then_some(())))
    }

    /// Executes a command of QEMU's monitor.
    pub fn qmp(&self, command: &str, arguments: Value) -> Result<Value> {
        let monitor = Qmp::connect(&self.place.socket(self.name, "qmp"));
        let answer = monitor.and_then(|mut monitor| monitor.execute(command, arguments));
        answer.with_context(|| format!("the monitor of {}", self.name))
    }
}

/// A path as part of an option of QEMU, in which a single comma would end it.
pub fn escaped(path: &Path) -> String {
    path.to_string_lossy().replace(',', ",,")
}
