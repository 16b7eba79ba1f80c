//! Which states are reasons, and after what time.

use super::facts::Facts;
use super::kinds::{Reason, Severity, Subjects, Trouble};
use crate::base::NodeSet;
use crate::base::directives::Flags;
use crate::base::limits::{HOOKS_MAX, SERVICES_MAX};
use crate::base::service::{Failure, Fault, Obstacle, Operation, State};
use crate::cluster::status::service::{Condition, ServiceStatus};
use crate::cluster::status::{DiskRole, NodeStatus, Stage, Waiting};
use crate::disk::NodeFlags;

/// The grace time of a fault. It covers a command that is repeated, and a path that comes a moment after the others.
const BRIEF_MS: u64 = 5_000;
/// The grace time of what is tried several times before it counts as working, as heuristics are after a boot.
/// It is also that of a service whose owner is paused.
const RETRIED_MS: u64 = 30_000;
/// The grace time of a service that waits for a place or is tried again, and of a node until it is admitted.
const START_MS: u64 = 120_000;
/// The grace time of planned work, such as a drain or a clean leave. It covers a reboot.
pub const PLANNED_MS: u64 = 600_000;

type Emit<'a> = &'a mut dyn FnMut(Reason);

/// Tells all reasons, pending or not.
pub fn assess(facts: &Facts<'_>, emit: &mut dyn FnMut(Reason)) {
    // The callers pass sets of nodes that may be empty.
    let emit = &mut |reason: Reason| {
        if reason.has_subjects() {
            emit(reason);
        }
    };
    let status = facts.status;
    if facts.host.has_left {
        // The rest of its status is that of a node without a cluster.
        emit(Trouble::NodeOffline.after(PLANNED_MS).of_nodes(NodeSet::of(status.node)));
        return notices(facts, emit);
    }
    data_disks(facts, emit);
    storage(facts, emit);
    if status.gate_open.is_some() {
        services(facts, emit);
        absent_nodes(facts, emit);
    }
    guards(facts, emit);
    impaired_nodes(facts, emit);
    fencing(facts, emit);
    agent(facts, emit);
    notices(facts, emit);
}

/// The verdict that people and programs see. `lasting`: see `Onsets::lasting`.
pub fn state(facts: &Facts<'_>, lasting: &Subjects) -> Severity {
    let mut state = Severity::Notice;
    assess(facts, &mut |reason| state = state.max(reason.weight(lasting)));
    state
}

/// The outages that `assess` does not tell at present, even if they exist. A node cannot see a service behind a broken
/// link, without quorum, or in the middle of a change of the configuration. All locks wait during a change of the view.
pub(super) fn hidden(facts: &Facts<'_>) -> Subjects {
    let mut hidden = Subjects::NONE;
    if !facts.status.quorate || facts.status.stage == Stage::Committed {
        hidden.insert(Trouble::LocksStalled.after(0));
        hidden.insert(Trouble::Lockspace.after(0));
        hidden.insert(Trouble::Recovery.after(0));
    }
    let mut hide = |index| hidden.insert(Trouble::ServiceDown.after(0).of_service(index));
    match &facts.services {
        None => (0..SERVICES_MAX).for_each(hide),
        Some(overview) => ServiceStatus::all(facts.status, overview)
            .filter(|service| service.condition() == Condition::Unknown)
            .for_each(|service| hide(service.index())),
    }
    hidden
}

/// Does this node have a shared file system, which waits for its disks and for each change of the view?
fn has_lockspaces(facts: &Facts<'_>) -> bool {
    facts.status.flags.contains(NodeFlags::HAS_LOCKSPACES)
}

