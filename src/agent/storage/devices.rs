//! Opens the configured disks with the right driver.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustix::io::Errno;

use super::disks::{Opener, Qdisk, Target};
use super::signing::{Signers, SigningKeys};
use crate::agent::config::config_area::Area;
use crate::base::{ConfigStamp, Key, NodeId, NodeSet};
use crate::config::Cluster;
use crate::disk::config_area::Place;
use crate::disk::{DiskError, Expect, Image, Slot};
use crate::drv::disk::block::{BlockError, Doing};
use crate::drv::disk::config_area::{self, AreaError};
use crate::drv::disk::emu::EmuDisk;
use crate::drv::disk::iscsi::{self, Order};
use crate::drv::disk::nvme::NvmeDisk;
use crate::drv::disk::scan;
use crate::drv::disk::sg::SgDisk;
use crate::drv::disk::{failover, multipath, qdisk};
use crate::drv::os::boot::{DeviceName, resolve_device};
use crate::drv::os::clock;
use crate::scsi::{PrCommand, PrError, PrOutcome};

/// The quorum disk.
struct QdiskOn {
    file: qdisk::Qdisk,
    /// In emulation, the LUN of which the file represents a partition. Writes respect the reservation of that LUN.
    lun: Option<EmuDisk>,
    keys: SigningKeys,
}

impl QdiskOn {
    fn guarded(&mut self, write: impl FnOnce(&mut qdisk::Qdisk) -> Result<(), BlockError>) -> Result<(), DiskError> {
        let Some(lun) = &self.lun else { return Ok(write(&mut self.file)?) };
        match lun.guarded(|| write(&mut self.file)) {
            Ok(written) => Ok(written?),
            Err(error) if error.raw_os_error() == Some(Errno::BADE.raw_os_error()) => Err(DiskError::Conflict),
            Err(_) => Err(DiskError::Io),
        }
    }

    fn follow_keys(&mut self) -> Result<Signers, DiskError> {
        let signers = self.keys.at(clock::boottime_ms()).ok_or(DiskError::Absent)?;
        self.file.set_keys(signers.own.clone(), signers.other.clone());
        Ok(signers)
    }
}

impl Qdisk for QdiskOn {
    fn write_slot(&mut self, slot: &Slot) -> Result<(), DiskError> {
        self.follow_keys()?;
        self.guarded(|file| file.write_slot(slot))
    }

    fn write_header(&mut self, uuid: u128) -> Result<(), DiskError> {
        self.follow_keys()?;
        self.guarded(|file| file.write_header(uuid))
    }

    fn read(&mut self, image: &mut Image, nodes: NodeSet) -> Result<(), DiskError> {
        let signers = self.follow_keys()?;
        self.file.read_image_of(image, nodes)?;
        if !signers.is_retiring || image.header.is_err() || image.header_damaged {
            return Ok(());
        }
        // Like a repair, this follows the read at once. If it fails, the next read tries again.
        if !self.file.header_has_other_key() || self.guarded(qdisk::Qdisk::sign_header_again).is_ok() {
            self.keys.note_header(clock::boottime_ms(), &signers.own);
        }
        Ok(())
    }
}

/// A SCSI disk.
struct Sg {
    disk: SgDisk,
    path: PathBuf,
    /// Its directory in sysfs, and the index of the data disk.
    unit: PathBuf,
    index: usize,
}

impl Target for Sg {
    /// Refuses to register one path of a dm-multipath map. This is reached only if `Multipath` cannot manage the map.
    fn command(&mut self, command: &PrCommand, not_after_ms: u64) -> PrOutcome {
        let lists =
            matches!(command, PrCommand::ReportCapabilities | PrCommand::Register { .. } | PrCommand::Confirm { .. });
        let turn = lists.then(multipath::lock_listing);
        match command {
            PrCommand::ReportCapabilities | PrCommand::Register { .. } if scan::multipath_map(&self.path).is_some() => {
                return Err(PrError::Multipath);
            }
            PrCommand::ReportCapabilities => {
                if let Err(error) = multipath::permit_only(&self.path) {
                    log::error!("{}: cannot keep further paths from multipathd: {error}", self.path.display());
                    return Err(PrError::Multipath);
                }
            }
            PrCommand::Confirm { .. } => {
                if let Some(map) = scan::multipath_map(&self.path) {
                    log::error!(
                        "{}: only one path of dm-multipath map {map} is registered, and writes through the others are \
                         refused; an earlier line of this log has the reason",
                        self.path.display()
                    );
                }
            }
            _ => {}
        }
        drop(turn);
        iscsi::execute(&self.disk, *command, Order { unit: &self.unit, disk: self.index, not_after_ms })
    }
}

