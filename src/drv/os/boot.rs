//! Tasks of PID 1 before the agent can start: file systems, kernel modules, device names.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use rustix::mount::{MountFlags, mount};
use rustix::system::finit_module;

use crate::drv::disk::wwid;

/// Directory with the kernel modules of an image, which are loaded in alphabetical order.
pub const MODULES: &str = "/lib/quorate/modules";
/// The program that `shell` on the console of an image starts, if it exists.
pub const SHELL: &str = "/etc/quorate/shell";
/// linux/module.h MODULE_INIT_COMPRESSED_FILE.
const COMPRESSED: i32 = 4;

/// File systems that every image needs, in mount order.
const MOUNTS: [(&str, &str, MountFlags); 6] = [
    ("proc", "/proc", MountFlags::NOSUID.union(MountFlags::NODEV).union(MountFlags::NOEXEC)),
    ("sysfs", "/sys", MountFlags::NOSUID.union(MountFlags::NODEV).union(MountFlags::NOEXEC)),
    ("cgroup2", "/sys/fs/cgroup", MountFlags::NOSUID.union(MountFlags::NODEV).union(MountFlags::NOEXEC)),
    ("devtmpfs", "/dev", MountFlags::NOSUID),
    ("devpts", "/dev/pts", MountFlags::NOSUID.union(MountFlags::NOEXEC)),
    ("tmpfs", "/run", MountFlags::NOSUID.union(MountFlags::NODEV)),
];

/// Mounts what is not mounted yet. Failures are reported to `emit` and skipped.
pub fn mount_all(emit: &mut dyn FnMut(std::fmt::Arguments<'_>)) {
    for (kind, target, flags) in MOUNTS {
        let _ = fs::create_dir_all(target);
        match mount(kind, target, kind, flags, None) {
            Ok(()) | Err(rustix::io::Errno::BUSY) => {}
            Err(errno) => {
                emit(format_args!("cannot mount {kind} on {target}: {errno}; check that the kernel supports it"))
            }
        }
    }
}

/// Loads all modules of a directory in alphabetical order and returns their number. Because that may not be dependency
/// order, failed ones are retried once at the end. Those that fail again are reported to `emit`.
pub fn load_modules(dir: &str, emit: &mut dyn FnMut(std::fmt::Arguments<'_>)) -> usize {
    let Ok(entries) = fs::read_dir(dir) else { return 0 };
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).filter(|path| is_module(path)).collect();
    paths.sort();
    let mut loaded = 0;
    let mut again = Vec::new();
    for path in paths {
        match load_module(&path) {
            Ok(()) => loaded += 1,
            Err(_) => again.push(path),
        }
    }
    let mut lacks_hardware = false;
    for path in again {
        match load_module(&path) {
            Ok(()) => loaded += 1,
            // An image for several hypervisors has a bus that this machine lacks, and drivers that need its symbols.
            Err(error) if error.raw_os_error() == Some(libc::ENODEV) => lacks_hardware = true,
            Err(error) if lacks_hardware && error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => emit(format_args!("module {}: {}", path.display(), module_error(&error))),
        }
    }
    loaded
}

fn is_module(path: &Path) -> bool {
    path.file_name().and_then(|name| name.to_str()).is_some_and(|name| name.contains(".ko"))
}

fn load_module(path: &Path) -> io::Result<()> {
    let file = rustix::fs::open(path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
    let flags = if path.extension().is_some_and(|extension| extension == "ko") { 0 } else { COMPRESSED };
    match finit_module(&file, c"", flags) {
        Ok(()) | Err(rustix::io::Errno::EXIST) => Ok(()), // EEXIST: already loaded, or built in
        Err(errno) => Err(errno.into()),
    }
}

fn module_error(error: &io::Error) -> String {
    match error.raw_os_error().map(rustix::io::Errno::from_raw_os_error) {
        Some(rustix::io::Errno::NOENT) => "missing symbol; a module it depends on is not in the image".into(),
        Some(rustix::io::Errno::NOEXEC) => "built for another kernel".into(),
        _ => error.to_string(),
    }
}

/// The value of `name=value` on the kernel command line.
pub fn cmdline_value<'a>(cmdline: &'a str, name: &str) -> Option<&'a str> {
    cmdline.split_ascii_whitespace().filter_map(|word| word.split_once('=')).find(|(n, _)| *n == name).map(|(_, v)| v)
}

/// The ways to name a device in the configuration and on the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeviceName<'a> {
    /// A path.
    Path(&'a str),
    /// `lun:N` or `lun:N-partM`: the SCSI disk with this logical unit number, or a partition of it.
    Lun(&'a str, Option<&'a str>),
    /// `wwid:ID` or `wwid:ID-partM`: the name of the whole disk with its prefix, see `drv::disk::wwid`, and the
    /// partition.
    Wwid(&'a str, Option<&'a str>),
    /// `label:LABEL`: the quorum disk with this label, see `drv::disk::scan`.
    Label(&'a str),
}

impl DeviceName<'_> {
    /// Parses a name by its prefix.
    pub fn of(name: &str) -> DeviceName<'_> {
        if let Some(lun) = name.strip_prefix("lun:") {
            let (lun, partition) = lun.split_once("-part").map_or((lun, None), |(lun, part)| (lun, Some(part.trim())));
            return DeviceName::Lun(lun.trim(), partition);
        }
        if name.starts_with("wwid:") {
            let (disk, partition) = name.split_once("-part").map_or((name, None), |(disk, part)| (disk, Some(part)));
            return DeviceName::Wwid(disk, partition);
        }
        name.strip_prefix("label:").map_or(DeviceName::Path(name), DeviceName::Label)
    }

    /// The reason why `resolve_device` found nothing.
    pub fn missing(self) -> &'static str {
        match self {
            DeviceName::Lun(_, None) => "no SCSI disk has this LUN",
            DeviceName::Lun(..) => "no SCSI disk has this LUN, or there is no such partition on it",
            DeviceName::Wwid(_, None) => "no disk has this WWID",
            DeviceName::Wwid(..) => "no disk has this WWID, or there is no such partition on it",
            DeviceName::Path(_) | DeviceName::Label(_) => "there is no such disk",
        }
    }
}

