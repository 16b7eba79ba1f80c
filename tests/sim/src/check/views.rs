//! I1 and I2: one history of views, and at most one holder of the quorum. A4: no activation before every member has
//! stopped the work of older views.

use std::collections::{BTreeMap, BTreeSet};

use quorate::base::directives::Amendment;
use quorate::base::{ConfigStamp, NodeId, NodeSet, Phase, Proposal, View, ViewId};
use quorate::cluster::Settings;
use quorate::disk::SlotRead;

use super::{Checker, IncarnationId};
use crate::queue::Micros;

/// The observed state of one view.
#[derive(Debug, Clone)]
pub struct Known {
    /// The view.
    pub view: View,
    /// When the view was first observed. If all nodes that knew the history lost it, a later history may start from
    /// lower numbers, so the checkers order views by this time and not by their names.
    pub seen: Micros,
    /// Nodes that said they accepted the view, in an incarnation that had promised its term or had been a member
    /// before; and when they last said so.
    pub accepted: BTreeMap<NodeId, Micros>,
    /// Nodes among them that had been members of a committed view in that incarnation.
    pub warm: NodeSet,
    /// Every incarnation that accepted it, including the proposer's.
    pub incarnations: BTreeSet<IncarnationId>,
    /// The proposer's slot with this view reached the qdisk.
    pub on_qdisk: bool,
    /// After that write, the proposer read the qdisk and found no higher term.
    pub qdisk_agrees: bool,
    /// When a node first called the view committed.
    pub committed: Option<Micros>,
    /// When the coordinator last removed a key under this view.
    pub fenced: Micros,
    /// When the coordinator activated the view.
    pub active: Option<Micros>,
    /// The proposer abandoned the view.
    pub abandoned: bool,
    /// An operator gave up the lost slot of its proposer, which may have been the qdisk's only record of it.
    pub given_up: bool,
    /// The configuration of the view that this one is based on.
    pub base: Option<ConfigStamp>,
    /// The view that this one is based on.
    pub parent: Option<ViewId>,
    /// The request about services that this view carries out.
    pub amendment: Option<Amendment>,
}

/// The sum of the votes of these nodes.
fn votes_of(settings: &Settings, nodes: impl Iterator<Item = NodeId>) -> u32 {
    nodes.map(|node| u32::from(settings.votes[node.index()])).sum()
}

fn quorum(settings: &Settings) -> u32 {
    let nodes: u32 = settings.votes.iter().map(|&votes| u32::from(votes)).sum();
    (nodes + settings.qdisk.map_or(0, |qdisk| u32::from(qdisk.votes))) / 2 + 1
}

impl Known {
    /// Whether this view is newer than the other.
    pub fn is_after(&self, other: &Known) -> bool {
        (self.seen, self.view.id) > (other.seen, other.view.id)
    }
}

impl Checker {
    /// A message or slot mentions a view.
    pub fn view_seen(&mut self, now: Micros, view: &View) {
        if self.views.contains_key(&view.id) {
            let known = &self.views[&view.id].view;
            if known != view {
                let text = format!("two different views are called {}:\n    {known:?}\n    {view:?}", view.id);
                self.fail("I1", now, text);
            }
            return;
        }
        let coordinator = view.coordinator().map(|node| (node, view.id.term.incarnation));
        let warm = coordinator.filter(|who| self.remembers(*who));
        let known = Known {
            view: *view,
            seen: now,
            accepted: coordinator.map(|(node, _)| (node, now)).into_iter().collect(),
            warm: warm.map_or(NodeSet::EMPTY, |(node, _)| NodeSet::of(node)),
            incarnations: view.id.term.node.map(|node| (node, view.id.term.incarnation)).into_iter().collect(),
            on_qdisk: false,
            qdisk_agrees: false,
            fenced: 0,
            committed: None,
            active: None,
            abandoned: false,
            given_up: false,
            base: None,
            parent: None,
            amendment: None,
        };
        self.views.insert(view.id, known);
    }

    /// Whether this incarnation has been a member of a committed view.
    pub(super) fn remembers(&self, who: IncarnationId) -> bool {
        self.views.values().any(|known| known.committed.is_some() && known.view.has_member(who.0, who.1))
    }

    /// A message or slot mentions a proposal and its phase.
    pub fn proposal_seen(&mut self, now: Micros, proposal: &Proposal, phase: Phase) {
        self.view_seen(now, &proposal.view);
        if let Some(base) = &proposal.base {
            self.view_seen(now, base);
            self.check_descent(now, base, &proposal.view);
            let known = self.views.get_mut(&proposal.view.id).expect("just seen");
            // A restored coordinator can give the name of a committed view to another proposal.
            if known.committed.is_none() || known.view == proposal.view {
                (known.base, known.parent) = (Some(base.config), Some(base.id));
                known.amendment = proposal.view.directives.last.filter(|last| base.directives.last != Some(*last));
            }
        }
        if phase == Phase::Abandoned {
            self.abandoned(now, proposal.view.id);
        }
        if phase >= Phase::Committed {
            self.committed(now, &proposal.view);
        }
    }

