//! Offsets and sizes of everything on a quorum disk.

use crate::base::NodeId;
use crate::base::limits::NODES_MAX;

/// Bytes of a record: the header or a slot copy.
pub const RECORD_BYTES: usize = 2048;
/// Largest supported logical sector size in bytes.
pub const SECTOR_BYTES_MAX: u32 = 4096;
/// Units of one node: the two copies of its slot.
pub const UNITS_PER_NODE: usize = 2;
/// Units of the whole area: the header, and two for each of 64 nodes.
pub const UNITS: usize = 1 + UNITS_PER_NODE * NODES_MAX;

const _: () = assert!(UNITS == 129);
const _: () = assert!(RECORD_BYTES <= SECTOR_BYTES_MAX as usize);
// The area covers the superblocks of GFS2 and btrfs at 64 KiB, so formatting erases them.
const _: () = assert!(UNITS * RECORD_BYTES > 128 * 1024);

/// The stride between records in bytes: max(2048, logical sector size). Records of different writers never share a
/// sector, so no write can overwrite another node's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Unit(u32);

impl Unit {
    /// The unit for sectors of up to 2048 bytes.
    pub const SMALLEST: Unit = Unit(RECORD_BYTES as u32);

    /// The unit for 4096-byte sectors.
    pub const LARGEST: Unit = Unit(SECTOR_BYTES_MAX);

    /// The unit for a logical sector size; `None` unless that is a power of two in 512..=4096.
    pub const fn of_sector(bytes: u32) -> Option<Unit> {
        if !bytes.is_power_of_two() || bytes < 512 || bytes > SECTOR_BYTES_MAX {
            return None;
        }
        Some(Unit(if bytes < RECORD_BYTES as u32 { RECORD_BYTES as u32 } else { bytes }))
    }

    /// Bytes, 2048..=4096.
    pub const fn bytes(self) -> usize {
        self.0 as usize
    }

    /// Byte offset of copy 0 or 1 of a node's slot.
    pub const fn slot_offset(self, node: NodeId, copy: u8) -> usize {
        assert!(copy < 2);
        (1 + UNITS_PER_NODE * node.index() + copy as usize) * self.bytes()
    }

    /// Bytes from offset 0 that contain the header and the records of all nodes up to this one.
    pub const fn read_len(self, highest: NodeId) -> usize {
        (1 + UNITS_PER_NODE * highest.get() as usize) * self.bytes()
    }

    /// Bytes of the whole area, and thus the minimum disk size: 258 KiB, or 516 KiB with 4096-byte sectors.
    pub const fn area_bytes(self) -> usize {
        UNITS * self.bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_never_overlap_and_fill_the_area() {
        for sector in [512, 1024, 2048, 4096] {
            let unit = Unit::of_sector(sector).unwrap();
            let mut offset = unit.bytes();
            for node in (0..NODES_MAX).filter_map(NodeId::from_index) {
                for found in [unit.slot_offset(node, 0), unit.slot_offset(node, 1)] {
                    assert_eq!(found, offset);
                    assert_eq!(found % sector as usize, 0);
                    offset += unit.bytes();
                }
                assert_eq!(unit.read_len(node), offset);
            }
            assert_eq!(unit.area_bytes(), offset);
        }
    }

    #[test]
    fn unsupported_sector_sizes_have_no_unit() {
        for sector in [0, 1, 256, 520, 528, 4104, 8192] {
            assert_eq!(Unit::of_sector(sector), None);
        }
    }
}
