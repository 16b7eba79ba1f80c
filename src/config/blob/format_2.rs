//! The payload of format 2, as quorate 0.2 reads and writes it. tests/data/golden/config-compiled.hex pins its bytes.
//!
//! A table that format 3 has not changed is used with its present type. Before you change one, copy it here.
//! [`Cluster`] is converted field by field, because a second copy of it would grow the agent's stack.

use heapless::{String, Vec};
use serde::{Deserialize, Serialize};

use crate::base::limits::{DATA_DISKS_MAX, NAME_BYTES_MAX, PATH_BYTES_MAX, RESOURCES_MAX, SERVICES_MAX};
use crate::base::{DiskSet, NodeId, ServiceSet};
use crate::config::service::{CheckCommand, Kind, PREFERRED_MAX, Packed, Resources, Services};
use crate::config::{self, Cluster, Demand, Format};

const RESOURCES_BYTES_MAX: usize = 8 * 1024;
const SERVICES_BYTES_MAX: usize = 28 * 1024;

#[derive(Serialize, Deserialize)]
struct DataDisk {
    device: String<PATH_BYTES_MAX>,
    id: Option<u16>,
}

#[derive(Serialize, Deserialize)]
struct Fencing {
    abort: Demand,
    persist: Demand,
    queued_writes_ms: u32,
    trust_abort: bool,
}

#[derive(Serialize, Deserialize)]
struct Service {
    name: String<NAME_BYTES_MAX>,
    nodes: Vec<NodeId, PREFERRED_MAX>,
    failback: bool,
    apart_from: ServiceSet,
    prefer_apart_from: ServiceSet,
    disks: Option<DiskSet>,
    restarts: u16,
    restart_window_ms: u32,
    resources: Packed<Resource, RESOURCES_MAX, RESOURCES_BYTES_MAX>,
}

#[derive(Serialize, Deserialize)]
struct Resource {
    kind: Kind,
    start_ms: u32,
    stop_ms: u32,
    check_ms: u32,
    check_timeout_ms: u32,
    check: Option<CheckCommand>,
    trust_stop: bool,
    exclusive: Option<bool>,
    monitor_link: Option<bool>,
}

impl Fencing {
    fn of(config::Fencing { abort, persist, queued_writes_ms, trust_abort, evidence: _ }: config::Fencing) -> Fencing {
        Fencing { abort, persist, queued_writes_ms, trust_abort }
    }

    fn present(self) -> config::Fencing {
        let Fencing { abort, persist, queued_writes_ms, trust_abort } = self;
        config::Fencing { abort, persist, queued_writes_ms, trust_abort, evidence: false }
    }
}

impl Service {
    fn of(service: config::Service) -> Option<Service> {
        Some(Service {
            resources: Packed::collect(service.resources.iter().map(Resource::of))?,
            name: service.name,
            nodes: service.nodes,
            failback: service.failback,
            apart_from: service.apart_from,
            prefer_apart_from: service.prefer_apart_from,
            disks: service.disks,
            restarts: service.restarts,
            restart_window_ms: service.restart_window_ms,
        })
    }

    fn present(self) -> Option<config::Service> {
        self.resources.is_exact().then_some(())?;
        Some(config::Service {
            resources: Resources::collect(self.resources.iter().map(Resource::present))?,
            name: self.name,
            nodes: self.nodes,
            failback: self.failback,
            apart_from: self.apart_from,
            prefer_apart_from: self.prefer_apart_from,
            disks: self.disks,
            restarts: self.restarts,
            restart_window_ms: self.restart_window_ms,
        })
    }
}

impl Resource {
    fn of(resource: config::Resource) -> Resource {
        Resource {
            kind: resource.kind,
            start_ms: resource.start_ms,
            stop_ms: resource.stop_ms,
            check_ms: resource.check_ms,
            check_timeout_ms: resource.check_timeout_ms,
            check: resource.check,
            trust_stop: resource.trust_stop,
            exclusive: resource.exclusive,
            monitor_link: resource.monitor_link,
        }
    }

