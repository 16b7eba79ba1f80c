//! Finds out which file system a lockspace is for. The DLM itself does not know.

use rustix::io::Errno;

use super::files::Files;
use super::withdraw::GFS2_DIR;
use crate::base::LockspaceName;
use crate::drv::file_error::path;
use crate::drv::mount::ocfs2;

/// The user of a lockspace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum User {
    /// A GFS2 or OCFS2, with the `major:minor` of its device if that is known.
    FileSystem(Option<heapless::String<24>>),
    /// Anything else.
    Other,
}

/// The user of a lockspace that is waiting to join.
///
/// GFS2 has made its directory by then, named by its lock table (fs/gfs2/sys.c gfs2_sys_fs_add). The DLM has refused it
/// if that names another cluster (fs/dlm/lockspace.c new_lockspace). OCFS2 appears in sysfs only after it has replayed
/// the journals, so the process that mounts it leaves a note.
pub fn user_of(files: &mut impl Files, cluster: &str, name: LockspaceName) -> User {
    let mut buffer = [0; 24];
    let read = match files.read(&path(&[GFS2_DIR, "/", cluster, ":", name.as_str(), "/id"]), &mut buffer) {
        Err(Errno::NOENT) if ocfs2::is_lockspace(name) => files.read(&ocfs2::note(name.as_str()), &mut buffer),
        Err(Errno::NOENT) => return User::Other,
        read => read,
    };
    let number = read.ok().and_then(|length| str::from_utf8(buffer[..length].trim_ascii()).ok());
    User::FileSystem(number.filter(|number| !number.is_empty()).and_then(|number| number.try_into().ok()))
}

/// False if no GFS2 has this lockspace.
pub(super) fn may_be_gfs2(files: &mut impl Files, name: LockspaceName) -> bool {
    let mut is_found = false;
    let listed = files.dirs(GFS2_DIR, &mut |table, _| {
        is_found |= table.rsplit(|byte| *byte == b':').next() == Some(name.as_str().as_bytes());
    });
    is_found || !matches!(listed, Ok(()) | Err(Errno::NOENT))
}
