//! One state of the modelled cluster: a few bytes per node, slot and disk, so that millions of them fit in memory.
//!
//! Proposals are numbers in `proposals::Proposals`, 0 for none. Terms are packed so that they compare as
//! `quorate::base::Term` does.

use zerocopy::{Immutable, IntoBytes};

/// The maximum number of nodes.
pub const NODES: usize = 3;
/// The maximum number of data disks.
pub const DISKS: usize = 2;
/// The maximum number of remembered proposals, outstanding and committed.
pub const HISTORY: usize = 6;

/// The number of a proposal; 0 for none.
pub type P = u16;

/// The role of a node.
pub mod lead {
    /// Not proposing.
    pub const IDLE: u8 = 0;
    /// Phase 1.
    pub const PREPARING: u8 = 1;
    /// Phase 2 and later.
    pub const LEADING: u8 = 2;
}

/// Phases of an accepted view, in the order of `quorate::base::Phase`.
pub mod phase {
    /// Abandoned.
    pub const ABANDONED: u8 = 0;
    /// Accepted.
    pub const ACCEPTED: u8 = 1;
    /// Known to be committed.
    pub const COMMITTED: u8 = 2;
    /// Known to be activated.
    pub const ACTIVE: u8 = 3;
}

/// The qdisk cycle of a proposer: write its own slot, then read all slots.
pub mod cycle {
    /// Required but not started.
    pub const NEEDED: u8 = 0;
    /// The proposer's slot is written; `Node::seen` holds the slots that were read.
    pub const READING: u8 = 1;
    /// No higher term was found.
    pub const DONE: u8 = 2;
}

/// The steps from commit to activation.
pub mod plan {
    /// Needs the check after its own REGISTER.
    pub const CHECK: u8 = 0;
    /// Fences and proves.
    pub const FENCE: u8 = 1;
    /// Needs the check before the activation.
    pub const LAST_CHECK: u8 = 2;
}

/// The node's own registration on a disk, like `Registration` in `quorate::cluster`.
pub mod reg {
    /// Not sent in this incarnation.
    pub const NO: u8 = 0;
    /// In flight, or executed without confirmation.
    pub const SENT: u8 = 1;
    /// A view orders a new registration.
    pub const ORDERED: u8 = 2;
    /// Confirmed by reading the keys.
    pub const DONE: u8 = 3;
    /// Read to be missing; sent again while a view orders it.
    pub const GONE: u8 = 4;
}

/// The true fate of a proposal, which no single node knows. It serves the checks and determines the contents of late
/// messages.
pub mod fate {
    /// Proposed.
    pub const PROPOSED: u8 = 0;
    /// Abandoned by its proposer.
    pub const ABANDONED: u8 = 1;
    /// Committed.
    pub const COMMITTED: u8 = 2;
    /// Active.
    pub const ACTIVE: u8 = 3;
}

/// A node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, IntoBytes, Immutable)]
#[repr(C)]
pub struct Node {
    /// The promised term.
    pub promised: u16,
    /// The accepted proposal.
    pub accepted: P,
    /// The highest view known to be committed.
    pub committed: P,
    /// The node's own ballot.
    pub term: u16,
    /// The base of the next view: at first the best view in the promises, later the last view committed in `term`.
    pub base: P,
    /// The outstanding proposal.
    pub outstanding: P,
    /// A join reply in flight to this incarnation.
    pub answer: P,
    /// The view under which this incarnation reported its registration.
    pub report: P,
    /// The current incarnation; 0 if the node is down.
    pub incarnation: u8,
    /// The latest incarnation.
    pub last: u8,
    /// The incarnation whose gate opened in this boot; 0 for none.
    pub gate: u8,
    /// The phase of `accepted`.
    pub phase: u8,
    /// The phase of `committed`.
    pub committed_phase: u8,
    /// 1 if this incarnation has been a member of a committed view.
    pub warm: u8,
    /// One of the constants in `lead`.
    pub lead: u8,
    /// Warm nodes that agreed.
    pub yes_warm: u8,
    /// Cold nodes that agreed.
    pub yes_cold: u8,
    /// The incarnations that promised, two bits each.
    pub incarnations: u8,
    /// The highest sequence proposed in `term`.
    pub sequence: u8,
    /// One of the constants in `cycle`.
    pub cycle: u8,
    /// The slots read in this cycle.
    pub seen: u8,
    /// One of the constants in `plan`.
    pub plan: u8,
    /// The proven disks.
    pub proven: u8,
    /// Three bits per disk: victims that were ordered to register, and whose key was read since.
    pub ordered_keys_read: u8,
    /// Members that reported having stopped older work.
    pub stopped: u8,
    /// Nodes whose reports are being answered.
    pub joining: u8,
    /// Four bits per disk: whether the keys were read, and the nodes whose keys were registered.
    pub join_keys: u8,
    /// One of the constants in `reg` for each disk.
    pub registration: [u8; DISKS],
    /// Disks that lost all registrations.
    pub lost: u8,
    /// 1 if the slot of an earlier incarnation has not been taken over yet.
    pub unread: u8,
    /// 1 if the node has no access to the qdisk.
    pub qdisk_down: u8,
    /// One bit per disk: a REGISTER had an unknown result and was sent again, which is possible only without the rule
    /// against it.
    pub resent: u8,
    /// The qdisk that the node read last; 0 for none.
    pub knows: u8,
}

