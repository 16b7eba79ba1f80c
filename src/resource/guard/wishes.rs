//! What the agent wants of the keeper, and what the keeper reports.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::base::guards::Flaws;
use crate::base::{NodeId, ServiceId};
use crate::config::defaults;
use crate::config::service::{Kind, Resource, Service};
use crate::resource::device::path_of_source;
use crate::resource::unit;

/// Has the records of the mount points that are immutable.
pub const RECORDS: &str = "/var/lib/quorate/mount-points";

/// All that the keeper is to do. Each message replaces the one before.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Wishes {
    /// A change of this number asks for a round.
    pub number: u32,
    /// The services that have devices.
    pub services: Vec<Guarded>,
    /// Those of them whose guards only a request may touch (see `Supervised::is_released`).
    pub released: Vec<ServiceId>,
    /// The names of the data disks.
    pub data: Vec<String>,
    /// The names of the disks that the agent has to claim itself, because they are removed or given up.
    pub withdrawn: Vec<String>,
    /// The state of this node.
    pub phase: Phase,
    /// Any device counts as part of a data disk.
    pub is_emulated: bool,
    /// `RECORDS`, or its stand-in for an emulated node.
    pub records: PathBuf,
}

/// The state of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Phase {
    /// Who holds the claims.
    pub claims: Claims,
    /// The root disk is mounted, and writable.
    pub is_up: bool,
    /// Some member may still hold a service by an earlier configuration, whose guards must stay.
    pub keeps_former: bool,
    /// The node has left, and its key is gone.
    pub has_left: bool,
}

/// Who holds the claims. The flags are set in any case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Claims {
    /// The keeper.
    #[default]
    Kept,
    /// Nobody: the system is about to take its maps apart, or a command claims the whole disks.
    Dropped,
    /// The agent has claimed the whole disks, as after a restart.
    OfAgent,
}

/// A service with devices.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Guarded {
    /// Its id.
    pub id: ServiceId,
    /// Its name.
    pub name: String,
    /// The positions of its resources that have devices, and how each names them.
    pub sources: Vec<(u8, Source)>,
    /// Its mount points, without those inside an earlier one.
    pub directories: Vec<String>,
}

/// How a resource names its devices.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Source {
    /// The physical volumes of this group.
    Group(String),
    /// A file system.
    Device {
        /// Its device.
        name: String,
        /// Its mount options, which may name further devices.
        options: String,
    },
    /// The file system of this mount unit.
    Unit(String),
}

impl Source {
    /// `None` for a resource that has no guarded device (rule X1).
    pub fn of(resource: &Resource) -> Option<Source> {
        let kind = &resource.kind;
        if let Kind::Lvm(group) = kind {
            return Some(Source::Group(group.to_string()));
        }
        if !resource.exclusive.unwrap_or_else(|| defaults::exclusive(kind)) {
            return None;
        }
        match kind {
            Kind::Mount { device, options, .. } => {
                Some(Source::Device { name: device.to_string(), options: options.to_string() })
            }
            Kind::Unit(name) if name.ends_with(".mount") => Some(Source::Unit(name.to_string())),
            _ => Some(Source::Device {
                name: path_of_source(kind.file_system_parameter("device")?),
                options: kind.file_system_parameter("options").unwrap_or_default().into(),
            }),
        }
    }
}

impl Guarded {
    /// The names of its volume groups.
    pub fn groups(&self) -> impl Iterator<Item = &str> {
        self.sources
            .iter()
            .filter_map(|(_, source)| if let Source::Group(name) = source { Some(&**name) } else { None })
    }

    /// As `of`, for this node. If the service can never run there, a directory of the same name is the node's own.
    pub fn on(node: NodeId, service: &Service) -> Option<Guarded> {
        let mut guarded = Guarded::of(service)?;
        guarded.directories.retain(|_| service.nodes.is_empty() || service.nodes.contains(&node));
        Some(guarded)
    }

    /// `None` for a service without devices.
    pub fn of(service: &Service) -> Option<Guarded> {
        let (mut sources, mut directories, mut earlier) = (Vec::new(), Vec::new(), Vec::<String>::new());
        for (position, resource) in (0..).zip(service.resources.iter()) {
            let source = Source::of(&resource);
            if let Some(name) = resource.kind.mount_point() {
                let directory = if name.starts_with('/') { name.into() } else { unit::directory_of(name) };
                let is_inside = earlier.iter().any(|outer| Path::new(&directory).starts_with(outer));
                earlier.push(directory.clone());
                if source.is_some() && !is_inside {
                    directories.push(directory);
                }
            }
            sources.extend(source.map(|source| (position, source)));
        }
        (!sources.is_empty()).then(|| Guarded {
            id: service.id(),
            name: service.name.to_string(),
            sources,
            directories,
        })
    }
}

/// The keeper's report to the agent.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Status {
    /// The wishes that it has carried out as far as it can.
    pub number: u32,
    /// A device is missing, and udev may still be about to name it.
    pub awaits_udev: bool,
    /// What is wrong with each service.
    pub services: Vec<(ServiceId, Flaws)>,
}
