//! Operator actions: fencing a node, announcing a pause, confirming that a machine is off, and letting a node leave.

use quorate::base::{NodeId, ViewId};
use quorate::cluster::leaving::{Leaving, Manner, Next, Stay};

use super::machine::{Input, Power};
use super::{Due, World, node_id};
use crate::queue::{MS, Micros, S};

/// All leaves have ended this long before the faults do.
const LEAVES_END: Micros = 5 * S;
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

    /// An operator types `leave`, or shuts the machine down.
    pub(super) fn begin_departure(&mut self, node: usize) {
        if self.now + LAST_ORDER >= self.options.faults_for {
            return;
        }
        let restarts = self.growth_rng.below(4) != 0;
        let manner = self.growth_rng.pick(&[Manner::IfHarmless, Manner::IfHarmless, Manner::Shutdown, Manner::Now]);
        self.type_leave(node_id(node), manner, restarts);
    }

    /// Returns whether the node begins to leave. `restarts`: an agent starts again after the leave, if it may.
    pub fn type_leave(&mut self, node: NodeId, manner: Manner, restarts: bool) -> bool {
        let machine = &mut self.machines[node.index()];
        let Some(core) = &machine.node else { return false };
        let is_refused = manner == Manner::IfHarmless && core.may_leave().is_err();
        if machine.power != Power::On || !machine.gate_open || is_refused {
            return false;
        }
        machine.leaving.begin(machine.clock.ms(self.now) + core.services_stop_ms(), manner);
        machine.gate_open = false;
        machine.restarts = restarts;
        let boot = machine.boot;
        self.shut_down(node);
        self.log(|| format!("{node}: stops its workload in order to leave ({manner:?})"));
        self.give(node.index(), boot, Input::IntendToLeave(true));
        self.queue.push(self.now + 20 * MS, Due::Leave { node: node.index(), boot });
        true
    }

    /// Has the node begun to leave, and neither left nor called that off?
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.machines[node.index()].leaving != Leaving::No
    }

    /// A turn of the agent's own state machine.
    pub(super) fn poll_departure(&mut self, node: usize, boot: u32) {
        let machine = &self.machines[node];
        if machine.boot != boot || machine.leaving == Leaving::No {
            return;
        }
        self.queue.push(self.now + 50 * MS, Due::Leave { node, boot });
        // A leave can take minutes. It must not outlast the faults, or the run would end in its middle.
        if self.faults_on && self.now + LEAVES_END >= self.options.faults_for {
            return self.kill(node, "reset by an impatient operator");
        }
        if machine.power != Power::On {
            return;
        }
        self.unmount_all(node);
        let writes = self.writes.values().any(|flight| flight.is_awaited_by(node));
        let is_closed = !writes && self.services_are_stopped(node_id(node));
        let machine = &mut self.machines[node];
        let Some(core) = &machine.node else { return };
        let is_closed = is_closed && machine.kernel.lockspaces.is_empty();
        match machine.leaving.turn(machine.clock.ms(self.now), is_closed, core.outlook_of_leave()) {
            Next::Wait => {}
            Next::Ask => {
                machine.asked_to_leave = true;
                self.give(node, boot, Input::Leave);
            }
            Next::Stay(why) => self.stay(node, why),
            Next::End(end) => {
                self.counters.left_without_consent += 1;
                self.restart_or_kill(node, &end.to_string());
            }
        }
    }

    fn stay(&mut self, node: usize, why: Stay) {
        self.log(|| format!("n{}: stays ({why:?})", node + 1));
        self.machines[node].gate_open = true;
        self.call_off_shutdown(node_id(node));
        self.give(node, self.machines[node].boot, Input::IntendToLeave(false));
    }

    pub(super) fn left(&mut self, node: usize, view: ViewId) {
        self.log(|| format!("n{}: left by {view}", node + 1));
        let who = self.machines[node].incarnation_id();
        self.checker.left_cluster(self.now, who);
        self.counters.left += 1;
        self.restart_or_kill(node, "left");
    }
}
