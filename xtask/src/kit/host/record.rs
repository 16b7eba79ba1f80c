//! host/host.json: what the host has made of a kit so far.

use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, Result};
use fs_err as fs;
use serde::{Deserialize, Serialize};

use super::place::Place;
use crate::config::random_hex;
use crate::kit::manifest::Manifest;

const FILE: &str = "host.json";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Record {
    /// The id of the kit, and the cluster's name, when the VMs were made.
    pub id: String,
    pub name: String,
    /// Drawn for each host/, since all copies of a kit have the same `id`.
    pub host_id: String,
    /// That of host/. Another one shows that the folder is a copy.
    pub inode: Inode,
    /// The URI of libvirt, or `None` for plain QEMU.
    pub libvirt: Option<String>,
    pub sockets: PathBuf,
    /// The port of the storage on the host's loopback.
    pub storage_port: u16,
    /// The port that the owner wants for the page, and the one that it has.
    pub wanted_port: u16,
    pub web_port: Option<u16>,
    /// The wanted port and the floating IP for which `web_port` was set up.
    pub forwarded: Option<(u16, Ipv4Addr)>,
    /// The version of the configuration that the cluster has, and the floating IP of the page in it.
    pub version: u32,
    pub web: Option<Ipv4Addr>,
    /// The size of the data disk to which the GFS2 was last grown.
    pub grown_bytes: u64,
    /// The services to start again, from before `check` stops and unmounts anything until it has undone that.
    pub stopped_for_check: Option<Vec<String>>,
    pub nodes: Vec<Made>,
}

/// What a directory keeps when it is renamed, and a copy of it does not get.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Inode {
    number: u64,
    /// Numbers are reused, and repeat on other file systems. A device's number may change with each boot.
    born: Option<SystemTime>,
}

impl Inode {
    pub fn of(directory: &Path) -> Result<Self> {
        let found = fs::metadata(directory)?;
        Ok(Self { number: found.ino(), born: found.created().ok() })
    }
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

    /// Makes this the record of a new or a copied directory, which shares nothing with the VMs of any other.
    pub fn claim(&mut self, files: &Path) -> Result<()> {
        self.sockets = Place::create(files)?.sockets;
        self.host_id = random_hex::<16>();
        self.inode = Inode::of(files)?;
        self.forget_forwarding();
        for entry in fs::read_dir(files)? {
            let path = entry?.path();
            // In a copy made of hard links, such a file has the lock of the original's process.
            if path.extension().is_some_and(|extension| extension == "pid") {
                fs::remove_file(path)?;
            }
        }
        self.write(files)
    }

    pub fn forget_forwarding(&mut self) {
        (self.web_port, self.forwarded) = (None, None);
    }

    /// Notes that the cluster has the configuration of this kit.
    pub fn set_configured(&mut self, manifest: &Manifest) {
        (self.version, self.web) = (manifest.version, manifest.web);
    }

    pub fn write(&self, files: &Path) -> Result<()> {
        let file = tempfile::NamedTempFile::new_in(files)?;
        serde_json::to_writer_pretty(&file, self)?;
        file.as_file().sync_all()?;
        file.persist(files.join(FILE))?;
        Ok(())
    }
}
