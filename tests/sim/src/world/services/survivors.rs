//! BEST: after one lasting fault of a link or a port, no choice of survivors would have been better
//! (`--accident link`).
//!
//! The judge tries every set of nodes on the real links. It uses no report of a node, and nothing of the policy.

use std::cmp::Reverse;

use quorate::base::service::Operation;
use quorate::base::{NodeId, NodeSet};
use quorate::cluster::BLIND_TIE_MS;
use quorate::cluster::event::Grade;

use super::safety::is_listed;
use super::specs::resources_of;
use crate::queue::{MS, Micros, S};
use crate::report::Report;
use crate::world::World;

/// All services have started and all file systems are mounted by then.
const SETTLED: Micros = 30 * S;
/// A new cluster has settled when it has started and stopped nothing for this long.
const QUIET: Micros = 4 * S;
/// The survivors have their view by then, unless they cannot tell a broken link from a silent switch.
const DECIDED: Micros = 40 * S;
/// A needless eviction has happened by then: the loss of a peer, and the wait for an heir.
const WATCHED: Micros = 18 * S;
/// The losers have reset by then.
const AFTERMATH: Micros = 4 * S;
/// A node that boots has had the time to evict a running one, or to join and be evicted.
const BOOTED: Micros = 24 * S;

/// The frames that a node loses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// Those that are sent to it.
    In,
    /// Those that it sends.
    Out,
    /// Both.
    Both,
}

/// The cause of a port's fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// It belongs to a network of the cluster's own. Clients notice nothing.
    Private,
    /// The machine's firewall drops all packets. ARP still passes.
    Firewall,
    /// The switch drops all frames, also those of clients.
    Switch,
    /// It has no carrier, and clients use it too.
    Carrier,
}

/// One fault of the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Break {
    /// Between the first node and the second.
    Link(NodeId, NodeId, Way),
    /// Between a node and all others.
    Port(NodeId, Way, Cause),
}

/// How good a choice of survivors is. The fields are compared in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Merit {
    is_reached: bool,
    hears: bool,
    stopped: Reverse<usize>,
    resets: Reverse<u32>,
}

/// The cluster at the moment of the fault.
struct Before {
    /// The owner of each service that clients still reach.
    owners: Vec<NodeId>,
    /// The nodes that clients reach.
    reached: NodeSet,
    with_lockspaces: NodeSet,
    /// The owners none of whose services may run elsewhere. To replace one for its deafness would gain nothing.
    irreplaceable: NodeSet,
}

impl World {
    /// Goes on from a cluster that has formed.
    pub(in crate::world) fn play_link(mut self) -> Report {
        self.settle();
        let delay = self.services.rng.between(0, 2 * S);
        self.run_to(self.now + delay);
        let fault = self.services.rng.pick(&self.possible_breaks());
        self.judge_break(fault);
        self.finish()
    }

    /// Runs until the services and the file systems of a new cluster are up.
    pub fn settle(&mut self) {
        let is_up = |world: &World| {
            let all = world.settings.nodes;
            world.all_in(all)
                && all.iter().all(|node| world.runs_lockspaces(node, all))
                && world.settings.services.iter().all(|spec| !world.servers_of(spec).is_empty())
        };
        // A service may have no node, or fail back to one that has booted later.
        self.run_in_steps(S, SETTLED, is_up);
        let changes = |world: &World| world.calls().iter().filter(|call| !call.operation.only_reads()).count();
        let mut before = None;
        while before.replace(changes(self)) != Some(changes(self)) {
            self.run_to(self.now + QUIET);
        }
    }

    /// The faults of this world. Without a router or a heuristic, no node can know that a switch or a firewall
    /// has cut it off from its clients. Such a fault looks like one of a private port, and is left out.
    pub fn possible_breaks(&self) -> Vec<Break> {
        let has_witness = self.options.router || (self.options.heuristics && self.options.qdisk);
        let mut breaks = Vec::new();
        for node in self.settings.nodes.iter() {
            for other in self.settings.nodes.iter().filter(|other| *other > node) {
                breaks.extend([Way::In, Way::Out, Way::Both].map(|way| Break::Link(node, other, way)));
            }
            for way in [Way::In, Way::Out, Way::Both] {
                breaks.push(Break::Port(node, way, Cause::Private));
                if has_witness {
                    breaks.extend([Cause::Firewall, Cause::Switch].map(|cause| Break::Port(node, way, cause)));
                }
            }
            breaks.push(Break::Port(node, Way::Both, Cause::Carrier));
        }
        breaks
    }

