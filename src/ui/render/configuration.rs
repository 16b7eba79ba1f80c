//! `config status`: the active configuration, and the progress of the next one.

use core::fmt::{self, Write};

use super::{document, ids};
use crate::base::{ConfigStamp, NodeId, NodeSet};
use crate::cluster::services::{Cause, Setback};
use crate::config::Revision;
use crate::ui::messages::WithNames;
use crate::ui::snapshot::Snapshot;
use crate::ui::text::json::Json;
use crate::ui::text::wrap::Wrap;

/// Whether a staged configuration is waiting to come into force.
pub(super) fn waits(snapshot: &Snapshot<'_>) -> bool {
    snapshot.status.staged().is_some()
}

/// The members that have the staged configuration, and the nodes for which it waits.
fn ready_and_missing(snapshot: &Snapshot<'_>) -> (NodeSet, NodeSet) {
    let missing = snapshot.status.lacking_staged();
    (snapshot.status.nodes_with(|node| node.member).without(missing), missing)
}

/// Such a coordinator could not activate the view of a change, so it proposes none.
fn coordinator_without_a_disk(snapshot: &Snapshot<'_>) -> Option<NodeId> {
    let status = snapshot.status;
    let impaired = status.nodes_with(|node| !node.disks.unreachable.is_empty());
    status.view?.0.coordinator().filter(|node| impaired.contains(*node))
}

/// Why a change is taken back. Has no full stop.
impl fmt::Display for WithNames<'_, Setback> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let WithNames(snapshot, Setback { service, cause }) = *self;
        write!(f, "service {} ", WithNames(snapshot, service))?;
        match cause {
            Cause::Stuck(node) => write!(f, "could not be stopped on {}", snapshot.name(node)),
            Cause::Failed(node, failure) => {
                write!(f, "failed on {}: {}", snapshot.name(node), WithNames(snapshot, (service, failure)))
            }
            Cause::Late => f.write_str("has used up the time limits of its stop and its start"),
        }
    }
}

/// Writes the human-readable form.
pub fn text(snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    let status = snapshot.status;
    writeln!(out, "Configuration {} is active here.", status.config)?;
    if snapshot.agent.config.next_secret.is_some() {
        writeln!(out, "This node has the next secret, and accepts it beside the present one.")?;
    }
    if snapshot.agent.config.is_on_probation {
        writeln!(out, "It is taken back if a service that ran before it fails to run.")?;
    }
    if let Some((version, why)) = snapshot.agent.config.taken_back {
        writeln!(out, "It has restored the old services, because after configuration {version} {why}.")?;
    }
    if snapshot.agent.cluster.previous_key.is_some() {
        match snapshot.agent.old_key {
            NodeSet::EMPTY => writeln!(out, "The previous cluster secret is accepted too; no node uses it any more.")?,
            nodes => writeln!(
                out,
                "The previous cluster secret is accepted too; it was last used by {}.",
                WithNames(snapshot, nodes)
            )?,
        }
    }
    if let Some((config, why)) = snapshot.agent.refused_config {
        writeln!(out, "This node refused configuration {config}: {why}.")?;
    }
    super::disks::changes_text(snapshot, out)?;
    let Some(staged) = snapshot.status.staged() else { return Ok(()) };
    let (ready, missing) = ready_and_missing(snapshot);
    writeln!(out, "Configuration {staged} is ready on {}.", WithNames(snapshot, ready))?;
    if missing != NodeSet::EMPTY {
        writeln!(out, "It is still missing on {}.", WithNames(snapshot, missing))?;
    }
    let absent = missing.intersection(status.nodes_with(|node| !node.member));
    if !absent.is_empty() {
        writeln!(
            Wrap::new(out, 0),
            "The change waits for the return of {}. To make the change without waiting, apply it again.",
            WithNames(snapshot, absent)
        )?;
    }
    if !status.rivals_of_staged().is_empty() {
        writeln!(
            Wrap::new(out, 0),
            "Another configuration of version {} is ready on {}. One of the two gives way. If that does not \
             happen, apply the correct configuration again, so that it gets a higher version.",
            staged.version,
            WithNames(snapshot, status.rivals_of_staged())
        )?;
    }
    if let Some(impediment) = status.impediment {
        writeln!(Wrap::new(out, 0), "The change waits: {}", WithNames(snapshot, impediment))?;
    } else if let Some(node) = coordinator_without_a_disk(snapshot) {
        writeln!(
            Wrap::new(out, 0),
            "The change waits: a data disk does not work on {}, which coordinates the cluster. Fix the disk there, or \
             shut that node down.",
            WithNames(snapshot, node)
        )?;
    } else if status.change_needs_qdisk {
        writeln!(
            Wrap::new(out, 0),
            "The change waits: it changes the quorum disk's votes, and those votes do not count now; see `status`."
        )?;
    }
    Ok(())
}

/// Writes the JSON form.
pub(super) fn json(snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    let stamp = |json: &mut Json<'_>, stamp: ConfigStamp| {
        json.number("version", stamp.version)?;
        json.number("digest", stamp.digest)
    };
    document("config-status", snapshot, out, |json| {
        json.object("active", |json| stamp(json, snapshot.status.config))?;
        let Snapshot { status, agent, .. } = snapshot;
        json.text("revision", Revision { version: status.config.version, fingerprint: agent.config.fingerprint })?;
        json.flag("restart_due", snapshot.agent.config.has_old_settings)?;
        json.flag("on_probation", agent.config.is_on_probation)?;
        match agent.config.taken_back {
            Some((version, why)) => json.object("taken_back", |json| {
                json.number("version", version)?;
                json.text("why", why)
            })?,
            None => json.null("taken_back")?,
        }
        json.flag("previous_key", snapshot.agent.cluster.previous_key.is_some())?;
        json.maybe_number("next_secret", agent.config.next_secret)?;
        json.list("old_key", |list| ids(snapshot.agent.old_key, list))?;
        match snapshot.agent.refused_config {
            Some((config, why)) => json.object("refused", |json| {
                stamp(json, config)?;
                json.text("why", why)
            })?,
            None => json.null("refused")?,
        }
        let Some(staged) = snapshot.status.staged() else { return json.null("staged") };
        let (ready, missing) = ready_and_missing(snapshot);
        json.object("staged", |json| {
            stamp(json, staged)?;
            json.list("ready", |list| ids(ready, list))?;
            json.list("missing", |list| ids(missing, list))
        })
    })
}
