//! Reads and writes a disk, or a disk image file, without the page cache.
//!
//! `O_DIRECT` is needed because data from other nodes must be read from the disk, and `O_DSYNC` because a completed
//! write must be on it. Both require aligned memory, offsets and lengths; [`AlignedBuf`] provides the memory.

use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, FileTypeExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::OFlags;
use rustix::io::Errno;

use crate::disk::{DiskError, Unit};

/// Devices require at most page alignment.
const ALIGNMENT: usize = 4096;

/// Zeroed memory of fixed size, aligned for `O_DIRECT`.
#[derive(Debug)]
pub struct AlignedBuf {
    bytes: Box<[u8]>,
    start: usize,
    len: usize,
}

impl AlignedBuf {
    /// Allocates `len` zero bytes. The boxed slice is larger, and its aligned part is used; it never moves.
    pub fn zeroed(len: usize) -> AlignedBuf {
        let bytes = vec![0; len + ALIGNMENT].into_boxed_slice();
        let start = bytes.as_ptr().align_offset(ALIGNMENT);
        assert!(start <= ALIGNMENT, "no page-aligned start in the buffer");
        AlignedBuf { bytes, start, len }
    }
}

impl std::ops::Deref for AlignedBuf {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        &self.bytes[self.start..self.start + self.len]
    }
}

impl std::ops::DerefMut for AlignedBuf {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes[self.start..self.start + self.len]
    }
}

/// How a disk is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Read only.
    Read,
    /// Read and write.
    Write,
    /// Read and write. A block device is also claimed exclusively: this fails as busy if it is mounted or part of a
    /// multipath, LVM or md device.
    Exclusive,
}

/// The operation that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Doing {
    /// Opening.
    Open,
    /// Getting the size or sector size.
    Measure,
    /// Reading.
    Read,
    /// Writing. The data may or may not have reached the disk.
    Write,
}

/// An error of a disk operation, in a form that can be stored and compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlockError {
    /// A system call failed.
    Os {
        /// The operation.
        doing: Doing,
        /// Byte offset; 0 for `Open` and `Measure`.
        at: u64,
        /// Errno.
        errno: i32,
    },
    /// Fewer bytes than requested, because the disk ends there.
    Short {
        /// The operation.
        doing: Doing,
        /// Byte offset.
        at: u64,
    },
    /// Neither a block device nor a regular file.
    NotADisk,
    /// Unsupported logical sector size.
    Sector(u32),
    /// The disk is too small for a quorum disk.
    TooSmall {
        /// Its size in bytes.
        have: u64,
        /// The minimum size in bytes.
        need: u64,
    },
}

impl BlockError {
    fn os(doing: Doing, at: u64, error: &io::Error) -> BlockError {
        if error.kind() == io::ErrorKind::UnexpectedEof || error.kind() == io::ErrorKind::WriteZero {
            return BlockError::Short { doing, at };
        }
        BlockError::Os { doing, at, errno: error.raw_os_error().unwrap_or(Errno::IO.raw_os_error()) }
    }

    /// The errno, if a system call failed.
    pub fn errno(&self) -> Option<Errno> {
        match self {
            BlockError::Os { errno, .. } => Some(Errno::from_raw_os_error(*errno)),
            _ => None,
        }
    }
}

impl fmt::Display for BlockError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = |doing: &Doing| match doing {
            Doing::Open => "open",
            Doing::Measure => "measure",
            Doing::Read => "read",
            Doing::Write => "write",
        };
        match self {
            BlockError::Os { doing: Doing::Open, errno, .. } => {
                write!(f, "cannot open: {}", io::Error::from_raw_os_error(*errno))?;
                match Errno::from_raw_os_error(*errno) {
                    Errno::BUSY => {
                        f.write_str("; it is mounted or part of a multipath, LVM or md device (then use that device)")
                    }
                    Errno::ACCESS | Errno::PERM => {
                        f.write_str("; this needs root, and in a container access to the device")
                    }
                    _ => Ok(()),
                }
            }
            BlockError::Os { doing, at, errno } => {
                write!(f, "cannot {} at byte {at}: {}", verb(doing), io::Error::from_raw_os_error(*errno))?;
                if Errno::from_raw_os_error(*errno) == Errno::BADE {
                    f.write_str("; a SCSI reservation blocks writes from this machine")?;
                }
                Ok(())
            }
            BlockError::Short { doing, at } => write!(f, "cannot {} at byte {at}: end of disk", verb(doing)),
            BlockError::NotADisk => f.write_str("not a block device or regular file"),
            BlockError::Sector(bytes) => {
                write!(
                    f,
                    "unsupported logical sector size of {bytes} bytes; a quorum disk needs 512, 1024, 2048 or 4096"
                )
            }
            BlockError::TooSmall { have, need } => {
                write!(f, "too small for a quorum disk: {have} bytes, needs {need}")
            }
        }
    }
}

