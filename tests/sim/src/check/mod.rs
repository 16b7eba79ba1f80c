//! Independent checkers. They observe what nodes send and what disks hold, keep their own records, and share no logic
//! with the core. Each rule names the invariant of docs/internals/PROTOCOL.md that it checks.
//!
//! | file | checks |
//! |---|---|
//! | `frames` | messages that receivers accept |
//! | `promises` | I1, B7: what acceptors promise, and what their slots hold |
//! | `views` | I1, I2, A4: proposals, acceptances, commits and activations |
//! | `lineage` | I1: what a view inherits from the one it is based on |
//! | `keys` | I3, I5, I6: registrations, preemptions and proofs |
//! | `writes` | I4: writes that the data disks accept |
//! | `disks` | DISKS: the disks that a machine uses, while some come or go |
//! | `locks` | LOCKS: what kernels are told about lockspaces |
//! | `wishes` | V6: the requests that bind a node; the other checkers of services are in `world::services` |
//! | `deaths` | I8: why machines reset themselves |

use std::collections::{BTreeMap, BTreeSet};

use quorate::base::{Incarnation, NodeId, NodeSet, PrKey, Term, ViewId};
use quorate::cluster::Settings;
use quorate::scsi::Held;

use crate::queue::Micros;

mod deaths;
mod disks;
mod frames;
mod keys;
mod lineage;
mod locks;
mod promises;
mod views;
mod wishes;
mod writes;

pub use frames::Emitted;
pub use keys::RegisterState;
pub use locks::Started;
pub use views::Known;
pub use writes::Write;

/// A broken invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The invariant.
    pub checker: &'static str,
    /// Simulated time.
    pub at: Micros,
    /// Description.
    pub text: String,
}

/// One incarnation of one node.
pub type IncarnationId = (NodeId, Incarnation);

/// An incarnation, as observed from outside.
#[derive(Debug, Clone, Default)]
pub struct IncarnationRecord {
    /// The latest view before which it reported having stopped all work.
    pub acknowledged: Option<ViewId>,
    /// The boot of the machine in which the incarnation was chosen.
    pub boot: u32,
    /// An earlier boot chose the same number and registered with it.
    pub reused: bool,
    /// The machine was restored from a snapshot taken in this incarnation.
    pub rewound: bool,
    /// Another machine wrote this node's slot on the qdisk, or an earlier boot with the same number may have.
    pub second_writer: bool,
    /// When the gate opened, and under which view.
    pub gate: Option<(Micros, ViewId)>,
    /// The last committed view with it as a member that it has learned of.
    pub learned: Option<ViewId>,
    /// The machine was reset or lost power.
    pub ended: bool,
    /// The node announced that it leaves.
    pub leaves: bool,
    /// A file system has withdrawn, and the agent knows it.
    pub abandoned: bool,
    /// A reservation refused one of the node's writes to the qdisk.
    pub write_refused: bool,
    /// When the node last saw evidence of a quorate node: a heartbeat, or a slot that had changed since the previous
    /// read.
    pub quorate_shown: Option<Micros>,
    /// The sequence number of each node's slot, as last read by this node.
    pub slots_shown: Vec<Option<(Incarnation, u64)>>,
    /// The registration on each disk.
    pub registers: BTreeMap<u8, RegisterState>,
}

impl IncarnationRecord {
    fn register(&self, disk: u8) -> RegisterState {
        self.registers.get(&disk).copied().unwrap_or_default()
    }
}

/// A coordinator's last reads of a data disk.
#[derive(Debug, Clone, Default)]
pub struct Proof {
    /// READ KEYS: the time of the target's answer, and the keys.
    pub keys: Option<(Micros, Vec<PrKey>)>,
    /// The last answer to READ KEYS itself, and when the core got it.
    pub listed: (Micros, Vec<PrKey>),
    /// READ RESERVATION: the time of the target's answer, and the reservation.
    pub held: Option<(Micros, Option<Held>)>,
}

/// The state of all checkers.
#[derive(Debug, Clone)]
pub struct Checker {
    /// The first violation; checking stops there.
    pub violation: Option<Violation>,
    /// The qdisk acknowledged a write that it did not perform, or returned old contents. From then on only the
    /// invariants that rest on the data disks are checked.
    pub qdisk_lied: bool,
    /// Only the rules that protect data are checked.
    pub only_safety: bool,
    /// A machine was restored from a snapshot: the names and promises of nodes are not checked until it has rebooted,
    /// and all nodes are in one view again.
    pub went_back: bool,
    /// The nodes whose wall clock was set back: their views and incarnations may repeat, if only clocks tell them
    /// apart.
    pub clocks_set_back: NodeSet,
    /// The nodes that were ever restored from a snapshot.
    restored: NodeSet,
    pub(crate) settings: Settings,
    /// All configurations that operators applied, by version and digest. The one in the images is `settings`.
    pub(crate) configs: BTreeMap<(u32, u32), Settings>,
    pub(crate) incarnations: BTreeMap<IncarnationId, IncarnationRecord>,
    pub(crate) views: BTreeMap<ViewId, Known>,
    /// The newest committed view.
    latest: Option<ViewId>,
    pub(crate) active: Vec<(Micros, ViewId)>,
    pub(crate) proofs: BTreeMap<(IncarnationId, u8), Proof>,
    pub(crate) reported_committed: BTreeMap<IncarnationId, ViewId>,
    /// Views that an incarnation was told, by frame or slot, to be abandoned.
    pub(crate) learned_abandoned: BTreeSet<(IncarnationId, ViewId)>,
    /// For each frame number, the boot of the receiver that last accepted it; 0 if none did.
    pub(crate) opened_in: Vec<u32>,
    /// Indexed by receiver, then sender.
    pub(crate) received: Vec<Vec<frames::Received>>,
    pub(crate) slot_marks: Vec<promises::SlotMark>,
    /// The highest term that each incarnation said it promised or accepted.
    pub(crate) promised: BTreeMap<IncarnationId, Term>,
    /// Incarnations and the terms that they said they promised.
    pub(crate) promises: BTreeSet<(IncarnationId, Term)>,
    /// For each term, when its proposer began the last read of the qdisk that found no higher term.
    pub(crate) looked: BTreeMap<Term, Micros>,
    /// When an incarnation first read, on the qdisk, an accepted view that excludes it.
    pub(crate) shown: BTreeMap<(IncarnationId, ViewId), Micros>,
    /// Qdisks adopted by the operator or by a view without the qdisk's votes.
    pub(crate) adopted: BTreeSet<u128>,
    /// Incarnations that an operator asked to evict.
    pub(crate) requested_evictions: BTreeSet<IncarnationId>,
    locks: locks::Locks,
}

