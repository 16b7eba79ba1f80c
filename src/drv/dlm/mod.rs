//! Controls the kernel's DLM in place of dlm_controld: members are set in configfs, and lockspaces are stopped and
//! started in sysfs.
//!
//! The protocol is that of dlm_controld (dlm_controld/action.c in the dlm userland; fs/dlm/config.c and lockspace.c in
//! the kernel). A lockspace is stopped on all nodes before any of them gets new members, all nodes get the same
//! members, and failed nodes are removed from `comms` first. The callers decide who is a member and when.
//!
//! The kernel reports few errors. Writing to start a lockspace succeeds even if the start fails, so results are read
//! back.

pub(crate) mod comms;
pub(crate) mod files;
mod lockspace;
pub(crate) mod misc;
pub(crate) mod plock;
mod slots;
pub(crate) mod uevent;
mod user;
mod withdraw;

pub use lockspace::{is_leaving, members_directory};
pub use user::{User, user_of};
pub use withdraw::{Withdrawals, journals_left, replay_skipped};

use core::fmt;
use core::net::IpAddr;
use core::time::Duration;

use rustix::io::Errno;

use self::comms::Comms;
use self::files::{Files, System, clear, mkdir, read, write};
use self::lockspace::Members;
use crate::base::limits::{LOCKSPACES_MAX, NODES_MAX};
use crate::base::lockspace::{LockspaceCommand, LockspaceError, LockspaceName, Roster};
use crate::base::{Incarnations, NodeId, NodeSet};
use crate::drv::file_error::{Cause, FileError, Path, is_absent, path};

/// Contains a directory for each lockspace in use.
pub const LOCKSPACES: &str = "/sys/kernel/dlm";
/// The error of a mount whose lockspace the agent refuses.
pub const REFUSED: Errno = Errno::ACCESS;
/// Mount point of configfs.
const CONFIGFS: &str = "/sys/kernel/config";
/// The configfs directory of the DLM module.
const CONFIG: &str = "/sys/kernel/config/dlm";
/// The only cluster of this kernel. dlm_controld uses the same name.
const CLUSTER: &str = "/sys/kernel/config/dlm/cluster";
/// While this device is open, the kernel assumes that a control daemon is running. When it is closed, all lockspaces
/// stop.
const MONITOR: &str = "dlm-monitor";
/// Bit of `recover_status` (fs/dlm/dlm_internal.h): this node has completed its part of the recovery.
const RS_DONE: u32 = 0x40;
/// The time for the last messages of an interrupted recovery to arrive, before the kernel closes its connections. No
/// file tells when they have. Linux 6.1 takes a later one for a new connection, and the unmount then hangs for three
/// minutes (fs/dlm/midcomms.c dlm_midcomms_recv_node_lookup, DLM_SHUTDOWN_TIMEOUT).
const LINGER: Duration = Duration::from_millis(250);

/// Configuration of the kernel's DLM.
pub struct Setup<'a> {
    /// Cluster name, which GFS2 compares with its lock table name.
    pub cluster: &'a str,
    /// This node.
    pub node: NodeId,
    /// The DLM address of each node.
    pub addresses: [Option<IpAddr>; NODES_MAX],
}

/// Why the kernel's DLM is not usable.
#[derive(Debug, PartialEq, Eq)]
pub enum OpenError {
    /// The kernel has no DLM.
    NoModule,
    /// A lockspace is in use that this agent did not create.
    InUse(Path),
    /// Accessing a file failed.
    File(FileError),
}

impl From<FileError> for OpenError {
    fn from(error: FileError) -> OpenError {
        OpenError::File(error)
    }
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OpenError::NoModule => f.write_str(if super::os::process::is_init() {
                "this image has no DLM; to use GFS2, add `dlm` to its modules"
            } else {
                "the kernel's DLM is not loaded; run `modprobe dlm` before the agent starts"
            }),
            OpenError::InUse(path) => {
                write!(f, "{path} is in use and its other members are unknown; reset this machine")
            }
            OpenError::File(error) => error.fmt(f),
        }
    }
}

/// The DLM of this machine's kernel.
pub struct Dlm<F: Files = System> {
    files: F,
    comms: Comms,
    lockspaces: heapless::Vec<Members, LOCKSPACES_MAX>,
}

impl Dlm {
    /// Initializes the DLM of the running kernel.
    pub fn open(setup: &Setup<'_>) -> Result<Dlm, OpenError> {
        Dlm::open_with(System::new(), setup)
    }
}

