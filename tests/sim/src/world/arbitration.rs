//! Combined faults that decide which side survives: a split of the network, access to the quorum disk meanwhile, and
//! failing heuristics. Also the final split of a run, in an otherwise healthy world: a side that can have quorum must
//! get it within a bounded time.

use quorate::base::{NodeId, NodeSet};
use quorate::cluster::status::Tolerance;
use quorate::cluster::{BLIND_TIE_MS, HOLD_DOWN_MS};

use super::{Device, Mend, World, node_id};
use crate::options::Fault;
use crate::queue::{MS, Micros, S};

/// The latency range of a very slow disk, which exceeds all timeouts at times.
const CRAWL: (Micros, Micros) = (S, 7 * S);

/// How a path to a disk fails.
#[derive(Debug, Clone, Copy)]
pub(super) enum Outage {
    Hangs,
    Fails,
    Unplugged,
    Crawls,
}

/// A split of the network, with the nodes that lose the qdisk and those whose score is low.
#[derive(Debug, Clone)]
struct Split {
    /// The side of each node, by node index.
    side: Vec<usize>,
    /// Frames are lost in one direction only: from lower-numbered sides to higher ones.
    one_way: bool,
    /// Nodes without access to the qdisk.
    cut_off: Vec<bool>,
    /// How their paths fail.
    outage: Outage,
    /// Nodes whose heuristics fail.
    low: Vec<bool>,
}

impl Split {
    /// The nodes of each side.
    fn sides(&self) -> Vec<NodeSet> {
        let nodes = |side| (0..self.side.len()).filter(move |&node| self.side[node] == side).map(node_id).collect();
        (0..=self.side.iter().copied().max().unwrap_or(0))
            .map(nodes)
            .filter(|side: &NodeSet| !side.is_empty())
            .collect()
    }

    /// The sizes of the sides, smallest first, as in `2|3`. A one-way split is written `2>3`.
    fn shape(&self) -> String {
        let mut sizes: Vec<u32> = self.sides().iter().map(|side| side.count()).collect();
        sizes.sort_unstable();
        let sizes: Vec<String> = sizes.iter().map(u32::to_string).collect();
        sizes.join(if self.one_way { ">" } else { "|" })
    }

    fn reach(&self) -> &'static str {
        match self.cut_off.iter().filter(|cut_off| **cut_off).count() {
            0 => "qdisk for all",
            all if all == self.cut_off.len() => "qdisk for none",
            _ => "qdisk for some",
        }
    }

    fn score(&self) -> &'static str {
        match self.low.iter().filter(|low| **low).count() {
            0 => "scores good",
            all if all == self.low.len() => "scores low for all",
            _ => "scores low for some",
        }
    }
}

impl World {
    /// Injects the faults that `apply_fault` delegates to this module.
    pub(super) fn inject_combined_fault(&mut self, fault: Fault, node: usize, disk: usize, end: Micros) {
        match fault {
            Fault::Split
            | Fault::SplitQdiskOneSide
            | Fault::SplitQdiskNobody
            | Fault::SplitScoreLow
            | Fault::SplitScoreLowAll
            | Fault::CoordinatorCut => {
                let split = self.draw_split(fault);
                self.split_until(&split, end);
            }
            Fault::ScoreDropAll => {
                let all = vec![true; self.machines.len()];
                self.lower_scores_until(&all, end);
            }
            Fault::QdiskCrawlSide => self.qdisk_side(Outage::Crawls, end),
            Fault::QdiskCrawlAll => self.qdisk_outage(&vec![true; self.machines.len()], Outage::Crawls, end),
            Fault::QdiskHangSide => self.qdisk_side(Outage::Hangs, end),
            Fault::QdiskErrorsSide => self.qdisk_side(Outage::Fails, end),
            Fault::QdiskUnplugged => self.outage(Device::Qdisk, node, Outage::Unplugged, end),
            Fault::QdiskUnpluggedSide => self.qdisk_side(Outage::Unplugged, end),
            Fault::QdiskUnpluggedAll => self.qdisk_outage(&vec![true; self.machines.len()], Outage::Unplugged, end),
            Fault::QdiskReplacedSide => {
                let side = self.some_nodes();
                self.place_strange_qdisk();
                for node in (0..side.len()).filter(|&node| side[node]) {
                    self.redirect_qdisk_paths(Some(node), true);
                    self.queue.push(end, super::Due::Mend(Mend::QdiskPlace(Some(node))));
                }
            }
            Fault::DataCrawl => self.outage(Device::Data(disk), node, Outage::Crawls, end),
            Fault::DataUnplugged => self.outage(Device::Data(disk), node, Outage::Unplugged, end),
            other => unreachable!("{other:?} is not a fault of this module"),
        }
    }

