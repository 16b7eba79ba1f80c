//! Frames: the receiver must refuse frames without a valid tag, duplicates, frames for other nodes, and outdated ones.

use std::collections::BTreeSet;

use hmac::{Hmac, KeyInit, Mac};
use quorate::base::limits::FRAME_BYTES_MAX;
use quorate::base::{ClusterId, ConfigStamp, Incarnation, NodeId, NodeSet, Nonce};
use quorate::wire::envelope::{HEAD_BYTES, TAG_BYTES};
use quorate::wire::{Envelope, Key, Keys, Message, Opened, Verifier, plocks, seal};

use crate::input::Input;
use crate::values::{self, CLUSTER, node_id};

/// The key of tests/it/protocol/frames.rs, so that the golden frames are valid.
pub const KEY: [u8; 32] = [0x42; 32];
const OTHER_KEY: [u8; 32] = [0x43; 32];
const ME: u8 = 1;
const MY_NONCE: Nonce = Nonce(0x1111);
const PEERS: NodeSet = NodeSet(0b111);

/// An input that begins with this byte is a script; any other is a datagram. No frame begins with it.
pub const SCRIPT: u8 = b'#';

/// Receives a datagram, or runs a script of frames that are sealed, corrupted, repeated and reordered.
pub fn frame(bytes: &[u8]) {
    let mut receiver = Receiver::new();
    let Some((&SCRIPT, script)) = bytes.split_first() else {
        receiver.open(bytes);
        receiver.open(&signed(&KEY, bytes));
        open_locks(bytes);
        open_locks(&signed(&KEY, bytes));
        return;
    };
    let mut input = Input::new(script);
    let mut sent: Vec<Vec<u8>> = Vec::new();
    for _ in 0..64 {
        if input.is_empty() {
            break;
        }
        match input.below(6) {
            0 | 1 => {
                let frame = sealed(&mut input);
                receiver.open(&frame);
                sent.push(frame);
            }
            2 => {
                // A message that no encoder produces, with a valid tag.
                let head = sealed(&mut input);
                let length = input.u8();
                let body = [&head[..HEAD_BYTES], input.bytes(length.into())].concat();
                let frame = signed(if input.flag() { &OTHER_KEY } else { &KEY }, &body);
                receiver.open(&frame);
                sent.push(frame);
            }
            3 => {
                let Some(old) = pick(&mut input, &sent) else { continue };
                receiver.open(&old);
            }
            4 => {
                let Some(mut damaged) = pick(&mut input, &sent) else { continue };
                let bit = input.position(damaged.len() * 8);
                damaged[bit / 8] ^= 1 << (bit % 8);
                assert!(receiver.open(&damaged).is_none(), "bit {bit} is not covered by the tag");
            }
            _ => {
                let Some(mut cut) = pick(&mut input, &sent) else { continue };
                match input.flag() {
                    true => cut.truncate(input.position(cut.len())),
                    false => cut.push(input.u8()),
                }
                assert!(receiver.open(&cut).is_none(), "a truncated frame was accepted");
            }
        }
    }
}

/// Passes a datagram to the port of POSIX locks. The envelope is that of their golden frames.
fn open_locks(datagram: &[u8]) {
    let (from, to, incarnation, nonce) = (node_id(2), node_id(ME), Incarnation(70), Nonce(0x2222));
    let envelope = Envelope { cluster: CLUSTER, from, to, incarnation, nonce, to_nonce: MY_NONCE, sequence: 0 };
    let (key, mut again) = (Key::new(&KEY), [0; FRAME_BYTES_MAX]);
    let Some(frame) = plocks::open([&key].into_iter(), &envelope, datagram) else { return };
    let (body, _) = datagram.split_at(datagram.len() - TAG_BYTES);
    assert_eq!(signed(&KEY, body), datagram, "a frame of locks without a valid tag was accepted");
    // The agent never reads a longer datagram whole.
    if datagram.len() <= FRAME_BYTES_MAX {
        let length = plocks::seal(&key, &envelope, &frame, &mut again).expect("it has fitted before");
        assert_eq!(again[..HEAD_BYTES], body[..HEAD_BYTES], "a frame of locks with another envelope was accepted");
        assert_eq!(plocks::open([&key].into_iter(), &envelope, &again[..length]), Some(frame));
    }
}

fn pick(input: &mut Input<'_>, sent: &[Vec<u8>]) -> Option<Vec<u8>> {
    let which = usize::from(input.u8());
    sent.get(which % sent.len().max(1)).cloned()
}

