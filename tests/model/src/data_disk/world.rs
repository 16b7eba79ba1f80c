//! The nodes, the views that they follow, and the target with its queue.

use quorate::scsi::target::Personality;

use super::node::{Command, Drain, Node, Reaction, Registration};
use super::rules::{LATE_WRITE, NEEDLESS_RESET, NO_ACCESS, Rule};
use super::setup::{Setup, View};
use super::target::{Key, Keys, Nexus, Target};
use crate::orderings::Model;
use crate::state::NODES;

/// The events that may still happen. Lost answers are not limited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Budget {
    /// Boots. A node has at most three incarnations.
    pub boots: u8,
    /// Crashes and views without need, together; `None` for any number.
    pub upsets: Option<u8>,
    /// Leaves by request.
    pub leaves: u8,
    /// Keys that come back.
    pub returns: u8,
    /// Releases of the reservation by an operator.
    pub unreserves: u8,
}

/// An event. The first key is the incarnation that acts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// It commits a view with these members.
    Commit(Key, Keys),
    /// It learns of the latest view.
    Follow(Key),
    /// It reads the disk, which lists this key first, and reacts.
    Read(Key, Option<Key>),
    /// The target executes its command, and it gets the answer.
    Execute(Key, Command),
    /// The target executes its PREEMPT, and the answer is lost or comes after the timeout.
    ExecuteUnanswered(Key, Command),
    /// It reads the proof once more, waits for as long as its rules say, and activates the view.
    Activation(Key),
    /// It learns of the activation.
    LearnActivation(Key),
    /// It opens its gate, and writes from now on.
    OpenGate(Key),
    /// It leaves with all its writes answered.
    Leave(Key),
    /// It leaves after its kernel has given up writes.
    LeaveAfterFault(Key),
    /// It loses power.
    Crash(Key),
    /// It boots.
    Boot(Key),
    /// All views are forgotten.
    Forget,
    /// The target lists this evicted key again.
    KeyReturns(Key),
    /// An operator releases the reservation.
    Unreserve,
}

/// The cluster.
#[derive(Clone, Copy, Hash)]
pub struct World {
    setup: Setup,
    budget: Budget,
    nodes: [Node; NODES],
    /// The latest committed view.
    view: Option<View>,
    is_active: bool,
    target: Target,
    /// The incarnations with writes that the target has accepted, and that have not landed.
    queued: Keys,
    /// The incarnations that an active view evicts.
    fenced: Keys,
    /// Those of them whose fence the target or an operator has undone, so that I4 does not apply.
    unfenced: Keys,
    /// The incarnations that are heard to leave, without a disk fault.
    left: Keys,
    has_key_returned: bool,
}

impl World {
    /// All nodes work under an active view. The first one leads it, and the last one holds the reservation.
    pub fn new(setup: Setup, budget: Budget) -> World {
        let key = |node| Key { node, incarnation: 1 };
        let all: Keys = (0..setup.nodes).map(key).collect();
        let mut world = World {
            setup,
            budget: Budget { boots: setup.nodes, ..Budget::default() },
            nodes: std::array::from_fn(|node| Node::new(key(node as u8), node < setup.nodes.into())),
            view: None,
            is_active: false,
            target: Target::new(setup.personality, setup.nexus),
            queued: Keys::NONE,
            fenced: Keys::NONE,
            unfenced: Keys::NONE,
            left: Keys::NONE,
            has_key_returned: false,
        };
        all.iter().for_each(|key| world.target.register(key));
        world.target.reserve(key(setup.nodes - 1));
        let mut steps = vec![Step::Commit(key(0), all)];
        steps.extend(all.iter().skip(1).map(Step::Follow));
        steps.extend(all.iter().flat_map(|key| [Step::Execute(key, Command::Register), Step::Read(key, None)]));
        steps.push(Step::Activation(key(0)));
        steps.extend(all.iter().flat_map(|key| [Step::LearnActivation(key), Step::OpenGate(key)]));
        for key in all.iter().filter(|_| setup.blackout) {
            steps.extend([Step::Crash(key), Step::Boot(Key { incarnation: 2, ..key })]);
        }
        steps.into_iter().for_each(|step| world.take(step).expect("a start without faults"));
        World { budget, ..world }
    }

    fn node(&mut self, key: Key) -> &mut Node {
        &mut self.nodes[usize::from(key.node)]
    }

    fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.is_on)
    }

    /// The running incarnations that the next view may have as members.
    fn admissible(&self) -> Keys {
        self.running().map(|node| node.key).filter(|key| self.view.is_none_or(|view| !view.evicts(*key))).collect()
    }

    /// `register::members_beside_earlier_key`, as this node sees them. Every report is heard at once.
    fn beside_earlier_key(&self, by: Key) -> Keys {
        let members = self.nodes[usize::from(by.node)].view.map_or(Keys::NONE, |view| view.members);
        let applies = self.target.is_lio() && self.setup.has(Rule::EvictBeside);
        let reported = self.running().filter(|node| applies && (node.gate || node.can_write(&self.setup)));
        let is_beside = |key: &Key| self.target.keys.iter().any(|other| other.is_earlier_than(*key));
        reported.map(|node| node.key).filter(|key| *key != by && members.contains(*key)).filter(is_beside).collect()
    }

    /// `Disks::held_by_earlier_key`, on a target where that matters.
    fn is_locked_out(&self, key: Key) -> bool {
        let is_held = self.target.holder.is_some_and(|holder| holder.is_earlier_than(key));
        is_held && self.target.is_lio() && self.setup.nexus == Nexus::Renewed
    }

    /// Would the core commit this view although no message is lost (`agree::poll_plan`)?
    fn is_needed(&self, leader: Key, members: Keys) -> bool {
        let coordinator = self.running().find(|node| node.is_current && node.leads).map(|node| node.key);
        let is_outdated = self.view.is_none_or(|view| {
            view.members != members || self.target.keys.without(members).iter().any(|key| !view.evicts(key))
        });
        let has_turn = match coordinator {
            Some(key) if key == leader => is_outdated,
            Some(key) => self.is_locked_out(key) && !self.is_locked_out(leader),
            None => true,
        };
        has_turn && members == self.admissible().without(self.beside_earlier_key(leader))
    }

    /// `next_view::incarnations`, and the commit.
    fn commit(&mut self, leader: Key, members: Keys) {
        let mut incarnations = self.view.map_or([0; NODES], |base| base.incarnations);
        let is_outsider = |key: &Key| members.iter().all(|member| member.node != key.node);
        for key in members.iter().chain(self.target.keys.iter().filter(is_outsider)) {
            let known = &mut incarnations[usize::from(key.node)];
            *known = key.incarnation.max(*known);
        }
        self.nodes[usize::from(leader.node)].note_missed_writers(self.view.is_some(), &self.target, &self.setup);
        self.nodes.iter_mut().for_each(|node| node.is_current = false);
        (self.view, self.is_active) = (Some(View { members, incarnations }), false);
        self.follow(leader);
        self.node(leader).leads = true;
    }

    /// `transitions::learn`.
    fn follow(&mut self, key: Key) {
        let view = self.view.expect("there is a view to follow");
        let node = &mut self.nodes[usize::from(key.node)];
        if view.evicts(key) {
            return *node = Node::new(key, false);
        }
        if let Some(old) = node.view.replace(view) {
            node.note_evicted_writers(&old, &view, self.left, &self.setup);
        }
        (node.is_current, node.knows_activation, node.leads, node.is_checked) = (true, false, false, false);
    }

    /// `transitions::record_activation`.
    fn learn_activation(&mut self, key: Key) {
        let node = self.node(key);
        (node.knows_activation, node.is_checked, node.drain) = (true, false, Drain::default());
    }

    fn read(&mut self, key: Key, first: Option<Key>) -> Result<Reaction, &'static str> {
        let spared = self.beside_earlier_key(key);
        let node = &mut self.nodes[usize::from(key.node)];
        let reaction = node.read(&self.target, first, spared, &self.setup);
        match reaction {
            Reaction::Nothing => {}
            Reaction::Send(command) => node.command = Some(command),
            // `drain::begin_drain`. A timer that is not due starts anew when it becomes due.
            Reaction::Proven => node.drain.timer = node.drain.timer.or(node.drain.due.then_some(self.queued)),
            Reaction::AccessLost if self.target.may_write(key) => return Err(NEEDLESS_RESET),
            Reaction::AccessLost | Reaction::KeyGone => *node = Node::new(key, false),
        }
        Ok(reaction)
    }

    fn execute(&mut self, key: Key, command: Command, is_answered: bool) {
        let (node, target) = (&mut self.nodes[usize::from(key.node)], &mut self.target);
        node.command = None;
        match command {
            Command::Register => {
                node.registration = Registration::Unverified;
                target.register(key);
            }
            Command::Unregister if target.unregister(key) => {
                node.is_checked = false;
                node.leads &= !node.knows_activation;
            }
            Command::Unregister => node.registration = Registration::Unverified,
            Command::Reserve => _ = target.reserve(key),
            Command::Preempt(victim) => {
                let ends_writes = target.personality == Personality::Spc4 || target.holder == Some(victim);
                if !(target.preempt(key, victim) && is_answered) {
                    return;
                }
                node.drain.due |= !self.setup.has(Rule::WaitWithoutReply);
                if self.setup.uses_abort() {
                    let aborted = &mut node.aborted[usize::from(victim.node)];
                    *aborted = victim.incarnation.max(*aborted);
                    let is_ended = |writer: &Key| ends_writes && target.share_nexus(*writer, victim);
                    self.queued = self.queued.iter().filter(|writer| !is_ended(writer)).collect();
                }
            }
        }
    }

    fn activation(&mut self, key: Key) {
        let node = *self.node(key);
        self.queued = self.queued.without(node.waits_for(&self.setup));
        self.fenced = self.fenced.union(self.view.expect("it leads one").evicted());
        self.is_active = true;
        self.learn_activation(key);
    }

    /// A key is back, or the reservation is gone. The model assumes that this lasts for an audit of every node.
    fn disk_was_opened(&mut self) {
        self.unfenced = self.fenced;
        for node in &mut self.nodes {
            node.note_read(&self.target, &self.setup);
            if let Some(view) = node.view_to_prove() {
                node.note_open_disk(&view, &self.target, &self.setup);
            }
        }
    }

    /// Every machine behind an open gate writes all the time, and its writes land as late as they can.
    fn accept_writes(&mut self) {
        let writers = self.running().filter(|node| node.gate && self.target.may_write(node.key));
        let accepted: Keys = writers.map(|node| node.key).collect();
        self.queued = self.queued.union(accepted);
        for node in &mut self.nodes {
            node.drain.timer = node.drain.timer.map(|before| before.without(accepted).intersection(self.queued));
        }
    }

    fn check(&self) -> Result<(), &'static str> {
        if self.queued.intersection(self.fenced).without(self.unfenced) != Keys::NONE {
            return Err(LATE_WRITE);
        }
        let members = self.admissible().intersection(self.target.keys);
        let is_refused = |node: &&Node| node.gate && members.contains(node.key) && !self.target.may_write(node.key);
        let will_reset = |node: &Node| self.has_key_returned && node.earlier_keys > 0;
        self.running().filter(is_refused).all(will_reset).ok_or(NO_ACCESS)
    }

    fn may_activate(&self, node: &Node) -> bool {
        let Some(view) = node.view.filter(|_| node.leads && node.is_current && !self.is_active) else { return false };
        let acknowledged: Keys = self.running().filter(|node| node.is_current).map(|node| node.key).collect();
        view.members.without(acknowledged) == Keys::NONE && self.clone().read(node.key, None) == Ok(Reaction::Proven)
    }

    /// `gate::permit`, or the handshake of `activation::poll_joins`.
    fn may_open_gate(&self, node: &Node) -> bool {
        let is_answered = self.target.keys.contains(node.key) && self.running().any(|it| it.is_current && it.leads);
        let is_ready = node.is_current && node.knows_activation && node.can_write(&self.setup);
        !node.gate && is_ready && (node.leads || is_answered)
    }

    fn may_return(&self, key: Key) -> bool {
        let owner = &self.nodes[usize::from(key.node)];
        let is_preempted = self.running().any(|node| node.command == Some(Command::Preempt(key)));
        let races = owner.is_on && key.is_earlier_than(owner.key) && (!owner.gate || is_preempted);
        self.target.key_of(key).is_none()
            && !(races && self.target.is_lio() && self.setup.has(Rule::NoReturnDuringJoin))
    }

    fn steps_of(&self, node: &Node, steps: &mut Vec<Step>) {
        let (key, admissible, may_upset) = (node.key, self.admissible(), self.budget.upsets != Some(0));
        let mut offer = |possible: bool, step| steps.extend(possible.then_some(step));
        offer(!node.is_current && self.view.is_some(), Step::Follow(key));
        offer(node.is_current && self.is_active && !node.knows_activation, Step::LearnActivation(key));
        offer(self.may_open_gate(node), Step::OpenGate(key));
        if let Some(command) = node.command {
            offer(true, Step::Execute(key, command));
            offer(matches!(command, Command::Preempt(_)), Step::ExecuteUnanswered(key, command));
        } else {
            offer(true, Step::Read(key, None));
            let strangers = node.view.filter(|_| node.leads).map(|view| self.target.keys.without(view.members));
            strangers.unwrap_or_default().iter().skip(1).for_each(|first| offer(true, Step::Read(key, Some(first))));
            offer(self.may_activate(node), Step::Activation(key));
        }
        for nodes in (0..1_u8 << self.setup.nodes).filter(|nodes| nodes & 1 << key.node != 0) {
            let members: Keys = admissible.iter().filter(|member| nodes & 1 << member.node != 0).collect();
            let is_possible = members.iter().count() == nodes.count_ones() as usize;
            offer(is_possible && (may_upset || self.is_needed(key, members)), Step::Commit(key, members));
        }
        let may_leave = self.budget.leaves > 0 && node.gate && node.knows_activation;
        offer(may_leave, Step::Leave(key));
        offer(may_leave, Step::LeaveAfterFault(key));
        offer(may_upset, Step::Crash(key));
    }

    fn apply(&mut self, step: Step) -> Result<(), &'static str> {
        if matches!(step, Step::Commit(..) | Step::Crash(_)) && self.is_fault(step) {
            self.budget.upsets = self.budget.upsets.map(|upsets| upsets - 1);
        }
        match step {
            Step::Commit(leader, members) => self.commit(leader, members),
            Step::Follow(key) => self.follow(key),
            Step::Read(key, first) => _ = self.read(key, first)?,
            Step::Execute(key, command) => self.execute(key, command, true),
            Step::ExecuteUnanswered(key, command) => self.execute(key, command, false),
            Step::Activation(key) => {
                self.read(key, None)?;
                self.activation(key);
            }
            Step::LearnActivation(key) => self.learn_activation(key),
            Step::OpenGate(key) => self.node(key).gate = true,
            Step::Leave(key) | Step::LeaveAfterFault(key) => {
                self.budget.leaves -= 1;
                if step == Step::Leave(key) {
                    self.queued.remove(key);
                }
                if step == Step::Leave(key) || !self.setup.has(Rule::NoteFaultyLeaver) {
                    self.left.insert(key);
                }
                *self.node(key) = Node::new(key, false);
            }
            Step::Crash(key) => *self.node(key) = Node::new(key, false),
            Step::Boot(key) => {
                self.budget.boots -= 1;
                self.left = self.left.iter().filter(|left| left.node != key.node).collect();
                *self.node(key) = Node::new(key, true);
            }
            Step::Forget => {
                // The running incarnations have never written, and the new history may admit them.
                self.fenced = self.fenced.without(self.running().map(|node| node.key).collect());
                (self.view, self.is_active) = (None, false);
            }
            Step::KeyReturns(key) => {
                self.budget.returns -= 1;
                self.has_key_returned = true;
                self.target.register(key);
                self.disk_was_opened();
            }
            Step::Unreserve => {
                self.budget.unreserves -= 1;
                self.target.holder = None;
                self.disk_was_opened();
            }
        }
        self.accept_writes();
        self.check()
    }
}

