//! Notices that a path of a disk has failed with writes in flight.
//!
//! dm-multipath and NVMe's multipath repeat such a write on another path, and tell the writer nothing. The target may
//! still hold the first copy (rule V7). No counter has these writes, so this file compares two looks at the kernel's
//! statistics: a path has failed, and it has carried writes at about that time. No disk can block a look.

use std::fs::{self, File};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use super::wwid::{attribute, entries};
use crate::drv::sys::dm;

/// The states of a SCSI device or an NVMe controller in which it gives no command up. A blocked device keeps them.
const WORKING_STATES: [&str; 4] = ["running", "blocked", "quiesce", "live"];

/// The `dev_t` of the quorum disk.
static QUORUM_DISK: AtomicU64 = AtomicU64::new(0);

/// Names the quorum disk. The agent writes to it all the time, so as a partition it would make every path look busy.
pub fn ignore_writes_to(quorum_disk: &Path) {
    QUORUM_DISK.store(fs::metadata(quorum_disk).map_or(0, |metadata| metadata.rdev()), Ordering::Relaxed);
}

/// The paths of one disk.
#[derive(Default)]
pub struct Failovers {
    /// The directory in sysfs of the device that file systems use.
    disk: PathBuf,
    paths: Vec<Watched>,
    /// That device, or its partitions besides the quorum disk.
    data: Vec<Writes>,
}

/// One path, as of the last look.
struct Watched {
    writes: Writes,
    /// Its `diskseq`, since the kernel reuses names.
    sequence: Option<String>,
    is_down: bool,
    /// How often its multipath map has failed it.
    failures: u64,
}

/// The writes to a device, as of the last look (Documentation/block/stat.rst).
struct Writes {
    dir: PathBuf,
    /// Those that have ended, well or not.
    ended: u64,
    /// There were some since the look before.
    are_recent: bool,
}

impl Failovers {
    /// Lists the paths of the disk with this directory in /sys/block. The caller holds `multipath::lock_listing`.
    pub fn follow(&mut self, disk: &Path) {
        self.follow_beside(disk, QUORUM_DISK.load(Ordering::Relaxed));
    }

    fn follow_beside(&mut self, disk: &Path, quorum_disk: u64) {
        self.disk = disk.into();
        // A path that has left the map stays here until its device is gone.
        for dir in paths_of(disk) {
            let sequence = attribute(&dir, "diskseq");
            if self.paths.iter().all(|path| (&path.writes.dir, &path.sequence) != (&dir, &sequence)) {
                self.paths.push(Watched { writes: Writes::of(dir), sequence, is_down: false, failures: 0 });
            }
        }
        let data = if self.paths.is_empty() { Vec::new() } else { data_of(disk, quorum_disk) };
        self.data.retain(|writes| data.contains(&writes.dir));
        for dir in data {
            if self.data.iter().all(|writes| writes.dir != dir) {
                self.data.push(Writes::of(dir));
            }
        }
    }

    /// The device of a path that may have given up writes since the last call.
    pub fn look(&mut self) -> Option<PathBuf> {
        if self.paths.is_empty() {
            return None;
        }
        let status = map_status(&self.disk).unwrap_or_default();
        self.look_with(&status)
    }

    fn look_with(&mut self, map_status: &str) -> Option<PathBuf> {
        let mut has_data_writes = false;
        for writes in &mut self.data {
            has_data_writes |= writes.look().unwrap_or(true);
        }
        let mut failed = None;
        self.paths.retain_mut(|path| {
            let exists = path.writes.dir.exists() && attribute(&path.writes.dir, "diskseq") == path.sequence;
            if path.has_failed_with_writes(exists, map_status) {
                failed = path.writes.dir.file_name().map(|name| Path::new("/dev").join(name));
            }
            exists
        });
        if has_data_writes { failed } else { None }
    }
}

impl Watched {
    fn has_failed_with_writes(&mut self, exists: bool, map_status: &str) -> bool {
        if !exists {
            return !self.is_down || self.writes.are_recent;
        }
        let is_counted = attribute(&self.writes.dir, "queue/iostats").as_deref() != Some("0");
        let counted_writes = self.writes.look();
        let has_writes = if is_counted { counted_writes } else { None };
        let (is_failed_in_map, failures) = state_in_map(&self.writes.dir, map_status).unwrap_or((false, self.failures));
        let state = attribute(&self.writes.dir, "device/state").unwrap_or_default();
        let is_down = is_failed_in_map || !WORKING_STATES.contains(&state.as_str());
        let has_just_failed = failures > self.failures || (is_down && !self.is_down);
        (self.is_down, self.failures) = (is_down, failures);
        match has_writes {
            Some(has_writes) => has_writes && (is_down || has_just_failed),
            None => has_just_failed,
        }
    }
}

