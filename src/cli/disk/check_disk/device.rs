//! The disk under test as one machine sees it, and the reasons not to touch it.

use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use rustix::io::Errno;

use crate::admin::run::disk_test::check::{device_of, machine_of, model_of};
use crate::api::{Exit, Failure, socket};
use crate::base::CRC32C;
use crate::cli::disk::pr::owned;
use crate::disk::header;
use crate::disk::record::first_record;
use crate::disk::signature::{PROBE_BYTES, Signature, at_start};
use crate::drv::disk::block::{Access, AlignedBuf, BlockError, BlockFile, Doing};
use crate::drv::disk::nvme::NvmeDisk;
use crate::drv::disk::{scan, wwid};
use crate::drv::{EmuDisk, SgDisk};
use crate::scsi::target::Request;
use crate::scsi::{PrError, PrOutcome};

/// The size of the test block: a multiple of every sector size.
pub const BLOCK_BYTES: usize = 4096;
/// This much of the disk and of each partition is watched for writes. It includes all slots of a quorum disk.
const HEAD_BYTES: u64 = 1 << 20;
/// Partitioning tools leave the end of the first MiB unused.
pub const BLOCK_AT: u64 = HEAD_BYTES - BLOCK_BYTES as u64;
pub const COMMAND_TIMEOUT_MS: u32 = 10_000;
/// Attempts at a command that the target asks to have repeated.
const ATTEMPTS_MAX: u64 = 8;
const WATCH_MS: u32 = 1000;
/// For heartbeats of unknown interval. The slowest are sanlock's, every 20 s.
const WATCH_LONG_MS: u32 = 25_000;

/// The way in which reservation commands reach the disk.
enum Backend {
    Scsi(SgDisk),
    Nvme(NvmeDisk),
    Emulated(EmuDisk),
    Unsupported,
}

/// A whole disk. Nothing on this machine can mount it or a partition of it while this exists.
pub struct Device {
    pub path: PathBuf,
    /// Its directory in sysfs; `None` if it is emulated.
    pub dir: Option<PathBuf>,
    file: BlockFile,
    /// The claims on the multipath map of which `file` is a path, or on its partitions.
    _map: Vec<BlockFile>,
    backend: Backend,
}

fn needs_force(contents: &dyn std::fmt::Display) -> Failure {
    let why = format!(
        "the disk holds {contents}, which a third machine may be using. If you are sure that none does, run the test \
         with --force; the data is kept"
    );
    (Exit::No, why)
}

fn claim(path: &Path) -> Result<BlockFile, Failure> {
    BlockFile::open(path, Access::Exclusive).map_err(|error| match error.errno() {
        Some(Errno::BUSY) => {
            (Exit::No, "the disk is in use: mounted, or held by LVM, md, swap or another `disk test`".into())
        }
        Some(Errno::ACCESS | Errno::PERM) => (Exit::Permission, error.to_string()),
        _ => failure(error),
    })
}

/// The directories in sysfs of the devices that must be free if a map is unused. The partitions of a map are maps
/// themselves (kpartx), which have claimed it even while nothing uses them.
fn tops_of(map: PathBuf) -> Vec<PathBuf> {
    let holders: Vec<PathBuf> = wwid::entries(&map.join("holders")).collect();
    let is_partition = |dir: &PathBuf| wwid::attribute(dir, "dm/uuid").is_some_and(|uuid| uuid.starts_with("part"));
    if !holders.is_empty() && holders.iter().all(is_partition) { holders } else { vec![map] }
}

/// The multipath map that has the disk with this directory in sysfs as a path.
fn map_over(unit: &Path) -> Option<PathBuf> {
    scan::multipath_map(&device_of(unit.into())).and_then(|_| wwid::entries(&unit.join("holders")).next())
}

/// Is the disk with this directory in sysfs mounted, or held by LVM, md or swap?
pub fn is_in_use(unit: &Path) -> bool {
    let tops = map_over(unit).map_or_else(|| vec![unit.into()], tops_of);
    tops.into_iter().any(|top| claim(&device_of(top)).is_err())
}

