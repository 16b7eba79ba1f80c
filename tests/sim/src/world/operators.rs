//! Operator actions: fencing a node, announcing a pause, confirming that a machine is off, and letting a node leave.

use quorate::base::ViewId;

use super::machine::{Input, Power};
use super::{Due, World, node_id};
use crate::queue::{MS, Micros, S};

/// An agent exits after this time even if the other nodes have not consented to its departure.
const LEAVE_TIMEOUT: Micros = 15 * S;
/// Requests expire within this time. None is made so late that it would still be valid when all faults are healed.
const LAST_ORDER: Micros = 31 * S;

impl World {
    pub(super) fn request_fence(&mut self, by: usize) {
        let victim = self.rng.below(self.machines.len() as u64) as usize;
        if self.now + LAST_ORDER < self.options.faults_for {
            let boot = self.machines[by].boot;
            self.give(by, boot, Input::Fence(node_id(victim)));
        }
    }

    /// No announcement outlasts the faults.
    pub(super) fn announce_pause(&mut self, node: usize, length: Micros) {
        let within = self.rng.pick(&[0, length / 2, 2 * length, 2 * length]).min(self.options.faults_for - self.now);
        self.expect_pause(node_id(node), within);
        if self.rng.below(4) != 0 {
            let at = self.now + self.rng.between(0, length / 2);
            self.queue.push(at, Due::Pause { node, length });
        }
    }

    pub(super) fn pause_as_announced(&mut self, node: usize, length: Micros) {
        let clock_runs = self.rng.coin();
        self.pause_for(node, Some(length), clock_runs);
    }

    /// Operators confirm only the truth: the machine is off, and none of its commands is on its way.
    pub(super) fn confirm_all_off(&mut self, until: Micros) {
        if self.now >= until {
            return;
        }
        self.queue.push(self.now + 500 * MS, Due::ConfirmOff { until });
        let nodes = self.machines.len();
        for (by, victim) in (0..nodes).flat_map(|by| (0..nodes).map(move |victim| (by, victim))) {
            let core = self.machines[by].node.as_ref().filter(|_| self.machines[by].power == Power::On);
            if self.machines[victim].power == Power::Off
                && core.is_some_and(|core| core.may_confirm_off(node_id(victim)).is_ok())
                && !self.has_commands_in_flight(victim)
            {
                self.log(|| format!("n{}: operator confirms that n{} is off", by + 1, victim + 1));
                self.confirm_off(node_id(by), node_id(victim));
            }
        }
    }

    fn has_commands_in_flight(&self, node: usize) -> bool {
        self.writes.values().any(|flight| flight.is_of(node))
            || self.pr_flights.values().any(|flight| flight.is_of(node))
            || self.qdisk_flights.values().any(|flight| flight.is_of(node))
            || self.multipath.has_jobs_of(node)
    }

    /// The agent first stops the workload.
    pub(super) fn begin_departure(&mut self, node: usize) {
        let machine = &self.machines[node];
        let may = machine.node.as_ref().is_some_and(|core| core.may_leave().is_ok());
        if machine.power != Power::On || !machine.gate_open || !may || self.now + LAST_ORDER >= self.options.faults_for
        {
            return;
        }
        let restarts = self.growth_rng.below(4) != 0;
        self.stop_workload(node, restarts);
    }

    /// `restarts`: an agent starts again after the leave, if it may.
    pub(super) fn stop_workload(&mut self, node: usize, restarts: bool) {
        let machine = &mut self.machines[node];
        (machine.gate_open, machine.restarts) = (false, restarts);
        let boot = machine.boot;
        self.shut_down(node_id(node));
        self.log(|| format!("n{}: stops its workload in order to leave", node + 1));
        self.queue.push(self.now + 20 * MS, Due::Leave { node, boot, since: self.now });
    }

    /// Checks whether everything that could write has ended.
    pub(super) fn poll_departure(&mut self, node: usize, boot: u32, since: Micros) {
        let machine = &self.machines[node];
        if machine.boot != boot || machine.node.is_none() {
            return;
        }
        if self.now >= since + LEAVE_TIMEOUT && machine.power == Power::On {
            self.counters.left_without_consent += 1;
            return self.restart_or_kill(node, "leaves without consent");
        }
        self.queue.push(self.now + 50 * MS, Due::Leave { node, boot, since });
        if self.machines[node].power != Power::On || self.machines[node].asked_to_leave {
            return;
        }
        self.unmount_all(node);
        let writes =
            self.writes.values().any(|flight| flight.is_awaited_by(node)) || !self.services_are_stopped(node_id(node));
        let machine = &mut self.machines[node];
        if !writes && machine.kernel.lockspaces.is_empty() {
            machine.asked_to_leave = true;
            if machine.restarts && self.options.spare_disks > 0 && self.growth_rng.below(4) == 0 {
                return self.restart_or_kill(node, "leaves at once, as `leave now` does");
            }
            self.give(node, boot, Input::Leave);
        }
    }

    pub(super) fn left(&mut self, node: usize, view: ViewId) {
        self.log(|| format!("n{}: left by {view}", node + 1));
        let who = self.machines[node].incarnation_id();
        self.checker.left_cluster(self.now, who);
        self.counters.left += 1;
        self.restart_or_kill(node, "left");
    }
}
