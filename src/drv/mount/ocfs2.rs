//! Prepares the mount of an OCFS2 in place of mount.ocfs2, which would ask corosync for the cluster's name.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use rustix::fs::{major, minor};
use rustix::mount::{FsOpenFlags, fsopen};

use crate::base::LockspaceName;
use crate::drv::disk::block::{Access, AlignedBuf, BlockError, BlockFile};
use crate::drv::file_error;
use crate::drv::os::lock_file;

/// The cluster stack that uses the kernel's DLM, by its name in ocfs2-tools.
pub const STACK: &str = "pcmk";
/// Offset of `s_feature_incompat` in the superblock (fs/ocfs2/ocfs2_fs.h).
const INCOMPAT_AT: usize = 0xe0;
/// Its bit for a file system that takes no cluster locks.
const LOCAL_MOUNT: u8 = 0x08;
/// Offset of `s_uuid`.
const UUID_AT: usize = 0x150;
const UUID_BYTES: usize = 16;

/// The fields of a superblock that matter before the mount.
#[derive(Debug, PartialEq, Eq)]
pub struct Superblock {
    /// The file system is for one node (`mkfs.ocfs2 -M local`).
    pub is_local: bool,
    /// The name of its lockspace: the UUID in capital hex digits (fs/ocfs2/super.c ocfs2_setup_osb_uuid).
    pub lockspace: String,
}

/// The superblock of the OCFS2 on a device, if there is one. Another node may have written it, so no cache is used.
pub fn superblock(device: &Path) -> Result<Option<Superblock>, BlockError> {
    let mut start = AlignedBuf::zeroed(3 * 4096);
    BlockFile::open(device, Access::Read)?.read_at(&mut start, 0)?;
    let mut places = [512, 1024, 2048, 4096].into_iter().map(|block_bytes| &start[2 * block_bytes..]);
    Ok(places.find(|block| block.starts_with(b"OCFSV2")).map(|block| Superblock {
        is_local: block[INCOMPAT_AT] & LOCAL_MOUNT != 0,
        lockspace: block[UUID_AT..][..UUID_BYTES].iter().map(|byte| format!("{byte:02X}")).collect(),
    }))
}

/// True if the name has the form that OCFS2 gives its lockspaces.
pub fn is_lockspace(name: LockspaceName) -> bool {
    let name = name.as_str();
    name.len() == 2 * UUID_BYTES && name.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'A'..=b'F'))
}

/// The file that has the `major:minor` of a lockspace's device while it is being mounted, and is empty otherwise.
pub fn note(lockspace: &str) -> file_error::Path {
    file_error::path(&["/run/quorate/ocfs2/", lockspace])
}

/// Tells the agent, until this is dropped, which device the mount of an OCFS2 is for.
pub struct Note(File);

impl Note {
    /// Writes the file of [`note`]. A copy of the disk has the same UUID, so this waits for other mounts of that UUID.
    pub fn write(path: &Path, device: &Path) -> io::Result<Note> {
        let (file, number) = (lock_file::open(path)?, fs::metadata(device)?.rdev());
        file.lock()?;
        file.set_len(0)?;
        file.write_all_at(format!("{}:{}\n", major(number), minor(number)).as_bytes(), 0)?;
        Ok(Note(file))
    }
}

impl Drop for Note {
    fn drop(&mut self) {
        // A file in memory can always shrink.
        let _ = self.0.set_len(0);
    }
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
    fn the_superblock_is_found_with_every_block_size() {
        let path = std::env::temp_dir().join(format!("quorate-ocfs2-{}", std::process::id()));
        for (at, features, local) in [(1024, 0x58, true), (8192, 0x58, true), (8192, 0xd0, false)] {
            let mut disk = vec![0; 16384];
            disk[at..at + 6].copy_from_slice(b"OCFSV2");
            disk[at + INCOMPAT_AT] = features;
            disk[at + UUID_AT] = 0xab;
            fs::write(&path, disk).unwrap();
            let found = superblock(&path).unwrap().unwrap();
            assert_eq!(found, Superblock { is_local: local, lockspace: format!("AB{}", "0".repeat(30)) });
            assert!(is_lockspace(LockspaceName::new(&found.lockspace).unwrap()));
        }
        fs::remove_file(path).unwrap();
    }

    #[test]
    fn a_note_names_the_device_only_during_the_mount() {
        let path = std::env::temp_dir().join(format!("quorate-ocfs2-note-{}", std::process::id()));
        fs::write(&path, "left by a killed process").unwrap();
        let note = Note::write(&path, Path::new("/dev/null")).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "1:3\n");
        assert!(lock_file::take(&path).unwrap().is_none());
        drop(note);
        assert_eq!(fs::read_to_string(&path).unwrap(), "");
        fs::remove_file(path).unwrap();
    }
}