    /// A proposer abandoned a view.
    pub fn abandoned(&mut self, now: Micros, id: ViewId) {
        let Some(known) = self.views.get_mut(&id) else { return };
        known.abandoned = true;
        if known.committed.is_some() {
            self.fail("I1", now, format!("view {id} is committed, and now abandoned"));
        }
    }

    /// A node learns that a view was abandoned. From then on the view no longer justifies a reset.
    pub fn learned_abandoned(&mut self, who: IncarnationId, id: ViewId) {
        self.learned_abandoned.insert((who, id));
    }

    /// The settings by which a view of this configuration is judged.
    pub(crate) fn settings_of(&self, config: ConfigStamp) -> &Settings {
        self.configs.get(&(config.version, config.digest)).unwrap_or(&self.settings)
    }

    /// The operator, or a view without the qdisk's votes, adopts this qdisk.
    pub fn qdisk_adopted(&mut self, uuid: u128) {
        self.adopted.insert(uuid);
    }

    /// An operator has a lost slot replaced by one without promises. A view that this node committed with the qdisk's
    /// votes is then unknown to the next one with them, as in the gap B4, unless the other slots show it or a later
    /// one: `elsewhere` is their highest.
    pub fn slot_given_up(&mut self, node: NodeId, elsewhere: Option<ViewId>) {
        let recorded = |Known { view, .. }: &&mut Known| {
            view.holds_qdisk && view.coordinator() == Some(node) && Some(view.id) > elsewhere
        };
        self.views.values_mut().filter(recorded).for_each(|known| known.given_up = true);
    }

    /// A node treats this view as committed.
    pub fn committed(&mut self, now: Micros, view: &View) {
        self.view_seen(now, view);
        // A machine that was restored from a snapshot may adopt a disk by a view whose name is known already.
        if !view.holds_qdisk {
            self.qdisk_adopted(view.qdisk_uuid);
        }
        let known = &self.views[&view.id];
        if known.committed.is_some() {
            return;
        }
        let now_active = self.settings_of(view.config);
        // The first view of a configuration needs the agreement of the previous configuration as well.
        let first = |other: &Known| other.committed.is_none() || other.view.config != view.config;
        let goes_over = view.config_before != ConfigStamp::NONE;
        let before = self.settings_of(view.config_before);
        let base_is_other = known.base.is_some_and(|base| base != view.config);
        let judged = match self.is_committed(known, now_active) {
            Ok(()) if base_is_other && !goes_over && self.views.values().all(first) => Err((
                "CONFIG",
                format!("as the first view of configuration {}, without naming the previous one", view.config),
            )),
            Ok(()) if goes_over && self.views.values().all(first) => self.is_committed(known, before),
            judged => judged,
        };
        if let Err((checker, text)) = judged {
            self.fail(checker, now, format!("view {} is treated as committed {text}", view.id));
        }
        self.views.get_mut(&view.id).expect("just seen").committed = Some(now);
        if self.latest.is_none_or(|latest| self.views[&view.id].is_after(&self.views[&latest])) {
            self.latest = Some(view.id);
        }
        self.ordered_again(view);
    }

    /// Whether enough votes really support the view, judged by what nodes said and what the qdisk holds.
    fn is_committed(&self, known: &Known, settings: &Settings) -> Result<(), (&'static str, String)> {
        let view = &known.view;
        let (quorum, nodes) = (quorum(settings), votes_of(settings, known.accepted.keys().copied()));
        let qdisk = settings.qdisk.filter(|_| view.holds_qdisk).map_or(0, |qdisk| u32::from(qdisk.votes));
        if view.holds_qdisk && !known.qdisk_agrees {
            return Err(("I2", "with the qdisk's votes, although the qdisk did not confirm it".to_string()));
        }
        if nodes + qdisk < quorum {
            let who: Vec<&NodeId> = known.accepted.keys().collect();
            return Err(("I2", format!("with {} of {quorum} votes, accepted by {who:?}", nodes + qdisk)));
        }
        if known.abandoned {
            return Err(("I1", "although it was abandoned".to_string()));
        }
        let voting = settings.nodes.iter().filter(|node| settings.votes[node.index()] > 0);
        let everybody = voting.clone().all(|node| known.accepted.contains_key(&node));
        let warm = votes_of(settings, known.warm.iter());
        if self.settings.qdisk.is_some() && !view.holds_qdisk && warm < quorum && !everybody {
            return Err((
                "I1",
                format!("without the qdisk using cold votes: {warm} of {quorum} required votes are warm"),
            ));
        }
        let first = self.views.values().all(|other| other.committed.is_none());
        // A majority may complete a view whose proposal began when all nodes were present.
        let came = |node: NodeId| {
            self.promised.keys().any(|who| who.0 == node) || self.views.keys().any(|id| id.term.node == Some(node))
        };
        if self.settings.wait_for_all && first && !everybody && !voting.clone().all(came) {
            return Err(("I1", "as the very first view, before all nodes had joined".to_string()));
        }
        if view.holds_qdisk && !self.adopted.contains(&view.qdisk_uuid) {
            return Err(("D4", "with the votes of a qdisk that was never adopted".to_string()));
        }
        if let Some(node) = self.forgets(known) {
            return Err(("I1", format!("although it ignores earlier evicted incarnations of {node}")));
        }
        // Without the qdisk, only the clocks order the views of nodes that have all rebooted.
        if !self.clocks_set_back.is_empty() && !view.holds_qdisk {
            return Ok(());
        }
        let is_ignored =
            |newer: &&Known| !self.is_behind_a_gap(newer, known) && !self.are_rival_histories(view, &newer.view);
        match self.overtaken_by(known).find(is_ignored) {
            Some(newer) => Err(("I1", format!("although it was proposed after the activation of {}", newer.view.id))),
            None => Ok(()),
        }
    }

