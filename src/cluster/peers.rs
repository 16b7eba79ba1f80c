//! This node's knowledge of each other node: its last heartbeat, when it was heard, and its slot on the quorum disk.
//!
//! A *session* is one run of a peer's agent, identified by incarnation and nonce. When the peer restarts, all state of
//! its previous session is discarded.

use super::event::{Op, Settings};
use super::silence::{LastHour, LastTwoDays};
use crate::base::limits::NODES_MAX;
use crate::base::{ConfigStamp, Incarnation, NodeId, NodeSet, Nonce, ViewId};
use crate::disk::{Slot, SlotRead, Standing};
use crate::wire::Heartbeat;

/// Number of recent heartbeats whose send time is kept. Echoes of older ones are ignored.
const SENT_RING: usize = 32;

/// One peer.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Peer {
    /// Highest incarnation heard on the network.
    pub incarnation: Incarnation,
    /// Nonce of that incarnation.
    pub nonce: Nonce,
    /// Highest incarnation of the node known from any source: frames of its own, its slot, and heartbeats of others.
    pub known: Incarnation,
    /// Its last heartbeat.
    pub heartbeat: Option<Heartbeat>,
    /// When the last frame of this session arrived, whether or not the peer hears this node.
    pub frame_ms: Option<u64>,
    /// Send time of the newest heartbeat that the peer has echoed, advanced by any local stalls since then so that they
    /// do not count against the peer.
    pub echoed_ms: Option<u64>,
    /// `frame_ms`, advanced by any local stalls since then.
    pub heard_ms: Option<u64>,
    /// The times between its frames. They show an admin how close it has come to its eviction.
    pub silences: LastHour,
    /// Those silences in which it did not write to the quorum disk either.
    pub standstills: LastTwoDays,
    /// It has announced that it may stand still until then.
    pub pause_until_ms: u64,
    /// When it was last seen in a standstill that is announced or learned.
    pub excused_ms: u64,
    /// The first and the last of a series of signs that it runs although its echo is overdue.
    pub running_ms: Option<(u64, u64)>,
    /// Since its last frame, a view or an operator has evicted it. It gets no extra time for a pause then.
    pub given_up: bool,
    /// Its slot as last read.
    pub slot: Option<Slot>,
    /// When a read first showed the slot's present contents. `None` if it has not changed since this node first read
    /// it.
    pub slot_changed_ms: Option<u64>,
    /// The latest time at which the peer is known not to have announced a view that evicts this node (see `watchdog`).
    pub no_eviction_ms: Option<u64>,
    /// When the peer last became alive.
    pub alive_since_ms: u64,
    /// The peer's configuration, if it differs from this node's.
    pub foreign_config: Option<ConfigStamp>,
    /// The peer acts on no view older than this committed one.
    pub acked_view: ViewId,
    /// Its last report that it is registered.
    pub report: Option<Report>,
    /// The last operation that this node had issued when the peer said that it is registered. Every READ KEYS with a
    /// higher number must show the peer's key.
    pub registered_op: Option<Op>,
    /// The last operation that this node had issued when it learned that the peer's gate is open. A gate stays open
    /// even if the key is lost.
    pub gate_op: Option<Op>,
}

/// A member's report that its last REGISTER has returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Report {
    /// The committed view that it follows.
    pub id: ViewId,
    /// Identifies the report. The answer echoes it.
    pub nonce: Nonce,
    /// The coordinator has answered the report, or found that the key is missing. The report is kept as evidence that
    /// the member has registered again.
    pub handled: bool,
}

impl Peer {
    const UNKNOWN: Peer = Peer {
        incarnation: Incarnation::NONE,
        nonce: Nonce(0),
        known: Incarnation::NONE,
        heartbeat: None,
        frame_ms: None,
        echoed_ms: None,
        heard_ms: None,
        silences: LastHour::NONE,
        standstills: LastTwoDays::NONE,
        pause_until_ms: 0,
        excused_ms: 0,
        running_ms: None,
        given_up: false,
        slot: None,
        slot_changed_ms: None,
        no_eviction_ms: None,
        alive_since_ms: 0,
        foreign_config: None,
        acked_view: ViewId::ZERO,
        report: None,
        registered_op: None,
        gate_op: None,
    };