fn data_disks(facts: &Facts<'_>, emit: Emit<'_>) {
    for disk in &facts.status.disks {
        let index = usize::from(disk.index);
        if disk.role == DiskRole::Active && !disk.usable {
            emit(Trouble::DataDisk.after(BRIEF_MS).of(index).outage_if(has_lockspaces(facts)));
        }
        if disk.role == DiskRole::Active && facts.host.disks_without_a_path.contains(index) {
            emit(Trouble::Paths.after(BRIEF_MS).of(index));
        }
        let grace_ms = match disk.role {
            DiskRole::Pending => START_MS,
            DiskRole::Active if facts.status.waits_for_its_users(index) => START_MS,
            DiskRole::Dropped if facts.host.configured_disks.contains(index) => 0,
            DiskRole::Removed if facts.status.nodes.iter().all(|node| node.member) => START_MS,
            // The holder keeps its key until the missing nodes are back.
            DiskRole::Removed => 0,
            DiskRole::Active | DiskRole::Dropped => continue,
        };
        emit(Trouble::DiskChange.after(grace_ms).of(index));
    }
    for index in facts.status.alarms.keys_left.iter() {
        emit(Trouble::KeyLeft.after(0).of(index));
    }
}

/// The longest time for which an ordinary fence blocks the others.
fn fence_ms(facts: &Facts<'_>) -> u64 {
    let queued_writes_ms = facts.status.active_disks().map(|disk| disk.queued_writes_ms).max().unwrap_or(0);
    facts.timing.suspect_ms() + u64::from(facts.timing.fence_timeout_ms) + u64::from(queued_writes_ms)
}

/// The reasons why this node cannot use the shared storage.
fn storage(facts: &Facts<'_>, emit: Emit<'_>) {
    let Facts { status, host, .. } = facts;
    if status.gate_open.is_none() || host.lacks_boot_marker {
        return emit(Trouble::NotJoined.after(START_MS).outage());
    }
    for index in (0..u64::BITS as usize).filter(|index| host.missing_mounts >> index & 1 == 1) {
        emit(Trouble::Mount.after(START_MS).of(index).outage());
    }
    if !status.quorate {
        return emit(Trouble::NoQuorum.after(fence_ms(facts)).outage());
    }
    if status.stage == Stage::Committed {
        let holds_up_locks = has_lockspaces(facts) || host.lockspace_waits;
        return emit(Trouble::ViewNotActive.after(fence_ms(facts)).outage_if(holds_up_locks));
    }
    if host.locks_are_stalled {
        emit(Trouble::LocksStalled.after(RETRIED_MS).outage());
    }
    if host.locks_are_scarce {
        emit(Trouble::Locks.after(BRIEF_MS));
    }
    if host.lockspace_waits {
        emit(Trouble::Lockspace.after(START_MS).outage());
    } else if host.awaits_recovery {
        emit(Trouble::Recovery.after(START_MS).outage());
    }
}

fn services(facts: &Facts<'_>, emit: Emit<'_>) {
    let Some(overview) = &facts.services else { return };
    let stuck = overview.all_outdated().filter(|(_, (_, state))| *state == State::Stuck);
    emit(Trouble::OldCopy.after(BRIEF_MS).of_nodes(stuck.map(|(node, _)| node).collect()));
    for service in ServiceStatus::all(facts.status, overview).filter(|it| it.condition() != Condition::Unknown) {
        if let Some(grace_ms) = grace_while_down_ms(&service) {
            emit(Trouble::ServiceDown.after(grace_ms).of_service(service.index()).outage_if(service.is_enabled()));
        }
        if service.is_enabled() {
            service_faults(&service, emit);
            standbys(&service, emit);
        }
    }
}

fn guards(facts: &Facts<'_>, emit: Emit<'_>) {
    for (index, flaws) in facts.host.guards.iter().enumerate() {
        if flaws.is_unguarded {
            emit(Trouble::Unguarded.after(BRIEF_MS).of_service(index));
        }
        if let Some(line) = flaws.fstab {
            let trouble = if line.fails_boot { Trouble::FstabFailsBoot } else { Trouble::FstabLine };
            emit(trouble.after(0).of_service(index));
        }
        if flaws.hides_files {
            emit(Trouble::HiddenFiles.after(0).of_service(index));
        }
        if flaws.has_open_mount_point {
            emit(Trouble::OpenMountPoint.after(0).of_service(index));
        }
    }
}

