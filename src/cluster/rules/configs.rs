//! Under which configuration a node may vote, and when it may change to another one (see `state::configs`).

use super::{disk_changes, quorum};
use crate::base::{ConfigStamp, NodeId, NodeSet, Phase, View};
use crate::cluster::cx::Cx;
use crate::cluster::event::Settings;
use crate::cluster::state::State;
use crate::cluster::state::configs::NamedConfigs;
use crate::cluster::votes::Votes;
use crate::disk::NodeFlags;
use crate::wire::Message;

/// The configurations named by the highest view that is, or may be, committed.
fn named(cx: &Cx, state: &State) -> Option<NamedConfigs> {
    let committed = state.member.committed().map(|view| (view, Phase::Committed));
    let own = state.acceptor.effective_own().map(|view| (view, state.acceptor.phase()));
    let effective = |(held, phase)| Some((state.acceptor.effective(held, phase)?, phase));
    let all = committed.into_iter().chain(own).chain(state.qdisk.slots().proposals(cx).filter_map(effective));
    let (view, phase) = all.max_by_key(|(view, phase)| (view.id, *phase))?;
    Some(NamedConfigs::of(view, phase))
}

/// May this node accept the view? It must have every configuration whose votes commit the view. Also, the view's
/// configuration must not predate the one known to be active, since their quorums need not intersect.
pub fn can_accept(cx: &Cx, state: &State, view: &View) -> bool {
    let outdated = named(cx, state).is_some_and(|named| view.config.version < named.active.version);
    let known = view.config == cx.config
        || state.configs.changes_to_staged(cx, view)
        || (state.configs.is_staged(view.config) && view.config_before == ConfigStamp::NONE);
    known && !outdated
}

/// A configuration that a view names and this node lacks. Until it has this configuration it proposes nothing: a quorum
/// under its own configuration need not overlap with the one that committed that view.
pub fn missing(cx: &Cx, state: &State) -> Option<ConfigStamp> {
    named(cx, state).and_then(|named| state.configs.next_missing(cx, named))
}

/// The active configuration, if it does not contain this node. Several removed nodes may have the same old image, and
/// could form a cluster of their own by its votes. So a removed node neither proposes nor promises before it has a
/// later configuration. A warm node ignores removal notices, because their sender may have a wrong image.
pub fn removed(cx: &Cx, state: &State) -> Option<ConfigStamp> {
    if state.member.is_warm() {
        return None;
    }
    state.configs.removed_by(cx)
}

/// The answer to a frame of a node that is not in the configuration, since it may have booted from an old image. `None`
/// unless this node is a member: only a member knows that its configuration is active.
pub fn removal_notice(cx: &Cx, state: &State) -> Option<Message> {
    let view = state.member.joined(cx)?;
    (view.config == cx.config && !cx.is_over()).then_some(Message::Removed { config: cx.config })
}

/// The active and the staged configuration of a node, according to its last heartbeat.
pub fn of(cx: &Cx, state: &State, node: NodeId) -> (ConfigStamp, ConfigStamp) {
    if node == cx.me() {
        return (cx.config, state.configs.staged_stamp());
    }
    state.peers.of(node).heartbeat.map_or_else(Default::default, |last| (last.config, last.staged))
}

/// Does a node have this configuration, active or staged, according to its last heartbeat?
pub fn has(cx: &Cx, state: &State, node: NodeId, config: ConfigStamp) -> bool {
    let heartbeat = state.peers.of(node).heartbeat.as_ref();
    node == cx.me() || heartbeat.is_some_and(|last| last.config == config || last.staged == config)
}

/// The configuration of a peer whose votes do not count because it runs another one. During a change, members that have
/// activated the new configuration and members that have not still count each other.
pub fn foreign(cx: &Cx, state: &State, node: NodeId) -> Option<ConfigStamp> {
    let heartbeat = state.peers.of(node).heartbeat.as_ref()?;
    let is_ahead = state.configs.is_staged(heartbeat.config) && heartbeat.flags.contains(NodeFlags::WARM);
    let is_behind = heartbeat.staged == cx.config && state.member.is_warm();
    (heartbeat.config != cx.config && !is_ahead && !is_behind).then_some(heartbeat.config)
}

/// Does `one` take the place of `other` where that is staged? Of two changes with one version the lower digest wins.
pub fn outranks(one: ConfigStamp, other: ConfigStamp) -> bool {
    one.version > other.version || (one.version == other.version && one.digest < other.digest)
}

