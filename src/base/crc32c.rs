//! The checksum of every record that quorate writes.

use crc::{CRC_32_ISCSI, Crc, Table};

/// CRC-32C (Castagnoli), as in iSCSI. The tables take 16 KiB and make it six times as fast as a single one: simulated disks do little else.
pub static CRC32C: Crc<u32, Table<16>> = Crc::<u32, Table<16>>::new(&CRC_32_ISCSI);
