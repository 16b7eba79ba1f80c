//! This node as a member: the committed view that it follows, its gate, and the ways out of the cluster.
//!
//! A view that was only seen on a slot or in a promise may still be abandoned. If it excludes this node, the exclusion
//! is *pending*: the node neither proposes nor registers, and resets itself only after a wait for the abandonment.

use crate::base::{Incarnation, Incarnations, NodeId, Nonce, Phase, View, ViewId};
use crate::cluster::cx::Cx;
use crate::cluster::event::Op;
use crate::cluster::step::Step;

/// The membership of this incarnation.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Member {
    /// The highest committed view that this node knows.
    committed: Option<View>,
    /// The phase of `committed`: `Committed` or `Active`.
    phase: Phase,
    /// The last view that this node knows was activated, and the last operation that was issued before it knew.
    last_activation: Option<(View, Op)>,
    /// The last view that had this incarnation as a member. It acts on no older one.
    acked_view: Option<ViewId>,
    /// Nonce of this node's report that it is registered, echoed in the answer; 0 before the first report.
    report_nonce: Nonce,
    /// The view under which the gate was opened, and when; `None` while it is closed.
    gate: Option<(ViewId, u64)>,
    exclusion: Option<PendingExclusion>,
    /// The last view that excludes this node and was the highest one in the promises of its own term.
    excluding_base: Option<ViewId>,
    /// Nothing on this machine can write to the shared disks any more, and the node waits for a view without it.
    leaves: bool,
    /// The number of the first heartbeat which says that this node means to leave; `None` if it does not.
    intent_to_leave: Option<u32>,
    /// Per node, the latest incarnation that an operator has confirmed dead. Covers all earlier ones too.
    confirmed_off: Incarnations,
    /// Whether this node had quorum when it last looked, to log changes.
    was_quorate: bool,
}

/// A view that excludes this node and may be committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct PendingExclusion {
    pub id: ViewId,
    /// When this node first learned of it.
    pub since_ms: u64,
    /// Number of reads of the quorum disk that showed it.
    pub reads: u32,
}

/// The effect of a committed view on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Learned {
    /// Nothing: the node knows as much already.
    Old,
    /// The view that it follows is active.
    Active,
    /// A newer view, of which it is a member or which it may still join.
    Follow,
    /// It was a member, and is none in this view.
    Evicted,
    /// The view knows a later incarnation of this node, or evicts this one before it has joined.
    Overtaken,
}

impl Member {
    pub fn new() -> Member {
        Member {
            committed: None,
            phase: Phase::Committed,
            last_activation: None,
            acked_view: None,
            report_nonce: Nonce(0),
            gate: None,
            exclusion: None,
            excluding_base: None,
            leaves: false,
            intent_to_leave: None,
            confirmed_off: Incarnations::NONE,
            was_quorate: false,
        }
    }

    // ---- the committed view -----------------------------------------------------------------------------------------

    /// The highest committed view that this node knows.
    pub fn committed(&self) -> Option<&View> {
        self.committed.as_ref()
    }

    /// The name of that view; `ViewId::ZERO` if there is none.
    pub fn committed_id(&self) -> ViewId {
        self.committed().map_or(ViewId::ZERO, |view| view.id)
    }

    /// The committed view, if this incarnation is a member of it.
    pub fn joined(&self, cx: &Cx) -> Option<&View> {
        self.committed().filter(|view| cx.is_member_of(view))
    }

    pub fn coordinator(&self) -> Option<NodeId> {
        self.committed()?.coordinator()
    }

    /// The phase of the committed view: `Committed` or `Active`.
    pub fn phase(&self) -> Phase {
        self.phase
    }

    pub fn is_active(&self) -> bool {
        self.phase == Phase::Active
    }

    /// Is this the committed view, and is it active? Then its victims are fenced.
    pub fn has_activated(&self, view: &View) -> bool {
        self.is_active() && self.committed() == Some(view)
    }

    /// The last view that this node knows was activated, and the last operation that was issued before it knew.
    pub fn last_activation(&self) -> Option<&(View, Op)> {
        self.last_activation.as_ref()
    }

    /// True if this incarnation has been a member. It then remembers everything that it promised.
    pub fn is_warm(&self) -> bool {
        self.acked_view.is_some()
    }

    /// This node acts on no view older than this one.
    pub fn acked_view(&self) -> ViewId {
        self.acked_view.unwrap_or(ViewId::ZERO)
    }

    /// Does the committed view order this node to register again on this disk?
    pub fn is_ordered_to_register(&self, cx: &Cx, index: usize) -> bool {
        self.joined(cx).is_some_and(|view| view.reregisters(cx.me(), index))
    }

    /// Compares a view that has reached `phase` with the committed one.
    pub fn classify(&self, cx: &Cx, view: &View, phase: Phase) -> Learned {
        match self.committed() {
            _ if phase < Phase::Committed => Learned::Old,
            Some(known) if view == known && phase > self.phase => Learned::Active,
            Some(known) if view.id <= known.id => Learned::Old,
            _ if cx.is_member_of(view) => Learned::Follow,
            _ if self.is_warm() => Learned::Evicted,
            _ if view.evicts(cx.me(), cx.incarnation) => Learned::Overtaken,
            _ => Learned::Follow,
        }
    }

