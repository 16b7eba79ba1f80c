//! Lists the disks of this machine, finds the quorum disk by label, and compares disks.

use std::ffi::OsStr;
use std::fmt;
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::block::{Access, AlignedBuf, BlockError, BlockFile};
use crate::disk::record::first_record;
use crate::disk::signature::{PROBE_BYTES, at_end, at_start};
use crate::disk::{Expect, Header, Signature, header};

/// Contains a directory for every disk and partition.
const BLOCK: &str = "/sys/class/block";

/// All disks and partitions of this machine, except those that are part of another device (multipath, LVM, md), which
/// is listed instead.
pub fn disks() -> Vec<PathBuf> {
    let text = fs::read_to_string("/proc/partitions").unwrap_or_default();
    partitions(&text)
        .filter(|name| !has_holders(Path::new(BLOCK), name))
        .map(|name| Path::new("/dev").join(name))
        .collect()
}

/// All block devices of this machine.
pub fn all_devices() -> Vec<PathBuf> {
    let text = fs::read_to_string("/proc/partitions").unwrap_or_default();
    partitions(&text).map(|name| Path::new("/dev").join(name)).collect()
}

/// The files and block devices in a directory, sorted by name.
pub fn dir(dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let is_disk = |path: &PathBuf| {
        fs::metadata(path).is_ok_and(|metadata| metadata.is_file() || metadata.file_type().is_block_device())
    };
    let mut found: Vec<PathBuf> = fs::read_dir(dir)?.flatten().map(|entry| entry.path()).filter(is_disk).collect();
    found.sort();
    Ok(found)
}

/// The names in /proc/partitions: `major minor #blocks name`, after a heading and an empty line.
fn partitions(text: &str) -> impl Iterator<Item = &str> {
    let names = text.lines().filter_map(|line| line.split_whitespace().nth(3));
    names.filter(|name| *name != "name" && !name.starts_with("ram") && !name.starts_with("zram"))
}

fn has_holders(block: &Path, name: &str) -> bool {
    // In these directories a slash in a name (cciss/c0d0) is replaced by an exclamation mark.
    fs::read_dir(block.join(name.replace('/', "!")).join("holders")).is_ok_and(|mut holders| holders.next().is_some())
}

/// A disk with a matching label.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Carrier {
    /// The device.
    pub path: PathBuf,
    /// The uuid in its header.
    pub uuid: u128,
}

/// Several disks have the label, and it is unknown which of them the other nodes use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TwoDisks {
    what: String,
    first: Carrier,
    second: Carrier,
}

impl fmt::Display for TwoDisks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TwoDisks { what, first, second } = self;
        write!(f, "several disks have {what}: {} and {}", first.path.display(), second.path.display())?;
        let how = if first.uuid == second.uuid { " (copies of the same disk)" } else { "" };
        write!(f, "{how}; `quorate qdisk show` tells which one is in use. Remove the other or format it with ")?;
        f.write_str("another label, or name the right one by its path or lun:N")
    }
}

impl std::error::Error for TwoDisks {}

/// Selects the only disk among those found. Several paths to it count as one disk. `what` is a description such as "the
/// label `x`".
pub fn only_one(what: &str, found: &[Carrier]) -> Result<Option<PathBuf>, TwoDisks> {
    let Some((first, others)) = found.split_first() else { return Ok(None) };
    match others.iter().find(|other| other.uuid != first.uuid || !same_disk(&first.path, &other.path)) {
        None => Ok(Some(first.path.clone())),
        Some(second) => Err(TwoDisks { what: what.into(), first: first.clone(), second: second.clone() }),
    }
}

/// Finds the quorum disk of a cluster by its label. Blocks as long as a disk does; unreadable disks are skipped.
pub fn with_label(disks: &[PathBuf], expect: &Expect) -> Result<Option<PathBuf>, TwoDisks> {
    let Expect { cluster, label, .. } = expect;
    let carries = |path: &PathBuf| {
        let header = read_header(path).filter(|header| header.cluster == *cluster && header.label == *label)?;
        Some(Carrier { path: path.clone(), uuid: header.uuid })
    };
    let mut found: Vec<Carrier> = disks.iter().filter_map(carries).collect();
    if found.is_empty() {
        let signed = |path: &PathBuf| Some(Carrier { path: path.clone(), uuid: uuid_from_slots(path, expect)? });
        found = disks.iter().filter_map(signed).collect();
    }
    only_one(&format!("the label `{label}`"), &found)
}

