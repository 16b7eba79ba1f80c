//! Fencing by watchdog: decides when a node may feed its watchdog, and when a victim's watchdog must have fired.
//!
//! **The node** renews a lease whenever it learns that, at some time, no other node had announced a view that evicts
//! it. The lease counts from that time. Once the gate is open, the node feeds its watchdog only until `renewal_ms`
//! later.
//!
//! **The coordinator** announces a committed view: a cycle of the quorum disk writes the view to the coordinator's
//! slot, and then reads the whole disk. A victim cannot renew its lease for any time after that. So `lease_ms` after
//! the announcement its watchdog has fired, whichever messages were lost. `config::watchdog` has the timeline.
//!
//! A lease is renewed only by evidence about every other node. There are two kinds:
//!
//! - A good cycle of the quorum disk. Its read shows every slot as it was after the cycle's write had begun. If a view
//!   without this node had been announced before, it would be in a slot, and this node resets itself (`learn`).
//! - A heartbeat of a member of this node's view. It names the highest committed view that its sender knew when it
//!   echoed this node's heartbeat. A coordinator knows its view before it announces it.
//!
//! The coordinator may count `lease_ms` from an earlier time than the announcement: from the victim's last sign of life
//! that it received.
//!
//! - If the victim renewed its lease by the quorum disk, that cycle began before its slot write reached the disk, and
//!   the cycle of the announcement has read that write. A write that failed is repeated with the same slot sequence and
//!   cannot be told from the first one, so the lease counts from the first use of the sequence.
//! - If the victim renewed its lease by heartbeats, this node had echoed one of them. The lease counts from when the
//!   victim had sent that heartbeat, and that was before its last frame arrived here.

use crate::base::{Incarnation, NodeId, NodeSet, Phase, Proposal, View};
use crate::cluster::cx::Cx;
use crate::cluster::state::State;
use crate::cluster::state::proposer::Announcement;
use crate::cluster::state::qdisk::Cycle;
use crate::disk::{Image, NodeFlags};

// ---- the node -------------------------------------------------------------------------------------------------------

/// May the watchdog be fed now? Always with reservation fencing, or if this incarnation has not opened its gate.
pub fn may_feed_watchdog(cx: &Cx, state: &State, now_ms: u64) -> bool {
    !state.member.gate_is_open() || holds(cx, state, now_ms)
}

/// Is the lease valid at that time? Always with reservation fencing. After its end this node may have been evicted, and
/// the others may already count it as reset.
pub fn holds(cx: &Cx, state: &State, now_ms: u64) -> bool {
    let renewal_ms = crate::config::watchdog::renewal_ms(&cx.settings.timing);
    !cx.uses_watchdog() || renewed_ms(cx, state).is_some_and(|at_ms| now_ms.saturating_sub(at_ms) <= renewal_ms)
}

/// Start of the lease: the latest time at which no other node had announced a view that evicts this one. `None` if
/// there is no evidence about some node yet, or with reservation fencing.
pub fn renewed_ms(cx: &Cx, state: &State) -> Option<u64> {
    cx.settings.fencing.watchdog?;
    cx.others().iter().map(|node| state.lease.no_eviction_ms(node)).min().unwrap_or(Some(cx.now_ms))
}

/// The nodes whose slots, in the read of this good cycle, hold no view that excludes this node. With them the time from
/// which that counts: a retried write reuses its sequence, so peers cannot tell it from the first attempt.
pub fn evidence_of_cycle(cx: &Cx, state: &State, cycle: &Cycle, image: &Image) -> (NodeSet, u64) {
    let is_harmless = |node: &NodeId| {
        let held = image.slots[node.index()].valid().and_then(|slot| Some((slot.accepted.as_ref()?, slot.phase)));
        !held.is_some_and(|(held, phase)| excludes_us(cx, state, held, phase))
    };
    // A coordinator announces its view on the disk that the view names. Other disks prove nothing.
    let counts = state.member.committed().is_some_and(|view| view.qdisk_uuid == state.qdisk.uuid());
    let readable = if counts { cx.others().without(cycle.unreadable) } else { NodeSet::EMPTY };
    let (_, first_attempt_ms) = state.qdisk.sequence();
    (readable.iter().filter(is_harmless).collect(), first_attempt_ms)
}

