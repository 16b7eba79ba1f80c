//! `quorate fence`, `leave`, `ack` and `admit`: requests that are confirmed on the terminal, sent to the agent, and waited for.

use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use argh::{ArgsInfo, FromArgs};

use crate::api::Exit;
use crate::api::socket::{self, Failure};
use crate::ui::query::{Query, SocketQuery};
use crate::ui::request::{NodeName, Request, pause_s};
use crate::ui::wrap::COLUMNS;

/// Interval between polls of the progress.
const EVERY: Duration = Duration::from_millis(200);
/// Interval between progress lines.
const TELL: Duration = Duration::from_secs(5);
/// Default time to wait for a fence, in seconds.
pub(super) const FENCED_WITHIN_S: u64 = 40;

/// Evict and fence a member: the others remove its key from the data disks, and if it is running, it resets itself. Returns when it is
/// proven fenced. Exit code 1: refused; 7: timed out.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "fence")]
pub struct FenceCommand {
    /// the node, by name or id
    #[argh(positional)]
    pub node: String,
    /// do not ask
    #[argh(switch, short = 'y')]
    pub yes: bool,
    /// seconds to wait (default 40)
    #[argh(option, default = "FENCED_WITHIN_S")]
    pub timeout: u64,
    /// the agent's socket, if several run (default: the only one)
    #[argh(option)]
    pub socket: Option<String>,
}

/// DANGER: confirm that the machine of a node that is being fenced is off, when no disk can prove it. If it is not off, both
/// sides write and the file system is destroyed. Also replaces a node's damaged slot on the quorum disk, when `status`
/// asks for that, and releases the services that wait for that node. Exit code 1: refused.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "ack")]
pub struct AckCommand {
    /// the node, by name or id
    #[argh(positional)]
    pub node: String,
    /// do not ask
    #[argh(switch, short = 'y')]
    pub yes: bool,
    /// the agent's socket, if several run (default: the only one)
    #[argh(option)]
    pub socket: Option<String>,
}

/// Immediately admit a node that is kept out because it failed repeatedly. Exit code 1: refused.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "admit")]
pub struct AdmitCommand {
    /// the node, by name or id
    #[argh(positional)]
    pub node: String,
    /// do not ask
    #[argh(switch, short = 'y')]
    pub yes: bool,
    /// the agent's socket, if several run (default: the only one)
    #[argh(option)]
    pub socket: Option<String>,
}

/// End this node's alarms about past faults, which `status` shows until then. Alarms about a present fault stay.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "dismiss")]
pub struct DismissCommand {
    /// the agent's socket, if several run (default: the only one)
    #[argh(option)]
    pub socket: Option<String>,
}

/// Announce that this node may be paused, as in a live migration or a backup. Until the time is over it is not evicted
/// for that, nor fenced if it dies. Returns when all members know. Exit code 1: refused; 7: a member has not answered in 10 s.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "expect-pause", example = "quorate expect-pause 30s")]
pub struct ExpectPauseCommand {
    /// the time from now, such as 30s, up to 10m; 0 ends an earlier announcement
    #[argh(positional, from_str_fn(parse_pause))]
    pub time: u32,
    /// the agent's socket, if several run (default: the only one)
    #[argh(option)]
    pub socket: Option<String>,
}

fn parse_pause(time: &str) -> Result<u32, String> {
    pause_s(time).ok_or_else(|| "write a time such as 30s or 2m, up to 10m".into())
}

/// Stop the services and the workload, unmount, and leave the cluster. Returns when the agent has exited. Exit code 1: refused, or
/// something is still in use; 7: timed out.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "leave")]
pub struct LeaveCommand {
    /// do not ask
    #[argh(switch, short = 'y')]
    pub yes: bool,
    /// leave even if the others lose quorum, or cannot be asked
    #[argh(switch)]
    pub now: bool,
    /// seconds to wait (default: until the agent has left or given up)
    #[argh(option)]
    pub timeout: Option<u64>,
    /// the agent's socket, if several run (default: the only one)
    #[argh(option)]
    pub socket: Option<String>,
}

impl AckCommand {
    /// Sends the request.
    pub fn run(&self) -> Exit {
        let sent = name(&self.node).and_then(|name| send(self.socket.as_deref(), Request::Ack(name), self.yes));
        end("quorate ack", sent.map(|()| Exit::Ok))
    }
}

