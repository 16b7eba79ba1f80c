//! Block devices: whether fencing covers them, and whether anything has them in use.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::context::Context;
use super::task::DeviceId;
use crate::base::service::Fault;
use crate::drv::disk::scan;
use crate::drv::os::boot;

/// The block device with this name, if it exists. Links are resolved, because udev removes those of a failed disk.
pub fn find(name: &str) -> Option<PathBuf> {
    fs::canonicalize(boot::resolve_device(name).ok()??).ok().filter(|path| number(path).is_some())
}

/// udev's link for a source that names a label or a UUID. Any other source is returned as it is.
pub fn path_of_source(source: &str) -> String {
    const TAGS: [(&str, &str); 6] = [
        ("UUID=", "uuid"),
        ("-U", "uuid"),
        ("LABEL=", "label"),
        ("-L", "label"),
        ("PARTUUID=", "partuuid"),
        ("PARTLABEL=", "partlabel"),
    ];
    for (tag, directory) in TAGS {
        if let Some(value) = source.strip_prefix(tag) {
            let value = value.trim_matches([' ', '"', '\'']).replace(' ', "\\x20").replace('/', "\\x2f");
            return format!("/dev/disk/by-{directory}/{value}");
        }
    }
    source.into()
}

/// `major:minor` of a block device.
pub fn number(path: &Path) -> Option<String> {
    let device = fs::metadata(path).ok().filter(|file| file.file_type().is_block_device())?.rdev();
    Some(format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device)))
}

/// The name under which mount(8) would mount a device. `lvextend --resizefs` refuses a volume that has another one.
pub fn mount_name(path: &Path) -> PathBuf {
    let name = number(path).and_then(|number| fs::read_to_string(format!("/sys/dev/block/{number}/dm/name")).ok());
    let link = name.map(|name| Path::new("/dev/mapper").join(name.trim_end()));
    link.filter(|link| number(link) == number(path)).unwrap_or(path.into())
}

/// The kernel's own node for the source of a mount with this `major:minor`. A link in /dev/mapper may be gone.
pub fn mounted_node(source: &Path, number: &str) -> PathBuf {
    let dir = source.starts_with("/dev/mapper").then(|| fs::read_link(format!("/sys/dev/block/{number}")).ok());
    dir.flatten().and_then(|dir| Some(Path::new("/dev").join(dir.file_name()?))).unwrap_or(source.into())
}

fn in_sysfs(number: u64) -> PathBuf {
    format!("/sys/dev/block/{}:{}", rustix::fs::major(number), rustix::fs::minor(number)).into()
}

/// True for a logical volume of LVM.
pub fn is_logical_volume(path: &Path) -> bool {
    let uuid = fs::metadata(path).and_then(|file| fs::read_to_string(in_sysfs(file.rdev()).join("dm/uuid")));
    uuid.is_ok_and(|uuid| uuid.starts_with("LVM-"))
}

/// Remembers this device as that of the resource, unless the resource has one.
pub fn hold(path: &Path, cx: &Context<'_>) {
    if held(cx).is_none() {
        cx.remember(|memory| memory.device = id_of(path));
    }
}

/// `None` if there is no such block device.
pub fn id_of(path: &Path) -> Option<DeviceId> {
    let number = fs::metadata(path).ok()?.rdev();
    Some(DeviceId { number, inode: fs::metadata(in_sysfs(number)).ok()?.ino() })
}

/// The device that the resource holds, under the kernel's name. `None` also if the kernel has removed it.
pub fn held(cx: &Context<'_>) -> Option<PathBuf> {
    path_of(cx.memory().device?)
}

/// The kernel's name for the device. `None` if the kernel has removed it.
pub fn path_of(DeviceId { number, inode }: DeviceId) -> Option<PathBuf> {
    let dir = fs::canonicalize(in_sysfs(number)).ok()?;
    (fs::metadata(&dir).ok()?.ino() == inode).then_some(Path::new("/dev").join(dir.file_name()?))
}

/// True if the kernel has removed the device. Without sysfs nothing is known.
pub fn is_gone(id: DeviceId) -> bool {
    path_of(id).is_none() && Path::new("/sys/dev").exists()
}

/// True if an open has failed because the disk is offline or gone, so that nothing can write to it either.
pub fn is_unreachable(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENXIO | libc::ENODEV | libc::ENOMEDIUM))
}

/// True if the kernel has removed the device that the resource holds, or all disks below it.
pub fn has_lost(cx: &Context<'_>) -> bool {
    let is_gone =
        |id: DeviceId| matches!(in_sysfs(id.number).try_exists(), Ok(false)) && Path::new("/sys/dev").exists();
    cx.memory().device.is_some_and(is_gone) || held(cx).is_some_and(|path| scan::is_removed(&path))
}

