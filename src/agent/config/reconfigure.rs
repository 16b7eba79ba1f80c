//! Receives configurations from operators and peers, passes them on to peers, and switches the agent to a new one.
//!
//! The core only knows the stamps and settings of configurations. The blobs with names, addresses and heuristics are
//! kept here.

use super::programs;
use super::refusal::{Refusal, because};
use crate::base::limits::BLOB_BYTES_MAX;
use crate::base::{ConfigStamp, Key, NodeId};
use crate::cluster::{Node, Settings};
use crate::config::{Cluster, blob, change, secrets};
use crate::wire::message::CONFIG_CHUNK_BYTES;
use crate::wire::{Keys, Message};

/// Delay before a chunk is requested again.
const ASK_AGAIN_MS: u64 = 250;
/// Delay before a refused configuration is examined again. The state of the cluster may have changed by then.
const REFUSED_MS: u64 = 10_000;
/// Fetching from peers is suspended for this long after each chunk uploaded by an operator.
const OPERATOR_MS: u64 = 1_000;

pub type Blob = heapless::Vec<u8, BLOB_BYTES_MAX>;

/// The configurations of this node as blobs.
pub struct Configs {
    running: (ConfigStamp, Box<Blob>),
    /// The configuration that the core has staged or is about to stage.
    next: (ConfigStamp, Box<Blob>),
    next_cluster: Box<Cluster>,
    /// The configuration being received from a peer or an operator.
    incoming: Box<Blob>,
    /// The active or staged blob being sent to a peer, with its secrets encrypted under a key that the peer holds.
    outgoing: Box<Blob>,
    outgoing_is: Option<(ConfigStamp, Key)>,
    /// The peer and configuration being fetched.
    from: Option<(NodeId, ConfigStamp)>,
    ask_ms: u64,
    /// The last refused configuration, its retry time, and the reason.
    refused: Option<(ConfigStamp, u64, Refusal)>,
    /// When the operator last uploaded a chunk.
    operator_ms: u64,
}

fn encode(cluster: &Cluster, into: &mut Blob) -> Result<(), Refusal> {
    let _ = into.resize_default(BLOB_BYTES_MAX);
    let length = blob::encode(cluster, into).map(<[u8]>::len);
    into.truncate(length.as_ref().map_or(0, |length| *length));
    length.map(drop).map_err(because)
}

impl Configs {
    /// Allocates all buffers up front.
    pub fn new(cluster: &Cluster) -> Configs {
        let mut bytes = Box::new(Blob::new());
        // Cannot fail, because the configuration was decoded from a blob.
        let _ = encode(cluster, &mut bytes);
        Configs {
            running: (Settings::from_cluster(cluster).stamp(), bytes),
            next: (ConfigStamp::NONE, Box::new(Blob::new())),
            next_cluster: Box::new(cluster.clone()),
            incoming: Box::new(Blob::new()),
            outgoing: Box::new(Blob::new()),
            outgoing_is: None,
            from: None,
            ask_ms: 0,
            refused: None,
            operator_ms: 0,
        }
    }

    /// Appends a hex-encoded chunk of an operator's blob. Chunks must arrive in order; offset 0 starts a new blob.
    pub fn put(&mut self, now_ms: u64, offset: usize, hex: &str) -> Result<(), Refusal> {
        self.from = None;
        self.operator_ms = now_ms;
        self.incoming.truncate(if offset == 0 { 0 } else { self.incoming.len() });
        if self.incoming.len() != offset {
            return Err(because("another transfer has interrupted this one; try again"));
        }
        for pair in hex.as_bytes().chunks(2) {
            let byte = core::str::from_utf8(pair).ok().and_then(|pair| u8::from_str_radix(pair, 16).ok());
            let Some(byte) = byte.filter(|_| pair.len() == 2 && pair[0].is_ascii_hexdigit()) else {
                return Err(because("invalid hex digits"));
            };
            if self.incoming.push(byte).is_err() {
                return Err(because("the configuration is too large"));
            }
        }
        Ok(())
    }

    /// Replaces the incoming blob with a complete one.
    pub fn put_whole(&mut self, blob: &Blob) {
        self.from = None;
        self.incoming.clear();
        // Cannot overflow: same capacity.
        let _ = self.incoming.extend_from_slice(blob);
    }

