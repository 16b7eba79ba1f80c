//! When this node lifts and raises the guards of a service's devices (docs/internals/protocol/guards.md).

use super::Instance;
use crate::base::ResourceSet;
use crate::base::guards::Guarding;
use crate::base::service::Operation;

/// The guards of a service on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Guard {
    /// The agent keeps them up.
    Up,
    /// An operation has begun to lift or to raise them, and has not succeeded.
    Unsure,
    /// A start has lifted them.
    Lifted,
    /// They are lifted only for the resources before this one, which may write (rule X9).
    LiftedBefore(usize),
    /// As `LiftedBefore`, but the others may be lifted too. The stop of this resource raises those.
    UnsureFrom(usize),
}

impl Guard {
    /// The first resource for which they are not known to be lifted, if earlier ones are.
    fn split(self) -> Option<usize> {
        match self {
            Guard::LiftedBefore(first) | Guard::UnsureFrom(first) => Some(first),
            Guard::Up | Guard::Unsure | Guard::Lifted => None,
        }
    }

    fn is_lifted_for(self, index: usize) -> bool {
        self == Guard::Lifted || self.split().is_some_and(|first| index < first)
    }
}

impl Instance {
    /// The part that the guards have in an operation that begins now.
    pub(super) fn begin_guarding(&mut self, operation: Operation, index: usize) -> Guarding {
        let guarding = self.guarding(operation, index);
        if guarding.releases() {
            self.guard = self.guard.split().map_or(Guard::Unsure, Guard::UnsureFrom);
        }
        if guarding.restores() && self.guard != Guard::Up {
            self.guard = Guard::Unsure;
        }
        guarding
    }

    /// The guards cover the whole service, because an earlier resource may provide or check the device of a later one.
    pub(super) fn guarding(&self, operation: Operation, index: usize) -> Guarding {
        let writers = self.spec.writers();
        let is_last_writer = self.held.intersection(writers) == ResourceSet::of(index);
        // The stop of a stray daemon must not depend on the disks.
        let may_be_open = self.guard != Guard::Up || self.is_owned();
        match operation {
            Operation::Start if self.repair.is_some() => Guarding::ReleaseForRepair,
            // Rule X5
            Operation::Start if writers.contains(index) && !self.guard.is_lifted_for(index) => Guarding::Release,
            // Rules X4 and X6
            Operation::Stop if is_last_writer && may_be_open => {
                if self.repair.is_some_and(|repair| repair.has_lent) {
                    Guarding::RestoreAfterRepair
                } else {
                    Guarding::Restore
                }
            }
            Operation::Stop if self.guard == Guard::UnsureFrom(index) => Guarding::RestoreRest,
            _ => Guarding::Keep,
        }
    }

    /// Takes the success of an operation.
    pub(super) fn end_guarding(&mut self, guarding: Guarding, index: usize) {
        if guarding.releases() {
            self.guard = Guard::Lifted;
        }
        if guarding.restores() {
            self.guard = Guard::Up;
        }
        // A later change may have asked for more meanwhile.
        if guarding == Guarding::RestoreRest && self.guard == Guard::UnsureFrom(index) {
            self.guard = Guard::LiftedBefore(index);
        }
    }

    /// May the guard of a device be lifted that belongs to a resource behind the kept ones?
    fn may_have_lifted_behind(&self, kept: usize) -> bool {
        let lifted = match self.guard {
            Guard::Up => ResourceSet::EMPTY,
            Guard::LiftedBefore(first) => ResourceSet::below(first),
            Guard::Unsure | Guard::Lifted | Guard::UnsureFrom(_) => ResourceSet::ALL,
        };
        self.spec.with_devices().intersection(lifted).last() >= Some(kept)
    }

    /// The first resource from this one on that may write.
    fn writer_from(&self, first: usize) -> Option<usize> {
        self.spec.writers().without(ResourceSet::below(first)).first()
    }

    /// False if it takes the stop of all resources to bring the guards behind the kept ones back.
    pub(super) fn can_split_guards(&self, kept: usize) -> bool {
        self.guard != Guard::Unsure || !self.may_have_lifted_behind(kept) || self.writer_from(0) >= Some(kept)
    }

    /// Rule X9: has a stop raise the guards behind the kept resources, even if none of those was started. Returns the
    /// first resource to stop.
    pub(super) fn split_guards(&mut self, kept: usize) -> usize {
        let first = self.guard.split().map_or(kept, |split| split.min(kept));
        let Some(writer) = self.writer_from(first).filter(|_| self.may_have_lifted_behind(kept)) else { return kept };
        if self.guard != Guard::Unsure {
            self.guard = Guard::UnsureFrom(writer);
        }
        self.held.set(writer, true);
        first
    }

    /// Rule X9: no release has covered the devices that follow the kept resources in the new definition.
    pub(super) fn carry_guards_over(&mut self, kept: usize) {
        let first = match self.guard {
            Guard::Lifted => kept,
            Guard::LiftedBefore(first) => first.min(kept),
            Guard::UnsureFrom(first) if first >= kept => kept,
            Guard::Up | Guard::Unsure | Guard::UnsureFrom(_) => return,
        };
        let has_devices = self.spec.with_devices().last() >= Some(first);
        self.guard = self.writer_from(first).filter(|_| has_devices).map_or(Guard::Lifted, Guard::LiftedBefore);
    }
}
