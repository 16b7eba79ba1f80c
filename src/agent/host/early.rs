//! Runs the agent on a machine with another PID 1. The agent is started in the initramfs of a distribution, survives
//! the switch to the real root file system, and becomes the daemon of the running system.
//!
//! The initramfs calls `quorate agent --early --initramfs`. If the machine has the node's addresses and disks, the node
//! joins there. Otherwise the boot goes on, and the agent waits. The running system calls `quorate agent --early` once
//! it has started its network and its initiators. That *starter* finds the agent or starts one, and returns when it
//! answers. Until then they have three files beside the socket:
//!
//! | file | says |
//! |---|---|
//! | `.starting`, locked by the agent | that no other one has to be started |
//! | `.wanted`, locked by the system's starter | that the agent may go on. It ends if this lock is released first |
//! | `.note` | what the agent waits for, or why it could not start |
//!
//! The process re-executes itself under a name that begins with `@`, because systemd spares such processes when it
//! kills all others before leaving the initramfs and at shutdown (ROOT_STORAGE_DAEMONS). Nothing of the old root is
//! needed later: the binary is static and locked in memory, children are started from /proc/self/exe, and the socket is
//! in /run, which is moved.

use std::fmt::Display;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::api::reply::Left;
use crate::api::{Client, Exit, State, absence, socket};
use crate::drv::os::{lock_file, process, root};
use crate::ui::input::query::{Goal, SocketQuery};
use crate::ui::options::AgentCommand;

/// Process name of the daemonized agent.
const NAME: &str = "@quorate";
/// Polling interval while the agent starts.
const POLL: Duration = Duration::from_millis(20);
/// Polling interval while it waits for the machine, which may last.
const WAITING_POLL: Duration = Duration::from_millis(200);
/// The longest time for which the boot waits in the initramfs, where a node with its own card joins its peers.
const INITRAMFS_WAIT: Duration = Duration::from_secs(10);
/// Interval between checks for the real root.
const ROOT_POLL: Duration = Duration::from_millis(200);

/// True if this process is the daemonized agent.
pub fn is_daemon() -> bool {
    std::env::args_os().next().is_some_and(|name| name == NAME)
}

/// Finds or starts the agent of this machine. Returns when it answers requests, or in the initramfs also when it waits.
pub fn start(options: &AgentCommand) -> Exit {
    let name = &options.socket;
    // A restart may have stopped waiting for the leave. The agent limits each of its steps.
    while is_leaving(name) {
        std::thread::sleep(WAITING_POLL);
    }
    if let Some(exit) = ask(name) {
        if exit == Exit::Ok {
            println!("quorate agent: already running");
        }
        return exit;
    }
    // If this fails, the agent reports what is wrong with the directory.
    let _wanted = (!options.initramfs).then(|| wanted(name).and_then(|file| file.lock_shared().map(|()| file)));
    let (note, started, mut child, mut shown) = (note(name), Instant::now(), None, None);
    let is_late = || options.initramfs && started.elapsed() >= INITRAMFS_WAIT;
    while !is_late() {
        // An agent releases its lock only once it answers, so the lock is tried first.
        let lock = if child.is_none() { lock(name) } else { None };
        if let Some(exit) = ask(name) {
            while options.initramfs && !is_late() && is_joining(name) {
                std::thread::sleep(WAITING_POLL);
            }
            return exit;
        }
        if let Some(lock) = lock {
            let _ = fs::remove_file(&note);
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
        let text = fs::read_to_string(&note).ok();
        match &text {
            Some(_) if options.initramfs => return Exit::Ok,
            Some(news) if text != shown => println!("quorate agent: {news}"),
            _ => {}
        }
        std::thread::sleep(if text.is_some() { WAITING_POLL } else { POLL });
        shown = text;
    }
    eprintln!("quorate agent: still starting; dmesg shows what it is waiting for");
    Exit::Timeout
}

fn is_joining(name: &str) -> bool {
    Client::new(Some(name)).poll::<()>(SocketQuery::Reached(Goal::Member)).is_ok_and(|reply| reply.state != State::Done)
}

fn is_leaving(name: &str) -> bool {
    let reply = Client::new(Some(name)).query::<Left>(SocketQuery::Left);
    reply.is_ok_and(|reply| reply.state != State::Failed && reply.value.is_none_or(|left| left.exits))
}

fn note(name: &str) -> PathBuf {
    absence::note(&socket::path(name))
}

fn wanted(name: &str) -> io::Result<File> {
    lock_file::open(&socket::path(name).with_added_extension("wanted"))
}

/// Tells starters and commands why no agent answers.
pub fn leave_note(options: &AgentCommand, why: &dyn Display) {
    // The log has the same words.
    let _ = fs::write(note(&options.socket), why.to_string());
}

/// Takes the start-up lock, which the agent gets as its standard input. `None` if another agent holds it.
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

/// The agent's side of its start.
pub struct Starting<'a> {
    options: &'a AgentCommand,
    wanted: File,
    /// The agent was started in the initramfs, and the system's starter has not come yet.
    is_before_system: bool,
    _lock: OwnedFd,
}

impl Starting<'_> {
    /// Detaches from the starter, but keeps its standard error for now.
    pub fn detach(options: &AgentCommand) -> io::Result<Starting<'_>> {
        process::new_session()?;
        if options.initramfs && root::is_initramfs()? {
            std::thread::Builder::new().name("root".into()).spawn(follow_root)?;
        }
        let (wanted, _lock) = (wanted(&options.socket)?, io::stdin().as_fd().try_clone_to_owned()?);
        Ok(Starting { options, wanted, is_before_system: options.initramfs, _lock })
    }

    /// In the initramfs, lets the boot go on, and calls `pause` until the system wants the agent. True if it did so.
    pub fn yield_to_system(&mut self, why: &dyn Display, pause: &mut dyn FnMut()) -> bool {
        if !std::mem::take(&mut self.is_before_system) {
            return false;
        }
        silence();
        leave_note(self.options, &"waiting for quorate.service, which follows the network and the initiators");
        log::info!("{why}. The boot continues");
        while !self.is_wanted() {
            pause();
        }
        true
    }

    /// Says what the agent waits for.
    pub fn report(&self, why: &dyn Display) {
        leave_note(self.options, &format_args!("{why}. `systemctl stop quorate` ends the wait"));
    }

    /// Has the system's starter gone, as it does when its unit is stopped?
    pub fn is_cancelled(&self) -> bool {
        !self.is_before_system && !self.is_wanted()
    }

    fn is_wanted(&self) -> bool {
        self.wanted.try_lock().map(|()| self.wanted.unlock()).is_err()
    }

    /// The agent runs, and from now on logs to the kernel log only.
    pub fn finish(self) {
        let _ = fs::remove_file(note(&self.options.socket));
        silence();
    }
}

/// The root is switched only once, so the thread exits afterwards.
fn follow_root() {
    loop {
        match root::follow() {
            Ok(true) => return log::info!("switched to the real root"),
            Ok(false) => {}
            Err(error) => return log::error!("cannot switch to the real root: {error}"),
        }
        std::thread::sleep(ROOT_POLL);
    }
}

fn silence() {
    if let Err(error) = process::silence() {
        log::warn!("cannot detach from standard error: {error}");
    }
}