    /// The views with a higher name that were active before this one was proposed.
    fn overtaken_by<'a>(&'a self, known: &'a Known) -> impl Iterator<Item = &'a Known> {
        let before = self.active().filter(|other| other.active.is_some_and(|active| active < known.seen));
        before.filter(|other| other.view.id > known.view.id && !other.given_up)
    }

    /// The known gap B4: a view without the configured qdisk, or with another one, is unknown to the next view that has
    /// the qdisk, and to its successors. Only the clock orders the two then. The gap hides no view that is activated
    /// later on the same qdisk.
    fn is_behind_a_gap(&self, newer: &Known, known: &Known) -> bool {
        let hides = |gap: &Known| {
            let elsewhere = |other: &Known| !other.view.holds_qdisk || other.view.qdisk_uuid != gap.view.qdisk_uuid;
            (gap.committed.is_some() || gap.view.id == known.view.id)
                && gap.view.holds_qdisk
                && self.overtaken_by(gap).next().is_some_and(elsewhere)
                && (newer.active < Some(gap.seen) || elsewhere(newer))
        };
        self.settings.qdisk.is_some() && self.views.values().any(hides)
    }

    /// A documented limit: without a qdisk, nodes that boot from images of different age may each begin a history under
    /// their own votes. These quorums need not overlap, and only the keys on the data disks decide between them.
    fn are_rival_histories(&self, one: &View, other: &View) -> bool {
        let root = |view: &View| self.ancestors(view.id).last().map(|known| known.view.id);
        let votes = |view: &View| self.settings_of(view.config).votes;
        self.settings.qdisk.is_none() && votes(one) != votes(other) && root(one) != root(other)
    }

    /// Finds a node for which an earlier active view knows a higher incarnation, or evicts the one that is a member
    /// here. Only views that the proposer accepted in the same incarnation count: a reboot may have erased the others.
    fn forgets(&self, known: &Known) -> Option<NodeId> {
        let view = &known.view;
        let proposer = view.id.term.node.map(|node| (node, view.id.term.incarnation))?;
        let mut before = self.active().filter(|other| {
            other.incarnations.contains(&proposer) && other.active.is_some_and(|active| active < known.seen)
        });
        let forgets = |older: &View, node: NodeId| {
            let who = view.incarnations.of(node);
            who < older.incarnations.of(node) || (view.members.contains(node) && older.evicts(node, who))
        };
        before.find_map(|older| self.settings.nodes.iter().find(|node| forgets(&older.view, *node)))
    }

    /// Whether the coordinator, after the last fence and before the activation, checked that no newer view had replaced
    /// this one.
    fn check_fresh(&self, known: &Known) -> Result<(), String> {
        let since = known.fenced.max(known.committed.unwrap_or(0));
        let looked = self.looked.get(&known.view.id.term);
        if known.view.holds_qdisk && looked.is_none_or(|began| *began < since) {
            return Err(format!(
                "the last read of the qdisk began at {looked:?} us, but the last fence was at {since} us"
            ));
        }
        let acceptors = known.accepted.iter().filter(|(_, at)| **at >= since).map(|(node, _)| *node);
        let coordinator = known.view.coordinator().filter(|node| known.accepted.get(node).is_none_or(|at| *at < since));
        let settings = self.settings_of(known.view.config);
        let qdisk = settings.qdisk.filter(|_| known.view.holds_qdisk).map_or(0, |qdisk| u32::from(qdisk.votes));
        let (votes, quorum) = (votes_of(settings, acceptors.chain(coordinator)) + qdisk, quorum(settings));
        if votes < quorum {
            Err(format!("only {votes} of {quorum} votes confirmed the view since {since} us"))
        } else {
            Ok(())
        }
    }

