//! Services that fail over: each runs on one node at a time, and is made of resources that are started in order.

use core::net::IpAddr;

use heapless::{String, Vec};
use serde::{Deserialize, Serialize};

use crate::base::limits::{COMMAND_BYTES_MAX, INTERFACE_BYTES_MAX, NAME_BYTES_MAX, PATH_BYTES_MAX, RESOURCES_MAX};
use crate::base::{NodeId, ServiceSet};

/// Maximum length of a service's list of preferred nodes.
pub const PREFERRED_MAX: usize = 16;

/// A service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// Its name.
    pub name: String<NAME_BYTES_MAX>,
    /// The nodes that may run it, the preferred one first; empty: any node.
    pub nodes: Vec<NodeId, PREFERRED_MAX>,
    /// Move back to a preferred node when it rejoins.
    pub failback: bool,
    /// Services that never run on the same node.
    pub apart_from: ServiceSet,
    /// The service has external side effects that must not be duplicated and that fencing cannot stop.
    pub outside: bool,
    /// Number of local restarts within `restart_window_ms` before it moves to another node.
    pub restarts: u16,
    /// See `restarts`.
    pub restart_window_ms: u32,
    /// Started in this order, stopped in reverse.
    pub resources: Vec<Resource, RESOURCES_MAX>,
}

/// A resource of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resource {
    /// The resource itself.
    pub kind: Kind,
    /// Start timeout.
    pub start_ms: u32,
    /// Stop timeout.
    pub stop_ms: u32,
    /// Time between two checks.
    pub check_ms: u32,
    /// Check timeout.
    pub check_timeout_ms: u32,
}

/// The kinds of resources.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// An LVM volume group, active on one node.
    Lvm(String<PATH_BYTES_MAX>),
    /// A file system that one node mounts.
    Mount {
        /// The device.
        device: String<PATH_BYTES_MAX>,
        /// The mount point.
        directory: String<PATH_BYTES_MAX>,
        /// Its type.
        file_system: String<NAME_BYTES_MAX>,
        /// Options as for mount(8).
        options: String<PATH_BYTES_MAX>,
    },
    /// An address that moves with the service.
    Address {
        /// The address.
        address: IpAddr,
        /// Its prefix length.
        prefix: u8,
        /// The network interface; `None` selects the one with an address in the same subnet.
        interface: Option<String<INTERFACE_BYTES_MAX>>,
    },
    /// A systemd unit.
    Unit(String<PATH_BYTES_MAX>),
    /// An OCF resource agent.
    Agent {
        /// Provider and type, as in `heartbeat:apache`.
        agent: String<PATH_BYTES_MAX>,
        /// `name=value` pairs, separated by NULs.
        parameters: String<COMMAND_BYTES_MAX>,
    },
    /// A program that takes `start`, `stop` and `status` as its last argument, as an init script does: path and
    /// arguments, with a NUL between them.
    Program(String<COMMAND_BYTES_MAX>),
    /// A TCP port that accepts connections while the service runs, for a load balancer's probe.
    Port(u16),
}
