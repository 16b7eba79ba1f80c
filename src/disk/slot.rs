//! A node's slot: heartbeat, status and ballot in one record, stored in two copies that are written alternately.
//!
//! The parity of the sequence number selects the copy, so a write never touches the copy written before it. A torn or
//! lost write costs one sequence number but never the ballot.

use zerocopy::little_endian::{U16, U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::layout::RECORD_BYTES;
use super::record::{CRC_OFFSET, Record, RecordError, VERSION, blank, check, is_blank, node, seal, verify};
use super::views::{TermBytes, ViewBytes};
use super::{NodeFlags, Slot, SlotRead};
use crate::base::key::TAG_BYTES;
use crate::base::{ClusterId, Incarnation, Key, NodeId, NodeSet, Nonce, Phase, Proposal};

/// First bytes of a slot copy.
pub const MAGIC: &[u8; 4] = b"QSLT";

#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct SlotBytes {
    magic: [u8; 4],
    version: U16,
    cluster: U16,
    node: u8,
    copy: u8,
    phase: u8,
    /// 0: nothing accepted; 1: a view; 2: a view and its predecessor.
    views: u8,
    incarnation: U32,
    nonce: U64,
    boot_id: U128,
    sequence: U64,
    promised: TermBytes,
    score: U16,
    flags: U16,
    reachable: U64,
    disk: U128,
    view: ViewBytes,
    base: ViewBytes,
    reserved: [u8; 812],
    /// Written by `record::sign`, checked by `record::verify`.
    tag: [u8; TAG_BYTES],
    crc: U32,
}

const _: () = assert!(size_of::<SlotBytes>() == RECORD_BYTES);
const _: () = assert!(core::mem::offset_of!(SlotBytes, sequence) == 40);
const _: () = assert!(core::mem::offset_of!(SlotBytes, view) == 92);
const _: () = assert!(core::mem::offset_of!(SlotBytes, base) == 646);
const _: () = assert!(core::mem::offset_of!(SlotBytes, crc) == CRC_OFFSET);

/// The owner that a slot is expected to have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owner {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node.
    pub node: NodeId,
}

/// The copies of a slot that a reader accepts.
#[derive(Debug, Clone, Copy)]
pub enum Trust<'a> {
    /// Those that are signed with the key, for the disk with this uuid. With 0, for any disk: the header is damaged.
    Signed(&'a Key, u128),
    /// All that have a valid checksum. Only for tools that show a disk without its configuration.
    Unverified,
}

/// The copy, 0 or 1, that a write with this sequence number goes to.
pub const fn copy_of(sequence: u64) -> u8 {
    (sequence & 1) as u8
}

/// Encodes a slot; returns the copy to write it to.
///
/// # Panics
/// If the bytes would not decode to the same slot. That is an encoder bug; panicking is safer than writing a bad slot.
pub fn encode(slot: &Slot, record: &mut Record) -> u8 {
    let copy = copy_of(slot.sequence);
    record.fill(0);
    let bytes = SlotBytes::mut_from_bytes(record).expect("the size is asserted and nothing is aligned");
    bytes.magic = *MAGIC;
    bytes.version = VERSION.into();
    bytes.cluster = slot.cluster.0.into();
    bytes.node = slot.node.get();
    bytes.copy = copy;
    bytes.phase = slot.phase as u8;
    bytes.incarnation = slot.incarnation.0.into();
    bytes.nonce = slot.nonce.0.into();
    bytes.boot_id = slot.boot_id.into();
    bytes.sequence = slot.sequence.into();
    bytes.promised.put(slot.promised);
    bytes.score = slot.score.into();
    bytes.flags = slot.flags.bits().into();
    bytes.reachable = slot.reachable.0.into();
    bytes.disk = slot.disk.into();
    if let Some(proposal) = &slot.accepted {
        bytes.views = 1;
        bytes.view.put(&proposal.view);
        if let Some(base) = &proposal.base {
            bytes.views = 2;
            bytes.base.put(base);
        }
    }
    seal(record);
    let owner = Owner { cluster: slot.cluster, node: slot.node };
    assert_eq!(decode(record, owner, copy).as_ref(), Ok(slot), "a slot must read back as it was written");
    copy
}

