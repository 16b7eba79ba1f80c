//! L2: the core. It decides on membership, votes and fencing. [`Node::step`] takes one event and returns actions; it
//! has no side effects.
//!
//! | directory | content | may change |
//! |---|---|---|
//! | `state` | what this node knows and has promised | each part, only itself |
//! | `rules` | what is allowed | nothing |
//! | `policy` | who acts, and when | its own timers |
//! | `node` | the wiring: it asks `policy`, then `rules`, and applies the result | everything |
//!
//! To judge whether data is safe, read docs/internals/PROTOCOL.md, then `rules` and `votes` for the conditions,
//! `node::activation` for their order, and `state::disks` for the registration and the drain. Neither `policy` nor
//! `status` matters for that. `lockspaces`, `services` and `plocks` are machines of their own that follow the views.
//!
//! Terms used in all modules (docs/internals/PROTOCOL.md has the others):
//!
//! - *Warm*: this incarnation has been a member of a committed view, so it remembers all its promises. *Cold*: it has
//!   not, and may have forgotten promises in a reboot.
//! - *Victim*: an evicted incarnation that is not proven fenced yet.
//! - *Base*: the view that a new one follows.
//! - A view *evicts* every incarnation that it knows and does not have as a member. Keys of these are preempted.
//! - *Leadership check*: the coordinator confirms that its view is still the newest (`state::proposer`).
//! - *Cycle*: a write of this node's slot, and then a read of the whole quorum disk (`state::qdisk`).
//! - *Flags*: what a node says about itself in its heartbeats and its slot (`disk::NodeFlags`).

mod cx;
pub mod event;
#[cfg(test)]
mod fixture;
pub mod leaving;
pub mod lockspaces;
mod node;
pub mod plocks;
mod policy;
pub mod requests;
mod rules;
pub mod services;
mod state;
pub mod status;
mod step;
pub mod trace;
pub mod votes;

pub use event::{Action, Actions, Boot, Event, Settings};
pub use node::Node;
pub use policy::detector::PAUSE_MS_MAX;
pub use policy::outage::{BLIND_TIE_MS, HOLD_DOWN_MS};