impl std::error::Error for BlockError {}

/// Reduces the error to the cases that the core distinguishes.
impl From<BlockError> for DiskError {
    fn from(error: BlockError) -> DiskError {
        match error.errno() {
            Some(Errno::NOENT | Errno::NODEV | Errno::NXIO) => DiskError::Absent,
            // The errno of the block layer for a RESERVATION CONFLICT: blk_status_to_errno, include/linux/blk_types.h.
            Some(Errno::BADE) => DiskError::Conflict,
            _ => DiskError::Io,
        }
    }
}

/// An open disk.
#[derive(Debug)]
pub struct BlockFile {
    file: File,
    direct: bool,
    sector: u32,
    bytes: u64,
}

impl BlockFile {
    /// Opens a block device or a regular file.
    ///
    /// Some file systems refuse `O_DIRECT` (tmpfs before Linux 6.6, some FUSE). Regular files there are opened without
    /// it, see [`BlockFile::is_direct`]. Devices never are, because their page cache may be outdated.
    pub fn open(path: &Path, access: Access) -> Result<BlockFile, BlockError> {
        BlockFile::open_with_sector(path, access, 512)
    }

    /// Like `open`. A regular file is treated as a disk with this logical sector size.
    pub fn open_with_sector(path: &Path, access: Access, file_sector: u32) -> Result<BlockFile, BlockError> {
        // Check the type first, because just opening a tape or a FIFO has side effects.
        let kind = std::fs::metadata(path).map_err(|error| BlockError::os(Doing::Open, 0, &error))?.file_type();
        if !kind.is_file() && !kind.is_block_device() {
            return Err(BlockError::NotADisk);
        }
        let device = kind.is_block_device();
        let open = |direct: bool| {
            let mut flags = OFlags::DSYNC;
            flags.set(OFlags::DIRECT, direct);
            // Without O_CREAT this claims the block device. It has no effect on a regular file.
            flags.set(OFlags::EXCL, device && access == Access::Exclusive);
            let flags = flags.bits() as i32;
            OpenOptions::new().read(true).write(access != Access::Read).custom_flags(flags).open(path)
        };
        let (mut file, direct) = match open(true) {
            Ok(file) if device || takes_direct(&file) => (file, true),
            Err(error) if device || error.raw_os_error() != Some(Errno::INVAL.raw_os_error()) => {
                return Err(BlockError::os(Doing::Open, 0, &error));
            }
            Ok(_) | Err(_) => (open(false).map_err(|error| BlockError::os(Doing::Open, 0, &error))?, false),
        };
        let sector = if device {
            rustix::fs::ioctl_blksszget(&file).map_err(|errno| BlockError::os(Doing::Measure, 0, &errno.into()))?
        } else {
            file_sector
        };
        let bytes = file.seek(SeekFrom::End(0)).map_err(|error| BlockError::os(Doing::Measure, 0, &error))?;
        Ok(BlockFile { file, direct, sector, bytes })
    }

    /// True if the page cache is bypassed.
    pub fn is_direct(&self) -> bool {
        self.direct
    }

    /// Logical sector size in bytes.
    pub fn sector_bytes(&self) -> u32 {
        self.sector
    }

    /// Size of the disk in bytes when it was opened.
    pub fn disk_bytes(&self) -> u64 {
        self.bytes
    }

    /// The distance between records on this disk. An error if it cannot be a quorum disk.
    pub fn unit(&self) -> Result<Unit, BlockError> {
        let unit = Unit::of_sector(self.sector).ok_or(BlockError::Sector(self.sector))?;
        let need = unit.area_bytes() as u64;
        if self.bytes < need {
            return Err(BlockError::TooSmall { have: self.bytes, need });
        }
        Ok(unit)
    }

    /// Fills `into` from byte offset `at`. The buffer must come from an [`AlignedBuf`]; offset and length must be
    /// sector-aligned.
    pub fn read_at(&self, into: &mut [u8], at: u64) -> Result<(), BlockError> {
        self.file.read_exact_at(into, at).map_err(|error| BlockError::os(Doing::Read, at, &error))
    }

    /// Writes `from` at byte offset `at`. When this returns, the data is on the disk. Alignment as for `read_at`.
    pub fn write_at(&self, from: &[u8], at: u64) -> Result<(), BlockError> {
        self.file.write_all_at(from, at).map_err(|error| BlockError::os(Doing::Write, at, &error))
    }
}

/// True if the file system supports direct I/O with 2048-byte records. With 4096-byte sectors the open succeeds but
/// reads fail.
fn takes_direct(file: &File) -> bool {
    let mut record = AlignedBuf::zeroed(Unit::SMALLEST.bytes());
    match file.read_at(&mut record, Unit::SMALLEST.bytes() as u64) {
        Ok(_) => true,
        Err(error) => error.raw_os_error() != Some(Errno::INVAL.raw_os_error()),
    }
}
