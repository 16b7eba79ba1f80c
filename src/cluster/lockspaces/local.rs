//! Runs on every node: tracks the lockspaces of its kernel, and chooses the next command to the kernel for each.

use heapless::Vec;

use super::{NodeState, Table, free_place};
use crate::base::limits::{LOCKSPACES_MAX, PAGE_LOCKSPACES_MAX};
use crate::base::{
    Change, Incarnation, Incarnations, JoinGeneration, LockspaceCommand, LockspaceError, LockspaceName, NodeId,
    NodeSet, Roster, View, ViewId,
};
use crate::cluster::event::Op;
use crate::wire::{LockspaceOrder, LockspaceReport, LockspacesPage};

/// Pause before a command that the kernel refused is sent again.
const RETRY_MS: u64 = 1_000;

/// The lockspaces of this node's kernel.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct LocalLockspaces {
    table: Table<Lockspace>,
    /// Version of the report. Increases whenever the report changes; 0 before the first lockspace.
    version: u32,
    /// The most recently assigned join generation.
    last_generation: u16,
    /// Lockspaces that the kernel is waiting to enter but for which there is no room.
    refused: Vec<LockspaceName, LOCKSPACES_MAX>,
    /// Nodes to which the kernel may have connections, with the incarnations for which they were made.
    connected: NodeSet,
    connected_incarnations: Incarnations,
    disconnect_not_before_ms: u64,
    in_flight: Option<InFlight>,
}

/// One lockspace of this node's kernel.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Lockspace {
    name: LockspaceName,
    generation: JoinGeneration,
    /// The kernel is waiting to leave.
    leaving: bool,
    kernel: Kernel,
    /// The kernel has been started at least once since this join. Until then its request to enter can still be refused.
    entered: bool,
    /// The last change for which a stop was ordered. This node never starts an older one.
    promised: Change,
    /// When that order arrived.
    promised_ms: u64,
    /// A link that its recovery needs may be broken, and the coordinator may not know.
    doubts_links: bool,
    /// The start that was ordered for the promised change, until it is carried out.
    order: Option<LockspaceOrder>,
    /// The last change for which the kernel was started, with its members.
    started: Option<(Change, Roster)>,
    /// The last change for which the kernel could not be started.
    failed: Change,
    /// Its file system reaches beyond the data disks, where no fence stops a node.
    is_unfenced: bool,
    /// The evicted members that may still write there. No journal may be replayed until they are off.
    held_for: NodeSet,
    error: Option<LockspaceError>,
    not_before_ms: u64,
    since_ms: u64,
}

/// State of a lockspace in the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Kernel {
    /// Waiting to enter; not started yet.
    Entering,
    /// May be granting locks.
    Running,
    /// Grants nothing.
    Stopped,
}

/// The command in flight. There is at most one, so that the kernel carries out all commands in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct InFlight {
    op: Op,
    kind: CommandKind,
    /// The lockspace and its join generation; `None` for `Disconnect`.
    lockspace: Option<(LockspaceName, JoinGeneration)>,
    since_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum CommandKind {
    Stop,
    Start,
    Leave,
    Refuse,
    Disconnect,
}

/// A command to the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[allow(clippy::large_enum_variant)] // boxing needs a heap
pub enum KernelCommand {
    /// A command for one lockspace.
    Lockspace(LockspaceName, LockspaceCommand),
    /// Close all connections except those to these nodes in these incarnations.
    Disconnect(NodeSet, Incarnations),
}

/// State of a lockspace, for the status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Activity {
    /// The kernel is waiting to enter.
    Entering,
    /// The kernel is being started.
    Starting,
    /// The kernel is granting locks, or recovering before it does.
    Running,
    /// The kernel is being stopped.
    Stopping,
    /// The kernel grants no locks.
    Stopped,
    /// The kernel is waiting to leave.
    Leaving,
}

/// A lockspace, for the status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct LockspaceStatus {
    /// Its name.
    pub name: LockspaceName,
    /// Its state.
    pub activity: Activity,
    /// When that state began.
    pub since_ms: u64,
    /// The last change for which the kernel was started; `Change::ZERO` if none.
    pub change: Change,
    /// The members of that change.
    pub members: NodeSet,
    /// The evicted members that have to be off before it is started again.
    pub held_for: NodeSet,
    /// The kernel's last error, until a command succeeds.
    pub error: Option<LockspaceError>,
}

