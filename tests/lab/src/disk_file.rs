//! The files behind the disks, including partitions of a file that two disks share.

use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use fs_err as fs;
use fs_err::os::unix::fs::FileExt;
use gpt::GptConfig;
use gpt::disk::LogicalBlockSize;
use gpt::mbr::ProtectiveMBR;
use gpt::partition_types::LINUX_FS;

/// The sector size of all targets in the lab.
const SECTOR_BYTES: u64 = 512;
/// The usual start of the first partition.
const FIRST_AT: u64 = 1 << 20;

/// The storage behind a disk: a whole file, or a partition inside one.
#[derive(Clone, Debug)]
pub struct DiskFile {
    pub path: PathBuf,
    /// The offset of the disk in the file.
    pub offset: u64,
    pub bytes: u64,
}

impl DiskFile {
    /// Creates a file and uses all of it.
    pub fn create(path: PathBuf, bytes: u64) -> Result<Self> {
        fs::File::create(&path)?.set_len(bytes)?;
        Ok(Self { path, offset: 0, bytes })
    }

    /// Creates two partitions, numbers 1 and 2. The first has `first_bytes` bytes, the second the remaining space.
    pub fn partition(&self, first_bytes: u64) -> Result<[Self; 2]> {
        let mut device = fs::OpenOptions::new().read(true).write(true).open(&self.path)?.into_file();
        let sectors = u32::try_from(self.bytes / SECTOR_BYTES).context("the lab's disks are small")?;
        // Without a protective MBR, Linux ignores the GPT.
        ProtectiveMBR::with_lb_size(sectors - 1).overwrite_lba0(&mut device)?;
        let config = GptConfig::new().writable(true).logical_block_size(LogicalBlockSize::Lb512);
        let mut disk = config.create_from_device(device, None)?;
        let first_at = FIRST_AT / SECTOR_BYTES;
        let second_at = first_at + first_bytes / SECTOR_BYTES;
        let end = disk.header().last_usable + 1;
        for (number, name, from, to) in [(1, "qdisk", first_at, second_at), (2, "data", second_at, end)] {
            disk.add_partition_at(name, number, from, to - from, LINUX_FS, 0)?;
        }
        disk.write()?;
        Ok([(first_at, second_at), (second_at, end)].map(|(from, to)| Self {
            path: self.path.clone(),
            offset: from * SECTOR_BYTES,
            bytes: (to - from) * SECTOR_BYTES,
        }))
    }

    /// Reads from the disk at offset `at`.
    pub fn read_at(&self, into: &mut [u8], at: u64) -> Result<()> {
        Ok(fs::File::open(&self.path)?.read_exact_at(into, self.offset + at)?)
    }

    /// Reads the whole disk.
    pub fn read(&self) -> Result<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(self.bytes)?];
        self.read_at(&mut bytes, 0)?;
        Ok(bytes)
    }

    /// Overwrites the disk from its first byte, in place, because the target has the file open.
    pub fn write(&self, bytes: &[u8]) -> Result<()> {
        self.write_at(bytes, 0)
    }

    /// Overwrites the disk in place, from byte offset `at`.
    pub fn write_at(&self, bytes: &[u8], at: u64) -> Result<()> {
        Ok(fs::OpenOptions::new().write(true).open(&self.path)?.write_all_at(bytes, self.offset + at)?)
    }

    /// Runs `make` on a file with the contents of the disk, and copies the result back if that is not the disk's own
    /// file.
    pub fn in_file<T>(&self, scratch: &Path, make: impl FnOnce(&Path) -> Result<T>) -> Result<T> {
        if self.offset == 0 {
            return make(&self.path);
        }
        fs::write(scratch, self.read()?)?;
        let made = make(scratch)?;
        self.write(&fs::read(scratch)?)?;
        Ok(made)
    }
}

impl fmt::Display for DiskFile {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.path.display())?;
        if self.offset > 0 {
            write!(out, ", {} bytes at offset {}", self.bytes, self.offset)?;
        }
        Ok(())
    }
}

/// Copies the files with this extension to another directory. Holes stay holes.
pub fn copy_all(extension: &str, from: &Path, to: &Path) -> Result<()> {
    for entry in fs::read_dir(from)? {
        let path = entry?.path();
        if path.extension() == Some(extension.as_ref()) {
            xtask::process::output(std::process::Command::new("cp").arg(path).arg(to))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_to_a_partition_stay_inside_it() {
        let dir = tempfile::tempdir().unwrap();
        let whole = DiskFile::create(dir.path().join("lun"), 16 << 20).unwrap();
        let [qdisk, data] = whole.partition(8 << 20).unwrap();
        assert_eq!((qdisk.offset, qdisk.bytes, data.offset), (1 << 20, 8 << 20, 9 << 20));
        for (disk, byte) in [(&qdisk, 1), (&data, 2)] {
            disk.write(&vec![byte; disk.bytes as usize]).unwrap();
        }
        assert!(qdisk.read().unwrap().iter().all(|byte| *byte == 1));
        let table = GptConfig::new().only_valid_headers(true).open(&whole.path).unwrap();
        let found: Vec<_> =
            table.partitions().values().map(|found| found.bytes_start(LogicalBlockSize::Lb512)).collect();
        assert_eq!(found.into_iter().collect::<Result<Vec<_>, _>>().unwrap(), [qdisk.offset, data.offset]);
    }

    #[test]
    fn a_partition_can_be_modified_as_a_separate_file() {
        let dir = tempfile::tempdir().unwrap();
        let whole = DiskFile::create(dir.path().join("lun"), 16 << 20).unwrap();
        let [qdisk, _] = whole.partition(8 << 20).unwrap();
        let scratch = dir.path().join("scratch");
        qdisk.in_file(&scratch, |file| Ok(fs::write(file, b"header")?)).unwrap();
        let mut found = [0; 7];
        qdisk.read_at(&mut found, 0).unwrap();
        assert_eq!(&found, b"header\0");
        let used = whole.in_file(&scratch, |file| Ok(file.to_owned())).unwrap();
        assert_eq!(used, whole.path);
    }
}
