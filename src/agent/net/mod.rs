//! Frames to and from the other nodes.

pub(crate) mod cards;
pub(crate) mod courier;
pub(crate) mod gossip;
mod large_frames;
pub(crate) mod mismatches;
pub(crate) mod peers;
pub mod uplink;
mod witness;