/// The uuid of a disk with a damaged header, taken from slots that are signed with the disk's key.
fn uuid_from_slots(path: &Path, expect: &Expect) -> Option<u128> {
    let file = BlockFile::open(path, Access::Read).ok()?;
    let unit = file.unit().ok()?;
    let mut area = AlignedBuf::zeroed(expect.read_len(unit));
    file.read_at(&mut area, 0).ok()?;
    crate::disk::image::uuid_without_header(&area, unit, expect)
}

fn read_header(path: &Path) -> Option<Header> {
    let file = BlockFile::open(path, Access::Read).ok()?;
    let unit = file.unit().ok()?;
    let mut record = AlignedBuf::zeroed(unit.bytes());
    file.read_at(&mut record, 0).ok()?;
    header::decode(first_record(&record), unit).ok()
}

/// The signatures found on the disk, and whether any is at its end.
pub fn signatures(file: &BlockFile) -> Result<(Vec<Signature>, bool), BlockError> {
    let mut probe = AlignedBuf::zeroed(PROBE_BYTES);
    file.read_at(&mut probe, 0)?;
    let mut found = at_start(&probe).to_vec();
    let sector = u64::from(file.sector_bytes());
    let end = file.disk_bytes() / sector * sector;
    file.read_at(&mut probe, end.saturating_sub(PROBE_BYTES as u64))?;
    let in_tail = at_end(&probe, end);
    found.extend(in_tail.filter(|signature| !found.contains(signature)));
    Ok((found, in_tail.is_some()))
}

/// True if both paths lead to the same disk. Only the kernel's or the target's identification counts, because a copy
/// has identical contents.
pub fn same_disk(a: &Path, b: &Path) -> bool {
    let (Ok(one), Ok(other)) = (fs::metadata(a), fs::metadata(b)) else { return false };
    if one.file_type().is_block_device() != other.file_type().is_block_device() {
        return false;
    }
    if one.file_type().is_block_device() {
        return one.rdev() == other.rdev() || wwid(a).is_some_and(|name| wwid(b).is_some_and(|other| name == other));
    }
    (one.dev(), one.ino()) == (other.dev(), other.ino())
}

/// The WWID that a data disk had first. The name of a disk that was unplugged may go to a stranger, on which every
/// fence would look proven.
#[derive(Default)]
pub struct Identity(Option<String>);

impl Identity {
    /// Fails if this disk, partition or multipath map is on another disk than before.
    pub fn check(&mut self, path: &Path) -> std::io::Result<()> {
        self.compare(units(path).iter().find_map(|unit| super::wwid::of_disk(unit)))
    }

    /// Its `wwid:` name, once it was found.
    pub fn wwid(&self) -> Option<&str> {
        self.0.as_deref()
    }

    fn compare(&mut self, found: Option<String>) -> std::io::Result<()> {
        match (&self.0, found) {
            (None, found) => self.0 = found,
            (Some(first), Some(found)) if *first != found => {
                let why = format!("this was {first}, but is {found} now; attach the former, or reboot");
                return Err(std::io::Error::other(why));
            }
            (Some(_), _) => {}
        }
        Ok(())
    }
}

/// True if both paths lead to the same disk, or one to a partition of the other.
pub fn overlap(a: &Path, b: &Path) -> bool {
    let dir = |path| {
        let device = fs::metadata(path).ok().filter(|meta| meta.file_type().is_block_device())?.rdev();
        fs::canonicalize(format!("/sys/dev/block/{}:{}", rustix::fs::major(device), rustix::fs::minor(device))).ok()
    };
    // A partition's directory is in the directory of its disk.
    same_disk(a, b) || dir(a).zip(dir(b)).is_some_and(|(a, b)| a.starts_with(&b) || b.starts_with(&a))
}

/// True if both are on the same logical unit: the same disk, its partitions, or multipath and other mapped devices on
/// it.
pub fn same_unit(a: &Path, b: &Path) -> bool {
    let (one, other) = (units(a), units(b));
    same_disk(a, b) || one.iter().any(|unit| other.contains(unit))
}

/// The dm-multipath map associated with a device: the device may be the map itself, stacked on it, or one of its paths.
pub fn multipath_map(path: &Path) -> Option<String> {
    map_among(&units(path))
}

fn map_among(units: &[PathBuf]) -> Option<String> {
    Some(fs::read_to_string(map_dir(units)?.join("dm/name")).unwrap_or_default().trim().into())
}

/// The node of the whole disk through which file systems reach this device: its multipath map, if it has one.
pub fn whole_disk(path: &Path) -> Option<PathBuf> {
    let mut units = units(path);
    Some(Path::new("/dev").join(map_dir(&units).or_else(|| units.pop())?.file_name()?))
}

