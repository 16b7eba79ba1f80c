//! Plans partitions, quorum disk and file system. Only this file decides to overwrite a disk of a
//! cluster that does not run; `volumes` has the guard for one that does.
//!
//! A volume is overwritten only if all nodes were surveyed and run no agent, all see it blank, none uses its disk, and
//! all find no registration on it. A failed read is no evidence. No option and no record of an earlier run
//! overrides that.

use super::choices::Choices;
use super::multipath;
use crate::admin::machines::remote::quote;
use crate::admin::machines::step::{Action, Format, Plan};
use crate::admin::machines::survey::{Survey, Volume, is_plain, names};
use crate::admin::text::source::SOURCE;
use crate::config::device::lun_of;

pub(crate) const MIB: u64 = 1 << 20;
/// The quorum disk's partition, and the room for the table and for alignment.
const PARTITIONING_BYTES: u64 = 10 * MIB;
/// A kernel knows only the journals that existed when it mounted. With these, nodes can be added without remounts.
const SPARE_JOURNALS: u64 = 2;
/// A journal has up to 128 MiB, so spares take at most 4 % of a volume.
const BYTES_FOR_A_SPARE: u64 = 3200 * MIB;
/// The room for the metadata of a physical volume, and for rounding to extents.
pub(crate) const LVM_BYTES: u64 = 4 * MIB;
const TABLE: &str = r"label: gpt\nsize=8MiB,name=quorate-qdisk\nname=quorate-data\n";

/// The input for planning the disks.
pub(crate) struct Storage<'a> {
    pub machines: &'a [Survey],
    pub choices: &'a Choices,
    /// The number of nodes, including those that were not surveyed.
    pub nodes: usize,
    /// The keys were drawn just now, so no quorum disk or registration can belong to this cluster.
    pub is_new: bool,
}

/// Whether a survey can find a device by this name.
pub(crate) fn is_portable(device: &str) -> bool {
    device.starts_with("wwid:") || device.starts_with("lun:")
}

