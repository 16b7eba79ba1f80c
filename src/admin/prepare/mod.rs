//! The planners, which turn surveys into problems and steps without any I/O.

pub(crate) mod amend;
pub(crate) mod checks;
pub(crate) mod choices;
pub(crate) mod disk_tests;
pub(crate) mod dlm_guard;
pub mod goal;
pub(crate) mod joiners;
pub(crate) mod multipath;
pub(crate) mod outages;
pub(crate) mod owners;
pub(crate) mod probe;
pub(crate) mod removal;
pub(crate) mod storage;
pub(crate) mod system;
pub(crate) mod volumes;
pub mod wishes;