/// `None` if the service runs, or should not.
fn grace_while_down_ms(service: &ServiceStatus<'_>) -> Option<u64> {
    match service.condition() {
        Condition::Running => None,
        Condition::Unchecked | Condition::Stuck | Condition::Conflict | Condition::Failed => Some(BRIEF_MS),
        _ if !service.is_enabled() => None,
        Condition::Silent => Some(RETRIED_MS),
        // The time limits of its resources watch over a first attempt, and end it with a failure.
        Condition::Starting | Condition::Stopping if service.failed_on().is_empty() => Some(PLANNED_MS),
        _ => Some(START_MS),
    }
}

fn service_faults(service: &ServiceStatus<'_>, emit: Emit<'_>) {
    let index = service.index();
    if !service.failed_recently_on().is_empty() {
        emit(Trouble::ServiceFault.after(0).of_service(index));
    }
    let owner_warns = service.owner().is_some_and(|owner| service.warning(owner).is_some());
    if owner_warns && service.condition() == Condition::Running {
        // The freeze of a backup must page nobody.
        emit(Trouble::ServiceDown.after(START_MS).of_service(index).outage());
    }
    if !service.optional_fails_on().is_empty() {
        emit(Trouble::OptionalResource.after(BRIEF_MS).of_service(index));
    }
    if !service.nodes_with(|report| report.error_mark.is_some()).is_empty() {
        emit(Trouble::FileSystemErrors.after(0).of_service(index));
    }
    if service.is_pinned_beside_a_rival() {
        emit(Trouble::NotApart.after(BRIEF_MS).of_service(index));
    }
    if service.has(Flags::FROZEN) {
        emit(Trouble::Frozen.after(PLANNED_MS).of_service(index));
    }
    let strays = service.nodes_with(|report| report.is_stray() && report.is_certain());
    emit(Trouble::StrayCopy.after(BRIEF_MS).of_service(index).of_nodes(strays));
    let stranded = service.tainted().iter().filter(|node| service.stranded(*node).is_some());
    emit(Trouble::Stranded.after(BRIEF_MS).of_service(index).of_nodes(stranded.collect()));
}

/// The nodes that could not take a running service over.
fn standbys(service: &ServiceStatus<'_>, emit: Emit<'_>) {
    if service.condition() != Condition::Running {
        return;
    }
    let grace_of = |node| match service.obstacle(node) {
        None => match service.warning(node)? {
            // The probe is repeated, and will be an obstacle if it has no answer either.
            Failure { operation: Operation::Probe, fault: Fault::TimedOut, .. } => Some(PLANNED_MS),
            _ => Some(BRIEF_MS),
        },
        // The configuration wants it so, or the node has a reason of its own.
        Some(Obstacle::NotListed | Obstacle::Apart(_) | Obstacle::NotMember) => None,
        Some(Obstacle::NoDisk(_)) => Some(BRIEF_MS),
        Some(Obstacle::Failed(Failure { fault, .. })) if !fault.is_routine() => Some(BRIEF_MS),
        Some(_) => Some(PLANNED_MS),
    };
    let standbys = service.nodes_with(|_| true).without(service.holders());
    for grace_ms in [BRIEF_MS, PLANNED_MS] {
        let nodes = standbys.iter().filter(|node| grace_of(*node) == Some(grace_ms));
        emit(Trouble::Standby.after(grace_ms).of_service(service.index()).of_nodes(nodes.collect()));
    }
}