    fn present(self) -> config::Resource {
        config::Resource {
            kind: self.kind,
            start_ms: self.start_ms,
            stop_ms: self.stop_ms,
            check_ms: self.check_ms,
            check_timeout_ms: self.check_timeout_ms,
            check: self.check,
            trust_stop: self.trust_stop,
            exclusive: self.exclusive,
            monitor_link: self.monitor_link,
            optional: false,
        }
    }
}

/// Writes the payload, and returns its length. `None` if it does not fit.
pub(super) fn encode(cluster: &Cluster, buffer: &mut [u8]) -> Option<usize> {
    let mut out = Writer { buffer, length: 0 };
    out.put(&(&cluster.name, cluster.id, cluster.version, cluster.key, cluster.previous_key, cluster.port))?;
    out.put(&(&cluster.nodes, &cluster.qdisk, cluster.data.len()))?;
    for disk in &cluster.data {
        out.put(&DataDisk { device: disk.device.clone(), id: disk.id })?;
    }
    out.put(&(cluster.timing, Fencing::of(cluster.fencing), cluster.wait_for_all))?;
    out.put(&(&cluster.mounts, &cluster.workload, &cluster.hooks, &cluster.console))?;
    out.put(&services_bytes(&cluster.services)?)?;
    for service in cluster.services.iter() {
        out.put(&Service::of(service)?)?;
    }
    out.put(&cluster.locks)?;
    Some(out.length)
}

/// The bytes that the services take; `None` if quorate 0.2 has no room for them.
pub(super) fn services_bytes(services: &Services) -> Option<usize> {
    let sizes = services.iter().map(|service| postcard::serialized_size(&Service::of(service)?).ok());
    sizes.sum::<Option<usize>>().filter(|bytes| *bytes <= SERVICES_BYTES_MAX)
}

/// Reads a whole payload.
pub(super) fn decode(payload: &[u8]) -> Option<Cluster> {
    let mut rest = Reader(payload);
    let cluster = Cluster {
        name: rest.take()?,
        id: rest.take()?,
        version: rest.take()?,
        format: Format::Two,
        key: rest.take()?,
        previous_key: rest.take()?,
        port: rest.take()?,
        nodes: rest.take()?,
        qdisk: rest.take()?,
        data: data_disks(&mut rest)?,
        timing: rest.take()?,
        fencing: rest.take::<Fencing>()?.present(),
        wait_for_all: rest.take()?,
        given_up: None,
        mounts: rest.take()?,
        workload: rest.take()?,
        hooks: rest.take()?,
        console: rest.take()?,
        services: services(rest.take()?)?,
        locks: rest.take()?,
    };
    rest.0.is_empty().then_some(cluster)
}

fn data_disks(rest: &mut Reader<'_>) -> Option<Vec<config::DataDisk, DATA_DISKS_MAX>> {
    let mut disks = Vec::new();
    for _ in 0..rest.take::<usize>()? {
        let DataDisk { device, id } = rest.take()?;
        disks.push(config::DataDisk { device, id, wwid: None }).ok()?;
    }
    Some(disks)
}

fn services(bytes: &[u8]) -> Option<Services> {
    let (mut rest, mut services) = (Reader(bytes), Services::NONE);
    for _ in 0..SERVICES_MAX {
        if rest.0.is_empty() {
            break;
        }
        services.append(&rest.take::<Service>()?.present()?).then_some(())?;
    }
    // A number can be written with more bytes than it needs, and would not be written back like that.
    (rest.0.is_empty() && services_bytes(&services) == Some(bytes.len())).then_some(services)
}

struct Writer<'b> {
    buffer: &'b mut [u8],
    length: usize,
}

impl Writer<'_> {
    fn put(&mut self, value: &impl Serialize) -> Option<()> {
        self.length += postcard::to_slice(value, &mut self.buffer[self.length..]).ok()?.len();
        Some(())
    }
}

struct Reader<'b>(&'b [u8]);

impl<'b> Reader<'b> {
    fn take<T: Deserialize<'b>>(&mut self) -> Option<T> {
        let (value, rest) = postcard::take_from_bytes(self.0).ok()?;
        self.0 = rest;
        Some(value)
    }
}
