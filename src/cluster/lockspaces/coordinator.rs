//! Runs on the coordinator: collects the reports of all members, and makes at most one change to each lockspace at a
//! time.

use heapless::Vec;

use super::{NodeState, Table, free_place};
use crate::base::limits::{LOCKSPACES_MAX, NODES_MAX, PAGE_LOCKSPACES_MAX};
use crate::base::{Change, JoinGeneration, JoinGenerations, LockspaceName, NodeId, NodeSet, ViewId};
use crate::wire::{LockspaceOrder, LockspaceReport, LockspacesPage};

/// Pause after a change that failed in the kernel of some node.
const FAILED_PAUSE_MS: u64 = 2_000;
/// Pages of the longest report.
const PAGES_MAX: u8 = LOCKSPACES_MAX.div_ceil(PAGE_LOCKSPACES_MAX) as u8;
/// A bit for each of them.
const ALL_PAGES: u16 = u16::MAX >> (u16::BITS - PAGES_MAX as u32);

/// Orders to send: the receivers, the change, the lockspace, and the order. At most one for each lockspace.
pub type Orders = Vec<(NodeSet, Change, LockspaceName, LockspaceOrder), LOCKSPACES_MAX>;

/// Given some nodes, those of them that lack a link to another one of them.
pub type UnlinkedEnds<'a> = &'a dyn Fn(NodeSet) -> NodeSet;

/// The lockspaces of all members. Empty when a view begins, and then filled by the reports of the members.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct LockspaceCoordinator {
    view: ViewId,
    /// Number of the last change under this view.
    number: u32,
    /// Members that have announced that they follow this view.
    followers: NodeSet,
    /// By node: the highest version of its report that it has announced, and the version of the last report received.
    announced_version: [u32; NODES_MAX],
    reported_version: [u32; NODES_MAX],
    /// By node: a bit for each page of that report that has not arrived.
    missing_pages: [u16; NODES_MAX],
    /// Nodes that have reported a lockspace for which there was no room.
    truncated: NodeSet,
    lockspaces: Table<Lockspace>,
}

/// One lockspace, and the current step of its change.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Lockspace {
    name: LockspaceName,
    reports: [Option<NodeReport>; NODES_MAX],
    /// The latest change that any node has reported as running, and its members.
    latest: (Change, NodeSet),
    step: Step,
    not_before_ms: u64,
}

/// The report of one node on a lockspace. The fields are those of `LockspaceReport`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct NodeReport {
    generation: JoinGeneration,
    leaving: bool,
    /// The kernel runs `Lockspace::latest`.
    runs_latest: bool,
    stopped: u32,
    failed: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[allow(clippy::large_enum_variant)] // boxing needs a heap
enum Step {
    /// No change is in progress.
    Idle,
    /// All nodes with the lockspace are being stopped.
    Stopping { number: u32 },
    /// All were stopped. The `members` are being started, and the others leave.
    Starting { number: u32, members: NodeSet, generations: JoinGenerations },
}

/// Why a change waits, for the status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum WaitingFor {
    /// These nodes have not reported their lockspaces.
    Reports(NodeSet),
    /// These nodes have not stopped.
    ToStop(NodeSet),
    /// The view has no quorum now.
    Quorum,
    /// The view is not active: a victim is not proven fenced.
    Activation,
    /// These nodes have not started, or not left.
    ToStart(NodeSet),
    /// These nodes lack a link to each other.
    Link(NodeSet),
}

impl LockspaceCoordinator {
    /// A coordinator without a view.
    pub fn new() -> LockspaceCoordinator {
        LockspaceCoordinator {
            view: ViewId::ZERO,
            number: 0,
            followers: NodeSet::EMPTY,
            announced_version: [0; NODES_MAX],
            reported_version: [0; NODES_MAX],
            missing_pages: [0; NODES_MAX],
            truncated: NodeSet::EMPTY,
            lockspaces: Table::new(),
        }
    }

    /// Follows a view. Forgets everything if it differs from the previous one.
    pub fn follow(&mut self, view: ViewId) {
        if self.view != view {
            *self = LockspaceCoordinator { view, ..LockspaceCoordinator::new() };
        }
    }

    /// Records which view a member follows, and the version of its report. Both are in its heartbeats.
    pub fn announced(&mut self, from: NodeId, follows: ViewId, version: u32) {
        if follows == self.view {
            self.followers.insert(from);
            let announced_version = &mut self.announced_version[from.index()];
            *announced_version = (*announced_version).max(version);
        }
    }

