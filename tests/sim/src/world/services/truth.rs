//! TRUTH: each node's health, and each command's answer, agree with the resources that really serve clients.
//!
//! The health and the answers are the product's own functions. The verdict on them uses no report and no plan.

use std::collections::BTreeMap;

use quorate::base::directives::{Flags, ServiceRequest, Verb};
use quorate::base::service::ServiceReport;
use quorate::base::{DiskSet, NodeId, NodeSet};
use quorate::cluster::services::spec::ServiceSpec;
use quorate::cluster::status::progress::{self, Progress};
use quorate::cluster::status::service::{Condition, ServiceStatus};
use quorate::health::{Facts, HostState, Onsets, Severity, Trouble, Troubles, assess, state};

use super::Defect;
use super::specs::{is_endpoint, is_required, needed_of, resources_of};
use crate::queue::{Micros, S};
use crate::world::machine::Power;
use crate::world::{World, node_id};

/// A node knows by then that a service has failed: a round of checks with a timeout, and the spreading of the news.
const KNOWN_WITHIN: Micros = 20 * S;
/// The longest grace time of a service that is down after a fault (docs/guide/monitoring.md).
const GRACE: Micros = 120 * S;
/// A node knows by then that a service works: a round of checks, and the spreading of the news.
const WELL_WITHIN: Micros = 10 * S;

/// Where a service serves clients, and since when that is so. A move can begin and end between two looks.
#[derive(Debug, Clone, Copy)]
struct Spell {
    servers: NodeSet,
    since: Micros,
}

/// Where the devices of a service are lent for a repair, and since when that is so.
#[derive(Debug, Clone, Copy)]
struct Loan {
    nodes: NodeSet,
    since: Micros,
}

/// An agent whose health is judged.
#[derive(Clone)]
struct Witness {
    /// Since when it has had an open gate.
    informed: Micros,
    /// Since when it has had quorum too.
    quorate: Micros,
    /// When it was last judged.
    judged: Micros,
    /// By the position of a service: for how long of its present spell the node could not see it.
    blind: BTreeMap<usize, Micros>,
    /// The memory of its health.
    onsets: Box<Onsets>,
}

impl Witness {
    fn new(now: Micros) -> Self {
        Self { informed: now, quorate: now, judged: now, blind: BTreeMap::new(), onsets: Onsets::NONE.into() }
    }
}

/// The memory of the judge.
#[derive(Clone, Default)]
pub(super) struct Truth {
    /// By the position of the service.
    spells: BTreeMap<usize, Spell>,
    /// Likewise.
    loans: BTreeMap<usize, Loan>,
    /// By machine and boot.
    agents: BTreeMap<(usize, u32), Witness>,
    /// Some node has had an alert.
    pub has_paged: bool,
}

