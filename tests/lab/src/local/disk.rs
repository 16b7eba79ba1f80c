//! Files as disks with emulated reservations, and a data disk as seen from outside the cluster: its registrations, and
//! the writes of the workloads.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, anyhow, ensure};
use fs_err as fs;
use quorate::base::NodeId;
use quorate::config::Cluster as Config;
use quorate::scsi::{TYPE_WERO, Target};
use quorate_guest::stamp::{self, Stamp};
use xtask::process;

use crate::disk_file::DiskFile;

/// The file of a data disk. It is in its own directory, beside the emulated target's state, so that one path leads to
/// both.
const FILE: &str = "disk-part2";
/// The name of the quorum disk.
pub const QDISK: &str = "qdisk.img";
/// The name of the quorum disk if it is a partition of the first data disk.
const QDISK_PARTITION: &str = "data1/disk-part1";
const QDISK_BYTES: u64 = 1024 * 1024;
/// The sector size of the emulated disk.
const BLOCK_BYTES: usize = 512;

/// A file that serves as a data disk.
#[derive(Clone)]
pub struct DataDisk {
    pub file: DiskFile,
}

/// Keys and reservation, as another initiator would read them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registrations {
    /// All keys, in ascending order of their nodes.
    pub keys: Vec<u64>,
    /// The holder's key and the type of the reservation.
    pub held: Option<(u64, u8)>,
}

impl Registrations {
    /// The nodes whose keys are registered; the low 16 bits of a key contain the node id.
    pub fn nodes(&self) -> Vec<u8> {
        self.keys.iter().map(|key| *key as u8).collect()
    }

    /// The key that holds the reservation. Fails without one of the type Write Exclusive, Registrants Only.
    pub fn holder_key(&self) -> Result<u64> {
        let (key, kind) = self.held.context("there is no reservation")?;
        ensure!(kind == TYPE_WERO, "the reservation has type {kind}");
        Ok(key)
    }

    /// The node that holds the reservation.
    pub fn holder(&self) -> Option<u8> {
        self.held.map(|(key, _)| key as u8)
    }
}

/// The stamps of one node's workload: for each incarnation the highest counter, and the number of stamps.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Writes(BTreeMap<u32, (u64, usize)>);

impl Writes {
    /// The highest acknowledged counter of an incarnation; 0 for none.
    pub fn counter(&self, incarnation: u32) -> u64 {
        self.0.get(&incarnation).map_or(0, |(counter, _)| *counter)
    }
}

impl DataDisk {
    /// Creates the directory and the file, with space for the writes of nodes 1 to `nodes`.
    pub fn create(dir: &Path, nodes: u8) -> Result<DataDisk> {
        fs::create_dir(dir)?;
        let path = dir.join(FILE);
        let last = NodeId::new(nodes).context("no such node id")?;
        Ok(DataDisk { file: DiskFile::create(path, stamp::region_offset(last) + stamp::REGION_BYTES)? })
    }

    /// Replaces the target behind the disk, before it is used.
    pub fn install(&self, target: &Target) -> Result<()> {
        Ok(fs::write(self.state(), target.to_string())?)
    }

    fn state(&self) -> PathBuf {
        let mut state = self.file.path.clone().into_os_string();
        state.push(".pr");
        state.into()
    }