impl Device {
    /// Claims the disk. A regular file is an emulated disk, which is used as this nexus.
    pub fn claim(path: PathBuf, nexus: u32) -> Result<Device, Failure> {
        let dir = scan::units(&path).pop();
        let map = scan::multipath_map(&path).and_then(|_| wwid::entries(&dir.as_ref()?.join("holders")).next());
        let (file, _map) = match map {
            Some(map) => {
                let claims = tops_of(map).into_iter().map(|top| claim(&device_of(top))).collect::<Result<_, _>>()?;
                (BlockFile::open(&path, Access::Write).map_err(failure)?, claims)
            }
            None => (claim(&path)?, Vec::new()),
        };
        if file.disk_bytes() < HEAD_BYTES {
            return Err((Exit::Device, "the disk is smaller than 1 MiB".into()));
        }
        let backend = if path.is_file() {
            Backend::Emulated(EmuDisk::open(&path, nexus).map_err(|error| (Exit::Device, error.to_string()))?)
        } else if is_of_an_agent(&path)? {
            return Err((Exit::No, "the disk is in use: it is a data disk of the running agent".into()));
        } else if let Some(namespace) = NvmeDisk::open(&path).map_err(|error| (Exit::Device, error.to_string()))? {
            Backend::Nvme(namespace)
        } else {
            SgDisk::open(&path).map_or(Backend::Unsupported, Backend::Scsi)
        };
        Ok(Device { dir, path, file, _map, backend })
    }

    /// Sends a reservation command. Apart from the CLEAR that cleans up, all are a `PrCommand`.
    pub fn send(&self, request: Request) -> PrOutcome {
        let mut attempts = 0;
        loop {
            let outcome = match &self.backend {
                Backend::Scsi(disk) => disk.ask(&request, COMMAND_TIMEOUT_MS),
                Backend::Nvme(disk) => disk.ask(request),
                Backend::Emulated(disk) => disk.execute(request),
                // INVALID COMMAND OPERATION CODE.
                Backend::Unsupported => Err(PrError::IllegalRequest { asc: 0x20, ascq: 0 }),
            };
            match outcome {
                Err(error) if error.is_passing() && attempts < ATTEMPTS_MAX => {
                    sleep(Duration::from_millis(50 * attempts))
                }
                outcome => return outcome,
            }
            attempts += 1;
        }
    }

    /// Reads the test block, bypassing the page cache.
    pub fn read(&self) -> Result<AlignedBuf, BlockError> {
        let mut block = AlignedBuf::zeroed(BLOCK_BYTES);
        self.file.read_at(&mut block, BLOCK_AT).map(|()| block)
    }

    /// Writes the test block through the block layer, as a file system would.
    pub fn write(&self, block: &AlignedBuf) -> Result<(), BlockError> {
        let write = || self.file.write_at(block, BLOCK_AT);
        let Backend::Emulated(disk) = &self.backend else { return write() };
        disk.guarded(write).unwrap_or_else(|error| {
            Err(BlockError::Os { doing: Doing::Write, at: BLOCK_AT, errno: error.raw_os_error().unwrap_or(libc::EIO) })
        })
    }

    /// Vendor, model, revision and size.
    pub fn model(&self) -> String {
        let mut parts = Vec::new();
        if let Backend::Emulated(disk) = &self.backend {
            parts.extend(disk.change(|target| format!("emulated {}", target.personality())));
        }
        parts.extend(model_of(self.dir.as_deref()));
        format!("{}, {} MiB, {}-byte sectors", parts.join(" "), self.file.disk_bytes() >> 20, self.file.sector_bytes())
    }

    /// This machine's device, driver, kernel and platform.
    pub fn machine(&self) -> String {
        machine_of(&self.path, self.dir.as_deref())
    }

