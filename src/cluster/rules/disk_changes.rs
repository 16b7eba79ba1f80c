//! When a data disk may come or go while the cluster runs: rules G1 to G3 of docs/internals/protocol/disks.md.
//!
//! A configuration adds a disk as *pending*, and a later view makes it active. A configuration removes a disk once all
//! members have withdrawn it from their machines. A dead disk is *dropped* by a view, which needs no activation first.

use super::aborts;
use crate::base::{DiskChanges, DiskSet, NodeId, NodeSet, PrKey, View};
use crate::cluster::cx::Cx;
use crate::cluster::event::{Op, Settings, Withdrawals};
use crate::cluster::requests::GiveUpRefused;
use crate::cluster::state::State;
use crate::cluster::state::disks::{DataDisk, Registration, SHARED_DISK};
use crate::cluster::status::DiskRole;
use crate::disk::NodeFlags;
use crate::scsi::TYPE_WERO;
use crate::wire::DiskReport;

// ---- reports --------------------------------------------------------------------------------------------------------

/// The committed view, if this node is a member and runs its configuration. Only then it knows the roles of the disks.
fn present_view<'a>(cx: &Cx, state: &'a State) -> Option<&'a View> {
    state.member.joined(cx).filter(|view| view.config == cx.config)
}

/// The report in this node's heartbeats.
pub fn own_report(cx: &Cx, state: &State) -> DiskReport {
    let (disks, mut pending) = (&state.disks, state.disks.in_role(DiskRole::Pending));
    let sends_no_more = present_view(cx, state).is_some() && pending.clone().all(|disk| disk.has_final_registration());
    let settled = sends_no_more && !disks.may_get_register(|disk| !disk.is_active());
    let is_lost = |disk: &DataDisk| disk.has_stalled(cx) || (disk.is_failing() && disk.is_unreachable(cx));
    DiskReport {
        unreachable: disks.those(|disk| disk.is_active() && is_lost(disk)),
        reads_are_late: cx.reads.are_late,
        is_blocking: cx.reads.is_blocking,
        withdrawn: disks.withdrawn(),
        give_up: disks.own_give_ups(),
        settled,
        ready: settled && pending.all(|disk| disk.is_ready_for_use(cx.identity())),
    }
}

/// The last report of a node; an empty one if it was about another configuration.
pub fn report(cx: &Cx, state: &State, node: NodeId) -> DiskReport {
    if node == cx.me() {
        return own_report(cx, state);
    }
    let last = state.peers.of(node).heartbeat.as_ref().filter(|last| last.config == cx.config);
    last.map_or_else(DiskReport::default, |last| last.disks)
}

/// The disks that the reports of all these nodes name in this part.
fn named_by_all(cx: &Cx, state: &State, nodes: NodeSet, part: fn(DiskReport) -> DiskSet) -> DiskSet {
    nodes.iter().map(|node| part(report(cx, state, node))).fold(DiskSet::ALL, DiskSet::intersection)
}

// ---- a new disk -----------------------------------------------------------------------------------------------------

/// May this node send more than reads to a pending disk?
///
/// If the disk is the LUN of an active one under another name, a late REGISTER there would undo this node's fence. That
/// is ruled out if the disk lacked this node's key at a time after which all active ones still had it.
pub fn may_try(cx: &Cx, state: &State, disk: &DataDisk) -> bool {
    let is_witness = |op: Op| state.disks.iter().all(|active| active.was_read_after(op) && active.lists(cx.own_key()));
    let is_another_lun = disk.was_registered() || disk.blank_op().is_some_and(is_witness);
    let is_free = disk.foreign_key(cx.settings.cluster).is_none();
    let is_hopeless = disk.is_spoiled() || state.disks.has_unanswered_register();
    present_view(cx, state).is_some() && state.member.gate_is_open() && is_another_lun && is_free && !is_hopeless
}

/// The nodes of `DiskChanges::registering` from which a REGISTER may still come. One that has left writes no more.
pub fn unsettled(cx: &Cx, state: &State, view: &View) -> NodeSet {
    let is_over = |node: NodeId| {
        let is_same = state.peers.incarnation_of(cx, node) == view.incarnations.of(node);
        let has_settled = view.config == cx.config && report(cx, state, node).settled;
        aborts::has_ended(state, view, node) || (is_same && (has_settled || state.peers.of(node).left_op.is_some()))
    };
    let has_rebooted = |node| node == cx.me() && cx.incarnation > view.incarnations.of(node);
    view.disks.registering.iter().filter(|node| !is_over(*node) && !has_rebooted(*node)).collect()
}

