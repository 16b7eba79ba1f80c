//! A few nodes with one lockspace: the core's own `LocalLockspaces` and `LockspaceCoordinator`, kernels that execute
//! their commands, and views that change as docs/internals/PROTOCOL.md permits. The last few messages from one node to
//! another may arrive, in any order and any number of times.
//!
//! A node follows views in their order. A view is active once all members follow it and all other nodes are fenced;
//! later actions of a fenced node are harmless and ignored. A node may pause between any two of its steps, so each is a
//! separate step of the search.

mod kernel;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::rc::Rc;

use quorate::base::view::Incarnations;
use quorate::base::{
    Change, DiskChanges, DiskSet, Incarnation, LockspaceCommand, LockspaceError, LockspaceName, NodeId, NodeSet,
    Roster, Term, View, ViewId,
};
use quorate::cluster::lockspaces::{KernelCommand, LocalLockspaces, LockspaceCoordinator, NodeState, Orders};
use quorate::wire::{LockspaceOrder, LockspacesPage};

use super::Bounds;

/// The number of every kernel command. A node has one at a time, and counting them would tell equal states apart.
const OP: u64 = 1;

/// Messages between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(missing_docs)] // two indices of nodes and one of the book
pub enum Packet {
    /// A report, by its number in the book.
    Report { from: usize, to: usize, report: usize },
    /// An order, by its number in the book.
    Order { from: usize, to: usize, order: usize },
}

impl Packet {
    /// The sender and the receiver.
    fn link(&self) -> (usize, usize) {
        let (Packet::Report { from, to, .. } | Packet::Order { from, to, .. }) = *self;
        (from, to)
    }
}

/// A report, as sent.
type Report = LockspacesPage;
/// An order, as sent.
type Order = (Change, LockspaceOrder);

/// All messages of all states of a search, so that equal states refer to equal messages by the same number. It is not
/// part of the state.
#[derive(Debug, Clone, Default)]
struct Book(Rc<RefCell<(Vec<Report>, Vec<Order>)>>);

impl PartialEq for Book {
    fn eq(&self, _: &Book) -> bool {
        true
    }
}

impl Eq for Book {}

impl Hash for Book {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Book {
    fn report(&self, report: Report) -> usize {
        number_of(&mut self.0.borrow_mut().0, report)
    }

    fn order(&self, order: Order) -> usize {
        number_of(&mut self.0.borrow_mut().1, order)
    }
}

/// The kernel's side of the lockspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Kernel {
    /// Identifies this stay among all others.
    generation: u8,
    /// The mount has returned.
    entered: bool,
    /// Locks are granted.
    running: bool,
    /// The unmount is waiting.
    leaving: bool,
    /// The last member list that the kernel received.
    roster: Option<Roster>,
}

/// A command from the agent to its kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Command {
    /// The command is in flight.
    Sent(LockspaceCommand),
    /// The command was executed; the reply is in flight.
    Done(Result<(), LockspaceError>),
}

/// One incarnation of a node.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Node {
    up: bool,
    incarnation: u32,
    /// The newest view that the node follows, and whether it knows that the view is active.
    follows: usize,
    knows_active: bool,
    quorate: bool,
    fenced: bool,
    lockspaces: LocalLockspaces,
    lockspace_coordinator: LockspaceCoordinator,
    kernel: Option<Kernel>,
    command: Option<Command>,
}

/// A committed view.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Committed {
    view: View,
    active: bool,
}

/// The state of the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct World {
    nodes: Vec<Node>,
    views: Vec<Committed>,
    /// The messages that may arrive, by link and then from oldest to latest.
    sent: Vec<Packet>,
    /// The maximum number of them for each link.
    window: usize,
    book: Book,
    now_ms: u64,
    /// JoinGenerations that ended with a clean leave, and the numbers by which the core knows each stay: (node,
    /// incarnation, stay).
    left: BTreeSet<u8>,
    named: BTreeSet<(usize, u32, u16, u8)>,
    generations: u8,
    spent: Bounds,
}

