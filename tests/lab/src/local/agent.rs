//! An agent process, and the workload that is its child.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use fs_err as fs;
use rustix::process::{Pid, Signal, kill_process};
use xtask::process;

use super::status::Socket;
use crate::wait;

/// The exit code of an agent that fenced itself. It stands in for a machine reset.
pub const SELF_FENCE: i32 = quorate::api::Exit::SelfFence as i32;
/// Signals are delivered at once, but a busy machine may take a moment to show the effect.
const STOPPED_WITHIN: Duration = Duration::from_secs(5);

/// A machine of the cluster.
pub struct Agent {
    pub id: u8,
    pub socket: Socket,
    pub log: PathBuf,
    /// The program of its next start.
    pub binary: PathBuf,
    arguments: Vec<String>,
    /// Variables for its workload.
    pub environment: Vec<(&'static str, PathBuf)>,
    child: Option<Child>,
    /// The exit status of the last process, unless the harness killed it.
    ended: Option<ExitStatus>,
}

impl Agent {
    /// Describes a machine without starting it.
    pub fn new(id: u8, binary: &Path, arguments: Vec<String>, socket: Socket, log: PathBuf) -> Agent {
        Agent { id, socket, log, binary: binary.into(), arguments, environment: Vec::new(), child: None, ended: None }
    }

    /// Starts the agent.
    pub fn start(&mut self) -> Result<()> {
        ensure!(self.child.is_none(), "node {} is already running", self.id);
        let log = fs::OpenOptions::new().create(true).append(true).open(&self.log)?.into_file();
        let child = Command::new(&self.binary)
            .args(&self.arguments)
            .envs(self.environment.iter().cloned())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .with_context(|| format!("cannot start {}", self.binary.display()))?;
        self.child = Some(child);
        self.ended = None;
        Ok(())
    }

    /// Starts the agent unless it is running.
    pub fn start_if_off(&mut self) -> Result<()> {
        if self.child.is_some() { Ok(()) } else { self.start() }
    }

    /// Whether it was started, and not yet seen to have ended.
    pub fn is_on(&self) -> bool {
        self.child.is_some()
    }

    /// Fails if the agent exited on its own.
    pub fn check_on(&mut self) -> Result<()> {
        if let Some(status) = self.ended()? {
            bail!("node {} exited unexpectedly ({status})", self.id);
        }
        Ok(())
    }

    /// The exit status of an agent that exited on its own. The machine is off from then on.
    pub fn ended(&mut self) -> Result<Option<ExitStatus>> {
        if let Some(child) = &mut self.child {
            self.ended = child.try_wait()?;
            if self.ended.is_some() {
                self.child = None;
            }
        }
        Ok(self.ended)
    }

    /// Simulates a power loss.
    pub fn kill(&mut self) -> Result<()> {
        let Some(mut child) = self.child.take() else { bail!("node {} is already off", self.id) };
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Stops agent and workload. Returns when none of their threads is running any more, with the time of the signals.
    pub fn stop(&self) -> Result<Instant> {
        let pids: Vec<u32> = std::iter::once(self.pid()?).chain(self.workload()?).collect();
        let stopped = Instant::now();
        for &pid in &pids {
            signal(pid, Signal::STOP)?;
        }
        wait::until("stopped threads", STOPPED_WITHIN, || {
            for &pid in &pids {
                if !is_stopped(pid)? {
                    return Ok(None);
                }
            }
            Ok(Some(stopped))
        })
    }

    /// Resumes the workload, and returns whether there is one.
    pub fn resume_workload(&self) -> Result<bool> {
        self.workload()?.map_or(Ok(false), |pid| signal(pid, Signal::CONT).map(|()| true))
    }

    /// How often the workload has reported that the target refuses its writes.
    pub fn refused_writes(&self) -> usize {
        self.log_text().matches("reservation conflict (EBADE)").count()
    }

    /// Resumes the agent.
    pub fn resume(&self) -> Result<()> {
        signal(self.pid()?, Signal::CONT)
    }

    /// The end of the log.
    pub fn tail(&self, lines: usize) -> String {
        process::tail(&self.log_text(), lines)
    }

    /// The complete output of the agent and its workload, over all boots.
    pub fn log_text(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    fn pid(&self) -> Result<u32> {
        self.child.as_ref().map(Child::id).with_context(|| format!("node {} is off", self.id))
    }

    fn workload(&self) -> Result<Option<u32>> {
        let parent = self.pid()?;
        for entry in fs::read_dir("/proc")? {
            let Some(pid) = entry?.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
            if stat(&format!("/proc/{pid}/stat")).is_some_and(|(_, of)| of == parent) {
                return Ok(Some(pid));
            }
        }
        Ok(None)
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        if self.child.is_some() {
            // Fails only if the process has already exited, which is the goal anyway.
            let _ = self.kill();
        }
    }
}

fn signal(pid: u32, signal: Signal) -> Result<()> {
    let process = Pid::from_raw(pid as i32).context("invalid process id 0")?;
    kill_process(process, signal).with_context(|| format!("cannot signal process {pid}"))
}

fn is_stopped(pid: u32) -> Result<bool> {
    for entry in fs::read_dir(format!("/proc/{pid}/task"))? {
        let path = entry?.path().join("stat");
        if stat(&path.to_string_lossy()).is_none_or(|(state, _)| state != 'T') {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The state and parent of a process or thread, from its `stat` file (proc(5)). The name before them may contain any
/// character, even parentheses.
fn stat(path: &str) -> Option<(char, u32)> {
    let text = std::fs::read_to_string(path).ok()?;
    let mut fields = text.rsplit_once(')')?.1.split_ascii_whitespace();
    Some((fields.next()?.chars().next()?, fields.next()?.parse().ok()?))
}
