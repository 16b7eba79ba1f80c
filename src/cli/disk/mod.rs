//! The commands that use a disk directly, and need no agent.

pub(crate) mod check_disk;
pub(crate) mod pr;
pub mod qdisk;
