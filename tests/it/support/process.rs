//! An agent as a child process, and its log.

pub mod line;

use std::fmt::Debug;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

/// The deadline of every wait. An idle machine needs a few seconds; the rest is for a busy one.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Polls until `poll` succeeds, for conditions that no event announces. Panics with its last error at the deadline.
pub fn wait_for<T, E: Debug>(what: &str, mut poll: impl FnMut() -> Result<T, E>) -> T {
    let until = Instant::now() + TIMEOUT;
    loop {
        match poll() {
            Ok(found) => return found,
            Err(why) => assert!(Instant::now() < until, "timed out after {} s: {what}: {why:#?}", TIMEOUT.as_secs()),
        }
        // Yields the CPU to the processes being waited for.
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// The same for a condition without details.
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    wait_for(what, || condition().ok_or(false));
}

/// An agent, which is killed when this is dropped.
pub struct Agent {
    pub child: Child,
    /// Lines of the log that have not been read yet.
    pub output: Receiver<String>,
    /// Lines that have been read.
    pub log: String,
}

impl Agent {
    /// Starts the agent and a thread that reads its standard error.
    pub fn start(command: &mut Command) -> Agent {
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stderr.take().unwrap()).lines();
        let (sender, output) = channel();
        std::thread::spawn(move || lines.map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Agent { child, output, log: String::new() }
    }

    /// Reads the log up to the next line that contains `part`, and returns that line.
    pub fn wait_line(&mut self, part: &str) -> String {
        let until = Instant::now() + TIMEOUT;
        loop {
            let left = until.saturating_duration_since(Instant::now());
            let line = self.output.recv_timeout(left).unwrap_or_else(|_| panic!("no `{part}` in:\n{}", self.log));
            self.log += &format!("{line}\n");
            if line.contains(part) {
                return line;
            }
        }
    }

    /// Waits for the process to exit, reads the rest of its log, and returns its exit code.
    pub fn wait_end(&mut self) -> Option<i32> {
        let status = self.child.wait().unwrap();
        self.output.iter().for_each(|line| self.log += &format!("{line}\n"));
        status.code()
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
