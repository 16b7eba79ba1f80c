//! Deviations at numbered outputs, for the exploration. Outputs are numbered over all nodes in the order in which they
//! occur. The world can be stopped at each of them, cloned, and continued with a deviation.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem::discriminant;

use quorate::base::NodeSet;
use quorate::cluster::Action;
use quorate::scsi::PrCommand;
use quorate::wire::{Heartbeat, Message};

use super::deviate::Wait;
use super::machine::{Power, Todo};
use super::{Due, World};
use crate::explore::kinds::{Kind, Output, Place};
use crate::queue::{MS, Micros};
use crate::rng::Rng;

/// Further repetitions of a message to the same node are not counted as outputs.
const REPEATS_COUNTED: u8 = 2;

/// Reads of a data disk that follow each other faster than this are not part of the audit.
const AUDIT_GAP: Micros = 450 * MS;

/// Previous outputs of one node, by which new ones are recognized.
#[derive(Debug, Clone, Default)]
struct Sent {
    heartbeats: HashMap<NodeSet, Heartbeat>,
    messages: HashMap<u64, u8>,
    slot: Option<u64>,
    slot_is_new: bool,
    reads: HashMap<(u8, PrCommand), Micros>,
    /// The boot and the number under which the first waiting action was counted already.
    counted: Option<(u32, u32)>,
}

/// The state of an explored run.
#[derive(Debug, Clone)]
pub(super) struct Placing {
    /// Outputs are being counted.
    counting: bool,
    /// The number of the next output.
    next: u32,
    /// Stop before this output.
    stop_at: Option<u32>,
    /// The node and the output before which the world is stopped.
    stopped: Option<(usize, Stop)>,
    plan: Vec<Place>,
    sent: Vec<Sent>,
    /// Perform the next action without checking for a deviation.
    pub(super) free: bool,
    /// Links that are cut independently of the deviations, as sender and receiver.
    pub(super) parted: Vec<(usize, usize)>,
    /// Continuations that wait until the other nodes activate a newer view.
    pub(super) waits: Vec<Wait>,
    /// Commands whose reply is replaced by an error: node, boot, operation.
    pub(super) spoiled: Vec<(usize, u32, u64)>,
    /// Commands that stay in flight after their issuer's timeout.
    pub(super) hung: Vec<u64>,
    /// A placed deviation has effects until this time.
    pub(super) busy_until: Micros,
    /// When the last deviation was placed, or the last output was controlled.
    pub(super) placed_at: Micros,
    /// A hash of all outputs in their order, without their times.
    story: u64,
}

/// The output before which the world is stopped.
pub type Stop = (u32, Output);

impl World {
    /// Makes this an explored run, in which outputs can be counted. All latencies depend only on the moment at which an
    /// event occurs, so that a deviation changes nothing but its own consequences.
    pub fn explored(mut self) -> World {
        self.placing = Some(Box::new(Placing {
            counting: false,
            next: 0,
            stop_at: None,
            stopped: None,
            plan: Vec::new(),
            sent: vec![Sent::default(); self.machines.len()],
            free: false,
            parted: Vec::new(),
            waits: Vec::new(),
            spoiled: Vec::new(),
            hung: Vec::new(),
            busy_until: 0,
            placed_at: 0,
            story: 0,
        }));
        self
    }

    pub(super) fn books(&mut self) -> &mut Placing {
        self.placing.as_mut().expect("only called in an explored run")
    }

    /// Starts counting outputs.
    pub fn count_outputs(&mut self) {
        let now = self.now;
        let books = self.books();
        books.counting = true;
        books.placed_at = now;
    }

    /// Stops counting outputs.
    pub fn stop_counting(&mut self) {
        self.books().counting = false;
    }

    /// Schedules these deviations.
    pub fn place(&mut self, places: &[Place]) {
        self.books().plan.extend(places);
    }

    /// Continues, and stops just before output number `point`.
    pub fn stop_at(&mut self, point: u32) {
        self.books().stop_at = Some(point);
        self.release(None);
    }

    /// The output before which the world is stopped.
    pub fn stopped_at(&self) -> Option<Stop> {
        self.placing.as_ref()?.stopped.map(|(_, at)| at)
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.placing.as_ref().is_some_and(|books| books.stopped.is_some())
    }

    /// Continues from the output, with or without a deviation, and on request stops at the next one.
    pub fn go_on(&mut self, kind: Option<Kind>, stop_again: bool) {
        let next = self.stopped_at().map(|(point, _)| point + 1);
        self.books().stop_at = next.filter(|_| stop_again);
        self.release(kind);
    }

