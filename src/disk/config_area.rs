//! The configuration area of the quorum disk. It holds the agreed configuration for nodes that boot from an older image
//! while no other node is running.
//!
//! The area follows the node records. Each [`Place`] has room for two copies of one configuration: one signed with the
//! configuration's own key, one with its previous key if it has one. A copy consists of a record and, in the units
//! after it, the blob, covered as `config::secrets` describes.
//!
//! This area is a cache, not evidence. A node reads a configuration from here only after a view or a slot has shown
//! that it is active. So it does not matter which node wrote last, or what an interrupted write left.

use super::layout::{RECORD_BYTES, Unit};
use super::record::{self, CRC_OFFSET, RecordError, VERSION, first_record, seal};
use crate::base::key::TAG_BYTES;
use crate::base::limits::BLOB_BYTES_MAX;
use crate::base::{ClusterId, ConfigStamp, Key};
use crate::config::secrets;

/// First bytes of every copy.
pub const MAGIC: &[u8; 4] = b"QRTK";
/// Copies of one configuration.
pub const COPIES: usize = 2;
const PLACES: usize = 3;
/// Copies in the whole area.
pub const COPIES_OF_ALL: usize = PLACES * COPIES;

/// Bytes of the record covered by the signature, which also covers the blob.
const TAGGED: usize = 32;

// A blob occupies whole sectors of any supported size.
const _: () = assert!(BLOB_BYTES_MAX.is_multiple_of(4096));

/// The parts of the area, in their order on the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// For an active configuration with an even version.
    Even,
    /// For an active configuration with an odd version.
    Odd,
    /// For a configuration that may never be agreed on, and must not overwrite the active one.
    Ahead,
}

impl Place {
    /// All places.
    pub const ALL: [Place; PLACES] = [Place::Even, Place::Odd, Place::Ahead];

    /// The place of the active configuration with this version.
    pub const fn of(version: u32) -> Place {
        if version.is_multiple_of(2) { Place::Even } else { Place::Odd }
    }
}

impl Unit {
    /// Bytes of one copy.
    pub const fn config_bytes(self) -> usize {
        self.bytes() + BLOB_BYTES_MAX
    }

    /// Byte offset of a copy.
    pub const fn config_offset(self, place: Place, copy: usize) -> usize {
        assert!(copy < COPIES);
        self.area_bytes() + (place as usize * COPIES + copy) * self.config_bytes()
    }

    /// Bytes of a quorum disk including the configuration area: 462 KiB, or 732 KiB with 4096-byte sectors.
    pub const fn whole_bytes(self) -> usize {
        self.area_bytes() + COPIES_OF_ALL * self.config_bytes()
    }
}

/// Encodes a copy into a buffer of [`Unit::config_bytes`].
///
/// # Panics
/// If the blob is longer than `BLOB_BYTES_MAX`.
pub fn encode(cluster: ClusterId, config: ConfigStamp, blob: &[u8], key: &Key, unit: Unit, copy: &mut [u8]) {
    assert!(blob.len() <= BLOB_BYTES_MAX, "the blob is longer than BLOB_BYTES_MAX");
    copy.fill(0);
    let (head, room) = copy.split_at_mut(unit.bytes());
    room[..blob.len()].copy_from_slice(blob);
    let record = head.first_chunk_mut::<RECORD_BYTES>().expect("a unit is never smaller than a record");
    record[..4].copy_from_slice(MAGIC);
    record[4..6].copy_from_slice(&VERSION.to_le_bytes());
    record[6..8].copy_from_slice(&cluster.0.to_le_bytes());
    record[8..12].copy_from_slice(&config.version.to_le_bytes());
    record[12..16].copy_from_slice(&config.digest.to_le_bytes());
    record[16..20].copy_from_slice(&(blob.len() as u32).to_le_bytes());
    let tag = key.tag(&[&record[..TAGGED], blob]);
    record[TAGGED..TAGGED + TAG_BYTES].copy_from_slice(&tag);
    seal(record);
}

/// The configuration stamp that a copy names. Only the checksum is verified, so use it for display only.
pub fn named(record: &[u8; RECORD_BYTES], cluster: ClusterId) -> Result<ConfigStamp, RecordError> {
    record::check(record, MAGIC)?;
    let u32_at = |at: usize| u32::from_le_bytes([record[at], record[at + 1], record[at + 2], record[at + 3]]);
    let owner = ClusterId(u16::from_le_bytes([record[6], record[7]]));
    if owner != cluster {
        return Err(RecordError::OtherCluster(owner));
    }
    if u32_at(16) as usize > BLOB_BYTES_MAX {
        return Err(RecordError::Value("length"));
    }
    record::blank(&record[20..TAGGED])?;
    record::blank(&record[TAGGED + TAG_BYTES..CRC_OFFSET])?;
    Ok(ConfigStamp { version: u32_at(8), digest: u32_at(12) })
}

