//! Fencing, proof, activation, and the handshake with joiners (`activation::on_join_answer`).

use crate::model::{NOBODY, Steps};
use crate::proposals::mask;
use crate::rules::{Property, Rule};
use crate::state::{State, cycle, fate, lead, phase, plan};

impl Steps<'_> {
    pub fn fencing_steps(&mut self, node: usize) {
        let n = self.s.nodes[node];
        self.take_join_answer(node);
        if self.model.has_qdisk() {
            self.sees_exclusion(node);
        }
        if n.lead != lead::LEADING || n.outstanding != 0 || n.committed == 0 || n.committed != n.base {
            return;
        }
        if self.proposals.get(n.committed).term != n.term || self.s.pathless & 1 << node != 0 {
            return;
        }
        if n.committed_phase == phase::ACTIVE {
            self.open_own_gate(node);
            return self.joiners(node);
        }
        if n.plan == plan::FENCE && self.registered(self.s, node) {
            self.fence_and_prove(node);
        }
        let checked = n.plan == plan::LAST_CHECK && n.cycle == cycle::DONE;
        if checked || (!self.model.has(Rule::CheckBeforeActivation) && n.plan == plan::FENCE && self.proven(node)) {
            self.activation(node);
        }
    }

    /// The first disk decides; the others follow (`proof::of_disk`).
    fn fence_and_prove(&mut self, node: usize) {
        let n = self.s.nodes[node];
        let entry = self.proposals.get(n.committed);
        for disk in 0..self.model.disks {
            let mut s = *self.s;
            (0..self.model.nodes)
                .for_each(|peer| s.nodes[node].ordered_keys_read |= self.ordered_key(node, disk, peer));
            if s.nodes[node].ordered_keys_read != n.ordered_keys_read {
                // The proof is about the latest keys that were read, and these include the victim's.
                s.nodes[node].proven &= (1 << disk) - 1;
                self.emit("reads the key of a victim that was ordered to register; disk", node, disk, 0, s);
            }
        }
        for disk in 0..self.model.disks {
            let before = (1 << disk) - 1;
            if n.proven & before != before {
                return;
            }
            let on_disk = self.s.disks[disk];
            let mine = on_disk.keys[node] == n.incarnation;
            let strangers: Vec<(usize, u8)> = on_disk
                .keys
                .into_iter()
                .enumerate()
                .filter(|(peer, key)| *key != 0 && !entry.has(*peer, *key))
                .collect();
            for (peer, key) in &strangers {
                let evicted = entry.evicts(*peer, *key) || !self.model.has(Rule::OnlyVictims);
                if evicted && mine {
                    self.preempt(node, disk, *peer, *key);
                }
            }
            // A victim's key that was read but is gone by now causes a RESERVATION CONFLICT, after which the keys are
            // read again.
            if !self.model.has(Rule::ConflictIsNoDefeat)
                && mine
                && mask(entry.view.victims) != 0
                && strangers.is_empty()
            {
                let mut s = *self.s;
                self.down(&mut s, node);
                let broken = Some(Property::NeedlessReset);
                self.emit_with("mistakes a conflict for its eviction, and resets; disk", node, disk, 0, s, broken);
            }
            if n.proven & 1 << disk != 0 || !strangers.is_empty() || !mine {
                continue;
            }
            let mut s = *self.s;
            if on_disk.holder == 0 {
                s.disks[disk].holder = node as u8 + 1;
            } else if on_disk.keys[usize::from(on_disk.holder) - 1] == 0 {
                continue;
            }
            s.nodes[node].proven |= 1 << disk;
            self.emit("reads only members' keys on disk", node, disk, 0, s);
        }
    }

    /// The bit in `ordered_keys_read` if the peer is an ordered victim whose key is on the disk, and 0 otherwise.
    fn ordered_key(&mut self, node: usize, disk: usize, peer: usize) -> u8 {
        let entry = self.proposals.get(self.s.nodes[node].committed);
        let is_ordered = mask(entry.view.victims) & mask(entry.view.reregister) & 1 << peer != 0;
        u8::from(is_ordered && self.s.disks[disk].keys[peer] == entry.incarnations[peer]) << (peer + 3 * disk)
    }

    fn preempt(&mut self, node: usize, disk: usize, peer: usize, key: u8) {
        let p = self.s.nodes[node].committed;
        let mut s = *self.s;
        crate::target::preempt(&mut s.disks[disk], node, s.nodes[node].incarnation, peer, key);
        s.nodes[node].ordered_keys_read |= self.ordered_key(node, disk, peer);
        s.nodes[node].proven &= (1 << disk) - 1;
        let broken = crate::check::broken_by_preempt(self.model, self.proposals, self.s, p, peer, key);
        let what = if disk == 0 { "preempts on disk 0" } else { "preempts on disk 1" };
        self.emit_with(what, node, peer, p, s, broken);
    }

    /// The conditions for the second check: every disk is proven, no victim is in doubt, and all members have stopped
    /// older work.
    pub fn proven(&mut self, node: usize) -> bool {
        let n = self.s.nodes[node];
        if n.proven != self.model.all_disks() || self.s.pathless & 1 << node != 0 {
            return false;
        }
        let entry = self.proposals.get(n.committed);
        if self.model.has(Rule::Stop) && entry.members & !n.stopped != 0 {
            return false;
        }
        let doubtful = mask(entry.view.victims) & mask(entry.view.reregister);
        let pending = |peer: usize| {
            (0..self.model.disks).any(|disk| {
                entry.view.cleared_disks.contains(disk) && n.ordered_keys_read & 1 << (peer + 3 * disk) == 0
            })
        };
        let seen_later = |peer: usize| self.s.nodes[peer].incarnation > entry.incarnations[peer];
        !self.model.has(Rule::OrderedIsDoubtful)
            || (0..self.model.nodes).all(|peer| doubtful & 1 << peer == 0 || !pending(peer) || seen_later(peer))
    }

    fn activation(&mut self, node: usize) {
        let p = self.s.nodes[node].committed;
        let broken = crate::check::broken_by_activation(self.model, self.proposals, self.s, p);
        let mut s = *self.s;
        s.remember(p, fate::ACTIVE);
        let me = &mut s.nodes[node];
        me.plan = plan::CHECK;
        me.cycle = cycle::NEEDED;
        me.proven = 0;
        me.ordered_keys_read = 0;
        self.learn(&mut s, node, p, phase::ACTIVE);
        self.emit_with("activates", node, NOBODY, p, s, broken);
    }

    fn open_own_gate(&mut self, node: usize) {
        let n = self.s.nodes[node];
        if n.gate != n.incarnation && self.registered(self.s, node) {
            let mut s = *self.s;
            s.nodes[node].gate = n.incarnation;
            self.emit("opens its gate", node, NOBODY, n.committed, s);
        }
    }

    /// A joiner's report, the check and the read of the keys that begin after it, and the reply
    /// (`activation::poll_joins`).
    fn joiners(&mut self, node: usize) {
        let n = self.s.nodes[node];
        let entry = self.proposals.get(n.committed);
        if n.joining == 0 {
            for peer in (0..self.model.nodes).filter(|peer| *peer != node) {
                let p = self.s.nodes[peer];
                let reports = self.reaches(node, peer)
                    && p.committed == n.committed
                    && entry.has(peer, p.incarnation)
                    && p.gate != p.incarnation
                    && p.answer != n.committed
                    && self.registered(self.s, peer);
                if !reports {
                    continue;
                }
                let mut s = *self.s;
                if self.model.has(Rule::FreshAnswer) {
                    s.nodes[node].joining = 1 << peer;
                    s.nodes[node].join_keys = 0;
                    s.nodes[node].cycle = cycle::NEEDED;
                    self.emit("receives the report of", node, peer, n.committed, s);
                } else {
                    s.nodes[peer].answer = n.committed;
                    self.emit("answers from memory to", node, peer, n.committed, s);
                }
            }
            return;
        }
        for disk in (0..self.model.disks).filter(|disk| n.join_keys & 8 << (4 * disk) == 0) {
            let mut s = *self.s;
            let there = (0..self.model.nodes)
                .filter(|peer| self.s.disks[disk].keys[*peer] == entry.incarnations[*peer])
                .fold(8_u8, |there, peer| there | 1 << peer);
            s.nodes[node].join_keys |= (there & (8 | n.joining)) << (4 * disk);
            self.emit("reads, for a joiner, the keys of disk", node, disk, 0, s);
        }
        let read = (0..self.model.disks).all(|disk| n.join_keys & 8 << (4 * disk) != 0);
        if n.cycle == cycle::DONE && read {
            let mut s = *self.s;
            let peer = n.joining.trailing_zeros() as usize;
            let on_all = (0..self.model.disks).all(|disk| n.join_keys & n.joining << (4 * disk) != 0);
            if on_all && entry.has(peer, self.s.nodes[peer].incarnation) {
                s.nodes[peer].answer = n.committed;
            }
            end_of_round(&mut s, node);
            self.emit("answers", node, peer, n.committed, s);
        }
    }

    /// `activation::on_join_answer`.
    fn take_join_answer(&mut self, node: usize) {
        let n = self.s.nodes[node];
        if n.answer == 0 || n.answer != n.committed || self.proposals.get(n.answer).term < n.promised {
            return;
        }
        if !self.registered(self.s, node) {
            return;
        }
        let mut s = *self.s;
        let me = &mut s.nodes[node];
        me.answer = 0;
        me.gate = me.incarnation;
        self.learn(&mut s, node, n.committed, phase::ACTIVE);
        self.emit("receives the reply, and opens its gate", node, NOBODY, n.committed, s);
    }
}

fn end_of_round(s: &mut State, node: usize) {
    let me = &mut s.nodes[node];
    me.joining = 0;
    me.join_keys = 0;
    me.cycle = cycle::NEEDED;
    me.yes_warm = 0;
    me.yes_cold = 0;
}
