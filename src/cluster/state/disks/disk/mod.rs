//! One data disk: the keys and the reservation as last read, this node's registration, and the command in flight.
//!
//! `commands` chooses the commands. `answers` and `failures` evaluate what comes back. `role` has what differs for a
//! disk that comes or goes.
//!
//! LIO grants access by the initiator's name, not by the session (docs/internals/targets.md). So a key that an earlier
//! incarnation of this node has left there matters in two ways:
//! - When it is removed, the present registration loses its access as well. Only the holder of the reservation is not
//!   refused, for as long as it holds it.
//! - While it holds the reservation, LIO refuses every command of the present session except REGISTER.

mod answers;
mod commands;
mod failures;
mod role;

pub use commands::Permit;

use heapless::Vec;

use crate::base::limits::{KEYS_MAX, NODES_MAX};
use crate::base::{ClusterId, Incarnation, Incarnations, NodeId, NodeSet, PrKey};
use crate::cluster::cx::{Cx, Identity};
use crate::cluster::event::{Op, SelfFence, TargetRefusal};
use crate::cluster::status::{Barrier, DataStatus, DiskRole};
use crate::config::Fencing;
use crate::scsi::{Held, Port, PrCommand, PrError, Registrant, SlowAbort, TYPE_WERO};

/// Maximum number of foreign registrations tracked per disk. Any excess counts as unknown and blocks an activation.
const FOREIGN_MAX: usize = 8;

/// This node's registration on one disk. An incarnation registers once. It registers again only if the target has lost
/// the registration, or after an UNREGISTER of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Registration {
    /// This incarnation has not registered, or its key is gone.
    #[default]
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

impl Registration {
    /// Has a REGISTER succeeded, whether or not its key was read back?
    pub fn exists(self) -> bool {
        matches!(self, Registration::Unverified(_) | Registration::Verified)
    }
}

/// Target capabilities, probed before the first REGISTER.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Probe {
    /// TEST UNIT READY was successful: no unit attention is pending.
    ready: bool,
    /// Is the target LIO?
    lio: Option<bool>,
    /// Does the target support PREEMPT AND ABORT?
    abort: Option<bool>,
    /// Can registrations persist through a power loss?
    persist: Option<bool>,
    /// Set if a missing key is no proof of a fence (see `rules::aborts`).
    slow_abort: Option<SlowAbort>,
    /// A capability probe was inconclusive. The next command is READ KEYS, to test the path.
    check_path: bool,
    /// Consecutive inconclusive attempts at the current probe, each followed by a successful READ KEYS.
    unanswered: u8,
}

/// The way to the disk.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct Path {
    /// The command in flight, at most one: its number, the command, and when it was sent.
    in_flight: Option<(Op, PrCommand, u64)>,
    /// The command in flight is overdue.
    hung: bool,
    /// No command is sent before this time. Set after an error.
    not_before_ms: u64,
    /// When the last command was issued. Unlike the time in `in_flight`, a stall does not move it.
    issued_ms: u64,
    /// When the last command succeeded.
    good_ms: Option<u64>,
    /// The last error; `None` after a successful command.
    error: Option<PrError>,
    /// A command has failed or hung behind an open gate, so writes may have been given up too. Never cleared.
    has_failed: bool,
}

/// This node's key on the disk.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct OwnKey {
    registration: Registration,
    /// This incarnation has completed a REGISTER. It may register again only if a view orders it to.
    was_registered: bool,
    /// When the last READ KEYS that listed the key was issued. The node had not been fenced by then.
    listed_ms: Option<u64>,
    /// Since when the key has been missing because the target has lost all keys.
    lost_since_ms: Option<u64>,
    /// On LIO: the peak number of earlier incarnations' keys listed beside it.
    earlier_keys: usize,
    /// This node's REGISTER has replaced its earlier key, so its initiator keeps the session's name over a reboot.
    keeps_its_nexus: bool,
    /// When the node has to confirm that its key is registered to this I_T nexus. READ KEYS does not show that. After a
    /// new login the session may be a new nexus, while the registration of the old one is still listed.
    confirm_ms: u64,
    /// The command that found the key not registered to this nexus. The next READ KEYS shows whether the key is gone or
    /// belongs to another nexus.
    unconfirmed_op: Option<Op>,
    /// The last such command was followed by a list with this node's key.
    refused_once: bool,
}