impl LocalLockspaces {
    /// No lockspace.
    pub fn new() -> LocalLockspaces {
        LocalLockspaces {
            table: Table::new(),
            version: 0,
            last_generation: 0,
            refused: Vec::new(),
            connected: NodeSet::EMPTY,
            connected_incarnations: Incarnations::NONE,
            disconnect_not_before_ms: 0,
            in_flight: None,
        }
    }

    /// Version of the report; 0 if there was never a lockspace (see `Heartbeat::lockspaces`).
    pub fn version(&self) -> u32 {
        self.version
    }

    /// The kernel is waiting to enter a lockspace. Returns false if the request will be refused, because there is no
    /// room for another lockspace, or join generations are exhausted.
    pub fn online(&mut self, name: LockspaceName, now_ms: u64) -> bool {
        if self.find(name).is_some() {
            // Duplicate event.
            return true;
        }
        let place = free_place(&mut self.table);
        let (Some(generation), Some(place)) = (self.last_generation.checked_add(1), place) else {
            if !self.refused.contains(&name) {
                // If this list is full as well, the next scan of the kernel's lockspaces repeats the event.
                let _ = self.refused.push(name);
            }
            return false;
        };
        self.last_generation = generation;
        self.table[place] = Some(Lockspace {
            name,
            generation: JoinGeneration(generation),
            leaving: false,
            kernel: Kernel::Entering,
            entered: false,
            promised: Change::ZERO,
            promised_ms: 0,
            doubts_links: false,
            order: None,
            started: None,
            failed: Change::ZERO,
            is_unfenced: false,
            held_for: NodeSet::EMPTY,
            error: None,
            not_before_ms: 0,
            since_ms: now_ms,
        });
        self.changed();
        true
    }

    /// The kernel is waiting to leave. Returns whether that is new.
    pub fn offline(&mut self, name: LockspaceName, now_ms: u64) -> bool {
        let Some(lockspace) = self.find(name).filter(|lockspace| !lockspace.leaving) else { return false };
        lockspace.leaving = true;
        lockspace.since_ms = now_ms;
        self.changed();
        true
    }

    /// The kernel no longer has this lockspace, although it did not ask to leave: an attempt to enter has failed.
    /// Returns whether that is new.
    pub fn gone(&mut self, name: LockspaceName) -> bool {
        self.remove_lockspace(name)
    }

    /// Records whether the file system of a lockspace reaches beyond the data disks.
    pub fn set_unfenced(&mut self, name: LockspaceName, is_unfenced: bool) {
        self.find(name).into_iter().for_each(|lockspace| lockspace.is_unfenced = is_unfenced);
    }

    /// Keeps each such lockspace stopped while one of its members is evicted, and `may_run` all the same.
    pub fn hold_unfenced(&mut self, may_run: impl Fn(NodeId, Incarnation) -> bool) {
        let mut has_changed = false;
        for lockspace in self.table.iter_mut().flatten() {
            let mut held_for = NodeSet::EMPTY;
            if lockspace.is_unfenced
                && let Some((_, roster)) = &lockspace.started
            {
                held_for = roster.members.iter().filter(|node| may_run(*node, roster.incarnations.of(*node))).collect();
            }
            has_changed |= core::mem::replace(&mut lockspace.held_for, held_for) != held_for;
        }
        if has_changed {
            self.changed();
        }
    }

    /// Withholds the report of each stop until the links have worked at the time of its order. `linked_ms`: until when
    /// those to some nodes have. `is_off_network`: the others are heard, but not on the network that the kernel uses.
    pub fn doubt_links(&mut self, state: &NodeState<'_>, linked_ms: impl Fn(NodeSet) -> u64, is_off_network: bool) {
        let mut has_changed = false;
        for lockspace in self.table.iter_mut().flatten() {
            let awaits_start = lockspace.kernel != Kernel::Running && !lockspace.leaving;
            let partners = if awaits_start { lockspace.partners(state) } else { NodeSet::EMPTY };
            let needed_ms = if lockspace.promised == Change::ZERO { state.now_ms } else { lockspace.promised_ms };
            let doubts = !partners.is_empty() && (is_off_network || linked_ms(partners) < needed_ms);
            has_changed |= core::mem::replace(&mut lockspace.doubts_links, doubts) != doubts;
        }
        if has_changed {
            self.changed();
        }
    }

    /// Does any lockspace wait for a sign that the links work?
    pub fn doubts_links(&self) -> bool {
        self.table.iter().flatten().any(|lockspace| lockspace.doubts_links)
    }