    /// A random non-empty proper subset of the nodes.
    fn some_nodes(&mut self) -> Vec<bool> {
        let nodes = self.machines.len();
        let in_it = self.rng.below(nodes as u64) as usize;
        let out = (in_it + 1 + self.rng.below(nodes as u64 - 1) as usize) % nodes;
        (0..nodes).map(|node| node == in_it || (node != out && self.rng.coin())).collect()
    }

    fn draw_split(&mut self, fault: Fault) -> Split {
        let nodes = self.machines.len();
        let coordinator = self.present_coordinator();
        let alone = match (fault, self.rng.below(5)) {
            (Fault::CoordinatorCut, _) => Some(coordinator),
            (_, 0) => Some(self.rng.below(nodes as u64) as usize),
            _ => None,
        };
        let mut side: Vec<usize> = match alone {
            Some(alone) => (0..nodes).map(|node| usize::from(node != alone)).collect(),
            None => self.some_nodes().into_iter().map(usize::from).collect(),
        };
        // A third side: the coordinator or a random node.
        if nodes > 2 && alone.is_none() && self.rng.below(3) == 0 {
            let third = if self.rng.coin() { coordinator } else { self.rng.below(nodes as u64) as usize };
            side[third] = 2;
        }
        let one_way = self.rng.below(4) == 0;
        if one_way && self.rng.coin() {
            side.iter_mut().for_each(|side| *side = 2 - *side);
        }
        let chosen = side[self.rng.below(nodes as u64) as usize];
        let cut_off = match fault {
            Fault::SplitQdiskNobody => vec![true; nodes],
            Fault::SplitQdiskOneSide => side.iter().map(|side| *side != chosen).collect(),
            _ => vec![false; nodes],
        };
        let low = match fault {
            Fault::SplitScoreLowAll => vec![true; nodes],
            Fault::SplitScoreLow => side.iter().map(|side| *side == chosen).collect(),
            _ => vec![false; nodes],
        };
        let outage = self.rng.pick(&[Outage::Hangs, Outage::Fails, Outage::Unplugged]);
        Split { side, one_way, cut_off, outage, low }
    }

    /// The coordinator of the newest view that any node knows.
    fn present_coordinator(&self) -> usize {
        let views = (0..self.machines.len()).filter_map(|node| self.status(node)?.view).map(|(view, _)| view);
        let newest = views.max_by_key(|view| view.id).and_then(|view| view.coordinator());
        newest.map_or(0, NodeId::index)
    }

    fn all_hold_qdisk(&self) -> bool {
        let mut views = (0..self.machines.len()).map(|node| self.status(node).and_then(|status| status.view));
        let there = self.qdisk.header().map_or(0, |header| header.uuid);
        views.all(|view| view.is_some_and(|(view, _)| view.holds_qdisk && view.qdisk_uuid == there))
    }

