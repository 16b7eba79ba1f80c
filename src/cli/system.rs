//! `quorate system`, which quorate-services.service and the package's scripts run.

use std::time::Duration;

use argh::{ArgsInfo, FromArgs};

use super::term::finish;
use crate::api::{Client, Exit, Failure, Reply, State};
use crate::ui::input::query::SocketQuery;
use crate::ui::reply::STOP_REFUSED;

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
    Upgraded(Upgraded),
}

/// This machine can run services now.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "up")]
struct Up {
    /// the agent's socket, if several agents are running
    #[argh(option)]
    socket: Option<String>,
}

/// Stop the services for a shutdown. Exit code 7: one did not stop in time.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "down")]
struct Down {
    /// give up with exit code 1 if a service could not release its storage, and keep that service running
    #[argh(switch)]
    if_harmless: bool,
    /// the agent's socket, if several agents are running
    #[argh(option)]
    socket: Option<String>,
}

/// This version of quorate is installed now. Exit code 1: the agent runs another version until it is restarted.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "upgraded")]
struct Upgraded {
    /// the agent's socket, if several agents are running
    #[argh(option)]
    socket: Option<String>,
}

impl SystemCommand {
    /// Tells the agent, and waits until that has taken effect.
    pub fn run(&self) -> Exit {
        let result = match &self.state {
            Subcommand::Up(Up { socket }) => {
                let agent = Client::new(socket.as_deref());
                // The initramfs may have an older agent. That is no reason to run no services.
                announce(agent, &SocketQuery::SystemUp, false).inspect(|_| _ = tell_version(agent))
            }
            Subcommand::Upgraded(Upgraded { socket }) => tell_version(Client::new(socket.as_deref())),
            Subcommand::Down(Down { if_harmless, socket }) => {
                announce(Client::new(socket.as_deref()), &SocketQuery::SystemDown, *if_harmless)
            }
        };
        finish("quorate system", result)
    }
}

fn tell_version(agent: Client<'_>) -> Result<Exit, Failure> {
    let reply: Reply = agent.query(SocketQuery::Installed(env!("CARGO_PKG_VERSION")))?;
    if reply.state == State::Done { Ok(Exit::Ok) } else { Err((Exit::No, reply.text)) }
}

fn announce(agent: Client<'_>, query: &SocketQuery<'_>, if_harmless: bool) -> Result<Exit, Failure> {
    let mut unanswered = 0;
    loop {
        match agent.query(query) {
            Ok::<Reply, _>(Reply { state, text, .. }) => match state {
                State::Done => return Ok(Exit::Ok),
                State::Waiting if if_harmless && text.trim() == STOP_REFUSED => {
                    announce(agent, &SocketQuery::SystemUp, false)?;
                    return Err((Exit::No, text));
                }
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
