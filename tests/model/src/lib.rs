//! An exhaustive search of quorate's rules in small clusters: agreement on views, the qdisk, fencing, and the loss of
//! memory by reboots.
//!
//! The rules are written a second time, as steps of an abstract cluster, with the core's own types, order of views and
//! vote counting. docs/internals/model.md says what is left out and why.

mod check;
pub mod data_disk;
mod disks;
mod fencing;
pub mod growth;
mod learn;
pub mod lockspaces;
pub mod model;
pub mod orderings;
mod prepare;
pub mod proposals;
mod propose;
mod register;
pub mod regressions;
pub mod report;
mod reregister;
pub mod rivals;
pub mod rules;
mod same_lun;
pub mod scenarios;
pub mod search;
pub mod services;
pub mod state;
pub mod target;
pub mod verdict;
mod world;

pub use search::{Limits, Outcome, search};