    fn release(&mut self, kind: Option<Kind>) {
        let books = self.books();
        let Some((node, (point, _))) = books.stopped.take() else { return };
        books.plan.extend(kind.map(|kind| Place { point, kind }));
        self.machines[node].power = Power::On;
        self.pump(node);
    }

    /// L1: all nodes must have recovered by now.
    pub fn check_liveness(&mut self) {
        if !self.converged() && !self.waits_for_operator() {
            let text = self.describe_divergence();
            self.checker.fail("L1", self.now, text);
        }
    }

    /// The hash of all outputs in their order, without their times.
    pub fn story_hash(&self) -> u64 {
        self.placing.as_ref().map_or(0, |books| books.story)
    }

    /// Whether no placed deviation has pending effects.
    pub fn is_quiet(&self) -> bool {
        self.placing.as_ref().is_none_or(|books| books.waits.is_empty() && books.busy_until <= self.now)
    }

    /// When the last deviation was placed.
    pub fn placed_at(&self) -> Micros {
        self.placing.as_ref().map_or(0, |books| books.placed_at)
    }

    /// Reseeds the random numbers for an event from its time and kind, so that they do not depend on previous draws.
    pub(super) fn reseed_for_event(&mut self, due: &Due) {
        let Some(books) = &self.placing else { return };
        let hung = matches!(due, Due::PrTimeout(ticket) if books.hung.contains(ticket));
        self.cast(discriminant(due));
        // The issuer's timeout aborts a command or leaves it in flight; a hung command must stay in flight.
        while hung && self.rng.clone().coin() {
            self.rng.bits();
        }
    }

    fn cast(&mut self, what: impl Hash) {
        let mut hasher = DefaultHasher::new();
        (self.options.seed, self.now, what).hash(&mut hasher);
        self.rng = Rng::new(hasher.finish());
    }

    /// Checks an action for a deviation before it is performed. Returns `None` if the action has been dealt with.
    pub(super) fn placed(&mut self, node: usize, todo: Todo) -> Option<Todo> {
        let Some(books) = &mut self.placing else { return Some(todo) };
        if std::mem::take(&mut books.free) {
            return Some(todo);
        }
        self.wake_waiting();
        let todo = self.first_receiver(node, todo);
        self.cast((node, discriminant(&todo.action), receivers(&todo.action)));
        let boot = self.machines[node].boot;
        let counted = self.books().sent[node].counted.take();
        let point = match counted.filter(|(when, _)| *when == boot) {
            Some((_, point)) => point,
            None => {
                let Some(output) = self.output_of(node, &todo.action) else { return Some(todo) };
                let point = self.count(node, output, &todo.action);
                if self.books().stop_at == Some(point) {
                    self.put_back(node, point, todo);
                    self.books().stopped = Some((node, (point, output)));
                    let (since, number) = (self.now, self.machines[node].pauses);
                    self.machines[node].power = Power::Paused { since, number, clock_runs: true };
                    return None;
                }
                point
            }
        };
        let plan = &mut self.books().plan;
        let Some(index) = plan.iter().position(|place| place.point == point) else { return Some(todo) };
        let kind = plan.remove(index).kind;
        self.books().placed_at = self.now;
        self.log(|| format!("*** output {point}: {kind}"));
        self.deviate(node, todo, point, kind);
        None
    }

    /// Puts the action back into the queue of its machine, marked as counted.
    pub(super) fn put_back(&mut self, node: usize, point: u32, todo: Todo) {
        let boot = self.machines[node].boot;
        self.machines[node].todo.push_front(todo);
        self.books().sent[node].counted = Some((boot, point));
    }

    /// A message to several nodes counts as several outputs.
    fn first_receiver(&mut self, node: usize, todo: Todo) -> Todo {
        let Action::Send { to, message } = todo.action else { return todo };
        let Some(first) = to.first() else { return todo };
        let rest = to.without(NodeSet::of(first));
        if !rest.is_empty() {
            let action = Action::Send { to: rest, message };
            self.machines[node].todo.push_front(Todo { action, checked: todo.checked });
        }
        Todo { action: Action::Send { to: NodeSet::of(first), message }, checked: todo.checked }
    }

    fn count(&mut self, node: usize, output: Output, action: &Action) -> u32 {
        let mut hasher = DefaultHasher::new();
        let books = self.placing.as_mut().expect("asked before");
        (books.story, node, output).hash(&mut hasher);
        match action {
            Action::Send { message: Message::Commit { phase, .. }, to } => (phase, to).hash(&mut hasher),
            Action::Send { message, to } => (discriminant(message), to).hash(&mut hasher),
            Action::Pr { command, .. } => discriminant(command).hash(&mut hasher),
            Action::SelfFence(why) => discriminant(why).hash(&mut hasher),
            _ => {}
        }
        books.story = hasher.finish();
        let point = books.next;
        books.next += 1;
        self.log(|| format!("n{}: output {point}: {}", node + 1, brief(action)));
        point
    }

