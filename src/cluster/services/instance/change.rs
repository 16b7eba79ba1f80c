//! A new definition of a service. Its owner keeps the resources that precede the first changed one (rule S14).

use super::{Duty, FORGOTTEN_START, History, Instance};
use crate::base::service::{Operation, Order, State};
use crate::base::{NodeId, ResourceSet};
use crate::cluster::services::context::{Context, Effects};
use crate::cluster::services::overview::Overview;
use crate::cluster::services::rules;
use crate::cluster::services::spec::ServiceSpec;

impl Instance {
    /// Takes a definition with the same resources.
    pub fn follow(&mut self, spec: &ServiceSpec, cx: &Context<'_>, effects: &mut dyn Effects) {
        self.follow_checks(spec, spec.resources.len());
        self.spec.clone_from(spec);
        self.follow_optional(spec.all(), cx.now_ms);
        self.complete(cx, effects);
    }

    /// A new `check` among the first resources is tried at once.
    fn follow_checks(&mut self, spec: &ServiceSpec, count: usize) {
        for (index, (old, new)) in self.spec.resources.iter().zip(&spec.resources).enumerate().take(count) {
            if old.check_digest == new.check_digest {
                continue;
            }
            self.new_checks.set(index, new.check_digest != 0);
            if self.started.contains(index) {
                self.in_flight.take_if(|it| it.operation == Operation::Check && usize::from(it.resource) == index);
                self.unverified.set(index, true);
                self.due_ms[index] = 0;
            }
        }
    }

    /// Takes a definition with other resources. This one must hold none.
    pub fn redefine(&mut self, spec: &ServiceSpec) {
        let (gained, history) = (self.gains(spec, self.gained), self.history_after_change());
        let Instance { was_here, stopped_here, .. } = *self;
        *self = Instance { gained, history, was_here, stopped_here, ..Instance::new(spec) };
    }

    /// The resources of `next` that this definition lacks. It does not have the `pending` ones yet.
    fn gains(&self, next: &ServiceSpec, pending: ResourceSet) -> ResourceSet {
        let own = self.spec.all().without(pending);
        next.those(|new| own.iter().all(|index| self.spec.resources[index].digest != new.digest))
    }

    fn history_after_change(&self) -> History {
        // Rule S12: if the old definition has run somewhere, this node was to blame, and is not repaired by a change.
        let stays_suspect = self.history.failed_start.is_some() && self.untried.is_empty();
        History { failed_start: stays_suspect.then_some(FORGOTTEN_START), ..History::default() }
    }

    /// The number of resources that stay active while the others are stopped for a change. `None` if all are stopped.
    pub fn kept(&self) -> Option<usize> {
        let Duty::Shed(kept) = self.duty else { return None };
        let is_leaving = matches!(self.state, State::Stopping | State::Stuck) && self.stopping.restart_from.is_none();
        let holds_some = self.held.first().is_some_and(|first| first < kept);
        (holds_some && !is_leaving && self.finding().is_none() && self.can_split_guards(kept)).then_some(kept)
    }

    /// Stops the resources behind the kept ones.
    pub(super) fn shed(&mut self, kept: usize, cx: &Context<'_>, effects: &mut dyn Effects) {
        let mut first = self.split_guards(kept);
        if self.held.last() < Some(first) {
            return;
        }
        if let (State::Stopping | State::Stuck, Some(restart_from)) = (self.state, self.stopping.restart_from) {
            first = first.min(restart_from.into());
        }
        self.stop(Some(first as u8), cx, effects);
    }

    /// The number of kept resources, once this node holds no others.
    fn shed_to(&self) -> Option<usize> {
        let is_at_rest = matches!(self.state, State::Starting | State::Running) && !self.is_busy();
        self.kept().filter(|kept| is_at_rest && self.held.last() < Some(*kept))
    }

    /// Has it stopped a resource for a change that may have written to a data disk?
    pub fn has_shed_a_writer(&self) -> bool {
        self.shed_to().is_some_and(|kept| self.spec.writers().last() >= Some(kept))
    }

    /// Can it take the new definition? Another service may get what it has stopped, so rule V7 applies to that stop.
    pub fn has_shed(&self, cx: &Context<'_>) -> bool {
        self.shed_to().is_some() && self.is_stop_confirmed(cx)
    }

    /// Takes a definition with other resources, and keeps the first ones. It must have shed the rest.
    pub fn carry_over(&mut self, spec: &ServiceSpec, cx: &Context<'_>, effects: &mut dyn Effects) {
        let count = self.spec.common_prefix(spec);
        let kept = ResourceSet::below(count);
        debug_assert!(self.held.is_subset(kept) && !self.is_busy());
        self.follow_checks(spec, count);
        self.history = self.history_after_change();
        self.unproven = self.gains(spec, self.unproven).without(spec.requirements());
        self.gained = self.gains(spec, self.gained);
        self.spec.clone_from(spec);
        for set in [&mut self.started, &mut self.unverified, &mut self.new_checks, &mut self.error_marks] {
            *set = set.intersection(kept);
        }
        self.untried = self.untried.union(spec.all().without(kept)).intersection(spec.all());
        self.unfit.take_if(|unfit| !kept.contains(unfit.resource.into()));
        self.warnings.truncate(count);
        self.in_flight = None;
        self.is_forgotten = false;
        self.duty = Duty::Keep;
        self.carry_guards_over(count);
        self.follow_optional(kept, cx.now_ms);
        self.complete(cx, effects);
    }

    /// Admits the gained resources that no other member can have. The owner decides that itself, because a coordinator
    /// asks nothing of a node that holds the service already.
    pub fn poll_gains(&mut self, overview: &Overview<'_>, service: usize, me: NodeId) {
        let has_other_owner = matches!(overview.plan.orders[service], Order::Run(owner) if owner != me);
        if has_other_owner && self.state == State::Stopped {
            // The next order to this node passes `rules::may_begin`.
            self.unproven = ResourceSet::EMPTY;
        }
        for group in [self.spec.needed(), self.spec.optional()] {
            let gains = self.unproven.intersection(group);
            if !gains.is_empty() && self.gained.is_empty() && rules::may_gain(overview, service, me, gains).is_ok() {
                self.unproven = self.unproven.without(gains);
            }
        }
    }

    /// Does the owner have to give the whole service up, because another member has a resource that it needs now?
    pub fn must_yield(&self, overview: &Overview<'_>, service: usize, me: NodeId) -> bool {
        let gains = self.unproven.intersection(self.spec.needed());
        let has_started = self.state.holds() && self.finding().is_none();
        has_started && !gains.is_empty() && rules::must_yield(overview, service, me, gains)
    }

    /// Does the start of this resource wait until a gained one is admitted? A release lifts the guards of all devices.
    pub(super) fn awaits_admission(&self, index: usize) -> bool {
        let awaits_device = !self.unproven.intersection(self.spec.with_devices()).is_empty();
        self.unproven.contains(index) || (awaits_device && self.guarding(Operation::Start, index).releases())
    }

    /// Does it lack a gained resource that it needs?
    pub(super) fn lacks_a_gain(&self) -> bool {
        !self.unproven.intersection(self.spec.needed()).is_empty()
    }

    /// Rule S8: may an outdated service on this node hold a resource of this one, of which the node holds nothing?
    pub fn awaits_outdated(&self) -> bool {
        !self.gained.is_empty() && !self.state.holds()
    }
}
