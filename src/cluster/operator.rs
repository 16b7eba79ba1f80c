//! Requests of an operator: evict a member, leave, or confirm that a machine is off.
//!
//! A request to evict a member is part of every heartbeat of the node that received it. So it survives lost frames and
//! a change of the coordinator. It names one incarnation, and cannot evict a later one. A node that leaves requests its
//! own eviction. Requests only decide which node proposes the next view, and who is a member of it. That view needs the
//! same quorum as any other, and its victims are fenced and proven in the same way.

use heapless::Vec;

use super::event::{Action, SelfFence};
use super::node::Node;
use super::requests::{DEPARTURES_MAX, Departure, DepartureReason, OperatorRequest, RequestRefused};
use super::step::Step;
use super::trace::Trace;
use super::votes::{quorum, votes_of};
use crate::base::{Incarnation, NodeId, NodeSet, Phase, View, ViewId};
use crate::disk::Standing;
use crate::wire::EvictionRequest;

/// Timeout of an eviction request.
const REQUEST_MS: u64 = 30_000;

impl Node {
    /// May this node request the eviction of `node` now? Returns the incarnation that would be evicted.
    ///
    /// # Errors
    /// The reason why not.
    pub fn may_fence(&self, node: NodeId) -> Result<EvictionRequest, RequestRefused> {
        if !self.settings.nodes.contains(node) {
            return Err(RequestRefused::Unknown);
        }
        if node == self.me() {
            return Err(RequestRefused::Myself);
        }
        self.check_departure(node)
    }

    /// May this node leave now, so that the remaining members keep quorum?
    ///
    /// # Errors
    /// The reason why not.
    pub fn may_leave(&self) -> Result<(), RequestRefused> {
        self.check_departure(self.me()).map(|_| ())
    }

    /// The incarnation of this member, if the remaining ones would keep quorum.
    fn check_departure(&self, node: NodeId) -> Result<EvictionRequest, RequestRefused> {
        match self.request {
            OperatorRequest::Leave => return Err(RequestRefused::Leaving),
            OperatorRequest::Fence(request, _) if request.node != node => {
                return Err(RequestRefused::Pending(request.node));
            }
            OperatorRequest::None | OperatorRequest::Fence(..) => {}
        }
        let Some((view, _)) = self.followed().filter(|_| self.committed_phase == Phase::Released) else {
            return Err(RequestRefused::NotReleased);
        };
        if !view.members.contains(node) {
            return Err(RequestRefused::NotMember);
        }
        let have = self.votes_without(view, NodeSet::of(node));
        let need = quorum(&self.settings);
        if have < need {
            return Err(RequestRefused::Votes { have, need });
        }
        Ok(EvictionRequest { node, incarnation: view.incarnations.of(node) })
    }

    /// May an operator confirm on this node that the machine of `node` is off?
    ///
    /// Any node accepts the confirmation for the owner of a lost slot on the quorum disk. For a victim only the
    /// coordinator accepts it, and only where no disk can prove the fence: while waiting for watchdogs to fire, or
    /// while a REGISTER that a view ordered, or an abort on NVMe, may still be in flight.
    ///
    /// # Errors
    /// The reason why not.
    pub fn may_acknowledge(&self, node: NodeId) -> Result<EvictionRequest, RequestRefused> {
        if !self.settings.nodes.contains(node) {
            return Err(RequestRefused::Unknown);
        }
        if self.slot_is_lost(node) {
            // The slot may be intact but signed with the key of the peer's configuration.
            if self.peers.of(node).foreign_config.is_some() {
                return Err(RequestRefused::Runs);
            }
            return Ok(EvictionRequest { node, incarnation: self.peers.of(node).known });
        }
        let Some(view) = self.led_view() else {
            return Err(RequestRefused::NotCoordinator(self.coordinator().filter(|other| *other != self.me())));
        };
        let incarnation = view.incarnations.of(node);
        let by_watchdog = self.settings.watchdog().is_some() && self.victims_running(&view).contains(node);
        let unprovable = view.victims.intersection(view.reregister).union(self.unprovable_aborts(&view));
        let awaited = by_watchdog || unprovable.contains(node);
        if self.committed_phase == Phase::Released || !awaited || incarnation == Incarnation::NONE {
            return Err(RequestRefused::NotAwaited);
        }
        Ok(EvictionRequest { node, incarnation })
    }

