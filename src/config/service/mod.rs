//! Services that fail over: each runs on one node at a time, and is made of resources that are started in order.

mod check;
pub(super) mod kind;
mod overlap;
pub(super) mod packed;

pub(super) use check::check;
use kind::digest;
pub use kind::{CheckCommand, Kind, Required, in_network};
pub use packed::Packed;

pub use super::tables::{PREFERRED_MAX, Resource, Resources, Service, Services};
use crate::base::ServiceId;

impl Services {
    /// The service with this id.
    pub fn get(&self, id: ServiceId) -> Option<Service> {
        self.iter().find(|service| service.id() == id)
    }

    /// Does any service have a resource that passes the test?
    pub fn has(&self, test: &dyn Fn(&Kind) -> bool) -> bool {
        self.iter().any(|service| service.kinds().any(|kind| test(&kind)))
    }

    /// Is it among what a node has allowed for these services?
    pub fn has_approved(&self, kind: &Kind) -> bool {
        self.iter().any(|service| service.to_approve().any(|known| known == *kind))
    }

    /// The first address whose link is monitored. Its network counts as that of the clients (rule S7).
    pub fn first_address(&self) -> Option<Kind> {
        let is_it = |it: &Resource| matches!(it.kind, Kind::Address { .. }) && it.monitor_link != Some(false);
        self.iter().find_map(|service| service.resources.iter().find(is_it)).map(|resource| resource.kind)
    }

    /// True if every byte of these decoded services belongs to one of them.
    pub(in crate::config) fn is_well_formed(&self) -> bool {
        self.is_exact() && self.iter().all(|service| service.resources.is_exact())
    }
}

impl Service {
    /// Its id.
    pub fn id(&self) -> ServiceId {
        ServiceId::of(&self.name)
    }

    /// Its resources without their timeouts.
    pub fn kinds(&self) -> impl Iterator<Item = Kind> {
        self.resources.iter().map(|resource| resource.kind)
    }

    /// All that a node has to allow before it takes the service: its resources, and each `check` as a program.
    pub fn to_approve(&self) -> impl Iterator<Item = Kind> {
        let checks = self.resources.iter().filter_map(|resource| Some(Kind::Program(resource.check?.0)));
        self.kinds().chain(checks)
    }

    /// CRC-32C of the definition without its time limits. Their defaults depend on the resource agents of the machine
    /// that compiles it, which must not keep nodes from voting together.
    pub fn digest(&self) -> u32 {
        let head = digest(&Service { resources: Resources::NONE, ..self.clone() });
        self.resources.iter().fold(head, |before, resource| resource.digest_after(before))
    }

    /// CRC-32C of the resources without their timeouts. A service is restarted when this changes.
    pub fn resources_digest(&self) -> u32 {
        self.kinds().fold(0, |before: u32, kind| digest(&(before, kind)))
    }
}

impl Resource {
    /// Continues [`Service::digest`]. Settings that quorate 0.2 does not have count only where they are used, so that
    /// both releases compute the same stamp.
    fn digest_after(&self, before: u32) -> u32 {
        let Resource {
            kind,
            start_ms: _,
            stop_ms: _,
            check_ms,
            check_timeout_ms: _,
            check,
            trust_stop,
            exclusive,
            monitor_link,
            optional,
        } = self;
        let limit_ms = 0u32;
        let times_ms = (limit_ms, limit_ms, check_ms, limit_ms);
        let common = digest(&(before, kind, times_ms, check, trust_stop, exclusive, monitor_link));
        if *optional { digest(&(common, "optional")) } else { common }
    }
}
