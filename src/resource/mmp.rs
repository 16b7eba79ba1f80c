//! ext4's multiple mount protection. Its user keeps changing one block, and the next one watches that block for a
//! while. Sources: Linux, Documentation/filesystems/ext4/mmp.rst and fs/ext4/mmp.c.

use std::path::Path;

use super::context::Context;
use super::ext4::{Superblock, field, read_block};
use crate::base::service::Fault;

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

impl Mmp {
    /// Reads it from the disk. `None` if the device has none, or cannot be read: the mount reports that.
    pub fn read(path: &Path) -> Option<Mmp> {
        let bytes = read_block(path, Superblock::read(path)?.mmp_at()?)?;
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
        cx.note(format_args!(
            "mmp delays each failover, and adds to the guards only where quorate is stopped; `tune2fs -O ^mmp` \
             removes it"
        ));
        match self.sequence {
            SEQUENCE_CLEAN => {}
            SEQUENCE_FSCK => {
                let why = format_args!(
                    "mmp: fsck runs on {node}; if it was killed, run `tune2fs -f -E clear_mmp {name}` in a repair"
                );
                return Err(cx.fault(Fault::Busy, why));
            }
            _ => {
                // The kernel waits before it writes its own sequence number, and again after that.
                let wait_s = 2 * (2 * self.check_interval_s + 1).min(self.check_interval_s + 60);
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
        // A mount that has failed for another reason may have left this machine's own number there.
        if node != self.node && node == rustix::system::uname().nodename().to_string_lossy() {
            return Ok(());
        }
        // The advice to wait, and the kernel's dump of the block, would only hide the cause.
        cx.forget();
        Err(cx.fault(Fault::Busy, format_args!("mmp: {} is in use on {node}; unmount it there", path.display())))
    }
}