/// One step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// A file system is mounted.
    Mount(usize),
    /// A file system is unmounted.
    Unmount(usize),
    /// A node dies.
    Crash(usize),
    /// A node boots.
    Boot(usize),
    /// A view without one node or with a new incarnation of another is committed.
    Commit {
        /// The evicted node.
        without: Option<usize>,
        /// The node with a new incarnation.
        with: Option<usize>,
        /// The coordinator.
        leader: usize,
    },
    /// A member learns of the newest view.
    Follow(usize),
    /// The newest view is active.
    Activation,
    /// A member learns of the activation.
    LearnActivation(usize),
    /// A node loses quorum.
    LoseQuorum(usize),
    /// A node regains quorum.
    FindQuorum(usize),
    /// A message arrives.
    Receive(Packet),
    /// A kernel executes its command.
    Land(usize),
    /// A kernel command fails, whether it was executed or not.
    LandBadly(usize, bool),
    /// The agent receives the reply.
    Answer(usize),
    /// Time passes until a refused command may be repeated.
    Wait,
}

/// The violated property.
pub type Broken = String;

fn id(index: usize) -> NodeId {
    NodeId::from_index(index).expect("few nodes")
}

fn name() -> LockspaceName {
    LockspaceName::new("s").expect("a name")
}

impl World {
    /// All nodes are members of an active view led by node 1, and nothing is mounted. `window`: how many messages
    /// of each link may still arrive.
    pub fn new(nodes: usize, window: usize) -> World {
        let node = || Node {
            up: true,
            incarnation: 1,
            follows: 0,
            knows_active: true,
            quorate: true,
            fenced: false,
            lockspaces: LocalLockspaces::new(),
            lockspace_coordinator: LockspaceCoordinator::new(),
            kernel: None,
            command: None,
        };
        let mut world = World {
            nodes: (0..nodes).map(|_| node()).collect(),
            views: Vec::new(),
            sent: Vec::new(),
            window,
            book: Book::default(),
            now_ms: 0,
            left: BTreeSet::new(),
            named: BTreeSet::new(),
            generations: 0,
            spent: Bounds::default(),
        };
        let members = (0..nodes).collect::<Vec<_>>();
        let view = world.view_of(&members, 0);
        world.views.push(Committed { view, active: true });
        world.settle();
        world
    }

    /// The first `count` nodes have mounted the file system, and all is quiet.
    #[must_use]
    pub fn mounted_on(mut self, count: usize) -> World {
        for node in 0..count {
            self.take(Step::Mount(node)).expect("a mount without faults");
            let mut before = None;
            while before.as_ref() != Some(&self) {
                before = Some(self.clone());
                for step in self.steps(&Bounds::default()) {
                    self.take(step).expect("a mount without faults");
                }
            }
        }
        assert!(self.is_good(), "the mounts have not ended");
        World { spent: Bounds::default(), ..self }
    }

    fn view_of(&self, members: &[usize], leader: usize) -> View {
        let mut incarnations = Incarnations::NONE;
        for (index, node) in self.nodes.iter().enumerate() {
            incarnations.raise(id(index), Incarnation(node.incarnation));
        }
        let number = self.views.len() as u64 + 1;
        let term =
            Term { counter: number, node: Some(id(leader)), incarnation: Incarnation(self.nodes[leader].incarnation) };
        View {
            id: ViewId { term, sequence: number },
            members: members.iter().map(|node| id(*node)).collect(),
            victims: NodeSet::EMPTY,
            reregister: NodeSet::EMPTY,
            cleared_disks: DiskSet::EMPTY,
            disks: DiskChanges::NONE,
            forgotten: NodeSet::EMPTY,
            incarnations,
            holds_qdisk: true,
            qdisk_uuid: 1,
            config: quorate::base::ConfigStamp { version: 1, digest: 0 },
            config_before: quorate::base::ConfigStamp::NONE,
            directives: quorate::base::Directives::NONE,
        }
    }

    fn is_member(&self, node: usize, view: usize) -> bool {
        self.views[view].view.has_member(id(node), Incarnation(self.nodes[node].incarnation))
    }

