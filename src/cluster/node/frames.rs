//! The network: frames that arrive, heartbeats, and what a node learns from them about its incarnation and its
//! configuration.

use super::Node;
use crate::base::{Incarnation, NodeId, NodeSet, Nonce};
use crate::cluster::event::{SelfFence, Settings};
use crate::cluster::policy::{flapping, plan};
use crate::cluster::rules::{configs, departure, flags, incarnation, paxos};
use crate::cluster::services::glue as services;
use crate::cluster::state::peers::Session;
use crate::cluster::step::Step;
use crate::cluster::trace::Trace;
use crate::wire::{Heartbeat, Message};

/// The question of a node without an incarnation.
const INQUIRY: Message = Message::Greeting { known_incarnation: Incarnation::NONE, seen_ms_ago: None };

impl Node {
    /// Handles a frame of a peer. The peer's incarnation is 0 while it is being chosen.
    pub(super) fn on_frame(
        &mut self,
        from: NodeId,
        incarnation: Incarnation,
        nonce: Nonce,
        message: &Message,
        step: &mut Step<'_>,
    ) {
        let Node { cx, state, policy, .. } = self;
        if !cx.others().contains(from) {
            return;
        }
        // A node that starts answers the first frame, since that peer may be waiting for it too.
        if state.startup.record_frame(from) && cx.is_starting() && !state.startup.clone_suspected(cx) {
            step.send(NodeSet::of(from), INQUIRY);
        }
        let has_started = incarnation != Incarnation::NONE;
        if has_started {
            policy.outage.frame(cx, state, &policy.detector, from);
            match state.peers.open(from, incarnation, nonce, cx.now_ms) {
                Session::Earlier => return,
                Session::Clone => return self.on_clone(from, incarnation, step),
                Session::New => policy.detector.begin_session(from),
                Session::Current => {}
            }
            policy.heartbeats.frame(cx, state, &policy.detector, from, matches!(message, Message::Heartbeat(_)));
            policy.detector.frame(cx, state, from, policy.outage.watching_since_ms(cx, state, from), step);
        }
        // A node without an incarnation sends greetings only, and accepts greetings and heartbeats only.
        match message {
            Message::Greeting { known_incarnation, seen_ms_ago } => {
                if has_started && !cx.has_incarnation() {
                    state.startup.record_greeting(cx, from, *seen_ms_ago, step);
                }
                self.on_known_incarnation(*known_incarnation, step);
            }
            Message::Heartbeat(heartbeat) if has_started => self.on_heartbeat(from, heartbeat, step),
            _ if has_started && cx.has_incarnation() => self.on_message(from, message, step),
            _ => {}
        }
    }

    fn on_message(&mut self, from: NodeId, message: &Message, step: &mut Step<'_>) {
        let Node { cx, state, policy, lockspaces, .. } = self;
        match *message {
            Message::Heartbeat(_) | Message::Greeting { .. } => {}
            Message::ShortHeartbeat { number, echo } => self.on_short_heartbeat(from, number, echo, step),
            Message::Alive { pause_ms } => policy.detector.announcement(cx, from, pause_ms, step),
            Message::Prepare { term } => self.on_prepare(from, term, step),
            Message::Accept { round, proposal } => self.on_accept(from, round, &proposal, step),
            Message::Promise { .. } | Message::Accepted { .. } | Message::Refuse { .. } => {
                self.on_answer(from, message, step)
            }
            Message::Abandoned { id } if state.peers.is_senders_term(from, id.term) => self.record_abandoned(id, step),
            Message::Abandoned { .. } => {}
            Message::Commit { view, phase } => self.learn(&view, phase, step),
            Message::Ack { id, lockspaces: version } => {
                lockspaces.announced(cx, state, from, id, version);
                self.on_ack(from, id);
            }
            Message::Registered { id, nonce } => self.on_registered(from, id, nonce, step),
            Message::JoinAnswer { id, nonce } => self.on_join_answer(id, nonce, step),
            Message::Lockspaces(page) => lockspaces.reported(cx, state, from, &page, step),
            Message::LockspaceOrder { change, name, order } => {
                lockspaces.ordered(cx, state, from, (change, name, &order), step)
            }
            Message::Services(report) => services::reported(cx, state, &mut self.services, from, &report, step),
            Message::Removed { config } => {
                if state.configs.record_removal(config) && configs::removed(cx, state).is_some() {
                    step.trace(Trace::Removed(config));
                }
            }
            // Handled by the agent.
            Message::ConfigAsk { .. } | Message::ConfigChunk { .. } => {}
            Message::About { .. } | Message::NodeFailure(_) => {}
            Message::Padded { .. } | Message::Piece(_) => {}
        }
    }

