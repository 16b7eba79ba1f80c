//! Quorum disks of RHCS (`mkqdisk`) and SBD; read-only.
//!
//! Pure functions over the first bytes of each block. Checksums are not verified: the contents are only displayed and
//! used to identify the disk.

use heapless::String;

/// Blocks of an RHCS quorum disk: the header and nodes 1 to 16.
pub const RHCS_BLOCKS: usize = 17;
/// Bytes to read of each RHCS block.
pub const RHCS_BLOCK_BYTES: usize = 512;
/// Bytes to read of each SBD sector: a byte and a name of up to 64.
pub const SBD_SECTOR_BYTES: usize = 128;

/// Offset of the data in an RHCS block, after the common block header.
const RHCS_DATA: usize = 32;
const RHCS_BLOCK_MAGIC: u32 = 0x00de_bb1e;
const RHCS_HEADER_MAGIC: u32 = 0xeb7a_62c2;
const RHCS_HEADER_VERSION_2: u32 = 0x389f_abc4;
const RHCS_STATUS_MAGIC: u32 = 0x47ba_cef8;
const SBD_MAGIC: &[u8] = b"SBD_SBD_";

/// Header of an RHCS quorum disk (cman/qdisk/disk.h, `quorum_header_t`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rhcs {
    /// The label given to `mkqdisk -l`.
    pub label: String<120>,
    /// The host that formatted the disk.
    pub host: String<128>,
    /// Seconds since 1970.
    pub created_s: u64,
    /// The sector size of the disk when it was formatted. Not recorded by version 1 headers.
    pub sector_bytes: Option<u32>,
}

/// A node's block on an RHCS quorum disk (`status_block_t`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RhcsNode {
    /// Node id, 1..=16.
    pub node: u8,
    /// The node's state, as printed by `mkqdisk -d`.
    pub state: &'static str,
    /// The node's clock at its last write, seconds since 1970.
    pub written_s: u64,
}

/// Header of an SBD device (`sector_header_s`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sbd {
    /// Format version.
    pub version: u8,
    /// Number of node slots.
    pub slots: u8,
    /// Sector size used by SBD.
    pub sector_bytes: u32,
    /// Watchdog timeout in seconds.
    pub watchdog_s: u32,
    /// Message timeout in seconds.
    pub msgwait_s: u32,
    /// Present from minor version 1 on.
    pub uuid: Option<u128>,
}

/// An SBD slot and its mailbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SbdSlot {
    /// Slot number, from 0.
    pub slot: u8,
    /// The node that owns the slot.
    pub name: String<64>,
    /// The message in its mailbox, as printed by `sbd list`.
    pub message: &'static str,
    /// The sender of the message.
    pub from: String<64>,
}

/// Parses the header of an RHCS quorum disk. `None` if it is not one.
pub fn rhcs(head: &[u8]) -> Option<Rhcs> {
    let data = rhcs_data(head, RHCS_HEADER_MAGIC)?;
    let sector_bytes = be32(data, 264)?;
    Some(Rhcs {
        created_s: be64(data, 8)?,
        host: text(data.get(16..144)?),
        label: text(data.get(144..264)?),
        sector_bytes: (be32(data, 4) == Some(RHCS_HEADER_VERSION_2)).then_some(sector_bytes),
    })
}

/// Parses a node's block. `None` if it was never written.
pub fn rhcs_node(block: &[u8]) -> Option<RhcsNode> {
    let data = rhcs_data(block, RHCS_STATUS_MAGIC)?;
    let state = match data.get(24)? {
        0 => "none",
        1 => "evicted",
        2 => "initializing",
        5 => "running",
        6 => "master",
        _ => "unknown",
    };
    let node = u8::try_from(be32(data, 16)?).ok().filter(|node| (1..RHCS_BLOCKS as u8).contains(node))?;
    Some(RhcsNode { node, state, written_s: be64(data, 8)? })
}

/// The data after the common block header. The header is little-endian, the data is big-endian.
fn rhcs_data(block: &[u8], magic: u32) -> Option<&[u8]> {
    let data = block.get(RHCS_DATA..)?;
    (block.starts_with(&RHCS_BLOCK_MAGIC.to_le_bytes()) && be32(data, 0)? == magic).then_some(data)
}

/// Parses the header of an SBD device. `None` if it is not one.
pub fn sbd(head: &[u8]) -> Option<Sbd> {
    if !head.starts_with(SBD_MAGIC) {
        return None;
    }
    let uuid = head.get(33..49)?.first_chunk().map(|bytes| u128::from_be_bytes(*bytes));
    Some(Sbd {
        version: *head.get(8)?,
        slots: *head.get(9)?,
        // Two bytes of padding precede the 32-bit fields.
        sector_bytes: be32(head, 12)?,
        watchdog_s: be32(head, 16)?,
        msgwait_s: be32(head, 28)?,
        uuid: uuid.filter(|_| head[32] > 0),
    })
}

/// Parses the two sectors of a slot. `None` if the slot is free.
pub fn sbd_slot(slot: u8, node: &[u8], mailbox: &[u8]) -> Option<SbdSlot> {
    if *node.first()? == 0 {
        return None;
    }
    let message = match mailbox.first()? {
        0 => "clear",
        1 => "test",
        2 => "reset",
        3 => "off",
        4 => "exit",
        5 => "crashdump",
        _ => "unknown",
    };
    Some(SbdSlot { slot, name: text(node.get(1..65)?), message, from: text(mailbox.get(1..65)?) })
}

fn be32(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..)?.first_chunk().map(|bytes| u32::from_be_bytes(*bytes))
}

fn be64(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..)?.first_chunk().map(|bytes| u64::from_be_bytes(*bytes))
}

/// Text up to the first NUL. Unprintable bytes become question marks, so that disk contents cannot send escape
/// sequences to a terminal.
fn text<const N: usize>(bytes: &[u8]) -> String<N> {
    let mut text = String::new();
    for &byte in bytes.iter().take_while(|byte| **byte != 0).take(N) {
        // Cannot fail: at most N characters of one byte each.
        let _ = text.push(if byte.is_ascii_graphic() || byte == b' ' { char::from(byte) } else { '?' });
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_truncated_header_is_safe_to_parse() {
        let mut bytes = [0xff; 512];
        bytes[..8].copy_from_slice(SBD_MAGIC);
        assert!((0..49).all(|length| sbd(&bytes[..length]).is_none()));
        let header = sbd(&bytes).unwrap();
        assert_eq!((header.slots, header.uuid), (255, Some(u128::MAX)));
        assert!((0..65).all(|length| sbd_slot(0, &bytes[..length], &bytes).is_none()));
        bytes[..4].copy_from_slice(&RHCS_BLOCK_MAGIC.to_le_bytes());
        bytes[32..36].copy_from_slice(&RHCS_HEADER_MAGIC.to_be_bytes());
        assert!((0..32 + 268).all(|length| rhcs(&bytes[..length]).is_none()));
        assert_eq!(rhcs(&bytes).unwrap().label, "?".repeat(120).as_str());
        // Only version 2 headers contain the sector size.
        assert_eq!(rhcs(&bytes).unwrap().sector_bytes, None);
        bytes[36..40].copy_from_slice(&RHCS_HEADER_VERSION_2.to_be_bytes());
        bytes[296..300].copy_from_slice(&4096_u32.to_be_bytes());
        assert_eq!(rhcs(&bytes).unwrap().sector_bytes, Some(4096));
    }
}
