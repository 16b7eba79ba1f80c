//! One daemon in its network namespace, and the events that it has logged.

use std::io::{self, BufRead, BufReader, PipeWriter, Read, Write};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use fs_err as fs;
use rustix::process::{Pid, Signal, kill_process};
use xtask::process::{self, Process};

use super::log::{self, Event};

pub struct Node {
    pub id: u8,
    pub log: PathBuf,
    /// The events of the current measurement, with their times.
    pub events: Vec<(i64, Event)>,
    /// The size of the view that the running daemon last activated; 0 while it changes views.
    pub members: usize,
    /// Set until the gate opens. A starting agent also logs views of which it is no member, so only the last one
    /// counts.
    held_views: Option<Vec<(i64, Event)>>,
    command: Command,
    process: Option<Process>,
    reader: BufReader<fs::File>,
    partial_line: String,
}

/// Starts a prepared daemon.
pub struct Trigger(PipeWriter);

impl Trigger {
    pub fn pull(mut self) -> Result<()> {
        Ok(self.0.write_all(b"\n")?)
    }
}

impl Node {
    /// Describes a node. The shell commands in `setup` run in its mount namespace before each start.
    pub fn new(id: u8, namespace: &str, setup: &str, daemon: &Command, log: PathBuf) -> Result<Node> {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{namespace}")).args(["unshare", "--mount", "sh", "-ec"]);
        command.arg(format!("{setup}\necho; read _; exec env {} </dev/null >&2", process::line(daemon)));
        fs::write(&log, "")?;
        let reader = BufReader::new(fs::File::open(&log)?);
        Ok(Node {
            id,
            log,
            events: Vec::new(),
            members: 0,
            held_views: None,
            command,
            process: None,
            reader,
            partial_line: String::new(),
        })
    }

    /// Enters the namespaces and stops just before the daemon starts, so that the setup is not measured.
    pub fn prepare(&mut self, has_gate: bool) -> Result<Trigger> {
        self.held_views = has_gate.then(Vec::new);
        let ((input, trigger), (mut ready, output)) = (io::pipe()?, io::pipe()?);
        self.process = Some(Process::start_with("a node", &self.command, &self.log, input.into(), output.into())?);
        ready.read_exact(&mut [0]).with_context(|| format!("cannot set up node {}; see its log", self.id))?;
        Ok(Trigger(trigger))
    }

    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    pub fn pid(&self) -> Result<u32> {
        self.process.as_ref().map(Process::id).with_context(|| format!("node {} is not running", self.id))
    }

    /// Signals the daemon if it is running, without the delay of starting kill(1).
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = self.pid().ok().and_then(|pid| Pid::from_raw(pid as i32));
        Ok(pid.map_or(Ok(()), |pid| kill_process(pid, signal))?)
    }

    pub fn kill(&mut self) -> Result<()> {
        self.process = None;
        self.poll()
    }

    /// Reads new log lines, and notices an exit.
    pub fn poll(&mut self) -> Result<()> {
        if self.process.take_if(|process| process.check_alive().is_err()).is_some() {
            self.events.push((log::now_ms(), Event::Exited));
        }
        while self.reader.read_line(&mut self.partial_line)? > 0 && self.partial_line.ends_with('\n') {
            if let Some((at_ms, event)) = log::parse(&std::mem::take(&mut self.partial_line), log::now_ms()) {
                self.record(at_ms, event);
            }
        }
        if !self.is_running() {
            self.members = 0;
        }
        Ok(())
    }

    fn record(&mut self, at_ms: i64, event: Event) {
        match (event, &mut self.held_views) {
            (Event::Committed, Some(_)) => return,
            (Event::Active(_), Some(held)) => return held.push((at_ms, event)),
            (Event::GateOpened, held) => {
                if let Some((at_ms, active)) = held.take().and_then(|mut views| views.pop()) {
                    self.record(at_ms, active);
                }
            }
            (Event::Committed, None) => self.members = 0,
            (Event::Active(members), None) => self.members = members,
            _ => {}
        }
        self.events.push((at_ms, event));
    }

    /// The time of the first such event in this measurement.
    pub fn first(&self, wanted: Event) -> Option<i64> {
        self.events.iter().find(|(_, event)| *event == wanted).map(|(at_ms, _)| *at_ms)
    }

    pub fn count(&self, matches: impl Fn(Event) -> bool) -> usize {
        self.events.iter().filter(|(_, event)| matches(*event)).count()
    }
}
