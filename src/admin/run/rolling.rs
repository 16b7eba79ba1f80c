//! Restarts the agents or reboots the machines, one after the other.
//!
//! It keeps no record. After a stop, a second run begins anew, or with the machines that are named.

use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use smol::block_on;

use super::report::Report;
use crate::admin::machines::lock::{as_step, with_whole_input};
use crate::admin::machines::remote::{Machine, quote};
use crate::admin::wait::Wait;
use crate::api::report::{Health, NodeState, Nodes, Reason, Service, Services, Status};
use crate::api::{Exit, Failure};
use crate::base::sort_short;
use crate::config::{Cluster, Node};
use crate::health::Trouble;
use crate::ui::messages::Count;

/// The time limit of a question to a node.
const ANSWER_S: u64 = 60;
/// The default for `--timeout`. It covers the boot of a large server.
pub(crate) const TIMEOUT_S: u64 = 900;
/// The delay lets the command return first.
const REBOOT: &str = "systemd-run --on-active=1 --timer-property=AccuracySec=1ms systemctl reboot";
/// systemd starts the units again that it stops for this. The wait is for the next command, if this one is interrupted.
const RESTART: &str = "systemctl restart quorate.service ||
{ echo '`journalctl -u quorate -u quorate-services` there shows why'; exit 1; }
quorate wait --mounted --timeout 120 || true";
/// Prints the mount points of cluster file systems. The agent knows only those that /etc/fstab has.
const MOUNTS: &str = "findmnt --noheadings --list --types gfs2,ocfs2 --output TARGET || true";
/// A node must stay healthy for this long. Its reports on standbys and peers take a moment to arrive.
const STEADY: Duration = Duration::from_secs(2);
/// Within this time an agent sees that its compiled configuration has changed.
const INSTALLED_SEEN: Duration = Duration::from_secs(3);
/// The reasons that a new agent does not inherit. They may be why this command runs.
const ENDED_BY_RESTART: [Trouble; 5] =
    [Trouble::RebootDue, Trouble::Locks, Trouble::Bug, Trouble::Selinux, Trouble::OpenDlm];

/// The work on each machine.
pub(crate) struct Task {
    /// The machine reboots. Otherwise only its agent restarts.
    pub reboots: bool,
    /// The commands that run after the services have moved.
    pub before: Vec<Errand>,
    /// The time limit of each step.
    pub timeout_s: u64,
    /// The nodes that are off, by the operator's word.
    pub is_off: Vec<String>,
    /// The nodes that have had their turn in an earlier run. Services move there first.
    pub done: Vec<String>,
    /// The alerts in spite of which the operator wants to go on.
    pub ignored: Vec<Trouble>,
}

impl Default for Task {
    fn default() -> Task {
        Task {
            reboots: false,
            before: Vec::new(),
            timeout_s: TIMEOUT_S,
            is_off: Vec::new(),
            done: Vec::new(),
            ignored: Vec::new(),
        }
    }
}

/// A script with its standard input.
pub(crate) struct Errand {
    /// Such as `installing quorate.deb`.
    pub doing: String,
    pub script: String,
    pub input: Vec<u8>,
}

/// A machine whose turn is to come.
struct Turn<'a> {
    machine: &'a Machine,
    /// As it was at the start.
    status: Status,
}

impl Turn<'_> {
    fn services(&self) -> Result<Services, Failure> {
        ask(self.machine, "services").map_err(|why| (Exit::No, why))
    }

    fn may_move(&self, service: &Service, to: &str) -> bool {
        block_on(self.machine.run(&(move_command(service, to) + " --dry-run"), ANSWER_S)).is_ok()
    }
}

/// All turns, in their order.
pub(crate) struct Round<'a> {
    task: Task,
    cluster: &'a Cluster,
    turns: Vec<Turn<'a>>,
    /// As they were at the start.
    services: Services,
    /// The node on which this process runs.
    own: String,
}

