//! POSIX locks: the real `cluster::plocks` on simulated hosts, with checkers of their own.
//!
//! ```text
//! cargo xtask sim --plocks --seeds 10000     dense worlds with synthetic views
//! cargo xtask sim --plocks --seed 17         the trace of one of them
//! ```
//!
//! | file | content |
//! |---|---|
//! | `heap` | memory for the state machine |
//! | `ledger` | the checkers: who believes to hold which bytes, and who may hold them |
//! | `kernel` | the manners of fs/dlm/plock.c |
//! | `host` | a kernel, and the thread that serves it |
//! | `hosts` | all hosts, their network and their clock |
//! | `users` | random processes |
//! | `views` | synthetic views |
//! | `dense` | random worlds with such views |
//! | `command` | their command line |
//!
//! `world::plocks` runs the same hosts under the views of the real core.

mod command;
pub mod dense;
mod heap;
mod host;
mod hosts;
mod kernel;
mod ledger;
mod users;
mod views;

pub use command::command;
pub use hosts::Hosts;
pub use kernel::{GREEDY, WAITS};
pub use ledger::{Ticket, Totals};
pub use users::{LOCKSPACES, Users, draw_limits, lock_of};
pub use views::Cluster;
