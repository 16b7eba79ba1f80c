//! The part of a service's configuration that the core needs.

use heapless::Vec;

use crate::base::limits::RESOURCES_MAX;
use crate::base::service::Failure;
use crate::base::{DiskSet, NodeId, ResourceSet, ServiceId, ServiceSet};
use crate::config::service::{CheckCommand, Kind, PREFERRED_MAX, Resource, Service};
use crate::config::{Cluster, Timing};

/// A service. Fields without a comment of their own are described at [`Service`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[allow(missing_docs)]
pub struct ServiceSpec {
    pub id: ServiceId,
    pub digest: u32,
    pub resources_digest: u32,
    pub nodes: Vec<NodeId, PREFERRED_MAX>,
    pub failback: bool,
    pub apart_from: ServiceSet,
    pub prefer_apart_from: ServiceSet,
    pub disks: DiskSet,
    pub restarts: u16,
    pub restart_window_ms: u32,
    /// At least one.
    pub resources: Vec<ResourceSpec, RESOURCES_MAX>,
}

/// A resource. The times are described at [`Resource`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[allow(missing_docs)]
pub struct ResourceSpec {
    pub role: Role,
    /// A probe may answer `Outcome::FoundExclusive`.
    pub exclusive: bool,
    pub optional: bool,
    /// See `Kind::digest`.
    pub digest: u32,
    /// See `Kind::settings_digest`.
    pub settings_digest: u32,
    /// See `CheckCommand::digest`; 0 without a `check`.
    pub check_digest: u32,
    pub start_ms: u32,
    pub stop_ms: u32,
    pub check_ms: u32,
    pub check_timeout_ms: u32,
}

/// The kinds of resources, as far as the core tells them apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Role {
    /// It may write to a data disk. Nobody knows what a program does.
    Writer,
    /// An address or a port.
    Endpoint,
    /// Something that every node has. Its start only checks it, and it is never held.
    Requirement,
}

impl ResourceSpec {
    fn of(resource: &Resource) -> ResourceSpec {
        let Resource { ref kind, ref check, optional, start_ms, stop_ms, check_ms, check_timeout_ms, .. } = *resource;
        ResourceSpec {
            role: match kind {
                Kind::Requires(_) => Role::Requirement,
                _ if kind.is_endpoint() => Role::Endpoint,
                _ => Role::Writer,
            },
            exclusive: resource.is_exclusive(),
            optional,
            digest: kind.digest(),
            settings_digest: kind.settings_digest(),
            check_digest: check.as_ref().map_or(0, CheckCommand::digest),
            start_ms,
            stop_ms,
            check_ms,
            check_timeout_ms,
        }
    }
}

impl ServiceSpec {
    /// Extracts it from a checked configuration.
    pub fn of(service: &Service, cluster: &Cluster) -> ServiceSpec {
        ServiceSpec {
            id: service.id(),
            digest: service.digest(),
            resources_digest: service.resources_digest(),
            nodes: service.nodes.clone(),
            failback: service.failback,
            apart_from: service.apart_from,
            prefer_apart_from: service.prefer_apart_from,
            disks: service.disks.map_or(DiskSet::ALL, |listed| {
                cluster.disks().enumerate().filter(|(at, _)| listed.contains(*at)).map(|(_, disk)| disk.0).collect()
            }),
            restarts: service.restarts,
            restart_window_ms: service.restart_window_ms,
            resources: service.resources.iter().map(|resource| ResourceSpec::of(&resource)).collect(),
        }
    }

    /// True if both have the same name and the same resources, so that a running one can become the other.
    pub(super) fn is_unchanged(&self, other: &ServiceSpec) -> bool {
        let identity = |spec: &ServiceSpec| (spec.id, spec.resources_digest, spec.resources.len());
        identity(self) == identity(other)
    }

    /// Rule S14: the number of first resources that both have, and that a change to `next` leaves active. Requirements
    /// are never active, so they alone count as none.
    pub fn common_prefix(&self, next: &ServiceSpec) -> usize {
        let pairs = self.resources.iter().zip(&next.resources);
        let count = pairs.take_while(|(old, new)| old.settings_digest == new.settings_digest).count();
        if ResourceSet::below(count).is_subset(self.requirements()) { 0 } else { count }
    }

    /// Does a change to `next` stop a needed resource, and then have to start one?
    pub fn is_restarted_by(&self, next: &ServiceSpec) -> bool {
        let kept = ResourceSet::below(self.common_prefix(next));
        let stops = !self.needed().without(self.requirements()).is_subset(kept);
        stops && !next.needed().is_subset(kept)
    }

    /// Has the resource of this failure `optional = true`?
    pub fn is_optional(&self, failure: Failure) -> bool {
        self.resources.get(usize::from(failure.resource)).is_some_and(|resource| resource.optional)
    }

    /// The longest time that its stop may take, including a start that has to end first.
    pub fn longest_stop_ms(&self) -> u64 {
        let start_ms = self.resources.iter().map(|resource| resource.start_ms).max().unwrap_or(0);
        self.resources.iter().fold(start_ms.into(), |sum_ms, resource| sum_ms + u64::from(resource.stop_ms))
    }

    /// The resources that pass the test.
    pub(super) fn those(&self, test: impl Fn(&ResourceSpec) -> bool) -> ResourceSet {
        (0..self.resources.len()).filter(|index| test(&self.resources[*index])).collect()
    }

    pub(super) fn all(&self) -> ResourceSet {
        self.those(|_| true)
    }

    /// The resources without which the service does not run.
    pub(super) fn needed(&self) -> ResourceSet {
        self.those(|resource| !resource.optional)
    }

    pub(super) fn optional(&self) -> ResourceSet {
        self.those(|resource| resource.optional)
    }

    pub(super) fn writers(&self) -> ResourceSet {
        self.those(|resource| resource.role == Role::Writer)
    }

    /// The resources that may have a guarded device (rule X1).
    pub(super) fn with_devices(&self) -> ResourceSet {
        self.those(|resource| resource.exclusive && resource.role == Role::Writer)
    }

    pub(super) fn requirements(&self) -> ResourceSet {
        self.those(|resource| resource.role == Role::Requirement)
    }

    /// Can it write to a data disk?
    pub(super) fn may_write(&self) -> bool {
        self.resources.iter().any(|resource| resource.role == Role::Writer)
    }

    /// Rule S8: could a resource of another configuration be one of this service? A disk or a daemon has many names.
    pub(super) fn may_have(&self, other: &ResourceSpec) -> bool {
        match other.role {
            Role::Writer => self.may_write(),
            Role::Endpoint => self.resources.iter().any(|own| own.digest == other.digest),
            Role::Requirement => false,
        }
    }

    /// For this long after a disk fault, writes that were given up may still arrive.
    pub(super) fn taint_ms(&self, timing: &Timing) -> u64 {
        timing.min_taint_ms().max(self.restart_window_ms.into())
    }

    /// The node's position among the preferred ones, 0 being the best. `None` if it may not run the service.
    pub(super) fn rank(&self, node: NodeId) -> Option<usize> {
        if self.nodes.is_empty() { Some(0) } else { self.nodes.iter().position(|listed| *listed == node) }
    }
}
