//! This machine's watchdog: opens it and sets its timeout.

use std::io;

use crate::config::Cluster;
use crate::drv::watchdog::Watchdog;
use crate::drv::{clock, reset};

/// Watchdog timeout in seconds, unless the other nodes tolerate longer stalls: see `patient_timeout_s`.
const WATCHDOG_S: u32 = 15;

/// Opens the watchdog, unless the path is `none`.
pub fn arm(path: &str) {
    if path == "none" {
        return;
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

/// The timeout that outlasts every standstill that the other nodes forgive, and the `pause_s` that are left of an
/// announced one. `None` with watchdog fencing: the others then rely on the configured timeout.
///
/// The watchdog may keep counting while the machine is paused, and may last have been fed a quarter of its timeout
/// earlier.
fn patient_timeout_s(cluster: &Cluster, pause_s: u32) -> Option<u32> {
    let stall_ms = cluster.timing.suspect_ms().max(cluster.timing.forgive_max_ms.unwrap_or(0).into());
    let timeout_s = WATCHDOG_S.max((2 * stall_ms).div_ceil(1000) as u32).max(2 * pause_s);
    cluster.fencing.watchdog.is_none().then_some(timeout_s)
}

/// Sets the timeout to `patient_timeout_s`. Called again when the configuration changes, and when an announced pause
/// begins or ends.
pub fn outlast_suspicion(cluster: &Cluster, pause_s: u32) {
    let Some(timeout_s) = patient_timeout_s(cluster, pause_s) else { return };
    if let Err(error) = reset::set_watchdog_timeout(timeout_s, clock::boottime_ms())
        && error.kind() != io::ErrorKind::NotFound
    {
        log::warn!(
            "cannot set the watchdog timeout to {timeout_s} s: {error}; it may reset this machine after a stall that \
             other nodes tolerate"
        );
    }
}

/// Sets the watchdog timeout. If the configuration fences by watchdog, other nodes rely on it, so it must not be longer than configured.
pub fn suit(cluster: &Cluster) -> Result<(), String> {
    let Some(wanted) = cluster.fencing.watchdog else {
        outlast_suspicion(cluster, 0);
        return Ok(());
    };
    match reset::set_watchdog_timeout(wanted.timeout_s, clock::boottime_ms()) {
        Ok(settled) if settled <= wanted.timeout_s => {
            log::info!("watchdog timeout set to {settled} s; other nodes rely on it for fencing");
            Ok(())
        }
        Ok(settled) => {
            Err(format!("its timeout is {settled} s, but fencing.watchdog_timeout_s is {}", wanted.timeout_s))
        }
        Err(error) => Err(error.to_string()),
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
    fn the_timeout_covers_every_forgiven_standstill() {
        let mut cluster = cluster();
        assert_eq!([0, 30].map(|pause_s| patient_timeout_s(&cluster, pause_s)), [Some(15), Some(60)]);
        cluster.timing = Timing::forgiving(30_000);
        assert_eq!(patient_timeout_s(&cluster, 0), Some(66));
        cluster.timing.forgive_max_ms = Some(100_000);
        assert_eq!(patient_timeout_s(&cluster, 0), Some(200));
    }

    #[test]
    fn a_watchdog_that_fences_is_never_lengthened() {
        let mut cluster = cluster();
        cluster.fencing.watchdog = Some(defaults::WATCHDOG);
        assert_eq!([0, 30].map(|pause_s| patient_timeout_s(&cluster, pause_s)), [None, None]);
    }
}
