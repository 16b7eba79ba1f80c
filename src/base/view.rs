//! The view: the membership that the nodes have agreed on.

use core::fmt;
use serde::{Deserialize, Serialize};

use super::limits::NODES_MAX;
use super::{ConfigStamp, Directives, DiskSet, Incarnation, NodeId, NodeSet, serde_array};

/// A proposer's ballot, ordered by counter, node, incarnation. The incarnation is included because a proposer that lost
/// its counter in a reboot must not reuse a term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Term {
    /// Increases with every attempt to become coordinator.
    pub counter: u64,
    /// The proposer, which coordinates every view of this term. `None` only in `Term::ZERO`.
    pub node: Option<NodeId>,
    /// The proposer's incarnation.
    pub incarnation: Incarnation,
}

impl Term {
    /// Less than every proposed term.
    pub const ZERO: Term = Term { counter: 0, node: None, incarnation: Incarnation::NONE };
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.node {
            Some(node) => write!(f, "{}.{}", self.counter, node),
            None => f.write_str("-"),
        }
    }
}

/// Identifies a view. Ordered by term first, so that an isolated coordinator's views never outrank those of a later
/// term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ViewId {
    /// The ballot under which the view was proposed.
    pub term: Term,
    /// Increases from each view to its successor.
    pub sequence: u64,
}

impl ViewId {
    /// Less than every real view.
    pub const ZERO: ViewId = ViewId { term: Term::ZERO, sequence: 0 };
    /// The low bits of the sequence number count the views. The others rank it above the numbers that all nodes have
    /// forgotten.
    pub const NUMBER_BITS: u32 = 24;

    /// The number by which people know the view. Unlike the id, it restarts if the cluster forgets all views.
    pub const fn number(self) -> u64 {
        self.sequence % (1 << ViewId::NUMBER_BITS)
    }
}

impl fmt::Display for ViewId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.sequence, self.term)
    }
}

/// For each node, the highest incarnation that any view of this lineage admitted or evicted.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Incarnations(#[serde(with = "serde_array")] pub [Incarnation; NODES_MAX]);

impl Incarnations {
    /// No node was ever admitted.
    pub const NONE: Incarnations = Incarnations([Incarnation::NONE; NODES_MAX]);

    /// The entry of one node.
    pub const fn of(&self, node: NodeId) -> Incarnation {
        self.0[node.index()]
    }

    /// Raises the node's entry; never lowers it.
    pub fn raise(&mut self, node: NodeId, incarnation: Incarnation) {
        let entry = &mut self.0[node.index()];
        *entry = (*entry).max(incarnation);
    }
}

impl fmt::Debug for Incarnations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries((0..NODES_MAX).filter(|&i| self.0[i].0 != 0).map(|i| (i + 1, self.0[i]))).finish()
    }
}

/// The data disks that come or go (docs/internals/protocol/disks.md). All others of the configuration are *active*.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DiskChanges {
    /// Added to the configuration, and not in use yet. The members register there.
    pub pending: DiskSet,
    /// Given up by an operator, and still in the configuration.
    pub dropped: DiskSet,
    /// The nodes, members or not, from which a REGISTER may still reach a disk that is not active.
    pub registering: NodeSet,
}

impl DiskChanges {
    /// All disks are active.
    pub const NONE: DiskChanges =
        DiskChanges { pending: DiskSet::EMPTY, dropped: DiskSet::EMPTY, registering: NodeSet::EMPTY };
}

