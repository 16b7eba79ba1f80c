//! Health: one verdict on the cluster as this node sees it, with its reasons. `status`, the page, the gauge, the hook
//! and `quorate check` all show this one.
//!
//! Reasons follow from the present state, never from events. Moves, reboots and fail-overs pass through states that
//! would be faults if they lasted, so each reason has a grace time. Until that is over it is *pending*, and does not
//! count. docs/guide/monitoring.md has a row for each.

use core::fmt::{self, Arguments, Display, Formatter};

use super::alarms::alarms;
use super::messages::services::some_nodes;
use super::messages::{Disk, WithNames};
use super::services::notes::OBSTACLES_MAX;
use super::services::row::{Condition, Row, rows};
use super::snapshot::{Leaving, MountState, Snapshot};
use super::trouble::{Trouble, Troubles};
use crate::api::report::{Health, PLANNED_MS};
use crate::base::directives::Flags;
use crate::base::service::{Failure, Obstacle, Operation};
use crate::base::{NodeSet, Version};
use crate::cluster::requests::DepartureReason;
use crate::cluster::status::{NodeStatus, Stage};
use crate::config::check::EXAMPLE_KEY;
use crate::disk::NodeFlags;

/// The grace time of a fault. It covers a command that is repeated, and a path that comes a moment after the others.
const BRIEF_MS: u64 = 5_000;
/// The grace time of what is tried several times before it counts as working, as heuristics are after a boot.
const RETRIED_MS: u64 = 30_000;
/// The grace time of a start: of a service after a move or a fail-over, and of a node until it is admitted.
const START_MS: u64 = 120_000;

/// The one-line form names at most this many reasons.
const NAMED_MAX: usize = 3;

