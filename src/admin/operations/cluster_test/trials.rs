//! The course of each trial: a calm cluster, the fault, its end, and the check of the ledgers.

use std::time::{Duration, Instant};

use super::clients::{Clients, node_named};
use super::dialogue::{Action, Stopped};
use super::examiner::{Examiner, Mark};
use super::site::AGENT;
use super::state::{Current, Entry};
use crate::api::Exit;
use crate::api::report::{Fences, Services};
use crate::base::{NodeId, NodeSet};
use crate::drv::os::clock;
use crate::trial::Trial;
use crate::trial::call::{LEDGERS_MAX, Ledger, Note, Outcome, Task};
use crate::trial::verdict::Observed;

/// The time in which the usual gaps are measured.
const CALM: Duration = Duration::from_secs(3);
const CALM_MAX: Duration = Duration::from_secs(20);
/// The time in which a fault that is said to be done has to show.
const TRACE_WITHIN: Duration = Duration::from_secs(10);
/// Longer than the interval of a standby's probes.
const HEIR_WITHIN: Duration = Duration::from_secs(45);

const CHECKS_MAX: u32 = 3;

type Step<T = ()> = Result<T, Stopped>;

/// The actions that cause and end the fault of a trial with a fence.
const fn fault_and_end(trial: Trial) -> (Option<Action>, Option<Action>) {
    match trial {
        Trial::Pause => (Some(Action::Pause), Some(Action::Resume)),
        Trial::Network => (Some(Action::Disconnect), Some(Action::Connect)),
        Trial::StorageCut => (Some(Action::DetachDisks), Some(Action::AttachDisks)),
        Trial::Shutdown => (Some(Action::ShutDown), Some(Action::PowerOn)),
        Trial::LastNode | Trial::StorageRestart => (Some(Action::PowerOff), Some(Action::PowerOn)),
        Trial::Migration | Trial::Backup | Trial::Path | Trial::FencedWrite | Trial::PowerLoss => (None, None),
    }
}

/// The actions that end the fault of a trial that was broken off. Nobody knows what the storage has done meanwhile, so
/// a paused node is never resumed.
pub fn safe_end(trial: Trial) -> Vec<Action> {
    match fault_and_end(trial).1 {
        Some(Action::Resume) => vec![Action::PowerOff, Action::PowerOn],
        end => end.into_iter().collect(),
    }
}

/// True if the disk has refused a fenced write in an earlier trial, and has not forgotten its keys in this one.
fn is_fence_proven(earlier: &[Entry], now: &Observed) -> bool {
    let has_refused = earlier.iter().any(|entry| entry.seen.fenced_write == Some(Outcome::Refused));
    has_refused && !now.forgot_keys && !now.key_returned
}

