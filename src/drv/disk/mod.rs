//! Block devices: reads and writes, reservations by SCSI and NVMe, multipath, and finding a disk by its name.

pub mod block;
pub mod config_area;
pub mod emu;
pub mod ioc_pr;
pub mod multipath;
pub mod nvme;
pub mod qdisk;
pub mod scan;
pub mod sg;
pub mod wwid;
