//! `quorate wait`, for scripts.

use std::time::{Duration, Instant};

use argh::{ArgsInfo, FromArgs};

use crate::admin::wait::{Wait, await_disks};
use crate::api::{Client, Exit, Reply, State};
use crate::cli::term::{finish, print_text};
use crate::ui::input::query::{Goal, SocketQuery};

/// Polling interval.
const EVERY: Duration = Duration::from_millis(500);

/// Wait until this node's cluster is quorate, or its shared storage is available. Exit code 7: timed out.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "wait")]
pub struct WaitCommand {
    /// until all evicted nodes are proven fenced, and shared storage is available
    #[argh(switch)]
    pub active: bool,
    /// as --active, then until the shared file systems are mounted, except those with noauto
    #[argh(switch)]
    pub mounted: bool,
    /// until there is quorum
    #[argh(switch)]
    pub quorate: bool,
    /// until the data disks that were added are available
    #[argh(switch)]
    pub disks: bool,
    /// as --active, then until this service runs, unless it is stopped or frozen; exit code 1 if no member can run it
    #[argh(option)]
    pub service: Option<String>,
    /// with --service: exit code 1 once the service has failed on every node, although the nodes try again
    #[argh(switch)]
    pub fail_early: bool,
    /// total seconds to wait (default: no limit)
    #[argh(option)]
    pub timeout: Option<u64>,
    /// seconds between reports of what the cluster waits for (default: one report)
    #[argh(option)]
    pub progress: Option<u64>,
    /// the agent's socket, if several agents are running
    #[argh(option)]
    pub socket: Option<String>,
}

impl WaitCommand {
    /// Waits.
    pub fn run(&self) -> Exit {
        let wait = Wait::new("quorate wait", self.timeout.unwrap_or(u64::MAX));
        let goal = match (self.active || self.service.is_some(), self.quorate) {
            _ if self.mounted => Goal::Mounted,
            (true, _) => Goal::Active,
            (false, true) => Goal::Quorate,
            (false, false) if self.disks => return self.await_disks(wait),
            (false, false) => {
                eprintln!("quorate wait: use --active, --mounted, --quorate, --disks or --service");
                return Exit::Usage;
            }
        };
        let progress_every = self.progress.map(Duration::from_secs);
        let exit = match wait_with_progress(self.socket.as_deref(), goal, self.timeout, progress_every, "quorate wait")
        {
            Exit::Ok if self.disks => self.await_disks(wait.clone()),
            exit => exit,
        };
        self.service.as_ref().filter(|_| exit == Exit::Ok).map_or(exit, |name| self.await_service(name, wait))
    }

    fn await_service(&self, name: &str, mut wait: Wait<'_>) -> Exit {
        let query = || if self.fail_early { SocketQuery::Settled(name) } else { SocketQuery::Runs(name) };
        let reply = wait.until_done(Client::new(self.socket.as_deref()), query);
        finish("quorate wait", reply.map(|reply: Reply| print_text(reply.text.trim_end())).map(|()| Exit::Ok))
    }

    fn await_disks(&self, wait: Wait<'_>) -> Exit {
        finish("quorate wait", await_disks(Client::new(self.socket.as_deref()), wait).map(|()| Exit::Ok))
    }
}

/// Polls until the goal is reached. Also waits if no agent is running, since one may be about to start.
pub(in crate::cli) fn wait(socket: Option<&str>, goal: Goal, timeout_s: Option<u64>, tool: &str) -> Exit {
    wait_with_progress(socket, goal, timeout_s, None, tool)
}

/// Like `wait`, with periodic progress messages.
fn wait_with_progress(
    socket: Option<&str>,
    goal: Goal,
    timeout_s: Option<u64>,
    progress_every: Option<Duration>,
    tool: &str,
) -> Exit {
    let until = timeout_s.and_then(|seconds| Instant::now().checked_add(Duration::from_secs(seconds)));
    let mut reported: Option<Instant> = None;
    loop {
        let why = match Client::new(socket).poll(SocketQuery::Reached(goal)) {
            Ok::<Reply, _>(Reply { state: State::Done, .. }) => return Exit::Ok,
            Ok(Reply { text: why, .. }) | Err((Exit::NoAgent, why)) => why,
            Err(failure) => return finish(tool, Err(failure)),
        };
        let left = until.map(|until| until.saturating_duration_since(Instant::now()));
        if left.is_some_and(|left| left.is_zero()) {
            eprintln!("{tool}: not {goal} in time: {}", why.trim_end());
            return Exit::Timeout;
        }
        if reported.is_none_or(|reported| progress_every.is_some_and(|every| reported.elapsed() >= every)) {
            eprintln!("{tool}: not {goal} yet: {}", why.trim_end());
            reported = Some(Instant::now());
        }
        std::thread::sleep(left.map_or(EVERY, |left| left.min(EVERY)));
    }
}
