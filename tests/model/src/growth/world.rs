//! The states and steps. Incarnations have no numbers: all that is left of earlier ones is called old.

use super::{LATE_WRITE, NO_ACCESS, Rule, Setup, UNFENCED_USE};
use crate::orderings::Model;
use crate::state::NODES;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Role {
    #[default]
    Absent,
    Pending,
    Active,
    Dropped,
}

/// The incarnation to which a key or a command belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Age {
    Present,
    Old,
}

/// The progress of a node on the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Trial {
    #[default]
    Untried,
    /// A read has not listed its key.
    Blank,
    /// A later read of the other disk has.
    Witnessed,
    /// It waits for an answer.
    Sent,
    Registered,
}

/// A machine, and all that it has on its way. The target knows it by its session, which outlasts an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Node {
    is_member: bool,
    is_off: bool,
    has_left: bool,
    /// The role as it knows it, and whether it knows the latest change.
    role: Role,
    is_current: bool,
    trial: Trial,
    /// The kernel has assembled the disk.
    uses: bool,
    has_withdrawn: bool,
    has_unanswered_register: bool,
    has_disk_fault: bool,
    /// It is in `DiskChanges::registering`.
    is_recorded: bool,
    register: Option<Age>,
    unregister: bool,
    write: Option<Age>,
    /// Its key on the disk.
    key: Option<Age>,
}

/// A cluster, and the disk.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct World {
    setup: Setup,
    nodes: [Node; NODES],
    role: Role,
    holder: Option<usize>,
    /// The disk was given up, so its contents are nobody's until it is active again.
    is_given_up: bool,
    /// It has accepted a write of an evicted incarnation, which has not landed yet.
    has_queued_write: bool,
}

/// An event. The number is the index of a node.
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs)] // `World::steps` says when each can happen
pub enum Step {
    Add,
    Activate,
    Remove,
    /// The disk is dead. A node may be evicted by the same view, and then keeps its key.
    Drop(Option<usize>),
    /// An operator removes all keys from a disk that is not configured.
    Clear,
    Evict(usize),
    Learn(usize),
    PowerOff(usize),
    Boot(usize),
    Leave(usize),
    Restart(usize),
    ConfirmOff(usize),
    ReadNewDisk(usize),
    ReadOtherDisk(usize),
    Register(usize),
    RegisterLands(usize),
    Unregister(usize),
    UnregisterLands(usize),
    Answer(usize),
    LoseAnswer(usize),
    Preempt(usize),
    Withdraw(usize),
    CutOff(usize),
    Write(usize),
    GiveUpWrite(usize),
    WriteArrives(usize),
}

impl World {
    /// All nodes are members, and the disk is not configured.
    pub fn new(setup: Setup) -> World {
        let member = Node { is_member: true, is_current: true, ..Node::default() };
        let nodes = std::array::from_fn(|index| if index < setup.nodes { member } else { Node::default() });
        World { setup, nodes, role: Role::Absent, holder: None, is_given_up: false, has_queued_write: false }
    }

    fn has(&self, rule: Rule) -> bool {
        self.setup.without != Some(rule)
    }

    fn all(&self) -> impl Iterator<Item = &Node> {
        self.nodes[..self.setup.nodes].iter()
    }

    fn members(&self) -> impl Iterator<Item = &Node> {
        self.all().filter(|node| node.is_member)
    }

    fn registered_member(&self) -> Option<usize> {
        self.all().position(|node| node.is_member && node.key == Some(Age::Present))
    }

    fn is_stranger(node: &Node, age: Option<Age>) -> bool {
        age.is_some_and(|age| age == Age::Old || !node.is_member)
    }

    /// `DiskReport::settled`.
    fn has_settled(node: &Node) -> bool {
        let is_done = node.trial == Trial::Registered || (node.role != Role::Pending && node.trial != Trial::Sent);
        node.is_member && node.is_current && !node.is_off && is_done && !node.has_unanswered_register
    }

