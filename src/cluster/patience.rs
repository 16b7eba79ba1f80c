//! Decides how long a silent peer still counts as alive. No rule for safety depends on it (docs/timing.md).
//!
//! The configured standstill is always forgiven. A peer gets longer if it has announced a pause or was seen to need it,
//! but only while it really stands still: the two sides of a partition must lose each other at about the same time.

use super::isolation::RETURN_MS;
use super::node::Node;
use super::step::Step;
use super::trace::Trace;
use crate::base::{NodeId, NodeSet, View};
use crate::config::defaults::FORGIVE_MS;
use crate::wire::Message;

/// The longest pause that can be announced.
pub const PAUSE_MS_MAX: u32 = 600_000;
/// Until it has watched its peers for this long, a node with `forgive_max_ms` forgives at least the default.
const LEARNING_MS: u64 = 3_600_000;

/// The standstill that a peer is forgiven at present, with the reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Forgiven {
    /// `forgive_ms`.
    AsConfigured,
    /// This many ms, because this node has not watched it for long.
    Learning(u64),
    /// This many ms, because of an earlier standstill.
    Learned(u64),
    /// Any standstill within this many ms from now.
    Announced(u64),
}

impl Node {
    /// The last moment at which a peer counts as heard unless another frame arrives.
    pub(super) fn heard_until_ms(&self, node: NodeId) -> Option<u64> {
        let heard_ms = self.peers.of(node).heard_ms?;
        Some((heard_ms + self.settings.timing.silence_ms()).max(self.excused_until_ms(node)))
    }

    /// Do this peer's frames arrive, whether or not it hears this node?
    pub(super) fn is_heard(&self, node: NodeId) -> bool {
        self.heard_until_ms(node) >= Some(self.now_ms)
    }

    /// The last moment at which a peer counts as alive unless it is heard again, and echoes a newer heartbeat.
    pub(super) fn alive_until_ms(&self, node: NodeId) -> Option<u64> {
        let echoed_until_ms = self.peers.suspect_at_ms(node, &self.settings)?.max(self.excused_until_ms(node));
        Some(self.heard_until_ms(node)?.min(echoed_until_ms))
    }

    /// The end of the longer standstill that a peer is forgiven; 0 if it has none.
    pub(super) fn excused_until_ms(&self, node: NodeId) -> u64 {
        let peer = self.peers.of(node);
        let learned_until_ms = match (self.learned(node), peer.echoed_ms) {
            (Forgiven::Learning(ms) | Forgiven::Learned(ms), Some(echoed_ms)) => echoed_ms + ms,
            _ => 0,
        };
        let until_ms = learned_until_ms.max(peer.pause_until_ms);
        if until_ms == 0 || peer.given_up {
            return 0;
        }
        let until_ms = until_ms + self.settings.timing.echo_lag_ms();
        // The usual limits have expired during the standstill, and the network may return later than the machine.
        let resumed_ms = self.resumed_ms(node).filter(|at_ms| *at_ms <= until_ms);
        let reconnected_ms = resumed_ms.map_or(0, |at_ms| at_ms + self.suspect_ms().max(RETURN_MS));
        if self.runs_unheard(node) { reconnected_ms } else { until_ms.max(reconnected_ms) }
    }

    /// When a peer that has not echoed yet began to run again. `None` if it has been running all the time.
    fn resumed_ms(&self, node: NodeId) -> Option<u64> {
        let peer = self.peers.of(node);
        let ((first_ms, _), echoed_ms) = peer.running_ms.zip(peer.echoed_ms)?;
        Some(first_ms).filter(|at_ms| *at_ms > echoed_ms + self.sign_lag_ms() + self.fresh_ms())
    }

