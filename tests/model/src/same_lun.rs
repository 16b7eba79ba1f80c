//! A qdisk on the LUN of the first data disk, whose reservation refuses the slot writes of nodes without a key
//! (`same_lun.rs`).

use crate::model::{NOBODY, Steps};
use crate::rules::Rule;
use crate::state::{SHARED_DISK, State, is_refused, lead, reg};
use crate::target;

impl Steps<'_> {
    /// Whether the reservation lets the node write its slot. If not, the node learns of the refusal.
    pub fn slot_write_passes(&self, s: &mut State, node: usize) -> bool {
        let passes = !self.model.settings.shares_lun || target::writable(&s.disks[SHARED_DISK], node);
        if !passes && self.model.has(Rule::RefusedIsFailed) {
            s.disks[SHARED_DISK].refused |= 1 << node;
        }
        passes
    }

    /// The slot write of every disk interval, where its result is news, and the early REGISTER.
    pub fn same_lun_steps(&mut self, node: usize) {
        if !self.model.settings.shares_lun || !self.reads_qdisk(node) {
            return;
        }
        let mut s = *self.s;
        if !self.slot_write_passes(&mut s, node) {
            self.emit("has a slot write refused", node, NOBODY, 0, s);
        } else if is_refused(&s, node) {
            s.disks[SHARED_DISK].refused &= !(1 << node);
            s.slots[node] = Self::slot_of(&s.nodes[node]);
            self.emit("can write its slot again", node, NOBODY, 0, s);
        }
        if self.may_register_early(node) {
            let mut s = *self.s;
            s.nodes[node].registration[SHARED_DISK] = reg::SENT;
            s.disks[SHARED_DISK].flying[node] |= 1 << s.nodes[node].incarnation;
            self.emit("sends an early REGISTER to disk", node, SHARED_DISK, 0, s);
        }
    }

    /// `register::may_register_early`. Whom a node hears and how long it has waited are matters of time, so these
    /// conditions apply only where nodes keep their turns.
    fn may_register_early(&mut self, node: usize) -> bool {
        let n = self.s.nodes[node];
        let is_outside = n.warm == 0 && n.lead == lead::IDLE && n.registration[SHARED_DISK] == reg::NO;
        if !(self.model.has(Rule::EarlyRegister) && is_outside && is_refused(self.s, node) && self.is_adopted(node)) {
            return false;
        }
        let cluster_runs = self.s.nodes.iter().any(|peer| peer.lead == lead::LEADING && peer.warm != 0);
        let needs_qdisk = self.could_be_quorate(node, true) && !self.could_be_quorate(node, false);
        !self.model.faults.strict_turns || (needs_qdisk && !(cluster_runs && self.model.has(Rule::EarlyOnlyAlone)))
    }

    /// `plan::joining`: these nodes may be admitted before the present view is active.
    pub fn with_early_key(&self) -> u8 {
        let keys = self.s.disks[SHARED_DISK].keys;
        let has_key = |node: &usize| self.model.settings.shares_lun && keys[*node] == self.s.nodes[*node].incarnation;
        (0..self.model.nodes).filter(has_key).fold(0, |nodes, node| nodes | 1 << node)
    }
}
