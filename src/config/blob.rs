//! The compiled configuration that an image carries. An agent reads it without a text parser.
//!
//! | bytes | content |
//! |---|---|
//! | 0..4 | magic `QRTC` |
//! | 4..6 | number of the [`Format`], little-endian |
//! | 6..8 | zero |
//! | 8..12 | length of the payload, little-endian |
//! | 12..12+n | postcard of [`Cluster`]; for format 2 see `format_2` |
//! | 12+n..16+n | CRC-32C of everything before it, little-endian |
//!
//! Bytes after that are ignored, since a blob can be in a padded file, or be followed by [`super::NextSecrets`].

mod format_2;

use core::fmt;

use sha2::{Digest, Sha256};

use super::refusal::refuse;
use super::{CheckError, Cluster, Format, check};
use crate::base::CRC32C;
use crate::base::limits::BLOB_BYTES_MAX;

/// First bytes of every blob.
pub const MAGIC: [u8; 4] = *b"QRTC";

/// Format 3 leaves this much of `BLOB_BYTES_MAX` free, for its encryption and for the record of the next secrets.
pub const SPARE_BYTES: usize = 128;

const HEAD: usize = 12;
const TAIL: usize = 4;

/// The blob at the start of these bytes, by the length that it names. Nothing else is checked.
pub fn without_padding(bytes: &[u8]) -> &[u8] {
    let length = bytes.first_chunk::<HEAD>().map(|head| u32::from_le_bytes([head[8], head[9], head[10], head[11]]));
    length.and_then(|length| bytes.get(..(length as usize).checked_add(HEAD + TAIL)?)).unwrap_or(bytes)
}

/// Tells blobs apart without revealing their keys. Unlike a stamp it covers every setting. Padding does not count.
pub fn fingerprint(bytes: &[u8]) -> u64 {
    let blob = without_padding(bytes);
    Sha256::digest(blob).iter().take(size_of::<u64>()).fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// The format that a blob names. Nothing else is checked.
pub fn format_of(bytes: &[u8]) -> Option<Format> {
    Format::numbered(u16::from_le_bytes(*bytes.strip_prefix(&MAGIC)?.first_chunk()?))
}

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
                "this is text, not a compiled configuration; compile it with `quorate config compile FILE -o \
                 COMPILED`, or apply it with `quorate config apply FILE` in a shell",
            ),
            BlobError::Version(found) => write!(
                f,
                "the compiled configuration has format {found}, and this version reads 2 and 3; compile it again \
                 with this version, as `quorate setup` does"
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
                    "the compiled configuration has more than {BLOB_BYTES_MAX} bytes; use shorter names and paths, or \
                     move long arguments into scripts"
                )
            }
        }
    }
}

impl core::error::Error for BlobError {}

/// Writes the blob into `buffer` (`BLOB_BYTES_MAX` bytes suffice unless the services are very large) and returns the
/// written part. A configuration that [`decode`] would refuse is refused here.
pub fn encode<'b>(cluster: &Cluster, buffer: &'b mut [u8]) -> Result<&'b [u8], BlobError> {
    accept(cluster)?;
    if buffer.len() < HEAD + TAIL {
        return Err(BlobError::Full);
    }
    let room = buffer.len() - TAIL;
    let length = match cluster.format {
        Format::Two => format_2::encode(cluster, &mut buffer[HEAD..room]),
        Format::Three => postcard::to_slice(cluster, &mut buffer[HEAD..room]).ok().map(|payload| payload.len()),
    };
    let length = length.filter(|length| *length <= payload_bytes_max(cluster.format)).ok_or(BlobError::Full)?;
    buffer[..4].copy_from_slice(&MAGIC);
    buffer[4..6].copy_from_slice(&cluster.format.number().to_le_bytes());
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
    let format = Format::numbered(version).ok_or(BlobError::Version(version))?;
    let length = u32::from_le_bytes([head[8], head[9], head[10], head[11]]) as usize;
    if length > payload_bytes_max(format) {
        return Err(BlobError::Short);
    }
    let end = HEAD + length;
    let tail = bytes.get(end..end + TAIL).ok_or(BlobError::Short)?;
    if CRC32C.checksum(&bytes[..end]).to_le_bytes() != tail {
        return Err(BlobError::Crc);
    }
    let cluster = match format {
        Format::Two => format_2::decode(&bytes[HEAD..end]),
        Format::Three => postcard::from_bytes_exact(&bytes[HEAD..end]).ok(),
    };
    let cluster = cluster.filter(|cluster| cluster.format == format).ok_or(BlobError::Payload)?;
    accept(&cluster)?;
    Ok(cluster)
}

const fn payload_bytes_max(format: Format) -> usize {
    match format {
        Format::Two => BLOB_BYTES_MAX,
        Format::Three => BLOB_BYTES_MAX - HEAD - TAIL - SPARE_BYTES,
    }
}

/// Checks the configuration, and that the nodes are sorted.
fn accept(cluster: &Cluster) -> Result<(), BlobError> {
    if !cluster.services.is_well_formed() {
        return Err(BlobError::Payload);
    }
    check::cluster(cluster).map_err(BlobError::Check)?;
    fits_format(cluster).map_err(BlobError::Check)?;
    cluster.nodes.is_sorted_by_key(|node| node.id).ok_or(BlobError::Order)
}

/// Refuses what format 2 has no room for.
fn fits_format(cluster: &Cluster) -> Result<(), CheckError> {
    if cluster.format != Format::Two {
        return Ok(());
    }
    if let Some(setting) = cluster.setting_of_format_3() {
        return refuse!("cluster.format"; "format 2 has no setting `{setting}`"; "write format = 3");
    }
    match format_2::services_bytes(&cluster.services) {
        Some(_) => Ok(()),
        None => refuse!(
            "service";
            "the services are too large for format 2";
            "use shorter paths, or move long arguments and parameters into scripts"
        ),
    }
}