    /// The kind of protocol output that this action is, if it is one.
    fn output_of(&mut self, node: usize, action: &Action) -> Option<Output> {
        let (now, settled) = (self.now, self.is_settled(node, action));
        let books = self.books();
        let sent = &mut books.sent[node];
        let output = match action {
            Action::Send { to, message: Message::Heartbeat(heartbeat) } => {
                let plain = Heartbeat { number: 0, echo: 0, ..*heartbeat };
                (sent.heartbeats.insert(*to, plain) != Some(plain)).then_some(Output::Frame)
            }
            Action::Send { message: Message::ShortHeartbeat { .. }, .. } => None,
            Action::Send { to, message } => {
                let times = sent.messages.entry(hash((to, message))).or_default();
                *times = times.saturating_add(1);
                (*times <= REPEATS_COUNTED).then_some(Output::Frame)
            }
            Action::QdiskWrite { slot, .. } => {
                let digest = hash((slot.incarnation, slot.promised, slot.accepted, slot.phase, slot.flags));
                sent.slot_is_new = sent.slot.replace(digest) != Some(digest);
                sent.slot_is_new.then_some(Output::SlotWrite)
            }
            Action::QdiskRead { .. } => sent.slot_is_new.then_some(Output::QdiskRead),
            Action::QdiskRepair { .. } => Some(Output::Repair),
            Action::Pr { disk, command: command @ (PrCommand::ReadKeys | PrCommand::ReadReservation), .. } => {
                let last = sent.reads.insert((*disk, *command), now);
                let audit = settled && last.is_some_and(|last| now >= last + AUDIT_GAP);
                (!audit).then_some(Output::Pr)
            }
            Action::Pr { .. } => Some(Output::Pr),
            // A flush changes nothing. The directed scenarios delay it, and let it fail.
            Action::Flush { .. } | Action::EndSessions { .. } => None,
            Action::Lockspace { .. } | Action::Disconnect { .. } => Some(Output::Lockspace),
            Action::OpenGate { .. } => Some(Output::Gate),
            // Explored worlds have no services.
            Action::Resource { .. } => None,
            Action::SelfFence(_) | Action::Left(_) => Some(Output::Reset),
        };
        // Messages into a cut link have no effect.
        let is_cut_off = |to: &NodeSet| to.iter().all(|to| books.parted.contains(&(node, to.index())));
        match action {
            Action::Send { to, .. } if is_cut_off(to) => None,
            _ => output.filter(|_| books.counting),
        }
    }

    /// Whether the gate is open under an active view, so that reads of a data disk may belong to the audit.
    fn is_settled(&self, node: usize, action: &Action) -> bool {
        use quorate::cluster::status::Stage;
        matches!(action, Action::Pr { .. })
            && self.machines[node].gate_open
            && self.status(node).is_some_and(|status| status.stage == Stage::Active)
    }
}

fn hash(what: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    what.hash(&mut hasher);
    hasher.finish()
}

fn receivers(action: &Action) -> NodeSet {
    match action {
        Action::Send { to, .. } => *to,
        _ => NodeSet::EMPTY,
    }
}

fn brief(action: &Action) -> String {
    match action {
        Action::Send { to, message: Message::Heartbeat(_) } => format!("new heartbeat to {to}"),
        Action::Send { to, message } => format!("to {to}: {}", super::net::brief(message)),
        Action::QdiskWrite { slot, .. } => format!("slot, promised {}", slot.promised),
        Action::QdiskRead { .. } => "reads the qdisk".to_string(),
        Action::QdiskRepair { .. } => "repairs the qdisk".to_string(),
        Action::Resource { operation, .. } => format!("{operation:?} of a resource"),
        Action::Pr { disk, command, .. } => format!("disk {disk} <- {command:?}"),
        Action::EndSessions { .. } => "login".into(),
        Action::Flush { disk, .. } => format!("disk {disk} <- flush"),
        Action::Lockspace { name, command, .. } => format!("lockspace {name}: {}", super::kernel::brief(command)),
        Action::Disconnect { cluster, .. } => format!("kernel: connections only to {cluster}"),
        Action::OpenGate { view } => format!("gate opens under {view}"),
        Action::SelfFence(why) => format!("fences itself: {why:?}"),
        Action::Left(view) => format!("left by {view}"),
    }
}
