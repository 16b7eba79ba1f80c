//! A read of the whole quorum disk, after a script of correct, misdirected, torn and corrupted writes.

use quorate::base::limits::NODES_MAX;
use quorate::base::{Key, NodeId, NodeSet};
use quorate::disk::layout::RECORD_BYTES;
use quorate::disk::record::{Record, first_record, sign, verify};
use quorate::disk::slot::{self, Owner};
use quorate::disk::{Expect, Header, Image, Slot, SlotRead, Unit, decode_image, header};

use crate::input::Input;
use crate::record::{crc, seal};
use crate::values::{self, CLUSTER};

/// The header of the golden files.
pub fn golden_header() -> Header {
    Header {
        cluster: CLUSTER,
        cluster_name: "alpha".try_into().expect("short"),
        label: "alpha-qdisk".try_into().expect("short"),
        uuid: 0x0011_2233_4455_6677_8899_aabb_ccdd_eeff,
        disk_interval_ms: 500,
        created_s: 1_795_361_445,
        host: "node1".try_into().expect("short"),
        adopted: false,
    }
}

fn key() -> Key {
    Key::new(&[7; 32])
}

fn expect(nodes: NodeSet) -> Expect {
    let Header { cluster, cluster_name, label, disk_interval_ms, .. } = golden_header();
    Expect { cluster, cluster_name, label, disk_interval_ms, nodes, key: key() }
}

/// Runs the script on an empty disk, and checks the decoded result.
pub fn image(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let sector = [512, 2048, 4096][usize::from(input.below(3))];
    let unit = Unit::of_sector(sector).expect("a power of two");
    let nodes = values::nodes(&mut input);
    let expect = expect(nodes);
    let mut disk = vec![0; unit.area_bytes()];
    for _ in 0..32 {
        if input.is_empty() {
            break;
        }
        write(&mut input, unit, &mut disk);
    }
    // Copied to the heap with its exact size, so that the sanitizer detects a read beyond the end.
    let read = disk[..expect.read_len(unit)].to_vec().into_boxed_slice();
    let mut image = Box::new(Image::empty());
    decode_image(&mut image, &read, unit, &expect);
    judge(&image, &read, unit, &expect);
    // Bytes between or after the records must not affect the result.
    for unit_bytes in disk.chunks_mut(unit.bytes()) {
        unit_bytes[RECORD_BYTES..].fill(0xa5);
    }
    disk[expect.read_len(unit)..].fill(0xa5);
    let mut again = Box::new(Image::empty());
    decode_image(&mut again, &disk, unit, &expect);
    assert_eq!(image, again);
}

/// Writes one record, or damages the disk.
fn write(input: &mut Input<'_>, unit: Unit, disk: &mut [u8]) {
    let mut record: Record = [0; RECORD_BYTES];
    let node = values::node(input);
    let mut offset = 0;
    match input.below(5) {
        0 => header::encode(&golden_header(), unit, &mut record),
        1..=3 => {
            let slot = Slot { disk: golden_header().uuid, ..values::slot(input, node) };
            offset = unit.slot_offset(node, slot::encode(&slot, &mut record));
        }
        _ => {
            // Arbitrary contents.
            let bytes = input.bytes(96);
            record[..bytes.len()].copy_from_slice(bytes);
            offset = unit.slot_offset(node, input.below(2));
        }
    }
    sign(&mut record, &key());
    match input.u8() {
        // Misdirected.
        0 => offset = usize::from(input.u16()) % (disk.len() / unit.bytes()) * unit.bytes(),
        // Torn between sectors, or anywhere.
        1 => return disk[offset..offset + 512].copy_from_slice(&record[..512]),
        2 => {
            let end = input.position(RECORD_BYTES);
            return disk[offset..offset + end].copy_from_slice(&record[..end]);
        }
        // A flipped bit.
        3 => {
            let bit = input.position(RECORD_BYTES * 8);
            record[bit / 8] ^= 1 << (bit % 8);
        }
        // A record of another cluster, with a valid signature.
        4 => {
            record[6] ^= 1;
            sign(&mut record, &key());
        }
        // Forged: a valid checksum, and no signature.
        5 => {
            record[RECORD_BYTES - 5] ^= 1;
            seal(&mut record);
        }
        _ => {}
    }
    disk[offset..offset + RECORD_BYTES].copy_from_slice(&record);
}

/// Whether the record has this kind, location and cluster, and a valid checksum. Independent of the product's code.
fn belongs(record: &Record, magic: &[u8; 4], node: NodeId, copy: u8) -> bool {
    let (body, sum) = record.split_at(RECORD_BYTES - 4);
    let head = [&magic[..], &[2, 0], &CLUSTER.0.to_le_bytes(), &[node.get(), copy]].concat();
    body.starts_with(&head) && crc(body) == sum
}

fn number(record: &Record, at: usize) -> u64 {
    u64::from_le_bytes(*record[at..].first_chunk().expect("within a record"))
}

fn judge(image: &Image, read: &[u8], unit: Unit, expect: &Expect) {
    let record_at = |offset: usize| first_record(&read[offset..]);
    if let (Ok(info), false) = (image.header, image.header_damaged) {
        let first = record_at(0);
        assert!(first.starts_with(b"QRTE\x02\0") && crc(&first[..RECORD_BYTES - 4]) == first[RECORD_BYTES - 4..]);
        assert!(info.uuid != 0 && first[6..8] == CLUSTER.0.to_le_bytes());
    }
    for node in (0..NODES_MAX).filter_map(NodeId::from_index) {
        let slot = &image.slots[node.index()];
        if !expect.nodes.contains(node) {
            assert_eq!(slot, &SlotRead::Empty);
            continue;
        }
        let copies = [record_at(unit.slot_offset(node, 0)), record_at(unit.slot_offset(node, 1))];
        let life_and_sequence = |copy: usize| (number(copies[copy], 12) as u32, number(copies[copy], 40));
        match slot {
            SlotRead::Valid(slot) => {
                assert_eq!((slot.cluster, slot.node), (CLUSTER, node));
                let copy = (slot.sequence % 2) as usize;
                assert!(
                    belongs(copies[copy], b"QSLT", node, copy as u8),
                    "a record with an invalid checksum was accepted"
                );
                assert_eq!(verify(copies[copy], &key()), Ok(()), "a forged record was accepted");
                assert_eq!(life_and_sequence(copy), (slot.incarnation.0, slot.sequence));
                let home = Owner { cluster: CLUSTER, node };
                let newer = life_and_sequence(1 - copy) > life_and_sequence(copy);
                assert!(
                    !newer
                        || verify(copies[1 - copy], &key()).is_err()
                        || !slot::decode(copies[1 - copy], home, 1 - copy as u8)
                            .is_ok_and(|other| other.disk == slot.disk),
                    "the older copy was used"
                );
            }
            // The first write goes to copy B, so a slot with one blank copy may never have been written completely.
            SlotRead::Empty => assert!(copies.contains(&&[0; RECORD_BYTES]), "the slot is not empty"),
            SlotRead::Unreadable => assert!(copies.iter().any(|copy| **copy != [0; RECORD_BYTES])),
        }
    }
}
