//! Makes the directory below a shared file system immutable, as `chattr +i` does. While nothing is mounted, even root
//! then gets an error instead of writing to the root disk.

use std::ffi::OsString;
use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{IFlags, Mode, OFlags, ResolveFlags, ioctl_getflags, ioctl_setflags};
use rustix::io::Errno;

use super::unit;
use crate::drv::os::root;

/// Has a file with the path of each directory whose flag we have set. Its line may have left /etc/fstab since.
const RECORDS: &str = "/etc/quorate/mount-points";

/// Sets the flag, unless something is mounted there.
pub fn protect(directory: &Path) -> io::Result<()> {
    let bare = match open_bare(directory) {
        // The mount itself reports a missing directory, and a bind mount can be that of a file.
        Err(Errno::XDEV | Errno::NOENT | Errno::NOTDIR) => return Ok(()),
        bare => bare?,
    };
    let flags = ioctl_getflags(&bare)?;
    if flags.contains(IFlags::IMMUTABLE) {
        return Ok(());
    }
    fs::create_dir_all(RECORDS)?;
    let mut record = fs::File::create(Path::new(RECORDS).join(unit::escape(&directory.to_string_lossy())))?;
    record.write_all(directory.as_os_str().as_bytes())?;
    record.sync_all()?;
    ioctl_setflags(&bare, flags | IFlags::IMMUTABLE)?;
    Ok(rustix::fs::fsync(bare)?)
}

/// Creates and protects the directory of a `[[mount]]` in an image, where a file would be lost with the memory.
pub fn protect_in_image(directory: &Path) -> io::Result<()> {
    if !root::is_initramfs()? {
        return Ok(());
    }
    fs::create_dir_all(directory)?;
    // A directory inside a shared file system belongs to all nodes.
    if directory.metadata()?.dev() != fs::metadata("/")?.dev() {
        return Ok(());
    }
    protect(directory)
}

/// Clears the flags that [`protect`] has set. A directory on which something is mounted is left for a later call.
pub fn unprotect_all_but(kept: &[&Path]) -> io::Result<()> {
    for record in fs::read_dir(RECORDS).into_iter().flatten() {
        let record = record?.path();
        let directory = PathBuf::from(OsString::from_vec(fs::read(&record)?));
        // The helper of another mount may be writing this record.
        if directory.is_relative() || kept.contains(&directory.as_path()) {
            continue;
        }
        match open_bare(&directory) {
            Ok(bare) => ioctl_setflags(&bare, ioctl_getflags(&bare)? - IFlags::IMMUTABLE)?,
            Err(Errno::XDEV) => continue,
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => {}
            Err(errno) => return Err(errno.into()),
        }
        fs::remove_file(record)?;
    }
    Ok(())
}

/// Fails with EXDEV if something is mounted there. On the root of a GFS2, the flag would hold for all nodes.
fn open_bare(directory: &Path) -> Result<OwnedFd, Errno> {
    let (parent, name) = directory.parent().zip(directory.file_name()).ok_or(Errno::XDEV)?;
    let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
    let parent = rustix::fs::open(parent, flags | OFlags::PATH, Mode::empty())?;
    rustix::fs::openat2(parent, name, flags, Mode::empty(), ResolveFlags::NO_XDEV | ResolveFlags::NO_SYMLINKS)
}
