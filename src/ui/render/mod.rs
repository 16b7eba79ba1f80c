//! The answers as text for people and as JSON for programs, both from the same snapshot and without a heap.
//! docs/reference/status-json.md describes the objects.

mod configuration;
mod disks;
mod dlm_tool;
mod events;
mod fences;
mod gate;
mod heuristics;
mod lockspaces;
mod metrics;
mod mounts;
mod nodes;
mod overview;
mod plocks;
mod rhcs;
mod services;
mod stats;
mod status;
mod summary;
mod view;

pub use configuration::text as config_status;
pub use disks::reservation_type;
pub use events::sentence;
pub use gate::obstacle as mount_obstacle;
pub use heuristics::failures as heuristic_failures;
pub use summary::may_fail_with;

use core::fmt::{self, Write};

use super::input::query::Query;
use super::input::topic::{Form, Topic};
use super::messages::remedies;
use super::snapshot::Snapshot;
use super::text::json::Json;
use super::text::wrap::Wrap;
use crate::base::NodeSet;
use crate::config::show;

/// Whether the answer is negative, which sets the command's exit code.
pub fn is_negative(query: &Query, snapshot: &Snapshot<'_>) -> bool {
    match query {
        Query::Show(Topic::Status | Topic::Details, _) => !snapshot.status.quorate,
        Query::Show(Topic::Gate, _) => !snapshot.may_mount(),
        Query::ConfigStatus(_) => configuration::waits(snapshot),
        Query::Rhcs(query) => rhcs::is_negative(query, snapshot),
        _ => false,
    }
}

/// Writes the answer to a query. Writes nothing if the answer does not come from the snapshot.
pub fn query(query: &Query, snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    match query {
        Query::Show(topic, form) => render(*topic, *form, snapshot, out),
        Query::Explain(Some(trouble)) => remedies::explain(*trouble, snapshot.agent.is_init, out),
        Query::Explain(None) => remedies::list(out),
        Query::Metrics => metrics::text(snapshot, out),
        // Lines are not wrapped, so that the text can be copied.
        Query::Config => show::toml(snapshot.agent.cluster, out),
        Query::ConfigStatus(Form::Text) => configuration::text(snapshot, &mut Wrap::new(out, 4)),
        Query::ConfigStatus(Form::Json) => configuration::json(snapshot, out),
        Query::Rhcs(query) => rhcs::text(query, snapshot, out),
        Query::Empty | Query::Help | Query::HelpOn(_) | Query::Do(_) | Query::May(_) | Query::Names => Ok(()),
        Query::Declined(_) | Query::Misused(_) | Query::Unknown => Ok(()),
    }
}

/// Version of the JSON objects. It increases when a member is removed or changes its meaning, not when one is added.
pub const SCHEMA: u32 = 1;

/// Writes one topic of the snapshot.
pub fn render(topic: Topic, form: Form, snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    match form {
        Form::Text => {
            let mut text = Wrap::new(out, 4);
            match topic {
                Topic::Status => overview::text(snapshot, &mut text),
                Topic::Details => status::text(snapshot, &mut text),
                Topic::FileSystems => mounts::list(snapshot, &mut text),
                Topic::Nodes => nodes::text(snapshot, &mut text),
                Topic::Services => services::text(snapshot, &mut text),
                Topic::View => view::text(snapshot, &mut text),
                Topic::Votes => view::votes_text(snapshot, &mut text),
                Topic::Keys => disks::keys_text(snapshot, &mut text),
                Topic::Reservation => disks::reservation_text(snapshot, &mut text),
                Topic::Qdisk => disks::qdisk_text(snapshot, &mut text),
                Topic::Gate => gate::text(snapshot, &mut text),
                Topic::Heuristics => heuristics::text(snapshot, &mut text),
                Topic::Lockspaces => lockspaces::text(snapshot, &mut text),
                Topic::Plocks => plocks::text(snapshot, &mut text),
                Topic::Events => events::text(snapshot, &mut text),
                Topic::Fences => fences::text(snapshot, &mut text),
                Topic::Stats => stats::text(snapshot, &mut text),
            }
        }
        Form::Json => document(topic.as_str(), snapshot, out, |json| match topic {
            Topic::Status | Topic::Details => status::json(snapshot, json),
            Topic::FileSystems => mounts::json(snapshot, json),
            Topic::Nodes => nodes::json(snapshot, json),
            Topic::Services => services::json(snapshot, json),
            Topic::View => view::json(snapshot, json),
            Topic::Votes => view::votes_json(snapshot, json),
            Topic::Keys => disks::keys_json(snapshot, json),
            Topic::Reservation => disks::reservation_json(snapshot, json),
            Topic::Qdisk => disks::qdisk_json(snapshot, json),
            Topic::Gate => gate::json(snapshot, json),
            Topic::Heuristics => heuristics::json(snapshot, json),
            Topic::Lockspaces => lockspaces::json(snapshot, json),
            Topic::Plocks => plocks::json(snapshot, json),
            Topic::Events => events::json(snapshot, json),
            Topic::Fences => fences::json(snapshot, json),
            Topic::Stats => stats::json(snapshot, json),
        }),
    }
}

/// Writes a JSON object, starting with the fields common to all answers.
fn document(
    kind: &str,
    snapshot: &Snapshot<'_>,
    out: &mut dyn Write,
    fill: impl FnOnce(&mut Json<'_>) -> fmt::Result,
) -> fmt::Result {
    Json::document(out, |json| {
        json.number("schema", SCHEMA)?;
        json.text("kind", kind)?;
        json.text("cluster", &snapshot.agent.cluster.name)?;
        json.number("node", snapshot.status.node.get())?;
        fill(json)
    })
}

fn ids(nodes: NodeSet, list: &mut Json<'_>) -> fmt::Result {
    nodes.iter().try_for_each(|node| list.number("", node.get()))
}
