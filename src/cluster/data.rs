//! State of one data disk: the keys and the reservation as last read, this node's registration, and the command in
//! flight. `Drain` is the state of `drain`, for all disks together.
//!
//! `data_traffic` chooses the commands, and `data_answers` evaluates the answers.

use heapless::Vec;

use super::event::{Op, SelfFence, TargetRefusal};
use super::step::Step;
use super::trace::Trace;
use crate::base::limits::{DATA_DISKS_MAX, KEYS_MAX, NODES_MAX};
use crate::base::view::Incarnations;
use crate::base::{ClusterId, Incarnation, NodeId, NodeSet, PrKey};
use crate::config::Fencing;
use crate::scsi::{Held, Port, PrCommand, PrError, Registrant, SlowAbort};

/// Maximum number of foreign registrations tracked per disk. Any excess counts as unknown and blocks a release.
pub const FOREIGN_MAX: usize = 8;

/// This node's registration on one disk. An incarnation registers once. It registers again only if the target has lost
/// the registration, or after an UNREGISTER of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Registration {
    /// This incarnation has not registered, or its key is gone.
    Absent,
    /// A REGISTER or an UNREGISTER is in flight.
    InFlight,
    /// A view orders this node to register again, because the target has lost the key. The next READ KEYS after this
    /// operation shows whether the key is really gone.
    Ordered(Op),
    /// Registered, but the key and the reservation have not been read back since this operation.
    Unverified(Op),
    /// Registered. The key was read back, and there is a reservation, or an earlier key has to go before there is one.
    Verified,
}

/// Target capabilities, probed before the first REGISTER.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Probe {
    /// TEST UNIT READY was successful: no unit attention is pending.
    pub ready: bool,
    /// Is the target LIO?
    pub lio: Option<bool>,
    /// Does the target support PREEMPT AND ABORT?
    pub abort: Option<bool>,
    /// Can registrations persist through a power loss?
    pub persist: Option<bool>,
    /// Set if a missing key is no proof of a fence (see `aborts`).
    pub slow_abort: Option<SlowAbort>,
    /// A capability probe was inconclusive. The next command is READ KEYS, to test the path.
    pub check_path: bool,
    /// Consecutive inconclusive attempts at the current probe, each followed by a successful READ KEYS.
    pub unanswered: u8,
}

/// Registrations of other clusters on one disk, from READ FULL STATUS (see `foreign_keys`).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ForeignKeys {
    /// Registrations that were seen while no node had to be fenced, each with the time when it was first seen.
    pub known: Vec<(Registrant, u64), FOREIGN_MAX>,
    /// The initiator port of each node, as last seen while no node had to be fenced.
    pub ports: [Option<Port>; NODES_MAX],
    /// The last READ FULL STATUS that returned, successful or not.
    pub op: Op,
    /// That command showed the keys of the last READ KEYS, and no foreign registrations except known ones.
    pub all_known: bool,
    /// PRGENERATION when the last READ FULL STATUS was sent. Any new registration changes it.
    pub generation: Option<u32>,
}