    /// The nodes for which any lockspace is held.
    pub fn held_for(&self) -> NodeSet {
        self.table.iter().flatten().fold(NodeSet::EMPTY, |all, lockspace| all.union(lockspace.held_for))
    }

    /// Handles the result of command `op`. Returns its lockspace, and whether the node has left it. `None` if the
    /// command is not in flight, or was a `Disconnect`.
    pub fn done(&mut self, op: Op, result: Result<(), LockspaceError>, now_ms: u64) -> Option<(LockspaceName, bool)> {
        let sent = self.in_flight.take_if(|sent| sent.op == op)?;
        let Some((name, generation)) = sent.lockspace else {
            if result.is_err() {
                // Former members may still be connected. A set of all nodes makes the next poll try again.
                self.connected = NodeSet(u64::MAX);
                self.disconnect_not_before_ms = now_ms + RETRY_MS;
            }
            return None;
        };
        self.changed();
        let has_left = matches!(sent.kind, CommandKind::Leave | CommandKind::Refuse) && result.is_ok();
        let answer = Some((name, has_left));
        let Some(lockspace) = self.find(name).filter(|lockspace| lockspace.generation == generation) else {
            return answer;
        };
        lockspace.since_ms = now_ms;
        lockspace.error = result.err();
        match (sent.kind, result) {
            (CommandKind::Leave | CommandKind::Refuse, Ok(())) | (_, Err(LockspaceError::Gone)) => {
                self.remove_lockspace(name);
            }
            // Has no lockspace, and was handled above.
            (CommandKind::Disconnect, _) => {}
            (CommandKind::Stop, Ok(())) => lockspace.kernel = Kernel::Stopped,
            (CommandKind::Start, Ok(())) => lockspace.entered = true,
            (CommandKind::Start, Err(_)) => {
                // The kernel may have partially started, so it counts as running until it has stopped. If it was
                // entering, it is refused after that.
                lockspace.failed = lockspace.started.map_or(Change::ZERO, |(change, _)| change);
                lockspace.kernel = Kernel::Running;
            }
            (CommandKind::Stop | CommandKind::Leave | CommandKind::Refuse, Err(_)) => {
                lockspace.not_before_ms = now_ms + RETRY_MS
            }
        }
        answer
    }

    /// Handles an order of the coordinator of the committed view.
    pub fn take_order(&mut self, state: &NodeState<'_>, change: Change, name: LockspaceName, order: &LockspaceOrder) {
        if change.view != state.view.id {
            return;
        }
        let Some(lockspace) = self.find(name) else { return };
        match order {
            LockspaceOrder::Stop if change > lockspace.promised => {
                lockspace.promised = change;
                lockspace.promised_ms = state.now_ms;
                lockspace.order = None;
                self.changed();
            }
            LockspaceOrder::Start { .. } if change == lockspace.promised && !lockspace.was_started_for(change) => {
                lockspace.order = Some(*order);
            }
            LockspaceOrder::Stop | LockspaceOrder::Start { .. } => {}
        }
    }

    /// The next command to the kernel, as operation `op`. Stops come first, because other nodes wait for them. Then
    /// connections to former members are closed: a kernel that leaves its last lockspace sends a message to every
    /// connected node, and waits for the answer.
    pub fn next_command(&mut self, state: &NodeState<'_>, op: Op) -> Option<KernelCommand> {
        if self.in_flight.is_some() {
            return None;
        }
        let View { members, incarnations, .. } = state.view;
        let to_stop = self.table.iter().flatten().find(|lockspace| lockspace.must_stop(state));
        let gone = |node: NodeId| !state.view.has_member(node, self.connected_incarnations.of(node));
        if to_stop.is_none() && state.now_ms >= self.disconnect_not_before_ms && self.connected.iter().any(gone) {
            self.set_connected(*members, incarnations);
            self.in_flight =
                Some(InFlight { op, kind: CommandKind::Disconnect, lockspace: None, since_ms: state.now_ms });
            return Some(KernelCommand::Disconnect(*members, *incarnations));
        }
        let (name, generation, command) = match to_stop {
            Some(lockspace) => (lockspace.name, lockspace.generation, LockspaceCommand::Stop),
            None => match self.refused.pop() {
                Some(name) => (name, JoinGeneration(0), LockspaceCommand::Refuse),
                None => {
                    let mut lockspaces = self.table.iter().flatten();
                    lockspaces.find_map(|lockspace| {
                        Some((lockspace.name, lockspace.generation, lockspace.next_command(state)?))
                    })?
                }
            },
        };
        let kind = match command {
            LockspaceCommand::Stop => CommandKind::Stop,
            LockspaceCommand::Start { .. } => CommandKind::Start,
            LockspaceCommand::Leave => CommandKind::Leave,
            LockspaceCommand::Refuse => CommandKind::Refuse,
        };
        self.in_flight = Some(InFlight { op, kind, lockspace: Some((name, generation)), since_ms: state.now_ms });
        self.changed();
        if let LockspaceCommand::Start { roster, .. } = &command
            && let Some(lockspace) = self.find(name)
        {
            // The kernel may grant locks from now on, even before the command returns.
            lockspace.started = Some((lockspace.promised, *roster));
            lockspace.order = None;
            lockspace.kernel = Kernel::Running;
            self.set_connected(*members, incarnations);
        }
        Some(KernelCommand::Lockspace(name, command))
    }