impl Writes {
    fn of(dir: PathBuf) -> Writes {
        Writes { ended: ended_writes(&dir).unwrap_or(0), dir, are_recent: false }
    }

    /// Were there writes since the look before the last one? A write ends a moment before its path counts as failed.
    /// `None` if the kernel does not count them.
    fn look(&mut self) -> Option<bool> {
        let in_flight = attribute(&self.dir, "inflight")?;
        let ended = ended_writes(&self.dir)?;
        let were_recent = self.are_recent;
        self.are_recent = ended != self.ended || in_flight.split_ascii_whitespace().nth(1) != Some("0");
        self.ended = ended;
        Some(self.are_recent || were_recent)
    }
}

/// The number of writes and discards. `None` for a device that has counted nothing, not even the reads of udev.
fn ended_writes(dir: &Path) -> Option<u64> {
    let counters = attribute(dir, "stat")?;
    let field = |index| counters.split_ascii_whitespace().nth(index)?.parse::<u64>().ok();
    let (reads, writes) = (field(0)?, field(4)? + field(11).unwrap_or(0));
    (reads + writes > 0).then_some(writes)
}

/// The directories of the devices below a multipath map, or those of the paths `nvme0c*n1` to the namespace `nvme0n1`.
fn paths_of(disk: &Path) -> Vec<PathBuf> {
    let name = disk.file_name().unwrap_or_default().to_string_lossy();
    let Some((subsystem, namespace)) = name.strip_prefix("nvme").and_then(|numbers| numbers.split_once('n')) else {
        return linked(disk, "slaves");
    };
    let (start, end) = (format!("nvme{subsystem}c"), format!("n{namespace}"));
    let is_path = |name: &str| name.starts_with(&start) && name.ends_with(&end);
    let all = entries(disk.parent().unwrap_or(disk));
    all.filter(|other| other.file_name().and_then(|name| name.to_str()).is_some_and(is_path)).collect()
}

/// The directories of the devices whose writes are those of the disk, less those to the quorum disk.
fn data_of(disk: &Path, quorum_disk: u64) -> Vec<PathBuf> {
    let mut parts = linked(disk, "holders");
    parts.extend(entries(disk).filter(|part| part.join("partition").exists()));
    let count = parts.len();
    parts.retain(|part| number(part) != Some(quorum_disk));
    if parts.len() < count { parts } else { vec![disk.into()] }
}

fn linked(disk: &Path, links: &str) -> Vec<PathBuf> {
    entries(&disk.join(links)).filter_map(|link| Some(disk.with_file_name(link.file_name()?))).collect()
}

/// The `dev_t` of the device with this directory.
fn number(dir: &Path) -> Option<u64> {
    let text = attribute(dir, "dev")?;
    let (major, minor) = text.split_once(':')?;
    Some(rustix::fs::makedev(major.parse().ok()?, minor.parse().ok()?))
}

/// Only this shows a path that the map has given up for a single error, since its device goes on running.
fn map_status(disk: &Path) -> Option<String> {
    if !disk.join("dm").exists() {
        return None;
    }
    let map = number(disk)?;
    dm::status(File::open("/dev/mapper/control").ok()?.as_fd(), map).ok()
}

