//! Services that fail over: each runs on one node at a time, and is made of resources that are started in order.

mod check;
mod overlap;

pub(super) use check::check;

use core::net::IpAddr;

use heapless::{String, Vec};
use serde::{Deserialize, Serialize};

pub use super::{Resource, Service};
use crate::base::limits::{
    COMMAND_BYTES_MAX, INTERFACE_BYTES_MAX, NAME_BYTES_MAX, PATH_BYTES_MAX, RESOURCES_MAX, SERVICES_BYTES_MAX,
    SERVICES_MAX,
};
use crate::base::{CRC32C, ServiceId};

/// Maximum length of a service's list of preferred nodes.
pub const PREFERRED_MAX: usize = 16;

/// The services of a configuration, packed: unpacked they would take 60 KiB in each copy of it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "Vec<u8, SERVICES_BYTES_MAX>")]
pub struct Services(Vec<u8, SERVICES_BYTES_MAX>);

impl TryFrom<Vec<u8, SERVICES_BYTES_MAX>> for Services {
    type Error = &'static str;

    /// Accepts only bytes that [`Services::push`] makes.
    fn try_from(packed: Vec<u8, SERVICES_BYTES_MAX>) -> Result<Services, Self::Error> {
        let mut services = Services::NONE;
        let is_exact = unpack(&packed).all(|service| services.push(&service)) && services.0 == packed;
        if is_exact { Ok(services) } else { Err("invalid services") }
    }
}

impl Services {
    /// No services.
    pub const NONE: Services = Services(Vec::new());

    /// Appends a service. False if there is no room for it.
    pub fn push(&mut self, service: &Service) -> bool {
        let mut bytes = [0; size_of::<Service>()];
        let packed = postcard::to_slice(service, &mut bytes);
        self.iter().count() < SERVICES_MAX && packed.is_ok_and(|packed| self.0.extend_from_slice(packed).is_ok())
    }

    /// True if there is no service.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The services, in the order of the file.
    pub fn iter(&self) -> impl Iterator<Item = Service> {
        unpack(&self.0)
    }

    /// The service with this id.
    pub fn get(&self, id: ServiceId) -> Option<Service> {
        self.iter().find(|service| service.id() == id)
    }
}

fn unpack(mut packed: &[u8]) -> impl Iterator<Item = Service> {
    core::iter::from_fn(move || {
        let (service, behind) = postcard::take_from_bytes(packed).ok()?;
        packed = behind;
        Some(service)
    })
}

impl Service {
    /// Its id.
    pub fn id(&self) -> ServiceId {
        ServiceId::of(&self.name)
    }

    /// Its resources without their timeouts.
    pub fn kinds(&self) -> impl Iterator<Item = &Kind> {
        self.resources.iter().map(|resource| &resource.kind)
    }

    /// CRC-32C of the whole definition.
    pub fn digest(&self) -> u32 {
        digest(self)
    }

    /// CRC-32C of the resources without their timeouts. A service is restarted when this changes.
    pub fn resources_digest(&self) -> u32 {
        digest(&self.kinds().collect::<Vec<_, RESOURCES_MAX>>())
    }
}

/// CRC-32C of a service or of a part of one.
fn digest(part: &impl Serialize) -> u32 {
    let mut bytes = [0; size_of::<Service>()];
    CRC32C.checksum(postcard::to_slice(part, &mut bytes).expect("packing makes a service smaller"))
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
        /// `name=value` pairs, separated by NULs.
        parameters: String<COMMAND_BYTES_MAX>,
    },
    /// A program that takes `start`, `stop` and `status` as its last argument, as an init script does: path and
    /// arguments, with a NUL between them.
    Program(String<COMMAND_BYTES_MAX>),
    /// A TCP port that accepts connections while the service runs, for a load balancer's probe.
    Port(u16),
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
    /// The name under which a node must allow the resource, if it can run code. A mount can, by covering a system
    /// directory.
    pub fn approval(&self) -> Option<&str> {
        match self {
            Kind::Lvm(_) | Kind::Address { .. } | Kind::Port(_) => None,
            Kind::Mount { directory: name, .. } | Kind::Unit(name) | Kind::Agent { agent: name, .. } => Some(name),
            Kind::Program(argv) => argv.split('\0').next(),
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
        }
    }

    /// True for resources through which clients find the service. Fencing does not stop them.
    pub fn is_endpoint(&self) -> bool {
        matches!(self, Kind::Address { .. } | Kind::Port(_))
    }
}
