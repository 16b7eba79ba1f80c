//! This machine's watchdog: opens it, sets its timeout and feeds it.

use std::io;

use crate::config::Cluster;
use crate::drv::os::watchdog::Watchdog;
use crate::drv::os::{clock, reset};

/// Watchdog timeout in seconds, unless the other nodes tolerate longer stalls: see `long_timeout_s`.
const WATCHDOG_S: u32 = 15;
/// If a turn takes longer, the watchdog is not fed after it, because the loop was unresponsive.
const HEALTHY_TURN_MS_MAX: u64 = 2_000;
/// With watchdog fencing, the maximum delay between checking the lease and feeding the watchdog. `watchdog_margin_ms`
/// is at least twice this.
const FEEDING_MS_MAX: u64 = 500;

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

/// Starts an emulated watchdog for an emulated machine.
pub fn emulate(timeout_s: u32) -> io::Result<()> {
    let fire = move || reset::self_fence(format_args!("the emulated watchdog was not fed for {timeout_s} s"));
    let watchdog = Watchdog::emulated(timeout_s, clock::boottime_ms(), fire)?;
    reset::keep_watchdog(watchdog);
    Ok(())
}

/// Feeds the watchdog after a turn of the loop that took `turn_us`, if the core allows it at `now_ms`. With watchdog
/// fencing, other nodes may rely on it not being fed.
pub fn feed(now_ms: u64, turn_us: u64, may_feed: impl Fn(u64) -> bool) {
    let write = || {
        if let Err(error) = reset::feed_watchdog(now_ms) {
            log::error!("cannot feed the watchdog: {error}; it may reset this machine");
        }
        clock::boottime_ms()
    };
    if let Err(late_ms) = feed_within_lease(now_ms, turn_us, may_feed, write) {
        reset::self_fence(format_args!(
            "feeding the watchdog took {late_ms} ms, and other nodes rely on it for fencing"
        ));
    }
}

/// `write` feeds, and returns the time after that. Fails with its delay in ms if that may have been too late.
fn feed_within_lease(
    now_ms: u64,
    turn_us: u64,
    may_feed: impl Fn(u64) -> bool,
    write: impl FnOnce() -> u64,
) -> Result<(), u64> {
    if turn_us / 1000 > HEALTHY_TURN_MS_MAX || !may_feed(now_ms) {
        return Ok(());
    }
    // If this process was descheduled between the check and the write, it may have fed the watchdog after its lease had
    // expired.
    let fed_ms = write();
    let late_ms = fed_ms.saturating_sub(now_ms);
    if late_ms > FEEDING_MS_MAX && !may_feed(fed_ms) { Err(late_ms) } else { Ok(()) }
}

/// The timeout that outlasts every pause that the other nodes tolerate, and the `pause_s` that are left of an
/// announced one. `None` with watchdog fencing: the others then rely on the configured timeout.
///
/// The watchdog may keep counting while the machine is paused, and may last have been fed a quarter of its timeout
/// earlier.
fn long_timeout_s(cluster: &Cluster, pause_s: u32) -> Option<u32> {
    let stall_ms = cluster.timing.suspect_ms().max(cluster.timing.max_learned_pause_ms.unwrap_or(0).into());
    let timeout_s = WATCHDOG_S.max((2 * stall_ms).div_ceil(1000) as u32).max(2 * pause_s);
    cluster.fencing.watchdog.is_none().then_some(timeout_s)
}

/// Sets the timeout to `long_timeout_s`. Called again when the configuration changes, and when an announced pause
/// begins or ends.
pub fn outlast_suspicion(cluster: &Cluster, pause_s: u32) {
    let Some(timeout_s) = long_timeout_s(cluster, pause_s) else { return };
    if let Err(error) = reset::set_watchdog_timeout(timeout_s, clock::boottime_ms())
        && error.kind() != io::ErrorKind::NotFound
    {
        log::warn!(
            "cannot set the watchdog timeout to {timeout_s} s: {error}; it may reset this machine after a stall that \
             other nodes tolerate"
        );
    }
}

/// Sets the watchdog timeout. If the configuration fences by watchdog, other nodes rely on it, so it must not be longer
/// than configured.
pub fn suit(cluster: &Cluster) -> Result<(), String> {
    let Some(wanted) = cluster.fencing.watchdog else {
        outlast_suspicion(cluster, 0);
        return Ok(());
    };
    let settled = reset::set_watchdog_timeout(wanted.timeout_s, clock::boottime_ms());
    let settled_s = short_enough(settled.map_err(|error| error.to_string())?, wanted.timeout_s)?;
    log::info!("watchdog timeout set to {settled_s} s; other nodes rely on it for fencing");
    Ok(())
}

fn short_enough(settled_s: u32, wanted_s: u32) -> Result<u32, String> {
    match settled_s <= wanted_s {
        true => Ok(settled_s),
        false => Err(format!("its timeout is {settled_s} s, but fencing.watchdog_timeout_s is {wanted_s}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::build::Loopback;
    use crate::config::{Timing, defaults};

    fn cluster() -> Cluster {
        let plan = Loopback { name: "a", id: 1, nodes: 2, first_port: 1, key: [7; 32], data: "d", qdisk: Some("q") };
        plan.cluster().unwrap()
    }

    #[test]
    fn the_timeout_covers_every_tolerated_pause() {
        let mut cluster = cluster();
        assert_eq!([0, 30].map(|pause_s| long_timeout_s(&cluster, pause_s)), [Some(15), Some(60)]);
        cluster.timing = Timing::tolerating(30_000);
        assert_eq!(long_timeout_s(&cluster, 0), Some(66));
        cluster.timing.max_learned_pause_ms = Some(100_000);
        assert_eq!(long_timeout_s(&cluster, 0), Some(200));
    }

    #[test]
    fn a_watchdog_that_fences_is_never_lengthened() {
        let mut cluster = cluster();
        cluster.fencing.watchdog = Some(defaults::WATCHDOG);
        assert_eq!([0, 30].map(|pause_s| long_timeout_s(&cluster, pause_s)), [None, None]);
        assert_eq!([9, 10, 11].map(|settled_s| short_enough(settled_s, 10).ok()), [Some(9), Some(10), None]);
    }

    #[test]
    fn the_watchdog_is_fed_only_after_a_healthy_turn_and_within_the_lease() {
        for (turn_us, lease_ms, fed_ms, want) in [
            (2_000_000, 1_000, 1_000, (true, Ok(()))),
            (2_001_000, u64::MAX, 1_000, (false, Ok(()))),
            (0, 999, 1_000, (false, Ok(()))),
            (0, 1_000, 1_500, (true, Ok(()))),
            (0, 1_000, 1_501, (true, Err(501))),
            (0, 9_000, 9_000, (true, Ok(()))),
        ] {
            let mut fed = false;
            let write = || {
                fed = true;
                fed_ms
            };
            let result = feed_within_lease(1_000, turn_us, |at_ms| at_ms <= lease_ms, write);
            assert_eq!((fed, result), want, "{turn_us} {lease_ms} {fed_ms}");
        }
    }
}
