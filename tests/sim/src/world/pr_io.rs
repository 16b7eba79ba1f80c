//! Commands to the data disks. A command may be executed long after its issuer gave up on it, was paused or died.

use quorate::base::{PrKey, View};
use quorate::cluster::event::Op;
use quorate::scsi::target::{Attention, Personality};
use quorate::scsi::{PrCommand, PrError, PrOutcome, PrReply, SlowAbort};

use super::machine::Input;
use super::{CLUSTER, DataDisk, Device, Due, World, node_id};
use crate::check::IncarnationId;
use crate::coverage::command_kind;
use crate::queue::{MS, Micros, S};
use crate::unit::{Effects, Nexus, Unit};

/// A command in flight.
#[derive(Debug, Clone)]
pub(super) struct PrFlight {
    node: usize,
    boot: u32,
    who: IncarnationId,
    disk: usize,
    op: Op,
    command: PrCommand,
    issued: Micros,
    /// The target's reply, once the command was executed.
    outcome: Option<PrOutcome>,
    /// When the target executed it.
    landed: Micros,
    /// The key of another cluster's machine at that time.
    stranger: Option<PrKey>,
    /// The initiator has reported an outcome already.
    answered: bool,
    /// A directed test holds the command, or its reply, in flight.
    held: bool,
}

impl PrFlight {
    pub(super) fn is_of(&self, node: usize) -> bool {
        self.node == node
    }

    pub(super) fn is_awaited_by(&self, node: usize) -> bool {
        self.node == node && !self.answered
    }

    pub(super) fn is_held_for(&self, node: usize) -> bool {
        self.held && self.node == node
    }
}

/// Whether the command fences. The probe does not: it names the sender's own key before that is registered.
fn aborts(command: &PrCommand) -> bool {
    matches!(command, PrCommand::PreemptAbort { own, victim } if own != victim)
}

impl World {
    pub(super) fn pr_issue(&mut self, node: usize, disk: u8, op: Op, in_time: bool, command: PrCommand) {
        let (boot, who) = (self.machines[node].boot, self.machines[node].incarnation_id());
        if self.options.personality.is_nvme() && matches!(command, PrCommand::Identify | PrCommand::ReportCapabilities)
        {
            // The driver knows them from the time when it opened the disk.
            let outcome = self.carry_out(self.nexus_of(node, disk.into()), node, disk.into(), who, &command);
            return self.enqueue(node, boot, Input::PrDone(disk, op, Box::new(outcome)));
        }
        if let Some(other) = self.machines[node].wrong_disk.as_mut().filter(|_| disk == 0) {
            let outcome = other.execute(0, &command, &mut Effects::default());
            return self.enqueue(node, boot, Input::PrDone(disk, op, Box::new(outcome)));
        }
        if !in_time {
            return self.enqueue(node, boot, Input::PrDone(disk, op, Box::new(Err(PrError::Stale))));
        }
        self.log(|| format!("n{}: disk {disk} <- {command:?}", node + 1));
        if self.machines[node].pr_busy[usize::from(disk)] {
            self.checker.fail("contract", self.now, format!("n{}: two commands in flight to disk {disk}", node + 1));
        }
        self.machines[node].pr_busy[usize::from(disk)] = true;
        self.checker.commands(self.now, who);
        if let PrCommand::Register { key, .. } = command {
            self.machines[node].last_register[usize::from(disk)] = Some(op);
            self.checker.register_sent(self.now, who, disk, key);
            self.counters.registers += 1;
            self.counters.early_registers += u64::from(self.status(node).is_some_and(|status| {
                let member = |view: &View| view.has_member(who.0, who.1);
                !status.view.is_some_and(|(view, _)| member(&view))
            }));
        }
        if let PrCommand::Unregister { .. } = command {
            self.checker.unregister_sent(who, disk);
        }
        let ticket = self.ticket();
        let held = self.holds_command(node, &command);
        let disk = usize::from(disk);
        let issued = self.now;
        let flight = PrFlight {
            node,
            boot,
            who,
            disk,
            op,
            command,
            issued,
            outcome: None,
            landed: 0,
            stranger: None,
            answered: false,
            held,
        };
        self.pr_flights.insert(ticket, flight);
        if self.submit_to_paths(node, disk, ticket, command) {
            return;
        }
        let latency = self.way_to(Device::Data(disk), node);
        self.queue.push(self.now + latency, Due::PrLand(ticket));
        // The initiator drops a connection that is silent. A held command, and one to a target that is merely blocked,
        // gets the kernel's timeout of minutes.
        if !held && !self.options.personality.is_storvsc() && !self.options.personality.abort_blocks_disk() {
            let waits_for_aborts = self.options.personality.is_nvme() && command.is_out();
            let patience_ms =
                if waits_for_aborts { SlowAbort::new(0, false).within_ms } else { self.settings.timing.io_timeout_ms };
            let patience = u64::from(patience_ms) * MS;
            self.queue.push(self.now + patience, Due::PrTimeout(ticket));
        }
    }