/// May this configuration be staged now? A staged one is not replaced while a view that changes to it may be committed.
/// `wanted`: the node has asked for it, so it may replace one that outranks it.
pub fn may_stage(cx: &Cx, state: &State, next: &Settings, wanted: bool) -> bool {
    let (configs, config) = (&state.configs, next.stamp());
    let is_undecided = state.acceptor.phase() == Phase::Accepted;
    let pending =
        is_undecided && state.acceptor.accepted().is_some_and(|held| configs.changes_to_staged(cx, &held.view));
    let later = outranks(config, configs.staged_stamp()) || (wanted && !configs.is_staged(config));
    !pending && later && cx.settings.may_become(next, cx.me())
}

/// Does this node know of any view? If not, it may change to a later configuration as if it had booted with it.
pub fn knows_a_view(cx: &Cx, state: &State) -> bool {
    state.member.is_warm() || named(cx, state).is_some() || state.configs.in_promises().is_some()
}

/// May the staged configuration become active without a view that this node follows? It may if a view shows that it is
/// active elsewhere, or if the node wants to form a cluster with a peer that runs it (`founders`).
pub fn may_activate(cx: &Cx, state: &State, founders: Option<ConfigStamp>) -> bool {
    let active = named(cx, state).into_iter().chain(state.configs.in_promises()).map(|named| named.active);
    let is_run = |config: &ConfigStamp| cx.others().iter().any(|peer| of(cx, state, peer).0 == *config);
    let founders = if knows_a_view(cx, state) { None } else { founders.filter(is_run) };
    active.chain(founders).any(|config| state.configs.is_staged(config))
}

/// The votes for a view that changes from `view` to the staged configuration. `None` if that has to wait: it must not
/// evict a member, nor depend on cold votes. A view that changes the votes of the quorum disk has to hold that disk, so
/// that a node with an old image finds the view on a slot before it counts the disk by the old votes.
pub fn votes_for_change(cx: &Cx, state: &State, view: &View) -> Option<Votes> {
    let (configs, next) = (&state.configs, state.configs.staged()?);
    let undisturbed = state.member.is_active()
        && !state.member.is_leaving()
        && view.reregister.is_empty()
        && quorum::is_quorate(cx, state);
    if !undisturbed || !all_can_follow(cx, state, view, next) || !disk_changes::may_follow(cx, state, view, next) {
        return None;
    }
    let votes = Votes { warm: view.members, cold: NodeSet::EMPTY, qdisk: quorum::may_claim_qdisk(cx, state) };
    if !votes.qdisk && state.configs.changes_qdisk_votes(cx) {
        return None;
    }
    let needs_cold_votes = configs.needs_cold_votes(cx, true, votes);
    (!needs_cold_votes && configs.is_quorum_for(cx, configs.staged_stamp(), votes, false)).then_some(votes)
}

/// Are all members alive, do they remain in the configuration `next`, and have they staged it? And are the nodes that
/// it removes neither alive nor registered on a data disk?
fn all_can_follow(cx: &Cx, state: &State, view: &View, next: &Settings) -> bool {
    let ready = |node: NodeId| of(cx, state, node) == of(cx, state, cx.me());
    let (reachable, removed) = (state.peers.reachable(), cx.settings.nodes.without(next.nodes));
    let has_key = |node: NodeId| state.disks.owners(cx).any(|(owner, _)| owner == node);
    view.members.is_subset(reachable)
        && view.members.is_subset(next.nodes)
        && view.members.iter().all(ready)
        && !removed.iter().any(|node| has_key(node) || reachable.contains(node))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ViewId;
    use crate::cluster::fixture::{heartbeat, id};
    use crate::wire::Heartbeat;

    #[test]
    fn founders_change_only_to_a_configuration_that_a_peer_runs() {
        let cx = Cx::of_test(2);
        let (mut state, mut next) = (State::new(&cx), cx.settings.clone());
        next.config_version += 1;
        state.configs.stage(&next, NodeSet::EMPTY);
        let staged = state.configs.staged_stamp();
        assert!(!may_activate(&cx, &state, Some(staged)));
        let heartbeat = Heartbeat { config: staged, ..heartbeat(ViewId::ZERO, NodeFlags::WARM) };
        state.peers.record_heartbeat(id(2), &heartbeat, 0);
        assert!(may_activate(&cx, &state, Some(staged)));
    }
}
