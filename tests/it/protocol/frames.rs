//! Frames between nodes: golden files, largest messages, forgeries, replays and noise.

use crate::support::samples::*;
use crate::support::text;
use quorate::base::limits::{FRAME_BYTES_MAX, LOCKSPACE_NAME_BYTES_MAX, NODES_MAX, PAGE_LOCKSPACES_MAX};
use quorate::base::service::{
    Failure, Fault, Finding, Obstacle, OnStuck, Operation, Order, Plan, Record, ServiceReport, State,
};
use quorate::base::{
    Account, Change, ConfigStamp, DiskSet, Incarnation, JoinGeneration, JoinGenerations, LockspaceName, NodeFailure,
    NodeSet, Nonce, Phase, Proposal, Text,
};
use quorate::disk::NodeFlags;
use quorate::wire::envelope::{HEAD_BYTES, TAG_BYTES};
use quorate::wire::message::Piece;
use quorate::wire::verifier::NOISE_MAX;
use quorate::wire::{
    DiskReport, Envelope, EvictionRequest, Heartbeat, Key, Keys, LockspaceOrder, LockspaceReport, LockspacesPage,
    Message, Opened, Refusal, Sequences, ServicesReport, Verifier, seal,
};

const KEY: [u8; 32] = [0x42; 32];
const ME: Nonce = Nonce(0x1111);
const PEER: Nonce = Nonce(0x2222);

fn keys(key: &[u8; 32]) -> Keys {
    Keys::new(ConfigStamp::NONE, Key::new(key), None)
}

fn verifier() -> Verifier {
    Verifier::new(CLUSTER, node(1), ME, nodes(&[1, 2, 3]), keys(&KEY))
}

/// The envelope of a frame from node 2 to node 1.
fn envelope(sequence: u64) -> Envelope {
    Envelope {
        cluster: CLUSTER,
        from: node(2),
        to: node(1),
        incarnation: Incarnation(70),
        nonce: PEER,
        to_nonce: ME,
        sequence,
    }
}

fn sealed(envelope: &Envelope, message: &Message) -> Vec<u8> {
    sealed_with(&KEY, envelope, message)
}

fn sealed_with(key: &[u8; 32], envelope: &Envelope, message: &Message) -> Vec<u8> {
    let mut frame = [0; FRAME_BYTES_MAX];
    let len = seal(&Key::new(key), envelope, message, &mut frame);
    frame[..len].to_vec()
}

fn heartbeat() -> Message {
    Message::Heartbeat(Heartbeat {
        number: 9,
        echo: 8,
        known_incarnation: Incarnation(69),
        promised: term(4, 2),
        committed: view(12).id,
        active: true,
        acked_view: view(12).id,
        reachable: nodes(&[1, 2, 3]),
        score: 2,
        flags: NodeFlags::WARM | NodeFlags::QUORATE,
        config: ConfigStamp { version: 7, digest: 0x1234_5678 },
        staged: ConfigStamp { version: 8, digest: 0x8765_4321 },
        lockspaces: 3,
        eviction_request: Some(EvictionRequest { node: node(3), incarnation: Incarnation(70) }),
        intends_to_leave: false,
        misses_large_frames: false,
        returned_keys: NodeSet::EMPTY,
        disks: DiskReport {
            unreachable: DiskSet(1),
            reads_are_late: true,
            is_blocking: false,
            withdrawn: DiskSet(2),
            give_up: DiskSet(4),
            settled: true,
            ready: false,
        },
    })
}