impl Storage<'_> {
    /// Adds the problems and the steps.
    pub fn plan(&self, plan: &mut Plan) {
        let (Choices { data, qdisk, .. }, own) = (self.choices, &self.machines[0]);
        let mut found = true;
        for device in data.iter().chain(qdisk).filter(|device| is_portable(device)) {
            found &= self.check_shared(device).map_err(|why| plan.refuse(why)).is_ok();
        }
        let Some(data) = data.first().filter(|_| found) else { return };
        if self.choices.shared_group().is_none() {
            self.check_label(data, plan);
        }
        let unit = lun_of(data).0;
        let is_split = *data == format!("{unit}-part2") && *qdisk == Some(format!("{unit}-part1"));
        // Partitions of another origin may be blank and yet be somebody's, such as a boot loader's.
        let is_partitioned = own.volume(data).is_some()
            && (self.choices.named_partitions || own.about_volume("partition", data) == "quorate-data");
        let to_split = own.volume(unit).filter(|_| is_split && !is_partitioned);
        if let Some(whole) = to_split {
            if let Err(why) = self.check_writable(unit, whole, PARTITIONING_BYTES + MIB) {
                return plan.refuse(why);
            }
            let (path, title) = (own.path(unit), own.title(unit));
            // The kernel keeps no partitions of a map.
            let of_map = if own.multipath_id(unit).is_some() { " --no-reread --no-tell-kernel" } else { "" };
            let command =
                format!("udevadm settle\nprintf '{TABLE}' |\n  sfdisk --quiet --lock --wipe never{of_map} {path}");
            plan.on(
                0,
                &format!("Partition {title} into quorum disk and data"),
                Action::Format(Format::Partitions),
                command,
            );
        }
        plan.on_each(self.machines, "Read the partition table", Action::Run, &|machine| {
            let outdated = machine.all("outdated").contains(&machine.disk(unit));
            (to_split.is_some() || outdated).then(|| multipath::read_partitions(machine, unit))
        });
        let volume = |device: &str| match to_split {
            Some(whole) => Ok(Volume { bytes: whole.bytes - PARTITIONING_BYTES, ..whole }),
            None => own.volume(device).ok_or(format!("{} does not exist. Partition its disk.", self.title(device))),
        };
        if let Some(qdisk) = qdisk.as_ref().filter(|qdisk| is_portable(qdisk)) {
            volume(qdisk).and_then(|volume| self.qdisk(qdisk, volume, plan)).unwrap_or_else(|why| plan.refuse(why));
        }
        if is_portable(data) {
            volume(data).and_then(|volume| self.file_system(data, volume, plan)).unwrap_or_else(|why| plan.refuse(why));
        } else if self.choices.gfs2.is_some() {
            plan.refuse(format!(
                "{data} may be a different disk on each machine. Name it by wwid:, or use --no-file-system."
            ));
        }
    }

    /// Refuses data disks on which a fence could fail, or could hit the nodes of another cluster.
    pub fn check_fencing(&self, plan: &mut Plan) {
        let has_never_run = self.machines.len() == self.nodes && self.machines.iter().all(|it| it.config.is_empty());
        for device in &self.choices.data {
            multipath::check(self.machines, device, plan);
            // A new cluster gets this check with the others.
            if has_never_run && !self.is_new {
                let checked = self.machines.iter().try_for_each(|machine| check_no_keys(machine, lun_of(device).0));
                checked.unwrap_or_else(|why| plan.refuse(why));
            }
        }
    }

    /// Warns of a disk that has grown without all nodes noticing. `plan` refuses such a disk.
    pub fn warn_of_sizes(&self, plan: &mut Plan) {
        for device in self.choices.data.iter().chain(&self.choices.qdisk) {
            self.check_size(lun_of(device).0).unwrap_or_else(|why| plan.warn(why));
        }
    }

    /// The label of the GFS2, which is also its lock table.
    pub fn gfs2_label(&self) -> String {
        let name = &self.choices.name;
        let existing = self.data().filter(|volume| volume.is_gfs2_of(name));
        existing.map_or(format!("{name}:storage"), |volume| volume.label.into())
    }

    /// /etc/fstab names the GFS2 by its label. So the label must be one word there, and no other disk may have it.
    fn check_label(&self, data: &str, plan: &mut Plan) {
        let label = self.gfs2_label();
        let is_ours = self.data().is_some_and(|volume| volume.is_gfs2_of(&self.choices.name));
        if self.choices.gfs2.is_some() && is_ours && !is_plain(&label) {
            plan.refuse(format!(
                "The GFS2 file system on {} has the label \"{label}\", which is not valid in /etc/fstab. If the file \
                 system is yours, rename it: `tunegfs2 -o locktable={}:storage {}`.",
                self.title(data),
                self.choices.name,
                self.machines[0].path(data)
            ));
        }
        let has_namesake = |machine: &Survey| {
            let by_path = |path: &&str| format!("{} ", data.replacen(lun_of(data).0, path, 1));
            let own: Vec<String> = machine.matches(data).iter().map(by_path).collect();
            let is_other = |line: &&str| own.iter().all(|own| !line.starts_with(own));
            machine.all("volume").into_iter().filter(is_other).any(|line| line.ends_with(&format!(" gfs2 {label}")))
        };
        if let Some(names) = names(self.machines, &has_namesake).filter(|_| self.choices.gfs2.is_some()) {
            plan.refuse(format!(
                "Another disk of {names} has a GFS2 file system with the label {label}, and could be mounted by \
                 mistake. Detach it; `lsblk -f` shows which it is."
            ));
        }
    }

    fn data(&self) -> Option<Volume<'_>> {
        self.machines[0].volume(self.choices.data.first()?)
    }

    fn title(&self, device: &str) -> String {
        let seer = self.machines.iter().find(|machine| !machine.disk(device).is_empty());
        seer.map_or(device.into(), |machine| format!("{} of {}", machine.title(device), machine.name()))
    }

    /// Checks that every machine sees the device once, with the same contents.
    fn check_shared(&self, device: &str) -> Result<(), String> {
        let (unit, own) = (lun_of(device).0, &self.machines[0]);
        let title = self.title(unit);
        if let Some(names) = names(self.machines, &|machine| machine.volume(unit).is_none()) {
            let known_as = if title == unit { String::new() } else { format!(" ({title})") };
            return Err(format!(
                "The disk {unit}{known_as} is missing on {names}. Attach it there as a shared disk, or log in to \
                 its target."
            ));
        }
        let has_twins = |machine: &Survey| {
            machine.matches(unit).len() > 1 && !machine.has_map(unit) && !multipath::gets_map(machine, unit)
        };
        if let Some(names) = names(self.machines, &has_twins) {
            return Err(format!(
                "Several disks are {unit} on {names}. Give each its own serial number. If they are paths to one \
                 disk, see /usr/share/doc/quorate/guide/storage.md."
            ));
        }
        self.check_size(unit)?;
        let differs = |machine: &Survey| [unit, device].iter().any(|name| machine.volume(name) != own.volume(name));
        if let Some(names) = names(self.machines, &differs) {
            return Err(format!(
                "{title} has different contents on {names}, so these are copies and not one shared disk. Attach the \
                 same disk to all machines, without a cache in the host."
            ));
        }
        if self.is_new { self.check_unused(unit) } else { Ok(()) }
    }

    /// Checks that the disk has one size on all machines, and on all their paths.
    fn check_size(&self, unit: &str) -> Result<(), String> {
        let mut sizes = Vec::new();
        for machine in self.machines {
            sizes.extend(machine.matches(unit).into_iter().filter_map(|it| Some((machine, it, machine.bytes(it)?))));
        }
        let Some(&(seer, seen, most_bytes)) = sizes.iter().max_by_key(|(.., bytes)| *bytes) else { return Ok(()) };
        sizes.retain(|(.., bytes)| *bytes < most_bytes);
        if sizes.is_empty() {
            return Ok(());
        }
        let rescan = |(machine, disk, _): &(&Survey, &str, u64)| match disk.starts_with("nvme") {
            true => format!("`nvme ns-rescan` on the controllers of {disk} on {}", machine.name()),
            false => format!("`echo 1 >/sys/block/{disk}/device/rescan` on {}", machine.name()),
        };
        let has_map = sizes.iter().any(|(machine, ..)| machine.has_map(unit));
        Err(format!(
            "The disk {unit} has {most_bytes} bytes as /dev/{seen} of {}, and fewer elsewhere. If it has grown, run \
             {}{}. If the sizes still differ, these are different disks.",
            seer.name(),
            sizes.iter().map(rescan).collect::<Vec<_>>().join(", "),
            if has_map { ", and then `multipathd resize map MAP`" } else { "" }
        ))
    }

    fn check_unused(&self, unit: &str) -> Result<(), String> {
        for machine in self.machines {
            let (name, path, user) = (machine.name(), machine.path(unit), machine.about_volume("busy", unit));
            if !user.is_empty() {
                return Err(format!("{path} of {name} is in use, for {user}. End that use, or choose another disk."));
            }
            let failed = machine.about_volume("unread", unit);
            if !failed.is_empty() {
                return Err(format!(
                    "Cannot tell whether {path} of {name} is in use: `{failed} {path}` fails there. Run it to see why."
                ));
            }
            check_no_keys(machine, unit)?;
        }
        Ok(())
    }

    /// Whether a machine was set up with a file system on this device. Zeros at its start then prove nothing.
    fn has_used(&self, machine: &Survey, device: &str) -> bool {
        let mounts = self.choices.gfs2.as_ref().is_none_or(|directory| !machine.about("fstab", directory).is_empty());
        let is_on_it = |data: &str| data == device || lun_of(data).0 == device;
        mounts && machine.installed().is_some_and(|installed| is_on_it(&installed.data[0].device))
    }

    fn check_writable(&self, device: &str, volume: Volume<'_>, bytes_min: u64) -> Result<(), String> {
        let (title, path) = (self.title(device), self.machines[0].path(device));
        if self.machines.iter().any(|machine| self.has_used(machine, device)) {
            return Err(format!(
                "{title} should have the cluster's file system, but holds {}. It may be damaged: stop the cluster, and \
                 repair or restore it. To start afresh instead, also remove /etc/quorate/config on all nodes.",
                volume.contents()
            ));
        }
        if !volume.is_blank() {
            return Err(format!(
                "{title} holds {}, and setup never overwrites data. Choose another disk, or ERASE this one yourself: \
                 `wipefs -a {path}; dd if=/dev/zero of={path} bs=1M count={} conv=fsync`.",
                volume.contents(),
                volume.bytes.div_ceil(MIB).min(32)
            ));
        }
        if volume.bytes < bytes_min {
            return Err(format!("{title} is too small. It needs at least {} MiB.", bytes_min / MIB));
        }
        if self.machines.len() < self.nodes || self.machines.iter().any(|machine| machine.has("agent")) {
            return Err(format!(
                "{title} is not formatted, and setup formats a disk only if it reaches all nodes and none runs an \
                 agent. Format it by hand, or run `quorate leave --now` on each."
            ));
        }
        self.check_unused(lun_of(device).0)
    }

    fn qdisk(&self, device: &str, volume: Volume<'_>, plan: &mut Plan) -> Result<(), String> {
        if self.is_new || (volume.kind, volume.label) != ("qdisk", &self.choices.name) {
            self.check_writable(device, volume, MIB)?;
            let text = format!("Format {} as the quorum disk", self.machines[0].title(device));
            plan.on(
                0,
                &text,
                Action::Format(Format::Qdisk),
                format!("quorate qdisk format --config {SOURCE} --adopt --yes"),
            );
        }
        Ok(())
    }

    fn file_system(&self, device: &str, volume: Volume<'_>, plan: &mut Plan) -> Result<(), String> {
        let (path, title) = (self.machines[0].path(device), self.machines[0].title(device));
        if self.choices.shared_group().is_some() {
            // `volumes` plans this when the cluster runs, under its own guard. A new cluster gets the refusal sooner.
            if self.is_new {
                self.check_writable(device, volume, gfs2_bytes_min(self.nodes) + LVM_BYTES)?;
            }
        } else if self.choices.gfs2.is_some() && !volume.is_gfs2_of(&self.choices.name) {
            self.check_writable(device, volume, gfs2_bytes_min(self.nodes))?;
            let command = make_gfs2(&path, &self.gfs2_label(), self.nodes, volume.bytes);
            plan.on(0, &format!("Make a GFS2 file system on {title}"), Action::Format(Format::Gfs2), command);
        } else if self.choices.service.is_some() && !self.has_service(device, volume) {
            if volume.kind == "LVM2_member" && !self.machines.iter().any(|one| one.is_physical_volume(device)) {
                return Err(format!(
                    "{} belongs to LVM, but `pvs --foreign {path}` does not show it. Run that to see why.",
                    self.title(device)
                ));
            }
            let Choices { group, is_xfs, .. } = self.choices;
            self.check_writable(device, volume, service_bytes_min(*is_xfs))?;
            let (text, command) = make_for_service(self.machines, device, group.as_deref(), *is_xfs, plan)?;
            plan.on(0, &text, Action::Format(Format::Service), command);
        }
        Ok(())
    }

    fn has_service(&self, device: &str, volume: Volume<'_>) -> bool {
        match &self.choices.group {
            Some(group) => {
                volume.kind == "LVM2_member" && self.machines.iter().any(|one| one.is_in_group(device, group))
            }
            None => ["ext3", "ext4", "xfs"].contains(&volume.kind),
        }
    }
}

