//! Random worlds in which only POSIX locks run, so that views change and frames are lost far more often than the real
//! core would allow.

use quorate::base::{NodeId, NodeSet};
use quorate::config::Locks;

use super::hosts::Weather;
use super::ledger::Totals;
use super::users::{LOCKSPACES, Users, draw_limits};
use super::views::Cluster;
use crate::check::Violation;
use crate::rng::Rng;

/// The time with faults. A wandering file comes round twice.
const WILD_MS: u64 = 14_000;
/// The pool is checked in one of this many steps.
const CHECK_EVERY: u64 = 200;

struct World {
    cluster: Cluster,
    rng: Rng,
    limits: Locks,
    /// When the view becomes active, when each host learns of the latest view, and when the cuts end.
    activation_ms: Option<u64>,
    news_ms: Vec<Option<u64>>,
    mend_ms: u64,
}

/// Plays the world of a seed. `traces`: prints all that happens.
pub fn run(seed: u64, traces: bool) -> (Option<Violation>, Totals) {
    let mut rng = Rng::new(seed);
    let (nodes, limits, users) = (rng.between(2, 5) as usize, draw_limits(&mut rng), Users::draw(&mut rng, true));
    let machines: Vec<_> = (0..nodes).map(|_| (limits, rng.coin())).collect();
    let mut cluster = Cluster::new(Rng::new(rng.bits()), &machines);
    let (loss, duplicates) = (rng.pick(&[0, 10_000, 50_000, 250_000]), rng.pick(&[0, 20_000, 500_000]));
    let (stragglers, jitter_ms) = (rng.pick(&[0, 5_000, 50_000]), rng.pick(&[0, 3, 20]));
    cluster.hosts.weather = Weather { loss, duplicates, stragglers, jitter_ms };
    let (pause_ms, fault_every) = (rng.pick(&[12, 24, 48]), rng.pick(&[10, 30, 100, 500]));
    cluster.hosts.ledger.traces = traces;
    cluster.hosts.ledger.log(|| format!("{machines:?}\n{users:?}\n{:?}", cluster.hosts.weather));
    let mut world = World { cluster, rng, limits, activation_ms: None, news_ms: vec![None; nodes], mend_ms: 0 };
    while world.now_ms() < WILD_MS && world.cluster.hosts.ledger.violation.is_none() {
        if world.rng.below(fault_every) == 0 {
            world.inject();
        }
        world.spread_news();
        let (hosts, rng) = (&mut world.cluster.hosts, &mut world.rng);
        for _ in 0..rng.between(1, 3) {
            users.act(hosts, rng.below(nodes as u64) as usize, &[0, 1]);
        }
        hosts.run_to(hosts.ledger.now_ms + rng.below(pause_ms));
        if rng.below(CHECK_EVERY) == 0 {
            hosts.check_pool();
        }
    }
    world.heal();
    let ledger = world.cluster.hosts.ledger;
    (ledger.violation, ledger.totals)
}

impl World {
    fn now_ms(&self) -> u64 {
        self.cluster.hosts.ledger.now_ms
    }

    fn pick(&mut self, nodes: NodeSet) -> NodeId {
        self.rng.pick(&nodes.iter().collect::<Vec<_>>())
    }

    fn all(&self) -> NodeSet {
        (0..self.news_ms.len()).filter_map(NodeId::from_index).collect()
    }

    fn inject(&mut self) {
        let (now_ms, members) = (self.now_ms(), self.cluster.view.members);
        let (node, other) = (self.pick(self.all()), self.pick(self.all()));
        let length_ms = self.rng.magnitude(10, 1_000);
        match self.rng.below(12) {
            0..3 => {
                let coordinator = self.pick(members);
                self.cluster.new_term(coordinator);
            }
            3 if members.contains(node) && members.count() > 1 => {
                self.cluster.evict(node);
                if self.rng.coin() {
                    self.cluster.hosts.power_off(node.index());
                }
            }
            3..6 if !members.contains(node) => self.cluster.join(node, self.limits, self.rng.coin()),
            // The quorum is lost for a while.
            4 => self.cluster.active = false,
            5 if self.rng.coin() => self.cluster.join(node, self.limits, self.rng.coin()),
            3..10 => {
                // Answers that are lost just before a new term leave requests in doubt.
                let from = self.cluster.view.coordinator().filter(|_| self.rng.coin()).unwrap_or(other);
                self.cluster.hosts.cut[from.index()].insert(node);
                return self.mend_ms = now_ms + length_ms;
            }
            dice => {
                let hosts = &mut self.cluster.hosts;
                match &mut hosts.all[node.index()] {
                    Some(host) if dice == 10 => host.stalled_until_ms = now_ms + length_ms,
                    Some(host) => host.kernel.unmount(&mut hosts.ledger, self.rng.below(LOCKSPACES.into()) as u32),
                    None => {}
                }
                return;
            }
        }
        self.replace_coordinator();
        self.activation_ms = Some(now_ms + self.rng.magnitude(1, 500));
        self.announce();
    }

    fn replace_coordinator(&mut self) {
        let (view, term) = (&self.cluster.view, self.cluster.view.id.term);
        if !term.node.is_some_and(|node| view.has_member(node, term.incarnation)) {
            let successor = self.pick(view.members);
            self.cluster.new_term(successor);
        }
    }

    /// Each host will hear of the view that is the latest then. One that is evicted may never hear of it.
    fn announce(&mut self) {
        for node in self.all().iter() {
            if self.cluster.view.members.contains(node) || self.rng.below(8) == 0 {
                let at_ms = self.now_ms() + if self.rng.coin() { 0 } else { self.rng.magnitude(1, 500) };
                self.news_ms[node.index()].get_or_insert(at_ms);
            }
        }
    }

    fn spread_news(&mut self) {
        let now_ms = self.now_ms();
        if self.activation_ms.take_if(|at_ms| *at_ms <= now_ms).is_some() {
            self.cluster.activate();
            self.announce();
        }
        for node in self.all().iter() {
            if self.news_ms[node.index()].take_if(|at_ms| *at_ms <= now_ms).is_some() {
                self.cluster.tell(node);
            }
        }
        if now_ms >= self.mend_ms {
            self.cluster.hosts.cut.fill(NodeSet::EMPTY);
        }
    }

    fn heal(&mut self) {
        let cluster = &mut self.cluster;
        cluster.hosts.check_pool();
        for index in 0..cluster.hosts.all.len() {
            if NodeId::from_index(index).is_some_and(|node| !cluster.view.members.contains(node)) {
                cluster.hosts.power_off(index);
            }
        }
        cluster.activate();
        cluster.tell_members();
        cluster.hosts.wind_up();
    }
}