fn every_message() -> Vec<(&'static str, Message)> {
    let proposal = Proposal { view: view(12), base: Some(view(11)) };
    let (id, nonce, flags) = (view(12).id, Nonce(0xabcd), NodeFlags::WARM);
    let storage = LockspaceName::new("storage").unwrap();
    vec![
        ("heartbeat", heartbeat()),
        ("config-ask", Message::ConfigAsk { config: ConfigStamp { version: 8, digest: 0x8765_4321 }, offset: 1024 }),
        (
            "config-piece",
            Message::ConfigChunk {
                config: ConfigStamp { version: 8, digest: 0x8765_4321 },
                offset: 1024,
                total: 1100,
                bytes: [0xab; 1024],
            },
        ),
        ("prepare", Message::Prepare { term: term(4, 2) }),
        ("promise", Message::Promise { term: term(4, 2), accepted: Some(proposal), phase: Phase::Committed, flags }),
        ("refuse", Message::Refuse { term: term(4, 2), promised: term(5, 3) }),
        ("accept", Message::Accept { round: 6, proposal }),
        ("accepted", Message::Accepted { round: 6, id, flags }),
        ("commit", Message::Commit { view: view(12), phase: Phase::Active }),
        ("ack", Message::Ack { id, lockspaces: 3 }),
        ("registered", Message::Registered { id, nonce }),
        ("join-answer", Message::JoinAnswer { id, nonce }),
        ("abandoned", Message::Abandoned { id }),
        ("lockspace-stop", Message::LockspaceOrder { change: change(4), name: storage, order: LockspaceOrder::Stop }),
        ("lockspace-start", Message::LockspaceOrder { change: change(4), name: storage, order: start() }),
        ("greeting", Message::Greeting { known_incarnation: Incarnation(70), seen_ms_ago: Some(1200) }),
        ("removed", Message::Removed { config: ConfigStamp { version: 8, digest: 0x8765_4321 } }),
        ("accept-directives", Message::Accept { round: 6, proposal: proposal_with_directives() }),
        ("services", services()),
        (
            "lockspaces",
            Message::Lockspaces(LockspacesPage { view: id, version: 9, index: 0, count: 2, lockspaces: lockspaces() }),
        ),
        ("short-heartbeat", Message::ShortHeartbeat { number: 300, echo: 7 }),
        ("alive", Message::Alive { pause_ms: 30_000 }),
        ("about", Message::About { version: Text::of(b"1.10.2-rc.1"), failures: 0x8765_4321 }),
        (
            "node-failure",
            Message::NodeFailure(NodeFailure {
                node: node(3),
                incarnation: Incarnation(70),
                last_words: Some(Account { time_s: 1_795_361_350, cause: Text::of(b"service web cannot be stopped") }),
                eviction: Some(Account { time_s: 1_795_361_354, cause: Text::of(b"lost contact") }),
                restart_s: Some(1_795_361_420),
            }),
        ),
        ("padded", Message::Padded { gets_yours: true, padding: quorate::wire::message::Padding }),
        ("piece", Message::Piece(Piece { number: 300, total: 1000, index: 2, bytes: [7; _] })),
    ]
}

/// Nearly as long as a report on services can be.
fn services() -> Message {
    let failure = Failure { resource: 7, operation: Operation::Stop, fault: Fault::Exit(200) };
    let service = ServiceReport {
        tainted: true,
        state: State::Stuck,
        busy: true,
        awaits_check: true,
        obstacle: Some(Obstacle::Failed(failure)),
        failure: Some(failure),
        give_ups: 3,
        on_stuck: OnStuck::Ask,
        was_here: true,
        was_well: true,
        has_writer: true,
        is_displaced: true,
        overdue: Some(7),
        error_mark: Some(7),
        warning: Some(failure),
        finding: Some(Finding { resource: 7, exclusive: true, confirmed: true, in_order: true }),
        record: Record::HasRun,
    };
    let plan = Plan { number: 4, orders: [Order::Run(node(2)); _] };
    Message::Services(ServicesReport {
        view: view(12).id,
        version: 9,
        plan,
        outdated: Some((quorate::base::ServiceId(9), State::Stuck)),
        services: [service; _],
        request: Some(service_request()),
    })
}

fn change(number: u32) -> Change {
    Change { view: view(12).id, number }
}