/// Opens a device. The kernel refuses with EBUSY while it is mounted anywhere, even in another mount namespace.
pub fn open_exclusively(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(libc::O_EXCL).open(path)
}

/// The whole disks at the bottom of a device, as directories of sysfs.
fn disks(path: &Path) -> Vec<PathBuf> {
    let mut units = scan::units(path);
    units.retain(|unit| !unit.join("dm").exists() && !unit.join("md").exists());
    units
}

/// The whole disks of each `[[data]]` name: none if it is missing, several for a multipath map.
fn data_disks(names: &[impl AsRef<str>]) -> Vec<Vec<PathBuf>> {
    names.iter().map(|name| find(name.as_ref()).map_or(Vec::new(), |path| disks(&path))).collect()
}

/// True if the device lies entirely on the data disks with these names.
pub fn is_on_data_disks(path: &Path, data: &[impl AsRef<str>]) -> bool {
    let (below, data) = (disks(path), data_disks(data).concat());
    !below.is_empty() && below.iter().all(|disk| data.contains(disk))
}

/// True if a part of the device lies on the data disk with this name.
pub fn touches_disk(path: &Path, name: &str) -> bool {
    let data = data_disks(&[name]).concat();
    disks(path).iter().any(|disk| data.contains(disk))
}

/// True if the device is entirely on `[[data]]` disks that the service may use.
pub fn is_fenced(path: &Path, cx: &Context<'_>) -> bool {
    let own: Vec<_> = cx.task.disks.iter().filter_map(|index| cx.task.data.get(index)).collect();
    cx.task.emulated || is_on_data_disks(path, &own)
}

/// Fails unless the device `is_fenced`.
pub fn require_fenced(path: &Path, cx: &Context<'_>) -> Result<(), Fault> {
    if is_fenced(path, cx) {
        return Ok(());
    }
    if is_on_data_disks(path, &cx.task.data) {
        let why = format_args!("{} is on a disk that is not among the service's `disks`; add it", path.display());
        return Err(cx.fault(Fault::Misconfigured, why));
    }
    if scan::is_removed(path) {
        return Err(Fault::NoDevice);
    }
    Err(cx.fault(Fault::NotFenced, format_args!("{} is not entirely on [[data]] disks", path.display())))
}

/// Fails if a device is smaller than what it holds, as on a node that has not noticed that a disk has grown.
pub fn require_size(name: &str, size_bytes: u64, needed_bytes: u64, cx: &Context<'_>) -> Result<(), Fault> {
    if size_bytes < needed_bytes {
        let why = format_args!("{name} has {size_bytes} bytes on this node, and its contents need {needed_bytes}");
        return Err(cx.fault(Fault::TooSmall, why));
    }
    Ok(())
}

/// True if the kernel takes the device for write-protected.
pub fn is_read_only(path: &Path) -> bool {
    let flag = fs::metadata(path).and_then(|file| fs::read_to_string(in_sysfs(file.rdev()).join("ro")));
    flag.is_ok_and(|flag| flag.trim() == "1")
}

/// True if the device is known to share nothing with the `[[data]]` disks. No start has accepted it, and a stop must
/// leave it alone: a mistake in the configuration may name the system's own disk.
pub fn is_foreign(path: &Path, cx: &Context<'_>) -> bool {
    let is_held = held(cx).is_some_and(|held| number(&held) == number(path));
    !cx.task.emulated && !is_held && are_apart(&disks(path), &data_disks(&cx.task.data))
}

/// A data disk that is missing could be any of the disks below the device.
fn are_apart(below: &[PathBuf], data: &[Vec<PathBuf>]) -> bool {
    !below.is_empty() && data.iter().all(|paths| !paths.is_empty() && !paths.iter().any(|path| below.contains(path)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_and_uuids_lead_to_the_links_of_udev() {
        for (source, path) in [
            ("/dev/vg/www", "/dev/vg/www"),
            ("UUID=\"1-2\"", "/dev/disk/by-uuid/1-2"),
            ("-U 1-2", "/dev/disk/by-uuid/1-2"),
            ("-Lwww", "/dev/disk/by-label/www"),
            ("LABEL=my data", "/dev/disk/by-label/my\\x20data"),
            ("PARTLABEL=data", "/dev/disk/by-partlabel/data"),
        ] {
            assert_eq!(path_of_source(source), path);
        }
    }

    #[test]
    fn the_second_path_of_one_data_disk_does_not_stand_in_for_a_missing_one() {
        let [a, b, c, d] = ["sda", "sdb", "sdc", "sdd"].map(PathBuf::from);
        let (map, below) = (vec![a, b], [c.clone()]);
        assert!(are_apart(&below, &[map.clone(), vec![d]]));
        assert!(!are_apart(&below, &[map.clone(), vec![c]]));
        assert!(!are_apart(&below, &[map, vec![]]));
    }
}
