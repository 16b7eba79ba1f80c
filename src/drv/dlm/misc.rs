//! Opens devices of the kernel's misc class without udev.

use std::os::fd::OwnedFd;

use rustix::fs::{CWD, FileType, Mode, OFlags, makedev, mknodat, open, stat, unlink};
use rustix::io::Errno;

use crate::drv::file_error::{FileError, path};

/// The kernel's list of misc devices, one per line: minor number and name.
const LIST: &str = "/proc/misc";
/// Buffer for the list. Systems usually have about 20 devices.
const LIST_BYTES_MAX: usize = 4096;
/// Major number of misc devices (linux/major.h MISC_MAJOR).
const MAJOR: u32 = 10;

/// Opens a device by its kernel name. If neither devtmpfs nor udev has created a node, this creates one in /dev,
/// because other directories are often mounted with `nodev`.
pub fn open_device(name: &str, flags: OFlags) -> Result<OwnedFd, FileError> {
    let mut list = [0; LIST_BYTES_MAX];
    let length = read_list(&mut list).map_err(|errno| FileError::errno("read", LIST, errno))?;
    let text = core::str::from_utf8(&list[..length]).unwrap_or_default();
    let minor = minor(text, name).ok_or_else(|| FileError::errno("find device", name, Errno::NODEV))?;
    let device = makedev(MAJOR, minor);
    for dir in ["/dev/", "/dev/misc/"] {
        let node = path(&[dir, name]);
        let is_it = stat(node.as_str()).is_ok_and(|found| {
            FileType::from_raw_mode(found.st_mode) == FileType::CharacterDevice && found.st_rdev == device
        });
        if is_it {
            return open(node.as_str(), flags | OFlags::CLOEXEC, Mode::empty())
                .map_err(|errno| FileError::errno("open", &node, errno));
        }
    }
    let own = path(&["/dev/quorate-", name]);
    // A node from an earlier boot may have the minor number of another device.
    let _ = unlink(own.as_str());
    mknodat(CWD, own.as_str(), FileType::CharacterDevice, Mode::RUSR | Mode::WUSR, device)
        .map_err(|errno| FileError::errno("create", &own, errno))?;
    open(own.as_str(), flags | OFlags::CLOEXEC, Mode::empty()).map_err(|errno| FileError::errno("open", &own, errno))
}

/// Reads the whole list, which may take several calls.
fn read_list(buffer: &mut [u8]) -> Result<usize, Errno> {
    let file = open(LIST, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
    let mut length = 0;
    loop {
        match rustix::io::read(&file, &mut buffer[length..])? {
            0 => return Ok(length),
            more => length += more,
        }
    }
}

/// The minor number of a device in the text of /proc/misc.
fn minor(text: &str, name: &str) -> Option<u32> {
    let entries = text.lines().filter_map(|line| line.trim().split_once(' '));
    entries.filter(|(_, found)| found.trim() == name).find_map(|(minor, _)| minor.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minor_number_comes_from_proc_misc() {
        let text = "119 dlm_plock\n120 dlm-monitor\n121 dlm-control\n  1 psaux\n";
        assert_eq!(minor(text, "dlm-monitor"), Some(120));
        assert_eq!(minor(text, "psaux"), Some(1));
        assert_eq!(minor(text, "dlm"), None);
        assert_eq!(minor("x dlm\n", "dlm"), None);
    }

    #[test]
    fn a_device_that_the_kernel_does_not_have_is_named() {
        let error = open_device("no-such-device", OFlags::RDONLY).unwrap_err();
        assert_eq!(error.to_string(), "cannot find device no-such-device: No such device (os error 19)");
    }
}