/// Three lockspaces: one runs, one waits to leave, and one could not be started.
fn lockspaces() -> [Option<LockspaceReport>; PAGE_LOCKSPACES_MAX] {
    let report = |name, generation| LockspaceReport {
        name: LockspaceName::new(name).unwrap(),
        generation: JoinGeneration(generation),
        leaving: false,
        running: None,
        stopped: 0,
        failed: 0,
    };
    let mut all = [None; PAGE_LOCKSPACES_MAX];
    all[0] = Some(LockspaceReport { running: Some((change(3), NodeSet(0b1_0110))), ..report("storage", 1) });
    all[1] = Some(LockspaceReport { stopped: 4, leaving: true, ..report("home", 2) });
    all[7] = Some(LockspaceReport { failed: 2, ..report("clvmd", 300) });
    all
}

fn start() -> LockspaceOrder {
    let mut generations = JoinGenerations::NONE;
    (generations.0[1], generations.0[2]) = (JoinGeneration(1), JoinGeneration(300));
    LockspaceOrder::Start { members: NodeSet(0b110), generations }
}

fn name_max(index: usize) -> LockspaceName {
    LockspaceName::new(&format!("{index}{}", "x".repeat(LOCKSPACE_NAME_BYTES_MAX - 1))).unwrap()
}

fn change_max() -> Change {
    Change { view: view_id_max(), number: u32::MAX }
}

fn lockspaces_max() -> Message {
    let lockspaces = std::array::from_fn(|index| {
        Some(LockspaceReport {
            name: name_max(index),
            generation: JoinGeneration(u16::MAX),
            leaving: true,
            running: Some((change_max(), NodeSet(u64::MAX))),
            stopped: u32::MAX,
            failed: u32::MAX,
        })
    });
    Message::Lockspaces(LockspacesPage { view: view_id_max(), version: u32::MAX, index: 3, count: 4, lockspaces })
}

#[test]
fn golden_frames() {
    let mut text = String::new();
    let mut verifier = verifier();
    for (sequence, (name, message)) in (1..).zip(every_message()) {
        let frame = sealed(&envelope(sequence), &message);
        golden(&format!("frame-{name}"), &frame);
        let opened = Opened { from: node(2), incarnation: Incarnation(70), nonce: PEER, message };
        assert_eq!(verifier.open(&frame), Ok(opened));
        assert!(!message.to_string().contains('\n'));
        text += &format!("{message}\n");
    }
    text::golden("messages.txt", &text);
    assert_eq!(verifier.drops().iter().map(|(_, count)| count).sum::<u64>(), 0);
}

#[test]
fn the_largest_messages_fit() {
    let proposal = Proposal { view: view_max(), base: Some(view_max()) };
    let largest = [
        Message::Promise {
            term: term_max(),
            accepted: Some(proposal),
            phase: Phase::Active,
            flags: NodeFlags::from_bits_retain(u16::MAX),
        },
        Message::Accept { round: u32::MAX, proposal },
        Message::Commit { view: view_max(), phase: Phase::Active },
        Message::ConfigChunk {
            config: ConfigStamp { version: u32::MAX, digest: u32::MAX },
            offset: u16::MAX,
            total: u16::MAX,
            bytes: [0xff; 1024],
        },
        Message::Heartbeat(Heartbeat {
            number: u32::MAX,
            echo: u32::MAX,
            known_incarnation: Incarnation(u32::MAX),
            promised: term_max(),
            committed: view_id_max(),
            active: true,
            acked_view: view_id_max(),
            reachable: NodeSet(u64::MAX),
            score: u16::MAX,
            flags: NodeFlags::from_bits_retain(u16::MAX),
            config: ConfigStamp { version: u32::MAX, digest: u32::MAX },
            staged: ConfigStamp { version: u32::MAX, digest: u32::MAX },
            lockspaces: u32::MAX,
            eviction_request: Some(EvictionRequest { node: node(64), incarnation: Incarnation(u32::MAX) }),
            intends_to_leave: false,
            misses_large_frames: false,
            returned_keys: NodeSet(u64::MAX),
            disks: DiskReport {
                unreachable: DiskSet::ALL,
                reads_are_late: true,
                is_blocking: false,
                withdrawn: DiskSet::ALL,
                give_up: DiskSet::ALL,
                settled: true,
                ready: true,
            },
        }),
        lockspaces_max(),
        Message::LockspaceOrder {
            change: change_max(),
            name: name_max(0),
            order: LockspaceOrder::Start {
                members: NodeSet(u64::MAX),
                generations: JoinGenerations([JoinGeneration(u16::MAX); NODES_MAX]),
            },
        },
    ];
    let longest = largest.into_iter().map(|message| {
        let frame = sealed(&envelope(1), &message);
        assert_eq!(verifier().open(&frame).map(|opened| opened.message), Ok(message));
        frame.len()
    });
    let longest: Vec<usize> = longest.collect();
    println!("promise, accept, commit, heartbeat, lockspaces, their order: {longest:?} bytes");
    assert!(longest.iter().all(|&len| len <= FRAME_BYTES_MAX));
}

