//! When this node sends signs of life, and so when it needs a timer.
//!
//! All nodes send their heartbeats when that of the *pacer* arrives, the living node with the lowest id. A node then
//! wakes up twice in a round instead of once for each peer.

use super::Policy;
use super::detector::Detector;
use crate::base::{NodeId, NodeSet};
use crate::cluster::cx::Cx;
use crate::cluster::state::State;

/// The times of this node's heartbeats, and of the pause that it has announced.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Heartbeats {
    next_ms: u64,
    /// When `take_reminders` last named any peer.
    reminded_ms: u64,
    /// This node may be paused until then.
    pause_until_ms: u64,
    /// The latest end of any pause that this node has announced, even if it was cancelled.
    announced_until_ms: u64,
}

impl Heartbeats {
    pub(super) fn new(now_ms: u64) -> Heartbeats {
        Heartbeats { next_ms: now_ms, reminded_ms: 0, pause_until_ms: 0, announced_until_ms: 0 }
    }

    pub fn is_due(&self, cx: &Cx) -> bool {
        cx.now_ms >= self.next_ms
    }

    /// Is the heartbeat later than a timer can be? Then this process may have missed frames.
    pub fn is_overdue(&self, cx: &Cx) -> bool {
        cx.now_ms > self.next_ms + cx.settings.timing.jitter_ms()
    }

    /// A heartbeat is sent now.
    pub fn sent(&mut self, cx: &Cx, state: &State) {
        // The pacer is a little faster, so that its heartbeat arrives before the others' own timers expire.
        let paces = state.member.is_warm() && state.peers.reachable().first() == Some(cx.me());
        self.next_ms = cx.now_ms + cx.heartbeat_ms() - if paces { cx.heartbeat_ms() / 64 } else { 0 };
    }

    /// A short heartbeat has arrived. If it is the pacer's, this node's follows at once.
    pub fn follow_pacer(&mut self, cx: &Cx, state: &State, from: NodeId) {
        if state.peers.reachable().first() == Some(from)
            && cx.now_ms >= state.peers.last_sent_ms() + cx.heartbeat_ms() / 2
        {
            self.next_ms = cx.now_ms;
        }
    }

    /// Sends the next heartbeat early after the first frame and the first heartbeat of a peer's session: two nodes
    /// count as alive to each other only after an echo in each direction.
    pub fn frame(&mut self, cx: &Cx, state: &State, detector: &Detector, from: NodeId, is_heartbeat: bool) {
        if detector.is_new(from) || (is_heartbeat && state.peers.of(from).heartbeat.is_none()) {
            self.beat_soon(cx, state);
        }
    }

    /// Sends the next heartbeat early. Many nodes may start at once, so each adds a millisecond to the least interval.
    pub fn beat_soon(&mut self, cx: &Cx, state: &State) {
        if !cx.is_starting() {
            let soon_ms = state.peers.last_sent_ms() + cx.settings.nodes.count() as u64;
            self.next_ms = self.next_ms.min(soon_ms.max(cx.now_ms));
        }
    }

    // ---- pauses -----------------------------------------------------------------------------------------------------

    /// This node may be paused within the next `ms`. Replaces an earlier announcement.
    pub fn announce_pause(&mut self, cx: &Cx, ms: u32) {
        self.pause_until_ms = cx.now_ms + u64::from(ms);
        self.announced_until_ms = self.announced_until_ms.max(self.pause_until_ms);
    }

    /// The rest of the announced time; 0 if there is none.
    pub fn pause_left_ms(&self, cx: &Cx) -> u64 {
        self.pause_until_ms.saturating_sub(cx.now_ms)
    }

    /// Could a peer still go by an announcement? Then it, or its end, is repeated with every heartbeat.
    pub fn repeats_pause(&self, cx: &Cx) -> bool {
        cx.now_ms < self.announced_until_ms
    }

    // ---- reminders --------------------------------------------------------------------------------------------------

    /// When to send the next sign of life to a peer that may be about to lose this node. Without it a network that
    /// returns in time would carry nothing until the next heartbeat.
    fn reminder_ms(&self, cx: &Cx, detector: &Detector, node: NodeId) -> Option<u64> {
        let timing = &cx.settings.timing;
        let echoed_ms = detector.echoed_ms(node)?;
        let at_ms = (echoed_ms + timing.tolerated_pause_ms()).max(self.reminded_ms + timing.jitter_ms() / 2);
        (at_ms <= echoed_ms + timing.suspect_ms()).then_some(at_ms)
    }

    /// The peers that get such a sign now.
    pub fn take_reminders(&mut self, cx: &Cx, state: &State, detector: &Detector) -> NodeSet {
        let is_due = |node: &NodeId| self.reminder_ms(cx, detector, *node).is_some_and(|at_ms| at_ms <= cx.now_ms);
        let due: NodeSet = state.peers.alive().iter().filter(is_due).collect();
        if !due.is_empty() {
            self.reminded_ms = cx.now_ms;
        }
        due
    }
}

/// When the policy needs the next step. That is never later than the next heartbeat.
pub fn deadline_ms(cx: &Cx, state: &State, policy: &Policy) -> u64 {
    let Policy { heartbeats, detector, election, .. } = policy;
    let mut deadline_ms = heartbeats.next_ms;
    for peer in state.peers.alive().iter() {
        let lost_ms = detector.alive_until_ms(cx, peer).map(|at_ms| at_ms + 1);
        deadline_ms = lost_ms.into_iter().chain(heartbeats.reminder_ms(cx, detector, peer)).fold(deadline_ms, u64::min);
    }
    // A coordinator is followed for as long as it is heard, which may be longer than it is alive.
    let leaderless_ms = state.member.coordinator().and_then(|node| detector.seen_until_ms(cx, node));
    let turns = leaderless_ms.map(|at_ms| at_ms + 1).into_iter().chain([election.backoff_until_ms()]);
    turns.filter(|at_ms| *at_ms > cx.now_ms).fold(deadline_ms, u64::min)
}
