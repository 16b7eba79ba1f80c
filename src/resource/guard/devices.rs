//! Finds the devices that a resource has on this machine (rule X1), and those that two services share (rule X7).

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use super::labels::{Known, Labels};
use super::table::Device;
use super::wishes::{Guarded, Source, Wishes};
use crate::config::device::is_in_group;
use crate::drv::disk::label::Label;
use crate::drv::disk::place::{self, Place};
use crate::drv::disk::{claim, multipath, scan};
use crate::resource::{device, lvm, parts, unit};

/// How much work a search does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Search {
    /// It reads the disks.
    Fresh,
    /// It reads only what it has never read.
    Quick,
    /// As `Fresh`, for devices that this node has just used. They are guarded even if they cannot be read.
    AfterUse,
}

/// The devices of one source.
#[derive(Default)]
pub struct Found {
    pub devices: Vec<Device>,
    /// Some are missing, or nothing is known of them. Guards that exist must stay.
    pub is_incomplete: bool,
    /// This device has not said yet what it contains.
    pub late: Option<PathBuf>,
}

#[derive(Default)]
pub struct Finder {
    pub labels: Labels,
    /// The device and the options of each mount unit.
    units: Mutex<HashMap<String, (String, String)>>,
}

impl Finder {
    /// Asks systemd what a mount unit mounts. The last answer stands if there is none.
    pub fn ask_systemd(&self, source: &Source) {
        if let Source::Unit(name) = source
            && let Some((what, options)) = unit::what_is_mounted_by(name)
        {
            self.units.lock().unwrap().insert(name.clone(), (device::path_of_source(&what), options));
        }
    }

    /// The names of the devices of a file system, its own first. `None` for a group, and for a unit that is unknown.
    fn names(&self, source: &Source) -> Option<Vec<String>> {
        let (name, options) = match source {
            Source::Group(_) => return None,
            Source::Device { name, options } => (name.clone(), options.clone()),
            Source::Unit(name) => self.units.lock().unwrap().get(name)?.clone(),
        };
        Some([name].into_iter().chain(parts::in_options(&options).map(String::from)).collect())
    }

    /// `service` is the one that has the source.
    pub fn find(&'static self, source: &Source, service: &Guarded, disks: &Disks, search: Search) -> Found {
        if let Source::Group(group) = source {
            return self.physical_volumes(group, disks, search);
        }
        if self.names(source).is_none() {
            self.ask_systemd(source);
        }
        let Some(names) = self.names(source) else { return Found { is_incomplete: true, ..Found::default() } };
        let mut found = Found::default();
        // The guards of a group cover its volumes, which exist only on the owner.
        for name in names.iter().filter(|name| !service.groups().any(|group| is_in_group(name, group))) {
            match device::find(name).and_then(Device::at) {
                Some(device) if service.groups().any(|group| lvm::is_on_group(&device.path, group)) => {}
                Some(device) if disks.cover(&device.path) => self.add_file_system(device, disks, search, &mut found),
                // The source may also be a directory, or a share of NFS.
                None if !name.starts_with("/dev/") && (Path::new(name).is_dir() || name.contains(":/")) => {}
                _ => found.is_incomplete = true,
            }
        }
        found
    }

    fn add_file_system(&'static self, device: Device, disks: &Disks, search: Search, found: &mut Found) {
        match self.labels.of(std::slice::from_ref(&device), search != Search::Quick).remove(0) {
            // The flag of a disk holds for all its partitions, of which one may be the quorum disk. The
            // kernel's list of them may be outdated, if another node has wiped the disk.
            Known::Label(label) if label.is_for_all_nodes || label.is_partitioned => return,
            Known::Label(label) => {
                if let Some(needs) = label.needs {
                    let all = self.labelled(disks.devices(true), search);
                    found.devices.extend(all.filter(|(_, label)| label.id == Some(needs.id)).map(|(part, _)| part));
                }
            }
            _ if search == Search::AfterUse && !place::has_partitions(&device.path) => {}
            unknown => {
                found.is_incomplete = true;
                found.late = matches!(unknown, Known::Late).then_some(device.path).or(found.late.take());
                return;
            }
        }
        if !found.devices.iter().any(|known| known.id == device.id) {
            found.devices.push(device);
        }
    }

    fn physical_volumes(&'static self, group: &str, disks: &Disks, search: Search) -> Found {
        let all: Vec<_> = self.labelled(disks.devices(false), search).collect();
        let metadata = || all.iter().filter_map(|(_, label)| label.group.as_ref()).filter(|it| it.name == group);
        // A mistake in the configuration must not take the volumes of a GFS2 away.
        if metadata().any(|it| it.is_shared) {
            return Found::default();
        }
        let is_member =
            |label: &Label| metadata().any(|it| it.volumes.iter().any(|id| label.volume.as_ref() == Some(id)));
        let devices: Vec<_> = all.iter().filter(|(_, label)| is_member(label)).map(|(it, _)| it.clone()).collect();
        let is_incomplete = devices.is_empty() || metadata().any(|it| it.volumes.len() > devices.len());
        Found { devices, is_incomplete, late: None }
    }

