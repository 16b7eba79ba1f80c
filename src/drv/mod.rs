//! L3: access to files, sockets, devices and kernel interfaces. No decisions are made here.
//!
//! `sys` is the only module of the product that contains `unsafe`.

pub mod arena;
pub mod block;
pub mod boot;
pub mod clock;
pub mod config_area;
pub mod dlm;
pub mod emu;
pub mod file_error;
pub mod ioc_pr;
pub mod kmsg;
pub mod lock_file;
pub mod misc;
pub mod mount;
pub mod multipath;
pub mod neighbours;
pub mod nvme;
pub mod ping;
pub mod plock;
pub mod probe;
pub mod process;
pub mod program;
pub mod qdisk;
pub mod reset;
pub mod root;
pub mod rtnetlink;
pub mod scan;
pub mod serial;
pub mod sg;
pub mod sys;
pub mod terminal;
pub mod udp;
pub mod uevent;
pub mod watchdog;
pub mod wwid;
pub mod zone;

pub use emu::EmuDisk;
pub use sg::SgDisk;