fn map_dir(units: &[PathBuf]) -> Option<PathBuf> {
    let holders = units.iter().filter_map(|unit| fs::read_dir(unit.join("holders")).ok()).flatten().flatten();
    units.iter().cloned().chain(holders.map(|holder| holder.path())).find(|device| is_map(device) == Some(true))
}

/// The `dm/uuid` of a multipath map begins with `mpath-` (libmultipath, devmapper.c). `None` if it cannot be read.
fn is_map(device: &Path) -> Option<bool> {
    super::wwid::attribute(device, "dm/uuid").map(|uuid| uuid.starts_with("mpath-"))
}

/// Maximum nesting of mapped devices. An encrypted thin volume on RAID over multipath partitions has half as many.
const DEPTH_MAX: usize = 16;

/// The sysfs directories of a device's whole disk and of every disk that it is stacked on.
pub fn units(path: &Path) -> Vec<PathBuf> {
    let Ok(meta) = fs::metadata(path) else { return Vec::new() };
    if !meta.file_type().is_block_device() {
        return Vec::new();
    }
    let (major, minor) = (rustix::fs::major(meta.rdev()), rustix::fs::minor(meta.rdev()));
    let mut found = Vec::new();
    below(&Path::new("/sys/dev/block").join(format!("{major}:{minor}")), DEPTH_MAX, &mut found);
    found
}

/// The sectors that the device with this `dev_t` has read and written so far (Documentation/block/stat.rst). A logical
/// volume counts a request of many megabytes only when all of it is done, so its physical volumes stand in for it.
pub fn sectors_moved(number: u64) -> Option<(u64, u64)> {
    let device = PathBuf::from(format!("/sys/dev/block/{}:{}", rustix::fs::major(number), rustix::fs::minor(number)));
    let of = |device: PathBuf| {
        let counters = fs::read_to_string(device.join("stat")).ok()?;
        let field = |index| counters.split_ascii_whitespace().nth(index)?.parse::<u64>().ok();
        field(2).zip(field(6))
    };
    if !fs::read_to_string(device.join("dm/uuid")).is_ok_and(|uuid| uuid.starts_with("LVM-")) {
        return of(device);
    }
    let below = fs::read_dir(device.join("slaves")).ok()?.filter_map(|entry| of(entry.ok()?.path()));
    below.reduce(|sum, (read, written)| (sum.0 + read, sum.1 + written))
}

/// True if the kernel has removed this device, or all that it is stacked on. `path` has the kernel's name for it, which
/// no other device gets while this one is open. A disk that returns is a new device.
pub fn is_removed(path: &Path) -> bool {
    let name = path.strip_prefix("/dev").ok().and_then(Path::to_str);
    name.is_some_and(|name| is_removed_from(Path::new(BLOCK), name.replace('/', "!").as_ref(), DEPTH_MAX))
}

/// Machines are reset for this, so whatever cannot be read counts as present.
fn is_removed_from(block: &Path, name: &OsStr, depth: usize) -> bool {
    let device = block.join(name);
    if let Ok(false) = device.try_exists() {
        return block.exists();
    }
    // The link to a removed device stays. One that goes meanwhile belongs to a table that was replaced.
    let is_lost =
        |link: &PathBuf| is_removed_from(block, link.file_name().unwrap_or_default(), depth - 1) && link.is_symlink();
    let links: Vec<PathBuf> = super::wwid::entries(&device.join("slaves")).collect();
    // A multipath map waits for new paths.
    depth > 0 && !links.is_empty() && is_map(&device) == Some(false) && links.iter().all(is_lost)
}

fn below(device: &Path, depth: usize, found: &mut Vec<PathBuf>) {
    let Ok(own) = fs::canonicalize(device) else { return };
    let whole = if own.join("partition").exists() { own.parent().map(Path::to_path_buf) } else { Some(own) };
    let Some(whole) = whole else { return };
    if let Some(depth) = depth.checked_sub(1) {
        // An open directory takes 32 KiB, so it is closed before the next one is opened.
        let others: Vec<PathBuf> = super::wwid::entries(&whole.join("slaves")).collect();
        for other in &others {
            below(other, depth, found);
        }
    }
    found.push(whole);
}

/// The disk's WWID, with the partition number. Identifiers that a vendor derives from model and serial number (t10) are
/// ignored, because disks without a serial number share them.
fn wwid(path: &Path) -> Option<String> {
    super::wwid::of(path)
        .filter(|name| ["wwid:naa.", "wwid:eui.", "wwid:uuid."].iter().any(|kind| name.starts_with(kind)))
}

