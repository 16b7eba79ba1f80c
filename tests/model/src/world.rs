//! Events that nodes do not cause: boots, crashes, and faults of disks and targets.

use crate::model::{NOBODY, Steps};
use crate::rules::Rule;
use crate::state::{Node, Slot, fate, phase, reg};
use crate::target;

impl Steps<'_> {
    pub fn world_steps(&mut self) {
        for node in 0..self.model.nodes {
            if self.s.nodes[node].incarnation == 0 {
                self.boot(node);
            } else {
                self.crash(node);
                self.agent_restarts(node);
                self.loses_qdisk(node);
            }
            self.late_write(node);
            self.damage(node);
        }
        for disk in 0..self.model.disks {
            self.registers_land(disk);
            self.target_faults(disk);
        }
        self.wipe();
    }

    /// A new incarnation. Its number is higher than all those known to its slot, its keys and its peers.
    fn boot(&mut self, node: usize) {
        let last = self.s.nodes[node].last;
        if last >= self.model.faults.incarnations {
            // No more boots are possible. The remaining nodes must manage if they have a quorum.
            let up = (0..self.model.nodes)
                .filter(|peer| self.s.nodes[*peer].incarnation != 0)
                .fold(0, |up, peer| up | 1 << peer);
            self.bounded |= !self.model.is_quorum(node, up, 0, self.model.has_qdisk());
            return;
        }
        let s = self.life_after(node, last);
        self.emit("boots", node, NOBODY, 0, s);
    }

    fn life_after(&mut self, node: usize, last: u8) -> crate::state::State {
        let mut s = *self.s;
        let down = s.nodes[node].qdisk_down;
        s.nodes[node] = Node { incarnation: last + 1, last: last + 1, qdisk_down: down, ..Node::default() };
        if self.model.has_qdisk() {
            s.nodes[node].unread = down;
            s.nodes[node].knows = self.s.qdisk;
            if down == 0 {
                self.restore(&mut s, node);
            }
        }
        s
    }

    /// `transitions::restore`.
    fn restore(&mut self, s: &mut crate::state::State, node: usize) {
        let slot = self.s.slots[node];
        s.nodes[node].unread = 0;
        if !self.model.has(Rule::CarryOn) {
            return;
        }
        if slot.promised > s.nodes[node].promised {
            if s.nodes[node].term != 0 {
                self.step_down(s, node);
            }
            s.nodes[node].promised = slot.promised;
        }
        let held = s.nodes[node].accepted;
        if slot.accepted != 0 && (held == 0 || self.proposals.name(held) < self.proposals.name(slot.accepted)) {
            s.nodes[node].accepted = slot.accepted;
            s.nodes[node].phase = slot.phase;
        }
    }

    fn crash(&mut self, node: usize) {
        if self.s.crashes >= self.model.faults.crashes {
            return;
        }
        let mut s = *self.s;
        s.crashes += 1;
        let content = Self::slot_of(&s.nodes[node]);
        let usable = self.qdisk_usable(node);
        self.down(&mut s, node);
        self.emit_fault("crashes", node, NOBODY, s);
        if self.model.faults.late_writes && usable {
            s.late[node] = content;
            self.emit_fault("crashes while it writes its slot", node, NOBODY, s);
        }
        if self.model.faults.torn_writes && usable && !self.model.has(Rule::TwoCopies) {
            s.slots[node] = Slot::default();
            self.emit_fault("crashes, and its slot is torn", node, NOBODY, s);
        }
    }

    /// An agent that restarts after the gate has opened resets the machine. Without that rule the old mount remains
    /// active.
    fn agent_restarts(&mut self, node: usize) {
        let n = self.s.nodes[node];
        if !self.model.faults.agent_restart || self.s.crashes >= self.model.faults.crashes {
            return;
        }
        if n.gate != 0 && self.model.has(Rule::BootMarker) {
            let mut s = *self.s;
            s.crashes += 1;
            self.down(&mut s, node);
            return self.emit_fault("restarts its agent, which finds the marker and resets", node, NOBODY, s);
        }
        if n.last < self.model.faults.incarnations {
            let mut s = self.life_after(node, n.last);
            s.crashes += 1;
            s.nodes[node].gate = n.gate;
            self.emit_fault("restarts its agent", node, NOBODY, s);
        }
    }

    fn loses_qdisk(&mut self, node: usize) {
        let n = self.s.nodes[node];
        if !self.model.faults.qdisk_loss || !self.model.has_qdisk() {
            return;
        }
        let mut s = *self.s;
        if n.qdisk_down == 0 && self.s.faults < self.model.faults.others {
            s.faults += 1;
            s.nodes[node].qdisk_down = 1;
            self.emit_fault("loses access to the qdisk", node, NOBODY, s);
        } else if n.qdisk_down != 0 {
            s.nodes[node].qdisk_down = 0;
            if n.unread != 0 {
                self.restore(&mut s, node);
            }
            let slot = Self::slot_of(&s.nodes[node]);
            s.slots[node] = slot;
            self.emit("regains access to the qdisk", node, NOBODY, 0, s);
        }
    }

    /// A slot write of an earlier incarnation is executed, or the owner writes its slot again, as it does at every
    /// interval.
    fn late_write(&mut self, node: usize) {
        if !self.model.faults.late_writes {
            return;
        }
        let late = self.s.late[node];
        if late.incarnation != 0 {
            let mut s = *self.s;
            s.late[node] = Slot::default();
            if self.s.slots[node].incarnation <= late.incarnation {
                s.slots[node] = late;
                self.emit("has an old slot write executed", node, NOBODY, 0, s);
            } else {
                // The write may hit either copy. If it overwrites the newest one, the other copy counts.
                self.emit("has an old slot write executed on the older copy", node, NOBODY, 0, s);
                let before = self.s.before[node];
                s.slots[node] = if before.incarnation <= late.incarnation { late } else { before };
                s.before[node] = s.slots[node];
                self.emit("has an old slot write executed on the newest copy", node, NOBODY, 0, s);
            }
        }
        if self.s.nodes[node].incarnation != 0 && self.qdisk_usable(node) {
            let slot = Self::slot_of(&self.s.nodes[node]);
            let begun = self.s.nodes[node].cycle != crate::state::cycle::NEEDED || self.s.nodes[node].lead == 0;
            if begun && (self.s.slots[node] != slot || self.s.before[node] != slot) {
                let mut s = *self.s;
                s.before[node] = self.s.slots[node];
                s.slots[node] = slot;
                self.emit("writes its slot again", node, NOBODY, 0, s);
            }
        }
    }

    fn registers_land(&mut self, disk: usize) {
        for node in 0..self.model.nodes {
            let flying = self.s.disks[disk].flying[node];
            for bit in (1..8).filter(|bit| flying & 1 << bit != 0) {
                let incarnation = bit & 3;
                let mut s = *self.s;
                s.disks[disk].flying[node] &= !(1 << bit);
                if self.model.has(Rule::RegistersInOrder) {
                    s.disks[disk].flying[node] &= !((1 << incarnation) - 1);
                }
                target::register(&mut s.disks[disk], node, incarnation);
                self.emit("has its REGISTER executed on disk", node, disk, 0, s);
            }
        }
    }

    fn target_faults(&mut self, disk: usize) {
        if self.s.faults >= self.model.faults.others {
            return;
        }
        if self.model.faults.target_reset {
            let mut s = *self.s;
            s.faults += 1;
            let keep = self.model.has(Rule::Persistence);
            target::reset(&mut s.disks[disk], keep);
            self.emit_fault(
                if keep { "(the target loses power, and keeps its state)" } else { "(the target loses its state)" },
                disk,
                NOBODY,
                s,
            );
        }
        if self.model.faults.release && self.s.disks[disk].holder != 0 {
            let mut s = *self.s;
            s.faults += 1;
            s.disks[disk].holder = 0;
            self.emit_fault("(an operator releases the reservation)", disk, NOBODY, s);
        }
    }

    /// A node's slot is damaged, and repaired by a node that considers the owner dead: with the latest contents it has
    /// seen, which may be outdated after a pause, or with none if an operator permits it.
    fn damage(&mut self, node: usize) {
        if !self.model.faults.damage || self.s.faults >= self.model.faults.others {
            return;
        }
        for content in [self.s.before[node], Slot::default()] {
            let mut s = *self.s;
            s.faults += 1;
            s.slots[node] = content;
            self.emit_fault("has its slot damaged and repaired", node, NOBODY, s);
        }
    }

    /// The qdisk is formatted while in use: all slots are empty, and the disk is not adopted.
    fn wipe(&mut self) {
        if !self.model.faults.wipe || self.s.faults >= self.model.faults.others {
            return;
        }
        let mut s = *self.s;
        s.faults += 1;
        s.qdisk += 1;
        s.slots = Default::default();
        self.emit_fault("(the qdisk is formatted)", 0, NOBODY, s);
    }
}

/// Whether all running nodes with access to the data disks are members of one active view with open gates.
pub fn is_good(
    model: &crate::model::Model,
    proposals: &mut crate::proposals::Proposals,
    state: &crate::state::State,
) -> bool {
    let able = |node: &usize| state.nodes[*node].incarnation != 0 && state.pathless & 1 << node == 0;
    let up: Vec<usize> = (0..model.nodes).filter(able).collect();
    let Some(first) = up.first() else { return true };
    let p = state.nodes[*first].committed;
    if p == 0 || state.fate(p) != Some(fate::ACTIVE) {
        return false;
    }
    let entry = proposals.get(p);
    up.iter().all(|node| {
        let n = state.nodes[*node];
        n.committed == p
            && n.committed_phase == phase::ACTIVE
            && entry.has(*node, n.incarnation)
            && n.gate == n.incarnation
            && n.registration[..model.disks].iter().all(|state| *state == reg::DONE)
    })
}
