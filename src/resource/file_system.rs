//! The file system on a device that is not mounted: its type, and its check.

use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::context::Context;
use super::mmp::Mmp;
use crate::base::service::Fault;
use crate::drv::sys;

/// Types with the offset and the bytes of their magic number. The driver of ext4 also mounts ext2 and ext3.
const MAGIC: [(&str, usize, &[u8]); 3] =
    [("xfs", 0, b"XFSB"), ("btrfs", 0x1_0040, b"_BHRfS_M"), ("ext4", 0x438, &[0x53, 0xef])];
/// Covers all of these superblocks.
const HEAD_BYTES: usize = 0x1_1000;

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

/// Makes the repairs that are safe without a human. xfs and btrfs do that when they are mounted.
pub fn repair(path: &Path, kind: &str, cx: &Context<'_>) -> Result<(), Fault> {
    if matches!(kind, "xfs" | "btrfs" | "gfs2") {
        return Ok(());
    }
    let mmp = Mmp::read(path);
    mmp.as_ref().map_or(Ok(()), |mmp| mmp.explain(path, cx))?;
    // The exit codes are those of fsck(8). Without the tool, the kernel still replays the journal.
    match cx.query(cx.command(&format!("fsck.{kind}"), &["-p", &path.to_string_lossy()])) {
        Ok(_) | Err(Fault::NotInstalled) => {}
        Err(Fault::Exit(1..=3)) => cx.note(format_args!("fsck has repaired {}", path.display())),
        Err(Fault::Exit(4..=7 | 12)) => return Err(Fault::Damaged),
        Err(fault) => return mmp.map_or(Ok(()), |mmp| mmp.require_unused(path, cx)).and(Err(fault)),
    }
    Ok(())
}
