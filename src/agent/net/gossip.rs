//! Exchanges the version and the last failure of each node, for display only. The core never sees this data, and a
//! lost frame only delays it.
//!
//! Each node announces a checksum of its records, and sends its records to the peers whose checksum differs. Since all
//! merge them alike, they end up with the same ones.

use heapless::Vec;

use crate::base::limits::NODES_MAX;
use crate::base::{CRC32C, NodeFailure, NodeId, NodeSet, Version};
use crate::wire::Message;

/// An announcement is repeated after this time.
const REPEAT_MS: u64 = 10_000;
/// Records that are sent in one turn. A node that joins gets them from all peers at once, and must lose no heartbeat.
const RECORDS_PER_TURN: usize = 2;

/// This node's records, and what it knows of its peers.
pub struct Gossip {
    version: Version,
    /// One for each node at most, by node id.
    failures: Vec<NodeFailure, NODES_MAX>,
    /// The version that each node last announced, this one included, by node id.
    versions: Vec<(NodeId, Version), NODES_MAX>,
    /// The checksum that each peer has announced since it was last unreachable.
    checksums: [Option<u32>; NODES_MAX],
    /// The receivers, the checksum and the time of the last announcement.
    announced: (NodeSet, u32, u64),
    /// Counts the records that were sent.
    cursor: usize,
}

impl Gossip {
    /// The knowledge of a node that has just started.
    pub fn new(me: NodeId, version: Version) -> Gossip {
        let (failures, versions) = (Vec::new(), [(me, version)].into_iter().collect());
        let announced = (NodeSet::EMPTY, 0, 0);
        Gossip { version, failures, versions, checksums: [None; NODES_MAX], announced, cursor: 0 }
    }

    /// The last failure of each node that has had one.
    pub fn failures(&self) -> &[NodeFailure] {
        &self.failures
    }

    /// The last known version of each node.
    pub fn versions(&self) -> &[(NodeId, Version)] {
        &self.versions
    }

    /// Merges this record into the one about its node.
    pub fn learn(&mut self, failure: NodeFailure) {
        match self.failures.binary_search_by_key(&failure.node, |known| known.node) {
            Ok(at) => self.failures[at] = failure.merged(self.failures[at]),
            // Cannot fail, because there is room for every id.
            Err(at) => _ = self.failures.insert(at, failure),
        }
    }

    /// Takes the announcement of a peer.
    pub fn hear(&mut self, from: NodeId, version: Version, checksum: u32) {
        self.checksums[from.index()] = Some(checksum);
        match self.versions.binary_search_by_key(&from, |(node, _)| *node) {
            Ok(at) => self.versions[at].1 = version,
            Err(at) => _ = self.versions.insert(at, (from, version)),
        }
    }

    /// Sends what is due to these peers. Call it about once a second.
    pub fn turn(&mut self, now_ms: u64, peers: NodeSet, send: &mut dyn FnMut(NodeSet, &Message)) {
        let (checksum, (told, told_checksum, told_ms)) = (self.checksum(), self.announced);
        told.without(peers).iter().for_each(|gone| self.checksums[gone.index()] = None);
        if (peers, checksum) != (told, told_checksum) || now_ms >= told_ms + REPEAT_MS {
            self.announced = (peers, checksum, now_ms);
            send(peers, &Message::About { version: self.version, failures: checksum });
        }
        let differs = |peer: &NodeId| self.checksums[peer.index()].is_some_and(|theirs| theirs != checksum);
        let behind: NodeSet = peers.iter().filter(differs).collect();
        for _ in 0..if behind.is_empty() { 0 } else { self.failures.len().min(RECORDS_PER_TURN) } {
            self.cursor = (self.cursor + 1) % self.failures.len();
            send(behind, &Message::NodeFailure(self.failures[self.cursor]));
        }
    }

    fn checksum(&self) -> u32 {
        let (mut digest, mut buffer) = (CRC32C.digest(), [0; 2 * size_of::<NodeFailure>()]);
        let encoded = |failure| digest.update(postcard::to_slice(failure, &mut buffer).unwrap_or_default());
        self.failures.iter().for_each(encoded);
        digest.finalize()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{Account, Incarnation, Text};

    #[test]
    fn all_nodes_end_with_the_best_accounts_in_spite_of_losses_and_then_only_announce() {
        let node = |id: usize| NodeId::from_index(id).unwrap();
        let reset = |id, incarnation| NodeFailure::of_reset(node(id), Incarnation(incarnation), 9, Text::of(b"why"));
        let evicted = |id, incarnation, time_s| NodeFailure {
            last_words: None,
            eviction: Some(Account { time_s, cause: Text::of(b"lost") }),
            ..reset(id, incarnation)
        };
        let mut all: std::vec::Vec<_> = (0..3).map(|id| Gossip::new(node(id), Version::written(id))).collect();
        for (id, known) in [reset(0, 5), evicted(0, 5, 11), evicted(2, 3, 31)].into_iter().enumerate() {
            all[id].learn(known);
        }
        for (id, known) in [evicted(1, 8, 20), evicted(2, 3, 30), reset(1, 7)].into_iter().enumerate() {
            all[id].learn(known);
        }
        let both = NodeFailure { eviction: evicted(0, 5, 11).eviction, ..reset(0, 5) };
        let best = [both, evicted(1, 8, 20), evicted(2, 3, 31)];
        let (mut sent, mut last_record_s) = (0, 0);
        for (second, from) in (0..200).flat_map(|second| (0..3).map(move |from| (second, from))) {
            let (peers, mut frames) = ((0..3).filter(|id| *id != from).map(node).collect(), std::vec::Vec::new());
            all[from].turn(1000 * second, peers, &mut |to, message| frames.extend(to.iter().map(|to| (to, *message))));
            for (to, message) in frames {
                sent += 1;
                match message {
                    _ if sent % 5 < 2 && second < 100 => {}
                    Message::About { version, failures } => all[to.index()].hear(node(from), version, failures),
                    Message::NodeFailure(failure) => {
                        all[to.index()].learn(failure);
                        last_record_s = second;
                    }
                    _ => unreachable!(),
                }
            }
        }
        assert!(all.iter().all(|it| it.failures() == best && it.versions() == all[0].versions()));
        assert!(all[0].versions().len() == 3 && last_record_s < 120, "{last_record_s}");
    }
}
