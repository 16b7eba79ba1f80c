//! `quorate system up` and `quorate system down`, which quorate-services.service runs.

use std::time::Duration;

use argh::{ArgsInfo, FromArgs};

use crate::api::Exit;
use crate::api::socket;
use crate::ui::query::SocketQuery;

/// Polling interval.
const EVERY: Duration = Duration::from_millis(100);
/// Requests that may stay unanswered, because the agent may be briefly starved of CPU.
const UNANSWERED_MAX: u32 = 10;

/// Tell the agent that this machine can run services, or stop them for a shutdown (systemd runs this). Exit code 7: a
/// service did not stop in time.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "system")]
pub struct SystemCommand {
    /// either `up` or `down`
    #[argh(positional)]
    pub state: String,
    /// the agent's socket, if several run (default: the only one)
    #[argh(option)]
    pub socket: Option<String>,
}

impl SystemCommand {
    /// Tells the agent, and waits until that has taken effect.
    pub fn run(&self) -> Exit {
        let query = match self.state.as_str() {
            "up" => SocketQuery::SystemUp,
            "down" => SocketQuery::SystemDown,
            other => {
                eprintln!("quorate system: `{other}` is neither `up` nor `down`");
                return Exit::Usage;
            }
        };
        let mut unanswered = 0;
        loop {
            match socket::fetch(self.socket.as_deref(), query.clone()) {
                Ok((Exit::Ok, _)) => return Exit::Ok,
                Ok((Exit::No, _)) => std::thread::sleep(EVERY),
                // The node has left the cluster.
                Err((Exit::NoAgent, _)) if query == SocketQuery::SystemDown => return Exit::Ok,
                Err((Exit::Timeout, _)) if unanswered < UNANSWERED_MAX => unanswered += 1,
                Ok((exit, why)) | Err((exit, why)) => {
                    eprintln!("quorate system: {}", why.trim_end());
                    return exit;
                }
            }
        }
    }
}
