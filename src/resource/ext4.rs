//! The superblock of ext2, ext3 and ext4. Source: Linux, Documentation/filesystems/ext4/super.rst.

use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::drv::sys;

const SUPERBLOCK_AT: u64 = 1024;
const LOG_BLOCK_SIZE_AT: usize = 0x18;
const MAGIC_AT: usize = 0x38;
const MAGIC: u16 = 0xef53;
const STATE_AT: usize = 0x3a;
const STATE_UNMOUNTED: u16 = 0x1;
const STATE_ERRORS: u16 = 0x2;
const FEATURE_COMPAT_AT: usize = 0x5c;
const COMPAT_HAS_JOURNAL: u32 = 0x4;
const FEATURE_INCOMPAT_AT: usize = 0x60;
const INCOMPAT_MMP: u32 = 0x100;
const MMP_BLOCK_AT: usize = 0x168;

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
    /// `None` if the device has another file system, or cannot be read. The mount reports that.
    pub fn read(path: &Path) -> Option<Superblock> {
        let block = read_block(path, SUPERBLOCK_AT)?;
        (u16::from_le_bytes(field(&block, MAGIC_AT)) == MAGIC).then_some(Superblock(block))
    }

    fn state(&self) -> u16 {
        u16::from_le_bytes(field(&self.0, STATE_AT))
    }

    fn word(&self, at: usize) -> u32 {
        u32::from_le_bytes(field(&self.0, at))
    }

    /// True if a kernel has met an error since the last fsck.
    pub fn has_error_mark(&self) -> bool {
        self.state() & STATE_ERRORS != 0
    }

    /// True if it has no journal and was not unmounted. Its bitmaps may then offer blocks that files are using.
    pub fn is_unclean(&self) -> bool {
        let has_journal = self.word(FEATURE_COMPAT_AT) & COMPAT_HAS_JOURNAL != 0;
        !has_journal && self.state() & STATE_UNMOUNTED == 0
    }

    /// The offset in bytes of the block of the multiple mount protection, if it has one.
    pub fn mmp_at(&self) -> Option<u64> {
        if self.word(FEATURE_INCOMPAT_AT) & INCOMPAT_MMP == 0 {
            return None;
        }
        let block_bytes = 1024u64.checked_shl(self.word(LOG_BLOCK_SIZE_AT))?;
        u64::from_le_bytes(field(&self.0, MMP_BLOCK_AT)).checked_mul(block_bytes)
    }
}