    // ---- heartbeats -------------------------------------------------------------------------------------------------

    /// Handles a heartbeat that repeats the peer's last one.
    fn on_short_heartbeat(&mut self, from: NodeId, number: u32, echo: u32, step: &mut Step<'_>) {
        let Some(last) = self.state.peers.of(from).heartbeat else { return };
        let punctual = self.policy.detector.is_punctual(&self.cx, from);
        self.on_heartbeat(from, &Heartbeat { number, echo, ..last }, step);
        let is_news = step.progressed || self.lockspaces.awaits_frames();
        step.routine = punctual && self.state.peers.is_alive(from) && !is_news && !self.cx.is_over();
        self.policy.heartbeats.follow_pacer(&self.cx, &self.state, from);
    }

    fn on_heartbeat(&mut self, from: NodeId, heartbeat: &Heartbeat, step: &mut Step<'_>) {
        let Node { cx, state, policy, alarms, .. } = self;
        let told_before = state.peers.of(from).returned_keys();
        if let Some(echo) = state.peers.record_heartbeat(from, heartbeat, step.counters.op) {
            policy.detector.echo(from, echo);
        }
        // A peer's alarm would end with that peer. Only what is new in its heartbeat counts, or no node could dismiss
        // the alarm before the others.
        let owners = state.peers.of(from).returned_keys().without(told_before).without(alarms.returned_keys);
        if !owners.is_empty() {
            alarms.returned_keys = alarms.returned_keys.union(owners);
            step.trace(Trace::KeyReturnReported { by: from, owners });
        }
        state.acceptor.record_counter(heartbeat.promised.counter);
        state.peers.record_flags(heartbeat.flags, cx.now_ms);
        self.lockspaces.announced(cx, state, from, heartbeat.committed, heartbeat.lockspaces);
        self.on_known_incarnation(heartbeat.known_incarnation, step);
        if self.cx.is_over() || !self.cx.has_incarnation() {
            return;
        }
        if !self.state.peers.has_sent(heartbeat.echo) {
            // Either this machine was restored from a snapshot, or a clone of it runs.
            self.self_fence(SelfFence::Clone, step);
        } else if let Some(commit) = paxos::news_for(&self.state, heartbeat) {
            step.send(NodeSet::of(from), commit);
        }
    }

    /// Sends a heartbeat to every other node if one is due, and retransmits unanswered messages.
    pub(super) fn send_heartbeats(&mut self, step: &mut Step<'_>) {
        if !step.heartbeat_now && !self.policy.heartbeats.is_due(&self.cx) {
            return;
        }
        let own = self.flags();
        let Node { cx, state, policy, .. } = self;
        policy.heartbeats.sent(cx, state);
        if cx.is_starting() {
            // A clone has the IP address of the original. Its frames would redirect the original's traffic to it.
            if !state.startup.clone_proven() {
                step.send(cx.others(), INQUIRY);
            }
            return;
        }
        // These may be more frames than a receiver's window has room for, so they must not overtake the heartbeat.
        self.lockspaces.repeat(cx, state, step);
        let mut common = Heartbeat {
            lockspaces: self.lockspaces.version(),
            eviction_request: departure::request(cx, state, policy.requests.wish(cx)),
            returned_keys: self.alarms.returned_keys,
            ..flags::heartbeat(cx, state, own)
        };
        let since = state.peers.number_heartbeat(&mut common, cx.now_ms);
        for node in cx.others().iter() {
            step.send(NodeSet::of(node), flags::heartbeat_for(state, node, &common, since));
        }
        if policy.heartbeats.repeats_pause(cx) {
            self.send_alive(self.state.peers.alive(), step);
        }
        if let Some((to, request)) = paxos::unanswered(&self.cx, &self.state) {
            step.send(to, request);
        }
        self.repeat_checks(step);
        self.repeat_report(step);
    }

