//! The proof of a fence on disks whose aborts take time (`scsi::SlowAbort`).
//!
//! There a victim's key is gone at once, but its writes can land until the PREEMPT AND ABORT has ended. So the
//! coordinator needs an answer to an abort of its own. If the first answer was lost, or went to another coordinator,
//! the next abort finds no key and is refused. A target that answers aborts in order proves by that refusal that the
//! first has ended. On any other target the view waits for the victim's reboot, or for an operator.
//!
//! `state::disks::drain` has the timers that apply to every kind of target.

use crate::base::{Incarnation, NodeId, NodeSet, PrKey, View};
use crate::cluster::cx::Cx;
use crate::cluster::state::State;
use crate::cluster::state::disks::DataDisk;
use crate::scsi::PrCommand;

/// The latest incarnation of a node that must not write under this view.
fn last_evicted(view: &View, node: NodeId) -> Incarnation {
    Incarnation(view.incarnations.of(node).0.saturating_sub(view.members.contains(node).into()))
}

/// Has this victim rebooted, or has an operator confirmed that it is off?
pub fn has_ended(state: &State, view: &View, node: NodeId) -> bool {
    state.peers.of(node).incarnation > view.incarnations.of(node) || state.member.is_confirmed_off(view, node)
}

/// The nodes with an evicted incarnation whose abort may still be running on this disk.
fn unaborted(state: &State, view: &View, disk: &DataDisk) -> NodeSet {
    if !disk.supports_abort() {
        return NodeSet::EMPTY;
    }
    let candidates = match disk.slow_abort() {
        None => NodeSet::EMPTY,
        // A write can outlast its machine in the target, so a member's earlier incarnation is asked about too.
        Some(slow) if slow.in_order => view.victims.union(view.members),
        // This target cannot be asked, and a victim that never had a key must not block the cluster.
        Some(_) => {
            let begun = view.victims.intersection(disk.aborts_begun());
            begun.iter().filter(|node| !has_ended(state, view, *node)).collect()
        }
    };
    candidates.iter().filter(|node| !disk.abort_has_ended(*node, last_evicted(view, *node))).collect()
}

/// The victims that may still have writes in flight on any disk, even if their keys are gone.
pub fn unaborted_victims(cx: &Cx, state: &State, view: &View) -> NodeSet {
    if state.disks.iter().any(|disk| disk.may_have_keyless_writes(cx)) {
        return view.victims;
    }
    let all = state.disks.iter().map(|disk| unaborted(state, view, disk)).fold(NodeSet::EMPTY, NodeSet::union);
    all.intersection(view.victims)
}

/// The victims whose fence no disk can prove any more, so that an operator's word would help.
pub fn unprovable(state: &State, view: &View) -> NodeSet {
    let out_of_order = state.disks.iter().filter(|disk| disk.slow_abort().is_some_and(|slow| !slow.in_order));
    out_of_order.map(|disk| unaborted(state, view, disk)).fold(NodeSet::EMPTY, NodeSet::union)
}

/// The abort of a key that is gone already, if the answer would prove that an earlier abort has ended.
pub fn repeated(cx: &Cx, state: &State, view: &View, disk: &DataDisk) -> Option<PrCommand> {
    disk.slow_abort().filter(|slow| slow.in_order)?;
    let node = unaborted(state, view, disk).first()?;
    let victim = PrKey::new(cx.settings.cluster, node, last_evicted(view, node));
    Some(PrCommand::PreemptAbort { own: cx.own_key(), victim })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::fixture::id;
    use crate::cluster::step::Step;
    use crate::scsi::PrReply;

    /// Lets a command succeed on the first disk.
    fn answer(cx: &Cx, state: &mut State, command: PrCommand, reply: PrReply) {
        state.disks.first_mut().pretend_sent(command);
        let context = crate::cluster::rules::commands::disk_context(cx, state, 0);
        Step::of_test(0, |step| state.disks.answered(0, 1, Ok(reply), &context, step));
    }

    fn abort(cx: &Cx, incarnation: u32) -> PrCommand {
        let victim = PrKey::new(cx.settings.cluster, id(2), Incarnation(incarnation));
        PrCommand::PreemptAbort { own: cx.own_key(), victim }
    }

    /// Node 1 on Linux's target, and a view whose victim is incarnation 7 of node 2.
    fn on_linux_target(lost_state: bool) -> (Cx, State, View) {
        let (cx, mut view) = (Cx::of_test(2), View { victims: NodeSet::of(id(2)), ..View::of_test() });
        let mut state = State::new(&cx);
        state.disks.first_mut().pretend_nvmet(lost_state);
        view.incarnations.raise(id(2), Incarnation(7));
        (cx, state, view)
    }

    #[test]
    fn a_reboot_does_not_replace_the_answer_to_an_abort() {
        let (cx, mut state, view) = on_linux_target(false);
        let view = View { members: view.victims, victims: NodeSet::EMPTY, ..view };
        assert_eq!(repeated(&cx, &state, &view, &state.disks[0]), Some(abort(&cx, 6)));
        answer(&cx, &mut state, abort(&cx, 6), PrReply::Good);
        assert_eq!(repeated(&cx, &state, &view, &state.disks[0]), None);
    }

    #[test]
    fn a_key_that_is_listed_again_needs_another_abort() {
        let (cx, mut state, view) = on_linux_target(false);
        answer(&cx, &mut state, abort(&cx, 7), PrReply::Good);
        assert_eq!(unaborted_victims(&cx, &state, &view), NodeSet::EMPTY);
        let keys = [cx.key_in(&view, id(2))].into();
        answer(&cx, &mut state, PrCommand::ReadKeys, PrReply::Keys { generation: 1, keys });
        assert_eq!(unaborted_victims(&cx, &state, &view), view.victims);
    }

    #[test]
    fn the_abort_of_a_forged_key_proves_nothing_about_real_ones() {
        let (cx, mut state, view) = on_linux_target(false);
        answer(&cx, &mut state, abort(&cx, u32::MAX), PrReply::Good);
        assert_eq!(unaborted_victims(&cx, &state, &view), view.victims);
    }

    #[test]
    fn a_first_registration_on_a_disk_that_lost_its_keys_waits_for_keyless_writes() {
        for lost_state in [false, true] {
            let (cx, mut state, view) = on_linux_target(lost_state);
            answer(&cx, &mut state, abort(&cx, 7), PrReply::Good);
            answer(&cx, &mut state, PrCommand::Register { key: cx.own_key(), aptpl: false }, PrReply::Good);
            assert_eq!(unaborted_victims(&cx, &state, &view).contains(id(2)), lost_state);
        }
    }
}