/// A frame sealed by the product, in most cases an acceptable one.
fn sealed(input: &mut Input<'_>) -> Vec<u8> {
    let odd = input.u8();
    let is = |bit: u8| odd & (1 << bit) != 0 && odd >= 0x80;
    let envelope = Envelope {
        cluster: if is(0) { ClusterId(input.u16()) } else { CLUSTER },
        from: if is(1) { values::node(input) } else { node_id(2 + (odd & 1)) },
        to: if is(2) { values::node(input) } else { node_id(ME) },
        incarnation: values::incarnation(input),
        nonce: Nonce(u64::from(input.u8() & 3)),
        to_nonce: if is(3) { Nonce(values::number(input)) } else { MY_NONCE },
        sequence: match input.u8() {
            byte @ ..0xf0 => byte.into(),
            _ => input.u64(),
        },
    };
    // A node without an incarnation sends only greetings.
    let message = match envelope.incarnation {
        Incarnation::NONE => Message::Greeting {
            known_incarnation: values::incarnation(input),
            seen_ms_ago: input.flag().then_some(300),
        },
        _ => values::message(input),
    };
    assert!(message.to_string().chars().all(|c| !c.is_control()), "{message:?}");
    let mut frame = [0xa5; FRAME_BYTES_MAX];
    let key = if is(4) { OTHER_KEY } else { KEY };
    let length = seal(&Key::new(&key), &envelope, &message, &mut frame);
    let frame = frame[..length].to_vec();
    assert_eq!(
        signed(&key, &frame[..length - TAG_BYTES]),
        frame,
        "the tag must be the HMAC-SHA-256 of all preceding bytes"
    );
    // The intended receiver decodes the original message.
    let mut verifier =
        Verifier::new(envelope.cluster, envelope.to, nonzero(envelope.to_nonce), NodeSet(u64::MAX), keys(&key));
    if envelope.from != envelope.to && envelope.to_nonce.0 != 0 {
        let Envelope { from, incarnation, nonce, .. } = envelope;
        assert_eq!(verifier.open(&frame), Ok(Opened { from, incarnation, nonce, message }));
    }
    frame
}

fn keys(key: &[u8; 32]) -> Keys {
    Keys::new(ConfigStamp::NONE, Key::new(key), None)
}

fn nonzero(nonce: Nonce) -> Nonce {
    Nonce(nonce.0.max(1))
}

/// Appends the correct tag to the bytes.
fn signed(key: &[u8; 32], bytes: &[u8]) -> Vec<u8> {
    let tag = Hmac::<sha2::Sha256>::new_from_slice(key).expect("any length").chain_update(bytes).finalize();
    [bytes, &tag.into_bytes()].concat()
}

/// A receiver with a record of the accepted frames.
struct Receiver {
    verifier: Verifier,
    seen: BTreeSet<(NodeId, Incarnation, Nonce, u64)>,
    refused: u64,
}

impl Receiver {
    fn new() -> Receiver {
        let verifier = Verifier::new(CLUSTER, node_id(ME), MY_NONCE, PEERS, keys(&KEY));
        Receiver { verifier, seen: BTreeSet::new(), refused: 0 }
    }

    /// Passes a datagram to the receiver, and checks that it was right to accept it.
    fn open(&mut self, frame: &[u8]) -> Option<Opened> {
        let before: Vec<_> = PEERS.iter().map(|peer| self.verifier.session(peer)).collect();
        // Copied to the heap with its exact size, so that the sanitizer detects a read beyond the end.
        let opened = self.verifier.open(&frame.to_vec().into_boxed_slice());
        let sessions: Vec<_> = PEERS.iter().map(|peer| self.verifier.session(peer)).collect();
        let Ok(opened) = opened else {
            self.refused += 1;
            assert_eq!(self.verifier.drops().iter().map(|(_, count)| count).sum::<u64>(), self.refused);
            assert_eq!(before, sessions, "a refused frame changed a session");
            if let Some(ungreeted) = self.verifier.take_ungreeted() {
                let (body, _) = frame.split_at(frame.len() - TAG_BYTES);
                assert_eq!(signed(&KEY, body), frame, "a frame without a valid tag caused a greeting");
                assert!(PEERS.contains(ungreeted.node) != ungreeted.removed && ungreeted.node != node_id(ME));
            }
            return None;
        };
        assert!(frame.len() <= FRAME_BYTES_MAX);
        let (body, _) = frame.split_at(frame.len() - TAG_BYTES);
        assert_eq!(signed(&KEY, body), frame, "a frame without a valid tag was accepted");
        let number = |at: usize| u64::from_le_bytes(*body[at..].first_chunk().expect("within the header"));
        assert_eq!(body[..4], *b"QRM\x02");
        assert_eq!(body[4..6], CLUSTER.0.to_le_bytes());
        assert_eq!(body[6..8], [opened.from.get(), ME]);
        assert!(opened.from != node_id(ME) && PEERS.contains(opened.from));
        assert_eq!(body[8..12], opened.incarnation.0.to_le_bytes());
        assert_eq!((number(12), number(20)), (opened.nonce.0, MY_NONCE.0));
        let once = self.seen.insert((opened.from, opened.incarnation, opened.nonce, number(28)));
        assert!(once, "a frame was accepted twice");
        let old = before[opened.from.index()].is_some_and(|(incarnation, _)| incarnation > opened.incarnation);
        assert!(!old, "a frame of an old incarnation was accepted");
        Some(opened)
    }
}