/// Receives a reason: its kind, its grace time in ms, and a clause that names the thing.
pub type Emit<'a> = &'a mut dyn FnMut(Trouble, u64, Arguments<'_>) -> fmt::Result;

/// Tells all reasons, pending or not.
pub fn reasons(snapshot: &Snapshot<'_>, emit: Emit<'_>) -> fmt::Result {
    // The rest of its status is that of a node without a cluster.
    if matches!(snapshot.agent.leaving, Some(Leaving::Asking | Leaving::Gone)) {
        return emit(Trouble::NodeOffline, PLANNED_MS, format_args!("this node has left the cluster"));
    }
    storage(snapshot, emit)?;
    if snapshot.status.gate_open.is_some() {
        rows(snapshot).try_for_each(|row| service(&row, emit))?;
        absent_nodes(snapshot, emit)?;
    }
    impaired_nodes(snapshot, emit)?;
    let mut told = Troubles::NONE;
    alarms(snapshot, &mut |trouble, _| match told.insert(trouble) {
        true => emit(trouble, BRIEF_MS, format_args!("{}", trouble.meaning())),
        false => Ok(()),
    })?;
    let cluster = snapshot.agent.cluster;
    if [Some(cluster.key), cluster.previous_key].contains(&Some(EXAMPLE_KEY)) {
        emit(Trouble::ExampleKey, 0, format_args!("{}", Trouble::ExampleKey.meaning()))?;
    }
    let running = Version::written(snapshot.agent.version);
    snapshot.agent.installed.filter(|installed| *installed != running).map_or(Ok(()), |installed| {
        let clause = format_args!("this node runs quorate {running} until its next boot; {installed} is installed");
        emit(Trouble::RebootDue, PLANNED_MS, clause)
    })
}

/// The longest time for which an ordinary fence blocks the others.
fn fence_ms(snapshot: &Snapshot<'_>) -> u64 {
    let (timing, watchdog) = (&snapshot.agent.cluster.timing, snapshot.agent.cluster.fencing.watchdog);
    let drain_ms = snapshot.status.disks.iter().map(|disk| disk.drain_ms).max().unwrap_or(0);
    let lease_ms = watchdog.map_or(0, |watchdog| watchdog.lease_ms(timing));
    timing.suspect_ms() + u64::from(timing.fence_timeout_ms) + u64::from(drain_ms) + lease_ms
}

/// What keeps this node from using the shared storage.
fn storage(snapshot: &Snapshot<'_>, emit: Emit<'_>) -> fmt::Result {
    let (status, agent) = (snapshot.status, snapshot.agent);
    for (index, _) in (0..).zip(&status.disks).filter(|(_, disk)| !disk.usable) {
        emit(Trouble::DataDisk, BRIEF_MS, format_args!("{} does not work", WithNames(snapshot, Disk(index))))?;
    }
    let blocked = match status.stage {
        _ if status.gate_open.is_none() => Some((Trouble::NotJoined, START_MS)),
        _ if !status.quorate => Some((Trouble::NoQuorum, fence_ms(snapshot))),
        Stage::Committed => Some((Trouble::ViewNotActive, fence_ms(snapshot))),
        _ => None,
    };
    if let Some((trouble, grace_ms)) = blocked {
        return emit(trouble, grace_ms, format_args!("{}", trouble.meaning()));
    }
    for (mount, info) in agent.cluster.mounts.iter().zip(agent.mounts) {
        // An attempt that follows a failure is part of the trouble, and one that hangs is as bad.
        if matches!(info.state, MountState::Failed(_) | MountState::Mounting) {
            emit(Trouble::Mount, START_MS, format_args!("{} is not mounted", mount.directory))?;
        }
    }
    let mut waiting = agent.lockspaces.iter().filter(|lockspace| lockspace.waits.is_some());
    waiting.try_for_each(|it| emit(Trouble::Lockspace, START_MS, format_args!("lockspace {} grants no locks", it.name)))
}

fn service(row: &Row<'_>, emit: Emit<'_>) -> fmt::Result {
    let (snapshot, name, condition) = (row.snapshot, row.name(), row.condition());
    let down_ms = match condition {
        Condition::Unknown => return Ok(()),
        Condition::Running => None,
        Condition::Unchecked | Condition::Stuck | Condition::Conflict | Condition::Failed => Some(BRIEF_MS),
        _ => row.is_enabled().then_some(START_MS),
    };
    if let Some(grace_ms) = down_ms {
        emit(Trouble::ServiceDown, grace_ms, format_args!("service {name} is not running ({})", condition.as_str()))?;
    }
    if !row.is_enabled() {
        return Ok(());
    }
    let is_fault = |failure: Failure| failure.operation != Operation::Probe && !failure.fault.is_of_upgrade();
    let failed = row.nodes_with(|report| report.tainted || report.failure.is_some_and(is_fault));
    if !failed.is_empty() {
        emit(Trouble::ServiceFault, 0, format_args!("service {name} has failed on {}", some_nodes(snapshot, failed)))?;
    }
    if row.has(Flags::FROZEN) {
        emit(Trouble::Frozen, PLANNED_MS, format_args!("service {name} is frozen"))?;
    }
    let Some(owner) = row.owner().filter(|_| condition == Condition::Running) else { return Ok(()) };
    let standbys = row.obstacles().map(|(nodes, obstacle)| (nodes.without(NodeSet::of(owner)), obstacle));
    for (nodes, obstacle) in standbys.filter(|(nodes, _)| !nodes.is_empty()).take(OBSTACLES_MAX) {
        let grace_ms = match obstacle {
            // The configuration wants it so, or the node has a reason of its own.
            Obstacle::NotListed | Obstacle::Apart(_) | Obstacle::NotMember => continue,
            Obstacle::NoDisk(_) => BRIEF_MS,
            Obstacle::Failed(failure) if !failure.fault.is_of_upgrade() => BRIEF_MS,
            _ => PLANNED_MS,
        };
        let nodes = some_nodes(snapshot, nodes);
        emit(Trouble::Standby, grace_ms, format_args!("service {name} cannot fail over to {nodes}"))?;
    }
    Ok(())
}

/// The other nodes that do not use the storage. One that has left, or was never seen, is probably booting.
fn absent_nodes(snapshot: &Snapshot<'_>, emit: Emit<'_>) -> fmt::Result {
    let grace_ms = |node: &NodeStatus| match snapshot.agent.departures.iter().rfind(|gone| gone.node == node.id) {
        _ if node.id == snapshot.status.node => None,
        _ if node.member && !node.alive => Some(BRIEF_MS),
        _ if node.member && node.flags.contains(NodeFlags::GATE_OPEN) => None,
        Some(gone) if !node.member && gone.reason != DepartureReason::Left => Some(0),
        _ => Some(PLANNED_MS),
    };
    let absent = || snapshot.status.nodes.iter().filter_map(|node| Some((node.id, grace_ms(node)?)));
    let Some(least_ms) = absent().map(|(_, grace_ms)| grace_ms).min() else { return Ok(()) };
    let nodes: NodeSet = absent().map(|(node, _)| node).collect();
    let verb = if nodes.count() == 1 { "is" } else { "are" };
    emit(Trouble::NodeOffline, least_ms, format_args!("{} {verb} offline", some_nodes(snapshot, nodes)))
}

/// What this node and the other members report about themselves in their heartbeats.
fn impaired_nodes(snapshot: &Snapshot<'_>, emit: Emit<'_>) -> fmt::Result {
    let status = snapshot.status;
    let mut tell = |trouble: Trouble, grace_ms: u64, has_it: &dyn Fn(&NodeStatus) -> bool| {
        let nodes: NodeSet =
            status.nodes.iter().filter(|node| node.member && node.alive && has_it(node)).map(|node| node.id).collect();
        match nodes.is_empty() {
            true => Ok(()),
            false => emit(trouble, grace_ms, format_args!("{} on {}", trouble.meaning(), some_nodes(snapshot, nodes))),
        }
    };
    tell(Trouble::PeerDisk, BRIEF_MS, &|node| node.id != status.node && !node.flags.contains(NodeFlags::DATA_OK))?;
    let no_uplink = NodeFlags::UPLINK_DOWN | NodeFlags::UPLINK_SILENT;
    tell(Trouble::Network, RETRIED_MS, &|node| node.flags.intersects(no_uplink))?;
    if status.qdisk.is_none() {
        return Ok(());
    }
    // A quorum disk on the LUN of a data disk refuses a node until that is registered.
    let lacks = |node: &NodeStatus, flag| node.flags.contains(NodeFlags::GATE_OPEN) && !node.flags.contains(flag);
    tell(Trouble::QuorumDisk, BRIEF_MS, &|node| lacks(node, NodeFlags::QDISK_OK))?;
    tell(Trouble::Score, RETRIED_MS, &|node| lacks(node, NodeFlags::SCORE_OK))
}

/// The kinds of reasons that count now.
pub fn counted(snapshot: &Snapshot<'_>) -> Troubles {
    let mut present = Troubles::NONE;
    // This closure cannot fail.
    let _ = reasons(snapshot, &mut |trouble, _, _| Ok(_ = present.insert(trouble)));
    present.intersection(snapshot.agent.lasting)
}

/// The verdict and its gravest reasons in one line: `degraded: node2 is offline`. If nothing counts, the pending
/// reasons are named, so that `ok` does not contradict the lines below it.
pub struct Verdict<'a>(pub &'a Snapshot<'a>);

impl Display for Verdict<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let counted = counted(self.0);
        let health = counted.health();
        let mut named = 0;
        f.write_str(health.as_str())?;
        for rank in [Health::Critical, Health::Degraded] {
            reasons(self.0, &mut |trouble, _, clause| {
                if trouble.health() != rank || !(health == Health::Ok || counted.contains(trouble)) {
                    return Ok(());
                }
                named += 1;
                match named {
                    1 if health == Health::Ok => write!(f, ", unless this lasts: {clause}"),
                    1 => write!(f, ": {clause}"),
                    ..=NAMED_MAX => write!(f, "; {clause}"),
                    _ => Ok(()),
                }
            })?;
        }
        if named > NAMED_MAX { write!(f, "; and {} more", named - NAMED_MAX) } else { Ok(()) }
    }
}