    /// Sends a sign of life to the peers that may be about to lose this node.
    pub(super) fn send_reminders(&mut self, step: &mut Step<'_>) {
        let due = self.policy.heartbeats.take_reminders(&self.cx, &self.state, &self.policy.detector);
        if !due.is_empty() {
            self.send_alive(due, step);
        }
    }

    /// Tells the peers that this node may be paused within the next `ms`.
    pub(super) fn announce_pause(&mut self, ms: u32, step: &mut Step<'_>) {
        self.policy.heartbeats.announce_pause(&self.cx, ms);
        self.send_alive(self.state.peers.alive(), step);
    }

    fn send_alive(&self, to: NodeSet, step: &mut Step<'_>) {
        step.send(to, Message::Alive { pause_ms: self.policy.heartbeats.pause_left_ms(&self.cx) as u32 });
    }

    /// Updates which peers are alive.
    pub(super) fn poll_peers(&mut self, step: &mut Step<'_>) {
        let Node { cx, state, policy, .. } = self;
        let mut heard = NodeSet::EMPTY;
        for node in cx.others().iter() {
            let foreign = configs::foreign(cx, state, node);
            // The last heartbeat of a node that is off says nothing about what it will run.
            let running = foreign.filter(|_| policy.detector.is_seen(cx, node));
            if state.peers.set_foreign_config(node, running) {
                running.into_iter().for_each(|config| step.trace(Trace::OtherConfig(node, config)));
            }
            // A node with a different configuration may count votes differently, so ignore its votes.
            let alive = policy.detector.poll(cx, state, &policy.requests, node) && foreign.is_none();
            state.peers.set_punctual(node, policy.detector.is_punctual(cx, node));
            heard.set(node, foreign.is_none() && policy.detector.is_heard(cx, state, node));
            if alive == state.peers.is_alive(node) {
                continue;
            }
            state.peers.set_alive(node, alive, cx.now_ms);
            step.progressed = true;
            // The others have to know at once whether only a link is broken, and that cycle reads their slots.
            policy.heartbeats.beat_soon(cx, state);
            step.slot_changed();
            if !alive {
                step.trace(Trace::PeerUnreachable(node));
                continue;
            }
            policy.outage.peer_returned(cx, state);
            step.trace(Trace::PeerUp(node, state.peers.of(node).incarnation));
            if flapping::kept_out_ms(cx, state, node) > 0 {
                step.trace(Trace::AdmissionDelayed(node));
            }
        }
        // During a partition the slot is the other side's only source for this list.
        if state.peers.set_heard(heard) {
            step.slot_changed();
        }
    }

    // ---- incarnations -----------------------------------------------------------------------------------------------

    pub(super) fn choose_incarnation(&mut self, step: &mut Step<'_>) {
        if !self.cx.has_incarnation()
            && let Some(chosen) = incarnation::choose(&self.cx, &self.state)
        {
            // With a clock, peers see this incarnation from now on, so the wait for them starts here.
            (self.cx.incarnation, self.cx.started_ms) = (chosen, self.cx.now_ms);
            (step.heartbeat_now, step.progressed) = (true, true);
            step.trace(Trace::Started(chosen));
        }
    }

    /// Handles a peer's record of this node's incarnation. Resets the node if that is newer than the present one.
    fn on_known_incarnation(&mut self, known: Incarnation, step: &mut Step<'_>) {
        if !self.cx.has_incarnation() {
            self.state.peers.record_incarnation(self.cx.me(), known);
        } else if known > self.cx.incarnation {
            self.self_fence(SelfFence::Overtaken(known), step);
        }
    }

    /// Two agents use the same incarnation of a node, so two machines run as that node, or its agent was started twice.
    pub(super) fn on_clone(&mut self, from: NodeId, incarnation: Incarnation, step: &mut Step<'_>) {
        step.trace(Trace::CloneNode(from));
        self.state.peers.record_clone(&self.cx, from, incarnation);
    }

    // ---- configurations ---------------------------------------------------------------------------------------------