/// Does the proposal in a slot contain a view that is newer than the committed one and excludes this node? The base of
/// the proposal counts, too: it may have been announced in that slot before the proposal replaced it.
fn excludes_us(cx: &Cx, state: &State, held: &Proposal, phase: Phase) -> bool {
    let proposed = Some(&held.view).filter(|_| phase > Phase::Abandoned);
    proposed.into_iter().chain(&held.base).any(|view| view.id > state.member.committed_id() && !cx.is_member_of(view))
}

/// Does the last heartbeat of `from` show that it knows no later view than this node? Then it had announced none when
/// this node sent the heartbeat that it echoes.
pub fn heartbeat_is_evidence(cx: &Cx, state: &State, from: NodeId) -> bool {
    let (Some(view), peer) = (state.member.joined(cx), state.peers.of(from)) else { return false };
    // A peer that has rebooted since its admission may have forgotten a view that it announced.
    let remembers = view.has_member(from, peer.incarnation);
    remembers && peer.heartbeat.is_some_and(|heartbeat| heartbeat.committed <= view.id)
}

// ---- the coordinator ------------------------------------------------------------------------------------------------

/// Victims whose watchdogs have to fire, because they may still write to the data disks.
///
/// A victim that is heard in a later incarnation has rebooted, so the evicted one writes no more. That holds only while
/// its gate is closed, because a view that is unknown here may have admitted the later incarnation. So its heartbeat
/// has to be recent. If the view names no incarnation of a victim, a reboot proves nothing.
pub fn victims_running(cx: &Cx, state: &State, view: &View) -> NodeSet {
    let rebooted = |node: NodeId| {
        let (evicted, peer) = (view.incarnations.of(node), state.peers.of(node));
        let gate_closed = peer.has_echoed_within(cx, cx.suspect_ms()) && !peer.flags().contains(NodeFlags::GATE_OPEN);
        evicted != Incarnation::NONE && peer.incarnation > evicted && gate_closed
    };
    let victims = if cx.uses_watchdog() { view.victims } else { NodeSet::EMPTY };
    victims.iter().filter(|node| !rebooted(*node) && !state.member.is_confirmed_off(view, *node)).collect()
}

/// Time until the last victim's watchdog must have fired. `None` before the view is announced, or if this node does not
/// lead it.
pub fn watchdogs_fire_in_ms(cx: &Cx, state: &State, view: &View) -> Option<u64> {
    let Announcement::Made { at_ms } = state.proposer.activation()?.announcement() else { return None };
    let lease_ms = cx.settings.fencing.watchdog?.lease_ms(&cx.settings.timing);
    let left_ms = |node| (last_renewal_ms(state, node, at_ms) + lease_ms).saturating_sub(cx.now_ms);
    Some(victims_running(cx, state, view).iter().map(left_ms).max().unwrap_or(0))
}

