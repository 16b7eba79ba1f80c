//! `quorate console`: the console's shell on a terminal, for an agent reached through its socket.
//!
//! The shell runs in this process, and each command is one query to the agent. A shell in the agent would need memory
//! there, and a client slot, for as long as the terminal is open. If the agent hangs, the shell stays usable.

use argh::{ArgsInfo, FromArgs};

use crate::api::reply::Events;
use crate::api::report::{Nodes, Services};
use crate::api::{Client, Exit, Failure};
use crate::drv::os::clock::boottime_ms;
use crate::drv::os::terminal::{Input, Terminal, is_there};
use crate::ui::console::Console;
use crate::ui::input::query::{Query, SocketQuery};
use crate::ui::input::topic::{Form, Topic};

/// Interval between polls for new events.
const FOLLOW_MS: u64 = 1_000;

/// Run the console shell on this terminal. Ctrl-D or `exit` quits.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "console")]
pub struct ConsoleCommand {
    /// the agent's socket, if several agents are running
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
        let nodes: Nodes = self.agent().report()?;
        let name = nodes.machines().find(|node| node.local).map_or("quorate", |node| &node.name);
        let terminal = Terminal::open().map_err(failed)?;
        let mut console = Console::of_terminal(name, terminal.lines());
        console.greet(env!("CARGO_PKG_VERSION"));
        let mut follow = Follow { next: 0, scan_ms: 0 };
        while !console.has_ended() {
            let now_ms = boottime_ms();
            if let Some(request) = console.tick(now_ms) {
                self.ask(&mut console, request, &mut follow);
            }
            if console.follows() && now_ms >= follow.scan_ms {
                self.poll_events(&mut console, &mut follow);
            }
            while !console.pending().is_empty() {
                let count = terminal.show(console.pending()).map_err(failed)?;
                console.sent(count);
            }
            let follow_ms = console.follows().then_some(follow.scan_ms);
            let wake_ms = console.deadline_ms().into_iter().chain(follow_ms).min();
            let wait_ms = wake_ms.map_or(60_000, |wake_ms| wake_ms.saturating_sub(boottime_ms()));
            let mut keys = [0; 64];
            let count = match terminal.wait(wait_ms, &mut keys).map_err(failed)? {
                Input::Typed(count) => count,
                Input::Nothing => 0,
                Input::End => break,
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
        match &request {
            Query::Show(Topic::Events, Form::Text) if console.follows() => {
                *follow = Follow { next: 0, scan_ms: 0 };
                return console.reply(&request, "");
            }
            // On error, offer no completions. The command itself will report it.
            Query::Names => return console.reply(&request, &self.names(console.wants_service()).unwrap_or_default()),
            query if query.shows() || matches!(query, Query::Do(_) | Query::May(_)) => {}
            _ => return console.reply(&request, ""),
        }
        match (self.agent().command(&request), request) {
            (Ok((Exit::Ok, text)), Query::May(request)) => console.confirm(request, &text),
            (Ok((_, text)), request) => console.reply(&request, &text),
            (Err((_, why)), request) => console.reply(&request, &format!("Not done: {why}\n")),
        }
    }

    fn agent(&self) -> Client<'_> {
        Client::new(self.socket.as_deref())
    }

    /// The names of the services or of the nodes, one in each line.
    fn names(&self, of_services: bool) -> Result<String, Failure> {
        Ok(match of_services {
            true => self.agent().report::<Services>()?.services.iter().map(|one| format!("{}\n", one.name)).collect(),
            false => self.agent().report::<Nodes>()?.machines().map(|node| format!("{}\n", node.name)).collect(),
        })
    }

    fn poll_events(&self, console: &mut Console, follow: &mut Follow) {
        match self.agent().query::<Events>(SocketQuery::EventsSince(follow.next)) {
            Ok(events) => {
                follow.next = events.value.map_or(follow.next, |events| events.next);
                events.text.lines().for_each(|event| console.note(format_args!("{event}")));
            }
            Err((_, why)) => console.note(format_args!("No events: {why}")),
        }
        follow.scan_ms = boottime_ms() + FOLLOW_MS;
    }
}

/// The progress of `events follow`.
#[derive(Default)]
pub struct Follow {
    /// Number of the next event.
    next: u64,
    /// Time of the next poll.
    scan_ms: u64,
}