    /// All steps that are possible within the bounds.
    pub fn steps(&self, bounds: &Bounds) -> Vec<Step> {
        let mut steps = Vec::new();
        let newest = self.views.len() - 1;
        for (index, node) in self.nodes.iter().enumerate() {
            if !node.up {
                if self.spent.boots < bounds.boots {
                    steps.push(Step::Boot(index));
                }
                continue;
            }
            if self.spent.crashes < bounds.crashes {
                steps.push(Step::Crash(index));
            }
            if node.fenced {
                continue;
            }
            let member = self.is_member(index, node.follows);
            match &node.kernel {
                None if member && node.knows_active && self.spent.mounts < bounds.mounts => {
                    steps.push(Step::Mount(index));
                }
                Some(kernel) if kernel.entered && !kernel.leaving && self.spent.unmounts < bounds.unmounts => {
                    steps.push(Step::Unmount(index));
                }
                None | Some(_) => {}
            }
            if (node.follows + 1..=newest).any(|view| self.is_member(index, view)) {
                steps.push(Step::Follow(index));
            }
            if !node.knows_active && self.views[node.follows].active {
                steps.push(Step::LearnActivation(index));
            }
            if node.quorate && self.spent.losses < bounds.losses {
                steps.push(Step::LoseQuorum(index));
            }
            if !node.quorate {
                steps.push(Step::FindQuorum(index));
            }
            match node.command {
                Some(Command::Sent(..)) => {
                    steps.push(Step::Land(index));
                    if self.spent.failures < bounds.failures {
                        steps.extend([Step::LandBadly(index, false), Step::LandBadly(index, true)]);
                    }
                }
                Some(Command::Done(..)) => steps.push(Step::Answer(index)),
                None => {}
            }
        }
        if self.retry_ms().is_some() {
            steps.push(Step::Wait);
        }
        self.next_views(self.spent.views < bounds.views, &mut steps);
        if !self.views[newest].active && self.may_activate(newest) {
            steps.push(Step::Activation);
        }
        steps.extend(self.sent.iter().filter(|sent| self.can_receive(sent)).map(|sent| Step::Receive(*sent)));
        steps
    }

    fn retry_ms(&self) -> Option<u64> {
        let up = self.nodes.iter().filter(|node| node.up);
        up.flat_map(|node| [node.lockspaces.retry_ms(self.now_ms), node.lockspace_coordinator.retry_ms(self.now_ms)])
            .flatten()
            .min()
    }

    /// The views that a crash or a boot calls for, and with `at_will` all others.
    fn next_views(&self, at_will: bool, steps: &mut Vec<Step>) {
        let newest = self.views.len() - 1;
        for leader in (0..self.nodes.len()).filter(|leader| self.nodes[*leader].up && self.is_member(*leader, newest)) {
            for out in (0..self.nodes.len()).filter(|out| *out != leader) {
                let in_now = self.views[newest].view.members.contains(id(out));
                let new_life = self.nodes[out].up && !self.is_member(out, newest) && !self.nodes[out].fenced;
                if in_now && !new_life && (at_will || !self.nodes[out].up) {
                    steps.push(Step::Commit { without: Some(out), with: None, leader });
                }
                if new_life {
                    steps.push(Step::Commit { without: None, with: Some(out), leader });
                }
            }
            // Another node becomes the coordinator, without any other change.
            if at_will && self.views[newest].view.coordinator() != Some(id(leader)) {
                steps.push(Step::Commit { without: None, with: None, leader });
            }
        }
    }

    fn may_activate(&self, view: usize) -> bool {
        (0..self.nodes.len()).all(|node| match self.views[view].view.members.contains(id(node)) {
            true => self.nodes[node].up && self.is_member(node, view) && self.nodes[node].follows == view,
            false => true,
        })
    }

    fn can_receive(&self, sent: &Packet) -> bool {
        self.nodes[sent.link().1].up
    }

    /// Sends a message. A repetition changes nothing, since the first one may arrive again.
    fn send(&mut self, sent: Packet) {
        if self.sent.contains(&sent) {
            return;
        }
        let oldest = self.sent.partition_point(|other| other.link() < sent.link());
        let end = self.sent.partition_point(|other| other.link() <= sent.link());
        self.sent.insert(end, sent);
        if end - oldest == self.window {
            self.sent.remove(oldest);
        }
    }

