//! `status`: first the summary and whatever needs attention, then the details. The votes are written as by `cman_tool
//! status`.

use core::fmt::{self, Write};

use super::super::json::Json;
use super::super::messages::mounts::Unfenced;
use super::super::messages::services::some_nodes;
use super::super::messages::{
    Age, Count, Disk, LostSlots, Now, RemoveKey, WithNames, phase, qdisk_trouble, stage, waiting_kind,
};
use super::super::services::notes;
use super::super::services::row::rows;
use super::super::snapshot::{Leaving, Snapshot};
use super::super::wrap::Wrap;
use super::{stats, summary};
use crate::base::NodeSet;
use crate::cluster::status::Waiting;
use crate::config::Demand;
use crate::config::check::EXAMPLE_KEY;
use crate::disk::NodeFlags;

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
        && !matches!(status.waiting_for, Waiting::Startup | Waiting::Copy | Waiting::Removed(_) | Waiting::Network(_))
    {
        unreachable(snapshot, out)?;
    }
    alarms(snapshot, |alarm| writeln!(out, "ALARM: {alarm}"))?;
    if let Some(trouble) = qdisk_trouble(snapshot) {
        writeln!(out, "Quorum disk: {trouble}; see `qdisk`")?;
    }
    if let Some(leaving) = agent.leaving {
        writeln!(out, "Leaving: {leaving}")?;
    }
    if let Some(why) = status.self_fence {
        writeln!(out, "Reset: {}", WithNames(snapshot, why))?;
    }
    super::mounts::text(snapshot, out)?;
    super::services::status_line(snapshot, out)?;
    details(snapshot, out)?;
    warnings(snapshot, |warning| writeln!(out, "Warning: {warning}"))?;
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
    super::nodes::tolerated(snapshot, out)?;
    match status.renewed_ms_ago {
        _ if cluster.fencing.watchdog.is_none() => Ok(()),
        Some(ms) => writeln!(out, "Watchdog: may be fed, this node was not evicted as of {ms} ms ago"),
        None => writeln!(out, "Watchdog: its lease is not renewed yet, so the gate stays closed"),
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
    json.flag("fences_by_watchdog", agent.cluster.fencing.watchdog.is_some())?;
    json.maybe_number("renewed_ms_ago", status.renewed_ms_ago)?;
    json.number("longest_silence_ms", status.nodes.iter().map(|node| node.longest_silence_ms).max().unwrap_or(0))?;
    json.number("silence_limit_ms", agent.cluster.timing.silence_ms())?;
    json.object("waiting_for", |json| {
        json.text("kind", waiting_kind(&status.waiting_for))?;
        json.text("text", WithNames(snapshot, status.waiting_for))
    })?;
    json.list("alarms", |list| alarms(snapshot, |alarm| list.text("", alarm)))?;
    json.maybe_text("qdisk_trouble", qdisk_trouble(snapshot))?;
    json.maybe_text("leaving", agent.leaving)?;
    json.maybe_text("self_fence", status.self_fence.map(|why| WithNames(snapshot, why)))?;
    json.list("warnings", |list| warnings(snapshot, |warning| list.text("", warning)))?;
    json.flag("emulated", agent.emulated)?;
    stats::json(snapshot, json)
}

