//! File systems that a node mounts when its gate opens, and the workload that it starts then. Both are local to each
//! node: they are not part of the configuration's stamp, and nodes that differ here still vote together.

use core::fmt::Display;

use super::device::{self, same_lun};
use super::refusal::{CheckError, Report, bad_name, refuse};
use super::{Cluster, Workload, defaults, program};
use crate::base::nearest::nearest;

/// File systems that several nodes can mount at once: they use the DLM, cannot be written, or have no disk. Any other,
/// such as ext4 or xfs, is destroyed when a second node mounts it, even with `ro`, since it replays its journal even
/// then. An ocfs2 that was created for one node is refused when it is mounted.
const SHARED: [&str; 6] = [defaults::FILE_SYSTEM, OCFS2, "tmpfs", "squashfs", "erofs", "iso9660"];
/// Other usual file systems, to tell them from typing errors.
const OTHERS: [&str; 12] =
    ["ext4", "ext3", "ext2", "xfs", "btrfs", "f2fs", "jfs", "reiserfs", "vfat", "exfat", "ntfs", "ntfs3"];

/// The other file system that uses the DLM.
pub const OCFS2: &str = "ocfs2";

/// Does this type of file system take its locks from the kernel's DLM?
pub fn uses_dlm(kind: &str) -> bool {
    [defaults::FILE_SYSTEM, OCFS2].contains(&kind)
}

/// Can only one node mount it at a time? The type is enough to tell: the kernel refuses to mount a file system as
/// another type.
pub fn is_for_one_node(kind: &str, options: &str) -> bool {
    !SHARED.contains(&kind) || (uses_dlm(kind) && options.split(',').any(is_without_dlm))
}

/// Does this option make a gfs2 or an ocfs2 work without the DLM?
pub fn is_without_dlm(option: &str) -> bool {
    option == "nocluster" || option.strip_prefix("lockproto=").is_some_and(|protocol| protocol != "lock_dlm")
}

/// Checks mounts and workload.
pub(super) fn check(cluster: &Cluster, report: &mut dyn Report) {
    for (index, mount) in cluster.mounts.iter().enumerate() {
        let at = index + 1;
        let path = format_args!("mount[{at}]");
        let locks = uses_dlm(&mount.kind) && report.trusts(&format_args!("{path}.type"));
        report.note(disk(&path, &mount.device, locks && report.trusts(&"data"), cluster));
        report.note(directory(&path, &mount.directory));
        for (earlier, other) in (1..).zip(cluster.mounts.iter().take(index)) {
            let (directory, other) = (&mount.directory, &other.directory);
            if directory == other {
                report.note(refuse!("mount[{at}].directory"; "mount[{earlier}] already uses {directory}"; "write \
                    another directory"));
            }
            if is_below(other, directory) {
                report.note(refuse!("mount[{at}].directory"; "it would hide {other}, which mount[{earlier}] mounts \
                    before it"; "move this [[mount]] section before the other section"));
            }
        }
        if let Some(why) = bad_name(&mount.kind) {
            report.note(
                refuse!("mount[{at}].type"; "{why}"; "write a file system type that the kernel knows, e.g. \"gfs2\""),
            );
        }
        report.note(common_options(&path, &mount.options));
        if locks {
            let name = report.trusts(&"cluster.name").then_some(cluster.name.as_str());
            report.note(dlm_options(&path, &mount.options, name));
        }
        let kind = &mount.kind;
        report.note(known_type(&path, kind));
        if !SHARED.contains(&kind.as_str()) {
            report.note(
                refuse!("mount[{at}].type"; "every node would mount it, and {kind} is destroyed when a second \
                node mounts it, even with ro"; "make it a [[service.resource]] with kind = \"mount\", which one node \
                    mounts at a time, or use gfs2. A disk local to each machine can be mounted by the workload"),
            );
        }
    }
    if let Workload::Program(line) = &cluster.workload {
        report.note(program::check(&"workload.program", line));
    }
}

/// Checks the type of the table at `path` against the usual file systems.
pub fn known_type(path: &dyn Display, kind: &str) -> Result<(), CheckError> {
    match nearest(kind, SHARED.into_iter().chain(OTHERS)) {
        Some(known) if known == kind => Ok(()),
        Some(known) => refuse!("{path}.type"; "unknown file system type {kind:?}"; "did you mean {known:?}?"),
        None => {
            refuse!(
                "{path}.type";
                "unknown file system type {kind:?}";
                "write \"gfs2\" in a [[mount]], or in a service the type that `blkid` shows"
            )
        }
    }
}

