//! Runs programs, each in its own process group and with a deadline. No process of the group survives the run.
//!
//! The calling thread blocks. If a killed process cannot exit, for example because it is stuck on a hung disk, the
//! thread keeps waiting.

use std::io::{self, PipeReader, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, ioctl_fionbio};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process_group, pidfd_open};

use super::process;
use crate::base::limits::{HEURISTICS_MAX, HOOKS_MAX};
use crate::drv::sys;
use crate::heuristics::{Outcome, Output, lines};

/// Bytes of output that are kept.
const OUTPUT_BYTES_MAX: usize = 1024;
/// Maximum reads after the program has exited. A leftover child could write forever.
const READS_AFTER_END_MAX: usize = 64;

/// Programs that may run at the same time: one per heuristic, followed by one per hook, nft, and a tool.
const PLACES: usize = HEURISTICS_MAX + HOOKS_MAX + 2;
/// PATH of programs with a minimal environment.
pub const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Process ids of running programs by slot: 0 if none, `STARTING` if not known yet. PID 1 also reaps orphans, and must
/// leave these children to the threads that wait for them.
static AWAITED: [AtomicU32; PLACES] = [const { AtomicU32::new(0) }; PLACES];
const STARTING: u32 = u32::MAX;

/// True if a thread waits for this child, or if it may belong to a thread that does not know its process id yet.
fn is_awaited(child: Pid) -> bool {
    let child = child.as_raw_nonzero().get() as u32;
    AWAITED.iter().map(|slot| slot.load(Ordering::SeqCst)).any(|awaited| awaited == child || awaited == STARTING)
}

/// Reaps one exited child, including adopted orphans. True if there may be more. Returns false without reaping if
/// another thread is waiting for the first child found, or `kept` returns true for it; retry later in that case.
pub fn reap_one(kept: impl FnOnce(Pid) -> bool) -> bool {
    let pid = sys::ended_child().and_then(|pid| Pid::from_raw(pid as i32));
    pid.is_some_and(|pid| !is_awaited(pid) && !kept(pid) && process::reap(pid).is_some())
}

/// Occupies a slot in `AWAITED` until dropped.
struct Slot(&'static AtomicU32);

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.store(0, Ordering::SeqCst);
    }
}

/// Runs a program until it ends or the timeout expires, and then kills the rest of its process group. `slot` is a slot
/// index below `HEURISTICS_MAX` that no other thread uses.
pub fn run<'a>(slot: usize, argv: impl Iterator<Item = &'a str>, timeout: Duration) -> (Outcome, Output) {
    run_command(slot, command(argv), timeout)
}

/// Runs the program of hook number `hook`, with only these environment variables and PATH. The agent's own environment
/// may be arbitrarily large, and copying it would take the agent's memory.
pub fn run_hook(hook: usize, argv: &str, environment: &[(&str, &str)], timeout: Duration) -> (Outcome, Output) {
    let mut command = command(argv.split('\0'));
    command.env_clear().env("PATH", PATH).envs(environment.iter().copied());
    run_command(HEURISTICS_MAX + hook, command, timeout)
}

/// Runs these commands of nft, with only PATH in its environment. Only one thread may call this.
pub fn run_nft(commands: &str, timeout: Duration) -> (Outcome, Output) {
    let mut command = command(["nft", commands].into_iter());
    command.env_clear().env("PATH", PATH);
    run_command(HEURISTICS_MAX + HOOKS_MAX, command, timeout)
}

/// Runs a tool of the system, with only PATH in its environment. True if it succeeds. Only one thread may call this.
pub fn run_tool(argv: &[&str], timeout: Duration) -> bool {
    let mut command = command(argv.iter().copied());
    command.env_clear().env("PATH", PATH);
    run_command(PLACES - 1, command, timeout).0 == Outcome::Good
}

fn command<'a>(mut argv: impl Iterator<Item = &'a str>) -> Command {
    let mut command = Command::new(argv.next().unwrap_or_default());
    command.args(argv);
    command
}

fn run_command(slot: usize, command: Command, timeout: Duration) -> (Outcome, Output) {
    let until = Instant::now() + timeout;
    let slot = Slot(&AWAITED[slot]);
    slot.0.store(STARTING, Ordering::SeqCst);
    let (mut child, mut pipe, ended) = match start(command, &slot) {
        Ok(started) => started,
        Err(error) => {
            return (Outcome::Os(error.raw_os_error().unwrap_or(Errno::IO.raw_os_error())), Output::new());
        }
    };
    let mut printed = heapless::Vec::<u8, OUTPUT_BYTES_MAX>::new();
    let in_time = listen(&ended, &mut pipe, &mut printed, until);
    // Must happen before `wait`. Until then the ids of the process and its group cannot be reused.
    kill_group(&child);
    let status = child.wait();
    _ = (0..READS_AFTER_END_MAX).all(|_| take(&mut pipe, &mut printed) == Taken::Chunk);
    let outcome = match status {
        _ if !in_time => Outcome::Late,
        Err(error) => Outcome::Os(error.raw_os_error().unwrap_or(Errno::CHILD.raw_os_error())),
        Ok(status) if status.success() => Outcome::Good,
        Ok(status) => match (status.code(), status.signal()) {
            (Some(code), _) => Outcome::Exit(code),
            (None, signal) => Outcome::Signal(signal.unwrap_or(0)),
        },
    };
    (outcome, lines(&printed))
}

