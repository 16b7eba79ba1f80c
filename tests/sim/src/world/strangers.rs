//! Outside initiators and tools on the data disks, and spontaneous events of targets.

use quorate::base::{Incarnation, NodeId, PrKey};
use quorate::scsi::target::{Attention, Request};
use quorate::scsi::{PrCommand, PrOutcome, TYPE_WERO};

use super::{CLUSTER, Due, FOREIGN, Mend, SESSION, World, node_id};
use crate::queue::Micros;
use crate::unit::{Nexus, Unit};

/// The key of the outside initiator, which belongs to no known cluster.
const FOREIGN_KEY: PrKey = PrKey(0x0000_0009_1234_0001);
/// A target remembers this many sessions of an initiator port. Commands of earlier ones are no longer on their way.
const SESSIONS_KEPT: Nexus = 4;
/// The six reservation types of SPC-4.
const TYPES: [u8; 6] = [1, 3, 5, 6, 7, 8];

impl World {
    /// Executes a command of an external tool. If no reservation remains, the disk accepts all writes until a node
    /// reserves it again.
    pub(super) fn tool(&mut self, disk: usize, nexus: Nexus, request: impl Into<Request>) -> PrOutcome {
        let target = &mut self.disks[disk].target;
        let (held, keys) = (target.held().is_some(), target.keys().count());
        let outcome = target.tool(nexus, request);
        let lost = keys > 0 && target.keys().next().is_none();
        let free = target.held().is_none();
        self.disks[disk].unguarded = free && (held || self.disks[disk].unguarded);
        if lost {
            self.checker.registrations_lost(disk as u8);
        }
        outcome
    }

    /// An operator releases the reservation on the holder's own machine.
    pub fn release_reservation(&mut self, disk: usize) {
        let target = &self.disks[disk].target;
        let Some(held) = target.held() else { return };
        let holder = target.registrations().find(|(_, key)| *key == held.key || held.key.0 == 0);
        if let Some((nexus, key)) = holder {
            let _ = self.tool(disk, nexus, Request::Release { key, kind: held.kind });
        }
    }

    /// An operator reserves the disk with this type on a member's machine, in place of the present reservation.
    pub fn reserve_by_hand(&mut self, node: NodeId, disk: usize, kind: u8) {
        self.release_reservation(disk);
        let _ = self.tool(disk, self.nexus_of(node.index(), disk), Request::Reserve { key: self.key_of(node), kind });
    }

    /// The outside initiator registers or leaves.
    pub(super) fn foreign_key(&mut self, disk: usize, there: bool) {
        if there {
            // A tool may omit APTPL and thereby end persistence for all registrations: the last REGISTER decides (SPC-4
            // 5.13.5).
            let aptpl = self.options.target_persists && self.rng.coin();
            let _ = self.tool(disk, FOREIGN, PrCommand::Register { key: FOREIGN_KEY, aptpl });
        } else {
            // An all-registrants reservation would remain after the initiator has left, held by our keys, until an
            // operator removes it.
            let all_registrants = self.disks[disk].target.held().filter(|held| matches!(held.kind, 7 | 8));
            if let Some(held) = all_registrants {
                let _ = self.tool(disk, FOREIGN, Request::Release { key: FOREIGN_KEY, kind: held.kind });
            }
            let registrations: Vec<_> = self.disks[disk].target.registrations().collect();
            for (nexus, _) in registrations.into_iter().filter(|(_, key)| *key == FOREIGN_KEY) {
                self.unregister(disk, nexus);
                // An operator removes the initiator by PREEMPT AND ABORT, which also aborts its writes.
                self.abort_writes(nexus, disk);
            }
        }
        self.log(|| format!("   disk {disk}: foreign key {}", if there { "registered" } else { "gone" }));
    }

    /// A key of another cluster that may remain on the disk after this node has fenced its victims, because only
    /// members of its view use it to write.
    pub(super) fn foreign_key_to_keep(&self, disk: usize, reader: usize) -> Option<PrKey> {
        let target = &self.disks[disk].target;
        let (_, key) = target.registrations().find(|(_, key)| key.owner(CLUSTER).is_none())?;
        let view = self.view_of(node_id(reader)).map(|(view, _)| view);
        let is_member = |who: (NodeId, Incarnation)| view.is_some_and(|view| view.has_member(who.0, who.1));
        let writes = |node: usize| {
            let machine = &self.machines[node];
            machine.gate_open
                && target.key_of(self.nexus_of(node, disk)) == Some(key)
                && !is_member(machine.incarnation_id())
        };
        (!(0..self.machines.len()).any(writes)).then_some(key)
    }

