//! Access to the kernel's configfs and sysfs files: one system call sequence per file, no open descriptors, no heap.
//! Tests replace the kernel with a simulated one.

use core::fmt;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::fs::{FileType, Mode, OFlags, RawDir, open};
use rustix::io::Errno;
use rustix::mount::{MountFlags, mount};

use super::misc::open_device;
use crate::drv::file_error::{FileError, Path, path};
use crate::drv::os::kmsg::Kmsg;

/// Buffer for directory entries.
const ENTRIES_BYTES: usize = 2048;

/// Operations on the kernel's files.
pub trait Files {
    /// Creates a directory.
    fn mkdir(&mut self, path: &str) -> Result<(), Errno>;
    /// Removes an empty directory.
    fn rmdir(&mut self, path: &str) -> Result<(), Errno>;
    /// Writes to an existing file in a single call, since the kernel evaluates each call separately.
    fn write(&mut self, path: &str, bytes: &[u8]) -> Result<(), Errno>;
    /// Reads the start of a file and returns the number of bytes.
    fn read(&mut self, path: &str, buffer: &mut [u8]) -> Result<usize, Errno>;
    /// Lists the directories in a directory with their inode numbers.
    fn dirs(&mut self, path: &str, each: &mut dyn FnMut(&[u8], u64)) -> Result<(), Errno>;
    /// Opens a misc device and keeps it open until this value is dropped.
    fn hold(&mut self, device: &str) -> Result<(), FileError>;
    /// Mounts configfs.
    fn mount_configfs(&mut self, path: &str) -> Result<(), Errno>;
    /// Passes all new lines of the kernel log to `each`. Passes none if the log is not readable.
    fn kernel_log(&mut self, each: &mut dyn FnMut(&str));
    /// Waits.
    fn pause(&mut self, moment: Duration);
}

/// The files of the running kernel.
pub struct System {
    log: Option<Kmsg>,
    held: Option<OwnedFd>,
}

impl System {
    /// Reads the kernel log from now on.
    pub fn new() -> System {
        System { log: Kmsg::open().ok(), held: None }
    }
}

impl Default for System {
    fn default() -> System {
        System::new()
    }
}

impl Files for System {
    fn mkdir(&mut self, path: &str) -> Result<(), Errno> {
        rustix::fs::mkdir(path, Mode::from_raw_mode(0o755))
    }

    fn rmdir(&mut self, path: &str) -> Result<(), Errno> {
        rustix::fs::rmdir(path)
    }

    fn write(&mut self, path: &str, bytes: &[u8]) -> Result<(), Errno> {
        let file = open(path, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())?;
        match rustix::io::write(&file, bytes)? {
            length if length == bytes.len() => Ok(()),
            _ => Err(Errno::IO),
        }
    }

