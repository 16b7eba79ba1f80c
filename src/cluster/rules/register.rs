//! When a node may put its key on a data disk. An incarnation registers once, so a key that was preempted stays away
//! (I5).
//!
//! On LIO a gate opens only on a registration that was made after the last key of an earlier incarnation had gone (see
//! `state::disks::disk`). docs/internals/protocol/storage.md derives the rules from this.
//!
//! The quorum disk may be on the LUN of the first data disk. The reservation then refuses the slot writes of nodes that
//! are not registered. Such a node goes on reading. If the cluster runs, its coordinator admits the node like one
//! without a path to the quorum disk. If no cluster runs, nodes may need the quorum disk's votes to form one, so they
//! may register before they are admitted.

use super::disk_changes;
use super::quorum;
use crate::base::{NodeId, NodeSet, View};
use crate::cluster::cx::Cx;
use crate::cluster::event::Op;
use crate::cluster::state::State;
use crate::cluster::state::disks::{DataDisk, SHARED_DISK};

/// Is this incarnation a member that is registered on every data disk, and was its key read back?
pub fn is_registered(state: &State) -> bool {
    state.member.is_warm() && state.disks.are_registered()
}

/// Is this node registered on all data disks, and is it certain that they accept its writes? Only then does it report
/// that it is registered, and open its gate.
pub fn can_write_everywhere(cx: &Cx, state: &State) -> bool {
    // If the quorum disk is on the same LUN, a refused slot write shows that the disk does not accept writes, for
    // example after the session was renewed.
    let refused = cx.settings.shares_lun && state.qdisk.refused_write().is_some();
    is_registered(state) && !refused && state.disks.iter().all(|disk| disk.has_access(cx.identity()))
}

/// Members that have not acknowledged the view: they may still act on an older one, or use a disk that it drops.
pub fn unacknowledged(cx: &Cx, state: &State, view: &View) -> NodeSet {
    let acked = |node| if node == cx.me() { state.member.acked_view() } else { state.peers.of(node).acked_view };
    let silent: NodeSet = view.members.iter().filter(|node| acked(*node) < view.id).collect();
    silent.union(disk_changes::users_of_dropped(cx, state, view))
}

/// May this node send a REGISTER to this disk now? Members of a committed view may, even before the activation, because
/// a coordinator has to be registered to fence. `early`: it is this node's turn to register without a view. Rule R11.
pub fn may_register(cx: &Cx, state: &State, index: usize, early: bool) -> bool {
    // The next read either lists the key of that peer, or refuses the disk.
    if state.disks[index].may_be_another_disk() && peer_key_expected_after(cx, state, index).is_some() {
        return false;
    }
    let Some(view) = state.member.joined(cx) else {
        return index == SHARED_DISK && early && may_register_early(cx, state);
    };
    let (leads, disk) = (state.proposer.leading().is_some(), &state.disks[index]);
    // An incarnation registers a second time only if a view orders it, since its key may have been preempted. Behind an
    // open gate that holds for the first time too: it has had its turn while the disk was pending.
    let allowed = !(disk.was_registered() || state.member.gate_is_open()) || view.reregisters(cx.me(), index);
    // On LIO a registration loses its access when the key of an earlier incarnation is removed. The coordinator removes
    // these keys, so only the coordinator itself registers while one is present.
    let clean = leads || !disk.has_earlier_key(cx.identity());
    // After a target has lost all keys, the coordinator registers last. Otherwise a member that does not know of the
    // order yet would find only the coordinator's key, and conclude that it was fenced.
    let others_know = !view.reregister.contains(cx.me()) || !leads || unacknowledged(cx, state, view).is_empty();
    allowed && clean && !state.member.is_excluded() && others_know
}

