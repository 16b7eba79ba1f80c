//! The logins by which a coordinator ends the sessions of fenced nodes on LIO, and their faults.

use std::collections::BTreeMap;

use quorate::base::{DiskSet, Incarnation, Incarnations, NodeId, PrKey, ViewId};
use quorate::cluster::event::Op;
use quorate::cluster::requests::{NoEvidence, WaitEnd};
use quorate::config::defaults::OPEN_LOGIN_MS;
use quorate::scsi::sessions::{Attempt, Login};
use quorate::scsi::target::Attention;

use super::machine::Input;
use super::multipath::PORT;
use super::{CLUSTER, Due, World, node_id};
use crate::options::Options;
use crate::queue::{MS, Micros, S};
use crate::rng::Rng;
use crate::unit::Nexus;

/// How long LIO lets a login wait behind another, and since Linux 6.4 how long it lets any login take.
const LOGIN_TIMER: Micros = 15 * S;
const POLL: Micros = 50 * MS;

/// A fault of a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoginFault {
    /// The secrets differ.
    Refused,
    /// No connection is made.
    Unreachable,
    /// LIO answers with 0301h.
    Busy,
    /// The session ends, and so does the connection before the answer.
    Lost,
    /// It takes up to half a minute to reach the target.
    Delayed,
    /// It is never answered.
    Unanswered,
}

/// The state of the logins that is not in a machine.
#[derive(Debug, Clone)]
pub(super) struct Logins {
    pub rng: Rng,
    pub next_list_misses_a_path: bool,
    /// The fault of every login.
    pub lasting_fault: Option<LoginFault>,
    /// Some login has got no answer.
    has_unanswered: bool,
    /// The machine that has capitals in its initiator name when it boots.
    pub capitals: Option<usize>,
    /// How the wait of each active view has ended.
    pub wait_ends: BTreeMap<ViewId, WaitEnd>,
}

impl Logins {
    pub fn new(options: &Options) -> Logins {
        Logins {
            rng: Rng::new(options.seed ^ 0x5157_4f52_4d00_0109),
            next_list_misses_a_path: false,
            lasting_fault: options.logins.portal_is_deaf.then_some(LoginFault::Unanswered),
            has_unanswered: false,
            capitals: options.logins.capitals.map(|index| usize::from(index % options.nodes)),
            wait_ends: BTreeMap::new(),
        }
    }
}

/// A login on its way.
#[derive(Debug, Clone)]
pub(super) struct LoginFlight {
    node: usize,
    boot: u32,
    login: Login,
    /// The portal group that it goes to.
    group: u16,
    since: Micros,
    /// Its result, if that is decided before the target sees it.
    verdict: Option<Attempt>,
    is_lost: bool,
}

impl World {
    pub(super) fn disturbs_logins(&mut self) -> bool {
        self.faults_on && self.options.logins.faults > 0 && self.logins.rng.chance(self.options.logins.faults)
    }

    /// The bound of L1. A login without an answer may just have begun. On a deaf portal, later ones get none either.
    pub(super) fn heal_within(&self) -> Micros {
        let open_logins = if self.options.logins.portal_is_deaf { 3 } else { u64::from(self.logins.has_unanswered) };
        self.options.heal_within + open_logins * u64::from(OPEN_LOGIN_MS) * MS
    }

    /// From now on every login has this fault.
    pub fn fail_logins(&mut self, fault: Option<LoginFault>) {
        self.logins.lasting_fault = fault;
    }

    /// Carries out `Action::EndSessions` as the agent does.
    pub(super) fn end_sessions(&mut self, node: usize, (op, in_time): (Op, bool), disks: DiskSet, of: &Incarnations) {
        let (nodes, machine) = (self.machines.len(), &mut self.machines[node]);
        let boot = machine.boot;
        machine.wanted_login = op;
        if disks.is_empty() {
            return machine.sessions.forget();
        }
        let writers = (0..nodes).map(node_id).filter(|writer| of.of(*writer) != Incarnation::NONE);
        match machine.sessions.ask(op, disks, writers.map(|writer| PrKey::new(CLUSTER, writer, of.of(writer)))) {
            Ok(login) => self.begin_login(node, login, in_time),
            Err(progress) => self.enqueue(node, boot, Input::SessionsEnded(op, progress)),
        }
    }

