//! An evicted incarnation's writes as of the activation of the view that evicted it. No write may follow.

use anyhow::{Result, ensure};

use super::cluster::Cluster;
use super::disk::Writes;

/// The writes of one incarnation.
pub struct Evidence {
    pub node: u8,
    incarnation: u32,
    at_activation: Writes,
}

impl Evidence {
    /// Reads the current writes.
    pub fn take(cluster: &Cluster, node: u8, incarnation: u32) -> Result<Evidence> {
        Ok(Evidence { node, incarnation, at_activation: cluster.data[0].writes(node)? })
    }

    /// Checks that there is no later write. Returns the number of the last one.
    pub fn check(&self, cluster: &Cluster) -> Result<u64> {
        let now = cluster.data[0].writes(self.node)?;
        let (then, last) = (self.at_activation.counter(self.incarnation), now.counter(self.incarnation));
        ensure!(
            now == self.at_activation,
            "node {} wrote after the view that evicted it was activated: the last write was {then}, now it is {last}",
            self.node
        );
        ensure!(then > 0, "node {} never wrote, so the test proves nothing", self.node);
        Ok(then)
    }
}
