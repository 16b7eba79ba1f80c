//! The compiled configuration that an image carries. An agent reads it without a text parser.
//!
//! | bytes | content |
//! |---|---|
//! | 0..4 | magic `QRTC` |
//! | 4..6 | format version, little-endian |
//! | 6..8 | zero |
//! | 8..12 | length of the payload, little-endian |
//! | 12..12+n | postcard of [`Cluster`]; in format 7 followed by the key that signs the quorum disk; in format 8 by that key as an `Option`, and the services; in format 9 by `forgive_ms` and `forgive_max_ms`, and then as in format 8 |
//! | 12+n..16+n | CRC-32C of everything before it, little-endian |
//!
//! Bytes after that are ignored, since a blob can be in a padded file.

use core::fmt;

use super::{CheckError, Cluster, check};
use crate::base::CRC32C;
use crate::base::limits::BLOB_BYTES_MAX;

/// First bytes of every blob.
pub const MAGIC: [u8; 4] = *b"QRTC";
/// Incremented when [`Cluster`] changes: postcard is not self-describing.
pub const VERSION: u16 = 6;
/// Format that includes a quorum disk signing key. Releases without signing support reject it but still read `VERSION`.
pub const VERSION_SIGNED: u16 = 7;
/// Format that includes services. It is written only if there are any, so that older releases read all other configurations.
pub const VERSION_SERVICES: u16 = 8;
/// Format that includes the forgiven standstill. It is written only if that is set.
pub const VERSION_FORGIVE: u16 = 9;

const HEAD: usize = 12;
const TAIL: usize = 4;

/// Why a blob is invalid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BlobError {
    /// The input is truncated.
    Short,
    /// It does not begin with [`MAGIC`].
    Magic,
    /// The input is TOML text.
    Text,
    /// It has an unknown format.
    Version(u16),
    /// The checksum is wrong.
    Crc,
    /// The payload does not match the format.
    Payload,
    /// The nodes are not in ascending id order.
    Order,
    /// The configuration is refused.
    Check(CheckError),
    /// The buffer to encode into is too small.
    Full,
}

impl fmt::Display for BlobError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BlobError::Short => f.write_str("the compiled configuration is truncated; rebuild the image"),
            BlobError::Magic => f.write_str(
                "this is not a compiled configuration; make one with `quorate config compile FILE.toml -o COMPILED`",
            ),
            BlobError::Text => f.write_str(
                "this is text, not a compiled configuration; compile it with `quorate config compile FILE -o COMPILED`, \
                 or apply it with `quorate config apply FILE` in a shell",
            ),
            BlobError::Version(found) => write!(
                f,
                "the compiled configuration has format {found}, and this version reads {VERSION} to {VERSION_FORGIVE}; compile it with the version that the nodes run"
            ),
            BlobError::Crc => f.write_str("the compiled configuration is damaged (wrong checksum); rebuild the image"),
            BlobError::Payload => f.write_str(
                "the compiled configuration cannot be decoded; compile it with the version that the nodes run",
            ),
            BlobError::Order => f.write_str("the nodes are not sorted by id; compile the configuration again"),
            BlobError::Check(error) => error.fmt(f),
            BlobError::Full => {
                write!(
                    f,
                    "the compiled configuration has more than {BLOB_BYTES_MAX} bytes; use shorter names and paths, or move long arguments into scripts"
                )
            }
        }
    }
}

impl core::error::Error for BlobError {}

