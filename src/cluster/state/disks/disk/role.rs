//! A disk that comes or goes: see docs/internals/protocol/disks.md.
//!
//! Nothing on the machine uses such a disk, so none of its answers resets the node, and no view waits for it.

use super::{Consequence, DataDisk, Registration};
use crate::cluster::cx::{Cx, Identity};
use crate::cluster::event::{Op, SelfFence};
use crate::cluster::status::{DiskRole, Hindrance};

/// This node's progress on a pending or a removed disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Trial {
    /// The last operation before the answer to the first READ KEYS behind the open gate, of an unbroken series that has
    /// not listed this node's key.
    blank_op: Option<Op>,
    /// The registration works, and is this node's last one. The node may have said so.
    is_final: bool,
    /// The reset that an answer has called for. It is carried out if the disk becomes active all the same.
    deferred: Option<SelfFence>,
    /// The UNREGISTER that has succeeded. Only a later read shows whether it has reached every path.
    unregister_op: Option<Op>,
}

impl DataDisk {
    pub fn role(&self) -> DiskRole {
        self.role
    }

    pub fn is_active(&self) -> bool {
        self.role == DiskRole::Active
    }

    /// Its entry in `DiskList`.
    pub fn checksum(&self) -> u32 {
        self.checksum
    }

    /// Gives the disk another role. Returns the reset that was deferred, if it is active now.
    pub fn change_role(&mut self, role: DiskRole) -> Option<SelfFence> {
        let deferred = core::mem::take(&mut self.trial).deferred;
        // A removal is over at once for a disk on which this node has no key to take back.
        (self.role, self.trial.deferred) = (role, deferred.filter(|_| role == DiskRole::Removed));
        deferred.filter(|_| self.is_active())
    }

    /// May anything rely on this node's present registration, so that it must not be replaced?
    pub fn is_relied_on(&self, gate_open: bool) -> bool {
        if self.is_active() { gate_open } else { self.trial.is_final }
    }

    /// Does this node's registration on a pending disk work, so that it sends no other?
    pub fn has_final_registration(&self) -> bool {
        self.trial.is_final
    }

    /// Is a REGISTER or an UNREGISTER on its way, or is its result unknown?
    pub fn is_registering(&self) -> bool {
        self.own.registration == Registration::InFlight
    }

    /// Can this node write to this pending disk, under a registration that is its last?
    pub fn is_ready_for_use(&self, own: Identity) -> bool {
        self.trial.is_final && self.trial.deferred.is_none() && self.is_usable() && self.lists(own.key())
    }

    /// After this operation, a read had shown that the disk lacks this node's key.
    pub fn blank_op(&self) -> Option<Op> {
        self.trial.blank_op
    }

    /// Has an answer shown that this node cannot use the disk any more?
    pub fn is_spoiled(&self) -> bool {
        self.trial.deferred.is_some()
    }

    fn has_lost_its_key(&self) -> bool {
        self.is_spoiled() || self.own.lost_since_ms.is_some()
    }

    /// The gate has opened, or the operation `op` has returned. Reads up to then may precede this node's REGISTERs.
    pub fn forget_blank_reads(&mut self, op: Op) {
        self.trial.blank_op = None;
        self.read_keys_after(op);
    }

    /// Notes what the answer to `op`, or its absence, means for a disk that is not active. `last_op` is the last
    /// operation so far. Each disk has its own queue, so only a later one is sure to be executed after `op`.
    pub fn note_trial(&mut self, (op, last_op): (Op, Op), own: Identity, consequence: Consequence) {
        // A REGISTER that is overdue may still be answered. Until then it is in flight.
        if let Consequence::SelfFence(reason) = consequence
            && !self.is_registering()
        {
            self.trial.deferred.get_or_insert(reason);
        }
        if consequence == Consequence::Unregistered && self.role == DiskRole::Removed {
            self.trial.unregister_op = Some(op);
            self.read_keys_after(op);
        }
        if self.was_read_by(op) && op > self.keys_wanted_after {
            self.trial.blank_op = self.trial.blank_op.or(Some(last_op)).filter(|_| !self.lists(own.key()));
        }
        let works = self.own.registration == Registration::Verified && self.has_access(own);
        self.trial.is_final |= self.role == DiskRole::Pending && works && !self.has_earlier_key(own);
    }

    /// Was it removed after this node had registered there? Any other may be an active disk under a second name.
    pub fn was_removed_after_use(&self) -> bool {
        self.role == DiskRole::Removed && (self.own.was_registered || self.trial.unregister_op.is_some())
    }

    /// Is nothing left to do on a disk that is no longer configured? One that keeps failing keeps this node's key.
    pub fn is_finished(&self, cx: &Cx) -> bool {
        if !self.is_idle() {
            return false;
        }
        if self.role != DiskRole::Removed || (self.is_failing() && (self.is_unreachable(cx) || self.is_registering())) {
            return true;
        }
        if let Some(op) = self.trial.unregister_op {
            return self.was_read_after(op);
        }
        !self.own.registration.exists() || self.has_lost_its_key() || self.lost_state
    }

    /// Why this node does not become ready on a pending disk without an operator, apart from faults of the disk.
    pub fn hindrance(&self, cx: &Cx, has_unanswered_register: bool) -> Option<Hindrance> {
        let is_unregistered = self.own.registration == Registration::Absent;
        match self.foreign_key(cx.settings.cluster) {
            _ if self.role != DiskRole::Pending => None,
            _ if has_unanswered_register || (self.is_registering() && self.is_idle()) => {
                Some(Hindrance::RegisterUnknown)
            }
            _ if self.later_incarnation(cx.identity()).is_some() => Some(Hindrance::OwnKey),
            _ if self.has_lost_its_key() => Some(Hindrance::KeyLost),
            Some(key) => Some(Hindrance::ForeignKey(key)),
            None => (is_unregistered && self.lists(cx.own_key())).then_some(Hindrance::OwnKey),
        }
    }
}