/// A record of the commands of fenced nodes that may still be inside the target. It outlives a term.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Quiesce {
    /// Victims for which this node, or an earlier coordinator, may have sent an abort since the last activation.
    abort_begun: NodeSet,
    /// For each node, the highest incarnation whose abort this node has seen end.
    aborted: Incarnations,
    /// For each node, the incarnation whose key this node has removed since the last activation, and not read since.
    removed: Incarnations,
    /// The victims that were ordered to register again, and whose REGISTER has arrived.
    ordered_keys_read: NodeSet,
    /// An NVMe target that has lost its keys accepts anybody's writes. No abort finds those, so they may land until
    /// then.
    keyless_writes_until_ms: u64,
    /// The `Action::Flush` in flight.
    flush_op: Option<Op>,
    /// No other is sent before this time.
    next_flush_ms: u64,
    flush_has_failed: bool,
}

/// Registrations of other clusters, from READ FULL STATUS.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct ForeignKeys {
    /// Registrations that were seen while no node had to be fenced, each with the time when it was first seen.
    known: Vec<(Registrant, u64), FOREIGN_MAX>,
    /// The initiator port of each node, as last seen while no node had to be fenced.
    ports: [Option<Port>; NODES_MAX],
    /// The last READ FULL STATUS that returned, successful or not.
    op: Op,
    /// That command showed the keys of the last READ KEYS, and no foreign registrations except known ones.
    all_known: bool,
    /// PRGENERATION when the last READ FULL STATUS was sent. Any new registration changes it.
    generation: Option<u32>,
}

/// One data disk.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct DataDisk {
    /// Its `id` in the configuration less one.
    index: u8,
    /// Its entry in `DiskList`.
    checksum: u32,
    role: DiskRole,
    trial: role::Trial,
    path: Path,
    probe: Probe,
    /// Why the target may not be used.
    refused: Option<TargetRefusal>,
    own: OwnKey,
    /// The keys as last read.
    keys: Vec<PrKey, KEYS_MAX>,
    /// The last successful READ KEYS; 0 if there was none.
    keys_op: Op,
    /// When it returned; `None` after an error.
    keys_ms: Option<u64>,
    /// The keys must be read again by an operation with a higher number than this.
    keys_wanted_after: Op,
    /// When the next periodic READ KEYS is due.
    audit_ms: u64,
    /// The last PREEMPT that was sent; 0 if there was none.
    preempt_op: Op,
    /// PRGENERATION as last read.
    generation: u32,
    /// The reservation as last read.
    reservation: Option<Held>,
    /// The last successful READ RESERVATION; 0 if there was none, or if the reservation may have changed since.
    reservation_op: Op,
    /// The target has lost all registrations. A view has to order new ones.
    lost_state: bool,
    /// A read has listed the key of another node, or this node has registered: see `DataDisk::judge_name`.
    is_shared: bool,
    quiesce: Quiesce,
    foreign: ForeignKeys,
}

/// The parts of the node's state that are needed to interpret a disk's response. Built anew for each response.
#[derive(Debug, Clone, Copy)]
pub struct DiskContext {
    /// This incarnation.
    pub own: Identity,
    /// The incarnation is still being chosen or announced.
    pub starting: bool,
    /// This incarnation has been a member.
    pub warm: bool,
    /// Something may rely on this node's registration: see `DataDisk::is_relied_on`.
    pub is_relied_on: bool,
    /// The gate is open, and the committed view is active.
    pub in_active_view: bool,
    /// The committed view orders this node to register again on this disk.
    pub ordered: bool,
    /// The last operation that was issued before any other member had reported that it is registered. Later READ KEYS
    /// must show the key of that member.
    pub members_registered_op: Option<Op>,
    /// See `register::peer_key_expected_after`.
    pub peer_key_expected_after: Option<Op>,
    /// On some disk, a key of an earlier incarnation of this node holds the reservation.
    pub held_by_earlier_key: bool,
    /// The configured target requirements.
    pub fencing: Fencing,
    /// The disk interval: time between two audits.
    pub interval_ms: u64,
    /// Retry delay after an error.
    pub pause_ms: u64,
    /// A command that takes longer has failed.
    pub io_timeout_ms: u64,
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
    pub(super) fn new(index: u8, checksum: u32, role: DiskRole, now_ms: u64) -> DataDisk {
        DataDisk {
            index,
            checksum,
            role,
            trial: role::Trial::default(),
            path: Path { not_before_ms: now_ms, issued_ms: now_ms, ..Path::default() },
            probe: Probe::default(),
            refused: None,
            own: OwnKey { confirm_ms: now_ms, ..OwnKey::default() },
            keys: Vec::new(),
            keys_op: 0,
            keys_ms: None,
            keys_wanted_after: 0,
            audit_ms: now_ms,
            preempt_op: 0,
            generation: 0,
            reservation: None,
            reservation_op: 0,
            lost_state: false,
            is_shared: false,
            quiesce: Quiesce {
                abort_begun: NodeSet::EMPTY,
                aborted: Incarnations::NONE,
                removed: Incarnations::NONE,
                ordered_keys_read: NodeSet::EMPTY,
                keyless_writes_until_ms: 0,
                flush_op: None,
                next_flush_ms: 0,
                flush_has_failed: false,
            },
            foreign: ForeignKeys {
                known: Vec::new(),
                ports: [None; NODES_MAX],
                op: 0,
                all_known: false,
                generation: None,
            },
        }
    }

