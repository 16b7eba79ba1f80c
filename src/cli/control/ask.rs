//! Commands that consist of one query to the agent.

use std::io::Write as _;

use crate::api::{Client, Exit};
use crate::cli::term::finish;

/// Asks the agent and prints its answer, on standard error if the request failed. Returns the exit code. `quiet` prints
/// nothing.
pub fn ask(socket: Option<&str>, request: &str, quiet: bool) -> Exit {
    ask_as("quorate", socket, request, quiet)
}

/// Like `ask`, but prefixes errors with `tool`.
pub(in crate::cli) fn ask_as(tool: &str, socket: Option<&str>, request: &str, quiet: bool) -> Exit {
    let printed = Client::new(socket).command(request).map(|(exit, text)| {
        // A closed pipe ends the output, and is not an error.
        let _ = match exit {
            _ if quiet => Ok(()),
            Exit::Ok | Exit::No => std::io::stdout().write_all(text.as_bytes()),
            _ => std::io::stderr().write_all(text.as_bytes()),
        };
        exit
    });
    finish(tool, printed)
}
