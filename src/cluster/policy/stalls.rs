//! Finds the members that block the cluster file systems, because a disk has stalled for them alone.
//!
//! Such a member answers heartbeats, and keeps its locks for as long as its kernel waits for the disk. A *witness*, for
//! which all disks work, requests its eviction. If the disk has stalled for all, there is no witness, and all wait.
//!
//! ```text
//! T+0    The member's path fails.
//! T+3    Its reader finds that nothing completes (`agent::storage::reader`), and its heartbeats say "blocking".
//! T+33   A witness has seen that for 30 s (here), and requests the eviction (`requests`). The key is removed.
//! T+40   The wait for queued writes ends (`state::disks::drain`), and the next view is activated.
//! ```

use crate::base::NodeSet;
use crate::base::limits::NODES_MAX;
use crate::cluster::cx::Cx;
use crate::cluster::state::State;
use crate::disk::NodeFlags;

/// For how long each peer has been blocking while this node was a witness, both without a break.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Stalls {
    lasted_ms: [u32; NODES_MAX],
    polled_ms: u64,
}

impl Default for Stalls {
    fn default() -> Stalls {
        Stalls { lasted_ms: [0; _], polled_ms: 0 }
    }
}

impl Stalls {
    /// Counts the time since the last call. Returns the peers that have been blocking for `max_blocking_ms`.
    pub(super) fn poll(&mut self, cx: &Cx, state: &State) -> NodeSet {
        // Polls and frames come with each heartbeat. In a longer gap a machine was paused, and that does not count.
        let gap_ms = 2 * cx.heartbeat_ms();
        let passed_ms = (cx.now_ms - self.polled_ms).min(gap_ms) as u32;
        self.polled_ms = cx.now_ms;
        let mut overdue = NodeSet::EMPTY;
        for node in cx.others().iter() {
            let (peer, lasted_ms) = (state.peers.of(node), &mut self.lasted_ms[node.index()]);
            if !peer.is_blocking() || !is_witness(cx, state) {
                *lasted_ms = 0;
            } else if peer.has_sent_within(cx, gap_ms) {
                *lasted_ms = lasted_ms.saturating_add(passed_ms);
            }
            overdue.set(node, *lasted_ms >= cx.settings.timing.max_blocking_ms());
        }
        overdue
    }
}

/// Would this node gain by an eviction, and does it show that the storage works?
///
/// Reads alone do not show that. A target may serve them from its cache while it holds all writes, and those would land
/// after the fence. So the node has to write to the quorum disk. Without a quorum disk, a node is a witness only
/// if no data disk needs a wait for queued writes.
pub fn is_witness(cx: &Cx, state: &State) -> bool {
    let is_safe = match cx.has_qdisk() {
        true => state.qdisk.is_usable(cx),
        false => state.disks.iter().all(|disk| disk.queued_writes_ms(cx) == 0),
    };
    is_safe && !cx.reads.are_late && cx.load.contains(NodeFlags::HAS_LOCKSPACES)
}
