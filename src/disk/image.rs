//! Decodes one contiguous read of the quorum disk.

use super::layout::Unit;
use super::record::{Record, first_record, verify};
use super::slot::{Owner, Trust};
use super::{Expect, HeaderInfo, Image, SlotRead, header, slot};
use crate::base::NodeId;
use crate::base::limits::NODES_MAX;

/// Decodes `bytes`, read from offset 0, into `image`.
///
/// Slots are decoded even if the header is invalid, so that a wiped header with active slots is noticed.
///
/// # Panics
/// If `bytes` is shorter than `expect.read_len(unit)`.
pub fn decode_image(image: &mut Image, bytes: &[u8], unit: Unit, expect: &Expect) {
    assert!(bytes.len() >= expect.read_len(unit), "the quorum disk was read incompletely");
    decode_header(image, record_at(bytes, 0), unit, expect);
    let trust = Trust::Signed(&expect.key, image.header.map_or(0, |header| header.uuid));
    for node in (0..NODES_MAX).filter_map(NodeId::from_index) {
        let owner = Owner { cluster: expect.cluster, node };
        let is_configured = expect.nodes.contains(node);
        image.slots[node.index()] = if is_configured { resolve_at(bytes, unit, owner, trust) } else { SlotRead::Empty };
    }
    find_identity(image, bytes, unit, expect);
}

/// If the header is damaged, takes the disk's uuid from its slots. The configuration has all other
/// fields of the header. `image` holds the records of `bytes`.
///
/// # Panics
/// If `bytes` is shorter than `expect.read_len(unit)`.
pub fn find_identity(image: &mut Image, bytes: &[u8], unit: Unit, expect: &Expect) {
    if image.header_damaged
        && let Some(uuid) = uuid_without_header(bytes, unit, expect)
    {
        image.header = Ok(HeaderInfo { uuid, adopted: false });
        let on_other_disk = |slot: &&mut SlotRead| slot.valid().is_some_and(|slot| slot.disk != uuid);
        image.slots.iter_mut().filter(on_other_disk).for_each(|slot| *slot = SlotRead::Unreadable);
    }
}

/// The uuid in the newest slot that was written twice in a row ([`slot::consecutive`]); `None` if there is none, or if
/// the header is intact. It needs no [`Image`], which is too large for a worker's stack.
///
/// # Panics
/// If `bytes` is shorter than `expect.read_len(unit)`.
pub fn uuid_without_header(bytes: &[u8], unit: Unit, expect: &Expect) -> Option<u128> {
    verify(record_at(bytes, 0), &expect.key).err()?;
    let slot = |node| {
        let [copy_a, copy_b] = copies_at(bytes, unit, node);
        slot::consecutive(copy_a, copy_b, Owner { cluster: expect.cluster, node }, Trust::Signed(&expect.key, 0))
    };
    let named = expect.nodes.iter().filter_map(slot).map(|slot| (slot.incarnation, slot.disk));
    named.filter(|(_, uuid)| *uuid != 0).max_by_key(|(incarnation, _)| *incarnation).map(|(_, uuid)| uuid)
}

/// The first step of [`decode_image`].
pub fn decode_header(image: &mut Image, record: &Record, unit: Unit, expect: &Expect) {
    image.header = header::identify(record, unit, expect);
    image.header_damaged = image.header.is_err() && verify(record, &expect.key).is_err();
}

/// Decodes the slot of one node in a read from offset 0.
///
/// # Panics
/// If `bytes` ends before the node's records.
pub fn resolve_at(bytes: &[u8], unit: Unit, owner: Owner, trust: Trust<'_>) -> SlotRead {
    let [copy_a, copy_b] = copies_at(bytes, unit, owner.node);
    slot::resolve(copy_a, copy_b, owner, trust)
}

fn copies_at(bytes: &[u8], unit: Unit, node: NodeId) -> [&Record; 2] {
    [0, 1].map(|copy| record_at(bytes, unit.slot_offset(node, copy)))
}

fn record_at(bytes: &[u8], offset: usize) -> &Record {
    first_record(&bytes[offset..])
}
