//! Moves this process from the initramfs to the real root file system.

use std::io;

use rustix::fs::{stat, statfs};
use rustix::process::{chdir, chroot};

/// File system types of an initramfs (linux/magic.h).
const RAMFS: u64 = 0x8584_58f6;
const TMPFS: u64 = 0x0102_1994;

/// True if the root of this process is an initramfs.
pub fn is_initramfs() -> io::Result<bool> {
    let kind = statfs("/")?.f_type as u64;
    Ok(kind == RAMFS || kind == TMPFS)
}

/// True between the move of /sys to the real root and [`follow`].
pub fn is_being_left() -> bool {
    stat("/sys/kernel").is_err()
}

/// Enters the root file system mounted over the current one. False if there is none yet.
///
/// switch_root changes the root of PID 1 only. For other processes `/` remains the initramfs, which is empty by then,
/// and only `/..` leads to the file system mounted on top.
pub fn follow() -> io::Result<bool> {
    let (own, upper) = (stat("/")?, stat("/..")?);
    if (own.st_dev, own.st_ino) == (upper.st_dev, upper.st_ino) {
        return Ok(false);
    }
    chroot("/..")?;
    chdir("/")?;
    Ok(true)
}
