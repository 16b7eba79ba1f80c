//! kit.json: all that a host needs to know about a kit, without a secret. Kit.ps1 reads it too.

use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::{Context, Result};
use fs_err as fs;
use serde::{Deserialize, Serialize};

pub const FILE: &str = "kit.json";
/// The compiled configuration, with the cluster secret.
pub const CONFIG: &str = "cluster.cred";
/// The boot disk of all nodes.
pub const IMAGE: &str = "node.vhdx";
/// The formatted shared disks, of which each host makes its own copies, with their LUNs.
pub const DISKS: [(&str, u8); 2] = [("data.vhdx", 1), ("qdisk.vhdx", 2)];

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// 32 hex digits, drawn once. A host marks with it what it has made.
    pub id: String,
    /// The cluster's name.
    pub name: String,
    /// The version of the configuration.
    pub version: u32,
    /// Changes whenever the image does.
    pub image_sha256: String,
    pub memory_mib: u32,
    /// The address of the host, which is the nodes' router.
    pub gateway: Ipv4Addr,
    /// The prefix length of the nodes' network.
    pub prefix: u8,
    /// The floating IP of the web page, unless the owner has removed that service.
    pub web: Option<Ipv4Addr>,
    /// The mount point of the GFS2.
    pub directory: String,
    /// The size that the data disk should have. It may exceed that of data.vhdx: a host then enlarges its copy.
    pub data_bytes: u64,
    pub nodes: Vec<Node>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Node {
    pub name: String,
    /// Lower case, with colons.
    pub mac: String,
    pub address: Ipv4Addr,
}

impl Manifest {
    pub fn read(folder: &Path) -> Result<Self> {
        let path = folder.join(FILE);
        let text = fs::read_to_string(&path).context("there is no kit; make one with `cargo xtask kit`")?;
        serde_json::from_str(&text).with_context(|| format!("{} is damaged", path.display()))
    }
}