    /// Notes that a peer stands still and is excused for it. No wait for its answer may expire meanwhile.
    pub(super) fn poll_excuse(&mut self, node: NodeId) {
        // A request counts only while its sender is alive, so a silent leaver would be lost for its own request, and
        // alive again without it. Only its next frame takes this decision back.
        let incarnation = self.peers.of(node).incarnation;
        let is_evicted =
            |view: &View| view.condemns(node, incarnation) || self.requested_evictions(view).contains(node);
        if self.excused_until_ms(node) > 0 && self.committed.as_ref().is_some_and(is_evicted) {
            self.peers.of_mut(node).given_up = true;
        }
        let lag_ms = self.settings.timing.echo_lag_ms();
        let is_overdue = self.peers.of(node).echoed_ms.is_some_and(|at_ms| self.now_ms > at_ms + lag_ms);
        if is_overdue && self.now_ms <= self.excused_until_ms(node) {
            self.peers.of_mut(node).excused_ms = self.now_ms;
        }
    }

    /// For how long a peer has been able to answer a request that was sent at `since_ms`.
    pub(super) fn answer_overdue_ms(&self, node: NodeId, since_ms: u64) -> u64 {
        self.now_ms - since_ms.max(self.peers.of(node).excused_ms)
    }

    /// For this long after a peer's last echo, its frames and its slot may still date from before a standstill.
    fn sign_lag_ms(&self) -> u64 {
        self.settings.timing.echo_lag_ms() / 2 + 2 * self.disk_interval_ms()
    }

    /// Has the peer been running for long enough to echo a heartbeat, and not done so?
    fn runs_unheard(&self, node: NodeId) -> bool {
        let running_ms = self.peers.of(node).running_ms;
        running_ms.is_some_and(|(first_ms, last_ms)| last_ms - first_ms >= self.settings.timing.echo_lag_ms())
    }

    /// Was this node connected to the quorum disk or to a third node all the time? If not, the silence may be its own.
    fn has_watched(&self, node: NodeId, since_ms: u64) -> bool {
        let on_disk = self.qdisk.usable_since_ms.is_some_and(|at_ms| at_ms <= since_ms);
        let others = self.peers.alive().without(NodeSet::of(node));
        on_disk || (!others.is_empty() && self.grace_from_ms <= Some(since_ms))
    }

    fn learned(&self, node: NodeId) -> Forgiven {
        let timing = &self.settings.timing;
        let Some(most_ms) = timing.forgive_max_ms.map(u64::from) else { return Forgiven::AsConfigured };
        let needed_ms = most_ms.min(2 * self.peers.of(node).standstills.longest_ms(self.now_ms));
        let at_first_ms = if self.now_ms < self.started_ms + LEARNING_MS { most_ms.min(FORGIVE_MS.into()) } else { 0 };
        match needed_ms.max(at_first_ms) {
            ms if ms <= timing.standstill_ms() => Forgiven::AsConfigured,
            ms if ms == needed_ms => Forgiven::Learned(ms),
            ms => Forgiven::Learning(ms),
        }
    }

    /// The standstill that a peer is forgiven. For this node only its own announcement is known.
    pub(super) fn forgiven(&self, node: NodeId) -> Forgiven {
        match self.peers.of(node).pause_until_ms.saturating_sub(self.now_ms) {
            0 if node == self.me() => Forgiven::AsConfigured,
            0 => self.learned(node),
            left_ms => Forgiven::Announced(left_ms),
        }
    }

    /// Records a frame of a peer's present session, and the silence that it ends.
    pub(super) fn end_silence(&mut self, node: NodeId, step: &mut Step<'_>) {
        let (now_ms, timing, until_ms) = (self.now_ms, self.settings.timing, self.heard_until_ms(node));
        self.record_running(node);
        let before_ms = self.peers.of(node).heard_ms.unwrap_or(now_ms);
        let stood_still = !self.runs_unheard(node) && self.has_watched(node, before_ms);
        let (alive, peer) = (self.peers.is_alive(node), self.peers.of_mut(node));
        (peer.heard_ms, peer.given_up) = (Some(now_ms), false);
        let (ms, limit_ms) = (now_ms.saturating_sub(before_ms), until_ms.unwrap_or(0).saturating_sub(before_ms));
        // A lost peer has its own events.
        if peer.silences.record(now_ms, ms, timing.silence_ms() / 2) && alive {
            step.trace(Trace::Silent { node, ms, limit_ms });
        }
        // A standstill that could never be forgiven is no reason to wait longer for a dead node.
        let forgivable = timing.forgive_max_ms.is_some_and(|most_ms| ms <= u64::from(most_ms + timing.heartbeat_ms));
        if stood_still && forgivable && peer.pause_until_ms <= before_ms {
            peer.standstills.record(now_ms, ms, u64::MAX);
        }
    }

