//! The contents of the next view. Its members may be anybody's choice. All else follows from them, and from the base.

use super::{configs, disk_changes, incarnation, quorum, reregister};
use crate::base::{
    ConfigStamp, Directives, DiskChanges, DiskSet, Incarnation, Incarnations, NodeId, NodeSet, View, ViewId,
};
use crate::cluster::cx::Cx;
use crate::cluster::state::State;
use crate::cluster::state::proposer::Leading;
use crate::cluster::status::DiskRole;
use crate::cluster::votes::Votes;

/// The successor of the proposer's base, with those of `wanted` that may be members. `ballot`: the votes that it is
/// expected to get. `joint`: it changes to the staged configuration. `None` if this node may not be a member itself, or
/// if the sequence number overflows.
pub fn build(
    cx: &Cx,
    state: &State,
    wanted: NodeSet,
    votes: Votes,
    joint: bool,
    directives: Directives,
) -> Option<View> {
    let leading = state.proposer.leading().expect("only a node that has won a term proposes");
    let base = leading.base();
    let config = if joint { state.configs.staged_stamp() } else { cx.config };
    // `votes` says which nodes are warm, and so which have to be named in `forgotten`. It knows only those that have
    // promised or are alive.
    let known = wanted.intersection(votes.nodes().union(state.peers.reachable()));
    let members: NodeSet = known.iter().filter(|node| may_join(cx, state, base, *node, config)).collect();
    let incarnations = incarnations(cx, state, base, members);
    let mut view = View {
        id: ViewId { term: leading.term(), sequence: sequence(leading, &incarnations, votes.qdisk)? },
        members,
        victims: victims(cx, state, base, members),
        reregister: NodeSet::EMPTY,
        cleared_disks: DiskSet::EMPTY,
        disks: DiskChanges::NONE,
        // The quorum may have missed a view that evicted some of these members (see `View::forgotten`).
        forgotten: match state.configs.needs_cold_votes(cx, joint, votes) {
            true => members.intersection(votes.warm),
            false => base.map_or(NodeSet::EMPTY, |base| base.forgotten).intersection(members),
        },
        incarnations,
        holds_qdisk: votes.qdisk,
        qdisk_uuid: qdisk_uuid(cx, state, base, votes.qdisk),
        config,
        config_before: match base {
            _ if joint => cx.config,
            // This node booted with a newer configuration than the base's. The members switch to it too; only the new
            // configuration's votes count.
            Some(base) if base.config != config => base.config,
            Some(_) | None => ConfigStamp::NONE,
        },
        directives,
    };
    view.disks = disk_changes::of_next_view(cx, state, base, &view);
    if let Some(base) = base {
        (view.reregister, view.cleared_disks) = reregister::order(cx, state, base, &view);
        let may_admit = |node| base.may_admit(node, view.incarnations.of(node));
        assert!(members.iter().all(may_admit), "B9: an evicted incarnation never returns");
    }
    Some(view).filter(|view| cx.is_member_of(view))
}

/// May the present incarnation of this node be a member of a view under `config` that follows `base`? Rule R8.
fn may_join(cx: &Cx, state: &State, base: Option<&View>, node: NodeId, config: ConfigStamp) -> bool {
    let was_evicted = base.is_some_and(|base| !base.may_admit(node, state.peers.incarnation_of(cx, node)));
    // A view cannot admit a node that already runs in a later incarnation: it would have to evict both.
    !was_evicted && !incarnation::has_later_key(cx, state, node) && configs::has(cx, state, node, config)
}

/// The incarnations admitted or evicted by the next view or its predecessors.
fn incarnations(cx: &Cx, state: &State, base: Option<&View>, members: NodeSet) -> Incarnations {
    let mut incarnations = base.map_or(Incarnations::NONE, |base| base.incarnations);
    for node in members.iter() {
        incarnations.raise(node, state.peers.incarnation_of(cx, node));
    }
    // An incarnation that has a key and is not admitted now is evicted.
    for (node, incarnation) in key_owners(cx, state, members) {
        if !members.contains(node) && incarnation.is_plausible() {
            incarnations.raise(node, incarnation);
        }
    }
    incarnations
}

/// The incarnations that a view with these members has to account for: those with a key on an active disk, and those of
/// other nodes with one on a pending disk. A key there is no reason to evict a member.
pub fn key_owners(cx: &Cx, state: &State, members: NodeSet) -> impl Iterator<Item = (NodeId, Incarnation)> {
    let on_pending = state.disks.in_role(DiskRole::Pending).flat_map(|disk| disk.owners(cx.settings.cluster));
    state.disks.owners(cx).chain(on_pending.filter(move |(node, _)| !members.contains(*node)))
}

/// The nodes that must be proven fenced before the next view is active. Rule R7.
fn victims(cx: &Cx, state: &State, base: Option<&View>, members: NodeSet) -> NodeSet {
    let mut victims = base.map_or(NodeSet::EMPTY, |base| {
        // The victims of an active view are fenced.
        if state.member.has_activated(base) { base.members } else { base.members.union(base.victims) }
    });
    // Members of a view unknown to this node may still be writing. Their keys identify them.
    state.disks.owners(cx).for_each(|(node, _)| victims.insert(node));
    victims.without(members)
}

/// The next view's sequence number: above that of the base and of every proposal in this term. `None` on overflow.
/// Rule R9.
fn sequence(leading: &Leading, incarnations: &Incarnations, holds_qdisk: bool) -> Option<u64> {
    let mut sequence = leading.last_sequence().checked_add(1)?;
    if !holds_qdisk {
        // Without the disk a quorum may have forgotten all views, and would use their ids again. Incarnations only
        // grow, and so does their sum. The low bits keep counting, for `ViewId::number`.
        let sum: u64 = incarnations.0.iter().map(|incarnation| u64::from(incarnation.0)).sum();
        sequence = sequence.max((sum << ViewId::NUMBER_BITS) + ViewId { term: leading.term(), sequence }.number());
    }
    Some(sequence)
}

/// The quorum disk that the next view names. Another one is adopted only by a quorum that does not need its votes.
fn qdisk_uuid(cx: &Cx, state: &State, base: Option<&View>, holds_qdisk: bool) -> u128 {
    let adopts = !holds_qdisk && state.qdisk.is_usable(cx) && !quorum::qdisk_is_adopted(cx, state);
    if holds_qdisk || adopts { state.qdisk.uuid() } else { base.map_or(0, |base| base.qdisk_uuid) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::fixture::{heartbeat, id, member, view};
    use crate::cluster::state::proposer::Proposer;
    use crate::disk::NodeFlags;
    use crate::wire::Heartbeat;

    #[test]
    fn a_node_that_has_neither_promised_nor_is_alive_is_no_member() {
        let (cx, mut state) = member();
        state.proposer = Proposer::of_test(view(5, &[1]).id, 0);
        let heartbeat = Heartbeat { config: cx.config, ..heartbeat(ViewId::ZERO, NodeFlags::WARM) };
        for node in cx.others().iter() {
            state.peers.record_heartbeat(node, &heartbeat, 0);
        }
        let votes = Votes { warm: [id(1), id(2)].into_iter().collect(), cold: NodeSet::EMPTY, qdisk: true };
        let built = |votes| build(&cx, &state, cx.settings.nodes, votes, false, View::of_test().directives).unwrap();
        assert_eq!(built(votes).members, votes.warm);
        assert_eq!(built(Votes { warm: cx.settings.nodes, ..votes }).members, cx.settings.nodes);
    }
}