/// The cluster membership, and the nodes that must be fenced.
///
/// There is no list of keys to fence. Every key (n, i) with `i <= incarnations[n]` that is not the key of a current
/// member has to go. If a disk has an unknown key with a higher incarnation, a new view raises the entry, and that
/// incarnation can never join.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct View {
    /// Identity and rank of the view.
    pub id: ViewId,
    /// The members. Node n is a member in incarnation `incarnations.of(n)`.
    pub members: NodeSet,
    /// Evicted in incarnation `incarnations.of(n)` and not yet proven fenced.
    pub victims: NodeSet,
    /// Members that have to register again after a target lost its reservations, until they report success. If such a
    /// node is evicted, a missing key does not prove it fenced, because its REGISTER may still be in flight.
    pub reregister: NodeSet,
    /// The data disks on which to register again.
    pub cleared_disks: DiskSet,
    /// The configured data disks on which this view fences nobody.
    pub disks: DiskChanges,
    /// Members that were present when a view was committed by a quorum that may have lost the record of an eviction.
    /// These members may have been evicted without this view knowing, so they must not re-register a missing key.
    pub forgotten: NodeSet,
    /// The highest incarnation of each node that was ever admitted or evicted.
    pub incarnations: Incarnations,
    /// True if the quorum for this view includes the quorum disk.
    pub holds_qdisk: bool,
    /// UUID of the quorum disk that this cluster has adopted; 0 if none.
    pub qdisk_uuid: u128,
    /// The configuration that the members run.
    pub config: ConfigStamp,
    /// The previous configuration while this view changes from it to `config`; a quorum of both is needed then. `NONE`
    /// if `config` is already active.
    pub config_before: ConfigStamp,
    /// Decisions about services that outlive a coordinator.
    pub directives: Directives,
}

impl View {
    /// A view without nodes.
    #[cfg(test)]
    pub(crate) fn of_test() -> View {
        View {
            id: ViewId::ZERO,
            members: NodeSet::EMPTY,
            victims: NodeSet::EMPTY,
            reregister: NodeSet::EMPTY,
            cleared_disks: DiskSet::EMPTY,
            disks: DiskChanges::NONE,
            forgotten: NodeSet::EMPTY,
            incarnations: Incarnations::NONE,
            holds_qdisk: false,
            qdisk_uuid: 0,
            config: ConfigStamp::NONE,
            config_before: ConfigStamp::NONE,
            directives: Directives::NONE,
        }
    }

    /// The proposer of the view's term.
    pub fn coordinator(&self) -> Option<NodeId> {
        self.id.term.node
    }

    /// True if this is another view with the same name. That takes a proposer which has forgotten the first, because
    /// its memory or the quorum disk went back to an older state.
    pub fn is_namesake_of(&self, other: &View) -> bool {
        self.id == other.id && self != other
    }

    /// True if this incarnation of the node is a member.
    pub fn has_member(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.members.contains(node) && self.incarnations.of(node) == incarnation
    }

    /// True if the view excludes this incarnation: it is known and not a member.
    pub fn evicts(&self, node: NodeId, incarnation: Incarnation) -> bool {
        incarnation <= self.incarnations.of(node) && !self.has_member(node, incarnation)
    }

    /// True if a key of this incarnation has to be removed: the view evicts the incarnation, or the key is bogus.
    pub fn evicts_key(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.evicts(node, incarnation) || !(incarnation.is_plausible() || self.has_member(node, incarnation))
    }

    /// True if the view tells this node to register again on this data disk. False for nodes that may have been evicted
    /// unnoticed.
    pub fn reregisters(&self, node: NodeId, disk: usize) -> bool {
        self.reregister.without(self.forgotten).contains(node) && self.cleared_disks.contains(disk)
    }

    /// The configuration that is known to be active when this view has reached this phase.
    pub fn active_config(&self, phase: Phase) -> ConfigStamp {
        let is_changing = self.config_before != ConfigStamp::NONE && phase < Phase::Committed;
        if is_changing { self.config_before } else { self.config }
    }

    /// True if this incarnation may be in a successor view: it is a member already, or newer than every known
    /// incarnation.
    pub fn may_admit(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.has_member(node, incarnation) || incarnation > self.incarnations.of(node)
    }
}

/// Progress of a view as known to one node. Ordered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum Phase {
    /// Abandoned by its proposer before it was committed. It never takes effect, and no view is built on it.
    Abandoned = 0,
    /// Accepted by this node. It may or may not be committed.
    Accepted = 1,
    /// Accepted by a quorum.
    Committed = 2,
    /// All evicted nodes are proven fenced, and every member has stopped acting on older views.
    Active = 3,
}

/// A view and its predecessor. The predecessor stays valid if the view is abandoned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Proposal {
    /// The view.
    pub view: View,
    /// The predecessor; `None` for the first view of a cluster.
    pub base: Option<View>,
}
