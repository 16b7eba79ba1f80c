//! Asks an agent, and decodes its answers.

use std::fmt::Display;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::time::Duration;

use serde::de::DeserializeOwned;

use super::attachment;
use super::exit::{Exit, Failure};
use super::reply::{Reply, State};
use super::report::Report;
use super::socket::{DEADLINE, NAME, exchange, path};

/// The way to one agent. Each request has a connection of its own.
///
/// All requests fail with `NoAgent`, `Permission` or `Timeout` if they get no complete answer.
#[derive(Debug, Clone, Copy)]
pub struct Client<'a> {
    socket: Option<&'a str>,
    deadline: Duration,
}

impl<'a> Client<'a> {
    /// `socket` is the value of `--socket`. `None` stands for the only agent of this machine.
    pub const fn new(socket: Option<&'a str>) -> Client<'a> {
        Client { socket, deadline: DEADLINE }
    }

    /// Sets the deadline for each answer.
    pub const fn within(self, deadline: Duration) -> Client<'a> {
        Client { deadline, ..self }
    }

    /// The path of the agent's socket.
    pub fn socket(self) -> PathBuf {
        path(self.socket.unwrap_or(NAME))
    }

    /// Sends a line that could be typed on a console. Returns the exit code of that command, and its output.
    pub fn command(self, line: impl Display) -> Result<(Exit, String), Failure> {
        exchange(self.socket, &line.to_string(), None, self.deadline)
    }

    /// Sends one of the queries that only programs send.
    pub fn query<T: DeserializeOwned>(self, query: impl Display) -> Result<Reply<T>, Failure> {
        decode(self.command(query)?)
    }

    /// Like `query`, for one that comes with these bytes.
    pub fn query_with<T: DeserializeOwned>(self, query: impl Display, bytes: &[u8]) -> Result<Reply<T>, Failure> {
        let file = attachment::seal(bytes)
            .map_err(|error| (Exit::Device, format!("cannot make a file in memory: {error}")))?;
        decode(exchange(self.socket, &query.to_string(), Some(file.as_fd()), self.deadline)?)
    }

    /// Like `query`, for one that is repeated. An agent that is starved of CPU counts as `Waiting`.
    pub fn poll<T: DeserializeOwned>(self, query: impl Display) -> Result<Reply<T>, Failure> {
        match self.query(query) {
            Err((Exit::Timeout, text)) => Ok(Reply { state: State::Waiting, text, value: None }),
            outcome => outcome,
        }
    }

    /// The object that `quorate COMMAND --json` prints.
    pub fn report<T: Report>(self) -> Result<T, Failure> {
        decode(self.command(format_args!("{} json", T::COMMAND))?)
    }
}

fn decode<T: DeserializeOwned>(answer: (Exit, String)) -> Result<T, Failure> {
    match answer {
        // `status` has an object also without quorum.
        (Exit::Ok | Exit::No, json) => serde_json::from_str(&json).map_err(|error| {
            let hint = "if its version differs from that of this command, run `systemctl restart quorate`, or reboot";
            // Not 1, which is a definite answer of many commands.
            (Exit::Usage, format!("cannot decode the agent's answer ({error}); {hint}"))
        }),
        (exit, why) => Err((exit, why.trim_end().into())),
    }
}
