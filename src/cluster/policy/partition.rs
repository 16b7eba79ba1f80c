//! Which side of a split should survive. The sides see each other on the quorum disk, and the weaker one waits.

use super::outage::Outage;
use crate::base::{NodeId, NodeSet};
use crate::cluster::cx::Cx;
use crate::cluster::state::State;
use crate::cluster::step::Step;
use crate::cluster::trace::Trace;
use crate::disk::NodeFlags;

/// For this many disk intervals a weaker partition waits for a stronger one to evict it.
const FENCING_DELAY_INTERVALS: u64 = 4;

/// Strength of a partition. The votes are compared first, then which side has the present coordinator, then the lowest
/// id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Strength {
    votes: u32,
    coordinator: bool,
    lowest: core::cmp::Reverse<u8>,
}

/// Is the fencing delay still running, in which a stronger partition may evict this node? `since_ms`: start of the
/// wait.
pub(super) fn must_delay_fencing(cx: &Cx, state: &State, outage: &Outage, since_ms: u64, step: &mut Step<'_>) -> bool {
    // While the disk was down, partitions could neither see nor evict each other.
    let until_ms = since_ms.max(outage.grace_until_ms(cx)) + FENCING_DELAY_INTERVALS * cx.disk_interval_ms();
    if !state.qdisk.is_usable(cx) || cx.now_ms >= until_ms {
        return false;
    }
    stronger(cx, state).inspect(|node| step.trace(Trace::HeadStart(*node))).is_some()
}

/// Does the quorum disk show that the coordinator of the committed view is alive and has quorum? If so, a node that has
/// just started or is in a weaker partition must not take over, even if it cannot hear the coordinator.
pub(super) fn qdisk_shows_coordinator(cx: &Cx, state: &State) -> bool {
    let Some((view, coordinator)) = state.member.committed().zip(state.member.coordinator()) else { return false };
    let Some(slot) = state.qdisk.slots().of(coordinator) else { return false };
    state.qdisk.is_usable(cx)
        && fresh(cx, state).contains(coordinator)
        && view.has_member(coordinator, slot.incarnation)
        && slot.flags.contains(NodeFlags::QUORATE)
        && !slot.flags.contains(NodeFlags::CANNOT_FENCE)
        && (!state.member.is_warm() || stronger(cx, state).is_some())
}

/// The other nodes that write to the quorum disk.
fn fresh(cx: &Cx, state: &State) -> NodeSet {
    state.qdisk.slots().fresh(cx.now_ms, cx.fresh_ms())
}

/// A node of a stronger partition: it is not heard here, and its slot on the quorum disk is fresh.
fn stronger(cx: &Cx, state: &State) -> Option<NodeId> {
    let (mine, slots) = (state.peers.reachable(), state.qdisk.slots());
    let others = fresh(cx, state).intersection(cx.settings.nodes).without(mine);
    let own_strength = strength(cx, state, mine, true);
    let sees = |one: NodeId, other: NodeId| slots.of(one).is_some_and(|slot| slot.reachable.contains(other));
    others.iter().filter(|node| slots.of(*node).is_some()).find(|&node| {
        let side = others.iter().filter(|&other| other == node || (sees(node, other) && sees(other, node))).collect();
        strength(cx, state, side, false) > own_strength
    })
}

/// Strength of a partition. Votes count only for nodes with a sufficient score. `mine`: it is the partition of this
/// node, whose heartbeats are newer than its slots.
fn strength(cx: &Cx, state: &State, side: NodeSet, mine: bool) -> Strength {
    let scored = |node: &NodeId| {
        if *node == cx.me() {
            return cx.score_ok();
        }
        let from_heartbeat = state.peers.of(*node).heartbeat.filter(|_| mine).map(|heartbeat| heartbeat.flags);
        from_heartbeat.or(state.qdisk.slots().flags_of(*node)).is_some_and(|flags| flags.contains(NodeFlags::SCORE_OK))
    };
    Strength {
        votes: cx.votes(side.iter().filter(scored).collect(), false),
        coordinator: state.member.coordinator().is_some_and(|node| side.contains(node)),
        lowest: core::cmp::Reverse(side.first().map_or(u8::MAX, NodeId::get)),
    }
}
