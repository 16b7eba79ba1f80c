//! I8: no node resets itself unnecessarily. Each self-fence is judged by the true state of the cluster, not by the
//! reason that the node gives.

use quorate::base::{Incarnation, View};
use quorate::cluster::event::SelfFence;

use super::views::Known;
use super::{Checker, IncarnationId};
use crate::queue::Micros;

impl Checker {
    /// The machine of this incarnation was reset or switched off.
    pub fn incarnation_ended(&mut self, who: IncarnationId) {
        if let Some(entry) = self.incarnations.get_mut(&who) {
            entry.ended = true;
        }
    }

    /// A node fences itself. `key_there` tells for each disk whether the node's key is registered now, `key_ours`
    /// whether it is registered for the machine's current I_T nexus and lets it write.
    pub fn self_fenced(
        &mut self,
        now: Micros,
        who: IncarnationId,
        why: SelfFence,
        key_there: impl Fn(u8) -> bool,
        key_ours: impl Fn(u8) -> bool,
    ) {
        let (node, incarnation) = who;
        let entry = self.incarnations.get(&who).cloned().unwrap_or_default();
        // A node that announced its departure must not reset when the others evict it.
        let put_out = matches!(why, SelfFence::Evicted(_) | SelfFence::Excluded(_) | SelfFence::KeyGone { .. });
        if entry.leaves && put_out && !entry.rewound {
            self.fail(
                "I8",
                now,
                format!("node {node} (incarnation {incarnation}) is leaving, and fences itself: {why:?}"),
            );
        }
        let just = match why {
            SelfFence::Evicted(_) => self.evicted(who, true),
            // An accepted view may still be abandoned, so the node must ask its proposer or see the view in a second
            // read of the qdisk.
            SelfFence::Excluded(id) => self.evicted(who, false) && self.shown.get(&(who, id)) != Some(&now),
            SelfFence::KeyGone { disk } => {
                let state = entry.register(disk);
                // A target that lost every registration is not a fence: no node may reset for that alone.
                // It may give up later, and cannot know of a key that has come back since its last read.
                let is_gone = state.empty_since.map_or(!key_there(disk), |since| since < now);
                state.preempted || state.came_back || is_gone
            }
            SelfFence::NexusLost { disk } => !key_ours(disk),
            SelfFence::RegisterUnknown { disk } => {
                let state = entry.register(disk);
                state.unknown || state.in_flight
            }
            // The node's slot shows this incarnation or a later one: after the wall clock was set back, the node chose
            // too low a number.
            SelfFence::Clone => {
                entry.reused
                    || entry.second_writer
                    || entry.rewound
                    || self.has_other_incarnation(who, Incarnation(u32::MAX))
            }
            SelfFence::Overtaken(seen) => {
                let twice = entry.reused || entry.second_writer;
                seen >= incarnation && (self.evicted(who, false) || self.has_other_incarnation(who, seen) || twice)
            }
            // Judged by `world::services`, which sees the resources.
            SelfFence::ServiceStuck(_) | SelfFence::DiskFault(_) => true,
            SelfFence::JournalLeft(_) => entry.abandoned,
        };
        if !just {
            self.fail(
                "I8",
                now,
                format!("node {node} (incarnation {incarnation}) fences itself unnecessarily: {why:?}"),
            );
        }
    }

    /// An incarnation takes this view as committed.
    pub fn learned(&mut self, who: IncarnationId, view: &View) {
        if view.has_member(who.0, who.1) {
            self.incarnations.entry(who).or_default().learned = Some(view.id);
        }
    }

    /// The agent learns that a file system has left a dirty journal.
    pub fn journal_left(&mut self, who: IncarnationId) {
        self.incarnations.entry(who).or_default().abandoned = true;
    }

    /// A heartbeat of this incarnation asks for the eviction of `wanted`; a node that leaves names itself.
    pub fn eviction_request(&mut self, who: IncarnationId, wanted: IncarnationId) {
        if who == wanted {
            self.incarnations.entry(who).or_default().leaves = true;
        } else {
            self.requested_evictions.insert(wanted);
        }
    }

    /// An incarnation sends a command to a data disk. After it has announced its departure it must not: the others
    /// remove its key.
    pub fn commands(&mut self, now: Micros, who: IncarnationId) {
        if self.incarnations.get(&who).is_some_and(|entry| entry.leaves && !entry.rewound) {
            self.fail(
                "LEAVE",
                now,
                format!("node {} (incarnation {}) is leaving, and sends a command to a data disk", who.0, who.1),
            );
        }
    }

    /// The agent of this incarnation ends because it has left the cluster.
    pub fn left_cluster(&mut self, now: Micros, who: IncarnationId) {
        if !self.evicted(who, false) {
            self.fail("LEAVE", now, format!("node {} (incarnation {}) left, but no view excludes it", who.0, who.1));
        }
    }

    /// Whether a view evicts this incarnation and no newer committed view has it as a member. With `surely` the view
    /// must be committed; without, it only must not be known to be abandoned.
    fn evicted(&self, who: IncarnationId, surely: bool) -> bool {
        let (node, incarnation) = who;
        let has_it = |known: &&Known| known.committed.is_some() && known.view.has_member(node, incarnation);
        let highest = self.views.values().filter(has_it).map(|known| known.view.id).max();
        let own = self.incarnations.get(&who).and_then(|entry| entry.learned).or(highest);
        let own_lacks_qdisk = own.and_then(|own| self.views.get(&own)).is_some_and(|own| !own.view.holds_qdisk);
        self.views.values().any(|known| {
            let known_abandoned = known.abandoned && self.learned_abandoned.contains(&(who, known.view.id));
            let counts = if surely { known.committed.is_some() } else { !known_abandoned };
            let evicted = known.view.evicts(node, incarnation)
                && !self.views.values().filter(has_it).any(|other| other.is_after(known));
            // Without the qdisk, or with one that lost its contents, cold votes may start a second history (B4). A node
            // admitted by the lower view then learns of the higher one, which does not know it. That one may have been
            // active, so a still later view that admits the node again is no excuse until the node knows of it.
            // Either of the two views may be the one that was committed without the qdisk.
            let without_qdisk = own_lacks_qdisk || !known.view.holds_qdisk;
            let other_history =
                (without_qdisk || known.given_up || !self.clocks_set_back.is_empty() || self.qdisk_lied)
                    && !known.view.has_member(node, incarnation)
                    && own.is_some_and(|own| own < known.view.id);
            counts && (evicted || other_history)
        })
    }

    /// Whether another incarnation of this node exists, numbered from this one's number up to `seen`.
    fn has_other_incarnation(&self, who: IncarnationId, seen: Incarnation) -> bool {
        self.incarnations.range((who.0, who.1)..).any(|(other, _)| other.0 == who.0 && other.1 <= seen && *other != who)
    }
}
