//! Prepares the mount of an OCFS2 in place of mount.ocfs2, which would ask corosync for the cluster's name.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::mount::{FsOpenFlags, fsopen};

/// The cluster stack that uses the kernel's DLM, by its name in ocfs2-tools.
pub const STACK: &str = "pcmk";
/// Offset of `s_feature_incompat` in the superblock (fs/ocfs2/ocfs2_fs.h).
const INCOMPAT_AT: usize = 0xe0;
/// Its bit for a file system that takes no cluster locks.
const LOCAL_MOUNT: u8 = 0x08;

/// True if the device has an OCFS2 for one node (`mkfs.ocfs2 -M local`).
pub fn is_local(device: &Path) -> io::Result<bool> {
    let (file, mut superblock) = (File::open(device)?, [0; 512]);
    for block_bytes in [512, 1024, 2048, 4096] {
        file.read_exact_at(&mut superblock, 2 * block_bytes)?;
        if superblock.starts_with(b"OCFSV2") {
            return Ok(superblock[INCOMPAT_AT] & LOCAL_MOUNT != 0);
        }
    }
    Ok(false)
}

/// Selects the stack for all of this kernel's OCFS2 mounts. EBUSY while another one is in use.
pub fn select_stack() -> io::Result<()> {
    // This makes the kernel load the module.
    fsopen("ocfs2", FsOpenFlags::FSOPEN_CLOEXEC)?;
    fs::write("/sys/fs/ocfs2/cluster_stack", STACK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_local_file_system_is_recognized_with_every_block_size() {
        let path = std::env::temp_dir().join(format!("quorate-ocfs2-{}", std::process::id()));
        for (at, features, local) in [(1024, 0x58, true), (8192, 0x58, true), (8192, 0xd0, false)] {
            let mut disk = vec![0; 16384];
            disk[at..at + 6].copy_from_slice(b"OCFSV2");
            disk[at + INCOMPAT_AT] = features;
            fs::write(&path, disk).unwrap();
            assert_eq!(is_local(&path).unwrap(), local);
        }
        fs::remove_file(path).unwrap();
    }
}
