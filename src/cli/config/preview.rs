//! Predicts which services a new configuration starts, stops, restarts or moves.

use crate::config::Cluster;
use crate::config::service::Service;

/// The agent's answer to `services json`.
#[derive(Clone, Copy)]
struct Present<'a>(&'a str);

impl<'a> Present<'a> {
    fn of(json: &'a str) -> Present<'a> {
        Present(json.split_once("\"services\":").unwrap_or_default().1)
    }

    /// A name or flag of a service, unless it is null. Names need no escapes, so a search replaces a JSON parser.
    fn get(self, service: &Service, key: &str) -> Option<&'a str> {
        let (_, object) = self.0.split_once(&format!("\"name\":\"{}\"", service.name))?;
        let (_, rest) = object.split_once(&format!("\"{key}\":"))?;
        rest.split([',', '}']).next().filter(|value| *value != "null").map(|value| value.trim_matches('"'))
    }
}

/// One sentence for each service that the change affects. `json` is the agent's answer to `services json`.
pub fn preview(running: &Cluster, next: &Cluster, json: &str) -> Vec<String> {
    let present = Present::of(json);
    let mut lines = Vec::new();
    for old in running.services.iter().filter(|old| next.services.get(old.id()).is_none()) {
        lines.push(match present.get(&old, "owner") {
            Some(owner) => format!("Service {} will be stopped on {owner} and removed.", old.name),
            None => format!("Service {} will be removed.", old.name),
        });
    }
    lines.extend(affected(running, next, json).map(|(name, effect)| format!("Service {name} {effect}.")));
    if lines.is_empty() && running.services != next.services {
        lines.push("No running service will be stopped or moved.".into());
    }
    lines
}

/// The name of each service that the change starts, restarts or moves, and the effect on it.
pub(super) fn affected(running: &Cluster, next: &Cluster, json: &str) -> impl Iterator<Item = (String, String)> {
    next.services.iter().enumerate().filter_map(move |(index, new)| {
        let effect = match running.services.get(new.id()) {
            Some(old) => effect(&old, &new, index, next, Present::of(json))?,
            None => "will be started".into(),
        };
        Some((new.name.to_string(), effect))
    })
}

/// The effect on a service that both configurations have. `index` is its position in the next one.
fn effect(old: &Service, new: &Service, index: usize, next: &Cluster, present: Present<'_>) -> Option<String> {
    let changed = old.resources_digest() != new.resources_digest();
    let moves = (&old.nodes, old.failback) != (&new.nodes, new.failback);
    let frozen = present.get(new, "frozen") == Some("true");
    let when = if frozen { "is frozen; once thawed, it " } else { "" };
    let Some(owner) = present.get(new, "owner") else {
        let enabled = present.get(new, "enabled") != Some("false");
        return (enabled && (changed || moves)).then(|| format!("{when}will be started if a node can run it"));
    };
    let rank = new.nodes.iter().position(|id| next.node(*id).is_some_and(|node| node.name == owner));
    // Of two services that must part, the later one moves.
    let rival = next.services.iter().take(index).enumerate().find(|(at, other)| {
        (new.apart_from.contains(*at) || other.apart_from.contains(index)) && present.get(other, "owner") == Some(owner)
    });
    let mut effects = Vec::new();
    if changed {
        effects.push(format!("restarted, because its resources change (it runs on {owner})"));
    }
    if rank.is_none() && !new.nodes.is_empty() {
        effects.push(format!("stopped on {owner}, which is no longer listed, and moved if a listed node can run it"));
    } else if let Some((_, rival)) = rival {
        effects.push(format!("moved from {owner}, apart from {}, if another node can run it", rival.name));
    } else if moves && new.failback && rank > Some(0) && present.get(new, "moved_to").is_none() {
        effects.push(format!("moved from {owner} if a preferred node can run it"));
    }
    // The new resources may overlap the old ones, so no service is placed until those are stopped.
    let others = if frozen && changed { ". Thaw it first: until then no new or changed service starts" } else { "" };
    (!effects.is_empty()).then(|| format!("{when}will be {}{others}", effects.join(", and ")))
}
