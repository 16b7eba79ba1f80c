//! `quorate config apply`: sends a configuration to the local agent, and waits until the cluster has switched to it.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::preview::{affected, missing_resources, preview};
use super::{disks, heuristics, running, take_back, version};
use crate::admin::text::difference::Changes;
use crate::admin::text::file::{self, Loaded};
use crate::admin::text::load::{load_and_warn, warn_of_mistakes};
use crate::admin::text::services::approvals;
use crate::admin::text::source::SOURCE;
use crate::admin::voice::{self, remark, say};
use crate::admin::wait::{DONE_WITHIN_S, Wait, await_disks};
use crate::api::reply::Activation;
use crate::api::report::{ConfigStatus, Outdated, Services, Status};
use crate::api::{Client, Exit, Failure, Reply, State, socket};
use crate::base::ConfigStamp;
use crate::cluster::Settings;
use crate::config::Cluster;
use crate::config::change::{self, allowed};
use crate::resource::guard::client;
use crate::ui::messages::Count;
use crate::ui::query::SocketQuery;

/// Chunk size in bytes. A hex-encoded chunk must fit in one request.
const CHUNK_BYTES: usize = 100;
const EVERY: Duration = Duration::from_millis(250);
/// A member that lacks the configuration for this long has probably refused it.
const REFUSED_AFTER: Duration = Duration::from_secs(3);
/// A large configuration takes a hundred requests, and one slow answer on a busy machine must not abort them.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
const TIMEOUT_S: u64 = 60;

/// Whether `quorate setup` has made this machine a node.
pub fn is_made_by_setup() -> bool {
    Path::new("/etc/quorate/by-setup").exists()
}

/// The options of `quorate config apply`.
pub struct Apply {
    pub file: PathBuf,
    pub dry_run: bool,
    pub force: bool,
    pub running_only: bool,
    pub is_off: Vec<String>,
    pub yes: bool,
    pub timeout: Option<u64>,
    pub socket: Option<String>,
}

