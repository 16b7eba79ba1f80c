//! Applies a committed view to this node. If the view has it as a member, the node may register and open its gate. If
//! the view excludes it, the node resets itself.
//!
//! A view that was only seen on a slot or in a promise may still be withdrawn. If it excludes this node, the node resets
//! itself only after a wait for the withdrawal.

use super::acceptor_state::PendingExclusion;
use super::data::Drain;
use super::event::{Action, SelfFence};
use super::node::Node;
use super::proposer_state::Proposer;
use super::qdisk::OwnSlot;
use super::same_lun::SHARED_DISK;
use super::step::Step;
use super::trace::Trace;
use crate::base::{Incarnation, NodeId, NodeSet, Nonce, Phase, View, ViewId};
use crate::wire::Message;

impl Node {
    /// The committed view, if this incarnation is a member of it.
    pub(super) fn joined_view(&self) -> Option<View> {
        self.committed.as_ref().filter(|view| view.has_member(self.me(), self.incarnation)).copied()
    }

    /// Handles a view that is committed or released. Older views and lower phases are ignored.
    pub(super) fn learn(&mut self, view: &View, phase: Phase, step: &mut Step<'_>) {
        if phase < Phase::Committed || self.is_over() {
            return;
        }
        if let Some(known) = &self.committed {
            if view.id < known.id {
                return;
            }
            if view.id == known.id {
                return self.advance_phase(view, phase, step);
            }
        }
        let member = view.has_member(self.me(), self.incarnation);
        if !member && self.warm() {
            return self.leave_or_self_fence(SelfFence::Evicted(view.id), view.id, step);
        }
        if !member && view.condemns(self.me(), self.incarnation) {
            return self.self_fence(SelfFence::Overtaken(view.incarnations.of(self.me())), step);
        }
        self.follow_view(view, phase, step);
    }

    /// Installs a newer committed view. This node is either a member or still eligible to join.
    fn follow_view(&mut self, view: &View, phase: Phase, step: &mut Step<'_>) {
        self.promise_term(view.id.term, step);
        self.acceptor.learn(view, phase);
        let before = self.committed;
        if let Some(old) = &before {
            self.record_departures(old, view);
            self.note_evicted_writers(old, view);
        }
        // A node that has joined and failed again since may have been ordered anew.
        let is_same =
            |node: &NodeId| before.is_some_and(|old| old.incarnations.of(*node) == view.incarnations.of(*node));
        let same_victims = view.victims.iter().filter(is_same).collect();
        self.disks
            .iter_mut()
            .for_each(|disk| disk.ordered_keys_read = disk.ordered_keys_read.intersection(same_victims));
        self.activate_config_of(view, step);
        self.committed = Some(*view);
        self.committed_phase = phase;
        self.pending_exclusion = None;
        self.failed_terms = 0;
        // Restart the wait for the coordinator to report that it has quorum.
        self.leaderless_since_ms = None;
        if view.qdisk_uuid != before.map_or(0, |known| known.qdisk_uuid) {
            step.trace(Trace::QdiskAdopted);
        }
        step.slot_changed();
        step.progressed = true;
        step.trace(Trace::Committed(view.id, view.members));
        if phase == Phase::Released {
            self.record_release(view, step);
        }
        if view.has_member(self.me(), self.incarnation) {
            let ordered_before =
                before.filter(|known| known.reregister.contains(self.me())).map_or(0, |known| known.lost_disks);
            self.become_member(view, ordered_before, step);
        }
    }

    /// Activates the configuration of a committed view if it is staged.
    fn activate_config_of(&mut self, view: &View, step: &mut Step<'_>) {
        self.configs_in_promises = None;
        if self.is_staged(view.config) {
            // Promises made under the old configuration must not be counted with the new vote weights.
            if matches!(self.proposer, Proposer::Preparing(_)) {
                self.step_down(step);
            }
            self.activate_staged(step);
        } else if view.config.version > self.config.version {
            step.trace(Trace::ConfigMissing(view.config));
        }
    }