    fn read(&mut self, path: &str, buffer: &mut [u8]) -> Result<usize, Errno> {
        let file = open(path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
        rustix::io::read(&file, buffer)
    }

    fn dirs(&mut self, path: &str, each: &mut dyn FnMut(&[u8], u64)) -> Result<(), Errno> {
        let dir = open(path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        let mut buffer = [MaybeUninit::uninit(); ENTRIES_BYTES];
        let mut entries = RawDir::new(dir, &mut buffer);
        while let Some(entry) = entries.next() {
            let entry = entry?;
            let name = entry.file_name().to_bytes();
            if entry.file_type() == FileType::Directory && name != b"." && name != b".." {
                each(name, entry.ino());
            }
        }
        Ok(())
    }

    fn hold(&mut self, device: &str) -> Result<(), FileError> {
        self.held = Some(open_device(device, OFlags::RDONLY)?);
        Ok(())
    }

    fn mount_configfs(&mut self, path: &str) -> Result<(), Errno> {
        let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
        mount("configfs", path, "configfs", flags, None)
    }

    fn kernel_log(&mut self, each: &mut dyn FnMut(&str)) {
        if let Some(log) = &mut self.log {
            log.read_new(each);
        }
    }

    fn pause(&mut self, moment: Duration) {
        std::thread::sleep(moment);
    }
}

/// A number as text, as the kernel's files expect it.
pub fn number(value: impl fmt::Display) -> heapless::String<12> {
    let mut text = heapless::String::new();
    let _ = fmt::write(&mut text, format_args!("{value}"));
    text
}

/// Writes text.
pub fn write(files: &mut impl Files, path: &str, text: &str) -> Result<(), FileError> {
    files.write(path, text.as_bytes()).map_err(|errno| FileError::errno("write", path, errno))
}

/// Creates a directory unless it exists.
pub fn mkdir(files: &mut impl Files, path: &str) -> Result<(), FileError> {
    match files.mkdir(path) {
        Ok(()) | Err(Errno::EXIST) => Ok(()),
        Err(errno) => Err(FileError::errno("create", path, errno)),
    }
}

/// Creates a directory, and replaces an existing one.
pub fn mkdir_new(files: &mut impl Files, path: &str) -> Result<(), FileError> {
    let mut made = files.mkdir(path);
    if made == Err(Errno::EXIST) {
        rmdir(files, path)?;
        made = files.mkdir(path);
    }
    made.map_err(|errno| FileError::errno("create", path, errno))
}

/// Removes a directory if it exists.
pub fn rmdir(files: &mut impl Files, path: &str) -> Result<(), FileError> {
    match files.rmdir(path) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(errno) => Err(FileError::errno("remove", path, errno)),
    }
}

/// Reads a short text file and strips the trailing newline. Returns an empty string if the text is too long or not
/// UTF-8.
pub fn read<'a>(files: &mut impl Files, path: &str, buffer: &'a mut [u8]) -> Result<&'a str, FileError> {
    let length = files.read(path, buffer).map_err(|errno| FileError::errno("read", path, errno))?;
    Ok(core::str::from_utf8(buffer.get(..length).unwrap_or_default()).unwrap_or_default().trim_end())
}

/// Removes all directories in a directory. `inside` is called for each of them first.
pub fn clear<F: Files>(
    files: &mut F,
    dir: &str,
    inside: &mut dyn FnMut(&mut F, &str) -> Result<(), FileError>,
) -> Result<(), FileError> {
    /// More entries than any cluster software creates. A directory that cannot be removed ends the loop earlier with an
    /// error.
    const ROUNDS_MAX: usize = 1024;
    for _ in 0..ROUNDS_MAX {
        let mut first = Path::new();
        let listed = files.dirs(dir, &mut |name, _| {
            if first.is_empty()
                && let Ok(name) = core::str::from_utf8(name)
            {
                first = path(&[dir, "/", name]);
            }
        });
        match listed {
            Ok(()) => {}
            Err(Errno::NOENT) => return Ok(()),
            Err(errno) => return Err(FileError::errno("list", dir, errno)),
        }
        if first.is_empty() {
            return Ok(());
        }
        inside(files, &first)?;
        rmdir(files, &first)?;
    }
    Err(FileError::ignored("empty", dir, "it still contains entries"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dirs_and_files_of_a_real_file_system() {
        let root = std::env::temp_dir().join(format!("quorate-files-{}", std::process::id()));
        let root = root.to_str().unwrap();
        let mut files = System { log: None, held: None };
        mkdir(&mut files, root).unwrap();
        mkdir(&mut files, root).unwrap();
        for id in 1..=3 {
            mkdir(&mut files, &path(&[root, "/", &number(id)])).unwrap();
        }
        let file = path(&[root, "/file"]);
        let missing = write(&mut files, &file, "1").unwrap_err();
        assert!(missing.is_absent());
        assert_eq!(missing.to_string(), format!("cannot write {file}: No such file or directory (os error 2)"));
        std::fs::write(file.as_str(), "abc\n").unwrap();
        assert_eq!(read(&mut files, &file, &mut [0; 16]).unwrap(), "abc");
        let mut seen = Vec::new();
        files.dirs(root, &mut |name, inode| seen.push((name.to_vec(), inode != 0))).unwrap();
        seen.sort();
        assert_eq!(seen, [(b"1".to_vec(), true), (b"2".to_vec(), true), (b"3".to_vec(), true)]);
        std::fs::remove_file(file.as_str()).unwrap();
        clear(&mut files, root, &mut |_, _| Ok(())).unwrap();
        rmdir(&mut files, root).unwrap();
        rmdir(&mut files, root).unwrap();
    }

    #[test]
    fn an_overlong_path_is_an_error() {
        assert_eq!(path(&[&"x".repeat(crate::drv::file_error::PATH_BYTES_MAX + 1)]), "");
    }
}
