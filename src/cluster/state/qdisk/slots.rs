//! The slots of the other nodes, as last read.

use crate::base::limits::NODES_MAX;
use crate::base::{NodeId, NodeSet, Phase, Proposal};
use crate::cluster::cx::Cx;
use crate::disk::{NodeFlags, Slot};

/// A cache of the slots. It outlives damage to the disk, and is what a repair writes back.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Slots {
    last: [Option<Slot>; NODES_MAX],
    changed_ms: [Option<u64>; NODES_MAX],
}

impl Slots {
    pub(super) fn new() -> Slots {
        Slots { last: [None; NODES_MAX], changed_ms: [None; NODES_MAX] }
    }

    /// The slot of another node.
    pub fn of(&self, node: NodeId) -> Option<&Slot> {
        self.last[node.index()].as_ref()
    }

    /// The flags in that slot; `None` if it was never read.
    pub fn flags_of(&self, node: NodeId) -> Option<NodeFlags> {
        self.of(node).map(|slot| slot.flags)
    }

    /// The proposals in the slots of the configured nodes, each with its phase.
    pub fn proposals(&self, cx: &Cx) -> impl Iterator<Item = (&Proposal, Phase)> {
        let slots = cx.others().iter().filter_map(|node| self.of(node));
        slots.filter_map(|slot| Some((slot.accepted.as_ref()?, slot.phase)))
    }

    /// When a read first showed the slot's present contents. `None` if it has not changed since this node first read
    /// it.
    pub fn changed_ms(&self, node: NodeId) -> Option<u64> {
        self.changed_ms[node.index()]
    }

    /// The nodes whose slots have changed no more than `within_ms` before `at_ms`, or since.
    pub fn fresh(&self, at_ms: u64, within_ms: u64) -> NodeSet {
        let is_fresh = |index: &usize| self.changed_ms[*index].is_some_and(|ms| at_ms.saturating_sub(ms) <= within_ms);
        (0..NODES_MAX).filter(is_fresh).filter_map(NodeId::from_index).collect()
    }

    /// Records a valid slot that was read.
    pub(super) fn record(&mut self, node: NodeId, slot: &Slot, now_ms: u64) {
        let order = |slot: &Slot| (slot.incarnation, slot.sequence);
        match self.of(node) {
            // The newest copy is damaged. That is no sign of life.
            Some(known) if order(slot) < order(known) => return,
            Some(known) if order(slot) != order(known) || slot.nonce != known.nonce => {
                self.changed_ms[node.index()] = Some(now_ms);
            }
            // Nor is the first read of a slot: it may be years old.
            Some(_) | None => {}
        }
        self.last[node.index()] = Some(*slot);
    }

    /// Replaces a lost slot by `slot`, because an operator has confirmed that its owner is off.
    pub(super) fn presume(&mut self, node: NodeId, slot: Slot) {
        (self.last[node.index()], self.changed_ms[node.index()]) = (Some(slot), None);
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        (self.last[node.index()], self.changed_ms[node.index()]) = (None, None);
    }

    /// Forgets all slots, because another quorum disk is read from now on.
    pub(super) fn clear(&mut self) {
        self.last.fill(None);
        self.changed_ms.fill(None);
    }
}
