//! Makes POSIX locks in the lab's guests. It forks, because hundreds of interpreters would not fit into a guest, and
//! would spend its emulated processor on themselves.

mod crowd;
mod many;
mod rate;
mod sys;

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::ExitCode;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use rustix::process::{WaitOptions, wait};

const USAGE: &str = "usage:
    locker crowd PROCESSES NODE DIRECTORY
    locker hold read|write PROCESSES LOCKS_PER_FILE FILE...
    locker probe PROCESSES LOCKS_PER_FILE FILE...
    locker rate lock|test PROCESSES FILE
    locker wait FILE";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match run(&arguments.iter().map(String::as_str).collect::<Vec<_>>()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("locker: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: &[&str]) -> io::Result<()> {
    let number = |text: &str| text.parse::<usize>().map_err(|_| io::Error::other(USAGE));
    match args {
        ["crowd", processes, node, directory] => crowd::run(number(processes)?, number(node)?, Path::new(directory)),
        ["hold", kind @ ("read" | "write"), processes, each, files @ ..] => {
            many::hold(*kind == "write", number(processes)?, number(each)?, files)
        }
        ["probe", processes, each, files @ ..] => many::probe(number(processes)?, number(each)?, files),
        ["rate", call @ ("lock" | "test"), processes, file] => rate::run(*call == "test", number(processes)?, file),
        ["wait", file] => sys::fcntl(&open(file)?, libc::F_SETLKW, libc::F_WRLCK, 0).map(drop),
        _ => Err(io::Error::other(USAGE)),
    }
}

/// Opens a file for reading and writing, and creates it if it is missing.
fn open(path: impl AsRef<Path>) -> io::Result<File> {
    File::options().read(true).write(true).create(true).truncate(false).open(path)
}

fn sum(counters: &[AtomicU64]) -> u64 {
    counters.iter().map(|counter| counter.load(SeqCst)).sum()
}

/// Waits for a condition. Fails as soon as a child has ended, which none does by itself without an error.
fn until(mut holds: impl FnMut() -> bool) -> io::Result<()> {
    loop {
        if wait(WaitOptions::NOHANG)?.is_some() {
            return Err(io::Error::other("a process has failed"));
        }
        if holds() {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Waits for the end of this many children, all of which must succeed.
fn join(processes: usize) -> io::Result<()> {
    (0..processes).try_for_each(|_| match wait(WaitOptions::empty())? {
        Some((_, status)) if status.exit_status() == Some(0) => Ok(()),
        _ => Err(io::Error::other("a process has failed")),
    })
}