    fn set_connected(&mut self, members: NodeSet, incarnations: &Incarnations) {
        self.connected = members;
        self.connected_incarnations = *incarnations;
    }

    /// Is this node in the lockspace, or waiting to enter it?
    pub fn contains(&self, name: LockspaceName) -> bool {
        self.table.iter().flatten().any(|lockspace| lockspace.name == name)
    }

    /// The last change for which the kernel was started; `Change::ZERO` if none.
    pub fn change_of(&self, name: LockspaceName) -> Change {
        let lockspace = self.table.iter().flatten().find(|lockspace| lockspace.name == name);
        lockspace.and_then(|lockspace| lockspace.started).map_or(Change::ZERO, |(change, _)| change)
    }

    /// When the next command that was refused may be sent again.
    pub fn retry_ms(&self, now_ms: u64) -> Option<u64> {
        let lockspaces = self.table.iter().flatten().map(|lockspace| lockspace.not_before_ms);
        lockspaces.chain([self.disconnect_not_before_ms]).filter(|at| *at > now_ms).min()
    }

    /// The report to the coordinator of this view.
    pub fn report(&self, state: &NodeState<'_>) -> impl Iterator<Item = LockspacesPage> {
        let mut rest = self.table.iter().flatten().filter(|lockspace| lockspace.is_reported(state));
        let (view, count) = (state.view.id, rest.clone().count().div_ceil(PAGE_LOCKSPACES_MAX).max(1) as u8);
        (0..count).map(move |index| {
            let lockspaces = core::array::from_fn(|_| rest.next().map(|lockspace| self.report_of(lockspace, view)));
            LockspacesPage { view, version: self.version, index, count, lockspaces }
        })
    }

    fn report_of(&self, lockspace: &Lockspace, view: ViewId) -> LockspaceReport {
        let busy = self.is_busy(lockspace);
        let number_in_view = |change: Change| if change.view == view { change.number } else { 0 };
        LockspaceReport {
            name: lockspace.name,
            generation: lockspace.generation,
            leaving: lockspace.leaving,
            running: lockspace
                .started
                .filter(|_| lockspace.kernel == Kernel::Running)
                .map(|(change, roster)| (change, roster.members)),
            // If the kernel was started for this change and has stopped again, it needs another change.
            stopped: match lockspace.kernel {
                // This holds the other members too, which may not know of the danger.
                _ if !lockspace.held_for.is_empty() => 0,
                _ if lockspace.doubts_links => 0,
                Kernel::Entering | Kernel::Stopped if !busy && !lockspace.was_started_for(lockspace.promised) => {
                    number_in_view(lockspace.promised)
                }
                Kernel::Entering | Kernel::Running | Kernel::Stopped => 0,
            },
            failed: if lockspace.was_started_for(lockspace.failed) { number_in_view(lockspace.failed) } else { 0 },
        }
    }

    fn is_busy(&self, lockspace: &Lockspace) -> bool {
        self.in_flight.is_some_and(|sent| sent.lockspace == Some((lockspace.name, lockspace.generation)))
    }

