//! All hosts, with a network and a clock of their own. The views come from outside.

use std::collections::BTreeSet;

use quorate::base::{NodeId, NodeSet, PlockRequest};
use quorate::config::Locks;

use super::host::{Datagram, Host};
use super::kernel::Kernel;
use super::ledger::Ledger;
use crate::queue::Queue;
use crate::rng::Rng;

/// After the faults, all requests are answered within this time.
const DRAIN_MS: u64 = 60_000;
/// Then the machines are silent within this time, in which they close the shared files.
const SILENCE_MS: u64 = 8_000;
/// Frames that a socket buffers while its thread does not read.
const SOCKET_FRAMES_MAX: usize = 64;
/// The limit on turns while time does not advance.
const TURNS_MAX: u32 = 10_000;

/// The faults of the network. Rates are per million.
#[derive(Debug, Clone, Copy, Default)]
pub struct Weather {
    pub loss: u32,
    pub duplicates: u32,
    /// Frames that come up to seconds late.
    pub stragglers: u32,
    /// Each frame takes a millisecond, and up to this many more.
    pub jitter_ms: u64,
}

/// The hosts.
pub struct Hosts {
    /// The checkers, and the time.
    pub ledger: Ledger,
    /// By node index; `None` while the machine is off.
    pub all: Vec<Option<Host>>,
    /// For each sender, the receivers that it cannot reach.
    pub cut: Vec<NodeSet>,
    /// The other faults of the network.
    pub weather: Weather,
    /// The only source of randomness.
    pub rng: Rng,
    /// The frames that have been sent since a scenario has asked for them.
    pub recording: Option<Vec<Datagram>>,
    flights: Queue<Datagram>,
    /// The times at which they arrive.
    flying: BTreeSet<u64>,
    boots: usize,
}

impl Hosts {
    /// This many machines, all off.
    pub fn new(nodes: usize, rng: Rng) -> Hosts {
        let (all, cut) = ((0..nodes).map(|_| None).collect(), vec![NodeSet::EMPTY; nodes]);
        let (ledger, weather, recording, flights, flying, boots) = Default::default();
        Hosts { ledger, all, cut, weather, rng, recording, flights, flying, boots }
    }

    /// Starts a machine, or starts it again. `is_old`: with Linux before 6.6.
    pub fn boot(&mut self, index: usize, limits: Locks, is_old: bool) {
        self.power_off(index);
        self.boots += 1;
        self.ledger.log(|| format!("n{}: boot {}, old kernel: {is_old}", index + 1, self.boots));
        let kernel = Kernel::new(self.boots, is_old, limits, self.all.len() as u32);
        self.all[index] = Some(Host::new(NodeId::from_index(index).expect("a node"), kernel, limits));
    }

    /// Stops a machine.
    pub fn power_off(&mut self, index: usize) {
        self.ledger.fenced.extend(self.all[index].take().map(|host| host.kernel.boot));
    }

    /// Runs the threads and the network until this time or the first violation.
    pub fn run_to(&mut self, until_ms: u64) {
        let mut turns = 0;
        while self.ledger.violation.is_none() {
            let Some(next_ms) = self.next_ms().filter(|next_ms| *next_ms <= until_ms) else { break };
            turns = if next_ms > self.ledger.now_ms { 0 } else { turns + 1 };
            if turns > TURNS_MAX {
                self.ledger.fail("busy", "work continues but time does not advance".into());
            }
            let now_ms = self.ledger.now_ms.max(next_ms);
            self.ledger.now_ms = now_ms;
            self.flying.remove(&now_ms);
            while let Some((_, datagram)) = self.flights.pop_until(now_ms) {
                self.deliver(datagram);
            }
            for index in 0..self.all.len() {
                if let Some(host) = self.all[index].as_mut().filter(|host| host.due_ms().is_some_and(|at| at <= now_ms))
                {
                    host.turn(&mut self.ledger).into_iter().for_each(|datagram| self.send(datagram));
                }
            }
        }
        self.ledger.now_ms = self.ledger.now_ms.max(until_ms);
    }

    fn next_ms(&self) -> Option<u64> {
        self.all.iter().flatten().filter_map(Host::due_ms).chain(self.flying.first().copied()).min()
    }

    /// A frame reaches the socket of its receiver.
    pub fn deliver(&mut self, datagram: Datagram) {
        if let Some(host) = self.all[datagram.to.index()].as_mut().filter(|host| host.inbox.len() < SOCKET_FRAMES_MAX) {
            host.inbox.push(datagram);
        }
    }

