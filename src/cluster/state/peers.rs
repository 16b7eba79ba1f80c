//! The last reports of each peer over the network, and the heartbeats that this node has sent.
//!
//! A *session* is one run of a peer's agent, identified by incarnation and nonce. When the peer restarts, all state of
//! its previous session is discarded.

use core::cmp::Ordering;

use crate::base::limits::NODES_MAX;
use crate::base::{ConfigStamp, Incarnation, NodeId, NodeSet, Nonce, Term, View, ViewId};
use crate::cluster::cx::Cx;
use crate::cluster::event::Op;
use crate::disk::NodeFlags;
use crate::wire::{EvictionRequest, Heartbeat};

/// Number of recent heartbeats whose send time is kept. Echoes of older ones are ignored.
const SENT_RING: usize = 32;

/// One peer. `Peers` lends it for reading only.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Peer {
    /// Highest incarnation heard on the network.
    pub incarnation: Incarnation,
    /// Nonce of that incarnation.
    nonce: Nonce,
    /// Highest incarnation of the node known from any source: frames of its own, its slot, and heartbeats of others.
    pub known: Incarnation,
    /// Its last heartbeat.
    pub heartbeat: Option<Heartbeat>,
    /// When the last frame of this session arrived, whether or not the peer hears this node.
    pub frame_ms: Option<u64>,
    /// When the peer last became alive.
    pub alive_since_ms: u64,
    /// The peer's configuration, if it is heard and that differs from this node's.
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
    gate_op: Option<Op>,
    /// The last operation before this node learned that the peer leaves.
    pub left_op: Option<Op>,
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
        alive_since_ms: 0,
        foreign_config: None,
        acked_view: ViewId::ZERO,
        report: None,
        registered_op: None,
        gate_op: None,
        left_op: None,
    };

    /// The flags in its last heartbeat; empty if there was none.
    pub fn flags(&self) -> NodeFlags {
        self.heartbeat.as_ref().map_or(NodeFlags::empty(), |heartbeat| heartbeat.flags)
    }

    pub fn is_warm(&self) -> bool {
        self.flags().contains(NodeFlags::WARM)
    }

    /// The request in its last heartbeat.
    pub fn eviction_request(&self) -> Option<EvictionRequest> {
        self.heartbeat.as_ref()?.eviction_request
    }

    /// Did its last heartbeat say that a disk below a cluster file system has stalled?
    pub fn is_blocking(&self) -> bool {
        self.heartbeat.as_ref().is_some_and(|heartbeat| heartbeat.disks.is_blocking)
    }

    /// The nodes that the alarm in its last heartbeat names.
    pub fn returned_keys(&self) -> NodeSet {
        self.heartbeat.as_ref().map_or(NodeSet::EMPTY, |heartbeat| heartbeat.returned_keys)
    }

    /// Has a frame arrived within the last `ms`?
    pub fn has_sent_within(&self, cx: &Cx, ms: u64) -> bool {
        self.frame_ms.is_some_and(|at_ms| cx.now_ms - at_ms <= ms)
    }

    /// Every READ KEYS after this operation must show the peer's key: it has registered, or opened its gate.
    pub fn key_expected_after(&self) -> Option<Op> {
        self.registered_op.or(self.gate_op)
    }
}

/// All peers, and the heartbeats sent to them.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Peers {
    me: NodeId,
    all: [Peer; NODES_MAX],
    /// The verdict of the failure detector. It decides whom this node asks and waits for. It proves nothing.
    alive: NodeSet,
    /// The peers that are alive, and whose echoes come in time. A peer in a tolerated pause is only alive.
    punctual: NodeSet,
    /// The peers whose frames arrive, whether or not they hear this node.
    heard: NodeSet,
    /// Number of the last heartbeat sent.
    number: u32,
    /// Number of the first heartbeat after a peer was last lost.
    loss_number: u32,
    sent: [Sent; SENT_RING],
    /// The first heartbeat that had the contents of the latest one.
    unchanged_since: Option<Heartbeat>,
    /// Total time for which this process was stalled.
    stalled_ms: u64,
    /// When a heartbeat or a slot last showed a node that has quorum.
    quorate_shown_ms: u64,
}

/// A heartbeat that this node has sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Sent {
    at_ms: u64,
    /// `Peers::stalled_ms` at that time.
    stalled_ms: u64,
}

/// A heartbeat of this node that a peer has echoed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Echo {
    /// When it was sent.
    pub sent_ms: u64,
    /// For how long this process was stalled since then. The echo may have waited in a queue meanwhile.
    pub stalled_ms: u64,
}

/// The session that a frame belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Session {
    /// The frame begins a new one.
    New,
    /// The latest one.
    Current,
    /// The session of an earlier incarnation.
    Earlier,
    /// The latest incarnation with another nonce: two machines run as one node.
    Clone,
}

