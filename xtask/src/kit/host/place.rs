//! The two directories of a host, which only its owner can enter.

use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use fs_err as fs;

const PRIVATE: u32 = 0o700;

/// Where the files and the sockets of some VMs are. Both paths are absolute.
#[derive(Clone, Debug)]
pub struct Place {
    pub files: PathBuf,
    /// Apart from the files, because the path of a socket has at most 107 bytes.
    pub sockets: PathBuf,
}

impl Place {
    /// Creates the directory of the files if necessary, and a new one for the sockets.
    pub fn create(files: &Path) -> Result<Self> {
        fs::create_dir_all(files)?;
        fs::set_permissions(files, Permissions::from_mode(PRIVATE))?;
        let mut sockets = tempfile::Builder::new();
        sockets.prefix("quorate-kit-").permissions(Permissions::from_mode(PRIVATE));
        let sockets = sockets.tempdir_in("/tmp").context("cannot create a directory in /tmp")?.keep();
        Ok(Self { files: fs::canonicalize(files)?, sockets })
    }

    /// A reboot of the host removes the directory of the sockets, and anybody may then make one with its name.
    pub fn owns_sockets(&self) -> bool {
        let Ok(found) = fs::symlink_metadata(&self.sockets) else { return false };
        found.is_dir() && found.uid() == rustix::process::geteuid().as_raw() && found.mode() & 0o777 == PRIVATE
    }

    pub fn file(&self, name: &str, extension: &str) -> PathBuf {
        self.files.join(name).with_added_extension(extension)
    }

    pub fn socket(&self, name: &str, extension: &str) -> PathBuf {
        self.sockets.join(name).with_added_extension(extension)
    }

    /// Removes both directories.
    pub fn remove(&self) -> Result<()> {
        if self.owns_sockets() {
            fs::remove_dir_all(&self.sockets)?;
        }
        Ok(fs::remove_dir_all(&self.files)?)
    }
}

/// Refuses a directory of another user, who could not read what this one writes there.
pub fn require_owner(directory: &Path, user: u32) -> Result<()> {
    if directory.exists() {
        let owner = fs::metadata(directory)?.uid();
        ensure!(owner == user, "{directory:?} belongs to the user with id {owner}; run the command as that user");
    }
    Ok(())
}

/// Removes a file that may not exist.
pub fn remove_file(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}
