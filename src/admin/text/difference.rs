//! The differences between two configurations, key by key.

use std::fmt::{self, Write};

use crate::admin::voice::say;
use crate::config::Cluster;
use crate::config::change::take_over;
use crate::config::show::{self, Table, lines};
use crate::ui::render::SCHEMA;
use crate::ui::text::json::Json;

/// The tables with their keys and values.
type Flat = Vec<(String, Vec<(&'static str, String)>)>;

fn service_names(cluster: &Cluster) -> Vec<String> {
    cluster.services.iter().map(|service| service.name.as_str().into()).collect()
}

/// The name by which a table is matched with its counterpart.
fn label(table: Table, services: &[String]) -> String {
    match (table.service, table.number) {
        (Some(at), Some(number)) => format!("service[{}].resource[{number}]", services[at - 1]),
        (None, Some(at)) if table.name == "service" => format!("service[{}]", services[at - 1]),
        _ => table.to_string(),
    }
}

/// The names of the services that both configurations have, in the order of the first.
fn common_services(one: &Cluster, other: &Cluster) -> String {
    let (mut names, others) = (service_names(one), service_names(other));
    names.retain(|name| others.contains(name));
    names.join(", ")
}

fn flat(cluster: &Cluster) -> Flat {
    let (mut flat, services) = (Flat::new(), service_names(cluster));
    // The closure never fails.
    let _ = lines(cluster, &mut |table, line| {
        match (line, flat.last_mut()) {
            (Some((key, value)), Some((_, keys))) => keys.push((key, value.to_string())),
            _ => flat.push((label(table, &services), Vec::new())),
        }
        Ok(())
    });
    flat
}

/// One line for each key that differs. Nodes are matched by their ids, services by their names, and all other tables by
/// their positions. For secrets it only says whether they differ.
pub fn differences(before: &Cluster, after: &Cluster) -> Vec<String> {
    let (old, new) = (flat(before), flat(after));
    let mut found = Vec::new();
    let password = |cluster: &Cluster| cluster.console.login.as_ref().map(|login| login.password.clone());
    let signing = |cluster: &Cluster| cluster.qdisk.as_ref().map(|qdisk| qdisk.signing_key);
    // A secret present in only one configuration is reported by the key-by-key comparison.
    let secrets = [
        ("cluster.key", before.key != after.key),
        ("cluster.previous_key", before.previous_key.zip(after.previous_key).is_some_and(|(old, new)| old != new)),
        ("qdisk.signing_key", signing(before).zip(signing(after)).is_some_and(|(old, new)| old != new)),
        ("console.password", password(before).zip(password(after)).is_some_and(|(old, new)| old != new)),
    ];
    for (path, _) in secrets.iter().filter(|(_, differs)| *differs) {
        found.push(format!("{path}: {} -> a new one", show::KEY_SET));
    }
    for (table, keys) in &old {
        let Some((_, others)) = new.iter().find(|(other, _)| other == table) else {
            found.push(whole(table, "removed", keys));
            continue;
        };
        for (key, value) in keys {
            match others.iter().find(|(other, _)| other == key) {
                Some((_, other)) if other == value => {}
                Some((_, other)) => found.push(format!("{table}.{key}: {value} -> {other}")),
                None => found.push(format!("{table}.{key}: {value} -> left out")),
            }
        }
        for (key, value) in others.iter().filter(|(other, _)| !keys.iter().any(|(key, _)| key == other)) {
            found.push(format!("{table}.{key}: left out -> {value}"));
        }
    }
    for (table, keys) in new.iter().filter(|(table, _)| !old.iter().any(|(other, _)| other == table)) {
        found.push(whole(table, "added", keys));
    }
    let (old, new) = (common_services(before, after), common_services(after, before));
    if old != new {
        found.push(format!("order of services: {old} -> {new}"));
    }
    found
}

fn whole(table: &str, what: &str, keys: &[(&'static str, String)]) -> String {
    let keys: Vec<String> = keys.iter().map(|(key, value)| format!("{key} = {value}")).collect();
    format!("{table}: {what}: {}", keys.join(", "))
}

/// The message if two configurations differ and the version did not increase.
pub(crate) fn version_stands(before: &Cluster, after: &Cluster, differ: bool) -> Option<String> {
    let (old, new) = (before.version, after.version);
    (differ && new <= old).then(|| {
        format!(
            "cluster.version: it is {new} after {old}, but a changed configuration needs a higher version; use {}",
            old.saturating_add(1)
        )
    })
}

/// The differences from a running configuration, by when they take effect.
pub(crate) struct Changes {
    now: Vec<String>,
    next_boot: Vec<String>,
}

impl Changes {
    pub fn between(running: &Cluster, next: &Cluster) -> Changes {
        let mut soon = running.clone();
        take_over(&mut soon, next);
        Changes { now: differences(running, &soon), next_boot: differences(&soon, next) }
    }

    pub fn is_empty(&self) -> bool {
        self.now.is_empty() && self.next_boot.is_empty()
    }

    pub fn print(&self) {
        if self.is_empty() {
            say("No differences from the running configuration.");
        }
        let headings = [
            "Differs from the running configuration:",
            "Takes effect when a node's agent starts with this configuration:",
        ];
        for (heading, lines) in headings.iter().zip([&self.now, &self.next_boot]).filter(|(_, lines)| !lines.is_empty())
        {
            say(heading);
            lines.iter().for_each(say);
        }
    }

    pub fn json(&self, out: &mut dyn Write) -> fmt::Result {
        Json::document(out, |json| {
            json.number("schema", SCHEMA)?;
            json.text("kind", "config-diff")?;
            json.list("now", |list| self.now.iter().try_for_each(|line| list.text("", line)))?;
            json.list("next_boot", |list| self.next_boot.iter().try_for_each(|line| list.text("", line)))
        })
    }
}
