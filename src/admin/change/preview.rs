//! Predicts which services a new configuration starts, stops, restarts or moves.

use std::path::Path;
use std::process::Command;

use crate::api::report::{Nodes, ServiceState, Services};
use crate::cluster::services::spec::ServiceSpec;
use crate::config::service::{Kind, Required, Resource, Service, in_network};
use crate::config::{Cluster, Format};
use crate::drv::net::rtnetlink;
use crate::resource::{ocf, required};
use crate::ui::messages::Plain;

/// One sentence for each service that the change affects. `present` is their state now.
pub fn preview(running: &Cluster, next: &Cluster, present: &Services) -> Vec<String> {
    let mut lines = Vec::new();
    for old in running.services.iter().filter(|old| next.services.get(old.id()).is_none()) {
        lines.push(match owner_of(&old, present) {
            Some(owner) => format!("Service {} will be stopped on {owner} and removed.", old.name),
            None => format!("Service {} will be removed.", old.name),
        });
    }
    for new in next.services.iter() {
        let Some(old) = stopped_forerunner(&new, running, next, present) else { continue };
        lines.push(format!("Service {} stays stopped, as {} is now.", new.name, old.name));
    }
    for (name, effect) in affected(running, next, present) {
        lines.push(format!("Service {name} {effect}."));
        lines.extend(warning(&name, next, present));
    }
    let is_kept =
        |old: &Service| next.services.get(old.id()).is_some_and(|new| new.resources_digest() == old.resources_digest());
    for old in running.services.iter().filter(|old| !is_kept(old)) {
        if present.named(&old.name).is_some_and(|state| state.in_repair) {
            lines.push(format!("The repair of service {} will end, as soon as no program writes.", old.name));
        }
    }
    if lines.is_empty() && running.services != next.services {
        lines.push("No running service will be stopped or moved.".into());
    }
    lines
}

/// Rule S12: names the nodes that may get this service, and foresee that its start would fail.
fn warning(name: &str, next: &Cluster, present: &Services) -> Option<String> {
    let (service, state) = (next.services.iter().find(|service| service.name == name)?, present.named(name)?);
    let listed = next.nodes.iter().filter(|node| service.nodes.is_empty() || service.nodes.contains(&node.id));
    let warned: Vec<&str> =
        listed.filter(|node| state.warned.contains(&node.id.get())).map(|node| node.name.as_str()).collect();
    if warned.is_empty() {
        return None;
    }
    Some(format!(
        "Warning: at present {name} may fail to start on {}. `quorate service list` says why.",
        warned.join(", ")
    ))
}

/// The name of each service that the change starts, restarts or moves, and the effect on it.
pub(crate) fn affected(
    running: &Cluster,
    next: &Cluster,
    present: &Services,
) -> impl Iterator<Item = (String, String)> {
    next.services.iter().enumerate().filter_map(move |(index, new)| {
        let effect = match running.services.get(new.id()) {
            Some(old) => effect(&old, &new, index, next, present)?,
            None if stopped_forerunner(&new, running, next, present).is_some() => return None,
            None => "will be started".into(),
        };
        Some((new.name.to_string(), effect))
    })
}

/// A sentence for each stopped service that a coordinator of quorate 0.2 would start under its new name.
pub fn renames_that_start(running: &Cluster, next: &Cluster, present: &Services, nodes: &Nodes) -> Vec<String> {
    let is_old = |version: &String| !Format::Three.is_read_by(version);
    let Some(old) = nodes.machines().find(|node| node.version.as_ref().is_some_and(is_old)) else { return Vec::new() };
    let stopped = next.services.iter().filter_map(|new| stopped_forerunner(&new, running, next, present));
    let sentence = |service: Service| {
        format!(
            "The agent of {} would start the stopped service {} under its new name. Upgrade it.",
            old.name, service.name
        )
    };
    stopped.map(sentence).collect()
}

