//! The lockspaces as shown in the status: the core's state combined with the kernel's recovery progress.

use heapless::Vec;

use super::spaces::Spaces;
use crate::base::limits::SPACES_MAX;
use crate::cluster::Node;
use crate::cluster::lockspaces::{Activity, SpaceStatus, WaitingFor};
use crate::ui::{SpaceFacts, SpaceState, SpaceWait};

/// All lockspaces that this node's kernel is in, joining or leaving.
pub fn gather(node: &Node, kernel: Option<&Spaces>) -> Vec<SpaceFacts, SPACES_MAX> {
    let entries = kernel.map(Spaces::states).unwrap_or_default();
    let spaces = node.spaces_status();
    spaces
        .into_iter()
        .map(|(space, waits)| {
            let entry = entries.iter().find(|entry| entry.name == space.name);
            let recovering = entry.is_some_and(|entry| !entry.progress.is_done());
            SpaceFacts {
                name: space.name,
                id: space.name.id(),
                members: space.members,
                change: (space.change.view.epoch, space.change.number),
                state: state(space.activity, recovering),
                waits: waits_for(node, &space, waits),
                since_ms: space.since_ms,
                error: space.error,
                unfenced: entry.and_then(|entry| entry.unfenced),
            }
        })
        .collect()
}

fn state(activity: Activity, recovering: bool) -> SpaceState {
    match activity {
        Activity::Entering => SpaceState::Entering,
        Activity::Starting => SpaceState::Starting,
        Activity::Running if recovering => SpaceState::Recovering,
        Activity::Running => SpaceState::Running,
        Activity::Stopping => SpaceState::Stopping,
        Activity::Stopped => SpaceState::Stopped,
        Activity::Leaving => SpaceState::Leaving,
    }
}

/// The condition that a lockspace waits for. Only the coordinator knows which nodes are outstanding; other nodes can only report
/// their own kernel or the coordinator.
fn waits_for(node: &Node, space: &SpaceStatus, waits: Option<WaitingFor>) -> Option<SpaceWait> {
    match waits {
        Some(WaitingFor::Reports(nodes)) => return Some(SpaceWait::Report(nodes)),
        Some(WaitingFor::ToStop(nodes)) => return Some(SpaceWait::ToStop(nodes)),
        Some(WaitingFor::ToStart(nodes)) => return Some(SpaceWait::ToStart(nodes)),
        Some(WaitingFor::Quorum) => return Some(SpaceWait::Quorum),
        Some(WaitingFor::Release) => return Some(SpaceWait::Release),
        None => {}
    }
    match space.activity {
        Activity::Running => None,
        Activity::Starting | Activity::Stopping => Some(SpaceWait::Kernel),
        Activity::Entering | Activity::Stopped | Activity::Leaving => {
            let coordinator = node.coordinator().filter(|coordinator| *coordinator != node.id());
            coordinator.map(SpaceWait::Coordinator)
        }
    }
}