/// Checks the device of the table at `path` by its name alone.
pub(super) fn disk(path: &dyn Display, name: &str, needs_fencing: bool, cluster: &Cluster) -> Result<(), CheckError> {
    device::check(&format_args!("{path}.device"), name)?;
    if name.starts_with("label:") {
        return refuse!(
            "{path}.device";
            "only a quorum disk can be found by its label";
            "write the path or the LUN, e.g. \"lun:0\""
        );
    }
    // A path may also contain `=`.
    if let Some((tag, value)) = name.split_once('=').filter(|_| !name.starts_with('/')) {
        let dir = match tag {
            "UUID" => "by-uuid",
            "PARTUUID" => "by-partuuid",
            "PARTLABEL" => "by-partlabel",
            _ => "by-label",
        };
        return refuse!(
            "{path}.device";
            "only mount(8) can resolve {tag}=...";
            "write \"/dev/disk/{dir}/{value}\" on a system with udev, such as Debian, and \"lun:N\" in an image"
        );
    }
    if cluster.qdisk.as_ref().is_some_and(|qdisk| qdisk.device == *name) {
        return refuse!("{path}.device"; "{name} is the quorum disk"; "write the device that has the file system");
    }
    // Other kinds of name could refer to any disk.
    let data = &cluster.data;
    let known = ["lun:", "wwid:", "/dev/sd", "/dev/nvme"]
        .iter()
        .any(|kind| name.starts_with(kind) && data.iter().all(|disk| disk.device.starts_with(kind)));
    if needs_fencing && known && !data.iter().any(|disk| same_lun(&disk.device, name)) {
        return refuse!(
            "{path}.device";
            "{name} is not on any [[data]] disk, so an evicted node could still write to it";
            "add a [[data]] section with device = \"{name}\""
        );
    }
    Ok(())
}

/// Checks that a mount point is in canonical form, as in the kernel's mount table.
pub(super) fn directory(key_path: &dyn Display, path: &str) -> Result<(), CheckError> {
    if path.bytes().all(|byte| byte.is_ascii_graphic()) && path.strip_prefix('/').is_some_and(is_plain) {
        return Ok(());
    }
    refuse!(
        "{key_path}.directory";
        "{path:?} is not an absolute path in its shortest form";
        "write it like \"/srv/storage\": in ASCII, without spaces, \".\", \"..\", \"//\" or a slash at the end"
    )
}

/// Is it a relative path in its shortest form that only descends?
pub(super) fn is_plain(path: &str) -> bool {
    !path.split('/').any(|name| matches!(name, "" | "." | ".."))
}

/// Is the first directory inside the second?
pub(super) fn is_below(inner: &str, outer: &str) -> bool {
    inner.strip_prefix(outer).is_some_and(|rest| rest.starts_with('/'))
}

/// Checks the options of any file system.
pub(super) fn common_options(path: &dyn Display, options: &str) -> Result<(), CheckError> {
    if !options.bytes().all(|byte| byte.is_ascii_graphic()) {
        return refuse!(
            "{path}.options";
            "the options contain a space or a non-ASCII character";
            "separate them by commas only, e.g. \"noatime,nodev\""
        );
    }
    for option in options.split(',') {
        if matches!(option, "bind" | "rbind" | "move" | "remount") {
            return refuse!(
                "{path}.options";
                "{option} changes an existing mount instead of making one";
                "remove it, and let a program do this"
            );
        }
    }
    Ok(())
}

fn dlm_options(path: &dyn Display, options: &str, cluster: Option<&str>) -> Result<(), CheckError> {
    for option in options.split(',') {
        if is_without_dlm(option) {
            return refuse!(
                "{path}.options";
                "{option} turns the DLM off, and two nodes would destroy the file system";
                "remove it: the lock protocol is in the file system, from mkfs"
            );
        }
        let table = option.strip_prefix("locktable=").map(|table| table.split(':').next().unwrap_or_default());
        if let Some((other, cluster)) = table.zip(cluster).filter(|(table, cluster)| table != cluster) {
            return refuse!(
                "{path}.options";
                "the lock table names the cluster {other:?}, but cluster.name is {cluster:?}, so the DLM would refuse \
                 it";
                "write locktable={cluster}:NAME, or remove the option"
            );
        }
    }
    Ok(())
}
