//! The records of the quorum disk as bytes: golden files, torn and misdirected writes, flipped bits, and noise.

use std::assert_matches;

use crate::support::samples::{self, *};
use quorate::base::{ClusterId, Incarnation, Key, Nonce, Phase, Proposal, Term};
use quorate::disk::layout::RECORD_BYTES;
use quorate::disk::record::{Record, RecordError, sign, verify};
use quorate::disk::slot::{Owner, Trust, decode, encode, resolve};
use quorate::disk::{Header, HeaderFault, HeaderInfo, Image, NodeFlags, SlotRead, Unit, decode_image, header};

const BLANK: Record = [0; RECORD_BYTES];

fn home(id: u8) -> Owner {
    Owner { cluster: CLUSTER, node: node(id) }
}

fn slot_record(id: u8, sequence: u64) -> Record {
    let mut record = BLANK;
    encode(&slot(id, sequence), &mut record);
    record
}

fn unit(sector: u32) -> Unit {
    Unit::of_sector(sector).unwrap()
}

#[test]
fn golden_records() {
    golden("slot", &slot_record(3, 0x0102_0304_0506_0708));
    let mut record = BLANK;
    encode(&quorate::disk::Slot { accepted: None, promised: Term::ZERO, ..slot(64, 1) }, &mut record);
    golden("slot-nothing-accepted", &record);
    encode(
        &quorate::disk::Slot { accepted: Some(samples::proposal_with_directives()), ..samples::slot(3, 1) },
        &mut record,
    );
    golden("slot-directives", &record);
    header::encode(&samples::header(), unit(512), &mut record);
    golden("header", &record);
    header::encode(&Header { adopted: true, ..samples::header() }, unit(4096), &mut record);
    golden("header-4096-adopted", &record);
}

fn signed(mut record: Record) -> Record {
    sign(&mut record, &Key::new(&DISK_KEY));
    record
}

fn signed_slot(sequence: u64, disk: u128) -> Record {
    let mut record = BLANK;
    encode(&quorate::disk::Slot { disk, ..slot(3, sequence) }, &mut record);
    signed(record)
}

#[test]
fn a_signed_record_is_valid_only_with_its_key_and_on_its_disk() {
    golden("slot-signed", &signed_slot(12, samples::header().uuid));
    let (ours, other) = (Key::new(&DISK_KEY), Key::new(&[8; 32]));
    let (old, new, elsewhere) = (signed_slot(10, 5), signed_slot(11, 5), signed_slot(11, 6));
    let sequence = |a: &Record, b: &Record, key: &Key, uuid| match resolve(a, b, home(3), Trust::Signed(key, uuid)) {
        SlotRead::Valid(slot) => Some(slot.sequence),
        SlotRead::Empty => Some(0),
        SlotRead::Unreadable => None,
    };
    assert_eq!(sequence(&old, &new, &ours, 5), Some(11));
    assert_eq!(sequence(&old, &new, &other, 5), None);
    assert_eq!(sequence(&old, &elsewhere, &ours, 5), Some(10));
    assert_eq!(sequence(&old, &elsewhere, &ours, 0), Some(11), "the header does not say which disk it is");
    assert_eq!(sequence(&old, &slot_record(3, 999), &ours, 5), Some(10), "forged");
    assert_eq!(sequence(&slot_record(3, 1000), &BLANK, &ours, 5), Some(0), "forged, and the slot was never written");
    assert_eq!(sequence(&BLANK, &slot_record(3, 999), &ours, 5), Some(0), "the same in copy B");
    // `qdisk show` reads the disk without the key.
    assert_matches!(resolve(&old, &new, home(3), Trust::Unverified), SlotRead::Valid(_));
    for at in 0..RECORD_BYTES - 4 {
        let mut changed = new;
        changed[at] ^= 1;
        assert_eq!(verify(&changed, &ours), Err(RecordError::Tag), "byte {at}");
    }
}

