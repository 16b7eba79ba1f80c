//! Executes operator requests and the steps of leaving the cluster.

use super::Agent;
use crate::agent::config::refusal::{Refusal, because};
use crate::agent::machine::Machine;
use crate::agent::operator::command::Command;
use crate::agent::workload::gate;
use crate::api::absence;
use crate::cluster::event::Event;
use crate::cluster::leaving::{End, Leaving, Manner, Next, Stay};
use crate::drv::os::{process, reset};
use crate::ui::AgentEvent;
use crate::ui::disk_changes::reboot_reason;

/// How long the process waits for hooks and for its local disk after the node has left.
const HOOKS_MS_MAX: u64 = 10_000;
/// How long the process stays up after leaving, so that `quorate leave` can read the result.
const ANSWER_MS: u64 = 1_000;

impl Agent {
    /// True if the node has left and the process may exit.
    pub(super) fn may_exit(&self, now_ms: u64) -> bool {
        let has_written = !self.last_run.is_on_record() && !self.failed_starts.is_busy();
        let has_unguarded = self.key_watch.is_none() || self.resources.guards.have_ended();
        let is_done = self.operator.hooks.are_idle() && has_written && has_unguarded;
        self.ended_ms
            .is_some_and(|ended_ms| now_ms >= ended_ms + HOOKS_MS_MAX || (is_done && now_ms >= ended_ms + ANSWER_MS))
    }

    /// Stops the workload of a leaving node once its services have stopped, because they may use its mounts.
    fn close_workload(&mut self, now_ms: u64) {
        let workload = &mut self.machine.workload;
        if self.leaving != Leaving::No && !workload.is_closing() && self.node.services_are_stopped() {
            workload.close(now_ms);
        }
    }

    fn begin_leaving(&mut self, now_ms: u64, manner: Manner) {
        if self.leaving == Leaving::No {
            self.step(Event::IntendToLeave(true));
        }
        // The time limit of the workload begins after that of the services.
        self.leaving.begin(now_ms + self.node.services_stop_ms(), manner);
        self.close_workload(now_ms);
    }

    /// Executes the next step of leaving.
    pub(super) fn leave_further(&mut self, now_ms: u64) {
        if matches!(self.leaving, Leaving::No | Leaving::Gone) {
            return;
        }
        self.close_workload(now_ms);
        let Machine { workload, lockspaces, .. } = &*self.machine;
        let is_closed = workload.is_closing()
            && workload.is_closed()
            && lockspaces.as_ref().is_none_or(|lockspaces| lockspaces.states().is_empty());
        match self.leaving.turn(now_ms, is_closed, self.node.outlook_of_leave()) {
            Next::Wait => {}
            Next::Ask => {
                self.count_writes();
                self.step(Event::Leave);
            }
            Next::Stay(why) => self.stay(now_ms, why),
            Next::End(end) => self.end(now_ms, end),
        }
    }

    /// Calls the leave off, and starts again what it has stopped.
    fn stay(&mut self, now_ms: u64, why: Stay) {
        self.step(Event::IntendToLeave(false));
        self.event_log.record(now_ms, AgentEvent::Stayed(why));
        if self.shutdown.take().is_some() {
            log::error!("the machine stays up; `reboot now` on its console resets it");
        }
        let Machine { workload, lockspaces, .. } = &mut *self.machine;
        if !workload.is_closing() {
            return;
        }
        for entry in lockspaces.iter().flat_map(|lockspaces| lockspaces.states()) {
            log::error!(
                "lockspace {} is still in use; unmount its file system, or run /usr/lib/quorate/stop-volumes",
                entry.name
            );
        }
        workload.reopen(now_ms);
    }

    /// Saves the kernel's counters, by which the next agent sees whether this machine has written since.
    fn count_writes(&mut self) {
        self.has_counted_writes = self.machine.mark_boot && gate::count_writes().is_ok();
    }

    /// Tells the next agent in this boot whether it may join. Returns why it may not.
    fn mark_end(&mut self, end: End) -> Option<Refusal> {
        if end == End::Unasked {
            self.count_writes();
        }
        let Machine { disks, mark_boot, boot_id, .. } = &*self.machine;
        let obstacle = match reboot_reason(self.node.needs_reboot(), disks.infos()) {
            None if *mark_boot && !self.has_counted_writes => Some(because("the kernel's counters were not saved")),
            why => why.map(because),
        };
        // If this fails, the marker of the open gate remains, and the next start resets the machine, which is safe too.
        let _ = match &obstacle {
            _ if !mark_boot => Ok(()),
            Some(why) => gate::mark_left(*boot_id, why),
            None => gate::mark_clean(*boot_id, disks.active_names().map(|(_, name)| name)),
        };
        obstacle
    }

    /// Completes leaving. The process then only waits for hooks; PID 1 continues to answer requests.
    pub(super) fn end(&mut self, now_ms: u64, end: End) {
        reset::disarm_watchdog();
        let obstacle = self.mark_end(end);
        // Without the file, `quorate check` takes the missing agent for a fault.
        let _ = std::fs::write(&self.left_file, if self.node.all_leave() { absence::ALL_HAVE_LEFT } else { "" });
        // In a single-node cluster there is no peer to ask, and none to fence us.
        let end = if self.cluster.nodes.len() == 1 { End::Left } else { end };
        self.watch_key(end);
        match obstacle {
            _ if self.shutdown.is_some() => log::info!("{end}; shutting down"),
            _ if process::is_init() => log::info!("{end}; reboot the machine to rejoin"),
            Some(why) => log::info!("{end}; it can join again only after a reboot, because {why}"),
            None => log::info!("{end}; the next agent can join again"),
        }
        if !process::is_init() || self.shutdown.is_some() {
            self.ended_ms = Some(now_ms);
        }
    }

    /// Executes a command that was accepted, answered and logged.
    pub(super) fn carry_out(&mut self, now_ms: u64, command: Command) {
        match command {
            Command::Fence(node) => self.step(Event::Fence(node)),
            Command::ConfirmOff(node) => self.step(Event::ConfirmOff(node)),
            Command::GiveUp(disk) => self.step(Event::GiveUp(disk)),
            Command::Admit(node) => self.step(Event::Admit(node)),
            Command::Dismiss => {
                self.operator.hooks.dismiss_failures();
                self.installed.dismiss(self.configs.running_fingerprint());
                self.open_login.is_inherited = false;
                self.step(Event::Dismiss);
            }
            Command::TestAlarm => self.test_alarm(now_ms),
            Command::Service(request) => self.step(Event::ServiceRequest(request)),
            Command::ExpectPause { ms } => {
                self.pause_until_ms = Some(now_ms + u64::from(ms));
                self.fit_watchdog(now_ms);
                self.step(Event::ExpectPause(ms));
            }
            Command::Leave(manner) => self.begin_leaving(now_ms, manner),
            Command::ShutDown(shutdown) => {
                self.shutdown = Some(shutdown);
                match self.leaving {
                    Leaving::Gone => self.ended_ms = Some(now_ms),
                    _ => self.begin_leaving(now_ms, Manner::Shutdown),
                }
            }
            Command::Apply(command) if command.is_pasted() => self.take_pasted_config(command),
            Command::Apply(command) => {
                if !self.config_file.read(command) {
                    log::error!("{command} ignored: another file is still being read");
                }
            }
            Command::Reset => self.machine.self_fence(format_args!("requested by an operator")),
        }
    }
}
