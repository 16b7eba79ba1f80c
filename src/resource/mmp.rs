//! ext4's multiple mount protection. Its user keeps changing one block, and the next one watches that block for a
//! while. Sources: Linux, Documentation/filesystems/ext4/mmp.rst and super.rst; e2fsprogs, lib/ext2fs/mmp.c.

use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::context::Context;
use super::device;
use crate::base::service::Fault;
use crate::drv::sys;

const SUPERBLOCK_AT: u64 = 1024;
const LOG_BLOCK_SIZE_AT: usize = 0x18;
const FEATURE_INCOMPAT_AT: usize = 0x60;
const INCOMPAT_MMP: u32 = 0x100;
const MMP_BLOCK_AT: usize = 0x168;

const MAGIC: u32 = 0x004d_4d50;
const SEQUENCE_AT: usize = 0x4;
const NODE_NAME: std::ops::Range<usize> = 0x10..0x50;
const CHECK_INTERVAL_AT: usize = 0x70;
const SEQUENCE_CLEAN: u32 = 0xff4d_4d50;
const SEQUENCE_FSCK: u32 = 0xe24d_4d50;

/// The block of the protection.
pub struct Mmp {
    sequence: u32,
    /// The host name of its last user.
    node: String,
    check_interval_s: u32,
}

fn field<const N: usize>(bytes: &[u8; 1024], at: usize) -> [u8; N] {
    std::array::from_fn(|index| bytes[at + index])
}

impl Mmp {
    /// Reads it from the disk. `None` if the device has none, or cannot be read: fsck reports that.
    pub fn read(path: &Path) -> Option<Mmp> {
        let (device, mut bytes) = (File::open(path).ok()?, [0; 1024]);
        sys::drop_block_cache(device.as_fd()).and_then(|()| device.read_exact_at(&mut bytes, SUPERBLOCK_AT)).ok()?;
        if u32::from_le_bytes(field(&bytes, FEATURE_INCOMPAT_AT)) & INCOMPAT_MMP == 0 {
            return None;
        }
        let block_bytes = 1024u64.checked_shl(u32::from_le_bytes(field(&bytes, LOG_BLOCK_SIZE_AT)))?;
        let at = u64::from_le_bytes(field(&bytes, MMP_BLOCK_AT)).checked_mul(block_bytes)?;
        device.read_exact_at(&mut bytes, at).ok()?;
        (u32::from_le_bytes(field(&bytes, 0)) == MAGIC).then(|| Mmp {
            sequence: u32::from_le_bytes(field(&bytes, SEQUENCE_AT)),
            node: bytes[NODE_NAME]
                .iter()
                .take_while(|byte| byte.is_ascii_graphic())
                .map(|byte| *byte as char)
                .collect(),
            check_interval_s: u16::from_le_bytes(field(&bytes, CHECK_INTERVAL_AT)).into(),
        })
    }

    /// Says what the protection means for the start that follows. Fails if no wait would help.
    pub fn explain(&self, path: &Path, cx: &Context<'_>) -> Result<(), Fault> {
        let (name, node) = (path.display(), &self.node);
        // On a plain partition nothing else keeps a member from mounting it too.
        if cx.task.dependent && device::is_logical_volume(path) {
            cx.note(format_args!("mmp delays each start; with an `lvm` resource, `tune2fs -O ^mmp` on {name} is safe"));
        }
        match self.sequence {
            SEQUENCE_CLEAN => {}
            SEQUENCE_FSCK => {
                let why =
                    format_args!("mmp: fsck runs on {node}; if it was killed, run `tune2fs -f -E clear_mmp {name}`");
                return Err(cx.fault(Fault::Busy, why));
            }
            _ => {
                // e2fsck waits twice before it replays the journal, and once after that.
                let wait_s = 3 * (2 * self.check_interval_s + 1).min(self.check_interval_s + 60);
                cx.note(format_args!(
                    "mmp: {node} has not released {name}; start_ms must allow for a wait of {wait_s} s"
                ));
            }
        }
        Ok(())
    }

    /// Fails if another machine has changed the block since it was read.
    pub fn require_unused(&self, path: &Path, cx: &Context<'_>) -> Result<(), Fault> {
        let now = Mmp::read(path).filter(|now| ![self.sequence, SEQUENCE_CLEAN].contains(&now.sequence));
        let Some(Mmp { node, .. }) = now else { return Ok(()) };
        // e2fsck ends with the advice to use another superblock, which would destroy the mounted file system.
        cx.forget();
        Err(cx.fault(Fault::Busy, format_args!("mmp: {} is in use on {node}; unmount it there", path.display())))
    }
}
