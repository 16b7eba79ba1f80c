//! `quorate node fence`, `leave` and the other requests about nodes,
//! which are confirmed on the terminal, sent to the agent, and waited for.

use std::time::Instant;

use argh::{ArgsInfo, FromArgs};

use crate::admin::wait::Wait;
use crate::api::reply::Left;
use crate::api::report::Status;
use crate::api::{Client, Exit, Failure, Reply, socket};
use crate::cli::term::{self, finish, print_text};
use crate::drv::disk::claim::{self, Claim};
use crate::resource::guard::client;
use crate::ui::input::query::{Query, SocketQuery};
use crate::ui::input::request::{NodeName, Request, Word, pause_s};

/// Default time to wait for a fence, in seconds.
pub(in crate::cli) const FENCED_WITHIN_S: u64 = 40;

/// Evict and fence a member: the other nodes remove its reservation key from the data disks. If the node is running, it
/// resets itself. Returns when the node is proven fenced. Exit code 1: refused; 7: timed out.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "fence")]
pub struct FenceCommand {
    /// the node, by name or id
    #[argh(positional)]
    pub node: String,
    /// do not ask for confirmation
    #[argh(switch, short = 'y')]
    pub yes: bool,
    /// only show the consequences
    #[argh(switch)]
    pub dry_run: bool,
    /// seconds to wait (default 40)
    #[argh(option, default = "FENCED_WITHIN_S")]
    pub timeout: u64,
    /// the agent's socket, if several agents are running
    #[argh(option)]
    pub socket: Option<String>,
}

/// DANGER: continue without a data disk that is dead for all nodes. The nodes delete its devices, and fencing no longer
/// covers the disk. Returns when the cluster has agreed on that. Exit code 1: refused, or the disk is back; 7: timed
/// out.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "give-up")]
pub struct GiveUpCommand {
    /// the disk, by its device or id in the configuration
    #[argh(positional)]
    pub disk: String,
    /// do not ask for confirmation
    #[argh(switch, short = 'y')]
    pub yes: bool,
    /// seconds to wait (default 120)
    #[argh(option, default = "120")]
    pub timeout: u64,
    /// the agent's socket, if several agents are running
    #[argh(option)]
    pub socket: Option<String>,
}

impl GiveUpCommand {
    const TOOL: &str = "quorate give-up";

    /// Sends the request and waits for the result.
    pub fn run(&self) -> Exit {
        finish(Self::TOOL, self.give_up(Client::new(self.socket.as_deref())))
    }

    fn give_up(&self, agent: Client<'_>) -> Result<Exit, Failure> {
        let disk =
            word(&self.disk).ok_or((Exit::Usage, "that cannot be a disk; `quorate disk list` lists them".into()))?;
        send(agent, Request::GiveUp(disk), self.yes)?;
        let reply: Reply = Wait::new(Self::TOOL, self.timeout).until_done(agent, || SocketQuery::GivenUp(disk))?;
        print_text(reply.text);
        Ok(Exit::Ok)
    }
}

/// Clear this node's alarms about past faults. Alarms about current faults stay.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "dismiss")]
pub struct DismissCommand {
    /// the agent's socket, if several agents are running
    #[argh(option)]
    pub socket: Option<String>,
}

/// Send a test alarm through this node's hooks for `health` and `alarm`. Returns when they have run. Exit code 1: there
/// is no such hook, or one has failed; 7: timed out.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "test-alarm")]
pub struct TestAlarmCommand {
    /// the agent's socket, if several agents are running
    #[argh(option)]
    pub socket: Option<String>,
}

impl TestAlarmCommand {
    const TOOL: &str = "quorate test-alarm";
    /// Each hook has a time limit of its own.
    const TIMEOUT_S: u64 = 300;

    /// Sends the request, and waits for the hooks.
    pub fn run(&self) -> Exit {
        finish(Self::TOOL, Self::test(Client::new(self.socket.as_deref())))
    }

    fn test(agent: Client<'_>) -> Result<Exit, Failure> {
        submit(agent, Request::TestAlarm)?;
        let reply: Reply = Wait::new(Self::TOOL, Self::TIMEOUT_S).until_done(agent, || SocketQuery::HooksDone)?;
        print_text(reply.text);
        Ok(Exit::Ok)
    }
}

