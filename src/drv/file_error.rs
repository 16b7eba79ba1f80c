//! Errors of operations on the kernel's files, with paths in fixed memory.

use core::fmt;

use rustix::io::Errno;

/// Longest path in bytes: that of a lockspace member.
pub const PATH_BYTES_MAX: usize = 192;

/// A path of a kernel file.
pub type Path = heapless::String<PATH_BYTES_MAX>;

/// A failed operation on a file or directory.
#[derive(Clone, PartialEq, Eq)]
pub struct FileError {
    /// The operation, as a verb.
    pub verb: &'static str,
    /// The file or directory.
    pub path: Path,
    /// The cause.
    pub cause: Cause,
}

/// Why an operation failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The system call failed.
    Errno(Errno),
    /// The system call succeeded but did not have the expected effect.
    Ignored(&'static str),
}

impl FileError {
    /// A system call that failed.
    pub fn errno(verb: &'static str, path: &str, errno: Errno) -> FileError {
        FileError { verb, path: truncated(path), cause: Cause::Errno(errno) }
    }

    /// A system call without the expected effect.
    pub fn ignored(verb: &'static str, path: &str, what: &'static str) -> FileError {
        FileError { verb, path: truncated(path), cause: Cause::Ignored(what) }
    }

    /// True if the file or its kernel object does not exist.
    pub fn is_absent(&self) -> bool {
        matches!(self.cause, Cause::Errno(errno) if is_absent(errno))
    }
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot {} {}: ", self.verb, self.path)?;
        match self.cause {
            Cause::Errno(errno) => write!(f, "{errno}"),
            Cause::Ignored(what) => f.write_str(what),
        }
    }
}

impl fmt::Debug for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// True if there is no such file, or if its sysfs object disappeared between open and write.
pub fn is_absent(errno: Errno) -> bool {
    matches!(errno, Errno::NOENT | Errno::NODEV)
}

/// A truncated path, for messages only.
fn truncated(path: &str) -> Path {
    let mut short = Path::new();
    let _ = path.chars().try_for_each(|c| short.push(c));
    short
}

/// Joins the parts of a path. A path that is too long becomes empty, which names no file.
pub fn path(parts: &[&str]) -> Path {
    let mut path = Path::new();
    if parts.iter().any(|part| path.push_str(part).is_err()) {
        path.clear();
    }
    path
}