    /// The standing in its last heartbeat; empty if there was none.
    pub fn standing(&self) -> Standing {
        self.heartbeat.map_or(Standing::empty(), |heartbeat| heartbeat.standing)
    }
}

/// All peers, and the heartbeats sent to them.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Peers {
    all: [Peer; NODES_MAX],
    alive: NodeSet,
    /// Number of the last heartbeat sent.
    pub number: u32,
    sent: [Sent; SENT_RING],
    /// Total time for which this process was stalled.
    paused_ms: u64,
}

/// A heartbeat that this node has sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Sent {
    at_ms: u64,
    /// `Peers::paused_ms` at that time.
    paused_ms: u64,
}

/// The session that a frame belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Session {
    /// The latest one, which this frame may have begun.
    Current,
    /// The session of an earlier incarnation.
    Earlier,
    /// The latest incarnation with another nonce: two machines run as one node.
    Twin,
}

impl Peers {
    /// No peer has been heard.
    pub fn new() -> Peers {
        Peers {
            all: [const { Peer::UNKNOWN }; NODES_MAX],
            alive: NodeSet::EMPTY,
            number: 0,
            sent: [Sent { at_ms: 0, paused_ms: 0 }; SENT_RING],
            paused_ms: 0,
        }
    }

    /// The state of one peer.
    pub fn of(&self, node: NodeId) -> &Peer {
        &self.all[node.index()]
    }

    /// The state of one peer, mutable.
    pub fn of_mut(&mut self, node: NodeId) -> &mut Peer {
        &mut self.all[node.index()]
    }

    /// Peers that are alive: heartbeats pass in both directions, and they run the same configuration.
    pub fn alive(&self) -> NodeSet {
        self.alive
    }

    /// Is this peer alive?
    pub fn is_alive(&self, node: NodeId) -> bool {
        self.alive.contains(node)
    }

    // ---- heartbeats --------------------------------------------------------------------------------------------------

    /// Numbers a heartbeat that is sent now.
    pub fn next_number(&mut self, now_ms: u64) -> u32 {
        self.number += 1;
        self.sent[self.number as usize % SENT_RING] = Sent { at_ms: now_ms, paused_ms: self.paused_ms };
        self.number
    }

    /// When the last heartbeat was sent.
    pub fn last_sent_ms(&self) -> u64 {
        self.sent[self.number as usize % SENT_RING].at_ms
    }

    /// Finds the session of a frame. A newer incarnation begins a new one.
    pub fn update_session(&mut self, node: NodeId, incarnation: Incarnation, nonce: Nonce, now_ms: u64) -> Session {
        let peer = &mut self.all[node.index()];
        if incarnation < peer.incarnation {
            return Session::Earlier;
        }
        if incarnation == peer.incarnation && nonce != peer.nonce {
            return Session::Twin;
        }
        if incarnation > peer.incarnation {
            // Keep the per-node fields and reset the per-session ones.
            *peer = Peer {
                incarnation,
                nonce,
                known: peer.known.max(incarnation),
                silences: peer.silences,
                standstills: peer.standstills,
                slot: peer.slot,
                slot_changed_ms: peer.slot_changed_ms,
                no_eviction_ms: peer.no_eviction_ms,
                ..Peer::UNKNOWN
            };
            self.alive.remove(node);
        }
        peer.frame_ms = Some(now_ms);
        Session::Current
    }

