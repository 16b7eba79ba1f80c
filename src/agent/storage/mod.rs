//! The threads that send commands to the quorum disk and the data disks.

pub(crate) mod binding;
pub(crate) mod data_disks;
pub(crate) mod devices;
pub(crate) mod disks;
pub(super) mod key_watch;
pub(super) mod logins;
pub(super) mod multipath;
mod outage;
mod reader;
pub(crate) mod signing;
mod withdrawer;
