//! A turn of a machine: its core takes an input, and the world checks and carries out what it asks for.

use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate::base::{Phase, PrKey, View, ViewId};
use quorate::cluster::event::{DiskRole, SelfFence};
use quorate::cluster::status::Status;
use quorate::cluster::trace::{ServiceEvent, Trace};
use quorate::cluster::{Action, Event};
use quorate::scsi::{PrReply, TYPE_WERO};
use quorate::wire::{Message, Opened};

use super::datagram::Wire;
use super::machine::{Input, Power, Todo};
use super::{CLUSTER, Due, World, node_id};
use crate::check::Known;
use crate::coverage::event_kind;
use crate::queue::{MS, S};

/// The limit on steps and actions while time does not advance: far more than a full socket can cause.
const TURNS_MAX: u32 = 100_000;

impl World {
    /// Runs a machine until it has nothing to do, or is paused between two actions.
    pub(super) fn pump(&mut self, node: usize) {
        let mut turns = 0;
        while self.machines[node].power == Power::On && self.checker.violation.is_none() {
            turns += 1;
            if turns > TURNS_MAX {
                self.checker.fail(
                    "busy",
                    self.now,
                    format!("n{}: livelock: work continues but time does not advance", node + 1),
                );
                return;
            }
            if let Some(todo) = self.machines[node].todo.pop_front() {
                self.act(node, todo);
                continue;
            }
            if let Some(input) = self.machines[node].inbox.pop_front() {
                self.step(node, input);
            } else {
                return self.rearm(node);
            }
        }
    }

    fn rearm(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let Some(core) = &machine.node else { return };
        let deadline = machine.clock.when(self.now, core.deadline_ms()).max(self.now + 200);
        if deadline < machine.wake_at {
            machine.wake_at = deadline;
            let boot = machine.boot;
            // The scheduler wakes a process up to 1 ms late.
            let late = self.rng.between(0, MS);
            self.queue.push(deadline + late, Due::Wake { node, boot });
        }
    }

