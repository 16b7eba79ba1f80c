//! L2: the health, which is the one list of all that is wrong with the cluster as this node sees it. `status` with its
//! alarms and warnings, the page, the gauges, the hooks and `quorate check` all show this list, and the simulator
//! compares it with its world. The sentences are in `ui::messages::health`.
//!
//! Reasons follow from the present state, never from events. Moves, reboots and failovers pass through states that
//! would be faults if they lasted, so each reason has a grace time. Until that is over it is *pending*, and pages
//! nobody. A pending *outage* makes the verdict `degraded` all the same. docs/guide/alerts.md has an entry for each.

mod assess;
mod facts;
mod kinds;
mod onsets;

pub use assess::{PLANNED_MS, assess, state};
pub use facts::{Facts, HostState};
pub use kinds::{Reason, Severity, Subjects, Trouble, Troubles};
pub use onsets::Onsets;
