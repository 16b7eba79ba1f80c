//! Counts the journals of a GFS2 on its disk. The kernel lists them once, at the mount, and shows that list nowhere.
//! The layout is that of Linux's gfs2_ondisk.h, with big-endian numbers.

use std::path::Path;

use crate::drv::disk::block::{Access, BlockFile};
use crate::drv::disk::label::read;

const SUPERBLOCK_AT: u64 = 64 * 1024;
const BLOCK_BYTES_AT: usize = 36;
/// The block of the master directory, which has the directory of the journals.
const MASTER_AT: usize = 56;
/// A block has at most a page. A smaller one is read with what follows it.
const READ_BYTES: u64 = 4096;
const MAGIC: [u8; 4] = [0x01, 0x16, 0x19, 0x70];
const INODE_ENTRIES_AT: usize = 148;
/// The entries of a small directory follow its inode.
const INODE_BYTES: usize = 232;
const ENTRY_BLOCK_AT: usize = 8;
const ENTRY_BYTES_AT: usize = 20;
const ENTRY_NAME_BYTES_AT: usize = 22;
const ENTRY_NAME_AT: usize = 40;

/// Reads past the cache, and blocks as long as the disk does. `None` if the disk fails, and for blocks of 512 bytes, in
/// which the master directory does not fit beside its inode.
pub fn count(device: &Path) -> Option<u32> {
    let file = BlockFile::open(device, Access::Read).ok()?;
    let block_at = |at: u64| read(&file, at, READ_BYTES).ok().filter(|block| block.starts_with(&MAGIC));
    let superblock = block_at(SUPERBLOCK_AT)?;
    let block_bytes = u32::from_be_bytes(field(&superblock, BLOCK_BYTES_AT)?);
    let inode = |number: u64| block_at(number.checked_mul(block_bytes.into())?);
    let master = inode(u64::from_be_bytes(field(&superblock, MASTER_AT)?))?;
    let index = inode(block_of(b"jindex", master.get(INODE_BYTES..block_bytes as usize)?)?)?;
    // Without `.` and `..`.
    u32::from_be_bytes(field(&index, INODE_ENTRIES_AT)?).checked_sub(2)
}

/// The block of the inode that has this name among the entries of a directory.
fn block_of(name: &[u8], mut entries: &[u8]) -> Option<u64> {
    loop {
        let [entry_bytes, name_bytes] =
            [ENTRY_BYTES_AT, ENTRY_NAME_BYTES_AT].map(|at| field(entries, at).map(u16::from_be_bytes));
        let (entry, rest) = entries.split_at_checked(entry_bytes?.into())?;
        if entry.get(ENTRY_NAME_AT..)?.get(..name_bytes?.into())? == name {
            return field(entry, ENTRY_BLOCK_AT).map(u64::from_be_bytes);
        }
        entries = rest;
    }
}

fn field<const BYTES: usize>(bytes: &[u8], at: usize) -> Option<[u8; BYTES]> {
    bytes.get(at..)?.first_chunk().copied()
}
