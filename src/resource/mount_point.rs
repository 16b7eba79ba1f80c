//! Paths of mount points. A service's user may own a directory on the way, and swap it for a symbolic link at any time.
//! So each path is opened without following links, and the system calls get the descriptor.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, mkdirat, openat2};
use rustix::io::Errno;
use rustix::mount::{MountPropagationFlags, UnmountFlags, mount_change};
use rustix::process::{chroot, fchdir};
use rustix::thread::move_into_link_name_space;

/// The kernel's limit for the symbolic links in one path.
const LINKS_MAX: u8 = 40;

/// Resolves the symbolic links that only root can have placed. The others stay, and `open` refuses them.
pub fn resolve(path: &str) -> String {
    let (mut real, mut links_left) = (PathBuf::new(), LINKS_MAX);
    walk(&mut real, Path::new(path), &mut links_left);
    real.to_string_lossy().into_owned()
}

fn walk(real: &mut PathBuf, path: &Path, links_left: &mut u8) {
    for name in path.iter().filter(|name| *name != ".") {
        if name == ".." {
            real.pop();
            continue;
        }
        real.push(name);
        if !is_controlled_by_root(real) {
            *links_left = 0;
        } else if let (1.., Ok(target)) = (*links_left, fs::read_link(&real)) {
            *links_left -= 1;
            real.pop();
            walk(real, &target, links_left);
        }
    }
}

fn is_controlled_by_root(path: &Path) -> bool {
    // In a sticky directory, others cannot replace what belongs to root.
    let is_closed = |mode| mode & (libc::S_IWGRP | libc::S_IWOTH) == 0 || mode & libc::S_ISVTX != 0;
    fs::symlink_metadata(path).is_ok_and(|file| file.uid() == 0 && (file.is_symlink() || is_closed(file.mode())))
}

/// Fails with ELOOP if there is a symbolic link on the way.
fn open(path: &Path) -> Result<OwnedFd, Errno> {
    openat2(CWD, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::NO_SYMLINKS)
}

/// The parent directory, and the last name.
fn split(path: &Path) -> (&Path, &OsStr) {
    (path.parent().unwrap_or(path), path.file_name().unwrap_or_default())
}

/// Opens a directory, after creating it and its parents where they are missing.
pub fn create(path: &Path) -> Result<OwnedFd, Errno> {
    let (parent, name) = split(path);
    match open(path) {
        Err(Errno::NOENT) => match mkdirat(create(parent)?, name, Mode::from_raw_mode(0o755)) {
            Ok(()) | Err(Errno::EXIST) => open(path),
            Err(errno) => Err(errno),
        },
        result => result,
    }
}

/// Fails if something that is there would keep `create` from opening a directory. Changes nothing.
pub fn could_create(path: &Path) -> Result<(), Errno> {
    match open(path) {
        Ok(_) if !path.is_dir() => Err(Errno::NOTDIR),
        Err(errno @ (Errno::LOOP | Errno::NOTDIR)) => Err(errno),
        _ => Ok(()),
    }
}

/// A path that leads to the open file, whatever happens to its name.
pub fn path_of(file: &OwnedFd) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

fn is_in_mount(file: &OwnedFd, id: &str) -> bool {
    let fdinfo = fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd())).unwrap_or_default();
    fdinfo.lines().any(|line| line.strip_prefix("mnt_id:").map(str::trim) == Some(id))
}

/// The root of the mount with this id. `None` if the path leads elsewhere, as when another mount covers it.
pub fn root(path: &Path, id: &str) -> Option<OwnedFd> {
    open(path).ok().filter(|root| is_in_mount(root, id))
}

/// True if a process or another mount uses the mount.
pub fn is_busy(path: &Path, id: &str) -> bool {
    // This only marks an idle mount, and the next access removes the mark.
    unmount_with(path, id, UnmountFlags::EXPIRE) == Err(Errno::BUSY)
}

/// Unmounts the mount with this id.
pub fn unmount(path: &Path, id: &str) -> Result<(), Errno> {
    unmount_with(path, id, UnmountFlags::empty())
}

/// Goes by way of the parent, because a descriptor of the mount itself would keep it busy.
fn unmount_with(path: &Path, id: &str, flags: UnmountFlags) -> Result<(), Errno> {
    // Another mount may cover it. A stale NFS mount cannot be opened, but can be unmounted.
    if open(path).is_ok_and(|top| !is_in_mount(&top, id)) {
        return Err(Errno::XDEV);
    }
    let (parent, name) = split(path);
    let parent = open(parent)?;
    rustix::mount::unmount(Path::new(&path_of(&parent)).join(name), flags | UnmountFlags::NOFOLLOW)
}

/// Detaches a mount and all inside it from the namespace of a process. Their originals elsewhere stay mounted.
pub fn detach(process: &Path, path: &Path, id: &str) -> io::Result<()> {
    let namespace = File::open(process.join("ns/mnt"))?;
    let (flags, inside) = (OFlags::PATH | OFlags::CLOEXEC, ResolveFlags::NO_SYMLINKS | ResolveFlags::IN_ROOT);
    let top = openat2(File::open(process.join("root"))?, path, flags, Mode::empty(), inside)?;
    if !is_in_mount(&top, id) {
        return Err(Errno::BUSY.into());
    }
    let (home, root) = (File::open("/proc/self/ns/mnt")?, open(Path::new("/"))?);
    move_into_link_name_space(namespace.as_fd(), None)?;
    let detached = fchdir(&top)
        .and_then(|()| mount_change(".", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC))
        .and_then(|()| rustix::mount::unmount(".", UnmountFlags::DETACH));
    if move_into_link_name_space(home.as_fd(), None).and_then(|()| fchdir(root)).and_then(|()| chroot(".")).is_err() {
        // A check from this mount namespace would prove nothing. Without a report, the stop has failed.
        std::process::exit(1);
    }
    Ok(detached?)
}
