//! Sample values for tests of encodings, and a seeded random generator.

use std::fmt::Write;

use quorate::base::directives::{Directive, Flags, ServiceRequest, Verb};
use quorate::base::limits::NODES_MAX;
use quorate::base::view::Incarnations;
use quorate::base::{
    ClusterId, Directives, DiskChanges, DiskSet, Incarnation, NodeId, NodeSet, Nonce, Phase, Proposal, ServiceId, Term,
    View, ViewId,
};
use quorate::disk::{Expect, Header, NodeFlags, Slot};

use crate::support::text;

pub const CLUSTER: ClusterId = ClusterId(0x63d2);

pub fn node(id: u8) -> NodeId {
    NodeId::new(id).unwrap()
}

pub fn nodes(ids: &[u8]) -> NodeSet {
    ids.iter().map(|&id| node(id)).collect()
}

pub fn term(counter: u64, id: u8) -> Term {
    Term { counter, node: Some(node(id)), incarnation: Incarnation(1_795_000_000 + u32::from(id)) }
}

pub fn view(sequence: u64) -> View {
    let mut incarnations = Incarnations::NONE;
    for id in 1..=5 {
        incarnations.raise(node(id), Incarnation(1_795_000_000 + u32::from(id)));
    }
    View {
        id: ViewId { term: term(3, 1), sequence },
        members: nodes(&[1, 2, 3]),
        victims: nodes(&[4, 5]),
        reregister: nodes(&[2]),
        cleared_disks: DiskSet(0b10),
        disks: DiskChanges { pending: DiskSet(0b100), dropped: DiskSet(0b1000), registering: nodes(&[2]) },
        forgotten: nodes(&[5]),
        incarnations,
        holds_qdisk: true,
        qdisk_uuid: 0x0011_2233_4455_6677_8899_aabb_ccdd_eeff,
        config: quorate::base::ConfigStamp { version: 7, digest: 0x0102_0304 },
        config_before: quorate::base::ConfigStamp { version: 6, digest: 0x0506_0708 },
        directives: Directives::NONE,
    }
}

/// A request with every field set.
pub fn service_request() -> ServiceRequest {
    ServiceRequest { verb: Verb::Move, service: ServiceId::of("web"), node: Some(node(2)), force: true }
}

/// Directives with every field set.
pub fn directives() -> Directives {
    let mut directives = Directives::NONE;
    directives
        .set(ServiceId::of("db"), Directive { flags: Flags::all(), moved_to: Some(node(4)), failed_on: Some(node(3)) });
    directives.amend(node(1), ServiceRequest { verb: Verb::Drain, node: Some(node(5)), ..service_request() });
    directives.amend(node(3), service_request());
    directives
}

/// A proposal whose base has directives, and whose view has other ones.
pub fn proposal_with_directives() -> Proposal {
    let mut amended = directives();
    amended.amend(node(2), ServiceRequest { verb: Verb::Stop, ..service_request() });
    Proposal {
        view: View { directives: amended, ..view(12) },
        base: Some(View { directives: directives(), ..view(11) }),
    }
}

/// Every number has the highest value of its type, which has the longest encoding.
pub fn view_max() -> View {
    View {
        id: view_id_max(),
        members: NodeSet(u64::MAX),
        victims: NodeSet(u64::MAX),
        reregister: NodeSet(u64::MAX),
        cleared_disks: DiskSet::ALL,
        disks: DiskChanges { pending: DiskSet::ALL, dropped: DiskSet::ALL, registering: NodeSet(u64::MAX) },
        forgotten: NodeSet(u64::MAX),
        incarnations: Incarnations([Incarnation(u32::MAX); NODES_MAX]),
        holds_qdisk: true,
        qdisk_uuid: u128::MAX,
        config: quorate::base::ConfigStamp { version: u32::MAX, digest: u32::MAX },
        config_before: quorate::base::ConfigStamp { version: u32::MAX, digest: u32::MAX },
        directives: directives(),
    }
}

pub fn view_id_max() -> ViewId {
    ViewId { term: term_max(), sequence: u64::MAX }
}

pub fn term_max() -> Term {
    Term { counter: u64::MAX, node: Some(node(64)), incarnation: Incarnation(u32::MAX) }
}

pub fn slot(id: u8, sequence: u64) -> Slot {
    Slot {
        cluster: CLUSTER,
        node: node(id),
        incarnation: Incarnation(1_795_000_000 + u32::from(id)),
        nonce: Nonce(0x0102_0304_0506_0708),
        boot_id: 0xf0f1_f2f3_f4f5_f6f7_f8f9_fafb_fcfd_feff,
        sequence,
        promised: term(4, 2),
        accepted: Some(Proposal { view: view(12), base: Some(view(11)) }),
        phase: Phase::Committed,
        reachable: nodes(&[1, 2, 3]),
        score: 2,
        flags: NodeFlags::WARM | NodeFlags::REGISTERED | NodeFlags::QUORATE | NodeFlags::QDISK_OK,
        disk: header().uuid,
    }
}

/// The key that signs the quorum disk.
pub const DISK_KEY: [u8; 32] = [7; 32];

pub fn header() -> Header {
    Header {
        cluster: CLUSTER,
        cluster_name: "alpha".try_into().unwrap(),
        label: "alpha-qdisk".try_into().unwrap(),
        uuid: 0x0011_2233_4455_6677_8899_aabb_ccdd_eeff,
        disk_interval_ms: 500,
        created_s: 1_795_361_445,
        host: "node1".try_into().unwrap(),
        adopted: false,
    }
}

pub fn expect(nodes: NodeSet) -> Expect {
    let header = header();
    Expect {
        cluster: header.cluster,
        cluster_name: header.cluster_name,
        label: header.label,
        disk_interval_ms: header.disk_interval_ms,
        nodes,
        key: quorate::base::Key::new(&DISK_KEY),
    }
}

/// A small random generator (xorshift64*) with the same numbers in every run.
pub struct Noise(pub u64);

impl Noise {
    pub fn next(&mut self) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        self.0.wrapping_mul(0x2545_f491_4f6c_dd1d)
    }

    pub fn below(&mut self, bound: usize) -> usize {
        (self.next() % bound as u64) as usize
    }

    pub fn fill(&mut self, bytes: &mut [u8]) {
        bytes.iter_mut().for_each(|byte| *byte = self.next() as u8);
    }
}

/// Compares bytes with tests/data/golden/`name`.hex. A released format never changes, so `REWRITE=1` only
/// writes a file that is missing.
pub fn golden(name: &str, bytes: &[u8]) {
    let (name, text) = (format!("{name}.hex"), hex(bytes));
    match std::fs::read_to_string(format!("tests/data/golden/{name}")) {
        Ok(pinned) => assert!(pinned == text, "{name} has other bytes; see docs/internals/formats.md:\n{text}"),
        Err(_) => text::golden(&name, &text),
    }
}

/// Each line has an offset and sixteen bytes. Lines of zeros are omitted. The last line is the length.
fn hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for (line, chunk) in bytes.chunks(16).enumerate() {
        if chunk.iter().all(|&byte| byte == 0) {
            continue;
        }
        write!(text, "{:04x} ", line * 16).unwrap();
        chunk.iter().for_each(|byte| write!(text, " {byte:02x}").unwrap());
        text.push('\n');
    }
    writeln!(text, "{:04x}", bytes.len()).unwrap();
    text
}
