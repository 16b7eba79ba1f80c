//! Rule S8: whether a new configuration would stop a running service that could then start nowhere.

use super::overview::Overview;
use super::spec::{ResourceSpec, Role, ServiceSpec};
use crate::base::directives::Flags;
use crate::base::service::{Obstacle, State};
use crate::base::{NodeId, NodeSet, ServiceId};

/// A service that a change would leave down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Loss {
    /// The service.
    pub service: ServiceId,
    /// The node that would stop it.
    pub owner: NodeId,
    /// The reason why the service could not start again.
    pub why: NoPlace,
}

/// Why no node could start a service under its new definition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoPlace {
    /// Rule V7: only this node may start it, and the new definition or a drain keeps it off that node.
    Tainted(NodeId),
    /// This node has not stopped a service of an earlier configuration, which may have one of the new resources.
    Outdated(NodeId),
    /// This node has a stray copy of it.
    Stray(NodeId),
    /// This service changes too, keeps its old resources while it is frozen, and may have one of the new ones.
    Frozen(ServiceId),
    /// Each of its nodes has an obstacle. This is that of the first one.
    Unable(NodeId, Obstacle),
}

impl Overview<'_> {
    /// The first running service that the services `next` would leave down.
    pub fn first_loss(&self, next: &[ServiceSpec]) -> Option<Loss> {
        next.iter().enumerate().find_map(|(position, new)| {
            let service = self.index(new.id).or_else(|| self.running_forerunner(new, next))?;
            let owner = self.owners(service).first()?;
            if self.stays_on(service, new, owner) {
                return None;
            }
            let why = self.held_up(service, owner, new, next).or_else(|| self.lacks_nodes(service, position, next))?;
            Some(Loss { service: new.id, owner, why })
        })
    }

    /// The running service that `next` removes, and that `new` continues under another name.
    fn running_forerunner(&self, new: &ServiceSpec, next: &[ServiceSpec]) -> Option<usize> {
        (0..self.specs.len()).find(|service| {
            let old = &self.specs[*service];
            let is_removed = next.iter().all(|kept| kept.id != old.id);
            // One that fails everywhere has an owner during each attempt, and nothing to lose.
            let runs = self.owners(*service).iter().any(|node| self.report(*service, node).state == State::Running);
            is_removed && runs && new.shares_a_resource(old)
        })
    }

    fn stays_on(&self, service: usize, new: &ServiceSpec, owner: NodeId) -> bool {
        let old = &self.specs[service];
        old.id == new.id && !old.is_restarted_by(new) && new.rank(owner).is_some()
    }

    /// A reason that keeps the service from starting on every node.
    fn held_up(&self, service: usize, owner: NodeId, new: &ServiceSpec, next: &[ServiceSpec]) -> Option<NoPlace> {
        let is_barred = |node: &NodeId| new.rank(*node).is_none() || self.view.directives.drained.contains(*node);
        if let Some(node) = self.tainted(service).iter().find(is_barred) {
            return Some(NoPlace::Tainted(node));
        }
        if let Some(node) = self.holders(service).without(NodeSet::of(owner)).first() {
            return Some(NoPlace::Stray(node));
        }
        // A disk or a daemon has many names, so a new one may be that of another service.
        let is_new = |it: &ResourceSpec| self.specs[service].resources.iter().all(|old| old.digest != it.digest);
        if !new.resources.iter().any(|it| it.role == Role::Writer && is_new(it)) {
            return None;
        }
        if let Some((node, _)) = self.all_outdated().find(|(_, (other, _))| *other != new.id) {
            return Some(NoPlace::Outdated(node));
        }
        let is_frozen = |it: usize| self.directive(it).flags.contains(Flags::FROZEN) && !self.owners(it).is_empty();
        let changes = |old: &ServiceSpec| next.iter().any(|new| new.id == old.id && !old.is_unchanged(new));
        let frozen = (0..self.specs.len()).find(|other| is_frozen(*other) && changes(&self.specs[*other]))?;
        // A service that is frozen itself is not stopped.
        (!is_frozen(service)).then_some(NoPlace::Frozen(self.specs[frozen].id))
    }

    /// `None` if some node could run the service at this `position` of `next`.
    fn lacks_nodes(&self, service: usize, position: usize, next: &[ServiceSpec]) -> Option<NoPlace> {
        let listed = &next[position].nodes;
        let nodes: NodeSet = if listed.is_empty() { self.view.members } else { listed.iter().copied().collect() };
        let mut first = None;
        for node in nodes.iter() {
            let obstacle = self.next_obstacle(service, position, next, node)?;
            first.get_or_insert(NoPlace::Unable(node, obstacle));
        }
        first
    }

    fn next_obstacle(&self, service: usize, position: usize, next: &[ServiceSpec], node: NodeId) -> Option<Obstacle> {
        if !self.view.members.contains(node) {
            return Some(Obstacle::NotMember);
        }
        if self.view.directives.drained.contains(node) {
            return Some(Obstacle::Drained);
        }
        let new = &next[position];
        for (at, other) in next.iter().enumerate() {
            let is_rival = new.apart_from.contains(at) || other.apart_from.contains(position);
            let needs_node = |index: usize| {
                let Some(owner) = self.owners(index).first() else { return false };
                other.nodes == [node] || (owner == node && other.rank(node).is_some())
            };
            if is_rival && self.index(other.id).is_some_and(needs_node) {
                return Some(Obstacle::Apart(other.id));
            }
        }
        // The change may be the remedy: it may replace the resource that has failed, or do without the disk.
        self.report(service, node).obstacle.filter(|obstacle| match *obstacle {
            Obstacle::Failed(failure) => {
                let old = self.specs[service].resources.get(usize::from(failure.resource));
                old.is_some_and(|old| new.resources.iter().any(|it| it.digest == old.digest && !it.optional))
            }
            Obstacle::NoDisk(disk) => new.disks.contains(disk.into()),
            Obstacle::OldConfig => self.specs[service].is_unchanged(new),
            _ => true,
        })
    }
}
