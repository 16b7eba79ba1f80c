//! `quorate system up` and `quorate system down`, which quorate-services.service runs.

use std::time::Duration;

use argh::{ArgsInfo, FromArgs};

use super::term::finish;
use crate::api::{Client, Exit, Failure, Reply, State};
use crate::ui::query::SocketQuery;

/// Polling interval.
const EVERY: Duration = Duration::from_millis(100);
/// Requests that may stay unanswered, because the agent may be briefly starved of CPU.
const UNANSWERED_MAX: u32 = 10;

/// Tell the agent about the operating system (systemd runs this).
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "system")]
pub struct SystemCommand {
    #[argh(subcommand)]
    state: Subcommand,
}

#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand)]
enum Subcommand {
    Up(Up),
    Down(Down),
}

/// This machine can run services now.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "up")]
struct Up {
    /// the agent's socket, if several run (default: the only one)
    #[argh(option)]
    socket: Option<String>,
}

/// Stop the services for a shutdown. Exit code 7: one did not stop in time.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "down")]
struct Down {
    /// the agent's socket, if several run (default: the only one)
    #[argh(option)]
    socket: Option<String>,
}

impl SystemCommand {
    /// Tells the agent, and waits until that has taken effect.
    pub fn run(&self) -> Exit {
        let result = match &self.state {
            Subcommand::Up(Up { socket }) => announce(Client::new(socket.as_deref()), &SocketQuery::SystemUp),
            Subcommand::Down(Down { socket }) => announce(Client::new(socket.as_deref()), &SocketQuery::SystemDown),
        };
        finish("quorate system", result)
    }
}

fn announce(agent: Client<'_>, query: &SocketQuery<'_>) -> Result<Exit, Failure> {
    let mut unanswered = 0;
    loop {
        match agent.query(query) {
            Ok::<Reply, _>(Reply { state, text, .. }) => match state {
                State::Done => return Ok(Exit::Ok),
                State::Waiting => std::thread::sleep(EVERY),
                State::Failed => return Err((Exit::Timeout, text)),
            },
            // The node has left the cluster.
            Err((Exit::NoAgent, _)) if *query == SocketQuery::SystemDown => return Ok(Exit::Ok),
            Err((Exit::Timeout, _)) if unanswered < UNANSWERED_MAX => unanswered += 1,
            Err(failure) => return Err(failure),
        }
    }
}