/// The kernel's node for the block device with this `major:minor`.
pub fn node_of(number: &str) -> Option<PathBuf> {
    let dir = fs::read_link(Path::new("/sys/dev/block").join(number)).ok()?;
    // sysfs writes the slash of a name such as cciss/c0d0 as an exclamation mark.
    Some(Path::new("/dev").join(dir.file_name()?.to_str()?.replace('!', "/")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disks_come_from_proc_partitions() {
        let text =
            "major minor  #blocks  name\n\n 259        0    1024 nvme0n1\n   8       16    2048 sdb\n   1  0 8 ram0\n";
        assert_eq!(partitions(text).collect::<Vec<_>>(), ["nvme0n1", "sdb"]);
    }

    #[test]
    fn a_multipath_map_is_recognised_and_outlasts_its_disks() {
        use std::os::unix::fs::symlink;
        let root = std::env::temp_dir().join(format!("quorate-mpath-{}", std::process::id()));
        // A logical volume on a partition of a multipath map of two disks, and one on a disk of its own.
        for (name, uuid, slaves) in [
            ("dm-0", "mpath-3600a", &["sda", "sdb"][..]),
            ("dm-1", "part1-mpath-3600a", &["dm-0"]),
            ("dm-2", "LVM-x", &["dm-1"]),
            ("dm-3", "LVM-y", &["sdc"]),
            ("dm-4", "LVM-mirror", &["dm-3", "sdd"]),
        ] {
            fs::create_dir_all(root.join(name).join("dm")).unwrap();
            fs::create_dir_all(root.join(name).join("slaves")).unwrap();
            fs::write(root.join(name).join("dm/uuid"), format!("{uuid}\n")).unwrap();
            fs::write(root.join(name).join("dm/name"), format!("name-of-{name}\n")).unwrap();
            for slave in slaves {
                fs::create_dir_all(root.join(slave).join("holders")).unwrap();
                symlink(root.join(slave), root.join(name).join("slaves").join(slave)).unwrap();
                symlink(root.join(name), root.join(slave).join("holders").join(name)).unwrap();
            }
        }
        fs::create_dir_all(root.join("sda/sda1")).unwrap();
        fs::write(root.join("sda/sda1/partition"), "1\n").unwrap();
        let map = |device: &str| {
            let mut found = Vec::new();
            below(&root.join(device), DEPTH_MAX, &mut found);
            map_among(&found)
        };
        for device in ["dm-0", "dm-1", "dm-2", "sda", "sda/sda1", "sdb"] {
            assert_eq!(map(device).as_deref(), Some("name-of-dm-0"), "{device}");
        }
        for device in ["dm-3", "sdc"] {
            assert_eq!(map(device), None, "{device}");
        }
        let removed = || ["sda", "dm-2", "dm-3", "dm-4"].map(|name| is_removed_from(&root, name.as_ref(), DEPTH_MAX));
        assert_eq!(removed(), [false; 4]);
        ["sda", "sdb", "sdc"].iter().for_each(|disk| fs::remove_dir_all(root.join(disk)).unwrap());
        assert_eq!(removed(), [true, false, true, false]);
        fs::remove_dir_all(&root).unwrap();
        assert_eq!(removed(), [false; 4], "without sysfs nothing is known");
    }

    #[test]
    fn another_disk_cannot_take_the_name_of_a_data_disk() {
        let mut identity = Identity::default();
        let found = [None, Some("a"), Some("b"), None, Some("b"), Some("a")];
        let is_taken = found.map(|wwid| identity.compare(wwid.map(String::from)).is_ok());
        assert_eq!(is_taken, [true, true, false, true, false, true]);
    }

    #[test]
    fn paths_of_a_multipath_device_are_skipped() {
        let root = std::env::temp_dir().join(format!("quorate-holders-{}", std::process::id()));
        fs::create_dir_all(root.join("sda/holders/dm-0")).unwrap();
        fs::create_dir_all(root.join("cciss!c0d0/holders")).unwrap();
        assert!(has_holders(&root, "sda"));
        assert!(!has_holders(&root, "cciss/c0d0"));
        fs::remove_dir_all(&root).unwrap();
    }

    #[test]
    fn the_disk_at_the_bottom_of_a_deep_stack_is_found() {
        let root = std::env::temp_dir().join(format!("quorate-stack-{}", std::process::id()));
        for level in 0..8 {
            fs::create_dir_all(root.join(format!("{level}/slaves"))).unwrap();
            std::os::unix::fs::symlink(root.join((level + 1).to_string()), root.join(format!("{level}/slaves/x")))
                .unwrap();
        }
        fs::create_dir(root.join("8")).unwrap();
        let mut found = Vec::new();
        below(&root.join("0"), DEPTH_MAX, &mut found);
        assert!(found.len() == 9 && found[0].ends_with("8"), "{found:?}");
        fs::remove_dir_all(&root).unwrap();
    }
}
