//! Rule S16: a change after which a service that ran does not run is taken back. The node that was given the change
//! decides that, since it knows what ran before.

use heapless::Vec;

use super::overview::{Overview, may_start};
use super::spec::{ResourceSpec, ServiceSpec};
use crate::base::directives::{Amendment, Flags, Verb};
use crate::base::limits::SERVICES_MAX;
use crate::base::service::{Failure, Fault, Obstacle, Order, State};
use crate::base::{ConfigStamp, NodeId, NodeSet, ServiceId};

/// A service has the time to fail this often, so that one broken node does not undo a sound change.
const ATTEMPTS: u64 = 2;
/// The time for the views, plans and pauses between the operations of a service.
const SLACK_MS: u64 = 15_000;
/// A longer time between two polls means that this node has stood still, and that does not count.
const POLL_MS_MAX: u64 = 2_000;

/// The services that ran before a change, and have not proven themselves since.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probation {
    config: ConfigStamp,
    services: Vec<Watched, SERVICES_MAX>,
    exception: Option<Exception>,
    /// The last request that a view had carried out before the change.
    last_request: Option<Amendment>,
    polled_ms: u64,
}

/// The part of a node's state by which a probation is judged.
#[derive(Debug, Clone, Copy)]
pub struct Evidence<'a> {
    /// The present time.
    pub now_ms: u64,
    /// The active configuration.
    pub active: ConfigStamp,
    /// The staged configuration, and its services.
    pub staged: Option<(ConfigStamp, &'a [ServiceSpec])>,
    /// `None` unless this node is a member.
    pub overview: Option<Overview<'a>>,
    /// The view is active and has quorum, and this node hears all members.
    pub is_calm: bool,
}

/// The state of a probation. All but `Open` end it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The change is not active yet, or a service is still on its way.
    Open,
    /// The change stands, or another one has taken its place.
    Over,
    /// The change has to be taken back.
    Failed(Setback),
}

/// A service that ran before a change, and does not run after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Setback {
    /// The service.
    pub service: ServiceId,
    /// The reason.
    pub cause: Cause,
}

/// Why a service does not run after a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// This node cannot stop it.
    Stuck(NodeId),
    /// It has failed on every node that may run it. This is one of those failures.
    Failed(NodeId, Failure),
    /// The time limits of its stop and its start are used up.
    Late,
}

/// Why the return of the old services would do more than restore what ran.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exception {
    /// This service is removed, and does not run. It loses its directives, so it would start.
    RemovesIdle(ServiceId),
    /// This service changes, and is down. It may depend on the change.
    ChangesDown(ServiceId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Watched {
    id: ServiceId,
    /// The service that has to run: itself, or the one that continues it under a new name.
    heir: ServiceId,
    left_ms: u64,
    /// The nodes that count give-ups from before the change.
    with_old_failures: NodeSet,
}

/// How a service, or one node with it, is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Standing {
    Well,
    Trying,
    /// It is held up by something for which the change is not to blame.
    Excused,
    Failed(Cause),
}

impl Probation {
    /// The probation of the change `config` to the services `next`. `before`: the services as they are now.
    pub fn new(config: ConfigStamp, next: &[ServiceSpec], before: Option<&Overview<'_>>, now_ms: u64) -> Probation {
        let last_request = before.and_then(|before| before.view.directives.last);
        let mut probation =
            Probation { config, services: Vec::new(), exception: None, last_request, polled_ms: now_ms };
        let Some(before) = before else { return probation };
        for (service, old) in before.specs.iter().enumerate() {
            let new = next.iter().find(|new| new.id == old.id);
            if new == Some(old) {
                continue;
            }
            let is_left_alone = is_left_alone(service, before);
            let runs = checked_owner(service, before).is_some() || is_being_changed(old.id, before);
            if runs && !is_left_alone {
                let is_renamed = |new: &&ServiceSpec| before.index(new.id).is_none() && new.shares_a_resource(old);
                let heir = new.or_else(|| next.iter().find(is_renamed));
                // Cannot fail, because there are no more services than that.
                let _ = probation.services.push(Watched::new(service, heir, before));
            } else if new.is_none() {
                probation.exception = Some(Exception::RemovesIdle(old.id));
            } else if !is_left_alone {
                probation.exception = Some(Exception::ChangesDown(old.id));
            }
        }
        probation
    }

