//! The disks follow the configuration and the view. `rules::disk_changes` decides when these may change.

use super::{Consequence, DataDisk, Disks, drain};
use crate::base::{DiskSet, NodeId, View};
use crate::cluster::cx::Cx;
use crate::cluster::event::{Op, SelfFence};
use crate::cluster::status::DiskRole;
use crate::cluster::step::Step;
use crate::cluster::trace::Trace;

/// This node's part in changes of the disks.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct Changes {
    /// The disks that the agent has withdrawn from the machine.
    withdrawn: DiskSet,
    /// The disks that this node's operator gives up.
    give_up: DiskSet,
    /// A REGISTER or UNREGISTER to a disk that this node has forgotten since may still arrive. Never cleared.
    has_unanswered_register: bool,
    /// A disk that this node has forgotten had failed behind the open gate. Never cleared.
    has_forgotten_fault: bool,
    /// On the coordinator: since when only members can write to the pending disks.
    guarded_since_ms: Option<u64>,
}

impl Changes {
    pub(super) fn discount_stall(&mut self, ms: u64) {
        self.guarded_since_ms.iter_mut().for_each(|since_ms| *since_ms += ms);
    }
}

impl Disks {
    /// Gives each disk its role under the active configuration and the committed view. A new disk is pending until a
    /// view under that configuration is known. Returns the reset that a disk has deferred, if it is active now.
    pub fn assign_roles(&mut self, cx: &Cx, view: Option<&View>, step: &mut Step<'_>) -> Option<SelfFence> {
        let (list, mut reset) = (&cx.settings.data_disks, None);
        let changes = view.filter(|view| view.config == cx.config).map(|view| view.disks);
        let is_replaced = |disk: &DataDisk| ![0, disk.checksum()].contains(&list.0[usize::from(disk.index())]);
        self.those(is_replaced).iter().for_each(|index| self.forget(index));
        for index in list.indices().without(self.indices()).iter() {
            // The loop below replaces this role, and traces that.
            self.all.insert(DataDisk::new(index as u8, list.0[index], DiskRole::Removed, cx.now_ms));
        }
        for disk in self.all.iter_mut() {
            let index = usize::from(disk.index());
            let role = match (changes, disk.role()) {
                (_, DiskRole::Dropped) if list.0[index] == 0 => DiskRole::Dropped,
                _ if list.0[index] == 0 => DiskRole::Removed,
                (Some(changes), _) if changes.dropped.contains(index) => DiskRole::Dropped,
                (Some(changes), _) if !changes.pending.contains(index) => DiskRole::Active,
                (Some(_), _) | (None, DiskRole::Removed) => DiskRole::Pending,
                (None, role) => role,
            };
            if role != disk.role() {
                reset = reset.or(disk.change_role(role));
                disk.read_keys_after(step.counters.op);
                step.trace(Trace::DiskRole { disk: disk.index(), role });
            }
        }
        self.changes.guarded_since_ms = None;
        reset
    }

    /// Another configuration is active, in which the indices may mean other disks.
    pub fn forget_withdrawals(&mut self, kept: DiskSet) {
        self.changes.withdrawn = self.changes.withdrawn.intersection(kept);
        self.changes.give_up = self.changes.give_up.intersection(kept);
    }

    fn forget(&mut self, index: usize) {
        self.changes.has_unanswered_register |= self[index].is_registering();
        self.changes.has_forgotten_fault |= self[index].has_failed();
        self.all.remove(index);
    }

    /// Has any disk failed while it was active and the gate was open?
    pub fn have_failed(&self) -> bool {
        self.changes.has_forgotten_fault || self.in_any_role().iter().any(DataDisk::has_failed)
    }

