//! The last members that were evicted or have left.

use heapless::Vec;

use crate::base::{NodeId, ViewId};
use crate::cluster::requests::{DEPARTURES_MAX, Departure, DepartureReason, WaitEnd};
use crate::wire::EvictionRequest;

/// Oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Departures {
    all: Vec<Departure, DEPARTURES_MAX>,
}

impl Departures {
    pub fn all(&self) -> &[Departure] {
        &self.all
    }

    /// The latest time at which this node learned that an evicted member is fenced; 0 if there was none.
    pub fn last_fence_ms(&self) -> u64 {
        let evicted = self.all.iter().filter(|departure| departure.reason != DepartureReason::Left);
        evicted.filter_map(|departure| departure.activated_ms).max().unwrap_or(0)
    }

    /// Records that the committed view `view` lacks the member `gone`.
    pub fn record(&mut self, gone: EvictionRequest, view: ViewId, reason: DepartureReason, now_ms: u64) {
        if self.all.is_full() {
            self.all.remove(0);
        }
        let EvictionRequest { node, incarnation } = gone;
        let (since_ms, activated_ms, wait_end) = (now_ms, None, None);
        let departure =
            Departure { node, incarnation, view, reason, since_ms, activated_ms, wait_end, tolerated: false };
        // Cannot fail: room was just made.
        let _ = self.all.push(departure);
    }

    /// This node is about to activate the committed view.
    pub fn record_wait_end(&mut self, end: WaitEnd) {
        self.all.iter_mut().filter(|gone| gone.activated_ms.is_none()).for_each(|gone| gone.wait_end = Some(end));
    }

    /// The committed view is active, so all members that were evicted until now are fenced.
    pub fn record_activation(&mut self, now_ms: u64) {
        self.all.iter_mut().for_each(|departure| _ = departure.activated_ms.get_or_insert(now_ms));
    }

    /// An operator admits this node in spite of its failures.
    pub fn tolerate(&mut self, node: NodeId) {
        self.all.iter_mut().filter(|gone| gone.node == node).for_each(|gone| gone.tolerated = true);
    }
}