    fn may_activate(&self) -> bool {
        let is_ready = |node: &Node| World::has_settled(node) && node.key == Some(Age::Present);
        let is_awaited = |node: &Node| node.is_recorded && !node.is_member;
        let are_ready = if self.has(Rule::AllReady) { self.members().all(is_ready) } else { self.holder.is_some() };
        self.role == Role::Pending
            && are_ready
            && !(self.has(Rule::NoStrangers) && self.all().any(|node| World::is_stranger(node, node.key)))
            && !(self.has(Rule::AwaitRegisters) && self.all().any(is_awaited))
    }

    /// Have all members but this one withdrawn the active disk?
    fn is_withdrawn(&self, rule: Rule, except: Option<usize>) -> bool {
        let is_done = |(index, node): (usize, &Node)| !node.is_member || node.has_withdrawn || Some(index) == except;
        self.role == Role::Active && (!self.has(rule) || self.all().enumerate().all(is_done))
    }

    fn steps_of(&self, index: usize) -> impl Iterator<Item = Step> {
        let node = &self.nodes[index];
        let suffers = index == 0 || self.setup.nodes == 2;
        let runs = !node.is_off && !node.has_left;
        let tries = runs && node.role == Role::Pending && !node.has_unanswered_register;
        let is_idle = node.register.is_none() && !node.unregister;
        let may_go = suffers && node.is_member && self.members().count() > 1;
        let may_free = self.holder != Some(index) || !self.has(Rule::HolderLast) || self.all().all(|it| it.is_member);
        let may_restart = !(node.has_disk_fault && self.has(Rule::RebootAfterFault))
            && !((node.has_unanswered_register || node.trial == Trial::Sent) && self.has(Rule::RebootAfterRegister));
        let is_flushed = node.write.is_none() || node.has_disk_fault;
        // Another member may have extended a shared volume onto the active disk.
        let may_write = node.uses || (self.role == Role::Active && !node.has_withdrawn);
        let can_preempt = self.members().any(|it| it.trial == Trial::Registered && it.role == Role::Pending);
        let steps = [
            (Step::Evict(index), may_go),
            (Step::Drop(Some(index)), may_go && self.is_withdrawn(Rule::AllCutOff, Some(index))),
            (Step::Learn(index), runs && node.is_member && !node.is_current),
            (Step::PowerOff(index), suffers && !node.is_off),
            (Step::Boot(index), node.is_off && !node.is_member),
            (Step::Leave(index), may_go && runs && is_flushed),
            (Step::Restart(index), node.has_left && !node.is_off && may_restart),
            (Step::ConfirmOff(index), node.is_off && node.is_recorded && !node.is_member && is_idle),
            (Step::ReadNewDisk(index), tries && node.trial == Trial::Untried),
            (Step::ReadOtherDisk(index), tries && node.trial == Trial::Blank),
            (Step::Register(index), tries && node.trial == Trial::Witnessed && node.register.is_none()),
            (Step::RegisterLands(index), node.register.is_some()),
            (
                Step::Unregister(index),
                runs && node.is_current && node.role == Role::Absent && node.trial == Trial::Registered && may_free,
            ),
            (Step::UnregisterLands(index), node.unregister),
            (Step::Answer(index), runs && node.trial == Trial::Sent && is_idle),
            (Step::LoseAnswer(index), suffers && runs && node.trial == Trial::Sent),
            (Step::Preempt(index), can_preempt && World::is_stranger(node, node.key)),
            (Step::Withdraw(index), runs && node.uses && node.write.is_none()),
            (Step::CutOff(index), runs && node.uses && node.write.is_some() && !node.has_disk_fault),
            (Step::Write(index), suffers && runs && may_write && node.write.is_none()),
            (Step::GiveUpWrite(index), runs && node.write.is_some() && !node.has_disk_fault),
            (Step::WriteArrives(index), node.write.is_some()),
        ];
        steps.into_iter().filter(|(_, can)| *can).map(|(step, _)| step)
    }