/// The services that a new one continues under another name. `cluster::services::renames` has the rule.
pub(crate) fn forerunners(new: &Service, running: &Cluster, next: &Cluster) -> Vec<Service> {
    if running.services.get(new.id()).is_some() {
        return Vec::new();
    }
    let removed = running.services.iter().filter(|old| next.services.get(old.id()).is_none());
    removed.filter(|old| ServiceSpec::of(new, next).shares_a_resource(&ServiceSpec::of(old, running))).collect()
}

fn stopped_forerunner(new: &Service, running: &Cluster, next: &Cluster, present: &Services) -> Option<Service> {
    let is_stopped = |old: &Service| present.named(&old.name).is_some_and(|state| !state.enabled);
    forerunners(new, running, next).into_iter().find(is_stopped)
}

/// The effect on a service that both configurations have. `index` is its position in the next one.
fn effect(old: &Service, new: &Service, index: usize, next: &Cluster, present: &Services) -> Option<String> {
    let changed = old.resources_digest() != new.resources_digest();
    let moves = (&old.nodes, old.failback) != (&new.nodes, new.failback);
    let state = present.named(&new.name);
    let frozen = state.is_some_and(|state| state.frozen);
    let when = if frozen { "is frozen; once thawed, it " } else { "" };
    let Some(owner) = owner_of(new, present) else {
        let enabled = state.is_none_or(|state| state.enabled);
        let effect = if state.is_some_and(|state| state.state == ServiceState::Unknown) {
            "may be restarted or moved; this node does not know where the service runs"
        } else if present.outdated.iter().any(|old| new.name == *old.name) {
            "may be restarted; its owner is still carrying out an earlier change"
        } else {
            "will be started if a node can run it"
        };
        return (enabled && (changed || moves)).then(|| format!("{when}{effect}"));
    };
    let rank = new.nodes.iter().position(|id| next.node(*id).is_some_and(|node| node.name == owner));
    // Of two services that must part, the later one moves.
    let rival = next.services.iter().take(index).enumerate().find(|(at, other)| {
        (new.apart_from.contains(*at) || other.apart_from.contains(index)) && owner_of(other, present) == Some(owner)
    });
    let (mut effects, kept) = (Vec::new(), kept(old, new, next, present));
    if changed {
        effects.push(restart(old, new, kept, owner));
    }
    let mut resources = old.resources.iter().zip(new.resources.iter()).take(if changed { kept } else { usize::MAX });
    if resources.any(|(old, new)| new.check.is_some() && old.check != new.check) {
        effects.push(format!("tested with its new check{}", if changed { "" } else { ", without a restart" }));
    }
    let is_needed_now = |(old, new): (Resource, Resource)| old.optional && !new.optional;
    if !changed && old.resources.iter().zip(new.resources.iter()).any(is_needed_now) {
        effects.push("restarted or moved if a resource fails that is no longer optional".into());
    }
    if rank.is_none() && !new.nodes.is_empty() {
        effects.push(format!("stopped on {owner}, which is no longer listed, and moved if a listed node can run it"));
    } else if let Some((_, rival)) = rival {
        effects.push(format!("moved from {owner}, apart from {}, if another node can run it", rival.name));
    } else if moves && new.failback && rank > Some(0) && state.is_none_or(|state| state.moved_to.is_none()) {
        effects.push(format!("moved from {owner} if a preferred node can run it"));
    }
    // The new resources may overlap the old ones, so no service is placed until those are stopped.
    let others =
        if frozen && changed { ". Thaw it first: until then no service gets a new disk or daemon" } else { "" };
    (!effects.is_empty()).then(|| format!("{when}will be {}{others}", effects.join(", and ")))
}

/// Rule S14: the number of first resources that the owner keeps active. An agent of 0.2.0 keeps none.
fn kept(old: &Service, new: &Service, next: &Cluster, present: &Services) -> usize {
    let version = present.named(&new.name).and_then(|state| state.owner_version.as_deref());
    if version.is_none_or(|version| version.starts_with("0.2.")) {
        return 0;
    }
    ServiceSpec::of(old, next).common_prefix(&ServiceSpec::of(new, next))
}

