//! Keeps this node from writing to the devices of the services that it does not own. The rules X1 to X8 are in
//! docs/internals/protocol/guards.md.
//!
//! Any work on a device may hang, and a claim ends with its process. So the guards have a process of their own, the
//! [`keeper`]. The agent tells it what to guard ([`wishes`]), and operations and commands send it [`requests`].

pub mod client;
mod devices;
mod directories;
mod fstab;
pub mod keeper;
mod labels;
mod operation;
mod released;
pub mod requests;
mod service;
mod table;
pub mod wishes;
mod writers;

pub use devices::overlap_between;
pub(super) use operation::{has_flag, is_anothers, is_up, release, restore, verify};