#[test]
fn a_piece_passes_a_link_with_an_mtu_of_200() {
    let piece = Piece { number: u32::MAX, total: FRAME_BYTES_MAX as u16, index: u8::MAX, bytes: [0xff; _] };
    let ip_and_udp_bytes = 28;
    assert_eq!(sealed(&envelope(1), &Message::Piece(piece)).len() + ip_and_udp_bytes, 200);
}

#[test]
fn refused_frames_are_counted_by_reason() {
    let mut verifier = verifier();
    let good = sealed(&envelope(5), &heartbeat());
    let with = |at: usize, byte: u8| {
        let mut frame = good.clone();
        frame[at] = byte;
        frame
    };
    let old_address = Envelope { to_nonce: Nonce(9), ..envelope(6) };
    let cases = [
        (Vec::new(), Refusal::Length),
        (good[..HEAD_BYTES + TAG_BYTES].to_vec(), Refusal::Length),
        (vec![0; FRAME_BYTES_MAX + 1], Refusal::Length),
        (with(0, b'X'), Refusal::Magic),
        (with(3, 1), Refusal::Version),
        (with(4, 0), Refusal::Cluster),
        (with(7, 3), Refusal::Receiver),
        (with(6, 1), Refusal::Own),
        (with(6, 4), Refusal::UnknownSender),
        (with(6, 0), Refusal::UnknownSender),
        (with(6, 65), Refusal::UnknownSender),
        (with(6, 3), Refusal::Tag),
        (with(28, 6), Refusal::Tag),
        (with(HEAD_BYTES, 1), Refusal::Tag),
        (with(good.len() - 1, !good[good.len() - 1]), Refusal::Tag),
        (sealed_with(&[0x43; 32], &envelope(5), &heartbeat()), Refusal::Tag),
        (sealed(&old_address, &heartbeat()), Refusal::Stale),
    ];
    let mut counts = [0_u64; Refusal::ALL.len()];
    for (frame, refusal) in cases {
        assert_eq!(verifier.open(&frame), Err(refusal));
        counts[refusal as usize] += 1;
        assert_eq!(verifier.session(node(2)), None, "nothing is remembered before the last check");
    }
    assert!(verifier.open(&good).is_ok());
    for (refusal, count) in verifier.drops().iter() {
        assert_eq!(count, counts[refusal as usize], "{refusal}");
    }
}

#[test]
fn trailing_bytes_and_unknown_messages_are_refused() {
    // `seal` cannot produce these frames.
    use hmac::{Hmac, KeyInit, Mac};
    let good = sealed(&envelope(1), &heartbeat());
    let body = &good[..good.len() - TAG_BYTES];
    let sign = |body: &[u8]| {
        let tag = Hmac::<sha2::Sha256>::new_from_slice(&KEY).unwrap().chain_update(body).finalize().into_bytes();
        [body, &tag].concat()
    };
    assert!(verifier().open(&sign(body)).is_ok());
    assert_eq!(verifier().open(&sign(&[body, &[0]].concat())), Err(Refusal::Message));
    assert_eq!(verifier().open(&sign(&body[..body.len() - 1])), Err(Refusal::Message));
    assert_eq!(verifier().open(&sign(&[&body[..HEAD_BYTES], &[200]].concat())), Err(Refusal::Message));
    let mut noise = Noise(11);
    for _ in 0..20_000 {
        let mut bytes = vec![0; 1 + noise.below(200)];
        noise.fill(&mut bytes);
        bytes[0] %= 12;
        let _ = verifier().open(&sign(&[&body[..HEAD_BYTES], &bytes].concat()));
    }
}

