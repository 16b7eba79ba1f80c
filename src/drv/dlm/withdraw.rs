//! Acknowledges GFS2 withdrawals. After an error a GFS2 leaves the cluster by itself, but first waits for an
//! acknowledgement.
//!
//! On Debian 12 it waits forever, on newer kernels for some seconds. Where udev is running, it starts
//! gfs2_withdraw_helper of gfs2-utils for this.

use super::files::{Files, read, write};
use crate::base::LockspaceName;
use crate::drv::file_error::{FileError, path};

/// Contains a directory for each GFS2.
pub(super) const GFS2_DIR: &str = crate::drv::mount::gfs2::SYSFS;
/// More file systems than a node mounts. Beyond that, some would be acknowledged repeatedly.
const ANSWERED_MAX: usize = super::SEEN_MAX;

/// The file systems that have been acknowledged.
pub struct Withdrawals {
    /// Inode numbers of their directories.
    answered: heapless::Vec<u64, ANSWERED_MAX>,
}

impl Withdrawals {
    /// None yet.
    pub const fn new() -> Withdrawals {
        Withdrawals { answered: heapless::Vec::new() }
    }

    /// Acknowledges every file system that has begun to withdraw, and reports it to `emit`. This checks the file
    /// systems instead of relying on the uevent, which may be lost.
    pub fn answer(&mut self, files: &mut impl Files, emit: &mut dyn FnMut(&str, Result<(), FileError>)) {
        let found = withdrawn(files);
        self.answered.retain(|answered| found.iter().any(|(_, inode)| inode == answered));
        for (name, inode) in &found {
            if self.answered.contains(inode) {
                continue;
            }
            // 1 tells newer kernels that the device may still execute writes. That is true, because nobody has revoked
            // its access.
            let answered = write(files, &path(&[GFS2_DIR, "/", name, "/lock_module/withdraw"]), "1");
            if answered.is_ok() {
                let _ = self.answered.push(*inode);
            }
            emit(name, answered);
        }
    }
}

/// Lists the lockspaces of all file systems that are withdrawing and leave a dirty journal for other nodes to replay.
///
/// GFS2 has done this since Linux 6.19, which also added the acknowledgement timeout and its sysfs file
/// (fs/gfs2/sys.c). Earlier versions make the other nodes replay the journal, and read the disk to learn when that is
/// done. After an error of that disk they give up their locks without knowing.
pub fn journals_left(files: &mut impl Files, each: &mut dyn FnMut(LockspaceName)) {
    for (table, _) in withdrawn(files) {
        let (file, mut buffer) = (|name| path(&[GFS2_DIR, "/", &table, name]), [0; 2048]);
        let leaves = read(files, &file("/tune/withdraw_helper_timeout"), &mut buffer).is_ok()
            || read(files, &file("/status"), &mut buffer).is_ok_and(has_failed_write);
        // The lock table name is `cluster:lockspace`.
        if let Some(name) = table.rsplit(':').next().and_then(LockspaceName::new).filter(|_| leaves) {
            each(name);
        }
    }
}

/// True if a write of the journal or of metadata has failed (fs/gfs2/sys.c status_show).
fn has_failed_write(status: &str) -> bool {
    status.split_once("sd_log_error:").is_some_and(|(_, code)| !code.trim_ascii_start().starts_with('0'))
}

/// The lockspace of a withdrawing GFS2 whose journal nobody has replayed, if this line of the kernel log says so.
///
/// Before Linux 6.19 GFS2 asks the other kernels for the replay, and leaves all the same if none answers
/// (fs/gfs2/util.c signal_our_withdraw). Later kernels never answer.
pub fn replay_skipped(line: &str) -> Option<LockspaceName> {
    let (fsid, _) = line.strip_prefix("gfs2: fsid=")?.split_once(": Journal recovery skipped ")?;
    // It is `cluster:lockspace.journal`, with `s` for a spectator, which has no journal.
    let (name, journal) = fsid.split_once(':')?.1.rsplit_once('.')?;
    LockspaceName::new(name).filter(|_| journal != "s")
}

/// Names and inode numbers of all clustered file systems that have begun to withdraw.
fn withdrawn(files: &mut impl Files) -> heapless::Vec<(heapless::String<128>, u64), ANSWERED_MAX> {
    let mut found = heapless::Vec::<(heapless::String<128>, u64), ANSWERED_MAX>::new();
    // Fails if GFS2 is not loaded, in which case the list is empty.
    let _ = files.dirs(GFS2_DIR, &mut |name, inode| {
        if let Some(name) = core::str::from_utf8(name).ok().and_then(|name| name.try_into().ok()) {
            let _ = found.push((name, inode));
        }
    });
    found.retain(|(name, _)| {
        let mut is = |file: &str, wanted: &str| {
            let mut buffer = [0; 32];
            read(files, &path(&[GFS2_DIR, "/", name, "/", file]), &mut buffer).is_ok_and(|found| found == wanted)
        };
        is("withdraw", "1") && is("lock_module/proto_name", "lock_dlm")
    });
    found
}

impl Default for Withdrawals {
    fn default() -> Withdrawals {
        Withdrawals::new()
    }
}
