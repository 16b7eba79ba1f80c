//! The quorum disk: a byte array that is written and read through the product's own encoders. The world decides when a
//! path fails or the disk lies; this module determines the resulting bytes.

use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;

use quorate::base::{Incarnation, Key, NodeId, NodeSet, Nonce, Phase, Proposal, Term, ViewId};
use quorate::disk::header::{self, Header};
use quorate::disk::image::{decode_header, find_identity, resolve_at};
use quorate::disk::layout::RECORD_BYTES;
use quorate::disk::record::{Record, first_record, sign, verify};
use quorate::disk::slot::{Owner, Trust};
use quorate::disk::{Expect, HeaderFault, Image, Slot, SlotRead, Unit, decode_image, slot};

use crate::report::Mishap;

mod strange;

pub use strange::Strange;

/// The unit of atomicity: a torn write ends at a multiple of this, whatever the logical sector size.
pub const SECTOR_BYTES: usize = 512;

/// One node's path to the disk, apart from delays and errors.
#[derive(Debug, Clone, Default)]
pub struct Path {
    /// The path leads to the foreign disk.
    pub elsewhere: bool,
    /// Writes per million that are acknowledged but never performed.
    pub lost: u32,
    /// Writes per million that are acknowledged but go to the wrong sector.
    pub misdirected: u32,
    /// Old contents, from which some sectors of a read are taken.
    pub stale: Option<Rc<[u8]>>,
    /// The fate of the next slot writes, in directed tests.
    pub script: VecDeque<Mishap>,
    /// The number of upcoming reads that fail, in directed tests.
    pub failing_reads: u32,
}

/// The quorum disk, and a foreign disk that can take its place.
#[derive(Debug, Clone)]
pub struct Qdisk {
    unit: Unit,
    expect: Expect,
    own: Vec<u8>,
    strange: Vec<u8>,
    /// Indexed by node.
    pub paths: Vec<Path>,
    memo: Memo,
}

/// The last decoded read. Checksums are most of the work of a run, so records whose bytes have not changed are not
/// decoded again.
#[derive(Debug, Clone)]
struct Memo {
    bytes: Vec<u8>,
    image: Box<Image>,
    fresh: Box<Image>,
    reads: u64,
}

/// One read in this many is decoded in full and compared with the cached result.
const MEMO_CHECKED_EVERY: u64 = 64;

impl Qdisk {
    /// A formatted disk with logical sectors of `sector_bytes`.
    ///
    /// # Panics
    /// If `sector_bytes` is not a valid sector size.
    pub fn new(expect: Expect, sector_bytes: u32, uuid: u128, adopted: bool) -> Qdisk {
        let unit = Unit::of_sector(sector_bytes).expect("512 to 4096 bytes");
        let bytes = expect.read_len(unit);
        let paths = vec![Path::default(); expect.nodes.count() as usize];
        let memo = Memo { bytes: vec![0; bytes], image: empty_image(), fresh: empty_image(), reads: 0 };
        let mut disk = Qdisk { unit, expect, own: vec![0; bytes], strange: vec![0; bytes], paths, memo };
        disk.format(uuid, adopted);
        disk
    }

    /// Formats the disk: a new header and empty slots.
    pub fn format(&mut self, uuid: u128, adopted: bool) {
        self.own.fill(0);
        let header = self.header_of(uuid, adopted);
        self.put_header(&header);
    }

    fn header_of(&self, uuid: u128, adopted: bool) -> Header {
        Header {
            cluster: self.expect.cluster,
            cluster_name: self.expect.cluster_name.clone(),
            label: self.expect.label.clone(),
            uuid,
            disk_interval_ms: self.expect.disk_interval_ms,
            created_s: 1_750_000_000,
            host: "n1".try_into().expect("short"),
            adopted,
        }
    }

    fn put_header(&mut self, header: &Header) {
        let unit = self.unit;
        header::encode(header, unit, record_at(&mut self.own, 0));
        sign(record_at(&mut self.own, 0), &self.expect.key);
    }

    /// The operator adopts the disk.
    pub fn adopt(&mut self) {
        if let Ok(info) = self.header() {
            let header = self.header_of(info.uuid, true);
            self.put_header(&header);
        }
    }

    /// The header's contents, or the reason why it is refused.
    pub fn header(&self) -> Result<quorate::disk::HeaderInfo, HeaderFault> {
        let mut image = empty_image();
        decode_image(&mut image, &self.own, self.unit, &self.expect);
        image.header
    }

