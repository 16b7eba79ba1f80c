//! Frames to and from the other nodes.

pub(crate) mod cards;
pub(crate) mod gossip;
pub(crate) mod mismatches;
pub(crate) mod peers;
pub mod uplink;
