//! Keeps cluster file systems on the disks that nodes are fenced from. On any other disk an evicted node could still
//! write while its journal is replayed.
//!
//! A file system waits for its lockspace before it reads a journal (fs/gfs2/ops_fstype.c gfs2_fill_super,
//! fs/ocfs2/super.c ocfs2_mount_volume), so a refusal is in time. A volume that later grows onto another disk raises
//! an alarm, and the core holds its recoveries. Everything here comes from sysfs and /run, so no disk can block it.

use std::os::unix::ffi::OsStrExt;

use crate::base::{CRC32C, DiskSet, LockspaceName};
use crate::config::Cluster;
use crate::drv::disk::scan;
use crate::drv::dlm::files::Files;
use crate::drv::dlm::{self, SEEN_MAX, Seen, User};
use crate::drv::os::boot;
use crate::resource;
use crate::ui::AgentEvent;
use crate::ui::snapshot::DeviceNode;

/// The block devices of this machine.
pub trait Devices {
    /// The device with this `major:minor`.
    fn find(&self, number: &str) -> Option<DeviceNode>;
    /// A digest of all that the device is stacked on. It is much cheaper than `is_on_data_disks`.
    fn layout(&self, device: DeviceNode) -> u32;
    /// True if the device lies entirely on data disks.
    fn is_on_data_disks(&self, device: DeviceNode) -> bool;
    /// The data disks on which a part of the device lies.
    fn data_disks_below(&self, device: DeviceNode) -> DiskSet;
    /// True if the kernel has removed the device, or all disks below it.
    fn is_removed(&self, device: DeviceNode) -> bool;
    /// True if every data disk can be found.
    fn sees_all_data_disks(&self) -> bool;
}

/// The real devices, and the data disks.
pub struct DataDisks {
    indices: DiskSet,
    /// In the order of the indices.
    names: Vec<String>,
}

impl DataDisks {
    /// The disks with these ascending indices and these names.
    pub fn of<'a>(disks: impl IntoIterator<Item = (usize, &'a str)>) -> DataDisks {
        let mut all = DataDisks { indices: DiskSet::EMPTY, names: Vec::new() };
        for (index, name) in disks {
            all.indices.set(index, true);
            all.names.push(name.into());
        }
        all
    }
}

impl Devices for DataDisks {
    fn find(&self, number: &str) -> Option<DeviceNode> {
        DeviceNode::of(scan::node_of(number)?.to_str()?)
    }

    fn layout(&self, device: DeviceNode) -> u32 {
        let mut digest = CRC32C.digest();
        scan::units(device.as_str().as_ref()).iter().for_each(|unit| digest.update(unit.as_os_str().as_bytes()));
        digest.finalize()
    }

    fn is_on_data_disks(&self, device: DeviceNode) -> bool {
        resource::is_on_data_disks(device.as_str().as_ref(), &self.names)
    }

    fn data_disks_below(&self, device: DeviceNode) -> DiskSet {
        let all = self.indices.iter().zip(&self.names);
        all.filter(|(_, name)| resource::touches_disk(device.as_str().as_ref(), name)).map(|(index, _)| index).collect()
    }

    fn is_removed(&self, device: DeviceNode) -> bool {
        scan::is_removed(device.as_str().as_ref())
    }

    fn sees_all_data_disks(&self) -> bool {
        let find = |name| boot::resolve_device(name).ok().flatten();
        self.names.iter().all(|name| find(name).is_some_and(|path| resource::is_on_data_disks(&path, &[name])))
    }
}

/// The decision about one lockspace.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// It belongs to no file system, but to lvmlockd for example.
    NoFileSystem,
    Refused,
    /// `layout` is that of the last check, and `fenced` and `disks` are its results.
    Admitted {
        device: DeviceNode,
        layout: u32,
        fenced: bool,
        disks: DiskSet,
    },
}

/// The decisions about all lockspaces of this kernel.
pub struct Coverage<D = DataDisks> {
    cluster: String,
    devices: D,
    /// By name and inode number, as in `table`.
    verdicts: heapless::Vec<(LockspaceName, u64, Verdict), SEEN_MAX>,
}

impl Coverage {
    pub fn new(cluster: &Cluster) -> Coverage {
        Coverage::with(&cluster.name, DataDisks::of(cluster.disks().map(|(index, disk)| (index, disk.device.as_str()))))
    }

    /// Takes other data disks, and has all file systems checked against them.
    pub fn cover(&mut self, disks: DataDisks) {
        self.devices = disks;
        for (.., verdict) in &mut self.verdicts {
            if let Verdict::Admitted { layout, .. } = verdict {
                *layout = 0;
            }
        }
    }
}

impl<D: Devices> Coverage<D> {
    pub fn with(cluster: &str, devices: D) -> Coverage<D> {
        Coverage { cluster: cluster.into(), devices, verdicts: heapless::Vec::new() }
    }