#[test]
fn a_signed_disk_with_a_damaged_header_is_recognised_by_its_slots() {
    let (unit, uuid) = (unit(512), samples::header().uuid);
    let expect = samples::expect(nodes(&[3]));
    let mut disk = vec![0; expect.read_len(unit)];
    let mut image = Box::new(Image::empty());
    let mut read = |disk: &[u8]| {
        decode_image(&mut image, disk, unit, &expect);
        (image.header.map(|header| header.uuid), image.header_damaged)
    };
    let mut record = BLANK;
    header::encode(&samples::header(), unit, &mut record);
    disk[..RECORD_BYTES].copy_from_slice(&record);
    assert_eq!(read(&disk), (Err(HeaderFault::Unsigned), true));
    let at = unit.slot_offset(node(3), 0);
    disk[at..at + RECORD_BYTES].copy_from_slice(&signed_slot(12, uuid));
    assert_eq!(read(&disk), (Err(HeaderFault::Unsigned), true), "one write may have reached any disk");
    let at = unit.slot_offset(node(3), 1);
    disk[at..at + RECORD_BYTES].copy_from_slice(&signed_slot(15, uuid));
    assert_eq!(read(&disk), (Err(HeaderFault::Unsigned), true), "a path may go astray twice");
    disk[at..at + RECORD_BYTES].copy_from_slice(&signed_slot(13, uuid + 1));
    assert_eq!(read(&disk), (Err(HeaderFault::Unsigned), true), "the copies name two disks");
    disk[at..at + RECORD_BYTES].copy_from_slice(&signed_slot(13, uuid));
    assert_eq!(read(&disk), (Ok(uuid), true));
    disk[..RECORD_BYTES].copy_from_slice(&signed(record));
    assert_eq!(read(&disk), (Ok(uuid), false));
}

#[test]
fn the_largest_values_can_be_decoded() {
    let proposal = Proposal { view: view_max(), base: Some(view_max()) };
    let slot = quorate::disk::Slot {
        cluster: ClusterId(u16::MAX),
        node: node(64),
        incarnation: Incarnation(u32::MAX),
        nonce: Nonce(u64::MAX),
        boot_id: u128::MAX,
        sequence: u64::MAX - 2,
        promised: term_max(),
        accepted: Some(proposal),
        phase: Phase::Active,
        reachable: view_max().members,
        score: u16::MAX,
        flags: NodeFlags::all(),
        disk: u128::MAX,
    };
    let mut record = BLANK;
    // `encode` asserts that the record can be decoded.
    assert_eq!(encode(&slot, &mut record), 1);
}

#[test]
fn the_newest_valid_copy_counts() {
    let (older, newer) = (slot_record(3, 10), slot_record(3, 11));
    assert_eq!(resolve(&BLANK, &BLANK, home(3), Trust::Unverified), SlotRead::Empty);
    assert_eq!(resolve(&older, &newer, home(3), Trust::Unverified), SlotRead::Valid(slot(3, 11)));
    assert_eq!(resolve(&slot_record(3, 12), &newer, home(3), Trust::Unverified), SlotRead::Valid(slot(3, 12)));
    assert_eq!(resolve(&BLANK, &newer, home(3), Trust::Unverified), SlotRead::Valid(slot(3, 11)));
    // A new incarnation counts although its sequence number is lower. That happens only after an unreadable slot.
    let mut reborn = BLANK;
    let rebooted = quorate::disk::Slot { incarnation: Incarnation(1_795_000_099), ..slot(3, 2) };
    encode(&rebooted, &mut reborn);
    assert_eq!(resolve(&reborn, &newer, home(3), Trust::Unverified), SlotRead::Valid(rebooted));
    // A clone has the same incarnation but another nonce. Its write is newer, and the owner must see it.
    let mut cloned = BLANK;
    let clone = quorate::disk::Slot { nonce: Nonce(1), ..slot(3, 12) };
    encode(&clone, &mut cloned);
    assert_eq!(resolve(&cloned, &newer, home(3), Trust::Unverified), SlotRead::Valid(clone));
}

#[test]
fn a_torn_write_leaves_the_other_copy() {
    // Writes 10 (copy 0) and 11 (copy 1) are on the disk. Write 12 or 13 is cut at each multiple of 64 bytes, from
    // either end.
    for (sequence, copy) in [(12, 0), (13, 1)] {
        let new = slot_record(3, sequence);
        let before = [slot_record(3, 10), slot_record(3, 11)];
        for cut in (64..RECORD_BYTES).step_by(64) {
            for head_is_new in [true, false] {
                let mut copies = before;
                let target = &mut copies[copy];
                let range = if head_is_new { 0..cut } else { cut..RECORD_BYTES };
                target[range.clone()].copy_from_slice(&new[range]);
                let read = resolve(&copies[0], &copies[1], home(3), Trust::Unverified);
                let survivor = if copy == 0 { 11 } else { 10 };
                // If old and new bytes on one side of the cut are equal, the record is not torn: it is the new one or
                // the old one.
                let whole = if copies[copy] == new {
                    slot(3, sequence)
                } else if copies[copy] == before[copy] {
                    slot(3, 11)
                } else {
                    slot(3, survivor)
                };
                assert_eq!(read, SlotRead::Valid(whole), "cut at {cut}, copy {copy}");
            }
        }
    }
}

