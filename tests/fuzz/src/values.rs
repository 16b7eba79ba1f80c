//! Values of the product's types, read from a script. Small numbers are likely, so that ids, incarnations and terms
//! collide; the largest numbers also occur.

use quorate::base::limits::{NODES_MAX, PAGE_LOCKSPACES_MAX};
use quorate::base::view::Incarnations;
use quorate::base::{
    Change, ClusterId, ConfigStamp, Directives, DiskChanges, DiskSet, Incarnation, JoinGeneration, JoinGenerations,
    LockspaceError, LockspaceName, NodeId, NodeSet, Nonce, Phase, PrKey, Proposal, Term, View, ViewId,
};
use quorate::disk::{NodeFlags, Slot};
use quorate::scsi::{Capabilities, Held, Port, PrCommand, PrError, PrReply, Registrant};
use quorate::wire::{DiskReport, EvictionRequest, Heartbeat, LockspaceOrder, LockspaceReport, Message};

use crate::input::Input;
use crate::services;

/// The cluster of the golden files.
pub const CLUSTER: ClusterId = ClusterId(0x63d2);

/// In a script, this byte announces a value or an event of services.
pub const SERVICES: u8 = 0xd3;
/// And this one a value or an event of data disks that come or go.
pub const DISKS: u8 = 0xd5;

pub fn node_id(id: u8) -> NodeId {
    NodeId::new(id).expect("1..=64")
}

/// Mostly 1 to 5.
pub fn node(input: &mut Input<'_>) -> NodeId {
    match input.u8() {
        byte @ ..0xe0 => node_id(1 + byte % 5),
        byte => node_id(1 + (byte & 0x3f)),
    }
}

pub fn number(input: &mut Input<'_>) -> u64 {
    match input.u8() {
        byte @ ..0xc0 => u64::from(byte % 16),
        byte @ ..0xe0 => u64::from(byte & 0x1f) << 24,
        byte @ ..0xf0 => u64::MAX - u64::from(byte & 0xf),
        _ => input.u64(),
    }
}

pub fn incarnation(input: &mut Input<'_>) -> Incarnation {
    Incarnation(match input.u8() {
        byte @ ..0xe0 => u32::from(byte % 8),
        byte @ ..0xf0 => u32::MAX - u32::from(byte & 0xf),
        _ => input.u32(),
    })
}

pub fn nodes(input: &mut Input<'_>) -> NodeSet {
    match input.u8() {
        byte @ ..0xf0 => NodeSet(u64::from(byte & 0x1f)),
        _ => NodeSet(input.u64()),
    }
}

pub fn term(input: &mut Input<'_>) -> Term {
    let counter = number(input);
    let node = if input.u8() < 0xf8 { Some(node(input)) } else { None };
    Term { counter, node, incarnation: incarnation(input) }
}

pub fn view_id(input: &mut Input<'_>) -> ViewId {
    ViewId { term: term(input), sequence: number(input) }
}

pub fn view(input: &mut Input<'_>) -> View {
    let id = view_id(input);
    let mut incarnations = Incarnations::NONE;
    match input.u8() {
        0xff => incarnations = Incarnations([Incarnation(u32::MAX); NODES_MAX]),
        _ => (1..=5).for_each(|id| incarnations.raise(node_id(id), incarnation(input))),
    }
    View {
        id,
        members: nodes(input),
        victims: nodes(input),
        reregister: nodes(input),
        cleared_disks: DiskSet(input.u8().into()),
        disks: disk_changes(input),
        forgotten: nodes(input),
        incarnations,
        holds_qdisk: input.flag(),
        qdisk_uuid: u128::from(input.u8() % 4),
        config: quorate::base::ConfigStamp { version: 1, digest: 0 },
        config_before: quorate::base::ConfigStamp::NONE,
        directives: directives(input),
    }
}

/// Consumes input only after a rare byte, so that inputs from before services keep their meaning.
pub fn directives(input: &mut Input<'_>) -> Directives {
    if input.skip(SERVICES) { services::directives(input) } else { Directives::NONE }
}

pub fn proposal(input: &mut Input<'_>) -> Proposal {
    let view = self::view(input);
    Proposal { view, base: input.flag().then(|| self::view(input)) }
}

pub fn phase(input: &mut Input<'_>) -> Phase {
    [Phase::Abandoned, Phase::Accepted, Phase::Committed, Phase::Active][usize::from(input.u8() & 3)]
}

