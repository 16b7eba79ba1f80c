//! A guest of the lab, and the ways to control it.

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::line::Line;
use super::qemu::Vm;
use super::{agent, console, toolbox};

/// A message of the agent on its console. From then on it accepts commands.
const AGENT_AWAKE: &str = "quorate: this is node ";
/// The shortest time between two equal questions to an agent. An answer over an emulated serial line takes much
/// processor time, which a scenario that polls would take from the cluster that it waits for.
const ASK_EVERY: Duration = Duration::from_millis(250);

/// The software in a node.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Guest {
    /// The agent, as PID 1.
    Agent,
    /// Busybox and sg_persist.
    Toolbox,
    /// A distribution with the agent as a daemon, and a shell like the toolbox's.
    System,
}

/// A node of the cluster: its VM, running or not, and the connections to the guest.
pub struct Node {
    vm: Vm,
    guest: Guest,
    /// The line to the guest tool, if the image contains it.
    line: Option<Line>,
    marks: AtomicU32,
    /// When each question was last answered.
    answered: Mutex<HashMap<String, Instant>>,
}

/// A node can be used like its VM.
impl Deref for Node {
    type Target = Vm;

    fn deref(&self) -> &Vm {
        &self.vm
    }
}

impl Node {
    /// A node whose VM has not been booted yet.
    pub fn new(vm: Vm, guest: Guest) -> Self {
        Self { vm, guest, line: None, marks: AtomicU32::new(0), answered: Mutex::default() }
    }

    /// Adds a line to the guest tool.
    pub fn with_line(mut self, line: Line) -> Self {
        self.vm.add_line(line.socket());
        self.line = Some(line);
        self
    }

    /// The line to the guest tool.
    pub fn line(&self) -> Result<&Line> {
        self.line.as_ref().context("this image does not contain the guest tool")
    }

    /// Waits until the node accepts commands.
    pub fn wait_ready(&self, deadline: Duration) -> Result<()> {
        match self.guest {
            Guest::Agent => {
                self.vm.wait_console(AGENT_AWAKE, deadline)?;
                self.report("status", deadline).map(drop)
            }
            // The end of the line would otherwise count as the beginning of the first reply.
            Guest::Toolbox | Guest::System => {
                self.vm.wait_console(&format!("{}\r\n", toolbox::READY), deadline).map(drop)
            }
        }
    }

    /// Runs a command on the console and returns its reply: that of the agent up to its prompt, or that of the shell,
    /// whose command must succeed.
    pub fn command(&self, line: &str, deadline: Duration) -> Result<String> {
        match self.guest {
            Guest::Agent => {
                // The agent can print events between prompts, so a prompt does not end a reply. An unknown command
                // does: the agent refuses it by name, after the reply to the previous line.
                let mark = format!("end-of-answer-{}", self.marks.fetch_add(1, Ordering::Relaxed));
                let end = format!("There is no command `{mark}`");
                // Disables the pager.
                let typed = format!("terminal length 0\n{line}\n{mark}");
                let printed = self.paced(line, || self.vm.ask(&typed, &end, deadline))?;
                Ok(agent::answer(&printed, line, &mark))
            }
            Guest::Toolbox | Guest::System => {
                let (status, answer) = self.shell(line, deadline)?;
                if status != 0 {
                    bail!("`{line}` failed with {status} in the guest:\n{answer}");
                }
                Ok(answer)
            }
        }
    }

    /// Calls `ask`, but no sooner than [`ASK_EVERY`] after the last answer to the same question.
    fn paced<T>(&self, question: &str, ask: impl FnOnce() -> T) -> T {
        let answered = || self.answered.lock().expect("the lock is not poisoned");
        let since = answered().get(question).map_or(ASK_EVERY, Instant::elapsed);
        std::thread::sleep(ASK_EVERY.saturating_sub(since));
        let answer = ask();
        answered().insert(question.into(), Instant::now());
        answer
    }

    /// Queries one of the agent's reports (docs/reference/status-json.md).
    pub fn report(&self, topic: &str, deadline: Duration) -> Result<Value> {
        let until = Instant::now() + deadline;
        loop {
            let left = until.saturating_duration_since(Instant::now());
            let printed = match self.guest {
                // The exit status only indicates whether the node has quorum.
                Guest::System => self.paced(topic, || self.shell(&format!("quorate {topic} --json"), left))?.1,
                Guest::Agent | Guest::Toolbox => self.command(&format!("{topic} json"), left)?,
            };
            if let Some(report) = agent::report(&printed, topic) {
                return Ok(report);
            }
            // The kernel or the workload may have written to the console in the middle of the line, so the query is
            // repeated.
            if Instant::now() >= until {
                bail!("no report `{topic}` in:\n{printed}");
            }
        }
    }

    /// Runs a command in a toolbox. Returns its exit status and output.
    pub fn shell(&self, line: &str, deadline: Duration) -> Result<(u8, String)> {
        if self.guest == Guest::Agent {
            bail!("`{line}` needs a shell, which the agent's image does not have");
        }
        // Each command has its own mark, so that a late reply to an earlier one is not taken for its reply.
        let mark = format!("@{}@", self.marks.fetch_add(1, Ordering::Relaxed));
        let end = format!("{mark}\r\n");
        let answer = self.vm.ask(&format!("{{ {line}; }} 2>&1; echo \"$?{mark}\""), &end, deadline)?;
        let answer = console::without_kernel_messages(&answer);
        let answer = answer.strip_suffix(&format!("{mark}\n")).unwrap_or(&answer);
        let digits = answer.len() - answer.trim_end_matches(|c: char| c.is_ascii_digit()).len();
        let (answer, status) = answer.split_at(answer.len() - digits);
        let status = status.parse().with_context(|| format!("no exit status after `{line}`:\n{answer}"))?;
        Ok((status, answer.trim_end().to_owned()))
    }
}
