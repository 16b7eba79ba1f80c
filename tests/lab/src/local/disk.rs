//! A data disk as seen from outside the cluster: the registrations of the emulated target, and the writes of the
//! workloads.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use fs_err as fs;
use quorate::base::NodeId;
use quorate::disk::stamp::{self, Stamp};
use quorate::scsi::Target;

/// The file of a data disk. It is in its own directory, beside the emulated target's state, so that one path leads to
/// both.
pub const FILE: &str = "disk-part2";
/// The sector size of the emulated disk.
const BLOCK_BYTES: usize = 512;

/// A file that serves as a data disk.
pub struct DataDisk {
    path: PathBuf,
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

    /// Whether there are neither keys nor a reservation.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.held.is_none()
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
    pub fn create(folder: &Path, nodes: u8) -> Result<DataDisk> {
        fs::create_dir(folder)?;
        let path = folder.join(FILE);
        let last = NodeId::new(nodes).context("no such node id")?;
        fs::File::create(&path)?.set_len(stamp::region_offset(last) + stamp::REGION_BYTES)?;
        Ok(DataDisk { path })
    }

    /// Replaces the target behind the disk, before it is used.
    pub fn install(&self, target: &Target) -> Result<()> {
        Ok(fs::write(self.state(), target.to_string())?)
    }

    fn state(&self) -> PathBuf {
        let mut state = self.path.clone().into_os_string();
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
        fs::File::open(&self.path)?.file().read_exact_at(&mut region, stamp::region_offset(node))?;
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
        let file = fs::File::open(&self.path)?.into_file();
        file.lock().with_context(|| format!("cannot lock {}", self.path.display()))?;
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