    fn begin_login(&mut self, node: usize, login: Login, in_time: bool) {
        self.log(|| format!("n{}: logs in as {:?}", node + 1, login.session));
        let is_member = |(owner, _)| self.view_of(node_id(node)).is_some_and(|(view, _)| view.members.contains(owner));
        if login.key.owner(CLUSTER).is_some_and(is_member) {
            self.checker.fail("E3", self.now, format!("n{} logs in as a member, for the key {}", node + 1, login.key));
        }
        let disk = login.disks.iter().next().expect("a login has a disk");
        let mut groups = self.nexuses_of(node, disk).into_iter().map(|nexus| self.portal_group(nexus));
        let group = groups.find(|group| login.session.is_behind(*group));
        let fault = self.logins.lasting_fault.or_else(|| self.draw_login_fault());
        let verdict = match fault {
            _ if !in_time => Some(Attempt::Late),
            _ if group.is_none() => Some(Attempt::NoPortal),
            Some(LoginFault::Unanswered) => return self.logins.has_unanswered = true,
            Some(LoginFault::Refused) => Some(Attempt::Failed(0x0201)),
            Some(LoginFault::Unreachable) => Some(Attempt::NoConnection),
            Some(LoginFault::Busy) => Some(Attempt::Failed(0x0301)),
            Some(LoginFault::Lost | LoginFault::Delayed) | None => None,
        };
        let delay = if fault == Some(LoginFault::Delayed) { self.logins.rng.magnitude(S, 30 * S) } else { 0 };
        let since = self.now + delay + self.logins.rng.between(MS, 30 * MS);
        let (boot, group, is_lost) = (self.machines[node].boot, group.unwrap_or(0), fault == Some(LoginFault::Lost));
        self.queue.push(since, Due::Login(Box::new(LoginFlight { node, boot, login, group, since, verdict, is_lost })));
    }

    fn draw_login_fault(&mut self) -> Option<LoginFault> {
        use LoginFault::{Busy, Delayed, Lost, Refused, Unanswered, Unreachable};
        let faults = [Refused, Refused, Unreachable, Unreachable, Busy, Busy, Lost, Lost, Delayed, Delayed, Unanswered];
        self.disturbs_logins().then(|| self.logins.rng.pick(&faults))
    }

    /// The target works on a login, whether or not its sender still waits for it.
    pub(super) fn advance_login(&mut self, flight: LoginFlight) {
        let Some(attempt) = flight.verdict.or_else(|| self.reinstate(&flight)) else {
            return self.queue.push(self.now + POLL, Due::Login(Box::new(flight)));
        };
        let LoginFlight { node, boot, login, .. } = flight;
        self.log(|| format!("n{}: login -> {attempt:?}", node + 1));
        let machine = &mut self.machines[node];
        if machine.boot == boot
            && machine.wanted_login == login.question
            && let Some(progress) = machine.sessions.record(&login, attempt)
        {
            self.give(node, boot, Input::SessionsEnded(login.question, progress));
        }
    }

    /// `None` while the session that the login replaces has writes in the target.
    fn reinstate(&mut self, flight: &LoginFlight) -> Option<Attempt> {
        let LoginFlight { login, group, .. } = flight;
        // In half of the worlds each disk is on a target of its own.
        let count = if self.options.seed.is_multiple_of(2) { 1 } else { usize::MAX };
        let disks: DiskSet = login.disks.iter().take(count).collect();
        let is_replaced = |nexus: Nexus| {
            let has_capitals = self.machines.get((nexus % PORT) as usize).is_some_and(|machine| machine.has_capitals);
            !has_capitals && self.portal_group(nexus) == *group && self.session_of(nexus) == login.session
        };
        if self.queued_nexuses(disks).any(is_replaced) {
            let is_over = self.now > flight.since + LOGIN_TIMER && !self.options.seed.is_multiple_of(3);
            return is_over.then_some(Attempt::Failed(0x0301));
        }
        let owner = login.key.owner(CLUSTER).map(|(owner, _)| owner.index()).filter(|it| *it < self.machines.len());
        for (disk, owner) in disks.iter().zip(owner.into_iter().cycle()) {
            self.attention(disk, owner, Attention::NexusLoss);
        }
        Some(if flight.is_lost { Attempt::Broken } else { Attempt::Completed(disks) })
    }

    /// An operator writes the initiator name in small letters, and reboots the machine.
    pub(super) fn rename_initiator(&mut self) {
        if let Some(node) = self.logins.capitals.take() {
            self.kill(node, "rebooted with another initiator name");
        }
    }

    /// Notes how the wait has ended, if this node has just activated the view as its coordinator.
    pub(super) fn note_wait_end(&mut self, node: usize, view: ViewId) {
        let machine = &self.machines[node];
        let departures = machine.node.iter().flat_map(|core| core.departures());
        let mut ends = departures.filter(|gone| gone.activated_ms == Some(machine.stepped_ms));
        let Some(end) = ends.find_map(|gone| gone.wait_end) else { return };
        self.logins.wait_ends.insert(view, end);
        let name = match end {
            WaitEnd::TrustedAbort | WaitEnd::Timer(NoEvidence::Off) => return,
            WaitEnd::Timer(NoEvidence::Sessions(gap)) => format!("{gap:?}"),
            WaitEnd::Timer(why) => format!("{why:?}"),
            end => format!("{end:?}"),
        };
        *self.counters.wait_ends.entry(name).or_default() += 1;
    }

    /// How the last wait has ended that this node has closed as the coordinator.
    pub fn wait_end(&self, node: NodeId) -> Option<WaitEnd> {
        self.machines[node.index()].node.as_ref()?.departures().iter().rev().find_map(|gone| gone.wait_end)
    }
}
