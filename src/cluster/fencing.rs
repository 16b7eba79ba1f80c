//! Fences the victims of a committed view, and releases the view once that is proven.
//!
//! The coordinator goes through these steps: a fresh check that no newer view can exist; a PREEMPT for the key of each
//! victim; reads of keys and reservation as proof, on every data disk; the wait for queued writes (`drain`); the
//! acknowledgement of each member that it acts on no older view; and another fresh check.

use super::data::{DataDisk, Registration};
use super::event::{Op, SelfFence};
use super::node::Node;
use super::proposer_state::{Check, JoinRound, ReleaseProgress};
use super::step::Step;
use super::trace::Trace;
use crate::base::limits::DATA_DISKS_MAX;
use crate::base::{Incarnation, NodeId, NodeSet, Phase, PrKey, View, ViewId};
use crate::disk::Standing;
use crate::scsi::{PrCommand, TYPE_WERO};
use crate::wire::Message;

/// State of the proof that all victims are fenced, for one disk or for all.
enum Proof {
    /// Complete.
    Done,
    /// The next command, and the index of the data disk to which it is sent.
    Command(usize, PrCommand),
    /// Waits for time to pass, for another node, or for the next view.
    Wait,
    /// This node's own key is not on the disk.
    KeyGone,
}

impl Node {
    /// Restarts the proof and all checks. Called after a long stall and after an UNREGISTER of this node, which both
    /// invalidate earlier results.
    pub(super) fn forget_checks(&mut self) {
        let now_ms = self.now_ms;
        if let Some(leading) = self.proposer.leading_mut() {
            leading.release = ReleaseProgress::new(leading.release.id, now_ms);
            leading.joining = JoinRound::default();
        }
    }

    /// Drives the view that this node leads towards release; once it is released, answers joining members. Returns the
    /// next command of the proof, with the index of its data disk.
    pub(super) fn poll_fencing(&mut self, step: &mut Step<'_>) -> Option<(usize, PrCommand)> {
        let view = self.led_view()?;
        if self.committed_phase == Phase::Released {
            self.open_own_gate(&view, step);
            self.poll_joiners(&view, step);
            return None;
        }
        let proof = self.prove(&view, step);
        if !matches!(proof, Proof::Done) {
            let release = self.release_progress()?;
            let fence_timeout_ms = u64::from(self.settings.timing.fence_timeout_ms);
            // No successor could prove a lost abort either, and it would lose the proofs that this node has.
            let since_ms = release.since_ms.max(self.drain_end_ms());
            let late = self.now_ms > since_ms + fence_timeout_ms + self.abort_allowance_ms()
                && self.unprovable_aborts(&view).is_empty();
            if (late || self.others_reach_the_disks(&view)) && !self.is_over() && !release.was_proven {
                step.trace(Trace::CannotFence);
                self.cannot_fence_until_ms = self.now_ms + fence_timeout_ms;
                self.step_down(step);
                return None;
            }
            return if let Proof::Command(disk, command) = proof { Some((disk, command)) } else { None };
        }
        if self.unacknowledged(&view).is_empty()
            && self.fresh_check(|leading| &mut leading.release.before_release, step)
        {
            self.learn(&view, Phase::Released, step);
            step.heartbeat_now = true;
            step.send(self.peers.alive(), Message::Commit { view, phase: Phase::Released });
            self.open_own_gate(&view, step);
        }
        None
    }

    fn open_own_gate(&mut self, view: &View, step: &mut Step<'_>) {
        let may = self.can_write_everywhere() && self.lease_allows_gate();
        if self.gate.is_none() && may && view.has_member(self.me(), self.incarnation) {
            self.open_gate(view.id, step);
        }
    }

