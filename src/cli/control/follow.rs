//! `quorate events` and `quorate watch`: the commands that can go on until they are interrupted.

use std::io::{IsTerminal, Write, stdout};
use std::thread::sleep;
use std::time::Duration;

use argh::{ArgsInfo, FromArgs};

use super::ask::ask;
use crate::api::reply::Events;
use crate::api::{Client, Exit, Failure};
use crate::cli::term::finish;
use crate::ui::console::WATCH_MS;
use crate::ui::input::query::{Query, SocketQuery};

/// Interval between polls for new events.
const FOLLOW_EVERY: Duration = Duration::from_millis(500);

/// Show recent events.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "events")]
pub struct EventsCommand {
    /// keep printing new events as they happen, one per line
    #[argh(switch, short = 'f')]
    pub follow: bool,
    /// print one JSON object instead of text
    #[argh(switch)]
    pub json: bool,
    /// print nothing; only the exit code counts
    #[argh(switch, short = 'q')]
    pub quiet: bool,
    /// the agent's socket, if several agents are running
    #[argh(option)]
    pub socket: Option<String>,
}

impl EventsCommand {
    /// Asks the agent and prints its answer.
    pub fn run(&self) -> Exit {
        if self.follow {
            return finish("quorate events", self.follow());
        }
        ask(self.socket.as_deref(), if self.json { "events json" } else { "events" }, self.quiet)
    }

    fn follow(&self) -> Result<Exit, Failure> {
        if self.json || self.quiet {
            return Err((Exit::Usage, "--follow prints text; leave out --json and --quiet".into()));
        }
        let mut next = 0;
        loop {
            let events = Client::new(self.socket.as_deref()).query::<Events>(SocketQuery::EventsSince(next))?;
            next = events.value.map_or(next, |events| events.next);
            if stdout().write_all(events.text.as_bytes()).is_err() {
                return Ok(Exit::Ok);
            }
            sleep(FOLLOW_EVERY);
        }
    }
}

/// Repeat a read-only command every 2 seconds.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "watch")]
pub struct WatchCommand {
    /// the command (default: status)
    #[argh(positional)]
    pub command: Vec<String>,
    /// the agent's socket, if several agents are running
    #[argh(option)]
    pub socket: Option<String>,
}

impl WatchCommand {
    /// Repeats the command until the output is closed or the agent is gone.
    pub fn run(&self) -> Exit {
        finish("quorate watch", self.repeat())
    }

    fn repeat(&self) -> Result<Exit, Failure> {
        let line = if self.command.is_empty() { "status".into() } else { self.command.join(" ") };
        if !Query::parse(&line).shows() {
            return Err((Exit::Usage, "name a read-only command: `quorate watch nodes`".into()));
        }
        let clear = if stdout().is_terminal() { "\x1b[H\x1b[2J" } else { "" };
        loop {
            let text = fetch(self.socket.as_deref(), &line)?;
            if write!(stdout(), "{clear}Every {} s: {line}. Ctrl-C stops it.\n{text}", WATCH_MS / 1000).is_err() {
                return Ok(Exit::Ok);
            }
            sleep(Duration::from_millis(WATCH_MS));
        }
    }
}

/// The answer of the agent, unless it refuses the query.
fn fetch(socket: Option<&str>, line: &str) -> Result<String, Failure> {
    match Client::new(socket).command(line)? {
        (Exit::Ok | Exit::No, text) => Ok(text),
        (exit, why) => Err((exit, why.trim_end().into())),
    }
}