    /// Takes a step. The error is the property that it violates.
    pub fn take(&mut self, step: Step) -> Result<(), Broken> {
        match step {
            Step::Mount(node) => {
                self.spent.mounts += 1;
                self.generations += 1;
                let generation = self.generations;
                self.nodes[node].kernel =
                    Some(Kernel { generation, entered: false, running: false, leaving: false, roster: None });
                self.report_kernel(node);
            }
            Step::Unmount(node) => {
                self.spent.unmounts += 1;
                if let Some(kernel) = &mut self.nodes[node].kernel {
                    kernel.leaving = true;
                }
                self.nodes[node].lockspaces.offline(name(), self.now_ms);
            }
            Step::Crash(node) => {
                self.spent.crashes += 1;
                self.dies(node);
            }
            Step::Boot(node) => {
                self.spent.boots += 1;
                let incarnation = self.nodes[node].incarnation + 1;
                let newest = self.views.len() - 1;
                self.nodes[node] = Node {
                    up: true,
                    incarnation,
                    follows: newest,
                    knows_active: false,
                    quorate: true,
                    fenced: false,
                    lockspaces: LocalLockspaces::new(),
                    lockspace_coordinator: LockspaceCoordinator::new(),
                    kernel: None,
                    command: None,
                };
            }
            Step::Commit { without, with, leader } => self.commit(without, with, leader),
            Step::Follow(node) => self.follow(node),
            Step::Activation => {
                let newest = self.views.len() - 1;
                for node in 0..self.nodes.len() {
                    if self.views[newest].view.evicts(id(node), Incarnation(self.nodes[node].incarnation)) {
                        self.fence(node);
                    }
                }
                self.views[newest].active = true;
                let leader = self.views[newest].view.coordinator().expect("a view has a coordinator").index();
                self.nodes[leader].knows_active = true;
            }
            Step::LearnActivation(node) => self.nodes[node].knows_active = true,
            Step::LoseQuorum(node) => {
                self.spent.losses += 1;
                self.nodes[node].quorate = false;
            }
            Step::FindQuorum(node) => self.nodes[node].quorate = true,
            Step::Receive(sent) => self.receive(sent),
            Step::Wait => self.now_ms = self.retry_ms().unwrap_or(self.now_ms),
            Step::Land(node) => self.land(node, Ok(()), true)?,
            Step::LandBadly(node, done) => {
                self.spent.failures += 1;
                self.land(node, Err(LockspaceError::Errno(-5)), done)?;
            }
            Step::Answer(node) => {
                if let Some(Command::Done(result)) = self.nodes[node].command.take() {
                    self.nodes[node].lockspaces.done(OP, result, self.now_ms);
                    self.report_kernel(node);
                }
            }
        }
        self.settle();
        Ok(())
    }

    /// The agent does not report a lockspace to the core while a command about it is in flight.
    fn report_kernel(&mut self, node: usize) {
        let of = &mut self.nodes[node];
        if of.command.is_none() && of.kernel.is_some_and(|kernel| !kernel.entered) {
            of.lockspaces.online(name(), self.now_ms);
        }
    }

    /// A fenced node takes no more steps, so states that differ only in its memory are the same.
    fn fence(&mut self, node: usize) {
        let fenced = &mut self.nodes[node];
        (fenced.fenced, fenced.command) = (true, None);
        (fenced.lockspaces, fenced.lockspace_coordinator) = (LocalLockspaces::new(), LockspaceCoordinator::new());
        self.sent.retain(|sent| sent.link().0 != node && sent.link().1 != node);
    }

    fn dies(&mut self, node: usize) {
        let dead = &mut self.nodes[node];
        dead.up = false;
        // A lockspace that is waiting to leave has already been unmounted.
        if let Some(kernel) = dead.kernel.take().filter(|kernel| kernel.leaving && !kernel.running) {
            self.left.insert(kernel.generation);
        }
        dead.command = None;
        self.sent.retain(|sent| sent.link().1 != node);
    }

    fn commit(&mut self, without: Option<usize>, with: Option<usize>, leader: usize) {
        self.spent.views += u8::from(with.is_none() && without.is_none_or(|node| self.nodes[node].up));
        let newest = self.views.len() - 1;
        let members: Vec<usize> = (0..self.nodes.len())
            .filter(|node| {
                let generations = self.views[newest].view.members.contains(id(*node)) && Some(*node) != without;
                generations || Some(*node) == with
            })
            .collect();
        let mut view = self.view_of(&members, leader);
        // An incarnation that is not admitted is not recorded in the view either.
        for node in 0..self.nodes.len() {
            if Some(node) != with && !self.is_member(node, newest) {
                view.incarnations.0[node] = self.views[newest].view.incarnations.0[node];
            }
        }
        self.views.push(Committed { view, active: false });
        let number = self.views.len() - 1;
        self.nodes[leader].follows = number;
        self.nodes[leader].knows_active = false;
    }

    fn follow(&mut self, node: usize) {
        let newest = self.views.len() - 1;
        let next = (self.nodes[node].follows + 1..=newest).rev().find(|view| self.is_member(node, *view));
        if let Some(next) = next {
            self.nodes[node].follows = next;
            self.nodes[node].knows_active = false;
        }
    }