impl Apply {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let (path, agent) = (&self.file, Client::new(self.socket.as_deref()).within(ANSWER_WITHIN));
        self.leave_to_setup()?;
        let mut loaded = load_and_warn(path)?;
        let written = loaded.cluster.version;
        let Some(counted) = version::count(agent, path, &loaded)? else { return self.confirm_active(agent, &loaded) };
        loaded.cluster.version = counted;
        let cluster = &loaded.cluster;
        let blob = file::encode(path, cluster)?;
        let votes = Count(cluster.expected_votes() as usize, "vote");
        let nodes = Count(cluster.nodes.len(), "node");
        say(format_args!("{}: version {}, {nodes}, {votes} expected", path.display(), cluster.version));
        warn_of_mistakes(path, &loaded);
        let (mut services, mut lines, mut before) = (Vec::new(), String::new(), None);
        match running::fetch(agent, Some(cluster)) {
            Ok(running) => {
                Changes::between(&running, cluster).print();
                let present = if running.services.is_empty() { Services::default() } else { agent.report()? };
                preview(&running, cluster, &present).iter().for_each(say);
                if !running.services.is_empty() {
                    self.refuse_losses(&missing_resources(&running, cluster, &present, &agent.report()?))?;
                    self.refuse_losses(lost_service(agent, &blob)?.as_slice())?;
                }
                self.refuse_losses(heuristics::lost_quorum(agent, &running, cluster)?.as_slice())?;
                // A node that waits for a later configuration may have to skip some.
                if let Err(why) = change::step(&running, cluster)
                    && agent.report::<Status>()?.gate_open.is_some()
                {
                    return Err((Exit::Config, format!("{}: {why}", path.display())));
                }
                if running.data != cluster.data && !agent.report::<Status>()?.emulated {
                    let _loan = client::borrow_claims(&agent.socket());
                    self.refuse_losses(&disks::mistakes(&running, cluster))?;
                }
                if let Some(why) = disks::overlap(cluster) {
                    return Err((Exit::Config, format!("{}: {why}", path.display())));
                }
                services.extend(affected(&running, cluster, &present).map(|(name, _)| name));
                lines = approvals(&running, cluster);
                self.check_removed(agent, &running, cluster)?;
                if running.previous_key.is_some() && running.previous_key != cluster.previous_key {
                    remark(
                        "Dropping the previous cluster secret locks out every node that boots from an image with that \
                         secret, including nodes that are off now. Give all nodes new images first.",
                    );
                }
                if self.dry_run {
                    return dry_run(&running, cluster, &lines);
                }
                before = Some((running, present));
            }
            Err((Exit::Config, why)) if !self.dry_run => remark(format_args!("Cannot show the differences: {why}")),
            Err(failure) => return Err(failure),
        }
        if !self.yes {
            say("The running cluster switches to this configuration, and no node restarts.");
            voice::get().confirm()?;
            // The question may have waited for a long time.
            self.refuse_losses(lost_service(agent, &blob)?.as_slice())?;
        }
        send(agent, &blob, SocketQuery::ConfigApply(&self.is_off.join(",")))?;
        if counted != written
            && let Some(text) = &loaded.text
            && let Err((_, why)) = version::write_back(path, text, counted)
        {
            remark(format_args!("{why}. Write version = {counted} into it."));
        }
        let removes_services = before
            .as_ref()
            .is_some_and(|(old, _)| old.services.iter().any(|it| cluster.services.get(it.id()).is_none()));
        let result = self.await_effect(agent, Settings::from_cluster(cluster).stamp(), &lines, &services);
        if let (Err(_), Some((old, present)), false) = (&result, before, self.force) {
            let stuck = take_back::stuck(&present, &agent.report()?);
            let helps = !stuck.is_empty() && take_back::is_harmless(&old, cluster, &present, &stuck);
            if helps && let Some(restored) = take_back::restored(&old, cluster) {
                let list = stuck.join(", ");
                return self.take_back(agent, &restored, &list, &take_back::running(&present), loaded.text.as_deref());
            }
        }
        if result == Ok(Exit::Ok) && removes_services {
            self.await_removals(agent)?;
        }
        result
    }

    /// Waits until no member holds a service of an earlier configuration, and warns of one that does not stop. The
    /// change itself stands, so that setup goes on to install it.
    fn await_removals(&self, agent: Client<'_>) -> Result<(), Failure> {
        let mut wait = Wait::new("quorate config", self.timeout.unwrap_or(DONE_WITHIN_S));
        loop {
            let Services { outdated, .. } = agent.report()?;
            let Some(Outdated { name, node, .. }) = outdated.iter().find(|old| !old.stuck) else {
                for Outdated { name, node, .. } in outdated {
                    remark(format_args!("WARNING: {name} is STILL ACTIVE on {node}. See `quorate service list`."));
                }
                return Ok(());
            };
            wait.pause(&format!("{name} has not stopped on {node} yet"))?;
        }
    }

    /// Applies the configuration in which the services have their old settings, waits for these `names`, and fails.
    /// `list`: the services that are stuck.
    fn take_back(
        &self,
        agent: Client<'_>,
        restored: &Cluster,
        list: &str,
        names: &[String],
        text: Option<&str>,
    ) -> Result<Exit, Failure> {
        remark(format_args!("Taking the change of the services back, so that {list} can run again."));
        send(agent, &file::encode(&self.file, restored)?, SocketQuery::ConfigApply(""))?;
        if let Some(text) = text {
            self.renumber(text, restored.version);
        }
        let exit = self.await_effect(agent, Settings::from_cluster(restored).stamp(), "", names)?;
        if exit != Exit::Ok {
            return Ok(exit);
        }
        let why = format!(
            "{list} could not be stopped, so all services run with their old configuration. Fix the cause that \
             `quorate events` names on that service's node, and repeat this command. If the change itself is the fix, \
             run `quorate service stop` first"
        );
        Err((Exit::No, why))
    }

    /// Gives the file of a change that was taken back this version, so that the next attempt does not count as stale.
    fn renumber(&self, applied: &str, version: u32) {
        // Setup sends its file through a pipe.
        let path = if self.file.is_file() { &self.file } else { Path::new(SOURCE) };
        let Ok(text) = fs::read_to_string(path) else { return };
        if version::set(&text, version) == version::set(applied, version) {
            let _ = version::write_back(path, &text, version);
        }
    }

    /// Refuses a change that would bypass setup, which also prepares each machine and its next boot.
    fn leave_to_setup(&self) -> Result<(), Failure> {
        let is_other_agent =
            self.socket.as_deref().is_some_and(|name| socket::path(name) != socket::path(socket::NAME));
        if self.running_only || self.dry_run || is_other_agent || !is_made_by_setup() {
            return Ok(());
        }
        let why = "This cluster was created by `quorate setup`. Make the change in /etc/quorate/cluster.toml, and run \
                   `quorate setup`. In an emergency without ssh, --running-only changes the running cluster, but not \
                   what its nodes boot with";
        Err((Exit::Config, why.into()))
    }

    /// Ends a run whose contents are active already. An earlier run may have given up waiting for their effect.
    fn confirm_active(&self, agent: Client<'_>, loaded: &Loaded) -> Result<Exit, Failure> {
        let ConfigStatus { active, .. } = agent.report()?;
        say("No differences from the running configuration.");
        if loaded.cluster.version != active.version && !version::is_missing(loaded) {
            say(format_args!("Before you make an image of this file, write version = {}.", active.version));
        }
        if self.dry_run {
            return Ok(Exit::Ok);
        }
        let stuck =
            if loaded.cluster.services.is_empty() { Vec::new() } else { take_back::still_stuck(&agent.report()?) };
        self.await_effect(agent, ConfigStamp { version: active.version, digest: active.digest }, "", &stuck)
    }

    /// Waits for the configuration, for its copy, for its disks, and for these services. `approvals`: see `follow`.
    fn await_effect(
        &self,
        agent: Client<'_>,
        config: ConfigStamp,
        approvals: &str,
        services: &[String],
    ) -> Result<Exit, Failure> {
        match self.follow(config, approvals)? {
            Exit::Ok => {
                self.await_copy(agent)?;
                await_disks(agent, Wait::new("quorate config", self.timeout.unwrap_or(DONE_WITHIN_S)))?;
                self.follow_services(services)
            }
            exit => Ok(exit),
        }
    }

    /// Waits until the quorum disk has the active configuration, and says what is left for the operator to do.
    fn await_copy(&self, agent: Client<'_>) -> Result<(), Failure> {
        let mut wait = Wait::new("quorate config", self.timeout.unwrap_or(TIMEOUT_S));
        loop {
            let Reply { state, text, .. }: Reply = agent.poll(SocketQuery::ConfigStore)?;
            if state == State::Done {
                text.lines().for_each(say);
                return Ok(());
            }
            let why = format!("the configuration is active, but may not survive a power cut: {text}");
            // Setup installs it on each node next, and a broken disk must not keep it from that.
            if state == State::Failed && self.running_only {
                remark(format_args!("quorate config: {why}"));
                return Ok(());
            }
            wait.pause(&why)?;
        }
    }

    /// Refuses a removal before the question, where the agent would refuse it afterwards.
    fn check_removed(&self, agent: Client<'_>, running: &Cluster, next: &Cluster) -> Result<(), Failure> {
        if let Err(why) = change::removes_only(&self.is_off.join(","), running, next)
            && agent.report::<Status>()?.gate_open.is_some()
        {
            if !self.dry_run {
                return Err((Exit::Config, format!("{}: {why}", self.file.display())));
            }
            say("A removed node must be switched off for good, and named with --is-off.");
        }
        warn_of_removed(running, next);
        Ok(())
    }

    fn refuse_losses(&self, losses: &[String]) -> Result<(), Failure> {
        losses.iter().for_each(remark);
        match losses.is_empty() || self.force {
            true => Ok(()),
            false => Err((Exit::Config, "nothing was changed. `config apply --force` does it anyway".into())),
        }
    }

    /// Waits until each of these services runs or has failed.
    fn follow_services(&self, names: &[String]) -> Result<Exit, Failure> {
        let mut wait = Wait::new("quorate config", self.timeout.unwrap_or(DONE_WITHIN_S));
        let mut failure: Option<Failure> = None;
        for name in names {
            match wait.until_done(Client::new(self.socket.as_deref()), || SocketQuery::Settled(name)) {
                Ok::<Reply, _>(reply) => say(reply.text.trim_end()),
                // One service can hold up several others.
                Err(new) if failure.as_ref() == Some(&new) => {}
                Err(new) => remark(&failure.insert(new).1),
            }
        }
        let Some((exit, _)) = failure else { return Ok(Exit::Ok) };
        let why = match exit {
            Exit::Timeout => "the configuration is active, but its services were not confirmed in time.",
            _ => {
                "the configuration is active, but not all services run as configured. To fix that or to go back, \
                 apply another configuration."
            }
        };
        Err((exit, why.into()))
    }

    /// Reports the progress until the configuration is active here. `approvals`: the lines that it may need in
    /// each node's list of allowed resources.
    fn follow(&self, config: ConfigStamp, approvals: &str) -> Result<Exit, Failure> {
        let until = Instant::now() + Duration::from_secs(self.timeout.unwrap_or(TIMEOUT_S));
        let mut hint_at = (!approvals.is_empty()).then(|| Instant::now() + REFUSED_AFTER);
        let mut printed = String::new();
        loop {
            let Reply { state, text, value } =
                Client::new(self.socket.as_deref()).poll::<Activation>(SocketQuery::IsActive(config))?;
            text.lines().filter(|line| printed.lines().all(|old| old != *line)).for_each(say);
            printed = text;
            match state {
                State::Done => return Ok(Exit::Ok),
                State::Waiting => {}
                State::Failed if value.as_ref().is_some_and(|progress| progress.replaced) => {
                    return Err((Exit::Config, format!("configuration {config} was replaced by another one")));
                }
                // The configuration is active, and the text names the failed heuristics.
                State::Failed => return Ok(Exit::No),
            }
            let now = Instant::now();
            // A member that is silent has refused nothing.
            if let Some(ago_ms) = value.and_then(|progress| progress.lacking_ms_ago)
                && hint_at.take_if(|at| now >= *at + Duration::from_millis(ago_ms)).is_some()
            {
                remark(format_args!(
                    "They have probably refused it; `quorate config status` there shows why. Every node needs these \
                     lines in /etc/quorate/allowed:{approvals}"
                ));
            }
            if now >= until {
                let status: ConfigStatus = Client::new(self.socket.as_deref()).report()?;
                if status.active.version == config.version {
                    remark("Gave up waiting. The configuration is active; the lines above say what is still due.");
                    return Ok(Exit::Timeout);
                }
                remark(
                    "Gave up waiting. The change stays pending until it can become active, or you apply another \
                     change. Until then, no node can begin to use a data disk that this change removes. `quorate \
                     config status` on each node shows what it waits for, or why it refuses.",
                );
                return Ok(Exit::Timeout);
            }
            std::thread::sleep(EVERY);
        }
    }
}

