//! The contents of a boot disk, as files that QEMU starts without firmware.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use fs_err as fs;

use super::cpio::Archive;
use super::{BOOT, CREDENTIAL, esp, extra_dir, kernel, uki};
use crate::board::Compression;

/// A directory with the kernel, the initramfs and the command line of a disk.
#[derive(Clone, Debug)]
pub struct Unpacked(pub PathBuf);

impl Unpacked {
    /// Makes the directory from a raw disk with a configuration. It appears only when it is complete.
    pub fn make(&self, disk: &Path) -> Result<()> {
        let mut disk = fs::read(disk)?;
        let program = esp::read(&mut disk, BOOT)?;
        let config = esp::read(&mut disk, &extra_dir(Path::new(BOOT)).join(CREDENTIAL).to_string_lossy())?;
        let sections = uki::sections(&program)?;
        let section = |name: &str| {
            let found = sections.iter().find(|section| section.0 == name);
            found.map(|section| section.1).with_context(|| format!("the image has no section {name}"))
        };
        // As the stub would: a second archive follows the first.
        let mut extra = Archive::new()?;
        extra.file(&format!(".extra/credentials/{CREDENTIAL}"), 0o400, &config)?;
        let mut initrd = section(".initrd")?.to_vec();
        initrd.resize(initrd.len().next_multiple_of(4), 0);
        initrd.extend(extra.pack(Compression::None)?);

        let scratch = tempfile::tempdir_in(self.0.parent().context("the directory has no parent")?)?;
        let fresh = Self(scratch.path().into());
        fs::write(fresh.initrd(), initrd)?;
        fs::write(fresh.command_line_file(), section(".cmdline")?)?;
        fs::write(fresh.kernel(), section(".linux")?)?;
        kernel::unpack(&fresh.kernel(), &fresh.kernel())?;
        Ok(fs::rename(scratch.keep(), &self.0)?)
    }

    pub fn kernel(&self) -> PathBuf {
        self.0.join("vmlinux")
    }

    pub fn initrd(&self) -> PathBuf {
        self.0.join("initrd")
    }

    pub fn command_line(&self) -> Result<String> {
        Ok(fs::read_to_string(self.command_line_file())?)
    }

    fn command_line_file(&self) -> PathBuf {
        self.0.join("cmdline")
    }
}