    /// The state of every lockspace.
    pub fn status(&self) -> impl Iterator<Item = LockspaceStatus> + '_ {
        self.table.iter().flatten().map(|lockspace| {
            let sent = self.in_flight.filter(|_| self.is_busy(lockspace));
            let activity = match (sent.map(|sent| sent.kind), lockspace.kernel) {
                (Some(CommandKind::Stop), _) => Activity::Stopping,
                (Some(CommandKind::Start), _) => Activity::Starting,
                (Some(CommandKind::Leave), _) => Activity::Leaving,
                (_, Kernel::Entering) | (Some(CommandKind::Refuse | CommandKind::Disconnect), _) => Activity::Entering,
                (None, _) if lockspace.leaving => Activity::Leaving,
                (None, Kernel::Running) => Activity::Running,
                (None, Kernel::Stopped) => Activity::Stopped,
            };
            let (change, members) =
                lockspace.started.map_or((Change::ZERO, NodeSet::EMPTY), |(change, roster)| (change, roster.members));
            let since_ms = sent.map_or(lockspace.since_ms, |sent| sent.since_ms);
            let Lockspace { name, held_for, error, .. } = *lockspace;
            LockspaceStatus { name, activity, since_ms, change, members, held_for, error }
        })
    }

    fn find(&mut self, name: LockspaceName) -> Option<&mut Lockspace> {
        self.table.iter_mut().flatten().find(|lockspace| lockspace.name == name)
    }

    fn remove_lockspace(&mut self, name: LockspaceName) -> bool {
        let place = self.table.iter_mut().find(|place| place.as_ref().is_some_and(|lockspace| lockspace.name == name));
        let Some(place) = place else { return false };
        *place = None;
        self.changed();
        true
    }

    /// The gate has opened, so the report now includes the lockspaces that the kernel is waiting to enter.
    pub fn gate_opened(&mut self) {
        if self.version > 0 {
            self.changed();
        }
    }

    fn changed(&mut self) {
        self.version = self.version.saturating_add(1);
    }
}

impl Default for LocalLockspaces {
    fn default() -> LocalLockspaces {
        LocalLockspaces::new()
    }
}

impl Lockspace {
    fn was_started_for(&self, change: Change) -> bool {
        self.started.is_some_and(|(started, _)| started == change)
    }

    /// The other members with which it may be started. A kernel that waits to enter does not know who has it.
    fn partners(&self, state: &NodeState<'_>) -> NodeSet {
        let others = state.view.members.without(NodeSet::of(state.me));
        let Some((_, roster)) = &self.started else { return others };
        let has_it = |node: &NodeId| state.view.has_member(*node, roster.incarnations.of(*node));
        roster.members.intersection(others).iter().filter(has_it).collect()
    }

    /// A lockspace that this node cannot enter yet is left out of its report, or the other members would stop for it.
    /// After a promise it has to stay in, since a start may be on its way.
    fn is_reported(&self, state: &NodeState<'_>) -> bool {
        if self.kernel != Kernel::Entering {
            return true;
        }
        state.gate_open && (!self.doubts_links || self.promised != Change::ZERO)
    }

    /// Must the kernel stop? True if a stop was ordered or the start has failed, if a member of the lockspace is not a
    /// member of the view any more, or if the view has no quorum.
    fn must_stop(&self, state: &NodeState<'_>) -> bool {
        let Some((change, roster)) = self.started.filter(|_| self.kernel == Kernel::Running) else { return false };
        let ordered = self.promised > change;
        let failed = self.failed == change;
        let lost = roster.members.iter().any(|node| !state.view.has_member(node, roster.incarnations.of(node)));
        state.now_ms >= self.not_before_ms && (ordered || failed || lost || !state.quorate)
    }

    /// The next command for a lockspace that is not running; `None` if it has to wait.
    fn next_command(&self, state: &NodeState<'_>) -> Option<LockspaceCommand> {
        if state.now_ms < self.not_before_ms || self.kernel == Kernel::Running || !self.held_for.is_empty() {
            return None;
        }
        if !self.entered && self.failed != Change::ZERO {
            return Some(LockspaceCommand::Refuse);
        }
        let may = self.promised.view == state.view.id && state.active && state.quorate && state.gate_open;
        let Some(LockspaceOrder::Start { members, generations }) = self.order.filter(|_| may) else { return None };
        if !members.contains(state.me) {
            // The order may be a duplicate from an earlier join, so the kernel leaves only if it asked for that.
            return self.leaving.then_some(LockspaceCommand::Leave);
        }
        if generations.of(state.me) != self.generation {
            return None;
        }
        let roster = Roster { members, incarnations: incarnations_in(state.view, members), generations };
        let (cluster, incarnations) = (state.view.members, state.view.incarnations);
        Some(LockspaceCommand::Start { roster, cluster, incarnations, entering: !self.entered })
    }
}

fn incarnations_in(view: &View, members: NodeSet) -> Incarnations {
    let mut incarnations = Incarnations::NONE;
    members.iter().for_each(|node| incarnations.raise(node, view.incarnations.of(node)));
    incarnations
}