/// Whether the map has failed this path, and how often. Its status has `MAJOR:MINOR A|F COUNT` for each path
/// (drivers/md/dm-mpath.c multipath_status).
fn state_in_map(path: &Path, map_status: &str) -> Option<(bool, u64)> {
    let number = attribute(path, "dev")?;
    let mut words = map_status.split_ascii_whitespace().skip_while(|word| *word != number).skip(1);
    Some((words.next()? == "F", words.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A copy of /sys/block with the map dm-0 of sda and sdb, whose partitions are the quorum disk dm-1 and dm-2, and
    /// with a namespace of two paths.
    struct Sysfs(PathBuf);

    impl Sysfs {
        fn new(test: &str) -> Sysfs {
            let sysfs = Sysfs(std::env::temp_dir().join(format!("quorate-failover-{test}-{}", std::process::id())));
            let names = ["dm-0", "dm-1", "dm-2", "sda", "sdb", "nvme0n1", "nvme0c0n1", "nvme0c1n1", "nvme0c0n11"];
            for (minor, name) in names.into_iter().enumerate() {
                sysfs.write(name, "dev", &format!("8:{minor}"));
                sysfs.write(name, "diskseq", "1");
                sysfs.write(name, "device/state", if name.starts_with("nvme") { "live" } else { "running" });
                sysfs.count(name, 0, 0);
            }
            for link in ["slaves/sda", "slaves/sdb", "holders/dm-1", "holders/dm-2"] {
                sysfs.write("dm-0", link, "");
            }
            sysfs
        }

        fn write(&self, device: &str, file: &str, text: &str) {
            let file = self.0.join(device).join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, format!("{text}\n")).unwrap();
        }

        fn count(&self, device: &str, ended: usize, in_flight: usize) {
            self.write(device, "stat", &format!("  9 0 72 1 {ended} 0 8 1 {in_flight} 4 2 0 0 0 0 0 0"));
            self.write(device, "inflight", &format!("       1        {in_flight}"));
        }

        /// Plays steps that are separated by commas, and looks after each. Returns the numbers of those, from 1, after
        /// which sda is reported.
        fn play(&self, script: &str) -> Vec<usize> {
            let (mut failovers, mut in_map, mut reported) = (Failovers::default(), "A 0", Vec::new());
            failovers.follow_beside(&self.0.join("dm-0"), rustix::fs::makedev(8, 1));
            for (number, step) in (1..).zip(script.split(',')) {
                for word in step.split_whitespace() {
                    match word.split_once('=') {
                        Some(("ends", devices)) => devices.split('+').for_each(|it| self.count(it, number, 0)),
                        Some(("hangs", devices)) => devices.split('+').for_each(|it| self.count(it, 0, 1)),
                        Some(("state", state)) => self.write("sda", "device/state", state),
                        Some(("map", "failed")) => in_map = "F 1",
                        Some(("map", "reinstated")) => in_map = "A 1",
                        Some(("iostats", value)) => self.write("sda", "queue/iostats", value),
                        Some(("diskseq", value)) => self.write("sda", "diskseq", value),
                        _ => panic!("unknown word: {word}"),
                    }
                }
                let path = failovers.look_with(&format!("2 0 0 0 1 1 A 0 2 2 8:3 {in_map} 0 1 8:4 A 0 0 1"));
                assert!(path.as_ref().is_none_or(|path| path == Path::new("/dev/sda")), "{path:?}");
                reported.extend(path.map(|_| number));
            }
            reported
        }
    }

    impl Drop for Sysfs {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn a_path_is_reported_only_if_it_fails_with_writes_in_flight() {
        let cases: [(&str, &[usize]); _] = [
            ("ends=sda+dm-2, hangs=sda+dm-2, ends=sda+dm-2", &[]),
            ("hangs=sda+dm-2 state=blocked, state=transport-offline ends=sda+dm-2, , , ends=sdb+dm-2", &[2, 3]),
            ("hangs=sda+dm-2 state=blocked, state=running ends=sda+dm-2", &[]),
            // An idle path fails and returns, while the other one works.
            ("ends=sdb+dm-2, state=transport-offline map=failed ends=sdb+dm-2, state=running map=reinstated", &[]),
            ("map=failed, map=reinstated ends=sda+dm-2", &[]),
            // Only the agent's own write was in flight.
            ("hangs=sda+dm-1, state=transport-offline map=failed ends=sda+dm-1", &[]),
            // One error, which only the map shows, and which may be over before the next look.
            ("ends=sda+dm-2, map=failed", &[2]),
            ("map=reinstated ends=sda+dm-2, ends=sda+dm-2", &[1]),
            // The device is deleted, and a new one gets its name.
            ("hangs=sda+dm-2, diskseq=2, ", &[2]),
            ("diskseq=2", &[]),
            ("state=offline, diskseq=2 ends=sdb+dm-2", &[]),
            // Without statistics of the path, all writes to the disk count.
            ("iostats=0 ends=dm-2, state=offline ends=dm-2, ends=dm-2", &[2]),
        ];
        for (script, reported) in cases {
            assert_eq!(Sysfs::new("map").play(script), reported, "{script}");
        }
    }

    #[test]
    fn the_paths_of_an_nvme_namespace_are_watched_too() {
        let (sysfs, mut failovers) = (Sysfs::new("nvme"), Failovers::default());
        failovers.follow_beside(&sysfs.0.join("nvme0n1"), 0);
        assert_eq!(failovers.paths.len(), 2);
        ["nvme0n1", "nvme0c1n1"].iter().for_each(|device| sysfs.count(device, 0, 1));
        sysfs.write("nvme0c0n1", "device/state", "connecting");
        assert_eq!(failovers.look(), None);
        sysfs.write("nvme0c1n1", "device/state", "resetting");
        assert_eq!(failovers.look(), Some("/dev/nvme0c1n1".into()));
    }
}
