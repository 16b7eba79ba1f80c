//! Keeps writes out of a service's mount points while nothing is mounted on them. They would go to the root disk, where
//! the service never sees them.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::Access;

use super::wishes::{Guarded, Wishes};
use crate::base::guards::Flaws;
use crate::drv::mount::MountTable;
use crate::resource::immutable::Records;
use crate::resource::mount_point;

/// On any other file system the flag may hold for other machines too, and an access may hang.
const LOCAL: [&str; 10] = ["ext2", "ext3", "ext4", "xfs", "btrfs", "f2fs", "zfs", "overlay", "tmpfs", "rootfs"];

fn all_of(wishes: &Wishes) -> Vec<PathBuf> {
    let names = wishes.services.iter().flat_map(|service| &service.directories);
    names.map(|name| mount_point::resolve(name).into()).collect()
}

/// Makes the bare mount points of a service immutable, and returns what is wrong with them.
pub fn protect(service: &Guarded, wishes: &Wishes) -> Flaws {
    let (records, all) = (Records::of_services(&wishes.records), all_of(wishes));
    let mut flaws = Flaws::default();
    for directory in service.directories.iter().map(|name| PathBuf::from(mount_point::resolve(name))) {
        let is_in_a_service = all.iter().any(|outer| *outer != directory && directory.starts_with(outer));
        // A mistake in the configuration must not freeze the system.
        let is_of_system =
            ["/etc", "/usr/bin", "/var/lib/quorate"].iter().any(|it| Path::new(it).starts_with(&directory));
        if is_in_a_service || is_of_system || !is_bare_and_local(&directory) {
            continue;
        }
        // No start depends on this, and each round tries again.
        let _ = mount_point::create(&directory);
        give_to_its_user(&directory);
        let has_failed = records.protect(&directory).is_err();
        // A root file system that is read-only needs no flag.
        flaws.has_open_mount_point |= has_failed && rustix::fs::access(&directory, Access::WRITE_OK).is_ok();
        flaws.hides_files |= has_files(&directory);
    }
    flaws
}

/// A package's upgrade makes sure that its user owns its home in /var/lib, as PostgreSQL's does. It would fail if it
/// had to change one that is immutable. Other homes, such as /var/www, are root's on purpose.
fn give_to_its_user(directory: &Path) {
    if !directory.starts_with("/var/lib") || !std::fs::metadata(directory).is_ok_and(|status| status.uid() == 0) {
        return;
    }
    for account in std::fs::read_to_string("/etc/passwd").unwrap_or_default().lines() {
        if let [_, _, uid, gid, _, home, _] = account.split(':').collect::<Vec<_>>()[..]
            && Path::new(home) == directory
        {
            let _ = std::os::unix::fs::lchown(directory, uid.parse().ok(), gid.parse().ok());
            return;
        }
    }
}

/// Makes the mount points writable that no service has any more.
pub fn clear_former(wishes: &Wishes) {
    let kept = all_of(wishes);
    let _ = Records::of_services(&wishes.records).clear_all_but(&kept.iter().map(PathBuf::as_path).collect::<Vec<_>>());
}

fn is_bare_and_local(directory: &Path) -> bool {
    let (mut depth, mut is_it) = (0, false);
    let _ = MountTable::open().and_then(|table| {
        table.each(&mut |line| {
            let outer = line.directory();
            if directory.starts_with(&outer) && outer.components().count() >= depth {
                depth = outer.components().count();
                is_it = outer != directory && LOCAL.contains(&line.kind);
            }
        })
    });
    is_it
}

/// Empty directories hide nothing, and a package may need them.
fn has_files(directory: &Path) -> bool {
    let mut entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.any(|entry| entry.file_type().is_ok_and(|kind| !kind.is_dir()) || has_files(&entry.path()))
}