    /// Records a page of a member's report, unless that is older than the last one.
    pub fn reported(&mut self, from: NodeId, page: &LockspacesPage) {
        let LockspacesPage { view, version, index, count, .. } = *page;
        if index >= count || count > PAGES_MAX {
            return;
        }
        self.announced(from, view, version);
        let reported_version = &mut self.reported_version[from.index()];
        // A repeated report is processed again, because there may now be room for a lockspace that did not fit before.
        if view != self.view || version < *reported_version {
            return;
        }
        if core::mem::replace(reported_version, version) != version {
            self.missing_pages[from.index()] = ALL_PAGES;
            self.lockspaces.iter_mut().flatten().for_each(|lockspace| lockspace.reports[from.index()] = None);
        }
        self.missing_pages[from.index()] &= ALL_PAGES >> (PAGES_MAX - count) & !(1 << index);
        for report in page.lockspaces.iter().flatten() {
            match self.find_or_add(report.name) {
                Some(lockspace) => lockspace.record(from, report),
                // The kernels that want to enter it wait.
                None => self.truncated.insert(from),
            }
        }
    }

    fn find_or_add(&mut self, name: LockspaceName) -> Option<&mut Lockspace> {
        if let Some(index) = self.lockspaces.iter().position(|place| place.as_ref().is_some_and(|it| it.name == name)) {
            return self.lockspaces[index].as_mut();
        }
        let index = free_place(&mut self.lockspaces)?;
        // These nodes may be running this very lockspace, so nothing starts before they have reported again.
        for node in core::mem::replace(&mut self.truncated, NodeSet::EMPTY).iter() {
            self.missing_pages[node.index()] = ALL_PAGES;
        }
        Some(self.lockspaces[index].insert(Lockspace::new(name)))
    }

    /// Members of the view whose latest report has not arrived.
    fn unreported(&self, state: &NodeState<'_>) -> NodeSet {
        let reported = |node: &NodeId| {
            self.followers.contains(*node)
                && self.missing_pages[node.index()] == 0
                && self.reported_version[node.index()] >= self.announced_version[node.index()]
        };
        state.view.members.iter().filter(|node| !reported(node)).collect()
    }

    /// Takes every step that is possible now, and adds the resulting orders to `orders`.
    pub fn poll(&mut self, state: &NodeState<'_>, unlinked: UnlinkedEnds<'_>, orders: &mut Orders) {
        if self.view != state.view.id || !self.unreported(state).is_empty() {
            return;
        }
        for place in &mut self.lockspaces {
            let Some(lockspace) = place else { continue };
            if lockspace.nodes().is_empty() {
                *place = None;
            } else if lockspace.poll(state, unlinked, &mut self.number)
                && let Some(order) = lockspace.order(self.view)
            {
                // Cannot overflow: it has one entry per lockspace.
                let _ = orders.push(order);
            }
        }
    }

    /// Adds all orders that are still outstanding to `orders`.
    pub fn repeat(&self, view: ViewId, orders: &mut Orders) {
        if self.view != view {
            return;
        }
        for order in self.lockspaces.iter().flatten().filter_map(|lockspace| lockspace.order(self.view)) {
            let _ = orders.push(order);
        }
    }

    /// Why the change of a lockspace waits; `None` if there is no change.
    pub fn waiting_for(
        &self,
        state: &NodeState<'_>,
        unlinked: UnlinkedEnds<'_>,
        name: LockspaceName,
    ) -> Option<WaitingFor> {
        let lockspace = self.lockspaces.iter().flatten().find(|lockspace| lockspace.name == name)?;
        let unreported = self.unreported(state);
        let ends = unlinked(lockspace.staying());
        match lockspace.step {
            _ if !unreported.is_empty() => Some(WaitingFor::Reports(unreported)),
            Step::Idle if state.quorate && !ends.is_empty() && !lockspace.is_stable() => Some(WaitingFor::Link(ends)),
            Step::Idle => None,
            Step::Stopping { number } => {
                let running = lockspace.nodes().without(lockspace.stopped_for(number));
                Some(match state.active {
                    _ if !running.is_empty() => WaitingFor::ToStop(running),
                    false => WaitingFor::Activation,
                    true if state.quorate && !ends.is_empty() => WaitingFor::Link(ends),
                    true => WaitingFor::Quorum,
                })
            }
            Step::Starting { .. } => Some(WaitingFor::ToStart(lockspace.unfinished())),
        }
    }

    /// When the next pause after a failed change ends.
    pub fn retry_ms(&self, now_ms: u64) -> Option<u64> {
        self.lockspaces.iter().flatten().map(|lockspace| lockspace.not_before_ms).filter(|at| *at > now_ms).min()
    }
}

impl Default for LockspaceCoordinator {
    fn default() -> LockspaceCoordinator {
        LockspaceCoordinator::new()
    }
}

