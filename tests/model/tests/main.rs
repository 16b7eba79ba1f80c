//! The model's tests, as one program.

mod caps;
mod regressions;
mod target;
