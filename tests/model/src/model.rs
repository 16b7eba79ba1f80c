//! The steps: everything that a node, a disk or the environment can do next in a state.
//!
//! Each function corresponds to a part of the core and names its source. A lost message is a step that is not taken,
//! and a late message is one that is taken late. A paused node takes no steps.

use quorate::base::{ClusterId, NodeSet};
use quorate::cluster::Settings;
use quorate::cluster::event::QdiskSettings;
use quorate::cluster::votes::{Votes, is_quorum, quorum, votes_of};
use quorate::config;

use crate::proposals::{Proposals, counter, id, set};
use crate::rules::{Properties, Property, Rule, Rules};
use crate::state::{HISTORY, Node, P, SHARED_DISK, Slot, State, cycle, fate, is_refused, lead, phase, reg};

/// The possible faults of a model, and the bounds of the exploration.
#[derive(Debug, Clone, Copy)]
pub struct Faults {
    /// The maximum number of crashes.
    pub crashes: u8,
    /// The maximum number of incarnations per node.
    pub incarnations: u8,
    /// The maximum number of attempts to become coordinator per block of terms.
    pub tries: u16,
    /// The maximum number of committed and proposed views.
    pub views: usize,
    /// Healthy members may be evicted, as if no node heard them.
    pub evictions: bool,
    /// Replies to prepare and accept requests may be lost although the request arrived.
    pub lost_answers: bool,
    /// Proposals may arrive after their proposer has moved on or died, and nodes may learn of committed views from any
    /// peer at any time.
    pub stale: bool,
    /// A read of the qdisk returns slot by slot, with writes in between.
    pub split_reads: bool,
    /// A slot write that was in flight at a crash may be executed at any later time.
    pub late_writes: bool,
    /// A crash may tear a slot write.
    pub torn_writes: bool,
    /// The maximum number of other faults, such as target resets and qdisk losses.
    pub others: u8,
    /// Targets may be reset.
    pub target_reset: bool,
    /// Paths to the qdisk may fail and recover.
    pub qdisk_loss: bool,
    /// The qdisk may be formatted.
    pub wipe: bool,
    /// A slot may be damaged, and repaired with older contents or with none.
    pub damage: bool,
    /// Agents may restart without a reboot.
    pub agent_restart: bool,
    /// An operator may release the reservation.
    pub release: bool,
    /// A proposer may abandon its proposal.
    pub give_up: bool,
    /// Nodes wait for a live coordinator instead of proposing at any time. Required in the search for traps.
    pub strict_turns: bool,
}

impl Faults {
    /// No faults, and small bounds.
    pub const NONE: Faults = Faults {
        crashes: 0,
        incarnations: 1,
        tries: 2,
        views: 3,
        evictions: false,
        lost_answers: false,
        stale: false,
        split_reads: false,
        late_writes: false,
        torn_writes: false,
        others: 0,
        target_reset: false,
        qdisk_loss: false,
        wipe: false,
        damage: false,
        agent_restart: false,
        release: false,
        give_up: false,
        strict_turns: false,
    };
}

/// A small cluster with its faults, rules and properties.
#[derive(Debug, Clone)]
pub struct Model {
    /// The number of nodes.
    pub nodes: usize,
    /// The number of data disks.
    pub disks: usize,
    /// The core's settings, including the votes.
    pub settings: Settings,
    /// The results of `is_quorum`, indexed by warm nodes (3 bits), cold nodes (3 bits) and the qdisk (1 bit). The
    /// second half belongs to the other configuration of B8.
    quorate: [bool; 256],
    /// The possible faults.
    pub faults: Faults,
    /// The rules active.
    pub rules: Rules,
    /// The properties to check.
    pub properties: Properties,
}

impl Model {
    /// A cluster with these node votes, qdisk votes (0: no qdisk) and data disks.
    pub fn new(votes: &[u16], qdisk_votes: u16, disks: usize, faults: Faults) -> Model {
        let mut model = Model {
            nodes: votes.len(),
            disks,
            settings: settings(votes, qdisk_votes, disks),
            quorate: [false; 256],
            faults,
            rules: Rules::AS_CODED,
            properties: Properties::ALWAYS,
        };
        model.count();
        model
    }