/// Knows for how long each kind of reason has been present without a break.
#[derive(Debug, Clone, Copy)]
pub struct Onsets {
    since_ms: [Option<u64>; Trouble::ALL.len()],
    lasting: Troubles,
}

impl Onsets {
    /// Before the first look.
    pub const NONE: Onsets = Onsets { since_ms: [None; Trouble::ALL.len()], lasting: Troubles::NONE };

    /// The kinds that have outlasted a grace time. One stays so until it is gone, even if its grace time grows, as it
    /// does when a failed service is tried again.
    pub const fn lasting(&self) -> Troubles {
        self.lasting
    }

    /// The onsets after a look at this snapshot.
    #[must_use]
    pub fn after(&self, snapshot: &Snapshot<'_>) -> Onsets {
        let (mut next, now_ms) = (Onsets::NONE, snapshot.agent.now_ms);
        // This closure cannot fail.
        let _ = reasons(snapshot, &mut |trouble, grace_ms, _| {
            let since_ms = self.since_ms[trouble as usize].unwrap_or(now_ms);
            next.since_ms[trouble as usize] = Some(since_ms);
            if self.lasting.contains(trouble) || now_ms >= since_ms + grace_ms {
                next.lasting.insert(trouble);
            }
            Ok(())
        });
        next
    }
}