    fn send(&mut self, datagram: Datagram) {
        self.recording.iter_mut().for_each(|recording| recording.push(datagram.clone()));
        if self.cut[datagram.from.0.index()].contains(datagram.to) || self.rng.chance(self.weather.loss) {
            return;
        }
        for copy in self.rng.chance(self.weather.duplicates).then(|| datagram.clone()).into_iter().chain([datagram]) {
            let is_late = self.rng.chance(self.weather.stragglers);
            let delay_ms =
                if is_late { self.rng.magnitude(10, 5_000) } else { self.rng.between(0, self.weather.jitter_ms) };
            let at_ms = self.ledger.now_ms + 1 + delay_ms;
            self.flights.push(at_ms, copy);
            self.flying.insert(at_ms);
        }
    }

    /// P2, for hosts with equal limits: nothing overflows, and all entries are within the caps and the pool.
    pub fn check_pool(&mut self) {
        // A waiter that is granted can make its owner's request that is on its way split one more lock.
        const SLACK: u32 = 2;
        let mut sum = 0;
        for host in self.all.iter().flatten() {
            let (report, Locks { max, max_per_user, max_per_owner, .. }) = (host.report(), host.limits);
            let usage = report.usages.iter().find(|(node, _)| *node == host.id).map(|it| it.1).unwrap_or_default();
            let exceeds = |entries: u32, cap: u32| entries > cap + cap / 8 + SLACK;
            sum += if self.ledger.fenced.contains(&host.kernel.boot) { 0 } else { usage.entries };
            let is_over_cap = exceeds(usage.owner.entries, max_per_owner) || exceeds(usage.user.entries, max_per_user);
            if report.has_overflowed || is_over_cap || sum > max {
                let text = format!("n{} has {usage:?} of {sum} entries; overflow: {}", host.id, report.has_overflowed);
                self.ledger.fail("P2", text);
            }
        }
    }

    /// Ends all faults and all processes. The hosts must be in one active view. Every request must be answered, nothing
    /// may be left, and the machines must fall silent.
    pub fn wind_up(&mut self) {
        self.weather = Weather::default();
        self.cut.fill(NodeSet::EMPTY);
        let end_ms = self.ledger.now_ms + DRAIN_MS;
        while self.close_all() && self.ledger.violation.is_none() {
            self.run_to(self.ledger.now_ms + 50);
            let mut calls = self.all.iter().flatten().flat_map(|host| host.kernel.calls());
            if let Some(op) = calls.next().filter(|_| self.ledger.now_ms > end_ms) {
                self.ledger.fail("L1", format!("never answered: {op:?}"));
            }
        }
        // Late frames come first, and may wake a machine.
        self.run_to(self.ledger.now_ms.max(self.flying.last().copied().unwrap_or(0)) + SILENCE_MS);
        self.check_pool();
        if self.next_ms().is_some() {
            self.ledger.fail("busy", "the machines do not fall silent".into());
        }
        for host in self.all.iter().flatten() {
            let report = host.report();
            (0..report.notices.0[2].0).for_each(|_| self.ledger.count("deadlocks"));
            if !report.rows.is_empty() || report.entries() > 0 || report.files > report.delegated {
                self.ledger.fail("L1", format!("n{} has something left: {report:?}", host.id));
            }
        }
    }

    /// Closes all files in which a lock is held. Returns whether any process was left.
    fn close_all(&mut self) -> bool {
        let mut is_busy = false;
        for host in self.all.iter_mut().flatten() {
            let has_unsplit_locks = host.report().notices.0[1].0 > 0;
            let (kernel, ledger) = (&mut host.kernel, &mut self.ledger);
            is_busy |= !kernel.record.is_empty() || kernel.calls().next().is_some();
            for (_, lock, user) in kernel.record.clone().into_values() {
                kernel.call(ledger, PlockRequest::Close, lock, user);
            }
            // An old kernel gets no answer to a wait whose file another thread has closed.
            let orphans = kernel.waiting.iter().filter(|op| op.is_closed && kernel.is_old).map(|op| op.ticket);
            orphans.collect::<Vec<_>>().into_iter().for_each(|ticket| kernel.signal(ledger, ticket));
            // The range of an unlock that could not split a lock may stay until the unmount.
            if has_unsplit_locks {
                (0..2).for_each(|lockspace| kernel.unmount(ledger, lockspace));
            }
        }
        is_busy
    }
}