    /// Reads the registrations from the emulation's state file, which is always replaced atomically.
    pub fn registrations(&self) -> Result<Registrations> {
        let state = self.state();
        let text = match fs::read_to_string(&state) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            text => text?,
        };
        let target: Target = if text.is_empty() {
            Target::default()
        } else {
            text.parse().map_err(|bad| anyhow!("{}: {bad}", state.display()))?
        };
        let mut keys: Vec<u64> = target.registrations().map(|(_, key)| key.0).collect();
        keys.sort_by_key(|key| *key as u16);
        Ok(Registrations { keys, held: target.held().map(|held| (held.key.0, held.kind)) })
    }

    /// Reads the region of a node.
    pub fn writes(&self, node: u8) -> Result<Writes> {
        let node = NodeId::new(node).context("no such node id")?;
        let mut region = vec![0; stamp::REGION_BYTES as usize];
        self.file.read_at(&mut region, stamp::region_offset(node))?;
        let mut writes = Writes::default();
        for stamp in region.chunks(BLOCK_BYTES).filter_map(Stamp::decode) {
            let (counter, stamps) = writes.0.entry(stamp.incarnation.0).or_default();
            *counter = stamp.counter.max(*counter);
            *stamps += 1;
        }
        Ok(writes)
    }

    /// Takes the lock of the emulated target.
    fn lock(&self) -> Result<std::fs::File> {
        let file = fs::File::open(&self.file.path)?.into_file();
        file.lock().with_context(|| format!("cannot lock {}", self.file.path.display()))?;
        Ok(file)
    }
}

/// Holds the locks of all targets while `act` runs, so that no process has a command in progress. A paused machine does
/// not stop its target, so no process may be stopped while it holds the lock of the emulation. Agents hold one lock at
/// a time, so there can be no deadlock.
pub fn between_commands<T>(disks: &[DataDisk], act: impl FnOnce() -> Result<T>) -> Result<T> {
    let _locks = disks.iter().map(DataDisk::lock).collect::<Result<Vec<_>>>()?;
    act()
}

/// Creates a directory for disks and logs, in memory if this machine has a place for that. On a real disk, other writes
/// on this machine would delay all nodes.
pub fn directory() -> Result<PathBuf> {
    let memory = PathBuf::from("/dev/shm");
    let parent = if memory.is_dir() { memory } else { std::env::temp_dir() };
    Ok(tempfile::Builder::new().prefix("quorate-").tempdir_in(parent)?.keep())
}

/// The directory of a data disk, and of the paths to it.
pub fn dir(disk: usize) -> String {
    format!("data{}", disk + 1)
}

/// The name of a data disk in the configuration.
pub fn device(disk: usize) -> String {
    format!("{}/{FILE}", dir(disk))
}

/// The file name of the quorum disk.
pub fn qdisk_name(config: &Config) -> &'static str {
    if config.shares_lun() { QDISK_PARTITION } else { QDISK }
}

/// Replaces the disks of a configuration by files. Removes heuristics and MAC addresses, which name real hardware.
pub fn emulated(config: &Config) -> Result<Config> {
    let mut config = config.clone();
    let name = |name: &str| name.try_into().map_err(|_| anyhow!("{name} is too long for a device"));
    let qdisk_name = qdisk_name(&config);
    for (index, data) in config.data.iter_mut().enumerate() {
        data.device = name(&device(index))?;
    }
    if let Some(qdisk) = &mut config.qdisk {
        if !qdisk.device.starts_with("label:") {
            qdisk.device = name(qdisk_name)?;
        }
        qdisk.heuristics.clear();
        qdisk.min_score = 0;
        qdisk.reboot_on_low_score = false;
    }
    config.nodes.iter_mut().for_each(|node| node.mac = None);
    Ok(config)
}

/// Creates the data disks of an [`emulated`] configuration in `files`.
pub fn create_all(config: &Config, files: &Path) -> Result<Vec<DataDisk>> {
    (0..config.data.len()).map(|disk| DataDisk::create(&files.join(dir(disk)), config.nodes.len() as u8)).collect()
}

/// Creates and formats its quorum disk, if it has one. `compiled` is a file with that configuration.
pub fn format_qdisk(config: &Config, files: &Path, binary: &Path, compiled: &Path) -> Result<()> {
    if config.qdisk.is_none() {
        return Ok(());
    }
    let disk = DiskFile::create(files.join(qdisk_name(config)), QDISK_BYTES)?;
    let mut format = Command::new(binary);
    format.args(["qdisk", "format", "--yes", "--adopt", "--config"]).arg(compiled).arg("--device").arg(disk.path);
    process::output(&mut format).map(drop).context("cannot format the quorum disk")
}
