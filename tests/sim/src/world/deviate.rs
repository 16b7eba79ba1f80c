//! Carries out the deviations of an explored run.

use quorate::base::NodeId;
use quorate::cluster::Action;
use quorate::cluster::event::Op;
use quorate::disk::DiskError;
use quorate::scsi::{PrCommand, PrError};

use super::machine::{Input, Power, Todo};
use super::{Due, World, node_id};
use crate::explore::kinds::Kind;
use crate::queue::{MS, Micros, S};

/// A late frame arrives after its sender has been suspected and a new view was made.
const LATE: Micros = 2_500 * MS;
/// Longer than the issuer waits (`io_timeout_ms` is 5 s).
const HANG: Micros = 7 * S;
/// A pause ends when the other nodes have activated a newer view, or after this time.
const PAUSE_MAX: Micros = 8 * S;
/// A boot that completes before the other nodes suspect the failure.
const QUICK_BOOT: Micros = 700 * MS;
/// A boot that completes after the cluster has settled.
const LATE_BOOT: Micros = 9 * S;
/// The delay of an error.
const ANSWER: Micros = 2 * MS;

/// A continuation that waits until the other nodes have activated a view, or until its timeout.
#[derive(Debug, Clone)]
pub(super) struct Wait {
    node: usize,
    /// The number of activations so far.
    activations: usize,
    then: Then,
}

#[derive(Debug, Clone)]
enum Then {
    /// End the pause with this number.
    Resume(u64),
    /// Let the held commands of the node land.
    LetGo,
}

/// A scheduled later part of a deviation.
#[derive(Debug, Clone)]
pub(super) enum Later {
    /// A reply arrives.
    Answer { node: usize, boot: u32, input: Input },
    /// Held commands land.
    LetGo(usize),
    /// A machine is powered on.
    PowerOn(usize),
    /// Cut links work again.
    Rejoin,
}

impl World {
    /// Performs the action with this deviation.
    pub(super) fn deviate(&mut self, node: usize, todo: Todo, point: u32, kind: Kind) {
        match kind {
            Kind::Lost => self.with_links_cut(node, |world| world.just_do(node, todo)),
            Kind::Late => {
                let usual = (self.options.delay_min, self.options.delay_max);
                (self.options.delay_min, self.options.delay_max) = (LATE, LATE);
                self.just_do(node, todo);
                (self.options.delay_min, self.options.delay_max) = usual;
                self.extend_busy(LATE + 100 * MS);
            }
            Kind::Twice => {
                self.options.duplicate = 1_000_000;
                self.just_do(node, todo);
                self.options.duplicate = 0;
            }
            Kind::Failed => self.fail_after(node, todo),
            Kind::Refused => self.refuse(node, todo),
            Kind::Torn => {
                if let Action::QdiskWrite { slot, .. } = &todo.action {
                    self.tear_slot_write(node, slot);
                }
                self.refuse(node, todo);
            }
            Kind::Hung => self.hang_one(node, todo),
            Kind::Orphan => {
                self.issue_held(node, todo);
                self.extend_busy(LATE_BOOT);
                let later = self.now + PAUSE_MAX;
                self.queue.push(later, Due::Placed(Later::LetGo(node)));
                self.wait_for_activation(node, Then::LetGo);
                self.die(node, LATE_BOOT);
            }
            Kind::Pause | Kind::PauseRunning | Kind::PauseStale => {
                let checked = todo.checked || kind == Kind::PauseRunning;
                self.put_back(node, point, Todo { checked, ..todo });
                self.pause_machine(node, kind != Kind::Pause);
            }
            Kind::PauseAfter | Kind::PauseAfterRunning => {
                self.just_do(node, todo);
                self.pause_machine(node, kind == Kind::PauseAfterRunning);
            }
            Kind::Crash => self.die(node, QUICK_BOOT),
            Kind::CrashLong => self.die(node, LATE_BOOT),
            Kind::CrashAfter | Kind::CrashAfterLong => {
                self.just_do(node, todo);
                self.die(node, if kind == Kind::CrashAfter { QUICK_BOOT } else { LATE_BOOT });
            }
            Kind::TargetReset => {
                self.power_cycle(0);
                self.just_do(node, todo);
                self.extend_busy(2 * S);
            }
            Kind::Wipe => {
                self.wipe_qdisk();
                self.just_do(node, todo);
                self.extend_busy(2 * S);
            }
        }
    }

    fn just_do(&mut self, node: usize, todo: Todo) {
        self.books().free = true;
        self.act(node, todo);
    }

    pub(super) fn extend_busy(&mut self, length: Micros) {
        let until = self.now + length;
        let books = self.books();
        books.busy_until = books.busy_until.max(until);
    }

    fn with_links_cut(&mut self, node: usize, act: impl FnOnce(&mut World)) {
        let others: Vec<NodeId> = (0..self.machines.len()).filter(|&other| other != node).map(node_id).collect();
        self.cut(&[node_id(node)], &others, true);
        act(self);
        for other in others {
            if !self.books().parted.contains(&(node, other.index())) {
                self.cut(&[node_id(node)], &[other], false);
            }
        }
    }

    /// Cuts a node off from the network for a while.
    pub fn part(&mut self, node: NodeId, length: Micros) {
        let others: Vec<NodeId> = (0..self.machines.len()).map(node_id).filter(|&other| other != node).collect();
        self.cut(&[node], &others, true);
        let pairs = others.iter().flat_map(|other| [(node.index(), other.index()), (other.index(), node.index())]);
        self.books().parted = pairs.collect();
        let at = self.now + length;
        self.queue.push(at, Due::Placed(Later::Rejoin));
        self.extend_busy(length);
        self.log(|| format!("*** n{node} is cut off"));
    }