impl Target for NvmeDisk {
    fn command(&mut self, command: &PrCommand, _: u64) -> PrOutcome {
        self.ask((*command).into())
    }
}

impl Target for EmuDisk {
    fn command(&mut self, command: &PrCommand, _: u64) -> PrOutcome {
        self.execute(*command)
    }
}

/// The parts of the active configuration that the threads of the quorum disk follow.
#[derive(Clone, Default)]
pub struct QdiskContext {
    /// The names of the data disks. The search for a quorum disk by its label skips them.
    data: Arc<Mutex<Vec<String>>>,
    pub keys: SigningKeys,
}

impl QdiskContext {
    /// Takes those of this configuration.
    pub fn follow(&self, cluster: &Cluster) {
        *self.lock() = cluster.data.iter().map(|data| data.device.as_str().into()).collect();
        self.keys.follow(cluster);
    }

    /// `expect` with the key that signs now, and the other key that counts.
    fn signed(&self, expect: &Expect) -> (Expect, Option<Key>) {
        match self.keys.at(clock::boottime_ms()) {
            Some(Signers { own, other, .. }) => (Expect { key: own, ..expect.clone() }, other),
            None => (expect.clone(), None),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<String>> {
        self.data.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns a function that locates the quorum disk. It searches again on each call.
fn qdisk_path(
    cluster: &Cluster,
    context: &QdiskContext,
    emulate: Option<&str>,
) -> Option<impl FnMut() -> io::Result<PathBuf> + Send + use<>> {
    let name = cluster.qdisk.as_ref()?.device.clone();
    let dir = emulate.map(PathBuf::from);
    let emulated = emulate.map(|dir| emulated_path(dir, &name));
    let context = context.clone();
    let expect = Expect::of(cluster)?;
    Some(move || match (DeviceName::of(&name), &emulated) {
        (DeviceName::Label(_), _) => {
            // The search may block, and the main loop takes this lock.
            let names = context.lock().clone();
            labelled(&context.signed(&expect).0, &names, dir.as_deref())
        }
        (_, Some(path)) => Ok(path.clone()),
        (_, None) => path_of(&name),
    })
}

/// The emulated LUN shared by quorum disk and data disk, if they share one.
fn lun_below(cluster: &Cluster, emulate: Option<&str>) -> Option<PathBuf> {
    emulate.filter(|_| cluster.shares_lun()).map(|dir| emulated_path(dir, &cluster.data[0].device))
}

/// Returns a function that opens the quorum disk; `None` if none is configured.
pub fn qdisk_opener(
    cluster: &Cluster,
    context: &QdiskContext,
    node: NodeId,
    emulate: Option<&str>,
) -> Option<Opener<dyn Qdisk>> {
    let name = cluster.qdisk.as_ref()?.device.clone();
    let mut path = qdisk_path(cluster, context, emulate)?;
    let expect = Expect::of(cluster)?;
    let lun = lun_below(cluster, emulate);
    let (keys, mut reported) = (context.keys.clone(), None);
    Some(Box::new(move || {
        let found = path().inspect(|path| failover::ignore_writes_to(path));
        let file = found.and_then(|path| qdisk::Qdisk::open(&path, expect.clone()).map_err(io_error));
        let opened = file.and_then(|file| {
            let lun = lun.as_ref().map(|path| EmuDisk::open(path, nexus_of(node))).transpose()?;
            Ok(Box::new(QdiskOn { file, lun, keys: keys.clone() }) as Box<dyn Qdisk>)
        });
        log_once(&mut reported, "quorum disk", &name, &opened);
        opened
    }))
}

/// The configuration area and, in emulation, its underlying LUN.
struct KeptOn {
    area: config_area::ConfigArea,
    lun: Option<EmuDisk>,
}

impl KeptOn {
    fn guarded(&self, write: impl FnOnce(&config_area::ConfigArea) -> Result<(), AreaError>) -> Result<(), AreaError> {
        let Some(lun) = &self.lun else { return write(&self.area) };
        // A reservation conflict is reported as an error of the LUN.
        lun.guarded(|| write(&self.area)).unwrap_or_else(|error| {
            let errno = error.raw_os_error().unwrap_or(Errno::IO.raw_os_error());
            Err(AreaError::Disk(BlockError::Os { doing: Doing::Write, at: 0, errno }))
        })
    }
}

impl Area for KeptOn {
    fn write(
        &mut self,
        config: ConfigStamp,
        copy: (Place, usize),
        blob: &[u8],
        key: &Key,
        memory: &mut [u8],
    ) -> Result<(), AreaError> {
        self.guarded(|area| area.write(config, copy, blob, key, memory))
    }

    fn wipe(&mut self, copy: (Place, usize), spared: &[Option<Key>], memory: &mut [u8]) -> Result<(), AreaError> {
        self.guarded(|area| area.wipe(copy, spared, memory))
    }

    fn read<'m>(
        &mut self,
        config: ConfigStamp,
        keys: &[Option<Key>],
        memory: &'m mut [u8],
    ) -> Result<Option<&'m [u8]>, AreaError> {
        self.area.read(config, keys, memory)
    }
}

/// Returns a function that opens the configuration area of the quorum disk.
pub fn area_opener(
    cluster: &Cluster,
    context: &QdiskContext,
    node: NodeId,
    emulate: Option<&str>,
) -> Option<Opener<dyn Area>> {
    let mut path = qdisk_path(cluster, context, emulate)?;
    let expect = Expect::of(cluster)?;
    let lun = lun_below(cluster, emulate);
    let context = context.clone();
    Some(Box::new(move || {
        let (path, (expect, other_key)) = (path()?, context.signed(&expect));
        let area = config_area::ConfigArea::open(&path, expect).map_err(io_error)?.with_other_key(other_key);
        let lun = lun.as_ref().map(|path| EmuDisk::open(path, nexus_of(node))).transpose()?;
        Ok(Box::new(KeptOn { area, lun }) as _)
    }))
}

/// Returns a function that opens a data disk.
pub fn target_opener(name: &str, index: usize, node: NodeId, emulate: Option<&str>) -> Opener<dyn Target> {
    let name = String::from(name);
    let emulated = emulate.map(|dir| emulated_path(dir, &name));
    let (mut reported, mut identity) = (None, scan::Identity::default());
    Box::new(move || {
        let opened: io::Result<Box<dyn Target>> = if let Some(path) = &emulated {
            EmuDisk::open(path, nexus_of(node)).map(|disk| Box::new(disk) as _)
        } else {
            let turn = multipath::lock_listing();
            let found = path_of(&name).and_then(|path| identity.check(&path).map(|()| path));
            let unit = found.as_ref().ok().and_then(|path| scan::units(path).pop()).unwrap_or_default();
            drop(turn);
            found.and_then(|path| {
                if let Some(namespace) = NvmeDisk::open(&path)? {
                    return Ok(Box::new(namespace) as _);
                }
                let disk = SgDisk::open(&path)?;
                Ok(Box::new(Sg { disk, path, unit, index }) as _)
            })
        };
        log_once(&mut reported, "data disk", &name, &opened);
        opened
    })
}

/// Finds the quorum disk by label among the disks of this machine, or in emulation among the files in the directory.
/// Data disks are skipped: they are not the quorum disk, and the search must not block if one of them hangs.
fn labelled<N: AsRef<str>>(expect: &Expect, data: &[N], dir: Option<&Path>) -> io::Result<PathBuf> {
    let path_of_data = |name: &N| match dir.and_then(Path::to_str) {
        Some(dir) => Ok(emulated_path(dir, name.as_ref())),
        None => path_of(name.as_ref()),
    };
    let data: Vec<PathBuf> = data.iter().filter_map(|name| path_of_data(name).ok()).collect();
    let disks = match dir {
        Some(dir) => scan::dir(dir)?,
        None => scan::disks(),
    };
    let disks: Vec<PathBuf> = disks.into_iter().filter(|disk| !data.contains(disk)).collect();
    match scan::with_label(&disks, expect) {
        Ok(Some(path)) => Ok(path),
        Ok(None) => Err(io::Error::new(io::ErrorKind::NotFound, "no disk with this label and cluster id found yet")),
        Err(two) => Err(io::Error::new(io::ErrorKind::AlreadyExists, two.to_string())),
    }
}

/// The nexus number of a node in emulation. It survives restarts, like the initiator name of a VM.
fn nexus_of(node: NodeId) -> u32 {
    u32::from(node.get())
}

/// The file that emulates a device. It is always below the directory, so that a configuration with real device paths
/// never touches them in emulation.
pub fn emulated_path(dir: &str, device: &str) -> PathBuf {
    Path::new(dir).join(device.trim_start_matches('/'))
}

/// Preserves the kind of the errno, so that "not found" is distinguishable from other errors.
fn io_error(error: BlockError) -> io::Error {
    let kind = error.errno().map_or(io::ErrorKind::Other, |errno| io::Error::from(errno).kind());
    io::Error::new(kind, error.to_string())
}

/// The path of a device in the configuration.
pub fn path_of(name: &str) -> io::Result<PathBuf> {
    resolve_device(name)?.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, DeviceName::of(name).missing()))
}

