//! Decides whether keys of other clusters on a data disk may stay there when a view is released.
//!
//! A key does not name a machine. With sg_persist, somebody can register a node's path under a foreign key. The node's
//! own key is gone then, as if the node were fenced, but it can still write. So a foreign key blocks every release,
//! unless READ FULL STATUS shows that it was there before the failure, on an initiator port that belongs to no node,
//! or unless all nodes are members.

use super::data::ForeignKeys;
use super::node::Node;
use crate::base::{Phase, PrKey, View};
use crate::scsi::Registrant;

impl Node {
    /// A key on this disk that belongs to another cluster.
    pub(super) fn foreign_key(&self, index: usize) -> Option<PrKey> {
        self.disks[index].foreign_key(self.settings.cluster)
    }

    /// Must the initiator ports on this disk be read, because it has a foreign key and a key was registered since the
    /// last time? They are read only while no node has to be fenced.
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

    /// Is it certain that no victim of the view can write by a foreign key on this disk? Each foreign key must have
    /// been there while every victim was still heard, on a port that belongs to no node.
    ///
    /// If all configured nodes are members, it is certain as well: the machine of each victim runs as a member now.
    pub(super) fn foreign_keys_are_harmless(&self, view: &View, index: usize) -> bool {
        if self.settings.nodes.union(view.victims).is_subset(view.members) {
            return true;
        }
        let ForeignKeys { known, ports, all_known, .. } = &self.disks[index].foreign;
        let was_there_before = |since_ms: u64| {
            let heard_since = |node| self.peers.of(node).frame_ms.is_some_and(|heard_ms| since_ms < heard_ms);
            view.victims.iter().all(|node| ports[node.index()].is_some() && heard_since(node))
        };
        let harmless =
            |(one, since_ms): &(Registrant, u64)| !ports.contains(&Some(one.port)) && was_there_before(*since_ms);
        *all_known && known.iter().all(harmless)
    }
}