    /// A view gives the disk another role.
    fn change_role(&mut self, role: Role) {
        let forgets = role == Role::Absent && !self.has(Rule::KeepRecord);
        self.role = role;
        for node in &mut self.nodes {
            let is_awaited = node.is_recorded && !World::has_settled(node) && !forgets;
            node.is_recorded = is_awaited || (node.is_member && role == Role::Pending);
            node.is_current = false;
        }
    }

    fn remove_key(&mut self, index: usize) {
        self.nodes[index].key = None;
        if self.holder == Some(index) {
            self.holder = self.registered_member();
        }
    }

    /// A view evicts the node. On the active disk it is fenced, and its writes are drained.
    fn evict(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.is_recorded &= !World::has_settled(node);
        (node.is_member, node.is_current) = (false, false);
        if self.role == Role::Active {
            self.remove_key(index);
        }
    }

    /// The next incarnation joins, and its gate opens.
    fn join(&mut self, index: usize, keeps_session: bool) {
        let (before, role) = (self.nodes[index], self.role);
        let old = |age: Option<Age>| age.map(|_| Age::Old);
        let node = &mut self.nodes[index];
        *node = Node { is_member: true, is_current: true, role, key: old(before.key), ..Node::default() };
        node.is_recorded = role == Role::Pending;
        if keeps_session {
            (node.register, node.unregister, node.write) = (old(before.register), before.unregister, old(before.write));
        }
        node.uses = role == Role::Active || (role == Role::Dropped && self.setup.without == Some(Rule::JoinerCutsOff));
        if role == Role::Active {
            (node.key, node.trial) = (Some(Age::Present), Trial::Registered);
        }
    }

    fn learn(&mut self, index: usize) {
        let (node, role) = (&mut self.nodes[index], self.role);
        if role == Role::Dropped || (role == Role::Absent && !matches!(node.trial, Trial::Sent | Trial::Registered)) {
            node.trial = Trial::Untried;
        }
        (node.role, node.is_current, node.has_withdrawn) = (role, true, false);
        node.uses |= role == Role::Active;
    }

    fn accept_write(&mut self, index: usize) -> Result<(), &'static str> {
        let node = &mut self.nodes[index];
        let write = node.write.take();
        let is_late = World::is_stranger(node, write);
        match (self.holder.is_none() || node.key.is_some(), is_late) {
            (false, false) if self.role == Role::Active => return Err(NO_ACCESS),
            (true, true) if self.is_given_up => self.has_queued_write = true,
            (true, true) => return Err(LATE_WRITE),
            _ => {}
        }
        Ok(())
    }

    fn step(&mut self, step: Step) -> Result<(), &'static str> {
        match step {
            Step::Add => self.change_role(Role::Pending),
            Step::Activate if self.has_queued_write && !self.has(Rule::Drain) => return Err(LATE_WRITE),
            Step::Activate => {
                self.change_role(Role::Active);
                (self.is_given_up, self.has_queued_write) = (false, false);
            }
            Step::Remove => self.change_role(Role::Absent),
            Step::Drop(victim) => {
                self.change_role(Role::Dropped);
                self.is_given_up = true;
                victim.into_iter().for_each(|index| self.evict(index));
            }
            Step::Clear => {
                self.holder = None;
                self.nodes.iter_mut().for_each(|node| (node.key, node.trial) = (None, Trial::Untried));
            }
            Step::Evict(index) => self.evict(index),
            Step::Learn(index) => self.learn(index),
            Step::PowerOff(index) => {
                let Node { is_member, is_recorded, register, unregister, write, key, .. } = self.nodes[index];
                let off = Node { is_off: true, ..Node::default() };
                self.nodes[index] = Node { is_member, is_recorded, register, unregister, write, key, ..off };
            }
            Step::Boot(index) => self.join(index, false),
            Step::Leave(index) => {
                self.evict(index);
                (self.nodes[index].has_left, self.nodes[index].uses) = (true, false);
            }
            Step::Restart(index) => self.join(index, true),
            Step::ConfirmOff(index) => self.nodes[index].is_recorded = false,
            Step::ReadNewDisk(index) => {
                let node = self.nodes[index];
                let is_listed = if self.setup.is_alias { node.is_member } else { node.key == Some(Age::Present) };
                if !is_listed || !self.has(Rule::Blank) {
                    self.nodes[index].trial = Trial::Blank;
                }
            }
            Step::ReadOtherDisk(index) if self.nodes[index].is_member || !self.has(Rule::Witness) => {
                self.nodes[index].trial = Trial::Witnessed;
            }
            Step::ReadOtherDisk(_) => {}
            Step::Register(index) => {
                (self.nodes[index].register, self.nodes[index].trial) = (Some(Age::Present), Trial::Sent);
            }
            Step::RegisterLands(index) if self.setup.is_alias && !self.nodes[index].is_member => {
                return Err(LATE_WRITE);
            }
            Step::RegisterLands(index) => {
                self.nodes[index].key = self.nodes[index].register.take();
                self.holder = self.holder.or(Some(index));
            }
            Step::Unregister(index) => (self.nodes[index].unregister, self.nodes[index].trial) = (true, Trial::Sent),
            Step::UnregisterLands(index) => {
                (self.nodes[index].unregister, self.nodes[index].key) = (false, None);
                self.holder.take_if(|holder| *holder == index);
            }
            Step::Answer(index) => {
                let node = &mut self.nodes[index];
                node.trial = if node.key.is_some() { Trial::Registered } else { Trial::Untried };
            }
            Step::LoseAnswer(index) => {
                self.nodes[index].has_unanswered_register = self.has(Rule::NeverAgain);
                self.nodes[index].trial = Trial::Untried;
            }
            Step::Preempt(index) => self.remove_key(index),
            Step::Withdraw(index) | Step::CutOff(index) => {
                let node = &mut self.nodes[index];
                (node.uses, node.has_withdrawn, node.write) = (false, true, None);
            }
            Step::Write(index) => self.nodes[index].write = Some(Age::Present),
            Step::GiveUpWrite(index) => self.nodes[index].has_disk_fault = true,
            Step::WriteArrives(index) => self.accept_write(index)?,
        }
        Ok(())
    }
}

