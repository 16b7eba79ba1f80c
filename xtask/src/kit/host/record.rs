//! host/host.json: what the host has made of a kit so far.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use fs_err as fs;
use serde::{Deserialize, Serialize};

const FILE: &str = "host.json";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Record {
    /// The id of the kit, and the cluster's name, when the VMs were made.
    pub id: String,
    pub name: String,
    /// The URI of libvirt, or `None` for plain QEMU.
    pub libvirt: Option<String>,
    pub sockets: PathBuf,
    /// The port of the storage on the host's loopback.
    pub storage_port: u16,
    /// The port that the owner wants for the page, and the one that it has.
    pub wanted_port: u16,
    pub web_port: Option<u16>,
    /// The version of the configuration that the cluster has.
    pub version: u32,
    /// The size of the data disk to which the GFS2 was last grown.
    pub grown_bytes: u64,
    pub nodes: Vec<Made>,
}

/// The VM of a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Made {
    pub name: String,
    pub mac: String,
    /// Its port on the switch, which also names its initiator.
    pub port: u8,
    pub memory_mib: u32,
    /// That of the kit's image when the node got its copy.
    pub image_sha256: String,
}

impl Record {
    /// `None` if nothing was made yet.
    pub fn read(files: &Path) -> Result<Option<Self>> {
        let path = files.join(FILE);
        if !path.exists() {
            return Ok(None);
        }
        serde_json::from_str(&fs::read_to_string(&path)?).with_context(|| format!("{} is damaged", path.display()))
    }

    pub fn write(&self, files: &Path) -> Result<()> {
        let file = tempfile::NamedTempFile::new_in(files)?;
        serde_json::to_writer_pretty(&file, self)?;
        file.as_file().sync_all()?;
        file.persist(files.join(FILE))?;
        Ok(())
    }
}
