//! Rule X6: a repair is an ownership. The node reports it as an exclusive finding that cannot be adopted, so every
//! coordinator keeps the other nodes off the service, until the node has stopped it or is fenced.

use super::Instance;
use crate::base::ResourceSet;
use crate::base::service::{Failure, Finding, OnStuck, State};
use crate::cluster::services::context::{Context, Effects};
use crate::cluster::trace::ServiceEvent;

/// A repair on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Repair {
    stage: Stage,
    /// A release has succeeded. Before that, a program that has a device open has not been able to write.
    pub has_lent: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Stage {
    /// A view has named this node. Other members may still hold the service.
    Asked,
    /// No other member holds it. These resources are still to be released.
    Granted(ResourceSet),
    /// The service is being stopped, which waits for the last writer.
    Ending,
}

impl Instance {
    fn stage(&self) -> Option<Stage> {
        self.repair.map(|repair| repair.stage)
    }

    fn advance_repair(&mut self, stage: Stage) {
        self.repair = self.repair.map(|repair| Repair { stage, ..repair });
    }

    /// Begins the repair that a view has given to this node. False if the request is to count as a plain stop.
    pub(super) fn begin_repair(&mut self, cx: &Context<'_>, effects: &mut dyn Effects) -> bool {
        if self.state == State::Stopped && self.gained.is_empty() && !self.spec.with_devices().is_empty() {
            self.repair = Some(Repair { stage: Stage::Asked, has_lent: false });
            self.history.last = None;
            self.stopping.on_stuck = OnStuck::Ask;
            self.enter(State::Found, cx, effects);
        }
        self.stage().is_some_and(|stage| stage != Stage::Ending)
    }

    /// Advances a repair. `is_wanted`: the service is still to be kept stopped. `is_allowed`: see `rules::may_repair`.
    pub fn poll_repair(
        &mut self,
        is_wanted: bool,
        is_allowed: impl FnOnce() -> bool,
        cx: &Context<'_>,
        effects: &mut dyn Effects,
    ) {
        match self.stage() {
            Some(_) if !is_wanted => self.stop(None, cx, effects),
            Some(Stage::Asked) if is_allowed() => self.advance_repair(Stage::Granted(self.spec.with_devices())),
            _ => {}
        }
    }

    /// Does the node wait for a repair, for which it has not touched any resource yet?
    pub(super) fn awaits_repair(&self) -> bool {
        self.repair.is_some() && self.state == State::Found && self.held.is_empty()
    }

    /// Ends a repair, if there is one. One that has not begun has nothing to stop, and its node may still be booting.
    pub(super) fn end_repair(&mut self, cx: &Context<'_>, effects: &mut dyn Effects) {
        if self.awaits_repair() {
            self.probes.restart();
            self.enter_stopped(cx, effects);
        }
        self.advance_repair(Stage::Ending);
    }

    /// The finding by which the other members know of the repair. Until it is granted, a second holder is no conflict.
    pub(super) fn finding_of_repair(&self) -> Option<Finding> {
        let confirmed = matches!(self.stage()?, Stage::Granted(_));
        let resource = self.spec.with_devices().first()? as u8;
        Some(Finding { resource, exclusive: true, confirmed, in_order: false })
    }

    /// The next resource to release.
    pub(super) fn due_for_repair(&self) -> Option<usize> {
        if let Some(Stage::Granted(left)) = self.stage() { left.first() } else { None }
    }

    /// Has the operator still to wait for the devices?
    pub(super) fn prepares_repair(&self) -> bool {
        self.stage() == Some(Stage::Asked) || self.due_for_repair().is_some()
    }

    /// Takes the result of a release.
    pub(super) fn released(
        &mut self,
        index: usize,
        failure: Option<Failure>,
        cx: &Context<'_>,
        effects: &mut dyn Effects,
    ) {
        if let Some(failure) = failure {
            effects.log(ServiceEvent::Failed(self.spec.id, cx.me, failure));
            // The command has to say why, and the service has not failed.
            self.unfit = Some(failure);
            return self.stop(None, cx, effects);
        }
        let Some(repair) = &mut self.repair else { return };
        repair.has_lent = true;
        if let Stage::Granted(left) = &mut repair.stage {
            left.set(index, false);
        }
    }
}