pub fn flags(input: &mut Input<'_>) -> NodeFlags {
    NodeFlags::from_bits_retain(input.u16())
}

pub fn heartbeat(input: &mut Input<'_>) -> Heartbeat {
    Heartbeat {
        number: input.u32(),
        echo: input.u32(),
        known_incarnation: incarnation(input),
        promised: term(input),
        committed: view_id(input),
        active: input.flag(),
        acked_view: view_id(input),
        reachable: nodes(input),
        score: input.u16(),
        flags: flags(input),
        config: ConfigStamp { version: input.u8().into(), digest: input.u8().into() },
        staged: ConfigStamp::NONE,
        lockspaces: (input.peek() & 7).into(),
        eviction_request: input.flag().then(|| EvictionRequest { node: node(input), incarnation: incarnation(input) }),
        intends_to_leave: false,
        misses_large_frames: false,
        returned_keys: NodeSet::EMPTY,
        disks: disk_report(input),
    }
}

/// Rare, so that most views let a node go on.
pub fn disk_changes(input: &mut Input<'_>) -> DiskChanges {
    if !input.skip(DISKS) {
        return DiskChanges::NONE;
    }
    DiskChanges { pending: disks(input), dropped: disks(input), registering: nodes(input) }
}

pub fn disk_report(input: &mut Input<'_>) -> DiskReport {
    if !input.skip(DISKS) {
        return DiskReport::default();
    }
    let (unreachable, withdrawn, give_up) = (disks(input), disks(input), disks(input));
    DiskReport {
        unreachable,
        reads_are_late: input.flag(),
        is_blocking: input.flag(),
        withdrawn,
        give_up,
        settled: input.flag(),
        ready: input.flag(),
    }
}

/// Some of the first disks, and of the last.
pub fn disks(input: &mut Input<'_>) -> DiskSet {
    DiskSet(u64::from(input.u8()).rotate_right(2))
}

pub fn message(input: &mut Input<'_>) -> Message {
    if input.skip(SERVICES) {
        let (view, version) = (view_id(input), input.u32());
        return Message::Services(services::report(input, view, version, Default::default()));
    }
    match input.below(11) {
        0 => Message::Heartbeat(heartbeat(input)),
        1 => Message::Prepare { term: term(input) },
        2 => Message::Promise {
            term: term(input),
            accepted: input.flag().then(|| proposal(input)),
            phase: phase(input),
            flags: flags(input),
        },
        3 => Message::Refuse { term: term(input), promised: term(input) },
        4 => Message::Accept { round: input.u8().into(), proposal: proposal(input) },
        5 => Message::Accepted { round: input.u8().into(), id: view_id(input), flags: flags(input) },
        6 => Message::Commit { view: view(input), phase: phase(input) },
        7 => Message::Ack { id: view_id(input), lockspaces: (input.peek() & 7).into() },
        8 => Message::Registered { id: view_id(input), nonce: Nonce(number(input)) },
        9 => Message::JoinAnswer { id: view_id(input), nonce: Nonce(number(input)) },
        _ => Message::Abandoned { id: view_id(input) },
    }
}

/// One of three names, so that they collide.
pub fn lockspace_name(input: &mut Input<'_>) -> LockspaceName {
    LockspaceName::new(["storage", "home", "clvmd"][usize::from(input.below(3))]).expect("a name")
}

fn generation(input: &mut Input<'_>) -> JoinGeneration {
    JoinGeneration(match input.u8() {
        0xff => input.u16(),
        byte => u16::from(byte & 3),
    })
}

pub fn change(input: &mut Input<'_>) -> Change {
    Change { view: view_id(input), number: u32::from(input.u8() & 7) }
}

pub fn lockspace_report(input: &mut Input<'_>) -> LockspaceReport {
    LockspaceReport {
        name: lockspace_name(input),
        generation: generation(input),
        leaving: input.flag(),
        running: input.flag().then(|| (change(input), nodes(input))),
        stopped: u32::from(input.u8() & 7),
        failed: u32::from(input.u8() & 7),
    }
}

/// A name is repeated only if the script contains it twice.
pub fn lockspace_reports(input: &mut Input<'_>) -> [Option<LockspaceReport>; PAGE_LOCKSPACES_MAX] {
    let count = usize::from(input.below(1 + PAGE_LOCKSPACES_MAX as u8));
    std::array::from_fn(|index| (index < count).then(|| lockspace_report(input)))
}

