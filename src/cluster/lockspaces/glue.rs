//! Connects the lockspaces with the rest of the core: kernel events, kernel commands, reports and orders.

use heapless::Vec;

use super::{
    KernelCommand, LocalLockspaces, LockspaceCoordinator, LockspaceStatus, NodeState, Orders, UnlinkedEnds, WaitingFor,
};
use crate::base::limits::LOCKSPACES_MAX;
use crate::base::{Change, LockspaceCommand, LockspaceError, LockspaceName, NodeId, NodeSet, ViewId};
use crate::cluster::cx::Cx;
use crate::cluster::event::{Action, Op, SelfFence};
use crate::cluster::rules::prospects::{linked_ms, unlinked_ends};
use crate::cluster::rules::{departure, quorum};
use crate::cluster::state::State;
use crate::cluster::step::Step;
use crate::cluster::trace::Trace;
use crate::wire::{LockspaceOrder, LockspacesPage, Message};

/// The lockspaces of this node's kernel, and the coordinator's part of their changes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Lockspaces {
    lockspaces: LocalLockspaces,
    /// View and version of the last report.
    reported: (ViewId, u32),
    /// After a report of several pages, the next change is not reported before this time.
    report_ms: u64,
    coordinator: LockspaceCoordinator,
}

/// The part of the node's state on which the lockspaces depend; `None` unless it is a member.
fn node_state<'a>(cx: &Cx, state: &'a State) -> Option<NodeState<'a>> {
    Some(NodeState {
        now_ms: cx.now_ms,
        me: cx.me(),
        view: state.member.joined(cx)?,
        active: state.member.is_active(),
        quorate: quorum::is_quorate(cx, state),
        gate_open: state.member.gate_is_open(),
    })
}

fn is_member(cx: &Cx, state: &State, node: NodeId) -> bool {
    state.member.committed().is_some_and(|view| state.peers.is_member_of(cx, view, node))
}

impl Lockspaces {
    pub fn new() -> Lockspaces {
        Lockspaces {
            lockspaces: LocalLockspaces::new(),
            reported: (ViewId::ZERO, 0),
            report_ms: 0,
            coordinator: LockspaceCoordinator::new(),
        }
    }

    /// The version of this node's report; 0 if it never had a lockspace.
    pub fn version(&self) -> u32 {
        self.lockspaces.version()
    }

    /// Is this node in no lockspace?
    pub fn is_empty(&self) -> bool {
        self.version() == 0 || self.lockspaces.status().next().is_none()
    }

    /// When a command has to be tried again, or a change may be reported.
    pub fn retry_ms(&self, cx: &Cx) -> Option<u64> {
        let report_ms = Some(self.report_ms).filter(|at_ms| *at_ms > cx.now_ms);
        [self.lockspaces.retry_ms(cx.now_ms), self.coordinator.retry_ms(cx.now_ms), report_ms]
            .into_iter()
            .flatten()
            .min()
    }

    /// Could the next frame of a peer let a change go on?
    pub fn awaits_frames(&self) -> bool {
        self.lockspaces.doubts_links()
    }

    pub fn gate_opened(&mut self) {
        self.lockspaces.gate_opened();
    }

    /// The lockspaces of this node. On the coordinator, also what each pending change is waiting for.
    pub fn status(&self, cx: &Cx, state: &State) -> Vec<(LockspaceStatus, Option<WaitingFor>), LOCKSPACES_MAX> {
        let node = quorum::led_view(state).and_then(|_| node_state(cx, state));
        let unlinked = |nodes| unlinked_ends(cx, state, nodes);
        self.lockspaces
            .status()
            .map(|it| (it, node.and_then(|node| self.coordinator.waiting_for(&node, &unlinked, it.name))))
            .collect()
    }

    // ---- the kernel -------------------------------------------------------------------------------------------------

    /// The kernel waits to enter a lockspace.
    pub fn online(&mut self, name: LockspaceName, step: &mut Step<'_>) {
        let known = self.lockspaces.contains(name);
        let fits = self.lockspaces.online(name, step.now_ms);
        if !known {
            step.trace(if fits { Trace::LockspaceEntering(name) } else { Trace::LockspaceRefused(name) });
        }
    }

    /// The kernel waits to leave a lockspace. `failed`: its file system has withdrawn and has left a dirty journal.
    /// Then this node has to reset itself, because the other nodes replay only the journals of fenced nodes. Otherwise
    /// the next mount here would replay the journal, and write old metadata over newer blocks.
    pub fn offline(&mut self, name: LockspaceName, failed: bool, step: &mut Step<'_>) -> Result<(), SelfFence> {
        if failed {
            return Err(SelfFence::JournalLeft(name));
        }
        if self.lockspaces.offline(name, step.now_ms) {
            step.trace(Trace::LockspaceLeaving(name));
        }
        Ok(())
    }

    /// The lockspace no longer exists in the kernel.
    pub fn gone(&mut self, name: LockspaceName, step: &mut Step<'_>) {
        if self.lockspaces.gone(name) {
            step.trace(Trace::LockspaceLeft(name));
        }
    }

    /// The file system of a lockspace has grown beyond the data disks, or lies on them again.
    pub fn set_unfenced(&mut self, name: LockspaceName, is_unfenced: bool) {
        self.lockspaces.set_unfenced(name, is_unfenced);
    }

    /// The evicted nodes that have to be off before such a file system is recovered.
    pub fn held_for(&self) -> NodeSet {
        self.lockspaces.held_for()
    }