/// The size of the smallest device for the file system of a service.
pub(crate) fn service_bytes_min(is_xfs: bool) -> u64 {
    MIB * if is_xfs { 344 } else { 16 }
}

/// The text and the command of the step in which the first machine overwrites a device for a service.
pub(crate) fn make_for_service(
    machines: &[Survey],
    device: &str,
    group: Option<&str>,
    is_xfs: bool,
    plan: &mut Plan,
) -> Result<(String, String), String> {
    let (path, kind) = (machines[0].path(device), if is_xfs { "xfs" } else { "ext4" });
    let (text, command) = match group {
        Some(group) => (format!("volume group {group} with {kind}"), make_group(machines, group, kind, &path)?),
        None if is_xfs => ("an XFS file system".into(), format!("mkfs.xfs -q {path}")),
        None => ("an ext4 file system".into(), format!("mkfs.ext4 -q -O mmp {path}")),
    };
    if group.is_none() && !plan.is_refused() {
        let (guard, cost) =
            if is_xfs { ("nothing", "") } else { ("only ext4's mmp", " It delays a failover by 22 s.") };
        plan.warn(format!("Without LVM {guard} keeps root from mounting {path} where quorate is stopped.{cost}"));
    }
    Ok((format!("Make {text} on {}", machines[0].title(device)), command))
}

