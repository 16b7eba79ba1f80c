//! Phase 1 of a view: requests promises for a new term, and finds the highest view that the promises show.
//!
//! That view may have been committed, so the new one has to follow it. A quorum of promises cannot miss a committed
//! view, because any two quorums overlap.

use super::acceptor_state::ProposerRequest;
use super::event::SelfFence;
use super::named_configs::NamedConfigs;
use super::node::Node;
use super::proposer_state::{Leading, Preparing, Proposer};
use super::step::Step;
use super::trace::Trace;
use super::votes::Ballot;
use crate::base::limits::NODES_MAX;
use crate::base::{Incarnation, NodeId, NodeSet, Phase, Proposal, Term, View};
use crate::disk::Standing;
use crate::wire::Message;

impl Node {
    /// Begins a new term and requests promises from all living nodes.
    pub(super) fn prepare_now(&mut self, step: &mut Step<'_>) {
        let seen = self.acceptor.counter_seen().max(self.acceptor.promised().counter);
        // A counter overflow is unreachable in practice. This node would stop proposing.
        let Some(next) = seen.checked_add(1) else { return };
        let counter = if self.may_claim_qdisk() { next } else { next.max(self.counter_of_incarnations()) };
        let term = Term { counter, node: Some(self.me()), incarnation: self.incarnation };
        self.promise_term(term, step);
        step.trace(Trace::Proposing(term));
        let version = step.slot_changed();
        let keys_after = step.counters.op;
        self.disks.iter_mut().for_each(|disk| disk.read_keys_after(keys_after));
        step.send(self.peers.alive(), Message::Prepare { term });
        self.proposer = Proposer::Preparing(Preparing {
            term,
            since_ms: self.now_ms,
            version,
            keys_after,
            ballot: Ballot::default(),
            incarnations: [Incarnation::NONE; NODES_MAX],
            base: None,
            base_withdrawn: false,
        });
        self.answer(self.me(), ProposerRequest::Promise(term), step);
    }

    /// A term counter above any used before the nodes rebooted. Without a quorum disk those terms may all be forgotten,
    /// but incarnations increase monotonically.
    fn counter_of_incarnations(&self) -> u64 {
        self.hears().iter().map(|node| u64::from(self.incarnation_of(node).0)).max().unwrap_or(0) << 24
    }

    /// Counts a promise. `accepted`: the proposal that the acceptor had accepted before, with its `phase`.
    pub(super) fn promised_by(
        &mut self,
        from: NodeId,
        term: Term,
        accepted: Option<&Proposal>,
        phase: Phase,
        standing: Standing,
        step: &mut Step<'_>,
    ) {
        if let Some(proposal) = accepted.filter(|_| phase == Phase::Withdrawn) {
            self.record_withdrawn(proposal.view.id, step);
        }
        let shown = accepted.and_then(|proposal| self.acceptor.effective(proposal, phase)).copied();
        let incarnation = self.incarnation_of(from);
        if let Some(proposal) = accepted {
            self.acceptor.record_counter(proposal.view.id.term.counter);
        }
        let Proposer::Preparing(preparing) = &mut self.proposer else { return };
        if preparing.term != term {
            return;
        }
        self.peers.record_answer(from, preparing.since_ms);
        if standing.contains(Standing::GATE_OPEN) {
            self.peers.record_open_gate(from, step.counters.op);
        }
        preparing.ballot.add(from, standing.contains(Standing::WARM));
        preparing.incarnations[from.index()] = incarnation;
        preparing.base = higher(preparing.base, shown);
        step.progressed = true;
    }

    /// Handles the refusal of an acceptor that has promised a higher term or follows a living coordinator.
    pub(super) fn refused(&mut self, term: Term, promised: Term, step: &mut Step<'_>) {
        self.acceptor.record_counter(promised.counter);
        let own_term = match &self.proposer {
            Proposer::Idle => return,
            Proposer::Preparing(preparing) => preparing.term,
            Proposer::Leading(leading) => leading.term,
        };
        if own_term != term {
            return;
        }
        self.step_down(step);
        if promised <= term {
            // The acceptor follows a coordinator. If that one is dead, the acceptor will notice it within a heartbeat
            // or two. A view without the acceptor's promise would evict it.
            let heartbeat_ms = u64::from(self.settings.timing.heartbeat_ms);
            self.backoff_until_ms = self.now_ms + heartbeat_ms + step.draw(heartbeat_ms);
        }
    }

