//! State of the proposer: the promises for a new term, the proposal under vote, and the progress of the committed view
//! towards its release.
//!
//! `prepare`, `propose`, `fencing` and `joiners` change it.

use super::event::Op;
use super::votes::Ballot;
use crate::base::limits::{DATA_DISKS_MAX, NODES_MAX};
use crate::base::{Incarnation, NodeId, NodeSet, Proposal, Term, View, ViewId};

/// This node's proposer state.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Proposer {
    /// It follows a coordinator, or waits until it may propose.
    Idle,
    /// Phase 1: it has asked for promises of a new term.
    Preparing(Preparing),
    /// A quorum has promised its term. All further views of this term need phase 2 only.
    Leading(Leading),
}

impl Proposer {
    /// The state in phase 2.
    pub fn leading(&self) -> Option<&Leading> {
        if let Proposer::Leading(leading) = self { Some(leading) } else { None }
    }

    /// The state in phase 2, mutable.
    pub fn leading_mut(&mut self) -> Option<&mut Leading> {
        if let Proposer::Leading(leading) = self { Some(leading) } else { None }
    }
}

/// Phase 1: the promises for one term.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Preparing {
    /// The new term.
    pub term: Term,
    /// When the promises were first requested.
    pub since_ms: u64,
    /// The first version of this node's slot that contains the term.
    pub version: u64,
    /// Only a READ KEYS issued after this operation counts for this term.
    pub keys_after: Op,
    /// The nodes that promised.
    pub ballot: Ballot,
    /// The incarnation in which each node promised.
    pub incarnations: [Incarnation; NODES_MAX],
    /// The highest view in the promises. The new view has to follow it.
    pub base: Option<View>,
    /// `base` was withdrawn after a promise had shown it. The promises are requested again then.
    pub base_withdrawn: bool,
}

/// Phase 2: the views of a term that was won.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Leading {
    /// The term.
    pub term: Term,
    /// The incarnation in which each node promised the term; 0 if it did not.
    pub incarnations: [Incarnation; NODES_MAX],
    /// The view that the next one follows.
    pub base: Option<View>,
    /// The next view changes to the staged configuration. It needs a quorum of the old and of the new votes.
    pub joint: bool,
    /// Highest epoch proposed in this term. The epoch of a withdrawn proposal is not used again.
    pub epoch: u64,
    /// Number of the last round of `Message::Accept`.
    pub round: u32,
    /// The proposal that is neither committed nor withdrawn.
    pub outstanding: Option<Outstanding>,
    /// Number of proposals withdrawn since the last committed one.
    pub failures: u32,
    /// Progress of the committed view towards its release.
    pub release: ReleaseProgress,
    /// The members that wait for permission to open their gates.
    pub joining: JoinRound,
}

impl Leading {
    /// A quorum has promised the term `won`.
    pub fn new(won: &Preparing, base: Option<View>, joint: bool, now_ms: u64) -> Leading {
        Leading {
            term: won.term,
            incarnations: won.incarnations,
            base,
            joint,
            epoch: 0,
            round: 0,
            outstanding: None,
            failures: 0,
            release: ReleaseProgress::new(ViewId::ZERO, now_ms),
            joining: JoinRound::default(),
        }
    }
}

/// A proposal under vote.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Outstanding {
    /// The view, with its base.
    pub proposal: Proposal,
    /// Only acceptances of this round count.
    pub round: u32,
    /// When it was first sent.
    pub since_ms: u64,
    /// The first version of this node's slot that contains the proposal.
    pub version: u64,
    /// The nodes that accepted it.
    pub ballot: Ballot,
}

/// Progress from the commit of a view to its release.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ReleaseProgress {
    /// The view.
    pub id: ViewId,
    /// When it was committed.
    pub since_ms: u64,
    /// The fresh check between this node's last REGISTER and the first PREEMPT.
    pub before_fencing: Check,
    /// That check has completed. `keys_after` was set on completion, to invalidate earlier key reads.
    pub fencing: bool,
    /// Per data disk: only a READ KEYS issued after this operation counts as proof.
    pub keys_after: [Op; DATA_DISKS_MAX],
    /// With fencing by watchdog: the publication of the victims on the quorum disk.
    pub announcement: Announcement,
    /// The view was proven on every disk at least once.
    pub was_proven: bool,
    /// The fresh check between proof and release.
    pub before_release: Check,
}

impl ReleaseProgress {
    /// A view that was just committed.
    pub fn new(id: ViewId, now_ms: u64) -> ReleaseProgress {
        ReleaseProgress {
            id,
            since_ms: now_ms,
            before_fencing: Check::Idle,
            fencing: false,
            keys_after: [0; DATA_DISKS_MAX],
            announcement: Announcement::Idle,
            was_proven: false,
            before_release: Check::Idle,
        }
    }
}

/// The fresh check: proves that no quorum had promised a higher term when the check began.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Check {
    /// Not begun.
    #[default]
    Idle,
    /// Waits for a cycle of the quorum disk.
    Qdisk {
        /// The cycle must have written this version of this node's slot, or a later one.
        version: u64,
    },
    /// Waits until a quorum has accepted the view once more.
    Round {
        /// Only acceptances of this round count.
        round: u32,
        /// The view.
        id: ViewId,
        /// The nodes that accepted.
        ballot: Ballot,
    },
    /// Successful.
    Done,
}

impl Check {
    /// Counts an acceptance. False if it belongs to another round or view.
    pub fn count(&mut self, of_round: u32, of_id: ViewId, from: NodeId, warm: bool) -> bool {
        match self {
            Check::Round { round, id, ballot } if *round == of_round && *id == of_id => {
                ballot.add(from, warm);
                true
            }
            _ => false,
        }
    }
}

/// Members whose reports (`Message::Registered`) are answered together.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct JoinRound {
    /// The members whose reports had arrived when the round began.
    pub nodes: NodeSet,
    /// The fresh check that follows.
    pub check: Check,
    /// Only a READ KEYS issued after this operation counts.
    pub keys_after: Op,
}

/// Publication of a view's victims on the quorum disk (see `watchdog`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Announcement {
    /// Not begun.
    #[default]
    Idle,
    /// Waits for a cycle of the quorum disk.
    Written {
        /// The cycle must have written this version of this node's slot, or a later one.
        version: u64,
    },
    /// Every later read of the quorum disk shows it.
    Made {
        /// When the cycle ended.
        at_ms: u64,
    },
}

#[cfg(test)]
impl Leading {
    /// The coordinator of this committed view.
    pub fn of_test(id: ViewId, now_ms: u64) -> Leading {
        Leading {
            term: id.term,
            incarnations: [Incarnation::NONE; NODES_MAX],
            base: None,
            joint: false,
            epoch: id.epoch,
            round: 0,
            outstanding: None,
            failures: 0,
            release: ReleaseProgress::new(id, now_ms),
            joining: JoinRound::default(),
        }
    }
}
