//! The lockspaces as shown in the status: the core's state combined with the kernel's recovery progress.

use heapless::Vec;

use super::lockspaces::Lockspaces;
use crate::base::limits::LOCKSPACES_MAX;
use crate::cluster::Node;
use crate::cluster::lockspaces::{Activity, LockspaceStatus, WaitingFor};
use crate::ui::{LockspaceInfo, LockspaceState, LockspaceWait};

/// All lockspaces that this node's kernel is in, joining or leaving.
pub fn gather(node: &Node, kernel: Option<&Lockspaces>) -> Vec<LockspaceInfo, LOCKSPACES_MAX> {
    let entries = kernel.map(Lockspaces::states).unwrap_or_default();
    let lockspaces = node.lockspaces_status();
    lockspaces
        .into_iter()
        .map(|(lockspace, waits)| {
            let entry = entries.iter().find(|entry| entry.name == lockspace.name);
            let recovering = entry.is_some_and(|entry| !entry.progress.is_done());
            LockspaceInfo {
                name: lockspace.name,
                id: lockspace.name.id(),
                members: lockspace.members,
                change: (lockspace.change.view.sequence, lockspace.change.number),
                state: state(lockspace.activity, recovering),
                waits: waits_for(node, &lockspace, waits),
                since_ms: lockspace.since_ms,
                error: lockspace.error,
                unfenced: entry.and_then(|entry| entry.unfenced),
            }
        })
        .collect()
}

fn state(activity: Activity, recovering: bool) -> LockspaceState {
    match activity {
        Activity::Entering => LockspaceState::Entering,
        Activity::Starting => LockspaceState::Starting,
        Activity::Running if recovering => LockspaceState::Recovering,
        Activity::Running => LockspaceState::Running,
        Activity::Stopping => LockspaceState::Stopping,
        Activity::Stopped => LockspaceState::Stopped,
        Activity::Leaving => LockspaceState::Leaving,
    }
}

/// The condition that a lockspace waits for. Only the coordinator knows which nodes are outstanding; other nodes can
/// only report their own kernel or the coordinator.
fn waits_for(node: &Node, lockspace: &LockspaceStatus, waits: Option<WaitingFor>) -> Option<LockspaceWait> {
    if !lockspace.held_for.is_empty() {
        return Some(LockspaceWait::Off(lockspace.held_for));
    }
    match waits {
        Some(WaitingFor::Reports(nodes)) => return Some(LockspaceWait::Report(nodes)),
        Some(WaitingFor::ToStop(nodes)) => return Some(LockspaceWait::ToStop(nodes)),
        Some(WaitingFor::ToStart(nodes)) => return Some(LockspaceWait::ToStart(nodes)),
        Some(WaitingFor::Link(nodes)) => return Some(LockspaceWait::Link(nodes)),
        Some(WaitingFor::Quorum) => return Some(LockspaceWait::Quorum),
        Some(WaitingFor::Activation) => return Some(LockspaceWait::Activation),
        None => {}
    }
    match lockspace.activity {
        Activity::Running => None,
        Activity::Starting | Activity::Stopping => Some(LockspaceWait::Kernel),
        Activity::Entering | Activity::Stopped | Activity::Leaving => {
            let coordinator = node.coordinator().filter(|coordinator| *coordinator != node.id());
            coordinator.map(LockspaceWait::Coordinator)
        }
    }
}
