//! Finds or makes the file system for `quorate service add --mount`.
//!
//! This is the guard against overwriting data there. A disk or a volume is formatted only if the operator has named it,
//! fencing covers it, the configuration has no other use for it, and it is blank and unused. The nodes look again just
//! before the write.

use super::new_disk::wwid_of;
use super::service_files::{ACTIVATE, OldFiles, is_nested, plan_old_files};
use super::session::{Session, Stop, refusal_of_console};
use crate::admin::machines::remote::quote;
use crate::admin::machines::step::{Action, Plan};
use crate::admin::machines::survey::{FACT, Survey, is_plain, names, uses_of};
use crate::admin::prepare::choices::{self, bad_mount_point};
use crate::admin::prepare::storage::{check_shared, make_for_service, service_bytes_min};
use crate::admin::prepare::system;
use crate::admin::prepare::volumes::{self, Volumes, expect_blank, expect_unused};
use crate::admin::text::service_edits::NewMount;
use crate::admin::text::source::Source;
use crate::config::device::{self, DiskName, same_lun};
use crate::config::service::Kind;
use crate::config::{Cluster, Service};
use crate::ui::disk_changes::find_disk;

/// The types that a mount detects, as blkid names them.
const FILE_SYSTEMS: [&str; 5] = ["ext2", "ext3", "ext4", "xfs", "btrfs"];

/// The options about a new file system, whose help explains each.
#[derive(Debug, Default, Clone)]
pub struct StorageWishes {
    pub directory: Option<String>,
    pub disk: Option<String>,
    pub xfs: bool,
    pub no_lvm: bool,
    pub copy: bool,
    pub set_aside: bool,
}

impl StorageWishes {
    /// Refuses options that do not go together.
    pub(super) fn check(&self) -> Result<(), String> {
        let Some(directory) = self.directory() else {
            if self.disk.is_some() || self.xfs || self.no_lvm || self.copy || self.set_aside {
                return Err("--disk, --xfs, --no-lvm, --copy and --set-aside need `--mount DIRECTORY`.".into());
            }
            return Ok(());
        };
        if bad_mount_point(directory, directory).is_some() {
            return Err(format!(
                "`{directory}` is not a usable mount point. Choose a dedicated directory without spaces, such as \
                 /srv/web."
            ));
        }
        Ok(())
    }

    fn directory(&self) -> Option<&str> {
        self.directory.as_deref().map(|directory| directory.trim_suffix('/'))
    }

    fn file_system(&self) -> &'static str {
        if self.xfs { "xfs" } else { "ext4" }
    }
}

/// The state of the device that the operator has named.
#[derive(Debug, PartialEq, Eq)]
enum Contents {
    /// The blank disk or partition with this name.
    Blank(String),
    FileSystem,
    /// A logical volume, whose contents show only when it is active.
    Volume,
    /// The service mounts it already.
    Configured,
}

/// The place of a new mount.
pub(super) struct Found<'a> {
    pub mount: NewMount,
    contents: Contents,
    wishes: &'a StorageWishes,
}

/// The `wwid:` name of the disk, if the operator has named one that is no data disk yet.
pub(super) fn disk_to_declare(session: &Session, wishes: &StorageWishes) -> Result<Option<String>, String> {
    let cluster = session.source.cluster()?;
    let device = wishes.disk.as_ref().and_then(|word| disk_of(word, &cluster, &session.hosts.surveys[0]).ok());
    Ok(device.filter(|device| !cluster.data.iter().any(|data| same_lun(&data.device, device))))
}

fn disk_of(word: &str, cluster: &Cluster, own: &Survey) -> Result<String, String> {
    match find_disk(cluster, word).and_then(|index| cluster.device(index.into())) {
        Some(device) => Ok(device.into()),
        None => wwid_of(own, word),
    }
}

/// Identifies the device, if a mount is wanted.
pub(super) fn find<'a>(
    session: &mut Session,
    cluster: &Cluster,
    service: &str,
    wishes: &'a StorageWishes,
) -> Result<Option<Found<'a>>, String> {
    let Some(directory) = wishes.directory() else { return Ok(None) };
    let script = format!("{FACT}{{\n{}\n}} 2>/dev/null; true", volumes::FACTS);
    session.hosts.learn(&|_| script.clone(), &mut session.plan);
    let finder = Finder { machines: &session.hosts.surveys, cluster, source: &session.source, service, wishes };
    finder.find(directory).map(Some)
}

