//! Health: one verdict on the cluster as this node sees it, with its reasons. `status`, the page, the gauge, the hook
//! and `quorate check` all show this one.
//!
//! Reasons follow from the present state, never from events. Moves, reboots and fail-overs pass through states that
//! would be faults if they lasted, so each reason has a grace time. Until that is over it is *pending*, and does not
//! count. docs/guide/monitoring.md has a row for each.

use core::fmt::{self, Arguments, Display, Formatter};

use super::alarms::alarms;
use super::disk_changes;
use super::messages::plocks::{User, is_stalled};
use super::messages::services::some_nodes;
use super::messages::{Disk, WithNames};
use super::services::notes::OBSTACLES_MAX;
use super::services::row::{Condition, Row, rows};
use super::snapshot::{Leaving, Snapshot};
use super::trouble::{Reason, Subjects, Trouble, Troubles};
use crate::api::report::{Health, PLANNED_MS};
use crate::base::directives::Flags;
use crate::base::service::{Failure, Obstacle};
use crate::base::{NodeId, NodeSet, PlockUsage, Version};
use crate::cluster::status::{DiskRole, NodeStatus, Stage};
use crate::config::Locks;
use crate::config::check::EXAMPLE_KEY;
use crate::disk::NodeFlags;

/// The grace time of a fault. It covers a command that is repeated, and a path that comes a moment after the others.
const BRIEF_MS: u64 = 5_000;
/// The grace time of what is tried several times before it counts as working, as heuristics are after a boot.
const RETRIED_MS: u64 = 30_000;
/// The grace time of a service that waits for a place or is tried again, and of a node until it is admitted.
const START_MS: u64 = 120_000;

/// POSIX locks are near a limit at this part of it. A single node may be refused from three quarters of the pool on.
const NEAR_PERCENT: u64 = 70;

/// The one-line form names at most this many reasons.
const NAMED_MAX: usize = 3;