    /// Releases the held commands of a node.
    pub(super) fn release_commands(&mut self, node: usize) {
        let mut tickets = Vec::new();
        for (ticket, flight) in &mut self.pr_flights {
            if flight.node == node && flight.held {
                flight.held = false;
                tickets.push(*ticket);
            }
        }
        for ticket in tickets {
            let answered = self.pr_flights[&ticket].outcome.is_some();
            self.queue.push(self.now, if answered { Due::PrReturn(ticket) } else { Due::PrLand(ticket) });
        }
    }

    pub(super) fn pr_land(&mut self, ticket: u64) {
        let Some(flight) = self.pr_flights.get(&ticket) else { return };
        if flight.held || flight.outcome.is_some() {
            return;
        }
        let (node, disk, who, command) = (flight.node, flight.disk, flight.who, flight.command);
        let path = &self.disks[disk].paths[node];
        let until = path.hung_until.max(path.full_until).max(self.blocked_until(disk));
        if until > self.now {
            return self.queue.push(until, Due::PrLand(ticket));
        }
        let abort_ends = self.disks[disk].abort_ends;
        let in_order = self.options.personality == Personality::Nvmet;
        if in_order && abort_ends > self.now && command.is_out() && !matches!(command, PrCommand::Confirm { .. }) {
            return self.queue.push(abort_ends, Due::PrLand(ticket));
        }
        let (outcome, takes) = self.reach_target(self.nexus_of(node, disk), node, disk, who, &command);
        let outcome = if self.loses_answer(node, &command) { Err(PrError::Transport) } else { outcome };
        let (held, stranger) = (self.holds_answer(node, &command), self.foreign_key_to_keep(disk, node));
        let flight = self.pr_flights.get_mut(&ticket).expect("just seen");
        flight.outcome = Some(outcome);
        flight.landed = self.now;
        flight.stranger = stranger;
        flight.held = held;
        if held {
            return;
        }
        let back = self.now + takes + self.disk_latency();
        self.queue.push(back, Due::PrReturn(ticket));
    }

    /// A command meets the faults of its path and its target. Returns the answer, and the time until it is sent.
    pub(super) fn reach_target(
        &mut self,
        nexus: Nexus,
        node: usize,
        disk: usize,
        who: IncarnationId,
        command: &PrCommand,
    ) -> (PrOutcome, Micros) {
        let has_one_path = disk > 0 || self.options.paths == 1;
        let path = &mut self.disks[disk].paths[node];
        let (errors, is_dead) = (path.errors, path.gave_up || path.unplugged);
        path.gave_up &= !has_one_path;
        let failed = self.rng.chance(errors) || is_dead;
        let reaches = !failed || self.rng.coin() && !is_dead;
        let outcome = if self.disks[disk].unmapped_until > self.now {
            self.disks[disk].target.unmapped(command)
        } else if self.disks[disk].busy_until > self.now {
            self.disks[disk].target.too_busy(command, self.rng.coin())
        } else if reaches {
            self.execute_in_driver(nexus, (node, who), disk, command)
        } else {
            Err(PrError::Transport)
        };
        let rate = if command.is_out() { self.options.lost_answers } else { self.options.lost_answers / 50 };
        let is_lost = rate > 0 && self.faults_on && self.rng.chance(rate);
        if reaches && (failed || is_lost) {
            *self.counters.lost_answers.entry(command_kind(command)).or_default() += 1;
        }
        let hangs = matches!(command, PrCommand::PreemptAbort { .. }) && self.disks[disk].abort_hangs_until > self.now;
        let is_silent = hangs || (is_lost && self.rng.below(4) == 0);
        let timeout = u64::from(self.settings.timing.io_timeout_ms) * MS;
        let silence = if is_silent { timeout + self.rng.between(0, 3 * S) } else { 0 };
        let outcome = if failed || is_lost { Err(PrError::Transport) } else { outcome };
        let ends = if aborts(command) && outcome.is_ok() { self.disks[disk].abort_ends } else { 0 };
        (outcome, ends.saturating_sub(self.now) + silence)
    }

