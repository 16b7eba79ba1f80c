//! The header expected from the configuration.

use heapless::String;

use super::layout::Unit;
use crate::base::limits::{LABEL_BYTES_MAX, NAME_BYTES_MAX};
use crate::base::{ClusterId, Key, NodeSet};
use crate::config::Cluster;

/// The quorum disk as configured. The header must match.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expect {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The cluster's name.
    pub cluster_name: String<NAME_BYTES_MAX>,
    /// The disk's label.
    pub label: String<LABEL_BYTES_MAX>,
    /// Interval between two writes of a node in ms.
    pub disk_interval_ms: u32,
    /// The configured nodes. Records of other nodes are ignored.
    pub nodes: NodeSet,
    /// Signing key of the disk. Records without its signature are ignored.
    pub key: Key,
}

impl Expect {
    /// The expected header for a configuration; `None` if it has no quorum disk.
    pub fn of(cluster: &Cluster) -> Option<Expect> {
        let qdisk = cluster.qdisk.as_ref()?;
        Some(Expect {
            cluster: cluster.id,
            cluster_name: cluster.name.clone(),
            label: qdisk.label.clone(),
            disk_interval_ms: cluster.timing.disk_interval_ms,
            nodes: cluster.nodes.iter().map(|node| node.id).collect(),
            key: Key::new(&qdisk.signing_key),
        })
    }

    /// Bytes that `decode_image` needs from the start of the disk. With no configured nodes, just the header.
    pub fn read_len(&self, unit: Unit) -> usize {
        self.nodes.iter().last().map_or(unit.bytes(), |highest| unit.read_len(highest))
    }
}
