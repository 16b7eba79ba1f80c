//! Upgrades of a daemon's package on the owner. Some packages stop the daemon before they replace it, and a restart at
//! that moment would run the old program. Others restart only a daemon that systemd has started.

use std::fs::{self, File};
use std::path::Path;

use rustix::process::{Flock, FlockType, Pid, fcntl_getlk};

use super::context::Context;
use crate::base::service::Fault;
use crate::drv::os::clock;

/// The locks of apt, dpkg and rpm.
const LOCKS: [&str; 3] = ["/var/lib/dpkg/lock-frontend", "/var/lib/dpkg/lock", "/var/lib/rpm/.rpm.lock"];
/// A daemon stays down for at most this long. The package manager may be waiting for an answer.
const WAIT_MS_MAX: u64 = 120_000;

/// Only a write lock counts, which no user without rights can take.
fn is_installing() -> bool {
    let is_locked = |file| fcntl_getlk(file, &Flock::from(FlockType::ReadLock)).is_ok_and(|lock| lock.is_some());
    LOCKS.iter().any(|path| File::open(path).is_ok_and(is_locked))
}

/// The fault of a check that finds its daemon stopped in good order.
pub fn stopped(cx: &Context<'_>) -> Fault {
    let now_ms = clock::boottime_ms();
    match (is_installing(), cx.memory().upgrade_ms) {
        (true, None) => {
            cx.remember(|memory| memory.upgrade_ms = Some(now_ms));
            Fault::Upgrading
        }
        (true, Some(since_ms)) if now_ms < since_ms + WAIT_MS_MAX => Fault::Upgrading,
        (false, Some(_)) => Fault::Upgraded,
        _ => Fault::NotRunning,
    }
}

/// Completes a check that finds its daemon running. The largest of the processes is taken for the daemon, so that a new
/// shell restarts no database that a script watches over.
pub fn running(processes: &[Pid], cx: &Context<'_>) -> Result<(), Fault> {
    cx.remember(|memory| memory.upgrade_ms = None);
    let resident_pages =
        |pid: &&Pid| fs::read_to_string(format!("/proc/{pid}/statm")).ok()?.split(' ').nth(1)?.parse::<u64>().ok();
    let daemon = processes.iter().max_by_key(resident_pages);
    let program = daemon.and_then(|pid| fs::read_link(format!("/proc/{pid}/exe")).ok()).unwrap_or_default();
    match program.to_str().and_then(|path| path.strip_suffix(" (deleted)")) {
        Some(path) if path.starts_with("/usr/") && Path::new(path).exists() && !is_installing() => {
            Err(cx.fault(Fault::Upgraded, format_args!("{path} was replaced")))
        }
        _ => Ok(()),
    }
}