    /// The target executes a command, and the checkers observe its effects.
    pub(super) fn carry_out(
        &mut self,
        nexus: Nexus,
        node: usize,
        disk: usize,
        who: IncarnationId,
        command: &PrCommand,
    ) -> PrOutcome {
        let mut effects = Effects::default();
        let holder = self.disks[disk].target.held().map(|held| held.key);
        let outcome = self.disks[disk].target.execute(nexus, command, &mut effects);
        let index = disk as u8;
        if let Some((_, key)) = effects.registered {
            self.log(|| format!("   disk {disk}: key {key} registered"));
            // A further path may register after a fence. It carries no write then, which I4 verifies.
            if !self.is_idle_path(node, disk, nexus) && self.checker.register_landed(self.now, index, key) {
                self.disks[disk].returned.push(key);
            }
        }
        for (nexus, key) in &effects.removed {
            self.log(|| format!("   disk {disk}: key {key} of nexus {} preempted by n{}", nexus + 1, node + 1));
            self.checker.preempted(self.now, who, index, *key);
            self.counters.keys_removed += 1;
            self.note_preempt_of_paths(disk, *key);
            self.note_fenced_writes(disk, *nexus);
            let DataDisk { target, returned, unseen, cut_off, .. } = &mut self.disks[disk];
            let had_returned = returned.contains(key);
            if had_returned && target.is_lio() && unseen.contains(key) {
                cut_off.extend(target.keys().filter(|later| key.is_earlier_than(*later)));
            }
            // LIO aborts nothing unless the victim held the reservation.
            if effects.aborts && (!self.disks[disk].target.is_lio() || holder == Some(*key)) {
                self.disks[disk].abort_ends =
                    self.disks[disk].abort_ends.max(self.await_writes(*nexus, disk, had_returned));
            } else if self.options.personality.is_nvme() {
                // A frozen machine has its late write there too, and nothing waits for it.
                self.await_writes(*nexus, disk, had_returned);
            }
        }
        self.disks[disk].returned.retain(|key| effects.removed.iter().all(|(_, removed)| removed != key));
        if self.disks[disk].target.held().is_some() {
            self.disks[disk].unguarded = false;
        }
        outcome
    }

    pub(super) fn pr_return(&mut self, ticket: u64) {
        let Some(flight) = self.pr_flights.get(&ticket) else { return };
        let hung = self.disks[flight.disk].paths[flight.node].hung_until;
        if hung > self.now && !flight.answered {
            return self.queue.push(hung, Due::PrReturn(ticket));
        }
        let flight = self.pr_flights.remove(&ticket).expect("just seen");
        if !flight.answered {
            let unplugged = self.disks[flight.disk].paths[flight.node].unplugged;
            let answer = flight.outcome.clone().filter(|_| !unplugged);
            let outcome = answer.unwrap_or(Err(PrError::Transport));
            self.pr_answer(&flight, outcome);
        }
    }

    /// The initiator gives up. The command may be aborted, or executed later nevertheless.
    pub(super) fn pr_timeout(&mut self, ticket: u64) {
        let Some(flight) = self.pr_flights.get_mut(&ticket) else { return };
        if flight.answered {
            return;
        }
        flight.answered = true;
        let abortable = flight.outcome.is_none();
        let copy = PrFlight { outcome: None, landed: 0, held: false, ..flight.clone() };
        if abortable && self.rng.coin() {
            self.pr_flights.remove(&ticket);
        }
        let copy = PrFlight { who: self.machines[copy.node].incarnation_id(), ..copy };
        self.pr_answer(&copy, Err(PrError::Transport));
    }

    /// Answers a command that went through several paths. It was executed no earlier than it was issued.
    pub(super) fn pr_finish(&mut self, ticket: u64, outcome: PrOutcome) {
        if let Some(flight) = self.pr_flights.remove(&ticket) {
            let stranger = self.foreign_key_to_keep(flight.disk, flight.node);
            self.pr_answer(&PrFlight { landed: flight.issued, stranger, ..flight }, outcome);
        }
    }