impl Peers {
    /// No peer has been heard.
    pub fn new(me: NodeId) -> Peers {
        Peers {
            me,
            all: [const { Peer::UNKNOWN }; NODES_MAX],
            alive: NodeSet::EMPTY,
            punctual: NodeSet::EMPTY,
            heard: NodeSet::EMPTY,
            number: 0,
            loss_number: 0,
            sent: [Sent { at_ms: 0, stalled_ms: 0 }; SENT_RING],
            unchanged_since: None,
            stalled_ms: 0,
            quorate_shown_ms: 0,
        }
    }

    pub fn of(&self, node: NodeId) -> &Peer {
        &self.all[node.index()]
    }

    fn of_mut(&mut self, node: NodeId) -> &mut Peer {
        &mut self.all[node.index()]
    }

    /// The present incarnation of a node, which may be this one; 0 if it was never heard.
    pub fn incarnation_of(&self, cx: &Cx, node: NodeId) -> Incarnation {
        if node == self.me { cx.incarnation } else { self.of(node).incarnation }
    }

    /// Does this node still run the incarnation that the view has as a member?
    pub fn is_member_of(&self, cx: &Cx, view: &View, node: NodeId) -> bool {
        view.has_member(node, self.incarnation_of(cx, node))
    }

    /// Is this a term of the sender's present incarnation?
    pub fn is_senders_term(&self, from: NodeId, term: Term) -> bool {
        term.node == Some(from) && term.incarnation == self.of(from).incarnation
    }

    /// The last operation before this node learned that any peer's gate is open.
    pub fn first_gate_op(&self, cx: &Cx) -> Option<Op> {
        cx.others().iter().filter_map(|node| self.of(node).gate_op).min()
    }

    pub fn quorate_shown_ms(&self) -> u64 {
        self.quorate_shown_ms
    }

    // ---- who is alive -----------------------------------------------------------------------------------------------

    /// Peers that are alive: heartbeats pass in both directions, and they run the same configuration.
    pub fn alive(&self) -> NodeSet {
        self.alive
    }

    pub fn is_alive(&self, node: NodeId) -> bool {
        self.alive.contains(node)
    }

    /// All living nodes: the peers that are alive, and this node.
    pub fn reachable(&self) -> NodeSet {
        self.alive.union(NodeSet::of(self.me))
    }

    /// Records that a peer has become alive, or is lost.
    pub fn set_alive(&mut self, node: NodeId, alive: bool, now_ms: u64) {
        assert!(node != self.me, "a node is not its own peer");
        self.alive.set(node, alive);
        if alive {
            self.of_mut(node).alive_since_ms = now_ms;
        } else {
            self.loss_number = self.next_number();
        }
    }

    /// Has this peer heard from this node of every peer that it has lost?
    pub fn knows_of_losses(&self, node: NodeId) -> bool {
        self.of(node).heartbeat.is_some_and(|last| last.echo >= self.loss_number)
    }

    /// Those of these nodes that are not heard now, whether or not their silence is tolerated.
    pub fn silent(&self, nodes: NodeSet) -> NodeSet {
        nodes.without(self.punctual.intersection(self.alive)).without(NodeSet::of(self.me))
    }

    /// Records whether a peer's echoes come in time.
    pub fn set_punctual(&mut self, node: NodeId, is_punctual: bool) {
        self.punctual.set(node, is_punctual);
    }

    pub fn heard(&self) -> NodeSet {
        self.heard
    }

    /// Records whose frames arrive. Returns whether that has changed.
    pub fn set_heard(&mut self, heard: NodeSet) -> bool {
        core::mem::replace(&mut self.heard, heard) != heard
    }

    /// Sets `Peer::foreign_config`. Returns whether it changed.
    pub fn set_foreign_config(&mut self, node: NodeId, config: Option<ConfigStamp>) -> bool {
        core::mem::replace(&mut self.of_mut(node).foreign_config, config) != config
    }

    /// Forgets a node that was removed from the configuration, except for its highest incarnation.
    pub fn forget(&mut self, node: NodeId) {
        *self.of_mut(node) = Peer { known: self.of(node).known, ..Peer::UNKNOWN };
        self.alive.remove(node);
    }

    // ---- heartbeats of this node ------------------------------------------------------------------------------------

    /// Numbers a heartbeat that is sent now. Returns the number of the first one with the same contents.
    pub fn number_heartbeat(&mut self, heartbeat: &mut Heartbeat, now_ms: u64) -> u32 {
        self.number += 1;
        heartbeat.number = self.number;
        self.sent[self.number as usize % SENT_RING] = Sent { at_ms: now_ms, stalled_ms: self.stalled_ms };
        let first = self.unchanged_since.filter(|first| Heartbeat { number: self.number, ..*first } == *heartbeat);
        self.unchanged_since.insert(first.unwrap_or(*heartbeat)).number
    }

    /// The number of the next heartbeat.
    pub fn next_number(&self) -> u32 {
        self.number + 1
    }

