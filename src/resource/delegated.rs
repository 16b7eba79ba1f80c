//! A file system that another program mounts: the agent Filesystem, or a mount unit.
//!
//! Both take a file system for stopped once it has left their mount table. A container or `umount -l` can keep it
//! mounted, and writing, under the next owner. So a stop needs the same proofs as that of a `mount`: a free device,
//! and no write that has failed.

use std::path::{Path, PathBuf};

use rustix::io::Errno;
use rustix::process::Signal;

use super::context::{Context, Resource};
use super::ext4::Superblock;
use super::io_errors::{ErrorSources, Witness};
use super::task::DiskWork;
use super::{device, mount, mount_point, parts, unit, users, xfs};
use crate::base::service::{Fault, Outcome};
use crate::config::service::Kind;
use crate::drv::mount::MountTable;

/// The other program, and what it mounts.
pub struct DelegatedMount<'a> {
    pub mounter: &'a dyn Resource,
    /// The source, in any form that mount(8) takes.
    pub source: &'a str,
}

/// A line of the mount table.
struct Mounted {
    id: String,
    directory: PathBuf,
    kind: String,
    read_only: bool,
}

impl Mounted {
    /// True for a cluster file system, which needs no proof, and for a mount of an earlier resource of the service,
    /// whose stop has the proof.
    fn is_accounted_for(&self, cx: &Context<'_>) -> bool {
        let directory = self.directory.to_string_lossy();
        let own_unit = unit::escape(&directory) + ".mount";
        let is_it = |name: &str| name == own_unit || mount_point::resolve(name) == directory;
        matches!(self.kind.as_str(), "gfs2" | "ocfs2") || cx.task.earlier_mount_points.iter().any(|name| is_it(name))
    }
}

impl DelegatedMount<'_> {
    /// The device for whose safety this resource answers. A mount of NFS has none, nor has a bind mount or a further
    /// subvolume of an earlier resource's file system.
    fn device(&self, cx: &Context<'_>) -> Option<PathBuf> {
        let path = device::held(cx).or_else(|| device::find(&device::path_of_source(self.source)))?;
        let is_of_others = device::is_foreign(&path, cx) || mounts_of(&path).iter().any(|it| it.is_accounted_for(cx));
        (!is_of_others).then_some(path)
    }

    /// The device, if a file system of this kernel still has it.
    fn kept_device(&self, cx: &Context<'_>) -> Option<PathBuf> {
        let path = self.device(cx)?;
        let was_mounted =
            device::held(cx).is_some() || !mounts_of(&path).is_empty() || mount::is_mounted_out_of_sight(&path, cx);
        (was_mounted && !mount::is_free(&path, cx)).then_some(path)
    }

    /// Rule X6: unmounts what the operator has mounted, once it has no users. The other program would kill them.
    fn end_mounts_of_repair(&self, cx: &Context<'_>) -> Result<(), Fault> {
        while let Some(Mounted { id, directory, .. }) = self.device(cx).and_then(|path| mounts_of(&path).pop()) {
            if mount_point::unmount(&directory, &id).is_err() && !cx.may_retry() {
                return Err(cx.fault(Fault::Busy, format_args!("{} is still in use", directory.display())));
            }
        }
        Ok(())
    }

    /// The block device that the source names, unless another mount accounts for it. It may be a foreign one.
    fn named_device(&self, cx: &Context<'_>) -> Option<PathBuf> {
        let path = device::find(&device::path_of_source(self.source))?;
        (!mounts_of(&path).iter().any(|it| it.is_accounted_for(cx))).then_some(path)
    }

    /// Fails for a device on which no fence would stop a former owner, as a `mount` does.
    fn require_fenced(&self, cx: &Context<'_>) -> Result<(), Fault> {
        let Some(path) = self.named_device(cx) else { return Ok(()) };
        device::require_fenced(&path, cx)?;
        parts::require_fenced(&path, &self.options(cx), cx)
    }

    /// mount(8) would mount a write-protected device read-only, and report success.
    fn require_writable(&self, cx: &Context<'_>) -> Result<(), Fault> {
        let Some(path) = self.device(cx).filter(|path| mount::is_write_protected(path, cx)) else { return Ok(()) };
        if self.options(cx).split(',').any(|option| option == "ro") {
            return Ok(());
        }
        Err(cx.cannot("write to", &path.to_string_lossy(), Errno::ROFS.into()))
    }

    /// Repeats a start that has failed with `fault`, if a mounted copy of its xfs may be the cause.
    fn start_beside_copies(&self, fault: Fault, cx: &Context<'_>) -> Result<(), Fault> {
        let path = self.device(cx).filter(|path| mount::is_free(path, cx)).ok_or(fault)?;
        let copy = xfs::mounted_copy(&path, cx).ok_or(fault)?;
        let opened = xfs::open_beside_copies(&path, &self.options(cx));
        let _file_system = opened.map_err(|errno| cx.cannot("mount", self.source, errno.into()))?;
        self.mounter.start(cx).inspect(|()| xfs::note_copy(&copy, cx))
    }

    fn options(&self, cx: &Context<'_>) -> String {
        match &cx.task.kind {
            Kind::Unit(name) => unit::what_is_mounted_by(name).unwrap_or_default().1,
            kind => kind.file_system_parameter("options").unwrap_or_default().into(),
        }
    }

    /// Rule V7: calls `look` with the places that know of failed writes, if the device is mounted for writing.
    fn with_errors(&self, cx: &Context<'_>, look: impl FnOnce(&ErrorSources<'_>)) {
        let Some(device) = self.device(cx) else { return };
        let Some(Mounted { id, directory, read_only, .. }) = mounts_of(&device).into_iter().next() else { return };
        let Some(root) = mount_point::root(&directory, &id) else { return };
        device::hold(&device, cx);
        // The options are the other program's, so only a change tells that the kernel has made the mount read-only.
        let went_read_only = read_only && cx.memory().unconfirmed_writes;
        cx.remember(|memory| memory.unconfirmed_writes |= !read_only);
        look(&ErrorSources { root: &root, directory: &directory, device, went_read_only });
    }
}

