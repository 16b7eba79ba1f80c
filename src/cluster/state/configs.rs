//! The configurations beside the active one: see docs/internals/protocol/reconfiguration.md.
//!
//! A node counts votes by `Cx::settings`, the configuration of the highest committed view that it knows. It may have a
//! later one staged. The first view under the later one needs a quorum of the votes of both. A node that learns that
//! this view is committed counts by the later configuration from then on.

use crate::base::{ConfigStamp, NodeSet, Phase, View, ViewId};
use crate::cluster::cx::Cx;
use crate::cluster::event::Settings;
use crate::cluster::votes::{Votes, is_quorum, needs_cold_votes_for_eviction};

/// The configurations that a view names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct NamedConfigs {
    /// The configuration known to be active.
    pub active: ConfigStamp,
    /// The configuration that becomes active if the view is committed. Equal to `active` if the view does not change
    /// the configuration.
    pub pending: ConfigStamp,
}

impl NamedConfigs {
    /// The configurations of `view`, given that it is known to have reached `phase`.
    pub fn of(view: &View, phase: Phase) -> NamedConfigs {
        NamedConfigs { active: view.active_config(phase), pending: view.config }
    }
}

/// The later configurations that this node knows of.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Configs {
    /// The configuration that becomes active once a view is committed under it.
    staged: Option<(Settings, ConfigStamp)>,
    /// The nodes of that configuration which were members when it was staged.
    staged_among: NodeSet,
    /// The configurations of a view that was found in promises. This node lacks one of them, and stepped down for that
    /// reason.
    in_promises: Option<(ViewId, NamedConfigs)>,
    /// The latest active configuration that does not contain this node, according to a member.
    removed_by: ConfigStamp,
}

impl Configs {
    pub fn new() -> Configs {
        Configs { staged: None, staged_among: NodeSet::EMPTY, in_promises: None, removed_by: ConfigStamp::NONE }
    }

    // ---- the staged configuration -----------------------------------------------------------------------------------

    pub fn staged(&self) -> Option<&Settings> {
        self.staged.as_ref().map(|(settings, _)| settings)
    }

    /// Version and checksum of the staged configuration; `ConfigStamp::NONE` if there is none.
    pub fn staged_stamp(&self) -> ConfigStamp {
        self.staged.as_ref().map_or(ConfigStamp::NONE, |(_, config)| *config)
    }

    pub fn is_staged(&self, config: ConfigStamp) -> bool {
        self.staged.is_some() && config == self.staged_stamp()
    }

    /// Does this view change from the active configuration to the staged one?
    pub fn changes_to_staged(&self, cx: &Cx, view: &View) -> bool {
        view.config_before == cx.config && self.is_staged(view.config)
    }

    /// Does the staged configuration give the quorum disk other votes?
    pub fn changes_qdisk_votes(&self, cx: &Cx) -> bool {
        let votes = |settings: &Settings| settings.qdisk.map(|qdisk| qdisk.votes);
        self.staged().is_some_and(|next| votes(next) != votes(&cx.settings))
    }

    /// The highest version that this node has, active or staged.
    pub fn latest_version(&self, cx: &Cx) -> u32 {
        cx.config.version.max(self.staged_stamp().version)
    }

    /// Which of these configurations to fetch next, if any is missing.
    pub fn next_missing(&self, cx: &Cx, named: NamedConfigs) -> Option<ConfigStamp> {
        let missing = |config: ConfigStamp| config.version > cx.config.version && !self.is_staged(config);
        [named.active, named.pending].into_iter().find(|config| missing(*config))
    }

    pub fn stage(&mut self, next: &Settings, members: NodeSet) {
        self.staged = Some((next.clone(), next.stamp()));
        self.staged_among = members.intersection(next.nodes);
    }

    /// The nodes that have to agree to the staged configuration, even if they have left since. A node that has refused
    /// it could not join afterwards.
    pub fn staged_among(&self) -> NodeSet {
        if self.staged.is_some() { self.staged_among } else { NodeSet::EMPTY }
    }

    /// Hands out the staged configuration, which becomes the active one.
    pub fn take_staged(&mut self) -> Option<(Settings, ConfigStamp)> {
        self.staged.take().inspect(|_| self.forget_promises())
    }

    // ---- joint quorums ----------------------------------------------------------------------------------------------

    /// Does this quorum need cold votes under the active configuration or, for a `joint` view, under the staged one?
    pub fn needs_cold_votes(&self, cx: &Cx, joint: bool, votes: Votes) -> bool {
        needs_cold_votes_for_eviction(&cx.settings, votes)
            || self.staged().is_some_and(|next| joint && needs_cold_votes_for_eviction(next, votes))
    }

    /// Is this a quorum for a view under this configuration? If that is the staged one, the ballot must be a quorum
    /// under the active one as well.
    pub fn is_quorum_for(&self, cx: &Cx, config: ConfigStamp, votes: Votes, first: bool) -> bool {
        let next = self.staged().filter(|_| self.is_staged(config));
        let known = config == cx.config || next.is_some();
        known && is_quorum(&cx.settings, votes, first) && next.is_none_or(|next| is_quorum(next, votes, first))
    }

    // ---- configurations that this node lacks ------------------------------------------------------------------------

    pub fn in_promises(&self) -> Option<NamedConfigs> {
        self.in_promises.map(|(_, named)| named)
    }

    /// The highest view in the promises names a configuration that this node lacks.
    pub fn found_in_promises(&mut self, base: &View) {
        self.in_promises = Some((base.id, NamedConfigs::of(base, Phase::Accepted)));
    }

    pub fn forget_promises(&mut self) {
        self.in_promises = None;
    }

    /// An abandoned view names no configuration.
    pub fn abandoned(&mut self, id: ViewId) {
        self.in_promises.take_if(|(view, _)| *view == id);
    }

    /// The active configuration, if a member has said that it lacks this node, and this node has no later one.
    pub fn removed_by(&self, cx: &Cx) -> Option<ConfigStamp> {
        Some(self.removed_by).filter(|config| config.version > self.latest_version(cx))
    }

    /// The cluster's configuration, if members have said that it lacks this node, and this node has a later one.
    pub fn not_added_by(&self, cx: &Cx) -> Option<ConfigStamp> {
        (self.removed_by != ConfigStamp::NONE && self.removed_by(cx).is_none()).then_some(self.removed_by)
    }

    /// Records a removal notice. False if it is no news.
    pub fn record_removal(&mut self, config: ConfigStamp) -> bool {
        let is_news = config.version > self.removed_by.version;
        if is_news {
            self.removed_by = config;
        }
        is_news
    }
}
