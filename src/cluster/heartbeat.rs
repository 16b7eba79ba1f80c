//! Heartbeats: every node sends its state to every other node, and receives theirs.
//!
//! Each heartbeat echoes the number of the last one received from its receiver. A link that works in one direction only
//! therefore counts as broken on both sides.

use super::data::DataDisk;
use super::event::SelfFence;
use super::node::Node;
use super::step::Step;
use super::trace::Trace;
use crate::base::{Incarnation, NodeId, NodeSet, Phase, ViewId};
use crate::disk::Standing;
use crate::wire::{Heartbeat, Message};

impl Node {
    /// Sends a heartbeat to every other node if one is due, and retransmits unanswered messages.
    pub(super) fn send_heartbeats(&mut self, step: &mut Step<'_>) {
        if self.now_ms < self.next_heartbeat_ms && !step.heartbeat_now {
            return;
        }
        self.next_heartbeat_ms = self.now_ms + u64::from(self.settings.timing.heartbeat_ms);
        let others = self.settings.nodes.without(NodeSet::of(self.me()));
        if self.is_starting() {
            // A clone has the IP address of the original. Its frames would redirect the original's traffic to it.
            if !self.clone_proven() {
                step.send(others, Message::Greeting { known_incarnation: Incarnation::NONE, heard_ms_ago: None });
            }
            return;
        }
        let common = Heartbeat {
            number: self.peers.next_number(self.now_ms),
            echo: 0,
            known_incarnation: Incarnation::NONE,
            promised: self.acceptor.promised(),
            committed: self.committed.map_or(ViewId::ZERO, |view| view.id),
            released: self.committed.is_some() && self.committed_phase == Phase::Released,
            acked_view: self.acked_view,
            hears: self.hears(),
            score: self.score.sum,
            standing: self.standing(),
            config: self.config,
            staged: self.staged_config(),
            spaces: self.spaces.version(),
            eviction_request: self.eviction_request(),
        };
        for node in others.iter() {
            let echo = self.peers.of(node).heartbeat.map_or(0, |last| last.number);
            let heartbeat = Heartbeat { echo, known_incarnation: self.known_incarnation(node), ..common };
            step.send(NodeSet::of(node), Message::Heartbeat(heartbeat));
        }
        self.repeat_requests(step);
        self.repeat_checks(step);
        self.repeat_report(step);
        self.repeat_spaces(step);
    }

    /// Sends the next heartbeat early if none has arrived from this peer yet: two nodes count as alive to each other
    /// only after a heartbeat in each direction. Heartbeats stay at least a quarter of the usual interval apart, since
    /// many nodes may start at the same time.
    pub(super) fn beat_soon_for(&mut self, peer: NodeId) {
        if self.peers.of(peer).heartbeat.is_none() && !self.is_starting() {
            let soon_ms = self.peers.last_sent_ms() + u64::from(self.settings.timing.heartbeat_ms) / 4;
            self.next_heartbeat_ms = self.next_heartbeat_ms.min(soon_ms);
        }
    }

    /// All living nodes: the peers that are alive, and this node.
    pub(super) fn hears(&self) -> NodeSet {
        self.peers.alive().union(NodeSet::of(self.me()))
    }

    /// This node's state, as its heartbeats and its slot on the quorum disk report it.
    pub(super) fn standing(&self) -> Standing {
        let mut standing = Standing::empty();
        standing.set(Standing::WARM, self.warm());
        standing.set(Standing::REGISTERED, self.can_write_everywhere());
        standing.set(Standing::QUORATE, self.is_quorate() && !self.delays_evictions);
        let cannot_fence = self.now_ms < self.cannot_fence_until_ms || self.held_by_earlier_key().is_some();
        standing.set(Standing::CANNOT_FENCE, cannot_fence);
        standing.set(Standing::QDISK_OK, self.settings.qdisk.is_some() && self.qdisk_usable());
        standing.set(Standing::DATA_OK, self.disks.iter().all(DataDisk::usable));
        standing.set(Standing::GATE_OPEN, self.gate.is_some());
        standing.set(Standing::SCORE_OK, self.score_ok());
        standing.set(Standing::UNANSWERED, !self.heuristics_passed());
        standing
    }

    /// Is the heuristics' score sufficient to use the quorum disk's votes?
    pub(super) fn score_ok(&self) -> bool {
        self.settings.qdisk.is_none_or(|qdisk| self.score.sum >= qdisk.min_score)
    }

    /// Handles a peer's heartbeat.
    pub(super) fn heartbeat(&mut self, from: NodeId, heartbeat: &Heartbeat, step: &mut Step<'_>) {
        let echoed_ms = self.peers.of(from).echoed_ms;
        let echo_sent_ms = self.peers.record_heartbeat(from, heartbeat, step.counters.op);
        let suspect_ms = self.suspect_ms();
        if let Some(ms) = self.peers.record_silence(from, echoed_ms, self.now_ms, suspect_ms / 2) {
            step.trace(Trace::Silent { node: from, ms, suspect_ms });
        }
        if let Some(sent_ms) = echo_sent_ms {
            self.renew_by_heartbeat(from, sent_ms);
        }
        self.acceptor.record_counter(heartbeat.promised.counter);
        self.spaces_announced(from, heartbeat.committed, heartbeat.spaces);
        self.record_standing(heartbeat.standing);
        self.check_known_incarnation(heartbeat.known_incarnation, step);
        if self.is_over() || self.incarnation == Incarnation::NONE {
            return;
        }
        // The peer echoes a heartbeat that this process has not sent. Either this machine was restored from a snapshot,
        // or a clone of it runs.
        if heartbeat.echo > self.peers.number {
            return self.self_fence(SelfFence::Clone, step);
        }
        // Send the latest view to a node that does not know it. This also answers a node that finds itself excluded by
        // a view and has to learn whether that view was committed.
        if let Some(view) = self.committed {
            let phase = self.committed_phase;
            let released = phase == Phase::Released;
            if heartbeat.committed < view.id || (heartbeat.committed == view.id && released && !heartbeat.released) {
                step.send(NodeSet::of(from), Message::Commit { view, phase });
            }
        }
    }
}
