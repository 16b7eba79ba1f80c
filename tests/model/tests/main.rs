//! The model's tests, as one program.

mod caps;
mod data_disk;
mod growth;
mod regressions;
mod rivals;
mod target;
