//! `status -v`: first the summary and whatever needs attention, then the details. The votes are written as by
//! `cman_tool status`.

use core::fmt::{self, Write};

use super::{stats, summary};
use crate::base::NodeSet;
use crate::cluster::status::Waiting;
use crate::disk::NodeFlags;
use crate::ui::disk_changes::reboot_reason;
use crate::ui::health::{self, alarms, warnings};
use crate::ui::messages::remedies::remedy_on;
use crate::ui::messages::{Age, Now, WithNames, phase, qdisk_trouble, stage, waiting_kind};
use crate::ui::snapshot::{Leaving, Snapshot};
use crate::ui::text::json::Json;
use crate::ui::text::wrap::Wrap;

pub(super) fn text(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    let (status, agent) = (snapshot.status, snapshot.agent);
    let gone = agent.leaving == Some(Leaving::Gone);
    summary::lines(snapshot, &mut |line| writeln!(out, "{line}"))?;
    super::nodes::silent(snapshot, out)?;
    super::services::down_line(snapshot, out)?;
    if status.waiting_for != Waiting::Nothing && !gone {
        writeln!(out, "Waiting for: {}", WithNames(snapshot, status.waiting_for))?;
    }
    if !gone
        && !matches!(
            status.waiting_for,
            Waiting::Startup | Waiting::Clone | Waiting::Removed(_) | Waiting::NotAdded(_) | Waiting::Network(_)
        )
    {
        unreachable(snapshot, out)?;
    }
    alarms(snapshot, &mut |alarm| writeln!(out, "ALARM: {alarm}"))?;
    if let Some(trouble) = qdisk_trouble(snapshot) {
        writeln!(out, "Quorum disk: {trouble}; see `qdisk`")?;
    }
    super::disks::changes_text(snapshot, out)?;
    if let Some(leaving) = agent.leaving {
        writeln!(out, "Leaving: {leaving}")?;
    }
    if let Some(why) = status.self_fence {
        writeln!(out, "Reset: {}", WithNames(snapshot, why))?;
    }
    super::mounts::text(snapshot, out)?;
    super::services::status_line(snapshot, out)?;
    super::fences::status_line(snapshot, out)?;
    details(snapshot, out)?;
    warnings(snapshot, &mut |warning| writeln!(out, "Warning: {warning}"))?;
    writeln!(out, "Time now: {}; the agent has run for {}", Now(snapshot), Age(agent.uptime_ms))
}

fn details(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    let (status, cluster) = (snapshot.status, snapshot.agent.cluster);
    writeln!(out, "\nCluster: {} (id {}), configuration {}", cluster.name, cluster.id.0, status.config.version)?;
    write!(out, "This node: {}", WithNames(snapshot, status.node))?;
    for address in cluster.node(status.node).iter().flat_map(|node| &node.addresses) {
        write!(out, ", {}", address.ip)?;
    }
    writeln!(out, ", quorate {}", snapshot.agent.version)?;
    super::nodes::versions(snapshot, out)?;
    match &status.view {
        Some((view, how_far)) => writeln!(out, "View: {}, {}", view.id.number(), super::view::progress(*how_far))?,
        None => writeln!(out, "View: none yet")?,
    }
    writeln!(out, "Expected votes: {}", status.expected_votes)?;
    if let Some(votes) = status.qdisk_votes {
        writeln!(out, "Quorum device votes: {votes}")?;
    }
    writeln!(out, "Total votes: {}", status.total_votes)?;
    writeln!(out, "Node votes: {}", status.node_votes)?;
    writeln!(out, "Quorum: {}{}", status.quorum, if status.quorate { "" } else { " Activity blocked" })?;
    fencing_line(snapshot, out)?;
    super::heuristics::score_line(snapshot, out)?;
    let uplinks = [
        (NodeFlags::UPLINK_DOWN, "NO CARRIER"),
        (NodeFlags::UPLINK_UNKNOWN, "no router answers, so only a lost carrier is noticed; add a ping heuristic"),
        (NodeFlags::UPLINK_SILENT, "its router or a heuristic HAS STOPPED ANSWERING"),
    ];
    if let Some((_, state)) = uplinks.iter().find(|(flag, _)| status.flags.contains(*flag)) {
        writeln!(out, "Clients' network: {state}")?;
    }
    super::nodes::nearest_miss(snapshot, out)?;
    super::nodes::tolerated(snapshot, out)
}