    /// Records a frame or a changed slot.
    pub(super) fn record_running(&mut self, node: NodeId) {
        let lag_ms = self.sign_lag_ms();
        let (is_proven, peer) = (self.runs_unheard(node), self.peers.of_mut(node));
        if peer.echoed_ms.is_some_and(|at_ms| self.now_ms > at_ms + lag_ms) {
            // A host may pause a machine again before it has echoed anything.
            let series = peer.running_ms.filter(|(_, last_ms)| is_proven || self.now_ms <= last_ms + lag_ms);
            peer.running_ms = Some((series.map_or(self.now_ms, |(first_ms, _)| first_ms), self.now_ms));
        }
    }

    // ---- signs of life -----------------------------------------------------------------------------------------------

    /// Tells the peers that this node may stand still within the next `ms`. Replaces an earlier announcement.
    pub(super) fn announce_pause(&mut self, ms: u32, step: &mut Step<'_>) {
        let until_ms = self.now_ms + u64::from(ms);
        self.peers.of_mut(self.boot.node).pause_until_ms = until_ms;
        self.announced_until_ms = self.announced_until_ms.max(until_ms);
        self.send_alive(self.peers.alive(), step);
    }

    /// Repeats the announcement, or its end, for as long as a peer may go by any earlier one. Called with every
    /// heartbeat.
    pub(super) fn repeat_pause(&self, step: &mut Step<'_>) {
        if self.now_ms < self.announced_until_ms {
            self.send_alive(self.peers.alive(), step);
        }
    }

    /// Records a peer's announcement, or its end.
    pub(super) fn record_announcement(&mut self, node: NodeId, ms: u32, step: &mut Step<'_>) {
        let until_ms = &mut self.peers.of_mut(node).pause_until_ms;
        if ms > 0 && *until_ms <= self.now_ms {
            step.trace(Trace::PauseAnnounced(node, ms));
        }
        *until_ms = if ms == 0 { self.now_ms.min(*until_ms) } else { self.now_ms + u64::from(ms.min(PAUSE_MS_MAX)) };
    }

    fn send_alive(&self, to: NodeSet, step: &mut Step<'_>) {
        let pause_ms = self.peers.of(self.me()).pause_until_ms.saturating_sub(self.now_ms) as u32;
        step.send(to, Message::Alive { pause_ms });
    }

    /// When to send the next sign of life to a peer that may be about to lose this node. Without it a network that
    /// returns in time would carry nothing until the next heartbeat (O4).
    pub(super) fn reminder_ms(&self, node: NodeId) -> Option<u64> {
        let timing = &self.settings.timing;
        let echoed_ms = self.peers.of(node).echoed_ms.filter(|_| timing.silence_ms() < timing.suspect_ms())?;
        let at_ms = (echoed_ms + timing.standstill_ms()).max(self.reminded_ms + timing.jitter_ms() / 2);
        (at_ms <= echoed_ms + timing.suspect_ms()).then_some(at_ms)
    }

    /// Sends the signs of life that are due.
    pub(super) fn send_reminders(&mut self, step: &mut Step<'_>) {
        let is_due = |node: &NodeId| self.reminder_ms(*node).is_some_and(|at_ms| at_ms <= self.now_ms);
        let due: NodeSet = self.peers.alive().iter().filter(is_due).collect();
        if !due.is_empty() {
            self.reminded_ms = self.now_ms;
            self.send_alive(due, step);
        }
    }
}
