//! `quorate rolling`: restarts the agents or reboots the machines, one after the other.
//!
//! It keeps no record. After a stop, a second run begins anew, or with the machines that are named.

use std::time::{Duration, Instant};

use argh::{ArgsInfo, FromArgValue, FromArgs};
use serde::de::DeserializeOwned;
use smol::block_on;

use super::config::running;
use super::remote::{Machine, quote};
use super::report::other_nodes;
use super::term::{Wait, confirm, finish, print_text};
use crate::api::report::{Health, Reason, Service, Services, Status};
use crate::api::{Client, Exit, Failure};
use crate::health::Trouble;
use crate::ui::messages::Count;

const TOOL: &str = "quorate rolling";
/// The time limit of a question to a node.
const ANSWER_S: u64 = 60;
/// The default for `--timeout`. It covers the boot of a large server.
const TIMEOUT_S: u64 = 900;
/// The delay lets the command return first.
const REBOOT: &str = "systemd-run --on-active=1 --timer-property=AccuracySec=1ms systemctl reboot";
/// Prints the mount points of cluster file systems. The agent knows only those that /etc/fstab has.
const MOUNTS: &str = "findmnt --noheadings --list --types gfs2,ocfs2 --output TARGET || true";
/// A node must stay healthy for this long. Its reports on standbys and peers take a moment to arrive.
const STEADY: Duration = Duration::from_secs(2);
/// Within this time an agent sees that its compiled configuration has changed.
const INSTALLED_SEEN: Duration = Duration::from_secs(3);
/// The reasons that a new agent does not inherit. They may be why this command runs.
const ENDED_BY_RESTART: [Trouble; 4] = [Trouble::RebootDue, Trouble::Locks, Trouble::Bug, Trouble::Selinux];

/// Restart the agents or reboot the machines, one after the other. Waits for health in between, and stops at the first
/// trouble. Exit code 1: refused or stopped; 7: a node was not back in time.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "rolling")]
#[argh(example = "quorate rolling restart --before 'apt-get install -y /root/quorate.deb'")]
pub struct RollingCommand {
    /// restart or reboot
    #[argh(positional)]
    action: Action,
    /// only these machines, as [USER@]HOST for ssh (default: all nodes, as `setup` reaches them)
    #[allow(rustdoc::broken_intra_doc_links, reason = "this is the text of --help")]
    #[argh(positional, arg_name = "host")]
    hosts: Vec<String>,
    /// a shell command to run as root on each machine, after its services have moved
    #[argh(option)]
    before: Option<String>,
    /// seconds that each step may take (default 900)
    #[argh(option, default = "TIMEOUT_S")]
    timeout: u64,
    /// only show the plan
    #[argh(switch)]
    dry_run: bool,
    /// do not ask
    #[argh(switch, short = 'y')]
    yes: bool,
}

#[derive(FromArgValue, Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Restart,
    Reboot,
}

/// A machine whose turn is to come.
struct Turn {
    machine: Machine,
    /// As it was at the start.
    status: Status,
    /// This command runs there.
    is_local: bool,
}

impl Turn {
    fn services(&self) -> Result<Services, Failure> {
        ask(&self.machine, "services").map_err(|why| (Exit::No, why))
    }
}

impl RollingCommand {
    /// Takes all turns.
    pub fn run(&self) -> Exit {
        finish(TOOL, self.roll())
    }