    /// The services that are still on probation.
    pub fn services(&self) -> impl Iterator<Item = ServiceId> {
        self.services.iter().map(|watched| watched.id)
    }

    /// Why the change will not be taken back.
    pub fn exception(&self) -> Option<Exception> {
        self.exception
    }

    /// Judges by the latest reports. Call this at least once a second.
    pub fn poll(&mut self, evidence: &Evidence<'_>) -> Verdict {
        let Evidence { now_ms, active, staged, overview, is_calm } = *evidence;
        let elapsed_ms = now_ms.saturating_sub(self.polled_ms).min(POLL_MS_MAX);
        self.polled_ms = now_ms;
        if active.version < self.config.version {
            // A change may be pending for hours, and only what ran at their end counts.
            if let Some((config, next)) = staged.filter(|(config, _)| *config == self.config) {
                *self = Probation::new(config, next, overview.as_ref(), now_ms);
            }
            return Verdict::Open;
        }
        let is_superseded = active != self.config || staged.is_some();
        if is_superseded || self.exception.is_some() {
            return Verdict::Over;
        }
        if let Some(overview) = &overview {
            self.leave_to_operators(overview);
            if is_calm
                && overview.behind().is_empty()
                && let Some(setback) = self.judge(elapsed_ms, overview)
            {
                return Verdict::Failed(setback);
            }
        }
        if self.services.is_empty() { Verdict::Over } else { Verdict::Open }
    }

    /// An operator who has made a request about a service has taken charge of it.
    fn leave_to_operators(&mut self, overview: &Overview<'_>) {
        let new_request = overview.view.directives.last.filter(|last| Some(*last) != self.last_request);
        let typed = new_request.map(|last| last.request).filter(|request| request.verb.forgets_failures());
        self.services.retain(|watched| {
            let is_named = typed.is_some_and(|request| request.service == watched.heir);
            !is_named && !overview.index(watched.heir).is_some_and(|service| is_left_alone(service, overview))
        });
    }

    /// Ends the probation of the services that are well. Returns one that has failed.
    fn judge(&mut self, elapsed_ms: u64, overview: &Overview<'_>) -> Option<Setback> {
        let mut setback = None;
        self.services.retain_mut(|watched| {
            let standing = watched.follow(elapsed_ms, overview);
            if let Standing::Failed(cause) = standing {
                setback.get_or_insert(Setback { service: watched.id, cause });
            }
            standing != Standing::Well
        });
        setback
    }
}

impl Watched {
    fn new(service: usize, new: Option<&ServiceSpec>, before: &Overview<'_>) -> Watched {
        // It may have to wait for the stop of any other service.
        let stop_ms = before.specs.iter().map(ServiceSpec::longest_stop_ms).max().unwrap_or(0);
        // One limit of a check is that of the probe.
        let round_ms =
            |it: &ResourceSpec| u64::from(it.start_ms) + 2 * u64::from(it.check_timeout_ms) + u64::from(it.stop_ms);
        let attempt_ms: u64 = new.iter().flat_map(|new| &new.resources).map(round_ms).sum();
        let has_given_up = |node: &NodeId| before.report(service, *node).give_ups > 0;
        Watched {
            id: before.specs[service].id,
            heir: new.map_or(before.specs[service].id, |new| new.id),
            left_ms: stop_ms + ATTEMPTS * attempt_ms + SLACK_MS,
            with_old_failures: before.view.members.iter().filter(has_given_up).collect(),
        }
    }

    /// Its standing by the latest reports. The time counts only while it is trying.
    fn follow(&mut self, elapsed_ms: u64, overview: &Overview<'_>) -> Standing {
        let service = overview.index(self.heir);
        let stuck = overview.all_outdated().find(|(_, old)| *old == (self.id, State::Stuck));
        let standing = match (stuck, service) {
            (Some((node, _)), _) => Standing::Failed(Cause::Stuck(node)),
            (None, Some(service)) => self.standing(service, overview),
            // A member names only one of its outdated services, so this one may be behind another.
            (None, None) if overview.all_outdated().next().is_some() => Standing::Trying,
            (None, None) => Standing::Well,
        };
        if standing != Standing::Trying {
            return standing;
        }
        self.left_ms = self.left_ms.saturating_sub(elapsed_ms);
        if self.left_ms > 0 {
            return Standing::Trying;
        }
        let is_as_asked = match service {
            Some(service) => checked_owner(service, overview).is_some(),
            None => overview.outdated(self.id).is_empty(),
        };
        if is_as_asked { Standing::Well } else { Standing::Failed(Cause::Late) }
    }

