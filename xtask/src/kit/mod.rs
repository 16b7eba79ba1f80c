//! `cargo xtask kit`: a folder with all that a cluster of VMs needs.

pub mod manifest;

use std::path::PathBuf;

use anyhow::Result;
use argh::FromArgs;

/// Make or refresh a kit: keys, an image and shared disks for a cluster of VMs.
#[derive(FromArgs)]
#[argh(subcommand, name = "kit")]
pub struct Kit {}

impl Kit {
    pub fn run(self) -> Result<()> {
        Ok(())
    }
}

/// The kit's folder, unless `--folder` names another.
pub fn default_folder() -> PathBuf {
    crate::paths::target().join("kit")
}
