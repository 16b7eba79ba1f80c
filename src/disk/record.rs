//! The common layout of all records: 2048 bytes that begin with magic and version, and end with a signature and a
//! CRC-32C.

use core::fmt;

use super::layout::RECORD_BYTES;
use crate::base::key::TAG_BYTES;
use crate::base::{CRC32C, ClusterId, Key, NodeId};

/// The bytes of one record.
pub type Record = [u8; RECORD_BYTES];

/// Offset of the checksum, which covers everything before it.
pub(super) const CRC_OFFSET: usize = RECORD_BYTES - 4;

/// Offset of the signature, which covers everything before it.
const TAG_OFFSET: usize = CRC_OFFSET - TAG_BYTES;

/// The format version. Readers check it before any other field.
pub const VERSION: u16 = 2;

/// Why a record is invalid. Checked in the order of the variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordError {
    /// Never written, wiped, or other data.
    Magic,
    /// Written by a release with another format version.
    Version(u16),
    /// A torn write or corruption. Read again; never act on the contents.
    Crc,
    /// The checksum is right but the signature is not: forged, or signed with a different key.
    Tag,
    /// The disk returned another record: a misdirected read or write.
    Misdirected {
        /// Expected node and copy.
        want: (NodeId, u8),
        /// Node and copy found in the record.
        got: (u8, u8),
    },
    /// Formatted with a different record stride, given in bytes: the logical sector size has changed.
    Unit(u32),
    /// The record belongs to another cluster.
    OtherCluster(ClusterId),
    /// The checksum is right but this field has an invalid value: a bug in the writer.
    Value(&'static str),
}

impl fmt::Display for RecordError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RecordError::Magic => f.write_str("no magic: never written, wiped, or other data"),
            RecordError::Version(version) => write!(f, "format version {version}; this release supports {VERSION}"),
            RecordError::Crc => f.write_str("wrong checksum: torn write or corruption"),
            RecordError::Tag => f.write_str("not signed with this quorum disk's signing key"),
            RecordError::Misdirected { want, got } => {
                write!(f, "misdirected: expected node {} copy {}, found node {} copy {}", want.0, want.1, got.0, got.1)
            }
            RecordError::Unit(bytes) => write!(f, "formatted for another sector size (records every {bytes} bytes)"),
            RecordError::OtherCluster(cluster) => write!(f, "belongs to cluster id {}", cluster.0),
            RecordError::Value(field) => write!(f, "invalid value in field `{field}`"),
        }
    }
}

/// Writes the checksum; all other bytes must be final.
pub(super) fn seal(record: &mut Record) {
    let crc = CRC32C.checksum(&record[..CRC_OFFSET]);
    record[CRC_OFFSET..].copy_from_slice(&crc.to_le_bytes());
}

/// The first checks of every record: magic, version, checksum.
pub(super) fn check(record: &Record, magic: &[u8; 4]) -> Result<(), RecordError> {
    if record[..4] != *magic {
        return Err(RecordError::Magic);
    }
    let version = u16::from_le_bytes([record[4], record[5]]);
    if version != VERSION {
        return Err(RecordError::Version(version));
    }
    if record[CRC_OFFSET..] != CRC32C.checksum(&record[..CRC_OFFSET]).to_le_bytes() {
        return Err(RecordError::Crc);
    }
    Ok(())
}

/// Signs a record with the disk's key; all other bytes must be final.
pub fn sign(record: &mut Record, key: &Key) {
    let tag = key.tag(&[&record[..TAG_OFFSET]]);
    record[TAG_OFFSET..CRC_OFFSET].copy_from_slice(&tag);
    seal(record);
}

/// Verifies the signature.
pub fn verify(record: &Record, key: &Key) -> Result<(), RecordError> {
    let signed = key.verifies(&[&record[..TAG_OFFSET]], &record[TAG_OFFSET..CRC_OFFSET]);
    signed.ok_or(RecordError::Tag)
}

/// Signs a record with `key` if it has the signature of `other`, and says whether it had.
pub fn sign_again(record: &mut Record, other: &Key, key: &Key) -> bool {
    let has_other = verify(record, other).is_ok();
    if has_other {
        sign(record, key);
    }
    has_other
}

/// The record at the start of a unit; the rest of the unit is padding.
pub fn first_record(unit_bytes: &[u8]) -> &Record {
    unit_bytes.first_chunk().expect("a unit is never smaller than a record")
}

/// True if the record is all zeros, as written by format.
pub fn is_blank(record: &Record) -> bool {
    record.iter().all(|&byte| byte == 0)
}

/// Decodes a node id where 0 means none.
pub(super) fn node_or_none(id: u8, field: &'static str) -> Result<Option<NodeId>, RecordError> {
    match id {
        0 => Ok(None),
        id => NodeId::new(id).map(Some).ok_or(RecordError::Value(field)),
    }
}

/// Decodes a node id that must be valid.
pub(super) fn node(id: u8, field: &'static str) -> Result<NodeId, RecordError> {
    NodeId::new(id).ok_or(RecordError::Value(field))
}

/// Checks that reserved bytes are zero, so that every value has exactly one encoding.
pub(super) fn blank(bytes: &[u8]) -> Result<(), RecordError> {
    if bytes.chunks(512).all(|part| *part == [0; 512][..part.len()]) {
        Ok(())
    } else {
        Err(RecordError::Value("reserved"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_is_crc_32c() {
        // The test vector of RFC 3720 B.4: 32 zero bytes.
        assert_eq!(CRC32C.checksum(&[0; 32]), 0x8a91_36aa);
    }
}
