//! I1 and B7: an acceptor keeps its promises. The terms that it names never decrease, are on its slot before it names
//! them, and stay there.

use quorate::base::{ConfigStamp, Incarnation, NodeId, Phase, Term, ViewId};
use quorate::disk::{NodeFlags, Slot, SlotRead};

use super::{Checker, IncarnationId};
use crate::queue::Micros;

/// The last reported contents of a slot.
#[derive(Debug, Clone, Copy)]
pub struct SlotMark {
    promised: Term,
    committed: ViewId,
    /// The incarnation that wrote it.
    who: Incarnation,
    /// The write was reported successful, and the slot has not been damaged since.
    reported: bool,
}

impl Default for SlotMark {
    fn default() -> SlotMark {
        SlotMark { promised: Term::ZERO, committed: ViewId::ZERO, who: Incarnation::NONE, reported: false }
    }
}

impl Checker {
    /// A node says that it promised a term.
    pub fn promise_sent(&mut self, now: Micros, who: IncarnationId, term: Term, flags: NodeFlags) {
        self.check_term(now, who, term, flags, "promises");
        self.promises.insert((who, term));
    }

    /// A node says that it accepted a view. That counts only if the incarnation promised the term, or has been a member
    /// of a committed view.
    pub fn acceptance_sent(&mut self, now: Micros, who: IncarnationId, id: ViewId, flags: NodeFlags) {
        self.check_term(now, who, id.term, flags, "accepts a view of");
        let warm = self.remembers(who);
        let promised = self.promises.contains(&(who, id.term));
        if let Some(known) = self.views.get_mut(&id)
            && (warm || promised)
        {
            known.accepted.insert(who.0, now);
            known.incarnations.insert(who);
            if warm {
                known.warm.insert(who.0);
            }
        }
    }

    /// B8: no node accepts a view that counts votes by a configuration that the node does not have. The answer
    /// to a repeated request accepts nothing new, and may have waited for the slot over a change.
    pub fn check_same_config(&mut self, now: Micros, who: IncarnationId, id: ViewId, configs: &[ConfigStamp]) {
        let Some(known) = self.views.get(&id).filter(|known| !known.incarnations.contains(&who)) else { return };
        let theirs = known.view.config;
        if !configs.contains(&theirs) {
            let text = format!(
                "node {} has configurations {configs:?} and accepts view {id} of configuration {theirs}",
                who.0
            );
            self.fail("B8", now, text);
        }
    }

    fn check_term(&mut self, now: Micros, who: IncarnationId, term: Term, flags: NodeFlags, does: &str) {
        let highest = self.promised.entry(who).or_insert(Term::ZERO);
        if term < *highest {
            let text = format!("node {} {does} {term} after {highest}", who.0);
            return self.fail("I1", now, text);
        }
        *highest = term;
        let mark = &self.slot_marks[who.0.index()];
        if flags.contains(NodeFlags::QDISK_OK) && mark.promised < term && mark.reported {
            let text = format!("node {} {does} {term}, but its slot on the qdisk holds {}", who.0, mark.promised);
            self.fail("I1", now, text);
        }
    }

    /// A slot reached the qdisk.
    pub fn slot_landed(&mut self, slot: &Slot) {
        if let Some(proposal) = &slot.accepted {
            let id = proposal.view.id;
            if id.term.node == Some(slot.node)
                && id.term.incarnation == slot.incarnation
                && let Some(known) = self.views.get_mut(&id)
            {
                known.on_qdisk = true;
            }
        }
    }

    /// The write of a slot was reported successful to its node. From then on the disk must keep it.
    pub fn slot_reported(&mut self, slot: &Slot) {
        let mark = &mut self.slot_marks[slot.node.index()];
        mark.promised = slot.promised;
        mark.who = slot.incarnation;
        mark.reported = true;
        if let Some(proposal) = slot.accepted.filter(|_| slot.phase >= Phase::Committed) {
            mark.committed = proposal.view.id;
        }
    }

    /// The readable contents of a slot after a complete or partial write. A failed or pending write may be visible or
    /// not; a write that was reported successful must be.
    pub fn slot_shows(&mut self, now: Micros, node: NodeId, shown: &SlotRead) {
        if let Some(text) = self.slot_went_back(node, shown) {
            self.fail("I1", now, text);
        }
    }

    /// Describes how this slot is older than the contents that were reported written, if it is.
    pub fn slot_went_back(&self, node: NodeId, shown: &SlotRead) -> Option<String> {
        let mark = self.slot_marks[node.index()];
        let promised = shown.valid().map_or(Term::ZERO, |slot| slot.promised);
        if promised < mark.promised {
            return Some(format!("slot {node}: promise went back from {} to {promised}", mark.promised));
        }
        let committed = shown.valid().filter(|slot| slot.phase >= Phase::Committed).and_then(|slot| slot.accepted);
        let shown = committed.map(|proposal| proposal.view.id).filter(|shown| *shown < mark.committed)?;
        Some(format!("slot {node}: committed view went back from {} to {shown}", mark.committed))
    }

    /// Whether the node's slot holds this incarnation or a later one.
    pub(super) fn is_on_slot(&self, who: IncarnationId) -> bool {
        self.slot_marks[who.0.index()].who >= who.1
    }

    /// The slot of a node was damaged. Its contents are lost, and no node is to blame.
    pub fn slot_damaged(&mut self, index: usize) {
        self.slot_marks[index] = SlotMark::default();
    }
}
