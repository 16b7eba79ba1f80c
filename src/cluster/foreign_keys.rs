//! Decides whether keys of other clusters on a data disk may stay there when a view is released.
//!
//! A key does not name a machine. With sg_persist, somebody can register a node's path under a foreign key. The node's
//! own key is gone then, as if the node were fenced, but it can still write. So a foreign key blocks every release,
//! unless READ FULL STATUS shows that it was there before the failure, on an initiator port that belongs to no node,
//! or unless all nodes are members.

use super::data::ForeignKeys;
use super::node::Node;
use crate::base::{NodeSet, Phase, PrKey, View};
use crate::scsi::Registrant;

impl Node {
    /// A key on this disk that belongs to another cluster.
    pub(super) fn foreign_key(&self, index: usize) -> Option<PrKey> {
        self.disks[index].foreign_key(self.settings.cluster)
    }

    /// Do this disk's initiator ports need rereading? True if it has a foreign key and PRGENERATION has changed, but
    /// never while fencing is pending.
    pub(super) fn needs_ports(&self, index: usize) -> bool {
        let disk = &self.disks[index];
        self.works_under_released_view()
            && self.foreign_key(index).is_some()
            && disk.foreign.generation != Some(disk.generation)
    }

    /// Is the gate open, and is the committed view released?
    pub(super) fn works_under_released_view(&self) -> bool {
        self.gate.is_some() && self.committed_phase == Phase::Released
    }

    /// Is it certain that no victim of the view can write through a foreign key on this disk? Each foreign key must
    /// have been there while every victim was still heard, on a port that belongs to no node.
    ///
    /// Also true if all configured nodes are members: every victim's machine has then rejoined.
    pub(super) fn foreign_keys_are_harmless(&self, view: &View, index: usize) -> bool {
        self.settings.nodes.union(view.victims).is_subset(view.members)
            || self.foreign_keys_are_not_of(view.victims, index)
    }

    fn foreign_keys_are_not_of(&self, victims: NodeSet, index: usize) -> bool {
        let ForeignKeys { known, ports, all_known, .. } = &self.disks[index].foreign;
        let was_there_before = |since_ms: u64| {
            let heard_since = |node| self.peers.of(node).frame_ms.is_some_and(|heard_ms| since_ms < heard_ms);
            victims.iter().all(|node| ports[node.index()].is_some() && heard_since(node))
        };
        let harmless =
            |(one, since_ms): &(Registrant, u64)| !ports.contains(&Some(one.port)) && was_there_before(*since_ms);
        *all_known && known.iter().all(harmless)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::NodeId;
    use crate::scsi::Port;

    #[test]
    fn each_condition_alone_makes_a_foreign_key_block_the_release() {
        // The key was first seen at 100 ms on port 9. Columns: the victim's port, when it was last heard, `all_known`.
        let table = [
            (Some(2), Some(101), true, "harmless"),
            (Some(9), Some(101), true, "it is on the victim's port"),
            (None, Some(101), true, "the victim's port is unknown"),
            (Some(2), Some(100), true, "it appeared after the victim was last heard"),
            (Some(2), None, true, "the victim was never heard"),
            (Some(2), Some(101), false, "another key has appeared since"),
        ];
        for (port, heard_ms, all_known, case) in table {
            let (mut node, victim) = (Node::of_test(2), NodeId::new(2).unwrap());
            node.peers.of_mut(victim).frame_ms = heard_ms;
            let foreign = &mut node.disks[0].foreign;
            foreign.known.push((Registrant { key: PrKey(7), port: Port(9) }, 100)).unwrap();
            (foreign.ports[victim.index()], foreign.all_known) = (port.map(Port), all_known);
            assert_eq!(node.foreign_keys_are_not_of(NodeSet::of(victim), 0), case == "harmless", "{case}");
        }
    }
}