/// Describes the effect on the owner of a change of the resources after the `kept` ones.
fn restart(old: &Service, new: &Service, kept: usize, owner: &str) -> String {
    if kept == 0 {
        return format!("restarted, because its resources change (it runs on {owner})");
    }
    let names = |service: &Service| {
        let rest = service.kinds().skip(kept).filter(|kind| !matches!(kind, Kind::Requires(_)));
        rest.map(|kind| Plain(&kind).to_string()).collect::<Vec<_>>().join(", ")
    };
    match (names(old).as_str(), names(new).as_str()) {
        ("", "") => "changed without a restart".into(),
        ("", started) => format!("changed without a restart: {owner} starts {started}"),
        (stopped, "") => format!("changed without a restart: {owner} stops {stopped}"),
        (stopped, started) => {
            format!("restarted in part: {owner} stops {stopped}, starts {started}, and keeps the earlier resources")
        }
    }
}

/// A sentence for each running service that the change would give a needed resource that this machine lacks. The agent
/// knows all other reasons for which a service could not start again.
pub fn missing_resources(running: &Cluster, next: &Cluster, present: &Services, nodes: &Nodes) -> Vec<String> {
    let sentence = |new: Service| {
        let (old, owner) = (running.services.get(new.id())?, owner_of(&new, present)?);
        let here = nodes.machines().find(|node| node.local)?;
        if !new.nodes.is_empty() && new.nodes.iter().all(|id| id.get() != here.id) {
            return None;
        }
        let path = gained(&old, &new).find_map(|kind| missing_here(&kind, &new))?;
        let (name, node) = (&new.name, &here.name);
        if kept(&old, &new, next, present) == old.kinds().count() {
            return Some(format!("Service {name} would fail with its new resource: {node} has no {path}."));
        }
        Some(format!("Service {name} would be stopped on {owner}, and could not start again: {node} has no {path}."))
    };
    next.services.iter().filter_map(sentence).collect()
}

fn gained<'a>(old: &'a Service, new: &'a Service) -> impl Iterator<Item = Kind> + 'a {
    let needed = new.resources.iter().filter(|resource| !resource.optional).map(|resource| resource.kind);
    needed.filter(|kind| old.kinds().all(|old| old != *kind))
}

/// The script, unit, mount or network that a resource needs, if this machine and the service's mounts lack it.
fn missing_here(kind: &Kind, service: &Service) -> Option<String> {
    let path = match kind {
        Kind::Agent { agent, .. } => ocf::path(agent),
        Kind::Program(_) => kind.approval()?.into(),
        Kind::Unit(name) | Kind::Requires(Required::Unit(name)) => {
            let shown = Command::new("systemctl").args(["show", "--property=LoadState", "--", name]).output().ok()?;
            return (shown.stdout == b"LoadState=not-found\n").then(|| name.to_string());
        }
        Kind::Requires(Required::Mount { directory, .. }) => {
            return required::mounted(directory).ok()?.is_none().then(|| format!("file system on {directory}"));
        }
        Kind::Address { interface: Some(name), .. } => {
            let has_it = rtnetlink::links().ok()?.iter().any(|link| link.interface.name == name.as_str());
            return (!has_it).then(|| format!("network interface {name}"));
        }
        Kind::Address { address: ip, .. } => {
            let has_it =
                rtnetlink::addresses().ok()?.iter().any(|own| !own.leased && in_network(*ip, own.ip, own.prefix));
            return (!has_it).then(|| format!("IP address in the network of {ip}"));
        }
        _ => return None,
    };
    let has_it = |kind| match kind {
        Kind::Mount { directory, .. } | Kind::Requires(Required::Mount { directory, .. }) => {
            Path::new(&path).starts_with(&*directory)
        }
        _ => false,
    };
    (!service.kinds().any(has_it) && Path::new(&path).symlink_metadata().is_err()).then_some(path)
}

fn owner_of<'a>(service: &Service, present: &'a Services) -> Option<&'a str> {
    present.named(&service.name).filter(|state| !state.in_repair)?.owner.as_deref()
}
