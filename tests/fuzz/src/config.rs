//! Configurations: the binary form in an image, and the TOML file.

use quorate::base::limits::BLOB_BYTES_MAX;
use quorate::base::trace::Ring;
use quorate::base::{NodeId, Nonce};
use quorate::cluster::{Actions, Boot, Event, Node, Settings};
use quorate::config::schema::text;
use quorate::config::{Cluster, Format, blob, check};
use quorate::disk::{Expect, Unit};

use crate::record::crc;

const HEAD: usize = 12;

/// Decodes the bytes as a blob, then as the payload of a well-formed one.
pub fn blob(bytes: &[u8]) {
    read(bytes);
    let length = (bytes.len() as u32).to_le_bytes();
    for format in [Format::Two, Format::Three] {
        let mut whole = [&blob::MAGIC[..], &format.number().to_le_bytes(), &[0, 0], &length, bytes].concat();
        whole.extend(crc(&whole));
        read(&whole);
    }
}

fn read(bytes: &[u8]) {
    // Copied to the heap with its exact size, so that the sanitizer detects a read beyond the end.
    let bytes = bytes.to_vec().into_boxed_slice();
    let cluster = match blob::decode(&bytes) {
        Ok(cluster) => cluster,
        Err(error) => return assert!(!error.to_string().is_empty()),
    };
    let length = u32::from_le_bytes(*bytes[8..].first_chunk().expect("a head")) as usize;
    let end = HEAD + length;
    assert_eq!(bytes[..4], blob::MAGIC);
    assert_eq!(bytes[end..end + 4], crc(&bytes[..end]), "accepted without a valid checksum");
    usable(&cluster);
    let padded = [&bytes[..end + 4], &[0xa5; 32]].concat();
    assert_eq!(blob::decode(&padded).as_ref(), Ok(&cluster), "bytes after a blob changed the result");
    assert!(blob::decode(&bytes[..end + 3]).is_err());
    let mut damaged = bytes[..end + 4].to_vec();
    let bit = bytes[end] as usize * 97 % (damaged.len() * 8);
    damaged[bit / 8] ^= 1 << (bit % 8);
    assert!(blob::decode(&damaged).is_err(), "bit {bit} is not covered by the checksum");
}

/// Parses the bytes as a configuration file.
pub fn toml(bytes: &[u8]) {
    let Ok(text) = core::str::from_utf8(bytes) else { return };
    match text::cluster(text) {
        Ok(cluster) => usable(&cluster),
        Err(error) => {
            let reported = error.to_string();
            assert!(!reported.contains('\n'), "{reported:?}");
            let key = text.split_once("key = \"").and_then(|(_, rest)| rest.split('"').next()).unwrap_or_default();
            assert!(key.len() < 32 || !reported.contains(key), "a message contains the cluster key");
        }
    }
}

/// Checks that an accepted configuration can be encoded, and that an agent can start with it.
fn usable(cluster: &Cluster) {
    assert_eq!(check::cluster(cluster), Ok(()));
    assert!(cluster.nodes.is_sorted_by(|one, next| one.id < next.id));
    let mut buffer = [0; BLOB_BYTES_MAX];
    let blob = match blob::encode(cluster, &mut buffer) {
        Err(blob::BlobError::Full) if !cluster.services.is_empty() => return,
        Err(blob::BlobError::Check(refused)) if refused.reason.contains("too large for format 2") => return,
        encoded => encoded.expect("an accepted configuration fits a blob"),
    };
    assert_eq!(blob::decode(blob).as_ref(), Ok(cluster));
    // Neither the disk alone nor a minority of the node votes may be a quorum, but all nodes together must be.
    let q = cluster.qdisk.as_ref().map_or(0, |qdisk| u32::from(qdisk.votes));
    assert!(q < cluster.quorum() && cluster.node_votes() >= cluster.quorum());
    assert!(cluster.quorum() * 2 > cluster.expected_votes());
    if let Some(expect) = Expect::of(cluster) {
        assert!(expect.read_len(Unit::SMALLEST) <= Unit::SMALLEST.area_bytes());
        let qdisk = cluster.qdisk.as_ref().expect("there is one");
        assert!(qdisk.heuristics.is_empty() || qdisk.full_score() >= qdisk.min_score);
    }
    let first: NodeId = cluster.nodes[0].id;
    let boot = Boot { node: first, nonce: Nonce(1), boot_id: 1, clock_s: 7, random: 1 };
    let mut node = Node::new(Settings::from_cluster(cluster), boot, 0);
    let mut actions = Actions::new();
    for now_ms in [0, 1000, 100_000] {
        node.step(now_ms, Event::Tick, &mut actions, &mut Ring::new());
        actions.clear();
    }
}
