//! A change of the configuration, from its draft to its outcome.

pub(crate) mod apply;
pub(crate) mod disks;
pub mod format;
pub(crate) mod heuristics;
pub(crate) mod local;
pub(crate) mod numbering;
pub mod preview;
pub(crate) mod running;
pub(crate) mod version;
pub mod wwids;
