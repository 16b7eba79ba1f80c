//! The services of a seed, and the changes that new configurations make to them.

use std::ops::Range;

use quorate::base::limits::SERVICES_MAX;
use quorate::base::{DiskSet, ServiceId, ServiceSet};
use quorate::cluster::Settings;
use quorate::cluster::services::spec::{ResourceSpec, Role, ServiceSpec};

use crate::options::Options;
use crate::rng::Rng;
use crate::world::{World, node_id};

/// Identifies a resource under every name and in every configuration. The kinds repeat in the order volume group,
/// mount, daemon, address; but a required mount takes the place of every second volume group.
pub type Resource = u32;

/// The resources of a service are consecutive and within one block. No two services of a configuration share a block.
const BLOCK: u32 = 8;

pub(super) fn is_endpoint(resource: Resource) -> bool {
    resource % 4 == 3
}

pub(super) fn is_required(resource: Resource) -> bool {
    resource % BLOCK == 4
}

pub(super) fn is_mount(resource: Resource) -> bool {
    resource % 4 == 1
}

/// The resources of a service. The number of the first one serves as their digest.
pub(super) fn resources_of(spec: &ServiceSpec) -> Range<Resource> {
    spec.resources_digest..spec.resources_digest + spec.resources.len() as u32
}

/// The devices of a service, each by the number of its mount.
pub(super) fn devices_of(spec: &ServiceSpec) -> impl Iterator<Item = Resource> + use<> {
    resources_of(spec).filter(|resource| is_mount(*resource))
}

/// A service with these resources that may run anywhere, and is restarted once.
pub fn service_spec(id: ServiceId, resources: Range<Resource>) -> ServiceSpec {
    let resource = |resource| ResourceSpec {
        role: match resource {
            _ if is_required(resource) => Role::Requirement,
            _ if is_endpoint(resource) => Role::Endpoint,
            _ => Role::Writer,
        },
        exclusive: is_mount(resource),
        digest: resource,
        check_digest: 0,
        start_ms: 10_000,
        stop_ms: 8_000,
        check_ms: 2_000,
        check_timeout_ms: 7_000,
    };
    ServiceSpec {
        id,
        digest: 0,
        resources_digest: resources.start,
        nodes: Default::default(),
        failback: false,
        apart_from: ServiceSet::EMPTY,
        prefer_apart_from: ServiceSet::EMPTY,
        disks: DiskSet::ALL,
        restarts: 1,
        restart_window_ms: 60_000,
        resources: resources.map(resource).collect(),
    }
}

fn draw_spec(rng: &mut Rng, id: ServiceId, block: u32, options: &Options) -> ServiceSpec {
    let (first, end) = rng.pick(&[(0, 4), (0, 4), (0, BLOCK), (1, 3), (2, 4), (3, 4), (3, 6), (4, BLOCK)]);
    let mut spec = service_spec(id, block * BLOCK + first..block * BLOCK + end);
    for _ in 0..rng.pick(&[0, 0, 2, 5]) {
        let node = node_id(rng.below(options.nodes.into()) as usize);
        if !spec.nodes.contains(&node) {
            spec.nodes.push(node).expect("five fit");
        }
    }
    spec.failback = rng.coin();
    // Without this draw the kept seeds would get other services.
    rng.bits();
    (spec.restarts, spec.restart_window_ms) = (rng.pick(&[0, 1, 3]), rng.pick(&[5_000, 60_000]));
    if rng.below(4) == 0 {
        for resource in &mut spec.resources {
            *resource = ResourceSpec {
                check_digest: 1,
                start_ms: 6_000,
                stop_ms: 12_000,
                check_ms: 5_000,
                check_timeout_ms: 5_000,
                ..*resource
            };
        }
    }
    if rng.coin() {
        spec.disks = DiskSet::of(block as usize % usize::from(options.data_disks.max(1)));
    }
    spec
}

fn draw_rivals(rng: &mut Rng, specs: &mut [ServiceSpec]) {
    let count = specs.len();
    for (index, spec) in specs.iter_mut().enumerate() {
        let rival = rng.below(2 * count as u64) as usize;
        spec.apart_from = if rival < count && rival != index { ServiceSet::of(rival) } else { ServiceSet::EMPTY };
        spec.prefer_apart_from = rival.checked_sub(count).filter(|other| *other != index).into_iter().collect();
    }
}

/// The services of the first configuration.
pub fn draw_specs(options: &Options) -> Vec<ServiceSpec> {
    let mut rng = Rng::new(options.seed ^ 0x5157_4f52_4d00_005e);
    let draw = |index: u8| draw_spec(&mut rng, ServiceId(u16::from(index) + 1), index.into(), options);
    let mut specs: Vec<ServiceSpec> = (0..options.services).map(draw).collect();
    draw_rivals(&mut rng, &mut specs);
    specs
}

impl World {
    /// The data disk that a resource uses.
    pub(in crate::world) fn disk_of(&self, resource: Resource) -> usize {
        (resource / BLOCK) as usize % usize::from(self.options.data_disks)
    }

    /// Adds, removes, renames, reorders or changes services. Names and resources that have become free are used again.
    pub(in crate::world) fn change_services(&mut self, settings: &mut Settings) {
        if !self.has_services() {
            return;
        }
        let (rng, specs, options) = (&mut self.services.rng, &mut settings.services, &self.options);
        let block_of = |spec: &ServiceSpec| spec.resources_digest / BLOCK;
        let free_id = (1..u16::MAX).map(ServiceId).find(|id| specs.iter().all(|spec| spec.id != *id));
        let free_block = (0..u32::MAX).find(|block| specs.iter().all(|spec| block_of(spec) != *block));
        let (free_id, free_block) = free_id.zip(free_block).expect("few are in use");
        let [one, other] = [(); 2].map(|()| rng.below(specs.len() as u64) as usize);
        let changed = specs.get(one).map(|spec| spec.resources_digest);
        match if specs.is_empty() { 0 } else { rng.below(8) } {
            0 if specs.len() < SERVICES_MAX => specs.extend([draw_spec(rng, free_id, free_block, options)]),
            1 => _ = specs.remove(one),
            2 => specs[one].id = free_id,
            3 => specs.swap(one, other),
            4 => (specs[one].id, specs[other].id) = (specs[other].id, specs[one].id),
            5 | 6 => specs[one] = draw_spec(rng, specs[one].id, block_of(&specs[one]), options),
            _ => return,
        }
        draw_rivals(rng, specs);
        changed.into_iter().for_each(|resource| self.break_changed_script(resource));
        self.count_service("configurations");
        self.log_services(specs);
    }

    pub(in crate::world) fn log_services(&mut self, specs: &[ServiceSpec]) {
        for spec @ ServiceSpec { id, nodes, failback, apart_from, .. } in specs {
            let resources = resources_of(spec);
            self.log(|| format!("{id:?}: {resources:?} on {nodes:?}, failback {failback}, apart {apart_from:?}"));
        }
    }
}
