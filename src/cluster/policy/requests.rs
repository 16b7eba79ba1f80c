//! Requests to evict a member, by an operator or for a stalled disk, and requests to leave.
//!
//! A request to evict a member is part of every heartbeat of the node that received it. So it survives lost frames and
//! a change of the coordinator. It names one incarnation, and cannot evict a later one. A node that leaves requests its
//! own eviction. Requests only decide which node proposes the next view, and who is a member of it. That view needs the
//! same quorum as any other, and its victims are fenced and proven in the same way.

use super::stalls::Stalls;
use crate::base::{NodeId, NodeSet};
use crate::cluster::cx::Cx;
use crate::cluster::requests::RequestRefused;
use crate::cluster::rules::{departure, prospects, quorum};
use crate::cluster::state::State;
use crate::cluster::step::Step;
use crate::cluster::trace::Trace;
use crate::wire::EvictionRequest;

/// Timeout of an eviction request.
const REQUEST_MS: u64 = 30_000;
/// The time that the kernels get to recover from one fence before a request causes the next. At the start of a
/// recovery, a fence makes them forget its victim's journal, and so resets them (`drv::dlm::slots`).
const RECOVERY_MS: u64 = 2_000;

/// The requests of this node.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Requests {
    /// The member that the operator wants evicted, and when the request expires.
    fence: Option<(EvictionRequest, u64)>,
    stalls: Stalls,
    /// The member to evict for as long as its disk stalls.
    blocker: Option<EvictionRequest>,
    /// Both requests are held back, because the last fence has ended less than `RECOVERY_MS` ago.
    awaits_recovery: bool,
}

impl Requests {
    /// May this node request the eviction of `node` now? Returns the incarnation that would be evicted.
    pub fn may_fence(&self, cx: &Cx, state: &State, node: NodeId) -> Result<EvictionRequest, RequestRefused> {
        if !cx.settings.nodes.contains(node) {
            return Err(RequestRefused::Unknown);
        }
        if node == cx.me() {
            return Err(RequestRefused::Myself);
        }
        self.may_go(cx, state, node)
    }

    /// The incarnation of this member, if the remaining ones would keep quorum.
    pub fn may_go(&self, cx: &Cx, state: &State, node: NodeId) -> Result<EvictionRequest, RequestRefused> {
        if state.member.is_leaving() {
            return Err(RequestRefused::Leaving);
        }
        if let Some((pending, _)) = self.fence.filter(|(pending, _)| pending.node != node) {
            return Err(RequestRefused::Pending(pending.node));
        }
        let view = state.member.joined(cx).ok_or(RequestRefused::NotActive)?;
        // A second member without its disk shares the first one's wait for queued writes. A silent member is what an
        // inactive view may be waiting for.
        let is_silent = !state.peers.silent(NodeSet::of(node)).is_empty();
        if !state.member.is_active() && !state.peers.of(node).is_blocking() && !is_silent {
            return Err(RequestRefused::NotActive);
        }
        if !view.members.contains(node) {
            return Err(RequestRefused::NotMember);
        }
        let (have, need) = (quorum::votes_without(cx, state, view, NodeSet::of(node)), cx.quorum());
        if have < need {
            return Err(RequestRefused::Votes { have, need });
        }
        // A fence does not ask this: it may be what ends the impediment.
        if node == cx.me() {
            prospects::may_leave(cx, state, view)?;
        }
        Ok(EvictionRequest { node, incarnation: view.incarnations.of(node) })
    }

    /// Takes a request to evict a member, unless `may_fence` refuses it.
    pub fn request_fence(&mut self, cx: &Cx, state: &State, node: NodeId, step: &mut Step<'_>) {
        if let Ok(request) = self.may_fence(cx, state, node) {
            self.fence = Some((request, cx.now_ms + REQUEST_MS));
            step.heartbeat_now = true;
            step.trace(Trace::FenceRequested(node, request.incarnation));
        }
    }

    /// Drops the request, because this node leaves.
    pub fn cancel(&mut self) {
        self.fence = None;
    }

    /// Makes and drops the requests that are due.
    pub fn poll(&mut self, cx: &Cx, state: &State, step: &mut Step<'_>) {
        self.awaits_recovery = cx.now_ms < state.departures.last_fence_ms() + RECOVERY_MS;
        self.poll_fence(cx, state, step);
        self.poll_blocker(cx, state, step);
    }

    /// Chooses among the members that have been blocking for too long.
    fn poll_blocker(&mut self, cx: &Cx, state: &State, step: &mut Step<'_>) {
        let overdue = self.stalls.poll(cx, state);
        // A coordinator without its disk could not fence the others, so they wait until it is overdue too.
        let coordinator = state.member.coordinator().filter(|node| state.peers.of(*node).is_blocking());
        let overdue = if coordinator.is_none_or(|node| overdue.contains(node)) { overdue } else { NodeSet::EMPTY };
        let first = coordinator.filter(|node| overdue.contains(*node));
        let blocker = first.into_iter().chain(overdue.iter()).find_map(|it| self.may_fence(cx, state, it).ok());
        if blocker == self.blocker {
            return;
        }
        self.blocker = blocker;
        step.heartbeat_now = true;
        if let Some(request) = blocker {
            step.trace(Trace::FencingBlocker(request.node));
        }
    }

    /// Drops the operator's request once it has completed or expired.
    fn poll_fence(&mut self, cx: &Cx, state: &State, step: &mut Step<'_>) {
        let Some((request, until_ms)) = self.fence else { return };
        let done = !state.member.committed().is_some_and(|view| view.has_member(request.node, request.incarnation));
        if done || cx.now_ms >= until_ms {
            self.fence = None;
        }
        if !done && cx.now_ms >= until_ms {
            step.trace(Trace::FenceNotDone(request.node));
        }
    }

    /// The member whose eviction this node wants.
    pub fn wish(&self, cx: &Cx) -> Option<EvictionRequest> {
        if self.awaits_recovery {
            return None;
        }
        self.fence.map(|(request, _)| request).or(self.blocker).filter(|request| request.node != cx.me())
    }

    /// The members that the next view evicts by request. Requests are taken in the order of their senders' ids, as long
    /// as the remaining members have quorum. A member that is evicted cannot evict others.
    pub fn evictions(&self, cx: &Cx, state: &State) -> NodeSet {
        let Some(view) = state.member.committed() else { return NodeSet::EMPTY };
        let mut evicted = NodeSet::EMPTY;
        for by in view.members.intersection(state.peers.reachable()).iter() {
            let request = match by == cx.me() {
                true => departure::request(cx, state, self.wish(cx)),
                false => state.peers.of(by).eviction_request(),
            };
            let Some(EvictionRequest { node, incarnation }) = request else { continue };
            if !view.has_member(node, incarnation) || (evicted.contains(by) && node != by) {
                continue;
            }
            let next = evicted.union(NodeSet::of(node));
            if quorum::votes_without(cx, state, view, next) >= cx.quorum() {
                evicted = next;
            }
        }
        evicted
    }
}
