//! The probes of a service on a node that does not own it. One round tries all resources in turn.

use super::spec::ServiceSpec;
use crate::base::ResourceSet;
use crate::base::service::{Failure, Fault, Finding, Operation, Outcome};

/// Time between two rounds.
const EVERY_MS: u64 = 30_000;
/// Time between two rounds while a placement may depend on the result.
const URGENT_MS: u64 = 2_000;
/// Time before the round that confirms a finding. A script may have seen a process that was just passing.
const CONFIRM_MS: u64 = 1_000;

/// The present round, and the findings of all rounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Probes {
    /// End of the last round. `None` if the state is unknown until the next one has ended.
    ended_ms: Option<u64>,
    /// The next resource of this round.
    next: u8,
    /// The first failure of this round.
    failure: Option<Failure>,
    /// A probe of this round has timed out.
    has_timed_out: bool,
    /// This round counts. An exclusive finding can stop the owner, so a probe that fails does not confirm it.
    is_seen: bool,
    /// The resources whose last answer was that they are active.
    found: ResourceSet,
    /// Those of them of which a second copy would harm the data.
    exclusive: ResourceSet,
    /// The rounds that have ended since the finding began, or became exclusive.
    rounds: u8,
}

impl Probes {
    /// The state after a proven stop.
    pub fn after_stop(now_ms: u64) -> Probes {
        Probes { ended_ms: Some(now_ms), ..Probes::default() }
    }

    /// Begins a new round at once. A finding stays, and has to be confirmed again.
    pub fn restart(&mut self) {
        *self = Probes { found: self.found, exclusive: self.exclusive, ..Probes::default() };
    }

    pub fn have_result(&self) -> bool {
        self.ended_ms.is_some()
    }

    pub fn found(&self) -> ResourceSet {
        self.found
    }

    pub fn finding(&self, spec: &ServiceSpec) -> Option<Finding> {
        let resource = self.exclusive.first().or(self.found.first())? as u8;
        let gap = spec.needed().without(spec.requirements()).without(self.found).first();
        let in_order = gap.is_none() || gap > self.found.last();
        Some(Finding { resource, exclusive: !self.exclusive.is_empty(), confirmed: self.rounds >= 2, in_order })
    }

    /// The resource to probe now. `urgent`: a placement may depend on the result.
    pub fn due(&self, urgent: bool, now_ms: u64) -> Option<usize> {
        let every_ms = match self.rounds {
            ..2 if !self.found.is_empty() => CONFIRM_MS,
            _ if urgent => URGENT_MS,
            _ => EVERY_MS,
        };
        let is_due = self.next > 0 || self.ended_ms.is_none_or(|ended_ms| now_ms - ended_ms >= every_ms);
        is_due.then_some(self.next.into())
    }

    /// Takes the result for the resource that was due. At the end of a round, returns its first failure, if any.
    pub fn record(&mut self, outcome: Outcome, spec: &ServiceSpec, now_ms: u64) -> Option<Option<Failure>> {
        let (resource, before) = (self.next, (self.found.is_empty(), self.exclusive.is_empty()));
        if let Outcome::Failed(fault) = outcome {
            // This does not show that a resource which was found is gone.
            self.failure.get_or_insert(Failure { resource, operation: Operation::Probe, fault });
        } else {
            self.found.set(resource.into(), matches!(outcome, Outcome::Found | Outcome::FoundExclusive));
            self.exclusive.set(resource.into(), outcome == Outcome::FoundExclusive);
        }
        if before != (self.found.is_empty(), self.exclusive.is_empty()) {
            self.rounds = 0;
        }
        self.has_timed_out |= matches!(outcome, Outcome::Failed(Fault::TimedOut | Fault::Late));
        self.is_seen |= outcome == Outcome::FoundExclusive || self.exclusive.is_empty();
        // A start elsewhere may be waiting for this round. After a timeout it asks only what protects the data.
        let mut rest = usize::from(resource) + 1..spec.resources.len();
        if let Some(next) = rest.find(|index| !self.has_timed_out || spec.resources[*index].exclusive) {
            self.next = next as u8;
            return None;
        }
        self.rounds = self.rounds.saturating_add((self.is_seen && !self.found.is_empty()).into());
        (self.has_timed_out, self.is_seen) = (false, false);
        (self.ended_ms, self.next) = (Some(now_ms), 0);
        Some(self.failure.take())
    }
}
