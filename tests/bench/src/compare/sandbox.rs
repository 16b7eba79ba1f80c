//! Runs the benchmark as process 1 of its own process, mount and network namespaces. However it ends, the kernel
//! then removes every daemon, bridge and emulated disk.

use std::env;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use xtask::process;

use super::contestant::Contestant;

/// The environment variable that carries the contestants into the sandbox, where nothing can be downloaded.
const CONTESTANTS: &str = "QUORATE_BENCH_CONTESTANTS";

/// Runs this command again, inside the sandbox.
pub fn rerun(contestants: &[Contestant]) -> Result<()> {
    let status = Command::new("setpriv")
        .args(["--pdeathsig", "KILL", "unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"])
        .arg(env::current_exe()?)
        .args(env::args_os().skip(1))
        .env(CONTESTANTS, serde_json::to_string(contestants)?)
        .status()
        .context("cannot start setpriv (util-linux)")?;
    ensure!(status.success(), "the benchmark failed ({status})");
    Ok(())
}

/// Completes the sandbox and returns the contestants; `None` outside the sandbox.
pub fn enter() -> Result<Option<Vec<Contestant>>> {
    let (Ok(contestants), 1) = (env::var(CONTESTANTS), std::process::id()) else { return Ok(None) };
    for directory in ["/run", "/dev/shm"] {
        process::run(Command::new("mount").args(["-n", "-t", "tmpfs", "-o", "mode=755", "bench", directory]))?;
    }
    // The daemons run at real-time priority and would otherwise delay our signals.
    if process::output(Command::new("chrt").args(["--reset-on-fork", "--rr", "--pid", "99", "1"])).is_err() {
        eprintln!("warning: real-time priority is not permitted here; times will vary more");
    }
    Ok(Some(serde_json::from_str(&contestants)?))
}