#[test]
fn a_torn_second_write_after_a_damaged_first_is_unreadable() {
    let new = slot_record(3, 2);
    for cut in (64..RECORD_BYTES).step_by(64) {
        let mut torn = BLANK;
        torn[..cut].copy_from_slice(&new[..cut]);
        assert_eq!(
            resolve(&torn, &[0xff; RECORD_BYTES], home(3), Trust::Unverified),
            SlotRead::Unreadable,
            "cut at {cut}"
        );
    }
}

/// A crash during the very first write must not exclude the node from the disk: no promise can have relied on that
/// write.
#[test]
fn a_torn_first_write_counts_as_empty() {
    let new = slot_record(3, 1);
    for cut in (64..RECORD_BYTES).step_by(64) {
        for range in [0..cut, cut..RECORD_BYTES] {
            let mut torn = BLANK;
            torn[range.clone()].copy_from_slice(&new[range]);
            let whole = torn == new;
            let expected = if whole { SlotRead::Valid(slot(3, 1)) } else { SlotRead::Empty };
            assert_eq!(resolve(&BLANK, &torn, home(3), Trust::Unverified), expected, "cut at {cut}");
        }
    }
}

#[test]
fn a_misdirected_write_is_refused() {
    let record = slot_record(3, 10);
    assert_eq!(decode(&record, home(4), 0), Err(RecordError::Misdirected { want: (node(4), 0), got: (3, 0) }));
    assert_eq!(decode(&record, home(3), 1), Err(RecordError::Misdirected { want: (node(3), 1), got: (3, 0) }));
    assert_eq!(resolve(&BLANK, &record, home(3), Trust::Unverified), SlotRead::Unreadable);
    let other = Owner { cluster: ClusterId(9), node: node(3) };
    assert_eq!(decode(&record, other, 0), Err(RecordError::OtherCluster(CLUSTER)));
    let mut record = BLANK;
    header::encode(&samples::header(), unit(512), &mut record);
    assert_eq!(decode(&record, home(4), 0), Err(RecordError::Magic));
}

#[test]
fn every_flipped_bit_is_detected() {
    let good = slot_record(3, 10);
    for bit in 0..RECORD_BYTES * 8 {
        let mut rotted = good;
        rotted[bit / 8] ^= 1 << (bit % 8);
        let error = decode(&rotted, home(3), 0).unwrap_err();
        match bit / 8 {
            0..4 => assert_eq!(error, RecordError::Magic),
            4..6 => assert_matches!(error, RecordError::Version(_)),
            _ => assert_eq!(error, RecordError::Crc),
        }
    }
    // A sector of zeros, which a disk may return after a lost write.
    for half in [0..512, 512..RECORD_BYTES] {
        let mut rotted = good;
        rotted[half].fill(0);
        assert!(decode(&rotted, home(3), 0).is_err());
    }
}

/// Changes bytes and corrects the checksum, like a writer with a bug.
fn forged(record: &Record, at: usize, bytes: &[u8]) -> Record {
    let mut record = *record;
    record[at..at + bytes.len()].copy_from_slice(bytes);
    let crc = crc::Crc::<u32>::new(&crc::CRC_32_ISCSI).checksum(&record[..RECORD_BYTES - 4]);
    record[RECORD_BYTES - 4..].copy_from_slice(&crc.to_le_bytes());
    record
}

#[test]
fn impossible_values_are_refused_with_their_field() {
    let good = slot_record(3, 10);
    for (at, bytes, field) in [
        (10, &[4_u8][..], "phase"),
        (11, &[3], "views"),
        (11, &[1], "reserved"),
        (40, &[11], "sequence"),
        // Lower than the term of the accepted view, which an acceptor must have promised.
        (48, &[2], "promised"),
        (60, &[65], "term"),
        (61, &[1], "reserved"),
        (479, &[15], "directives"),
        (1042, &[64], "directives"),
        (1043, &[65], "directives"),
        (1202, &[1], "reserved"),
    ] {
        assert_eq!(decode(&forged(&good, at, bytes), home(3), 0), Err(RecordError::Value(field)), "byte {at}");
    }
    // The highest number, which has no successor.
    let odd = forged(&slot_record(3, 11), 40, &[0xff; 8]);
    assert_eq!(decode(&odd, home(3), 1), Err(RecordError::Value("sequence")));
    let mut good = BLANK;
    header::encode(&samples::header(), unit(512), &mut good);
    for (at, bytes, field) in [
        (6, &[0_u8, 0][..], "cluster"),
        (12, &[2], "flags"),
        (14, &[1], "reserved"),
        (16, &[0, 0, 0, 0], "disk_interval_ms"),
        (20, &[1], "reserved"),
        (32, &[0; 16], "uuid"),
        (48, &[0xff], "cluster_name"),
        (80, &[0], "reserved"),
        (80, b" ", "label"),
    ] {
        assert_eq!(header::decode(&forged(&good, at, bytes), unit(512)), Err(RecordError::Value(field)), "byte {at}");
    }
}