#[test]
fn noise_never_panics() {
    let mut noise = Noise(13);
    let good = sealed(&envelope(1), &heartbeat());
    let mut verifier = verifier();
    for _ in 0..2_000 {
        let mut frame = vec![0; noise.below(FRAME_BYTES_MAX + 20)];
        noise.fill(&mut frame);
        assert!(verifier.open(&frame).is_err());
        let mut frame = good.clone();
        let at = noise.below(frame.len());
        frame[at] ^= 1 << noise.below(8);
        assert!(verifier.open(&frame).is_err());
        frame.truncate(at);
        assert!(verifier.open(&frame).is_err());
    }
}

#[test]
fn duplicates_are_refused_and_late_frames_accepted_within_the_window() {
    let mut verifier = verifier();
    let mut open = |sequence| verifier.open(&sealed(&envelope(sequence), &heartbeat())).map(|_| ());
    assert_eq!(open(100), Ok(()));
    assert_eq!(open(100), Err(Refusal::Replay));
    assert_eq!(open(99), Ok(()));
    assert_eq!(open(99), Err(Refusal::Replay));
    assert_eq!(open(37), Ok(()));
    assert_eq!(open(37), Err(Refusal::Replay));
    assert_eq!(open(36), Err(Refusal::Replay), "65 frames back is outside the window");
    assert_eq!(open(163), Ok(()));
    assert_eq!(open(100), Err(Refusal::Replay), "still remembered at the edge of the window");
    assert_eq!(open(101), Ok(()));
    assert_eq!(open(u64::MAX), Ok(()));
    assert_eq!(open(163), Err(Refusal::Replay));
    assert_eq!(open(u64::MAX - 63), Ok(()));
}

#[test]
fn frames_of_earlier_incarnations_are_refused() {
    let mut verifier = verifier();
    let incarnation = |incarnation: u32, nonce: u64, sequence: u64| {
        let envelope = Envelope { incarnation: Incarnation(incarnation), nonce: Nonce(nonce), ..envelope(sequence) };
        sealed(&envelope, &heartbeat())
    };
    let old = incarnation(70, 1, 1_000);
    // A frame is accepted as long as no later incarnation of its sender is known.
    assert!(verifier.open(&old).is_ok());
    assert!(verifier.open(&incarnation(71, 2, 1)).is_ok());
    assert_eq!(verifier.session(node(2)), Some((Incarnation(71), Nonce(2))));
    assert_eq!(verifier.open(&old), Err(Refusal::OldIncarnation));
    assert_eq!(verifier.open(&incarnation(70, 1, 2_000)), Err(Refusal::OldIncarnation));
    assert!(
        verifier.take_ungreeted().is_some_and(|ungreeted| ungreeted.clone.is_none()),
        "the sender must learn of the later incarnation"
    );
    // The same incarnation with another nonce: a clone, or a replay of an agent that had restarted.
    assert_eq!(verifier.open(&incarnation(71, 3, 5_000)), Err(Refusal::Clone));
    assert_eq!(verifier.take_ungreeted().and_then(|ungreeted| ungreeted.clone), Some(Incarnation(71)));
    assert_eq!(verifier.open(&incarnation(71, 1, 5_000)), Err(Refusal::Clone));
    assert!(verifier.open(&incarnation(71, 2, 2)).is_ok());
    // A node that learned that its incarnation is taken continues with a higher one and the same nonce.
    assert!(verifier.open(&incarnation(72, 3, 5_001)).is_ok());
    assert_eq!(verifier.session(node(2)), Some((Incarnation(72), Nonce(3))));
}