/// One data disk.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct DataDisk {
    /// Index of this disk in the configuration.
    pub index: u8,
    /// The command in flight, at most one: its number, the command, and when it was sent.
    pub in_flight: Option<(Op, PrCommand, u64)>,
    /// The command in flight is overdue.
    pub hung: bool,
    /// No command is sent before this time. Set after an error.
    pub not_before_ms: u64,
    /// Target capabilities.
    pub probe: Probe,
    /// Why the target may not be used.
    pub refused: Option<TargetRefusal>,
    /// This node's registration.
    pub registration: Registration,
    /// This incarnation has completed a REGISTER. It may register again only if a view orders it to.
    pub was_registered: bool,
    /// On LIO: the peak number of earlier incarnations' keys listed beside this node's key (see `earlier_key`).
    pub earlier_keys: usize,
    /// This node's REGISTER has replaced its earlier key, so its initiator keeps the session's name over a reboot.
    pub keeps_its_nexus: bool,
    /// The keys as last read.
    pub keys: Vec<PrKey, KEYS_MAX>,
    /// The last successful READ KEYS; 0 if there was none.
    pub keys_op: Op,
    /// The last PREEMPT that was sent; 0 if there was none.
    pub preempt_op: Op,
    /// PRGENERATION as last read.
    pub generation: u32,
    /// The reservation as last read.
    pub reservation: Option<Held>,
    /// The last successful READ RESERVATION; 0 if there was none, or if the reservation may have changed since.
    pub reservation_op: Op,
    /// The keys must be read again by an operation with a higher number than this.
    pub keys_wanted_after: Op,
    /// When the next periodic READ KEYS is due.
    pub audit_ms: u64,
    /// When the last command succeeded.
    pub good_ms: Option<u64>,
    /// When the keys were last read; `None` after an error.
    pub keys_ms: Option<u64>,
    /// When the last READ KEYS that listed this node's key was issued. The node had not been fenced by then.
    pub own_key_ms: Option<u64>,
    /// When the last command was issued. Unlike the time in `in_flight`, a stall does not move it.
    pub issued_ms: u64,
    /// A command has failed or hung behind an open gate, so writes may have been given up too. Never cleared.
    pub has_failed: bool,
    /// The last error; `None` after a successful command.
    pub error: Option<PrError>,
    /// Victims for which this node, or an earlier coordinator, may have sent an abort since the last release.
    pub abort_begun: NodeSet,
    /// For each node, the highest incarnation whose abort this node has seen end.
    pub aborted: Incarnations,
    /// The victims that were ordered to register again, and whose REGISTER has arrived.
    pub ordered_keys_read: NodeSet,
    /// An NVMe target that has lost its keys accepts anybody's writes. No abort finds those, so they may land until then.
    pub keyless_writes_until_ms: u64,
    /// When the node has to confirm that its key is registered to this I_T nexus. READ KEYS does not show that. After a
    /// new login the session may be a new nexus, while the registration of the old one is still listed.
    pub confirm_ms: u64,
    /// The command that found this node's key not registered to this nexus. The next READ KEYS shows whether the key is
    /// gone or belongs to another nexus.
    pub unconfirmed_op: Option<Op>,
    /// The last such command was followed by a list with this node's key.
    pub refused_once: bool,
    /// The target has lost all registrations. A view has to order new ones.
    pub lost_state: bool,
    /// Since when this node's key has been missing for that reason.
    pub lost_since_ms: Option<u64>,
    /// Keys of other clusters.
    pub foreign: ForeignKeys,
}

/// The writes that may still be queued in any data disk, and how long the disks have had to finish them (see `drain`).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Drain {
    /// Some incarnation that is no member may have writes queued.
    pub due: bool,
    /// For each node, the one such incarnation whose key an abort can name.
    pub writers: Incarnations,
    /// There may be writes that no abort by this node covers: those of writers besides these, whose abort by another
    /// coordinator may still be running, or those that a disk accepted while it had no reservation.
    pub needs_abort_timer: bool,
    /// For each node, an incarnation that has left with all its writes answered.
    pub left: Incarnations,
    /// For each disk, when reads first showed that only members can write.
    pub since_ms: [Option<u64>; DATA_DISKS_MAX],
}

impl Drain {
    /// No write of a node outside the view is queued.
    pub const DONE: Drain = Drain {
        due: false,
        writers: Incarnations::NONE,
        needs_abort_timer: false,
        left: Incarnations::NONE,
        since_ms: [None; DATA_DISKS_MAX],
    };

    /// Starts the wait anew, for writes that need no abort.
    pub fn restart(&mut self) {
        (self.due, self.since_ms) = (true, [None; DATA_DISKS_MAX]);
    }

    /// Notes an incarnation that may have writes queued.
    pub fn add_writer(&mut self, node: NodeId, incarnation: Incarnation) {
        let known = self.writers.of(node);
        if known != incarnation {
            self.needs_abort_timer |= known != Incarnation::NONE;
            self.writers.raise(node, incarnation);
            self.restart();
        }
    }

    /// A stall does not count as drain time, since a clock that has jumped looks the same.
    pub fn stood_still(&mut self, ms: u64) {
        self.since_ms.iter_mut().flatten().for_each(|since_ms| *since_ms += ms);
    }
}

/// The contents of a reservation key: cluster, node and incarnation.
#[derive(Debug, Clone, Copy)]
pub struct Identity {
    /// The cluster.
    pub cluster: ClusterId,
    /// This node.
    pub node: NodeId,
    /// Its incarnation.
    pub incarnation: Incarnation,
}

impl Identity {
    /// The key with these contents.
    pub fn key(self) -> PrKey {
        PrKey::new(self.cluster, self.node, self.incarnation)
    }
}