    fn roll(&self) -> Result<Exit, Failure> {
        if !rustix::process::geteuid().is_root() {
            return Err((Exit::Permission, "run it as root".into()));
        }
        let mut turns = self.turns()?;
        let services: Services = Client::new(None).report()?;
        self.check(&turns, &services).map_err(|why| (Exit::No, format!("Nothing was done: {why}.")))?;
        // A reboot of this machine ends the command.
        let is_last = |turn: &Turn| turn.is_local && self.action == Action::Reboot;
        turns.sort_by_key(|turn| (is_last(turn), owned_by(&services, &turn.status.node_name).count()));
        let names: Vec<&str> = turns.iter().map(|turn| turn.status.node_name.as_str()).collect();
        let what = if self.action == Action::Restart { "Restarts the agent on" } else { "Reboots" };
        print_text(format_args!(
            "{what} {}, in this order. Each node unmounts the shared storage, and its services move.",
            names.join(", ")
        ));
        for name in &names {
            for service in stranded(&services, name) {
                print_text(format_args!(
                    "Service {service} STAYS DOWN while {name} is away: no other node can run it."
                ));
            }
        }
        if self.dry_run {
            return Ok(Exit::Ok);
        }
        if !self.yes {
            confirm()?;
        }
        for (at, turn) in turns.iter().enumerate() {
            let rest = &names[at + 1..];
            self.take_turn(turn, &names[..at], &services).map_err(|(exit, why)| {
                let untouched = if rest.is_empty() { "none".into() } else { rest.join(", ") };
                (exit, format!("Stopped at {}: {why}. Nodes that were not touched: {untouched}.", names[at]))
            })?;
        }
        Ok(Exit::Ok)
    }

    /// Logs in to the machines, one after the other, since each may ask for a password.
    fn turns(&self) -> Result<Vec<Turn>, Failure> {
        let own: Status = Client::new(None).report()?;
        let mut hosts = self.hosts.clone();
        if hosts.is_empty() {
            hosts = other_nodes(&*running::fetch(Client::new(None), None)?);
        }
        let mut machines = Vec::new();
        for host in &hosts {
            machines.push(Machine::connect(host).map_err(|why| (Exit::No, why.into()))?);
        }
        if self.hosts.is_empty() {
            machines.push(Machine::local());
        }
        let mut turns = Vec::<Turn>::new();
        for machine in machines {
            let status = fresh_status(&machine).map_err(|why| (Exit::No, why))?;
            if status.view != own.view {
                return Err((Exit::No, format!("{} is not in this node's view; see `quorate nodes`", machine.name())));
            }
            if turns.iter().all(|turn| turn.status.node_name != status.node_name) {
                turns.push(Turn { is_local: status.node_name == own.node_name, machine, status });
            }
        }
        Ok(turns)
    }

    /// The reason not to begin.
    fn check(&self, turns: &[Turn], services: &Services) -> Result<(), String> {
        for Turn { machine, status, .. } in turns {
            let name = &status.node_name;
            if is_not_installed(status) {
                return Err(format!(
                    "{name} would not start with the active configuration. Run `quorate setup` with that \
                     configuration, or compile it to /etc/quorate/config there"
                ));
            }
            trouble(status).map_or(Ok(()), |why| Err(format!("{name} says that {why}; see `quorate status` there")))?;
            if let Some(why) = status.needs_reboot.as_ref().filter(|_| self.action == Action::Restart) {
                return Err(format!("{name} cannot join again without a reboot, because {why}"));
            }
            for mount in block_on(machine.run(MOUNTS, ANSWER_S))?.lines() {
                let is_listed = block_on(machine.run(&format!("findmnt --fstab {}", quote(mount)), ANSWER_S));
                is_listed.map_err(|_| format!("{mount} is not in /etc/fstab of {name}, and would stay unmounted"))?;
            }
            let may_leave = block_on(machine.run("quorate leave --dry-run", ANSWER_S));
            may_leave.map_err(|why| format!("{name} may not leave: {}", why.trim_end_matches('.')))?;
        }
        let frozen = services.services.iter().find(|service| service.frozen);
        frozen.map_or(Ok(()), |service| {
            Err(format!("service {} is frozen, and would stay down; thaw it first", service.name))
        })
    }