/// Receives a reason, and a clause that names its subjects.
pub type Emit<'a> = &'a mut dyn FnMut(Reason, Arguments<'_>) -> fmt::Result;

/// Tells all reasons, pending or not.
pub fn reasons(snapshot: &Snapshot<'_>, emit: Emit<'_>) -> fmt::Result {
    // The rest of its status is that of a node without a cluster.
    if matches!(snapshot.agent.leaving, Some(Leaving::Asking | Leaving::Gone)) {
        return emit(
            Trouble::NodeOffline.after(PLANNED_MS).of_nodes(NodeSet::of(snapshot.status.node)),
            format_args!("this node has left the cluster"),
        );
    }
    storage(snapshot, emit)?;
    if snapshot.status.gate_open.is_some() {
        rows(snapshot).try_for_each(|row| service(&row, emit))?;
        absent_nodes(snapshot, emit)?;
    }
    impaired_nodes(snapshot, emit)?;
    let mut told = Troubles::NONE;
    if let Some(first) = snapshot.blockers().first() {
        told.insert(Trouble::Blocked);
        let (nodes, first) = (some_nodes(snapshot, snapshot.blockers()), snapshot.name(first));
        let way_out = fmt::from_fn(|f| match snapshot.status.is_witness {
            true => write!(f, "`quorate fence {first}` ends the wait"),
            false => write!(f, "check the storage before `quorate fence {first}`"),
        });
        let clause = format_args!("stalled storage on {nodes} blocks the file systems ({way_out})");
        emit(Trouble::Blocked.after(BRIEF_MS).of_nodes(snapshot.blockers()), clause)?;
    }
    alarms(snapshot, &mut |trouble, _| match told.insert(trouble) {
        true => emit(trouble.after(BRIEF_MS), format_args!("{}", trouble.meaning())),
        false => Ok(()),
    })?;
    let cluster = snapshot.agent.cluster;
    if [Some(cluster.key), cluster.previous_key].contains(&Some(EXAMPLE_KEY)) {
        emit(Trouble::ExampleKey.after(0), format_args!("{}", Trouble::ExampleKey.meaning()))?;
    }
    let running = Version::written(snapshot.agent.version);
    snapshot.agent.installed.filter(|installed| *installed != running).map_or(Ok(()), |installed| {
        let clause = format_args!("this node runs quorate {running} until it is restarted; {installed} is installed");
        emit(Trouble::RebootDue.after(PLANNED_MS), clause)
    })
}

/// The longest time for which an ordinary fence blocks the others.
fn fence_ms(snapshot: &Snapshot<'_>) -> u64 {
    let timing = &snapshot.agent.cluster.timing;
    let queued_writes_ms = snapshot.active_disks().map(|disk| disk.queued_writes_ms).max().unwrap_or(0);
    timing.suspect_ms() + u64::from(timing.fence_timeout_ms) + u64::from(queued_writes_ms)
}

/// The reasons why this node cannot use the shared storage.
fn storage(snapshot: &Snapshot<'_>, emit: Emit<'_>) -> fmt::Result {
    let (status, agent) = (snapshot.status, snapshot.agent);
    for index in snapshot.active_disks().filter(|disk| !disk.usable).map(|disk| disk.index) {
        emit(
            Trouble::DataDisk.after(BRIEF_MS).of(index.into()),
            format_args!("{} does not work", WithNames(snapshot, Disk(index))),
        )?;
    }
    disk_changes::notes(snapshot, &mut |disk, _| {
        let (grace_ms, state) = match disk.role {
            DiskRole::Pending => (START_MS, "is not in use yet"),
            DiskRole::Active => (START_MS, "cannot go yet"),
            DiskRole::Dropped => (0, "was given up"),
            // It waits for a node that is offline, which is a reason of its own.
            DiskRole::Removed => return Ok(()),
        };
        let name = WithNames(snapshot, Disk(disk.index));
        emit(Trouble::DiskChange.after(grace_ms).of(disk.index.into()), format_args!("{name} {state}"))
    })?;
    mounts(snapshot, emit)?;
    let blocked = match status.stage {
        _ if !snapshot.storage_is_open() => Some((Trouble::NotJoined, START_MS)),
        _ if !status.quorate => Some((Trouble::NoQuorum, fence_ms(snapshot))),
        Stage::Committed => Some((Trouble::ViewNotActive, fence_ms(snapshot))),
        _ => None,
    };
    if let Some((trouble, grace_ms)) = blocked {
        return emit(trouble.after(grace_ms), format_args!("{}", trouble.meaning()));
    }
    plocks(snapshot, emit)?;
    let mut waiting = agent.lockspaces.iter().filter(|lockspace| lockspace.waits.is_some());
    waiting.try_for_each(|it| {
        emit(Trouble::Lockspace.after(START_MS), format_args!("lockspace {} grants no locks", it.name))
    })
}

/// The file systems that are missing behind an open gate, whatever the cause.
fn mounts(snapshot: &Snapshot<'_>, emit: Emit<'_>) -> fmt::Result {
    if !snapshot.storage_is_open() {
        return Ok(());
    }
    for (index, (mount, _)) in snapshot.mounts().enumerate().filter(|(_, (_, info))| info.state.is_due()) {
        let reason = Trouble::Mount.after(START_MS).of(index % u64::BITS as usize);
        emit(reason, format_args!("{} is not mounted", mount.directory))?;
    }
    Ok(())
}

/// The reasons why POSIX locks wait, or may soon fail.
fn plocks(snapshot: &Snapshot<'_>, emit: Emit<'_>) -> fmt::Result {
    if is_stalled(snapshot) {
        emit(Trouble::LocksStalled.after(RETRIED_MS), format_args!("{}", Trouble::LocksStalled.meaning()))?;
    }
    let (report, reason) = (snapshot.agent.plocks, Trouble::Locks.after(BRIEF_MS));
    let is_near = |entries: u64, max: u32| 100 * entries >= NEAR_PERCENT * u64::from(max);
    let (entries, Locks { max, max_per_user, max_per_owner, .. }) = (report.entries(), report.limits);
    if is_near(entries, max) {
        return emit(reason, format_args!("POSIX locks use {entries} of {max} entries"));
    }
    for (node, PlockUsage { user, owner, .. }) in &report.usages {
        let node = WithNames(snapshot, *node);
        if is_near(user.entries.into(), max_per_user) {
            let (entries, user) = (user.entries, User(user.user));
            return emit(reason, format_args!("{user} on {node} has {entries} of {max_per_user} POSIX locks"));
        }
        if is_near(owner.entries.into(), max_per_owner) {
            let (entries, pid) = (owner.entries, owner.pid);
            return emit(reason, format_args!("process {pid} on {node} has {entries} of {max_per_owner} POSIX locks"));
        }
    }
    Ok(())
}

fn service(row: &Row<'_>, emit: Emit<'_>) -> fmt::Result {
    let (snapshot, name, condition) = (row.snapshot, row.name(), row.condition());
    let failed = row.nodes_with(|report| report.tainted || report.failure.is_some_and(Failure::is_fault));
    let down_ms = match condition {
        Condition::Unknown => return Ok(()),
        Condition::Running => None,
        Condition::Unchecked | Condition::Stuck | Condition::Conflict | Condition::Failed => Some(BRIEF_MS),
        _ if !row.is_enabled() => None,
        // The time limits of its resources watch over a first attempt, and end it with a failure.
        Condition::Starting | Condition::Stopping if failed.is_empty() => Some(PLANNED_MS),
        _ => Some(START_MS),
    };
    if let Some(grace_ms) = down_ms {
        emit(
            Trouble::ServiceDown.after(grace_ms).of(row.index()),
            format_args!("service {name} is not running ({})", condition.as_str()),
        )?;
    }
    if !row.is_enabled() {
        return Ok(());
    }
    if !failed.is_empty() {
        emit(
            Trouble::ServiceFault.after(0).of(row.index()),
            format_args!("service {name} has failed recently on {}", some_nodes(snapshot, failed)),
        )?;
    }
    if !row.nodes_with(|report| report.error_mark.is_some()).is_empty() {
        emit(
            Trouble::FileSystemErrors.after(0).of(row.index()),
            format_args!("a file system of service {name} is marked as having errors"),
        )?;
    }
    if row.has(Flags::FROZEN) {
        emit(Trouble::Frozen.after(PLANNED_MS).of(row.index()), format_args!("service {name} is frozen"))?;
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
        let clause = format_args!("service {name} cannot fail over to {}", some_nodes(snapshot, nodes));
        emit(Trouble::Standby.after(grace_ms).of_nodes(nodes), clause)?;
    }
    Ok(())
}

/// The other nodes that do not use the storage. One that is not known to have failed is probably booting.
fn absent_nodes(snapshot: &Snapshot<'_>, emit: Emit<'_>) -> fmt::Result {
    let Some((view, _)) = &snapshot.status.view else { return Ok(()) };
    let has_failed = |node: NodeId| {
        snapshot.agent.failures.iter().any(|it| it.node == node && it.incarnation >= view.incarnations.of(node))
    };
    let grace_of = |node: &NodeStatus| match (node.member, node.alive) {
        _ if node.id == snapshot.status.node => None,
        (true, true) if node.flags.contains(NodeFlags::GATE_OPEN) => None,
        (true, false) => Some(BRIEF_MS),
        (false, _) if has_failed(node.id) => Some(0),
        _ => Some(PLANNED_MS),
    };
    for grace_ms in [0, BRIEF_MS, PLANNED_MS] {
        let alike = snapshot.status.nodes.iter().filter(|node| grace_of(node) == Some(grace_ms));
        let nodes: NodeSet = alike.map(|node| node.id).collect();
        let verb = match nodes.count() {
            0 => continue,
            1 => "is",
            _ => "are",
        };
        let clause = format_args!("{} {verb} offline", some_nodes(snapshot, nodes));
        emit(Trouble::NodeOffline.after(grace_ms).of_nodes(nodes), clause)?;
    }
    Ok(())
}

/// The faults that members, including this node, report in their heartbeats.
fn impaired_nodes(snapshot: &Snapshot<'_>, emit: Emit<'_>) -> fmt::Result {
    let status = snapshot.status;
    let mut tell = |trouble: Trouble, grace_ms: u64, has_it: &dyn Fn(&NodeStatus) -> bool| {
        let nodes: NodeSet =
            status.nodes.iter().filter(|node| node.member && node.alive && has_it(node)).map(|node| node.id).collect();
        match nodes.is_empty() {
            true => Ok(()),
            false => emit(
                trouble.after(grace_ms).of_nodes(nodes),
                format_args!("{} on {}", trouble.meaning(), some_nodes(snapshot, nodes)),
            ),
        }
    };
    let has_disks = |node: &NodeStatus| node.flags.contains(NodeFlags::DATA_OK) && node.disks.unreachable.is_empty();
    tell(Trouble::PeerDisk, BRIEF_MS, &|node| node.id != status.node && !has_disks(node))?;
    tell(Trouble::HeartbeatPath, BRIEF_MS, &|node| snapshot.agent.on_one_network.contains(node.id))?;
    // Heuristics that fail set the second flag too, and have a reason of their own.
    let is_silent = |node: &NodeStatus| node.flags.contains(NodeFlags::UPLINK_SILENT | NodeFlags::SCORE_OK);
    tell(Trouble::Network, RETRIED_MS, &|node| node.flags.contains(NodeFlags::UPLINK_DOWN) || is_silent(node))?;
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
    let mut counted = Troubles::NONE;
    // This closure cannot fail.
    let _ = reasons(snapshot, &mut |reason, _| {
        if snapshot.agent.lasting.has(reason) {
            counted.insert(reason.trouble);
        }
        Ok(())
    });
    counted
}

/// The verdict and its gravest reasons in one line: `degraded: node2 is offline`. If nothing counts, the pending
/// reasons are named, so that `ok` does not contradict the lines below it.
pub struct Verdict<'a>(pub &'a Snapshot<'a>);

impl Display for Verdict<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (health, mut named) = (counted(self.0).health(), 0);
        f.write_str(health.as_str())?;
        for rank in [Health::Critical, Health::Degraded] {
            reasons(self.0, &mut |reason, clause| {
                if reason.trouble.health() != rank || !(health == Health::Ok || self.0.agent.lasting.has(reason)) {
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

/// Knows for how long each subject has had each kind of trouble without a break.
#[derive(Debug, Clone)]
pub struct Onsets {
    /// Valid for the subjects in `present`.
    since_ms: [[u64; u64::BITS as usize]; Trouble::ALL.len()],
    present: Subjects,
    lasting: Subjects,
}

impl Onsets {
    /// Before the first look.
    pub const NONE: Onsets = Onsets { since_ms: [[0; _]; _], present: Subjects::NONE, lasting: Subjects::NONE };

    /// The subjects that have outlasted a grace time. One stays so until its trouble is gone, even if the grace time
    /// grows, as it does when a node that has failed is booting again.
    pub const fn lasting(&self) -> Subjects {
        self.lasting
    }

    /// Takes a look at this snapshot.
    pub fn update(&mut self, snapshot: &Snapshot<'_>) {
        let (mut present, mut lasting, now_ms) = (Subjects::NONE, Subjects::NONE, snapshot.agent.now_ms);
        // This closure cannot fail.
        let _ = reasons(snapshot, &mut |reason, _| {
            for (index, one) in reason.each() {
                let since_ms = &mut self.since_ms[reason.trouble as usize][index];
                if !self.present.has(one) {
                    *since_ms = now_ms;
                }
                present.insert(one);
                if self.lasting.has(one) || now_ms >= *since_ms + reason.grace_ms {
                    lasting.insert(one);
                }
            }
            Ok(())
        });
        (self.present, self.lasting) = (present, lasting);
    }
}
