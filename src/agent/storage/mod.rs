//! The threads that send commands to the quorum disk and the data disks.

pub mod devices;
pub mod disks;
pub(super) mod multipath;
