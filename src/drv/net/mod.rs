//! The network: datagrams, addresses, and announcements to neighbours.

pub mod firewall;
pub mod neighbours;
pub mod ping;
pub mod rtnetlink;
pub(crate) mod udp;