/// One of two nodes that talk to each other, with its nonce.
struct Speaker {
    me: u8,
    incarnation: u32,
    nonce: Nonce,
    verifier: Verifier,
    sequences: Sequences,
}

impl Speaker {
    fn new(me: u8, incarnation: u32, nonce: u64) -> Speaker {
        let verifier = Verifier::new(CLUSTER, node(me), Nonce(nonce), nodes(&[1, 2, 3]), keys(&KEY));
        Speaker { me, incarnation, nonce: Nonce(nonce), verifier, sequences: Sequences::new() }
    }

    fn frame(&mut self, to: u8, to_nonce: Nonce, message: &Message) -> Vec<u8> {
        let envelope = Envelope {
            from: node(self.me),
            to: node(to),
            incarnation: Incarnation(self.incarnation),
            nonce: self.nonce,
            to_nonce,
            sequence: self.sequences.next(node(to)),
            ..envelope(0)
        };
        sealed(&envelope, message)
    }

    fn send(&mut self, to: u8, message: &Message) -> Vec<u8> {
        let to_nonce = self.verifier.address(node(to));
        self.frame(to, to_nonce, message)
    }

    /// Receives a frame. Returns whether it was accepted, and the greeting that it causes.
    fn receive(&mut self, frame: &[u8]) -> (bool, Option<Vec<u8>>) {
        let counts = self.verifier.open(frame).is_ok();
        let greeting = Message::Greeting { known_incarnation: Incarnation(self.incarnation), seen_ms_ago: None };
        let ungreeted = self.verifier.take_ungreeted();
        (counts, ungreeted.map(|ungreeted| self.frame(ungreeted.node.get(), ungreeted.nonce, &greeting)))
    }
}

#[test]
fn frames_are_accepted_after_a_greeting() {
    let (mut one, mut two) = (Speaker::new(1, 70, 0x1111), Speaker::new(2, 71, 0x2222));
    for (_, message) in every_message() {
        let (counts, greeting) = one.receive(&two.send(1, &message));
        assert!(!counts && greeting.is_some(), "{message}");
        assert_eq!(one.verifier.session(node(2)), None, "no state is recorded");
    }
    let (_, greeting) = one.receive(&two.send(1, &heartbeat()));
    assert_eq!(two.receive(&greeting.unwrap()), (true, None), "an accepted greeting is not answered");
    assert_eq!(one.receive(&two.send(1, &heartbeat())), (true, None));
    assert_eq!(two.receive(&one.send(2, &heartbeat())), (true, None));
}

/// A replayed recording causes two short frames and has no other effect.
#[test]
fn a_replay_causes_only_two_greetings() {
    let (mut one, mut two) = (Speaker::new(1, 70, 0x1111), Speaker::new(2, 71, 0x2222));
    let (mut before_one, mut before_two) = (Speaker::new(1, 60, 0x111), Speaker::new(2, 90, 0x222));
    let hello = before_two.send(1, &heartbeat());
    let (_, greeting) = before_one.receive(&hello);
    before_two.receive(&greeting.unwrap());
    let recorded = before_two.send(1, &heartbeat());
    assert!(before_one.receive(&recorded).0);
    for frame in [hello, recorded] {
        let (counts, first) = one.receive(&frame);
        let first = first.unwrap();
        let (counts_there, second) = two.receive(&first);
        let second = second.unwrap();
        assert!(!counts && !counts_there && first.len() < frame.len() && second.len() < frame.len());
        assert_eq!(one.receive(&second), (true, None));
        assert_eq!(one.verifier.session(node(2)), Some((Incarnation(71), Nonce(0x2222))), "the one that is there now");
    }
}

