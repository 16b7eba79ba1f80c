//! The states and results of rgmanager, the service manager of RHCS, which scripts know by word and by number.

use super::requests;
use super::row::{Condition, Row};
use crate::base::service::Obstacle;
use crate::cluster::services::ServiceRefused;
use crate::ui::input::request::ServiceCommand;
use crate::ui::snapshot::Snapshot;

/// A number of rgmanager, and its words. Results were negative there, and appear here as the exit codes that they gave.
pub type Code = (u8, &'static str);

/// The request was carried out.
pub const SUCCESS: Code = (0, "Success");
/// It has failed for a reason without a number of its own.
pub const FAILURE: Code = (255, "Failure");
/// This node has no quorum.
pub const NO_QUORUM: Code = (247, "Operation requires quorum");
const NO_NODE: Code = (244, "Target node dead / nonexistent");

const STOPPED: Code = (110, "stopped");
const FAILED: Code = (114, "failed");
/// rgmanager's number for a service of which it knew nothing yet.
const UNKNOWN: Code = (115, "unknown");
const RECOVERABLE: Code = (117, "recoverable");
const DISABLED: Code = (119, "disabled");
/// The states for which `clustat -s` exits with their number.
pub const DOWN: [Code; 4] = [STOPPED, FAILED, RECOVERABLE, DISABLED];

/// The nearest state of rgmanager. Its `failed` waited for an operator, and its `stopped` did not.
pub const fn state(condition: Condition) -> Code {
    match condition {
        Condition::Starting => (111, "starting"),
        Condition::Running | Condition::Silent | Condition::Unchecked => (112, "started"),
        Condition::Stopping => (113, "stopping"),
        Condition::Waiting => STOPPED,
        Condition::Unknown => UNKNOWN,
        Condition::Stuck | Condition::Found | Condition::Conflict => FAILED,
        Condition::Failed => RECOVERABLE,
        Condition::Stopped | Condition::Repair => DISABLED,
    }
}

/// The exit code of `clustat -s`.
pub fn status_code(name: &str, snapshot: &Snapshot<'_>) -> u8 {
    match Row::named(snapshot, name).map(|row| state(row.condition())) {
        Some(state) if snapshot.status.quorate && DOWN.contains(&state) => state.0,
        Some(state) if snapshot.status.quorate && state != UNKNOWN => 0,
        _ => 1,
    }
}

/// The result with which `clusvcadm` refuses the command, or `SUCCESS`.
pub fn verdict(command: &ServiceCommand, snapshot: &Snapshot<'_>) -> Code {
    if command.service.and_then(|name| Row::named(snapshot, name.as_str())).is_none() {
        return (252, "Service does not exist");
    }
    match requests::check(command, snapshot) {
        // A script would take the success of a stop on this node alone for that of the whole cluster.
        Ok(_) if !snapshot.status.quorate => NO_QUORUM,
        Ok(_) => SUCCESS,
        Err(ServiceRefused::NoQuorum) => NO_QUORUM,
        Err(
            ServiceRefused::Pending
            | ServiceRefused::NoDisk(_)
            | ServiceRefused::Silent(_)
            | ServiceRefused::Unheard(_)
            | ServiceRefused::NotStopped
            | ServiceRefused::NoDevices
            | ServiceRefused::Held(_)
            | ServiceRefused::Impeded(_)
            | ServiceRefused::Tainted(_),
        ) => (250, "Temporary failure; try again"),
        Err(ServiceRefused::Frozen) => (245, "Failure: Service is frozen"),
        Err(ServiceRefused::Unknown | ServiceRefused::Cannot(_, Obstacle::NotMember)) => NO_NODE,
        Err(ServiceRefused::Cannot(..) | ServiceRefused::NowhereElse) => (241, "Service not runnable"),
        Err(ServiceRefused::Conflict) => (255, "Failure: Service is in conflict; check its data, then enable it"),
        Err(ServiceRefused::NotOutdated) => FAILURE,
    }
}