    /// Puts the qdisk on the LUN of the first data disk.
    #[must_use]
    pub fn on_one_lun(mut self) -> Model {
        self.settings.shares_lun = true;
        self
    }

    /// Replaces the rules.
    #[must_use]
    pub fn under(mut self, rules: Rules) -> Model {
        self.rules = rules;
        self.count();
        self
    }

    /// Replaces the properties.
    #[must_use]
    pub fn asking(mut self, properties: Properties) -> Model {
        self.properties = properties;
        self
    }

    /// Evaluates the core's vote counting once for every possible ballot.
    fn count(&mut self) {
        let mut other = self.settings.clone();
        other.votes[1] += 2;
        for index in 0..256_usize {
            let settings = if index & 128 == 0 { &self.settings } else { &other };
            let (warm, cold) = (set(index as u8 & 7), set((index >> 3) as u8 & 7));
            let votes = Votes { warm, cold: cold.without(warm), qdisk: index & 64 != 0 };
            self.quorate[index] = if self.rules.has(Rule::ColdVotes) {
                is_quorum(settings, votes, false)
            } else {
                is_quorum(settings, Votes { warm: warm.union(cold), cold: NodeSet::EMPTY, ..votes }, false)
            };
        }
    }

    pub(crate) fn has(&self, rule: Rule) -> bool {
        self.rules.has(rule)
    }

    pub(crate) fn has_qdisk(&self) -> bool {
        self.settings.qdisk.is_some()
    }

    pub(crate) fn all(&self) -> u8 {
        (1 << self.nodes) - 1
    }

    pub(crate) fn all_disks(&self) -> u8 {
        (1 << self.disks) - 1
    }

    /// `votes::is_quorum` with this node's configuration.
    pub(crate) fn is_quorum(&self, by: usize, warm: u8, cold: u8, qdisk: bool) -> bool {
        let other = by == 1 && !self.has(Rule::OneConfiguration);
        self.quorate
            [usize::from(warm) | usize::from(cold & !warm) << 3 | usize::from(qdisk) << 6 | usize::from(other) << 7]
    }

    /// `votes::needs_cold_votes_for_eviction`.
    pub(crate) fn may_have_forgotten(&self, warm: u8, qdisk: bool) -> bool {
        !qdisk && votes_of(&self.settings, set(warm)) < quorum(&self.settings)
    }

    /// Adds all successors of a state. Returns true if a bound of the model prevented a step.
    pub fn successors(&self, proposals: &mut Proposals, state: &State, out: &mut Vec<Next>) -> bool {
        let mut steps = Steps { model: self, proposals, s: state, out, bounded: false };
        for node in (0..self.nodes).filter(|node| state.nodes[*node].incarnation != 0) {
            steps.register_steps(node);
            steps.qdisk_steps(node);
            steps.same_lun_steps(node);
            steps.disk_steps(node);
            steps.fencing_steps(node);
        }
        steps.world_steps();
        steps.bounded
    }
}

fn settings(votes: &[u16], qdisk_votes: u16, disks: usize) -> Settings {
    let mut all = [0; quorate::base::limits::NODES_MAX];
    all[..votes.len()].copy_from_slice(votes);
    Settings {
        cluster: ClusterId(1),
        config_version: 1,
        key_check: 0,
        nodes: (0..votes.len()).map(id).collect(),
        votes: all,
        qdisk: (qdisk_votes > 0).then_some(QdiskSettings { votes: qdisk_votes, min_score: 0, key_check: 0 }),
        named_by_wwid: quorate::base::DiskSet::ALL,
        data_disks: quorate::cluster::event::DiskList::first(disks as u8),
        shares_lun: false,
        timing: config::build::LAB_TIMING,
        fencing: config::FENCING,
        wait_for_all: false,
        services: Default::default(),
    }
}

/// A description of a step, for traces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Act {
    /// The action.
    pub what: &'static str,
    /// The node that acts.
    pub node: usize,
    /// The other node or the disk; `usize::MAX` if there is none.
    pub other: usize,
    /// The proposal; 0 if there is none.
    pub p: P,
    /// A fault or a voluntary action, which does not count as a way out of a trap.
    pub fault: bool,
}

/// A successor.
#[derive(Debug, Clone, Copy)]
pub struct Next {
    /// The step.
    pub act: Act,
    /// The resulting state.
    pub state: State,
    /// The property that the step violates.
    pub broken: Option<Property>,
}

