//! Failover services: service sets, and the messages between the core and the runner.

use core::fmt;

use serde::{Deserialize, Serialize};

use super::limits::SERVICES_MAX;

/// Services by their index in the configuration.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct ServiceSet(pub u16);

const _: () = assert!(SERVICES_MAX <= u16::BITS as usize);

impl ServiceSet {
    /// No service.
    pub const EMPTY: ServiceSet = ServiceSet(0);
    /// Every service that a configuration can have.
    pub const ALL: ServiceSet = ServiceSet(u16::MAX);

    /// The set containing only this service.
    pub const fn of(index: usize) -> ServiceSet {
        ServiceSet(1 << index)
    }

    /// Is it in the set?
    pub const fn contains(self, index: usize) -> bool {
        self.0 >> index & 1 == 1
    }

    /// Is the set empty?
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Adds or removes a service.
    pub fn set(&mut self, index: usize, is_in: bool) {
        self.0 = if is_in { self.0 | 1 << index } else { self.0 & !(1 << index) };
    }

    /// The services in either set.
    pub const fn union(self, other: ServiceSet) -> ServiceSet {
        ServiceSet(self.0 | other.0)
    }

    /// The services in both sets.
    pub const fn intersection(self, other: ServiceSet) -> ServiceSet {
        ServiceSet(self.0 & other.0)
    }

    /// The services in this set and not in the other.
    pub const fn without(self, other: ServiceSet) -> ServiceSet {
        ServiceSet(self.0 & !other.0)
    }

    /// The indices, ascending.
    pub fn iter(self) -> impl Iterator<Item = usize> {
        (0..SERVICES_MAX).filter(move |index| self.contains(*index))
    }
}

impl FromIterator<usize> for ServiceSet {
    fn from_iter<I: IntoIterator<Item = usize>>(indices: I) -> ServiceSet {
        indices.into_iter().fold(ServiceSet::EMPTY, |set, index| set.union(ServiceSet::of(index)))
    }
}

impl fmt::Debug for ServiceSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// From the core to the runner of this node's services. A service in neither set is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Permissions {
    /// Increases with every change. The runner's report echoes it.
    pub number: u32,
    /// These may be started, and restarted after a failure: this node owns them, and no other node can hold them.
    pub run: ServiceSet,
    /// These may keep running as they are, and are neither checked, started nor stopped. Contains no service of `run`.
    pub keep: ServiceSet,
    /// Incremented to restart a service.
    pub restarts: [u8; SERVICES_MAX],
}

/// The runner's report to the core, sent on every change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct ServiceReport {
    /// Services that may hold a resource on this node: a disk, a mount, an address, a process. Set from before the
    /// first resource is started until all are proven stopped, and from agent start until the runner has checked.
    pub held: ServiceSet,
    /// Services that this node could run now: the system is up, their disks are present, and they have not failed too
    /// recently.
    pub able: ServiceSet,
    /// Services that cannot be stopped in time, except by resetting the machine.
    pub stuck: ServiceSet,
}
