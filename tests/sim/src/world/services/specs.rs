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

/// The resources of a service are consecutive and within one block. Two services share a block only after a split.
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

pub(super) fn is_daemon(resource: Resource) -> bool {
    resource % 4 == 2
}

/// The `settings_digest` of a resource is its number, and this much more for each edit of its settings.
const EDIT: u32 = 1 << 16;

/// The resources of a service.
pub(super) fn resources_of(spec: &ServiceSpec) -> Range<Resource> {
    let first = spec.resources[0].settings_digest % EDIT;
    first..first + spec.resources.len() as u32
}

/// Those without which the service does not run.
pub(super) fn needed_of(spec: &ServiceSpec) -> Range<Resource> {
    let first = resources_of(spec).start;
    first..first + spec.resources.iter().filter(|resource| !resource.optional).count() as u32
}

/// The first resources of `old`, as far as `new` has them with the same settings.
pub(super) fn unchanged_of(old: &ServiceSpec, new: &ServiceSpec) -> Range<Resource> {
    let settings = |spec: &ServiceSpec, at: usize| spec.resources.get(at).map(|it| it.settings_digest);
    let changed = (0..old.resources.len()).find(|at| settings(old, *at) != settings(new, *at));
    let all = resources_of(old);
    all.start..changed.map_or(all.end, |at| all.start + at as u32)
}

/// Have both the same resources, with the same settings?
pub(super) fn have_same_resources(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    one.resources.len() == other.resources.len() && unchanged_of(one, other) == resources_of(one)
}

fn renew_digest(spec: &mut ServiceSpec) {
    let add = |digest: u32, it: &ResourceSpec| (digest ^ it.settings_digest).wrapping_mul(0x0100_0193).rotate_left(5);
    spec.resources_digest = spec.resources.iter().fold(1, add);
}

/// Gives the resource at this position other settings, such as the options of a mount. Only an address keeps its name.
pub fn edit_resource(spec: &mut ServiceSpec, at: usize) {
    let resource = &mut spec.resources[at];
    resource.settings_digest += EDIT;
    if resource.role != Role::Endpoint {
        resource.digest = resource.settings_digest;
    }
    renew_digest(spec);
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
        optional: false,
        digest: resource,
        settings_digest: resource,
        check_digest: 0,
        start_ms: 10_000,
        stop_ms: 8_000,
        check_ms: 2_000,
        check_timeout_ms: 7_000,
    };
    let mut spec = ServiceSpec {
        id,
        digest: 0,
        resources_digest: 0,
        nodes: Default::default(),
        failback: false,
        apart_from: ServiceSet::EMPTY,
        prefer_apart_from: ServiceSet::EMPTY,
        disks: DiskSet::ALL,
        restarts: 1,
        restart_window_ms: 60_000,
        resources: resources.map(resource).collect(),
    };
    renew_digest(&mut spec);
    spec
}

/// The same service with other resources. Those that it has already keep their settings, and none is optional.
fn with_resources(spec: &ServiceSpec, resources: Range<Resource>) -> ServiceSpec {
    let mut next = ServiceSpec { resources: service_spec(spec.id, resources.clone()).resources, ..spec.clone() };
    for (resource, new) in resources.zip(&mut next.resources) {
        if let Some(at) = resources_of(spec).position(|old| old == resource) {
            *new = ResourceSpec { optional: false, ..spec.resources[at] };
        }
    }
    renew_digest(&mut next);
    next
}

/// Ends the service with its last daemon, and makes that optional, if a resource that can be started precedes it.
fn make_daemon_optional(spec: &mut ServiceSpec) {
    let all = resources_of(spec);
    let Some(daemon) = all.clone().skip(1).rfind(|resource| is_daemon(*resource)) else { return };
    *spec = with_resources(spec, all.start..daemon + 1);
    spec.resources.last_mut().expect("the daemon").optional = true;
}

/// Changes the end of a service, and leaves its first resource alone. Returns a service that is split off.
fn reshape(rng: &mut Rng, spec: &mut ServiceSpec, free_id: ServiceId) -> Option<ServiceSpec> {
    let Range { start, end } = resources_of(spec);
    // A requirement alone is no service.
    let least_end = start + 1 + u32::from(is_required(start));
    let other_end = rng.between(least_end.into(), ((start / BLOCK + 1) * BLOCK).into()) as u32;
    match rng.below(6) {
        0 if other_end < end && !(other_end..end).all(is_required) => {
            let rest = ServiceSpec { id: free_id, ..with_resources(spec, other_end..end) };
            *spec = with_resources(spec, start..other_end);
            return Some(rest);
        }
        0..=2 => *spec = with_resources(spec, start..other_end),
        3 => edit_resource(spec, (other_end.min(end) - 1 - start) as usize),
        _ if needed_of(spec).end < end => *spec = with_resources(spec, start..end),
        _ => {
            *spec = with_resources(spec, start..end.max(other_end));
            make_daemon_optional(spec);
        }
    }
    None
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
    if rng.below(4) == 0 {
        make_daemon_optional(&mut spec);
    }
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
        let block_of = |spec: &ServiceSpec| resources_of(spec).start / BLOCK;
        let free_id = (1..u16::MAX).map(ServiceId).find(|id| specs.iter().all(|spec| spec.id != *id));
        let free_block = (0..u32::MAX).find(|block| specs.iter().all(|spec| block_of(spec) != *block));
        let (free_id, free_block) = free_id.zip(free_block).expect("few are in use");
        let [one, other] = [(); 2].map(|()| rng.below(specs.len() as u64) as usize);
        let changed = specs.get(one).map(|spec| resources_of(spec).end - 1);
        match if specs.is_empty() { 0 } else { rng.below(14) } {
            0 if specs.len() < SERVICES_MAX => specs.extend([draw_spec(rng, free_id, free_block, options)]),
            1 => _ = specs.remove(one),
            2 => specs[one].id = free_id,
            3 => specs.swap(one, other),
            4 => (specs[one].id, specs[other].id) = (specs[other].id, specs[one].id),
            5 | 6 => specs[one] = draw_spec(rng, specs[one].id, block_of(&specs[one]), options),
            8.. => {
                let rest = reshape(rng, &mut specs[one], free_id);
                specs.extend(rest.filter(|_| specs.len() < SERVICES_MAX));
            }
            _ => return,
        }
        // A service that has grown replaces those whose resources it has got.
        if let Some((id, own)) = specs.get(one).map(|spec| (spec.id, resources_of(spec))) {
            specs.retain(|other| other.id == id || !resources_of(other).any(|resource| own.contains(&resource)));
        }
        draw_rivals(rng, specs);
        changed.into_iter().for_each(|resource| self.break_changed_script(resource));
        self.count_service("configurations");
        self.log_services(specs);
    }

    pub(in crate::world) fn log_services(&mut self, specs: &[ServiceSpec]) {
        for spec @ ServiceSpec { id, nodes, failback, apart_from, .. } in specs {
            let (all, needed) = (resources_of(spec), needed_of(spec));
            let resources = format!("{all:?} (needs {needed:?}, digest {:x})", spec.resources_digest);
            self.log(|| format!("{id:?}: {resources} on {nodes:?}, failback {failback}, apart {apart_from:?}"));
        }
    }
}