    /// The command is executed, but returns an error.
    fn fail_after(&mut self, node: usize, todo: Todo) {
        match &todo.action {
            Action::QdiskWrite { op, .. } | Action::QdiskRepair { op, .. } | Action::QdiskRead { op, .. } => {
                let (op, boot) = (*op, self.machines[node].boot);
                self.books().spoiled.push((node, boot, op));
            }
            Action::Pr { command, .. } => {
                let command = *command;
                self.lose_answer(node_id(node), move |other| *other == command);
            }
            _ => {}
        }
        self.just_do(node, todo);
    }

    /// Whether the reply to this command is replaced by an error, whatever its result.
    pub(super) fn spoils(&mut self, node: usize, boot: u32, op: Op) -> bool {
        let Some(books) = &mut self.placing else { return false };
        let position = books.spoiled.iter().position(|spoiled| *spoiled == (node, boot, op));
        position.map(|position| books.spoiled.remove(position)).is_some()
    }

    /// The command does not reach the disk and returns an error.
    fn refuse(&mut self, node: usize, todo: Todo) {
        let boot = self.machines[node].boot;
        let input = match todo.action {
            Action::QdiskWrite { op, .. } | Action::QdiskRepair { op, .. } => {
                Input::QdiskWritten(op, Err(DiskError::Io))
            }
            Action::QdiskRead { op, .. } => Input::QdiskRead(op, Err(DiskError::Io)),
            Action::Pr { disk, op, command, .. } => {
                if let PrCommand::Register { key, .. } = command {
                    let who = self.machines[node].incarnation_id();
                    self.checker.register_sent(self.now, who, disk, key);
                    self.checker.register_returned(who, disk, false, true);
                }
                Input::PrDone(disk, op, Box::new(Err(PrError::Transport)))
            }
            _ => return self.just_do(node, todo),
        };
        let at = self.now + ANSWER;
        self.queue.push(at, Due::Placed(Later::Answer { node, boot, input }));
    }

    /// The command hangs longer than its issuer waits.
    fn hang_one(&mut self, node: usize, todo: Todo) {
        self.extend_busy(HANG + 100 * MS);
        let until = self.now + HANG;
        if let Action::Pr { .. } = todo.action {
            let ticket = self.issue_held(node, todo);
            let patience = u64::from(self.settings.timing.io_timeout_ms) * MS;
            self.books().hung.push(ticket);
            self.queue.push(self.now + patience, Due::PrTimeout(ticket));
            self.queue.push(until, Due::Placed(Later::LetGo(node)));
        } else {
            self.hang_qdisk(node_id(node), until);
            self.just_do(node, todo);
        }
    }

    fn issue_held(&mut self, node: usize, todo: Todo) -> u64 {
        self.hold(node_id(node), |_| true);
        self.just_do(node, todo);
        self.hooks.pop();
        self.ticket
    }

    fn pause_machine(&mut self, node: usize, clock_runs: bool) {
        self.pause_for(node, Some(PAUSE_MAX), clock_runs);
        if matches!(self.machines[node].power, Power::Paused { .. }) {
            let pause = self.machines[node].pauses;
            self.wait_for_activation(node, Then::Resume(pause));
        }
    }

    fn die(&mut self, node: usize, boots_after: Micros) {
        self.machines[node].stays_off = true;
        self.kill(node, "crash");
        let at = self.now + boots_after;
        self.queue.push(at, Due::Placed(Later::PowerOn(node)));
        self.extend_busy(boots_after);
    }

    fn wait_for_activation(&mut self, node: usize, then: Then) {
        let activations = self.checker.active().count();
        self.books().waits.push(Wait { node, activations, then });
    }

    /// Called before each action: wakes those that wait for an activation that has happened since.
    pub(super) fn wake_waiting(&mut self) {
        if self.books().waits.is_empty() {
            return;
        }
        let soon = self.now + MS;
        let mut waits = std::mem::take(&mut self.books().waits);
        waits.retain(|wait| {
            let mut news = self.checker.active().skip(wait.activations);
            let newer = news.any(|known| known.view.coordinator() != Some(node_id(wait.node)));
            match wait.then {
                // The pause or the power cut has ended already.
                Then::Resume(pause) if self.machines[wait.node].pauses != pause => return false,
                Then::Resume(_) if !matches!(self.machines[wait.node].power, Power::Paused { .. }) => return false,
                _ if !newer => return true,
                Then::Resume(pause) => self.queue.push(soon, Due::Resume { node: wait.node, pause }),
                Then::LetGo => self.queue.push(soon, Due::Placed(Later::LetGo(wait.node))),
            }
            false
        });
        self.books().waits = waits;
    }

    /// Performs a scheduled later part of a deviation.
    pub(super) fn later(&mut self, later: Later) {
        match later {
            Later::Answer { node, boot, input } => self.give(node, boot, input),
            Later::LetGo(node) => {
                let gone = |wait: &Wait| wait.node == node && matches!(wait.then, Then::LetGo);
                self.books().waits.retain(|wait| !gone(wait));
                self.release_commands(node);
            }
            Later::PowerOn(node) => {
                let machine = &mut self.machines[node];
                machine.stays_off = false;
                let boot = machine.boot;
                self.boot(node, boot);
            }
            Later::Rejoin => {
                let parted = std::mem::take(&mut self.books().parted);
                for (from, to) in parted {
                    self.cut(&[node_id(from)], &[node_id(to)], false);
                }
                self.log(|| "*** all links work again".to_string());
            }
        }
    }
}
