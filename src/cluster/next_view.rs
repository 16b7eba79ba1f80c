//! Decides when the coordinator proposes the next view, and what that view contains.
//!
//! A view changes when members are lost or nodes join, when a data disk has a key that no view accounts for, when the
//! quorum disk is gained or lost, and when a data disk has lost its keys.

use super::node::Node;
use super::proposer_state::Leading;
use super::qdisk::OwnSlot;
use super::step::Step;
use super::trace::Trace;
use super::votes::{Ballot, is_quorum, needs_cold_votes_for_eviction, needs_cold_votes_for_view};
use crate::base::view::Incarnations;
use crate::base::{ConfigStamp, NodeId, NodeSet, Phase, View, ViewId};

/// The nodes of the next view, compared with the committed one.
struct NextMembers {
    /// Members that stay.
    staying: NodeSet,
    /// Members that are evicted. A node that has rebooted may be among `joining` as well.
    lost: NodeSet,
    /// Nodes that join in their present incarnation.
    joining: NodeSet,
}

impl Node {
    /// Proposes the next view if the committed one is outdated.
    pub(super) fn plan_next_view(&mut self, step: &mut Step<'_>) {
        let Some(view) = self.committed else { return };
        let NextMembers { staying, lost, joining } = self.next_members(&view);
        let outdated = !lost.is_empty()
            || !joining.is_empty()
            || self.has_unknown_keys(&view, joining.union(staying))
            || self.qdisk_has_changed(&view)
            || self.reregister_order_has_changed(&view)
            || self.services.amended(view.id).is_some();
        if !outdated {
            self.split_since_ms = None;
            self.delay_evictions(false, step);
            return self.maybe_reconfigure(&view, step);
        }
        // A coordinator that leaves, or is to be evicted, proposes no further view. The others learn this from
        // heartbeats, and one of them takes over.
        if lost.contains(self.me()) || self.leaves() {
            return;
        }
        if !lost.is_empty() && !self.may_evict_now(step) {
            return;
        }
        let ballot = self.obtainable_votes();
        if !is_quorum(&self.settings, ballot, false) {
            // The acceptance of a cold node counts only in a term that it has promised, so a new term may help.
            if self.could_be_quorate() && self.now_ms >= self.backoff_until_ms {
                self.prepare_now(step);
            }
            return;
        }
        for node in lost.iter() {
            step.trace(Trace::Evicting(node, view.incarnations.of(node)));
        }
        if let Some(leading) = self.proposer.leading_mut() {
            leading.joint = false;
        }
        self.propose(staying.union(joining), ballot, step);
    }

    fn next_members(&self, view: &View) -> NextMembers {
        let hears = self.hears();
        let present: NodeSet = view
            .members
            .iter()
            .filter(|node| hears.contains(*node) && view.has_member(*node, self.incarnation_of(*node)))
            .collect();
        let staying = present.without(self.unfit_members(view).union(self.requested_evictions(view)));
        let lost = view.members.without(staying);
        let released = self.committed_phase == Phase::Released;
        let joining: NodeSet = hears
            .iter()
            .filter(|node| !view.members.contains(*node) || lost.contains(*node))
            .filter(|node| self.incarnation_of(*node) > view.incarnations.of(*node))
            // A flapping node is delayed only while the cluster is otherwise undisturbed.
            .filter(|node| !released || !lost.is_empty() || self.kept_out_ms(*node) == 0)
            .collect();
        // Before the release a node joins only if it has a key on a disk already, which would be condemned otherwise.
        let joining = if released || !lost.is_empty() { joining } else { self.with_key_on_disk(joining) };
        NextMembers { staying, lost, joining }
    }