impl<F: Files> Dlm<F> {
    /// Initializes the DLM in the order of dlm_controld: remove old entries, then set the name, the monitor device and
    /// this node.
    pub fn open_with(mut files: F, setup: &Setup<'_>) -> Result<Dlm<F>, OpenError> {
        let mut in_use = Path::new();
        let listed = files.dirs(LOCKSPACES, &mut |name, _| {
            in_use = path(&[LOCKSPACES, "/", core::str::from_utf8(name).unwrap_or("?")]);
        });
        match listed {
            Err(Errno::NOENT) => return Err(OpenError::NoModule),
            Err(errno) => return Err(FileError::errno("list", LOCKSPACES, errno).into()),
            Ok(()) if !in_use.is_empty() => return Err(OpenError::InUse(in_use)),
            Ok(()) => {}
        }
        if files.dirs(CONFIG, &mut |_, _| {}) == Err(Errno::NOENT) {
            match files.mount_configfs(CONFIGFS) {
                Ok(()) | Err(Errno::BUSY) => {}
                Err(errno) => return Err(FileError::errno("mount configfs on", CONFIGFS, errno).into()),
            }
        }
        clear(&mut files, CONFIG, &mut |files, cluster| {
            clear(files, &path(&[cluster, "/comms"]), &mut |_, _| Ok(()))?;
            clear(files, &path(&[cluster, "/spaces"]), &mut |files, lockspace| {
                clear(files, &path(&[lockspace, "/nodes"]), &mut |_, _| Ok(()))
            })
        })?;
        mkdir(&mut files, CLUSTER)?;
        let file = |name: &str| path(&[CLUSTER, "/", name]);
        // With callbacks the kernel itself tells GFS2 which journals to replay, and gfs_controld is not needed.
        write(&mut files, &file("recover_callbacks"), "1")?;
        // No trailing newline, because the kernel would make it part of the name.
        let name = file("cluster_name");
        write(&mut files, &name, setup.cluster)?;
        if read(&mut files, &name, &mut [0; 80])? != setup.cluster {
            return Err(FileError::ignored("write", &name, "the kernel uses another name").into());
        }
        // The kernel then logs when a lockspace is waiting to leave, in case the uevent is lost. Kernels without this
        // file either always log that or never do.
        match write(&mut files, &file("log_info"), "1") {
            Err(error) if !error.is_absent() => return Err(error.into()),
            _ => {}
        }
        files.hold(MONITOR)?;
        let comms = Comms::new(setup.node, setup.addresses);
        comms.make_own(&mut files)?;
        Ok(Dlm { files, comms, lockspaces: heapless::Vec::new() })
    }

    /// Updates the nodes' addresses.
    pub fn know(&mut self, addresses: [Option<IpAddr>; NODES_MAX]) {
        self.comms.know(addresses);
    }

    /// Executes one command. Blocks until the kernel has done it.
    pub fn command(&mut self, name: LockspaceName, command: &LockspaceCommand) -> Result<(), FileError> {
        match command {
            LockspaceCommand::Stop => self.stop(name),
            LockspaceCommand::Start { roster, cluster, incarnations, entering } => {
                self.start(name, roster, *cluster, incarnations, *entering)
            }
            LockspaceCommand::Leave => self.leave(name),
            LockspaceCommand::Refuse => self.refuse(name, REFUSED),
        }
    }

    /// Closes the connections to all nodes except these incarnations. When a kernel leaves its last lockspace, it waits
    /// for a reply from every node with an entry (fs/dlm/midcomms.c dlm_midcomms_shutdown).
    pub fn disconnect(&mut self, cluster: NodeSet, incarnations: &Incarnations) -> Result<(), FileError> {
        self.comms.keep(&mut self.files, cluster, incarnations).map(|_| ())
    }

    /// Stops the lockspace. No locks are granted after this returns.
    pub fn stop(&mut self, name: LockspaceName) -> Result<(), FileError> {
        match self.lockspaces.iter_mut().find(|members| members.name() == name) {
            Some(members) => members.stop(&mut self.files),
            None => lockspace::control(&mut self.files, name, "0"),
        }
    }

    /// Would this command make a GFS2 go on without the journal of a failed node? See `slots`. Nothing can give the
    /// kernel that knowledge back, so the machine has to be reset instead.
    pub fn would_skip_a_journal(&mut self, name: LockspaceName, command: &LockspaceCommand) -> bool {
        let LockspaceCommand::Start { cluster, incarnations, entering: false, .. } = command else { return false };
        let members = self.lockspaces.iter().find(|members| members.name() == name);
        members.is_some_and(|it| it.has_lost_a_writer(*cluster, incarnations))
            && user::may_be_gfs2(&mut self.files, name)
    }