    /// Has this node lost a data disk, while another member reaches all of them? That member can fence at once.
    fn others_reach_the_disks(&self, view: &View) -> bool {
        let io_timeout_ms = self.io_timeout_ms();
        let lost = |disk: &DataDisk| {
            !disk.usable() && disk.good_ms.is_none_or(|at| self.now_ms.saturating_sub(at) > io_timeout_ms)
        };
        let reaches = |node: &NodeId| {
            let standing = self.peers.of(*node).heartbeat.map_or(Standing::empty(), |heartbeat| heartbeat.standing);
            standing.contains(Standing::WARM | Standing::REGISTERED | Standing::DATA_OK)
        };
        let members = view.members.intersection(self.peers.alive());
        self.disks.iter().any(lost) && members.iter().any(|node| reaches(&node))
    }

    /// Is this incarnation registered on every data disk, and was its key read back?
    pub(super) fn registered(&self) -> bool {
        self.warm() && self.disks.iter().all(|disk| disk.registration == Registration::Verified)
    }

    /// The committed view, if this node coordinates it and has not proposed the next one.
    pub(super) fn led_view(&self) -> Option<View> {
        let leading = self.proposer.leading()?;
        self.committed.as_ref().filter(|view| leading.outstanding.is_none() && leading.release.id == view.id).copied()
    }

    fn release_progress(&self) -> Option<&ReleaseProgress> {
        self.proposer.leading().map(|leading| &leading.release)
    }

    /// Records a member's acknowledgement of this view.
    pub(super) fn acknowledged(&mut self, from: NodeId, id: ViewId) {
        self.peers.record_stopped(from, id);
        if let Some(since_ms) =
            self.release_progress().filter(|release| release.id == id).map(|release| release.since_ms)
        {
            self.peers.record_answer(from, since_ms);
        }
    }

    /// Members that have not acknowledged the view: they may still act on an older one.
    pub(super) fn unacknowledged(&self, view: &View) -> NodeSet {
        let acked = |node: NodeId| if node == self.me() { self.acked_view } else { self.peers.of(node).acked_view };
        view.members.iter().filter(|node| acked(*node) < view.id).collect()
    }

    /// Checks that the latest reads of every disk prove the victims fenced.
    fn prove(&mut self, view: &View, step: &mut Step<'_>) -> Proof {
        if !self.registered() {
            return Proof::Wait;
        }
        self.note_writable_disks(view);
        // The fresh check must follow this node's last REGISTER. Then either the check detects the newer term, or that
        // term's coordinator sees this node's key and removes it before releasing its view.
        if !self.fresh_check(|leading| &mut leading.release.before_fencing, step) {
            return Proof::Wait;
        }
        let Some(leading) = self.proposer.leading_mut() else { return Proof::Wait };
        if !leading.release.fencing {
            leading.release.fencing = true;
            leading.release.keys_after = [step.counters.op; DATA_DISKS_MAX];
        }
        self.note_ordered_keys(view);
        // All coordinators go through the disks in the same order. So if two of them fence each other, the first disk
        // decides.
        let mut refused = None;
        for disk in 0..self.disks.len() {
            match self.disk_proof(view, disk) {
                Proof::Done => self.begin_drain(disk, step),
                Proof::KeyGone => {
                    self.self_fence(SelfFence::KeyGone { disk: disk as u8 }, step);
                    return Proof::Wait;
                }
                // LIO will refuse it. A successor is refused on the disks that its own earlier key holds, so this node
                // does all that it can before it steps down. Otherwise they would take turns for every disk.
                proof @ Proof::Command(_, PrCommand::Preempt { .. })
                    if self.disks[disk].is_lio() && self.earlier_key_holds(disk) =>
                {
                    refused = refused.or(Some(proof));
                }
                // A rival must be fenced on the refusing disk first. A machine that has rebooted since is no rival.
                Proof::Command(_, PrCommand::Preempt { victim, .. } | PrCommand::PreemptAbort { victim, .. })
                    if refused.is_some() && !self.is_superseded(view, victim) => {}
                proof => return proof,
            }
        }
        if let Some(proof) = refused {
            return proof;
        }
        if self.drain_wait().is_some() {
            return Proof::Wait;
        }
        if !self.unaborted_victims(view).is_empty() {
            return Proof::Wait;
        }
        if self.expects_registers(view) || !self.watchdogs_have_fired(view, step) {
            return Proof::Wait;
        }
        let Some(leading) = self.proposer.leading_mut() else { return Proof::Wait };
        if !core::mem::replace(&mut leading.release.was_proven, true) {
            step.trace(Trace::Proven(view.id));
        }
        Proof::Done
    }