/// Can all members of the view write to all its pending disks, and nobody else, now or later?
pub fn pending_are_guarded(cx: &Cx, state: &State, view: &View) -> bool {
    let is_member = |key: &PrKey| key.owner(cx.settings.cluster).is_some_and(|(node, it)| view.has_member(node, it));
    let is_guarded = |disk: &DataDisk| {
        disk.keys().iter().all(is_member)
            && view.members.iter().all(|node| disk.lists(cx.key_in(view, node)))
            && disk.reservation().is_some_and(|held| held.kind == TYPE_WERO)
    };
    !view.disks.pending.is_empty()
        && state.member.has_activated(view)
        && view.members.iter().all(|node| state.peers.is_member_of(cx, view, node) && report(cx, state, node).ready)
        && unsettled(cx, state, view).is_empty()
        && state.disks.in_role(DiskRole::Pending).all(is_guarded)
}

/// May the successor of `base` with these members make the pending disks active?
pub fn may_activate(cx: &Cx, state: &State, base: &View, members: NodeSet) -> bool {
    members == base.members && pending_are_guarded(cx, state, base) && state.disks.pending_are_drained(cx)
}

// ---- a disk that is removed -----------------------------------------------------------------------------------------

/// The active disks that the configuration `next` lacks.
fn removed_by(cx: &Cx, state: &State, next: &Settings) -> DiskSet {
    state.disks.those(DataDisk::is_active).without(cx.settings.data_disks.kept_in(&next.data_disks))
}

/// May the members of the view change to the disks and nodes of `next`? An active disk has to stay: on it they fence a
/// node that has missed the change. A node that is no longer configured could not be confirmed off.
pub fn may_follow(cx: &Cx, state: &State, view: &View, next: &Settings) -> bool {
    let removed = removed_by(cx, state, next);
    let keeps_one = removed != state.disks.those(DataDisk::is_active);
    keeps_one
        && removed.is_subset(named_by_all(cx, state, view.members, |report| report.withdrawn))
        && unsettled(cx, state, view).is_subset(next.nodes)
}

/// May this node take its key from a disk that was removed? The reservation goes with the holder's key, so that one
/// stays while an evicted incarnation may be alive: it may have dirty pages for the disk.
pub fn may_unregister(cx: &Cx, state: &State, disk: &DataDisk) -> bool {
    if !state.member.is_active() {
        return false;
    }
    let Some(view) = present_view(cx, state) else { return false };
    let is_known = disk.was_read_since_preempt() && !disk.reservation_is_old();
    let holds = disk.reservation().is_some_and(|held| held.key == cx.own_key());
    disk.registration() != Registration::InFlight
        && disk.registration().exists()
        && is_known
        && (!holds || view.members == cx.settings.nodes)
}

// ---- a disk that is given up ----------------------------------------------------------------------------------------

/// Why these disks cannot be given up now; `None` if they can.
fn refusal(cx: &Cx, state: &State, disks: DiskSet) -> Option<GiveUpRefused> {
    let active = state.disks.those(DataDisk::is_active);
    let reaches = |node: &NodeId| !disks.is_subset(report(cx, state, *node).unreachable);
    match state.peers.reachable().iter().filter(reaches).collect() {
        _ if !disks.is_subset(active) => Some(GiveUpRefused::NotActive),
        _ if disks == active => Some(GiveUpRefused::Last),
        _ if cx.settings.shares_lun && disks.contains(SHARED_DISK) => Some(GiveUpRefused::HasQdisk),
        NodeSet::EMPTY => None,
        nodes => Some(GiveUpRefused::Reached(nodes)),
    }
}

/// The active disks that the operators of living nodes give up.
fn all_give_ups(cx: &Cx, state: &State) -> DiskSet {
    let of_peers = state.peers.alive().iter().map(|node| report(cx, state, node).give_up);
    of_peers.fold(state.disks.own_give_ups(), DiskSet::union).intersection(state.disks.those(DataDisk::is_active))
}

/// May an operator give up this disk?
pub fn may_give_up(cx: &Cx, state: &State, index: usize) -> Result<(), GiveUpRefused> {
    refusal(cx, state, all_give_ups(cx, state).union(DiskSet::of(index))).map_or(Ok(()), Err)
}

/// The disks that operators give up, if that is allowed.
pub fn allowed_give_ups(cx: &Cx, state: &State) -> DiskSet {
    let disks = all_give_ups(cx, state);
    if disks.is_empty() || refusal(cx, state, disks).is_some() { DiskSet::EMPTY } else { disks }
}

