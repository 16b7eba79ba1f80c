//! The model's tests, as one program.

mod caps;
mod data_disk;
mod regressions;
mod target;