/// Writes the blob into `buffer` (`BLOB_BYTES_MAX` bytes suffice unless the services are very large) and returns the written part. A configuration that
/// [`decode`] would refuse is refused here.
pub fn encode<'b>(cluster: &Cluster, buffer: &'b mut [u8]) -> Result<&'b [u8], BlobError> {
    accept(cluster)?;
    if buffer.len() < HEAD + TAIL {
        return Err(BlobError::Full);
    }
    let room = buffer.len() - TAIL;
    let mut length = postcard::to_slice(cluster, &mut buffer[HEAD..room]).map_err(|_| BlobError::Full)?.len();
    let key = cluster.qdisk.as_ref().and_then(|qdisk| qdisk.signing_key.as_ref());
    let forgive = [cluster.timing.forgive_ms, cluster.timing.forgive_max_ms];
    // Two `Option<u32>` of up to 6 bytes, and the tag of the key's `Option`.
    let mut scratch = [0; 13];
    let (version, tag): (_, &[u8]) = match (cluster.services.is_empty(), key) {
        _ if forgive != [None; 2] => {
            (VERSION_FORGIVE, postcard::to_slice(&(forgive, key.is_some()), &mut scratch).map_err(|_| BlobError::Full)?)
        }
        (true, None) => (VERSION, &[]),
        (true, Some(_)) => (VERSION_SIGNED, &[]),
        (false, None) => (VERSION_SERVICES, &[0]),
        (false, Some(_)) => (VERSION_SERVICES, &[1]),
    };
    for part in [tag, key.map_or(&[], |key| key), cluster.services.packed()] {
        buffer[HEAD + length..room].get_mut(..part.len()).ok_or(BlobError::Full)?.copy_from_slice(part);
        length += part.len();
    }
    buffer[..4].copy_from_slice(&MAGIC);
    buffer[4..6].copy_from_slice(&version.to_le_bytes());
    buffer[6..8].fill(0);
    buffer[8..12].copy_from_slice(&(length as u32).to_le_bytes());
    let end = HEAD + length;
    let crc = CRC32C.checksum(&buffer[..end]);
    buffer[end..end + TAIL].copy_from_slice(&crc.to_le_bytes());
    let blob = &buffer[..end + TAIL];
    assert!(decode(blob).as_ref() == Ok(cluster), "a written configuration reads back as it was");
    Ok(blob)
}

/// Checks magic, format, length, checksum and payload, in this order, and then the configuration itself.
pub fn decode(bytes: &[u8]) -> Result<Cluster, BlobError> {
    let head = bytes.get(..HEAD).ok_or(BlobError::Short)?;
    if head[..4] != MAGIC {
        let text = head.iter().all(|byte| !byte.is_ascii_control() || byte.is_ascii_whitespace());
        return Err(if text { BlobError::Text } else { BlobError::Magic });
    }
    let version = u16::from_le_bytes([head[4], head[5]]);
    if !(VERSION..=VERSION_FORGIVE).contains(&version) {
        return Err(BlobError::Version(version));
    }
    let length = u32::from_le_bytes([head[8], head[9], head[10], head[11]]) as usize;
    if length > BLOB_BYTES_MAX {
        return Err(BlobError::Short);
    }
    let end = HEAD + length;
    let tail = bytes.get(end..end + TAIL).ok_or(BlobError::Short)?;
    if CRC32C.checksum(&bytes[..end]).to_le_bytes() != tail {
        return Err(BlobError::Crc);
    }
    let (mut cluster, behind): (Cluster, _) =
        postcard::take_from_bytes(&bytes[HEAD..end]).map_err(|_| BlobError::Payload)?;
    extensions(&mut cluster, version, behind).ok_or(BlobError::Payload)?;
    accept(&cluster)?;
    Ok(cluster)
}

/// Reads the parts that formats 7 to 9 have added.
fn extensions(cluster: &mut Cluster, version: u16, bytes: &[u8]) -> Option<()> {
    let (key, services) = match version {
        VERSION => return Some(()),
        VERSION_SIGNED => (Some(bytes.try_into().ok()?), &[][..]),
        VERSION_FORGIVE => {
            let ((forgive, key), services) = postcard::take_from_bytes(bytes).ok()?;
            [cluster.timing.forgive_ms, cluster.timing.forgive_max_ms] =
                Some(forgive).filter(|both: &[_; 2]| *both != [None; 2])?;
            (key, services)
        }
        _ => postcard::take_from_bytes(bytes).ok().filter(|(_, services)| !services.is_empty())?,
    };
    if key.is_some() {
        cluster.qdisk.as_mut()?.signing_key = key;
    }
    cluster.services.load(services).then_some(())
}

/// Checks the configuration, and that the nodes are sorted.
fn accept(cluster: &Cluster) -> Result<(), BlobError> {
    check::cluster(cluster).map_err(BlobError::Check)?;
    if cluster.nodes.is_sorted_by_key(|node| node.id) { Ok(()) } else { Err(BlobError::Order) }
}
