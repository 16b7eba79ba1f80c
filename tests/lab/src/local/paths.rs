//! The paths from one node to the disks: symbolic links in a directory of the node's own, which are the only names that
//! its agent knows. Cutting a link makes that disk inaccessible for this node only.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::Result;
use fs_err as fs;

/// The paths of one node.
pub struct Paths {
    dir: PathBuf,
}

impl Paths {
    /// Creates a node's paths to the disks in `files`.
    pub fn make(files: &Path, node: u8, disks: &[String]) -> Result<Paths> {
        let paths = Paths::of(files, node);
        fs::create_dir(&paths.dir)?;
        disks.iter().try_for_each(|disk| paths.mend(disk))?;
        Ok(paths)
    }

    /// The existing paths of a node.
    pub fn of(files: &Path, node: u8) -> Paths {
        Paths { dir: files.join(format!("node{node}")) }
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Restores the path to the disk.
    pub fn mend(&self, disk: &str) -> Result<()> {
        self.point(disk, &Path::new("..").join(disk))
    }

    /// Cuts the path by a link to itself, which always fails to open. A dangling link would look like a new target.
    pub fn cut(&self, disk: &str) -> Result<()> {
        self.point(disk, Path::new(disk))
    }

    /// Atomic, so that the link is never missing.
    fn point(&self, disk: &str, to: &Path) -> Result<()> {
        let new = self.dir.join("new");
        symlink(to, &new)?;
        Ok(fs::rename(new, self.dir.join(disk))?)
    }
}