    /// `done`: the nodes that have had their turn. `planned`: the services as they were for the plan.
    fn take_turn(&self, turn: &Turn, done: &[&str], planned: &Services) -> Result<(), Failure> {
        let (Turn { machine, status, .. }, started) = (turn, Instant::now());
        let name = &status.node_name;
        // The time since the last turn may have brought trouble.
        let mut before = self.await_health(turn, None)?;
        // If the command breaks a service, that shows while this node can still run it.
        let moved = self.move_services(turn, done, planned)?;
        if let Some(command) = &self.before {
            self.step(turn, "running the command", &format!("exec >&2; {command}"))?;
            before = self.await_health(turn, None)?;
        }
        self.await_successors(turn, planned)?;
        // A service that was moved no longer fails back by itself.
        let returning = moved.iter().filter(|service| service.failback);
        if self.action == Action::Restart {
            self.step(turn, "restarting the agent", "systemctl restart quorate.service")?;
            let after: Status = ask(machine, "status").map_err(|why| (Exit::No, why))?;
            if after.incarnation == before.incarnation {
                return Err((Exit::No, "its agent has stayed; `journalctl -u quorate` there shows why".into()));
            }
        } else {
            self.step(turn, "rebooting", REBOOT)?;
            if turn.is_local {
                print_text("This machine is the last. Run `quorate check` when it is back.");
                for service in returning {
                    print_text(format_args!("Then run `{}`.", move_command(service, name)));
                }
                return Ok(());
            }
        }
        let after = self.await_health(turn, Some(before.incarnation))?;
        for service in returning {
            self.step(turn, &format!("moving {} back", service.name), &(move_command(service, name) + " --yes"))?;
        }
        let took_s = started.elapsed().as_secs();
        print_text(format_args!(
            "{name}: runs quorate {}, and the cluster is healthy, after {took_s} s",
            after.version
        ));
        Ok(())
    }

    /// Runs a script, and says every few seconds that it still runs.
    fn step(&self, turn: &Turn, doing: &str, script: &str) -> Result<(), Failure> {
        let name = &turn.status.node_name;
        print_text(format_args!("{name}: {doing}"));
        let progress = async {
            loop {
                smol::Timer::after(Duration::from_secs(10)).await;
                print_text(format_args!("{name}: still {doing}"));
            }
        };
        let output = block_on(smol::future::or(turn.machine.run(script, self.timeout), progress));
        output.map(drop).map_err(|why| (Exit::No, format!("{doing} has failed: {}", why.trim_end_matches('.'))))
    }

    /// Moves the node's services to nodes that have had their turn, and sees them run there. The cluster might choose
    /// a node that has not. Returns the services that have moved.
    fn move_services(&self, turn: &Turn, done: &[&str], planned: &Services) -> Result<Vec<Service>, Failure> {
        let name = &turn.status.node_name;
        let services = turn.services()?;
        let mut loads: Vec<(usize, &str)> =
            done.iter().map(|name| (owned_by(&services, name).count(), *name)).collect();
        let mut moved = Vec::new();
        for service in owned_by(&services, name) {
            // Such a service is on its way back to a node that has had its turn.
            if service.failback && !owned_by(planned, name).any(|own| own.name == service.name) {
                continue;
            }
            loads.sort_unstable();
            let may_take =
                |to: &str| block_on(turn.machine.run(&(move_command(service, to) + " --dry-run"), ANSWER_S)).is_ok();
            let Some((load, to)) = loads.iter_mut().find(|(_, to)| may_take(to)) else { continue };
            self.step(turn, &format!("moving {} to {to}", service.name), &(move_command(service, to) + " --yes"))?;
            *load += 1;
            moved.push(service.clone());
        }
        if moved.is_empty() {
            return Ok(moved);
        }
        self.await_health(turn, None)?;
        let now = turn.services()?;
        if let Some(back) = owned_by(&now, name).find(|own| moved.iter().any(|service| service.name == own.name)) {
            return Err((Exit::No, format!("service {} has come back; `quorate events` shows why", back.name)));
        }
        Ok(moved)
    }

    /// Waits until the node's turn would take no service down, except those that the plan has named.
    fn await_successors(&self, turn: &Turn, planned: &Services) -> Result<(), Failure> {
        let name = &turn.status.node_name;
        let mut wait = Wait::new(name, self.timeout);
        loop {
            let services = turn.services()?;
            let is_news = |service: &&str| !stranded(planned, name).any(|known| known == *service);
            let Some(service) = stranded(&services, name).find(is_news) else { return Ok(()) };
            wait.pause(&format!("no other node can run service {service}; see `quorate services`"))?;
        }
    }

