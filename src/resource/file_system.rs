//! The file system on a device: its type, and the kernel's reasons for refusing to mount it.
//!
//! Nothing here or elsewhere runs an fsck. e2fsck empties a journal even if the writes of its replay have failed, as
//! they do on a full thin pool, and no test write can show that they will succeed. The kernel keeps the journal then.

use std::fs::{self, File};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::context::Context;
use super::ext4::{Superblock, field, read_block};
use crate::base::service::Fault;
use crate::drv::os::kmsg::Kmsg;
use crate::drv::sys;

/// Types with the offset and the bytes of their magic number. The driver of ext4 also mounts ext2 and ext3.
const MAGIC: [(&str, usize, &[u8]); 3] =
    [("xfs", 0, b"XFSB"), ("btrfs", 0x1_0040, b"_BHRfS_M"), ("ext4", 0x438, &[0x53, 0xef])];
/// Covers all of these superblocks.
const HEAD_BYTES: usize = 0x1_1000;
/// In the superblock of xfs: the size of a block, and the number of blocks (fs/xfs/libxfs/xfs_format.h).
const XFS_BLOCK_BYTES_AT: usize = 4;
const XFS_BLOCKS_AT: usize = 8;
/// The superblock of btrfs, and in it the size that it uses of this device (include/uapi/linux/btrfs_tree.h).
const BTRFS_SUPERBLOCK_AT: u64 = 0x1_0000;
const BTRFS_DEVICE_BYTES_AT: usize = 0xd1;
/// The first lines of the kernel name the cause of a failed mount, and later ones its consequences.
const KERNEL_LINES_MAX: usize = 4;

/// The types that a mount without `type` can have.
pub fn detected_types() -> impl Iterator<Item = &'static str> {
    // The usual one comes first.
    MAGIC.iter().rev().map(|(kind, ..)| *kind)
}

/// The type to mount: the configured one, or else the one that the superblock shows.
pub fn identify<'a>(device: &File, name: &str, configured: &'a str, cx: &Context<'_>) -> Result<&'a str, Fault> {
    let mut head = [0; HEAD_BYTES];
    // The kernel keeps its cache while anybody has the device open, as the agent has. Other nodes have written since.
    let read = sys::drop_block_cache(device.as_fd()).and_then(|()| device.read_at(&mut head, 0));
    read.map_err(|error| cx.cannot("read", name, error))?;
    let found = MAGIC.iter().find(|(_, at, magic)| head[*at..].starts_with(magic)).map(|(kind, ..)| *kind);
    let unknown = || {
        cx.fault(
            Fault::Misconfigured,
            format_args!("no ext4, xfs or btrfs on {name}; format it in a repair, or set `type`"),
        )
    };
    if configured.is_empty() { found.ok_or_else(unknown) } else { Ok(configured) }
}

/// The type of the file system that begins at this offset in bytes.
pub fn kind_at(path: &Path, start: u64) -> Option<&'static str> {
    let has = |at: usize, magic: &[u8]| read_block(path, start + at as u64).is_some_and(|it| it.starts_with(magic));
    MAGIC.iter().find(|(_, at, magic)| has(*at, magic)).map(|(kind, ..)| *kind)
}

/// The size that the superblock of a file system of this type asks of its device. It begins at the offset `start`.
pub fn size_bytes(path: &Path, start: u64, kind: &str) -> Option<u64> {
    match kind {
        "ext2" | "ext3" | "ext4" => Superblock::read_at(path, start)?.size_bytes(),
        "xfs" => {
            let block = read_block(path, start)?;
            let block_bytes = u32::from_be_bytes(field(&block, XFS_BLOCK_BYTES_AT));
            u64::from_be_bytes(field(&block, XFS_BLOCKS_AT)).checked_mul(block_bytes.into())
        }
        "btrfs" => {
            Some(u64::from_le_bytes(field(&read_block(path, start + BTRFS_SUPERBLOCK_AT)?, BTRFS_DEVICE_BYTES_AT)))
        }
        _ => None,
    }
}

/// Loads the driver for this type, so that no failover waits for it. Fails if there is none, as after its package was
/// removed.
pub fn require_driver(kind: &str, cx: &Context<'_>) -> Result<(), Fault> {
    let Ok(loaded) = fs::read_to_string("/proc/filesystems") else { return Ok(()) };
    if loaded.split_ascii_whitespace().any(|name| name == kind) {
        return Ok(());
    }
    match cx.query(cx.command("modprobe", &["--quiet", &format!("fs-{kind}")])) {
        Err(Fault::Exit(_) | Fault::NotInstalled) => {
            Err(cx.fault(Fault::NotInstalled, format_args!("the kernel has no driver for {kind}")))
        }
        _ => Ok(()),
    }
}

/// Notes what the kernel has logged about a mount of this device since `log` was opened, and with `kind` what
/// that driver has said about options.
pub fn note_kernel_messages(log: &mut Kmsg, path: &Path, kind: Option<&str>, cx: &Context<'_>) {
    let device = path.file_name().unwrap_or_default().to_string_lossy();
    let mut lines = 0;
    log.read_new(&mut |message| {
        if lines < KERNEL_LINES_MAX && explains_mount(message, &device, kind) {
            cx.note(format_args!("kernel: {message}"));
            lines += 1;
        }
    });
}

/// Drivers name the device in brackets, or before they have one the type. Their advice to repair is left out, because
/// they also give it while a journal waits for its replay.
fn explains_mount(message: &str, device: &str, kind: Option<&str>) -> bool {
    let Some((sender, text)) = message.split_once(": ") else { return false };
    let names_device = sender.contains('(') && sender.split(['(', ')', ' ']).any(|word| word == device);
    let advises_repair = text.contains("fsck") || text.contains("xfs_repair");
    (names_device || Some(sender) == kind) && !advises_repair
}

#[cfg(test)]
mod tests {
    use super::explains_mount;

    #[test]
    fn only_the_messages_of_this_mount_are_passed_on() {
        for (message, want) in [
            ("EXT4-fs (sda1): error loading journal", true),
            ("BTRFS error (device sda1 state E): open_ctree failed", true),
            ("ext4: Unknown parameter 'fast'", true),
            ("EXT4-fs (sda11): error loading journal", false),
            ("XFS (sda1): Unmount and run xfs_repair", false),
            ("quorate: Service db: kernel: EXT4-fs (sda1): error loading journal", false),
        ] {
            assert_eq!(explains_mount(message, "sda1", Some("ext4")), want, "{message}");
        }
    }
}
