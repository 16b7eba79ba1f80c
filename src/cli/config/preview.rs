//! Predicts which services a new configuration starts, stops, restarts or moves.

use std::path::Path;
use std::process::Command;

use crate::api::report::{Nodes, Services};
use crate::config::Cluster;
use crate::config::service::{Kind, Required, Service};
use crate::resource::{ocf, required};

/// One sentence for each service that the change affects. `present` is their state now.
pub fn preview(running: &Cluster, next: &Cluster, present: &Services) -> Vec<String> {
    let mut lines = Vec::new();
    for old in running.services.iter().filter(|old| next.services.get(old.id()).is_none()) {
        lines.push(match owner_of(&old, present) {
            Some(owner) => format!("Service {} will be stopped on {owner} and removed.", old.name),
            None => format!("Service {} will be removed.", old.name),
        });
    }
    lines.extend(affected(running, next, present).map(|(name, effect)| format!("Service {name} {effect}.")));
    if lines.is_empty() && running.services != next.services {
        lines.push("No running service will be stopped or moved.".into());
    }
    lines
}

/// The name of each service that the change starts, restarts or moves, and the effect on it.
pub(super) fn affected(
    running: &Cluster,
    next: &Cluster,
    present: &Services,
) -> impl Iterator<Item = (String, String)> {
    next.services.iter().enumerate().filter_map(move |(index, new)| {
        let effect = match running.services.get(new.id()) {
            Some(old) => effect(&old, &new, index, next, present)?,
            None => "will be started".into(),
        };
        Some((new.name.to_string(), effect))
    })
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
        return (enabled && (changed || moves)).then(|| format!("{when}will be started if a node can run it"));
    };
    let rank = new.nodes.iter().position(|id| next.node(*id).is_some_and(|node| node.name == owner));
    // Of two services that must part, the later one moves.
    let rival = next.services.iter().take(index).enumerate().find(|(at, other)| {
        (new.apart_from.contains(*at) || other.apart_from.contains(index)) && owner_of(other, present) == Some(owner)
    });
    let mut effects = Vec::new();
    if changed {
        effects.push(format!("restarted, because its resources change (it runs on {owner})"));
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

/// Rule S8: a sentence for each running service that the change would stop, and that is known not to start again.
pub fn losses(running: &Cluster, next: &Cluster, present: &Services, nodes: &Nodes) -> Vec<String> {
    let loss = |new: Service| {
        let (old, owner) = (running.services.get(new.id())?, owner_of(&new, present)?);
        let why =
            obstacle(&old, &new, present, nodes).or_else(|| frozen_in_its_way(&old, &new, running, next, present))?;
        Some(format!("Service {} would be stopped on {owner}, and could not start again: {why}.", new.name))
    };
    next.services.iter().filter_map(loss).collect()
}

fn obstacle(old: &Service, new: &Service, present: &Services, nodes: &Nodes) -> Option<String> {
    let state = present.named(&new.name)?;
    let listed =
        || nodes.machines().filter(|node| new.nodes.is_empty() || new.nodes.iter().any(|id| id.get() == node.id));
    let changed = old.resources_digest() != new.resources_digest();
    if !changed && listed().any(|node| state.owner.as_ref() == Some(&node.name)) {
        return None;
    }
    // Rule V7: only that node may start the service, and this change keeps it from doing so.
    let may_run_on = |id: u8| listed().any(|node| node.id == id) && !present.drained.contains(&id);
    if let Some(node) = nodes.machines().find(|node| state.tainted.contains(&node.id) && !may_run_on(node.id)) {
        return Some(format!("a disk has failed on {} lately, so no other node may start it yet", node.name));
    }
    let may_overlap = gains_a_writer(old, new);
    if let Some(other) = present.outdated.iter().find(|other| may_overlap && other.name != *new.name) {
        return Some(format!("{}, as it was configured before, has not stopped on {}", other.name, other.node));
    }
    if let Some(node) =
        nodes.machines().find(|node| state.strays.contains(&node.id) && state.owner.as_ref() != Some(&node.name))
    {
        return Some(format!("{} has a stray copy of it", node.name));
    }
    let missing = gained(old, new).find_map(|kind| missing_here(&kind, new));
    if let Some((node, path)) = listed().find(|node| node.local).zip(missing) {
        return Some(format!("{} has no {path}", node.name));
    }
    // A change of the resources may be the remedy for what bars a node now.
    let reported = |id| state.obstacles.iter().find(|it| !changed && it.nodes.contains(&id));
    let reasons = listed().map(|node| match node.member {
        false => Some(format!("{} is not a member", node.name)),
        true if present.drained.contains(&node.id) => Some(format!("{} is drained", node.name)),
        true => reported(node.id).map(|obstacle| format!("{}: {}", node.name, obstacle.text)),
    });
    let reasons: Vec<String> = reasons.collect::<Option<_>>()?;
    Some(if reasons.is_empty() { "none of its nodes is a member".into() } else { reasons.join("; ") })
}

/// Rule S8: a frozen service keeps its old definition, and no service gets a disk or a daemon meanwhile.
fn frozen_in_its_way(
    old: &Service,
    new: &Service,
    running: &Cluster,
    next: &Cluster,
    present: &Services,
) -> Option<String> {
    let is_frozen = |service: &Service| present.named(&service.name).is_some_and(|it| it.frozen && it.owner.is_some());
    if is_frozen(new) || !gains_a_writer(old, new) {
        return None;
    }
    let changes =
        |it: &Service| next.services.get(it.id()).is_some_and(|new| new.resources_digest() != it.resources_digest());
    let other = running.services.iter().find(|other| is_frozen(other) && changes(other))?;
    Some(format!("{} changes too, and is frozen", other.name))
}

fn gained<'a>(old: &'a Service, new: &'a Service) -> impl Iterator<Item = Kind> + 'a {
    new.kinds().filter(|kind| old.kinds().all(|old| old != *kind))
}

/// A disk or a daemon has many names, so a new one may be that of another service.
fn gains_a_writer(old: &Service, new: &Service) -> bool {
    gained(old, new).any(|kind| !kind.is_endpoint() && !matches!(kind, Kind::Requires(_)))
}

/// The script, unit or mount that a resource needs, if this machine lacks it, and no mount of the service has it.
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
    present.named(&service.name)?.owner.as_deref()
}