impl Model for World {
    type Bounds = ();
    type Step = Step;

    const IS_SMALL: bool = true;

    fn steps(&self, _: &()) -> Vec<Step> {
        let mut steps = Vec::with_capacity(32);
        for node in &self.nodes[..self.setup.nodes.into()] {
            if node.is_on {
                self.steps_of(node, &mut steps);
            } else if self.budget.boots > 0 && node.key.incarnation < 3 {
                steps.push(Step::Boot(Key { incarnation: node.key.incarnation + 1, ..node.key }));
            }
        }
        if self.setup.forgets && self.running().all(|node| node.view.is_none()) {
            steps.push(Step::Forget);
        }
        if let Some(view) = self.view.filter(|_| self.budget.returns > 0) {
            steps.extend(view.evicted().iter().filter(|key| self.may_return(*key)).map(Step::KeyReturns));
        }
        if self.budget.unreserves > 0 && self.target.holder.is_some() {
            steps.push(Step::Unreserve);
        }
        steps
    }

    fn take(&mut self, step: Step) -> Result<(), String> {
        Ok(self.apply(step)?)
    }

    fn is_fault(&self, step: Step) -> bool {
        match step {
            Step::Commit(leader, members) => !self.is_needed(leader, members),
            Step::Leave(_) | Step::LeaveAfterFault(_) | Step::Crash(_) | Step::KeyReturns(_) | Step::Unreserve => true,
            _ => false,
        }
    }

    /// All running nodes write, and the disk has no other key. A node that is alone on LIO cannot remove its own
    /// earlier key if that holds the reservation (docs/internals/targets.md).
    fn is_good(&self) -> bool {
        let running: Keys = self.running().map(|node| node.key).collect();
        let works = |node: &Node| node.gate && node.is_current && self.target.may_write(node.key);
        running.iter().all(|key| self.is_locked_out(key))
            || (self.is_active && self.running().all(works) && self.target.keys == running)
    }
}