impl<'a> Round<'a> {
    /// Orders the machines, or refuses to begin.
    pub fn plan(cluster: &'a Cluster, machines: Vec<&'a Machine>, task: Task) -> Result<Round<'a>, Failure> {
        let mut turns = Vec::<Turn<'_>>::new();
        for machine in machines {
            let status = fresh_status(machine).map_err(|why| (Exit::No, why))?;
            if turns.first().is_some_and(|first| first.status.view != status.view) {
                let why = format!("{} is not a member of the cluster; see `quorate node list`", machine.name());
                return Err((Exit::No, why));
            }
            if turns.iter().all(|turn| turn.status.node_name != status.node_name) {
                turns.push(Turn { machine, status });
            }
        }
        let services = turns.first().map(Turn::services).transpose()?.unwrap_or_default();
        let own = node_name(&Machine::local()).unwrap_or_default();
        // A reboot of this machine ends the command.
        sort_short(&mut turns, |turn| {
            let name = &turn.status.node_name;
            (task.reboots && *name == own, owned_by(&services, name).count())
        });
        let round = Round { task, cluster, turns, services, own };
        round.check().map_err(|why| (Exit::No, format!("The nodes cannot restart now: {why}.")))?;
        Ok(round)
    }

    /// The nodes in their order.
    pub fn names(&self) -> Vec<&str> {
        self.turns.iter().map(|turn| turn.status.node_name.as_str()).collect()
    }

    /// A sentence for each service that no other node can take over, or perhaps cannot.
    pub fn losses(&self) -> Vec<String> {
        let mut losses = Vec::new();
        for name in self.names() {
            let sentence = |it| format!("Service {it} STAYS DOWN while {name} is away: no other node can run it.");
            losses.extend(stranded(&self.services, name).map(sentence));
            for service in self.services.services.iter().filter(|it| self.has_ignored_warning(it, name)) {
                let service = &service.name;
                losses.push(format!("Service {service} is not tried on {name} first, and MAY STAY DOWN there."));
            }
        }
        losses
    }

    /// Takes all turns.
    pub fn run(&self, report: &Report) -> Result<(), Failure> {
        let names = self.names();
        for (at, turn) in self.turns.iter().enumerate() {
            let rest = &names[at + 1..];
            let done: Vec<&str> = self.task.done.iter().map(String::as_str).chain(names[..at].to_vec()).collect();
            self.take_turn(turn, &done, report).map_err(|(exit, why)| {
                let untouched = if rest.is_empty() { "none".into() } else { rest.join(", ") };
                (exit, format!("Stopped at {}: {why}. Nodes that were not touched: {untouched}.", names[at]))
            })?;
        }
        Ok(())
    }

    /// The reason not to begin.
    fn check(&self) -> Result<(), String> {
        for turn @ Turn { machine, status } in &self.turns {
            let name = &status.node_name;
            if is_not_installed(status) {
                return Err(format!(
                    "{name} would not start with the active configuration. Run `quorate setup` with that \
                     configuration, or compile it to /etc/quorate/config there"
                ));
            }
            if let Some(why) = self.trouble(turn, status) {
                return Err(format!("{name} says that {why}; see `quorate status` there"));
            }
            if !self.task.reboots
                && let Some(why) = &status.needs_reboot
            {
                return Err(format!(
                    "{name} cannot join again without a reboot, because {why}. Run `quorate cluster reboot` instead"
                ));
            }
            for mount in block_on(machine.run(MOUNTS, ANSWER_S))?.lines() {
                let is_listed = block_on(machine.run(&format!("findmnt --fstab {}", quote(mount)), ANSWER_S));
                is_listed.map_err(|_| format!("{mount} is not in /etc/fstab of {name}, and would stay unmounted"))?;
            }
            let may_leave = block_on(machine.run("quorate leave --dry-run", ANSWER_S));
            may_leave.map_err(|why| format!("{name} may not leave: {}", why.trim_end_matches('.')))?;
        }
        let frozen = self.services.services.iter().find(|service| service.frozen);
        frozen.map_or(Ok(()), |service| {
            Err(format!("service {} is frozen, and would stay down; thaw it first", service.name))
        })
    }

    /// The first reason for bad health, also one that is still pending. Nodes that are off are no reason.
    fn trouble(&self, turn: &Turn<'_>, status: &Status) -> Option<String> {
        let is_excused = |reason: &Reason| {
            self.ignores(reason) || (reason.kind == Trouble::NodeOffline.as_str() && self.lacks_only_off(turn))
        };
        let mut reasons = status.health.reasons.iter().filter(|reason| is_obstacle(reason) && !is_excused(reason));
        let first = reasons.next()?;
        Some(match reasons.count() {
            0 => first.text.clone(),
            more => format!("{} (and {})", first.text, Count(more, "other reason")),
        })
    }

    /// An outage is never ignored, since this very round may have caused it.
    fn ignores(&self, reason: &Reason) -> bool {
        !reason.outage && self.task.ignored.iter().any(|trouble| trouble.as_str() == reason.kind)
    }

    /// A move to such a node would be refused. The service gets there when its own node leaves.
    fn has_ignored_warning(&self, service: &Service, node: &str) -> bool {
        let is_warned = |it: &Node| it.name == *node && service.warned.contains(&it.id.get());
        self.task.ignored.contains(&Trouble::Standby) && self.cluster.nodes.iter().any(is_warned)
    }

    /// Whether each node is a member that is online, or is off and fenced.
    fn lacks_only_off(&self, turn: &Turn<'_>) -> bool {
        let Ok(nodes) = ask::<Nodes>(turn.machine, "nodes") else { return false };
        nodes.machines().all(|node| match node.state {
            NodeState::Online => true,
            NodeState::Joining => false,
            NodeState::Offline => !node.member && !node.victim && self.task.is_off.contains(&node.name),
        })
    }

    /// `done`: the nodes that have had their turn.
    fn take_turn(&self, turn: &Turn<'_>, done: &[&str], report: &Report) -> Result<(), Failure> {
        let (Turn { machine, status, .. }, started) = (turn, Instant::now());
        let name = &status.node_name;
        // The time since the last turn may have brought trouble.
        let mut before = self.await_health(turn, None)?;
        // If the command breaks a service, that shows while this node can still run it.
        self.move_services(turn, done, report)?;
        for errand in &self.task.before {
            self.run_errand(turn, errand, report)?;
            before = self.await_health(turn, None)?;
        }
        self.await_successors(turn)?;
        let returning = self.returning(turn)?;
        if !self.task.reboots {
            self.step(turn, "restarting the agent", RESTART, report)?;
            let after: Status = ask(machine, "status").map_err(|why| (Exit::No, why))?;
            // With the package of 0.2.0, a refused restart succeeds.
            if after.incarnation == before.incarnation {
                return Err((Exit::No, "its agent was not restarted; `journalctl -u quorate` there shows why".into()));
            }
        } else {
            self.step(turn, "rebooting", REBOOT, report)?;
            if *name == self.own {
                report.say("progress", "This machine is the last. Run `quorate check` when it is back.");
                for service in &returning {
                    report.say("progress", &format!("Then run `{}`.", move_command(service, name)));
                }
                return Ok(());
            }
        }
        let after = self.await_health(turn, Some(before.incarnation))?;
        for service in returning.iter().filter(|service| turn.may_move(service, name)) {
            self.step(
                turn,
                &format!("moving {} back", service.name),
                &(move_command(service, name) + " --yes"),
                report,
            )?;
        }
        let took_s = started.elapsed().as_secs();
        let has_ignored = after.health.reasons.iter().any(|reason| self.ignores(reason));
        let (version, health) = (after.version, if has_ignored { "has only ignored alerts" } else { "is healthy" });
        report.say("progress", &format!("{name}: runs quorate {version}, and the cluster {health}, after {took_s} s"));
        Ok(())
    }

    /// The services that would fail back to this node, had they not been moved. An interrupted run may have moved them.
    /// The move of an operator to a node of this round would end with that node's turn anyway.
    fn returning(&self, turn: &Turn<'_>) -> Result<Vec<Service>, Failure> {
        let is_of_round = |node: &str| self.names().contains(&node) || self.task.done.iter().any(|done| done == node);
        let mut services = turn.services()?.services;
        services.retain(|service| {
            let Some(other) = service.moved_to.as_deref() else { return false };
            service.failback && is_of_round(other) && self.prefers(service, &turn.status.node_name, other)
        });
        Ok(services)
    }

    /// Whether the `nodes` of the service have `node` before `other`.
    fn prefers(&self, service: &Service, node: &str, other: &str) -> bool {
        let Some(configured) = self.cluster.services.iter().find(|it| it.name == *service.name) else { return false };
        let names = configured.nodes.iter().filter_map(|id| self.cluster.node(*id)).map(|it| it.name.as_str());
        names.take_while(|name| *name != other).any(|name| name == node)
    }

    fn step(&self, turn: &Turn<'_>, doing: &str, script: &str, report: &Report) -> Result<(), Failure> {
        self.run_errand(turn, &Errand { doing: doing.into(), script: script.into(), input: Vec::new() }, report)
    }

    /// Runs a script to its end, even if this process is interrupted. Says every few seconds that it still runs.
    fn run_errand(&self, turn: &Turn<'_>, errand: &Errand, report: &Report) -> Result<(), Failure> {
        let (name, doing) = (&turn.status.node_name, &errand.doing);
        let script = with_whole_input(as_step(&format!("exec >&2; {}", errand.script), true), errand.input.len());
        report.say("progress", &format!("{name}: {doing}"));
        let progress = async {
            loop {
                smol::Timer::after(Duration::from_secs(10)).await;
                report.say("progress", &format!("{name}: still {doing}"));
            }
        };
        let output =
            block_on(smol::future::or(turn.machine.run_with(&script, &errand.input, self.task.timeout_s), progress));
        output.map(drop).map_err(|why| (Exit::No, format!("{doing} has failed: {}", why.trim_end_matches('.'))))
    }

    /// Moves the node's services to nodes that have had their turn, and sees them run there. The cluster might choose
    /// a node that has not.
    fn move_services(&self, turn: &Turn<'_>, done: &[&str], report: &Report) -> Result<(), Failure> {
        let name = &turn.status.node_name;
        let services = turn.services()?;
        let mut loads: Vec<(usize, &str)> =
            done.iter().map(|name| (owned_by(&services, name).count(), *name)).collect();
        let mut moved = Vec::new();
        for service in owned_by(&services, name) {
            // Such a service is on its way back to a node that has had its turn.
            if service.failback && !owned_by(&self.services, name).any(|own| own.name == service.name) {
                continue;
            }
            loads.sort_unstable();
            let may_move = |to: &str| !self.has_ignored_warning(service, to) && turn.may_move(service, to);
            let Some((load, to)) = loads.iter_mut().find(|(_, to)| may_move(to)) else { continue };
            self.step(
                turn,
                &format!("moving {} to {to}", service.name),
                &(move_command(service, to) + " --yes"),
                report,
            )?;
            *load += 1;
            moved.push(service.clone());
        }
        if moved.is_empty() {
            return Ok(());
        }
        self.await_health(turn, None)?;
        let now = turn.services()?;
        if let Some(back) = owned_by(&now, name).find(|own| moved.iter().any(|service| service.name == own.name)) {
            return Err((Exit::No, format!("service {} has come back; `quorate events` shows why", back.name)));
        }
        Ok(())
    }

    /// Waits until the node's turn would take no service down, except those that the plan has named.
    fn await_successors(&self, turn: &Turn<'_>) -> Result<(), Failure> {
        let name = &turn.status.node_name;
        let mut wait = Wait::new(name, self.task.timeout_s);
        loop {
            let services = turn.services()?;
            let is_news = |service: &&str| !stranded(&self.services, name).any(|known| known == *service);
            let Some(service) = stranded(&services, name).find(is_news) else { return Ok(()) };
            wait.pause(&format!("no other node can run service {service}; see `quorate service list`"))?;
        }
    }

    /// Waits until the node finds the cluster healthy, in another incarnation than `ended`.
    fn await_health(&self, turn: &Turn<'_>, ended: Option<u32>) -> Result<Status, Failure> {
        let (mut wait, mut since) = (Wait::new(&turn.status.node_name, self.task.timeout_s), None);
        loop {
            let answer = block_on(turn.machine.log_in())
                .map_err(String::from)
                .and_then(|_| ask::<Status>(turn.machine, "status"));
            let why = match answer {
                Ok(status) if Some(status.incarnation) == ended => "it has not gone down yet".into(),
                Ok(status) => match self.trouble(turn, &status).or_else(|| missing_mount(turn, &status)) {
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
    // Without an answer the script fails, and so passes on the command's own complaint.
    let script = format!(r#"json=$(quorate {command} --json) || [ $? = 1 ] && [ -n "$json" ] && printf %s "$json""#);
    let text = block_on(machine.run(&script, ANSWER_S));
    let answer = text.and_then(|text| serde_json::from_str(&text).map_err(|why| why.to_string()));
    answer.map_err(|why| format!("`quorate {command}` has failed on {}: {why}", machine.name()))
}

/// The name that a machine has in the cluster, according to its agent.
pub(crate) fn node_name(machine: &Machine) -> Result<String, String> {
    ask::<Status>(machine, "status").map(|status| status.node_name)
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
    status.health.reasons.iter().any(|reason| reason.kind == Trouble::NotInstalled.as_str())
}

/// A file system that the node had at the start, and lacks now. The health does not tell of one with `noauto`.
fn missing_mount(turn: &Turn<'_>, now: &Status) -> Option<String> {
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
            let reason =
                Reason { kind: trouble.as_str().into(), health, pending: true, outage: false, text: String::new() };
            assert_eq!(is_obstacle(&reason), want, "{trouble:?}");
        }
    }
}
