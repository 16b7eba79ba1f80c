//! Runs a kit on Linux, under QEMU or libvirt: a VM for each node, one for the storage, and a switch.

mod check;
pub mod console;
mod create;
pub mod daemon;
mod domain;
mod faults;
pub mod hypervisor;
mod libvirt;
pub mod place;
mod proof;
pub mod qemu;
mod record;
pub mod script;
pub mod serial;
mod services;
pub mod site;
mod start;
pub mod storage;
pub mod switch;
mod update;
mod user;
mod verb;
pub mod web;

pub use create::Choices;
pub use faults::REPORT;
pub use site::Site;
pub use verb::Verb;