/// The method of a fence, once the targets are known.
pub(super) fn fencing_line(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    if snapshot.status.active_disks().any(|disk| disk.abort.is_none()) {
        return Ok(());
    }
    let mut waiting = snapshot.status.active_disks().filter(|disk| disk.queued_writes_ms > 0);
    match snapshot.status.active_disks().map(|disk| disk.queued_writes_ms).max() {
        None => Ok(()),
        Some(0) => writeln!(out, "Fencing: by reservations; the target is trusted to abort queued writes"),
        Some(ms) if waiting.all(|disk| snapshot.barrier(disk).is_some()) => {
            writeln!(out, "Fencing: by reservations; ends on evidence, or else after a wait of {}", Age(ms.into()))
        }
        Some(ms) => {
            write!(out, "Fencing: by reservations, with a wait of {} for queued writes", Age(ms.into()))?;
            let is_on = snapshot.agent.cluster.fencing.evidence;
            writeln!(out, "{}", if is_on { ", since a data disk gives this node no evidence" } else { "" })
        }
    }
}

/// Lists the silent nodes that still write to the quorum disk.
fn unreachable(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    let on_qdisk = snapshot.status.nodes.iter().filter(|node| snapshot.is_on_qdisk(node)).map(|node| node.id);
    let nodes = on_qdisk.collect::<NodeSet>().intersection(snapshot.missing());
    if nodes.is_empty() {
        return Ok(());
    }
    writeln!(out, "Unreachable: {}, still writing to the quorum disk; check the network", WithNames(snapshot, nodes))
}

pub(super) fn json(snapshot: &Snapshot<'_>, json: &mut Json<'_>) -> fmt::Result {
    let (status, agent) = (snapshot.status, snapshot.agent);
    json.text("version", agent.version)?;
    json.object("health", |json| health_json(snapshot, json))?;
    json.number("config_version", status.config.version)?;
    json.number("cluster_id", agent.cluster.id.0)?;
    json.text("node_name", snapshot.name(status.node))?;
    json.number("incarnation", status.incarnation.0)?;
    json.text("stage", stage(status.stage))?;
    json.flag("member", snapshot.members().contains(status.node) && agent.leaving != Some(Leaving::Gone))?;
    json.flag("quorate", status.quorate)?;
    json.number("may_fail", summary::may_fail(snapshot))?;
    json.list("summary", |list| summary::lines(snapshot, &mut |line| list.text("", line)))?;
    json.number("nodes", snapshot.members().count())?;
    json.number("expected_votes", status.expected_votes)?;
    json.maybe_number("qdisk_votes", status.qdisk_votes)?;
    json.number("total_votes", status.total_votes)?;
    json.number("node_votes", status.node_votes)?;
    json.number("quorum", status.quorum)?;
    json.number("score", status.score)?;
    json.maybe_text("view", status.view.as_ref().map(|(view, _)| view.id))?;
    json.maybe_text("phase", status.view.as_ref().map(|(_, how_far)| phase(*how_far)))?;
    json.maybe_text("gate_open", status.gate_open)?;
    super::mounts::json(snapshot, json)?;
    json.number("longest_silence_ms", status.nodes.iter().map(|node| node.longest_silence_ms).max().unwrap_or(0))?;
    json.number("silence_limit_ms", agent.cluster.timing.silence_ms())?;
    json.object("waiting_for", |json| {
        json.text("kind", waiting_kind(&status.waiting_for))?;
        json.text("text", WithNames(snapshot, status.waiting_for))
    })?;
    json.list("alarms", |list| alarms(snapshot, &mut |alarm| list.text("", alarm)))?;
    json.maybe_text("qdisk_trouble", qdisk_trouble(snapshot))?;
    json.maybe_text("leaving", agent.leaving)?;
    json.maybe_text("needs_reboot", reboot_reason(status.needs_reboot, agent.disks))?;
    json.maybe_text("self_fence", status.self_fence.map(|why| WithNames(snapshot, why)))?;
    json.list("warnings", |list| warnings(snapshot, &mut |warning| list.text("", warning)))?;
    json.flag("emulated", agent.emulated)?;
    stats::json(snapshot, json)
}

fn health_json(snapshot: &Snapshot<'_>, json: &mut Json<'_>) -> fmt::Result {
    json.text("state", health::state(snapshot).verdict())?;
    json.list("reasons", |list| {
        health::reasons(snapshot, &mut |reason, clause| {
            list.object("", |json| {
                json.text("kind", reason.trouble.as_str())?;
                json.text("health", reason.trouble.severity().verdict())?;
                json.flag("pending", !reason.counts(&snapshot.agent.lasting))?;
                json.flag("outage", reason.is_outage)?;
                json.text("next_step", remedy_on(snapshot.agent.is_init, reason.trouble).next_step)?;
                json.text("text", clause)
            })
        })
    })
}
