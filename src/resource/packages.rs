//! Upgrades of a daemon's package on the owner. Some packages stop the daemon before they replace it, and a restart at
//! that moment would run the old program. Others restart only a daemon that systemd has started.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use rustix::process::{Flock, FlockType, Pid, fcntl_getlk};

use super::context::Context;
use crate::base::CRC32C;
use crate::base::service::Fault;
use crate::drv::os::{clock, program};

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

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

/// Identifies a program. Its directory does not count, since a package may list /sbin where the kernel shows /usr/sbin.
fn digest(path: &str) -> u32 {
    CRC32C.checksum(file_name(path).as_bytes())
}

fn is_packaged_daemon(path: &str) -> bool {
    let is_interpreter = INTERPRETERS.iter().any(|it| file_name(path).starts_with(it));
    path.starts_with("/usr/") && Path::new(path).exists() && !is_interpreter
}

/// The output of dpkg-query(1), which is longer than `Context::run` would keep. Empty on a system without dpkg.
fn dpkg_query(arguments: &[&str]) -> String {
    let output = Command::new("dpkg-query").args(arguments).env_clear().env("PATH", program::PATH).output();
    output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

/// Is dpkg at work on a package that contains this program? rpm's packages do not stop a daemon for their upgrade.
fn is_being_replaced(program: u32) -> bool {
    let all = dpkg_query(&["--show", "--showformat=${db:Status-Status} ${binary:Package}\n"]);
    let unfinished = all.lines().filter_map(|line| match line.split_once(' ')? {
        ("half-installed" | "unpacked" | "half-configured", package) => Some(package),
        _ => None,
    });
    let arguments: Vec<&str> = ["--listfiles"].into_iter().chain(unfinished).collect();
    dpkg_query(&arguments).lines().any(|path| digest(path) == program)
}

/// The fault of a check that finds its daemon stopped. `may_have_crashed`: a script cannot tell a crash from a stop, so
/// only the daemon's own package is a reason to wait.
pub fn stopped(may_have_crashed: bool, cx: &Context<'_>) -> Fault {
    let now_ms = clock::boottime_ms();
    let is_for_an_upgrade = || !may_have_crashed || cx.memory().program.is_some_and(is_being_replaced);
    match (is_installing(), cx.memory().upgrade_ms) {
        (true, None) if is_unpacking() && is_for_an_upgrade() => {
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
    let resident_pages =
        |pid: &&Pid| fs::read_to_string(format!("/proc/{pid}/statm")).ok()?.split(' ').nth(1)?.parse::<u64>().ok();
    let daemon = processes.iter().max_by_key(resident_pages);
    let link = daemon.and_then(|pid| fs::read_link(format!("/proc/{pid}/exe")).ok());
    let path = link.as_deref().and_then(Path::to_str);
    let deleted = path.and_then(|path| path.strip_suffix(" (deleted)"));
    cx.remember(|memory| (memory.upgrade_ms, memory.program) = (None, deleted.or(path).map(digest)));
    match deleted {
        Some(path) if is_packaged_daemon(path) && !is_installing() && !cx.memory().resists_stops => {
            Err(cx.fault(Fault::Upgraded, format_args!("{path} was replaced")))
        }
        _ => Ok(()),
    }
}
