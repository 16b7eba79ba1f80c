//! Clusters of VMs on real SCSI and NVMe targets.

mod agent;
pub mod command;
pub mod console;
pub mod control;
pub mod distro;
mod fit;
pub mod gateway;
pub mod initiator;
pub mod lab;
pub mod line;
pub mod node;
pub mod open_iscsi;
pub mod qemu;
pub mod relay;
pub mod router;
pub mod shell;
pub mod switch;
pub mod target;

pub use xtask::qemu::toolbox;