    /// Refuses a disk that a third machine may be using without reservations: the check would make its writes fail.
    ///
    /// An idle file system shows no sign of being mounted, so only the operator can allow a disk with data.
    pub fn require_idle(&self, has_data_ok: bool) -> Result<(), Failure> {
        let partitions = self.dir.iter().flat_map(|dir| wwid::entries(dir));
        let sectors = partitions.filter_map(|partition| wwid::attribute(&partition, "start")?.parse::<u64>().ok());
        let starts: Vec<u64> = sectors.map(|sector| sector * 512).chain([0]).collect();
        let mut buffer = AlignedBuf::zeroed(PROBE_BYTES);
        let mut watch_ms = WATCH_MS;
        for &start in &starts {
            let head = self.read_from(start, &mut buffer)?;
            // Encrypted volumes and raw databases have no signature.
            let has_data = head.iter().take(BLOCK_BYTES).any(|byte| *byte != 0);
            if has_data && !has_data_ok && at_start(head).into_iter().next().is_none() {
                return Err(needs_force(&"unknown data"));
            }
            for signature in at_start(head) {
                // A table without partitions may be newer than this kernel's knowledge of it.
                let is_known_table =
                    start == 0 && starts.len() > 1 && matches!(signature, Signature::Gpt | Signature::Mbr);
                if !is_known_table && !has_data_ok {
                    return Err(needs_force(&signature));
                }
                watch_ms = watch_ms.max(self.heartbeat_within_ms(signature, head));
            }
        }
        let before = self.checksum(&starts, &mut buffer)?;
        sleep(Duration::from_millis(watch_ms.into()));
        if self.checksum(&starts, &mut buffer)? != before {
            return Err((Exit::No, "the disk is in use: some machine is writing to it".into()));
        }
        Ok(())
    }

    /// The time within which a user of such contents would write to them; 0 if it need not.
    fn heartbeat_within_ms(&self, signature: Signature, head: &[u8]) -> u32 {
        match signature {
            Signature::Quorate if head.len() >= BLOCK_BYTES => {
                let header = self.file.unit().ok().and_then(|unit| header::decode(first_record(head), unit).ok());
                header.map_or(WATCH_LONG_MS, |header| header.disk_interval_ms.saturating_mul(6).min(WATCH_LONG_MS))
            }
            Signature::RhcsQdisk | Signature::Sanlock => WATCH_LONG_MS,
            _ => 0,
        }
    }

    fn checksum(&self, starts: &[u64], buffer: &mut [u8]) -> Result<u32, Failure> {
        let mut digest = CRC32C.digest();
        for at in starts.iter().flat_map(|&start| (start..start + HEAD_BYTES).step_by(PROBE_BYTES)) {
            digest.update(self.read_from(at, buffer)?);
        }
        Ok(digest.finalize())
    }

    /// Fills the buffer, or reads up to the end of the disk.
    fn read_from<'b>(&self, at: u64, buffer: &'b mut [u8]) -> Result<&'b [u8], Failure> {
        let bytes = self.file.disk_bytes().saturating_sub(at).min(buffer.len() as u64) as usize;
        self.file.read_at(&mut buffer[..bytes], at).map_err(failure)?;
        Ok(&buffer[..bytes])
    }
}

/// An I/O error as the result of the command.
pub fn failure(error: BlockError) -> Failure {
    (Exit::Device, error.to_string())
}

/// Is this a data disk of an agent on this machine? Fails if one does not say.
fn is_of_an_agent(path: &Path) -> Result<bool, Failure> {
    for agent in socket::names() {
        match owned(&agent, path) {
            Ok(true) => return Ok(true),
            Ok(false) | Err((Exit::NoAgent, _)) => {}
            Err((exit, why)) => return Err((exit, format!("{why}; it may own this disk"))),
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_its_own_partitions_may_hold_an_unused_map() {
        let map = std::env::temp_dir().join(format!("quorate-tops-{}", std::process::id()));
        let hold = |name: &str, uuid: &str| {
            fs::create_dir_all(map.join("holders").join(name).join("dm")).unwrap();
            fs::write(map.join("holders").join(name).join("dm/uuid"), uuid).unwrap();
        };
        assert_eq!(tops_of(map.clone()), [map.as_path()]);
        hold("dm-1", "part1-mpath-36001");
        assert_eq!(tops_of(map.clone()), [map.join("holders/dm-1")]);
        hold("dm-2", "LVM-abc");
        assert_eq!(tops_of(map.clone()), [map.as_path()], "the claim on the map fails");
        fs::remove_dir_all(&map).unwrap();
    }
}
