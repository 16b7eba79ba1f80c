//! Remembers over a reboot that a hook was told of bad health. The next agent then owes that hook the all-clear.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use crate::base::NodeId;

/// A file that exists while one hook has a page without an all-clear. Its methods may block.
pub(super) struct OpenPage {
    directory: PathBuf,
    file: PathBuf,
}

impl OpenPage {
    /// `hook`: its position in the configuration, from 0.
    pub fn new(directory: &Path, node: NodeId, hook: usize) -> OpenPage {
        OpenPage { directory: directory.into(), file: directory.join(format!("paged-node{node}-hook{}", hook + 1)) }
    }

    pub fn is_open(&self) -> bool {
        self.file.exists()
    }

    /// A page often precedes a reset, so the file is synced.
    pub fn open(&self) {
        if let Err(error) = self.create() {
            log::warn!("cannot create {}: {error}; after a reboot no all-clear will follow", self.file.display());
        }
    }

    /// If this fails, the next agent only repeats the all-clear.
    pub fn close(&self) {
        let _ = fs::remove_file(&self.file);
    }

    fn create(&self) -> io::Result<()> {
        if self.is_open() {
            return Ok(());
        }
        fs::create_dir_all(&self.directory)?;
        File::create(&self.file)?.sync_all()?;
        File::open(&self.directory)?.sync_all()
    }
}
