//! L2: the core. It decides on membership, votes and fencing. [`Node::step`] takes one event and returns actions; it
//! has no side effects.
//!
//! To follow a view from its proposal to its release, read these modules in order:
//!
//! 1. `turn`: which node proposes if there is no coordinator, and when.
//! 2. `prepare`: the proposer wins a term.
//! 3. `next_view`: the contents of its view.
//! 4. `propose`: a quorum accepts the view, and it is committed.
//! 5. `fencing`: the victims are fenced, the disks prove it, and the view is released.
//! 6. `joiners`: the coordinator confirms the registrations of the members.
//! 7. `member`: a member registers, and opens its gate.
//!
//! Terms used in all modules (docs/PROTOCOL.md has the others, the rules, and their reasons):
//!
//! - *Warm*: this incarnation has been a member of a committed view, so it remembers all its promises. *Cold*: it has
//!   not, and may have forgotten promises in a reboot.
//! - *Victim*: an evicted incarnation that is not proven fenced yet.
//! - *Base*: the view that a new one follows.
//! - A view *condemns* every incarnation that it knows and does not have as a member. Keys of these are preempted.
//! - *Fresh check*: the coordinator confirms that its view is still the newest (`check`).
//! - *Cycle*: a write of this node's slot, and then a read of the whole quorum disk (`qdisk`).
//! - *Standing*: what a node says about itself in its heartbeats and its slot (`disk::Standing`).

mod aborts;
mod acceptor;
mod acceptor_state;
mod check;
mod clones;
mod data;
mod data_answers;
mod data_traffic;
mod drain;
mod earlier_key;
pub mod event;
mod fencing;
mod flapping;
mod foreign_keys;
mod heartbeat;
mod incarnation;
mod isolation;
mod joiners;
mod liveness;
pub mod lockspaces;
mod member;
mod named_configs;
mod next_view;
pub mod node;
mod operator;
pub mod patience;
mod peers;
pub mod plocks;
mod prepare;
mod propose;
mod proposer_state;
mod qdisk;
mod qdisk_traffic;
mod quorum;
mod reconfigure;
mod repair;
pub mod requests;
mod reregister;
mod returned_keys;
mod same_lun;
mod service_traffic;
pub mod services;
mod silence;
mod space_traffic;
pub mod status;
mod step;
pub mod trace;
mod turn;
pub mod votes;
mod watchdog;

pub use event::{Action, Actions, Boot, Event, Settings};
pub use isolation::ISOLATION_MS;
pub use node::Node;