    pub fn index(&self) -> u8 {
        self.index
    }

    // ---- does it work? ----------------------------------------------------------------------------------------------

    /// Does the disk answer, and may it be used?
    pub fn is_usable(&self) -> bool {
        self.refused.is_none() && !self.is_failing() && self.keys_op > 0
    }

    /// Has the last command failed, or is the present one overdue?
    pub fn is_failing(&self) -> bool {
        self.path.hung || self.path.error.is_some()
    }

    /// Have the keys been read, or has that failed?
    pub fn was_tried(&self) -> bool {
        self.keys_op > 0 || self.path.error.is_some()
    }

    /// Is the disk unusable, with no good answer for longer than a command may take?
    pub fn is_unreachable(&self, cx: &Cx) -> bool {
        !self.is_usable() && self.path.good_ms.is_none_or(|at_ms| cx.now_ms.saturating_sub(at_ms) > cx.io_timeout_ms())
    }

    /// Do reads fail or hang? The disk may answer reservation commands all the same.
    pub fn has_stalled(&self, cx: &Cx) -> bool {
        cx.reads.stalled.contains(self.index.into())
    }

    /// Has a command ever failed or hung behind an open gate? Then writes may have been given up too.
    pub fn has_failed(&self) -> bool {
        self.path.has_failed
    }

    pub(super) fn note_failure(&mut self) {
        self.path.has_failed |= !self.is_usable();
    }

    /// Why the target may not be used.
    pub fn refusal(&self) -> Option<TargetRefusal> {
        let other = self.reservation.filter(|held| held.kind != TYPE_WERO);
        self.refused.or(other.map(|held| TargetRefusal::OtherReservation(held.kind)))
    }

    // ---- the target -------------------------------------------------------------------------------------------------

    /// Is the target known to be LIO?
    pub fn is_lio(&self) -> bool {
        self.probe.lio == Some(true)
    }

    /// Does a fence send PREEMPT AND ABORT here? On LIO that ends no queued write unless the victim holds the
    /// reservation. Then it hangs if the victim is dead, and costs its sender the session (docs/internals/targets.md).
    pub fn uses_abort(&self) -> bool {
        self.supports_abort() && !self.is_lio()
    }

    /// Does the target accept PREEMPT AND ABORT?
    pub fn supports_abort(&self) -> bool {
        self.probe.abort == Some(true)
    }

    /// Set if the key of a victim is gone before its abort has ended.
    pub fn slow_abort(&self) -> Option<SlowAbort> {
        self.probe.slow_abort
    }

    /// The way in which this target can show that a fenced node's writes are over.
    pub fn barrier(&self) -> Option<Barrier> {
        if self.is_lio() {
            return Some(Barrier::Login);
        }
        // Only Linux's target is known to answer in order, and that one waits (`nvmet_pr_do_abort`).
        (self.uses_abort() && self.slow_abort().is_some_and(|slow| slow.in_order)).then_some(Barrier::Abort)
    }

    /// The time that a fence waits for the writes in this disk's queue even if all answers arrive.
    pub fn queued_writes_ms(&self, cx: &Cx) -> u32 {
        let fencing = cx.settings.fencing;
        let queue_ms = if fencing.trust_abort && self.uses_abort() { 0 } else { fencing.queued_writes_ms };
        // Without an abort, a frozen NVMe host can complete its writes until the target gives it up.
        let unaborted = if self.uses_abort() { None } else { self.slow_abort() };
        queue_ms.saturating_add(unaborted.map_or(0, |slow| slow.silent_host_ms))
    }

    // ---- keys and reservation ---------------------------------------------------------------------------------------

    /// The keys as last read.
    pub fn keys(&self) -> &[PrKey] {
        &self.keys
    }

    pub fn lists(&self, key: PrKey) -> bool {
        self.keys.contains(&key)
    }