impl AdmitCommand {
    /// Sends the request.
    pub fn run(&self) -> Exit {
        let sent = name(&self.node).and_then(|name| send(self.socket.as_deref(), Request::Admit(name), self.yes));
        end("quorate admit", sent.map(|()| Exit::Ok))
    }
}

impl DismissCommand {
    /// Sends the request.
    pub fn run(&self) -> Exit {
        end("quorate dismiss", send(self.socket.as_deref(), Request::Dismiss, true).map(|()| Exit::Ok))
    }
}

impl ExpectPauseCommand {
    /// Sends the announcement, and waits until every member has it.
    pub fn run(&self) -> Exit {
        let socket = self.socket.as_deref();
        let sent = send(socket, Request::ExpectPause(self.time), true);
        end(Self::TOOL, sent.and_then(|()| if self.time == 0 { Ok(Exit::Ok) } else { Self::wait(socket) }))
    }

    const TOOL: &str = "quorate expect-pause";
    /// Two heartbeats suffice unless a member is silent.
    const TIMEOUT_S: u64 = 10;

    /// Every heartbeat repeats the announcement, so an answer to a later one shows that it has arrived.
    fn wait(socket: Option<&str>) -> Result<Exit, Failure> {
        // The agent replies before it sends the announcement. Any second query waits until it is sent.
        socket::fetch(socket, SocketQuery::Answered(0))?;
        let (patience, announced) = (Patience::new(Self::TOOL, Self::TIMEOUT_S), Instant::now());
        loop {
            match socket::fetch(socket, SocketQuery::Answered(announced.elapsed().as_millis() as u64))? {
                (Exit::Ok, _) => return Ok(Exit::Ok),
                (_, text) => patience.go_on(text.trim_end())?,
            }
        }
    }
}

impl FenceCommand {
    /// Sends the request and waits for the result.
    pub fn run(&self) -> Exit {
        self.run_as("quorate fence")
    }

    /// Like `run`, but prefixes messages with `tool`.
    pub(super) fn run_as(&self, tool: &'static str) -> Exit {
        let socket = self.socket.as_deref();
        let fenced = name(&self.node).and_then(|node| {
            send(socket, Request::Fence(node), self.yes)?;
            self.wait(node, socket, tool)
        });
        end(tool, fenced)
    }

    fn wait(&self, node: NodeName, socket: Option<&str>, tool: &'static str) -> Result<Exit, Failure> {
        let (patience, requested) = (Patience::new(tool, self.timeout), Instant::now());
        loop {
            // Allow for the request itself having taken the full socket timeout.
            let since_ms = requested.elapsed().as_millis() + socket::DEADLINE.as_millis();
            match socket::fetch(socket, SocketQuery::Fenced(node, since_ms as u64)) {
                Ok((Exit::Ok, text)) => {
                    print!("{text}");
                    return Ok(Exit::Ok);
                }
                // The agent may be briefly starved of CPU.
                Ok((_, text)) | Err((Exit::Timeout, text)) => patience.go_on(text.trim_end())?,
                Err(failure) => return Err(failure),
            }
        }
    }
}

impl LeaveCommand {
    /// Sends the request and waits for the result.
    pub fn run(&self) -> Exit {
        self.run_as("quorate leave")
    }

    /// Like `run`, but prefixes messages with `tool`.
    pub(super) fn run_as(&self, tool: &'static str) -> Exit {
        let socket = self.socket.as_deref();
        let request = if self.now { Request::LeaveNow } else { Request::Leave };
        end(tool, send(socket, request, self.yes).and_then(|()| self.wait(socket, tool)))
    }

