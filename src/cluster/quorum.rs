//! Decides whether the committed view has quorum now, and who may count the votes of the quorum disk.
//!
//! Members count the disk's votes only through their coordinator. So in a partition these votes count on the side of
//! the coordinator.

use super::node::Node;
use super::proposer_state::Proposer;
use super::step::Step;
use super::trace::Trace;
use super::votes::{Ballot, is_quorum, quorum, votes_of};
use crate::base::{NodeId, Phase, View};
use crate::disk::Standing;

/// A slot is fresh for two and a half disk intervals after its last change. Counted in half intervals.
const FRESH_HALF_INTERVALS: u64 = 5;

impl Node {
    /// Does the quorum disk work, does it belong to this cluster, and was it read recently?
    pub(super) fn qdisk_usable(&self) -> bool {
        self.settings.qdisk.is_some() && self.qdisk.usable(self.now_ms, self.fresh_ms() * 2)
    }

    /// The longest time for which an acceptor may have to hold back an answer until its slot is written: the rest of
    /// the present cycle and the next write. Proposers add this to their timeouts, so that a slow disk does not prevent
    /// consensus.
    pub(super) fn slot_lag_ms(&self) -> u64 {
        if self.answers_at_once() {
            return 0;
        }
        let in_flight_ms = self.qdisk.in_flight.map_or(0, |(_, _, sent_ms)| self.now_ms - sent_ms);
        (self.qdisk.cycle_took_ms.max(in_flight_ms) * 2).min(self.io_timeout_ms() * 2)
    }

    /// The slot of a node that can write to the quorum disk changes within this time.
    pub(super) fn fresh_ms(&self) -> u64 {
        self.disk_interval_ms() * FRESH_HALF_INTERVALS / 2
    }

    /// Was this quorum disk adopted, by a committed view or by the operator who formatted it? Until then its votes do
    /// not count.
    pub(super) fn qdisk_adopted(&self) -> bool {
        let uuid = self.qdisk.uuid;
        if uuid == 0 {
            return false;
        }
        if let Some(view) = &self.committed
            && self.warm()
            && view.qdisk_uuid != 0
        {
            return view.qdisk_uuid == uuid;
        }
        let slots = self.settings.nodes.iter().filter_map(|node| self.peers.of(node).slot.as_ref());
        let theirs = slots.filter_map(|slot| Some((slot.accepted.as_ref()?, slot.phase)));
        let own = self.acceptor.accepted().map(|held| (held, self.acceptor.phase()));
        let adopts =
            |(held, phase): (&crate::base::Proposal, Phase)| phase >= Phase::Committed && held.view.qdisk_uuid == uuid;
        self.qdisk.adopted || theirs.chain(own).any(adopts)
    }

    /// May this node propose a view that needs the quorum disk's votes, or count these votes for the committed one?
    pub(super) fn may_claim_qdisk(&self) -> bool {
        // A damaged slot with a cached copy is merely awaiting repair. Meanwhile the committed view keeps the disk's
        // votes, but a new view must wait (see `Qdisk::confirms`).
        let readable = self.qdisk.good_cycle.is_some_and(|cycle| cycle.lost.is_empty());
        self.qdisk_usable() && readable && self.qdisk_adopted() && self.score_ok()
    }

    /// Has a cycle that wrote slot `version` or later found no promise above the view's term? Only the disk named in
    /// the view counts, since no other holds the promises.
    pub(super) fn qdisk_confirms(&self, view: &View, version: u64) -> bool {
        self.score_ok() && self.qdisk.uuid == view.qdisk_uuid && self.qdisk.confirms(version, view.id.term)
    }

    /// The coordinator of the committed view, if it has quorum and can fence. Otherwise another node may take over. It
    /// is enough that this node hears the coordinator. If the coordinator does not hear this node, it may evict it.
    pub(super) fn living_coordinator(&self) -> Option<NodeId> {
        let view = self.committed?;
        let coordinator = view.coordinator()?;
        // The members stop following a coordinator that leaves or is to be evicted.
        if self.requested_evictions(&view).contains(coordinator) {
            return None;
        }
        if coordinator == self.me() {
            let leads = self.proposer.leading().is_some_and(|leading| leading.term == view.id.term);
            return (leads && self.is_quorate()).then_some(coordinator);
        }
        let peer = self.peers.of(coordinator);
        let standing = peer.standing();
        let present = view.has_member(coordinator, peer.incarnation);
        let heard = self.is_heard(coordinator);
        (heard && present && standing.contains(Standing::QUORATE) && !standing.contains(Standing::CANNOT_FENCE))
            .then_some(coordinator)
    }

    /// The votes that are present under the committed view, and whether those of the quorum disk are among them.
    pub(super) fn present_votes(&self) -> (u32, bool) {
        let Some(view) = self.joined_view().filter(|view| view.config == self.config) else { return (0, false) };
        let present = view.members.intersection(self.hears());
        let qdisk = view.holds_qdisk && self.qdisk_counts_through(&view);
        let qdisk_votes = if qdisk { self.settings.qdisk.map_or(0, |qdisk| u32::from(qdisk.votes)) } else { 0 };
        (votes_of(&self.settings, present) + qdisk_votes, qdisk)
    }

    /// Does the coordinator count the quorum disk's votes, and is it heard? Then this node counts them, too.
    fn qdisk_counts_through(&self, view: &View) -> bool {
        match view.coordinator() {
            Some(coordinator) if coordinator == self.me() => {
                !matches!(self.proposer, Proposer::Idle) && self.may_claim_qdisk()
            }
            Some(coordinator) => {
                let peer = self.peers.of(coordinator);
                self.peers.is_alive(coordinator)
                    && peer.standing().contains(Standing::QUORATE | Standing::QDISK_OK | Standing::SCORE_OK)
            }
            None => false,
        }
    }

    /// Is this node a member of a committed view that has quorum now? Released or not.
    pub(super) fn is_quorate(&self) -> bool {
        self.present_votes().0 >= quorum(&self.settings) && self.pending_exclusion.is_none()
    }

    /// Logs that quorum was gained or lost.
    pub(super) fn notice_quorum(&mut self, step: &mut Step<'_>) {
        let quorate = self.is_quorate();
        if core::mem::replace(&mut self.was_quorate, quorate) != quorate {
            let (have, need) = (self.present_votes().0, quorum(&self.settings));
            step.trace(if quorate { Trace::Quorate } else { Trace::Inquorate { have, need } });
            step.slot_changed();
        }
    }

    /// Would the living nodes and the quorum disk be a quorum if all of them agreed?
    pub(super) fn could_be_quorate(&self) -> bool {
        let mut ballot = Ballot { qdisk: self.may_claim_qdisk(), ..Ballot::default() };
        ballot.add(self.me(), self.warm());
        for peer in self.peers.alive().iter() {
            ballot.add(peer, self.is_warm_peer(peer));
        }
        is_quorum(&self.settings, ballot, self.acceptor.accepted().is_none())
    }

    pub(super) fn is_warm_peer(&self, peer: NodeId) -> bool {
        self.peers.of(peer).standing().contains(Standing::WARM)
    }

    /// Are the living nodes a quorum without the quorum disk? Only such a quorum may adopt another disk.
    pub(super) fn warm_majority(&self) -> bool {
        let mut ballot = Ballot::default();
        for node in self.hears().iter() {
            ballot.add(node, if node == self.me() { self.warm() } else { self.is_warm_peer(node) });
        }
        is_quorum(&self.settings, ballot, false)
    }
}
