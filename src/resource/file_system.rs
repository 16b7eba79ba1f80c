//! The file system on a device: its type, and the kernel's reasons for refusing to mount it.
//!
//! Nothing here or elsewhere runs an fsck. e2fsck empties a journal even if the writes of its replay have failed, as
//! they do on a full thin pool, and no test write can show that they will succeed. The kernel keeps the journal then.

use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::context::Context;
use crate::base::service::Fault;
use crate::drv::os::kmsg::Kmsg;
use crate::drv::sys;

/// Types with the offset and the bytes of their magic number. The driver of ext4 also mounts ext2 and ext3.
const MAGIC: [(&str, usize, &[u8]); 3] =
    [("xfs", 0, b"XFSB"), ("btrfs", 0x1_0040, b"_BHRfS_M"), ("ext4", 0x438, &[0x53, 0xef])];
/// Covers all of these superblocks.
const HEAD_BYTES: usize = 0x1_1000;
/// The first lines of the kernel name the cause of a failed mount, and later ones its consequences.
const KERNEL_LINES_MAX: usize = 4;

/// The type to mount: the configured one, or else the one that the superblock shows.
pub fn identify<'a>(device: &File, name: &str, configured: &'a str, cx: &Context<'_>) -> Result<&'a str, Fault> {
    let mut head = [0; HEAD_BYTES];
    // The kernel keeps its cache while anybody has the device open, as the agent has. Other nodes have written since.
    let read = sys::drop_block_cache(device.as_fd()).and_then(|()| device.read_at(&mut head, 0));
    read.map_err(|error| cx.cannot("read", name, error))?;
    let found = MAGIC.iter().find(|(_, at, magic)| head[*at..].starts_with(magic)).map(|(kind, ..)| *kind);
    let unknown =
        || cx.fault(Fault::Misconfigured, format_args!("no ext4, xfs or btrfs on {name}; format it, or set `type`"));
    if configured.is_empty() { found.ok_or_else(unknown) } else { Ok(configured) }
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