/// Frames with the receiver's nonce are checked, whatever else arrives.
#[test]
fn a_flood_of_replays_gets_few_answers_and_blocks_no_node() {
    let (mut one, mut two) = (Speaker::new(1, 70, 0x1111), Speaker::new(2, 90, 0x2222));
    let mut old = Speaker::new(3, 90, 0x333);
    let (_, greeting) = one.receive(&two.send(1, &heartbeat()));
    assert!(two.receive(&greeting.unwrap()).0 && one.receive(&two.send(1, &heartbeat())).0);
    let of_an_earlier_start = Speaker::new(2, 80, 0x222).frame(1, Nonce(0x1111), &heartbeat());
    for _ in 0..2 {
        let answers = (0..10_000).filter(|_| one.receive(&old.send(1, &heartbeat())).1.is_some()).count();
        assert_eq!(answers, usize::from(NOISE_MAX));
        assert_eq!(one.receive(&of_an_earlier_start), (false, None), "no later incarnation is reported either");
        assert!(one.receive(&two.send(1, &heartbeat())).0);
        assert!(one.verifier.take_flood() && !one.verifier.take_flood());
    }
}

#[test]
fn at_most_ten_frames_per_second_from_foreign_addresses_are_checked() {
    let mut verifier = verifier();
    let admitted = (0..3_000).filter(|now_ms| verifier.admits_foreign_address(5_000 + now_ms)).count();
    assert_eq!(admitted, 30);
    assert!(verifier.drops().iter().any(|(refusal, count)| refusal == Refusal::Address && count == 2_970));
}

/// While a node chooses its incarnation it may restart repeatedly. It asks its peers each time, and must be answered
/// each time.
#[test]
fn a_node_without_an_incarnation_may_restart() {
    let mut verifier = verifier();
    let (greeting, beat) = (Message::Greeting { known_incarnation: Incarnation::NONE, seen_ms_ago: None }, heartbeat());
    let mut open = |incarnation, nonce, message| {
        let envelope = Envelope { incarnation: Incarnation(incarnation), nonce: Nonce(nonce), ..envelope(1) };
        let opened = verifier.open(&sealed(&envelope, message)).map(|opened| opened.nonce.0);
        (opened, verifier.take_ungreeted().is_some())
    };
    assert_eq!(open(0, 5, &greeting), (Ok(5), false));
    assert_eq!(open(0, 6, &greeting), (Err(Refusal::Clone), true));
    assert_eq!(open(71, 6, &beat), (Ok(6), false));
    assert_eq!(open(0, 7, &greeting), (Err(Refusal::OldIncarnation), true));
}

#[test]
fn each_receiver_has_its_own_sequence() {
    let mut sequences = Sequences::new();
    assert_eq!((sequences.next(node(2)), sequences.next(node(2)), sequences.next(node(64))), (1, 2, 1));
}

/// A configuration removes a node, and a later one adds it again. The frames of that node from before the removal must
/// not be accepted again.
#[test]
fn frames_from_before_a_removal_stay_refused() {
    let mut verifier = verifier();
    let frame = sealed(&envelope(7), &heartbeat());
    assert!(verifier.open(&frame).is_ok());
    verifier.admit(nodes(&[1, 3]));
    assert_eq!(verifier.open(&sealed(&envelope(8), &heartbeat())), Err(Refusal::UnknownSender));
    verifier.admit(nodes(&[1, 2, 3]));
    assert_eq!(verifier.open(&frame), Err(Refusal::Replay));
    assert!(verifier.open(&sealed(&envelope(9), &heartbeat())).is_ok());
}

/// A removed node must be told of its removal. Only frames with one of the cluster's keys are answered.
#[test]
fn a_removed_node_with_the_key_is_answered() {
    let mut verifier = verifier();
    verifier.admit(nodes(&[1, 3]));
    assert_eq!(verifier.open(&sealed(&envelope(1), &heartbeat())), Err(Refusal::UnknownSender));
    let ungreeted = verifier.take_ungreeted().unwrap();
    assert_eq!((ungreeted.node, ungreeted.nonce, ungreeted.removed), (node(2), PEER, true));
    assert_eq!(verifier.key_of(&ungreeted), &Key::new(&KEY));
    assert!(verifier.take_ungreeted().is_none(), "once");
    assert_eq!(verifier.open(&sealed_with(&[0x43; 32], &envelope(2), &heartbeat())), Err(Refusal::UnknownSender));
    assert!(verifier.take_ungreeted().is_none());
}