    /// Checks the operator's complete blob. Returns the settings for the core if it may be staged.
    pub fn apply(&mut self, node: &Node, running: &Cluster) -> Result<Settings, Refusal> {
        let staged = node.staged_config().version;
        let cluster = blob::decode(&self.incoming).map_err(because)?;
        if cluster.version <= staged {
            return Err(because(format_args!(
                "cluster.version: version {staged} is already being agreed on; use a higher version"
            )));
        }
        self.examine(&cluster, node, running)
    }

    /// Checks a complete configuration and keeps it as the next one.
    fn examine(&mut self, cluster: &Cluster, node: &Node, running: &Cluster) -> Result<Settings, Refusal> {
        change::allowed(running, cluster, node.id()).map_err(because)?;
        change::secret_keys(running, cluster).map_err(because)?;
        programs::in_place(running, cluster)?;
        let settings = Settings::from_cluster(cluster);
        // It may come from a node that is no member, and has not checked this. One that a view names is past refusal.
        if node.followed().is_some() && node.wanted_config() != Some(settings.stamp()) {
            change::step(running, cluster).map_err(because)?;
        }
        if !node.may_stage(&settings) {
            return Err(because("another configuration is already being agreed on; try again when it is active"));
        }
        self.incoming.clear();
        self.refused = None;
        encode(cluster, &mut self.next.1)?;
        (*self.next_cluster).clone_from(cluster);
        self.next.0 = settings.stamp();
        Ok(settings)
    }

    /// The staged configuration.
    pub fn next(&self) -> Option<&Cluster> {
        (self.next.0 != ConfigStamp::NONE).then_some(&*self.next_cluster)
    }

    /// Decrypts and checks a configuration from a peer or the quorum disk. Returns the settings for the core.
    fn decrypt(
        &mut self,
        expected: ConfigStamp,
        keys: &Keys,
        node: &Node,
        running: &Cluster,
    ) -> Result<Settings, Refusal> {
        for key in keys.all().iter().flatten() {
            let mut cluster = blob::decode(&self.incoming).map_err(because)?;
            secrets::encrypt(&mut cluster, key, expected);
            if Settings::from_cluster(&cluster).stamp() == expected {
                return self.examine(&cluster, node, running);
            }
        }
        Err(because(
            "the received data is a different configuration, or is encrypted with a key that this node does not have",
        ))
    }

    /// Like `decrypt`, but logs and records a refusal.
    fn take(
        &mut self,
        now_ms: u64,
        expected: ConfigStamp,
        keys: &Keys,
        node: &Node,
        running: &Cluster,
    ) -> Option<Settings> {
        let taken = self.decrypt(expected, keys, node, running);
        if let Err(why) = &taken {
            self.refuse(now_ms, expected, why);
        }
        taken.ok()
    }

    fn refuse(&mut self, now_ms: u64, config: ConfigStamp, why: impl core::fmt::Display) {
        log::error!("configuration {config} refused: {why}");
        self.refused = Some((config, now_ms + REFUSED_MS, because(why)));
    }

    /// Checks a configuration that was read from the quorum disk. Returns the settings for the core.
    pub fn take_kept(
        &mut self,
        now_ms: u64,
        expected: ConfigStamp,
        blob: &Blob,
        keys: &Keys,
        node: &Node,
        running: &Cluster,
    ) -> Option<Settings> {
        self.put_whole(blob);
        self.take(now_ms, expected, keys, node, running)
    }

    /// A recently refused configuration and the reason. It is still reported while the configuration is fetched and
    /// examined again.
    pub fn refused(&self, now_ms: u64) -> Option<(ConfigStamp, &str)> {
        let (config, again_ms, why) = self.refused.as_ref()?;
        (now_ms < again_ms + REFUSED_MS).then_some((*config, why))
    }

    /// False if this configuration was refused recently.
    pub fn may_try(&self, now_ms: u64, config: ConfigStamp) -> bool {
        self.refused.as_ref().is_none_or(|(refused, again_ms, _)| *refused != config || now_ms >= *again_ms)
    }

    /// Encodes the active configuration for the quorum disk. Copy 0 is encrypted with its own key, copy 1 with its
    /// previous key.
    pub fn cover_running(&self, copy: usize, into: &mut Blob) -> Option<Key> {
        let mut cluster = blob::decode(&self.running.1).ok()?;
        let key = [Some(cluster.key), cluster.previous_key].get(copy).copied().flatten()?;
        let key = Key::new(&key);
        secrets::encrypt(&mut cluster, &key, self.running.0);
        encode(&cluster, into).ok()?;
        Some(key)
    }

