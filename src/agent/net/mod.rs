//! Frames to and from the other nodes.

pub mod mismatches;
pub mod peers;
