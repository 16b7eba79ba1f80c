//! Finds the links that drop only large frames. A heartbeat has some 70 bytes, and passes such a link. A promise or a
//! report on the services has hundreds, and would be lost when it is needed. So such messages travel in pieces, unless
//! the receiver has just said that it gets large frames.

use crate::base::limits::{NETWORKS_MAX, NODES_MAX};
use crate::base::{NodeId, NodeSet};

/// A link has failed when so many padded frames in a row are missing.
const MISSED_MAX: u8 = 10;
/// A padded frame vouches for its link for so many looks. With fewer, the phases of two nodes' timers would matter.
const FRESH_LOOKS: u8 = 2;

/// The last padded frame of one peer, on any network.
#[derive(Debug, Clone, Copy, Default)]
struct Word {
    /// The looks for which it still counts.
    looks: u8,
    /// The peer was getting the padded frames of this node.
    gets_ours: bool,
}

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
    words: [Word; NODES_MAX],
}

impl LargeFrames {
    pub fn new() -> LargeFrames {
        LargeFrames { links: [[Link::default(); _]; _], words: [Word::default(); _] }
    }

    /// Records a frame with a valid signature.
    pub fn record(&mut self, from: NodeId, network: usize, is_padded: bool) {
        let link = &mut self.links[from.index()][network];
        *link = if is_padded { Link::default() } else { Link { was_heard: true, ..*link } };
    }

    /// Records what a padded frame says.
    pub fn record_word(&mut self, from: NodeId, gets_ours: bool) {
        self.words[from.index()] = Word { looks: FRESH_LOOKS, gets_ours };
    }

    /// True if a large frame of this peer has just arrived.
    pub fn come_from(&self, node: NodeId) -> bool {
        self.words[node.index()].looks > 0
    }

    /// True if this peer has just said that the large frames of this node arrive.
    pub fn reach(&self, node: NodeId) -> bool {
        self.come_from(node) && self.words[node.index()].gets_ours
    }

    /// Call this once a second. Only the peers that are `alive` send padded frames.
    pub fn look(&mut self, alive: NodeSet) {
        self.words.iter_mut().for_each(|word| word.looks = word.looks.saturating_sub(1));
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
    fn only_a_fresh_word_of_the_peer_lets_large_frames_go() {
        let peer = NodeId::new(2).unwrap();
        for (word, looks, want) in
            [(None, 0, false), (Some(false), 0, false), (Some(true), 1, true), (Some(true), 2, false)]
        {
            let mut links = LargeFrames::new();
            word.into_iter().for_each(|gets_ours| links.record_word(peer, gets_ours));
            (0..looks).for_each(|_| links.look(NodeSet::of(peer)));
            assert_eq!(links.reach(peer), want, "{word:?} after {looks} looks");
        }
    }
}