struct Finder<'a, 'w> {
    machines: &'a [Survey],
    cluster: &'a Cluster,
    source: &'a Source,
    service: &'a str,
    wishes: &'w StorageWishes,
}

impl<'w> Finder<'_, 'w> {
    fn find(&self, directory: &str) -> Result<Found<'w>, String> {
        let word = self.wishes.disk.as_deref().ok_or_else(|| self.with_choices("--mount needs `--disk DISK`."))?;
        let mut found = match (disk_of(word, self.cluster, &self.machines[0]), device::volume(word)) {
            (Ok(disk), _) => self.on_disk(&disk)?,
            (Err(_), Some((group, volume))) => self.on_group(&group, Some(&volume))?,
            (Err(_), None) => return Err(self.with_choices(&format!("There is no shared disk or volume {word}."))),
        };
        found.mount.directory = directory.into();
        let own = self.cluster.services.iter().filter(|service| service.name == self.service);
        for kind in own.flat_map(|service| service.kinds().collect::<Vec<_>>()) {
            let Kind::Mount { device, directory: mounted_on, .. } = kind else { continue };
            if mounted_on != directory {
                continue;
            }
            if device != *found.mount.device {
                return Err(format!("Service {} mounts {device} on {directory} already.", self.service));
            }
            found.contents = Contents::Configured;
        }
        Ok(found)
    }

    /// Adds the names of the empty disks to a refusal.
    fn with_choices(&self, why: &str) -> String {
        let mut disks = choices::disks(self.machines);
        disks.retain(|disk| disk.seen_by == self.machines.len() && !disk.busy && disk.volume.is_blank());
        let mut empty: Vec<String> = disks.iter().map(|disk| self.machines[0].title(&disk.name)).collect();
        for (index, data) in self.cluster.disks().filter(|(_, data)| device::lun_of(&data.device).1) {
            if self.machines[0].volume(&data.device).is_some_and(|volume| volume.is_blank()) {
                empty.push(DiskName(index).to_string());
            }
        }
        match empty.join(", ") {
            empty if empty.is_empty() => format!(
                "{why} Name a shared disk or a logical volume that has a file system, or attach an empty disk to all \
                 nodes."
            ),
            empty => format!("{why} These shared disks are empty: {empty}."),
        }
    }

    fn found(&self, device: String, group: Option<String>, disks: Vec<String>, contents: Contents) -> Found<'w> {
        Found { mount: NewMount { directory: String::new(), device, group, disks }, contents, wishes: self.wishes }
    }

    fn on_disk(&self, disk: &str) -> Result<Found<'w>, String> {
        check_shared(self.machines, disk)?;
        let (own, title) = (&self.machines[0], self.machines[0].title(disk));
        let volume = own.volume(disk).ok_or(format!("{title} does not exist. `lsblk` lists the partitions."))?;
        let data = self.cluster.data.iter().filter(|data| same_lun(&data.device, disk));
        let disks = data.map(|data| data.device.to_string()).collect();
        match volume.kind {
            "blank" => {
                self.check_spare(disk)?;
                let bytes_min = service_bytes_min(self.wishes.xfs);
                if volume.bytes < bytes_min {
                    return Err(format!("{title} is too small. It needs at least {} MiB.", bytes_min >> 20));
                }
                let group = (!self.wishes.no_lvm).then(|| self.free_group());
                let device = group.as_ref().map_or(disk.into(), |group| format!("/dev/{group}/data"));
                Ok(self.found(device, group, disks, Contents::Blank(disk.into())))
            }
            kind if FILE_SYSTEMS.contains(&kind) => Ok(self.found(disk.into(), None, disks, Contents::FileSystem)),
            "LVM2_member" if let Some(group) = own.group_of(disk).filter(|group| !group.is_empty()) => {
                self.on_group(group, None)
            }
            "gfs2" | "ocfs2" => Err(format!(
                "{title} holds {}, which all nodes mount. Use `--requires DIRECTORY` instead of --mount.",
                volume.contents()
            )),
            "partitions" => Err(format!("{title} has partitions. Name one of them; `lsblk {title}` lists them.")),
            _ => Err(format!(
                "{title} holds {}, and quorate never overwrites data. Name another disk.",
                volume.contents()
            )),
        }
    }

    /// Refuses a disk that is blank but has a purpose. Its contents may be damaged, or written later.
    fn check_spare(&self, disk: &str) -> Result<(), String> {
        let Finder { cluster, machines, .. } = *self;
        let title = machines[0].title(disk);
        for service in cluster.services.iter() {
            let mounts_it = |kind| matches!(kind, Kind::Mount { device, .. } if device::overlap(&device, disk));
            let is_listed = |at: usize| service.disks.is_some_and(|listed| listed.contains(at));
            let lists_it = cluster.data.iter().enumerate().any(|(at, data)| is_listed(at) && data.device == disk);
            // `disk add --service` lists a disk in advance.
            if service.kinds().any(mounts_it) || (lists_it && service.name != self.service) {
                return Err(format!("{title} belongs to service {}. Name another disk.", service.name));
            }
        }
        let mut of_all = cluster.qdisk.iter().map(|it| &it.device).chain(cluster.mounts.iter().map(|it| &it.device));
        let has_gfs2 = |directory| machines.iter().any(|machine| !machine.about("fstab", directory).is_empty());
        let is_first = device::overlap(&cluster.data[0].device, disk);
        if of_all.any(|other| device::overlap(other, disk))
            || (is_first && self.source.note("gfs2").is_some_and(has_gfs2))
        {
            return Err(format!("{title} should hold the quorum disk or a shared file system. Name another disk."));
        }
        Ok(())
    }

    fn free_group(&self) -> String {
        let is_free = |group: &String| {
            !self.machines.iter().any(|machine| machine.has(&format!("group {group}")))
                && !self.cluster.services.has(&|kind| matches!(kind, Kind::Lvm(own) if **own == **group))
        };
        let numbers = (1..u32::MAX).map(|number| if number == 1 { String::new() } else { number.to_string() });
        numbers.map(|number| format!("{}_vg{number}", self.service)).find(is_free).expect("few are in use")
    }

    /// `volume`: `None` for the only one of the group.
    fn on_group(&self, group: &str, volume: Option<&str>) -> Result<Found<'w>, String> {
        let Finder { machines, cluster, .. } = *self;
        let own = &machines[0];
        let lacks_it = |machine: &Survey| !machine.has(&format!("volume-group {group}"));
        if let Some(names) = names(machines, &lacks_it).filter(|_| lacks_it(own)) {
            return Err(format!("There is no volume group {group} on {names}. `vgs --foreign` lists the groups."));
        }
        if own.about("volume-group", group).ends_with(" dlm") {
            return Err(format!("All nodes share the volume group {group}. A service needs a group of its own."));
        }
        if group.ends_with(".new") {
            return Err(format!("An interrupted command has left the volume group {group}. Remove it with vgremove."));
        }
        let volumes = Volumes { machines, cluster };
        volumes.check_fenced(group)?;
        let lines = own.all(&format!("logical-volume {group}"));
        let all: Vec<&str> = lines.iter().filter_map(|line| line.split(' ').next()).collect();
        let volume = match (volume, &all[..]) {
            (Some(named), _) if all.contains(&named) => named,
            (None, [only]) => only,
            (_, []) => return Err(format!("The volume group {group} has no volume. Make one with lvcreate.")),
            _ => return Err(format!("Name a volume of {group} with --disk: /dev/{group}/{}.", all.join(" or "))),
        };
        if !is_plain(&format!("{group}{volume}").replace('+', "")) {
            return Err(format!("`{group}/{volume}` is not the name of a logical volume."));
        }
        let paths = own.all(&format!("group {group}"));
        let data = cluster.data.iter().filter(|data| paths.iter().any(|path| volumes.covers(&data.device, path)));
        let disks = data.map(|data| data.device.to_string()).collect();
        Ok(self.found(format!("/dev/{group}/{volume}"), Some(group.into()), disks, Contents::Volume))
    }
}