/// Refuses a change that no running cluster can make, and lists the lines that the nodes must allow.
fn dry_run(running: &Cluster, next: &Cluster, approvals: &str) -> Result<Exit, Failure> {
    if let Some(node) = next.nodes.first() {
        allowed(running, next, node.id).map_err(|why| (Exit::No, why.to_string()))?;
    }
    if !approvals.is_empty() {
        say(format_args!("Every node needs these lines in /etc/quorate/allowed:{approvals}"));
    }
    Ok(Exit::Ok)
}

/// Has the agent examine a configuration, without staging it.
pub(crate) fn examine(socket: Option<&str>, path: &Path, loaded: &Loaded) -> Result<(), Failure> {
    let agent = Client::new(socket).within(ANSWER_WITHIN);
    let Some(version) = version::count(agent, path, loaded)? else { return Ok(()) };
    let blob = file::encode(path, &Cluster { version, ..(*loaded.cluster).clone() })?;
    send(agent, &blob, SocketQuery::ConfigExamine)
}

/// The agent's sentence for a running service that the compiled configuration would leave down.
fn lost_service(agent: Client<'_>, blob: &[u8]) -> Result<Option<String>, Failure> {
    upload(agent, blob)?;
    let Reply::<serde::de::IgnoredAny> { state, text, .. } = agent.query(SocketQuery::ConfigLoss)?;
    Ok((state != State::Done).then(|| format!("{}.", text.trim_end())))
}

