//! Delays the admission of a flapping node, such as one with a loose cable. Each of its failures stalls the whole
//! cluster for about a second.
//!
//! After its third failure in ten minutes, a node must stay reachable for 30 s before it is admitted. Each further
//! failure doubles that delay.

use super::node::Node;
use super::requests::{Departure, DepartureReason};
use super::step::Step;
use crate::base::NodeId;

/// Failures expire after this long. Also the cap on the admission delay.
const REMEMBERED_MS: u64 = 600_000;
/// Number of failures tolerated without an admission delay.
const TOLERATED: usize = 2;
/// How long a node must stay reachable after `TOLERATED` + 1 failures. Doubles with each further failure.
const HEARD_MS: u64 = 30_000;

impl Node {
    /// Remaining admission delay for `node`, provided that it stays reachable; 0 if it may join now.
    ///
    /// Every member records the failures itself, so that they outlive a change of the coordinator.
    pub fn kept_out_ms(&self, node: NodeId) -> u64 {
        let failures = self.departures.iter().filter(|gone| gone.node == node && self.failed_alone(gone)).count();
        let Some(doublings) = failures.checked_sub(TOLERATED + 1) else { return 0 };
        let wait_ms = (HEARD_MS << doublings.min(8)).min(REMEMBERED_MS);
        (self.peers.of(node).alive_since_ms + wait_ms).saturating_sub(self.now_ms)
    }

    /// Is this a failure of a single node within the last ten minutes? Nodes lost together in one view are not blamed.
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
        // Columns: number of failures, their age in seconds, nodes lost per failure, expected wait in seconds.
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