impl Found<'_> {
    /// Adds the steps that make and fill the file system. `is_in_use`: the service has an owner now.
    pub fn plan(
        &self,
        session: &mut Session,
        cluster: &Cluster,
        service: &Service,
        is_in_use: bool,
    ) -> Result<(), Stop> {
        let Found { mount, contents, wishes } = self;
        let device = match contents {
            Contents::Configured => return Ok(()),
            Contents::Blank(disk) => disk,
            Contents::FileSystem | Contents::Volume => &mount.device,
        };
        let path_on = |machine: &Survey| if device.starts_with('/') { device.clone() } else { machine.path(device) };
        Volumes { machines: &session.hosts.surveys, cluster }.check_members()?;
        let may_write = *contents != Contents::FileSystem || wishes.copy;
        if let Some(name) = session.consoles.first().filter(|_| may_write) {
            return Err(refusal_of_console(name).into());
        }
        session.hosts.learn(&|machine| self.facts(&path_on(machine)), &mut session.plan);
        let (machines, plan) = (&session.hosts.surveys, &mut session.plan);
        if let Some(machine) = machines.iter().find(|machine| machine.has("use")) {
            let (path, name) = (path_on(machine), machine.name());
            return Err(format!("{path} of {name} is in use: {}. End that use first.", machine.one("use")).into());
        }
        match contents {
            Contents::Blank(disk) => self.format_disk(disk, machines, plan)?,
            Contents::Volume => self.format_volume_if_blank(machines, plan)?,
            Contents::FileSystem | Contents::Configured => {}
        }
        let old_files = match (wishes.copy, wishes.set_aside) {
            (true, _) if mount.group.is_some() => OldFiles::CopyTo(mount.device.clone()),
            (true, _) => OldFiles::CopyTo(path_on(&machines[0])),
            (false, true) => OldFiles::SetAside,
            (false, false) => OldFiles::Refuse,
        };
        let name = &service.name;
        if is_nested(service, &mount.directory) {
            if !is_in_use || old_files != OldFiles::Refuse {
                return Err(format!(
                    "{} lies in another file system of service {name}, whose files the mount could hide. Run the \
                     command while the service runs, without --copy and --set-aside.",
                    mount.directory
                )
                .into());
            }
        } else if is_in_use && old_files != OldFiles::Refuse {
            return Err(format!("Service {name} may be using those files. Run `quorate service stop {name}`.").into());
        }
        Ok(plan_old_files(
            session,
            cluster,
            service,
            &mount.directory,
            &old_files,
            matches!(contents, Contents::Blank(_)),
        )?)
    }

    fn facts(&self, path: &str) -> String {
        let of_volume = format!(
            "[ ! -e {path} ] || echo volume-is-active\n\
             ! lvm lvs --readonly {path} >/dev/null 2>&1 || echo owns-volume\n"
        );
        if self.contents == Contents::Volume { of_volume + &uses_of(path) } else { uses_of(path) }
    }

    fn require_mkfs(&self, machines: &[Survey], plan: &mut Plan) {
        let package = if self.wishes.xfs { "xfsprogs" } else { "e2fsprogs" };
        system::require(machines, &format!("mkfs.{}", self.wishes.file_system()), package, &|_| true, plan);
    }

    fn format_disk(&self, disk: &str, machines: &[Survey], plan: &mut Plan) -> Result<(), String> {
        let (group, title) = (self.mount.group.as_deref(), machines[0].title(disk));
        self.require_mkfs(machines, plan);
        plan.on_each(machines, &format!("Make sure that {title} is blank and unused"), Action::Run, &|machine| {
            Some(expect_blank(&machine.path(disk)))
        });
        let (text, command) = make_for_service(machines, disk, group, self.wishes.xfs, plan)?;
        plan.on(0, &text, Action::Finish, command);
        if let Some(group) = group {
            let show = |machine: &Survey| Some(volumes::show_disks(machine, &[disk]));
            plan.on_each(machines, &format!("Show {group} to LVM"), Action::Run, &show);
        }
        Ok(())
    }

    fn format_volume_if_blank(&self, machines: &[Survey], plan: &mut Plan) -> Result<(), String> {
        let (path, kind) = (&self.mount.device, self.wishes.file_system());
        let with = |fact| machines.iter().position(|machine| machine.has(fact));
        let at = with("volume-is-active").or(with("owns-volume"));
        if self.wishes.copy && at != Some(0) {
            return Err(format!(
                "LVM keeps this node from writing to {path}. `vgs --foreign -o +systemid` names its owner."
            ));
        }
        // The group belongs to a machine that is not here, so it was not made just now.
        let Some(at) = at else { return Ok(()) };
        self.require_mkfs(machines, plan);
        plan.on_all(machines, &format!("Make sure that {path} is unused"), Action::Run, &expect_unused(path));
        let command = format!("set -- {} {kind}\n{ACTIVATE}{}", quote(path), include_str!("format-if-blank.sh"));
        plan.on(at, &format!("Make an {kind} file system on {path}, if it is blank"), Action::Finish, command);
        Ok(())
    }
}