/// The group gets its name last, so that no later run takes half of it for the whole. A tenth stays free for
/// snapshots.
fn make_group(machines: &[Survey], group: &str, kind: &str, path: &str) -> Result<String, String> {
    if let Some(names) = names(machines, &|machine| machine.has(&format!("group {group}"))) {
        return Err(format!("There is a volume group {group} on {names} already. Give the service another name."));
    }
    if let Some(names) = names(machines, &|machine| machine.has("old-lvm")) {
        return Err(format!("LVM on {names} is older than 2.03.12. Upgrade it, or use --no-lvm."));
    }
    let group = quote(group);
    Ok(format!(
        "vgcreate --setautoactivation n {group}.new {path}\ntrap 'vgchange -an {group}.new' EXIT\n\
         lvcreate -y -n data -l 90%VG {group}.new\nmkfs.{kind} -q /dev/{group}.new/data; udevadm settle\n\
         trap - EXIT; vgchange -an {group}.new; vgrename {group}.new {group}"
    ))
}

/// Checks that every machine sees a disk once, with the same size and contents.
pub(crate) fn check_shared(machines: &[Survey], device: &str) -> Result<(), String> {
    Storage { machines, choices: &Choices::default(), nodes: machines.len(), is_new: false }.check_shared(device)
}

/// The size of the smallest GFS2 for this many nodes.
pub(crate) fn gfs2_bytes_min(nodes: usize) -> u64 {
    (nodes as u64 * 10 + 16) * MIB
}

/// The command that overwrites a device of this size with a GFS2.
pub(crate) fn make_gfs2(path: &str, label: &str, nodes: usize, bytes: u64) -> String {
    let journals = nodes as u64 + SPARE_JOURNALS.min(bytes / BYTES_FOR_A_SPARE);
    format!("mkfs.gfs2 -O -K -p lock_dlm -t {} -j {journals} {path}", quote(label))
}

/// Such keys may be those of fence_scsi, for an RHCS that still runs.
fn check_no_keys(machine: &Survey, unit: &str) -> Result<(), String> {
    if !machine.all("keys").contains(&machine.disk(unit)) {
        return Ok(());
    }
    let (name, path) = (machine.name(), machine.path(unit));
    Err(format!(
        "{path} of {name} has reservation keys, so a cluster may be using it. Choose another disk. If that cluster is \
         gone for good, run `quorate pr register {path} --key 1 --force` and `quorate pr clear {path} --key 1 --force` \
         there."
    ))
}
