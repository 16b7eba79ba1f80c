//! Rule S3: a drain or a leave that costs a service is taken back. The node that gives the service up decides that,
//! since it knows what ran there.

use super::overview::{Overview, may_start};
use crate::base::directives::Flags;
use crate::base::service::{Failure, Obstacle, Operation, ServiceReport, State};
use crate::base::{NodeId, NodeSet};

/// A service that a drain or a leave has taken this node from, and that has not run elsewhere since.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Displaced {
    /// The nodes that were expected to take it.
    heirs: NodeSet,
    /// The nodes on which it has failed since, even if they try again, and those that have warned of that.
    faltered: NodeSet,
    /// The nodes that have given it up since.
    failed: NodeSet,
    /// This node cannot stop it, or no node is left to try it.
    pub is_lost: bool,
}

impl Displaced {
    /// `None` if the service does not depend on this node, or no other could run it. The preview has said the latter.
    pub fn new(service: usize, me: NodeId, overview: &Overview<'_>) -> Option<Displaced> {
        let pauses = |node| {
            let has_given_up = overview.report(service, node).give_ups > 0;
            has_given_up && matches!(overview.obstacle(service, node), Some(Obstacle::Failed(_)))
        };
        let is_heir = |node: &NodeId| is_fit_soon(service, *node, overview) || pauses(*node);
        let heirs: NodeSet = allowed(service, me, overview).iter().filter(is_heir).collect();
        // A slow start there is no reason to hope.
        let is_suspect = |node: &NodeId| {
            let warning = overview.needed_warning(service, *node);
            warning.is_some_and(|it| it.foretells_a_failed_start() || it.operation == Operation::Start)
        };
        let runs = |node| overview.report(service, node).state == State::Running;
        // A service that fails here too would gain nothing by its return.
        let is_on_its_way = !overview.view.members.iter().any(runs) && overview.report(service, me).give_ups == 0;
        ((runs(me) || is_on_its_way) && !heirs.is_empty()).then_some(Displaced {
            heirs,
            faltered: heirs.iter().filter(is_suspect).collect(),
            failed: NodeSet::EMPTY,
            is_lost: false,
        })
    }

    /// The same for a node that begins to leave. Like the preview of a leave, this counts only the node's own services.
    pub fn by_leave(service: usize, me: NodeId, overview: &Overview<'_>) -> Option<Displaced> {
        let is_here = matches!(overview.report(service, me).state, State::Starting | State::Running);
        if is_here { Displaced::new(service, me, overview) } else { None }
    }

    /// Notes the failures that lie between two reports of another node.
    pub fn note(&mut self, node: NodeId, old: ServiceReport, new: ServiceReport) {
        if new.give_ups > old.give_ups {
            self.failed.set(node, true);
        }
        // A failure that repeats itself shows only as the end of a run.
        let is_new = new.failure != old.failure || (old.state == State::Running && new.state != State::Running);
        if is_new && new.failure.is_some_and(Failure::is_fault) {
            self.faltered.set(node, true);
        }
    }

    /// Has it failed on every heir, although one may be trying again?
    pub fn is_failing(self) -> bool {
        self.heirs.is_subset(self.faltered.union(self.failed))
    }

    /// The state after the latest reports. `None` once the drain or the leave stands.
    pub fn follow(mut self, service: usize, me: NodeId, leaves: bool, overview: &Overview<'_>) -> Option<Displaced> {
        let is_wanted = !overview.directive(service).flags.intersects(Flags::STOPPED | Flags::FROZEN);
        let own = overview.report(service, me);
        let is_drained = overview.view.directives.drained.contains(me);
        let may_return = overview.specs[service].rank(me).is_some() && (is_drained || leaves);
        if !is_wanted || !may_return {
            return None;
        }
        self.is_lost |= own.is_stuck_for_a_wish();
        if own.state.holds() || !overview.behind().is_empty() {
            return Some(self);
        }
        // The obstacle of a leave ends with the leave.
        if is_drained && let Some(obstacle) = own.obstacle {
            // Rule V7: no other node may start the service, so its return saves a reset if the disk comes back.
            return (own.tainted && obstacle.is_fault()).then_some(self);
        }
        // The coordinator may have taken the request already, so no command may report success any more.
        if self.is_lost && is_drained {
            return Some(self);
        }
        let runs = |node| overview.report(service, node).state == State::Running;
        if overview.view.members.iter().any(|node| runs(node) && !overview.report(service, node).awaits_check) {
            return None;
        }
        let is_kept_off = |node: &NodeId| {
            let obstacle = overview.obstacle(service, *node);
            matches!(obstacle, Some(Obstacle::Drained | Obstacle::NotListed | Obstacle::Apart(_)))
        };
        self.heirs = self.heirs.iter().filter(|node| !is_kept_off(node)).collect();
        // A node that has failed keeps the service for long if the others have failed recently too.
        let mut keepers = overview.holders(service).intersection(self.failed).iter();
        let is_kept = keepers.any(|node| overview.report(service, node).state != State::Stopping);
        let gets_a_turn = |node| !is_kept || overview.report(service, node).failure.is_none();
        let is_trying = |node| is_fit_soon(service, node, overview) && gets_a_turn(node);
        self.is_lost = !allowed(service, me, overview).without(self.failed).iter().any(is_trying);
        // Otherwise it is the operator or the configuration that leaves the service no place.
        (!self.heirs.is_empty()).then_some(self)
    }
}

/// The other members that rule V7 lets start the service.
fn allowed(service: usize, me: NodeId, overview: &Overview<'_>) -> NodeSet {
    may_start(overview.view.members, overview.tainted(service)).without(NodeSet::of(me))
}

/// Has the node no obstacle, or one that passes by itself?
fn is_fit_soon(service: usize, node: NodeId, overview: &Overview<'_>) -> bool {
    matches!(overview.obstacle(service, node), None | Some(Obstacle::Booting | Obstacle::Probing | Obstacle::OldConfig))
}