impl Checker {
    /// Creates the initial checker state.
    pub fn new(settings: Settings) -> Checker {
        Checker {
            violation: None,
            qdisk_lied: false,
            only_safety: false,
            went_back: false,
            clocks_set_back: NodeSet::EMPTY,
            restored: NodeSet::EMPTY,
            settings,
            configs: BTreeMap::new(),
            incarnations: BTreeMap::new(),
            views: BTreeMap::new(),
            latest: None,
            active: Vec::new(),
            proofs: BTreeMap::new(),
            reported_committed: BTreeMap::new(),
            learned_abandoned: BTreeSet::new(),
            opened_in: Vec::new(),
            received: vec![vec![frames::Received::default(); 64]; 64],
            slot_marks: vec![promises::SlotMark::default(); 64],
            promised: BTreeMap::new(),
            promises: BTreeSet::new(),
            looked: BTreeMap::new(),
            shown: BTreeMap::new(),
            adopted: BTreeSet::new(),
            requested_evictions: BTreeSet::new(),
            locks: locks::Locks::default(),
        }
    }

    /// An incarnation was chosen in this boot of the machine. Its number may repeat an earlier one that no other node
    /// can know.
    pub fn started(&mut self, who: IncarnationId, boot: u32) {
        let (clock_back, on_slot) = (self.clocks_set_back.contains(who.0), self.is_on_slot(who));
        let entry =
            self.incarnations.entry(who).or_insert_with(|| IncarnationRecord { boot, ..IncarnationRecord::default() });
        if entry.boot != boot {
            let counted = entry.gate.is_some() || entry.registers.values().any(|state| state.sent > 0);
            // Where the qdisk remembers the number, a clock that was set back does not excuse its reuse.
            // A restored machine may have overwritten that memory.
            let reused = (counted && (!clock_back || on_slot)) || entry.reused;
            let reused = reused && !self.restored.contains(who.0);
            *entry = IncarnationRecord { boot, reused, second_writer: true, ..IncarnationRecord::default() };
            self.reported_committed.remove(&who);
            self.promised.remove(&who);
            self.promises.retain(|(other, _)| *other != who);
            self.views.values_mut().for_each(|known| {
                known.incarnations.remove(&who);
            });
        }
    }

    /// The latest incarnation of the same node.
    pub fn newest_incarnation(&self, who: IncarnationId) -> IncarnationId {
        self.incarnations
            .range(who..)
            .map(|(other, _)| *other)
            .take_while(|other| other.0 == who.0)
            .last()
            .unwrap_or(who)
    }

    /// A machine was restored from a snapshot taken in this incarnation. Statements that the incarnation made after the
    /// snapshot no longer bind it.
    pub fn rewound(&mut self, who: IncarnationId) {
        self.incarnations.entry(who).or_default().rewound = true;
        self.went_back = true;
        self.restored.insert(who.0);
        self.reported_committed.remove(&who);
    }

    /// Another machine writes the slot of this incarnation.
    pub fn second_writer(&mut self, who: IncarnationId) {
        self.incarnations.entry(who).or_default().second_writer = true;
    }

    /// The active views, in the order of their activation.
    pub fn active(&self) -> impl Iterator<Item = &Known> {
        self.active.iter().map(|(_, id)| &self.views[id])
    }

    pub(crate) fn fail(&mut self, checker: &'static str, at: Micros, text: String) {
        const EXEMPT: [&str; 2] = ["I1", "I2"];
        // After a restore (see `world::boots`) the names and promises of that machine are unreliable, but the contents
        // of the disks are not.
        const REWOUND: [&str; 7] = ["I4", "DATA", "FRAME", "CLONE", "L1", "busy", "assert"];
        let exempt = self.qdisk_lied && EXEMPT.contains(&checker) || self.went_back && !REWOUND.contains(&checker);
        // Progress, needless stops and resets, and V5: who answers on an address depends on which peers count as alive.
        const NOT_SAFETY: [&str; 7] = ["L1", "L2", "busy", "I8", "MOVE", "V3", "V5"];
        let exempt = exempt || self.only_safety && NOT_SAFETY.contains(&checker);
        if self.violation.is_none() && !exempt {
            self.violation = Some(Violation { checker, at, text });
        }
    }
}