    /// Follows a newer committed view. It is not active until this node learns of its activation.
    pub fn follow(&mut self, view: &View) {
        assert!(self.committed().is_none_or(|known| known.id < view.id), "a node follows no older view");
        (self.committed, self.phase, self.exclusion) = (Some(*view), Phase::Committed, None);
    }

    /// The committed view is active. `op`: the last operation that was issued.
    pub fn record_activation(&mut self, view: &View, op: Op) {
        assert!(self.committed().is_some_and(|known| known.id == view.id), "only the committed view is active");
        (self.phase, self.last_activation) = (Phase::Active, Some((*view, op)));
    }

    /// This node is a member of the committed view, and acts on no older one. True if it is its first.
    pub fn acknowledge_view(&mut self) -> bool {
        self.acked_view.replace(self.committed_id()).is_none()
    }

    /// Records whether this node has quorum. True if that has changed.
    pub fn record_quorum(&mut self, quorate: bool) -> bool {
        core::mem::replace(&mut self.was_quorate, quorate) != quorate
    }

    // ---- the gate ---------------------------------------------------------------------------------------------------

    pub fn gate_is_open(&self) -> bool {
        self.gate.is_some()
    }

    /// The view under which the gate was opened, and when.
    pub fn gate(&self) -> Option<(ViewId, u64)> {
        self.gate
    }

    /// Is the gate open, and is the committed view active?
    pub fn works_under_active_view(&self) -> bool {
        self.gate_is_open() && self.is_active()
    }

    pub fn open_gate(&mut self, id: ViewId, now_ms: u64) {
        assert!(self.gate.is_none(), "a gate opens once");
        assert!(self.is_active() && self.acked_view == Some(id), "I6: a gate opens on a member of an active view");
        self.gate = Some((id, now_ms));
    }

    /// The nonce for a report that this node is registered. It stays the same until `forget_report`.
    pub fn report_nonce(&mut self, step: &mut Step<'_>) -> Nonce {
        if self.report_nonce == Nonce(0) {
            self.report_nonce = Nonce(1 + step.draw(u64::from(u32::MAX)));
        }
        self.report_nonce
    }

    /// Is this the nonce of the report on this node's present registration?
    pub fn has_reported(&self, nonce: Nonce) -> bool {
        nonce == self.report_nonce
    }

    /// Invalidates answers to earlier reports: they vouch for a registration that this node has given up.
    pub fn forget_report(&mut self) {
        self.report_nonce = Nonce(0);
    }

    // ---- exclusion --------------------------------------------------------------------------------------------------

    pub fn exclusion(&self) -> Option<PendingExclusion> {
        self.exclusion
    }

    /// Is there a view that excludes this node and may be committed?
    pub fn is_excluded(&self) -> bool {
        self.exclusion.is_some()
    }

    /// Records such a view. False if it was known.
    pub fn exclude(&mut self, id: ViewId, now_ms: u64) -> bool {
        let is_news = self.exclusion.is_none_or(|known| known.id != id);
        if is_news {
            self.exclusion = Some(PendingExclusion { id, since_ms: now_ms, reads: 0 });
        }
        is_news
    }

    /// Another read of the quorum disk has shown the view.
    pub fn count_exclusion_read(&mut self) {
        self.exclusion.iter_mut().for_each(|exclusion| exclusion.reads = exclusion.reads.saturating_add(1));
    }

    pub fn lift_exclusion(&mut self) {
        self.exclusion = None;
    }

    /// An abandoned view excludes no node.
    pub fn abandoned(&mut self, id: ViewId) {
        self.exclusion.take_if(|exclusion| exclusion.id == id);
    }

    /// The highest view in the promises of this node's term excludes it. True if it did in the last such term too.
    pub fn record_excluding_base(&mut self, id: ViewId) -> bool {
        self.excluding_base.replace(id) == Some(id)
    }

    /// The view may have been abandoned during the stall, so the wait for that starts again.
    pub fn stalled(&mut self, now_ms: u64) {
        self.exclusion.iter_mut().for_each(|exclusion| (exclusion.since_ms, exclusion.reads) = (now_ms, 0));
    }

    // ---- operators --------------------------------------------------------------------------------------------------

    /// Is this node leaving the cluster?
    pub fn is_leaving(&self) -> bool {
        self.leaves
    }

    /// The number of the first heartbeat which says that this node means to leave; `None` if it does not.
    pub fn intent_to_leave(&self) -> Option<u32> {
        self.intent_to_leave
    }

    pub fn set_intent_to_leave(&mut self, first_heartbeat: Option<u32>) {
        self.intent_to_leave = first_heartbeat;
    }

    /// This node leaves from now on. False if it did already.
    pub fn begin_to_leave(&mut self) -> bool {
        !core::mem::replace(&mut self.leaves, true)
    }

    /// Has an operator confirmed that the incarnation which the view evicts has ended?
    pub fn is_confirmed_off(&self, view: &View, node: NodeId) -> bool {
        let evicted = view.incarnations.of(node);
        evicted != Incarnation::NONE && self.confirmed_off.of(node) >= evicted
    }

    /// An operator confirms that this incarnation, and every earlier one, has ended.
    pub fn confirm_off(&mut self, node: NodeId, incarnation: Incarnation) {
        self.confirmed_off.raise(node, incarnation);
    }
}
