//! Transfers of configurations between agents, from an operator, and from the quorum disk.

use super::super::transfer::{ASK_AGAIN_MS, REFUSED_MS};
use super::*;
use crate::base::trace::Ring;
use crate::base::{Incarnation, NodeSet, Nonce, Term, ViewId};
use crate::cluster::event::{Actions, Boot, Event};
use crate::config::build::Loopback;
use crate::disk::NodeFlags;
use crate::wire::message::{CONFIG_CHUNK_BYTES, Heartbeat};
use crate::wire::{Keys, Message};

const NOW_MS: u64 = 1_000;

fn plain(cluster: &Cluster) -> Proposal<'_> {
    Proposal { cluster, base: None, replaces: None, is_off: "60", force: false }
}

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
    super::super::transfer::cover(&mut cluster, &Key::new(&key), named, &mut blob).unwrap();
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
        Host { node: booted(number, settings), configs: Box::new(Configs::new(&running)), running, keys, received: 0 }
    }

    fn propose(&mut self, proposal: &Proposal<'_>) -> Result<Option<Settings>, Refusal> {
        self.configs.propose(0, proposal, &self.node, &self.running)
    }

    /// Applies a configuration as an operator would who has seen the pending one.
    fn operator(&mut self, next: &Cluster) -> Result<ConfigStamp, Refusal> {
        let proposal = Proposal { replaces: Some(self.configs.next_stamp()), ..plain(next) };
        let settings = self.propose(&proposal)?.unwrap();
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
            intends_to_leave: false,
            misses_large_frames: false,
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
    behind.receive(NOW_MS, 2, stamp(&cluster(1, 60)), staged);
    (behind, ahead, staged)
}

#[test]
fn a_configuration_is_sent_in_chunks_without_its_key() {
    let (mut behind, mut ahead, staged) = behind_and_ahead();
    let (mut chunks, mut now_ms) = (Vec::new(), NOW_MS);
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
    assert!(ahead.configs.in_use(&other, &ahead.running).is_none(), "another configuration is active");
    ahead.node = booted(2, Settings::from_cluster(&next()));
    assert_eq!(ahead.configs.in_use(&ahead.node, &ahead.running), Some(&next()));
    assert!(ahead.configs.in_use(&ahead.node, &ahead.running).is_none() && ahead.configs.next().is_none());
    assert!(ahead.gives(1, first).is_empty() && !ahead.gives(1, staged).is_empty());
}

#[test]
fn a_newer_offer_restarts_the_transfer() {
    let (mut behind, mut ahead, staged) = behind_and_ahead();
    let (now_ms, first) = (NOW_MS, stamp(&behind.running));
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
        assert!(keeper.cover_for_disk(keeper.running.0, copy, &mut blob) == Some(Key::new(&key)), "copy {copy}");
        assert!([[8; 32], [7; 32]].iter().all(|key| !blob.windows(32).any(|window| window == key)));
        let (mut behind, ..) = behind_and_ahead();
        assert_eq!(behind.finds(stamp(&next()), &blob).is_some(), readable);
        assert_eq!(behind.configs.next(), readable.then(next).as_ref());
    }
    let first = Configs::new(&cluster(1, 60));
    assert!(first.cover_for_disk(first.running.0, 1, &mut blob).is_none(), "there is no previous key");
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
    let wins = named.digest < stamp(&next()).digest;
    assert_eq!(ahead.finds(named, &covered(&second, [7; 32], named)).is_some(), wins);
    assert_eq!(ahead.configs.next(), Some(&if wins { second } else { next() }));
}

/// A blob that does not match its stamp is refused, and not requested again immediately.
#[test]
fn a_configuration_with_a_wrong_stamp_is_refused_for_a_while() {
    let (mut behind, mut ahead, staged) = behind_and_ahead();
    let now_ms = NOW_MS;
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
    let now_ms = NOW_MS;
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
fn a_trial_or_a_refusal_does_not_disturb_a_transfer() {
    let (mut behind, mut ahead, staged) = behind_and_ahead();
    assert_eq!(behind.asks(NOW_MS), Some((2, staged, 0)));
    assert!(behind.frame(NOW_MS, 2, &ahead.gives(1, staged)[0]).0.is_none());
    assert!(behind.configs.examine(&cluster(3, 60), &behind.node, &behind.running).is_ok());
    let refused = behind.propose(&plain(&Cluster { name: "b".try_into().unwrap(), ..cluster(3, 60) })).unwrap_err();
    assert!(refused.contains("a running cluster cannot change this"), "{refused:?}");
    assert!(behind.configs.next().is_none());
    assert_eq!(behind.asks(NOW_MS), Some((2, staged, CONFIG_CHUNK_BYTES as u16)));
}

#[test]
fn a_change_undoes_no_other_unasked() {
    let (mut behind, mut ahead, staged) = behind_and_ahead();
    let (later, active) = (cluster(3, 60), behind.configs.revision());
    let stale = Revision { fingerprint: !active.fingerprint, ..active };
    assert!(
        behind.propose(&Proposal { base: Some(stale), ..plain(&later) }).unwrap_err().contains("builds on revision")
    );
    assert!(behind.propose(&Proposal { base: Some(active), ..plain(&later) }).unwrap().is_some());
    for replaces in [None, Some(ConfigStamp { digest: !staged.digest, ..staged })] {
        assert!(ahead.propose(&Proposal { replaces, ..plain(&later) }).unwrap_err().contains("is being agreed on"));
        assert_eq!(ahead.configs.next(), Some(&next()));
    }
    assert_eq!(ahead.propose(&plain(&next())), Ok(None), "the same change is no rival");
}

#[test]
fn of_two_staged_changes_with_one_version_the_lower_digest_is_fetched() {
    let (_, mut ahead, staged) = behind_and_ahead();
    for (digest, is_fetched) in [(staged.digest + 1, false), (staged.digest, false), (staged.digest - 1, true)] {
        ahead.receive(NOW_MS, 1, stamp(&cluster(1, 60)), ConfigStamp { digest, ..staged });
        assert_eq!(ahead.asks(NOW_MS).is_some(), is_fetched);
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
    assert!(ahead.configs.in_use(&ahead.node, &ahead.running).is_none(), "no view has it");
}
