//! Sends a configuration to the local agent, and waits until the cluster has switched to it.

use std::path::Path;
use std::time::{Duration, Instant};

use super::preview::{affected, missing_resources, preview};
use super::{disks, heuristics, running, take_back};
use crate::admin::text::difference::Changes;
use crate::admin::text::file;
use crate::admin::text::services::approvals;
use crate::admin::voice::{remark, say};
use crate::admin::wait::{DONE_WITHIN_S, Wait, await_disks};
use crate::api::reply::Activation;
use crate::api::report::{ConfigStatus, Outdated, Services, Status};
use crate::api::{Client, Exit, Failure, Reply, State};
use crate::base::ConfigStamp;
use crate::cluster::Settings;
use crate::config::change::{self, allowed};
use crate::config::{Cluster, Revision};
use crate::resource::guard::client;
use crate::ui::query::SocketQuery;

/// Chunk size in bytes. A hex-encoded chunk must fit in one request.
const CHUNK_BYTES: usize = 100;
const EVERY: Duration = Duration::from_millis(250);
/// A member that lacks the configuration for this long has probably refused it.
const REFUSED_AFTER: Duration = Duration::from_secs(3);
const TIMEOUT_S: u64 = 60;

/// A compiled configuration for the agent of this machine.
pub struct Offer<'a> {
    pub agent: Client<'a>,
    /// The file, for messages.
    pub path: &'a Path,
    pub cluster: &'a Cluster,
    pub blob: &'a [u8],
    /// The configuration that it builds on. `None` with an agent of 0.2.0, which tells no revision.
    pub base: Option<Revision>,
    /// The pending change whose place it takes.
    pub replaces: Option<ConfigStamp>,
    pub is_off: &'a [String],
    pub force: bool,
    /// A quorum disk that cannot store it is only a warning.
    pub running_only: bool,
    pub timeout_s: Option<u64>,
}

/// The state of the cluster when the differences were shown.
#[derive(Default)]
pub struct Review {
    /// The services that the change touches.
    services: Vec<String>,
    /// The lines that each node must allow.
    approvals: String,
    before: Option<(Box<Cluster>, Services)>,
}

impl Offer<'_> {
    /// Has the agent examine it, without staging it.
    pub fn examine(&self) -> Result<(), Failure> {
        send(self.agent, self.blob, SocketQuery::ConfigExamine)
    }

    /// Shows the differences and their effects, and refuses a change that would do harm. Changes nothing.
    pub fn review(&self, is_dry_run: bool) -> Result<Review, Failure> {
        let Offer { agent, path, cluster, blob, .. } = *self;
        let running = match running::fetch(agent, Some(cluster)) {
            Ok(running) => running,
            Err((Exit::Config, why)) if !is_dry_run => {
                remark(format_args!("Cannot show the differences: {why}"));
                return Ok(Review::default());
            }
            Err(failure) => return Err(failure),
        };
        Changes::between(&running, cluster).print();
        let present = if running.services.is_empty() { Services::default() } else { agent.report()? };
        preview(&running, cluster, &present).iter().for_each(say);
        if !running.services.is_empty() {
            self.refuse_losses(&missing_resources(&running, cluster, &present, &agent.report()?))?;
            self.refuse_losses(lost_service(agent, blob)?.as_slice())?;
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
        let services = affected(&running, cluster, &present).map(|(name, _)| name).collect();
        let approvals = approvals(&running, cluster);
        self.check_removed(agent, &running, cluster, is_dry_run)?;
        if running.previous_key.is_some() && running.previous_key != cluster.previous_key {
            remark(
                "Dropping the previous cluster secret locks out every node that boots from an image with that secret, \
                 including nodes that are off now. Give all nodes new images first.",
            );
        }
        if is_dry_run {
            dry_run(&running, cluster, &approvals)?;
        }
        Ok(Review { services, approvals, before: Some((running, present)) })
    }

    /// Proposes it, and waits for the outcome.
    pub fn apply(&self, Review { services, approvals, before }: Review) -> Result<Exit, Failure> {
        let Offer { agent, cluster, blob, .. } = *self;
        // The question may have waited for a long time.
        self.refuse_losses(lost_service(agent, blob)?.as_slice())?;
        send(agent, blob, SocketQuery::ConfigApply(&self.is_off.join(",")))?;
        let removes_services = before
            .as_ref()
            .is_some_and(|(old, _)| old.services.iter().any(|it| cluster.services.get(it.id()).is_none()));
        let result = self.await_effect(agent, Settings::from_cluster(cluster).stamp(), &approvals, &services);
        if let (Err(_), Some((old, present)), false) = (&result, before, self.force) {
            let stuck = take_back::stuck(&present, &agent.report()?);
            let helps = !stuck.is_empty() && take_back::is_harmless(&old, cluster, &present, &stuck);
            if helps && let Some(restored) = take_back::restored(&old, cluster) {
                return self.take_back(agent, &restored, &stuck.join(", "), &take_back::running(&present));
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
        let mut wait = Wait::new("quorate config", self.timeout_s.unwrap_or(DONE_WITHIN_S));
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
    fn take_back(&self, agent: Client<'_>, restored: &Cluster, list: &str, names: &[String]) -> Result<Exit, Failure> {
        remark(format_args!("Taking the change of the services back, so that {list} can run again."));
        send(agent, &file::encode(self.path, restored)?, SocketQuery::ConfigApply(""))?;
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

    /// Ends a run whose contents are active already. An earlier run may have given up waiting for their effect.
    pub fn confirm_active(&self) -> Result<Exit, Failure> {
        let ConfigStatus { active, .. } = self.agent.report()?;
        let stuck =
            if self.cluster.services.is_empty() { Vec::new() } else { take_back::still_stuck(&self.agent.report()?) };
        self.await_effect(self.agent, ConfigStamp { version: active.version, digest: active.digest }, "", &stuck)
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
                await_disks(agent, Wait::new("quorate config", self.timeout_s.unwrap_or(DONE_WITHIN_S)))?;
                self.follow_services(services)
            }
            exit => Ok(exit),
        }
    }

    /// Waits until the quorum disk has the active configuration, and says what is left for the operator to do.
    fn await_copy(&self, agent: Client<'_>) -> Result<(), Failure> {
        let mut wait = Wait::new("quorate config", self.timeout_s.unwrap_or(TIMEOUT_S));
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
    fn check_removed(
        &self,
        agent: Client<'_>,
        running: &Cluster,
        next: &Cluster,
        is_dry_run: bool,
    ) -> Result<(), Failure> {
        if let Err(why) = change::removes_only(&self.is_off.join(","), running, next)
            && agent.report::<Status>()?.gate_open.is_some()
        {
            if !is_dry_run {
                return Err((Exit::Config, format!("{}: {why}", self.path.display())));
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
        let mut wait = Wait::new("quorate config", self.timeout_s.unwrap_or(DONE_WITHIN_S));
        let mut failure: Option<Failure> = None;
        for name in names {
            match wait.until_done(self.agent, || SocketQuery::Settled(name)) {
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
        let until = Instant::now() + Duration::from_secs(self.timeout_s.unwrap_or(TIMEOUT_S));
        let mut hint_at = (!approvals.is_empty()).then(|| Instant::now() + REFUSED_AFTER);
        let mut printed = String::new();
        loop {
            let Reply { state, text, value } = self.agent.poll::<Activation>(SocketQuery::IsActive(config))?;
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
                let status: ConfigStatus = self.agent.report()?;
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
