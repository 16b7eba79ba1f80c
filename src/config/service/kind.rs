//! The kinds of resources, and the command that checks one.

use core::net::IpAddr;

use heapless::String;
use serde::{Deserialize, Serialize};

use crate::base::CRC32C;
use crate::base::limits::{
    COMMAND_BYTES_MAX, INTERFACE_BYTES_MAX, NAME_BYTES_MAX, PARAMETERS_BYTES_MAX, PATH_BYTES_MAX, RESOURCES_BYTES_MAX,
};

/// The program that asks a daemon whether it works: path and arguments, with a NUL between them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckCommand(pub String<COMMAND_BYTES_MAX>);

impl CheckCommand {
    /// CRC-32C of the command.
    pub fn digest(&self) -> u32 {
        digest(self)
    }
}

/// CRC-32C of a service or of a part of one.
pub(super) fn digest(part: &impl Serialize) -> u32 {
    // A service is digested without its resources, and none of those is larger than all together.
    let mut bytes = [0; RESOURCES_BYTES_MAX];
    CRC32C.checksum(postcard::to_slice(part, &mut bytes).expect("the buffer has room for any service"))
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
        /// Its type; empty: it is detected.
        file_system: String<NAME_BYTES_MAX>,
        /// Options as for mount(8).
        options: String<PATH_BYTES_MAX>,
        /// Files that are deleted after mounting, relative to the mount point, separated by NULs.
        remove: String<PATH_BYTES_MAX>,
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
        /// The name of its instance; empty: that of the service, and its position there.
        name: String<NAME_BYTES_MAX>,
        /// `name=value` pairs, separated by NULs.
        parameters: String<PARAMETERS_BYTES_MAX>,
    },
    /// A program that takes `start`, `stop` and `status` as its last argument, as an init script does: path and
    /// arguments, with a NUL between them.
    Program(String<COMMAND_BYTES_MAX>),
    /// A TCP port that accepts connections while the service runs, for a load balancer's probe.
    Port(u16),
    /// Something that every node has, and that is only checked.
    Requires(Required),
}

/// A mount or a unit that a service requires of its node (rule S10).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Required {
    /// A mounted file system.
    Mount {
        /// The mount point, as the mount table names it.
        directory: String<PATH_BYTES_MAX>,
        /// Its type; empty: any.
        file_system: String<NAME_BYTES_MAX>,
    },
    /// An active systemd unit.
    Unit(String<PATH_BYTES_MAX>),
}

/// Do the two addresses agree in their first `prefix` bits?
pub fn in_network(ip: IpAddr, network: IpAddr, prefix: u8) -> bool {
    let common_bits = match (ip, network) {
        (IpAddr::V4(ip), IpAddr::V4(network)) => (ip.to_bits() ^ network.to_bits()).leading_zeros(),
        (IpAddr::V6(ip), IpAddr::V6(network)) => (ip.to_bits() ^ network.to_bits()).leading_zeros(),
        _ => return false,
    };
    common_bits >= prefix.into()
}

impl Kind {
    /// CRC-32C of the resource. An address is the same one with any prefix and on any interface.
    pub fn digest(&self) -> u32 {
        if let Kind::Address { address, .. } = self { digest(address) } else { digest(self) }
    }

    /// CRC-32C of the resource with all its settings. It is restarted when this changes.
    pub fn settings_digest(&self) -> u32 {
        digest(self)
    }

    /// The name under which a node must allow the resource, if it can run code. A mount can, by covering a system
    /// directory.
    pub fn approval(&self) -> Option<&str> {
        match self {
            Kind::Lvm(_) | Kind::Address { .. } | Kind::Port(_) | Kind::Requires(_) => None,
            Kind::Mount { directory: name, .. } | Kind::Unit(name) | Kind::Agent { agent: name, .. } => Some(name),
            Kind::Program(argv) => argv.split('\0').next(),
        }
    }

    /// A parameter of the resource, if it is the agent Filesystem.
    pub fn file_system_parameter(&self, name: &str) -> Option<&str> {
        let Kind::Agent { agent, parameters, .. } = self else { return None };
        let value = parameters.split('\0').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        value.filter(|_| agent.ends_with(":Filesystem"))
    }

    /// The directory on which it mounts or requires a file system; for a mount unit, the name of the unit.
    pub fn mount_point(&self) -> Option<&str> {
        match self {
            Kind::Mount { directory, .. } | Kind::Requires(Required::Mount { directory, .. }) => Some(directory),
            Kind::Unit(name) | Kind::Requires(Required::Unit(name)) if name.ends_with(".mount") => Some(name),
            _ => self.file_system_parameter("directory"),
        }
    }

    /// `kind` in the configuration.
    pub const fn as_str(&self) -> &'static str {
        match self {
            Kind::Lvm(_) => "lvm",
            Kind::Mount { .. } => "mount",
            Kind::Address { .. } => "address",
            Kind::Unit(_) => "unit",
            Kind::Agent { .. } => "agent",
            Kind::Program(_) => "program",
            Kind::Port(_) => "port",
            Kind::Requires(_) => "requires",
        }
    }

    /// True for resources through which clients find the service. Fencing does not stop them.
    pub fn is_endpoint(&self) -> bool {
        matches!(self, Kind::Address { .. } | Kind::Port(_))
    }
}
