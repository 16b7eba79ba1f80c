//! `quorate console`: the console's shell on a terminal, for an agent reached through its socket.
//!
//! The shell runs in this process, and each command is one query to the agent. A shell in the agent would need memory there, and a
//! client slot, for as long as the terminal is open. If the agent hangs, the shell stays usable.

use argh::{ArgsInfo, FromArgs};

use crate::api::Exit;
use crate::api::socket::{self, Failure};
use crate::drv::clock::boottime_ms;
use crate::drv::terminal::{Heard, Terminal, is_there};
use crate::ui::console::Console;
use crate::ui::noun::{Form, Noun};
use crate::ui::query::{Query, SocketQuery};

/// Interval between polls for new events.
const FOLLOW_MS: u64 = 1_000;
/// Asks for the ids and names of the nodes. The quorum disk is number 0.
const NAMES: &str = "cman_tool nodes -F id,name";

/// Run the console shell on this terminal. Ctrl-D or `exit` quits.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "console")]
pub struct ConsoleCommand {
    /// the agent's socket, if several run (default: the only one)
    #[argh(option)]
    pub socket: Option<String>,
}

impl ConsoleCommand {
    /// Runs the shell until the user leaves it.
    pub fn run(&self) -> Exit {
        match self.talk() {
            Ok(()) => Exit::Ok,
            Err((exit, why)) => {
                eprintln!("quorate: {why}");
                exit
            }
        }
    }

    fn talk(&self) -> Result<(), Failure> {
        if !is_there() {
            return Err((Exit::Usage, "`console` needs a terminal; in a script use `quorate status --json`".into()));
        }
        let failed = |error| (Exit::No, format!("terminal error: {error}"));
        let (exit, nodes) = socket::fetch(self.socket.as_deref(), Noun::Nodes.word())?;
        if exit == Exit::Permission {
            return Err((exit, nodes.trim_end().into()));
        }
        let terminal = Terminal::open().map_err(failed)?;
        let mut console = Console::of_terminal(own_name(&nodes), terminal.lines());
        console.greet(env!("CARGO_PKG_VERSION"));
        let mut follow = Follow { next: 0, look_ms: 0 };
        while !console.has_ended() {
            let now_ms = boottime_ms();
            if let Some(request) = console.tick(now_ms) {
                self.ask(&mut console, request, &mut follow);
            }
            if console.follows() && now_ms >= follow.look_ms {
                self.look_for_events(&mut console, &mut follow);
            }
            while !console.pending().is_empty() {
                let count = terminal.show(console.pending()).map_err(failed)?;
                console.sent(count);
            }
            let follow_ms = console.follows().then_some(follow.look_ms);
            let wake_ms = console.deadline_ms().into_iter().chain(follow_ms).min();
            let wait_ms = wake_ms.map_or(60_000, |wake_ms| wake_ms.saturating_sub(boottime_ms()));
            let mut keys = [0; 64];
            let count = match terminal.wait(wait_ms, &mut keys).map_err(failed)? {
                Heard::Typed(count) => count,
                Heard::Nothing => 0,
                Heard::End => break,
            };
            // Update the clock before handling the keys, since the wait may have been long.
            if let Some(request) = console.tick(boottime_ms()) {
                self.ask(&mut console, request, &mut follow);
            }
            let mut rest = &keys[..count];
            while !rest.is_empty() && !console.has_ended() {
                let (used, request) = console.feed(rest);
                rest = &rest[used..];
                if let Some(request) = request {
                    self.ask(&mut console, request, &mut follow);
                }
            }
        }
        let _ = terminal.show(b"\r\n");
        Ok(())
    }

    /// Answers a query of the console through the agent's socket.
    pub fn ask(&self, console: &mut Console, request: Query, follow: &mut Follow) {
        let line = match &request {
            Query::Show(Noun::Events, Form::Text) if console.follows() => {
                *follow = Follow { next: 0, look_ms: 0 };
                return console.reply(&request, "");
            }
            Query::Names if console.wants_service() => SocketQuery::ServiceNames.to_string(),
            Query::Names => NAMES.to_owned(),
            query if query.shows() || matches!(query, Query::Do(_) | Query::May(_)) => query.to_string(),
            _ => return console.reply(&request, ""),
        };
        match socket::fetch(self.socket.as_deref(), &line) {
            // On error, offer no completions. The command itself will report it.
            Ok((Exit::No | Exit::Usage | Exit::Permission, _)) | Err(_) if request == Query::Names => {
                console.reply(&request, "")
            }
            Ok((_, text)) if line == NAMES => console.reply(&request, &names(&text)),
            Ok((exit, text)) => match request {
                Query::May(request) if exit == Exit::Ok => console.confirm(request, &text),
                request => console.reply(&request, &text),
            },
            Err((_, why)) => console.reply(&request, &format!("Not done: {why}\n")),
        }
    }

    fn look_for_events(&self, console: &mut Console, follow: &mut Follow) {
        match socket::fetch(self.socket.as_deref(), SocketQuery::EventsSince(follow.next)) {
            Ok((_, text)) => {
                let (next, events) = text.split_once('\n').unwrap_or((&text, ""));
                follow.next = next.parse().unwrap_or(follow.next);
                events.lines().for_each(|event| console.note(format_args!("{event}")));
            }
            Err((_, why)) => console.note(format_args!("No events: {why}")),
        }
        follow.look_ms = boottime_ms() + FOLLOW_MS;
    }
}

/// The progress of `events follow`.
#[derive(Default)]
pub struct Follow {
    /// Number of the next event.
    next: u64,
    /// Time of the next poll.
    look_ms: u64,
}

/// Turns lines of ids and names into the names of the nodes.
fn names(list: &str) -> String {
    let name = |line: &str| line.split_once(' ').filter(|(id, _)| *id != "0").map(|(_, name)| format!("{name}\n"));
    list.lines().filter_map(name).collect()
}

/// The node's name, from the list of nodes.
fn own_name(nodes: &str) -> &str {
    let own = nodes.lines().find(|line| line.ends_with(", Local"));
    own.and_then(|line| line.split_ascii_whitespace().nth(1)).unwrap_or("quorate")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_prompt_contains_the_name_of_the_node() {
        let nodes = " ID Name     Votes\n  1 my-vm1   1 Online\n  2 my-vm2   1 Online, Local\n";
        assert_eq!(own_name(nodes), "my-vm2");
        assert_eq!(own_name(""), "quorate");
    }

    #[test]
    fn the_quorum_disk_is_not_completed_as_a_node() {
        assert_eq!(names("0 /dev/sdb\n1 my-vm1\n2 my-vm2\n"), "my-vm1\nmy-vm2\n");
    }
}