/// The path of a device named by path, LUN or WWID. `None` if there is no such disk yet. An error if there are several,
/// and for labels, because finding those requires reading disks.
pub fn resolve_device(name: &str) -> io::Result<Option<PathBuf>> {
    match DeviceName::of(name) {
        DeviceName::Path(path) => Ok(Some(PathBuf::from(path))),
        DeviceName::Lun(lun, partition) => disk_of_lun("/sys/class/scsi_disk", lun, partition),
        DeviceName::Wwid(disk, partition) => wwid::find(disk, partition),
        DeviceName::Label(_) => {
            Err(io::Error::new(io::ErrorKind::InvalidInput, "only a quorum disk can be named by label"))
        }
    }
}

fn disk_of_lun(dir: &str, lun: &str, partition: Option<&str>) -> io::Result<Option<PathBuf>> {
    let has_lun = |address: &PathBuf| address.to_str().and_then(|address| address.rsplit(':').next()) == Some(lun);
    // A disk that is still being attached has no block device.
    let block = |address: PathBuf| wwid::entries(&address.join("device/block")).next();
    let disks: Vec<PathBuf> = wwid::entries(Path::new(dir)).filter(has_lun).filter_map(block).collect();
    if let Some(name) = wwid::of_paths(&disks) {
        return wwid::find(&name, partition);
    }
    let mut found = None;
    for disk in disks {
        let Some(own) = partition.map_or(Some(disk.clone()), |number| wwid::partition_of(&disk, number)) else {
            continue;
        };
        let device = Path::new("/dev").join(own.file_name().unwrap_or_default());
        if let Some(other) = found.replace(device) {
            let text =
                format!("two SCSI disks have LUN {lun} (one is {}); name the device by its WWID", other.display());
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernel_command_line_is_read_by_words() {
        let cmdline = "console=ttyS0 quorate.node=3 xquorate.node=4 quiet";
        assert_eq!(cmdline_value(cmdline, "quorate.node"), Some("3"));
        assert_eq!(cmdline_value(cmdline, "quiet"), None);
    }

    #[test]
    fn a_lun_selects_the_only_disk_with_it() {
        let root = std::env::temp_dir().join(format!("quorate-lun-{}", std::process::id()));
        for (address, disk) in [("0:0:0:1", "sda"), ("0:0:0:2", "sdb")] {
            fs::create_dir_all(root.join(address).join("device/block").join(disk)).unwrap();
        }
        let dir = root.to_str().unwrap();
        assert_eq!(disk_of_lun(dir, "2", None).unwrap(), Some(PathBuf::from("/dev/sdb")));
        assert_eq!(disk_of_lun(dir, "3", None).unwrap(), None);
        for (name, number) in [("sda1", "1\n"), ("sda12", "12\n")] {
            let partition = root.join("0:0:0:1/device/block/sda").join(name);
            fs::create_dir_all(&partition).unwrap();
            fs::write(partition.join("partition"), number).unwrap();
        }
        assert_eq!(disk_of_lun(dir, "1", Some("12")).unwrap(), Some(PathBuf::from("/dev/sda12")));
        assert_eq!(disk_of_lun(dir, "1", Some("2")).unwrap(), None, "not there yet");
        assert_eq!(DeviceName::of("lun:1-part12"), DeviceName::Lun("1", Some("12")));
        fs::create_dir_all(root.join("1:0:0:2").join("device/block/sdc")).unwrap();
        assert!(disk_of_lun(dir, "2", None).unwrap_err().to_string().contains("two SCSI disks have LUN 2"));
        fs::remove_dir_all(&root).unwrap();
        assert_eq!(resolve_device("/dev/sdx").unwrap(), Some(PathBuf::from("/dev/sdx")));
    }

    #[test]
    fn modules_that_cannot_be_loaded_are_reported_and_skipped() {
        let root = std::env::temp_dir().join(format!("quorate-ko-{}", std::process::id()));
        fs::create_dir_all(&root).unwrap();
        fs::write(root.join("10-bad.ko"), b"not a module").unwrap();
        fs::write(root.join("README"), b"").unwrap();
        let mut reported = Vec::new();
        assert_eq!(load_modules(root.to_str().unwrap(), &mut |line| reported.push(line.to_string())), 0);
        assert_eq!(reported.len(), 1);
        assert!(reported[0].contains("10-bad.ko"));
        fs::remove_dir_all(&root).unwrap();
    }
}