    /// `sg_persist` on this machine with another cluster's key, which replaces the node's own registration.
    pub(super) fn register_over(&mut self, node: usize, disk: usize) {
        let nexus = self.nexus_of(node, disk);
        let replaced = self.disks[disk].target.key_of(nexus);
        let _ = self.tool(disk, nexus, PrCommand::Register { key: FOREIGN_KEY, aptpl: self.options.target_persists });
        // If no other path has the key, every reader sees what a PREEMPT by the outside initiator would have left.
        if let Some(gone) = replaced.filter(|key| !self.keys(disk).contains(key)) {
            self.checker.preempted_from_outside(disk as u8, gone);
        }
        self.log(|| format!("   disk {disk}: the path of n{} is registered under a foreign key", node + 1));
    }

    /// Registers a key that looks like one of ours but belongs to no known incarnation.
    pub(super) fn register_outside_key(&mut self, disk: usize, key: PrKey) {
        let aptpl = self.options.target_persists;
        let _ = self.tool(disk, FOREIGN, PrCommand::Register { key, aptpl });
        self.log(|| format!("   disk {disk}: key {key} registered by an outside initiator"));
    }

    /// The outside initiator stays until the fault ends.
    fn foreign_guest(&mut self, disk: usize, end: Micros) {
        self.foreign_key(disk, true);
        self.queue.push(end, Due::Mend(Mend::ForeignKey(disk)));
    }

    /// The outside initiator tries to reserve. It gets a conflict if there is a reservation already.
    pub(super) fn foreign_reserve(&mut self, disk: usize, end: Micros) {
        self.foreign_guest(disk, end);
        if self.rng.coin() {
            self.release_reservation(disk);
        }
        let kind = self.rng.pick(&TYPES);
        self.reserve_foreign(disk, kind);
    }

    fn reserve_foreign(&mut self, disk: usize, kind: u8) {
        let outcome = self.tool(disk, FOREIGN, Request::Reserve { key: FOREIGN_KEY, kind });
        self.log(|| format!("   disk {disk}: foreign RESERVE of type {kind}: {outcome:?}"));
    }

    /// An outside initiator takes over the reservation, and stays until all faults are healed.
    pub(super) fn reserve_from_outside(&mut self, disk: usize, kind: u8) {
        self.foreign_key(disk, true);
        self.release_reservation(disk);
        self.reserve_foreign(disk, kind);
    }

    /// The outside initiator preempts one of our keys, whose incarnation must not continue. The victim's queued
    /// commands are aborted as well: a plain PREEMPT would leave writes in the queue that no node can know of
    /// (docs/internals/targets.md).
    pub(super) fn foreign_preempt(&mut self, disk: usize, end: Micros) {
        let ours: Vec<PrKey> = self.disks[disk].target.keys().filter(|key| key.owner(CLUSTER).is_some()).collect();
        if ours.is_empty() || self.has_forgotten(disk) {
            return;
        }
        self.foreign_guest(disk, end);
        let victim = self.rng.pick(&ours);
        let kind = if self.rng.coin() { TYPE_WERO } else { self.rng.pick(&TYPES) };
        let registrations = self.disks[disk].target.registrations();
        let nexuses: Vec<Nexus> = registrations.filter(|(_, key)| *key == victim).map(|(nexus, _)| nexus).collect();
        let outcome = self.tool(disk, FOREIGN, Request::Preempt { own: FOREIGN_KEY, victim, kind, abort: false });
        self.log(|| format!("   disk {disk}: foreign PREEMPT of {victim}, type {kind}: {outcome:?}"));
        if outcome.is_ok() {
            self.checker.preempted_from_outside(disk as u8, victim);
            nexuses.into_iter().for_each(|nexus| self.abort_writes(nexus, disk));
        }
    }

    /// Whether a node's registration is missing without its knowledge, or nodes have been told to register again. They
    /// expect their keys to be missing then, and cannot detect that an outside initiator preempted one.
    fn has_forgotten(&self, disk: usize) -> bool {
        (0..self.machines.len()).any(|node| {
            let who = self.machines[node].incarnation_id();
            let key = PrKey::new(CLUSTER, who.0, who.1);
            let Some(status) = self.status(node) else { return false };
            if status.view.is_some_and(|(view, _)| !view.reregister.is_empty()) {
                return true;
            }
            status.disks.iter().any(|it| usize::from(it.index) == disk && it.registered)
                && !self.disks[disk].target.keys().any(|other| other == key)
        })
    }

