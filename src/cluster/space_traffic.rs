//! Glue between `lockspaces` and the node: forwards kernel events, kernel commands, reports and orders.

use super::event::{Action, Op, SelfFence};
use super::lockspaces::{KernelCommand, NodeState, Orders, SpaceStatus, WaitingFor};
use super::node::Node;
use super::step::Step;
use super::trace::Trace;
use crate::base::limits::SPACES_MAX;
use crate::base::{Change, NodeId, NodeSet, Phase, SpaceCommand, SpaceError, SpaceName, View, ViewId};
use crate::wire::{Message, SpaceOrder, SpacesPage};

impl Node {
    /// The kernel waits to enter a lockspace.
    pub(super) fn space_online(&mut self, name: SpaceName, step: &mut Step<'_>) {
        let known = self.spaces.contains(name);
        let fits = self.spaces.online(name, self.now_ms);
        if !known {
            step.trace(if fits { Trace::SpaceEntering(name) } else { Trace::SpaceRefused(name) });
        }
    }

    /// The kernel waits to leave a lockspace. `failed`: its file system has withdrawn and has left a dirty journal.
    /// Then this node resets itself, because the other nodes replay only the journals of fenced nodes. Otherwise the
    /// next mount here would replay the journal, and write old metadata over newer blocks.
    pub(super) fn space_offline(&mut self, name: SpaceName, failed: bool, step: &mut Step<'_>) {
        if failed {
            return self.self_fence(SelfFence::JournalLeft(name), step);
        }
        if self.spaces.offline(name, self.now_ms) {
            step.trace(Trace::SpaceLeaving(name));
        }
    }

    /// The lockspace no longer exists in the kernel.
    pub(super) fn space_gone(&mut self, name: SpaceName, step: &mut Step<'_>) {
        if self.spaces.gone(name) {
            step.trace(Trace::SpaceLeft(name));
        }
    }

    /// Handles the result of a command to the kernel.
    pub(super) fn space_done(&mut self, op: Op, result: Result<(), SpaceError>, step: &mut Step<'_>) {
        let Some((name, left)) = self.spaces.done(op, result, self.now_ms) else { return };
        match result {
            Ok(()) if left => step.trace(Trace::SpaceLeft(name)),
            Ok(()) => {}
            Err(error) => step.trace(Trace::SpaceFailed { name, error }),
        }
    }

