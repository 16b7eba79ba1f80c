//! Queries an agent that may not be running.

use std::time::Duration;

use anyhow::{Result, bail};
use quorate::api::report::{CommittedView, Nodes, Report};
pub use quorate::api::report::{Memory, Node, Status, View};
use quorate::api::{Client, Exit, Failure};

/// The timeout of a reply. Agents are never queried while they are stopped, but the machine may be busy.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// The socket of an agent. Each query returns `None` if the agent is not running.
#[derive(Debug, Clone)]
pub struct Socket(pub String);

impl Socket {
    pub fn status(&self) -> Result<Option<Status>> {
        self.ask()
    }

    /// The committed view; also `None` if the agent has none yet.
    pub fn view(&self) -> Result<Option<View>> {
        Ok(self.ask::<CommittedView>()?.and_then(|answer| answer.view))
    }

    /// All nodes, and the quorum disk as id 0.
    pub fn nodes(&self) -> Result<Option<Vec<Node>>> {
        Ok(self.ask::<Nodes>()?.map(|answer| answer.nodes))
    }

    pub fn ask<T: Report>(&self) -> Result<Option<T>> {
        if_running(self.client().report())
    }

    /// The exit code and the output of a console's command.
    pub fn command(&self, line: &str) -> Result<Option<(Exit, String)>> {
        if_running(self.client().command(line))
    }

    pub fn client(&self) -> Client<'_> {
        Client::new(Some(&self.0)).within(ANSWER_WITHIN)
    }

    /// A connection to the agent, with a timeout for its reply.
    pub fn connect(&self) -> std::io::Result<std::os::unix::net::UnixStream> {
        let stream = std::os::unix::net::UnixStream::connect(quorate::api::socket::path(&self.0))?;
        stream.set_read_timeout(Some(ANSWER_WITHIN))?;
        Ok(stream)
    }
}

fn if_running<T>(answer: Result<T, Failure>) -> Result<Option<T>> {
    match answer {
        Ok(answer) => Ok(Some(answer)),
        // The agent has not opened its socket yet, or has exited. Its process is checked elsewhere.
        Err((Exit::NoAgent, _)) => Ok(None),
        Err((_, why)) => bail!("{why}"),
    }
}
