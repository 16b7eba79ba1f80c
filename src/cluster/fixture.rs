//! Values that the unit tests of the core share.

use super::cx::Cx;
use super::state::State;
use super::state::qdisk::Cycle;
use crate::base::{ConfigStamp, Incarnation, Incarnations, NodeId, NodeSet, Nonce, Term, View, ViewId};
use crate::disk::NodeFlags;
use crate::wire::Heartbeat;

/// The incarnation of all nodes in `view`.
pub const INCARNATION: Incarnation = Incarnation(5);
/// The uuid of the quorum disk in `view`.
pub const DISK: u128 = 9;

pub fn id(number: u8) -> NodeId {
    NodeId::new(number).expect("an id")
}

/// A view of node 2, in a cluster of three nodes.
pub fn view(counter: u64, members: &[u8]) -> View {
    let mut incarnations = Incarnations::NONE;
    (1..=3).for_each(|number| incarnations.raise(id(number), INCARNATION));
    View {
        id: ViewId { term: Term { counter, node: Some(id(2)), incarnation: INCARNATION }, sequence: counter },
        members: members.iter().map(|&number| id(number)).collect(),
        incarnations,
        holds_qdisk: true,
        qdisk_uuid: DISK,
        config: ConfigStamp { version: 1, digest: 0 },
        ..View::of_test()
    }
}

/// Node 1 at 10 s: a member of the active view 4 with nodes 2 and 3. Its gate is closed.
pub fn member() -> (Cx, State) {
    let Cx { settings, boot, .. } = Cx::of_test(3);
    let cx = Cx { incarnation: INCARNATION, ..Cx::new(settings, boot, 10_000) };
    let (mut state, view) = (State::new(&cx), view(4, &[1, 2, 3]));
    state.member.follow(&view);
    state.member.record_activation(&view, 0);
    state.member.acknowledge_view();
    state.qdisk.pretend(DISK, None);
    cx.others().iter().for_each(|node| _ = state.peers.open(node, INCARNATION, Nonce(2), 0));
    (cx, state)
}

/// A peer's first heartbeat. It echoes this node's first.
pub fn heartbeat(committed: ViewId, flags: NodeFlags) -> Heartbeat {
    let cx = Cx::of_test(3);
    let blank = super::rules::flags::heartbeat(&cx, &State::new(&cx), flags);
    Heartbeat { number: 1, echo: 1, committed, ..blank }
}

/// A good cycle at 10 s without damage.
pub fn cycle(version: u64, promised: Term) -> Cycle {
    Cycle { version, promised, unreadable: NodeSet::EMPTY, lost: NodeSet::EMPTY, at_ms: 10_000 }
}
