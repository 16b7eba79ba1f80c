//! L3: access to files, sockets, devices and kernel interfaces. No decisions are made here.
//!
//! `sys` is the only module of the product that contains `unsafe`.

pub(crate) mod arena;
pub mod disk;
pub(crate) mod dlm;
pub(crate) mod file_error;
pub mod mount;
pub mod net;
pub mod os;
pub mod probe;
pub mod sys;

pub use disk::emu::EmuDisk;
pub use disk::sg::SgDisk;
