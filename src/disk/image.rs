//! Decodes one contiguous read of the quorum disk.

use super::layout::Unit;
use super::record::{Record, first_record, verify};
use super::slot::Owner;
use super::{Expect, HeaderFacts, Image, SlotRead, header, slot};
use crate::base::limits::NODES_MAX;
use crate::base::{Key, NodeId};

/// Decodes `bytes`, read from offset 0, into `image`.
///
/// Slots are decoded even if the header is invalid, so that a wiped header with active slots is noticed.
///
/// # Panics
/// If `bytes` is shorter than `expect.read_len(unit)`.
pub fn decode_image(image: &mut Image, bytes: &[u8], unit: Unit, expect: &Expect) {
    decode_records(image, bytes, unit, expect);
    find_identity(image, bytes, unit, expect);
}

/// If the header of a signed disk is damaged, takes the disk's uuid from its slots. The configuration has all other
/// fields of the header. `image` holds the records of `bytes`.
///
/// # Panics
/// If `bytes` is shorter than `expect.read_len(unit)`.
pub fn find_identity(image: &mut Image, bytes: &[u8], unit: Unit, expect: &Expect) {
    if image.header_damaged
        && let Some(uuid) = uuid_without_header(bytes, unit, expect)
    {
        image.header = Ok(HeaderFacts { uuid, adopted: false });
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
    let key = expect.key.as_ref().filter(|key| verify(record_at(bytes, 0), Some(key)).is_err())?;
    let slot = |node| {
        let [copy_a, copy_b] = copies_at(bytes, unit, node);
        slot::consecutive(copy_a, copy_b, Owner { cluster: expect.cluster, node }, Some((key, 0)))
    };
    let named = expect.nodes.iter().filter_map(slot).map(|slot| (slot.incarnation, slot.disk));
    named.filter(|(_, uuid)| *uuid != 0).max_by_key(|(incarnation, _)| *incarnation).map(|(_, uuid)| uuid)
}

/// The first step of [`decode_image`]: decodes each record on its own.
///
/// # Panics
/// If `bytes` is shorter than `expect.read_len(unit)`.
pub fn decode_records(image: &mut Image, bytes: &[u8], unit: Unit, expect: &Expect) {
    assert!(bytes.len() >= expect.read_len(unit), "the quorum disk was read incompletely");
    let key = expect.key.as_ref();
    image.header = header::identify(record_at(bytes, 0), unit, expect);
    image.header_damaged = verify(record_at(bytes, 0), key).is_err();
    let uuid = image.header.map_or(0, |header| header.uuid);
    for node in (0..NODES_MAX).filter_map(NodeId::from_index) {
        let index = node.index();
        if !expect.nodes.contains(node) {
            image.slots[index] = SlotRead::Empty;
            continue;
        }
        let owner = Owner { cluster: expect.cluster, node };
        image.slots[index] = resolve_at(bytes, unit, owner, key.map(|key| (key, uuid)));
    }
}

/// Decodes the slot of one node in a read from offset 0. `signed` is as for `slot::resolve`.
///
/// # Panics
/// If `bytes` ends before the node's records.
pub fn resolve_at(bytes: &[u8], unit: Unit, owner: Owner, signed: Option<(&Key, u128)>) -> SlotRead {
    let [copy_a, copy_b] = copies_at(bytes, unit, owner.node);
    slot::resolve(copy_a, copy_b, owner, signed)
}

fn copies_at(bytes: &[u8], unit: Unit, node: NodeId) -> [&Record; 2] {
    [0, 1].map(|copy| record_at(bytes, unit.slot_offset(node, copy)))
}

fn record_at(bytes: &[u8], offset: usize) -> &Record {
    first_record(&bytes[offset..])
}
