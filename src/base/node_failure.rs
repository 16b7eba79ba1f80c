//! The record of a node's last failure, which outlives its agent.

use serde::{Deserialize, Serialize};

use super::limits::{CAUSE_BYTES_MAX, NAME_BYTES_MAX};
use super::{Incarnation, NodeId, Text};

/// When and why an incarnation has ended without leaving the cluster. One of the options at least is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NodeFailure {
    /// The node.
    pub node: NodeId,
    /// The incarnation that has ended.
    pub incarnation: Incarnation,
    /// Why the node has reset itself.
    pub last_words: Option<Account<CAUSE_BYTES_MAX>>,
    /// Why its peers have evicted it. That names one node at most.
    pub eviction: Option<Account<{ 2 * NAME_BYTES_MAX }>>,
    /// When a later agent of the node has found that it had not left, like `Account::time_s`.
    pub restart_s: Option<u32>,
}

/// The time and cause of a failure, according to the node or to a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Account<const N: usize> {
    /// Seconds since 1970 by the clock of the teller; 0 if that was not set.
    pub time_s: u32,
    /// The cause, for people.
    pub cause: Text<N>,
}

impl NodeFailure {
    /// The record of a node that resets itself.
    pub fn of_reset(node: NodeId, incarnation: Incarnation, time_s: u32, cause: Text<CAUSE_BYTES_MAX>) -> NodeFailure {
        NodeFailure { node, incarnation, last_words: Some(Account { time_s, cause }), eviction: None, restart_s: None }
    }

    /// Merges two records about one node; the later incarnation wins. Order and repetition do not matter, so all
    /// nodes converge on the same record.
    #[must_use]
    pub fn merged(self, other: NodeFailure) -> NodeFailure {
        if self.incarnation != other.incarnation {
            return if self.incarnation > other.incarnation { self } else { other };
        }
        let (last_words, eviction) = (self.last_words.max(other.last_words), self.eviction.max(other.eviction));
        NodeFailure { last_words, eviction, restart_s: self.restart_s.max(other.restart_s), ..self }
    }

    /// The time of the last words, or else of the eviction, or else of the restart.
    pub fn time_s(&self) -> u32 {
        let told_s = self.last_words.map(|words| words.time_s).or(self.eviction.map(|eviction| eviction.time_s));
        told_s.or(self.restart_s).unwrap_or(0)
    }

    /// The time of the restart, if no peer has told of an eviction. That is the case after a failure of all nodes.
    pub fn unseen_restart_s(&self) -> Option<u32> {
        if self.eviction.is_some() {
            return None;
        }
        self.restart_s
    }
}