    /// Raises the phase of the committed view.
    fn advance_phase(&mut self, view: &View, phase: Phase, step: &mut Step<'_>) {
        if phase <= self.committed_phase {
            return;
        }
        self.committed_phase = phase;
        self.acceptor.learn(view, phase);
        step.slot_changed();
        step.progressed = true;
        self.record_release(view, step);
    }

    fn record_release(&mut self, view: &View, step: &mut Step<'_>) {
        self.record_fenced();
        self.drain = Drain::DONE;
        self.last_release = Some((*view, step.counters.op));
        self.disks.iter_mut().for_each(|disk| disk.abort_begun = NodeSet::EMPTY);
        step.trace(Trace::Released(view.id, view.members));
        // The keys of this node's earlier incarnations have been removed. The next read shows that it may register.
        let own = self.identity();
        for disk in self.disks.iter_mut().filter(|disk| disk.earlier_keys_of(own).next().is_some()) {
            disk.read_keys_after(step.counters.op);
        }
    }

    /// Follows a view that has this incarnation as a member. `ordered_before`: the disks on which the previous view had
    /// ordered this node to register again, one bit each.
    fn become_member(&mut self, view: &View, ordered_before: u8, step: &mut Step<'_>) {
        if self.admitted.is_none() {
            self.admitted = Some(view.id);
            if self.registered() {
                step.trace(Trace::Registered);
            }
        }
        let me = self.me();
        for disk in &mut self.disks {
            let newly = view.reregisters(me, usize::from(disk.index)) && ordered_before & 1 << disk.index == 0;
            if newly && disk.order_registration(step.counters.op) {
                step.trace(Trace::OrderedToRegister { disk: disk.index });
            }
        }
        // This node acts on no older view any more, so it may acknowledge this one.
        self.acked_view = view.id;
        if let Some(coordinator) = view.coordinator().filter(|coordinator| *coordinator != me) {
            step.send(NodeSet::of(coordinator), Message::Ack { id: view.id, spaces: self.spaces.version() });
        }
    }

    /// Records a view that excludes this node and may be committed.
    pub(super) fn notice_exclusion(&mut self, id: ViewId, step: &mut Step<'_>) {
        if self.pending_exclusion.is_some_and(|exclusion| exclusion.id == id) {
            return;
        }
        self.pending_exclusion = Some(PendingExclusion { id, since_ms: self.now_ms, reads: 0 });
        step.trace(Trace::Excluded(id));
        self.qdisk.cycle_requested = self.settings.qdisk.is_some();
    }

    /// Resets this node if it must be considered evicted.
    pub(super) fn poll_membership(&mut self, step: &mut Step<'_>) {
        if self.qdisk.own_slot == OwnSlot::Unreadable && self.joined_view().is_some_and(|view| !view.holds_qdisk) {
            // This view was committed without the quorum disk, and supersedes every promise in the lost slot.
            self.qdisk.overwrite_own_slot();
        }
        // If a target has lost all keys, ours may have been preempted before that. A view orders members to register
        // again only if a quorum of warm nodes rules this out. If no order comes in time, the key counts as preempted.
        let patience_ms = u64::from(self.settings.timing.fence_timeout_ms);
        let late =
            self.disks.iter().find(|disk| disk.lost_since_ms.is_some_and(|since| self.now_ms - since > patience_ms));
        // A leaving node no longer needs its key. It stops once a view excludes it.
        if let Some(disk) = late.filter(|_| !self.leaves()) {
            return self.self_fence(SelfFence::KeyGone { disk: disk.index }, step);
        }
        if let Some(exclusion) = self.pending_exclusion {
            self.poll_exclusion(exclusion, step);
        }
    }

    /// Decides whether a view that excludes this node counts as committed.
    fn poll_exclusion(&mut self, exclusion: PendingExclusion, step: &mut Step<'_>) {
        // As long as the proposer is heard, it will report whether the view was committed or withdrawn. A later
        // incarnation of the proposer does not know.
        let proposer = exclusion.id.term.node.filter(|node| self.peers.is_alive(*node));
        if proposer.is_some_and(|node| self.peers.of(node).incarnation == exclusion.id.term.incarnation) {
            self.pending_exclusion = None;
            return;
        }
        let wait_ms = 2 * self.disk_interval_ms();
        let read_again = exclusion.reads >= 2 || !self.qdisk_usable();
        if self.now_ms - exclusion.since_ms >= wait_ms && read_again {
            self.leave_or_self_fence(SelfFence::Excluded(exclusion.id), exclusion.id, step);
        }
    }

