//! The coordinator's part of joining: it tells a member when it may open its gate.
//!
//! A member reports that it is registered. The coordinator then makes a fresh check and reads the keys on all disks.
//! Its earlier knowledge may be outdated: another coordinator may have evicted the member since the release.

use super::node::Node;
use super::proposer_state::{Check, JoinRound};
use super::step::Step;
use crate::base::{NodeId, NodeSet, Nonce, PrKey, View, ViewId};
use crate::wire::Message;

impl Node {
    /// Records a member's report that it is registered on every disk.
    pub(super) fn report(&mut self, from: NodeId, id: ViewId, nonce: Nonce, step: &mut Step<'_>) {
        let ordered = self.committed.is_some_and(|view| view.reregister.contains(from));
        // A new nonce stands for a new registration, which a check that has already begun does not cover.
        if self.peers.of(from).report.is_some_and(|last| last.nonce != nonce)
            && let Some(leading) = self.proposer.leading_mut()
        {
            leading.joining.nodes.remove(from);
        }
        self.peers.record_report(from, id, nonce, ordered, step.counters.op);
        step.progressed = true;
    }

    /// Answers the reports that have arrived. One fresh check and one read of the keys serve all of them together.
    pub(super) fn poll_joiners(&mut self, view: &View, step: &mut Step<'_>) {
        let unanswered =
            |node: &NodeId| self.peers.of(*node).report.is_some_and(|report| report.id == view.id && !report.handled);
        let waiting: NodeSet = view.members.without(NodeSet::of(self.me())).iter().filter(unanswered).collect();
        let Some(leading) = self.proposer.leading_mut() else { return };
        if leading.joining.nodes.is_empty() {
            if waiting.is_empty() {
                return;
            }
            let keys_after = step.counters.op;
            leading.joining = JoinRound { nodes: waiting, check: Check::Idle, keys_after };
            self.disks.iter_mut().for_each(|disk| disk.read_keys_after(keys_after));
            step.progressed = true;
        }
        if !self.fresh_check(|leading| &mut leading.joining.check, step) {
            return;
        }
        let Some(leading) = self.proposer.leading_mut() else { return };
        if !self.disks.iter().all(|disk| disk.keys_op > leading.joining.keys_after) {
            return;
        }
        let JoinRound { nodes, .. } = core::mem::take(&mut leading.joining);
        step.progressed = true;
        for node in nodes.iter() {
            let key = PrKey::new(self.settings.cluster, node, view.incarnations.of(node));
            let on_all = self.disks.iter().all(|disk| disk.keys.contains(&key));
            // A member whose key is missing gets no answer, and reports again.
            let Some(report) = self.peers.mark_report_handled(node) else { continue };
            if on_all && report.id == view.id {
                // The member opens its gate now. No view is released while its key is missing, even if the heartbeat
                // that reports the open gate is lost.
                self.peers.record_open_gate(node, step.counters.op);
                step.send(NodeSet::of(node), Message::JoinAnswer { id: view.id, nonce: report.nonce });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::proposer_state::{Leading, Proposer};

    #[test]
    fn a_report_with_a_new_nonce_waits_for_the_next_round() {
        let (mut node, member) = (Node::of_test(2), NodeId::new(2).unwrap());
        let mut leading = Leading::of_test(ViewId::ZERO, 0);
        leading.joining.nodes.insert(member);
        node.proposer = Proposer::Leading(leading);
        let in_round = [7, 7, 8].map(|nonce| {
            node.in_step(|node, step| node.report(member, ViewId::ZERO, Nonce(nonce), step));
            node.proposer.leading().unwrap().joining.nodes.contains(member)
        });
        assert_eq!(in_round, [true, true, false]);
    }
}