    /// Records a heartbeat of the current session. Returns when the heartbeat that it echoes was sent. `None` if it
    /// echoes none, or is not newer than the last one.
    pub fn record_heartbeat(&mut self, node: NodeId, heartbeat: &Heartbeat, op: Op) -> Option<u64> {
        let number = self.number;
        let peer = &mut self.all[node.index()];
        if peer.heartbeat.is_some_and(|last| last.number >= heartbeat.number) {
            return None;
        }
        peer.heartbeat = Some(*heartbeat);
        peer.registered_op =
            heartbeat.standing.contains(Standing::REGISTERED).then(|| peer.registered_op.unwrap_or(op));
        if heartbeat.standing.contains(Standing::GATE_OPEN) {
            peer.gate_op.get_or_insert(op);
        }
        peer.acked_view = peer.acked_view.max(heartbeat.acked_view);
        let age = number.wrapping_sub(heartbeat.echo);
        if heartbeat.echo == 0 || (age as usize) >= SENT_RING {
            return None;
        }
        let sent = self.sent[heartbeat.echo as usize % SENT_RING];
        // Discount local stalls, during which the echo may have been queued.
        let echoed_ms = sent.at_ms + (self.paused_ms - sent.paused_ms);
        if peer.echoed_ms < Some(echoed_ms) {
            (peer.echoed_ms, peer.running_ms) = (Some(echoed_ms), None);
        }
        Some(sent.at_ms)
    }

    /// Records a reply to a message sent at `sent_ms`. For liveness, it is equivalent to a heartbeat echo.
    pub fn record_answer(&mut self, node: NodeId, sent_ms: u64) {
        let peer = self.of_mut(node);
        if let Some(before) = peer.echoed_ms {
            peer.echoed_ms = Some(before.max(sent_ms));
        }
    }

    /// When the peer becomes suspect if it echoes nothing newer. `None` if it has not echoed anything.
    pub fn suspect_at_ms(&self, node: NodeId, settings: &Settings) -> Option<u64> {
        self.of(node).echoed_ms.map(|sent| sent + settings.timing.suspect_ms())
    }

    /// Records that a peer has become alive, or is lost.
    pub fn set_alive(&mut self, node: NodeId, alive: bool, now_ms: u64) {
        self.alive.set(node, alive);
        if alive {
            self.of_mut(node).alive_since_ms = now_ms;
        }
    }

    /// Sets `Peer::foreign_config`. Returns whether it changed.
    pub fn set_foreign_config(&mut self, node: NodeId, config: Option<ConfigStamp>) -> bool {
        core::mem::replace(&mut self.of_mut(node).foreign_config, config) != config
    }

    /// Discounts a local stall of `ms` from the peers' silence. Hosts pause VMs one after another, so this stall and
    /// the next VM's would otherwise add up.
    pub fn stood_still(&mut self, ms: u64) {
        self.paused_ms += ms;
        for node in self.alive.iter() {
            let peer = self.of_mut(node);
            peer.echoed_ms = peer.echoed_ms.map(|at| at + ms);
        }
    }

    /// Discounts a time in which this node may have missed frames.
    pub fn was_deaf(&mut self, ms: u64) {
        self.all.iter_mut().flat_map(|peer| &mut peer.heard_ms).for_each(|at_ms| *at_ms += ms);
    }

    /// Every peer that is alive gets a full suspect time from now.
    pub fn restart_suspect_timers(&mut self, now_ms: u64) {
        for node in self.alive.iter() {
            let peer = self.of_mut(node);
            (peer.echoed_ms, peer.heard_ms) = (Some(now_ms), Some(now_ms));
        }
    }

    /// Forgets a node that was removed from the configuration, except for its highest incarnation.
    pub fn forget(&mut self, node: NodeId) {
        *self.of_mut(node) = Peer { known: self.of(node).known, ..Peer::UNKNOWN };
        self.alive.remove(node);
    }

    // ---- statements of a peer ----------------------------------------------------------------------------------------

    /// This incarnation of the node exists, or existed.
    pub fn record_incarnation(&mut self, node: NodeId, incarnation: Incarnation) {
        let known = &mut self.of_mut(node).known;
        *known = (*known).max(incarnation);
    }

    /// The peer acts on no view older than this one.
    pub fn record_stopped(&mut self, node: NodeId, id: ViewId) {
        let acked_view = &mut self.of_mut(node).acked_view;
        *acked_view = (*acked_view).max(id);
    }

    /// The peer's gate is open, or may open from now on.
    pub fn record_open_gate(&mut self, node: NodeId, op: Op) {
        self.of_mut(node).gate_op.get_or_insert(op);
    }

