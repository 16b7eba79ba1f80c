//! Services that fail over: each runs on one member at a time. docs/internals/protocol/services.md has the rules, V1 to
//! V7 and S1 to S10.
//!
//! ```text
//! planner (on the coordinator) -- plan --> supervisor (on every member) -> one instance per service -> resources
//!            ^---- overview <-- reports -------+
//! ```
//!
//! Two members never hold one service, because plans advance in lockstep:
//!
//! - A member starts a service only by the latest plan that it knows of the view that it follows. It reports the
//!   service as held from before the first start until the last stop has succeeded.
//! - The planner makes the next plan only when every member has reported for the present one. It names a new owner
//!   only if the present plan names none, and no other member holds the service.
//! - Both happen only under an active view, so all nodes that do not report are fenced.
//! - After a disk fault a node is *tainted*: its writes may outlive its stop. Only that node may start the service,
//!   until it is fenced or its disks have worked for a while.
//!
//! A move, step by step: a view records the target. All other members probe the service again, and are `Unknown`
//! meanwhile, so the owner keeps its order to run. If the target can run the service, the next plan says stop. When the
//! owner has stopped it, the plan after that names the target.

mod context;
mod displaced;
mod exchange;
pub(super) mod glue;
mod instance;
mod losses;
mod overview;
pub(super) mod placement;
mod planner;
mod probation;
mod probes;
mod renames;
mod rules;
pub mod spec;
mod supervisor;

pub use context::{Context, Effects};
pub use exchange::Services;
pub use instance::Supervised;
pub use losses::{Loss, NoPlace};
pub use overview::{Overview, Reports, ServiceRefused, StuckNotReset, TaintedNotReset};
pub use probation::{Cause, Evidence, Exception, Probation, Setback, Verdict};
