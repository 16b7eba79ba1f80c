//! `quorate service`, `drain` and `undrain`: requests about services, which are waited for until they are done.

use argh::{ArgsInfo, FromArgs};

use super::config::complain;
use super::membership::{Patience, confirm, submit};
use crate::api::Exit;
use crate::api::socket::{self, Failure};
use crate::ui::query::SocketQuery;
use crate::ui::request::{Request, ServiceCommand};
use crate::ui::services::progress::{DONE, UNDER_WAY};
use crate::ui::usage::{self, Misuse};

/// Default time to wait, in seconds.
pub(super) const DONE_WITHIN_S: u64 = 300;

/// Start, stop, restart, move, freeze or thaw a service, from any member. Asks first if clients may be interrupted, and
/// returns when it is done. Exit code 1: refused, failed or stuck; 7: timed out, but the request stands.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "service")]
pub struct ServiceCommandLine {
    /// start, stop, restart, move, freeze or thaw
    #[argh(positional)]
    pub action: String,
    /// the service
    #[argh(positional)]
    pub name: String,
    /// for start and move: the node, by name or id (default: the best one)
    #[argh(positional)]
    pub node: Option<String>,
    /// for stop, restart and move: reset the owner if it cannot stop the service
    #[argh(switch)]
    pub force: bool,
    /// do not ask
    #[argh(switch, short = 'y')]
    pub yes: bool,
    /// seconds to wait (default 300)
    #[argh(option, default = "DONE_WITHIN_S")]
    pub timeout: u64,
    /// the agent's socket, if several run (default: the only one)
    #[argh(option)]
    pub socket: Option<String>,
}

impl ServiceCommandLine {
    /// Sends the request and waits for the result.
    pub fn run(&self) -> Exit {
        let mut words = vec!["service", &self.action, &self.name];
        words.extend(self.node.as_deref().into_iter().chain(self.force.then_some("--force")));
        run("quorate service", &words, self.socket.as_deref(), self.yes, self.timeout)
    }
}

/// Defines a command that takes a node.
macro_rules! of_node {
    ($command:ident, $name:tt, $help:tt) => {
        #[doc = $help]
        #[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
        #[argh(subcommand, name = $name)]
        pub struct $command {
            /// the node, by name or id (default: this one)
            #[argh(positional)]
            pub node: Option<String>,
            /// do not ask
            #[argh(switch, short = 'y')]
            pub yes: bool,
            /// seconds to wait (default 300)
            #[argh(option, default = "DONE_WITHIN_S")]
            pub timeout: u64,
            /// the agent's socket, if several run (default: the only one)
            #[argh(option)]
            pub socket: Option<String>,
        }

        impl $command {
            /// Sends the request and waits for the result.
            pub fn run(&self) -> Exit {
                let words: Vec<&str> = [$name].into_iter().chain(self.node.as_deref()).collect();
                run(concat!("quorate ", $name), &words, self.socket.as_deref(), self.yes, self.timeout)
            }
        }
    };
}

of_node!(
    DrainCommand,
    "drain",
    "Move all services off a node and keep them off, even after a reboot. Returns when they have moved. Exit code 1: refused, or a service stays there; 7: timed out, but the request stands."
);
of_node!(UndrainCommand, "undrain", "Let a drained node run services again. Exit code 1: refused; 7: timed out.");

fn run(tool: &'static str, words: &[&str], socket: Option<&str>, sure: bool, timeout_s: u64) -> Exit {
    let done = parse(words).and_then(|command| {
        if command.interrupts() && !sure {
            confirm(socket, Request::Service(command))?;
        }
        print!("{}", carry_out(tool, command, socket, timeout_s)?);
        Ok(Exit::Ok)
    });
    done.unwrap_or_else(|(exit, why)| {
        // The agent has wrapped its own texts.
        let gap = if why.contains('\n') { '\n' } else { ' ' };
        complain(format_args!("{tool}:{gap}{why}"));
        exit
    })
}

fn parse(words: &[&str]) -> Result<ServiceCommand, Failure> {
    ServiceCommand::parse(words[0], words[1..].iter().copied()).ok_or_else(|| {
        let misuse = usage::of(words[0]).map(|usage| Misuse(usage, &words.join(" ")).to_string());
        (Exit::Usage, misuse.unwrap_or_default())
    })
}

/// Sends the command, waits until it is done, and returns the result as a sentence.
pub(super) fn carry_out(
    tool: &'static str,
    command: ServiceCommand,
    socket: Option<&str>,
    timeout_s: u64,
) -> Result<String, Failure> {
    submit(socket, Request::Service(command))?;
    wait(&SocketQuery::Progress(command), socket, &Patience::new(tool, timeout_s))
}

/// Repeats a query about progress until the answer is final.
pub(super) fn wait(query: &SocketQuery<'_>, socket: Option<&str>, patience: &Patience) -> Result<String, Failure> {
    loop {
        match socket::fetch(socket, query) {
            Ok((DONE, text)) => return Ok(text),
            // The agent may be briefly starved of CPU.
            Ok((UNDER_WAY, text)) | Err((Exit::Timeout, text)) => patience.go_on(text.trim_end())?,
            Ok((exit, text)) => return Err((exit, format!("Not done. {}", text.trim_end()))),
            Err(failure) => return Err(failure),
        }
    }
}