    /// Does the view know a later incarnation of this key's owner?
    fn is_superseded(&self, view: &View, key: PrKey) -> bool {
        key.owner(self.settings.cluster).is_some_and(|(node, incarnation)| incarnation < view.incarnations.of(node))
    }

    /// Notes the victims that were ordered to register again, and whose keys the proof has read. That is a fact and not
    /// a check, so it outlives stalls, lost answers and further views.
    fn note_ordered_keys(&mut self, view: &View) {
        let Some(keys_after) = self.release_progress().map(|release| release.keys_after) else { return };
        let ordered = view.victims.intersection(view.reregister);
        for (disk, _) in self.disks.iter_mut().zip(keys_after).filter(|(disk, after)| disk.keys_op > *after) {
            let key = |node: &NodeId| PrKey::new(self.settings.cluster, *node, view.incarnations.of(*node));
            let arrived = ordered.iter().filter(|node| disk.keys.contains(&key(node))).collect();
            disk.ordered_keys_read = disk.ordered_keys_read.union(arrived);
        }
    }

    /// Could a victim that was ordered to re-register still have a REGISTER in flight? If so, a missing key does not
    /// prove it fenced. The victim is fenced once its key was read on each of the affected disks and is gone again,
    /// once it has rebooted, or if an operator vouches for it.
    fn expects_registers(&self, view: &View) -> bool {
        let affected = || self.disks.iter().filter(|disk| view.lost_disks & 1 << disk.index != 0);
        let pending = |node| affected().any(|disk| !disk.ordered_keys_read.contains(node));
        let ordered = view.victims.intersection(view.reregister);
        ordered.iter().any(|node| pending(node) && !self.has_ended(view, node))
    }

    /// Has this victim rebooted, or has an operator confirmed that it is off?
    pub(super) fn has_ended(&self, view: &View, node: NodeId) -> bool {
        self.peers.of(node).incarnation > view.incarnations.of(node) || self.is_vouched(view, node)
    }

    /// The next step of the proof for one data disk. It is done once the keys of all registered members are on the disk
    /// and no others, and a member holds the reservation.
    fn disk_proof(&self, view: &View, index: usize) -> Proof {
        let (disk, Some(release)) = (&self.disks[index], self.release_progress()) else { return Proof::Wait };
        let command = |command| Proof::Command(index, command);
        if disk.keys_op <= release.keys_after[index] {
            return command(PrCommand::ReadKeys);
        }
        if !disk.keys.contains(&self.own_key()) {
            // If the target has lost all keys, this node was not fenced. The next view orders the members to register
            // again.
            return if disk.lost_state { Proof::Wait } else { Proof::KeyGone };
        }
        if self.foreign_key(index).is_some() {
            if disk.foreign.op < disk.keys_op {
                return command(PrCommand::ReadFullStatus);
            }
            if !self.foreign_keys_are_harmless(view, index) {
                return Proof::Wait;
            }
        }
        let is_no_member = |key: &&PrKey| {
            key.owner(self.settings.cluster).is_some_and(|(node, incarnation)| !view.has_member(node, incarnation))
        };
        // On LIO this node has to register again once its own earlier key is gone, which it cannot do as the holder.
        let first = disk.earlier_keys_of(self.identity()).next().filter(|_| disk.is_lio());
        if let Some(victim) = first.or(disk.keys.iter().find(is_no_member).copied()) {
            return self.preempt(view, index, victim);
        }
        if let Some(abort) = self.repeated_abort(view, index) {
            return command(abort);
        }
        // A member whose key is missing is evicted by the next view: see `unfit_members`.
        if !self.missing_keys(view, disk).is_empty() {
            return Proof::Wait;
        }
        if disk.reservation_op < disk.keys_op {
            return command(PrCommand::ReadReservation);
        }
        let is_ours = |key: PrKey| disk.keys.contains(&key) && key.owner(self.settings.cluster).is_some();
        match disk.reservation {
            None => command(PrCommand::Reserve { key: self.own_key() }),
            Some(held) if held.kind == TYPE_WERO && is_ours(held.key) => Proof::Done,
            Some(_) => Proof::Wait,
        }
    }