    /// Has the quorum disk become usable, or unusable, since the view was proposed?
    fn qdisk_has_changed(&self, view: &View) -> bool {
        let released = self.committed_phase == Phase::Released;
        // With a disk that takes seconds to answer, these proposals would fail one after the other, and meanwhile no
        // node could join.
        let gained = !view.holds_qdisk && self.may_claim_qdisk() && self.qdisk.cycle_took_ms <= self.suspect_ms();
        let adopts = released && self.qdisk_usable() && !self.qdisk_adopted() && self.warm_majority();
        // The disk is unresponsive or was replaced, or the score is too low to claim it. Nothing can confirm this view.
        let lost = !(self.may_claim_qdisk() && self.qdisk.uuid == view.qdisk_uuid);
        // A member may write its damaged slot again only under a view without the disk's votes.
        let lost_slots = self.qdisk.good_cycle.map_or(NodeSet::EMPTY, |cycle| cycle.lost).intersection(view.members);
        let unreadable = self.qdisk.own_slot == OwnSlot::Unreadable || (!lost_slots.is_empty() && self.warm_majority());
        gained || adopts || (view.holds_qdisk && lost && (!released || unreadable))
    }

    /// Does the re-registration order need to cover more members or disks, or has it been completed?
    fn reregister_order_has_changed(&self, view: &View) -> bool {
        let members = self.lost_state_members(view);
        let more =
            !members.is_subset(view.reregister) || (!members.is_empty() && self.lost_disks() & !view.lost_disks != 0);
        let released = self.committed_phase == Phase::Released;
        more || (released && !view.reregister.is_empty() && self.all_reported(view))
    }

    /// May the coordinator evict the lost members now? It waits while more members may be about to be lost, while its
    /// own network may have failed, and to let a stronger partition act first.
    fn may_evict_now(&mut self, step: &mut Step<'_>) -> bool {
        let since_ms = *self.split_since_ms.get_or_insert(self.now_ms);
        // Call this first: it records the end of the network outage, from which the other waits are measured.
        let isolated = self.poll_isolation(since_ms);
        if !isolated && self.expects_more_losses(since_ms) {
            return false;
        }
        let waits = isolated || self.must_give_head_start(since_ms, step);
        self.delay_evictions(waits, step);
        !waits
    }

    /// The votes that a proposal of the present term can get.
    fn obtainable_votes(&self) -> Ballot {
        let mut ballot = Ballot { qdisk: self.may_claim_qdisk(), ..Ballot::default() };
        for node in self.hears().iter() {
            let warm = node == self.me() || self.is_warm_peer(node);
            let promised = |leading: &Leading| leading.incarnations[node.index()] == self.incarnation_of(node);
            if warm || self.proposer.leading().is_some_and(promised) {
                ballot.add(node, warm);
            }
        }
        ballot
    }

    /// Builds the successor of the proposer's base with these members. `None` on epoch overflow.
    pub(super) fn next_view(&self, leading: &Leading, members: NodeSet, ballot: Ballot) -> Option<View> {
        let (base, joint) = (leading.base, leading.joint);
        let config = if joint { self.staged_config() } else { self.config };
        // A view cannot admit a node that already runs in a later incarnation: it would have to condemn both.
        let may_join = |node: &NodeId| !self.has_later_key(*node) && self.has_config(*node, config);
        let members: NodeSet = members.iter().filter(may_join).collect();
        let incarnations = self.next_incarnations(base, members);
        let victims = self.next_victims(leading, members, ballot);
        // The quorum may have missed a view that evicted some of these members (see `View::forgotten`).
        let forgotten = if self.by_either_config(joint, needs_cold_votes_for_eviction, ballot) {
            members.intersection(ballot.warm)
        } else {
            base.map_or(NodeSet::EMPTY, |base| base.forgotten).intersection(members)
        };
        let reregister = self.reregister_order(base, members, victims, forgotten);
        Some(View {
            id: ViewId { term: leading.term, epoch: self.next_epoch(leading, &incarnations, ballot.qdisk)? },
            members,
            victims,
            reregister,
            lost_disks: self.disks_to_reregister(base, reregister, forgotten),
            forgotten,
            incarnations,
            holds_qdisk: ballot.qdisk,
            qdisk_uuid: self.next_qdisk_uuid(base, ballot.qdisk),
            config,
            config_before: match base {
                _ if joint => self.config,
                // This node booted with a newer configuration than the base's. The members switch to it too; only the
                // new configuration's votes count.
                Some(base) if base.config != config => base.config,
                Some(_) | None => ConfigStamp::NONE,
            },
            directives: self.next_directives(base.as_ref()),
        })
    }

