//! This machine's watchdog: opens it and sets its timeout.

use std::io;

use crate::config::{Cluster, Timing};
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

/// The watchdog timeout with reservation fencing, in seconds. A stall that the other nodes tolerate must not cause a reset. The watchdog
/// may keep counting while the machine is paused, and may last have been fed a quarter of its timeout earlier.
fn patient_timeout_s(timing: &Timing) -> u32 {
    let stall_ms = timing.suspect_ms().max(timing.forgive_max_ms.unwrap_or(0).into());
    WATCHDOG_S.max((2 * stall_ms).div_ceil(1000) as u32)
}

/// Sets the watchdog timeout to `patient_timeout_s`. Also called when the running configuration changes, and when an
/// announced pause begins or ends: `pause_s` is the time that is left of it.
pub fn outlast_suspicion(timing: &Timing, pause_s: u32) {
    let timeout_s = patient_timeout_s(timing).max(2 * pause_s);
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
        outlast_suspicion(&cluster.timing, 0);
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
    use crate::config::TIMING;

    #[test]
    fn the_watchdog_timeout_covers_the_tolerated_stall() {
        assert_eq!(patient_timeout_s(&TIMING), 15);
        assert_eq!(patient_timeout_s(&Timing { heartbeat_ms: 500, suspect: 66, ..TIMING }), 66);
    }
}
