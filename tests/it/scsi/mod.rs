//! Persistent reservations: their bytes, and the model of a target.

mod emulated;
mod golden;
mod target;
