//! Changes the configuration of a running cluster: see docs/PROTOCOL.md, "Changing the configuration of a running
//! cluster".
//!
//! A node counts votes by `settings`, the configuration of the highest committed view that it knows. It may have a
//! later one staged. The first view under the later one needs a quorum of the votes of both. A node that learns that
//! this view is committed counts by the later configuration from then on.

use super::event::Settings;
use super::named_configs::NamedConfigs;
use super::node::Node;
use super::step::Step;
use super::trace::Trace;
use super::votes::{Ballot, is_quorum, needs_cold_votes_for_eviction, needs_cold_votes_for_view};
use crate::base::{ConfigStamp, NodeId, NodeSet, Phase, View};
use crate::disk::Standing;
use crate::wire::Message;

impl Settings {
    /// Can a running node change from these settings to `next`? Nodes, votes and timing may differ, but nothing that is
    /// tied to a device, a reservation key or an earlier promise.
    pub fn may_become(&self, next: &Settings, me: NodeId) -> bool {
        let watchdog = self.fencing.watchdog.is_some();
        // A watchdog lease depends on every configured node, so changing these needs a reboot.
        let same_voters = (self.nodes, self.votes, self.timing) == (next.nodes, next.votes, next.timing);
        next.config_version > self.config_version
            && next.nodes.contains(me)
            && self.cluster == next.cluster
            && self.qdisk.is_some() == next.qdisk.is_some()
            && self.data_disks == next.data_disks
            && self.shares_lun == next.shares_lun
            && self.fencing == next.fencing
            && self.wait_for_all == next.wait_for_all
            && (!watchdog || (same_voters && self.qdisk == next.qdisk))
    }
}

impl Node {
    /// Version and checksum of the staged configuration; `ConfigStamp::NONE` if there is none.
    pub fn staged_config(&self) -> ConfigStamp {
        self.staged.as_ref().map_or(ConfigStamp::NONE, |(_, config)| *config)
    }

    pub(super) fn is_staged(&self, config: ConfigStamp) -> bool {
        self.staged.is_some() && config == self.staged_config()
    }

    /// Does this view change from the active configuration to the staged one?
    pub(super) fn changes_to_staged(&self, view: &View) -> bool {
        view.config_before == self.config && self.is_staged(view.config)
    }

    /// May this node accept the view? It must have every configuration whose votes commit the view. Also, the view's
    /// configuration must not predate the one known to be active, since their quorums need not intersect.
    pub(super) fn can_accept(&self, view: &View) -> bool {
        let outdated = self.named_configs().is_some_and(|named| view.config.version < named.active.version);
        let known = view.config == self.config
            || self.changes_to_staged(view)
            || (self.is_staged(view.config) && view.config_before == ConfigStamp::NONE);
        known && !outdated
    }

    /// The configurations named by the highest view that is, or may be, committed.
    fn named_configs(&self) -> Option<NamedConfigs> {
        let committed = self.committed.as_ref().map(|view| (view, Phase::Committed));
        let own = self.acceptor.effective_own().map(|view| (view, self.acceptor.phase()));
        let slots = self.settings.nodes.iter().filter_map(|node| {
            let slot = self.peers.of(node).slot.as_ref()?;
            Some((self.acceptor.effective(slot.accepted.as_ref()?, slot.phase)?, slot.phase))
        });
        let named = committed.into_iter().chain(own).chain(slots);
        let (view, phase) = named.max_by_key(|(view, phase)| (view.id, *phase))?;
        Some(NamedConfigs::of(view, phase))
    }

    /// Which of these configurations to fetch next, if any is missing.
    fn next_missing_config(&self, named: NamedConfigs) -> Option<ConfigStamp> {
        let missing = |config: ConfigStamp| config.version > self.config.version && !self.is_staged(config);
        [named.active, named.pending].into_iter().find(|config| missing(*config))
    }