pub fn lockspace_order(input: &mut Input<'_>) -> LockspaceOrder {
    match input.flag() {
        false => LockspaceOrder::Stop,
        true => {
            let mut generations = JoinGenerations::NONE;
            let members = nodes(input);
            members.iter().for_each(|node| generations.0[node.index()] = generation(input));
            LockspaceOrder::Start { members, generations }
        }
    }
}

pub fn lockspace_error(input: &mut Input<'_>) -> LockspaceError {
    [LockspaceError::Errno(5), LockspaceError::Ignored, LockspaceError::Gone][usize::from(input.below(3))]
}

/// A slot that the decoder accepts: its sequence number has a successor, and its accepted view is not above its
/// promise.
pub fn slot(input: &mut Input<'_>, node: NodeId) -> Slot {
    let mut slot = any_slot(input, node);
    slot.sequence = slot.sequence.min(u64::MAX - 1);
    slot.promised = slot.accepted.map_or(slot.promised, |held| slot.promised.max(held.view.id.term));
    slot
}

fn any_slot(input: &mut Input<'_>, node: NodeId) -> Slot {
    Slot {
        cluster: CLUSTER,
        node,
        incarnation: incarnation(input),
        nonce: Nonce(number(input)),
        boot_id: u128::from(input.u8()),
        sequence: number(input),
        promised: term(input),
        accepted: input.flag().then(|| proposal(input)),
        phase: phase(input),
        reachable: nodes(input),
        score: input.u16(),
        flags: flags(input),
        disk: u128::from(input.u8()),
    }
}

/// Mostly a key of this cluster, sometimes an arbitrary one.
pub fn key(input: &mut Input<'_>) -> PrKey {
    match input.u8() {
        0xff => PrKey(input.u64()),
        _ => PrKey::new(CLUSTER, node(input), incarnation(input)),
    }
}

pub fn command(input: &mut Input<'_>) -> PrCommand {
    let draw = input.u8();
    if draw >= 0xf8 {
        // Added later, so that existing inputs keep their meaning.
        return PrCommand::ReadFullStatus;
    }
    match draw % 8 {
        0 => PrCommand::TestUnitReady,
        1 => PrCommand::ReadKeys,
        2 => PrCommand::ReadReservation,
        3 => PrCommand::ReportCapabilities,
        4 => PrCommand::Register { key: key(input), aptpl: input.flag() },
        5 => PrCommand::Reserve { key: key(input) },
        6 => PrCommand::PreemptAbort { own: key(input), victim: key(input) },
        _ => PrCommand::Preempt { own: key(input), victim: key(input) },
    }
}

pub fn pr_error(input: &mut Input<'_>) -> PrError {
    let (asc, ascq) = (input.u8(), input.u8());
    match input.below(12) {
        11 => PrError::Multipath,
        10 => PrError::NoUnit,
        0 => PrError::ReservationConflict,
        1 => PrError::UnitAttention { asc, ascq },
        2 => PrError::NotReady { asc, ascq },
        3 => PrError::IllegalRequest { asc, ascq },
        4 => PrError::Busy,
        5 => PrError::Transport,
        6 => PrError::Stale,
        7 => PrError::Overflow,
        8 => PrError::Malformed,
        _ => PrError::Other { status: asc, sense_key: ascq & 0xf },
    }
}

pub fn pr_reply(input: &mut Input<'_>) -> PrReply {
    let generation = input.u8().into();
    let draw = input.u8();
    if draw >= 0xf8 {
        let one = |input: &mut Input<'_>| Registrant { key: key(input), port: Port(input.u8().into()) };
        return PrReply::Registrants((0..input.below(8)).map(|_| one(input)).collect());
    }
    match draw % 4 {
        0 if input.peek() & 0x80 != 0 => PrReply::Identity { lio: input.flag() },
        0 => PrReply::Good,
        1 => {
            let keys = (0..input.below(8)).map(|_| key(input)).collect();
            PrReply::Keys { generation, keys }
        }
        2 => {
            let held = input.flag().then(|| Held { key: key(input), kind: 1 + input.below(8) });
            PrReply::Reservation { generation, held }
        }
        _ => PrReply::Capabilities(Capabilities {
            ptpl_capable: input.flag(),
            ptpl_active: input.flag(),
            write_exclusive_registrants_only: input.flag(),
            slow_abort: None,
        }),
    }
}
