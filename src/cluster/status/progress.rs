//! How far an operator's request about services has come, according to the view and the reports.

use super::service::{Condition, ServiceStatus};
use super::{Stage, Status};
use crate::base::directives::{Flags, ServiceRequest, Verb};
use crate::base::service::{Obstacle, Operation, Order, ServiceReport, State};
use crate::base::{NodeId, NodeSet};
use crate::cluster::services::Overview;
use Progress::{Done, Failed, Waiting};

/// The answer to a command that waits. Of several parts, the greatest one counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Progress {
    /// The goal is reached.
    Done,
    /// The goal may still be reached.
    Waiting,
    /// The goal will not be reached without a repair or another request.
    Failed,
}

/// Rule V6: until every member has reported, one may still act on an older order. No answer counts before that.
pub fn all_know(status: &Status, overview: &Overview<'_>) -> bool {
    overview.behind().is_empty() && status.quorate && status.stage == Stage::Active
}

/// The progress of a request about this service, as a view has carried it out.
pub fn of_service(request: ServiceRequest, service: &ServiceStatus<'_>) -> Progress {
    let done_if = |done| if done { Done } else { Waiting };
    // A flag that contradicts the request was set by a later one.
    match request.verb {
        verb if service.has(Flags::FROZEN) != (verb == Verb::Freeze) => Failed,
        Verb::Freeze => done_if(service.nodes_with(|report| report.busy).is_empty()),
        Verb::Thaw => done_if(of_start(service, None) != Waiting),
        Verb::Stop if !service.has(Flags::STOPPED) || stays_stuck(service) => Failed,
        Verb::Stop if let Some(node) = request.node => of_repair(service, node),
        Verb::Stop => done_if(service.nodes_with(|report| report.state != State::Stopped).is_empty()),
        _ if service.has(Flags::PINNED) && of_start(service, None) == Waiting => Waiting,
        _ if request.node.zip(service.directive().moved_to).is_some_and(|(asked, now)| asked != now) => Failed,
        // If the named node fails, the operator needs to know where the service ends up.
        _ if of_start(service, None) == Waiting => Waiting,
        Verb::Restart if service.is_stop_called_off() => Failed,
        // The coordinator has given the move up.
        _ if request.node.is_some_and(|node| Some(node) != service.owner())
            && service.directive().moved_to.is_none() =>
        {
            Failed
        }
        _ => of_start(service, request.node),
    }
}

/// The progress towards a repair on this node.
fn of_repair(service: &ServiceStatus<'_>, node: NodeId) -> Progress {
    let report = service.report(node);
    if report.state == State::Stopping {
        return Waiting;
    }
    // Only a stop ends a finding on another node, and this request does not repeat the stop.
    let is_barred = !service.nodes_in(State::Found).is_subset(NodeSet::of(node));
    if !report.is_repair() || is_barred || !service.tainted().is_subset(NodeSet::of(node)) {
        return Failed;
    }
    if report.awaits_check { Waiting } else { Done }
}

/// Is it stuck, and will neither a reset nor rule S3 end that?
pub fn stays_stuck(service: &ServiceStatus<'_>) -> bool {
    let is_called_off =
        |node| service.report(node).was_well && service.obstacle(node).is_none() && !service.has(Flags::STOPPED);
    service.stuck().iter().any(|node| service.why_not_reset(node).is_some() && !is_called_off(node))
}