    /// Called after each read of the quorum disk: looks for a view that excludes this incarnation. `eviction`: the view
    /// in the eviction block of this incarnation.
    pub(super) fn detect_exclusion(&mut self, eviction: Option<ViewId>, step: &mut Step<'_>) {
        if self.incarnation == Incarnation::NONE {
            return;
        }
        let Some(id) = self.excluding_view(eviction) else {
            self.pending_exclusion = None;
            return;
        };
        self.notice_exclusion(id, step);
        if let Some(exclusion) = &mut self.pending_exclusion {
            exclusion.reads = exclusion.reads.saturating_add(1);
        }
    }

    /// The highest view on the quorum disk that excludes this incarnation and may be committed.
    fn excluding_view(&self, eviction: Option<ViewId>) -> Option<ViewId> {
        let known = self.committed.map_or(ViewId::ZERO, |view| view.id);
        let (me, own, warm) = (self.me(), self.incarnation, self.warm());
        let excludes = |view: &View| view.condemns(me, own) || (warm && !view.has_member(me, own));
        // Views that are known to be committed are not searched here: they go to `learn`.
        self.settings
            .nodes
            .without(NodeSet::of(me))
            .iter()
            .filter_map(|node| self.peers.of(node).slot.as_ref())
            .filter(|slot| slot.phase == Phase::Accepted)
            .filter_map(|slot| slot.accepted.as_ref().map(|held| held.view))
            .filter(|view| view.id > known && excludes(view))
            .map(|view| view.id)
            .filter(|id| !self.acceptor.is_withdrawn(*id) && !self.proposer_moved_on(*id))
            .chain(
                eviction.filter(|id| *id > known && !self.acceptor.is_withdrawn(*id) && self.proposer_stands_by(*id)),
            )
            .max()
    }

    /// Does the proposing incarnation's slot hold a different proposal that is not based on this view? If so, the view
    /// was withdrawn, even if an acceptor's slot does not show that yet.
    fn proposer_moved_on(&self, id: ViewId) -> bool {
        let Some(slot) = id.term.node.and_then(|node| self.peers.of(node).slot.as_ref()) else { return false };
        let other = |held: &crate::base::Proposal| held.view.id != id && held.base.is_none_or(|base| base.id != id);
        slot.incarnation == id.term.incarnation && slot.accepted.as_ref().is_some_and(other)
    }

    /// Has the proposing incarnation's slot been read, and is it consistent with this view? If not, the eviction block
    /// is ignored.
    fn proposer_stands_by(&self, id: ViewId) -> bool {
        let slot = id.term.node.and_then(|node| self.peers.of(node).slot.as_ref());
        slot.is_some_and(|slot| slot.incarnation == id.term.incarnation) && !self.proposer_moved_on(id)
    }

    /// Reports to the coordinator that this node is registered on every disk. Resent with every heartbeat while the
    /// gate is shut or the view orders this node to re-register.
    pub(super) fn repeat_report(&mut self, step: &mut Step<'_>) {
        let Some(view) = self.joined_view() else { return };
        let due = self.gate.is_none() || view.reregister.contains(self.me());
        let Some(coordinator) = view.coordinator().filter(|coordinator| *coordinator != self.me()) else { return };
        // Do not report if a target has since lost the key.
        if !due || !self.can_write_everywhere() || self.lost_disks() != 0 {
            return;
        }
        if self.join_nonce == Nonce(0) {
            self.join_nonce = Nonce(1 + step.draw(u64::from(u32::MAX)));
        }
        step.send(NodeSet::of(coordinator), Message::Registered { id: view.id, nonce: self.join_nonce });
    }

    /// Invalidates answers to earlier reports: they vouch for a registration that this node has given up.
    pub(super) fn forget_report(&mut self) {
        self.join_nonce = Nonce(0);
    }