/// Faults that do not block this node yet. `Waiting for` names the one that does.
fn alarms(snapshot: &Snapshot<'_>, mut emit: impl FnMut(fmt::Arguments<'_>) -> fmt::Result) -> fmt::Result {
    let witnesses = || snapshot.status.nodes.iter().filter(|node| !node.returned_keys.is_empty());
    if witnesses().next().is_some() {
        emit(format_args!(
            "the key of a fenced node has come back, so {} may have written to the data disks. Find out whether the \
             target has restarted, and check the file systems. Then run `quorate dismiss` on {}",
            some_nodes(snapshot, witnesses().fold(NodeSet::EMPTY, |all, node| all.union(node.returned_keys))),
            some_nodes(snapshot, witnesses().map(|node| node.id).collect())
        ))?;
    }
    if let times @ 1.. = snapshot.status.alarms.unfinished_steps {
        emit(format_args!(
            "the agent could not finish a decision ({}). This is a bug that may delay a fence, but puts no data at \
             risk. Please report it with `events`, then `quorate dismiss`",
            Count(times as usize, "time")
        ))?;
    }
    if snapshot.agent.in_kernel_domain {
        emit(format_args!(
            "SELinux runs the agent as kernel_t, which may forbid it to start or stop anything. Run `quorate setup`, \
             which lets systemd start the agent, and reboot this node"
        ))?;
    }
    notes::outdated(snapshot, true, &mut |note| emit(format_args!("service {note}")))?;
    for row in rows(snapshot) {
        let strays = row.nodes_with(|report| report.is_stray() && report.is_certain());
        if row.is_enabled() && !strays.is_empty() {
            emit(format_args!(
                "service {} has a stray copy on {}. See `services`",
                row.name(),
                some_nodes(snapshot, strays)
            ))?;
        }
        for node in row.tainted().iter().filter(|node| row.stranded(*node).is_some()) {
            emit(format_args!(
                "after a disk fault, service {} can neither run on {} nor leave it without a reset. See `services`",
                row.name(),
                snapshot.short_name(node).as_str()
            ))?;
        }
    }
    for mismatch in snapshot.agent.mismatches {
        emit(format_args!("{}", WithNames(snapshot, *mismatch)))?;
    }
    for node in snapshot.status.nodes.iter().filter(|node| node.kept_out_ms > 0) {
        emit(format_args!(
            "{0} failed repeatedly and is kept out. It joins after {1} s more of uninterrupted heartbeats, or by \
             `quorate admit {0}` on the coordinator",
            snapshot.short_name(node.id).as_str(),
            node.kept_out_ms.div_ceil(1000)
        ))?;
    }
    for (disk, paths) in (0..).map(Disk).zip(snapshot.agent.paths).filter(|(_, paths)| paths.in_use < paths.known) {
        emit(format_args!(
            "{} has paths that are not in use: {} of {}. `dmesg | grep 'quorate.*path'` names them",
            WithNames(snapshot, disk),
            paths.known - paths.in_use,
            paths.known
        ))?;
    }
    for (name, device) in
        snapshot.agent.lockspaces.iter().filter_map(|lockspace| Some((lockspace.name, lockspace.unfenced?)))
    {
        emit(format_args!("{}", Unfenced(name, device)))?;
    }
    if !snapshot.lost_slots().is_empty() {
        emit(format_args!("the quorum disk's votes do not count: {}", LostSlots(snapshot)))?;
    }
    if matches!(snapshot.status.waiting_for, Waiting::ForeignKey { .. }) {
        return Ok(());
    }
    for (index, disk) in snapshot.status.disks.iter().enumerate() {
        let foreign = disk.keys.iter().find(|key| key.owner(snapshot.agent.cluster.id).is_none());
        if let Some(&key) = foreign {
            let disk = index as u8;
            emit(format_args!(
                "{} has the key {key} of another cluster. If a node fails now, the others may have to wait until this \
                 key is gone. {}",
                WithNames(snapshot, Disk(disk)),
                WithNames(snapshot, RemoveKey { disk, key })
            ))?;
        }
    }
    Ok(())
}

/// The limits of this cluster's fencing, given its configuration and its disks.
fn warnings(snapshot: &Snapshot<'_>, mut emit: impl FnMut(fmt::Arguments<'_>) -> fmt::Result) -> fmt::Result {
    let fencing = snapshot.agent.cluster.fencing;
    if snapshot.agent.emulated {
        emit(format_args!("disks and reservations are emulated: nothing is actually fenced"))?;
    }
    let cluster = snapshot.agent.cluster;
    if cluster.key == EXAMPLE_KEY {
        emit(format_args!(
            "this cluster's key is the public example key: anybody can fence any node with it. Change it now: \
             docs/reference/configuration.md, \"A new key\""
        ))?;
    }
    if cluster.previous_key == Some(EXAMPLE_KEY) {
        emit(format_args!(
            "the public example key is still accepted as `previous_key`. Remove it with another `config apply`"
        ))?;
    }
    if let Some(watchdog) = fencing.watchdog {
        emit(format_args!(
            "watchdogs fence: an evicted node is only known to be reset {} ms after its last renewal. A paused machine \
             is not reset at all, and writes when it is resumed. Use a target with reservations where machines can \
             be paused",
            watchdog.lease_ms(&snapshot.agent.cluster.timing)
        ))?;
    }
    for (index, disk) in snapshot.status.disks.iter().enumerate() {
        let device = snapshot.data_device(index);
        if disk.drain_ms > 0 && (disk.lio || (fencing.abort == Demand::Preferred && disk.abort == Some(false))) {
            let target = if disk.lio { "is on LIO, which does not abort" } else { "cannot abort" };
            emit(format_args!(
                "{device} {target} the queued writes of a fenced node. Each fence waits {} for them \
                 (fencing.drain_ms); a slower write can still reach the disk",
                Age(disk.drain_ms.into())
            ))?;
        }
        if fencing.persist == Demand::Preferred && disk.persist == Some(false) {
            emit(format_args!(
                "{device} forgets registrations when it loses power: an evicted node that has not rebooted can then \
                 write until the disk is reserved again"
            ))?;
        }
    }
    Ok(())
}
