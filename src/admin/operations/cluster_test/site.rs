//! The key of the test and the place of the ledgers, which the examiner and each witness learn from their agent.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use crate::admin::change::running;
use crate::api::reply::TestFacts;
use crate::api::report::Status;
use crate::api::{Client, Exit, Failure};
use crate::base::{CRC32C, Key, NodeId};
use crate::config::Cluster;
use crate::config::mount::uses_dlm;
use crate::config::service::Kind;
use crate::ui::input::query::SocketQuery;

/// The directory of the test's files, at the top of the tested file system.
pub const DIRECTORY: &str = ".quorate-test";
/// Another test removes the ledgers of an interrupted one after this time.
pub const KEPT: Duration = Duration::from_secs(24 * 3600);
/// An agent may be slow while its machine boots.
pub const AGENT: Client<'static> = Client::new(None).within(Duration::from_secs(10));
/// A witness ends after this time without a call.
pub const LEASE: Duration = Duration::from_secs(15);

/// This node and its cluster.
pub struct Site {
    /// Its secrets are placeholders.
    pub cluster: Box<Cluster>,
    pub me: NodeId,
    pub key: Key,
    /// This machine has no local disk.
    pub is_image: bool,
    pub place: Place,
}

/// The file system that is tested.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    pub mount_point: PathBuf,
    /// The service that mounts it on one node at a time. `None` if all nodes mount it.
    pub service: Option<String>,
}

impl Site {
    pub fn learn() -> Result<Site, Failure> {
        let status: Status = AGENT.report()?;
        if status.emulated {
            return Err((Exit::No, "The disks of this cluster are emulated, so a test would prove nothing.".into()));
        }
        let facts = facts()?;
        let cluster = running::fetch(AGENT, None)?;
        let me = cluster.nodes.iter().find(|node| node.name == status.node_name.as_str()).map(|node| node.id);
        let me = me.ok_or((Exit::No, "This node is no longer in the configuration.".into()))?;
        let place = Place::choose(&status, &cluster).ok_or((
            Exit::No,
            "The test needs a file system on the shared disk, and there is none. Create a GFS2 file system, or a \
             service with a `mount`."
                .into(),
        ))?;
        Ok(Site { cluster, me, key: Key::new(&facts.key), is_image: facts.is_image, place })
    }
}

/// The part of the agent's knowledge that only the test needs.
pub fn facts() -> Result<TestFacts, Failure> {
    AGENT.query(SocketQuery::TestFacts)?.into_value()
}

impl Place {
    /// Each node chooses for itself, so that a call cannot make it write anywhere else.
    fn choose(status: &Status, cluster: &Cluster) -> Option<Place> {
        let shared = status.mounts.iter().filter(|mount| uses_dlm(&mount.kind) && mount.state != "unmounted");
        let shared = shared.map(|mount| &mount.directory).min();
        if let Some(directory) = shared {
            return Some(Place { mount_point: directory.into(), service: None });
        }
        cluster.services.iter().find_map(|service| {
            service.kinds().find_map(|kind| match kind {
                Kind::Mount { directory, .. } => {
                    Some(Place { mount_point: directory.as_str().into(), service: Some(service.name.to_string()) })
                }
                _ => None,
            })
        })
    }

    /// Tells whether two nodes have chosen the same.
    pub fn checksum(&self) -> u32 {
        CRC32C.checksum(self.mount_point.as_os_str().as_encoded_bytes())
    }

    /// Opens the top of the file system. `None` if it is not mounted here.
    pub fn open(&self) -> io::Result<Option<Directory>> {
        let top = Directory(File::open(&self.mount_point)?);
        let is_mounted = top.0.metadata()?.dev() != top.path("..").metadata()?.dev();
        Ok(is_mounted.then_some(top))
    }
}

/// An open directory. Its paths stay inside it, whatever is renamed or unmounted meanwhile.
pub struct Directory(pub File);

impl Directory {
    pub fn path(&self, name: &str) -> PathBuf {
        Path::new("/proc/self/fd").join(self.0.as_raw_fd().to_string()).join(name)
    }

    /// Opens the directory of the test in this one, and creates it if need be. Users may be able to write to the top
    /// of a file system, so one that is not ours alone is refused.
    pub fn of_test(&self) -> io::Result<Directory> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let open = || rustix::fs::openat(&self.0, DIRECTORY, flags, Mode::empty());
        let directory = File::from(match open() {
            Err(Errno::NOENT) => match rustix::fs::mkdirat(&self.0, DIRECTORY, Mode::RWXU) {
                Ok(()) | Err(Errno::EXIST) => open()?,
                Err(errno) => return Err(errno.into()),
            },
            opened => opened?,
        });
        let found = directory.metadata()?;
        if found.uid() != rustix::process::geteuid().as_raw() || found.mode() & 0o022 != 0 {
            return Err(io::Error::other(format!("other users can write to {DIRECTORY}; remove it")));
        }
        Ok(Directory(directory))
    }
}

#[cfg(test)]
pub mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    /// An empty directory for a test, and its path.
    pub fn scratch(name: &str) -> (Directory, PathBuf) {
        let path = std::env::temp_dir().join(format!("quorate-{name}-{}", std::process::id()));
        fs::create_dir_all(&path).unwrap();
        (Directory(File::open(&path).unwrap()), path)
    }

    #[test]
    fn nothing_is_written_below_a_bare_mount_point_or_where_others_can_write() {
        let (top, path) = scratch("site");
        assert!(Place { mount_point: path.clone(), service: None }.open().unwrap().is_none());
        assert!(Place { mount_point: "/proc".into(), service: None }.open().unwrap().is_some());
        symlink(&path, path.join(DIRECTORY)).unwrap();
        assert!(top.of_test().is_err());
        fs::remove_file(path.join(DIRECTORY)).unwrap();
        assert!(top.of_test().is_ok());
        fs::set_permissions(path.join(DIRECTORY), fs::Permissions::from_mode(0o777)).unwrap();
        assert!(top.of_test().is_err());
        fs::remove_dir_all(path).unwrap();
    }
}
