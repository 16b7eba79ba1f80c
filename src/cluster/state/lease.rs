//! The evidence on which this node feeds its watchdog. `rules::lease` says what counts as evidence.

use crate::base::limits::NODES_MAX;
use crate::base::{NodeId, NodeSet};

/// For each peer, the latest time at which it is known not to have announced a view that evicts this node.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Lease {
    no_eviction_ms: [Option<u64>; NODES_MAX],
}

impl Lease {
    pub fn new() -> Lease {
        Lease { no_eviction_ms: [None; NODES_MAX] }
    }

    /// `None` if there is no evidence about this node.
    pub fn no_eviction_ms(&self, node: NodeId) -> Option<u64> {
        self.no_eviction_ms[node.index()]
    }

    /// At that time none of these nodes had announced a view that evicts this one.
    pub fn renew(&mut self, nodes: NodeSet, at_ms: u64) {
        for node in nodes.iter() {
            self.no_eviction_ms[node.index()] = self.no_eviction_ms(node).max(Some(at_ms));
        }
    }

    /// Forgets a node that was removed from the configuration.
    pub fn forget(&mut self, node: NodeId) {
        self.no_eviction_ms[node.index()] = None;
    }
}
