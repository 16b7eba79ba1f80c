//! Which node may be ordered to run a service: the coordinator's part of the rules V1, V2, V4, V6, V7 and S2. The
//! planner asks only under an active view with quorum, when every member has reported for the present plan.

use super::overview::{Overview, may_start};
use crate::base::directives::Flags;
use crate::base::service::{Obstacle, Order, ServiceReport, State};
use crate::base::{NodeId, NodeSet, ResourceSet};

/// The proof that `may_run` has agreed. Nothing else makes an order to run.
pub(super) struct RunPermit(NodeId);

impl RunPermit {
    pub fn order(self) -> Order {
        Order::Run(self.0)
    }
}

/// Why a node may not run a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Blocked {
    /// An operator has stopped or frozen the service.
    Directive,
    /// The configuration or a drain keeps the service off the node.
    Barred,
    /// The node has a service from which this one must stay apart.
    Rival,
    /// This other node has an order to run the service.
    OrderStands(NodeId),
    /// These nodes hold resources of the service.
    Held(NodeSet),
    /// These nodes cannot say yet whether they hold any.
    Unsure(NodeSet),
    /// Writes of these nodes may still arrive.
    Tainted(NodeSet),
    /// A member may hold the resources under an earlier definition.
    OldConfig,
    /// The node has found a resource without those before it.
    OutOfOrder,
}

/// May the next plan order this node to run the service? That lets the node start it, and restart it.
pub(super) fn may_run(overview: &Overview<'_>, service: usize, node: NodeId) -> Result<RunPermit, Blocked> {
    // V6
    if overview.directive(service).flags.intersects(Flags::STOPPED | Flags::FROZEN) {
        return Err(Blocked::Directive);
    }
    if overview.barred(service, node).is_some() {
        return Err(Blocked::Barred);
    }
    // V1: that node may begin at any time, until it has answered for a plan without the order.
    if let Order::Run(other) = overview.plan.orders[service]
        && other != node
    {
        return Err(Blocked::OrderStands(other));
    }
    if overview.report(service, node).state.holds() {
        may_stay(overview, service, node)?;
    } else {
        may_begin(overview, service, node)?;
    }
    Ok(RunPermit(node))
}

/// The conditions for a node that holds nothing of the service.
fn may_begin(overview: &Overview<'_>, service: usize, node: NodeId) -> Result<(), Blocked> {
    if overview.rival(service, node).is_some() {
        return Err(Blocked::Rival);
    }
    is_free_for(overview, service, node)
}

/// The conditions for a node that holds resources of the service.
fn may_stay(overview: &Overview<'_>, service: usize, node: NodeId) -> Result<(), Blocked> {
    // V2
    let has_old_config = |node| overview.report(service, node).obstacle == Some(Obstacle::OldConfig);
    if overview.view.members.iter().any(has_old_config) {
        return Err(Blocked::OldConfig);
    }
    if overview.report(service, node).finding.is_some() {
        return may_adopt(overview, service, node);
    }
    // V4. By S2, a finding that is not confirmed yet lets the owner restart a daemon, but mount nothing.
    let others = overview.owners(service).without(NodeSet::of(node));
    if others.is_empty() || (!is_in_conflict(overview, service) && keeps_its_mounts(overview, service, node)) {
        return Ok(());
    }
    Err(Blocked::Held(others))
}

/// S2: may the node start the rest of a service, of which it has found a part?
pub(super) fn may_adopt(overview: &Overview<'_>, service: usize, node: NodeId) -> Result<(), Blocked> {
    let report = overview.report(service, node);
    if !report.is_certain() {
        return Err(Blocked::Unsure(NodeSet::of(node)));
    }
    is_free_for(overview, service, node)?;
    // A daemon that began before its mount uses the root disk.
    if report.finding.is_some_and(|finding| !finding.in_order) {
        return Err(Blocked::OutOfOrder);
    }
    Ok(())
}

/// X6: may this node, which reports its repair under the present view, release the devices? A node that has reported
/// under that view starts nothing before a later one, whose planner sees the repair.
pub(super) fn may_repair(overview: &Overview<'_>, service: usize, node: NodeId) -> bool {
    overview.behind().is_empty() && is_free_for(overview, service, node).is_ok()
}

/// S14: may the owner start these resources, which a change has added? Its order does not say so: `may_stay` waits for
/// no probe, and looks at no taint.
pub(super) fn may_gain(
    overview: &Overview<'_>,
    service: usize,
    owner: NodeId,
    gains: ResourceSet,
) -> Result<(), Blocked> {
    let spec = &overview.specs[service];
    let others = overview.view.members.without(NodeSet::of(owner));
    // V7
    let with_late_writes = overview.tainted(service).intersection(others);
    if !with_late_writes.is_empty() && !gains.intersection(spec.writers()).is_empty() {
        return Err(Blocked::Tainted(with_late_writes));
    }
    // V2 and V4
    let mut silent = overview.unsure(service);
    if !gains.intersection(spec.with_devices()).is_empty() {
        silent = silent.union(overview.probing_mounts(service));
    }
    if !silent.intersection(others).is_empty() {
        return Err(Blocked::Unsure(silent));
    }
    let finders = overview.holders(service).intersection(others);
    if !finders.is_empty() {
        return Err(Blocked::Held(finders));
    }
    Ok(())
}

/// S14: would the owner wait long for these gained resources? A stray is soon stopped. But a mount on another node is
/// stopped only when the service has no owner, and a tainted node is the only one that may write.
pub(super) fn must_yield(overview: &Overview<'_>, service: usize, owner: NodeId, gains: ResourceSet) -> bool {
    let has_mounted = |node| {
        let finding = overview.report(service, node).finding;
        finding.is_some_and(|finding| finding.exclusive && gains.contains(finding.resource.into()))
    };
    overview.view.members.without(NodeSet::of(owner)).iter().any(has_mounted)
        || matches!(may_gain(overview, service, owner, gains), Err(Blocked::Tainted(_)))
}

/// V1, V4 and V7: no other node has a resource of the service, or a write on its way.
fn is_free_for(overview: &Overview<'_>, service: usize, node: NodeId) -> Result<(), Blocked> {
    let unsure = overview.unsure(service);
    if !unsure.is_empty() {
        return Err(Blocked::Unsure(unsure));
    }
    let tainted = overview.tainted(service);
    if may_start(NodeSet::of(node), tainted).is_empty() {
        return Err(Blocked::Tainted(tainted));
    }
    let holders = overview.holders(service).without(NodeSet::of(node));
    if !holders.is_empty() {
        return Err(Blocked::Held(holders));
    }
    Ok(())
}

/// V4: is it certain that several nodes have resources of which there must be one copy?
pub(super) fn is_in_conflict(overview: &Overview<'_>, service: usize) -> bool {
    let is_certain = |node: &NodeId| overview.report(service, *node).finding.is_none_or(|it| it.confirmed);
    overview.owners(service).iter().filter(is_certain).count() > 1
}

/// Does the node run the service, or restart only resources behind the exclusive ones?
fn keeps_its_mounts(overview: &Overview<'_>, service: usize, node: NodeId) -> bool {
    let last_exclusive = overview.specs[service].those(|resource| resource.exclusive).last();
    let ServiceReport { state, failure, .. } = overview.report(service, node);
    let is_restarting = failure.is_some_and(|failure| Some(failure.resource.into()) > last_exclusive);
    state == State::Running || (is_restarting && overview.plan.orders[service] == Order::Run(node))
}