#[test]
fn the_first_fault_of_a_header_is_reported() {
    let expect = expect(nodes(&[1]));
    let mut good = BLANK;
    header::encode(&samples::header(), unit(512), &mut good);
    let judge = |record: &Record| header::identify(record, unit(512), &expect);
    assert_eq!(judge(&signed(good)), Ok(HeaderInfo { uuid: samples::header().uuid, adopted: false }));
    assert_eq!(judge(&good), Err(HeaderFault::Unsigned));
    assert_eq!(judge(&BLANK), Err(HeaderFault::NotAQdisk));
    assert_eq!(judge(&forged(&good, 4, &[1, 0])), Err(HeaderFault::Version(1)));
    let mut rotted = good;
    rotted[100] ^= 1;
    assert_eq!(judge(&rotted), Err(HeaderFault::Corrupt));
    assert_eq!(judge(&forged(&good, 8, &[0, 16])), Err(HeaderFault::OtherSettings));
    assert_eq!(judge(&forged(&good, 6, &[1, 0])), Err(HeaderFault::OtherCluster(ClusterId(1))));
    assert_eq!(judge(&forged(&good, 48, b"b")), Err(HeaderFault::OtherCluster(CLUSTER)));
    assert_eq!(judge(&forged(&good, 80, b"b")), Err(HeaderFault::OtherLabel));
    assert_eq!(judge(&forged(&good, 16, &[5])), Err(HeaderFault::OtherSettings));
}

#[test]
fn an_image_contains_only_configured_nodes() {
    for sector in [512, 4096] {
        let unit = unit(sector);
        let mut disk = vec![0; unit.area_bytes()];
        let mut put = |at: usize, record: &Record| disk[at..at + RECORD_BYTES].copy_from_slice(&signed(*record));
        let mut record = BLANK;
        header::encode(&samples::header(), unit, &mut record);
        put(0, &record);
        put(unit.slot_offset(node(1), 0), &slot_record(1, 4));
        put(unit.slot_offset(node(2), 1), &slot_record(2, 5));
        put(unit.slot_offset(node(2), 0), &slot_record(1, 6));
        put(unit.slot_offset(node(3), 1), &slot_record(1, 7));
        put(unit.slot_offset(node(9), 0), &slot_record(9, 6));
        let expect = expect(nodes(&[1, 2, 3, 5]));
        let mut image = Image::empty();
        // Decoding has to replace old contents of the image.
        image.slots[40] = SlotRead::Unreadable;
        decode_image(&mut image, &disk[..expect.read_len(unit)], unit, &expect);
        assert!(image.header.is_ok());
        assert_eq!(image.slots[0], SlotRead::Valid(slot(1, 4)));
        assert_eq!(image.slots[1], SlotRead::Valid(slot(2, 5)));
        assert_eq!(image.slots[2], SlotRead::Unreadable);
        assert!(image.slots[3..].iter().all(|slot| *slot == SlotRead::Empty));
    }
}

#[test]
fn noise_never_panics() {
    let mut noise = Noise(7);
    let expect = expect(quorate::base::NodeSet(u64::MAX));
    let mut disk = vec![0; unit(512).area_bytes()];
    let mut image = Image::empty();
    for _ in 0..20 {
        noise.fill(&mut disk);
        decode_image(&mut image, &disk, unit(512), &expect);
        assert!(image.slots.iter().all(|slot| *slot == SlotRead::Unreadable));
        quorate::disk::signature::at_start(&disk);
        quorate::disk::signature::at_end(&disk, disk.len() as u64);
    }
    // Random bytes in a record with valid magic number, version and checksum. If the record is accepted, `encode` must
    // produce the same bytes.
    let good = slot_record(3, 10);
    for _ in 0..20_000 {
        let mut bytes = [0; 8];
        noise.fill(&mut bytes);
        let record = forged(&good, 8 + noise.below(RECORD_BYTES - 20), &bytes);
        if let Ok(slot) = decode(&record, home(3), 0) {
            let mut again = BLANK;
            encode(&slot, &mut again);
            // The tag is not part of the value.
            let value = ..RECORD_BYTES - 4 - quorate::base::key::TAG_BYTES;
            assert_eq!(again[value], record[value]);
        }
    }
}
