//! Selects the key for each peer while the cluster changes its key.
//!
//! A frame is valid if signed with the current key, the previous one, or the next one: that of the staged
//! configuration, or else the one that the node was given for a coming change. Which key a peer can verify depends on
//! its configuration. A peer that has ours, active or staged, has the current key. Other peers are sent the key that
//! they used last. Peers that have not been heard yet or for a while get all keys in turn, because they may have booted
//! from another image.

use crate::base::limits::NODES_MAX;
use crate::base::{ConfigStamp, Key, NodeId};

/// The current key, the previous one and the next one.
pub const KEYS: usize = 3;
/// After this many unanswered frames to a peer, the information about its key may be outdated.
const SILENT_FRAMES: u8 = 20;

/// This node's knowledge of the key that a peer uses.
#[derive(Debug, Clone, Copy, Default)]
struct Peer {
    /// Index of the key that signed its last valid frame.
    last_key: Option<u8>,
    /// It has our current key, because its heartbeats name our configuration.
    has_current: bool,
    /// Frames sent to it since its last valid frame.
    unanswered: u8,
}

/// The keys of a node, and which of them each peer has.
#[derive(Debug, Clone)]
pub struct Keys {
    keys: [Option<Key>; KEYS],
    config: ConfigStamp,
    peers: [Peer; NODES_MAX],
}

impl Keys {
    /// The keys of the configuration with this stamp.
    pub fn new(config: ConfigStamp, own: Key, previous: Option<Key>) -> Keys {
        Keys { keys: [Some(own), previous, None], config, peers: [Peer::default(); NODES_MAX] }
    }

    /// Switches to a different configuration.
    pub fn follow(&mut self, config: ConfigStamp, own: Key, previous: Option<Key>) {
        let before = core::mem::replace(&mut self.keys, [Some(own), previous, None]);
        self.config = config;
        for peer in &mut self.peers {
            let last_key = peer.last_key.and_then(|index| before[usize::from(index)].as_ref());
            peer.last_key =
                last_key.and_then(|key| self.keys.iter().position(|now| now.as_ref() == Some(key))).map(|at| at as u8);
            // Unknown until its next heartbeat.
            peer.has_current = false;
        }
    }

    /// Sets or clears the next key. The first of these counts that is neither the current nor the previous one.
    pub fn expect(&mut self, candidates: impl IntoIterator<Item = Key>) {
        let next = candidates.into_iter().find(|key| !self.keys[..2].iter().flatten().any(|known| known == key));
        if self.keys[2] != next {
            for peer in self.peers.iter_mut().filter(|peer| peer.last_key == Some(2)) {
                peer.last_key = None;
            }
        }
        self.keys[2] = next;
    }

    /// The index of the key that signed these bytes.
    pub(super) fn find(&self, from: NodeId, bytes: &[u8], tag: &[u8]) -> Option<u8> {
        let likely = self.peers[from.index()].last_key;
        let others = (0..KEYS as u8).filter(|index| Some(*index) != likely);
        let fits = |index: &u8| self.keys[usize::from(*index)].as_ref().is_some_and(|key| key.verifies(&[bytes], tag));
        likely.into_iter().chain(others).find(fits)
    }

    /// Records a valid frame. Heartbeats contain the sender's active and staged configuration.
    pub(crate) fn record_frame(&mut self, from: NodeId, key: u8, configs: Option<[ConfigStamp; 2]>) {
        let peer = &mut self.peers[from.index()];
        (peer.last_key, peer.unanswered) = (Some(key), 0);
        if let Some(configs) = configs {
            peer.has_current = configs.contains(&self.config);
        }
    }

    /// The key for the frame with this sequence number to a peer.
    pub fn to(&mut self, peer: NodeId, sequence: u64) -> &Key {
        let known = &mut self.peers[peer.index()];
        known.unanswered = known.unanswered.saturating_add(1);
        let key = match known.last_key {
            _ if known.unanswered > SILENT_FRAMES => &self.keys[sequence as usize % KEYS],
            _ if known.has_current => &self.keys[0],
            Some(index) => &self.keys[usize::from(index)],
            None => &self.keys[sequence as usize % KEYS],
        };
        key.as_ref().or(self.keys[0].as_ref()).expect("the current key is always set")
    }

    /// The key with an index returned by `find`.
    pub(super) fn numbered(&self, index: u8) -> &Key {
        self.keys[usize::from(index)].as_ref().or(self.keys[0].as_ref()).expect("the current key is always set")
    }

    /// The key that this peer used last, if it has been heard.
    pub fn shared_with(&self, peer: NodeId) -> Option<&Key> {
        self.keys[usize::from(self.peers[peer.index()].last_key?)].as_ref()
    }

    /// True if the peer used the previous key last.
    pub fn is_behind(&self, peer: NodeId) -> bool {
        self.peers[peer.index()].last_key == Some(1)
    }

