//! An operator's request as the main loop carries it out: accepted, and with ids in place of names.

use crate::base::NodeId;
use crate::base::directives::ServiceRequest;
use crate::cluster::leaving::Manner;
use crate::ui::Snapshot;
use crate::ui::disk_changes::find_disk;
use crate::ui::input::request::{ApplyCommand, Request};
use crate::ui::refusal::refusal;
use crate::ui::services::requests;

/// `Request` describes each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Command {
    Fence(NodeId),
    /// The core also replaces a lost slot on this statement about its owner.
    ConfirmOff(NodeId),
    GiveUp(u8),
    Admit(NodeId),
    Dismiss,
    TestAlarm,
    ExpectPause {
        ms: u32,
    },
    Leave(Manner),
    Apply(ApplyCommand),
    ShutDown(Shutdown),
    Reset,
    Service(ServiceRequest),
}

/// The end of a machine whose node has left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shutdown {
    Reboot,
    Poweroff,
}

/// `None` if the request is refused.
pub fn resolve(request: Request, snapshot: &Snapshot<'_>) -> Option<Command> {
    if refusal(request, snapshot).is_some() {
        return None;
    }
    Some(match request {
        Request::Fence(name) => Command::Fence(snapshot.find(&name)?),
        Request::ConfirmOff(name) | Request::ReplaceSlot(name) => Command::ConfirmOff(snapshot.find(&name)?),
        Request::GiveUp(name) => Command::GiveUp(find_disk(snapshot.agent.cluster, name.as_str())?),
        Request::Admit(name) => Command::Admit(snapshot.find(&name)?),
        Request::Dismiss => Command::Dismiss,
        Request::TestAlarm => Command::TestAlarm,
        Request::ExpectPause(seconds) => Command::ExpectPause { ms: seconds * 1000 },
        Request::Leave => Command::Leave(Manner::IfHarmless),
        Request::LeaveNow => Command::Leave(Manner::Now),
        Request::LeaveForShutdown => Command::Leave(Manner::Shutdown),
        Request::Apply(command) => Command::Apply(command),
        Request::Reboot => Command::ShutDown(Shutdown::Reboot),
        Request::Poweroff => Command::ShutDown(Shutdown::Poweroff),
        Request::Reset => Command::Reset,
        Request::Service(command) => Command::Service(requests::resolve(&command, snapshot)?),
    })
}