impl Model for World {
    type Bounds = ();
    type Step = Step;

    const IS_SMALL: bool = true;

    fn steps(&self, (): &()) -> Vec<Step> {
        let is_unused =
            self.role == Role::Absent && self.all().all(|node| node.is_current && node.trial != Trial::Sent);
        let may_remove =
            matches!(self.role, Role::Pending | Role::Dropped) || self.is_withdrawn(Rule::AllWithdraw, None);
        let steps = [
            (Step::Add, self.role == Role::Absent),
            (Step::Activate, self.may_activate()),
            (Step::Remove, may_remove),
            (Step::Drop(None), self.is_withdrawn(Rule::AllCutOff, None)),
            (Step::Clear, is_unused),
        ];
        let of_cluster = steps.into_iter().filter(|(_, can)| *can).map(|(step, _)| step);
        of_cluster.chain((0..self.setup.nodes).flat_map(|index| self.steps_of(index))).collect()
    }

    fn take(&mut self, step: Step) -> Result<(), String> {
        self.step(step)?;
        // Each member that is registered reserves a disk that has no reservation.
        if self.holder.is_none() && matches!(self.role, Role::Pending | Role::Active) {
            self.holder = self.registered_member();
        }
        let is_unfenced = self.role != Role::Active && self.members().any(|node| node.uses);
        if is_unfenced { Err(UNFENCED_USE.into()) } else { Ok(()) }
    }

    fn is_fault(&self, step: Step) -> bool {
        matches!(step, Step::LoseAnswer(_) | Step::GiveUpWrite(_) | Step::Drop(_) | Step::CutOff(_))
    }

    /// All nodes use the disk. An alias can only be taken out again. A last member that is off cannot be evicted here.
    fn is_good(&self) -> bool {
        let is_over = self.members().all(|node| node.is_off);
        is_over
            || if self.setup.is_alias {
                self.role == Role::Absent
            } else {
                self.all().all(|it| it.is_member && it.uses)
            }
    }
}