/// A read of this disk after that operation must list the key of a peer, or the disk's name is wrong on this machine.
/// A WWID is not doubted: its disk may merely have lost its keys.
pub fn peer_key_expected_after(cx: &Cx, state: &State, index: usize) -> Option<Op> {
    if cx.settings.named_by_wwid.contains(index) { None } else { state.peers.first_gate_op(cx) }
}

/// May this node REGISTER on the shared LUN before a view admits it? Only once, only if it needs the quorum disk's
/// votes, and only if no cluster runs. A running cluster would preempt the key, and this node would reset and register
/// again in an endless loop.
fn may_register_early(cx: &Cx, state: &State) -> bool {
    // A starting node without a clock has not stored its incarnation yet, so its next boot could take the same one.
    let outside =
        !state.member.is_warm() && !cx.is_starting() && !state.member.is_excluded() && state.proposer.is_idle();
    let disks_work = state.disks.are_usable() && !state.qdisk.is_foreign();
    let only_refused = slot_would_be_refused(cx, state) && !state.disks[SHARED_DISK].was_registered();
    let may_use_votes = quorum::qdisk_is_adopted(cx, state) && cx.score_ok();
    let needs_votes = quorum::living_are_quorum(cx, state, true, false) && !quorum::could_be_quorate(cx, state);
    let no_cluster_runs = calm_ms(cx, state).is_some_and(|calm_ms| calm_ms > cx.io_timeout_ms());
    outside && disks_work && only_refused && may_use_votes && needs_votes && no_cluster_runs
}

/// For how long this node has found no quorate node, on the quorum disk or on the network. `None` without a fresh read
/// of the disk.
pub fn calm_ms(cx: &Cx, state: &State) -> Option<u64> {
    let (first_ms, last_ms) = state.qdisk.read_ms()?;
    let since_ms = first_ms.max(cx.started_ms).max(state.peers.quorate_shown_ms());
    (cx.now_ms - last_ms <= cx.fresh_ms()).then_some(cx.now_ms - since_ms)
}

/// Would the reservation of the shared LUN refuse the next write to the quorum disk? True if it refused the last one,
/// unless this node has since registered or the reservation was released.
pub fn slot_would_be_refused(cx: &Cx, state: &State) -> bool {
    if !cx.settings.shares_lun {
        return false;
    }
    let Some(op) = state.qdisk.refused_write() else { return false };
    let disk = &state.disks[SHARED_DISK];
    !disk.registration().exists() && !disk.is_unreserved_since(op)
}

/// Must this node unregister from the disk and register again, because its registration has lost its access? That is
/// safe only while the gate is closed, since nothing was written under the old registration.
pub fn must_register_again(cx: &Cx, state: &State, index: usize) -> bool {
    !state.member.gate_is_open() && state.disks[index].has_lost_access(cx.identity())
}

/// The members whose earlier key has come back beside the key with which they work. Removing it would take their access
/// away unnoticed, so the next view evicts them.
pub fn members_beside_earlier_key(cx: &Cx, state: &State, view: &View) -> NodeSet {
    let is_beside = |node: &NodeId| {
        let (present, expected) = (cx.key_in(view, *node), state.peers.of(*node).key_expected_after());
        let reported = |disk: &&DataDisk| expected.is_some_and(|op| disk.was_read_after(op));
        let mut disks = state.disks.iter().filter(|disk| disk.is_lio()).filter(reported);
        disks.any(|disk| disk.keys().iter().any(|key| key.is_earlier_than(present)))
    };
    view.members.without(NodeSet::of(cx.me())).iter().filter(is_beside).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_read_of_the_quorum_disk_proves_no_calm() {
        let mut cx = Cx::of_test(2);
        let mut state = State::new(&cx);
        state.qdisk.pretend_reads(cx.now_ms);
        cx.now_ms += cx.fresh_ms();
        assert_eq!(calm_ms(&cx, &state), Some(cx.fresh_ms()));
        cx.now_ms += 1;
        assert_eq!(calm_ms(&cx, &state), None);
    }
}
