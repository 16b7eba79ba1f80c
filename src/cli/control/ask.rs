//! Commands that consist of one query to the agent.

use std::io::Write as _;
use std::time::Duration;

use crate::api::{Client, Exit};
use crate::cli::term::{finish, put_raw};

/// Hyper-V waits five minutes for a guest to shut down.
const SHUTDOWN_PATIENCE_S: u32 = 300;

/// Asks the agent and prints its answer, on standard error if the request failed. Returns the exit code. `quiet` prints
/// nothing.
pub fn ask(socket: Option<&str>, request: &str, quiet: bool) -> Exit {
    ask_as("quorate", socket, request, quiet)
}

/// Repeats the request `poweroff` or `reboot` until the agent takes it. The kernel asks only once, although the agent
/// may still be starting, or may be waiting for an eviction.
pub fn shut_down(request: &str) -> Exit {
    for _ in 0..SHUTDOWN_PATIENCE_S {
        if ask(None, request, false) == Exit::Ok {
            return Exit::Ok;
        }
        std::thread::sleep(Duration::from_secs(1));
    }
    Exit::Timeout
}

/// Like `ask`, but prefixes errors with `tool`.
pub(in crate::cli) fn ask_as(tool: &str, socket: Option<&str>, request: &str, quiet: bool) -> Exit {
    let printed = Client::new(socket).command(request).map(|(exit, text)| {
        match exit {
            _ if quiet => {}
            Exit::Ok | Exit::No => put_raw(text),
            _ => _ = std::io::stderr().write_all(text.as_bytes()),
        }
        exit
    });
    finish(tool, printed)
}