    fn pr_answer(&mut self, flight: &PrFlight, outcome: PrOutcome) {
        let machine = &mut self.machines[flight.node];
        if machine.boot != flight.boot || machine.node.is_none() {
            return;
        }
        machine.pr_busy[flight.disk] = false;
        let unknown = outcome.as_ref().is_err_and(|error| error.outcome_unknown());
        match flight.command {
            PrCommand::Register { .. } => {
                self.checker.register_returned(flight.who, flight.disk as u8, outcome.is_ok(), unknown);
            }
            PrCommand::Unregister { .. } => {
                self.checker.unregister_returned(flight.who, flight.disk as u8, outcome.is_ok(), unknown);
                self.counters.registrations_renewed += u64::from(outcome.is_ok());
            }
            _ => {}
        }
        // A proof consists of the coordinator's own reads, dated by their execution on the target.
        let mut keys_read = |keys: Vec<PrKey>| {
            let keys = keys.into_iter().filter(|key| Some(*key) != flight.stranger).collect();
            self.checker.keys_read(flight.landed, flight.who, flight.disk as u8, keys);
        };
        match &outcome {
            Ok(PrReply::Keys { keys, .. }) => keys_read(keys.to_vec()),
            Ok(PrReply::Registrants(all)) => keys_read(all.iter().map(|one| one.key).collect()),
            Ok(PrReply::Reservation { held, .. }) => {
                self.checker.reservation_read(flight.landed, flight.who, flight.disk as u8, *held);
            }
            _ => {}
        }
        if let Ok(PrReply::Keys { keys, .. }) = &outcome {
            let own = self.key_of(node_id(flight.node));
            self.disks[flight.disk].unseen.retain(|key| !(key.is_earlier_than(own) && keys.contains(key)));
        }
        if let Err(error) = &outcome {
            self.log(|| format!("n{}: disk {} -> {error:?} for {:?}", flight.node + 1, flight.disk, flight.command));
        }
        self.enqueue(flight.node, flight.boot, Input::PrDone(flight.disk as u8, flight.op, Box::new(outcome)));
        self.pump(flight.node);
    }

    /// A new login: the target drops the commands of the node's earlier session.
    pub(super) fn nexus_lost(&mut self, node: usize) {
        self.pr_flights.retain(|_, flight| flight.node != node);
        self.drop_qdisk_flights(node);
        self.drop_writes(node);
        self.multipath.drop_jobs_of(node);
        for disk in 0..self.disks.len() {
            self.attention(disk, node, Attention::NexusLoss);
        }
    }

    /// Raises a unit attention, which the node receives with its next command.
    pub(super) fn attention(&mut self, disk: usize, node: usize, attention: Attention) {
        self.nexuses_of(node, disk).into_iter().for_each(|nexus| self.disks[disk].target.raise(nexus, attention));
    }

    /// A target loses power.
    pub(super) fn power_cycle(&mut self, disk: usize) {
        // The commands in its queue are lost.
        self.lose_queue(disk);
        let lost = self.disks[disk].target.power_cycle();
        self.log(|| format!("   disk {disk}: power cycle, registrations {}", if lost { "lost" } else { "kept" }));
        if lost {
            self.disks[disk].unguarded = true;
            self.checker.registrations_lost(disk as u8);
        }
    }

    /// A target comes back with an earlier state of its reservations. The keys in it can write again.
    pub fn restore_target(&mut self, disk: usize, state: Unit) {
        self.log(|| format!("   disk {disk}: goes back to the keys {:?}", state.keys().collect::<Vec<_>>()));
        let before: Vec<PrKey> = self.disks[disk].target.keys().collect();
        self.disks[disk].returned.extend(state.keys().filter(|key| !before.contains(key)));
        self.disks[disk].unseen.extend(state.keys().filter(|key| !before.contains(key)));
        self.disks[disk].removable_since = None;
        self.disks[disk].unguarded = state.held().is_none();
        self.checker.target_went_back(disk as u8, &before, &state.keys().collect::<Vec<_>>());
        self.disks[disk].target = state;
    }

    /// Removes a registration.
    pub(super) fn unregister(&mut self, disk: usize, nexus: Nexus) {
        let aptpl = self.options.target_persists;
        let _ = self.tool(disk, nexus, PrCommand::Register { key: PrKey(0), aptpl });
    }

    /// Registers keys of earlier incarnations for some nodes; one of them may hold the reservation.
    pub(super) fn leave_stale_keys(&mut self) {
        let aptpl = self.options.target_persists;
        for disk in 0..self.disks.len() {
            for node in 0..self.machines.len() {
                if self.rng.coin() {
                    let key = PrKey::new(CLUSTER, node_id(node), quorate::base::Incarnation(3));
                    let _ = self.tool(disk, node as Nexus, PrCommand::Register { key, aptpl });
                    let _ = self.tool(disk, node as Nexus, PrCommand::Reserve { key });
                }
            }
        }
    }

    /// Makes one path to a data disk hang, or all.
    pub(super) fn hang_data(&mut self, disk: usize, node: Option<usize>, until: Micros) {
        for path in 0..self.machines.len() {
            if node.is_none_or(|only| only == path) {
                self.hang(Device::Data(disk), path, until);
            }
        }
    }
}
