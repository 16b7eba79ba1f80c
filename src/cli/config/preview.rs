//! Predicts which services a new configuration starts, stops, restarts or moves.

use crate::api::report::Services;
use crate::config::Cluster;
use crate::config::service::Service;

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
    let others = if frozen && changed { ". Thaw it first: until then no new or changed service starts" } else { "" };
    (!effects.is_empty()).then(|| format!("{when}will be {}{others}", effects.join(", and ")))
}

fn owner_of<'a>(service: &Service, present: &'a Services) -> Option<&'a str> {
    present.named(&service.name)?.owner.as_deref()
}