    /// Stages a configuration that the agent has verified.
    pub(super) fn stage_config(&mut self, next: &Settings, step: &mut Step<'_>) {
        let wanted = plan::wanted_config(&self.cx, &self.state) == Some(next.stamp());
        if configs::may_stage(&self.cx, &self.state, next, wanted) {
            let members = self.state.member.joined(&self.cx).map_or(NodeSet::EMPTY, |view| view.members);
            self.state.configs.stage(next, members);
            // A queued answer may accept a view under the configuration that was staged before. That view was
            // abandoned.
            self.state.acceptor.drop_answers();
            step.trace(Trace::ConfigStaged(next.stamp()));
            // The coordinator waits until all members have staged it.
            step.heartbeat_now = true;
        }
    }

    /// Activates the staged configuration if a view shows that it is active elsewhere, or if this node needs it to form
    /// a cluster.
    pub(super) fn poll_config(&mut self, step: &mut Step<'_>) {
        let Node { cx, state, .. } = self;
        if state.configs.staged().is_some() && configs::may_activate(cx, state, plan::founders_config(cx, state)) {
            self.step_down(step);
            self.activate_staged(step);
            self.assign_disk_roles(step);
            if !self.state.member.is_warm() {
                // This node booted with an older configuration, so restart its wait for the other nodes.
                self.cx.started_ms = self.cx.now_ms;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::trace::Ring;
    use crate::base::{Term, ViewId};
    use crate::cluster::event::{Actions, Event};
    use crate::cluster::fixture::id;
    use crate::cluster::state::acceptor::ProposerRequest;

    const HEARTBEAT_MS: u64 = 200;

    /// Boots node 1 and runs it for `for_ms`. In every heartbeat interval a member answers how long ago it heard node
    /// 1.
    fn boots(seen_ms_ago: impl Fn(u64) -> Option<u32>, for_ms: u64) -> Node {
        let mut node = Node::of_test(2);
        for now_ms in (0..=for_ms).step_by(10) {
            let mut actions = Actions::new();
            node.step(now_ms, Event::Tick, &mut actions, &mut Ring::new());
            if now_ms % HEARTBEAT_MS == 0 {
                let message = Message::Greeting { known_incarnation: Incarnation(7), seen_ms_ago: seen_ms_ago(now_ms) };
                let event =
                    Event::Frame { from: id(2), incarnation: Incarnation(5), nonce: Nonce(9), message: &message };
                node.step(now_ms, event, &mut actions, &mut Ring::new());
            }
        }
        node
    }

    #[test]
    fn a_clone_of_a_running_machine_gets_no_incarnation() {
        let clone = boots(|_| Some(120), 30_000);
        assert!(clone.state.startup.clone_proven() && clone.incarnation() == Incarnation::NONE);
    }

    #[test]
    fn frames_from_before_a_reset_are_no_clone() {
        // This machine was reset 800 ms before it started again.
        let node = boots(|now_ms| Some(now_ms as u32 + 800), 20_000);
        assert_eq!(node.incarnation(), Incarnation(8));
        // The last frame from before the reset arrived 100 ms after the start.
        let node = boots(|now_ms| Some((now_ms as u32).saturating_sub(100)), 20_000);
        assert!(!node.state.startup.clone_proven() && node.incarnation() == Incarnation(8));
    }

    #[test]
    fn queued_answers_are_dropped_when_the_configuration_changes() {
        let mut node = Node::of_test(2);
        let next = Settings { config_version: node.cx.config.version + 1, ..node.settings().clone() };
        let ask = |node: &mut Node| {
            node.state.acceptor.queue(id(1), ProposerRequest::Accept { round: 1, id: ViewId::ZERO }, 1);
            node.state.acceptor.queue(id(2), ProposerRequest::Promise(Term::ZERO), 1);
        };
        ask(&mut node);
        node.in_step(|node, step| node.stage_config(&next, step));
        assert_eq!(node.state.acceptor.next_answer(None), None, "another configuration is staged");
        ask(&mut node);
        node.in_step(|node, step| node.activate_staged(step));
        assert_eq!(node.state.acceptor.next_answer(None), None, "it is active");
    }
}