/// Collects the steps out of one state.
pub(crate) struct Steps<'a> {
    pub model: &'a Model,
    pub proposals: &'a mut Proposals,
    pub s: &'a State,
    pub out: &'a mut Vec<Next>,
    pub bounded: bool,
}

/// No other node.
pub(crate) const NOBODY: usize = usize::MAX;

impl Steps<'_> {
    /// Adds a successor.
    pub fn emit(&mut self, what: &'static str, node: usize, other: usize, p: P, state: State) {
        self.emit_with(what, node, other, p, state, None);
    }

    /// Adds a successor whose step itself may violate a property.
    pub fn emit_with(
        &mut self,
        what: &'static str,
        node: usize,
        other: usize,
        p: P,
        state: State,
        broken: Option<Property>,
    ) {
        self.push(Act { what, node, other, p, fault: false }, state, broken);
    }

    /// Adds the result of a fault.
    pub fn emit_fault(&mut self, what: &'static str, node: usize, other: usize, state: State) {
        self.push(Act { what, node, other, p: 0, fault: true }, state, None);
    }

    fn push(&mut self, act: Act, mut state: State, broken: Option<Property>) {
        let mut lowest = u16::MAX;
        for node in &mut state.nodes[..self.model.nodes] {
            lowest = lowest.min(if node.incarnation == 0 { 0 } else { node.promised });
            // A join reply for another view, or below the promise, is never accepted.
            if node.answer != 0
                && (node.answer != node.committed || self.proposals.get(node.answer).term < node.promised)
            {
                node.answer = 0;
            }
        }
        let terms = state.history.map(|p| if p == 0 { 0 } else { self.proposals.get(p).term });
        state.canonical(self.model.faults.stale, lowest, terms);
        let broken = broken
            .filter(|broken| self.model.properties.has(*broken))
            .or_else(|| crate::check::broken(self.model, self.proposals, &state));
        self.out.push(Next { act, state, broken });
    }

    // ---- helpers ------------------------------------------------------------------------------------------------

    /// Whether the link between these two nodes works.
    pub fn linked(&self, one: usize, other: usize) -> bool {
        let bit = match one + other {
            1 => 1,
            2 => 2,
            _ => 4,
        };
        self.s.cut & bit == 0
    }

    /// Whether the other node is up and linked to this one.
    pub fn reaches(&self, node: usize, other: usize) -> bool {
        node != other && self.s.nodes[other].incarnation != 0 && self.linked(node, other)
    }

    pub fn votes_seen_counter(&self, node: usize) -> u16 {
        let peers =
            (0..self.model.nodes).filter(|peer| self.reaches(node, *peer)).map(|peer| self.s.nodes[peer].promised);
        let slots = self.s.slots.iter().map(|slot| slot.promised);
        let seen = peers.chain(slots.filter(|_| self.model.has_qdisk() && self.s.nodes[node].qdisk_down == 0));
        counter(seen.max().unwrap_or(0).max(self.s.nodes[node].promised))
    }

    /// `register::is_registered`.
    pub fn registered(&self, s: &State, node: usize) -> bool {
        s.nodes[node].warm != 0
            && s.nodes[node].registration[..self.model.disks].iter().all(|state| *state == reg::DONE)
    }

    /// `quorum::qdisk_is_adopted`.
    fn adopted(&mut self, node: usize) -> bool {
        let n = &self.s.nodes[node];
        let uuid = u128::from(n.knows);
        if !self.model.has(Rule::Adoption) || uuid == 1 && n.committed == 0 {
            return true;
        }
        if n.committed != 0 && n.warm != 0 {
            let agreed = self.proposals.get(n.committed).view.qdisk_uuid;
            if agreed != 0 {
                return agreed == uuid;
            }
        }
        let slots = self.s.slots.iter().map(|slot| (slot.accepted, slot.phase));
        let shown: Vec<P> = slots
            .chain([(n.accepted, n.phase)])
            .filter(|(p, shown)| *p != 0 && *shown >= phase::COMMITTED)
            .map(|(p, _)| p)
            .collect();
        uuid == 1 || shown.into_iter().any(|p| self.proposals.get(p).view.qdisk_uuid == uuid)
    }

    /// Whether the node can read the qdisk.
    pub fn reads_qdisk(&self, node: usize) -> bool {
        self.model.has_qdisk() && self.s.nodes[node].qdisk_down == 0 && self.s.nodes[node].unread == 0
    }

    /// Whether the node has access to the qdisk, as far as it knows.
    pub fn qdisk_usable(&self, node: usize) -> bool {
        self.reads_qdisk(node) && !is_refused(self.s, node)
    }

    /// `quorum::may_claim_qdisk`.
    pub fn may_claim(&mut self, node: usize) -> bool {
        self.qdisk_usable(node) && self.s.low_score & 1 << node == 0 && self.adopted(node)
    }

    /// `quorum::qdisk_is_adopted`, for other modules.
    pub fn is_adopted(&mut self, node: usize) -> bool {
        self.adopted(node)
    }

    /// The proposal that counts as a base (`Acceptor::effective`).
    pub fn effective(&mut self, p: P, shown: u8) -> P {
        if p != 0 && shown == phase::ABANDONED { self.proposals.get(p).base } else { p }
    }

    /// The higher of two views, in the core's order.
    pub fn higher(&mut self, one: P, other: P) -> P {
        let rank = |proposals: &mut Proposals, p: P| match (p, self.model.has(Rule::TermFirst)) {
            (0, _) => (0, 0),
            (p, true) => (proposals.name(p), 0),
            (p, false) => (proposals.name(p) & 0xff, proposals.name(p) >> 8),
        };
        if rank(self.proposals, other) > rank(self.proposals, one) { other } else { one }
    }

    /// The slot that the node would write now.
    pub fn slot_of(n: &Node) -> Slot {
        Slot { promised: n.promised, accepted: n.accepted, incarnation: n.incarnation, phase: n.phase }
    }

    /// Writes the node's own slot if the qdisk is accessible.
    pub fn touch(&self, s: &mut State, node: usize) {
        if self.qdisk_usable(node) && self.slot_write_passes(s, node) {
            let slot = Self::slot_of(&s.nodes[node]);
            if self.model.faults.late_writes && s.slots[node] != slot {
                s.before[node] = s.slots[node];
            }
            s.slots[node] = slot;
        }
    }

    /// Switches the machine off. Only the facts known to other nodes and disks remain.
    pub fn down(&self, s: &mut State, node: usize) {
        s.disks[SHARED_DISK].refused &= !(1 << node);
        s.nodes[node] = Node { last: s.nodes[node].last, qdisk_down: s.nodes[node].qdisk_down, ..Node::default() };
    }

    /// Abandons the outstanding proposal and stops leading (`transitions::step_down`).
    pub fn step_down(&mut self, s: &mut State, node: usize) {
        let outstanding = s.nodes[node].outstanding;
        if outstanding != 0 {
            self.abandon(s, node, outstanding);
        }
        let n = &mut s.nodes[node];
        *n = Node {
            term: 0,
            base: 0,
            outstanding: 0,
            lead: lead::IDLE,
            yes_warm: 0,
            yes_cold: 0,
            incarnations: 0,
            sequence: 0,
            cycle: cycle::NEEDED,
            seen: 0,
            plan: 0,
            proven: 0,
            ordered_keys_read: 0,
            stopped: 0,
            joining: 0,
            join_keys: 0,
            ..*n
        };
    }

    /// `transitions::abandon`.
    pub fn abandon(&mut self, s: &mut State, node: usize, p: P) {
        s.remember(p, fate::ABANDONED);
        let n = &mut s.nodes[node];
        n.outstanding = 0;
        if n.accepted == p && n.phase == phase::ACCEPTED {
            n.phase = phase::ABANDONED;
        }
        self.touch(s, node);
    }

    /// Raises the promise (`transitions::promise_term`).
    pub fn promise_term(&mut self, s: &mut State, node: usize, term: u16) {
        if term <= s.nodes[node].promised {
            return;
        }
        if crate::proposals::node_of(term) != node && s.nodes[node].lead != lead::IDLE {
            self.step_down(s, node);
        }
        s.nodes[node].promised = term;
    }

    /// Whether there is room for another proposal.
    pub fn room(&self) -> bool {
        let used = self.s.history.iter().filter(|p| **p != 0).count();
        used < self.model.faults.views.min(HISTORY)
    }
}