    /// Waits until the node finds the cluster healthy, in another incarnation than `ended`.
    fn await_health(&self, turn: &Turn, ended: Option<u32>) -> Result<Status, Failure> {
        let (mut wait, mut since) = (Wait::new(&turn.status.node_name, self.timeout), None);
        loop {
            let answer = block_on(turn.machine.log_in())
                .map_err(String::from)
                .and_then(|_| ask::<Status>(&turn.machine, "status"));
            let why = match answer {
                Ok(status) if Some(status.incarnation) == ended => "it has not gone down yet".into(),
                Ok(status) => match trouble(&status).or_else(|| missing_mount(turn, &status)) {
                    None if since.get_or_insert_with(Instant::now).elapsed() >= STEADY => {
                        return Ok(status);
                    }
                    None => String::new(),
                    Some(why) => why,
                },
                Err(_) => "its agent does not answer yet".into(),
            };
            since.take_if(|_| !why.is_empty());
            wait.pause(if why.is_empty() { "watching its health" } else { &why })?;
        }
    }
}

/// The answer of a node's agent. These commands print it even if their exit code says that there is no quorum.
fn ask<T: DeserializeOwned>(machine: &Machine, command: &str) -> Result<T, String> {
    let text = block_on(machine.run(&format!("quorate {command} --json || [ $? = 1 ]"), ANSWER_S));
    let answer = text.and_then(|text| serde_json::from_str(&text).map_err(|why| why.to_string()));
    answer.map_err(|why| format!("`quorate {command}` has failed on {}: {why}", machine.name()))
}

/// A node's status. Its agent may not have seen yet that the configuration was installed a moment ago.
fn fresh_status(machine: &Machine) -> Result<Status, String> {
    let status: Status = ask(machine, "status")?;
    if !is_not_installed(&status) {
        return Ok(status);
    }
    std::thread::sleep(INSTALLED_SEEN);
    ask(machine, "status")
}

fn is_not_installed(status: &Status) -> bool {
    status.health.iter().flat_map(|health| &health.reasons).any(|reason| reason.kind == Trouble::NotInstalled.as_str())
}

/// A file system that the node had at the start, and lacks now. The health does not tell of one with `noauto`.
fn missing_mount(turn: &Turn, now: &Status) -> Option<String> {
    let missing = turn.status.mounted().find(|before| now.mounted().all(|present| present != *before))?;
    Some(format!("{missing} is not mounted"))
}

fn owned_by<'a>(services: &'a Services, node: &'a str) -> impl Iterator<Item = &'a Service> {
    services.services.iter().filter(move |service| service.owner.as_deref() == Some(node))
}

/// The names of a node's services that no other node could take over.
fn stranded<'a>(services: &'a Services, node: &'a str) -> impl Iterator<Item = &'a str> {
    let without_successor = owned_by(services, node).filter(|service| service.enabled && service.next.is_none());
    without_successor.map(|service| service.name.as_str())
}

fn move_command(service: &Service, to: &str) -> String {
    format!("quorate service move {} {}", quote(&service.name), quote(to))
}

/// The first reason for bad health, also one that is still pending.
fn trouble(status: &Status) -> Option<String> {
    let Some(health) = &status.health else { return Some("its agent is too old to report its health".into()) };
    let mut reasons = health.reasons.iter().filter(|reason| is_obstacle(reason));
    let first = reasons.next()?;
    Some(match reasons.count() {
        0 => first.text.clone(),
        more => format!("{} (and {})", first.text, Count(more, "other reason")),
    })
}

fn is_obstacle(reason: &Reason) -> bool {
    let is_notice = reason.health == Health::Ok;
    !is_notice && !ENDED_BY_RESTART.iter().any(|trouble| trouble.as_str() == reason.kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_notice_nor_a_reason_that_a_restart_ends_is_an_obstacle() {
        for (trouble, health, want) in [
            (Trouble::NoWatchdog, Health::Ok, false),
            (Trouble::Locks, Health::Degraded, false),
            (Trouble::RebootDue, Health::Degraded, false),
            (Trouble::NotInstalled, Health::Degraded, true),
            (Trouble::Standby, Health::Degraded, true),
        ] {
            let reason = Reason { kind: trouble.as_str().into(), health, pending: true, text: String::new() };
            assert_eq!(is_obstacle(&reason), want, "{trouble:?}");
        }
    }
}
