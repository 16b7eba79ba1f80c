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

/// Beginnings of the names of programs that run a daemon, and come in another package than it does.
const INTERPRETERS: [&str; 8] = ["bash", "dash", "java", "node", "perl", "php", "python", "ruby"];

/// The names of the programs that hold one of the locks. Only a write lock counts, which takes root's rights.
fn installers() -> impl Iterator<Item = String> {
    let locks =
        LOCKS.iter().filter_map(|path| fcntl_getlk(File::open(path).ok()?, &Flock::from(FlockType::ReadLock)).ok()?);
    locks.map(|lock| lock.pid.and_then(|pid| fs::read_to_string(format!("/proc/{pid}/comm")).ok()).unwrap_or_default())
}

fn is_installing() -> bool {
    installers().next().is_some()
}

/// apt also holds the locks while it downloads or asks. Only the dpkg that it runs could have stopped a daemon.
fn is_unpacking() -> bool {
    installers().any(|name| !name.starts_with("apt") && !name.starts_with("unattended"))
}

fn is_packaged_daemon(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default();
    path.starts_with("/usr/") && Path::new(path).exists() && !INTERPRETERS.iter().any(|it| name.starts_with(it))
}

/// The fault of a check that finds its daemon stopped in good order.
pub fn stopped(cx: &Context<'_>) -> Fault {
    let now_ms = clock::boottime_ms();
    match (is_installing(), cx.memory().upgrade_ms) {
        (true, None) if is_unpacking() => {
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
        Some(path) if is_packaged_daemon(path) && !is_installing() => {
            Err(cx.fault(Fault::Upgraded, format_args!("{path} was replaced")))
        }
        _ => Ok(()),
    }
}