    /// At that time the peer had not announced a view that evicts this node.
    pub fn record_no_eviction(&mut self, node: NodeId, at_ms: u64) {
        let latest = &mut self.of_mut(node).no_eviction_ms;
        *latest = (*latest).max(Some(at_ms));
    }

    /// Records a member's report that it is registered. `reregisters`: a view orders it to register again.
    pub fn record_report(&mut self, node: NodeId, id: ViewId, nonce: Nonce, reregisters: bool, op: Op) {
        let peer = self.of_mut(node);
        peer.report = Some(Report { id, nonce, handled: false });
        // The heartbeat with `Standing::REGISTERED` may be lost. A member that has to register again may have done so
        // between two heartbeats, and keys that were read before this report do not show it.
        if reregisters || peer.registered_op.is_none() {
            peer.registered_op = Some(op);
        }
    }

    /// Marks the report of a member as handled, and returns it.
    pub fn mark_report_handled(&mut self, node: NodeId) -> Option<Report> {
        let report = self.of_mut(node).report.as_mut()?;
        report.handled = true;
        Some(*report)
    }

    // ---- slots on the quorum disk ------------------------------------------------------------------------------------

    /// Records a slot that was read.
    pub fn record_slot(&mut self, node: NodeId, read: &SlotRead, now_ms: u64) {
        let peer = self.of_mut(node);
        // Slots become empty only when the disk is formatted, which gives it another uuid. In all other cases an
        // invalid slot is damaged, and the last valid read still counts.
        let Some(slot) = read.valid() else { return };
        peer.known = peer.known.max(slot.incarnation);
        // An older slot than before means that the newest copy is damaged. It is no sign of life.
        if peer.slot.is_some_and(|known| (slot.incarnation, slot.sequence) < (known.incarnation, known.sequence)) {
            return;
        }
        let changed = peer.slot.is_none_or(|before| {
            (slot.incarnation, slot.sequence, slot.nonce) != (before.incarnation, before.sequence, before.nonce)
        });
        // The first read of a slot is no sign of life: the slot may be years old.
        if changed && peer.slot.is_some() {
            peer.slot_changed_ms = Some(now_ms);
        }
        peer.slot = Some(*slot);
    }

    /// Replaces a lost slot by `slot`, because an operator has confirmed that its owner is off.
    pub fn presume_slot(&mut self, node: NodeId, slot: Slot) {
        let peer = self.of_mut(node);
        (peer.slot, peer.slot_changed_ms) = (Some(slot), None);
    }

    /// Forgets all slots, because another quorum disk is read from now on.
    pub fn forget_slots(&mut self) {
        for peer in &mut self.all {
            (peer.slot, peer.slot_changed_ms) = (None, None);
        }
    }

    /// Nodes whose slot has changed within `fresh_ms`.
    pub fn fresh_slots(&self, now_ms: u64, fresh_ms: u64) -> NodeSet {
        (0..NODES_MAX)
            .filter(|&index| self.all[index].slot_changed_ms.is_some_and(|at| now_ms.saturating_sub(at) <= fresh_ms))
            .filter_map(NodeId::from_index)
            .collect()
    }
}

/// Signs of another machine that runs as this node (see `clones`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct CloneSigns {
    /// Times of the first and the last sign in an uninterrupted series.
    pub seen_ms: Option<(u64, u64)>,
    /// A member has reported that it gets no heartbeats from another machine with this node's id.
    pub peer_hears_none: bool,
    /// Until this time, the machine last heard under this node's id may be merely paused rather than off.
    pub may_be_paused_until_ms: u64,
    /// The nodes from which a frame has arrived. With any, this machine is not isolated.
    pub heard: NodeSet,
    /// This process was stalled, so the frames of `heard` may be old.
    pub was_stalled: bool,
    /// Sequence of this node's slot as last read.
    pub slot_sequence: Option<u64>,
}

impl CloneSigns {
    /// Forgets all signs, because this process was stalled.
    pub fn restart(&mut self) {
        *self = CloneSigns { heard: self.heard, was_stalled: true, ..CloneSigns::default() };
    }
}