    /// The standing of a service that the new configuration has.
    fn standing(&mut self, service: usize, overview: &Overview<'_>) -> Standing {
        let members = overview.view.members;
        let report = |node| overview.report(service, node);
        let stays = |owner: &NodeId| {
            overview.plan.orders[service] == Order::Run(*owner) && overview.barred(service, *owner).is_none()
        };
        if checked_owner(service, overview).filter(stays).is_some() {
            return Standing::Well;
        }
        // The coordinator calls off a stop that nothing needs (rule S3).
        let is_called_off = |node| report(node).was_well && overview.obstacle(service, node).is_none();
        let stays_stuck = |node: &NodeId| report(*node).state == State::Stuck && !is_called_off(*node);
        if let Some(node) = overview.owners(service).iter().find(stays_stuck) {
            let has_lost_a_disk = report(node).lost_disk().is_some();
            return if has_lost_a_disk { Standing::Excused } else { Standing::Failed(Cause::Stuck(node)) };
        }
        // Rule S4: an operation that still makes progress, such as the replay of a journal, has no time limit.
        if members.iter().any(|node| report(node).overdue.is_some()) {
            return Standing::Excused;
        }
        // Until its old owner has stopped it, the probes of the others may fail because of that.
        let is_stopping = members.iter().any(|node| report(node).state == State::Stopping);
        if is_stopping || !overview.outdated(self.id).is_empty() {
            return Standing::Trying;
        }
        let has_forgotten = |node: &NodeId| report(*node).give_ups == 0 && report(*node).state != State::Unknown;
        self.with_old_failures = self.with_old_failures.iter().filter(|node| !has_forgotten(node)).collect();
        let allowed = may_start(members, overview.tainted(service));
        let mut standing = Standing::Excused;
        for node in allowed.iter().filter(|node| overview.barred(service, *node).is_none()) {
            match self.standing_on(service, node, overview) {
                Standing::Trying => return Standing::Trying,
                failed @ Standing::Failed(_) if standing == Standing::Excused => standing = failed,
                _ => {}
            }
        }
        standing
    }

    /// How the service does on one of the nodes that may run it.
    fn standing_on(&self, service: usize, node: NodeId, overview: &Overview<'_>) -> Standing {
        let report = overview.report(service, node);
        let has_given_up = report.give_ups > 0 && !self.with_old_failures.contains(node);
        let failure = match report.obstacle {
            Some(Obstacle::NoDisk(_) | Obstacle::Booting | Obstacle::ShuttingDown) => return Standing::Excused,
            // The node is probing again, or still makes room.
            _ if report.state == State::Unknown => None,
            Some(Obstacle::Failed(failure)) => Some(failure),
            _ => report.failure.filter(|_| has_given_up),
        };
        match failure {
            Some(failure) if is_outage(failure.fault) => Standing::Excused,
            Some(failure) => Standing::Failed(Cause::Failed(node, failure)),
            None => Standing::Trying,
        }
    }
}

/// The member on which the service runs by its present definition, with all checks passed.
fn checked_owner(service: usize, overview: &Overview<'_>) -> Option<NodeId> {
    overview.owners(service).iter().find(|node| {
        let report = overview.report(service, *node);
        report.state == State::Running && !report.awaits_check && report.obstacle != Some(Obstacle::OldConfig)
    })
}

/// Does the service still run on a member that is carrying out an earlier change of it?
fn is_being_changed(service: ServiceId, overview: &Overview<'_>) -> bool {
    let is_at_work = |state| matches!(state, State::Starting | State::Running | State::Stopping);
    overview.all_outdated().any(|(_, (id, state))| id == service && is_at_work(state))
}

/// Has an operator stopped or frozen the service?
fn is_left_alone(service: usize, overview: &Overview<'_>) -> bool {
    let is_stopped_there = |node| overview.report(service, node).obstacle == Some(Obstacle::StoppedHere);
    overview.directive(service).flags.intersects(Flags::STOPPED | Flags::FROZEN)
        || overview.is_requested(Verb::Stop, overview.specs[service].id)
        || overview.view.members.iter().any(is_stopped_there)
}

/// Would the old definition have met this fault too?
fn is_outage(fault: Fault) -> bool {
    fault.is_routine() || matches!(fault, Fault::RootDisk | Fault::Io)
}