    /// An operator confirms that the evicted incarnation of this node, and every earlier one, has ended.
    pub(super) fn acknowledge(&mut self, node: NodeId, step: &mut Step<'_>) {
        let Ok(EvictionRequest { node, incarnation }) = self.may_acknowledge(node) else { return };
        step.progressed = true;
        if self.slot_is_lost(node) {
            // This confirms only that no promise of the node is lost. Its machine does not count as fenced.
            return self.presume_no_promise(node);
        }
        self.vouched.raise(node, incarnation);
        step.trace(Trace::VouchedFor(node, incarnation));
    }

    /// Has an operator confirmed that the incarnation which the view evicts has ended?
    pub(super) fn is_vouched(&self, view: &View, node: NodeId) -> bool {
        let condemned = view.incarnations.of(node);
        condemned != Incarnation::NONE && self.vouched.of(node) >= condemned
    }

    /// Handles a request to evict a member. Ignores one that `may_fence` refuses.
    pub(super) fn request_fence(&mut self, node: NodeId, step: &mut Step<'_>) {
        if let Ok(request) = self.may_fence(node) {
            self.request = OperatorRequest::Fence(request, self.now_ms + REQUEST_MS);
            step.heartbeat_now = true;
            step.trace(Trace::FenceRequested(node, request.incarnation));
        }
    }

    /// Handles the request to leave. The caller has made sure that nothing on this machine can write to the shared
    /// disks any more. From now on this node begins no command to a data disk. The other members remove its key.
    pub(super) fn request_leave(&mut self, step: &mut Step<'_>) {
        if !self.leaves() {
            self.request = OperatorRequest::Leave;
            step.heartbeat_now = true;
            step.trace(Trace::Leaving);
        }
    }

    /// Is this node leaving the cluster?
    pub(super) fn leaves(&self) -> bool {
        self.request == OperatorRequest::Leave
    }

    /// Drops an eviction request once it has completed or expired.
    pub(super) fn poll_requests(&mut self, step: &mut Step<'_>) {
        let OperatorRequest::Fence(request, until_ms) = self.request else { return };
        let done = !self.committed.is_some_and(|view| view.has_member(request.node, request.incarnation));
        if done || self.now_ms >= until_ms {
            self.request = OperatorRequest::None;
        }
        if !done && self.now_ms >= until_ms {
            step.trace(Trace::FenceNotDone(request.node));
        }
    }

    /// The request in this node's heartbeats. A node that leaves requests its own eviction only once it has no command
    /// to a data disk in flight, since a late REGISTER would bring back the key that the others have removed.
    pub(super) fn eviction_request(&self) -> Option<EvictionRequest> {
        match self.request {
            OperatorRequest::None => None,
            OperatorRequest::Fence(request, _) => Some(request),
            OperatorRequest::Leave if self.disks_are_quiet() => {
                Some(EvictionRequest { node: self.me(), incarnation: self.incarnation })
            }
            OperatorRequest::Leave => None,
        }
    }

    /// True if this node has no data disk command in flight.
    fn disks_are_quiet(&self) -> bool {
        self.disks.iter().all(|disk| disk.in_flight.is_none())
    }

    /// The current eviction request of this node or of a live peer.
    fn request_of(&self, node: NodeId) -> Option<EvictionRequest> {
        if node == self.me() {
            return self.eviction_request();
        }
        let peer = self.peers.of(node);
        peer.heartbeat.filter(|_| self.peers.is_alive(node)).and_then(|heartbeat| heartbeat.eviction_request)
    }