    /// The incarnations admitted or condemned by the next view or its predecessors.
    fn next_incarnations(&self, base: Option<View>, members: NodeSet) -> Incarnations {
        let mut incarnations = base.map_or(Incarnations::NONE, |base| base.incarnations);
        for node in members.iter() {
            incarnations.raise(node, self.incarnation_of(node));
        }
        // An incarnation that has a key and is not admitted now is condemned.
        for (node, incarnation) in self.disks.iter().flat_map(|disk| disk.owners(self.settings.cluster)) {
            if !members.contains(node) && incarnation.is_plausible() {
                incarnations.raise(node, incarnation);
            }
        }
        incarnations
    }

    /// The nodes that must be proven fenced before the next view is released.
    fn next_victims(&self, leading: &Leading, members: NodeSet, ballot: Ballot) -> NodeSet {
        let (base, joint) = (leading.base, leading.joint);
        let mut victims = base.map_or(NodeSet::EMPTY, |base| {
            // The victims of a released view are fenced.
            let fenced =
                self.committed_phase == Phase::Released && self.committed.is_some_and(|view| view.id == base.id);
            if fenced { base.members } else { base.members.union(base.victims) }
        });
        // Members of a view unknown to this node may still be writing. Reservation keys would identify them, but
        // watchdog fencing has none, so every node is a potential victim.
        if self.settings.watchdog().is_some()
            && (base.is_none() || self.by_either_config(joint, needs_cold_votes_for_view, ballot))
        {
            victims = self.settings.nodes;
        }
        for (node, incarnation) in self.disks.iter().flat_map(|disk| disk.owners(self.settings.cluster)) {
            if !(members.contains(node) && incarnation == self.incarnation_of(node)) {
                victims.insert(node);
            }
        }
        victims.without(members)
    }

    /// The data disks on which the nodes in `reregister` have to register again, one bit each.
    fn disks_to_reregister(&self, base: Option<View>, reregister: NodeSet, forgotten: NodeSet) -> u8 {
        let Some(base) = base.filter(|_| !reregister.is_empty()) else { return 0 };
        let open = if base.reregister.intersection(reregister).is_empty() { 0 } else { base.lost_disks };
        let ordered = !self.lost_state_members(&base).without(forgotten).is_empty();
        open | if ordered { self.lost_disks() } else { 0 }
    }

    /// The epoch of the next view: higher than that of the base and of every proposal in this term. `None` on overflow.
    fn next_epoch(&self, leading: &Leading, incarnations: &Incarnations, holds_qdisk: bool) -> Option<u64> {
        let last = leading.base.map_or(0, |base| base.id.epoch).max(leading.epoch);
        let mut epoch = last.checked_add(1)?;
        if !holds_qdisk {
            // Without the disk a quorum may have forgotten all views, and would use their ids again. Incarnations only
            // grow, and so does their sum. The low bits keep counting, for `ViewId::number`.
            let sum: u64 = incarnations.0.iter().map(|incarnation| u64::from(incarnation.0)).sum();
            epoch = epoch.max((sum << ViewId::NUMBER_BITS) + ViewId { term: leading.term, epoch }.number());
        }
        Some(epoch)
    }

    /// The quorum disk that the next view names. Another one is adopted only by a quorum that does not need its votes.
    fn next_qdisk_uuid(&self, base: Option<View>, holds_qdisk: bool) -> u128 {
        let adopts = !holds_qdisk && self.qdisk_usable() && !self.qdisk_adopted();
        if holds_qdisk || adopts { self.qdisk.uuid } else { base.map_or(0, |base| base.qdisk_uuid) }
    }
}