    /// Were the keys read by a later operation than this one? With 0: at all?
    pub fn was_read_after(&self, op: Op) -> bool {
        self.keys_op > op
    }

    /// Were the keys last read by this operation?
    pub fn was_read_by(&self, op: Op) -> bool {
        self.keys_op == op
    }

    /// Were the keys read since the last PREEMPT was sent?
    pub fn was_read_since_preempt(&self) -> bool {
        self.keys_op > self.preempt_op
    }

    /// Has the target lost all registrations? Then a view has to order new ones.
    pub fn keys_are_cleared(&self) -> bool {
        self.lost_state
    }

    /// Has no read shown yet that the other nodes use this disk too?
    pub fn may_be_another_disk(&self) -> bool {
        !self.is_shared
    }

    /// Node and incarnation of each key of this cluster.
    pub fn owners(&self, cluster: ClusterId) -> impl Iterator<Item = (NodeId, Incarnation)> {
        self.keys.iter().filter_map(move |key| key.owner(cluster))
    }

    /// The reservation as last read.
    pub fn reservation(&self) -> Option<Held> {
        self.reservation
    }

    /// Was the reservation last read before the keys?
    pub fn reservation_is_old(&self) -> bool {
        self.reservation_op < self.keys_op
    }

    /// Has a read after this operation shown that there is no reservation?
    pub fn is_unreserved_since(&self, op: Op) -> bool {
        self.reservation_op > op && self.reservation.is_none()
    }

    pub(super) fn showed_no_reservation(&self, op: Op) -> bool {
        self.reservation_op == op && self.reservation.is_none()
    }

    // ---- this node's keys -------------------------------------------------------------------------------------------

    pub fn registration(&self) -> Registration {
        self.own.registration
    }

    /// Has this incarnation completed a REGISTER, and not unregistered since?
    pub fn was_registered(&self) -> bool {
        self.own.was_registered
    }

    /// When the last READ KEYS that listed this node's key was issued. The node had not been fenced by then.
    pub fn own_key_ms(&self) -> Option<u64> {
        self.own.listed_ms
    }

    /// Since when this node's key has been missing because the target has lost all keys.
    pub fn own_key_lost_ms(&self) -> Option<u64> {
        self.own.lost_since_ms
    }

    /// Keys of earlier incarnations of this node.
    pub fn earlier_keys_of(&self, own: Identity) -> impl Iterator<Item = PrKey> {
        let earlier = move |key: &PrKey| {
            key.owner(own.cluster).is_some_and(|(node, incarnation)| node == own.node && incarnation < own.incarnation)
        };
        self.keys.iter().copied().filter(earlier)
    }

    pub fn has_earlier_key(&self, own: Identity) -> bool {
        self.earlier_keys_of(own).next().is_some()
    }

    /// Does a key of an earlier incarnation hold the reservation?
    pub fn earlier_key_holds(&self, own: Identity) -> bool {
        self.earlier_keys_of(own).any(|key| self.reservation.is_some_and(|held| held.key == key))
    }

    /// The highest later incarnation of this node that has a key on the disk. If there is one, this node runs from an
    /// old snapshot.
    pub fn later_incarnation(&self, own: Identity) -> Option<Incarnation> {
        let later = |(node, other): &(NodeId, Incarnation)| {
            *node == own.node && *other > own.incarnation && other.is_plausible()
        };
        self.owners(own.cluster).filter(later).map(|(_, other)| other).max()
    }

    /// The number of earlier incarnations' keys whose removal would take this node's access away.
    fn count_earlier_keys(&self, own: Identity) -> usize {
        if self.is_lio() && !self.own.keeps_its_nexus { self.earlier_keys_of(own).count() } else { 0 }
    }

    /// Is the target certain to accept this node's writes? Assumes that the node is registered.
    pub fn has_access(&self, own: Identity) -> bool {
        self.own.earlier_keys == 0 || self.reservation.is_some_and(|held| held.key == own.key())
    }

    /// Did removing an earlier incarnation's key also revoke this registration's access?
    pub fn has_lost_access(&self, own: Identity) -> bool {
        let known = self.reservation_op > self.keys_op && self.lists(own.key());
        known && !self.has_access(own) && self.count_earlier_keys(own) < self.own.earlier_keys
    }

    // ---- commands of fenced nodes -----------------------------------------------------------------------------------

    /// Victims for which this node, or an earlier coordinator, may have sent an abort since the last activation.
    pub fn aborts_begun(&self) -> NodeSet {
        self.quiesce.abort_begun
    }

