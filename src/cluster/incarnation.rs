//! Chooses this node's incarnation: one above the highest on record, and at least the wall-clock time in seconds.
//!
//! Earlier incarnations are recorded by the peers, in the quorum disk slots, and in this node's keys on the data disks.
//! All are queried first. If an incarnation turns out to be used twice or to be outdated, the node resets itself.

use super::event::SelfFence;
use super::node::Node;
use super::qdisk::OwnSlot;
use super::step::Step;
use super::trace::Trace;
use crate::base::{Incarnation, NodeId, NodeSet};
use crate::wire::Message;

impl Node {
    /// Chooses the incarnation once every source of earlier incarnations has responded or timed out.
    pub(super) fn choose_incarnation(&mut self, step: &mut Step<'_>) {
        if self.incarnation != Incarnation::NONE || !self.clone_ruled_out() {
            return;
        }
        let waited_ms = self.now_ms - self.started_ms;
        let unheard = self.settings.nodes.without(self.clone_signs.heard);
        let all_answered = unheard == NodeSet::of(self.me()) && !self.clone_signs.was_stalled;
        let asked_peers = all_answered || waited_ms >= self.inquiry_ms();
        let asked_disks = (self.settings.qdisk.is_none() || self.qdisk.was_tried)
            && self.disks.iter().all(|disk| disk.keys_op > 0 || disk.error.is_some());
        // With a valid clock, wait at most one I/O timeout for an unresponsive disk: the clock alone yields a higher
        // incarnation.
        let asked_memory = match self.boot.clock_s {
            0 => self.knows_earlier_incarnations(),
            _ => asked_disks || waited_ms >= self.io_timeout_ms(),
        };
        if !asked_peers || !asked_memory {
            return;
        }
        let owners = self.disks.iter().flat_map(|disk| disk.owners(self.settings.cluster));
        let own_keys = owners.filter(|(node, incarnation)| *node == self.me() && incarnation.is_plausible());
        let on_data_disks = own_keys.map(|(_, incarnation)| incarnation.0).max().unwrap_or(0);
        let known = self.peers.of(self.me()).known.0.max(self.qdisk.previous_incarnation.0);
        let slots = self.settings.nodes.iter().filter_map(|node| self.peers.of(node).slot.as_ref()?.accepted.as_ref());
        let in_views = slots.chain(self.acceptor.accepted()).map(|held| held.view.incarnations.of(self.me()).0);
        let known = in_views.fold(known, u32::max);
        // If the incarnation would overflow, the node never starts.
        let Some(next) = known.max(on_data_disks).max(self.boot.clock_s).checked_add(1) else { return };
        self.incarnation = Incarnation(next);
        // This incarnation is now visible to peers, so start the wait for them here.
        self.started_ms = self.now_ms;
        step.heartbeat_now = true;
        step.progressed = true;
        step.trace(Trace::Started(self.incarnation));
    }

    /// Have this node's slot on the quorum disk and the keys on all data disks been read? A machine without a clock
    /// depends on the slot: the key of an evicted incarnation is gone, and the peers may have started after it.
    pub(super) fn knows_earlier_incarnations(&self) -> bool {
        self.settings.qdisk.is_some()
            && self.qdisk.own_slot == OwnSlot::Writable
            && self.disks.iter().all(|disk| disk.keys_op > 0)
    }

    /// Is this node still without an announced incarnation? A machine without a clock first writes the incarnation to
    /// its slot. If it announced it earlier and died, its next boot could take the same number.
    pub(super) fn is_starting(&self) -> bool {
        self.incarnation == Incarnation::NONE || (self.boot.clock_s == 0 && !self.qdisk.shows_incarnation)
    }

    /// A good cycle has shown this incarnation in the slot of this node.
    pub(super) fn confirm_own_slot(&mut self, step: &mut Step<'_>) {
        if self.is_starting() {
            // This incarnation is now visible to peers, so start the wait for them here.
            self.started_ms = self.now_ms;
            step.heartbeat_now = true;
        }
        self.qdisk.shows_incarnation = true;
    }

    /// The answer to a frame of `node` that was refused (see `wire::verifier`). `asks`: the sender has no incarnation
    /// yet and asks for the highest one that others know. `None` if this node has none either: two such nodes would
    /// otherwise answer each other forever.
    pub fn greeting(&self, now_ms: u64, node: NodeId, asks: bool) -> Option<Message> {
        let ago_ms = |at_ms: u64| u32::try_from(now_ms.saturating_sub(at_ms)).unwrap_or(u32::MAX);
        let greeting = Message::Greeting {
            known_incarnation: self.known_incarnation(node),
            heard_ms_ago: self.peers.of(node).frame_ms.map(ago_ms),
        };
        Some(greeting).filter(|_| !asks || self.incarnation != Incarnation::NONE)
    }

    /// Records a frame of a peer. A node that starts answers the first one, since that peer may be waiting for it too.
    pub(super) fn greet_back(&mut self, node: NodeId, step: &mut Step<'_>) {
        if !self.clone_signs.heard.contains(node) && self.is_starting() && !self.clone_suspected() {
            step.send(
                NodeSet::of(node),
                Message::Greeting { known_incarnation: Incarnation::NONE, heard_ms_ago: None },
            );
        }
        self.clone_signs.heard.insert(node);
    }

    /// Handles a peer's record of this node's incarnation. Self-fences if it is newer than the current one.
    pub(super) fn check_known_incarnation(&mut self, known: Incarnation, step: &mut Step<'_>) {
        if self.incarnation == Incarnation::NONE {
            self.peers.record_incarnation(self.me(), known);
        } else if known > self.incarnation {
            self.self_fence(SelfFence::Overtaken(known), step);
        }
    }

    /// Two agents use the same incarnation of a node, so two machines run as this node, or the agent was started twice.
    /// No view would ever admit the second agent. If the first one is silent, greetings tell the second to choose a
    /// higher incarnation.
    pub(super) fn handle_twin(&mut self, from: NodeId, incarnation: Incarnation, step: &mut Step<'_>) {
        step.trace(Trace::CloneNode(from));
        let peer = self.peers.of(from);
        let silent = peer.frame_ms.is_none_or(|at_ms| self.now_ms - at_ms > self.suspect_ms());
        if peer.incarnation == incarnation && silent {
            self.peers.record_incarnation(from, Incarnation(incarnation.0.saturating_add(1)));
        }
    }
}