    fn split_until(&mut self, split: &Split, end: Micros) {
        *self.counters.splits.entry(split.shape()).or_default() += 1;
        *self.counters.splits.entry(split.reach().to_string()).or_default() += 1;
        *self.counters.splits.entry(split.score().to_string()).or_default() += 1;
        self.log(|| format!("    {split:?}"));
        let nodes = self.machines.len();
        for (from, to) in (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to))) {
            let parted = split.side[from] != split.side[to];
            if parted && (!split.one_way || split.side[from] < split.side[to]) {
                (0..self.net.links.len()).for_each(|network| self.cut_until(network, from, to, end));
            }
        }
        self.qdisk_outage(&split.cut_off, split.outage, end);
        self.lower_scores_until(&split.low, end);
    }

    fn lower_scores_until(&mut self, low: &[bool], end: Micros) {
        for node in (0..low.len()).filter(|&node| low[node]) {
            self.set_score(node, 0);
            self.queue.push(end, super::Due::Mend(Mend::Score(node)));
        }
    }

    fn qdisk_side(&mut self, outage: Outage, end: Micros) {
        let side = self.some_nodes();
        self.qdisk_outage(&side, outage, end);
    }

    fn qdisk_outage(&mut self, nodes: &[bool], outage: Outage, end: Micros) {
        (0..nodes.len()).filter(|&node| nodes[node]).for_each(|node| self.outage(Device::Qdisk, node, outage, end));
    }

    pub(super) fn outage(&mut self, device: Device, node: usize, outage: Outage, end: Micros) {
        let mend = match outage {
            Outage::Hangs => return self.hang(device, node, end),
            Outage::Fails => {
                self.set_errors(device, Some(node), 1_000_000);
                Mend::Errors(device, Some(node))
            }
            Outage::Unplugged => {
                self.path(device, node).unplugged = true;
                Mend::Unplugged(device, node)
            }
            Outage::Crawls => {
                self.path(device, node).crawls = true;
                Mend::Crawl(device, node)
            }
        };
        self.queue.push(end, super::Due::Mend(mend));
    }

    /// The time that a command takes to reach this disk.
    pub(super) fn way_to(&mut self, device: Device, node: usize) -> Micros {
        if self.path(device, node).crawls { self.rng.between(CRAWL.0, CRAWL.1) } else { self.disk_latency() }
    }

    /// The final split, after all nodes have recovered. The network splits once more, with random access to the qdisk
    /// and random scores, and no other fault. If any side can have quorum, one such side, or the part of it that was
    /// not reset, must be in an active view of its own within the bound (L1). After that all nodes must recover again.
    /// The other checkers verify that no two sides survive.
    pub(super) fn final_split(&mut self) {
        if !self.options.last_split || !self.converged() {
            return;
        }
        // A qdisk that came back last, or was replaced, is adopted and claimed only by further views.
        self.run_to(self.now + 3 * S);
        let bound = self.now + self.heal_within();
        let claimed = |world: &World| world.converged() && (!world.options.qdisk || world.all_hold_qdisk());
        while self.checker.violation.is_none() && !claimed(self) && self.now < bound {
            self.run_to(self.now + 250 * MS);
            self.format_refused_qdisk();
        }
        if !claimed(self) && self.checker.violation.is_none() {
            let text = format!("no node claims the qdisk: {}", self.describe_divergence());
            self.checker.fail("L1", self.now, text);
        }
        if self.checker.violation.is_some() {
            return;
        }
        self.calm_since = Micros::MAX;
        self.renew_outdated_images();
        let kinds = [
            Fault::Split,
            Fault::SplitQdiskOneSide,
            Fault::SplitQdiskNobody,
            Fault::SplitScoreLow,
            Fault::SplitScoreLowAll,
            Fault::CoordinatorCut,
        ];
        let fault = self.rng.pick(&if self.options.qdisk { kinds } else { [Fault::Split; 6] });
        let split = self.draw_split(fault);
        let begun = self.now;
        self.log(|| "*** the last split".to_string());
        let bound = begun + self.split_bound() + self.announced_pause_left();
        self.split_until(&split, bound);
        let able: Vec<NodeSet> = split.sides().into_iter().filter(|side| self.can_survive(&split, *side)).collect();
        let settled = |world: &World| able.iter().any(|side| world.survives(*side));
        while self.checker.violation.is_none() && !settled(self) && self.now < bound {
            self.run_to((self.now + 100 * MS).min(bound));
        }
        if !able.is_empty() && !settled(self) && self.checker.violation.is_none() {
            let text = self.describe_divergence();
            let sides: Vec<String> = able.iter().map(NodeSet::to_string).collect();
            let text = format!(
                "{} had enough votes for quorum after a split but did not activate a view; {text}",
                sides.join(", ")
            );
            self.checker.fail("L1", self.now, text);
        }
        let whole = able.iter().any(|side| self.all_in(*side));
        let outcome = match able.is_empty() {
            true => "no side could survive",
            false if whole => "one side survived",
            false => "part of a side survived",
        };
        *self.counters.splits.entry(outcome.to_string()).or_default() += 1;
        self.counters.split_us = if able.is_empty() { 0 } else { self.now - begun };
        if matches!(split.outage, Outage::Hangs) {
            // Let the hanging commands return before all faults are healed.
            self.run_to(bound);
        }
        self.heal();
        let bound = self.now + self.heal_within();
        self.run_until_converged(bound);
        if !self.converged() && self.checker.violation.is_none() {
            let text = self.describe_divergence();
            self.checker.fail("L1", self.now, text);
        }
    }

    /// Whether all nodes of this side with an open gate are in one active view of their own.
    fn survives(&self, side: NodeSet) -> bool {
        let on: NodeSet = side.iter().filter(|node| self.machines[node.index()].gate_open).collect();
        !on.is_empty() && self.all_in(on)
    }

    /// Whether this side has enough votes, including the qdisk's if one of its nodes has access to it and the score to
    /// claim it.
    fn can_survive(&self, split: &Split, side: NodeSet) -> bool {
        let votes = |nodes: NodeSet| nodes.iter().map(|node| u32::from(self.settings.votes[node.index()])).sum::<u32>();
        // Without heuristics, such a node has lost the clients' network. If all have, none wins a tie (rule S7).
        let is_low = |node: NodeId| (self.options.heuristics || !split.low.contains(&false)) && split.low[node.index()];
        let claims = side.iter().any(|node| !split.cut_off[node.index()] && !is_low(node));
        let qdisk = self.settings.qdisk.map_or(0, |qdisk| u32::from(qdisk.votes));
        let expected = votes(self.settings.nodes) + qdisk;
        2 * (votes(side) + if claims { qdisk } else { 0 }) > expected
    }

    /// The longest pause that a node still announces. An announcement outlasts the faults if the clock of its node
    /// stopped during a pause.
    fn announced_pause_left(&self) -> Micros {
        let statuses = self.settings.nodes.iter().filter_map(|node| self.status_of(node));
        let left_ms = statuses.flat_map(|status| status.nodes).map(|node| match node.tolerated {
            Tolerance::Announced(ms) => ms,
            _ => 0,
        });
        // The product reports this itself, and must not be able to buy more time with it.
        left_ms.max().unwrap_or(0).min(quorate::cluster::PAUSE_MS_MAX.into()) * MS
    }

    /// The time after a split within which a side that can have quorum must be in an active view.
    fn split_bound(&self) -> Micros {
        let timing = &self.settings.timing;
        let suspect = timing.suspect_ms() * MS;
        let interval = u64::from(timing.disk_interval_ms) * MS;
        // All nodes detect the split after one suspect time, and the weaker side yields to the stronger one for a
        // while. Each candidate waits one suspect time for each candidate before it, and another one for a coordinator
        // that is heard but has no quorum. An attempt that collides with another one takes two suspect times, and as
        // long again until the next.
        let candidates = self.machines.len() as u64;
        // A side that can be outvoted by all others together may be the isolated one, and first waits to find out.
        let agreement = 2 * suspect + 4 * interval + (candidates + 1) * suspect + 2 * 4 * suspect + 2 * S;
        let tie_ms = if self.options.heuristics || self.options.router { 0 } else { BLIND_TIE_MS };
        (HOLD_DOWN_MS + tie_ms) * MS + agreement + self.options.longest_drain()
    }
}