    /// All valid keys.
    pub fn all(&self) -> &[Option<Key>; KEYS] {
        &self.keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn stamp(version: u32) -> ConfigStamp {
        ConfigStamp { version, digest: version }
    }

    fn key(n: u8) -> Key {
        Key::new(&[n; 32])
    }

    /// Two nodes that exchange frames. Tracks the key of each frame and whether the other node can verify it.
    struct Pair {
        keys: [Keys; 2],
        configs: [[ConfigStamp; 2]; 2],
        sequence: u64,
    }

    impl Pair {
        fn new(first: u32, second: u32) -> Pair {
            let keys = |version: u32| {
                let before = (version > 1).then(|| key(version as u8 - 1));
                Keys::new(stamp(version), key(version as u8), before)
            };
            Pair {
                keys: [keys(first), keys(second)],
                configs: [first, second].map(|version| [stamp(version), ConfigStamp::NONE]),
                sequence: 0,
            }
        }

        fn name(index: usize) -> NodeId {
            NodeId::new(index as u8 + 1).unwrap()
        }

        fn send(&mut self, from: usize) -> bool {
            let to = 1 - from;
            self.sequence += 1;
            let sequence = self.sequence / 2;
            let tag = self.keys[from].to(Pair::name(to), sequence).tag(&[b"frame"]);
            let found = self.keys[to].find(Pair::name(from), b"frame", &tag);
            if let Some(found) = found {
                self.keys[to].record_frame(Pair::name(from), found, Some(self.configs[from]));
            }
            found.is_some()
        }

        fn stage(&mut self, at: usize, version: u32) {
            self.configs[at][1] = stamp(version);
            self.keys[at].expect(Some(key(version as u8)));
        }

        fn follow(&mut self, at: usize) {
            let [_, ConfigStamp { version, .. }] = self.configs[at];
            self.configs[at] = [stamp(version), ConfigStamp::NONE];
            self.keys[at].follow(stamp(version), key(version as u8), Some(key(version as u8 - 1)));
        }

        /// True if both nodes hear each other within three rounds and from then on.
        fn connects(&mut self) -> bool {
            (0..3).for_each(|_| (0..2).for_each(|from| _ = self.send(from)));
            (0..4).all(|_| self.send(0) && self.send(1))
        }

        fn signs_with(&mut self, from: usize, version: u8) -> bool {
            (0..3).all(|sequence| *self.keys[from].to(Pair::name(1 - from), sequence) == key(version))
        }
    }

    #[test]
    fn nodes_at_most_one_key_apart_connect() {
        for (first, second, meets) in [(1, 1, true), (1, 2, true), (2, 1, true), (2, 3, true), (1, 3, false)] {
            assert_eq!(Pair::new(first, second).connects(), meets, "{first} and {second}");
        }
    }

    #[test]
    fn no_frame_is_lost_while_the_key_changes() {
        for first in [0, 1] {
            let mut pair = Pair::new(1, 1);
            assert!(pair.connects());
            for at in [first, 1 - first] {
                pair.stage(at, 2);
                assert!(pair.send(0) && pair.send(1), "{at} has it ready");
            }
            for at in [first, 1 - first] {
                pair.follow(at);
                assert!(pair.send(0) && pair.send(1) && pair.send(1) && pair.send(0), "{at} has gone over");
            }
            // Once both have announced their configuration, the previous key is no longer used.
            assert!(pair.send(0) && pair.send(1));
            assert!(pair.signs_with(0, 2) && pair.signs_with(1, 2));
        }
    }

    #[test]
    fn a_peer_with_an_older_image_is_answered_with_its_key() {
        let mut pair = Pair::new(2, 2);
        assert!(pair.connects() && pair.signs_with(0, 2));
        let old = Pair::new(1, 1);
        (pair.keys[1], pair.configs[1]) = (old.keys[1].clone(), old.configs[1]);
        assert!(pair.send(1), "its own key is the one before");
        assert!(pair.keys[0].is_behind(Pair::name(1)) && pair.signs_with(0, 1));
        assert!(pair.send(0));
    }

    #[test]
    fn a_silent_peer_is_sent_frames_with_every_key() {
        let mut pair = Pair::new(2, 2);
        assert!(pair.connects() && pair.signs_with(0, 2));
        // The node boots from the previous image and is silent until it has heard a peer.
        let old = Pair::new(1, 1);
        (pair.keys[1], pair.configs[1]) = (old.keys[1].clone(), old.configs[1]);
        assert!((0..u64::from(SILENT_FRAMES) + 6).any(|_| {
            pair.sequence += 1;
            pair.send(0)
        }));
    }

    #[test]
    fn a_replaced_staged_key_is_not_used_any_more() {
        let mut pair = Pair::new(1, 1);
        assert!(pair.connects());
        (0..2).for_each(|at| pair.stage(at, 2));
        pair.follow(0);
        assert!(pair.send(0), "with the new key, by which it is answered");
        // A third configuration replaces the second, whose announcement was lost.
        pair.stage(1, 3);
        assert!((0..3).any(|_| pair.send(1)), "the first hears it by the key that both have had");
        assert!((0..3).any(|_| pair.send(0)));
    }

    #[test]
    fn a_key_that_both_were_given_needs_no_previous_one() {
        let mut pair = Pair::new(1, 1);
        assert!(pair.connects());
        // The staged configuration of an unrelated change has the current key.
        pair.keys.iter_mut().for_each(|keys| keys.expect([key(1), key(2)]));
        pair.keys[0].follow(stamp(2), key(2), None);
        pair.configs[0][0] = stamp(2);
        assert!(!pair.send(1), "the old key is refused at once");
        assert!(pair.send(0) && pair.send(1));
    }

    #[test]
    fn a_removed_key_is_refused() {
        let mut keys = Keys::new(stamp(2), key(2), Some(key(1)));
        let tag = key(1).tag(&[b"frame"]);
        assert_eq!(keys.find(Pair::name(1), b"frame", &tag), Some(1));
        keys.record_frame(Pair::name(1), 1, None);
        keys.follow(stamp(3), key(2), None);
        assert_eq!(keys.find(Pair::name(1), b"frame", &tag), None);
        assert!((0..3).all(|sequence| *keys.to(Pair::name(1), sequence) == key(2)));
    }
}
