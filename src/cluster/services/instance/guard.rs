//! When this node lifts and raises the guards of a service's devices (docs/internals/protocol/guards.md).

use super::Instance;
use crate::base::ResourceSet;
use crate::base::guards::Guarding;
use crate::base::service::Operation;
use crate::cluster::services::spec::Role;

/// The guards of a service on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Guard {
    /// The agent keeps them up.
    Up,
    /// An operation has begun to lift or to raise them, and has not succeeded.
    Unsure,
    /// A start has lifted them.
    Lifted,
}

impl Instance {
    /// The part that the guards have in an operation that begins now.
    pub(super) fn begin_guarding(&mut self, operation: Operation, index: usize) -> Guarding {
        let guarding = self.guarding(operation, index);
        if guarding.releases() || (guarding.restores() && self.guard == Guard::Lifted) {
            self.guard = Guard::Unsure;
        }
        guarding
    }

    /// The guards cover the whole service, because an earlier resource may provide or check the device of a later one.
    fn guarding(&self, operation: Operation, index: usize) -> Guarding {
        let writers = self.spec.those(|resource| resource.role == Role::Writer);
        let is_last_writer = self.held.intersection(writers) == ResourceSet::of(index);
        // The stop of a stray daemon must not depend on the disks.
        let may_be_open = self.guard != Guard::Up || self.is_owned();
        match operation {
            Operation::Start if self.repair.is_some() => Guarding::ReleaseForRepair,
            // Rule X5
            Operation::Start if writers.contains(index) && self.guard != Guard::Lifted => Guarding::Release,
            // Rules X4 and X6
            Operation::Stop if is_last_writer && may_be_open => {
                if self.repair.is_some_and(|repair| repair.has_lent) {
                    Guarding::RestoreAfterRepair
                } else {
                    Guarding::Restore
                }
            }
            _ => Guarding::Keep,
        }
    }

    /// Takes the success of an operation.
    pub(super) fn end_guarding(&mut self, guarding: Guarding) {
        if guarding.releases() {
            self.guard = Guard::Lifted;
        }
        if guarding.restores() {
            self.guard = Guard::Up;
        }
    }
}