    /// True if the header is damaged, and at most half of the slots are valid, or none has two consecutive writes.
    pub fn has_lost_its_identity(&self) -> bool {
        let mut image = empty_image();
        decode_image(&mut image, &self.own, self.unit, &self.expect);
        let valid = image.slots.iter().filter_map(SlotRead::valid).count();
        let has_pair = |node| {
            let copies = self.copy_for(node, 0).zip(self.copy_for(node, 1));
            copies.is_some_and(|(a, b)| a.disk == b.disk && a.sequence.abs_diff(b.sequence) == 1)
        };
        let nodes = self.expect.nodes;
        image.header_damaged && (2 * valid <= nodes.iter().count() || !nodes.iter().any(has_pair))
    }

    /// The number of bytes that a node reads: from the header to the last record of the last node.
    pub fn bytes(&self) -> usize {
        self.own.len()
    }

    /// The number of bytes of one write.
    pub fn unit_bytes(&self) -> usize {
        self.unit.bytes()
    }

    /// Encodes a slot as the driver does. Returns its offset and a whole unit.
    pub fn encode_slot(&self, slot: &Slot) -> (usize, Vec<u8>) {
        let mut bytes = vec![0; self.unit.bytes()];
        let copy = slot::encode(slot, record_at(&mut bytes, 0));
        sign(record_at(&mut bytes, 0), &self.expect.key);
        (self.unit.slot_offset(slot.node, copy), bytes)
    }

    /// Decodes the bytes of a read as the driver does. Records that are unchanged since the previous read are taken
    /// from the cache.
    pub fn decode(&mut self, bytes: &[u8], image: &mut Image) {
        let Memo { bytes: known, image: decoded, fresh, reads } = &mut self.memo;
        let all = self.expect.nodes;
        let records = |node: NodeId| self.unit.slot_offset(node, 0)..self.unit.read_len(node);
        // Another header can change which slots are valid.
        let same_header = *reads > 0 && known[..RECORD_BYTES] == bytes[..RECORD_BYTES];
        if !same_header {
            decode_header(decoded, first_record(bytes), self.unit, &self.expect);
        }
        let trust = Trust::Signed(&self.expect.key, decoded.header.map_or(0, |header| header.uuid));
        for node in all.iter() {
            if !same_header || known[records(node)] != bytes[records(node)] {
                let owner = Owner { cluster: self.expect.cluster, node };
                decoded.slots[node.index()] = resolve_at(bytes, self.unit, owner, trust);
                known[records(node)].copy_from_slice(&bytes[records(node)]);
            }
        }
        known[..RECORD_BYTES].copy_from_slice(&bytes[..RECORD_BYTES]);
        image.header = decoded.header;
        image.header_damaged = decoded.header_damaged;
        for node in all.iter() {
            image.slots[node.index()] = decoded.slots[node.index()];
        }
        find_identity(image, bytes, self.unit, &self.expect);
        *reads += 1;
        if reads.is_multiple_of(MEMO_CHECKED_EVERY) {
            decode_image(fresh, bytes, self.unit, &self.expect);
            assert_eq!(**fresh, *image, "equal bytes decode to equal records");
        }
    }

    fn behind(&mut self, node: usize) -> &mut Vec<u8> {
        if self.paths[node].elsewhere { &mut self.strange } else { &mut self.own }
    }

    /// Writes some sectors of a unit through a node's path. Sector 0 is the first of the unit.
    pub fn write(&mut self, node: usize, offset: usize, bytes: &[u8], sectors: Range<usize>) {
        let part = sectors.start * SECTOR_BYTES..sectors.end * SECTOR_BYTES;
        let disk = self.behind(node);
        disk[offset + part.start..offset + part.end].copy_from_slice(&bytes[part]);
    }

    /// Reads some sectors through a node's path.
    pub fn read(&mut self, node: usize, into: &mut [u8], sectors: Range<usize>) {
        let part = sectors.start * SECTOR_BYTES..sectors.end * SECTOR_BYTES;
        into[part.clone()].copy_from_slice(&self.behind(node)[part]);
    }

    /// Puts a record on the disk, bypassing all paths.
    pub fn plant(&mut self, (offset, bytes): (usize, Vec<u8>)) {
        self.own[offset..offset + bytes.len()].copy_from_slice(&bytes);
    }

    /// A copy of the disk's bytes.
    pub fn snapshot(&self) -> Rc<[u8]> {
        self.own.as_slice().into()
    }

    /// Restores the whole disk from a copy.
    pub fn roll_back(&mut self, to: &[u8]) {
        self.own.copy_from_slice(to);
    }

    /// Overwrites the whole area.
    pub fn overwrite(&mut self, mut byte: impl FnMut() -> u8) {
        self.own.fill_with(&mut byte);
    }

    /// Flips one bit of a record.
    pub fn rot(&mut self, offset: usize, bit: usize) {
        self.own[offset + bit / 8 % RECORD_BYTES] ^= 1 << (bit % 8);
    }

