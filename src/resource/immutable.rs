//! Makes a bare mount point immutable, as `chattr +i` does. While nothing is mounted, even root then gets an error
//! instead of writing to the root disk.

use std::ffi::OsString;
use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{Dir, FileType, IFlags, Mode, OFlags, ResolveFlags, ioctl_getflags, ioctl_setflags};
use rustix::io::Errno;

use super::unit;
use crate::drv::os::root;

/// The records of the directories below shared file systems.
const OF_SHARED: &str = "/etc/quorate/mount-points";
/// A directory with more entries, or deeper ones, is hardly what a package has left. It gets the flag alone.
const CONTENTS_MAX: usize = 20_000;
const DEPTH_MAX: usize = 32;
const BENEATH: ResolveFlags = ResolveFlags::NO_XDEV.union(ResolveFlags::NO_SYMLINKS);

/// A directory with a file for each mount point whose flag we have set. It may have left the configuration since.
pub struct Records<'a> {
    directory: &'a Path,
    /// What the mount points contain has the flag too.
    is_deep: bool,
}

impl Records<'_> {
    /// Those of GFS2 and OCFS2.
    pub fn of_shared() -> Records<'static> {
        Records { directory: Path::new(OF_SHARED), is_deep: false }
    }

    /// Those of services. Their packages have often made files there, which a script on a standby would write to.
    pub fn of_services(directory: &Path) -> Records<'_> {
        Records { directory, is_deep: true }
    }

    /// Sets the flag, unless something is mounted there.
    pub fn protect(&self, directory: &Path) -> io::Result<()> {
        let bare = match open_bare(directory) {
            // The mount itself reports a missing directory, and a bind mount can be that of a file.
            Err(Errno::XDEV | Errno::NOENT | Errno::NOTDIR) => return Ok(()),
            bare => bare?,
        };
        if ioctl_getflags(&bare)?.contains(IFlags::IMMUTABLE) {
            return Ok(());
        }
        fs::create_dir_all(self.directory)?;
        let mut record = fs::File::create(self.directory.join(unit::escape(&directory.to_string_lossy())))?;
        record.write_all(directory.as_os_str().as_bytes())?;
        record.sync_all()?;
        let mut left = CONTENTS_MAX;
        if self.is_deep && each_inside(&bare, DEPTH_MAX, &mut |_| left.checked_sub(1).map(|it| left = it)).is_some() {
            set_inside(&bare, true);
        }
        set_flag(&bare, true)?;
        Ok(rustix::fs::fsync(bare)?)
    }

    /// Clears the flags that `protect` has set. A directory on which something is mounted is left for a later call.
    pub fn clear_all_but(&self, kept: &[&Path]) -> io::Result<()> {
        for record in fs::read_dir(self.directory).into_iter().flatten() {
            let record = record?.path();
            let directory = PathBuf::from(OsString::from_vec(fs::read(&record)?));
            // The helper of another mount may be writing this record.
            if directory.is_relative() || kept.contains(&directory.as_path()) {
                continue;
            }
            match open_bare(&directory) {
                // Its flags are those of a mount point around it by now.
                _ if self.is_deep && kept.iter().any(|outer| directory.starts_with(outer)) => {}
                Ok(bare) => {
                    if self.is_deep {
                        set_inside(&bare, false);
                    }
                    set_flag(&bare, false)?;
                }
                Err(Errno::XDEV) => continue,
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => {}
                Err(errno) => return Err(errno.into()),
            }
            fs::remove_file(record)?;
        }
        Ok(())
    }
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
    Records::of_shared().protect(directory)
}

fn set_flag(file: &OwnedFd, is_immutable: bool) -> Result<(), Errno> {
    let mut flags = ioctl_getflags(file)?;
    flags.set(IFlags::IMMUTABLE, is_immutable);
    ioctl_setflags(file, flags)
}

/// One file that refuses the flag does not keep it from the others.
fn set_inside(directory: &OwnedFd, is_immutable: bool) {
    each_inside(directory, DEPTH_MAX, &mut |file| Some(_ = set_flag(file, is_immutable)));
}

/// Visits the directories and plain files below a directory, until `visit` returns `None`. The service's user may own
/// them, so no link is followed, and a file with a second name may be anybody's.
fn each_inside(directory: &OwnedFd, depth: usize, visit: &mut dyn FnMut(&OwnedFd) -> Option<()>) -> Option<()> {
    for entry in Dir::read_from(directory).ok()?.flatten() {
        let name = entry.file_name();
        if [c".", c".."].contains(&name) || !matches!(entry.file_type(), FileType::Directory | FileType::RegularFile) {
            continue;
        }
        let flags = OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let Ok(file) = rustix::fs::openat2(directory, name, flags, Mode::empty(), BENEATH) else { continue };
        let Ok(status) = rustix::fs::fstat(&file) else { continue };
        match FileType::from_raw_mode(status.st_mode) {
            FileType::Directory => each_inside(&file, depth.checked_sub(1)?, visit)?,
            FileType::RegularFile if status.st_nlink == 1 => {}
            _ => continue,
        }
        visit(&file)?;
    }
    Some(())
}

/// Fails with EXDEV if something is mounted there. On the root of a GFS2, the flag would hold for all nodes.
fn open_bare(directory: &Path) -> Result<OwnedFd, Errno> {
    let (parent, name) = directory.parent().zip(directory.file_name()).ok_or(Errno::XDEV)?;
    let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
    let parent = rustix::fs::open(parent, flags | OFlags::PATH, Mode::empty())?;
    rustix::fs::openat2(parent, name, flags, Mode::empty(), BENEATH)
}