impl Examiner<'_> {
    /// Runs a trial on a cluster in full strength, and leaves its entry in `state.current`.
    pub fn run(&mut self, trial: Trial) -> Step {
        let victims = self.choose_victims(trial)?;
        self.await_heir(trial, victims)?;
        let services = self.begin(trial, victims);
        if victims.is_empty() {
            self.skip("the cluster can spare no node that writes");
        } else if self.site.place.service.as_ref().is_some_and(|service| !services.contains(service)) {
            self.skip("no remaining node could run the service that has the ledgers");
        } else if trial == Trial::PowerLoss && self.site.is_image && !self.dialogue.is_script {
            self.skip("an image needs a script on the host to keep the confirmed numbers");
        } else if let Err(why) = self.save() {
            self.skip(&format!("cannot save the state: {why}"));
        }
        if self.seen().skipped.is_some() {
            self.seen().came_back = true;
            return Ok(());
        }
        match trial {
            Trial::Migration => self.gentle_fault(Action::Migrate, victims)?,
            Trial::Backup => self.gentle_fault(Action::Backup, victims)?,
            // Only this node's agent tells about its paths.
            Trial::Path => self.gentle_fault(Action::FailOver, NodeSet::of(self.site.me))?,
            Trial::PowerLoss => {
                if self.have(Action::PowerLoss, victims, Some(&|_| false))? {
                    self.until("the power loss", TRACE_WITHIN, |_| false)?;
                }
            }
            _ => self.fault_with_fence(trial, victims)?,
        }
        self.finish()
    }

    /// Ends the trial that was under way when an earlier examiner stopped, after its last save at `saved_s`.
    pub fn go_on(&mut self, current: &Current, saved_s: u32) -> Step {
        let Entry { trial, seen, .. } = &current.entry;
        self.clients.watch(&self.site.cluster, &current.services, false);
        if *trial != Trial::PowerLoss {
            self.skip("the test was interrupted");
        }
        // It has not been saved since before the fault.
        if !self.sight.members.contains(self.site.me) || !seen.victims.is_subset(self.sight.members) {
            for action in safe_end(*trial) {
                self.have(action, seen.victims, None)?;
            }
        }
        let mark = self.mark();
        let is_back = |examiner: &Self| !examiner.writers_since(&mark).is_empty();
        self.until("the first write", self.timeout, is_back)?;
        let wait_ms = || clock::wall_clock_s().saturating_sub(saved_s).saturating_mul(1000);
        let write_wait_ms = wait_ms();
        self.recover()?;
        self.seen().write_wait_ms = Some(write_wait_ms);
        self.seen().service_wait_ms = self.clients.wait_ms().map(|_| wait_ms());
        self.check_ledgers()
    }

    /// Prefers the node of a service, and keeps to the last victim, which may have been migrated.
    fn choose_victims(&mut self, trial: Trial) -> Step<NodeSet> {
        let others = self.all().without(NodeSet::of(self.site.me));
        if trial == Trial::PowerLoss {
            return Ok(self.all());
        }
        if !trial.is_gentle() && self.sight.may_fail == 0 {
            return Ok(NodeSet::EMPTY);
        }
        if trial == Trial::LastNode {
            return Ok(others.iter().take(self.sight.may_fail as usize).collect());
        }
        let cluster = &self.site.cluster;
        let owner_of = |name: &str| node_named(cluster, AGENT.report::<Services>().ok()?.named(name)?.owner.as_ref()?);
        let Some(service) = &self.site.place.service else {
            let mut owners = cluster.services.iter().filter_map(|service| owner_of(&service.name));
            return Ok(owners.find(|owner| others.contains(*owner)).or(others.first()).into_iter().collect());
        };
        if owner_of(service) == Some(self.site.me) {
            self.dialogue.say(&format!("  moving {service} off this node"));
            let mark = self.mark();
            if let Ok((Exit::Ok, _)) = AGENT.command(format_args!("service move {service}")) {
                self.until("the move", self.timeout, |examiner| examiner.work_since(others, &mark))?;
            }
        }
        Ok(owner_of(service).into_iter().filter(|owner| others.contains(*owner)).collect())
    }

    /// After a move or a node's return, the service with the ledgers needs a moment until it could fail over.
    fn await_heir(&mut self, trial: Trial, victims: NodeSet) -> Step {
        let Some(service) = self.site.place.service.as_ref().filter(|_| !victims.is_empty()) else { return Ok(()) };
        self.until("a standby for the service", HEIR_WITHIN, |it| it.outlasting(trial, victims).contains(service))?;
        Ok(())
    }

    /// The services that have to outlast the trial.
    fn outlasting(&self, trial: Trial, victims: NodeSet) -> Vec<String> {
        let lost = if trial.is_gentle() || trial == Trial::PowerLoss { NodeSet::EMPTY } else { victims };
        Clients::expected(&self.site.cluster, &AGENT.report().unwrap_or_default(), lost)
    }

    /// Returns the services that have to outlast the trial.
    fn begin(&mut self, trial: Trial, victims: NodeSet) -> Vec<String> {
        self.look();
        let services = self.outlasting(trial, victims);
        self.clients.watch(&self.site.cluster, &services, true);
        let seen = Observed { nodes: self.all(), victims, ..Observed::default() };
        let incarnations = self.sight.incarnations.clone();
        let entry = Entry { trial, seen, note: Note::new() };
        self.state.current = Some(Current { entry, incarnations, services: services.clone() });
        self.roll.heard().forget_waits();
        services
    }

    /// A fault that no node may fail by. Its trace is a gap that stands out from those before and after it.
    fn gentle_fault(&mut self, action: Action, nodes: NodeSet) -> Step {
        let present = self.sight.members;
        self.measure_calm(present, CALM)?;
        let asked = Instant::now();
        if !self.have(action, nodes, None)? {
            return Ok(());
        }
        let mark = self.mark();
        let has_ended = |examiner: &Self| examiner.work_since(present, &mark) || examiner.sight.members != present;
        self.until("the writes to go on", self.timeout, has_ended)?;
        let pause_ms = self.roll.heard().pause_ms(nodes);
        let stall_ms = self.roll.heard().stalls.longest_ms();
        let others_ms = self.roll.heard().pause_ms(present.without(nodes));
        self.seen().pause.longest_ms = pause_ms;
        self.seen().stall.longest_ms = stall_ms;
        self.seen().pause.raise_usual(others_ms);
        // A node that has lost its key notices that at its next look at the disk. And a long wait meets longer gaps.
        let looks = 2 * Duration::from_millis(self.site.cluster.timing.disk_interval_ms.into());
        self.measure_calm(present, asked.elapsed().min(CALM_MAX).max(CALM).max(looks))
    }

    fn measure_calm(&mut self, nodes: NodeSet, time: Duration) -> Step {
        self.roll.heard().forget_gaps();
        self.until("the usual gaps to show", time, |_| false)?;
        let pause_ms = self.roll.heard().pause_ms(nodes);
        let stall_ms = self.roll.heard().stalls.longest_ms();
        self.seen().pause.raise_usual(pause_ms);
        self.seen().stall.raise_usual(stall_ms);
        self.roll.heard().forget_gaps();
        Ok(())
    }

    fn fault_with_fence(&mut self, trial: Trial, victims: NodeSet) -> Step {
        let (fault, end) = fault_and_end(trial);
        let asked = Instant::now();
        let have_dropped = |examiner: &Self| victims.is_subset(examiner.dropped());
        match (fault, victims.first()) {
            (Some(fault), _) if !self.have(fault, victims, Some(&have_dropped))? => return Ok(()),
            (None, Some(victim)) => self.fenced_write(victim)?,
            _ => {}
        }
        self.await_fence(victims)?;
        if self.seen().are_fenced {
            let (mark, others) = (self.mark(), self.all().without(victims));
            let go_on = |examiner: &Self| examiner.work_since(others, &mark);
            self.seen().went_on = Some(self.until("the other nodes to go on", self.timeout, go_on)?);
            self.seen().have_left = have_left(victims, asked);
        }
        if trial == Trial::StorageRestart && self.seen().went_on == Some(true) {
            self.gentle_fault(Action::RestartStorage, NodeSet::EMPTY)?;
        }
        let are_back = |examiner: &Self| victims.is_subset(examiner.sight.members) && have_dropped(examiner);
        let now = self.seen().clone();
        let is_proven = is_fence_proven(&self.state.results, &now);
        let actions = if is_proven { end.into_iter().collect() } else { safe_end(trial) };
        if trial == Trial::Pause && actions.len() > 1 {
            self.dialogue
                .say("  The node is not resumed, because fenced-write has not proven that the disk refuses it.");
        }
        for action in actions {
            self.have(action, victims, (action != Action::PowerOff).then_some(&are_back))?;
        }
        Ok(())
    }

    fn dropped(&self) -> NodeSet {
        self.state.current.as_ref().map_or(NodeSet::EMPTY, |current| current.entry.seen.dropped)
    }

    fn fenced_write(&mut self, victim: NodeId) -> Step {
        self.dialogue.say(&format!("  freezing the agent of {}", self.names(NodeSet::of(victim)).concat()));
        self.seen().fenced_write = self.task("the fenced write", victim, Task::FencedWrite, self.timeout)?;
        Ok(())
    }

    /// Gives up early if a victim works on, since its fault cannot have happened then.
    fn await_fence(&mut self, victims: NodeSet) -> Step {
        let are_fenced = |examiner: &Self| victims.is_subset(examiner.dropped()) && examiner.sight.is_active;
        let started = Instant::now();
        let mut are_working = false;
        while !are_working && !are_fenced(self) && started.elapsed() < self.timeout {
            self.until("", TRACE_WITHIN, are_fenced)?;
            let (mark, standing) = (self.mark(), victims.without(self.dropped()));
            let work = |examiner: &Self| standing.iter().any(|victim| examiner.is_working(victim, &mark));
            self.until("", TRACE_WITHIN, |examiner| work(examiner) || are_fenced(examiner))?;
            are_working = work(self) && !are_fenced(self);
            if !are_working && !are_fenced(self) {
                self.dialogue.say(&format!("  waiting for the fence ({} s)", started.elapsed().as_secs()));
            }
        }
        self.seen().are_fenced = are_fenced(self);
        self.seen().have_stopped = !are_working;
        Ok(())
    }

    /// The standby of a service writes nothing, so its reports have to do.
    fn is_working(&self, node: NodeId, mark: &Mark) -> bool {
        let is_standby = self.site.place.service.is_some() && !self.writers_since(mark).is_empty();
        let reports = self.roll.heard().nodes[&node].reports.last.elapsed() < Duration::from_secs(1);
        self.writers_since(mark).contains(node) || (is_standby && reports)
    }

    fn finish(&mut self) -> Step {
        self.recover()?;
        let writers =
            if self.site.place.service.is_some() { NodeSet::EMPTY } else { self.all().without(self.dropped()) };
        let write_wait_ms = self.roll.heard().wait_ms(writers);
        self.seen().write_wait_ms = Some(write_wait_ms);
        self.seen().service_wait_ms = self.clients.wait_ms();
        self.check_ledgers()
    }

    /// Waits for the full strength of the cluster.
    pub fn recover(&mut self) -> Step {
        let (mark, all) = (self.mark(), self.all());
        self.seen().came_back = self.until("all nodes to work", self.timeout, |it| it.work_since(all, &mark))?;
        Ok(())
    }

    /// A service may take the file system away from the node that checks, so another one then tries.
    fn check_ledgers(&mut self) -> Step {
        for _ in 0..CHECKS_MAX {
            let mark = self.mark();
            self.until("", TRACE_WITHIN, |examiner| !examiner.writers_since(&mark).is_empty())?;
            let Some(checker) = self.writers_since(&mark).first() else { continue };
            self.seen().check = self.check_on(checker)?.filter(|outcome| *outcome != Outcome::Absent);
            if self.seen().check.is_some() {
                break;
            }
        }
        Ok(())
    }

    fn check_on(&mut self, checker: NodeId) -> Step<Option<Outcome>> {
        let ledgers: Vec<Ledger> =
            self.roll.heard().ledgers.iter().map(|(id, confirmed)| Ledger { id: *id, confirmed: *confirmed }).collect();
        let mut lost = 0;
        for chunk in ledgers.chunks(LEDGERS_MAX) {
            let task = Task::Check(chunk.iter().copied().collect());
            match self.task("the check of the ledgers", checker, task, self.timeout)? {
                Some(Outcome::Lost(count)) => lost += count,
                other if lost == 0 => return Ok(other),
                _ => break,
            }
        }
        Ok(Some(Outcome::Lost(lost)))
    }
}