/// The latest possible start of this victim's lease.
fn last_renewal_ms(state: &State, victim: NodeId, announced_ms: u64) -> u64 {
    // If the slot has not changed since the first read, it is unknown when it was written.
    let Some(slot_ms) = state.qdisk.slots().changed_ms(victim) else { return announced_ms };
    announced_ms.min(slot_ms.max(state.peers.of(victim).frame_ms.unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Nonce;
    use crate::cluster::fixture::{self, DISK, INCARNATION, heartbeat, id, view};

    fn member() -> (Cx, State) {
        fixture::member_with_watchdog()
    }

    #[test]
    fn a_renewal_needs_evidence_about_every_other_node() {
        let (cx, mut state) = member();
        assert_eq!(renewed_ms(&cx, &state), None);
        state.lease.renew(NodeSet::of(id(2)), 9_000);
        assert_eq!(renewed_ms(&cx, &state), None, "there is no evidence about node 3");
        state.lease.renew(NodeSet::of(id(3)), 9_500);
        assert_eq!(renewed_ms(&cx, &state), Some(9_000), "the oldest evidence counts");
        state.lease.renew(NodeSet::of(id(2)), 8_000);
        assert_eq!(renewed_ms(&cx, &state), Some(9_000), "older evidence about a node replaces no newer one");
    }

    #[test]
    fn only_the_disk_of_the_view_is_evidence() {
        let ((cx, mut state), image) = (member(), Box::new(Image::empty()));
        let cycle = fixture::cycle(1, crate::base::Term::ZERO);
        assert_eq!(evidence_of_cycle(&cx, &state, &cycle, &image).0, cx.others());
        state.qdisk.pretend(DISK + 1, None);
        assert_eq!(evidence_of_cycle(&cx, &state, &cycle, &image).0, NodeSet::EMPTY);
    }

    #[test]
    fn only_a_member_that_knows_no_later_view_is_evidence() {
        for (incarnation, committed, counts) in [(5, 4, true), (5, 5, false), (6, 4, false)] {
            let (cx, mut state) = member();
            state.peers.open(id(2), Incarnation(incarnation), Nonce(2), 0);
            state.peers.record_heartbeat(id(2), &heartbeat(view(committed, &[2]).id, NodeFlags::empty()), 0);
            assert_eq!(heartbeat_is_evidence(&cx, &state, id(2)), counts, "{incarnation} {committed}");
        }
    }

    #[test]
    fn the_gate_and_the_watchdog_need_a_recent_renewal() {
        let (cx, mut state) = member();
        assert!(may_feed_watchdog(&cx, &state, 10_000), "the gate is still closed");
        assert!(!holds(&cx, &state, 10_000));
        state.lease.renew(cx.others(), 7_000);
        assert!(holds(&cx, &state, 10_000) && !holds(&cx, &state, 10_001), "renewal_ms is 3000");
        state.member.open_gate(state.member.committed_id(), 10_000);
        assert!(may_feed_watchdog(&cx, &state, 10_000) && !may_feed_watchdog(&cx, &state, 10_001));
    }

    #[test]
    fn a_slot_with_a_later_view_without_us_is_recognized() {
        let (cx, state) = member();
        let (ours, without, other) = (view(4, &[1, 2, 3]), view(5, &[2, 3]), view(6, &[2]));
        let excludes = |view, base, phase| excludes_us(&cx, &state, &Proposal { view, base }, phase);
        assert!(!excludes(ours, None, Phase::Active));
        assert!(!excludes(view(3, &[2, 3]), None, Phase::Active), "older than ours");
        assert!(!excludes(view(5, &[1, 2]), Some(ours), Phase::Accepted), "we are a member");
        assert!(excludes(without, Some(ours), Phase::Committed));
        assert!(!excludes(without, Some(ours), Phase::Abandoned), "the view was abandoned");
        assert!(excludes(other, Some(without), Phase::Abandoned), "its base was not abandoned");
    }

    #[test]
    fn the_lease_begins_at_the_last_sign_of_life_or_the_announcement() {
        for (slot_ms, frame_ms, counts_from_ms) in [
            (None, 0, 9_000),
            // A slot that was read only once may have been written at any time.
            (None, 4_000, 9_000),
            (Some(5_000), 0, 5_000),
            (Some(5_000), 4_000, 5_000),
            (Some(5_000), 6_000, 6_000),
            // Signs of life after the announcement cannot have renewed the lease.
            (Some(9_500), 6_000, 9_000),
            (Some(5_000), 9_500, 9_000),
        ] {
            let (cx, mut state) = member();
            state.peers.open(id(2), INCARNATION, Nonce(2), frame_ms);
            slot_ms.into_iter().for_each(|at_ms| state.qdisk.pretend_change(&cx, id(2), at_ms));
            assert_eq!(last_renewal_ms(&state, id(2), 9_000), counts_from_ms, "{slot_ms:?} {frame_ms}");
        }
    }

    #[test]
    fn only_a_later_incarnation_with_its_gate_closed_is_a_reboot() {
        let mut evicting = View { victims: NodeSet::of(id(3)), ..view(5, &[1, 2]) };
        let running = |incarnation: u32, recent: bool, flags: NodeFlags, evicting: &View| {
            let (cx, mut state) = member();
            state.peers.open(id(3), Incarnation(incarnation), Nonce(2), 0);
            let mut echo = heartbeat(evicting.id, flags);
            state.peers.number_heartbeat(&mut echo, if recent { cx.now_ms } else { 0 });
            state.peers.record_heartbeat(id(3), &echo, 0);
            state.peers.set_alive(id(3), true, 0);
            !victims_running(&cx, &state, evicting).is_empty()
        };
        assert!(running(5, true, NodeFlags::empty(), &evicting), "the same incarnation");
        assert!(!running(6, true, NodeFlags::empty(), &evicting));
        assert!(running(6, false, NodeFlags::empty(), &evicting), "its heartbeat is old, although it counts as alive");
        assert!(running(6, true, NodeFlags::GATE_OPEN, &evicting), "another view has admitted it");
        evicting.incarnations = crate::base::Incarnations::NONE;
        assert!(running(6, true, NodeFlags::empty(), &evicting), "the view names no incarnation of node 3");
    }
}