    /// The outside initiator clears all registrations and leaves, which looks like a loss of the target's state. Queued
    /// commands are aborted as well. Real targets do not do that, but no node could know of such writes
    /// (docs/internals/targets.md).
    pub(super) fn foreign_clear(&mut self, disk: usize) {
        self.foreign_key(disk, true);
        let nexuses: Vec<u32> = self.disks[disk].target.registrations().map(|(nexus, _)| nexus).collect();
        let outcome = self.tool(disk, FOREIGN, Request::Clear { key: FOREIGN_KEY });
        if outcome.is_ok() {
            nexuses.into_iter().for_each(|nexus| self.abort_writes(nexus, disk));
        }
        self.log(|| format!("   disk {disk}: foreign CLEAR: {outcome:?}"));
    }

    /// LOGICAL UNIT RESET: the commands in the unit's queue are lost.
    pub(super) fn unit_reset(&mut self, disk: usize) {
        self.lose_queue(disk);
        self.disks[disk].target.reset();
    }

    /// The node's initiator logs in under another session name: the target treats it as a new nexus.
    pub fn renew_session(&mut self, disk: usize, node: usize) {
        // An NVMe host stays the same registrant when it reconnects.
        self.disks[disk].nexuses[node] += if self.options.personality.is_nvme() { 0 } else { SESSION };
        if disk == 0 {
            self.renew_sessions_of_paths(node);
        }
        for present in self.nexuses_of(node, disk) {
            for age in SESSIONS_KEPT..=present / SESSION {
                self.disks[disk].target.end_session(present - age * SESSION);
            }
        }
        self.attention(disk, node, Attention::PowerOn);
    }

    /// Raises several spurious unit attentions at once.
    pub(super) fn attention_storm(&mut self, disk: usize) {
        use Attention::{CapacityChanged, RegistrationsPreempted, ReservationsReleased};
        for node in 0..self.machines.len() {
            for attention in [ReservationsReleased, RegistrationsPreempted, CapacityChanged] {
                self.attention(disk, node, attention);
            }
        }
    }

    /// A target restarts, and has lost the latest changes to its reservations.
    pub(super) fn roll_back_target(&mut self, disk: usize, mut state: Unit) {
        state.restore_access();
        self.lose_queue(disk);
        self.restore_target(disk, state);
        (0..self.machines.len()).for_each(|node| self.attention(disk, node, Attention::PowerOn));
    }

    /// Whether the machine is not fenced from some disk. A key that came back does not count: nothing can prevent that.
    pub(super) fn can_write(&self, node: usize) -> bool {
        self.fenced_disks().iter().any(|disk| self.keys_in_use(node, disk).next().is_some())
    }

    /// The keys with which the machine writes to this disk, except those that came back after a fence.
    pub(super) fn keys_in_use(&self, node: usize, disk: usize) -> impl Iterator<Item = PrKey> {
        let keys =
            self.nexuses_of(node, disk).into_iter().filter_map(move |nexus| self.disks[disk].target.key_of(nexus));
        keys.filter(move |key| !self.disks[disk].returned.contains(key))
    }

    /// Whether each path of the machine has the node's key and may write.
    pub(super) fn works_on_all_paths(&self, node: usize, disk: usize) -> bool {
        let (target, key, nexuses) =
            (&self.disks[disk].target, self.key_of(node_id(node)), self.nexuses_of(node, disk));
        nexuses.len() == if disk == 0 { self.options.paths.into() } else { 1 }
            && nexuses.into_iter().all(|nexus| target.key_of(nexus) == Some(key) && target.lets_write(nexus))
    }

    /// Whether every data disk has our reservation, accepts the writes of all nodes, and has no key of an incarnation
    /// that has ended.
    pub(super) fn targets_guard_all(&self) -> bool {
        let is_present = |key: PrKey| key.owner(CLUSTER).is_none_or(|(node, _)| self.key_of(node) == key);
        self.disks.iter().enumerate().all(|(index, disk)| {
            disk.target.held().is_some_and(|held| held.kind == TYPE_WERO)
                && disk.target.keys().all(is_present)
                && (0..self.machines.len()).all(|node| self.works_on_all_paths(node, index))
        })
    }
}