    fn labelled(&'static self, devices: Vec<Device>, search: Search) -> impl Iterator<Item = (Device, Arc<Label>)> {
        let labels = self.labels.of(&devices, search != Search::Quick);
        let mut all: Vec<_> = devices
            .into_iter()
            .zip(labels)
            .filter_map(|(device, known)| match known {
                Known::Label(label) => Some((device, label)),
                Known::Late | Known::Unreadable => None,
            })
            .collect();
        // What the kernel still lists as partitions of a disk that is used whole has only remains.
        let is_used_whole = |(disk, label): &&(Device, Arc<Label>)| {
            (label.id.is_some() || label.volume.is_some()) && place::has_partitions(&disk.path)
        };
        let whole: Vec<_> =
            all.iter().filter(is_used_whole).map(|(disk, _)| (disk.id, Place::of(&disk.path))).collect();
        all.retain(|(device, _)| {
            whole.iter().all(|(id, place)| *id == device.id || !place.overlaps(&Place::of(&device.path)))
        });
        all.into_iter()
    }

    /// The devices that a service names. This reads no disk.
    fn named(&self, service: &Guarded) -> Vec<PathBuf> {
        let names = service.sources.iter().filter_map(|(_, source)| self.names(source)).flatten();
        let paths = names.filter_map(|name| device::find(&name));
        paths.filter(|path| !self.is_for_all_nodes(path)).collect()
    }

    fn is_for_all_nodes(&self, path: &Path) -> bool {
        device::id_of(path).is_some_and(|id| self.labels.last(id).is_some_and(|label| label.is_for_all_nodes))
    }

    fn is_physical_volume_of(&self, path: &Path, service: &Guarded) -> bool {
        let label = device::id_of(path).and_then(|id| self.labels.last(id));
        label.is_some_and(|label| label.group.as_ref().is_some_and(|it| service.groups().any(|name| name == it.name)))
    }

    /// True if the device shares sectors with one of this service.
    pub fn is_device_of(&self, path: &Path, service: &Guarded) -> bool {
        shared(&[path.into()], service, &self.named(service)).is_some()
    }

    /// A line for the log if this service shares sectors with another one. `devices` are its own.
    pub fn overlap(&self, service: &Guarded, devices: &[Device], wishes: &Wishes) -> Option<String> {
        let ours: Vec<PathBuf> = devices.iter().map(|device| device.path.clone()).chain(self.named(service)).collect();
        wishes.services.iter().filter(|other| other.id != service.id).find_map(|other| {
            let theirs = self.named(other);
            let path = shared(&ours, other, &theirs).or_else(|| shared(&theirs, service, &ours));
            let path = path.or_else(|| ours.iter().find(|path| self.is_physical_volume_of(path, other)))?;
            Some(format!("{} is also a device of service {}; give each service its own", path.display(), other.name))
        })
    }
}

/// A device that two of these services share on this machine, and their names. Blocks for as long as a disk does.
pub fn overlap_between(services: &[Guarded]) -> Option<(PathBuf, [&str; 2])> {
    let finder = Finder::default();
    services.iter().flat_map(|service| &service.sources).for_each(|(_, source)| finder.ask_systemd(source));
    let named: Vec<Vec<PathBuf>> = services.iter().map(|service| finder.named(service)).collect();
    let all = || services.iter().zip(&named);
    all().find_map(|(one, paths)| {
        let mut others = all().filter(|(other, _)| other.id != one.id);
        others.find_map(|(other, theirs)| {
            let path = shared(paths, other, theirs)?;
            // Several services may use the agent Filesystem for one GFS2.
            let is_for_all_nodes = Label::read(path).is_ok_and(|label| label.is_for_all_nodes);
            (!is_for_all_nodes).then(|| (path.clone(), [&*one.name, &*other.name]))
        })
    })
}

/// One of `paths` that overlaps the devices or the volume groups of a service.
pub fn shared<'a>(paths: &'a [PathBuf], service: &Guarded, devices: &[PathBuf]) -> Option<&'a PathBuf> {
    let places: Vec<Place> = devices.iter().map(|path| Place::of(path)).collect();
    paths.iter().find(|path| {
        let place = Place::of(path);
        places.iter().any(|other| place.overlaps(other)) || service.groups().any(|group| lvm::is_on_group(path, group))
    })
}

/// The data disks as this machine has them.
pub struct Disks {
    /// For each, the directory in sysfs of its map, or else of the disk. `None` if any device counts.
    tops: Option<Vec<PathBuf>>,
    withdrawn: Vec<PathBuf>,
}

impl Disks {
    pub fn of(wishes: &Wishes) -> Disks {
        let top = |name: &String| scan::units(&scan::whole_disk(&claim::find_also_without_paths(name).ok()??)?).pop();
        let tops = || wishes.data.iter().filter_map(top).filter(|top| !multipath::awaits_map(top)).collect();
        Disks { tops: (!wishes.is_emulated).then(tops), withdrawn: wishes.withdrawn.iter().filter_map(top).collect() }
    }

    /// True if the device is on a disk that the agent has to claim itself.
    pub fn withdraw(&self, path: &Path) -> bool {
        scan::units(path).iter().any(|unit| self.withdrawn.contains(unit))
    }

    /// True if the device lies on a data disk, and not below its map. A claim on a path would keep multipathd from
    /// using it, and a name with a mistake may lead to the system's own disk.
    fn cover(&self, path: &Path) -> bool {
        let is_on = |tops: &Vec<PathBuf>| scan::units(path).iter().any(|unit| tops.contains(unit));
        self.tops.as_ref().is_none_or(is_on) && !self.withdraw(path)
    }

    /// All devices on the data disks. An open logical volume cannot be deactivated, so they count only if asked for.
    fn devices(&self, with_logical_volumes: bool) -> Vec<Device> {
        let mut paths = scan::all_devices();
        paths.retain(|path| self.cover(path));
        paths.retain(|path| with_logical_volumes || !device::is_logical_volume(path));
        paths.into_iter().filter_map(Device::at).collect()
    }
}
