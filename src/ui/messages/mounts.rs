//! The faults that prevent a mount, or endanger one.

use core::fmt::{self, Display, Formatter};

use super::{Errno, Plain};
use crate::base::LockspaceName;
use crate::base::limits::LOCKSPACES_MAX;
use crate::config::defaults;
use crate::config::mount::{OCFS2, uses_dlm};
use crate::drv::mount::Fault;
use crate::ui::snapshot::DeviceNode;

/// The alarm about a mounted file system that has grown beyond the data disks.
pub struct Unfenced(pub LockspaceName, pub DeviceNode);

impl Display for Unfenced {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} on {1} is no longer entirely on [[data]] disks, so an evicted node could still write to it. \
             `lsblk -s {1}` shows its disks. Add them with `quorate disk add`. Until then, a failed node blocks it \
             until that machine has rebooted, or is off and you have run `quorate recover confirm-off NODE` on each \
             node that shows this",
            self.0,
            self.1.as_str()
        )
    }
}

/// The reason why a file system was not mounted, with the remedy.
#[derive(Clone, Copy)]
pub struct Trouble<'a> {
    /// The reason.
    pub fault: Fault,
    /// Type of the file system.
    pub kind: &'a str,
    /// Name of the cluster.
    pub cluster: &'a str,
}

impl Display for Trouble<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.fault {
            Fault::Kernel(errno) => self.kernel(errno, f),
            Fault::Directory(libc::EROFS) => f.write_str("cannot create the directory: its file system is read-only"),
            Fault::Directory(libc::ENOTDIR | libc::EEXIST) => {
                f.write_str("cannot create the directory: a path component is a file")
            }
            Fault::Directory(errno) => write!(f, "cannot create the directory: {}", Plain(Errno(errno))),
            Fault::Occupied => {
                f.write_str("a file system of another type is mounted there. Unmount it, or use another directory")
            }
            Fault::Ambiguous => f.write_str("several disks have this LUN or WWID. Name the device by its path"),
            Fault::Start(errno) => write!(f, "cannot start the mount process: {}", Plain(Errno(errno))),
            Fault::Local => {
                f.write_str("this OCFS2 file system is for one node and takes no locks. Create one without -M local")
            }
            Fault::LocalFlocks => f.write_str("localflocks would hide its file locks from the other nodes. Remove it"),
            Fault::Lost => f.write_str("the mount process was killed. See the kernel log for the reason"),
        }
    }
}

impl Trouble<'_> {
    /// The errors of mount(2), with those that gfs2 and dlm add (fs/gfs2/ops_fstype.c, fs/dlm/lockspace.c).
    fn kernel(&self, errno: i32, f: &mut Formatter<'_>) -> fmt::Result {
        let Trouble { kind, cluster, .. } = *self;
        let gfs2 = kind == defaults::FILE_SYSTEM;
        match errno {
            libc::ENODEV => write!(f, "the kernel does not support {kind}. Load its module, or put it into the image"),
            libc::EINVAL if gfs2 => write!(
                f,
                "wrong file system, or an option that gfs2 does not know; see the kernel log. To create one: \
                 mkfs.gfs2 -p lock_dlm -t {cluster}:NAME -j N, with N journals"
            ),
            libc::EINVAL | libc::EBADR if kind == OCFS2 => write!(
                f,
                "wrong file system, stack, cluster or option, or no free slot; see the kernel log. To create one: \
                 mkfs.ocfs2 --cluster-stack=pcmk --cluster-name={cluster} -N NODES"
            ),
            libc::EACCES if uses_dlm(kind) => write!(
                f,
                "refused; see `events`. It must be on [[data]] disks, and at most {LOCKSPACES_MAX} lockspaces can be \
                 in use"
            ),
            libc::EINVAL => {
                write!(f, "wrong file system, or an option that {kind} does not know; see the kernel log")
            }
            libc::EBADR if gfs2 => write!(
                f,
                "its lock table names another cluster. Correct it: tunegfs2 -o locktable={cluster}:NAME, while it is \
                 not mounted anywhere"
            ),
            libc::EUSERS if gfs2 => f.write_str(
                "it has too few journals for one more node. Add one with gfs2_jadd -j \
                1, then unmount and mount it on the other nodes",
            ),
            libc::EUNATCH if uses_dlm(kind) => f.write_str(
                "the agent does not control the kernel's DLM here. Load its modules before the agent starts",
            ),
            libc::EEXIST if gfs2 => {
                f.write_str("a file system with the same lock table is mounted here. Give each a unique name")
            }
            libc::ENOENT if gfs2 => f.write_str("not found, or this kernel's gfs2 was built without the DLM"),
            libc::EBUSY => f.write_str("it is in use: mounted elsewhere, or part of an LVM, md or multipath device"),
            libc::EROFS => f.write_str("the disk is read-only. Make it writable, or mount it with the option ro"),
            libc::ENOTBLK => f.write_str("it is not a block device"),
            libc::EUCLEAN => f.write_str("the file system is damaged. Check it while it is not mounted anywhere"),
            errno => Plain(Errno(errno)).fmt(f),
        }
    }
}
