//! What a scenario can do to the machines of a cluster, whether they are processes, containers or VMs.

use std::time::Duration;

use anyhow::Result;
use serde_json::Value;

use crate::disk_file::DiskFile;

/// The timeout for booting five VMs at once on two busy cores.
pub const BOOT_WITHIN: Duration = Duration::from_secs(120);
/// The timeout for a command on a busy host.
pub const ANSWER_WITHIN: Duration = Duration::from_secs(20);

/// The machines of a cluster with their network and their first data disk. Nodes are numbered from 1.
pub trait Machines {
    fn ids(&self) -> Vec<u8>;

    /// Switches a machine on, and returns without waiting for its agent.
    fn boot(&self, id: u8) -> Result<()>;

    /// Cuts a machine's power.
    fn kill(&self, id: u8) -> Result<()>;

    /// Stops a machine as a hypervisor does. Its clock goes on.
    fn pause(&self, id: u8) -> Result<()>;

    fn resume(&self, id: u8) -> Result<()>;

    /// Boots a machine whose agent has reset it. A VM does that by itself.
    fn boot_if_reset(&self, _id: u8) -> Result<()> {
        Ok(())
    }

    /// Unplugs a machine's network cable, or plugs it in again.
    fn set_link(&self, id: u8, up: bool) -> Result<()>;

    /// Splits the network into these sets, which together are all nodes. One set restores the network.
    fn split(&self, sets: &[&[u8]]) -> Result<()>;

    /// The reply of an agent to a command, as a person reads it.
    fn command(&self, id: u8, line: &str, within: Duration) -> Result<String>;

    /// One of an agent's reports (docs/reference/status-json.md). Fails if the agent does not run.
    fn report(&self, id: u8, topic: &str, within: Duration) -> Result<Value>;

    /// The length in bytes of an agent's log, which continues over all boots.
    fn log_length(&self, id: u8) -> u64;

    /// The log from that byte on.
    fn log_since(&self, id: u8, start: u64) -> Result<String>;

    /// The registered keys, read from the target and not through an agent.
    fn keys(&self) -> Result<Vec<u64>>;

    /// The key that holds the reservation. Fails without one of the type Write Exclusive, Registrants Only.
    fn holder(&self) -> Result<u64>;

    /// The storage behind the data disk. It contains all acknowledged writes.
    fn data_file(&self) -> &DiskFile;

    /// How long the target's abort may wait for a frozen node.
    fn abort_within(&self) -> Duration {
        Duration::ZERO
    }
}
