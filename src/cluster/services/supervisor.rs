//! The services on this node: turns the coordinator's plan into a duty for each, and follows the configuration.

use heapless::Vec;

use super::context::{Context, Effects};
use super::instance::{Duty, Instance};
use super::spec::ServiceSpec;
use crate::base::ServiceId;
use crate::base::directives::Flags;
use crate::base::limits::SERVICES_MAX;
use crate::base::service::{Obstacle, Order, Plan, ServiceReport, State};
use crate::cluster::event::System;
use crate::cluster::trace::ServiceEvent;

/// The services on this node.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct Supervisor {
    /// The configuration that defines `instances`. It lags behind the view's until all services that the new one
    /// changes or removes are stopped (rule V2).
    pub config_version: u32,
    pub instances: Vec<Instance, SERVICES_MAX>,
    /// Why this node can run no service at all.
    pub obstacle: Option<Obstacle>,
    /// The taint of services that a configuration has changed or removed. New ones may have their disks.
    pub outdated_fault_ms: Option<u64>,
    /// Since when this node has held services without a lease.
    unleased_since_ms: Option<u64>,
}

impl Supervisor {
    pub fn instance(&mut self, service: ServiceId) -> Option<&mut Instance> {
        self.instances.iter_mut().find(|instance| instance.spec.id == service)
    }

    pub fn holds_any(&self) -> bool {
        self.instances.iter().any(|instance| instance.state().holds())
    }

    /// Advances every service.
    pub fn poll(&mut self, plan: &Plan, system: System, cx: &Context<'_>, effects: &mut dyn Effects) {
        self.obstacle = match system {
            System::ShuttingDown => Some(Obstacle::ShuttingDown),
            System::Up if !cx.disks_ok => Some(Obstacle::NoDisk),
            System::Up if cx.gate_open => None,
            System::Up | System::Booting => Some(Obstacle::Booting),
        };
        let abandons = self.poll_lease(cx, effects);
        for instance in &mut self.instances {
            // `None` if the view's configuration has changed or removed the service.
            let order =
                cx.specs.iter().position(|spec| spec.is_unchanged(&instance.spec)).map(|index| plan.orders[index]);
            let duty = match order {
                _ if system == System::ShuttingDown || instance.stopped_here => Duty::Stop,
                _ if is_frozen(instance.spec.id, cx) => Duty::Freeze,
                _ if abandons => Duty::Stop,
                None | Some(Order::Stop) => Duty::Stop,
                Some(Order::Run(owner)) if owner == cx.me && cx.may_start() => Duty::Run,
                Some(Order::Run(_) | Order::Keep) => Duty::Keep,
            };
            match order {
                None => instance.was_here |= instance.state().holds(),
                Some(Order::Run(_)) => instance.was_here = false,
                Some(Order::Stop | Order::Keep) => {}
            }
            instance.poll(duty, self.obstacle, cx, effects);
        }
        let is_over = |fault_ms: u64| cx.now_ms >= fault_ms + cx.timing.disk_fault_delay_ms();
        let fault_ms = self.outdated_fault_ms.map(|fault_ms| if cx.disks_ok { fault_ms } else { cx.now_ms });
        self.outdated_fault_ms = fault_ms.filter(|fault_ms| !is_over(*fault_ms));
        self.follow_config(cx);
    }

    /// True once the services have to be stopped because another node may run them (rule V5). Addresses and ports end
    /// with the lease. The other resources can wait, because the fence keeps them off the disks, and so a short outage
    /// of everything restarts no database.
    fn poll_lease(&mut self, cx: &Context<'_>, effects: &mut dyn Effects) -> bool {
        if cx.leased {
            if self.unleased_since_ms.take().is_some() && self.holds_any() {
                effects.log(ServiceEvent::LeaseRenewed);
            }
        } else if self.unleased_since_ms.is_none() && self.holds_any() {
            self.unleased_since_ms = Some(cx.now_ms);
            effects.log(ServiceEvent::LeaseLost);
        }
        self.unleased_since_ms.is_some_and(|since_ms| cx.now_ms - since_ms >= cx.timing.fence_timeout_ms.into())
    }

    /// Switches to the view's configuration once no outdated service is held any more.
    fn follow_config(&mut self, cx: &Context<'_>) {
        let is_outdated = |instance: &Instance| !cx.specs.iter().any(|spec| spec.is_unchanged(&instance.spec));
        if self.config_version == cx.view.config.version
            || self.instances.iter().any(|instance| instance.state().holds() && is_outdated(instance))
        {
            return;
        }
        self.config_version = cx.view.config.version;
        let outdated = self.instances.iter().filter(|instance| is_outdated(instance));
        let fault_ms = outdated.map(|instance| instance.fault_ms).fold(self.outdated_fault_ms, Option::max);
        self.outdated_fault_ms = fault_ms;
        self.instances.retain(|instance| cx.specs.iter().any(|spec| spec.id == instance.spec.id));
        for spec in cx.specs {
            match self.instance(spec.id) {
                Some(instance) if instance.spec.is_unchanged(spec) => instance.spec.clone_from(spec),
                Some(instance) => {
                    let old = core::mem::replace(instance, Instance::new(spec, fault_ms));
                    (instance.was_here, instance.stopped_here) = (old.was_here, old.stopped_here);
                }
                // Cannot overflow: same capacity.
                None => _ = self.instances.push(Instance::new(spec, fault_ms)),
            }
        }
    }

    /// The report on a service of the view's configuration. A new or changed one may share resources with an outdated
    /// one, whatever their names, so its state is `Unknown` until those are stopped. An unchanged one shares none: the
    /// configuration that had both would have been refused.
    pub fn report(&self, spec: &ServiceSpec) -> ServiceReport {
        match self.instances.iter().find(|instance| instance.spec.id == spec.id) {
            Some(instance) if instance.spec.is_unchanged(spec) => instance.report(self.obstacle),
            // The outdated definition is stuck or frozen, and an operator has to see that.
            Some(old) if matches!(old.state(), State::Stuck | State::Running) => old.report(Some(Obstacle::OldConfig)),
            _ => ServiceReport { obstacle: Some(Obstacle::OldConfig), ..ServiceReport::default() },
        }
    }
}

/// A service that is no longer configured cannot be thawed, so it does not count as frozen.
fn is_frozen(service: ServiceId, cx: &Context<'_>) -> bool {
    cx.view.directives.of(service).flags.contains(Flags::FROZEN) && cx.specs.iter().any(|spec| spec.id == service)
}