    /// The part of the node's state on which the lockspaces depend.
    fn state<'a>(&self, view: &'a View) -> NodeState<'a> {
        NodeState {
            now_ms: self.now_ms,
            me: self.me(),
            view,
            released: self.committed_phase == Phase::Released,
            quorate: self.is_quorate(),
            gate_open: self.gate.is_some(),
        }
    }

    /// Gives the kernel its next command, and reports changes to the coordinator. On the coordinator, also advances all
    /// pending changes.
    pub(super) fn poll_spaces(&mut self, step: &mut Step<'_>) {
        let Some(view) = self.joined_view() else { return };
        let state = self.state(&view);
        self.serve_spaces(&state, step);
        let op = step.counters.op + 1;
        if let Some(next) = self.spaces.next_command(&state, op) {
            step.counters.op = op;
            let (name, command) = match next {
                KernelCommand::Space(name, command) => (name, command),
                KernelCommand::Disconnect(cluster, incarnations) => {
                    return step.push(Action::Disconnect { op, cluster, incarnations });
                }
            };
            match &command {
                SpaceCommand::Stop => step.trace(Trace::SpaceStopping(name)),
                SpaceCommand::Start { roster, .. } => {
                    let change = self.spaces.change_of(name);
                    step.trace(Trace::SpaceStarting { name, change, members: roster.members });
                }
                SpaceCommand::Leave | SpaceCommand::Refuse => {}
            }
            step.push(Action::Space { op, name, command });
            step.progressed = true;
        }
        self.report_spaces(&state, step);
    }

    /// Runs the coordinator's part. It pauses while this node proposes its next view.
    fn serve_spaces(&mut self, state: &NodeState<'_>, step: &mut Step<'_>) {
        if self.led_view().is_none() {
            return;
        }
        self.space_coordinator.follow(state.view.id);
        let (me, version) = (self.me(), self.spaces.version());
        match version {
            0 => self.space_coordinator.announced(me, state.view.id, version),
            _ => self.spaces.report(state).for_each(|page| self.space_coordinator.reported(me, &page)),
        }
        let mut orders = Orders::new();
        self.space_coordinator.poll(state, &mut orders);
        self.send_orders(&orders, state, step);
    }

    /// Sends the orders, and executes those addressed to this node.
    fn send_orders(&mut self, orders: &Orders, state: &NodeState<'_>, step: &mut Step<'_>) {
        for (to, change, name, order) in orders {
            if to.contains(self.me()) {
                self.spaces.take_order(state, *change, *name, order);
                step.progressed = true;
            }
            let to = to.without(NodeSet::of(self.me()));
            if !to.is_empty() {
                let message = Message::SpaceOrder { change: *change, name: *name, order: *order };
                step.send(to, message);
            }
        }
    }

    /// Reports to the coordinator if something has changed.
    fn report_spaces(&mut self, state: &NodeState<'_>, step: &mut Step<'_>) {
        let (view, version) = (state.view.id, self.spaces.version());
        if version > 0 && (view, version) != self.spaces_reported {
            self.spaces_reported = (view, version);
            self.send_report(state, step);
        }
    }

    fn send_report(&mut self, state: &NodeState<'_>, step: &mut Step<'_>) {
        let Some(coordinator) = state.view.coordinator().filter(|coordinator| *coordinator != self.me()) else {
            return;
        };
        self.spaces.report(state).for_each(|page| step.send(NodeSet::of(coordinator), page.into()));
    }

    /// Retransmits orders and reports with every heartbeat, because frames may be lost.
    pub(super) fn repeat_spaces(&mut self, step: &mut Step<'_>) {
        let Some(view) = self.joined_view() else { return };
        let state = self.state(&view);
        if self.led_view().is_some() {
            let mut orders = Orders::new();
            self.space_coordinator.repeat(view.id, &mut orders);
            self.send_orders(&orders, &state, step);
        }
        if self.spaces.version() > 0 {
            self.send_report(&state, step);
        }
    }

    /// Handles a page of a member's report.
    pub(super) fn spaces_reported(&mut self, from: NodeId, page: &SpacesPage, step: &mut Step<'_>) {
        if self.committed.is_some_and(|committed| committed.has_member(from, self.incarnation_of(from))) {
            self.space_coordinator.reported(from, page);
            step.progressed = true;
        }
    }

    /// Records which view the sender of a heartbeat follows, and the version of its report.
    pub(super) fn spaces_announced(&mut self, from: NodeId, follows: ViewId, version: u32) {
        if self.committed.is_some_and(|committed| committed.has_member(from, self.incarnation_of(from))) {
            self.space_coordinator.announced(from, follows, version);
        }
    }

    /// Handles an order of the coordinator. Orders of other nodes are ignored.
    pub(super) fn space_order(
        &mut self,
        from: NodeId,
        change: Change,
        name: SpaceName,
        order: &SpaceOrder,
        step: &mut Step<'_>,
    ) {
        let Some(view) = self.joined_view() else { return };
        let from_coordinator = view.coordinator() == Some(from) && view.has_member(from, self.incarnation_of(from));
        if from_coordinator && self.pending_exclusion.is_none() {
            let state = self.state(&view);
            self.spaces.take_order(&state, change, name, order);
            step.progressed = true;
        }
    }

    /// The lockspaces of this node. On the coordinator, also what each pending change is waiting for.
    pub fn spaces_status(&self) -> heapless::Vec<(SpaceStatus, Option<WaitingFor>), SPACES_MAX> {
        let view = self.joined_view();
        let waits = |name| {
            let state = view.as_ref().filter(|_| self.led_view().is_some()).map(|view| self.state(view))?;
            self.space_coordinator.waiting_for(&state, name)
        };
        self.spaces.status().map(|space| (space, waits(space.name))).collect()
    }
}