/// Sends the compiled configuration, and then the query that says what to do with it.
fn send(agent: Client<'_>, blob: &[u8], last: SocketQuery<'_>) -> Result<(), Failure> {
    upload(agent, blob)?;
    request(agent, last)
}

fn request(agent: Client<'_>, query: SocketQuery<'_>) -> Result<(), Failure> {
    match agent.query(query)? {
        Reply::<serde::de::IgnoredAny> { state: State::Done, .. } => Ok(()),
        Reply { text, .. } => Err((Exit::Config, format!("refused: {text}"))),
    }
}

fn upload(agent: Client<'_>, blob: &[u8]) -> Result<(), Failure> {
    for (number, chunk) in blob.chunks(CHUNK_BYTES).enumerate() {
        let hex: String = chunk.iter().map(|byte| format!("{byte:02x}")).collect();
        request(agent, SocketQuery::ConfigPut(number * CHUNK_BYTES, &hex))?;
    }
    Ok(())
}

/// Warns of the harm that a removed machine can do until it learns of its removal, from a member or the quorum disk.
fn warn_of_removed(running: &Cluster, next: &Cluster) {
    let removed: Vec<&str> = change::removed(running, next).map(|node| node.name.as_str()).collect();
    let removed = removed.join(", ");
    if !removed.is_empty() && next.qdisk.is_none() {
        remark(format_args!(
            "Delete the images of {removed} before these machines start again: without a quorum disk, and without \
             contact with a member, they form a cluster with the old configuration."
        ));
    }
}