/// The progress towards running on the target, or on any node.
pub fn of_start(service: &ServiceStatus<'_>, target: Option<NodeId>) -> Progress {
    let is_target = |node: &NodeId| target.is_none_or(|target| target == *node);
    let may_run = |node| match service.obstacle(node) {
        _ if !service.tainted().is_subset(NodeSet::of(node)) => false,
        None | Some(Obstacle::Booting | Obstacle::Probing | Obstacle::OldConfig) => true,
        // The node is probing again.
        Some(Obstacle::Failed(_)) => service.report(node).state == State::Unknown,
        Some(_) => false,
    };
    // The give-up that a standby keeps of an old failure bars only a fail-back.
    let is_untried = |report: ServiceReport| report.give_ups == 0 || (target.is_none() && report.failure.is_none());
    // A start that is under way gets its time, however often it has failed before.
    let starting = if is_in_progress(service, Condition::Starting) { service.holders() } else { NodeSet::EMPTY };
    let candidates = service.nodes_with(is_untried).union(starting);
    if service.has(Flags::STOPPED | Flags::FROZEN) || stays_stuck(service) {
        return Failed;
    }
    if service.condition() == Condition::Running && service.owner().as_ref().is_some_and(is_target) {
        return Done;
    }
    if is_in_second_round(service) && !service.nodes_with(|report| report.give_ups == 0).iter().any(may_run) {
        return Failed;
    }
    if is_in_progress(service, Condition::Stopping) || candidates.iter().filter(is_target).any(may_run) {
        Waiting
    } else {
        Failed
    }
}

/// Has the service crashed again on a node that has given it up before? Standbys forget their failures, so it may go
/// from node to node for ever.
fn is_in_second_round(service: &ServiceStatus<'_>) -> bool {
    let Some(report) = service.owner().map(|owner| service.report(owner)) else { return false };
    let others = service.nodes_with(|other| other.give_ups > 0 && other.failure.is_none());
    has_crashed(report) && report.give_ups > 0 && !others.is_empty()
}

fn has_crashed(report: ServiceReport) -> bool {
    report.failure.is_some_and(|failure| failure.operation == Operation::Check)
}

/// Will a node on which the service or its check has failed try again without an operator?
pub fn is_tried_again(service: &ServiceStatus<'_>) -> bool {
    let tries = |node| {
        let is_allowed = service.tainted().is_subset(NodeSet::of(node));
        is_allowed && matches!(service.obstacle(node), None | Some(Obstacle::Failed(_)))
    };
    let has_failed = service.nodes_with(|report| report.give_ups > 0);
    !service.has(Flags::STOPPED | Flags::FROZEN)
        && !stays_stuck(service)
        && (has_failed.iter().any(tries) || service.fails_its_check())
}

/// Is the service starting or stopping, other than in a crash loop? An owner that has given the service up and has no
/// successor restarts it for ever.
fn is_in_progress(service: &ServiceStatus<'_>, condition: Condition) -> bool {
    let keeps_crashing = |owner| {
        let report = service.report(owner);
        has_crashed(report) && report.give_ups > 1 && report.obstacle.is_none() && service.order() == Order::Run(owner)
    };
    service.condition() == condition && !service.owner().is_some_and(keeps_crashing)
}

/// This service's part in a drain of the node, or in the end of one. A drain is done when the node holds nothing, and
/// all services that can run elsewhere do.
pub fn of_drain(drain: bool, node: NodeId, service: &ServiceStatus<'_>) -> Progress {
    let state = service.report(node).state;
    let is_frozen = service.has(Flags::FROZEN);
    if drain && service.report(node).is_displaced && service.report(node).is_stuck_for_a_wish() {
        // The drain is about to be taken back.
        return Waiting;
    }
    if drain && state.holds() {
        let stays = state == State::Found || is_frozen || stays_stuck(service) || service.tainted().contains(node);
        return if stays { Failed } else { Waiting };
    }
    // Behind a broken link, the drained node does not learn that the service runs.
    let has_arrived = service.has_broken_link(node) && service.condition() == Condition::Running;
    if drain && service.report(node).is_displaced && !has_arrived {
        // Rule V7: trouble on the drained node keeps the service from the others only if that node is tainted.
        let report = service.report(node);
        let is_held_up = stays_stuck(service) || (report.tainted && report.obstacle.is_some());
        return if is_held_up { Failed } else { Waiting };
    }
    let is_starting = is_in_progress(service, Condition::Starting) && !is_frozen;
    if is_starting || of_start(service, None) == Waiting { Waiting } else { Done }
}
