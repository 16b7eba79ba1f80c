//! When a node has to consider itself evicted although no committed view has told it so.

use crate::base::{Phase, Proposal, View, ViewId};
use crate::cluster::cx::Cx;
use crate::cluster::state::State;
use crate::cluster::state::disks::DataDisk;
use crate::cluster::state::member::PendingExclusion;
use crate::disk::Slot;

/// The highest view on the quorum disk that excludes this incarnation and may be committed. Views that are known to be
/// committed are not searched here: the node learns them.
pub fn on_qdisk(cx: &Cx, state: &State) -> Option<ViewId> {
    let is_open = |id: &ViewId| *id > state.member.committed_id() && !state.acceptor.is_abandoned(*id);
    let excludes =
        |view: &View| view.evicts(cx.me(), cx.incarnation) || (state.member.is_warm() && !cx.is_member_of(view));
    let uncertain = state.qdisk.slots().proposals(cx).filter_map(|(held, phase)| match phase {
        Phase::Accepted => Some(&held.view),
        // The slot no longer shows whether the predecessor was committed.
        Phase::Abandoned => held.base.as_ref(),
        Phase::Committed | Phase::Active => None,
    });
    let excluding = uncertain.filter(|view| excludes(view)).map(|view| view.id);
    excluding.filter(|id| is_open(id) && !proposer_moved_on(state, *id)).max()
}

/// The slot of the incarnation that proposed this view.
fn proposer_slot(state: &State, id: ViewId) -> Option<&Slot> {
    state.qdisk.slots().of(id.term.node?).filter(|slot| slot.incarnation == id.term.incarnation)
}

/// Does the proposing incarnation's slot hold a different proposal that is not based on this view? If so, the view was
/// abandoned, even if an acceptor's slot does not show that yet.
fn proposer_moved_on(state: &State, id: ViewId) -> bool {
    let other = |held: &Proposal| held.view.id != id && held.base.is_none_or(|base| base.id != id);
    proposer_slot(state, id).is_some_and(|slot| slot.accepted.as_ref().is_some_and(other))
}

/// Is the proposer of this view alive? Then it will report whether the view was committed or abandoned. A later
/// incarnation of the proposer does not know.
pub fn proposer_will_report(state: &State, id: ViewId) -> bool {
    let proposer = id.term.node.filter(|node| state.peers.is_alive(*node));
    proposer.is_some_and(|node| state.peers.of(node).incarnation == id.term.incarnation)
}

/// Has this node waited long enough for the view to be abandoned, so that it now counts as committed?
pub fn is_final(cx: &Cx, state: &State, exclusion: PendingExclusion) -> bool {
    let read_again = exclusion.reads >= 2 || !state.qdisk.is_usable(cx);
    cx.now_ms - exclusion.since_ms >= 2 * cx.disk_interval_ms() && read_again
}

/// A disk on which this node's key counts as preempted.
///
/// If a target has lost all keys, this node's may have been preempted before that. A view orders members to register
/// again only if a quorum of warm nodes rules this out, so the order has to come in time. A leaving node no longer
/// needs its key. It stops once a view excludes it.
pub fn key_given_up(cx: &Cx, state: &State) -> Option<u8> {
    let is_late = |since_ms: u64| cx.now_ms - since_ms > cx.fence_timeout_ms();
    if state.member.is_leaving() {
        return None;
    }
    state.disks.iter().find(|disk| disk.own_key_lost_ms().is_some_and(is_late)).map(DataDisk::index)
}

/// Is this node's unreadable slot void? A view that was committed without the quorum disk supersedes every promise in
/// it.
pub fn own_slot_is_void(cx: &Cx, state: &State) -> bool {
    state.qdisk.own_slot_is_unreadable() && state.member.joined(cx).is_some_and(|view| !view.holds_qdisk)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Term;
    use crate::cluster::fixture::id;

    #[test]
    fn the_base_of_an_abandoned_proposal_may_have_evicted_this_node() {
        let cx = Cx::of_test(3);
        let term = Term { counter: 1, node: Some(id(2)), ..Term::ZERO };
        let mut base = View { id: ViewId { term, sequence: 1 }, ..View::of_test() };
        base.incarnations.raise(cx.me(), cx.incarnation);
        let view = View { id: ViewId { term, sequence: 2 }, ..base };
        for (base, phase, expected) in [
            (Some(base), Phase::Accepted, Some(view.id)),
            (Some(base), Phase::Abandoned, Some(base.id)),
            (None, Phase::Abandoned, None),
        ] {
            let (mut state, accepted) = (State::new(&cx), Some(Proposal { view, base }));
            state.qdisk.pretend_slot(&Slot { accepted, phase, ..Slot::blank(cx.settings.cluster, id(2)) });
            assert_eq!(on_qdisk(&cx, &state), expected, "{phase:?}");
        }
    }

    #[test]
    fn reads_from_before_a_pause_do_not_reset_a_node() {
        let mut cx = Cx::of_test(3);
        let mut state = State::new(&cx);
        state.member.exclude(ViewId::ZERO, 0);
        cx.now_ms = 10 * cx.disk_interval_ms();
        assert!(is_final(&cx, &state, state.member.exclusion().unwrap()));
        state.member.stalled(cx.now_ms);
        assert!(!is_final(&cx, &state, state.member.exclusion().unwrap()), "it may have been abandoned meanwhile");
    }

    #[test]
    fn a_leaving_node_is_not_reset_for_a_forgotten_key() {
        let mut cx = Cx::of_test(3);
        let mut state = State::new(&cx);
        cx.now_ms = 10 * cx.fence_timeout_ms();
        state.disks.first_mut().pretend_loss(0);
        assert_eq!(key_given_up(&cx, &state), Some(0));
        state.member.begin_to_leave();
        assert_eq!(key_given_up(&cx, &state), None);
    }
}