    /// Has this node seen the abort of that incarnation end, or that of a later one?
    pub fn abort_has_ended(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.quiesce.aborted.of(node) >= incarnation
    }

    /// Has this node removed the key of that incarnation, with no other attempt that may have removed it before? A key
    /// can come back by a late REGISTER, and then names only one of its sessions.
    pub(super) fn was_removed_alone(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.quiesce.removed.of(node) == incarnation && !self.quiesce.abort_begun.contains(node)
    }

    /// May a PREEMPT after this operation have listed sessions?
    pub(super) fn has_listed_since(&self, op: Op) -> bool {
        self.is_lio() && self.preempt_op > op
    }

    /// May writes still land that the target accepted while it had no keys? No abort finds those.
    pub fn may_have_keyless_writes(&self, cx: &Cx) -> bool {
        cx.now_ms < self.quiesce.keyless_writes_until_ms
    }

    /// Has the REGISTER that a view ordered from this victim arrived?
    pub fn has_shown_ordered_key(&self, node: NodeId) -> bool {
        self.quiesce.ordered_keys_read.contains(node)
    }

    pub(super) fn note_aborts(&mut self, victims: NodeSet) {
        self.quiesce.abort_begun = self.quiesce.abort_begun.union(victims);
    }

    pub(super) fn forget_aborts(&mut self) {
        (self.quiesce.abort_begun, self.quiesce.removed) = (NodeSet::EMPTY, Incarnations::NONE);
    }

    pub(super) fn note_ordered_keys(&mut self, arrived: NodeSet) {
        self.quiesce.ordered_keys_read = self.quiesce.ordered_keys_read.union(arrived);
    }

    pub(super) fn keep_ordered_keys(&mut self, victims: NodeSet) {
        self.quiesce.ordered_keys_read = self.quiesce.ordered_keys_read.intersection(victims);
    }

    // ---- keys of other clusters -------------------------------------------------------------------------------------

    /// A key that belongs to another cluster.
    pub fn foreign_key(&self, cluster: ClusterId) -> Option<PrKey> {
        self.keys.iter().copied().find(|key| key.owner(cluster).is_none())
    }

    /// Were the initiator ports last read before the keys?
    pub fn ports_are_old(&self) -> bool {
        self.foreign.op < self.keys_op
    }

    /// The foreign registrations, each with the time when it was first seen, from when no node had to be fenced.
    /// `None` if the disk has other foreign registrations now.
    pub fn known_foreign(&self) -> Option<&[(Registrant, u64)]> {
        self.foreign.all_known.then_some(&self.foreign.known)
    }

    /// The initiator port of each node, from the same time as `known_foreign`.
    pub fn ports(&self) -> &[Option<Port>] {
        &self.foreign.ports
    }

    /// The disk for `status`.
    pub fn status(&self, cx: &Cx, now_ms: u64) -> DataStatus {
        DataStatus {
            index: self.index,
            role: self.role,
            hindrance: None,
            usable: self.is_usable() && !self.has_stalled(cx),
            hung: self.path.hung || (self.is_usable() && self.has_stalled(cx)),
            registered: self.own.registration == Registration::Verified,
            give_up_refused: None,
            foreign_key_blocks: false,
            key_count: self.keys.len(),
            foreign_key: self.foreign_key(cx.settings.cluster),
            generation: self.generation,
            reservation: self.reservation,
            read_ms_ago: self.keys_ms.map(|at_ms| now_ms.saturating_sub(at_ms)),
            abort: self.probe.abort,
            lio: self.is_lio(),
            queued_writes_ms: if self.probe.abort.is_some() { self.queued_writes_ms(cx) } else { 0 },
            barrier: if cx.settings.fencing.evidence { self.barrier() } else { None },
            persist: self.probe.persist,
            refused: self.refused,
            error: self.path.error,
        }
    }
}

#[cfg(test)]
impl DataDisk {
    /// Pretends that the target is Linux's for NVMe, and whether it has lost its keys.
    pub fn pretend_nvmet(&mut self, lost_state: bool) {
        (self.probe.slow_abort, self.probe.abort) = (Some(SlowAbort::new(5, true)), Some(true));
        self.lost_state = lost_state;
    }

    /// Pretends that this command is in flight as operation 1.
    pub fn pretend_sent(&mut self, command: PrCommand) {
        self.path.in_flight = Some((1, command, 0));
    }

    /// Pretends that this node's key was lost with all others at that time.
    pub fn pretend_loss(&mut self, at_ms: u64) {
        self.own.lost_since_ms = Some(at_ms);
    }
}
