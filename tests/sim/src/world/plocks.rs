//! POSIX locks under the views of the real core, in some of the worlds that have lockspaces.
//!
//! They only watch the world: they have their own random stream, clock and network, and put nothing into its queue. So
//! a seed plays the same with and without them. From time to time they catch up with its views, cuts, pauses and
//! fences, like a thread that lags.

use quorate::base::{LockspaceName, NodeSet};
use quorate::cluster::plocks::Membership;
use quorate::config::Locks;

use super::machine::Power;
use super::{World, node_id};
use crate::plocks::{Hosts, LOCKSPACES, Users, draw_limits};
use crate::queue::{MS, Micros};
use crate::rng::Rng;

const STREAM: u64 = 0x5157_4f52_4d00_0039;
/// One in this many of the worlds with lockspaces has POSIX locks, unless it is large.
const WORLDS: u64 = 4;
const NODES_MAX: u8 = 7;
/// The time between two looks at the world.
const LOOK_EVERY: Micros = 50 * MS;

/// The POSIX locks of a world. A clone of the world has none.
#[derive(Default)]
pub(super) struct Plocks(Option<Box<Overlay>>);

impl Clone for Plocks {
    fn clone(&self) -> Plocks {
        Plocks(None)
    }
}

struct Overlay {
    hosts: Hosts,
    limits: Locks,
    users: Users,
    names: Vec<LockspaceName>,
    /// For each machine, the boot of its host and the stays of its mounted lockspaces.
    seen: Vec<(u32, [Option<u64>; LOCKSPACES as usize])>,
    look_at: Micros,
}

impl World {
    /// Draws whether this world has POSIX locks.
    pub(super) fn start_plocks(&mut self) {
        let (mut rng, nodes) = (Rng::new(self.options.seed ^ STREAM), self.machines.len());
        if self.options.lockspaces == 0 || self.options.nodes > NODES_MAX || rng.below(WORLDS) != 0 {
            return;
        }
        let (limits, users) = (draw_limits(&mut rng), Users::draw(&mut rng, false));
        let mut hosts = Hosts::new(nodes, rng);
        (hosts.weather.loss, hosts.weather.duplicates) = (self.options.loss, self.options.duplicate);
        let (names, seen) =
            (self.lockspace_names().take(LOCKSPACES as usize).collect(), vec![Default::default(); nodes]);
        self.plocks = Plocks(Some(Box::new(Overlay { hosts, limits, users, names, seen, look_at: 0 })));
    }

    /// Lets them catch up, if that is due.
    pub(super) fn poll_plocks(&mut self) {
        let Some(mut overlay) = self.plocks.0.take_if(|overlay| self.now >= overlay.look_at) else { return };
        // After these faults the core no longer promises one history, or incarnations that are never repeated.
        if self.counters.restores > 0 || self.checker.qdisk_lied || !self.checker.clocks_set_back.is_empty() {
            return self.take_verdict(*overlay);
        }
        overlay.look_at = self.now + LOOK_EVERY;
        (0..self.machines.len()).for_each(|node| self.look_at(&mut overlay, node));
        let node = overlay.hosts.rng.below(self.machines.len() as u64) as usize;
        if self.machines[node].power == Power::On && self.machines[node].gate_open {
            let mounted: Vec<u32> = (0..LOCKSPACES).filter(|id| overlay.seen[node].1[*id as usize].is_some()).collect();
            overlay.users.act(&mut overlay.hosts, node, &mounted);
        }
        overlay.hosts.run_to(self.now / MS);
        match overlay.hosts.ledger.violation {
            Some(_) => self.take_verdict(*overlay),
            None => self.plocks.0 = Some(overlay),
        }
    }

    /// Copies the state of a machine to its host.
    fn look_at(&self, overlay: &mut Overlay, node: usize) {
        let (machine, hosts, (boot, stays)) = (&self.machines[node], &mut overlay.hosts, &mut overlay.seen[node]);
        let Some(core) = &machine.node else { return hosts.power_off(node) };
        if hosts.all[node].is_none() || *boot != machine.boot {
            let is_old = hosts.rng.coin();
            hosts.boot(node, overlay.limits, is_old);
            (*boot, *stays) = (machine.boot, Default::default());
        }
        let is_cut = |to: &usize| self.net.links.iter().all(|links| links.cut[node][*to] > 0);
        hosts.cut[node] = (0..self.machines.len()).filter(is_cut).map(node_id).collect::<NodeSet>();
        let Some(host) = &mut hosts.all[node] else { return };
        host.stalled_until_ms = if machine.power == Power::On { 0 } else { u64::MAX };
        let followed = core.followed();
        host.follow(&Membership {
            incarnation: core.incarnation(),
            view: followed.map(|(view, _)| *view),
            active: followed.is_some_and(|(_, active)| active),
            nodes: self.machines.len() as u32,
        });
        for (id, (name, seen)) in (0..).zip(overlay.names.iter().zip(stays)) {
            let mounted = machine.kernel.lockspaces.get(name).filter(|it| it.entered && !it.leaving);
            let stay = mounted.map(|lockspace| lockspace.instance);
            if std::mem::replace(seen, stay).is_some_and(|last| Some(last) != stay) {
                host.kernel.unmount(&mut hosts.ledger, id);
            }
        }
        match self.can_write(node) {
            true => hosts.ledger.fenced.remove(&host.kernel.boot),
            false => hosts.ledger.fenced.insert(host.kernel.boot),
        };
    }

    /// Ends them. `has_recovered`: all nodes are members, so all requests must be answered and nothing may be left.
    pub(super) fn end_plocks(&mut self, has_recovered: bool) {
        self.plocks.0.iter_mut().for_each(|overlay| overlay.look_at = 0);
        self.poll_plocks();
        let Some(mut overlay) = self.plocks.0.take() else { return };
        let mut memberships = overlay.hosts.all.iter().map(|host| host.as_ref().map(|host| host.membership));
        let view = memberships.clone().next().flatten().and_then(|first| first.view);
        if has_recovered && memberships.all(|it| it.is_some_and(|it| it.active && it.view == view)) {
            overlay.hosts.wind_up();
        }
        self.take_verdict(*overlay);
    }

    fn take_verdict(&mut self, overlay: Overlay) {
        let ledger = overlay.hosts.ledger;
        self.counters.plocks = ledger.totals;
        if let Some(violation) = ledger.violation {
            self.checker.fail(violation.checker, self.now, format!("POSIX locks: {}", violation.text));
        }
    }
}