/// The blob of a copy, if the copy is of this configuration and signed with one of these keys.
pub fn decode<'c>(
    copy: &'c [u8],
    unit: Unit,
    cluster: ClusterId,
    config: ConfigStamp,
    keys: &[Option<Key>],
) -> Option<&'c [u8]> {
    let record = first_record(copy);
    if named(record, cluster) != Ok(config) {
        return None;
    }
    let length = u32::from_le_bytes([record[16], record[17], record[18], record[19]]) as usize;
    let blob = copy.get(unit.bytes()..)?.get(..length)?;
    let tag = &record[TAGGED..TAGGED + TAG_BYTES];
    keys.iter().flatten().any(|key| key.verifies(&[&record[..TAGGED], blob], tag)).then_some(blob)
}

/// Is this a whole copy that is encrypted under one of these keys, with nothing behind it?
pub fn is_encrypted(copy: &[u8], unit: Unit, cluster: ClusterId, keys: &[Option<Key>]) -> bool {
    let blob = named(first_record(copy), cluster).ok().and_then(|config| decode(copy, unit, cluster, config, keys));
    blob.is_some_and(|blob| secrets::is_encrypted(blob) && record::blank(&copy[unit.bytes() + blob.len()..]).is_ok())
}

/// Does the copy `stored` make it needless to write `blob` of the same configuration? A node whose image has format 2
/// must not replace an encrypted copy.
pub fn stands_for(stored: &[u8], blob: &[u8]) -> bool {
    stored == blob || (secrets::is_encrypted(stored) && !secrets::is_encrypted(blob))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: ClusterId = ClusterId(7);
    const CONFIG: ConfigStamp = ConfigStamp { version: 3, digest: 0x1234_5678 };

    fn unit(sector: u32) -> Unit {
        Unit::of_sector(sector).unwrap()
    }

    fn copy(unit: Unit) -> Vec<u8> {
        let mut copy = vec![0xff; unit.config_bytes()];
        encode(CLUSTER, CONFIG, b"a blob", &Key::new(&[1; 32]), unit, &mut copy);
        copy
    }

    fn keys(key: u8) -> [Option<Key>; 2] {
        [None, Some(Key::new(&[key; 32]))]
    }

    #[test]
    fn copies_follow_the_records_of_the_nodes_without_overlap() {
        for sector in [512, 1024, 2048, 4096] {
            let unit = unit(sector);
            let mut offset = unit.area_bytes();
            for (place, copy) in Place::ALL.into_iter().flat_map(|place| [(place, 0), (place, 1)]) {
                assert_eq!(unit.config_offset(place, copy), offset);
                assert_eq!((offset % sector as usize, unit.config_bytes() % sector as usize), (0, 0));
                offset += unit.config_bytes();
            }
            assert_eq!(unit.whole_bytes(), offset);
        }
    }

    #[test]
    fn a_copy_can_be_decoded_only_with_its_key() {
        for sector in [512, 4096] {
            let unit = unit(sector);
            let copy = copy(unit);
            assert_eq!(decode(&copy, unit, CLUSTER, CONFIG, &keys(1)), Some(&b"a blob"[..]));
            assert_eq!(decode(&copy, unit, CLUSTER, CONFIG, &keys(2)), None);
            assert_eq!(decode(&copy, unit, CLUSTER, CONFIG, &[]), None);
            assert_eq!(decode(&copy, unit, ClusterId(8), CONFIG, &keys(1)), None);
            for other in [ConfigStamp { version: 5, ..CONFIG }, ConfigStamp { digest: 1, ..CONFIG }] {
                assert_eq!(decode(&copy, unit, CLUSTER, other, &keys(1)), None);
            }
        }
    }

    #[test]
    fn a_changed_byte_is_detected_despite_a_valid_checksum() {
        let unit = unit(512);
        for at in (0..TAGGED + TAG_BYTES).chain(unit.bytes()..unit.bytes() + 6) {
            let mut copy = copy(unit);
            copy[at] ^= 1;
            seal(copy.first_chunk_mut().unwrap());
            assert_eq!(decode(&copy, unit, CLUSTER, CONFIG, &keys(1)), None, "byte {at}");
        }
        let mut torn = copy(unit);
        torn[100] ^= 1;
        assert_eq!(named(first_record(&torn), CLUSTER), Err(RecordError::Crc));
    }
}