/// Whether each of these nodes has left by itself since then.
fn have_left(nodes: NodeSet, since: Instant) -> Option<bool> {
    let Fences { fences } = AGENT.report().ok()?;
    let recent = || fences.iter().filter(|fence| u128::from(fence.ms_ago) <= since.elapsed().as_millis());
    Some(nodes.iter().all(|node| recent().any(|fence| fence.node == node.get() && fence.why == "left")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_paused_node_is_resumed_only_on_a_disk_that_has_refused_a_fenced_write() {
        let calm = Observed::default();
        let after = |fenced_write| {
            [Entry { trial: Trial::FencedWrite, seen: Observed { fenced_write, ..calm.clone() }, note: Note::new() }]
        };
        assert!(is_fence_proven(&after(Some(Outcome::Refused)), &calm));
        assert!(!is_fence_proven(&[], &calm));
        assert!(!is_fence_proven(&after(None), &calm));
        assert!(!is_fence_proven(&after(Some(Outcome::Accepted)), &calm));
        assert!(!is_fence_proven(&after(Some(Outcome::Refused)), &Observed { forgot_keys: true, ..calm.clone() }));
        assert!(!is_fence_proven(&after(Some(Outcome::Refused)), &Observed { key_returned: true, ..calm.clone() }));
    }

    #[test]
    fn no_node_is_paused_while_the_storage_restarts_or_resumed_after_an_interruption() {
        assert_eq!(fault_and_end(Trial::StorageRestart), (Some(Action::PowerOff), Some(Action::PowerOn)));
        assert_eq!(safe_end(Trial::Pause), [Action::PowerOff, Action::PowerOn]);
        assert!(Trial::ALL.into_iter().all(|trial| !safe_end(trial).contains(&Action::Resume)));
    }
}