/// A copy of a node's slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, IntoBytes, Immutable)]
#[repr(C)]
pub struct Slot {
    /// The promised term.
    pub promised: u16,
    /// The accepted proposal.
    pub accepted: P,
    /// The incarnation that wrote it; 0 if never written.
    pub incarnation: u8,
    /// The phase of `accepted`.
    pub phase: u8,
}

/// A data disk: registrations, reservation, and REGISTER commands in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, IntoBytes, Immutable)]
#[repr(C)]
pub struct Disk {
    /// The incarnation whose key is registered for each node's I_T nexus; 0 for none.
    pub keys: [u8; NODES],
    /// The index of the holder plus 1; 0 if there is no reservation.
    pub holder: u8,
    /// For each node, incarnations with a REGISTER in flight: bit `incarnation`, and bit `4 + incarnation` for a
    /// repeated one.
    pub flying: [u8; NODES],
    /// If the qdisk is on this LUN: the nodes whose last slot write the reservation has refused.
    pub refused: u8,
}

/// The state of the whole cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, IntoBytes, Immutable)]
#[repr(C)]
pub struct State {
    /// The nodes.
    pub nodes: [Node; NODES],
    /// The newest valid copy of each slot.
    pub slots: [Slot; NODES],
    /// The older copy of each slot.
    pub before: [Slot; NODES],
    /// Writes of earlier incarnations that may still be executed; `incarnation` is 0 for none.
    pub late: [Slot; NODES],
    /// The data disks.
    pub disks: [Disk; DISKS],
    /// The remembered proposals, in ascending order of their numbers.
    pub history: [P; HISTORY],
    /// Their fates.
    pub fates: [u8; HISTORY],
    /// The number of crashes so far.
    pub crashes: u8,
    /// The number of other faults so far.
    pub faults: u8,
    /// The current qdisk; incremented whenever the disk is formatted.
    pub qdisk: u8,
    /// Permanently cut links, one bit per pair (0-1, 0-2, 1-2).
    pub cut: u8,
    /// Nodes without a path to the data disks.
    pub pathless: u8,
    /// Nodes with a low score.
    pub low_score: u8,
}

impl State {
    /// The fate of a proposal, if it is remembered.
    pub fn fate(&self, p: P) -> Option<u8> {
        self.history.iter().position(|&known| known == p && p != 0).map(|at| self.fates[at])
    }

    /// Remembers a proposal, or raises its fate. Returns false if there is no room.
    pub fn remember(&mut self, p: P, fate: u8) -> bool {
        let at =
            self.history.iter().position(|&known| known == p).or(self.history.iter().position(|&known| known == 0));
        let Some(at) = at else { return false };
        self.history[at] = p;
        self.fates[at] = self.fates[at].max(fate);
        true
    }

    /// The proposals with at least this fate.
    pub fn with_fate(&self, least: u8) -> impl Iterator<Item = P> + '_ {
        self.history.iter().zip(&self.fates).filter(move |(p, fate)| **p != 0 && **fate >= least).map(|(p, _)| *p)
    }

    /// Normalizes states that differ only in the order of remembered proposals, or in proposals that can no longer
    /// matter.
    pub fn canonical(&mut self, keep_stale: bool, lowest_promise: u16, terms: [u16; HISTORY]) {
        for (at, term) in terms.into_iter().enumerate() {
            let p = self.history[at];
            if p == 0 || self.fates[at] >= fate::COMMITTED {
                continue;
            }
            let held = self.nodes.iter().any(|node| node.accepted == p || node.outstanding == p || node.base == p)
                || self.slots.iter().chain(&self.before).chain(&self.late).any(|slot| slot.accepted == p);
            let may_come = keep_stale && term >= lowest_promise;
            if !held && !may_come {
                self.history[at] = 0;
                self.fates[at] = 0;
            }
        }
        for last in (1..HISTORY).rev() {
            for at in 0..last {
                let (one, other) = (self.history[at], self.history[at + 1]);
                if other != 0 && (one == 0 || one > other) {
                    self.history.swap(at, at + 1);
                    self.fates.swap(at, at + 1);
                }
            }
        }
    }
}

/// The data disk whose LUN has the qdisk.
pub const SHARED_DISK: usize = 0;

/// `Qdisk::refused_write`.
pub fn is_refused(s: &State, node: usize) -> bool {
    s.disks[SHARED_DISK].refused & 1 << node != 0
}