    /// The command that removes this key, if the view condemns it. Otherwise a new view has to condemn it first: see
    /// `has_unknown_keys`.
    fn preempt(&self, view: &View, index: usize, victim: PrKey) -> Proof {
        let spared = self.members_beside_earlier_key(view);
        let condemned = victim
            .owner(self.settings.cluster)
            .is_some_and(|(node, incarnation)| view.condemns_key(node, incarnation) && !spared.contains(node));
        if condemned { Proof::Command(index, self.disks[index].preempt(self.own_key(), victim)) } else { Proof::Wait }
    }

    /// Handles the result of a PREEMPT. Even if it failed, the keys have to be read again, and the proof starts again.
    pub(super) fn preempt_done(&mut self, index: usize, op: Op, victim: PrKey, good: bool, step: &mut Step<'_>) {
        if let Some(leading) = self.proposer.leading_mut() {
            leading.release.keys_after[index] = leading.release.keys_after[index].max(op);
            leading.release.before_release = Check::Idle;
        }
        if good {
            step.trace(Trace::Preempted { disk: index as u8, key: victim });
        }
    }

    // ---- reasons for another view ------------------------------------------------------------------------------------

    /// Members whose key was missing from this disk's last READ KEYS although they had already registered or opened
    /// their gate. Excludes members ordered to re-register, since their keys will return.
    fn missing_keys(&self, view: &View, disk: &DataDisk) -> NodeSet {
        if disk.lost_state {
            return NodeSet::EMPTY;
        }
        let ordered = view.reregister.without(view.forgotten).union(NodeSet::of(self.me()));
        let missing = |node: &NodeId| {
            let peer = self.peers.of(*node);
            let incarnation = view.incarnations.of(*node);
            let key = PrKey::new(self.settings.cluster, *node, incarnation);
            let expected = peer.registered_op.or(peer.gate_op).is_some_and(|op| disk.keys_op > op);
            peer.incarnation == incarnation && expected && !disk.keys.contains(&key)
        };
        view.members.without(ordered).iter().filter(missing).collect()
    }

    /// Members that the next view has to evict even if they are reachable: their key is missing or about to lose
    /// its access, or they have not acknowledged the view in time.
    pub(super) fn unfit_members(&self, view: &View) -> NodeSet {
        let missing = self.disks.iter().map(|disk| self.missing_keys(view, disk));
        let mut unfit = missing.fold(self.members_beside_earlier_key(view), NodeSet::union);
        if let Some(release) = self.release_progress() {
            let is_late = |node: &NodeId| self.answer_overdue_ms(*node, release.since_ms) > self.suspect_ms() * 2;
            unfit = unfit.union(self.unacknowledged(view).iter().filter(is_late).collect());
        }
        unfit.without(NodeSet::of(self.me()))
    }

    /// Does a disk hold a key whose incarnation is not a member, not condemned, and not about to join? If so, a new
    /// view must condemn it.
    pub(super) fn has_unknown_keys(&self, view: &View, next_members: NodeSet) -> bool {
        self.disks.iter().flat_map(|disk| disk.owners(self.settings.cluster)).any(|(node, incarnation)| {
            let joins = next_members.contains(node) && self.incarnation_of(node) == incarnation;
            incarnation.is_plausible() && incarnation > view.incarnations.of(node) && !joins
        })
    }

    /// The present incarnation of a node; 0 if it was never heard.
    pub(super) fn incarnation_of(&self, node: NodeId) -> Incarnation {
        if node == self.me() { self.incarnation } else { self.peers.of(node).incarnation }
    }
}
