//! Delays the admission of a node that fails again and again, for example because of a loose cable. Each of its
//! failures stops the whole cluster for about a second.
//!
//! The third failure within ten minutes has consequences: the node is admitted only after it has been heard without a
//! break for 30 s, and each further failure doubles that time.

use super::node::Node;
use super::requests::{Departure, DepartureReason};
use super::step::Step;
use crate::base::NodeId;

/// Failures older than this are forgotten. Also the longest time for which a node is kept out.
const REMEMBERED_MS: u64 = 600_000;
/// Number of failures without consequences.
const TOLERATED: usize = 2;
/// Time for which a node must be heard without a break after `TOLERATED` + 1 failures. Doubles with each further one.
const HEARD_MS: u64 = 30_000;

impl Node {
    /// Time until the coordinator admits this node, if it is heard without a break; 0 if it may join now.
    ///
    /// Every member records the failures itself, so that they outlive a change of the coordinator.
    pub fn kept_out_ms(&self, node: NodeId) -> u64 {
        let failures = self.departures.iter().filter(|gone| gone.node == node && self.failed_alone(gone)).count();
        let Some(doublings) = failures.checked_sub(TOLERATED + 1) else { return 0 };
        let wait_ms = (HEARD_MS << doublings.min(8)).min(REMEMBERED_MS);
        (self.peers.of(node).alive_since_ms + wait_ms).saturating_sub(self.now_ms)
    }

    /// Was this node lost in the last ten minutes, and no other one by the same view? If several are lost at once, the
    /// fault is not theirs.
    fn failed_alone(&self, gone: &Departure) -> bool {
        let lost_with_it = |other: &Departure| other.view == gone.view && other.node != gone.node;
        gone.reason == DepartureReason::Lost
            && !gone.forgiven
            && self.now_ms < gone.since_ms + REMEMBERED_MS
            && !self.departures.iter().any(lost_with_it)
    }

    /// Forgives the failures of this node at the request of an operator.
    pub(super) fn forgive_failures(&mut self, node: NodeId, step: &mut Step<'_>) {
        self.departures.iter_mut().filter(|gone| gone.node == node).for_each(|gone| gone.forgiven = true);
        step.progressed = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{Incarnation, ViewId};

    #[test]
    fn the_wait_doubles_with_each_recent_failure_of_this_node_alone() {
        // Failures, their age in seconds, nodes lost in each; the wait in seconds.
        let table =
            [(2, 1, 1, 0), (3, 1, 1, 30), (4, 1, 1, 60), (8, 1, 1, 600), (3, 599, 1, 30), (3, 600, 1, 0), (3, 1, 2, 0)];
        for row @ (failures, age_s, lost, wait_s) in table {
            let (mut node, loose) = (Node::of_test(3), NodeId::new(2).unwrap());
            node.now_ms = age_s * 1000;
            node.peers.set_alive(loose, true, node.now_ms);
            for epoch in 0..failures {
                node.departures.extend((2..2 + lost).map(|id| Departure {
                    node: NodeId::new(id).unwrap(),
                    incarnation: Incarnation(1),
                    view: ViewId { epoch, ..ViewId::ZERO },
                    reason: DepartureReason::Lost,
                    since_ms: 0,
                    released_ms: None,
                    forgiven: false,
                }));
            }
            assert_eq!(node.kept_out_ms(loose), wait_s * 1000, "{row:?}");
        }
    }
}
