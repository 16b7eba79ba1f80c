//! The test of a disk's reservations, as far as it never opens the disk.

pub(crate) mod answer;
pub(crate) mod check;
pub mod report;
pub(crate) mod trials;