/// Decodes one copy of a slot.
pub fn decode(record: &Record, owner: Owner, copy: u8) -> Result<Slot, RecordError> {
    check(record, MAGIC)?;
    let bytes = SlotBytes::ref_from_bytes(record).map_err(|_| RecordError::Crc)?;
    if (bytes.node, bytes.copy) != (owner.node.get(), copy) {
        return Err(RecordError::Misdirected { want: (owner.node, copy), got: (bytes.node, bytes.copy) });
    }
    let cluster = ClusterId(bytes.cluster.get());
    if cluster != owner.cluster {
        return Err(RecordError::OtherCluster(cluster));
    }
    // The highest number is invalid because the next write could not exceed it.
    if copy_of(bytes.sequence.get()) != copy || bytes.sequence.get() == u64::MAX {
        return Err(RecordError::Value("sequence"));
    }
    blank(&bytes.reserved)?;
    let (promised, accepted) = (bytes.promised.get()?, accepted(bytes)?);
    // Accepting a view implies promising its term. A node that continued from such a slot would break its promise.
    if accepted.is_some_and(|held| held.view.id.term > promised) {
        return Err(RecordError::Value("promised"));
    }
    Ok(Slot {
        cluster,
        node: node(bytes.node, "node")?,
        incarnation: Incarnation(bytes.incarnation.get()),
        nonce: Nonce(bytes.nonce.get()),
        boot_id: bytes.boot_id.get(),
        sequence: bytes.sequence.get(),
        promised,
        accepted,
        phase: match bytes.phase {
            0 => Phase::Abandoned,
            1 => Phase::Accepted,
            2 => Phase::Committed,
            3 => Phase::Active,
            _ => return Err(RecordError::Value("phase")),
        },
        reachable: NodeSet(bytes.reachable.get()),
        score: bytes.score.get(),
        flags: NodeFlags::from_bits_retain(bytes.flags.get()),
        disk: bytes.disk.get(),
    })
}

fn accepted(bytes: &SlotBytes) -> Result<Option<Proposal>, RecordError> {
    match bytes.views {
        0 => {
            blank(bytes.view.as_bytes())?;
            blank(bytes.base.as_bytes())?;
            Ok(None)
        }
        1 => {
            blank(bytes.base.as_bytes())?;
            Ok(Some(Proposal { view: bytes.view.get()?, base: None }))
        }
        2 => Ok(Some(Proposal { view: bytes.view.get()?, base: Some(bytes.base.get()?) })),
        _ => Err(RecordError::Value("views")),
    }
}

/// Selects the valid copy with the highest (incarnation, sequence).
///
/// The nonce is ignored. A clone writes with the same incarnation, and the original notices by a sequence number that
/// it did not write. So the newest write has to win, whichever machine made it. The two copies never have the same
/// sequence number, because their parity differs.
///
/// A copy that `trust` does not accept counts as damaged.
pub fn resolve(copy_a: &Record, copy_b: &Record, owner: Owner, trust: Trust<'_>) -> SlotRead {
    match (read_copy(copy_a, 0, owner, trust), read_copy(copy_b, 1, owner, trust)) {
        (Ok(a), Ok(b)) => {
            SlotRead::Valid(if (a.incarnation, a.sequence) > (b.incarnation, b.sequence) { a } else { b })
        }
        (Ok(slot), Err(_)) | (Err(_), Ok(slot)) => SlotRead::Valid(slot),
        (Err(_), Err(_)) if is_blank(copy_a) && is_blank(copy_b) => SlotRead::Empty,
        // The very first write goes to copy B. If it was torn and A is blank, no write ever completed.
        (Err(_), Err(RecordError::Magic | RecordError::Crc | RecordError::Tag)) if is_blank(copy_a) => SlotRead::Empty,
        // The first write goes to copy B, so if B is blank, the owner cannot have written A.
        (Err(_), Err(_)) if is_blank(copy_b) => SlotRead::Empty,
        (Err(_), Err(_)) => SlotRead::Unreadable,
    }
}

/// The newest copy, if both are valid and come from two consecutive writes.
///
/// A node reads the disk between two writes. If it finds one that is not its own, it stops writing, and leaves a gap in
/// its sequence. So a disk that its path leads to by mistake gets this pair only if the read between the two writes
/// goes to the right disk again. A new incarnation continues the sequence.
pub fn consecutive(copy_a: &Record, copy_b: &Record, owner: Owner, trust: Trust<'_>) -> Option<Slot> {
    let (a, b) = (read_copy(copy_a, 0, owner, trust).ok()?, read_copy(copy_b, 1, owner, trust).ok()?);
    let is_pair = a.disk == b.disk && a.sequence.abs_diff(b.sequence) == 1;
    is_pair.then_some(if a.sequence > b.sequence { a } else { b })
}

fn read_copy(record: &Record, copy: u8, owner: Owner, trust: Trust<'_>) -> Result<Slot, RecordError> {
    let slot = decode(record, owner, copy)?;
    let Trust::Signed(key, uuid) = trust else { return Ok(slot) };
    verify(record, key)?;
    if uuid == 0 || slot.disk == uuid { Ok(slot) } else { Err(RecordError::Tag) }
}
