//! Heartbeats: every node sends its state to every other node, and receives theirs.
//!
//! Each heartbeat echoes the number of the last one received from its receiver. A link that works in one direction only
//! therefore counts as broken on both sides.
//!
//! While nothing changes, heartbeats have only those two numbers, and all nodes send theirs when that of the *pacer*
//! arrives, the living node with the lowest id. A node then wakes up twice in a round instead of once for each peer.

use super::data::DataDisk;
use super::event::SelfFence;
use super::node::Node;
use super::step::Step;
use crate::base::{Incarnation, NodeId, NodeSet, Phase, ViewId};
use crate::disk::Standing;
use crate::wire::{Heartbeat, Message};

impl Node {
    /// Sends a heartbeat to every other node if one is due, and retransmits unanswered messages.
    pub(super) fn send_heartbeats(&mut self, step: &mut Step<'_>) {
        if self.now_ms < self.next_heartbeat_ms && !step.heartbeat_now {
            return;
        }
        let interval_ms = u64::from(self.settings.timing.heartbeat_ms);
        // The pacer is a little faster, so that its heartbeat arrives before the others' own timers expire.
        let paces = self.warm() && self.hears().first() == Some(self.me());
        self.next_heartbeat_ms = self.now_ms + interval_ms - if paces { interval_ms / 64 } else { 0 };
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
            standing: self.standing() | Standing::SHORT_HEARTBEATS,
            config: self.config,
            staged: self.staged_config(),
            spaces: self.spaces.version(),
            eviction_request: self.eviction_request(),
            returned_keys: self.alarms.returned_keys,
        };
        let first = self.unchanged_since.filter(|first| Heartbeat { number: common.number, ..*first } == common);
        let since = self.unchanged_since.insert(first.unwrap_or(common)).number;
        for node in others.iter() {
            step.send(NodeSet::of(node), self.heartbeat_for(node, &common, since));
        }
        self.repeat_pause(step);
        self.repeat_requests(step);
        self.repeat_checks(step);
        self.repeat_report(step);
        self.repeat_spaces(step);
    }

    /// The heartbeat for one peer. It is short if the peer has echoed number `since` or a later one.
    fn heartbeat_for(&self, node: NodeId, common: &Heartbeat, since: u32) -> Message {
        let (peer, known_incarnation) = (self.peers.of(node), self.known_incarnation(node));
        let echo = peer.heartbeat.map_or(0, |last| last.number);
        let has_contents = peer.heartbeat.is_some_and(|last| last.echo >= since) && self.peers.is_alive(node);
        if has_contents && known_incarnation == peer.incarnation && peer.standing().contains(Standing::SHORT_HEARTBEATS)
        {
            return Message::ShortHeartbeat { number: common.number, echo };
        }
        Message::Heartbeat(Heartbeat { echo, known_incarnation, ..*common })
    }

    /// Sends the next heartbeat early after the first frame and the first heartbeat of a peer's session: two nodes
    /// count as alive to each other only after an echo in each direction.
    pub(super) fn beat_soon_for(&mut self, node: NodeId, message: &Message) {
        let peer = self.peers.of(node);
        if peer.heard_ms.is_none() || (peer.heartbeat.is_none() && matches!(message, Message::Heartbeat(_))) {
            self.beat_soon();
        }
    }

    /// Sends the next heartbeat early. Many nodes may start at once, so each adds a millisecond to the least interval.
    pub(super) fn beat_soon(&mut self) {
        if !self.is_starting() {
            let soon_ms = self.peers.last_sent_ms() + self.settings.nodes.count() as u64;
            self.next_heartbeat_ms = self.next_heartbeat_ms.min(soon_ms.max(self.now_ms));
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
        let disk_fault = self.disks.iter().any(|disk| disk.has_failed) || self.services.has_taint();
        standing.set(Standing::DISK_FAULT, disk_fault);
        standing.set(Standing::GATE_OPEN, self.gate.is_some());
        standing.set(Standing::SCORE_OK, self.score_ok());
        standing.set(Standing::UNANSWERED, !self.heuristics_passed());
        standing
    }

    /// Is the heuristics' score sufficient to use the quorum disk's votes?
    pub(super) fn score_ok(&self) -> bool {
        self.settings.qdisk.is_none_or(|qdisk| self.score.sum >= qdisk.min_score)
    }

    /// Handles a heartbeat that repeats the peer's last one.
    pub(super) fn short_heartbeat(&mut self, from: NodeId, number: u32, echo: u32, step: &mut Step<'_>) {
        let (peer, interval_ms) = (self.peers.of(from), u64::from(self.settings.timing.heartbeat_ms));
        let Some(last) = peer.heartbeat else { return };
        let punctual = peer.echoed_ms.is_some_and(|at_ms| self.now_ms <= at_ms + self.suspect_ms() / 2);
        self.heartbeat(from, &Heartbeat { number, echo, ..last }, step);
        step.routine = punctual && self.peers.is_alive(from) && !step.progressed && !self.is_over();
        if self.hears().first() == Some(from) && self.now_ms >= self.peers.last_sent_ms() + interval_ms / 2 {
            self.next_heartbeat_ms = self.now_ms;
        }
    }

    /// Handles a peer's heartbeat.
    pub(super) fn heartbeat(&mut self, from: NodeId, heartbeat: &Heartbeat, step: &mut Step<'_>) {
        let told_before = self.returned_keys_told_by(from);
        let echo_sent_ms = self.peers.record_heartbeat(from, heartbeat, step.counters.op);
        self.adopt_returned_keys(from, told_before, step);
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