    /// A configuration that a view names and this node lacks. Until it has this configuration it proposes nothing: a
    /// quorum under its own configuration need not overlap with the one that committed that view.
    pub(super) fn missing_config(&self) -> Option<ConfigStamp> {
        self.named_configs().and_then(|named| self.next_missing_config(named))
    }

    /// A newer configuration run by peers with which this node could form a cluster.
    ///
    /// This is needed when all machines start at once from images of different age, and too few have the same one. It
    /// is as if this node had booted from the later image. A node that knows of any view follows that view instead.
    fn founders_config(&self) -> Option<ConfigStamp> {
        let knows_a_view = self.warm() || self.named_configs().is_some() || self.configs_in_promises.is_some();
        let join_wait_ms = u64::from(self.settings.timing.join_wait_ms);
        if knows_a_view || self.now_ms < self.started_ms + join_wait_ms || self.could_be_quorate() {
            return None;
        }
        let heard =
            |node: &NodeId| self.peers.of(*node).frame_ms.is_some_and(|at| self.now_ms - at <= self.suspect_ms());
        let peers = self.settings.nodes.without(NodeSet::of(self.me())).iter().filter(heard);
        let latest = peers.map(|node| self.configs_of(node).0).max_by_key(|config| config.version)?;
        (latest.version > self.config.version).then_some(latest)
    }

    /// The configuration that the agent should fetch: a view on a slot or in a promise names it, or peers run it.
    pub fn wanted_config(&self) -> Option<ConfigStamp> {
        let in_promises = || self.configs_in_promises.and_then(|(_, named)| self.next_missing_config(named));
        let founders = || self.founders_config().filter(|config| !self.is_staged(*config));
        self.missing_config().or_else(in_promises).or_else(founders)
    }

