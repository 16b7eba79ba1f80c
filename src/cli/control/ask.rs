//! Commands that consist of one query to the agent.

use std::io::Write as _;

use crate::api::{Client, Exit};
use crate::cli::term::{finish, put_raw};

/// Asks the agent and prints its answer, on standard error if the request failed. Returns the exit code. `quiet` prints
/// nothing.
pub fn ask(socket: Option<&str>, request: &str, quiet: bool) -> Exit {
    ask_as("quorate", socket, request, quiet)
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
