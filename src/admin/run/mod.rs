//! Shows a plan, asks, and carries it out.

pub(crate) mod consent;
pub(crate) mod disk_test;
pub mod report;
pub(crate) mod rolling;
pub(crate) mod steps;
pub(crate) mod working_directory;
