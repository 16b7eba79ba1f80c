//! Commands that consist of one query to the agent.

use std::io::Write as _;

use crate::api::Exit;
use crate::api::socket::{DEADLINE, Failure, exchange};

/// Asks the agent and prints its answer, on standard error if the request failed. Returns the exit code. `quiet` prints nothing.
pub fn ask(socket: Option<&str>, request: &str, quiet: bool) -> Exit {
    ask_as("quorate", socket, request, quiet)
}

/// Like `ask`, but prefixes errors with `tool`.
pub(super) fn ask_as(tool: &str, socket: Option<&str>, request: &str, quiet: bool) -> Exit {
    match ask_for(socket, request, quiet) {
        Ok(exit) => exit,
        Err((exit, why)) => {
            eprintln!("{tool}: {why}");
            exit
        }
    }
}

fn ask_for(socket: Option<&str>, request: &str, quiet: bool) -> Result<Exit, Failure> {
    exchange(socket, request, DEADLINE, &mut |exit, text| {
        // A closed pipe ends the output, and is not an error.
        match exit {
            _ if quiet => true,
            Exit::Ok | Exit::No => std::io::stdout().write_all(text).is_ok(),
            _ => std::io::stderr().write_all(text).is_ok(),
        }
    })
}
