//! A change of the configuration, from its draft to its outcome.

pub(crate) mod apply;
pub mod base;
pub(crate) mod disks;
pub mod draft;
pub(crate) mod dropped;
pub mod format;
pub(crate) mod heuristics;
pub(crate) mod local;
pub(crate) mod outcome;
pub(crate) mod plan;
pub mod preview;
pub(crate) mod running;
pub(crate) mod texts;
pub(crate) mod version;
mod wwids;