/// The node state needed to interpret a disk's response.
#[derive(Debug, Clone, Copy)]
pub struct Facts {
    /// This incarnation.
    pub own: Identity,
    /// `Node::is_starting`: the incarnation is still being chosen or announced.
    pub starting: bool,
    /// The gate is open.
    pub gate_open: bool,
    /// The gate is open, and the committed view is released.
    pub in_released_view: bool,
    /// The committed view orders this node to register again on this disk.
    pub ordered: bool,
    /// The last operation that was issued before any other member had reported that it is registered. Later READ KEYS
    /// must show the key of that member.
    pub members_registered_op: Option<Op>,
    /// On some disk, a key of an earlier incarnation of this node holds the reservation.
    pub held_by_earlier_key: bool,
    /// The configured target requirements.
    pub fencing: Fencing,
    /// The disk interval: time between two audits.
    pub interval_ms: u64,
    /// Retry delay after an error.
    pub pause_ms: u64,
}

/// An action that an answer requires of the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consequence {
    /// Nothing.
    Nothing,
    /// Reset the machine.
    SelfFence(SelfFence),
    /// The registration on this disk is verified. The node may be registered on all disks now.
    Registered,
    /// A REGISTER was successful. Writes that a reservation refused may succeed now.
    MayWrite,
    /// An UNREGISTER was successful.
    Unregistered,
    /// A PREEMPT returned.
    Preempted {
        /// The victim's key.
        victim: PrKey,
        /// The command was successful.
        good: bool,
    },
}

impl DataDisk {
    /// A disk to which no command was sent yet.
    pub fn new(index: u8, now_ms: u64) -> DataDisk {
        DataDisk {
            index,
            in_flight: None,
            hung: false,
            not_before_ms: now_ms,
            probe: Probe::default(),
            refused: None,
            registration: Registration::Absent,
            was_registered: false,
            earlier_keys: 0,
            keeps_its_nexus: false,
            keys: Vec::new(),
            keys_op: 0,
            preempt_op: 0,
            generation: 0,
            reservation: None,
            reservation_op: 0,
            keys_wanted_after: 0,
            audit_ms: now_ms,
            good_ms: None,
            keys_ms: None,
            own_key_ms: None,
            issued_ms: now_ms,
            has_failed: false,
            error: None,
            abort_begun: NodeSet::EMPTY,
            aborted: Incarnations::NONE,
            ordered_keys_read: NodeSet::EMPTY,
            keyless_writes_until_ms: 0,
            confirm_ms: now_ms,
            unconfirmed_op: None,
            refused_once: false,
            lost_state: false,
            lost_since_ms: None,
            foreign: ForeignKeys {
                known: Vec::new(),
                ports: [None; NODES_MAX],
                op: 0,
                all_known: false,
                generation: None,
            },
        }
    }

    // ---- state -------------------------------------------------------------------------------------------------------

    /// The APTPL bit of REGISTER: asks the target to persist registrations through a power loss.
    pub fn aptpl(&self) -> bool {
        self.probe.persist == Some(true)
    }

    /// Does the disk answer, and may it be used?
    pub fn usable(&self) -> bool {
        self.refused.is_none() && !self.hung && self.error.is_none() && self.keys_op > 0
    }

    /// Node and incarnation of each key of this cluster.
    pub fn owners(&self, cluster: ClusterId) -> impl Iterator<Item = (NodeId, Incarnation)> {
        self.keys.iter().filter_map(move |key| key.owner(cluster))
    }

    /// A key that belongs to another cluster.
    pub fn foreign_key(&self, cluster: ClusterId) -> Option<PrKey> {
        self.keys.iter().copied().find(|key| key.owner(cluster).is_none())
    }

    /// Keys of earlier incarnations of this node.
    pub fn earlier_keys_of(&self, own: Identity) -> impl Iterator<Item = PrKey> {
        let earlier = move |key: &PrKey| {
            key.owner(own.cluster).is_some_and(|(node, incarnation)| node == own.node && incarnation < own.incarnation)
        };
        self.keys.iter().copied().filter(earlier)
    }

    /// The highest later incarnation of this node that has a key on the disk. If there is one, this node runs from an
    /// old snapshot.
    pub fn later_incarnation(&self, own: Identity) -> Option<Incarnation> {
        let later = |(node, other): &(NodeId, Incarnation)| {
            *node == own.node && *other > own.incarnation && other.is_plausible()
        };
        self.owners(own.cluster).filter(later).map(|(_, other)| other).max()
    }