impl Resource for DelegatedMount<'_> {
    fn probe(&self, cx: &Context<'_>) -> Result<Outcome, Fault> {
        let Some(path) = self.kept_device(cx) else { return self.mounter.probe(cx) };
        // The name of a device may vanish while it is mounted.
        device::hold(&path, cx);
        Ok(Outcome::Found)
    }

    fn foresee(&self, cx: &Context<'_>) -> Result<(), Fault> {
        if let Some(path) = self.named_device(cx) {
            device::require_fenced(&path, cx)?;
        }
        self.require_writable(cx)?;
        self.mounter.foresee(cx)
    }

    fn start(&self, cx: &Context<'_>) -> Result<(), Fault> {
        self.require_fenced(cx)?;
        if let Some(path) = self.device(cx).filter(|path| mounts_of(path).is_empty()) {
            mount::require_no_writer(&path, cx)?;
            self.require_writable(cx)?;
            if let Some(superblock) = Superblock::read(&path)
                && mount::is_free(&path, cx)
            {
                mount::require_kept_journal(&superblock, &path, self.source, cx)?;
            }
        }
        self.mounter.start(cx).or_else(|fault| self.start_beside_copies(fault, cx))?;
        // A unit waits for its device, which may not have been there before.
        self.require_fenced(cx)?;
        cx.remember(|memory| memory.error_count = None);
        self.with_errors(cx, |errors| errors.inspect(cx));
        Ok(())
    }

    fn check(&self, cx: &Context<'_>) -> Result<(), Fault> {
        self.with_errors(cx, |errors| errors.inspect(cx));
        if cx.memory().io_error {
            return Err(Fault::Io);
        }
        if cx.memory().stopped_by_damage {
            return Err(Fault::Damaged);
        }
        self.mounter.check(cx)
    }

    fn test_writes(&self, cx: &Context<'_>) -> Outcome {
        let Some(mounted) = self.device(cx).and_then(|path| mounts_of(&path).into_iter().next()) else {
            return Outcome::Done;
        };
        // One that was never writable is meant to be so.
        if mounted.read_only && !cx.memory().unconfirmed_writes {
            return Outcome::Done;
        }
        mount_point::root(&mounted.directory, &mounted.id).map_or(Outcome::Done, |root| mount::test_write(&root))
    }

    fn mounted_on(&self, cx: &Context<'_>) -> Option<PathBuf> {
        mounts_of(&self.device(cx)?).into_iter().next().map(|mounted| mounted.directory)
    }

    fn stop(&self, cx: &Context<'_>) -> Result<(), Fault> {
        self.with_errors(cx, |errors| cx.on_disk(DiskWork::WriteBack, || errors.flush(cx)));
        let witness = Witness::open(device::held(cx).as_deref());
        if cx.task.is_in_repair {
            self.end_mounts_of_repair(cx)?;
        } else {
            self.mounter.stop(cx)?;
        }
        while let Some(path) = self.kept_device(cx) {
            let number = device::number(&path).unwrap_or_default();
            if !cx.task.is_in_repair {
                users::signal_in_user_namespaces(&number, Signal::KILL, cx);
            }
            if !cx.may_retry() {
                mount::require_no_writer(&path, cx)?;
                let user = users::in_other_namespace(&number).map(|name| format!("the mount namespace of {name}"));
                let user = user.unwrap_or_else(|| "another mount, or a process that has outlasted `umount -l`".into());
                return Err(cx.fault(Fault::Busy, format_args!("{} is kept in use by {user}", path.display())));
            }
        }
        witness.confirm(self.source, cx);
        Ok(())
    }
}

/// The mounts of a device in this namespace, in the order of mounting.
fn mounts_of(path: &Path) -> Vec<Mounted> {
    let (wanted, mut found) = (device::number(path), Vec::new());
    let _ = MountTable::open().and_then(|table| {
        table.each(&mut |line| {
            // btrfs shows a number of its own.
            let number = if line.kind == "btrfs" { device::number(line.source) } else { Some(line.number.into()) };
            if number.is_some() && number == wanted {
                let (id, kind, read_only) = (line.id.into(), line.kind.into(), line.read_only);
                found.push(Mounted { id, directory: line.directory(), kind, read_only });
            }
        })
    });
    found
}
