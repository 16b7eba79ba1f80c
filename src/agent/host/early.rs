//! Runs the agent on a machine with another PID 1. The agent is started in the initramfs of a distribution, survives
//! the switch to the real root file system, and becomes the daemon of the running system.
//!
//! The initramfs calls `quorate agent --early`. The running system calls it again, which finds that agent or starts
//! one. The process re-executes itself under a name that begins with `@`, because systemd spares such processes when it
//! kills all others before leaving the initramfs and at shutdown (ROOT_STORAGE_DAEMONS). Nothing of the old root is
//! needed later: the binary is static and locked in memory, children are started from /proc/self/exe, and the socket is
//! in /run, which is moved.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::api::socket;
use crate::api::{Client, Exit};
use crate::drv::os::{lock_file, process, root};
use crate::ui::options::AgentCommand;
use crate::ui::query::{Goal, SocketQuery};

/// Process name of the daemonized agent.
const NAME: &str = "@quorate";
/// Polling interval while the agent starts.
const POLL: Duration = Duration::from_millis(50);
/// Start-up timeout. By then the agent is either running or blocked on something the caller need not wait for. The
/// agent itself waits at most 20 s per device.
const STARTS_WITHIN: Duration = Duration::from_secs(120);
/// Interval between checks for the real root.
const ROOT_POLL: Duration = Duration::from_millis(200);

/// True if this process is the daemonized agent.
pub fn is_daemon() -> bool {
    std::env::args_os().next().is_some_and(|name| name == NAME)
}

/// Finds or starts the agent of this machine. Returns when it answers requests.
pub fn start(options: &AgentCommand) -> Exit {
    let name = &options.socket;
    if let Some(exit) = ask(name) {
        if exit == Exit::Ok {
            println!("quorate agent: already running");
        }
        return exit;
    }
    // If the lock is taken, another process is starting the agent. In the initramfs start-up blocks for as long as
    // another machine is using our address.
    let mut child = None;
    let started = Instant::now();
    while started.elapsed() < STARTS_WITHIN {
        if child.is_none()
            && let Some(lock) = lock(name)
        {
            let mut command = Command::new("/proc/self/exe");
            command.arg0(NAME).args(std::env::args_os().skip(1)).stdin(lock).stdout(Stdio::null());
            match command.spawn() {
                Ok(started) => child = Some(started),
                Err(error) => {
                    eprintln!("quorate agent: cannot start in the background: {error}; is /proc mounted?");
                    return Exit::Start;
                }
            }
        }
        // The child has reported the reason itself.
        if let Some(Ok(Some(status))) = child.as_mut().map(Child::try_wait) {
            return status.code().and_then(|code| Exit::from_code(code as u8)).unwrap_or(Exit::Start);
        }
        if let Some(exit) = ask(name) {
            return exit;
        }
        std::thread::sleep(POLL);
    }
    eprintln!("quorate agent: still starting; dmesg shows what it is waiting for");
    Exit::Timeout
}

/// Takes the start-up lock. The agent holds the locked file as its standard input until it detaches. `None` if another
/// agent holds the lock.
fn lock(name: &str) -> Option<Stdio> {
    match lock_file::take(&socket::path(name).with_added_extension("starting")) {
        Ok(file) => file.map(Stdio::from),
        // The agent starts anyway, and reports what is wrong with the directory.
        Err(_) => Some(Stdio::null()),
    }
}

/// Probes for an agent on this socket. `None` if there is none.
fn ask(name: &str) -> Option<Exit> {
    match Client::new(Some(name)).command(SocketQuery::Reached(Goal::Member)) {
        Ok(_) => Some(Exit::Ok),
        Err((Exit::NoAgent, _)) => None,
        Err((exit, why)) => {
            eprintln!("quorate agent: {why}");
            Some(exit)
        }
    }
}

/// Detaches from the parent process, but keeps the inherited standard error until [`detached`].
pub fn detach() -> io::Result<()> {
    process::new_session()?;
    if root::is_initramfs()? {
        // The root is switched only once, so the thread exits afterwards.
        std::thread::Builder::new().name("root".into()).spawn(|| {
            loop {
                match root::follow() {
                    Ok(true) => return log::info!("switched to the real root"),
                    Ok(false) => {}
                    Err(error) => return log::error!("cannot switch to the real root: {error}"),
                }
                std::thread::sleep(ROOT_POLL);
            }
        })?;
    }
    Ok(())
}

/// Called when the agent is running. From now on it logs to the kernel log only.
pub fn detached() {
    if let Err(error) = process::silence() {
        log::warn!("cannot detach from standard error: {error}");
    }
}