/// `repairers`: the machines that have had the devices for long enough to tell.
fn lie_about_repair(service: &ServiceStatus<'_>, repairers: NodeSet) -> Option<&'static str> {
    let is_ready = |report: ServiceReport| report.is_repair() && !report.awaits_check;
    match service.condition() {
        Condition::Repair if service.nodes_with(is_ready) != repairers => Some("is wrong about the node of a repair"),
        Condition::Repair | Condition::Stopping | Condition::Stuck | Condition::Silent | Condition::Unknown => None,
        // The alarm lasts until `service start`.
        Condition::Conflict => None,
        _ => (!repairers.is_empty()).then_some("hides a repair"),
    }
}

impl World {
    /// Lets this time pass, and returns the reasons that have come to count on the node meanwhile.
    pub fn troubles_after(&mut self, node: NodeId, length: Micros) -> Troubles {
        self.more_troubles_after(&mut Box::new(Onsets::NONE), node, length)
    }

    /// Like `troubles_after`, but continues the grace times that `onsets` has counted so far.
    pub fn more_troubles_after(&mut self, onsets: &mut Onsets, node: NodeId, length: Micros) -> Troubles {
        for _ in 0..length / S {
            self.run_to(self.now + S);
            self.with_facts(node, |facts| onsets.update(facts, self.machines[node.index()].clock.ms(self.now)));
        }
        onsets.lasting().troubles()
    }

    /// Lets this time pass, and returns for how much of it the node would have had no alert. As in the agent,
    /// `onsets` is renewed once a second, and `status` is asked in between.
    pub fn time_without_alert(&mut self, onsets: &mut Onsets, node: NodeId, length: Micros) -> Micros {
        const STEP: Micros = S / 100;
        let mut ok = 0;
        for step in 1..=length / STEP {
            self.run_to(self.now + STEP);
            self.with_facts(node, |facts| {
                if (step * STEP).is_multiple_of(S) {
                    onsets.update(facts, self.machines[node.index()].clock.ms(self.now));
                }
                onsets.follow(facts.services.map_or(&[], |overview| overview.specs));
                let mut is_ok = true;
                assess(facts, &mut |reason| is_ok &= !reason.counts(&onsets.lasting()));
                ok += if is_ok { STEP } else { 0 };
            });
        }
        ok
    }

    /// Lets this time pass, and judges the health of each node often enough to see the stages of a failover.
    pub fn judge_health_for(&mut self, length: Micros) {
        const STEP: Micros = S / 20;
        let mut truth = Truth::default();
        for _ in 0..length / STEP {
            self.run_to(self.now + STEP);
            self.judge_health(&mut truth);
        }
    }

    fn with_facts(&self, node: NodeId, look: impl FnOnce(&Facts<'_>)) {
        let (core, status) = (self.machines[node.index()].node.as_ref().unwrap(), self.status_of(node).unwrap());
        let host = HostState { configured_disks: DiskSet::ALL, ..HostState::default() };
        look(&Facts { status: &status, services: core.service_overview(), timing: self.settings.timing, host });
    }

    /// The machines on which a client can use the service.
    pub(super) fn servers_of(&self, spec: &ServiceSpec) -> NodeSet {
        let serves = |node: usize| {
            let machine = &self.machines[node];
            let works = |resource| match resource {
                _ if is_required(resource) => true,
                _ if is_endpoint(resource) => self.has_lease(node) && !self.has_defect(node, resource, Defect::NoLink),
                _ => !self.disks[self.disk_of(resource)].paths[node].unplugged,
            };
            machine.power == Power::On
                && machine.host.runs(spec)
                && !machine.host.is_stopping(needed_of(spec))
                && needed_of(spec).all(works)
        };
        (0..self.machines.len()).filter(|node| serves(*node)).map(node_id).collect()
    }

    /// The machines to which the devices of the service are lent.
    fn repairers_of(&self, spec: &ServiceSpec) -> NodeSet {
        self.machines.iter().filter(|it| it.host.devices.is_lent(spec)).map(|it| node_id(it.index)).collect()
    }

    /// Takes a look at the health of each node, as its agent does once a second.
    pub(super) fn judge_health(&mut self, truth: &mut Truth) {
        for (index, spec) in self.settings.services.iter().enumerate() {
            let now = Loan { nodes: self.repairers_of(spec), since: self.now };
            let loan = truth.loans.entry(index).or_insert(now);
            if loan.nodes != now.nodes {
                *loan = now;
            }
            let now = Spell { servers: self.servers_of(spec), since: self.now };
            let spell = truth.spells.entry(index).or_insert(now);
            if spell.servers != now.servers {
                *spell = now;
                truth.agents.values_mut().for_each(|witness| _ = witness.blind.remove(&index));
            }
        }
        for node in 0..self.machines.len() {
            if let Some(lie) = self.lie_of(node, truth) {
                self.checker.fail("TRUTH", self.now, format!("n{} {lie}", node + 1));
            }
        }
    }

    fn lie_of(&self, node: usize, truth: &mut Truth) -> Option<String> {
        let machine = &self.machines[node];
        if machine.power != Power::On || !machine.marked || machine.asked_to_leave {
            return None;
        }
        let (core, status) = (machine.node.as_ref()?, self.status(node)?);
        let Witness { informed, quorate, judged, blind, onsets } =
            truth.agents.entry((node, machine.boot)).or_insert_with(|| Witness::new(self.now));
        let passed = self.now - std::mem::replace(judged, self.now);
        // Without quorum a node is critical anyway, and knows only of itself. So no grace time of a service runs.
        if !status.quorate {
            *quorate = self.now;
        }
        let host = HostState { configured_disks: DiskSet::ALL, ..HostState::default() };
        let services = core.service_overview();
        let facts = Facts { status: &status, services, timing: self.settings.timing, host };
        onsets.update(&facts, machine.clock.ms(self.now));
        let lasting = onsets.lasting();
        let severity = lasting.troubles().severity();
        truth.has_paged |= severity != Severity::Notice;
        let says_ok = state(&facts, &lasting) == Severity::Notice;
        if says_ok && !status.quorate {
            return Some("is ok without quorum".into());
        }
        for service in ServiceStatus::all(&status, services.as_ref()?) {
            let index = service.index();
            let spell = truth.spells[&index];
            let serves = !spell.servers.is_empty();
            let known_for = self.now - spell.since.max(*informed);
            let loan = truth.loans[&index];
            let is_known = status.quorate && self.now - loan.since.max(*quorate) > WELL_WITHIN;
            if let Some(lie) = lie_about_repair(&service, loan.nodes).filter(|_| is_known) {
                return Some(format!("{lie} (service {index}, {})", service.condition().as_str()));
            }
            let is_wanted = !service.has(Flags::STOPPED | Flags::FROZEN);
            if !is_wanted || !status.quorate {
                continue;
            }
            if !serves && known_for > KNOWN_WITHIN && service.condition() == Condition::Running {
                return Some(format!("shows service {index} as running, {} s after its end", known_for / S));
            }
            // No grace time excuses this. Only a node that has not got the news yet may say "ok".
            if !serves && says_ok && service.condition() != Condition::Running {
                return Some(format!("is ok, and service {index} is down ({})", service.condition().as_str()));
            }
            let blind = blind.entry(index).or_default();
            // Behind a broken link, a node only knows that it does not know. The other nodes are critical. Afterwards
            // the node cannot tell whether the service has run meanwhile, so only the time that it has seen counts.
            let (least, seen_for) = if service.condition() == Condition::Unknown {
                *blind += passed;
                (Severity::Degraded, known_for)
            } else {
                (Severity::Critical, known_for.saturating_sub(*blind))
            };
            let is_overdue = seen_for.min(self.now - *quorate) > KNOWN_WITHIN + GRACE;
            if !serves && is_overdue && severity < least {
                return Some(format!(
                    "is {}, and service {index} has been down for {} s",
                    severity.verdict(),
                    known_for / S
                ));
            }
            // A service that may use a dead disk is not checked, even if it uses another one just now. Nor can a node
            // know what a silent owner does.
            let can_know = !matches!(service.condition(), Condition::Unchecked | Condition::Silent);
            // The stop of a service begins with its optional resources, and clients notice nothing of that.
            let resources = resources_of(&self.settings.services[index]);
            let may_be_ending =
                spell.servers.iter().any(|it| self.machines[it.index()].host.is_stopping(resources.clone()));
            let is_called_down = lasting.has(Trouble::ServiceDown.after(0).of_service(index));
            if serves && known_for > WELL_WITHIN && is_called_down && can_know && !may_be_ending {
                return Some(format!("says that service {index} is down, which has served for {} s", known_for / S));
            }
        }
        None
    }

    /// The service for which the agent of this node would refuse a change to these services.
    pub fn first_loss(&self, by: NodeId, next: &[ServiceSpec]) -> Option<quorate::cluster::services::Loss> {
        self.machines[by.index()].node.as_ref()?.service_overview()?.first_loss(next)
    }

    /// The answer of a command that waits on node `by`, once a view has carried its request out.
    pub fn answer_to(&self, by: NodeId, request: ServiceRequest) -> Option<Progress> {
        let (core, status) = (self.machines[by.index()].node.as_ref()?, self.status_of(by)?);
        let overview = core.service_overview()?;
        // The coordinator follows a move whose stop has failed with a pin.
        let is_pin = |it: ServiceRequest| (it.verb, it.service) == (Verb::Pin, request.service);
        let last = overview.view.directives.last;
        // The command reads its node's log, so it also sees a drain that was taken back before a pin.
        let mut requests = self.checker.ancestors(overview.view.id).filter_map(|known| Some(known.amendment?.request));
        let of_drain = requests.find(|it| matches!(it.verb, Verb::Drain | Verb::Undrain | Verb::DrainFailed));
        if request.verb == Verb::Drain && of_drain.is_some_and(|it| it.verb == Verb::DrainFailed) {
            return Some(Progress::Failed);
        }
        let is_carried_out = last.is_some_and(|last| (last.by, last.request) == (by, request) || is_pin(last.request));
        if !is_carried_out || !progress::all_know(&status, &overview) {
            return Some(Progress::Waiting);
        }
        let mut services = ServiceStatus::all(&status, &overview);
        if request.verb == Verb::Drain {
            return services.map(|service| progress::of_drain(true, request.node.unwrap_or(by), &service)).max();
        }
        Some(progress::of_service(request, &services.nth(overview.index(request.service)?)?))
    }

    /// Compares the first answer other than "waiting" with the world.
    pub(super) fn judge_answer(&mut self, request: ServiceRequest, answer: Progress) {
        if let (Verb::Drain, Some(node)) = (request.verb, request.node) {
            self.services.answered_drains.set(node, answer == Progress::Done);
        }
        let is_taken_back = |node: NodeId| {
            let mut views = self.settings.nodes.iter().filter_map(|it| self.view_of(it));
            views.any(|(view, _)| {
                view.directives.last.is_some_and(|it| (it.by, it.request.verb) == (node, Verb::DrainFailed))
            })
        };
        let is_last = |verb| {
            let mut views = self.settings.nodes.iter().filter_map(|it| self.view_of(it));
            views.any(|(view, _)| view.directives.last.is_some_and(|it| it.request.verb == verb))
        };
        let specs =
            || self.settings.services.iter().filter(|spec| request.verb == Verb::Drain || spec.id == request.service);
        let is_reached = specs().all(|spec| {
            let holds = |node: NodeId| self.machines[node.index()].host.holds_part_of(spec);
            match (request.verb, request.node) {
                (Verb::Drain, node) => !node.is_some_and(|node| holds(node) || is_taken_back(node)),
                (Verb::Stop, Some(node)) => self.repairers_of(spec) == NodeSet::of(node),
                (Verb::Stop, None) => !self.settings.nodes.iter().any(holds) && self.repairers_of(spec).is_empty(),
                (Verb::Move, Some(node)) => self.servers_of(spec).contains(node),
                (Verb::Restart, _) => !self.servers_of(spec).is_empty() && !is_last(Verb::Pin),
                _ => !self.servers_of(spec).is_empty(),
            }
        });
        // A service that may use a dead disk of its node cannot stay there, even if it still serves clients.
        let is_doomed = |spec: &ServiceSpec| {
            let mut disks = self.disks.iter().enumerate().filter(|(index, _)| spec.disks.contains(*index));
            disks.any(|(_, disk)| self.servers_of(spec).iter().any(|node| disk.paths[node.index()].unplugged))
        };
        let may_fail = !matches!(request.verb, Verb::Drain | Verb::Stop) && specs().any(is_doomed);
        let is_true = if answer == Progress::Done { is_reached } else { !is_reached || may_fail };
        if !is_true {
            self.checker.fail("TRUTH", self.now, format!("{request:?} is answered with {answer:?}"));
        }
    }
}