/// The other nodes that do not use the storage. One that is not known to have failed is probably booting.
fn absent_nodes(facts: &Facts<'_>, emit: Emit<'_>) {
    let status = facts.status;
    // A member that the coordinator hears is running, and may own a service. Nobody must be told to boot it.
    let unheard = status.bridged();
    if !unheard.is_empty() {
        let ends = unheard.union(NodeSet::of(status.node));
        emit(Trouble::BrokenLink.after(BRIEF_MS).of_nodes(ends).outage_if(has_service_out_of_sight(facts)));
    }
    let grace_of = |node: &NodeStatus| match (node.member, node.alive) {
        _ if node.id == status.node || unheard.contains(node.id) => None,
        (true, true) if node.flags.contains(NodeFlags::GATE_OPEN) => None,
        (true, false) => Some(BRIEF_MS),
        (false, _) if facts.host.failed_nodes.contains(node.id) => Some(0),
        _ => Some(PLANNED_MS),
    };
    for grace_ms in [0, BRIEF_MS, PLANNED_MS] {
        let nodes = status.nodes_with(|node| grace_of(node) == Some(grace_ms));
        // The view can still list a node whose next boot was heard for a moment.
        let is_listed = !nodes.intersection(status.out_of_earshot()).is_empty();
        let hides_a_service = is_listed && has_service_out_of_sight(facts);
        emit(Trouble::NodeOffline.after(grace_ms).of_nodes(nodes).outage_if(hides_a_service));
    }
}

/// Is there a service that should run, and of which this node knows nothing? The death of an owner looks like that
/// until the coordinator has noticed it too.
fn has_service_out_of_sight(facts: &Facts<'_>) -> bool {
    let Some(overview) = &facts.services else { return false };
    ServiceStatus::all(facts.status, overview).any(|it| it.is_enabled() && it.condition() == Condition::Unknown)
}

/// The faults that members, including this node, report in their heartbeats.
fn impaired_nodes(facts: &Facts<'_>, emit: Emit<'_>) {
    let status = facts.status;
    let mut tell = |trouble: Trouble, grace_ms: u64, has_it: &dyn Fn(&NodeStatus) -> bool| {
        let nodes = status.nodes_with(|node| node.member && node.alive && has_it(node));
        // Without their network, the locks hang.
        emit(trouble.after(grace_ms).of_nodes(nodes).outage_if(trouble == Trouble::LockNetwork));
    };
    let has_disks = |node: &NodeStatus| node.flags.contains(NodeFlags::DATA_OK) && node.disks.unreachable.is_empty();
    tell(Trouble::PeerDisk, BRIEF_MS, &|node| node.id != status.node && !has_disks(node));
    tell(Trouble::HeartbeatPath, BRIEF_MS, &|node| facts.host.on_one_network.contains(node.id));
    let with_broken_links = status.with_broken_links();
    tell(Trouble::BrokenLink, BRIEF_MS, &|node| with_broken_links.contains(node.id));
    tell(Trouble::LargeFrames, 0, &|node| facts.host.large_frames_lost.contains(node.id));
    let shares_locks = |node: &NodeStatus| (node.flags & status.flags).contains(NodeFlags::HAS_LOCKSPACES);
    tell(Trouble::LockNetwork, BRIEF_MS, &|node| facts.host.off_first_network.contains(node.id) && shares_locks(node));
    // Heuristics that fail set the second flag too, and have a reason of their own.
    let is_silent = |node: &NodeStatus| node.flags.contains(NodeFlags::UPLINK_SILENT | NodeFlags::SCORE_OK);
    tell(Trouble::Network, RETRIED_MS, &|node| node.flags.contains(NodeFlags::UPLINK_DOWN) || is_silent(node));
    let Some(qdisk) = status.qdisk else { return };
    // A quorum disk on the LUN of a data disk refuses a node until that is registered.
    let lacks = |node: &NodeStatus, flag| node.flags.contains(NodeFlags::GATE_OPEN) && !node.flags.contains(flag);
    // A lost path fails the data disks too. They take two timeouts to show that, and should have the first page.
    let qdisk_ms = BRIEF_MS + 2 * u64::from(facts.timing.io_timeout_ms);
    tell(Trouble::QuorumDisk, qdisk_ms, &|node| lacks(node, NodeFlags::QDISK_OK));
    tell(Trouble::Score, RETRIED_MS, &|node| lacks(node, NodeFlags::SCORE_OK));
    emit(Trouble::LostSlot.after(BRIEF_MS).of_nodes(qdisk.lost));
}

