//! Finds the links that drop only large frames. A heartbeat has some 70 bytes, and passes such a link. A promise or a
//! report on the services has hundreds, and would be lost when it is needed. So the receiver asks for such messages in
//! pieces.

use crate::base::limits::{NETWORKS_MAX, NODES_MAX};
use crate::base::{NodeId, NodeSet};

/// A link has failed when so many padded frames in a row are missing.
const MISSED_MAX: u8 = 10;

/// The frames of one peer on one network.
#[derive(Debug, Clone, Copy, Default)]
struct Link {
    /// A small frame has arrived since the last look.
    was_heard: bool,
    /// The looks since the last padded frame at which the peer was heard. So a pause of the peer does not count.
    missed: u8,
}

/// The links to all peers.
pub struct LargeFrames {
    links: [[Link; NETWORKS_MAX]; NODES_MAX],
    /// The looks for which each peer's last request for pieces still counts.
    asked: [u8; NODES_MAX],
}

impl LargeFrames {
    pub fn new() -> LargeFrames {
        LargeFrames { links: [[Link::default(); _]; _], asked: [0; _] }
    }

    /// Records a frame with a valid signature.
    pub fn record(&mut self, from: NodeId, network: usize, is_padded: bool) {
        let link = &mut self.links[from.index()][network];
        *link = if is_padded { Link::default() } else { Link { was_heard: true, ..*link } };
    }

    /// Records that a peer misses the large frames of this node.
    pub fn record_ask(&mut self, from: NodeId) {
        self.asked[from.index()] = MISSED_MAX;
    }

    /// True if the peer has asked for pieces in the last seconds.
    pub fn wants_pieces(&self, node: NodeId) -> bool {
        self.asked[node.index()] > 0
    }

    /// Call this once a second. Only the peers that are `alive` send padded frames.
    pub fn look(&mut self, alive: NodeSet) {
        self.asked = self.asked.map(|looks| looks.saturating_sub(1));
        for (node, links) in (0..NODES_MAX).filter_map(NodeId::from_index).zip(&mut self.links) {
            for link in links {
                let missed = if alive.contains(node) { link.missed.saturating_add(link.was_heard.into()) } else { 0 };
                *link = Link { was_heard: false, missed };
            }
        }
    }

    /// The peers whose large frames are lost on some network.
    pub fn lost_from(&self) -> NodeSet {
        let has_failed = |node: &NodeId| self.links[node.index()].iter().any(|link| link.missed >= MISSED_MAX);
        (0..NODES_MAX).filter_map(NodeId::from_index).filter(has_failed).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_fails_when_only_small_frames_arrive_for_ten_seconds() {
        let peer = NodeId::new(2).unwrap();
        // The frames of each second, whether the peer is alive, and the look at which the link fails.
        for (frames, is_alive, want) in [
            (&[false][..], true, Some(10)),
            (&[false, true, false], true, None),
            (&[], true, None),
            (&[false], false, None),
        ] {
            let mut links = LargeFrames::new();
            let failed = (1..60).find(|_| {
                frames.iter().for_each(|is_padded| links.record(peer, 1, *is_padded));
                links.look(if is_alive { NodeSet::of(peer) } else { NodeSet::EMPTY });
                links.lost_from().contains(peer)
            });
            assert_eq!(failed, want, "{frames:?}");
        }
    }

    #[test]
    fn a_request_for_pieces_counts_for_ten_seconds() {
        let (peer, mut links) = (NodeId::new(2).unwrap(), LargeFrames::new());
        links.record_ask(peer);
        let ended = (1..60).find(|_| {
            links.look(NodeSet::of(peer));
            !links.wants_pieces(peer)
        });
        assert_eq!(ended, Some(10));
    }
}
