//! How nodes learn of committed views (`transitions::learn`, `storage::read_slots`).

use crate::model::{NOBODY, Steps};
use crate::proposals::id;
use crate::state::{DISKS, NODES, P, State, fate, lead, phase, reg};

impl Steps<'_> {
    /// A node learns from a peer or a slot that a view is committed or active.
    pub fn learns_of_views(&mut self, node: usize) {
        let n = self.s.nodes[node];
        let mut seen = [(0, 0); 2 * NODES];
        for peer in 0..self.model.nodes {
            let p = self.s.nodes[peer];
            if self.reaches(node, peer) {
                seen[peer] = (p.committed, p.committed_phase);
            }
            let slot = self.s.slots[peer];
            if self.reads_qdisk(node) && slot.phase >= phase::COMMITTED {
                seen[NODES + peer] = (slot.accepted, slot.phase);
            }
        }
        let mut reported = Vec::new();
        if self.model.faults.stale {
            reported.extend(self.s.with_fate(fate::COMMITTED).map(|p| {
                let active = self.s.fate(p) == Some(fate::ACTIVE);
                (p, if active { phase::ACTIVE } else { phase::COMMITTED })
            }));
        }
        for at in 0..seen.len() + reported.len() {
            let (p, shown) = if at < seen.len() { seen[at] } else { reported[at - seen.len()] };
            let twice = seen[..at.min(seen.len())].contains(&(p, shown));
            if p == 0 || twice || (p == n.committed && shown <= n.committed_phase) {
                continue;
            }
            if n.committed != 0 && self.proposals.name(p) < self.proposals.name(n.committed) {
                continue;
            }
            let mut s = *self.s;
            self.learn(&mut s, node, p, shown);
            let what = if s.nodes[node].incarnation == 0 { "finds itself evicted, and resets" } else { "learns of" };
            self.emit(what, node, NOBODY, p, s);
        }
    }

    /// `transitions::learn`.
    pub fn learn(&mut self, s: &mut State, node: usize, p: P, shown: u8) {
        let entry = self.proposals.get(p);
        let n = s.nodes[node];
        if n.committed == p {
            let me = &mut s.nodes[node];
            me.committed_phase = me.committed_phase.max(shown);
            if me.accepted == p {
                me.phase = me.phase.max(shown);
            }
            return self.touch(s, node);
        }
        let member = entry.has(node, n.incarnation);
        if !member && (n.warm != 0 || entry.evicts(node, n.incarnation)) {
            return self.down(s, node);
        }
        self.promise_term(s, node, entry.term);
        let below = s.nodes[node].accepted == 0 || self.proposals.name(s.nodes[node].accepted) < entry.name;
        let ordered_before = match n.committed {
            0 => 0,
            known => {
                let known = self.proposals.get(known);
                if known.view.reregister.contains(id(node)) { known.view.cleared_disks.0 } else { 0 }
            }
        };
        let is_same_victim = |peer: &usize| {
            entry.view.victims.contains(id(*peer))
                && n.committed != 0
                && self.proposals.get(n.committed).incarnations[*peer] == entry.incarnations[*peer]
        };
        let same_victims = (0..self.model.nodes).filter(is_same_victim).fold(0, |bits, peer| bits | 0b1001 << peer);
        let me = &mut s.nodes[node];
        me.ordered_keys_read &= same_victims;
        if below {
            me.accepted = p;
            me.phase = shown;
        } else if me.accepted == p {
            me.phase = me.phase.max(shown);
        }
        me.committed = p;
        me.committed_phase = shown;
        if member {
            me.warm = 1;
            for disk in
                (0..DISKS).filter(|disk| entry.view.reregisters(id(node), *disk) && ordered_before & 1 << disk == 0)
            {
                if me.registration[disk] == reg::DONE {
                    me.registration[disk] = reg::ORDERED;
                }
            }
            // The acknowledgement counts only while the coordinator can receive it. A lost one is repeated.
            let leader = entry.leader();
            if s.nodes[leader].base == p && s.nodes[leader].lead == lead::LEADING {
                s.nodes[leader].stopped |= 1 << node;
            }
        }
        self.touch(s, node);
    }
}
