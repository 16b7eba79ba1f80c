//! The frames of POSIX locks: their bytes, their size, and which of them are refused.

use quorate::base::limits::FRAME_BYTES_MAX;
use quorate::base::{ClusterId, Incarnation, Nonce, Plock, PlockHolder, PlockRequest, PlockResult, PlockUsage};
use quorate::wire::plocks::{self, Batch, Body, Frame, ITEMS_BYTES_MAX, ITEMS_MAX, Opening, Probe, ToClient, ToServer};
use quorate::wire::{self, Envelope, Key, Message};

use crate::support::plocks::{WAITS, byte};
use crate::support::samples::{CLUSTER, golden, node, term, term_max};

fn key() -> Key {
    Key::new(&[0x42; 32])
}

fn envelope() -> Envelope {
    let (incarnation, nonce, to_nonce) = (Incarnation(70), Nonce(0x2222), Nonce(0x1111));
    Envelope { cluster: CLUSTER, from: node(2), to: node(1), incarnation, nonce, to_nonce, sequence: 0 }
}

fn sealed(frame: &Frame) -> Option<Vec<u8>> {
    let mut bytes = [0; FRAME_BYTES_MAX];
    plocks::seal(&key(), &envelope(), frame, &mut bytes).map(|length| bytes[..length].to_vec())
}

fn open(expected: &Envelope, bytes: &[u8]) -> Option<Frame> {
    plocks::open([Key::new(&[1; 32]), key()].iter(), expected, bytes)
}

/// A frame in each direction, with every kind of item.
fn every_item() -> [(&'static str, Frame); 2] {
    let lock = Plock { lockspace: 0x6417_9744, owner: 0xffff_8880_0000_1000, end: 19, ..byte(2, 4711, 66, 10) };
    let file = Opening { file: lock.file(), number: 5 };
    let holder = PlockHolder { user: 1000, pid: 4711, entries: 300 };
    let usage = PlockUsage { entries: 400, pool: 65536, deadlocks: 1, user: holder, owner: holder };
    let probe = Probe { node: node(3), owner: 9, ticket: 8, hops: 7, lock };
    let mut to_server = vec![
        ToServer::Has { file, delegated: true },
        ToServer::Holds(lock),
        ToServer::Waits(lock),
        ToServer::Downgrades(lock),
        ToServer::Unlocks(lock),
        ToServer::Ready { allowance: 5461, pool: 65536 },
        ToServer::Open(file),
        ToServer::Close(file.file),
        ToServer::Returned(file.file),
        ToServer::Wants(6000),
        ToServer::Usage(usage),
        ToServer::Probe(probe),
    ];
    let requests = [WAITS, PlockRequest::Unlock, PlockRequest::Close, PlockRequest::Get, PlockRequest::Cancel];
    to_server.extend(requests.map(|request| ToServer::Request { op: 70, request, lock }));
    let mut to_client = vec![
        ToClient::Report,
        ToClient::Delegated(file),
        ToClient::Shared(file),
        ToClient::Recall(file),
        ToClient::Granted(lock),
        ToClient::Allows { allowance: 6000, share: 5461 },
        ToClient::Usage(node(3), usage),
        ToClient::Probe(probe),
    ];
    let results =
        [PlockResult::Done, PlockResult::Busy, PlockResult::Queued, PlockResult::Free, PlockResult::Conflict(lock)];
    to_client.extend(results.map(|result| ToClient::Answer { op: 70, result }));
    let frame = |body| Frame { term: term(4, 2), incarnation: Incarnation(69), body };
    [
        ("to-server", frame(Body::ToServer(Batch { first: 6, received: 2, items: to_server.into_iter().collect() }))),
        ("to-client", frame(Body::ToClient(Batch { first: 2, received: 6, items: to_client.into_iter().collect() }))),
    ]
}

#[test]
fn every_item_has_golden_bytes() {
    for (name, frame) in every_item() {
        let bytes = sealed(&frame).unwrap();
        golden(&format!("plocks-{name}"), &bytes);
        assert_eq!(open(&envelope(), &bytes), Some(frame));
    }
}

#[test]
fn the_items_have_the_room_that_is_promised() {
    let items = core::iter::repeat_n(ToClient::Report, ITEMS_MAX).collect();
    let body = Body::ToClient(Batch { first: u64::MAX, received: u64::MAX, items });
    let length = sealed(&Frame { term: term_max(), incarnation: Incarnation(u32::MAX), body }).unwrap().len();
    assert!(length - ITEMS_MAX * plocks::encoded_bytes(&ToClient::Report) + ITEMS_BYTES_MAX <= FRAME_BYTES_MAX);
}

#[test]
fn only_a_signed_frame_of_this_session_is_opened() {
    let (good, bytes) = (envelope(), sealed(&every_item()[0].1).unwrap());
    for other in [
        Envelope { cluster: ClusterId(1), ..good },
        Envelope { from: node(3), ..good },
        Envelope { to: node(3), ..good },
        Envelope { incarnation: Incarnation(71), ..good },
        Envelope { nonce: Nonce(1), ..good },
        Envelope { to_nonce: Nonce(1), ..good },
    ] {
        assert_eq!(open(&other, &bytes), None, "{other:?}");
    }
    for at in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1;
        assert_eq!((open(&good, &damaged), open(&good, &bytes[..at])), (None, None), "byte {at}");
    }
    assert_eq!(plocks::open([Key::new(&[1; 32])].iter(), &good, &bytes), None);
    let mut of_core = [0; FRAME_BYTES_MAX];
    let length = wire::seal(&key(), &good, &Message::Alive { pause_ms: 0 }, &mut of_core);
    assert_eq!(wire::sender(plocks::MAGIC, &of_core[..length]), None);
    assert_eq!(wire::sender(wire::envelope::MAGIC, &bytes), None);
}
