//! The contents of a new view, and the reasons for it (`next_view::build`, `agree::poll_plan`).

use quorate::base::{DiskChanges, DiskSet, View};

use crate::model::{NOBODY, Steps};
use crate::proposals::{LIVES_SHIFT, mask, name, real_incarnations, set};
use crate::rules::{Property, Rule};
use crate::state::{NODES, State, cycle, fate, phase};

impl Steps<'_> {
    /// `next_view::build`. `warm` and `qdisk` are the ballot that it relies on.
    pub fn propose(&mut self, mut s: State, node: usize, members: u8, warm: u8, qdisk: bool, what: &'static str) {
        if !self.room() {
            self.bounded = true;
            return;
        }
        if self.model.has_qdisk() && !qdisk && self.model.has(Rule::QdiskInEveryView) {
            return;
        }
        let n = s.nodes[node];
        let base = (n.base != 0).then(|| self.proposals.get(n.base));
        let incarnations_now: [u8; NODES] = std::array::from_fn(|peer| {
            let now = self.s.nodes[peer].incarnation;
            let promised = n.incarnations >> (2 * peer) & 3;
            if now != 0 { now } else { promised }
        });
        let mut incarnations = base.map_or([0; NODES], |base| base.incarnations);
        let active = n.committed == n.base && n.committed_phase == phase::ACTIVE;
        let mut victims =
            base.map_or(0, |base| if active { base.members } else { base.members | mask(base.view.victims) });
        for peer in (0..self.model.nodes).filter(|peer| members & 1 << peer != 0) {
            incarnations[peer] = incarnations[peer].max(incarnations_now[peer]);
        }
        for disk in &self.s.disks[..self.model.disks] {
            for (peer, key) in disk.keys.into_iter().enumerate().filter(|(_, key)| *key != 0) {
                let member = members & 1 << peer != 0;
                if !(member && key == incarnations_now[peer]) {
                    victims |= 1 << peer;
                }
                if !member {
                    incarnations[peer] = incarnations[peer].max(key);
                }
            }
        }
        victims &= !members;
        let mut forgotten = base.map_or(0, |base| mask(base.view.forgotten)) & members;
        if self.model.may_have_forgotten(warm, qdisk) {
            forgotten = members & warm;
        }
        let reregister = self.reregister_order(node, n.base, members, victims, forgotten);
        let base_lost = base
            .filter(|base| mask(base.view.reregister) & reregister != 0)
            .map_or(0, |base| base.view.cleared_disks.0);
        let cleared_disks = DiskSet(if base.is_some() && reregister != 0 { base_lost | u64::from(n.lost) } else { 0 });
        let mut sequence = base.map_or(0, |base| base.view.id.sequence as u8).max(n.sequence) + 1;
        if !qdisk && self.model.has(Rule::LivesInNames) {
            // Unlike the core, the model restarts the low bits here, since its bound on views counts them.
            sequence = sequence.max(incarnations.iter().sum::<u8>() << LIVES_SHIFT);
        }
        if u16::from(sequence & ((1 << LIVES_SHIFT) - 1)) > self.model.faults.tries + self.model.faults.views as u16 - 1
        {
            self.bounded = true;
            return;
        }
        let adopts = !qdisk && self.qdisk_usable(node) && !self.is_adopted(node);
        let uuid = if qdisk || adopts { u128::from(n.knows) } else { base.map_or(0, |base| base.view.qdisk_uuid) };
        let view = View {
            id: name(n.term, sequence),
            members: set(members),
            victims: set(victims),
            reregister: set(reregister),
            cleared_disks,
            disks: DiskChanges::NONE,
            forgotten: set(forgotten),
            incarnations: real_incarnations(incarnations),
            holds_qdisk: qdisk,
            qdisk_uuid: uuid,
            config: quorate::base::ConfigStamp { version: 1, digest: 0 },
            config_before: quorate::base::ConfigStamp::NONE,
            directives: quorate::base::Directives::NONE,
        };
        let p = self.proposals.number(view, n.base);
        if n.accepted != 0 && self.proposals.name(n.accepted) > self.proposals.name(p) {
            self.step_down(&mut s, node);
            return self.emit("would propose a lower view than it accepted, and yields", node, NOBODY, p, s);
        }
        let clone = s
            .history
            .iter()
            .any(|known| *known != 0 && *known != p && self.proposals.name(*known) == self.proposals.name(p));
        if !s.remember(p, fate::PROPOSED) {
            return;
        }
        let me = &mut s.nodes[node];
        me.accepted = p;
        me.phase = phase::ACCEPTED;
        me.outstanding = p;
        me.sequence = sequence;
        me.cycle = cycle::NEEDED;
        me.seen = 0;
        me.yes_warm = if me.warm != 0 { 1 << node } else { 0 };
        me.yes_cold = if me.warm != 0 { 0 } else { 1 << node };
        me.plan = 0;
        me.proven = 0;
        me.stopped = 0;
        me.joining = 0;
        me.join_keys = 0;
        self.emit_with(what, node, NOBODY, p, s, clone.then_some(Property::OneName));
    }

    /// The reasons for another view in the same term (`agree::poll_plan`).
    pub fn next_views(&mut self, node: usize) {
        let n = self.s.nodes[node];
        let entry = match n.committed {
            0 => return,
            p => self.proposals.get(p),
        };
        if entry.term != n.term || n.base != n.committed || n.promised != n.term {
            return;
        }
        let active = n.committed_phase == phase::ACTIVE;
        let claim = !entry.view.holds_qdisk && self.may_claim(node);
        let qdisk = self.may_claim(node);
        let drop = entry.view.holds_qdisk && !active && !self.qdisk_usable(node);
        let others: Vec<usize> = (0..self.model.nodes).filter(|peer| *peer != node).collect();
        // Each other node is either excluded or included.
        for choice in 0..1_u8 << others.len() {
            let (mut members, mut joiners, mut lost) = (1_u8 << node, 0_u8, 0_u8);
            let mut possible = true;
            for (at, peer) in others.iter().enumerate() {
                let wanted = choice & 1 << at != 0;
                let member = entry.members & 1 << peer != 0;
                let incarnation = self.s.nodes[*peer].incarnation;
                let here = self.reaches(node, *peer);
                let same = here && member && entry.has(*peer, incarnation);
                let newer = here && incarnation > entry.incarnations[*peer];
                if member && !(same && wanted) {
                    lost |= 1 << peer;
                    possible &= !same || self.model.faults.evictions || self.s.pathless & 1 << peer != 0;
                }
                if wanted {
                    possible &= same || newer;
                    members |= 1 << peer;
                    if newer {
                        joiners |= 1 << peer;
                    }
                }
            }
            if !possible || (joiners & !self.with_early_key() != 0 && !active && lost == 0) {
                continue;
            }
            let foreign = self.s.disks[..self.model.disks].iter().any(|disk| {
                disk.keys.iter().enumerate().any(|(peer, key)| {
                    *key > entry.incarnations[peer]
                        && !(members & 1 << peer != 0 && self.s.nodes[peer].incarnation == *key)
                })
            });
            let order = self.lost_state_members(node, n.committed);
            let ordered = order & !mask(entry.view.reregister) != 0
                || (order != 0 && !DiskSet(n.lost.into()).is_subset(entry.view.cleared_disks));
            let reported = active && mask(entry.view.reregister) != 0 && self.all_reported(node, n.committed);
            let adopt = active && self.qdisk_usable(node) && !self.is_adopted(node);
            if lost == 0 && joiners == 0 && !foreign && !claim && !drop && !ordered && !reported && !adopt {
                continue;
            }
            let (mut warm, mut cold) = (1_u8 << node, 0_u8);
            for peer in others.iter().filter(|peer| self.reaches(node, **peer) && lost & !joiners & 1 << **peer == 0) {
                let p = self.s.nodes[*peer];
                if p.warm != 0 {
                    warm |= 1 << peer;
                } else if n.incarnations >> (2 * peer) & 3 == p.incarnation {
                    cold |= 1 << peer;
                }
            }
            if !self.model.is_quorum(node, warm, cold, qdisk) {
                continue;
            }
            self.propose(*self.s, node, members, warm, qdisk, "proposes another view");
        }
    }
}