/// Announce that this node may be paused, as in a live migration or a backup. Until the time is over, the node is not
/// evicted for a pause, and not fenced even if it dies. Returns when all members know. Exit code 1: refused; 7: a
/// member has not answered in 10 s.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "expect-pause", example = "quorate expect-pause 30s")]
pub struct ExpectPauseCommand {
    /// the time from now, such as 30s, up to 10m; 0 ends an earlier announcement
    #[argh(positional, from_str_fn(parse_pause))]
    pub time: u32,
    /// the agent's socket, if several agents are running
    #[argh(option)]
    pub socket: Option<String>,
}

fn parse_pause(time: &str) -> Result<u32, String> {
    pause_s(time).ok_or_else(|| "write a time such as 30s or 2m, up to 10m".into())
}

/// Stop the services and the workload, unmount, and leave the cluster. Returns when the agent has exited. Exit code 1:
/// refused, or something is still in use; 7: timed out.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "leave")]
pub struct LeaveCommand {
    /// do not ask for confirmation
    #[argh(switch, short = 'y')]
    pub yes: bool,
    /// only show the consequences
    #[argh(switch)]
    pub dry_run: bool,
    /// leave even if the others lose quorum, or cannot be asked
    #[argh(switch)]
    pub now: bool,
    /// like --now, but first stay for up to two minutes while the other nodes need this node's vote
    #[argh(switch)]
    pub shutdown: bool,
    /// refuse unless a new agent can join without a reboot, which requires that no data disk is in use
    #[argh(switch)]
    pub to_restart: bool,
    /// seconds to wait (default: until the agent has left or given up)
    #[argh(option)]
    pub timeout: Option<u64>,
    /// the agent's socket, if several agents are running
    #[argh(option)]
    pub socket: Option<String>,
}

impl DismissCommand {
    /// Sends the request.
    pub fn run(&self) -> Exit {
        finish("quorate dismiss", send(Client::new(self.socket.as_deref()), Request::Dismiss, true))
    }
}

impl ExpectPauseCommand {
    const TOOL: &str = "quorate expect-pause";
    /// Two heartbeats suffice unless a member is silent.
    const TIMEOUT_S: u64 = 10;

    /// Sends the announcement, and waits until every member has it.
    pub fn run(&self) -> Exit {
        finish(Self::TOOL, self.announce(Client::new(self.socket.as_deref())))
    }

    /// Every heartbeat repeats the announcement, so an answer to a later one shows that it has arrived.
    fn announce(&self, agent: Client<'_>) -> Result<Exit, Failure> {
        send(agent, Request::ExpectPause(self.time), true)?;
        if self.time > 0 {
            // The agent replies before it sends the announcement. It answers this query only after that.
            agent.command(SocketQuery::Answered(0))?;
            let announced = Instant::now();
            let query = || SocketQuery::Answered(announced.elapsed().as_millis() as u64);
            let _: Reply = Wait::new(Self::TOOL, Self::TIMEOUT_S).until_done(agent, query)?;
        }
        Ok(Exit::Ok)
    }
}

impl FenceCommand {
    /// Sends the request and waits for the result.
    pub fn run(&self) -> Exit {
        self.run_as("quorate fence")
    }

    /// Like `run`, but prefixes messages with `tool`.
    pub(in crate::cli) fn run_as(&self, tool: &str) -> Exit {
        finish(tool, self.fence(Client::new(self.socket.as_deref()), tool))
    }

    fn fence(&self, agent: Client<'_>, tool: &str) -> Result<Exit, Failure> {
        let node = name(&self.node)?;
        if self.dry_run {
            return show_consequences(agent, Request::Fence(node));
        }
        send(agent, Request::Fence(node), self.yes)?;
        let requested = Instant::now();
        // The request itself may have taken the whole deadline of the socket.
        let query = || SocketQuery::Fenced(node, (requested.elapsed() + socket::DEADLINE).as_millis() as u64);
        let reply: Reply = Wait::new(tool, self.timeout).until_done(agent, query)?;
        print_text(reply.text);
        Ok(Exit::Ok)
    }
}

impl LeaveCommand {
    /// Sends the request and waits for the result.
    pub fn run(&self) -> Exit {
        self.run_as("quorate leave")
    }

    /// Like `run`, but prefixes messages with `tool`.
    pub(in crate::cli) fn run_as(&self, tool: &str) -> Exit {
        finish(tool, self.leave(Client::new(self.socket.as_deref()), tool))
    }