    /// Is the target known to be LIO?
    pub fn is_lio(&self) -> bool {
        self.probe.lio == Some(true)
    }

    /// Does a PREEMPT AND ABORT end a victim's queued writes here? On LIO it ends none unless the victim holds the
    /// reservation. Then it hangs if the victim is dead, and costs its sender the session (docs/targets.md).
    pub fn aborts(&self) -> bool {
        self.probe.abort == Some(true) && !self.is_lio()
    }

    /// The command that removes a key from this disk.
    pub fn preempt(&self, own: PrKey, victim: PrKey) -> PrCommand {
        if self.aborts() { PrCommand::PreemptAbort { own, victim } } else { PrCommand::Preempt { own, victim } }
    }

    /// The number of earlier incarnations' keys whose removal would take this node's access away.
    pub fn count_earlier_keys(&self, own: Identity) -> usize {
        if self.is_lio() && !self.keeps_its_nexus { self.earlier_keys_of(own).count() } else { 0 }
    }

    /// Is the target certain to accept this node's writes? Assumes that the node is registered.
    pub fn has_access(&self, own: Identity) -> bool {
        self.earlier_keys == 0 || self.reservation.is_some_and(|held| held.key == own.key())
    }

    /// Did removing an earlier incarnation's key also revoke this registration's access? The reservation holder is
    /// unaffected (see `earlier_key`).
    pub fn has_lost_access(&self, own: Identity) -> bool {
        let known = self.reservation_op > self.keys_op && self.keys.contains(&own.key());
        known && self.count_earlier_keys(own) < self.earlier_keys && !self.has_access(own)
    }

    // ---- commands ----------------------------------------------------------------------------------------------------

    /// Requests another READ KEYS, with a higher operation number than `op`.
    pub fn read_keys_after(&mut self, op: Op) {
        self.keys_wanted_after = self.keys_wanted_after.max(op);
    }

    /// Called after a stall of this process. Requests another READ KEYS, and gives the command in flight a full timeout
    /// from now.
    pub fn stood_still(&mut self, op: Op, now_ms: u64) {
        self.read_keys_after(op);
        if let Some((_, _, sent_ms)) = &mut self.in_flight {
            *sent_ms = now_ms;
        }
    }

    /// Handles the order of a view to register again. False if this node is not registered.
    pub fn order_registration(&mut self, op: Op) -> bool {
        let registered = matches!(self.registration, Registration::Verified | Registration::Unverified(_));
        if registered {
            self.registration = Registration::Ordered(op);
            self.read_keys_after(op);
        }
        registered
    }

    /// Requests an immediate check of the keys and of the I_T nexus. Called after a refused write to the same LUN,
    /// since this node may have been fenced.
    pub fn doubt_registration(&mut self, op: Op, now_ms: u64) {
        self.read_keys_after(op);
        self.confirm_ms = now_ms;
    }

    /// The time after which a command is overdue.
    pub fn timeout_ms(&self, command: PrCommand, io_timeout_ms: u32) -> u64 {
        let behind_abort_ms = self.probe.slow_abort.filter(|_| command.is_out()).map_or(0, |slow| slow.within_ms);
        io_timeout_ms.max(behind_abort_ms).into()
    }

    /// Records a command that is sent now.
    pub fn sent(&mut self, op: Op, command: PrCommand, now_ms: u64) {
        self.in_flight = Some((op, command, now_ms));
        self.issued_ms = now_ms;
        match command {
            PrCommand::Register { .. } | PrCommand::Unregister { .. } => self.registration = Registration::InFlight,
            PrCommand::Preempt { .. } | PrCommand::PreemptAbort { .. } => self.preempt_op = op,
            PrCommand::ReadFullStatus => self.foreign.generation = Some(self.generation),
            _ => {}
        }
    }

    /// Called once the command in flight is overdue.
    pub fn overdue(&mut self, step: &mut Step<'_>) -> Consequence {
        self.hung = true;
        step.progressed = true;
        step.trace(Trace::DataDiskError { disk: self.index, error: PrError::Transport });
        match self.in_flight {
            Some((_, PrCommand::Register { .. } | PrCommand::Unregister { .. }, _)) => {
                Consequence::SelfFence(SelfFence::RegisterUnknown { disk: self.index })
            }
            _ => Consequence::Nothing,
        }
    }
}
