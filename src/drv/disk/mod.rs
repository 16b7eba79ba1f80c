//! Block devices: reads and writes, reservations by SCSI and NVMe, multipath, and finding a disk by its name.

pub mod block;
mod census;
pub(crate) mod claim;
pub(crate) mod config_area;
pub mod emu;
pub(crate) mod failover;
pub(crate) mod ioc_pr;
pub(crate) mod iscsi;
pub(crate) mod label;
pub(crate) mod login;
pub(crate) mod medium;
pub(crate) mod multipath;
pub mod nvme;
pub(crate) mod place;
pub mod qdisk;
pub(crate) mod scan;
pub(crate) mod sg;
pub(crate) mod wwid;