/// Does this error of fork(2), or of the descriptors for a child, mean that the machine has none to spare just now?
pub fn is_shortage(errno: Errno) -> bool {
    matches!(errno, Errno::AGAIN | Errno::NOMEM | Errno::MFILE | Errno::NFILE)
}

/// Could a shell script start its commands just now? Threads count against the same limits as processes.
pub fn has_processes_to_spare() -> bool {
    const NEEDED: usize = 16;
    let gate = std::sync::RwLock::new(());
    std::thread::scope(|scope| {
        let _closed = gate.write();
        let waiter = || std::thread::Builder::new().spawn_scoped(scope, || drop(gate.read()));
        (0..NEEDED).all(|_| waiter().is_ok())
    })
}

/// Replaces this process with the program. Returns only if that fails.
pub fn become_program(program: &str, arguments: &[&str]) -> io::Error {
    Command::new(program).args(arguments).exec()
}

/// Replaces this process by a program, called `name`, whose terminal is the standard input. Returns only if that
/// fails.
pub fn become_session(program: &str, name: &str, arguments: &[&str]) -> io::Error {
    if let Err(error) = sys::sched_normal() {
        return error;
    }
    match rustix::process::setsid().and_then(|_| rustix::process::ioctl_tiocsctty(rustix::stdio::stdin())) {
        Ok(()) => Command::new(program).arg0(name).args(arguments).exec(),
        Err(errno) => errno.into(),
    }
}

fn start(mut command: Command, slot: &Slot) -> io::Result<(Child, PipeReader, OwnedFd)> {
    let (pipe, theirs) = io::pipe()?;
    ioctl_fionbio(&pipe, true)?;
    command.stdin(Stdio::null()).stdout(theirs.try_clone()?).stderr(theirs).process_group(0);
    let mut child = command.spawn()?;
    slot.0.store(child.id(), Ordering::SeqCst);
    // The agent is protected from the OOM killer. A program that uses too much memory must not be.
    let mut name = heapless::String::<12>::new();
    let _ = core::fmt::write(&mut name, format_args!("{}", child.id()));
    let _ = process::oom_score_of(&name, 0);
    match pid(&child).ok_or(Errno::SRCH).and_then(|pid| pidfd_open(pid, PidfdFlags::empty())) {
        Ok(ended) => Ok((child, pipe, ended)),
        Err(error) => {
            kill_group(&child);
            child.wait()?;
            Err(error.into())
        }
    }
}

/// Collects output until the program ends. False if the time expired first.
fn listen(
    ended: &OwnedFd,
    pipe: &mut PipeReader,
    printed: &mut heapless::Vec<u8, OUTPUT_BYTES_MAX>,
    until: Instant,
) -> bool {
    let mut open = true;
    loop {
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return false;
        }
        let left = Timespec { tv_sec: left.as_secs() as i64, tv_nsec: left.subsec_nanos().into() };
        let mut waits = [PollFd::new(ended, PollFlags::IN), PollFd::from_borrowed_fd(pipe.as_fd(), PollFlags::IN)];
        let count = if open { 2 } else { 1 };
        if poll(&mut waits[..count], Some(&left)).is_err() {
            continue; // A signal. Any other error lasts until the time expires.
        }
        if !waits[0].revents().is_empty() {
            return true;
        }
        if open && !waits[1].revents().is_empty() {
            open = take(pipe, printed) != Taken::End;
        }
    }
}

#[derive(PartialEq, Eq)]
enum Taken {
    Chunk,
    Nothing,
    End,
}

/// Reads one chunk of output and keeps what fits.
fn take(pipe: &mut PipeReader, printed: &mut heapless::Vec<u8, OUTPUT_BYTES_MAX>) -> Taken {
    let mut chunk = [0; 512];
    match pipe.read(&mut chunk) {
        Ok(0) => Taken::End,
        Ok(length) => {
            let room = printed.capacity() - printed.len();
            let _ = printed.extend_from_slice(&chunk[..length.min(room)]);
            Taken::Chunk
        }
        Err(error) if matches!(error.kind(), io::ErrorKind::Interrupted | io::ErrorKind::WouldBlock) => Taken::Nothing,
        Err(_) => Taken::End,
    }
}

fn pid(child: &Child) -> Option<Pid> {
    i32::try_from(child.id()).ok().and_then(Pid::from_raw)
}

fn kill_group(child: &Child) {
    if let Some(group) = pid(child) {
        kill_group_of(group);
    }
}

/// Kills a process group. Its leader must not have been reaped yet.
pub fn kill_group_of(leader: Pid) {
    // An empty group is not an error.
    let _ = kill_process_group(leader, Signal::KILL);
}
