//! The kernel's counters for a daemon. Reading them does not wake it.

use anyhow::{Context, Result};
use fs_err as fs;

use crate::compare::log::now_ms;

/// Totals over all threads.
pub struct Usage {
    pub at_ms: i64,
    pub cpu_ns: i64,
    pub switches: i64,
    /// Includes the Ethernet, IP and UDP headers.
    pub sent_bytes: i64,
    /// Read from files and written to them. Those are the emulated disks.
    pub file_bytes: i64,
}

impl Usage {
    pub fn of(pid: u32) -> Result<Usage> {
        let devices = fs::read_to_string(format!("/proc/{pid}/net/dev"))?;
        let sent_bytes = field(devices.split_once("eth0:").context("the node has no eth0")?.1, 8)?;
        // The file begins with `rchar: N` and `wchar: N`.
        let io = fs::read_to_string(format!("/proc/{pid}/io"))?;
        let file_bytes = field(&io, 1)? + field(&io, 3)?;
        let mut usage = Usage { at_ms: now_ms(), cpu_ns: 0, switches: 0, sent_bytes, file_bytes };
        for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
            // The fields are the time on a CPU, the time waiting for one, and how often the thread was given one.
            let schedstat = fs::read_to_string(thread?.path().join("schedstat"))?;
            usage.cpu_ns += field(&schedstat, 0)?;
            usage.switches += field(&schedstat, 2)?;
        }
        Ok(usage)
    }
}

fn field(text: &str, index: usize) -> Result<i64> {
    Ok(text.split_whitespace().nth(index).with_context(|| format!("too few fields in {text:?}"))?.parse()?)
}
