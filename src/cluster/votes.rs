//! Counts votes. These pure functions decide what a quorum is; tests/data/tables/votes.txt has the cases.
//!
//! A cold node may have rebooted and forgotten what it promised before, so its vote does not always count.

use super::event::Settings;
use crate::base::{NodeId, NodeSet};

/// The votes for a term or a view.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Votes {
    /// Nodes that agreed and are warm: they have been members in their present incarnation.
    pub warm: NodeSet,
    /// Nodes that agreed and are cold: they have not been members yet.
    pub cold: NodeSet,
    /// A cycle on the quorum disk found no higher term.
    pub qdisk: bool,
}

impl Votes {
    /// Adds the vote of a node.
    pub fn add(&mut self, node: NodeId, warm: bool) {
        if warm {
            self.warm.insert(node);
            self.cold.remove(node);
        } else if !self.warm.contains(node) {
            self.cold.insert(node);
        }
    }

    /// All nodes that agreed.
    pub fn nodes(&self) -> NodeSet {
        self.warm.union(self.cold)
    }
}

/// The sum of the votes of these nodes.
pub fn votes_of(settings: &Settings, nodes: NodeSet) -> u32 {
    nodes.iter().map(|node| u32::from(settings.votes[node.index()])).sum()
}

/// Expected votes: those of all configured nodes and of the quorum disk.
pub fn expected(settings: &Settings) -> u32 {
    votes_of(settings, settings.nodes) + settings.qdisk.map_or(0, |qdisk| u32::from(qdisk.votes))
}

/// The votes that a quorum needs: more than half of the expected ones, so that any two quorums overlap.
pub fn quorum(settings: &Settings) -> u32 {
    expected(settings) / 2 + 1
}

/// Are these votes a quorum? `first`: no earlier view is known. This matters only to `wait_for_all`.
///
/// A cold vote may contradict an earlier promise of the same node. It counts in three cases:
/// - The quorum includes the quorum disk, which does not forget.
/// - All voting nodes agree.
/// - No quorum disk is configured. Then a second history is possible, and the keys on the data disks keep the data
///   safe.
pub fn is_quorum(settings: &Settings, votes: Votes, first: bool) -> bool {
    let needed = quorum(settings);
    let warm = votes_of(settings, votes.warm);
    let all = warm + votes_of(settings, votes.cold);
    let voting: NodeSet = settings.nodes.iter().filter(|node| settings.votes[node.index()] > 0).collect();
    let all_agree = voting.is_subset(votes.nodes());
    match settings.qdisk {
        Some(qdisk) if votes.qdisk => all + u32::from(qdisk.votes) >= needed,
        Some(_) => warm >= needed || (all_agree && all >= needed),
        None if settings.wait_for_all && first && warm < needed => all_agree,
        None => all >= needed,
    }
}

/// Does this quorum lack the quorum disk and depend on cold votes? If so, it may miss a view that evicted a node.
pub fn needs_cold_votes_for_eviction(settings: &Settings, votes: Votes) -> bool {
    !votes.qdisk && votes_of(settings, votes.warm) < quorum(settings)
}
