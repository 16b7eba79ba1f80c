//! The agents' part in rule S16: each watches the change that it was given, and takes it back if that fails.
//!
//! Operators make typos, with which a resource starts on no node. The checker S16 sees to it that no such change
//! passes its probation.

use quorate::base::directives::Flags;
use quorate::base::service::Obstacle;
use quorate::base::{NodeId, ServiceId};
use quorate::cluster::Settings;
use quorate::cluster::services::spec::{ResourceSpec, Role};
use quorate::cluster::services::{Overview, Probation, Setback, Verdict};

use crate::queue::{MS, Micros, S};
use crate::world::machine::Power;
use crate::world::{Due, World, edit_resource, node_id};

const POLL: Micros = 100 * MS;
/// Long enough for every node to fail. It ends, since later changes keep a typo that was not taken back.
const TYPO_LASTS: Micros = 40 * S;

/// A change that an agent watches.
#[derive(Debug, Clone)]
pub(super) struct Trial {
    node: usize,
    boot: u32,
    /// The numbers of the change, and of the configuration before it.
    change: usize,
    before: usize,
    probation: Probation,
}

impl World {
    /// An operator gives this configuration to a node, whose agent takes it back if it costs a service.
    pub fn propose_configuration(&mut self, node: NodeId, number: usize) {
        self.hand_over(node.index(), number, 0);
        let (machine, change) = (&self.machines[node.index()], &self.configs.known[number]);
        let (stamp, settings) = (change.stamp, &change.settings);
        let (Some(core), Some(before)) = (&machine.node, self.config_number(node.index())) else { return };
        if core.settings().services == settings.services {
            return;
        }
        let now_ms = machine.clock.ms(self.now);
        let probation = Probation::new(stamp, &settings.services, core.service_overview().as_ref(), now_ms);
        let trial = Trial { node: node.index(), boot: machine.boot, change: number, before, probation };
        if !std::mem::replace(&mut self.configs.is_polling, true) {
            self.queue.push(self.now + POLL, Due::Probations);
        }
        self.configs.trials.retain(|other| other.node != trial.node);
        self.configs.trials.push(trial);
    }

    /// In one of three changes, gives a needed resource settings with which it starts on no node.
    pub(super) fn maybe_make_typo(&mut self, settings: &mut Settings) {
        let rng = &mut self.configs.rivals_rng;
        if settings.services.is_empty() || rng.below(3) != 0 {
            return;
        }
        let service = rng.below(settings.services.len() as u64) as usize;
        let spec = &mut settings.services[service];
        let at = rng.below(spec.resources.len() as u64) as usize;
        if spec.resources[at].optional || spec.resources[at].role == Role::Requirement {
            return;
        }
        edit_resource(spec, at);
        self.configs.typos.insert(spec.resources[at].settings_digest, self.now + TYPO_LASTS);
        self.log(|| format!("*** a typo in resource {at} of {:?}", spec.id));
    }

    /// Do these settings keep the resource from starting?
    pub(in crate::world) fn has_typo(&self, resource: &ResourceSpec) -> bool {
        self.configs.typos.get(&resource.settings_digest).is_some_and(|until| self.now < *until)
    }

    /// The services that an agent watches, and to which the change gives a needed resource with a typo.
    fn broken_by(&self, trial: &Trial) -> Vec<ServiceId> {
        let [before, next] = [trial.before, trial.change].map(|number| &self.configs.known[number].settings.services);
        let is_new = |resource: &ResourceSpec| {
            before.iter().flat_map(|old| &old.resources).all(|old| old.settings_digest != resource.settings_digest)
        };
        let is_fatal = |it: &ResourceSpec| !it.optional && self.has_typo(it) && is_new(it);
        let is_broken = |id: &ServiceId| next.iter().any(|spec| spec.id == *id && spec.resources.iter().any(is_fatal));
        trial.probation.services().filter(is_broken).collect()
    }

    /// Does an operator wait for the verdict on a typo? Another change would end its probation.
    pub(super) fn awaits_verdict(&self) -> bool {
        let is_active = |trial: &Trial| self.config_number(trial.node) == Some(trial.change);
        self.configs.trials.iter().any(|trial| is_active(trial) && !self.broken_by(trial).is_empty())
    }

    pub(in crate::world) fn poll_probations(&mut self) {
        let mut trials = std::mem::take(&mut self.configs.trials);
        trials.retain_mut(|trial| self.poll_trial(trial));
        self.configs.is_polling = !trials.is_empty();
        self.configs.trials = trials;
        if self.configs.is_polling {
            self.queue.push(self.now + POLL, Due::Probations);
        }
    }

    /// False once the trial is over.
    fn poll_trial(&mut self, trial: &mut Trial) -> bool {
        let (machine, active) = (&self.machines[trial.node], self.config_number(trial.node));
        let (Some(core), Some(active), true) = (&machine.node, active, machine.boot == trial.boot) else {
            return false;
        };
        if machine.power != Power::On {
            return true;
        }
        let evidence = core.evidence(machine.clock.ms(self.now));
        if evidence.active.version < self.configs.known[trial.change].stamp.version {
            trial.before = active;
        }
        let broken = if active == trial.change { self.broken_by(trial) } else { Vec::new() };
        let verdict = trial.probation.poll(&evidence);
        let has_passed = |id: &ServiceId| {
            trial.probation.services().all(|watched| watched != *id)
                && !evidence.overview.is_some_and(|overview| is_in_operators_hands(*id, &overview))
        };
        if let Some(service) = broken.into_iter().find(has_passed) {
            let text = format!("{}: {service:?} cannot start, and has passed its probation", node_id(trial.node));
            self.checker.fail("S16", self.now, text);
        }
        if let Verdict::Failed(setback) = verdict {
            self.take_back(trial, setback);
        }
        verdict == Verdict::Open
    }

    fn take_back(&mut self, trial: &Trial, setback: Setback) {
        let (before, failed) = (&self.configs.known[trial.before].settings, &self.configs.known[trial.change]);
        let (settings, previous) = (failed.settings.clone(), failed.previous);
        if !before.nodes.is_subset(settings.nodes)
            || !before.data_disks.indices().is_subset(settings.data_disks.indices())
        {
            return;
        }
        let restored =
            Settings { config_version: settings.config_version + 1, services: before.services.clone(), ..settings };
        self.log(|| format!("{}: takes the change back: {setback:?}", node_id(trial.node)));
        *self.counters.services.entry("take-backs".into()).or_default() += 1;
        self.configs.setbacks.push(setback);
        let number = self.configs.number(restored.stamp()).unwrap_or_else(|| self.publish(restored, previous));
        self.hand_over(trial.node, number, 0);
    }

    /// The reasons for which agents have taken changes back.
    pub fn setbacks(&self) -> &[Setback] {
        &self.configs.setbacks
    }

    /// Does any agent still watch a change?
    pub fn has_probation(&self) -> bool {
        !self.configs.trials.is_empty()
    }
}

/// Has an operator made a request about the service, or has a conflict stopped it?
fn is_in_operators_hands(id: ServiceId, overview: &Overview<'_>) -> bool {
    let Some(service) = overview.index(id) else { return false };
    let pending = overview.reports.iter().flatten().filter_map(|report| report.request);
    let mut requests = pending.chain(overview.view.directives.last.map(|last| last.request));
    let is_stopped_on = |node| overview.report(service, node).obstacle == Some(Obstacle::StoppedHere);
    overview.directive(service).flags.intersects(Flags::STOPPED | Flags::FROZEN)
        || requests.any(|request| request.service == id)
        || overview.view.members.iter().any(is_stopped_on)
}
