//! Waiting for an agent, with progress.

use std::fmt::Display;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;

use super::voice::remark;
use crate::api::report::Keys;
use crate::api::{Client, Exit, Failure, Reply, State};
use crate::cluster::event::DiskRole;
use crate::ui::disk_changes::role_name;

/// The usual limit for the start or the stop of a service.
pub const DONE_WITHIN_S: u64 = 300;
/// The shortest and the longest interval between polls of the progress.
const POLL_MIN: Duration = Duration::from_millis(5);
const POLL_MAX: Duration = Duration::from_millis(200);
/// Interval between progress lines.
const REPORT: Duration = Duration::from_secs(5);

/// The pause before the next poll. It delays the end of a wait by a tenth at most, and a long wait costs the agent
/// little.
pub fn poll_interval(begun: Instant) -> Duration {
    (begun.elapsed() / 10).clamp(POLL_MIN, POLL_MAX)
}

/// A bounded wait that reports every few seconds what it waits for.
#[derive(Clone)]
pub struct Wait<'a> {
    tool: &'a str,
    begun: Instant,
    until: Option<Instant>,
    reported: Instant,
}

impl Wait<'_> {
    pub fn new(tool: &str, timeout_s: u64) -> Wait<'_> {
        let now = Instant::now();
        Wait { tool, begun: now, until: now.checked_add(Duration::from_secs(timeout_s)), reported: now }
    }

    /// Repeats a query until it is `Done`. Fails with exit code 1 if it has `Failed`, and with 7 at the timeout.
    pub fn until_done<T: DeserializeOwned, Q: Display>(
        &mut self,
        agent: Client<'_>,
        query: impl Fn() -> Q,
    ) -> Result<Reply<T>, Failure> {
        loop {
            let reply = agent.poll(query())?;
            match reply.state {
                State::Done => return Ok(reply),
                State::Waiting => self.pause(reply.text.trim_end())?,
                State::Failed => return Err((Exit::No, format!("Not done: {}", reply.text.trim_end()))),
            }
        }
    }

    /// Sleeps until the next poll. Fails with exit code 7 at the timeout.
    pub fn pause(&mut self, reason: &str) -> Result<(), Failure> {
        if self.until.is_some_and(|until| Instant::now() >= until) {
            return Err((Exit::Timeout, format!("timed out: {reason}")));
        }
        if self.reported.elapsed() >= REPORT {
            self.reported = Instant::now();
            remark(format_args!("{}: {reason}", self.tool));
        }
        std::thread::sleep(poll_interval(self.begun));
        Ok(())
    }
}

/// Waits until no data disk is pending. The administrator's next command may be a `vgextend`.
pub fn await_disks(agent: Client<'_>, mut wait: Wait<'_>) -> Result<(), Failure> {
    loop {
        let Keys { disks } = agent.report()?;
        let Some(disk) = disks.iter().find(|disk| disk.role == role_name(DiskRole::Pending)) else { return Ok(()) };
        wait.pause(&format!("{} is not available yet; `quorate status` says why", disk.device))?;
    }
}