/// A fence that is due, that would fail, or that has not held.
fn fencing(facts: &Facts<'_>, emit: Emit<'_>) {
    let status = facts.status;
    emit(Trouble::Blocked.after(BRIEF_MS).of_nodes(status.blockers()).outage());
    let owners = status.nodes.iter().map(|node| node.returned_keys).fold(NodeSet::EMPTY, NodeSet::union);
    emit(Trouble::ReturnedKey.after(BRIEF_MS).of_nodes(owners));
    if status.alarms.has_open_login {
        emit(Trouble::OpenLogin.after(0));
    }
    emit(Trouble::KeptOut.after(BRIEF_MS).of_nodes(status.nodes_with(|node| node.kept_out_ms > 0)));
    if facts.host.has_unfenced_mount {
        emit(Trouble::Unfenced.after(BRIEF_MS));
    }
    // The key blocks this node already, which is a reason of its own.
    if matches!(status.waiting_for, Waiting::ForeignKey { .. }) {
        return;
    }
    for disk in status.active_disks().filter(|disk| disk.foreign_key.is_some()) {
        let trouble = if disk.foreign_key_blocks { Trouble::FenceBlocked } else { Trouble::ForeignKey };
        emit(trouble.after(BRIEF_MS).of(disk.index.into()));
    }
}

/// The faults of this agent and of its machine.
fn agent(facts: &Facts<'_>, emit: Emit<'_>) {
    let host = &facts.host;
    emit(Trouble::Mismatch.after(BRIEF_MS).of_nodes(host.mismatched));
    let change_ms = if facts.status.rivals_of_staged().is_empty() { RETRIED_MS } else { BRIEF_MS };
    for (is_present, reason) in [
        (facts.status.alarms.unfinished_steps > 0, Trouble::Bug.after(BRIEF_MS)),
        (facts.status.staged().is_some(), Trouble::ChangePending.after(change_ms)),
        (host.has_mount_without_panic, Trouble::NoPanic.after(BRIEF_MS)),
        (host.has_unknown_journal, Trouble::UnknownJournal.after(BRIEF_MS)),
        (host.in_kernel_domain, Trouble::Selinux.after(BRIEF_MS)),
        (host.root_disk_is_in_trouble, Trouble::RootDisk.after(RETRIED_MS)),
        (host.multipathd_is_unsafe, Trouble::Multipathd.after(BRIEF_MS)),
        (host.dlm_is_open, Trouble::OpenDlm.after(BRIEF_MS)),
        (host.has_example_key, Trouble::ExampleKey.after(0)),
        (host.boots_with_another_config, Trouble::NotInstalled.after(PLANNED_MS)),
        (host.runs_other_version || host.has_old_settings, Trouble::RebootDue.after(PLANNED_MS)),
    ] {
        if is_present {
            emit(reason);
        }
    }
    for hook in (0..HOOKS_MAX).filter(|hook| host.failed_hooks >> hook & 1 == 1) {
        emit(Trouble::HookFailed.after(0).of(hook));
    }
}

/// The limits of this cluster's fencing.
fn notices(facts: &Facts<'_>, emit: Emit<'_>) {
    let host = &facts.host;
    if host.is_emulated {
        emit(Trouble::Emulated.after(0));
    } else if host.lacks_watchdog {
        emit(Trouble::NoWatchdog.after(0));
    }
    if host.accepts_forgetful_targets && facts.status.active_disks().any(|disk| disk.persist == Some(false)) {
        emit(Trouble::ForgetsKeys.after(0));
    }
    if host.has_new_mac {
        emit(Trouble::NewMac.after(0));
    }
}