impl Lockspace {
    fn new(name: LockspaceName) -> Lockspace {
        Lockspace {
            name,
            reports: [None; NODES_MAX],
            latest: (Change::ZERO, NodeSet::EMPTY),
            step: Step::Idle,
            not_before_ms: 0,
        }
    }

    fn record(&mut self, from: NodeId, report: &LockspaceReport) {
        let LockspaceReport { generation, leaving, running, stopped, failed, .. } = *report;
        if let Some(later) = running.filter(|(change, _)| *change > self.latest.0) {
            self.latest = later;
            self.reports.iter_mut().flatten().for_each(|other| other.runs_latest = false);
        }
        let runs_latest = running == Some(self.latest);
        self.reports[from.index()] = Some(NodeReport { generation, leaving, runs_latest, stopped, failed });
    }

    fn reports(&self) -> impl Iterator<Item = (NodeId, NodeReport)> + '_ {
        self.reports.iter().enumerate().filter_map(|(index, report)| Some((NodeId::from_index(index)?, (*report)?)))
    }

    /// Nodes with the lockspace, in any state.
    fn nodes(&self) -> NodeSet {
        self.reports().map(|(node, _)| node).collect()
    }

    /// Those of them that do not wait to leave.
    fn staying(&self) -> NodeSet {
        self.reports().filter(|(_, report)| !report.leaving).map(|(node, _)| node).collect()
    }

    /// Nodes that have stopped for this change.
    fn stopped_for(&self, number: u32) -> NodeSet {
        self.reports().filter(|(_, report)| report.stopped == number).map(|(node, _)| node).collect()
    }

    /// Takes every step that is possible now. Returns whether there is a new order.
    fn poll(&mut self, state: &NodeState<'_>, unlinked: UnlinkedEnds<'_>, number: &mut u32) -> bool {
        let before = self.step;
        // Across a broken link the kernels would hang in their exchange of slots. The eviction of one end would
        // interrupt that, and all the others would have to reset (`drv::dlm::slots`).
        let has_all_links = |lockspace: &Lockspace| unlinked(lockspace.staying()).is_empty();
        if let Step::Starting { number, .. } = self.step
            && self.unfinished().is_empty()
        {
            self.step = Step::Idle;
            if self.reports().any(|(_, report)| report.failed == number) {
                self.not_before_ms = state.now_ms + FAILED_PAUSE_MS;
            }
        }
        if self.step == Step::Idle && !self.is_stable() && state.now_ms >= self.not_before_ms && has_all_links(self) {
            *number += 1;
            self.step = Step::Stopping { number: *number };
        }
        if let Step::Stopping { number } = self.step
            && self.stopped_for(number) == self.nodes()
            && state.active
            && state.quorate
            && has_all_links(self)
        {
            let (mut members, mut generations) = (NodeSet::EMPTY, JoinGenerations::NONE);
            for (node, report) in self.reports().filter(|(_, report)| !report.leaving) {
                members.insert(node);
                generations.0[node.index()] = report.generation;
            }
            self.step = Step::Starting { number, members, generations };
        }
        self.step != before
    }

    /// Is the lockspace settled? True if all nodes with it run the same change, and are exactly its members.
    fn is_stable(&self) -> bool {
        self.latest.1 == self.nodes()
            && self.reports().all(|(_, report)| report.runs_latest && !report.leaving && report.failed == 0)
    }

    /// Nodes that have not carried out the start of the current change.
    fn unfinished(&self) -> NodeSet {
        let Step::Starting { number, members, generations } = self.step else { return NodeSet::EMPTY };
        let unfinished = self.reports().filter(|(node, report)| match members.contains(*node) {
            // A node whose join generation differs from the one in the order waits for the next change. A failure ends
            // this change.
            true => report.generation == generations.of(*node) && report.stopped == number && report.failed != number,
            // A node that has entered since then waits for the next change.
            false => report.leaving,
        });
        unfinished.map(|(node, _)| node).collect()
    }

    /// The order of the current step, for the nodes that have not carried it out. `None` if there is none left.
    fn order(&self, view: ViewId) -> Option<(NodeSet, Change, LockspaceName, LockspaceOrder)> {
        let (to, number, order) = match self.step {
            Step::Idle => return None,
            Step::Stopping { number } => (self.nodes().without(self.stopped_for(number)), number, LockspaceOrder::Stop),
            Step::Starting { number, members, generations } => {
                (self.unfinished(), number, LockspaceOrder::Start { members, generations })
            }
        };
        (!to.is_empty()).then_some((to, Change { view, number }, self.name, order))
    }
}
