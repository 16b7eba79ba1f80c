//! Watchdogs, for clusters that use watchdog fencing.
//!
//! A watchdog has its own clock and resets the machine a fixed time after it was last fed, whatever agent, kernel and
//! disks do. The core itself decides whether the agent may feed it. The agent feeds it at the end of a turn of its
//! loop, as in src/agent/run/mod.rs and src/drv/os/watchdog.rs.

use quorate::base::limits::WATCHDOG_FEEDS;
use quorate::config::watchdog::renewal_ms;

use super::machine::{Power, Wdt};
use super::{Due, World};
use crate::clock::Clock;
use crate::queue::{MS, Micros, S};

/// `HEALTHY_TURN_MS_MAX` of src/agent/run/mod.rs.
const HEALTHY_TURN_MS_MAX: u64 = 2_000;

impl World {
    /// The agent arms the watchdog at its start.
    pub(super) fn arm_watchdog(&mut self, node: usize) {
        if self.options.watchdog.is_none() {
            return;
        }
        let drift = self.options.drift_ppm;
        let rate = self.rng.between(0, 2 * drift) as i64 - drift as i64;
        self.machines[node].wdt = Some(Wdt { clock: Clock::new(self.now, 0, rate), fires_ms: 0, fed_ms: 0 });
        self.feed_watchdog(node);
    }

    fn feed_watchdog(&mut self, node: usize) {
        let (Some(watchdog), machine) = (self.options.watchdog, &mut self.machines[node]) else { return };
        let (now, boot, own_ms) = (self.now, machine.boot, machine.clock.ms(self.now));
        let Some(wdt) = &mut machine.wdt else { return };
        wdt.fed_ms = own_ms;
        wdt.fires_ms = wdt.clock.ms(now) + watchdog.timeout_ms();
        // Never early, regardless of rounding.
        let at = wdt.clock.when(now, wdt.fires_ms) + MS;
        self.queue.push(at, Due::Watchdog { node, boot });
    }

    pub(super) fn change_rates(&mut self, node: usize, own_ppm: i64, watchdog_ppm: i64) {
        let machine = &mut self.machines[node];
        machine.clock = Clock::new(self.now, machine.clock.local(self.now), own_ppm);
        if let Some(wdt) = &mut machine.wdt {
            wdt.clock = Clock::new(self.now, wdt.clock.local(self.now), watchdog_ppm);
        }
        self.feed_watchdog(node);
    }

    /// A turn of the agent's loop begins, unless one is in progress.
    pub(super) fn turn_begins(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        machine.turn_ms.get_or_insert(machine.clock.ms(self.now));
    }

    /// The agent has completed a turn and feeds the watchdog.
    pub(super) fn turn_ends(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let now_ms = machine.clock.ms(self.now);
        let began_ms = machine.turn_ms.take().unwrap_or(now_ms);
        let (Some(watchdog), Some(core), Some(wdt)) = (self.options.watchdog, &machine.node, &machine.wdt) else {
            return;
        };
        let due = now_ms >= wdt.fed_ms + watchdog.timeout_ms() / WATCHDOG_FEEDS;
        let healthy = now_ms.saturating_sub(began_ms) <= HEALTHY_TURN_MS_MAX;
        if due && healthy && core.may_feed_watchdog(now_ms) {
            self.feed_watchdog(node);
        }
    }

    pub(super) fn poll_watchdog(&mut self, node: usize, boot: u32) {
        let machine = &self.machines[node];
        let hungry = machine.wdt.as_ref().is_some_and(|wdt| wdt.clock.ms(self.now) >= wdt.fires_ms);
        // A restarted agent counts as another boot here, but the machine's watchdog stays the same.
        if machine.power == Power::Off || machine.boot < boot || !hungry {
            return;
        }
        let hangs = machine.power != Power::On || machine.node.is_none();
        self.log(|| format!("n{}: reset by its watchdog", node + 1));
        *self.counters.self_fences.entry("watchdog").or_default() += 1;
        if !hangs {
            self.check_watchdog_reset(node);
        }
        self.kill(node, "watchdog");
    }

    /// I8 in the absence of faults: a readable qdisk that the node's view knows, with readable slots, must be enough to
    /// keep feeding the watchdog.
    fn check_watchdog_reset(&mut self, node: usize) {
        let machine = &self.machines[node];
        let (calm, who) = (machine.well_since.max(self.calm_since), machine.incarnation_id());
        let lease = self.options.watchdog.map_or(0, |watchdog| watchdog.lease_ms(&self.settings.timing)) * MS;
        let Some((view, _)) = self.status(node).and_then(|status| status.view) else { return };
        let same_disk = self.qdisk.header().is_ok_and(|header| header.uuid == view.qdisk_uuid);
        let readable = (0..self.machines.len())
            .all(|other| !matches!(self.qdisk.slot(other), quorate::disk::SlotRead::Unreadable));
        if calm.saturating_add(lease + 5 * S) < self.now && same_disk && readable {
            let text =
                format!("the watchdog of node {} (incarnation {}) fires although there is no fault", who.0, who.1);
            self.checker.fail("I8", self.now, text);
        }
    }

    /// Commands that a machine had passed to its disks before the reset are executed within the margin, less the
    /// difference between clocks, or never.
    pub(super) fn is_lost_with_its_machine(&self, node: usize, boot: u32) -> bool {
        let Some(watchdog) = self.options.watchdog else { return false };
        let machine = &self.machines[node];
        let drift_ms = (renewal_ms(&self.settings.timing) + watchdog.timeout_ms()) / 50;
        let bound: Micros = u64::from(watchdog.margin_ms).saturating_sub(drift_ms + 50) * MS;
        let died = if machine.power == Power::Off { Some(machine.died) } else { None };
        machine.boot < boot || died.is_some_and(|died| self.now > died + bound)
    }
}