    /// Sets the members of a stopped lockspace and starts its recovery.
    pub fn start(
        &mut self,
        name: LockspaceName,
        roster: &Roster,
        cluster: NodeSet,
        incarnations: &Incarnations,
        entering: bool,
    ) -> Result<(), FileError> {
        let files = &mut self.files;
        lockspace::must_be_stopped(files, name)?;
        self.comms.set(files, cluster, incarnations)?;
        let index = match self.lockspaces.iter().position(|members| members.name() == name) {
            Some(index) => index,
            None => {
                let full = || FileError::ignored("start", name.as_str(), "too many lockspaces are in use");
                self.lockspaces.push(Members::new(name)).map_err(|_| full())?;
                self.lockspaces.len() - 1
            }
        };
        let members = &mut self.lockspaces[index];
        if entering {
            members.clear(files)?;
        }
        members.set(files, roster)?;
        if entering {
            lockspace::set_id(files, name)?;
        }
        members.is_started = true;
        lockspace::start(files, name)?;
        if entering {
            lockspace::event_done(files, name, 0)?;
        }
        Ok(())
    }

    /// Removes a lockspace's members and completes the kernel's request to leave. If the lockspace no longer exists,
    /// its members are removed too before the error is returned.
    pub fn leave(&mut self, name: LockspaceName) -> Result<(), FileError> {
        let stopped = lockspace::control(&mut self.files, name, "0");
        if stopped.as_ref().is_err_and(|error| !error.is_absent()) {
            return stopped;
        }
        self.forget(name)?;
        stopped?;
        if self.lockspaces.is_empty() {
            self.files.pause(LINGER);
        }
        lockspace::event_done(&mut self.files, name, 0)
    }

    /// Makes a mount that is waiting to join fail with this error.
    pub fn refuse(&mut self, name: LockspaceName, errno: Errno) -> Result<(), FileError> {
        self.forget(name)?;
        refuse(&mut self.files, name, errno)
    }

    fn forget(&mut self, name: LockspaceName) -> Result<(), FileError> {
        let Some(index) = self.lockspaces.iter().position(|members| members.name() == name) else { return Ok(()) };
        self.lockspaces[index].take_away(&mut self.files)?;
        self.lockspaces.swap_remove(index);
        Ok(())
    }
}

impl FileError {
    /// The error as reported to the core and shown in the status.
    pub fn lockspace_error(&self) -> LockspaceError {
        match self.cause {
            Cause::Errno(errno) if is_absent(errno) && self.path.starts_with(LOCKSPACES) => LockspaceError::Gone,
            Cause::Errno(errno) => LockspaceError::Errno(errno.raw_os_error()),
            Cause::Ignored(_) => LockspaceError::Ignored,
        }
    }
}

/// A lockspace in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seen {
    /// Its name.
    pub name: LockspaceName,
    /// Inode number of its directory, which differs for every lockspace that the kernel creates.
    pub inode: u64,
    /// State of its recovery.
    pub progress: Progress,
}

/// State of a lockspace's recovery, from `recover_status` and `recover_nodeid`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Progress {
    /// Bits `DLM_RS_*` of fs/dlm/dlm_internal.h. 0 if stopped or still contacting the other nodes.
    pub status: u32,
    /// The node that the kernel contacted last, and waits for if there is no progress; 0 if none.
    pub asked: u32,
}

impl Progress {
    /// True if this node has completed its part of the last recovery.
    pub fn is_done(self) -> bool {
        self.status & RS_DONE != 0
    }
}

/// Maximum lockspaces examined per scan. Any others are found once some of these are gone.
pub const SEEN_MAX: usize = 2 * LOCKSPACES_MAX;

/// Makes a mount that is waiting to join a lockspace fail with this error. Other nodes are not involved.
pub fn refuse(files: &mut impl Files, name: LockspaceName, errno: Errno) -> Result<(), FileError> {
    lockspace::event_done(files, name, -errno.raw_os_error())
}

/// Lists all lockspaces in use, except those with invalid names.
pub fn scan(files: &mut impl Files, each: &mut dyn FnMut(Seen)) -> Result<(), FileError> {
    let mut found = heapless::Vec::<(LockspaceName, u64), SEEN_MAX>::new();
    let listed = files.dirs(LOCKSPACES, &mut |name, inode| {
        if let Some(name) = core::str::from_utf8(name).ok().and_then(LockspaceName::new) {
            let _ = found.push((name, inode));
        }
    });
    listed.map_err(|errno| FileError::errno("list", LOCKSPACES, errno))?;
    for (name, inode) in found {
        // A lockspace being torn down has no status.
        each(Seen { name, inode, progress: lockspace::progress(files, name).unwrap_or_default() });
    }
    Ok(())
}

/// The nodes with a directory in this directory.
fn nodes_in(files: &mut impl Files, dir: &str) -> Result<NodeSet, FileError> {
    let mut nodes = NodeSet::EMPTY;
    let listed = files.dirs(dir, &mut |name, _| {
        let id = core::str::from_utf8(name).ok().and_then(|name| name.parse().ok());
        if let Some(node) = id.and_then(NodeId::new) {
            nodes.insert(node);
        }
    });
    listed.map_err(|errno| FileError::errno("list", dir, errno))?;
    Ok(nodes)
}

#[cfg(test)]
mod tests;
