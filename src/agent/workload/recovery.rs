//! Watches whether each mounted GFS2 could recover a failed node, and whether it waits for a recovery. It knows only
//! the journals that existed at its mount, and waits for ever for any other (gfs2_control_func in fs/gfs2/lock_dlm.c).

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::drv::disk::wwid::{attribute, entries};
use crate::ui::snapshot::Recovery;

/// Each mount and unmount of any node blocks a GFS2 for a moment.
const BLOCKED_MS: u64 = 5_000;

/// One mount of a GFS2, from its beginning to its end.
pub struct Watched {
    /// Its directory in sysfs, whose inode is another one after each mount.
    directory: PathBuf,
    inode: Option<u64>,
    /// Has an entry for each member of its lockspace.
    members: PathBuf,
    journals_known: Option<u32>,
    has_unknown_journal: bool,
    blocked_since_ms: Option<u64>,
}

impl Watched {
    pub fn new(directory: PathBuf, members: PathBuf) -> Watched {
        let inode = inode_of(&directory);
        Watched { directory, inode, members, journals_known: None, has_unknown_journal: false, blocked_since_ms: None }
    }

    /// False once this mount has ended.
    pub fn lasts(&self) -> bool {
        self.inode == inode_of(&self.directory)
    }

    /// `count_journals` reads the disk, which happens after the mount, and then only while journals seem to be missing.
    pub fn look(&mut self, now_ms: u64, count_journals: impl FnOnce() -> Option<u32>) -> Recovery {
        match self.journals_known {
            None => self.journals_known = count_journals(),
            // A node takes the first journal that is free, and keeps it when others leave. A member may also be a
            // spectator, or have a mount that fails, so the disk has to confirm that journals were added.
            Some(known) if !self.has_unknown_journal && entries(&self.members).count() > known as usize => {
                self.has_unknown_journal = count_journals().is_some_and(|count| count > known);
            }
            Some(_) => {}
        }
        if attribute(&self.directory, "lock_module/block").as_deref() == Some("1") {
            self.blocked_since_ms.get_or_insert(now_ms);
        } else {
            self.blocked_since_ms = None;
        }
        let is_awaited = self.blocked_since_ms.is_some_and(|since_ms| now_ms >= since_ms + BLOCKED_MS);
        Recovery { has_unknown_journal: self.has_unknown_journal, is_awaited }
    }
}

fn inode_of(directory: &Path) -> Option<u64> {
    Some(fs::metadata(directory).ok()?.ino())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_journal_needs_a_user_and_outlasts_it() {
        let root = std::env::temp_dir().join(format!("quorate-recovery-{}", std::process::id()));
        fs::create_dir_all(root.join("lock_module")).unwrap();
        let mut watched = Watched::new(root.clone(), root.join("members"));
        // `journals` is `None` where the disk must not be read.
        for (now_ms, members, block, journals, want) in [
            (0, 1, "0", Some(2), [false, false]),
            (1_000, 2, "1", None, [false, false]),
            (2_000, 3, "0", Some(2), [false, false]),
            (3_000, 3, "0", Some(3), [true, false]),
            (4_000, 2, "1", None, [true, false]),
            (9_000, 2, "1", None, [true, true]),
            (10_000, 2, "0", None, [true, false]),
        ] {
            let _ = fs::remove_dir_all(root.join("members"));
            (0..members).for_each(|id| fs::create_dir_all(root.join(format!("members/{id}"))).unwrap());
            fs::write(root.join("lock_module/block"), format!("{block}\n")).unwrap();
            let found = watched.look(now_ms, || Some(journals.expect("no read is due")));
            assert_eq!([found.has_unknown_journal, found.is_awaited], want, "{now_ms}");
        }
        assert!(watched.lasts());
        fs::remove_dir_all(&root).unwrap();
        assert!(!watched.lasts());
    }
}
