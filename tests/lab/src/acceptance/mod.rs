//! The acceptance run.

pub mod last_man;
pub mod split;
pub mod steps;