    /// The members that the next view evicts by request. Requests are taken in the order of their senders' ids, as long
    /// as the remaining members have quorum. A member that is evicted cannot evict others.
    pub(super) fn requested_evictions(&self, view: &View) -> NodeSet {
        let mut evicted = NodeSet::EMPTY;
        for by in view.members.iter() {
            let Some(request) = self.request_of(by) else { continue };
            if !view.has_member(request.node, request.incarnation) || (evicted.contains(by) && request.node != by) {
                continue;
            }
            let next = evicted.union(NodeSet::of(request.node));
            if self.votes_without(view, next) >= quorum(&self.settings) {
                evicted = next;
            }
        }
        evicted
    }

    /// The votes that are present without the `evicted` members. Those of the quorum disk count if one of the remaining
    /// members may claim them.
    pub(super) fn votes_without(&self, view: &View, evicted: NodeSet) -> u32 {
        let remaining = view.members.intersection(self.hears()).without(evicted);
        let claimed_here = !evicted.contains(self.me()) && self.may_claim_qdisk();
        let may_claim = |node: NodeId| self.peers.of(node).standing().contains(Standing::QDISK_OK | Standing::SCORE_OK);
        let claimable = claimed_here || (self.qdisk_adopted() && remaining.iter().any(may_claim));
        let qdisk = self.settings.qdisk.filter(|_| claimable).map_or(0, |qdisk| u32::from(qdisk.votes));
        votes_of(&self.settings, remaining) + qdisk
    }

    /// A view excludes this node. If it was about to leave, it has now left. Any other node resets itself.
    pub(super) fn leave_or_self_fence(&mut self, reason: SelfFence, view: ViewId, step: &mut Step<'_>) {
        if !self.leaves() || !self.disks_are_quiet() {
            return self.self_fence(reason, step);
        }
        self.left = Some(view);
        step.trace(Trace::Left(view));
        step.end_with(Action::Left(view));
    }

    /// Has this incarnation ended, by a self-fence or by leaving?
    pub(super) fn is_over(&self) -> bool {
        self.self_fenced.is_some() || self.left.is_some()
    }

    /// Records the members of `old` that are missing from its successor `new`, each with the reason.
    pub(super) fn record_departures(&mut self, old: &View, new: &View) {
        for node in old.members.iter() {
            let incarnation = old.incarnations.of(node);
            if new.has_member(node, incarnation) {
                continue;
            }
            if self.departures.is_full() {
                self.departures.remove(0);
            }
            let reason = self.departure_reason(new, EvictionRequest { node, incarnation });
            // Cannot fail: room was just made.
            let _ = self.departures.push(Departure {
                node,
                incarnation,
                view: new.id,
                reason,
                since_ms: self.now_ms,
                released_ms: None,
                forgiven: false,
            });
        }
    }

    /// Why the incarnation `gone` is not in the view `new`. `gone` is also the request that would have evicted it.
    pub(super) fn departure_reason(&self, new: &View, gone: EvictionRequest) -> DepartureReason {
        let last_request_of = |by: NodeId| {
            let heard = self.peers.of(by).heartbeat.and_then(|heartbeat| heartbeat.eviction_request);
            if by == self.me() { self.eviction_request() } else { heard }
        };
        if last_request_of(gone.node) == Some(gone) {
            return DepartureReason::Left;
        }
        match self.settings.nodes.iter().find(|by| last_request_of(*by) == Some(gone)) {
            Some(by) => DepartureReason::Requested(by),
            None if new.members.contains(gone.node) => DepartureReason::Rebooted,
            None => DepartureReason::Lost,
        }
    }

    /// Records that the members evicted until now are fenced, because the committed view is released.
    pub(super) fn record_fenced(&mut self) {
        let now_ms = self.now_ms;
        for departure in self.departures.iter_mut().filter(|departure| departure.released_ms.is_none()) {
            departure.released_ms = Some(now_ms);
        }
    }

    /// The last incarnations that were evicted or have left, oldest first.
    pub fn departures(&self) -> &Vec<Departure, DEPARTURES_MAX> {
        &self.departures
    }
}