    /// Decides on new lockspaces and checks the others again. Those that are refused are removed from `seen`, and their
    /// mounts fail.
    pub fn check(
        &mut self,
        files: &mut impl Files,
        seen: &mut heapless::Vec<Seen, SEEN_MAX>,
        emit: &mut dyn FnMut(AgentEvent),
    ) {
        self.verdicts.retain(|(name, inode, _)| seen.iter().any(|seen| (seen.name, seen.inode) == (*name, *inode)));
        seen.retain(|&Seen { name, inode, .. }| {
            if let Some((.., verdict)) = self.verdicts.iter_mut().find(|known| (known.0, known.1) == (name, inode)) {
                check_again(&self.devices, verdict)
                    .into_iter()
                    .for_each(|device| emit(AgentEvent::Unfenced(name, device)));
                return *verdict != Verdict::Refused;
            }
            let verdict = match self.decide(files, name) {
                Ok(verdict) => verdict,
                Err(device) => {
                    if let Err(error) = dlm::refuse(files, name, dlm::REFUSED) {
                        // The mount goes on waiting, and the next scan tries again.
                        log::error!("lockspace {name}: {error}");
                        return false;
                    }
                    emit(AgentEvent::MountRefused(name, device));
                    Verdict::Refused
                }
            };
            // Cannot overflow: same capacity.
            let _ = self.verdicts.push((name, inode, verdict));
            verdict != Verdict::Refused
        });
    }

    /// An error, with the device if it is known, unless the lockspace is proven harmless.
    fn decide(&self, files: &mut impl Files, name: LockspaceName) -> Result<Verdict, Option<DeviceNode>> {
        let User::FileSystem(number) = dlm::user_of(files, &self.cluster, name) else {
            return Ok(Verdict::NoFileSystem);
        };
        let device = number.and_then(|number| self.devices.find(&number)).ok_or(None)?;
        let layout = self.devices.layout(device);
        if self.devices.is_on_data_disks(device) {
            Ok(Verdict::Admitted { device, layout, fenced: true, disks: self.devices.data_disks_below(device) })
        } else {
            Err(Some(device))
        }
    }

    /// The data disks below the file systems. A disk that has vanished since the last check still counts.
    pub fn mounted_disks(&self) -> DiskSet {
        self.verdicts.iter().fold(DiskSet::EMPTY, |all, (.., verdict)| match verdict {
            Verdict::Admitted { disks, .. } => all.union(*disks),
            _ => all,
        })
    }

    /// The lockspaces whose file system has lost its device for good.
    pub fn removed(&self) -> impl Iterator<Item = LockspaceName> {
        self.verdicts.iter().filter_map(|(name, _, verdict)| match verdict {
            Verdict::Admitted { device, .. } if self.devices.is_removed(*device) => Some(*name),
            _ => None,
        })
    }

    /// The lockspaces whose file system has grown beyond the data disks, with its device.
    pub fn unfenced(&self) -> impl Iterator<Item = (LockspaceName, DeviceNode)> {
        self.verdicts.iter().filter_map(|(name, _, verdict)| match verdict {
            Verdict::Admitted { device, fenced: false, .. } => Some((*name, *device)),
            _ => None,
        })
    }
}

/// Returns the device if this check is the first to find it outside the data disks.
fn check_again(devices: &impl Devices, verdict: &mut Verdict) -> Option<DeviceNode> {
    let Verdict::Admitted { device, layout, fenced, .. } = *verdict else { return None };
    let now = devices.layout(device);
    if now == layout {
        return None;
    }
    let is_on_data_disks = devices.is_on_data_disks(device);
    // A data disk that is missing, or whose paths change meanwhile, could be the disk in question. The next scan asks
    // again.
    if !is_on_data_disks && (!devices.sees_all_data_disks() || devices.layout(device) != now) {
        return None;
    }
    *verdict =
        Verdict::Admitted { device, layout: now, fenced: is_on_data_disks, disks: devices.data_disks_below(device) };
    (fenced && !is_on_data_disks).then_some(device)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::build::Loopback;

    #[test]
    fn a_missing_data_disk_covers_no_device() {
        let plan =
            Loopback { name: "a", id: 1, nodes: 2, first_port: 1, key: [7; 32], data: "/nonexistent", qdisk: None };
        let cluster = plan.cluster().unwrap();
        let devices = Coverage::new(&cluster).devices;
        assert!(!devices.sees_all_data_disks() && !devices.is_on_data_disks(DeviceNode::of("/dev/null").unwrap()));
    }

    #[test]
    fn a_file_system_is_checked_again_when_its_disk_is_no_data_disk_any_more() {
        if !crate::test_root::has_root() {
            return;
        }
        let (path, _open) = crate::drv::disk::claim::tests::loop_device("coverage");
        let device = DeviceNode::of(path.to_str().unwrap()).unwrap();
        let mut coverage = Coverage::with("a", DataDisks::of([(0, device.as_str())]));
        let admitted =
            Verdict::Admitted { device, layout: coverage.devices.layout(device), fenced: true, disks: DiskSet::of(0) };
        assert!(coverage.verdicts.push((LockspaceName::new("storage").unwrap(), 1, admitted)).is_ok());
        let mut check_with = |disks| {
            coverage.cover(disks);
            (check_again(&coverage.devices, &mut coverage.verdicts[0].2).is_some(), coverage.mounted_disks())
        };
        assert_eq!(check_with(DataDisks::of([(1, "/dev/absent"), (3, device.as_str())])), (false, DiskSet::of(3)));
        assert_eq!(check_with(DataDisks::of([])), (true, DiskSet::EMPTY));
    }
}
