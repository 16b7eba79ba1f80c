//! The superblock of ext2, ext3 and ext4. Source: Linux, Documentation/filesystems/ext4/ (super.rst, ifork.rst
//! and journal.rst).

use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::drv::sys;

const SUPERBLOCK_AT: u64 = 1024;
const BLOCKS_LOW_AT: usize = 0x4;
const LOG_BLOCK_SIZE_AT: usize = 0x18;
const MAGIC_AT: usize = 0x38;
const MAGIC: u16 = 0xef53;
const STATE_AT: usize = 0x3a;
const STATE_UNMOUNTED: u16 = 0x1;
const STATE_ERRORS: u16 = 0x2;
const FEATURE_COMPAT_AT: usize = 0x5c;
const COMPAT_HAS_JOURNAL: u32 = 0x4;
const FEATURE_INCOMPAT_AT: usize = 0x60;
const INCOMPAT_RECOVER: u32 = 0x4;
const INCOMPAT_64BIT: u32 = 0x80;
const INCOMPAT_MMP: u32 = 0x100;
/// 0 for an external journal.
const JOURNAL_INODE_AT: usize = 0xe0;
/// A copy of the journal inode's map of blocks.
const JOURNAL_MAP_AT: usize = 0x10c;
const BLOCKS_HIGH_AT: usize = 0x150;
const MMP_BLOCK_AT: usize = 0x168;

const EXTENT_MAGIC: u16 = 0xf30a;
const EXTENT_DEPTH_MAX: usize = 5;
/// In a node of an extent tree: its depth, and the low and the high part of the block that its first entry names.
const EXTENT_DEPTH_AT: usize = 6;
const FIRST_INDEX_AT: (usize, usize) = (16, 20);
const FIRST_EXTENT_AT: (usize, usize) = (20, 18);

const JOURNAL_MAGIC: u32 = 0xc03b_3998;
/// In the journal's superblock: where the log begins; 0 if it is empty.
const JOURNAL_START_AT: usize = 0x1c;

/// The size of the superblock, and of the block of the multiple mount protection.
pub type Block = [u8; 1024];

/// Reads at this offset in bytes. The cache is dropped first, because other nodes write to the device.
pub fn read_block(path: &Path, at: u64) -> Option<Block> {
    let device = File::open(path).ok()?;
    sys::drop_block_cache(device.as_fd()).ok()?;
    let mut block = [0; _];
    device.read_exact_at(&mut block, at).ok()?;
    Some(block)
}

/// The bytes of a field.
pub fn field<const N: usize>(block: &Block, at: usize) -> [u8; N] {
    std::array::from_fn(|index| block[at + index])
}

/// A superblock with the right magic number.
pub struct Superblock(Block);

impl Superblock {
    /// `None` if the device has another file system, or cannot be read.
    pub fn read(path: &Path) -> Option<Superblock> {
        Superblock::read_at(path, 0)
    }

    /// Reads the superblock of a file system that begins at this offset in bytes. Methods that read further blocks
    /// do not know the offset.
    pub fn read_at(path: &Path, start: u64) -> Option<Superblock> {
        let block = read_block(path, start + SUPERBLOCK_AT)?;
        (u16::from_le_bytes(field(&block, MAGIC_AT)) == MAGIC).then_some(Superblock(block))
    }

    fn state(&self) -> u16 {
        u16::from_le_bytes(field(&self.0, STATE_AT))
    }

    fn word(&self, at: usize) -> u32 {
        u32::from_le_bytes(field(&self.0, at))
    }

    /// The size of the file system.
    pub fn size_bytes(&self) -> Option<u64> {
        let is_large = self.word(FEATURE_INCOMPAT_AT) & INCOMPAT_64BIT != 0;
        let high = if is_large { self.word(BLOCKS_HIGH_AT) } else { 0 };
        self.offset_of(u64::from(high) << 32 | u64::from(self.word(BLOCKS_LOW_AT)))
    }

    /// True if a mount after a crash has a journal to replay.
    pub fn has_journal(&self) -> bool {
        self.word(FEATURE_COMPAT_AT) & COMPAT_HAS_JOURNAL != 0
    }

    /// True if a kernel has met an error since the last fsck.
    pub fn has_error_mark(&self) -> bool {
        self.state() & STATE_ERRORS != 0
    }

    /// True if it has no journal and was not unmounted. Its bitmaps may then offer blocks that files are using.
    pub fn is_unclean(&self) -> bool {
        !self.has_journal() && self.state() & STATE_UNMOUNTED == 0
    }

    /// True if the journal holds transactions, although this superblock asks for no replay. A mount would erase them.
    /// `None` if the journal cannot be read. `external` finds the device of a journal that has its own.
    pub fn disowns_journal(&self, path: &Path, external: impl FnOnce() -> Option<PathBuf>) -> Option<bool> {
        if !self.has_journal() || self.word(FEATURE_INCOMPAT_AT) & INCOMPAT_RECOVER != 0 {
            return Some(false);
        }
        let journal = if self.word(JOURNAL_INODE_AT) == 0 {
            // It follows the block that has the superblock of that device.
            let block_bytes = self.offset_of(1)?;
            read_block(&external()?, (SUPERBLOCK_AT / block_bytes + 1) * block_bytes)?
        } else {
            self.journal_superblock(path)?
        };
        Some(u32::from_be_bytes(field(&journal, 0)) == JOURNAL_MAGIC && field(&journal, JOURNAL_START_AT) != [0; 4])
    }

    /// The first block of the journal's inode.
    fn journal_superblock(&self, path: &Path) -> Option<Block> {
        let read = |number: u64| read_block(path, self.offset_of(number)?);
        // The map of an ext3 begins with the number of that block.
        if u16::from_le_bytes(field(&self.0, JOURNAL_MAP_AT)) != EXTENT_MAGIC {
            return read(self.word(JOURNAL_MAP_AT).into());
        }
        let (mut block, mut node_at) = (self.0, JOURNAL_MAP_AT);
        for _ in 0..=EXTENT_DEPTH_MAX {
            let is_leaf = field(&block, node_at + EXTENT_DEPTH_AT) == [0; 2];
            let (low_at, high_at) = if is_leaf { FIRST_EXTENT_AT } else { FIRST_INDEX_AT };
            let low = u32::from_le_bytes(field(&block, node_at + low_at));
            let high = u16::from_le_bytes(field(&block, node_at + high_at));
            (block, node_at) = (read(u64::from(high) << 32 | u64::from(low))?, 0);
            if is_leaf {
                return Some(block);
            }
        }
        None
    }

    /// The offset in bytes of a block of the file system.
    fn offset_of(&self, block: u64) -> Option<u64> {
        block.checked_mul(1024u64.checked_shl(self.word(LOG_BLOCK_SIZE_AT))?)
    }

    /// The offset in bytes of the block of the multiple mount protection, if it has one.
    pub fn mmp_at(&self) -> Option<u64> {
        if self.word(FEATURE_INCOMPAT_AT) & INCOMPAT_MMP == 0 {
            return None;
        }
        self.offset_of(u64::from_le_bytes(field(&self.0, MMP_BLOCK_AT)))
    }
}
