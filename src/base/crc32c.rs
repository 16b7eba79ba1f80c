//! The checksum of every record that quorate writes.

use crc::{CRC_32_ISCSI, Crc, Table};

/// CRC-32C (Castagnoli), as in iSCSI. Slicing-by-16 (16 KiB) is six times faster than one table; checksums dominate
/// simulated disk I/O.
pub static CRC32C: Crc<u32, Table<16>> = Crc::<u32, Table<16>>::new(&CRC_32_ISCSI);