    /// Lets the fault happen and last. Returns the number of resets, and of the services that they have stopped
    /// although clients reached them.
    pub fn judge_break(&mut self, fault: Break) -> (u32, usize) {
        self.log(|| format!("*** {fault:?}"));
        self.counters.accidents += 1;
        let (all, before, calls) = (self.settings.nodes, self.before(fault), self.calls().len());
        let unlinked_starts = self.counters.unlinked_starts;
        all.iter().for_each(|node| self.keep_off(node));
        self.begin_break(fault);
        let best = self.best_survivors(&before);
        self.await_decision(&best, &before);
        self.run_to(self.now + AFTERMATH);

        let survivors: NodeSet = all.iter().filter(|node| self.is_on(*node)).collect();
        let is_needless = |call: &&super::Call| {
            // A new placement may let a service fail back. MOVE judges that.
            let mut specs = self.settings.services.iter();
            let fails_back = specs.any(|spec| spec.failback && resources_of(spec).contains(&call.resource));
            call.operation == Operation::Stop
                && survivors.intersection(before.reached).contains(call.node)
                && !fails_back
        };
        let needless = self.calls()[calls..].iter().find(is_needless).copied();
        let merit = self.merit(survivors, &before);
        let has_view = survivors == all || self.all_in(survivors);
        if !best.contains(&survivors) || !has_view {
            let best: Vec<String> = best.iter().map(NodeSet::to_string).collect();
            let text = format!("{survivors} survived {fault:?} with {merit:?}, and not {}", best.join(" or "));
            self.checker.fail("BEST", self.now, format!("{text}; {}", self.describe_divergence()));
        } else if let Some(call) = needless {
            self.checker.fail("BEST", self.now, format!("{call:?} after {fault:?}"));
        }
        self.boot_the_losers(fault, survivors);
        if self.counters.unlinked_starts > unlinked_starts {
            // A real kernel would forget its slots, and reset at the eviction that follows.
            self.checker.fail("BEST", self.now, format!("a lockspace was started across {fault:?}"));
        }
        (merit.resets.0, merit.stopped.0)
    }

    fn before(&self, fault: Break) -> Before {
        let all = self.settings.nodes;
        let reached = match fault {
            Break::Port(node, _, cause) if cause != Cause::Private => all.without(NodeSet::of(node)),
            _ => all,
        };
        let servers = self.settings.services.iter().map(|spec| self.servers_of(spec).intersection(reached));
        let has_lockspaces = |node: &NodeId| !self.machines[node.index()].kernel.lockspaces.is_empty();
        let is_irreplaceable = |node: &NodeId| {
            let own = || self.settings.services.iter().filter(|spec| self.servers_of(spec).contains(*node));
            let others = all.without(NodeSet::of(*node));
            own().count() > 0 && !own().any(|spec| others.iter().any(|other| is_listed(spec, other)))
        };
        Before {
            owners: servers.filter_map(NodeSet::first).collect(),
            reached,
            with_lockspaces: all.iter().filter(has_lockspaces).collect(),
            irreplaceable: all.iter().filter(is_irreplaceable).collect(),
        }
    }

    fn begin_break(&mut self, fault: Break) {
        let (node, others, way) = match fault {
            Break::Link(node, other, way) => (node, NodeSet::of(other), way),
            Break::Port(node, way, _) => (node, self.settings.nodes.without(NodeSet::of(node)), way),
        };
        for other in others.iter() {
            self.cut_one_way(other, node, way != Way::Out);
            self.cut_one_way(node, other, way != Way::In);
        }
        let Break::Port(_, _, cause) = fault else { return };
        match cause {
            Cause::Private => return,
            Cause::Firewall => self.machines[node.index()].has_firewall = true,
            Cause::Switch => self.set_cable(node, Grade::Silent),
            Cause::Carrier => self.set_cable(node, Grade::Down),
        }
        if self.options.heuristics && self.options.qdisk {
            self.fail_heuristics(node);
        }
    }