    /// The blob of the active or staged configuration, for a peer that has this key.
    fn cover_for(&mut self, config: ConfigStamp, key: &Key) -> Option<&Blob> {
        let is = Some((config, key.clone()));
        if self.outgoing_is != is {
            let held = [&self.running, &self.next].into_iter().find(|held| held.0 == config)?;
            let mut cluster = blob::decode(&held.1).ok()?;
            secrets::encrypt(&mut cluster, key, config);
            self.outgoing_is = None;
            encode(&cluster, &mut self.outgoing).ok()?;
            self.outgoing_is = is;
        }
        Some(&self.outgoing)
    }

    /// The next chunk request and its destination, if one is due.
    pub fn turn(&mut self, now_ms: u64, node: &Node) -> Option<(NodeId, Message)> {
        if now_ms < self.operator_ms + OPERATOR_MS {
            return None;
        }
        let (to, config) = node.offered_configs().find(|(_, config)| self.may_try(now_ms, *config))?;
        if self.from != Some((to, config)) {
            self.incoming.clear();
            self.from = Some((to, config));
            self.ask_ms = now_ms;
        }
        if now_ms < self.ask_ms {
            return None;
        }
        self.ask_ms = now_ms + ASK_AGAIN_MS;
        Some((to, Message::ConfigAsk { config, offset: self.incoming.len() as u16 }))
    }

    /// Processes a chunk or chunk request from a peer. Returns the settings for the core if a configuration is
    /// complete.
    pub fn frame(
        &mut self,
        now_ms: u64,
        from: NodeId,
        message: &Message,
        (node, running): (&Node, &Cluster),
        keys: &Keys,
        answer: &mut dyn FnMut(&Message),
    ) -> Option<Settings> {
        match message {
            Message::ConfigAsk { config, offset } => {
                let blob = self.cover_for(*config, keys.shared_with(from)?)?;
                let rest = blob.get(usize::from(*offset)..).filter(|rest| !rest.is_empty())?;
                let mut bytes = [0; CONFIG_CHUNK_BYTES];
                let length = rest.len().min(CONFIG_CHUNK_BYTES);
                bytes[..length].copy_from_slice(&rest[..length]);
                answer(&Message::ConfigChunk { config: *config, offset: *offset, total: blob.len() as u16, bytes });
                None
            }
            Message::ConfigChunk { config, offset, total, bytes } => {
                let (offset, total) = (usize::from(*offset), usize::from(*total));
                if self.from != Some((from, *config)) || offset != self.incoming.len() || offset >= total {
                    return None;
                }
                let length = (total - offset).min(CONFIG_CHUNK_BYTES);
                if self.incoming.extend_from_slice(&bytes[..length]).is_err() {
                    self.from = None;
                    self.refuse(now_ms, *config, format_args!("the configuration is too large"));
                    return None;
                }
                self.ask_ms = now_ms;
                if self.incoming.len() < total {
                    return None;
                }
                self.from = None;
                self.take(now_ms, *config, keys, node, running)
            }
            _ => None,
        }
    }