    /// Handles the coordinator's answer to this node's report that it is registered. After that report had arrived, the
    /// coordinator made a fresh check and read this node's key on every disk, so the gate may open.
    pub(super) fn join_answer(&mut self, id: ViewId, nonce: Nonce, step: &mut Step<'_>) {
        let Some(view) = self.joined_view() else { return };
        let current = view.id == id && self.acceptor.promised() <= id.term && self.pending_exclusion.is_none();
        if !current || nonce != self.join_nonce || !self.can_write_everywhere() {
            return;
        }
        self.advance_phase(&view, Phase::Released, step);
        if self.gate.is_none() && self.lease_allows_gate() {
            self.open_gate(id, step);
        }
    }

    /// Opens the gate: the system may use the shared storage from now on.
    pub(super) fn open_gate(&mut self, id: ViewId, step: &mut Step<'_>) {
        let released = self.committed_phase == Phase::Released && self.joined_view().is_some_and(|view| view.id == id);
        assert!(released && self.registered(), "I6: a gate opens only on a registered member of a released view");
        self.gate = Some(id);
        self.gate_opened_ms = self.now_ms;
        self.spaces.gate_opened();
        step.slot_changed();
        step.trace(Trace::GateOpened(id));
        step.push(Action::OpenGate { view: id });
    }

    /// May this node send a REGISTER to this disk now? Members of a committed view may, even before the release,
    /// because a coordinator has to be registered to fence.
    pub(super) fn may_register(&self, index: usize) -> bool {
        let Some(view) = self.joined_view() else { return index == SHARED_DISK && self.may_register_early() };
        let leads = matches!(self.proposer, Proposer::Leading(_));
        let disk = &self.disks[index];
        // An incarnation registers a second time only if a view orders it, since its key may have been preempted.
        let allowed = !disk.was_registered || self.ordered_to_register(index);
        // On LIO a registration loses its access when the key of an earlier incarnation is removed. The coordinator
        // removes these keys, so only the coordinator itself registers while one is present (see `earlier_key`).
        let clean = leads || disk.earlier_keys_of(self.identity()).next().is_none();
        // After a target has lost all keys, the coordinator registers last. Otherwise a member that does not know of
        // the order yet would find only the coordinator's key, and conclude that it was fenced.
        let ordered = view.reregister.contains(self.me());
        let others_know = !ordered || !leads || self.unacknowledged(&view).is_empty();
        allowed && clean && self.pending_exclusion.is_none() && others_know
    }

    /// Does the committed view order this node to register again on this disk?
    pub(super) fn ordered_to_register(&self, index: usize) -> bool {
        self.joined_view().is_some_and(|view| view.reregisters(self.me(), index))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Term;
    use crate::cluster::requests::OperatorRequest;

    /// Why the node resets itself now, if it does.
    fn resets(node: &mut Node) -> Option<SelfFence> {
        node.in_step(|node, step| node.poll_membership(step));
        node.self_fenced
    }

    #[test]
    fn reads_from_before_a_standstill_do_not_reset_a_node() {
        let id = ViewId { term: Term { counter: 1, ..Term::ZERO }, ..ViewId::ZERO };
        let mut node = Node::of_test(3);
        node.pending_exclusion = Some(PendingExclusion { id, since_ms: 0, reads: 2 });
        node.now_ms = 10 * node.disk_interval_ms();
        node.in_step(|node, step| node.stalled(node.now_ms, step));
        assert_eq!(resets(&mut node), None, "the view may have been withdrawn during the standstill");
        node.pending_exclusion = Some(PendingExclusion { id, since_ms: 0, reads: 2 });
        assert_eq!(resets(&mut node), Some(SelfFence::Excluded(id)), "it was read twice");
    }

    #[test]
    fn a_leaving_node_is_not_reset_for_a_forgotten_key() {
        let mut node = Node::of_test(3);
        node.now_ms = 10 * u64::from(node.settings.timing.fence_timeout_ms);
        node.disks[0].lost_since_ms = Some(0);
        node.request = OperatorRequest::Leave;
        assert_eq!(resets(&mut node), None);
        node.request = OperatorRequest::None;
        assert_eq!(resets(&mut node), Some(SelfFence::KeyGone { disk: 0 }));
    }
}