    /// Encodes the header as the driver does, with this UUID.
    pub fn encode_header(&self, uuid: u128) -> (usize, Vec<u8>) {
        let mut bytes = vec![0; self.unit.bytes()];
        header::encode(&self.header_of(uuid, false), self.unit, record_at(&mut bytes, 0));
        sign(record_at(&mut bytes, 0), &self.expect.key);
        (0, bytes)
    }

    /// An attacker without the key writes one well-formed record: a header (`node` is `None`), or a copy of a slot
    /// (`record` 0 or 1). Returns its offset.
    pub fn forge(&mut self, node: Option<NodeId>, record: u8, bits: u64) -> usize {
        let key = std::mem::replace(&mut self.expect.key, Key::new(&[0xee; 32]));
        let incarnation = Incarnation(1_900_000_000);
        let term = Term { counter: 1 << 50, node: NodeId::new(1), incarnation };
        let (offset, bytes) = match node {
            None => {
                let mut header = self.header_of(u128::from(bits) + 1, bits & 1 != 0);
                header.disk_interval_ms += (bits >> 1) as u32 & 1;
                let mut bytes = vec![0; self.unit.bytes()];
                header::encode(&header, self.unit, record_at(&mut bytes, 0));
                (0, bytes)
            }
            Some(node) => {
                let now = self.slot(node.index()).valid().copied();
                let mut slot = now.unwrap_or(strange::slot_of(self.expect.cluster, node));
                slot.sequence = slot.sequence + 100 + (slot.sequence + u64::from(record)) % 2;
                match (bits % 4, slot.accepted) {
                    (0, _) => slot.nonce = Nonce(bits | 1),
                    (1, _) => slot.incarnation = incarnation,
                    // An active view with this node as its only member.
                    (2, Some(Proposal { mut view, .. })) => {
                        view.id = ViewId { term, sequence: 1 << 60 };
                        view.members = NodeSet::of(node);
                        view.incarnations.0.fill(incarnation);
                        (slot.promised, slot.phase) = (term, Phase::Active);
                        slot.accepted = Some(Proposal { view, base: None });
                    }
                    _ => slot.promised = term,
                }
                self.encode_slot(&slot)
            }
        };
        self.expect.key = key;
        self.own[offset..offset + bytes.len()].copy_from_slice(&bytes);
        offset
    }

    /// The offset of a unit. Unit 0 is the header; two units for each node follow.
    pub fn offset_of(&self, unit: usize) -> usize {
        unit * self.unit.bytes()
    }

    /// The index of the node that owns the unit at this offset; `None` for the header.
    pub fn owner_of(&self, offset: usize) -> Option<usize> {
        (offset / self.unit.bytes()).checked_sub(1).map(|unit| unit / quorate::disk::layout::UNITS_PER_NODE)
    }

    /// The number of units of the disk.
    pub fn units(&self) -> usize {
        self.own.len() / self.unit.bytes()
    }

    /// The copy of a node's slot that a write with this sequence goes to; `None` unless it is valid and signed.
    pub fn copy_for(&self, node: NodeId, sequence: u64) -> Option<Slot> {
        let copy = slot::copy_of(sequence);
        let record = first_record(&self.own[self.unit.slot_offset(node, copy)..]);
        verify(record, &self.expect.key).ok()?;
        slot::decode(record, Owner { cluster: self.expect.cluster, node }, copy).ok()
    }

    /// The current contents of a node's slot.
    pub fn slot(&self, node: usize) -> SlotRead {
        let node = NodeId::from_index(node).expect("fewer than 64 nodes");
        resolve_at(
            &self.own,
            self.unit,
            Owner { cluster: self.expect.cluster, node },
            Trust::Signed(&self.expect.key, 0),
        )
    }

    /// Makes the other disk a copy of this one.
    pub fn place_copy(&mut self) {
        self.strange = self.own.clone();
    }

    /// Prepares the foreign disk, for nodes whose paths are then redirected to it.
    pub fn place(&mut self, what: Strange, uuid: u128) {
        let header = self.header_of(uuid, false);
        what.make(&mut self.strange, &self.own, self.unit, &header, self.expect.nodes);
        if what.is_of_this_cluster() {
            sign(record_at(&mut self.strange, 0), &self.expect.key);
        }
    }
}

fn record_at(bytes: &mut [u8], offset: usize) -> &mut Record {
    bytes[offset..].first_chunk_mut().expect("a unit is never smaller than a record")
}

/// The quorum disk as the simulated configuration describes it.
pub fn expect(cluster: quorate::base::ClusterId, disk_interval_ms: u32, nodes: NodeSet) -> Expect {
    Expect {
        cluster,
        cluster_name: "sim".try_into().expect("short"),
        label: "sim-qdisk".try_into().expect("short"),
        disk_interval_ms,
        nodes,
        key: Key::new(&[9; 32]),
    }
}

/// An image without any contents.
pub fn empty_image() -> Box<Image> {
    Box::new(Image::empty())
}