    fn await_decision(&mut self, best: &[NodeSet], before: &Before) {
        let begun = self.now;
        if best == [self.settings.nodes] {
            return self.run_to(begun + WATCHED);
        }
        let has_witness = self.options.router || self.options.heuristics;
        let is_silent = best.iter().all(|side| !self.merit(*side, before).hears);
        let blind = if is_silent && !has_witness { BLIND_TIE_MS * MS } else { 0 };
        self.run_in_steps(50 * MS, DECIDED + blind, |world| best.iter().any(|side| world.all_in(*side)));
        self.counters.heal_us = self.now - begun;
    }

    /// The fault lasts, and must reset nobody a second time.
    fn boot_the_losers(&mut self, fault: Break, survivors: NodeSet) {
        let losers = self.settings.nodes.without(survivors);
        if losers.is_empty() {
            return;
        }
        losers.iter().for_each(|node| self.power_on(node, 0));
        let resets = self.counters.self_fences.clone();
        self.run_to(self.now + BOOTED);
        if self.counters.self_fences != resets {
            self.checker.fail("BEST", self.now, format!("another reset after the boot of {losers} beside {fault:?}"));
        }
    }

    /// The sets of nodes than which none is better. All nodes stay if no set can work.
    fn best_survivors(&self, before: &Before) -> Vec<NodeSet> {
        let all = self.settings.nodes;
        let sets = (1..=all.0).map(NodeSet).filter(|set| set.is_subset(all));
        let working: Vec<NodeSet> = sets.filter(|set| self.can_work(*set, before)).collect();
        let is_outvoted = |set: &NodeSet| {
            working.iter().any(|other| other.intersection(*set).is_empty() && self.votes(*other) > self.votes(*set))
        };
        let allowed = || working.iter().copied().filter(|set| !is_outvoted(set));
        let Some(best) = allowed().map(|set| self.merit(set, before)).max() else { return vec![all] };
        allowed().filter(|set| self.merit(*set, before) == best).collect()
    }

    /// A view needs a quorum, and a coordinator with a link to each member. Lockspaces need all links.
    fn can_work(&self, set: NodeSet, before: &Before) -> bool {
        let qdisk = self.settings.qdisk.map_or(0, |qdisk| u32::from(qdisk.votes));
        2 * (self.votes(set) + qdisk) > self.votes(self.settings.nodes) + qdisk
            && set.iter().any(|node| self.has_links(node, set))
            && self.has_all_links(set.intersection(before.with_lockspaces))
    }

    fn has_links(&self, node: NodeId, to: NodeSet) -> bool {
        to.iter().all(|other| other == node || (self.passes(node, other) && self.passes(other, node)))
    }

    pub(in crate::world) fn has_all_links(&self, nodes: NodeSet) -> bool {
        nodes.iter().all(|node| self.has_links(node, nodes))
    }

    fn merit(&self, survivors: NodeSet, before: &Before) -> Merit {
        let lost = before.irreplaceable.without(survivors);
        Merit {
            is_reached: !survivors.intersection(before.reached).is_empty(),
            hears: survivors.iter().any(|node| self.hears_any(node)) && lost.iter().all(|node| self.hears_any(node)),
            stopped: Reverse(before.owners.iter().filter(|owner| !survivors.contains(**owner)).count()),
            resets: Reverse(self.settings.nodes.without(survivors).count()),
        }
    }

    fn votes(&self, nodes: NodeSet) -> u32 {
        nodes.iter().map(|node| u32::from(self.settings.votes[node.index()])).sum()
    }

    fn hears_any(&self, node: NodeId) -> bool {
        self.settings.nodes.iter().any(|other| other != node && self.passes(other, node))
    }

    /// Whether frames pass in this direction on some network.
    pub(in crate::world) fn passes(&self, from: NodeId, to: NodeId) -> bool {
        self.net.links.iter().any(|links| links.cut[from.index()][to.index()] == 0)
    }
}
