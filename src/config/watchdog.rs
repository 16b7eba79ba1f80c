//! Fencing by the victim's own watchdog, for data disks without persistent reservations.
//!
//! A node with an open gate feeds its watchdog only while it has recent proof that no view without it was announced.
//! That proof is its renewal. A coordinator announces an eviction on the quorum disk, and activates the view only when
//! the watchdog of every victim must have fired. At the defaults, and with the `fence_timeout_ms` of
//! configs/watchdog.toml:
//!
//! ```text
//! T+0      The victim begins the quorum disk cycle, or sends the heartbeat, that turns out to be its last renewal.
//! T+5200   renewal_ms = suspect_ms + 2 * disk_interval_ms: the last moment at which it feeds its watchdog because of
//!          that renewal.
//! T+15200  + timeout_s: its watchdog has reset it.
//! T+18200  + margin_ms: writes that it had handed to its disks have landed or are lost, and the two clocks may have
//!          drifted apart. Hence margin_ms >= 1000, and >= 2 % of the time so far. The sum is lease_ms. A coordinator
//!          counts it from the victim's last sign of life, and at the latest from its own announcement, since no
//!          renewal can be younger than either.
//! T+23200  lease_ms + io_timeout_ms: a coordinator whose first announcement failed is done as well. Hence
//!          fence_timeout_ms is at least that, or every coordinator would yield before it can prove a fence.
//! ```
//!
//! For a healthy node whose disk is slow for a moment:
//!
//! ```text
//! T+0      Its last renewal.
//! T+5200   renewal_ms: it stops feeding. It may have fed the watchdog last up to a quarter of timeout_s earlier.
//! T+12700  + 3/4 of timeout_s: the earliest moment at which its watchdog can fire. A disk that is back within
//!          io_timeout_ms must not cost a machine. Hence 3/4 of timeout_s >= io_timeout_ms.
//! ```

use serde::{Deserialize, Serialize};

use super::refusal::{CheckError, refuse};
use super::{Cluster, Timing};
use crate::base::limits::WATCHDOG_FEEDS;

/// Fencing by watchdog.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Watchdog {
    /// Time from the last feeding to the reset, in seconds (the unit that watchdogs use).
    pub timeout_s: u32,
    /// Margin for reset latency and clock drift.
    pub margin_ms: u32,
}

impl Watchdog {
    /// The timeout in milliseconds.
    pub const fn timeout_ms(&self) -> u64 {
        self.timeout_s as u64 * 1000
    }

    /// Time from a node's last renewal until its machine has certainly been reset.
    pub const fn lease_ms(&self, timing: &Timing) -> u64 {
        renewal_ms(timing) + self.timeout_ms() + self.margin_ms as u64
    }
}

/// How long a renewal allows a node to feed its watchdog.
pub const fn renewal_ms(timing: &Timing) -> u64 {
    timing.suspect_ms() + 2 * timing.disk_interval_ms as u64
}

/// Checks the times against the timelines above.
pub(super) fn check(cluster: &Cluster) -> Result<(), CheckError> {
    let Some(watchdog) = &cluster.fencing.watchdog else { return Ok(()) };
    let Watchdog { timeout_s, margin_ms } = *watchdog;
    let Timing { io_timeout_ms, fence_timeout_ms, .. } = cluster.timing;
    if cluster.qdisk.is_none() {
        return refuse!(
            "fencing.method";
            "fencing by watchdog needs a quorum disk, and there is no [qdisk]";
            "add [qdisk]; or use disks with persistent reservations and remove the line"
        );
    }
    if 3 * watchdog.timeout_ms() < WATCHDOG_FEEDS * u64::from(io_timeout_ms) {
        let least = (WATCHDOG_FEEDS * u64::from(io_timeout_ms)).div_ceil(3000);
        return refuse!(
            "fencing.watchdog_timeout_s";
            "with {timeout_s} s a disk that hangs for less than timing.io_timeout_ms = {io_timeout_ms} could reset \
             the machine";
            "write {least} or more"
        );
    }
    let least = ((renewal_ms(&cluster.timing) + watchdog.timeout_ms()) / 50).max(1000);
    if u64::from(margin_ms) < least {
        return refuse!(
            "fencing.watchdog_margin_ms";
            "{margin_ms} ms is too short for clocks that differ by 2 %";
            "write {least} or more"
        );
    }
    let lease_ms = watchdog.lease_ms(&cluster.timing);
    let least = lease_ms + u64::from(io_timeout_ms);
    if u64::from(fence_timeout_ms) < least {
        return refuse!(
            "timing.fence_timeout_ms";
            "{fence_timeout_ms} ms is too short with method = \"watchdog\": a victim is only known to be reset \
             {lease_ms} ms after its last renewal";
            "write {least} or more"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::TIMING;
    use crate::config::defaults::WATCHDOG;

    /// The timelines at the top of this file.
    #[test]
    fn the_documented_timelines_are_correct() {
        assert_eq!(renewal_ms(&TIMING), 5_200);
        assert_eq!(renewal_ms(&TIMING) + WATCHDOG.timeout_ms(), 15_200);
        assert_eq!(WATCHDOG.lease_ms(&TIMING), 18_200);
        assert_eq!(WATCHDOG.lease_ms(&TIMING) + u64::from(TIMING.io_timeout_ms), 23_200);
        let fires_ms = WATCHDOG.timeout_ms() * 3 / WATCHDOG_FEEDS;
        assert_eq!(renewal_ms(&TIMING) + fires_ms, 12_700);
        assert!(fires_ms >= u64::from(TIMING.io_timeout_ms));
    }
}