    fn step(&mut self, node: usize, input: Input) {
        let mut opened = match &input {
            Input::Frame(datagram) => self.open(node, datagram),
            _ => None,
        };
        let machine = &mut self.machines[node];
        let ungreeted = machine.wire.as_mut().and_then(Wire::take_ungreeted);
        let clone = ungreeted.and_then(|ungreeted| ungreeted.clone);
        if matches!(input, Input::Frame(_)) && opened.is_none() && clone.is_none() {
            if let Some(ungreeted) = ungreeted {
                self.greet(node, &ungreeted);
            }
            return;
        }
        if let Some(opened) = &mut opened {
            self.reword(opened.from, &mut opened.message);
            self.fetch_configs(node, opened);
        }
        let machine = &mut self.machines[node];
        let Some(core) = machine.node.as_mut() else { return };
        let mut actions = self.actions.take().expect("steps do not nest");
        let now_ms = machine.clock.ms(self.now);
        machine.stepped_ms = now_ms;
        let event = match &input {
            Input::Tick => Event::Tick,
            Input::Frame(_) if opened.is_none() => Event::Clone {
                from: ungreeted.expect("checked above").node,
                incarnation: clone.expect("checked above"),
            },
            Input::Frame(_) => {
                let Opened { from, incarnation, nonce, message } = opened.as_ref().expect("opened above");
                Event::Frame { from: *from, incarnation: *incarnation, nonce: *nonce, message }
            }
            Input::QdiskWritten(op, result) => Event::QdiskWritten { op: *op, result: *result },
            Input::QdiskRead(op, result) => {
                Event::QdiskRead { op: *op, result: result.as_deref().map_err(|error| *error) }
            }
            Input::PrDone(disk, op, outcome) => Event::PrDone { disk: *disk, op: *op, outcome: (**outcome).clone() },
            Input::Flushed(disk, op, good) => Event::Flushed { disk: *disk, op: *op, good: *good },
            Input::SessionsEnded(op, progress) => Event::SessionsEnded { op: *op, progress: *progress },
            Input::WritesGivenUp(disk) => Event::WritesGivenUp(*disk),
            Input::Reads(reads) => Event::Reads(*reads),
            Input::Score(score) => Event::Score(*score),
            Input::Uplink(uplink) => Event::Uplink(*uplink),
            Input::Fence(victim) => Event::Fence(*victim),
            Input::IntendToLeave(intends) => Event::IntendToLeave(*intends),
            Input::Packets(packets) => Event::Packets(*packets),
            Input::MissesLargeFrames(misses) => Event::MissesLargeFrames(*misses),
            Input::OffLockNetwork(is_off) => Event::OffLockNetwork(*is_off),
            Input::Leave => Event::Leave,
            Input::ConfirmOff(victim) => Event::ConfirmOff(*victim),
            Input::ExpectPause(ms) => Event::ExpectPause(*ms),
            Input::GiveUp(disk) => Event::GiveUp(*disk),
            Input::Withdrawn(disks) => Event::Withdrawn(*disks),
            Input::Dismiss => Event::Dismiss,
            Input::Admit(node) => Event::Admit(*node),
            Input::Config(settings) => Event::Config(settings),
            Input::LockspaceOnline(name) => Event::LockspaceOnline(*name),
            Input::LockspaceOffline(name) => Event::LockspaceOffline { name: *name, failed: false },
            Input::LockspaceWithdrawn(name) => Event::LockspaceOffline { name: *name, failed: true },
            Input::LockspaceGone(name) => Event::LockspaceGone(*name),
            Input::LockspaceUnfenced(name, is_unfenced) => {
                Event::LockspaceUnfenced { name: *name, is_unfenced: *is_unfenced }
            }
            Input::LockspaceDone(op, result) => Event::LockspaceDone { op: *op, result: *result },
            Input::System(system) => Event::System(*system),
            Input::StartFailedBefore(start) => Event::StartFailedBefore(*start),
            Input::ServiceRequest(request) => Event::ServiceRequest(*request),
            Input::ResourceDone(op, outcome) => Event::ResourceDone { op: *op, outcome: *outcome },
        };
        *self.counters.inputs.entry(event_kind(&event)).or_default() += 1;
        let who = (node_id(node), machine.incarnation);
        if let Input::LockspaceWithdrawn(_) = input {
            self.checker.journal_left(who);
        }
        if let Input::ConfirmOff(owner) = input
            && core.status(now_ms).qdisk.is_some_and(|qdisk| qdisk.lost.contains(owner))
        {
            let others = (0..usize::from(self.options.nodes)).filter(|other| *other != owner.index());
            let slots = others.filter_map(|other| self.qdisk.slot(other).valid().copied());
            let committed = slots.filter(|slot| slot.phase >= Phase::Committed).filter_map(|slot| slot.accepted);
            self.checker.slot_given_up(owner, committed.map(|held| held.view.id).max());
        }
        if let Input::PrDone(disk, _, outcome) = &input
            && let Ok(PrReply::Keys { keys, .. }) = &**outcome
        {
            let is_active = core.data_disks().any(|it| (it.0, it.2) == (usize::from(*disk), DiskRole::Active));
            self.checker.keys_shown(self.now, who, *disk, is_active, keys);
        }
        if let Event::QdiskRead { result: Ok(image), .. } = &event
            && image.header.is_ok()
        {
            self.checker.slots_shown(machine.qdisk_read, who, &image.slots);
        }
        if let Event::Frame { message: Message::Heartbeat(heartbeat), .. } = &event {
            self.checker.heartbeat_shown(self.now, who, heartbeat.flags);
        }
        // The panic is caught here, so that the trace leads up to it.
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| core.step(now_ms, event, &mut actions, &mut machine.log)))
        {
            self.checker.fail("assert", self.now, format!("n{}: {}", node + 1, crate::panic_text(panic.as_ref())));
        }
        crate::digest::add_step(core, now_ms, &actions, &machine.log, machine.logged);
        self.counters.steps += 1;
        if !actions.iter().any(|action| matches!(action, Action::SelfFence(_) | Action::Left(_))) {
            self.checker.continues(self.now, who);
        }
        while let Some(action) = actions.pop() {
            machine.todo.push_front(Todo { action, checked: false });
        }
        self.actions = Some(actions);
        self.host_stepped(node, &input);
        if let Input::QdiskRead(_, Ok(image)) = input {
            self.images.push(image);
        }
        self.read_traces(node);
        self.follow_disks(node);
        self.ask_heuristics(node);
        self.test_uplink(node);
        self.report_firewall(node);
        if let Some(ungreeted) = ungreeted {
            self.greet(node, &ungreeted);
        }
    }

    /// Reads the events that the node has recorded since its last step. The checkers verify its claims of commits and
    /// activations.
    fn read_traces(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let next = machine.log.next_number();
        if next == machine.logged {
            return;
        }
        let news: Vec<Trace> = machine.log.since(machine.logged).map(|entry| entry.what).collect();
        machine.logged = next;
        for what in news {
            self.log(|| format!("n{}:   {what:?}", node + 1));
            match what {
                Trace::ConfigStaged(config) => self.expect_config(node, config),
                Trace::ConfigTaken(_) => {
                    self.counters.configs_taken += 1;
                    self.follow_config(node);
                    let machine = &mut self.machines[node];
                    machine.sessions.turn(machine.node.as_ref().is_some_and(|core| core.settings().fencing.evidence));
                }
                Trace::Started(incarnation) => {
                    self.machines[node].incarnation = incarnation;
                    let (who, boot) = (self.machines[node].incarnation_id(), self.machines[node].boot);
                    self.checker.started(who, boot);
                }
                Trace::Committed(id, _) => self.check_commit(node, id),
                Trace::Activated(id, _) => {
                    self.check_claim(node);
                    self.note_wait_end(node, id);
                }
                Trace::QdiskUp => {
                    if let Some(written) = self.machines[node].unconfirmed_slot.take() {
                        self.checker.slot_reported(&written);
                    }
                }
                Trace::StepUnfinished => {
                    self.checker.fail("busy", self.now, format!("n{}: a step does not end", node + 1))
                }
                Trace::DiskRole { disk, role } => {
                    *self.counters.disk_roles.entry(format!("{role:?}").to_lowercase()).or_default() += 1;
                    if role == DiskRole::Pending {
                        self.checker.disk_added(self.machines[node].incarnation_id(), disk);
                    }
                }
                Trace::FencingBlocker(blocker) => self.check_blocker(node, blocker),
                Trace::Preempted { .. } => self.counters.preempts += 1,
                Trace::ReservationLost { .. } => self.counters.reservation_alarms += 1,
                Trace::Service(ServiceEvent::Amended(amendment)) => self.check_amendment(node, amendment),
                _ => {}
            }
        }
    }

    /// A node with a quorum of its own can commit two views in one step. Its status shows only the second.
    fn check_commit(&mut self, node: usize, id: ViewId) {
        let is_superseded = self.view_of(node_id(node)).is_some_and(|(view, _)| view.id != id);
        if is_superseded && let Some(&Known { view, .. }) = self.checker.views.get(&id) {
            self.checker.committed(self.now, &view);
            self.checker.learned(self.machines[node].incarnation_id(), &view);
        }
        self.check_claim(node);
    }

    fn check_claim(&mut self, node: usize) {
        let who = self.machines[node].incarnation_id();
        let Some(Status { view: Some((view, phase)), .. }) = self.status(node) else { return };
        if phase >= Phase::Committed {
            self.checker.committed(self.now, &view);
            self.checker.learned(who, &view);
            if view.id.term.node == Some(who.0) && phase == Phase::Committed {
                self.check_healthy_members(&view);
            }
        }
        if phase == Phase::Active && view.id.term.node == Some(who.0) && view.id.term.incarnation == who.1 {
            self.checker.activated_by(self.now, who, &view);
        }
    }

    /// A stricter form of I8: after all faults have ended, no healthy member may be evicted.
    fn check_healthy_members(&mut self, view: &View) {
        for node in 0..self.machines.len() {
            let machine = &self.machines[node];
            let calm_since = machine.well_since.max(self.calm_since);
            let who = machine.incarnation_id();
            let well = machine.power == Power::On && machine.gate_open && calm_since.saturating_add(5 * S) < self.now;
            let key = quorate::base::PrKey::new(super::CLUSTER, who.0, who.1);
            // A node whose key was preempted by an outside initiator has to reset anyway.
            let registered = self.fenced_disks().iter().all(|disk| self.keys(disk).contains(&key));
            // A removed node that runs alone from an old image is evicted when the configured nodes return.
            let wanted = self.checker.settings_of(view.config).nodes.contains(who.0)
                && !self.checker.requested_evictions.contains(&who);
            // A view that was accepted before may have been committed, so its successor has to carry it out.
            let was_decided =
                |known: &Known| known.seen < calm_since && !known.abandoned && known.view.evicts(who.0, who.1);
            let is_new = || !self.checker.views.values().any(was_decided);
            if well && registered && wanted && view.evicts(who.0, who.1) && is_new() {
                let text = format!("view {} evicts {}, which has been healthy for at least 5 s", view.id, who.0);
                self.checker.fail("I8", self.now, text);
            }
        }
    }

    pub(super) fn act(&mut self, node: usize, todo: Todo) {
        let Some(todo) = self.placed(node, todo) else { return };
        if self.stopped_by_hook(node, &todo.action) {
            self.machines[node].todo.push_front(todo);
            return self.pause_for(node, None, false);
        }
        if self.faults_on && self.rng.chance(self.options.pause_between_actions) {
            let checked = todo.checked || (self.rng.coin() && self.in_time(node, &todo.action));
            self.machines[node].todo.push_front(Todo { action: todo.action, checked });
            let length = self.rng.magnitude(50 * MS, self.options.fault_length_max);
            let clock_runs = self.rng.coin();
            self.counters.pauses_between_actions += 1;
            return self.pause_for(node, Some(length), clock_runs);
        }
        let in_time = todo.checked || self.in_time(node, &todo.action);
        self.machines[node].sent += 1;
        match todo.action {
            Action::Send { message, .. } if self.loses_frame(node, &message) => {}
            Action::Send { to, message } => self.send(node, to, message),
            Action::QdiskWrite { op, slot, .. } => self.qdisk_write(node, op, in_time, slot),
            Action::QdiskRepair { op, what, .. } => self.qdisk_repair(node, op, in_time, what),
            Action::QdiskRead { op, .. } => self.qdisk_read(node, op, in_time),
            Action::Pr { disk, op, command, .. } => self.pr_issue(node, disk, op, in_time, command),
            Action::Flush { disk, op } => self.begin_flush(node, disk.into(), op),
            Action::EndSessions { op, disks, writers, .. } => self.end_sessions(node, (op, in_time), disks, &writers),
            Action::Lockspace { op, name, command } => self.lockspace_command(node, op, name, command),
            Action::Disconnect { op, cluster, incarnations } => self.disconnect(node, op, cluster, &incarnations),
            Action::Resource { op, service, resource, operation, guarding, timeout_ms } => {
                self.begin_operation(node, op, (service, resource), (operation, guarding), timeout_ms);
            }
            Action::OpenGate { view } => {
                self.log(|| format!("n{}: gate opens under {view}", node + 1));
                let who = self.machines[node].incarnation_id();
                (self.machines[node].gate_open, self.machines[node].marked) = (true, true);
                self.checker.gate_opened(self.now, who, view);
                self.assemble_at_boot(node);
                self.check_can_write_everywhere(node);
                self.counters.gates += 1;
            }
            Action::SelfFence(why) => self.self_fence(node, why),
            Action::Left(view) => self.left(node, view),
        }
    }

    /// A node whose gate opens while it is registered must be able to write. Otherwise a file system that it mounts
    /// would fail.
    fn check_can_write_everywhere(&mut self, node: usize) {
        let (id, incarnation) = self.machines[node].incarnation_id();
        let key = PrKey::new(CLUSTER, id, incarnation);
        let refused = |disk: &usize| {
            let target = &self.disks[*disk].target;
            let guarded = target.held().is_some_and(|held| held.kind == TYPE_WERO);
            let refuses = |nexus| target.key_of(nexus) == Some(key) && !target.lets_write(nexus);
            guarded && self.nexuses_of(node, *disk).into_iter().any(refuses)
        };
        match self.disks_in_role(id, DiskRole::Active).iter().find(refused) {
            Some(disk) if self.disks[disk].cut_off.contains(&key) => self.kill(node, "rebooted: it cannot write"),
            Some(disk) => {
                let text = format!("the gate of node {id} opens, but disk {disk} refuses its writes");
                self.checker.fail("I6", self.now, text);
            }
            None => {}
        }
    }

    /// Whether the driver, reading the clock, still sends this action.
    fn in_time(&self, node: usize, action: &Action) -> bool {
        let now_ms = self.machines[node].clock.ms(self.now);
        match action {
            Action::QdiskWrite { not_after_ms, .. }
            | Action::QdiskRepair { not_after_ms, .. }
            | Action::QdiskRead { not_after_ms, .. }
            | Action::EndSessions { not_after_ms, .. }
            | Action::Pr { not_after_ms, .. } => now_ms <= *not_after_ms,
            _ => true,
        }
    }

    fn self_fence(&mut self, node: usize, why: SelfFence) {
        self.log(|| format!("n{}: fences itself: {why:?}", node + 1));
        let who = self.machines[node].incarnation_id();
        let key = quorate::base::PrKey::new(super::CLUSTER, who.0, who.1);
        // Several paths hide the key from the core when those in the map are gone, or one of them has lost it.
        let is_there = |disk: usize| {
            let has_key = |nexus| self.disks[disk].target.key_of(nexus) == Some(key);
            let mapped = self.nexuses_of(node, disk);
            let is_lost = mapped.is_empty() || !mapped.into_iter().all(has_key) || self.has_no_witness(node, key);
            let is_hidden = disk == 0 && self.options.paths > 1 && is_lost;
            self.keys(disk).contains(&key) && !is_hidden
        };
        let there: Vec<bool> = (0..self.disks.len()).map(is_there).collect();
        let ours: Vec<bool> = (0..self.disks.len()).map(|disk| self.works_on_all_paths(node, disk)).collect();
        if let SelfFence::RegisterUnknown { disk } = why
            && let Some(sent) = self.machines[node].last_register[usize::from(disk)]
            && self.machines[node]
                .inbox
                .iter()
                .any(|it| matches!(it, Input::PrDone(of, op, _) if (*of, *op) == (disk, sent)))
        {
            self.checker.answer_is_unread(who, disk);
        }
        self.checker.self_fenced(self.now, who, why, |disk| there[usize::from(disk)], |disk| ours[usize::from(disk)]);
        match why {
            SelfFence::KeyGone { disk } | SelfFence::NexusLost { disk } | SelfFence::RegisterUnknown { disk }
                if !self.disks_in_role(who.0, DiskRole::Active).contains(disk.into()) =>
            {
                self.checker.fail("I8", self.now, format!("{} resets for a disk that is not active: {why:?}", who.0));
            }
            SelfFence::ServiceStuck(service) => self.check_service_reset(node, service),
            SelfFence::DiskFault(service) => self.check_eviction_for_a_disk(node, service),
            _ => {}
        }
        *self.counters.self_fences.entry(reason(why)).or_default() += 1;
        self.kill(node, "self-fence");
    }
}

fn reason(why: SelfFence) -> &'static str {
    match why {
        SelfFence::Evicted(_) => "evicted",
        SelfFence::Excluded(_) => "excluded",
        SelfFence::KeyGone { .. } => "key gone",
        SelfFence::NexusLost { .. } => "nexus lost",
        SelfFence::RegisterUnknown { .. } => "register unknown",
        SelfFence::Clone => "clone",
        SelfFence::JournalLeft(_) => "journal left",
        SelfFence::ServiceStuck(_) => "service stuck",
        SelfFence::DiskFault(_) => "disk fault",
        SelfFence::Overtaken(_) => "overtaken",
    }
}