    /// Call this after each step. Returns the configuration if the core has switched to the staged one.
    pub fn in_use(&mut self, node: &Node) -> Option<&Cluster> {
        let now = node.settings().config_version;
        if now == self.running.0.version || self.next.0 != node.settings().stamp() {
            return None;
        }
        core::mem::swap(&mut self.running, &mut self.next);
        self.outgoing_is = None;
        self.next.0 = ConfigStamp::NONE;
        Some(&self.next_cluster)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::trace::Ring;
    use crate::base::{Incarnation, NodeSet, Nonce, Term, ViewId};
    use crate::cluster::event::{Actions, Boot, Event};
    use crate::config::build::Loopback;
    use crate::disk::NodeFlags;
    use crate::wire::message::Heartbeat;

    fn id(node: u8) -> NodeId {
        NodeId::new(node).unwrap()
    }

    /// A configuration with enough nodes to span several chunks.
    fn cluster(version: u32, nodes: u8) -> Cluster {
        let plan = Loopback { name: "a", id: 1, nodes, first_port: 9000, key: [7; 32], data: "d", qdisk: None };
        Cluster { version, ..plan.cluster().unwrap() }
    }

    fn stamp(cluster: &Cluster) -> ConfigStamp {
        Settings::from_cluster(cluster).stamp()
    }

    fn booted(number: u8, settings: Settings) -> Box<Node> {
        Box::new(Node::new(settings, Boot { node: id(number), nonce: Nonce(1), boot_id: 1, clock_s: 0, random: 1 }, 0))
    }

    /// The blob as transferred and as stored on the quorum disk.
    fn covered(cluster: &Cluster, key: [u8; 32], named: ConfigStamp) -> Blob {
        let (mut cluster, mut blob) = (cluster.clone(), Blob::new());
        secrets::encrypt(&mut cluster, &Key::new(&key), named);
        encode(&cluster, &mut blob).unwrap();
        blob
    }

    /// The parts of a node that handle configurations.
    struct Host {
        node: Box<Node>,
        running: Cluster,
        configs: Box<Configs>,
        keys: Keys,
        /// Number of heartbeats received.
        received: u32,
    }

    impl Host {
        fn new(number: u8, running: Cluster) -> Host {
            let settings = Settings::from_cluster(&running);
            let mut keys = Keys::new(settings.stamp(), Key::new(&running.key), None);
            (1..=2).for_each(|peer| keys.record_frame(id(peer), 0, None));
            Host {
                node: booted(number, settings),
                configs: Box::new(Configs::new(&running)),
                running,
                keys,
                received: 0,
            }
        }

        /// Uploads a configuration as an operator would through the local socket.
        fn operator(&mut self, next: &Cluster) -> Result<ConfigStamp, Refusal> {
            let mut blob = Blob::new();
            encode(next, &mut blob)?;
            for (number, chunk) in blob.chunks(100).enumerate() {
                let hex: String = chunk.iter().map(|byte| format!("{byte:02x}")).collect();
                self.configs.put(0, number * 100, &hex)?;
            }
            let settings = self.configs.apply(&self.node, &self.running)?;
            self.node.step(0, Event::Config(&settings), &mut Actions::new(), &mut Ring::new());
            Ok(self.node.staged_config())
        }

        /// Delivers a heartbeat in which peer `from` announces its active and staged configurations.
        fn receive(&mut self, now_ms: u64, from: u8, config: ConfigStamp, staged: ConfigStamp) {
            self.received += 1;
            let message = Message::Heartbeat(Heartbeat {
                number: self.received,
                echo: 0,
                known_incarnation: Incarnation::NONE,
                promised: Term::ZERO,
                committed: ViewId::ZERO,
                active: false,
                acked_view: ViewId::ZERO,
                reachable: NodeSet::EMPTY,
                score: 0,
                flags: NodeFlags::empty(),
                config,
                staged,
                lockspaces: 0,
                eviction_request: None,
                returned_keys: NodeSet::EMPTY,
                disks: Default::default(),
            });
            let (from, incarnation, nonce) = (id(from), Incarnation(1), Nonce(9));
            let event = Event::Frame { from, incarnation, nonce, message: &message };
            self.node.step(now_ms, event, &mut Actions::new(), &mut Ring::new());
        }

        fn frame(&mut self, now_ms: u64, from: u8, message: &Message) -> (Option<Settings>, Option<Message>) {
            let mut answer = None;
            let about = (&*self.node, &self.running);
            let taken = self.configs.frame(now_ms, id(from), message, about, &self.keys, &mut |message| {
                answer = Some(*message);
            });
            (taken, answer)
        }

        /// All chunks that this host serves to peer `to`.
        fn gives(&mut self, to: u8, config: ConfigStamp) -> Vec<Message> {
            let (mut chunks, mut offset) = (Vec::new(), 0);
            while let (_, Some(chunk)) = self.frame(0, to, &Message::ConfigAsk { config, offset }) {
                offset += CONFIG_CHUNK_BYTES as u16;
                chunks.push(chunk);
            }
            chunks
        }

        /// Reads the blob stored on the quorum disk for this configuration.
        fn finds(&mut self, named: ConfigStamp, blob: &Blob) -> Option<Settings> {
            self.configs.take_kept(0, named, blob, &self.keys, &self.node, &self.running)
        }

        /// Its next request: the peer, the configuration and the offset.
        fn asks(&mut self, now_ms: u64) -> Option<(u8, ConfigStamp, u16)> {
            match self.configs.turn(now_ms, &self.node)? {
                (to, Message::ConfigAsk { config, offset }) => Some((to.get(), config, offset)),
                other => panic!("{other:?} is not a request"),
            }
        }
    }

    /// Version 2 changes the key.
    fn next() -> Cluster {
        Cluster { key: [8; 32], previous_key: Some([7; 32]), ..cluster(2, 60) }
    }

    /// Node 1 runs version 1. Node 2 has staged version 2 and announced it.
    fn behind_and_ahead() -> (Host, Host, ConfigStamp) {
        let next = next();
        let (mut behind, mut ahead) = (Host::new(1, cluster(1, 60)), Host::new(2, cluster(1, 60)));
        let staged = ahead.operator(&next).unwrap();
        assert_eq!(staged, stamp(&next));
        behind.receive(OPERATOR_MS, 2, stamp(&cluster(1, 60)), staged);
        (behind, ahead, staged)
    }

    #[test]
    fn a_configuration_is_sent_in_chunks_without_its_key() {
        let (mut behind, mut ahead, staged) = behind_and_ahead();
        let (mut chunks, mut now_ms) = (Vec::new(), OPERATOR_MS);
        let taken = loop {
            let (to, config, offset) = behind.asks(now_ms).unwrap();
            assert_eq!((to, config, usize::from(offset)), (2, staged, chunks.len() * CONFIG_CHUNK_BYTES));
            // The first request for each chunk is lost.
            assert_eq!(behind.asks(now_ms + ASK_AGAIN_MS - 1), None);
            now_ms += ASK_AGAIN_MS;
            assert_eq!(behind.asks(now_ms), Some((to, config, offset)));
            let (none, chunk) = ahead.frame(now_ms, 1, &Message::ConfigAsk { config, offset });
            assert!(none.is_none());
            let chunk = chunk.unwrap();
            chunks.push(chunk);
            // A chunk is accepted only once, from the peer we asked, for the configuration we requested.
            assert!(behind.frame(now_ms, 3, &chunk).0.is_none());
            let Message::ConfigChunk { total, bytes, .. } = chunk else { panic!("{chunk:?} is not a piece") };
            let other = ConfigStamp { digest: !config.digest, ..config };
            assert!(behind.frame(now_ms, 2, &Message::ConfigChunk { config: other, offset, total, bytes }).0.is_none());
            let behind_the_end = Message::ConfigChunk { config, offset, total: offset, bytes };
            assert!(behind.frame(now_ms, 2, &behind_the_end).0.is_none() && behind.configs.may_try(now_ms, config));
            if let Some(taken) = behind.frame(now_ms, 2, &chunk).0 {
                break taken;
            }
            assert!(behind.frame(now_ms, 2, &chunk).0.is_none());
        };
        assert!(chunks.len() > 1, "the pieces must not complete out of order");
        assert_eq!((taken.stamp(), behind.configs.next().unwrap().key), (staged, [8; 32]));
        for chunk in chunks {
            let Message::ConfigChunk { bytes, .. } = chunk else { panic!("{chunk:?} is not a piece") };
            for key in [[8; 32], [7; 32]] {
                assert!(!bytes.windows(32).any(|window| window == key));
            }
        }
    }

    #[test]
    fn a_peer_without_a_common_key_gets_no_chunks() {
        let (_, mut ahead, staged) = behind_and_ahead();
        let ask = |config, offset| Message::ConfigAsk { config, offset };
        let Some(Message::ConfigChunk { total, .. }) = ahead.frame(0, 1, &ask(staged, 0)).1 else { panic!("no piece") };
        assert_eq!(ahead.frame(0, 1, &ask(staged, total)).1, None);
        assert_eq!(ahead.frame(0, 3, &ask(staged, 0)).1, None);
        assert_eq!(ahead.frame(0, 1, &ask(ConfigStamp { version: 2, digest: 0 }, 0)).1, None);
        assert_eq!(ahead.frame(0, 1, &ask(staged, u16::MAX)).1, None);
    }

    /// Two peers are asked in turn, and one of them already has the new key.
    #[test]
    fn each_peer_gets_chunks_for_its_key() {
        let (_, mut ahead, staged) = behind_and_ahead();
        ahead.keys.expect(Some(Key::new(&[8; 32])));
        ahead.keys.record_frame(id(3), 2, None);
        let (with_old, with_new) = (ahead.gives(1, staged), ahead.gives(3, staged));
        assert!(with_old.len() == with_new.len() && with_old != with_new);
        assert!(ahead.gives(1, staged) == with_old);
    }

    #[test]
    fn only_the_running_configuration_is_sent() {
        let (_, mut ahead, staged) = behind_and_ahead();
        let first = stamp(&ahead.running);
        assert!(!ahead.gives(1, first).is_empty(), "nodes with an older image may need it");
        let other = booted(2, Settings::from_cluster(&cluster(3, 60)));
        assert!(ahead.configs.in_use(&other).is_none(), "another configuration is active");
        ahead.node = booted(2, Settings::from_cluster(&next()));
        assert_eq!(ahead.configs.in_use(&ahead.node), Some(&next()));
        assert!(ahead.configs.in_use(&ahead.node).is_none() && ahead.configs.next().is_none());
        assert!(ahead.gives(1, first).is_empty() && !ahead.gives(1, staged).is_empty());
    }

    #[test]
    fn a_newer_offer_restarts_the_transfer() {
        let (mut behind, mut ahead, staged) = behind_and_ahead();
        let (now_ms, first) = (OPERATOR_MS, stamp(&behind.running));
        let Message::ConfigChunk { total, bytes, .. } = ahead.gives(1, staged)[0] else { panic!("no piece") };
        let later = ConfigStamp { version: 3, digest: 0 };
        assert_eq!(behind.asks(now_ms), Some((2, staged, 0)));
        for (config, next) in [(staged, (2, later, 0)), (later, (3, later, 0))] {
            assert!(behind.frame(now_ms, 2, &Message::ConfigChunk { config, offset: 0, total, bytes }).0.is_none());
            assert_eq!(behind.asks(now_ms), Some((2, config, CONFIG_CHUNK_BYTES as u16)));
            let offered = if next.0 == 2 { later } else { ConfigStamp::NONE };
            behind.receive(now_ms, 2, first, offered);
            behind.receive(now_ms, 3, first, later);
            assert_eq!(behind.asks(now_ms), Some(next));
        }
    }

    #[test]
    fn the_quorum_disk_has_a_copy_for_both_keys() {
        let (keeper, mut blob) = (Configs::new(&next()), Blob::new());
        for (copy, key, readable) in [(0, [8; 32], false), (1, [7; 32], true)] {
            assert!(keeper.cover_running(copy, &mut blob) == Some(Key::new(&key)), "copy {copy}");
            assert!([[8; 32], [7; 32]].iter().all(|key| !blob.windows(32).any(|window| window == key)));
            let (mut behind, ..) = behind_and_ahead();
            assert_eq!(behind.finds(stamp(&next()), &blob).is_some(), readable);
            assert_eq!(behind.configs.next(), readable.then(next).as_ref());
        }
        assert!(Configs::new(&cluster(1, 60)).cover_running(1, &mut blob).is_none(), "there is no previous key");
    }

    #[test]
    fn copies_on_the_quorum_disk_must_match_the_wanted_stamp() {
        let (mut behind, mut ahead, _) = behind_and_ahead();
        let second = cluster(2, 59);
        let (named, other) = (stamp(&second), ConfigStamp { digest: 0, ..stamp(&second) });
        assert!(behind.finds(other, &covered(&second, [7; 32], other)).is_none());
        assert!(!behind.configs.may_try(0, other) && behind.configs.may_try(0, named));
        assert!(behind.finds(named, &covered(&second, [7; 32], named)).is_some());
        // That node is already negotiating another operator's version 2.
        assert!(ahead.finds(named, &covered(&second, [7; 32], named)).is_none());
        assert_eq!(ahead.configs.next(), Some(&next()));
    }

    /// A blob that does not match its stamp is refused, and not requested again immediately.
    #[test]
    fn a_configuration_with_a_wrong_stamp_is_refused_for_a_while() {
        let (mut behind, mut ahead, staged) = behind_and_ahead();
        let now_ms = OPERATOR_MS;
        let mut last = false;
        while !last {
            let (_, config, offset) = behind.asks(now_ms).unwrap();
            let mut chunk = ahead.frame(now_ms, 1, &Message::ConfigAsk { config, offset }).1.unwrap();
            if let Message::ConfigChunk { offset, total, bytes, .. } = &mut chunk {
                bytes[0] ^= 1;
                last = usize::from(*total - *offset) <= CONFIG_CHUNK_BYTES;
            }
            assert!(behind.frame(now_ms, 2, &chunk).0.is_none());
        }
        assert!(!behind.configs.may_try(now_ms, staged) && behind.configs.next().is_none());
        assert_eq!(behind.asks(now_ms + REFUSED_MS - 1), None);
        behind.receive(now_ms + REFUSED_MS, 2, stamp(&behind.running.clone()), staged);
        assert_eq!(behind.asks(now_ms + REFUSED_MS), Some((2, staged, 0)));
    }

    /// A peer that sends chunks endlessly is not asked forever.
    #[test]
    fn an_endless_transfer_is_refused_for_a_while() {
        let (mut behind, _, staged) = behind_and_ahead();
        let now_ms = OPERATOR_MS;
        let mut asked = 0;
        while let Some((_, config, offset)) = behind.asks(now_ms) {
            asked += 1;
            assert!(asked <= BLOB_BYTES_MAX, "it asks for ever");
            let bytes = [0; CONFIG_CHUNK_BYTES];
            let chunk = Message::ConfigChunk { config, offset, total: u16::MAX, bytes };
            assert!(behind.frame(now_ms, 2, &chunk).0.is_none());
        }
        assert_eq!((asked, behind.configs.may_try(now_ms, staged)), (BLOB_BYTES_MAX / CONFIG_CHUNK_BYTES + 1, false));
        behind.receive(now_ms + REFUSED_MS, 2, stamp(&behind.running.clone()), staged);
        assert_eq!(
            behind.asks(now_ms + REFUSED_MS),
            Some((2, staged, 0)),
            "start again, because it may be another configuration by then"
        );
    }

    #[test]
    fn chunks_from_an_operator_take_precedence() {
        let (mut behind, _, staged) = behind_and_ahead();
        let now_ms = OPERATOR_MS;
        assert!(behind.asks(now_ms).is_some());
        behind.configs.put(now_ms, 0, "0011").unwrap();
        assert_eq!(behind.asks(now_ms + OPERATOR_MS - 1), None);
        for (offset, hex, why) in [
            (3, "22", "another transfer"),
            (2, "2", "hex digits"),
            (2, "xx", "hex digits"),
            (2, "+f", "hex digits"),
            (2, "é", "hex digits"),
        ] {
            let refused = behind.configs.put(now_ms, offset, hex).unwrap_err();
            assert!(refused.contains(why), "{hex}: {refused}");
        }
        behind.configs.put(now_ms, 2, "22").unwrap();
        assert_eq!(behind.configs.incoming[..], [0, 0x11, 0x22]);
        let whole = "00".repeat(BLOB_BYTES_MAX - 3);
        behind.configs.put(now_ms, 3, &whole).unwrap();
        assert!(behind.configs.put(now_ms, BLOB_BYTES_MAX, "00").unwrap_err().contains("too large"));
        // The transfer from the peer restarts.
        assert_eq!(behind.asks(now_ms + OPERATOR_MS), Some((2, staged, 0)));
    }

    #[test]
    fn a_complete_file_replaces_a_pending_transfer() {
        let (mut behind, mut ahead, staged) = behind_and_ahead();
        let (chunk, mut blob) = (ahead.gives(1, staged)[0], Blob::new());
        for fits in [false, true] {
            assert_eq!(behind.asks(OPERATOR_MS), Some((2, staged, 0)));
            assert!(behind.frame(OPERATOR_MS, 2, &chunk).0.is_none());
            let name = if fits { "a" } else { "b" }.try_into().unwrap();
            encode(&Cluster { name, ..cluster(2, 59) }, &mut blob).unwrap();
            behind.configs.put_whole(&blob);
            let applied = behind.configs.apply(&behind.node, &behind.running);
            assert_eq!(applied.map_err(|why| why.contains("a running cluster cannot change this")).is_ok(), fits);
        }
    }

    #[test]
    fn a_staged_version_can_only_be_replaced_by_a_higher_one() {
        let (_, mut ahead, _) = behind_and_ahead();
        for version in [1, 2] {
            let refused = ahead.operator(&cluster(version, 59)).unwrap_err();
            assert!(refused.contains("version 2 is already being agreed on"), "{refused}");
        }
        assert_eq!(ahead.operator(&cluster(3, 60)).map(|staged| staged.version), Ok(3));
        assert!(ahead.configs.in_use(&ahead.node).is_none(), "no view has it");
    }
}