    /// A node names the highest committed view that it knows.
    pub fn names_committed(&mut self, now: Micros, who: IncarnationId, id: ViewId) {
        let last = self.reported_committed.entry(who).or_insert(ViewId::ZERO);
        if id < *last {
            let text = format!("node {} went back from committed view {last} to {id}", who.0);
            self.fail("I1", now, text);
        } else {
            *last = id;
        }
    }

    /// A member reports that it has stopped the work of views older than this one.
    pub fn acknowledged(&mut self, now: Micros, who: IncarnationId, id: ViewId) {
        if self.views.get(&id).is_some_and(|known| known.committed.is_none()) {
            let text =
                format!("node {} stopped the work of views older than {id}, which is not known to be committed", who.0);
            return self.fail("A4", now, text);
        }
        if self.views.get(&id).is_some_and(|known| known.view.has_member(who.0, who.1)) {
            let record = self.incarnations.entry(who).or_default();
            record.acknowledged = record.acknowledged.max(Some(id));
        }
    }

    /// The coordinator announces the activation of its view. Every guarantee of an activation is checked here.
    pub fn activated_by(&mut self, now: Micros, coordinator: IncarnationId, view: &View) {
        self.committed(now, view);
        if self.views[&view.id].active.is_some() && self.views[&view.id].view == *view {
            return;
        }
        // A later view counts too. A member can be in one already if old images give a second quorum.
        let acknowledged = |node| self.incarnations.get(&(node, view.incarnations.of(node)))?.acknowledged;
        let is_silent = |node: &NodeId| Some(*node) != view.coordinator() && acknowledged(*node) < Some(view.id);
        let silent: NodeSet = view.members.iter().filter(is_silent).collect();
        if !silent.is_empty() {
            self.fail(
                "A4",
                now,
                format!("view {} is active, but {silent} did not stop the work of older views", view.id),
            );
        }
        if let Err(text) = self.check_fresh(&self.views[&view.id]) {
            self.fail("I2", now, format!("view {} is activated without a leadership check: {text}", view.id));
        }
        self.check_proof(now, coordinator, view);
        let known = self.views.get_mut(&view.id).expect("just seen");
        // After a restore from a snapshot, a coordinator may have used the same name for another view.
        if known.view != *view {
            known.seen = now;
            self.active.retain(|(_, id)| *id != view.id);
        }
        (known.view, known.active) = (*view, Some(now));
        self.active.push((now, view.id));
    }

    /// A read of the qdisk that began at `began` returned these slots to a node. The node's own slot was on the disk
    /// before the read began: no other node writes it, and a node has one command in flight.
    pub fn qdisk_read(&mut self, now: Micros, began: Micros, who: IncarnationId, slots: &[SlotRead]) {
        for slot in slots.iter().filter_map(SlotRead::valid) {
            match (&slot.accepted, slot.phase) {
                (Some(proposal), Phase::Abandoned) => {
                    self.learned_abandoned(who, proposal.view.id);
                    if let Some(base) = proposal.base.filter(|base| base.evicts(who.0, who.1)) {
                        self.shown.entry((who, base.id)).or_insert(now);
                    }
                }
                (Some(proposal), Phase::Accepted) if proposal.view.evicts(who.0, who.1) => {
                    self.shown.entry((who, proposal.view.id)).or_insert(now);
                }
                _ => {}
            }
        }
        let Some(own) = slots[who.0.index()].valid() else { return };
        let term = own.promised;
        if own.incarnation != who.1 || term.node != Some(who.0) || term.incarnation != who.1 {
            return;
        }
        // A node that was removed has no term any more. The reader runs the configuration of its last committed view.
        let latest = own.accepted.as_ref().and_then(|proposal| self.views.get(&proposal.view.id));
        let running = latest.map(|known| known.base.filter(|_| known.committed.is_none()).unwrap_or(known.view.config));
        let nodes = running.map_or(&self.settings, |config| self.settings_of(config)).nodes;
        let agrees = nodes.without(NodeSet::of(who.0)).iter().all(|node| match &slots[node.index()] {
            SlotRead::Valid(slot) => slot.promised <= term,
            SlotRead::Empty => true,
            SlotRead::Unreadable => false,
        });
        if !agrees {
            return;
        }
        self.looked.insert(term, began);
        let accepted = own.accepted.as_ref().filter(|proposal| proposal.view.id.term == term);
        if let Some(known) = accepted.and_then(|proposal| self.views.get_mut(&proposal.view.id)) {
            known.qdisk_agrees |= known.on_qdisk;
        }
    }
}