    /// Forgets the disks that are not configured, and on which nothing is left to do. Returns the removed ones that
    /// keep a key which nobody will take back. `view`: the one of which this node is a member.
    pub fn forget_finished(&mut self, cx: &Cx, view: Option<&View>) -> DiskSet {
        let is_member = |(node, incarnation)| view.is_none_or(|view| view.has_member(node, incarnation));
        // The holder keeps its key while a node is missing. If the holder fails meanwhile, the others must tell.
        let holder_waits = |disk: &DataDisk| {
            let holder = disk.reservation().and_then(|held| held.key.owner(cx.settings.cluster));
            let is_incomplete = view.is_some_and(|view| view.members != cx.settings.nodes);
            let is_held = holder.is_some_and(|holder| holder.0 != cx.me() && is_member(holder));
            disk.was_removed_after_use() && !disk.is_failing() && is_incomplete && is_held
        };
        let is_gone = |disk: &DataDisk| cx.settings.data_disks.0[usize::from(disk.index())] == 0;
        let over = self.those(|disk| is_gone(disk) && disk.is_finished(cx) && !holder_waits(disk));
        let keeps_key = |disk: &DataDisk| {
            let is_left = |owner: (NodeId, _)| owner.0 == cx.me() || !is_member(owner);
            disk.was_removed_after_use() && disk.owners(cx.settings.cluster).any(is_left)
        };
        let with_key = self.those(keeps_key).intersection(over);
        over.iter().for_each(|index| self.forget(index));
        with_key
    }

    /// Notes the consequence of the answer to `op`, or of its absence, on a disk that is not active: see
    /// `DataDisk::note_trial`.
    pub fn note_trial(&mut self, cx: &Cx, index: usize, ops: (Op, Op), consequence: Consequence) {
        self.all[index].note_trial(ops, cx.identity(), consequence);
    }

    /// The gate opens after the operation `op`.
    pub fn gate_opened(&mut self, op: Op) {
        self.all.iter_mut().filter(|disk| !disk.is_active()).for_each(|disk| disk.forget_blank_reads(op));
    }

    /// May a REGISTER or an UNREGISTER still reach a disk that this node has forgotten? It may be added again.
    pub fn has_unanswered_register(&self) -> bool {
        self.changes.has_unanswered_register
    }

    /// May a REGISTER or an UNREGISTER of this node still reach one of the disks that pass this test, or one that it
    /// has forgotten?
    pub fn may_get_register(&self, test: impl Fn(&DataDisk) -> bool) -> bool {
        self.changes.has_unanswered_register
            || self.in_any_role().iter().any(|disk| test(disk) && disk.is_registering())
    }

    // ---- disks that go ----------------------------------------------------------------------------------------------

    /// The disks that nothing on this machine uses, or can begin to use.
    pub fn withdrawn(&self) -> DiskSet {
        self.changes.withdrawn
    }

    /// The disks that this node's operator gives up.
    pub fn own_give_ups(&self) -> DiskSet {
        self.changes.give_up
    }

    /// Takes the agent's report. A dropped disk that comes back is an alarm, and no reason to evict this node. True if
    /// `withdrawn` has changed.
    pub fn report_withdrawn(&mut self, disks: DiskSet) -> bool {
        let dropped = self.those(|disk| disk.role() == DiskRole::Dropped);
        self.set_withdrawn(disks.union(self.withdrawn().intersection(dropped)))
    }

    /// Sets `withdrawn`. True if it has changed.
    pub fn set_withdrawn(&mut self, withdrawn: DiskSet) -> bool {
        core::mem::replace(&mut self.changes.withdrawn, withdrawn) != withdrawn
    }

    /// Sets `own_give_ups`.
    pub fn set_own_give_ups(&mut self, give_up: DiskSet) {
        self.changes.give_up = give_up;
    }

    // ---- the drain of pending disks ---------------------------------------------------------------------------------

    /// Runs the timer for as long as only members can write to the pending disks.
    pub fn time_pending(&mut self, cx: &Cx, are_guarded: bool) {
        let since_ms = &mut self.changes.guarded_since_ms;
        *since_ms = since_ms.or(Some(cx.now_ms)).filter(|_| are_guarded);
    }

    /// Have all writes ended that the pending disks had accepted before? Any member may have removed a key there, so
    /// this node relies on no abort.
    pub fn pending_are_drained(&self, cx: &Cx) -> bool {
        let length_ms = |disk: &DataDisk| drain::length_ms(cx, disk, disk.uses_abort());
        let longest_ms = self.in_role(DiskRole::Pending).map(length_ms).max();
        // An older read may have missed a key that arrived just before the timer began.
        let are_read = |since_ms| self.in_role(DiskRole::Pending).all(|disk| disk.own_key_ms() > Some(since_ms));
        let timer = self.changes.guarded_since_ms.zip(longest_ms);
        timer.is_some_and(|(since_ms, ms)| cx.now_ms >= since_ms + ms && are_read(since_ms))
    }
}
