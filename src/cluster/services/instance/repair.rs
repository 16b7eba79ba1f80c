//! Rule X6: a repair is an ownership. The node reports it as an exclusive finding that cannot be adopted, so every
//! coordinator keeps the other nodes off the service, until the node has stopped it or is fenced.

use super::Instance;
use crate::base::ResourceSet;
use crate::base::service::{Failure, Finding, OnStuck, State};
use crate::cluster::services::context::{Context, Effects};
use crate::cluster::trace::ServiceEvent;

/// The stages of a repair on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Repair {
    /// A view has named this node. Other members may still hold the service.
    Asked,
    /// No other member holds it. These resources are still to be released.
    Granted(ResourceSet),
    /// The service is being stopped, which waits for the last writer.
    Ending,
}

impl Instance {
    /// Begins the repair that a view has given to this node. False if the request is to count as a plain stop.
    pub(super) fn begin_repair(&mut self, cx: &Context<'_>, effects: &mut dyn Effects) -> bool {
        if self.state == State::Stopped && self.gained.is_empty() && !self.spec.with_devices().is_empty() {
            self.repair = Some(Repair::Asked);
            self.history.last = None;
            self.stopping.on_stuck = OnStuck::Ask;
            self.enter(State::Found, cx, effects);
        }
        self.repair.is_some_and(|repair| repair != Repair::Ending)
    }

    /// Advances a repair. `is_wanted`: the service is still to be kept stopped. `is_allowed`: see `rules::may_repair`.
    pub fn poll_repair(
        &mut self,
        is_wanted: bool,
        is_allowed: impl FnOnce() -> bool,
        cx: &Context<'_>,
        effects: &mut dyn Effects,
    ) {
        match self.repair {
            Some(repair) if repair == Repair::Ending || !is_wanted => self.stop(None, cx, effects),
            Some(Repair::Asked) if is_allowed() => self.repair = Some(Repair::Granted(self.spec.with_devices())),
            _ => {}
        }
    }

    /// The finding by which the other members know of the repair. Until it is granted, a second holder is no conflict.
    pub(super) fn finding_of_repair(&self) -> Option<Finding> {
        let resource = self.spec.with_devices().first()? as u8;
        let confirmed = matches!(self.repair?, Repair::Granted(_));
        Some(Finding { resource, exclusive: true, confirmed, in_order: false })
    }

    /// The next resource to release.
    pub(super) fn due_for_repair(&self) -> Option<usize> {
        if let Some(Repair::Granted(left)) = self.repair { left.first() } else { None }
    }

    /// Has the operator still to wait for the devices?
    pub(super) fn prepares_repair(&self) -> bool {
        self.repair == Some(Repair::Asked) || self.due_for_repair().is_some()
    }

    /// Takes the result of a release.
    pub(super) fn released(
        &mut self,
        index: usize,
        failure: Option<Failure>,
        cx: &Context<'_>,
        effects: &mut dyn Effects,
    ) {
        if let Some(Repair::Granted(left)) = &mut self.repair {
            left.set(index, false);
        }
        if let Some(failure) = failure {
            effects.log(ServiceEvent::Failed(self.spec.id, cx.me, failure));
            // The command has to say why, and the service has not failed.
            self.unfit = Some(failure);
            self.stop(None, cx, effects);
        }
    }
}