    fn receive(&mut self, sent: Packet) {
        match sent {
            Packet::Report { from, to, report } => {
                let page = self.book.0.borrow().0[report];
                let follows = self.nodes[to].follows;
                if self.is_member(from, follows) {
                    self.nodes[to].lockspace_coordinator.reported(id(from), &page);
                }
            }
            Packet::Order { from, to, order } => {
                let (change, order) = self.book.0.borrow().1[order];
                let view = self.views[self.nodes[to].follows].view;
                if self.is_member(to, self.nodes[to].follows)
                    && view.coordinator() == Some(id(from))
                    && view.has_member(id(from), Incarnation(self.nodes[from].incarnation))
                {
                    let state = self.state(to, &view);
                    let node = &mut self.nodes[to];
                    node.lockspaces.take_order(&state, change, name(), &order);
                }
            }
        }
    }

    fn state<'a>(&self, node: usize, view: &'a View) -> NodeState<'a> {
        let of = &self.nodes[node];
        NodeState {
            now_ms: self.now_ms,
            me: id(node),
            view,
            active: of.knows_active,
            quorate: of.quorate,
            gate_open: true,
        }
    }

    /// Immediate actions: the coordinator gives orders, and all nodes pass commands to their kernels and report.
    fn settle(&mut self) {
        for node in 0..self.nodes.len() {
            let follows = self.nodes[node].follows;
            if self.nodes[node].up && !self.nodes[node].fenced && self.is_member(node, follows) {
                self.settle_one(node, self.views[follows].view);
            }
        }
    }

    fn settle_one(&mut self, node: usize, view: View) {
        let state = self.state(node, &view);
        let me = id(node);
        if view.coordinator() == Some(me) {
            self.nodes[node].lockspace_coordinator.follow(view.id);
            for _ in 0..4 {
                let of = &mut self.nodes[node];
                of.lockspaces.report(&state).for_each(|page| of.lockspace_coordinator.reported(me, &page));
                let mut orders = Orders::new();
                of.lockspace_coordinator.poll(&state, &|_| NodeSet::EMPTY, &mut orders);
                self.send_orders(node, &orders, &state);
            }
            // Orders are repeated with every heartbeat, so at any time.
            let mut orders = Orders::new();
            self.nodes[node].lockspace_coordinator.repeat(view.id, &mut orders);
            self.send_orders(node, &orders, &state);
        }
        let of = &mut self.nodes[node];
        while of.command.is_none()
            && let Some(command) = of.lockspaces.next_command(&state, OP)
        {
            match command {
                KernelCommand::Lockspace(_, command) => of.command = Some(Command::Sent(command)),
                // Irrelevant here: the modelled kernel does not wait for dead peers.
                KernelCommand::Disconnect(..) => _ = of.lockspaces.done(OP, Ok(()), self.now_ms),
            }
        }
        let report = of.lockspaces.report(&state).next().expect("one lockspace takes one page");
        let leader = view.coordinator().expect("a view has a coordinator").index();
        if leader == node {
            self.nodes[node].lockspace_coordinator.reported(me, &report);
        } else {
            let report = self.book.report(report);
            // The last report of a node under a view includes all earlier ones, which may still be in flight.
            self.send(Packet::Report { from: node, to: leader, report });
        }
    }

    fn send_orders(&mut self, node: usize, orders: &Orders, state: &NodeState<'_>) {
        for (to, change, _, order) in orders {
            for receiver in to.iter() {
                if receiver == id(node) {
                    self.nodes[node].lockspaces.take_order(state, *change, name(), order);
                } else {
                    let order = self.book.order((*change, *order));
                    self.send(Packet::Order { from: node, to: receiver.index(), order });
                }
            }
        }
    }

    /// All nodes with the lockspace grant locks with the same member list, and each node that wants to leave has left.
    /// A cluster whose last member has crashed has nothing to do either.
    pub fn is_good(&self) -> bool {
        let newest = self.views.len() - 1;
        if !(0..self.nodes.len()).any(|node| self.nodes[node].up && self.is_member(node, newest)) {
            return true;
        }
        let mut first = None;
        self.views[newest].active
            && (0..self.nodes.len()).filter(|node| self.is_member(*node, newest)).all(|node| {
                let of = &self.nodes[node];
                let Some(kernel) = of.kernel else { return of.up };
                of.up && kernel.running && !kernel.leaving && *first.get_or_insert(kernel.roster) == kernel.roster
            })
    }
}

fn number_of<T: PartialEq>(all: &mut Vec<T>, one: T) -> usize {
    if let Some(known) = all.iter().position(|other| *other == one) {
        return known;
    }
    all.push(one);
    all.len() - 1
}
