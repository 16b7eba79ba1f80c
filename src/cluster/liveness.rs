//! Peer liveness. A peer is alive if it runs the same configuration, is heard, and echoes heartbeats. `patience` has
//! the time limits.

use super::node::Node;
use super::step::Step;
use super::trace::Trace;
use crate::base::NodeSet;

impl Node {
    /// Updates which peers are alive.
    pub(super) fn poll_peers(&mut self, step: &mut Step<'_>) {
        for node in self.settings.nodes.without(NodeSet::of(self.me())).iter() {
            let foreign = self.foreign_config_of(node);
            if self.peers.set_foreign_config(node, foreign)
                && let Some(config) = foreign
            {
                step.trace(Trace::OtherConfig(node, config));
            }
            self.poll_excuse(node);
            // A node with a different configuration may count votes differently, so ignore its votes.
            let heard = self.alive_until_ms(node) >= Some(self.now_ms);
            let alive = heard && foreign.is_none();
            if alive == self.peers.is_alive(node) {
                continue;
            }
            self.peers.set_alive(node, alive, self.now_ms);
            step.progressed = true;
            // The slot lists the live peers. During a partition it is the other side's only source for that list.
            step.slot_changed();
            if !alive {
                step.trace(Trace::PeerLost(node));
                continue;
            }
            self.extend_grace();
            self.beat_soon();
            step.trace(Trace::PeerUp(node, self.peers.of(node).incarnation));
            if self.kept_out_ms(node) > 0 {
                step.trace(Trace::AdmissionDelayed(node));
            }
        }
    }
}