    /// Goes on to phase 2 once a quorum has promised, or gives up after a while.
    pub(super) fn poll_promises(&mut self, step: &mut Step<'_>) {
        let Proposer::Preparing(preparing) = self.proposer.clone() else { return };
        if self.acceptor.promised() != preparing.term || self.qdisk_shows_higher(preparing.term) {
            return self.step_down(step);
        }
        if preparing.base_withdrawn {
            // Only the highest view in the promises was kept, so there is none to fall back on.
            return self.prepare_now(step);
        }
        let mut ballot = preparing.ballot;
        ballot.qdisk = self.may_claim_qdisk() && self.qdisk.confirms(preparing.version, preparing.term);
        let unanswered = self.peers.alive().without(ballot.warm.union(ballot.cold));
        let overdue_ms = unanswered.iter().map(|node| self.answer_overdue_ms(node, preparing.since_ms));
        let waited_ms = overdue_ms.min().unwrap_or(self.now_ms - preparing.since_ms);
        // A member that does not promise is evicted, so wait for the full suspect time that it may stay silent.
        let patience_ms = self.suspect_ms() + self.slot_lag_ms();
        // The missing nodes may have turned out to be the stronger partition, or the network may have failed since.
        let since_ms = self.leaderless_since_ms.unwrap_or(preparing.since_ms);
        let may_go_on_without = waited_ms >= patience_ms && !self.must_give_head_start(since_ms, step);
        let isolated = self.poll_isolation(since_ms);
        if !isolated && self.has_won(&preparing, ballot) && (self.all_promised(ballot) || may_go_on_without) {
            let floor = self.counter_of_incarnations();
            if !ballot.qdisk && preparing.term.counter < floor {
                // The term was begun with the quorum disk and is won without it: see `prepare_now`.
                self.acceptor.record_counter(floor);
                return self.prepare_now(step);
            }
            return self.win_term(&preparing, ballot, step);
        }
        if waited_ms >= self.suspect_ms() + patience_ms {
            self.step_down(step);
        }
    }

    /// Has a quorum promised the term, this node included, and were the keys on all data disks read since it began?
    fn has_won(&self, preparing: &Preparing, ballot: Ballot) -> bool {
        let keys_read = self.disks.iter().all(|disk| disk.keys_op > preparing.keys_after && disk.usable());
        let first = preparing.base.is_none();
        // If the base changes to the staged configuration, a quorum of both configurations is needed.
        let config = preparing.base.filter(|base| self.changes_to_staged(base)).map_or(self.config, |base| base.config);
        let promised = ballot.warm.union(ballot.cold);
        keys_read && promised.contains(self.me()) && self.is_quorum_for(config, ballot, first)
    }

    /// Have all living nodes promised, and the quorum disk, if it can be used?
    fn all_promised(&self, ballot: Ballot) -> bool {
        let qdisk_answered = ballot.qdisk || !self.may_claim_qdisk();
        qdisk_answered && self.peers.alive().is_subset(ballot.warm.union(ballot.cold))
    }

    /// Does a slot on the quorum disk show the promise of a higher term?
    pub(super) fn qdisk_shows_higher(&self, term: Term) -> bool {
        self.qdisk.good_cycle.is_some_and(|cycle| cycle.promised > term)
    }

    /// The view that the first view of this term has to follow: the highest one in the promises and on the quorum disk.
    fn highest_view(&self, preparing: &Preparing) -> Option<View> {
        // This node may have read the slot of its earlier incarnation after its own promise was counted.
        let mut base = higher(preparing.base, self.acceptor.effective_own().copied());
        // The slots count even if the quorum does not include the disk. Choosing a higher base is always safe.
        for slot in self.settings.nodes.iter().filter_map(|node| self.peers.of(node).slot.as_ref()) {
            let shown =
                slot.accepted.as_ref().and_then(|proposal| self.acceptor.effective(proposal, slot.phase)).copied();
            base = higher(base, shown);
        }
        base
    }

    /// A quorum has promised the term: proposes its first view, unless the highest known view forbids it.
    fn win_term(&mut self, preparing: &Preparing, ballot: Ballot, step: &mut Step<'_>) {
        let base = self.highest_view(preparing);
        let joint = base.is_some_and(|base| self.changes_to_staged(&base));
        let ahead = base.filter(|base| !joint && base.config.version > self.config.version);
        if ahead.is_some() || (joint && !self.is_quorum_for(self.staged_config(), ballot, false)) {
            // The base may have been committed under a configuration that this node lacks, or in which it has no
            // quorum.
            if let Some(base) = ahead {
                self.configs_in_promises = Some((base.id, NamedConfigs::of(&base, Phase::Accepted)));
                step.trace(Trace::ConfigMissing(base.config));
            }
            return self.step_down(step);
        }
        if self.leaves() {
            // The request arrived after the term began. Another node will propose.
            return self.step_down(step);
        }
        if let Some(base) = base.filter(|base| !base.may_admit(self.me(), self.incarnation)) {
            self.step_down(step);
            if self.excluding_base.replace(base.id) == Some(base.id) {
                // Its proposer has had a whole term to take it back. Every successor has to follow it as well, and
                // none would try as long as this node does.
                return self.leave_or_self_fence(SelfFence::Excluded(base.id), base.id, step);
            }
            // `poll_membership` finds out whether the base was committed.
            return self.notice_exclusion(base.id, step);
        }
        let may_join = |node: &NodeId| {
            let incarnation = preparing.incarnations[node.index()];
            base.is_none_or(|base| base.may_admit(*node, incarnation)) && self.incarnation_of(*node) == incarnation
        };
        let members: NodeSet = ballot.warm.union(ballot.cold).iter().filter(may_join).collect();
        // If this node is among them, `propose` steps down.
        let requested_evictions = self.committed.map_or(NodeSet::EMPTY, |view| self.requested_evictions(&view));
        self.proposer = Proposer::Leading(Leading::new(preparing, base, joint, self.now_ms));
        self.propose(members.without(requested_evictions), ballot, step);
    }
}

/// The higher of two views.
fn higher(one: Option<View>, other: Option<View>) -> Option<View> {
    match (one, other) {
        (Some(one), Some(other)) => Some(if other.id > one.id { other } else { one }),
        (one, other) => one.or(other),
    }
}
