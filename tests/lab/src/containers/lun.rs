//! One boot's view of the shared block device. The containers have one kernel, so a page cache of its own takes a
//! block device of its own. That one lies on a second, the *cable*, which counts the node's writes and can be cut.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use fs_err as fs;
use fs_err::os::unix::fs::OpenOptionsExt;
use rustix::fs::OFlags;
use xtask::process;

use crate::machines::BOOT_WITHIN;
use crate::wait;

/// The two devices of a node.
pub struct Lun {
    device: Loop,
    cable: Loop,
}

impl Lun {
    /// Attaches the file that all nodes share.
    pub fn attach(file: &Path) -> Result<Self> {
        let cable = Loop::attach(file, "--direct-io=off")?;
        // Without direct I/O the cable would be a second cache, which no flush on the node drops.
        let device = Loop::attach(&cable.path, "--direct-io=on")?;
        Ok(Self { device, cable })
    }

    /// The device that the node uses.
    pub fn device(&self) -> &Path {
        &self.device.path
    }

    pub fn cable(&self) -> &Path {
        &self.cable.path
    }

    /// Lets no more writes through. The end of a container unmounts its file systems, which would save their cache.
    pub fn cut(&self) -> Result<()> {
        self.cable.blockdev("--setro")
    }

    /// Discards the cache behind a cut cable, once the node's processes have ended.
    pub fn discard(self) -> Result<()> {
        let mut exclusively = fs::OpenOptions::new();
        exclusively.read(true).custom_flags(OFlags::EXCL.bits().cast_signed());
        let device =
            wait::until("the container's mounts to end", BOOT_WITHIN, || match exclusively.open(self.device()) {
                Err(error) if error.kind() == ErrorKind::ResourceBusy => Ok(None),
                opened => Ok(Some(opened?)),
            })?;
        // Fails if there were dirty pages, and the kernel then gives them up.
        let _ = device.sync_all();
        Ok(())
    }
}

/// A loop device that the kernel removes when it is last closed, even if this process is killed.
struct Loop {
    path: PathBuf,
    _open: fs::File,
}

impl Loop {
    fn attach(file: &Path, option: &str) -> Result<Self> {
        let name = process::output(Command::new("losetup").args(["--find", "--show", option]).arg(file))?;
        let path = PathBuf::from(String::from_utf8(name)?.trim());
        let attached = Self { _open: fs::File::open(&path)?, path };
        process::output(Command::new("losetup").arg("--detach").arg(&attached.path))?;
        // A run that was killed leaves its flags.
        attached.blockdev("--setrw")?;
        Ok(attached)
    }

    fn blockdev(&self, option: &str) -> Result<()> {
        process::output(Command::new("blockdev").arg(option).arg(&self.path)).map(drop)
    }
}

impl Drop for Loop {
    /// The read-only flag, of a guard or of a cut, would pass to the next user of this device's number.
    fn drop(&mut self) {
        let _ = self.blockdev("--setrw");
    }
}
