//! Finds the links that drop only large frames. A heartbeat has some 70 bytes, and passes such a link. A promise or a
//! report on the services has hundreds, and is lost when it is needed.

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
pub struct LargeFrames([[Link; NETWORKS_MAX]; NODES_MAX]);

impl LargeFrames {
    pub fn new() -> LargeFrames {
        LargeFrames([[Link::default(); _]; _])
    }

    /// Records a frame with a valid signature.
    pub fn record(&mut self, from: NodeId, network: usize, is_padded: bool) {
        let link = &mut self.0[from.index()][network];
        *link = if is_padded { Link::default() } else { Link { was_heard: true, ..*link } };
    }

    /// Call this once a second. Only the peers that are `alive` send padded frames.
    pub fn look(&mut self, alive: NodeSet) {
        for (node, links) in (0..NODES_MAX).filter_map(NodeId::from_index).zip(&mut self.0) {
            for link in links {
                let missed = if alive.contains(node) { link.missed.saturating_add(link.was_heard.into()) } else { 0 };
                *link = Link { was_heard: false, missed };
            }
        }
    }

    /// The peers whose large frames are lost on some network.
    pub fn lost_from(&self) -> NodeSet {
        let has_failed = |node: &NodeId| self.0[node.index()].iter().any(|link| link.missed >= MISSED_MAX);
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
}
