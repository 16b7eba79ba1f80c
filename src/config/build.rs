//! Configurations built in code: the loopback cluster of the demo and of tests.

use core::net::{IpAddr, Ipv4Addr};

use heapless::{String, Vec};

use super::refusal::{CheckError, refuse};
use super::service::Services;
use super::{
    Address, Cluster, Console, DataDisk, FENCING, Fencing, Format, LOCKS, Node, Qdisk, TIMING, Timing, Workload, check,
    defaults,
};
use crate::base::limits::NODES_MAX;
use crate::base::{ClusterId, Key, NodeId};

/// Timing for loopback clusters, the demo and the lab's VMs: nothing stalls there by accident, and tests have to wait
/// out the timeouts.
pub const LAB_TIMING: Timing = Timing { max_pause_ms: 800, join_wait_ms: 3000, ..TIMING };
const _: () = assert!(LAB_TIMING.check().is_ok());

/// A cluster of nodes on one machine, with files as disks. The result can be changed; `blob::encode` checks it.
#[derive(Debug, Clone, Copy)]
pub struct Loopback<'a> {
    /// Cluster name.
    pub name: &'a str,
    /// Cluster id; 0: derived from the name.
    pub id: u16,
    /// Number of nodes: `my-vm1` and so on, one vote each.
    pub nodes: u8,
    /// Node n listens on 127.0.0.1, port `first_port + n - 1`.
    pub first_port: u16,
    /// The cluster's key. That of the quorum disk is derived from it.
    pub key: [u8; 32],
    /// File of the data disk.
    pub data: &'a str,
    /// File of the quorum disk, if there is one.
    pub qdisk: Option<&'a str>,
}

impl Loopback<'_> {
    /// The checked configuration.
    pub fn cluster(&self) -> Result<Cluster, CheckError> {
        let mut nodes = Vec::new();
        for number in 1..=self.nodes {
            let Some(id) = NodeId::new(number) else {
                return refuse!("node"; "{number} is not a node id"; "use at most {NODES_MAX} nodes");
            };
            let mut name = String::new();
            // "my-vm" and two digits always fit, as do 64 nodes and one address.
            let _ = core::fmt::write(&mut name, format_args!("my-vm{number}"));
            let port = self.first_port.wrapping_add(u16::from(number) - 1);
            let address = Address { ip: IpAddr::V4(Ipv4Addr::LOCALHOST), port, prefix: 8 };
            let mut addresses = Vec::new();
            let _ = addresses.push(address);
            let _ = nodes.push(Node {
                id,
                name,
                votes: defaults::NODE_VOTES,
                addresses,
                mac: None,
                interfaces: Vec::new(),
            });
        }
        let votes = defaults::qdisk_votes(nodes.iter().map(|node: &Node| node.votes));
        let qdisk = match self.qdisk {
            Some(path) => Some(Qdisk {
                device: text("qdisk.device", path)?,
                label: text("qdisk.label", "myqdisk")?,
                votes: votes as u16,
                min_score: 0,
                reboot_on_low_score: false,
                heuristics: Vec::new(),
                signing_key: Key::new(&self.key).tag(&[b"quorum disk"]),
            }),
            None => None,
        };
        let mut data = Vec::new();
        let _ = data.push(DataDisk { device: text("data[1].device", self.data)?, id: None, wwid: None });
        let id = if self.id == 0 { defaults::cluster_id(self.name) } else { self.id };
        let cluster = Cluster {
            name: text("cluster.name", self.name)?,
            id: ClusterId(id),
            version: 1,
            format: Format::Three,
            key: self.key,
            previous_key: None,
            port: defaults::PORT,
            nodes,
            qdisk,
            data,
            timing: LAB_TIMING,
            // An emulated disk has no queue.
            fencing: Fencing { trust_abort: true, ..FENCING },
            locks: LOCKS,
            wait_for_all: false,
            given_up: None,
            mounts: Vec::new(),
            workload: Workload::Nothing,
            hooks: Vec::new(),
            console: Console::OPEN,
            services: Services::NONE,
        };
        check::cluster(&cluster)?;
        Ok(cluster)
    }
}

/// Copies a text into a string of bounded length.
pub(super) fn text<const N: usize>(path: &str, text: &str) -> Result<String<N>, CheckError> {
    let length = text.len();
    match String::try_from(text) {
        Ok(text) => Ok(text),
        Err(_) => {
            refuse!("{path}"; "the text has {length} bytes, and at most {N} are allowed"; "write a shorter one")
        }
    }
}