    /// Peers that have a configuration for this node: the wanted one, or if none is wanted, any later one that they
    /// have staged.
    pub fn offered_configs(&self) -> impl Iterator<Item = (NodeId, ConfigStamp)> + '_ {
        let wanted = self.wanted_config();
        let newest = self.config.version.max(self.staged_config().version);
        self.settings.nodes.without(NodeSet::of(self.me())).iter().filter_map(move |node| {
            let peer = self.peers.of(node);
            let heard = peer.frame_ms.is_some_and(|at| self.now_ms - at <= self.suspect_ms());
            let last = peer.heartbeat.filter(|_| heard)?;
            let offered = match wanted {
                Some(wanted) => wanted == last.config || wanted == last.staged,
                None => last.staged.version > newest,
            };
            offered.then_some((node, wanted.unwrap_or(last.staged)))
        })
    }

    /// The answer to a frame of a node that is not in the configuration, since it may have booted from an old image.
    /// `None` unless this node is a member: only a member knows that its configuration is active.
    pub fn removal_notice(&self) -> Option<Message> {
        let view = self.joined_view()?;
        (view.config == self.config && !self.is_over()).then_some(Message::Removed { config: self.config })
    }

    /// Handles a removal notice.
    pub(super) fn learn_removal(&mut self, config: ConfigStamp, step: &mut Step<'_>) {
        if config.version <= self.removed_by.version {
            return;
        }
        self.removed_by = config;
        if self.removed().is_some() {
            step.trace(Trace::Removed(config));
        }
    }

    /// The active configuration, if it does not contain this node. Several removed nodes may have the same old image,
    /// and could form a cluster of their own by its votes. So a removed node neither proposes nor promises before it
    /// has a later configuration. A warm node ignores removal notices, because their sender may have a wrong image.
    pub(super) fn removed(&self) -> Option<ConfigStamp> {
        let latest = self.config.version.max(self.staged_config().version);
        (self.removed_by.version > latest && !self.warm()).then_some(self.removed_by)
    }

    /// The active and the staged configuration of a node, according to its last heartbeat.
    pub fn configs_of(&self, node: NodeId) -> (ConfigStamp, ConfigStamp) {
        if node == self.me() {
            return (self.config, self.staged_config());
        }
        self.peers.of(node).heartbeat.map_or_else(Default::default, |last| (last.config, last.staged))
    }

    /// Activates the staged configuration if a view shows that it is active elsewhere, or if this node needs it to form
    /// a cluster.
    pub(super) fn poll_config(&mut self, step: &mut Step<'_>) {
        let Some((_, config)) = self.staged else { return };
        let in_promises = self.configs_in_promises.map(|(_, named)| named);
        let active = self.named_configs().into_iter().chain(in_promises).map(|named| named.active);
        if !active.chain(self.founders_config()).any(|active| active == config) {
            return;
        }
        self.step_down(step);
        self.activate_staged(step);
        if !self.warm() {
            // This node booted with an older configuration, so restart its wait for the other nodes.
            self.started_ms = self.now_ms;
        }
    }

    /// Does `test` hold under the active configuration or, for a `joint` view, under the staged one?
    pub(super) fn by_either_config(&self, joint: bool, test: fn(&Settings, Ballot) -> bool, ballot: Ballot) -> bool {
        let staged = self.staged.as_ref().filter(|_| joint);
        test(&self.settings, ballot) || staged.is_some_and(|(next, _)| test(next, ballot))
    }

    /// Is this a quorum for a view under this configuration? If that is the staged one, the ballot must be a quorum
    /// under the active one as well.
    pub(super) fn is_quorum_for(&self, config: ConfigStamp, ballot: Ballot, first: bool) -> bool {
        let next = self.staged.as_ref().filter(|(_, staged)| *staged == config).map(|(next, _)| next);
        let known = config == self.config || next.is_some();
        known && is_quorum(&self.settings, ballot, first) && next.is_none_or(|next| is_quorum(next, ballot, first))
    }

    /// Does a node have this configuration, active or staged, according to its last heartbeat?
    pub(super) fn has_config(&self, node: NodeId, config: ConfigStamp) -> bool {
        let heartbeat = self.peers.of(node).heartbeat;
        node == self.me() || heartbeat.is_some_and(|last| last.config == config || last.staged == config)
    }

    /// The configuration of a peer whose votes do not count because it runs another one. During a change, members that
    /// have activated the new configuration and members that have not still count each other.
    pub(super) fn foreign_config_of(&self, node: NodeId) -> Option<ConfigStamp> {
        let heartbeat = self.peers.of(node).heartbeat?;
        let is_ahead = self.is_staged(heartbeat.config) && heartbeat.standing.contains(Standing::WARM);
        let is_behind = heartbeat.staged == self.config && self.warm();
        (heartbeat.config != self.config && !is_ahead && !is_behind).then_some(heartbeat.config)
    }

    /// Stages a configuration that the agent has verified.
    pub(super) fn stage_config(&mut self, next: &Settings, step: &mut Step<'_>) {
        if !self.may_stage(next) {
            return;
        }
        self.staged = Some((next.clone(), next.stamp()));
        // A queued answer may accept a view under the configuration that was staged before. That view was withdrawn.
        self.acceptor.drop_answers();
        step.trace(Trace::ConfigStaged(next.stamp()));
        // The coordinator waits until all members have staged it.
        step.heartbeat_now = true;
        step.progressed = true;
    }

    /// May this configuration be staged now? A staged one is not replaced while a view that changes to it may be
    /// committed.
    pub fn may_stage(&self, next: &Settings) -> bool {
        let config = next.stamp();
        let held = self.acceptor.accepted().filter(|_| self.acceptor.phase() == Phase::Accepted);
        let pending = held.is_some_and(|held| self.changes_to_staged(&held.view));
        let wanted = self.wanted_config() == Some(config);
        let later = config.version > self.staged_config().version || (wanted && !self.is_staged(config));
        !pending && later && self.settings.may_become(next, self.me())
    }

    /// Makes the staged configuration the active one.
    pub(super) fn activate_staged(&mut self, step: &mut Step<'_>) {
        let Some((next, config)) = self.staged.take() else { return };
        for node in self.settings.nodes.without(next.nodes).iter() {
            self.peers.forget(node);
        }
        self.config = config;
        self.settings = next;
        self.configs_in_promises = None;
        // Queued answers would be counted by the old votes. Proposers repeat their requests.
        self.acceptor.drop_answers();
        // Avoid timing out a peer merely because the new suspect time is shorter.
        self.peers.restart_suspect_timers(self.now_ms);
        self.split_since_ms = None;
        step.heartbeat_now = true;
        step.trace(Trace::ConfigTaken(self.config));
        step.slot_changed();
        step.progressed = true;
    }

    /// Proposes to change to the staged configuration if all members can follow. The coordinator calls this while
    /// nothing else needs another view.
    pub(super) fn maybe_reconfigure(&mut self, view: &View, step: &mut Step<'_>) {
        let Some(ballot) = self.reconfiguration_ballot(view) else { return };
        if let Some(leading) = self.proposer.leading_mut() {
            leading.joint = true;
        }
        self.propose(view.members, ballot, step);
    }

    /// The votes for the change to the staged configuration. `None` if it has to wait: it must not evict a member, nor
    /// depend on cold votes.
    fn reconfiguration_ballot(&self, view: &View) -> Option<Ballot> {
        let (next, config) = self.staged.as_ref()?;
        let undisturbed = self.committed_phase == Phase::Released
            && self.pending_exclusion.is_none()
            && !self.leaves()
            && view.reregister.is_empty()
            && self.now_ms >= self.backoff_until_ms
            && !self.expects_more_losses(self.now_ms)
            && self.is_quorate();
        if !undisturbed || !self.all_can_follow(view, next) {
            return None;
        }
        let ballot = Ballot { warm: view.members, cold: NodeSet::EMPTY, qdisk: self.may_claim_qdisk() };
        let needs_cold_votes = self.by_either_config(true, needs_cold_votes_for_eviction, ballot)
            || (self.settings.watchdog().is_some() && self.by_either_config(true, needs_cold_votes_for_view, ballot));
        (!needs_cold_votes && self.is_quorum_for(*config, ballot, false)).then_some(ballot)
    }

    /// Are all members heard, do they remain in the configuration `next`, and have they staged it? And are the nodes
    /// that it removes neither heard nor registered on a data disk?
    fn all_can_follow(&self, view: &View, next: &Settings) -> bool {
        let config = self.staged_config();
        let ready = |node: NodeId| {
            node == self.me()
                || self.peers.of(node).heartbeat.is_some_and(|last| last.staged == config && last.config == self.config)
        };
        let removed = self.settings.nodes.without(next.nodes);
        let has_key = |node: NodeId| {
            let mut owners = self.disks.iter().flat_map(|disk| disk.owners(self.settings.cluster));
            owners.any(|(owner, _)| owner == node)
        };
        view.members.is_subset(self.hears())
            && view.members.is_subset(next.nodes)
            && view.members.iter().all(ready)
            && !removed.iter().any(|node| has_key(node) || self.hears().contains(node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{Term, ViewId};
    use crate::cluster::acceptor_state::ProposerRequest;

    #[test]
    fn queued_answers_are_dropped_when_the_configuration_changes() {
        let mut node = Node::of_test(2);
        let (me, settings) = (node.me(), node.settings().clone());
        let next = |version| Settings { config_version: version, ..settings.clone() };
        let ask = |node: &mut Node| {
            node.in_step(|node, step| node.answer(me, ProposerRequest::Accept { round: 1, id: ViewId::ZERO }, step));
            node.in_step(|node, step| node.answer(NodeId::new(2).unwrap(), ProposerRequest::Promise(Term::ZERO), step));
        };
        ask(&mut node);
        node.in_step(|node, step| node.stage_config(&next(settings.config_version + 1), step));
        assert!(node.acceptor.is_idle(), "another configuration is staged");
        ask(&mut node);
        node.in_step(|node, step| node.activate_staged(step));
        assert!(node.acceptor.is_idle(), "it is active");
    }
}
