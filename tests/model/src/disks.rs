//! Commands to the disks: the qdisk cycle, registration and audit (`qdisk::cycle`, `disk::commands`).

use crate::model::{NOBODY, Steps};
use crate::proposals::{Entry, id, mask};
use crate::rules::{Property, Rule};
use crate::state::{P, State, cycle, fate, is_refused, lead, phase, plan, reg};

impl Steps<'_> {
    /// Whether this node needs a check that is not the confirmation of its own proposal. Covers both kinds of check, by
    /// a qdisk cycle and by a round of acceptances.
    fn wants_check(&mut self, node: usize) -> bool {
        let n = self.s.nodes[node];
        if n.lead != lead::LEADING || n.outstanding != 0 || n.committed != n.base || n.base == 0 {
            return false;
        }
        if n.committed_phase == phase::ACTIVE {
            return n.joining != 0 && self.model.has(Rule::FreshAnswer);
        }
        match n.plan {
            plan::CHECK => self.registered(self.s, node),
            plan::FENCE => self.model.has(Rule::CheckBeforeActivation) && self.proven(node),
            _ => true,
        }
    }

    /// The steps of a proposer's qdisk cycle, or of a round of acceptances if the view has no qdisk.
    pub fn qdisk_steps(&mut self, node: usize) {
        let n = self.s.nodes[node];
        let proposing = n.lead == lead::PREPARING || (n.lead == lead::LEADING && n.outstanding != 0);
        let checking = !proposing && n.lead == lead::LEADING && self.wants_check(node);
        if (proposing || checking) && n.cycle == cycle::NEEDED {
            let by_round = checking && !self.proposals.get(n.committed).view.holds_qdisk;
            if by_round || self.qdisk_usable(node) {
                self.begin_check(node, checking, by_round);
            }
        }
        if n.cycle != cycle::READING {
            return;
        }
        if checking && !self.proposals.get(n.committed).view.holds_qdisk {
            return self.round(node);
        }
        if self.qdisk_usable(node) {
            self.read_slots(node);
        }
    }

    fn begin_check(&mut self, node: usize, checking: bool, by_round: bool) {
        let mut s = *self.s;
        let me = &mut s.nodes[node];
        me.cycle = cycle::READING;
        me.seen = 0;
        if checking {
            if me.plan == plan::FENCE {
                me.plan = plan::LAST_CHECK;
            }
            me.yes_warm = 1 << node;
            me.yes_cold = 0;
        }
        if by_round {
            return self.emit("asks all nodes again about", node, NOBODY, me_committed(&s, node), s);
        }
        self.touch(&mut s, node);
        if is_refused(&s, node) {
            // The check has not begun. `same_lun_steps` has this refusal as a step of its own.
            return;
        }
        self.emit("writes its slot", node, NOBODY, 0, s);
    }

    /// A leadership check by acceptances (`activation::leadership_check`).
    fn round(&mut self, node: usize) {
        let n = self.s.nodes[node];
        if self.model.is_quorum(node, n.yes_warm, n.yes_cold, false) {
            let mut s = *self.s;
            self.check_done(&mut s, node);
            return self.emit("is confirmed again by a quorum", node, NOBODY, n.committed, s);
        }
        for peer in (0..self.model.nodes).filter(|peer| *peer != node) {
            if !self.reaches(node, peer) || (n.yes_warm | n.yes_cold) & 1 << peer != 0 {
                continue;
            }
            let mut s = *self.s;
            if self.take_again(&mut s, peer, n.committed) && self.count_acceptance(&mut s, node, peer) {
                self.emit("accepts again", peer, node, n.committed, s);
            }
        }
    }

    /// Reads one more slot, or all remaining ones (`storage::on_qdisk_read`).
    fn read_slots(&mut self, node: usize) {
        let n = self.s.nodes[node];
        let others = self.model.all() & !(1 << node) & !n.seen;
        if self.model.faults.split_reads {
            for peer in (0..self.model.nodes).filter(|peer| others & 1 << peer != 0) {
                let mut s = *self.s;
                self.read_slot(&mut s, node, peer);
                self.end_of_read(&mut s, node);
                self.emit("reads the slot of", node, peer, 0, s);
            }
            return;
        }
        let mut s = *self.s;
        for peer in (0..self.model.nodes).filter(|peer| others & 1 << peer != 0) {
            self.read_slot(&mut s, node, peer);
        }
        self.end_of_read(&mut s, node);
        self.emit("reads all slots", node, NOBODY, 0, s);
    }

    fn read_slot(&mut self, s: &mut State, node: usize, peer: usize) {
        let slot = self.s.slots[peer];
        if s.nodes[node].lead == lead::IDLE {
            return;
        }
        if slot.promised > s.nodes[node].term {
            return self.step_down(s, node);
        }
        s.nodes[node].seen |= 1 << peer;
        if s.nodes[node].lead == lead::PREPARING {
            let shown = self.effective(slot.accepted, slot.phase);
            s.nodes[node].base = self.higher(s.nodes[node].base, shown);
        }
    }

    fn end_of_read(&mut self, s: &mut State, node: usize) {
        let n = s.nodes[node];
        if n.lead == lead::IDLE || n.seen != self.model.all() & !(1 << node) {
            return;
        }
        let other_disk = n.knows != self.s.qdisk;
        s.nodes[node].knows = self.s.qdisk;
        // The first phase and its promises may have been won on a different disk.
        let checked = if n.outstanding != 0 { n.outstanding } else { n.base };
        let strange = n.lead == lead::LEADING
            && self.model.has(Rule::SameDisk)
            && self.proposals.get(checked).view.qdisk_uuid != u128::from(self.s.qdisk);
        // A cycle counts only if the read shows the node's own write.
        let is_missing = self.s.slots[node] != Self::slot_of(&n) && self.model.has(Rule::RefusedIsFailed);
        if is_missing || other_disk || strange {
            s.nodes[node].cycle = cycle::NEEDED;
            s.nodes[node].seen = 0;
            return;
        }
        self.check_done(s, node);
    }

    fn check_done(&mut self, s: &mut State, node: usize) {
        let me = &mut s.nodes[node];
        me.seen = 0;
        me.cycle = cycle::DONE;
        let checked = me.lead == lead::LEADING && me.outstanding == 0;
        if checked && me.committed_phase != phase::ACTIVE && me.plan == plan::CHECK {
            me.plan = plan::FENCE;
            me.cycle = cycle::NEEDED;
        }
        if checked {
            me.yes_warm = 0;
            me.yes_cold = 0;
        }
    }

    /// Registration and audit.
    pub fn disk_steps(&mut self, node: usize) {
        for disk in 0..self.model.disks {
            if self.s.pathless & 1 << node != 0 {
                continue;
            }
            match self.s.nodes[node].registration[disk] {
                reg::NO => self.register(node, disk),
                reg::SENT => self.registered_now(node, disk),
                reg::ORDERED => self.ordered(node, disk),
                reg::GONE => {
                    if self.orders(node, disk) {
                        self.register(node, disk);
                    } else {
                        self.key_is_gone(node, disk);
                    }
                }
                _ => self.audit(node, disk),
            }
        }
    }

    /// `Member::is_ordered_to_register`.
    fn orders(&mut self, node: usize, disk: usize) -> bool {
        let n = self.s.nodes[node];
        n.committed != 0 && self.proposals.get(n.committed).view.reregisters(id(node), disk)
    }

    /// `register::may_register`, and the command is sent.
    fn register(&mut self, node: usize, disk: usize) {
        let n = self.s.nodes[node];
        if n.committed == 0 {
            return;
        }
        let entry = self.proposals.get(n.committed);
        let active = self.model.has(Rule::RegisterWhenCommitted) || n.committed_phase == phase::ACTIVE;
        if !entry.has(node, n.incarnation) || !active {
            return;
        }
        let ordered = mask(entry.view.reregister) & 1 << node != 0;
        if ordered && n.lead == lead::LEADING && entry.members & !n.stopped != 0 {
            return;
        }
        let mut s = *self.s;
        s.nodes[node].registration[disk] = reg::SENT;
        s.nodes[node].lost &= !(1 << disk);
        s.disks[disk].flying[node] |= 1 << n.incarnation;
        self.emit("sends REGISTER to disk", node, disk, 0, s);
    }

    /// GOOD was received, the key was read back, and there is a reservation.
    fn registered_now(&mut self, node: usize, disk: usize) {
        let n = self.s.nodes[node];
        let on_disk = self.s.disks[disk];
        let flying = on_disk.flying[node] & 1 << n.incarnation != 0;
        if flying {
            // Without the rule, the command is sent again, and the reply to either completes it.
            if !self.model.has(Rule::OneRegister) && n.resent & 1 << disk == 0 {
                let mut s = *self.s;
                s.nodes[node].resent |= 1 << disk;
                s.disks[disk].flying[node] |= 16 << n.incarnation;
                self.emit("has no reply, and sends REGISTER again to disk", node, disk, 0, s);
            }
            // The command is overdue: its result is unknown.
            if self.model.has(Rule::OneRegister) && self.model.faults.others > self.s.faults {
                let mut s = *self.s;
                s.faults += 1;
                self.down(&mut s, node);
                self.emit_fault("does not know the result of its REGISTER, and resets; disk", node, disk, s);
            }
            return;
        }
        let mut s = *self.s;
        if on_disk.keys[node] == n.incarnation {
            if on_disk.holder == 0 {
                s.disks[disk].holder = node as u8 + 1;
            }
            s.nodes[node].registration[disk] = reg::DONE;
            let first = s.nodes[node].lost & 1 << disk != 0;
            debug_assert!(!first, "a registered node lost track of a loss");
            if n.committed != 0 && self.registered(&s, node) {
                let ordered = mask(self.proposals.get(n.committed).view.reregister) & 1 << node != 0;
                if ordered {
                    s.nodes[node].report = n.committed;
                }
            }
            return self.emit("is registered on disk", node, disk, 0, s);
        }
        self.key_is_gone(node, disk);
    }

    /// A target that lost all registrations returns an empty key list; a fence leaves the key of the node that fenced
    /// (`answers::take_keys`).
    fn key_is_gone(&mut self, node: usize, disk: usize) {
        let mut s = *self.s;
        if self.s.disks[disk].keys.iter().all(|key| *key == 0) {
            if s.nodes[node].lost & 1 << disk == 0 {
                s.nodes[node].lost |= 1 << disk;
                self.emit("sees that the target lost all registrations: disk", node, disk, 0, s);
            }
            return;
        }
        self.down(&mut s, node);
        self.emit("finds its key missing, and resets; disk", node, disk, 0, s);
    }

    fn ordered(&mut self, node: usize, disk: usize) {
        let n = self.s.nodes[node];
        let mut s = *self.s;
        s.nodes[node].lost &= !(1 << disk);
        let there = self.s.disks[disk].keys[node] == n.incarnation;
        s.nodes[node].registration[disk] = if there { reg::SENT } else { reg::GONE };
        self.emit("reads whether its key is gone from disk", node, disk, 0, s);
    }

    fn audit(&mut self, node: usize, disk: usize) {
        let n = self.s.nodes[node];
        let on_disk = self.s.disks[disk];
        if on_disk.keys[node] != n.incarnation {
            return self.key_is_gone(node, disk);
        }
        if on_disk.holder == 0 {
            let mut s = *self.s;
            if self.model.has(Rule::ReserveAgain) {
                s.disks[disk].holder = node as u8 + 1;
                return self.emit("reserves again on disk", node, disk, 0, s);
            }
            self.down(&mut s, node);
            self.emit_with(
                "finds the reservation missing, and resets; disk",
                node,
                disk,
                0,
                s,
                Some(Property::NeedlessReset),
            );
        }
    }

    /// Asks an acceptor again about a committed view (`paxos::judge_accept`).
    fn take_again(&mut self, s: &mut State, peer: usize, p: P) -> bool {
        let votes = self.proposals.get(p).term;
        let held = s.nodes[peer];
        if votes < held.promised {
            return false;
        }
        if held.committed == p || held.accepted == p {
            return held.committed == p || held.phase != phase::ABANDONED;
        }
        if held.accepted != 0 && self.proposals.name(held.accepted) > self.proposals.name(p) {
            return false;
        }
        self.promise_term(s, peer, votes);
        s.nodes[peer].accepted = p;
        s.nodes[peer].phase = phase::ACCEPTED;
        self.touch(s, peer);
        true
    }

    /// Whether the node sees a view that excludes it and may be committed (`exclusion::on_qdisk`,
    /// `activation::poll_membership`).
    pub fn sees_exclusion(&mut self, node: usize) {
        let n = self.s.nodes[node];
        if !self.reads_qdisk(node) {
            return;
        }
        let excludes =
            |view: &Entry| view.evicts(node, n.incarnation) || (n.warm != 0 && !view.has(node, n.incarnation));
        for peer in (0..self.model.nodes).filter(|peer| *peer != node) {
            let mut slot = self.s.slots[peer];
            let is_base = self.model.has(Rule::Abandoned) && slot.accepted != 0 && slot.phase == phase::ABANDONED;
            if is_base {
                (slot.accepted, slot.phase) = (self.proposals.get(slot.accepted).base, phase::ACCEPTED);
            }
            if slot.accepted == 0 || slot.phase > phase::ACCEPTED {
                continue;
            }
            let entry = self.proposals.get(slot.accepted);
            if !excludes(entry) || entry.name <= self.proposals.name(n.committed) {
                continue;
            }
            let proposer = entry.leader();
            let theirs = self.s.slots[proposer];
            if self.model.has(Rule::Abandoned) {
                let says_so = theirs.accepted == slot.accepted && theirs.phase == phase::ABANDONED;
                let base = if theirs.accepted == 0 { 0 } else { self.proposals.get(theirs.accepted).base };
                let moved_on = theirs.incarnation == crate::proposals::incarnation_of(entry.term)
                    && theirs.accepted != 0
                    && theirs.accepted != slot.accepted
                    && base != slot.accepted;
                let is_reached = self.reaches(node, proposer) && !self.model.faults.evictions;
                if says_so || moved_on || is_reached {
                    continue;
                }
            }
            let mut s = *self.s;
            self.down(&mut s, node);
            let up = self.s.nodes[proposer].incarnation == crate::proposals::incarnation_of(entry.term);
            let shown = theirs.accepted == slot.accepted && theirs.phase == phase::ACCEPTED;
            let abandoned = self.s.fate(slot.accepted) == Some(fate::ABANDONED) && up && !shown;
            // Another view that was not abandoned may exclude the node nevertheless.
            let other = self.s.history.into_iter().zip(self.s.fates).any(|(p, fate)| {
                p != 0 && fate != fate::ABANDONED && {
                    let entry = self.proposals.get(p);
                    entry.name > self.proposals.name(n.committed) && excludes(entry)
                }
            });
            // A slot does not show that a base was abandoned. That harms no node which the next view must exclude.
            let is_binding = is_base && self.next_base().is_some_and(|next| !next.may_admit(node, n.incarnation));
            let broken = (abandoned && !other && !is_binding).then_some(Property::ResetByAbandoned);
            self.emit_with("is excluded, and resets:", node, NOBODY, slot.accepted, s, broken);
        }
    }

    /// The view on which a coordinator that reads the qdisk now has to build (`paxos::highest_view`).
    fn next_base(&mut self) -> Option<&'static Entry> {
        let slots = self.s.slots;
        let is_abandoned = |p| slots.iter().any(|slot| slot.accepted == p && slot.phase == phase::ABANDONED);
        let highest = slots.into_iter().fold(0, |highest, slot| {
            let phase = if is_abandoned(slot.accepted) { phase::ABANDONED } else { slot.phase };
            let shown = self.effective(slot.accepted, phase);
            self.higher(highest, shown)
        });
        (highest != 0).then(|| self.proposals.get(highest))
    }
}

fn me_committed(s: &State, node: usize) -> P {
    s.nodes[node].committed
}