    /// When the last heartbeat was sent.
    pub fn last_sent_ms(&self) -> u64 {
        self.sent[self.number as usize % SENT_RING].at_ms
    }

    /// When the heartbeat was sent that this peer has last echoed; `None` if that is too long ago.
    pub fn echoed_ms(&self, node: NodeId) -> Option<u64> {
        self.sent_with(self.of(node).heartbeat?.echo).map(|sent| sent.at_ms)
    }

    fn sent_with(&self, number: u32) -> Option<Sent> {
        let age = self.number.wrapping_sub(number);
        (number != 0 && (age as usize) < SENT_RING).then(|| self.sent[number as usize % SENT_RING])
    }

    /// Has this process sent a heartbeat with this number?
    pub fn has_sent(&self, number: u32) -> bool {
        number <= self.number
    }

    /// Records that this process was stalled for `ms`.
    pub fn discount_stall(&mut self, ms: u64) {
        self.stalled_ms += ms;
    }

    // ---- statements of a peer ---------------------------------------------------------------------------------------

    /// Finds the session of a frame. A newer incarnation begins a new one.
    pub fn open(&mut self, node: NodeId, incarnation: Incarnation, nonce: Nonce, now_ms: u64) -> Session {
        let peer = &mut self.all[node.index()];
        let session = match incarnation.cmp(&peer.incarnation) {
            Ordering::Less => return Session::Earlier,
            Ordering::Equal if nonce != peer.nonce => return Session::Clone,
            Ordering::Equal => Session::Current,
            Ordering::Greater => {
                *peer = Peer { incarnation, nonce, known: peer.known.max(incarnation), ..Peer::UNKNOWN };
                self.alive.remove(node);
                Session::New
            }
        };
        peer.frame_ms = Some(now_ms);
        session
    }

    /// Records a heartbeat of the current session. `op`: the last operation that this node has issued. Returns `None`
    /// if the heartbeat echoes none, or is not newer than the last one.
    pub fn record_heartbeat(&mut self, node: NodeId, heartbeat: &Heartbeat, op: Op) -> Option<Echo> {
        let peer = &mut self.all[node.index()];
        if peer.heartbeat.is_some_and(|last| last.number >= heartbeat.number) {
            return None;
        }
        peer.heartbeat = Some(*heartbeat);
        peer.registered_op = heartbeat.flags.contains(NodeFlags::REGISTERED).then(|| peer.registered_op.unwrap_or(op));
        if heartbeat.flags.contains(NodeFlags::GATE_OPEN) {
            peer.gate_op.get_or_insert(op);
        }
        if heartbeat.eviction_request == Some(EvictionRequest { node, incarnation: peer.incarnation }) {
            peer.left_op.get_or_insert(op);
        }
        peer.acked_view = peer.acked_view.max(heartbeat.acked_view);
        let sent = self.sent_with(heartbeat.echo)?;
        Some(Echo { sent_ms: sent.at_ms, stalled_ms: self.stalled_ms - sent.stalled_ms })
    }

    /// Notes whether another node has quorum, according to its heartbeat or to a slot that has changed.
    pub fn record_flags(&mut self, flags: NodeFlags, now_ms: u64) {
        if flags.contains(NodeFlags::QUORATE) {
            self.quorate_shown_ms = now_ms;
        }
    }

    /// This incarnation of the node exists, or existed.
    pub fn record_incarnation(&mut self, node: NodeId, incarnation: Incarnation) {
        let known = &mut self.of_mut(node).known;
        *known = (*known).max(incarnation);
    }

    /// Two agents use this incarnation of a node. No view would ever admit the second one. If the first is silent,
    /// greetings tell the second to choose a higher incarnation.
    pub fn record_clone(&mut self, cx: &Cx, node: NodeId, incarnation: Incarnation) {
        let peer = self.of(node);
        if peer.incarnation == incarnation && !peer.has_sent_within(cx, cx.suspect_ms()) {
            self.record_incarnation(node, Incarnation(incarnation.0.saturating_add(1)));
        }
    }

    /// The peer acts on no view older than this one.
    pub fn record_ack(&mut self, node: NodeId, id: ViewId) {
        let acked_view = &mut self.of_mut(node).acked_view;
        *acked_view = (*acked_view).max(id);
    }

    /// The peer's gate is open, or may open from now on.
    pub fn record_open_gate(&mut self, node: NodeId, op: Op) {
        self.of_mut(node).gate_op.get_or_insert(op);
    }

    /// Records a member's report that it is registered. `reregisters`: a view orders it to register again.
    pub fn record_report(&mut self, node: NodeId, id: ViewId, nonce: Nonce, reregisters: bool, op: Op) {
        let peer = self.of_mut(node);
        peer.report = Some(Report { id, nonce, handled: false });
        // The heartbeat with `NodeFlags::REGISTERED` may be lost. A member that has to register again may have done so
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
}
