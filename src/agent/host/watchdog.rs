//! This machine's watchdog: opens it, sets its timeout and feeds it.

use std::io;

use crate::config::Cluster;
use crate::drv::os::watchdog::Watchdog;
use crate::drv::os::{clock, reset};

/// Watchdog timeout in seconds, unless the other nodes tolerate longer stalls: see `long_timeout_s`.
const WATCHDOG_S: u32 = 15;
/// If a turn takes longer, the watchdog is not fed after it, because the loop was unresponsive.
const HEALTHY_TURN_MS_MAX: u64 = 2_000;

/// Opens the watchdog, unless the path is `none`.
pub fn arm(path: &str) {
    if path == "none" {
        return log::info!("no watchdog is used, as /etc/quorate/no-watchdog or the options ask");
    }
    match Watchdog::open(path, WATCHDOG_S, clock::boottime_ms()) {
        Ok(watchdog) => {
            log::info!("{path} armed; it resets this machine after {} s without a healthy agent", watchdog.timeout_s());
            reset::keep_watchdog(watchdog);
        }
        Err(error) => {
            log::warn!("cannot open watchdog {path}: {error}; this machine will not be reset if its agent hangs")
        }
    }
}

/// Feeds the watchdog after a turn of the loop that took `turn_us`.
pub fn feed(now_ms: u64, turn_us: u64) {
    if !is_healthy(turn_us) {
        return;
    }
    if let Err(error) = reset::feed_watchdog(now_ms) {
        log::error!("cannot feed the watchdog: {error}; it may reset this machine");
    }
}

fn is_healthy(turn_us: u64) -> bool {
    turn_us / 1000 <= HEALTHY_TURN_MS_MAX
}

/// The timeout that outlasts every pause that the other nodes tolerate, and the `pause_s` that are left of an
/// announced one.
///
/// The watchdog may keep counting while the machine is paused, and may last have been fed a quarter of its timeout
/// earlier.
fn long_timeout_s(cluster: &Cluster, pause_s: u32) -> u32 {
    let stall_ms = cluster.timing.suspect_ms().max(cluster.timing.max_learned_pause_ms.unwrap_or(0).into());
    WATCHDOG_S.max((2 * stall_ms).div_ceil(1000) as u32).max(2 * pause_s)
}

/// Sets the timeout to `long_timeout_s`. Called again when the configuration changes, and when an announced pause
/// begins or ends.
pub fn outlast_suspicion(cluster: &Cluster, pause_s: u32) {
    let timeout_s = long_timeout_s(cluster, pause_s);
    if let Err(error) = reset::set_watchdog_timeout(timeout_s, clock::boottime_ms())
        && error.kind() != io::ErrorKind::NotFound
    {
        log::warn!(
            "cannot set the watchdog timeout to {timeout_s} s: {error}; it may reset this machine after a stall that \
             other nodes tolerate"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Timing;
    use crate::config::build::Loopback;

    fn cluster() -> Cluster {
        let plan = Loopback { name: "a", id: 1, nodes: 2, first_port: 1, key: [7; 32], data: "d", qdisk: Some("q") };
        plan.cluster().unwrap()
    }

    #[test]
    fn the_timeout_covers_every_tolerated_pause() {
        let mut cluster = cluster();
        assert_eq!([0, 30].map(|pause_s| long_timeout_s(&cluster, pause_s)), [15, 60]);
        cluster.timing = Timing::tolerating(30_000);
        assert_eq!(long_timeout_s(&cluster, 0), 66);
        cluster.timing.max_learned_pause_ms = Some(100_000);
        assert_eq!(long_timeout_s(&cluster, 0), 200);
    }

    #[test]
    fn a_turn_of_more_than_two_seconds_is_not_healthy() {
        assert_eq!([0, 2_000_000, 2_001_000].map(is_healthy), [true, true, false]);
    }
}