    /// Handles the result of a command to the kernel.
    pub fn done(&mut self, op: Op, result: Result<(), LockspaceError>, step: &mut Step<'_>) {
        let Some((name, left)) = self.lockspaces.done(op, result, step.now_ms) else { return };
        match result {
            Ok(()) if left => step.trace(Trace::LockspaceLeft(name)),
            Ok(()) => {}
            Err(error) => step.trace(Trace::LockspaceFailed { name, error }),
        }
    }

    /// Gives the kernel its next command, and reports changes to the coordinator. On the coordinator, also advances all
    /// pending changes, except while it proposes its next view.
    pub fn poll(&mut self, cx: &Cx, state: &State, step: &mut Step<'_>) {
        let Some(node) = node_state(cx, state) else { return };
        self.lockspaces.hold_unfenced(|other, incarnation| departure::may_still_run(cx, state, other, incarnation));
        self.lockspaces.doubt_links(&node, |nodes| linked_ms(cx, state, nodes), cx.is_off_lock_network);
        if quorum::led_view(state).is_some() {
            self.coordinate(&node, &|nodes| unlinked_ends(cx, state, nodes), step);
        }
        let op = step.counters.op + 1;
        if let Some(next) = self.lockspaces.next_command(&node, op) {
            step.counters.op = op;
            let (name, command) = match next {
                KernelCommand::Lockspace(name, command) => (name, command),
                KernelCommand::Disconnect(cluster, incarnations) => {
                    return step.push(Action::Disconnect { op, cluster, incarnations });
                }
            };
            match &command {
                LockspaceCommand::Stop => step.trace(Trace::LockspaceStopping(name)),
                LockspaceCommand::Start { roster, .. } => {
                    let change = self.lockspaces.change_of(name);
                    step.trace(Trace::LockspaceStarting { name, change, members: roster.members });
                }
                LockspaceCommand::Leave | LockspaceCommand::Refuse => {}
            }
            step.push(Action::Lockspace { op, name, command });
            step.progressed = true;
        }
        let report = (node.view.id, self.version());
        let may_report = self.version() > 0 && cx.now_ms >= self.report_ms;
        if may_report && core::mem::replace(&mut self.reported, report) != report {
            self.send_report(&node, step);
            // Each change sends all pages. The coordinator gets about one a millisecond, or they would crowd out the
            // heartbeats while all members recover many lockspaces.
            let pause_ms = (self.lockspaces.report(&node).count() as u64 - 1) * node.view.members.count() as u64;
            self.report_ms = if pause_ms > 0 { cx.now_ms + pause_ms } else { 0 };
        }
    }

    // ---- other nodes ------------------------------------------------------------------------------------------------

    fn coordinate(&mut self, node: &NodeState<'_>, unlinked: UnlinkedEnds<'_>, step: &mut Step<'_>) {
        self.coordinator.follow(node.view.id);
        match self.version() {
            0 => self.coordinator.announced(node.me, node.view.id, 0),
            _ => self.lockspaces.report(node).for_each(|page| self.coordinator.reported(node.me, &page)),
        }
        let mut orders = Orders::new();
        self.coordinator.poll(node, unlinked, &mut orders);
        self.send_orders(&orders, node, step);
    }

    /// Sends the orders, and executes those addressed to this node.
    fn send_orders(&mut self, orders: &Orders, node: &NodeState<'_>, step: &mut Step<'_>) {
        for (to, change, name, order) in orders {
            if to.contains(node.me) {
                self.lockspaces.take_order(node, *change, *name, order);
                step.progressed = true;
            }
            let to = to.without(NodeSet::of(node.me));
            if !to.is_empty() {
                step.send(to, Message::LockspaceOrder { change: *change, name: *name, order: *order });
            }
        }
    }

    fn send_report(&self, node: &NodeState<'_>, step: &mut Step<'_>) {
        if let Some(coordinator) = node.view.coordinator().filter(|coordinator| *coordinator != node.me) {
            self.lockspaces
                .report(node)
                .for_each(|page| step.send(NodeSet::of(coordinator), Message::Lockspaces(page)));
        }
    }

    /// Retransmits orders and reports with every heartbeat, because frames may be lost.
    pub fn repeat(&mut self, cx: &Cx, state: &State, step: &mut Step<'_>) {
        let Some(node) = node_state(cx, state) else { return };
        if quorum::led_view(state).is_some() {
            let mut orders = Orders::new();
            self.coordinator.repeat(node.view.id, &mut orders);
            self.send_orders(&orders, &node, step);
        }
        if self.version() > 0 {
            self.send_report(&node, step);
        }
    }

    /// Handles a page of a member's report.
    pub fn reported(&mut self, cx: &Cx, state: &State, from: NodeId, page: &LockspacesPage, step: &mut Step<'_>) {
        if is_member(cx, state, from) {
            self.coordinator.reported(from, page);
            step.progressed = true;
        }
    }

    /// Records which view the sender of a heartbeat follows, and the version of its report.
    pub fn announced(&mut self, cx: &Cx, state: &State, from: NodeId, follows: ViewId, version: u32) {
        if is_member(cx, state, from) {
            self.coordinator.announced(from, follows, version);
        }
    }

    /// Handles an order of the coordinator. Orders of other nodes are ignored.
    pub fn ordered(
        &mut self,
        cx: &Cx,
        state: &State,
        from: NodeId,
        (change, name, order): (Change, LockspaceName, &LockspaceOrder),
        step: &mut Step<'_>,
    ) {
        let Some(node) = node_state(cx, state) else { return };
        if node.view.coordinator() == Some(from) && is_member(cx, state, from) && !state.member.is_excluded() {
            self.lockspaces.take_order(&node, change, name, order);
            step.progressed = true;
        }
    }
}