    fn leave(&self, agent: Client<'_>, tool: &str) -> Result<Exit, Failure> {
        let restarting = self.to_restart.then(|| agent.report::<Status>()).transpose()?;
        let _claims = restarting.as_ref().map(|status| prepare_restart(agent, status)).transpose()?;
        // Nobody loses quorum with a node that is alone, or not a member.
        let is_alone = restarting.is_some_and(|status| status.nodes <= 1 || status.stage == "joining");
        let request = match (self.now || is_alone, self.shutdown) {
            (true, _) => Request::LeaveNow,
            (false, true) => Request::LeaveForShutdown,
            (false, false) => Request::Leave,
        };
        if self.dry_run {
            return show_consequences(agent, request);
        }
        send(agent, request, self.yes)?;
        // The agent limits every step, and only it knows how long the services may take.
        let mut wait = Wait::new(tool, self.timeout.unwrap_or(u64::MAX));
        let left: Reply<Left> = wait.until_done(agent, || SocketQuery::Left).map_err(|(exit, why)| match exit {
            // After a successful leave the agent lingers to report it, so this exit is unexpected.
            Exit::NoAgent => (
                exit,
                format!("{why}; it exited before confirming that this node left; see `cluster fences` on another node"),
            ),
            _ => (exit, why),
        })?;
        if left.into_value()?.exits {
            // The agent holds its ports until it exits. The node has left even if this wait times out.
            while wait.pause("the agent is exiting").is_ok() && agent.poll::<Left>(SocketQuery::Left).is_ok() {}
        }
        println!("This node has left the cluster.");
        Ok(Exit::Ok)
    }
}

pub(super) fn name(text: &str) -> Result<NodeName, Failure> {
    word(text).ok_or_else(|| (Exit::Usage, format!("`{text}` cannot be a node's name; `quorate node list` lists them")))
}

/// A request is a line of words.
fn word<const N: usize>(text: &str) -> Option<Word<N>> {
    Word::of(text).filter(|_| !text.is_empty() && !text.contains(char::is_whitespace))
}

/// Fails unless a new agent could join after this one has left. Until then the claims keep the data disks unused.
fn prepare_restart(agent: Client<'_>, status: &Status) -> Result<Vec<Claim>, Failure> {
    let _loan = client::borrow_claims(&agent.socket());
    let stays = |why| (Exit::No, format!("this node stays, because it could not join again without a reboot: {why}"));
    status.needs_reboot.clone().map_or(Ok(()), |why| Err(stays(why)))?;
    // Such a node has nothing to lose, and its agent may have the claims itself.
    if status.gate_open.is_none() {
        return Ok(Vec::new());
    }
    let names = agent.query::<Vec<String>>(SocketQuery::DataDisks)?.into_value()?;
    let claim = |name: &String| {
        let device = claim::find(name).map_err(|error| error.to_string());
        let claimed = device.and_then(|device| device.as_deref().map(claim::claim).transpose());
        claimed.map_err(|why| stays(format!("data disk {name} is in use: {why}"))).transpose()
    };
    names.iter().filter_map(claim).collect()
}

/// Sends the request, after the operator has confirmed it unless that `is_confirmed` already.
pub(super) fn send(agent: Client<'_>, request: Request, is_confirmed: bool) -> Result<Exit, Failure> {
    if !is_confirmed {
        show_consequences(agent, request)?;
        term::confirm()?;
    }
    eprint!("{}", submit(agent, request)?);
    Ok(Exit::Ok)
}

/// Prints what the request would do. Fails if the agent would refuse it.
pub(in crate::cli) fn show_consequences(agent: Client<'_>, request: Request) -> Result<Exit, Failure> {
    print!("{}", accepted(agent.command(Query::May(request))?)?);
    Ok(Exit::Ok)
}

/// Sends the request, and returns the answer if it is accepted.
pub(in crate::cli) fn submit(agent: Client<'_>, request: Request) -> Result<String, Failure> {
    accepted(agent.command(request).map_err(|(exit, why)| match exit {
        Exit::Timeout => (exit, format!("{why} It may still carry out the request: check before you retry.")),
        _ => (exit, why),
    })?)
}

fn accepted((exit, text): (Exit, String)) -> Result<String, Failure> {
    if exit == Exit::Ok { Ok(text) } else { Err((exit, text.trim_end().into())) }
}