/// Logs an open failure whenever its cause changes, and logs when the device is available again.
fn log_once<T>(reported: &mut Option<io::ErrorKind>, what: &str, name: &str, opened: &io::Result<T>) {
    match opened {
        Ok(_) => {
            if reported.take().is_some() {
                log::info!("{what} {name}: available now");
            }
        }
        Err(error) if *reported != Some(error.kind()) => {
            *reported = Some(error.kind());
            log::error!("{what} {name}: {error}; retrying");
        }
        Err(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ClusterId;

    #[test]
    fn a_quorum_disk_is_found_by_a_unique_label() {
        use crate::disk::{Header, Unit, header};
        let dir = std::env::temp_dir().join(format!("quorate-label-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let put = |name: &str, cluster: u16, uuid: u128| {
            let header = Header {
                cluster: ClusterId(cluster),
                cluster_name: "alpha".try_into().unwrap(),
                label: "one".try_into().unwrap(),
                uuid,
                disk_interval_ms: 500,
                created_s: 0,
                host: Default::default(),
                adopted: false,
            };
            let mut bytes = vec![0; Unit::SMALLEST.area_bytes()];
            header::encode(&header, Unit::SMALLEST, bytes.first_chunk_mut().unwrap());
            std::fs::write(dir.join(name), bytes).unwrap();
        };
        let expect = Expect {
            cluster: ClusterId(7),
            cluster_name: "lab".try_into().unwrap(),
            label: "one".try_into().unwrap(),
            disk_interval_ms: 500,
            nodes: NodeSet(1),
            key: Key::new(&[9; 32]),
        };
        let find = || labelled(&expect, &["data.img"], Some(&dir));
        assert_eq!(find().unwrap_err().kind(), io::ErrorKind::NotFound);
        // A quorum disk of another cluster, and a data disk that contains a restored copy of the quorum disk.
        put("other", 8, 1);
        put("data.img", 7, 2);
        assert_eq!(find().unwrap_err().kind(), io::ErrorKind::NotFound);
        put("b", 7, 3);
        assert_eq!(find().unwrap(), dir.join("b"));
        std::fs::hard_link(dir.join("b"), dir.join("c")).unwrap();
        assert_eq!(find().unwrap(), dir.join("b"), "two paths to the same disk");
        std::fs::remove_file(dir.join("c")).unwrap();
        for copy_of in [3, 4] {
            put("a", 7, copy_of);
            let two = find().unwrap_err();
            assert_eq!(two.kind(), io::ErrorKind::AlreadyExists);
            let text = two.to_string();
            assert!(text.contains("/a and ") && text.contains("/b") && text.contains("by its path"), "{text}");
            assert_eq!(text.contains("copies of the same disk"), copy_of == 3, "{text}");
        }
        std::fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn a_missing_partition_is_reported_as_such() {
        // SCSI LUNs have at most 14 bits.
        let missing = |name| path_of(name).unwrap_err().to_string();
        assert_eq!(missing("lun:99999"), "no SCSI disk has this LUN");
        assert_eq!(missing("wwid:naa.0"), "no disk has this WWID");
        assert!(missing("lun:99999-part1").ends_with("no such partition on it"));
    }

    #[test]
    fn emulated_paths_stay_in_their_dir() {
        assert_eq!(emulated_path("/tmp/demo", "data.img"), PathBuf::from("/tmp/demo/data.img"));
        assert_eq!(emulated_path("/tmp/demo", "/dev/sda"), PathBuf::from("/tmp/demo/dev/sda"));
        assert_eq!(emulated_path("/tmp/demo", "lun:1"), PathBuf::from("/tmp/demo/lun:1"));
    }
}
