//! The disk behind the data LUN of a target that runs in a VM.

use anyhow::{Context, Result};
use serde_json::json;

use crate::machines::ANSWER_WITHIN;
use crate::vm::node::Node;

/// It has the target's machine.
pub struct Backing<'a>(pub(super) &'a Node);

impl Backing<'_> {
    /// Limits it to this many writes a second; 0 lifts the limit.
    pub fn limit_writes(&self, per_second: u32) -> Result<()> {
        self.throttle("iops_wr", per_second)
    }

    /// After one more request, it stands still until the next `limit_writes`.
    pub fn stall(&self) -> Result<()> {
        self.throttle("bps", 1)
    }

    /// Like `stall`, but it still answers reads and flushes.
    pub fn hold_writes(&self) -> Result<()> {
        self.throttle("bps_wr", 1)
    }

    fn throttle(&self, key: &str, limit: u32) -> Result<()> {
        let mut limits =
            json!({ "device": "data", "bps": 0, "bps_rd": 0, "bps_wr": 0, "iops": 0, "iops_rd": 0, "iops_wr": 0 });
        limits[key] = limit.into();
        self.0.qmp("block_set_io_throttle", limits).map(drop)
    }

    /// When reads are slow, the target's kernel would let only a few writes at a time into the queue.
    pub fn widen_queue(&self) -> Result<()> {
        self.0.command("echo 0 >/sys/block/$(basename $(disk_with data))/queue/wbt_lat_usec", ANSWER_WITHIN).map(drop)
    }

    /// The number of writes that the target has passed to it, and that are not complete.
    pub fn queued_writes(&self) -> Result<usize> {
        let printed = self.0.command("cat /sys/block/$(basename $(disk_with data))/inflight", ANSWER_WITHIN)?;
        // Reads come first, then writes. The kernel may have written to the console before.
        let writes = printed.split_whitespace().last().and_then(|writes| writes.parse().ok());
        writes.with_context(|| format!("no number of writes in `{printed}`"))
    }
}