    fn wait(&self, socket: Option<&str>, tool: &'static str) -> Result<Exit, Failure> {
        // The agent limits every step, and only it knows how long the services may take.
        let patience = Patience::new(tool, self.timeout.unwrap_or(u64::MAX));
        loop {
            match socket::fetch(socket, SocketQuery::Left) {
                Ok((Exit::Ok, exiting)) => {
                    // The agent holds its ports until it exits. The node has left even if this wait times out.
                    let runs = || {
                        matches!(socket::fetch(socket, SocketQuery::Left), Ok((Exit::Ok, _)) | Err((Exit::Timeout, _)))
                    };
                    while !exiting.is_empty() && patience.go_on(exiting.trim_end()).is_ok() && runs() {}
                    println!("This node has left the cluster.");
                    return Ok(Exit::Ok);
                }
                // After a successful leave the agent lingers to report it, so this exit is unexpected.
                Err((Exit::NoAgent, why)) => {
                    let way_out = "it exited before confirming that this node left; see `fences` on another node";
                    return Err((Exit::NoAgent, format!("{why}; {way_out}")));
                }
                // The agent aborted the leave.
                Ok((Exit::Usage, text)) => return Err((Exit::No, text.trim_end().to_owned())),
                Ok((_, text)) => patience.go_on(text.trim_end())?,
                // An agent that is about to exit does not answer.
                Err((Exit::Timeout, why)) => patience.go_on(&why)?,
                Err(failure) => return Err(failure),
            }
        }
    }
}

fn name(word: &str) -> Result<NodeName, Failure> {
    let why = || format!("`{word}` is too long for a node's name; `quorate nodes` lists them");
    NodeName::of(word).ok_or_else(|| (Exit::Usage, why()))
}

pub(super) fn end(tool: &str, result: Result<Exit, Failure>) -> Exit {
    result.unwrap_or_else(|(exit, why)| {
        // The agent has wrapped a long refusal already, which leaves no room for a prefix.
        match why.starts_with("Nothing was done") && tool.len() + 2 + why.len() > COLUMNS {
            true => eprintln!("{why}"),
            false => eprintln!("{tool}: {why}"),
        }
        exit
    })
}

/// Asks the operator to confirm the request, unless `sure`, and sends it. Does not prompt for a request that the agent would
/// refuse.
fn send(socket: Option<&str>, request: Request, sure: bool) -> Result<(), Failure> {
    if !sure {
        confirm(socket, request)?;
    }
    eprintln!("{}", submit(socket, request)?.trim_end());
    Ok(())
}

/// Shows the consequences of the request, and fails unless the operator confirms it.
pub(super) fn confirm(socket: Option<&str>, request: Request) -> Result<(), Failure> {
    let (exit, text) = socket::fetch(socket, Query::May(request))?;
    if exit != Exit::Ok {
        return Err((exit, text.trim_end().to_owned()));
    }
    print!("{text}");
    if !std::io::stdin().is_terminal() {
        return Err((Exit::Usage, "no terminal to confirm on; use --yes".into()));
    }
    print!("Type `yes` to continue: ");
    let _ = std::io::stdout().flush();
    let mut line = String::new();
    let read = std::io::stdin().read_line(&mut line);
    if read.is_err() || line.trim() != "yes" {
        return Err((Exit::No, "nothing was done".into()));
    }
    Ok(())
}

/// Sends the request, and returns the answer if it is accepted.
pub(super) fn submit(socket: Option<&str>, request: Request) -> Result<String, Failure> {
    let (exit, text) = socket::fetch(socket, request).map_err(|(exit, why)| match exit {
        Exit::Timeout => (exit, format!("{why} It may still carry out the request: check before you retry.")),
        _ => (exit, why),
    })?;
    if exit != Exit::Ok {
        return Err((exit, text.trim_end().to_owned()));
    }
    Ok(text)
}

/// A bounded wait that periodically reports what it waits for.
pub(super) struct Patience {
    tool: &'static str,
    until: Option<Instant>,
    told: std::cell::Cell<Instant>,
}

impl Patience {
    pub(super) fn new(tool: &'static str, timeout_s: u64) -> Patience {
        let now = Instant::now();
        Patience { tool, until: now.checked_add(Duration::from_secs(timeout_s)), told: now.into() }
    }

    pub(super) fn go_on(&self, text: &str) -> Result<(), Failure> {
        if self.until.is_some_and(|until| Instant::now() >= until) {
            return Err((Exit::Timeout, format!("timed out: {text}")));
        }
        if self.told.get().elapsed() >= TELL {
            self.told.set(Instant::now());
            eprintln!("{}: {text}", self.tool);
        }
        std::thread::sleep(EVERY);
        Ok(())
    }
}