/// The disks that a view with these members drops: all of them have cut the disks off.
pub fn to_drop(cx: &Cx, state: &State, members: NodeSet) -> DiskSet {
    match allowed_give_ups(cx, state) {
        DiskSet::EMPTY => DiskSet::EMPTY,
        disks => disks.intersection(named_by_all(cx, state, members, |report| report.withdrawn)),
    }
}

/// Do all disks work on which a view of the living nodes would fence, and were their keys read after this operation?
pub fn could_fence(cx: &Cx, state: &State, op: Op) -> bool {
    let failing = state.disks.those(|disk| disk.is_active() && !(disk.is_usable() && disk.was_read_after(op)));
    failing.is_empty() || failing.is_subset(to_drop(cx, state, state.peers.reachable()))
}

/// The disks that the agent has to withdraw from its machine. While a configuration is staged it keeps those that it
/// has reported: the one that was staged before may be committed.
pub fn withdrawals(cx: &Cx, state: &State) -> Withdrawals {
    let dropped = state.disks.those(|disk| disk.role() == DiskRole::Dropped);
    let cut_off = allowed_give_ups(cx, state).union(dropped.intersection(cx.settings.data_disks.indices()));
    let staged = state.configs.staged().map(|next| removed_by(cx, state, next).union(state.disks.withdrawn()));
    Withdrawals { disks: cut_off.union(staged.unwrap_or_default()), cut_off }
}

/// Has the agent cut off all disks that are dropped? One may have come back before this node booted.
pub fn has_cut_off(cx: &Cx, state: &State) -> bool {
    withdrawals(cx, state).cut_off.is_subset(state.disks.withdrawn())
}

/// The members that may still use a disk which the view has dropped. Only a report under that view counts: a request to
/// give a disk up may seem to end just before a member learns of the view.
pub fn users_of_dropped(cx: &Cx, state: &State, view: &View) -> NodeSet {
    let uses = |gate_open: bool, withdrawn| gate_open && !view.disks.dropped.is_subset(withdrawn);
    let may_use = |node: &NodeId| match state.peers.of(*node).heartbeat.as_ref() {
        _ if *node == cx.me() => uses(state.member.gate_is_open(), state.disks.withdrawn()),
        Some(last) if last.acked_view >= view.id => {
            uses(last.flags.contains(NodeFlags::GATE_OPEN), last.disks.withdrawn)
        }
        _ => !view.disks.dropped.is_empty(),
    };
    view.members.iter().filter(may_use).collect()
}

// ---- the next view --------------------------------------------------------------------------------------------------

/// `View::disks` for `next`, the successor of `base`.
pub fn of_next_view(cx: &Cx, state: &State, base: Option<&View>, next: &View) -> DiskChanges {
    let staged = if next.config == cx.config { None } else { state.configs.staged() };
    let list = staged.map_or(&cx.settings.data_disks, |staged| &staged.data_disks);
    let kept = cx.settings.data_disks.kept_in(list);
    let DiskChanges { mut pending, mut dropped, .. } = base.map_or(DiskChanges::NONE, |base| base.disks);
    match base {
        Some(base) if base.config != next.config && staged.is_some() => {
            pending = pending.union(list.indices().without(kept));
            dropped = dropped.intersection(kept);
        }
        Some(base) if staged.is_none() && may_activate(cx, state, base, next.members) => pending = DiskSet::EMPTY,
        _ => {}
    }
    let (pending, dropped) = (pending.intersection(list.indices()), dropped.intersection(list.indices()));
    let leaves_one_active = |dropped: DiskSet| !list.indices().is_subset(pending.union(dropped));
    let with_new_drops = dropped.union(to_drop(cx, state, next.members).intersection(kept).without(pending));
    let (pending, dropped) = if leaves_one_active(with_new_drops) {
        (pending, with_new_drops)
    } else if leaves_one_active(dropped) {
        (pending, dropped)
    } else {
        // After a jump to a newer image's configuration, the base's indices may cover all disks. All become active.
        (DiskSet::EMPTY, DiskSet::EMPTY)
    };
    let still_registering = base.map_or(NodeSet::EMPTY, |base| {
        let is_same = |node: &NodeId| next.incarnations.of(*node) == base.incarnations.of(*node);
        // Nobody could confirm a node off that a newer image has removed.
        unsettled(cx, state, base).intersection(cx.settings.nodes).iter().filter(is_same).collect()
    });
    DiskChanges {
        pending,
        dropped,
        registering: if pending.is_empty() { still_registering } else { still_registering.union(next.members) },
    }
}
