//! The commands of the guest tool.

use std::fs::{self, OpenOptions};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::{Child, ChildStdin, Command as Process, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_guest::check::Report;
use quorate_guest::line::Command;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use rustix::process::{Pid, Signal, kill_process};

use crate::wire::Wire;
use crate::worker;

/// The flag of mount(2), for which rustix has a function of its own.
const MS_REMOUNT: u32 = 32;
/// The interval between signals to the worker: about as long as it waits for a lock that four other nodes want too.
const NUDGE_EVERY: Duration = Duration::from_millis(70);

/// The guest tool, with its worker if there is one.
pub struct Guest {
    wire: Arc<Wire>,
    worker: Mutex<Option<Worker>>,
}

struct Worker {
    child: Child,
    /// Closing it tells the worker to stop.
    input: ChildStdin,
    /// Signals are sent while this is true.
    nudges: Arc<AtomicBool>,
    nudger: std::thread::JoinHandle<()>,
    voice: std::thread::JoinHandle<()>,
}

/// The kernel's id of this boot.
pub fn boot_id() -> Result<String, String> {
    let file = "/proc/sys/kernel/random/boot_id";
    let id = fs::read_to_string(file).map_err(|error| format!("{file}: {error}"))?;
    Ok(id.trim().to_owned())
}

impl Guest {
    pub fn new(wire: Arc<Wire>) -> Self {
        Self { wire, worker: Mutex::default() }
    }

    /// Executes a command, and returns its result when it is complete.
    pub fn execute(&self, command: Command) -> Result<String, String> {
        match command {
            Command::Hello => boot_id(),
            Command::Mount { device, directory, kind, options } => {
                fs::create_dir_all(&directory).map_err(|error| format!("{directory}: {error}"))?;
                let (flags, data) = mount_options(&options);
                let data = std::ffi::CString::new(data).map_err(|error| error.to_string())?;
                mount(&device, &directory, &kind, flags, data.as_c_str())
                    .map(|()| String::new())
                    .map_err(|error| format!("{device} on {directory}: {error}"))
            }
            Command::Umount { directory } => unmount(&directory, UnmountFlags::empty())
                .map(|()| String::new())
                .map_err(|error| format!("{directory}: {error}")),
            Command::Write { file, text } => {
                put(&file, &text, OpenOptions::new().write(true).create(true).truncate(true))
            }
            Command::Append { file, text } => put(&file, &text, OpenOptions::new().append(true).create(true)),
            Command::Read { file } => fs::read_to_string(&file).map_err(|error| format!("{file}: {error}")),
            Command::Run { program, arguments } => run(&program, &arguments),
            Command::Work { directory, node, lock, pause_ms } => {
                let args = [directory, node.to_string(), lock.to_string(), pause_ms.to_string()];
                self.work(&args)
            }
            Command::Stop => self.stop(),
            Command::Check { directory } => check(Path::new(&directory)).map(|report| report.to_string()),
        }
    }

    /// Starts a worker and returns the id of its run. The worker is a process and not a thread: an fcntl(2) lock
    /// belongs to a process, which loses it when any of its threads closes the file, as a check does.
    fn work(&self, args: &[String]) -> Result<String, String> {
        let mut place = self.worker();
        if place.is_some() {
            return Err("a worker is running already".into());
        }
        let incarnation = random_id()?;
        let mut child = Process::new("/proc/self/exe")
            .arg(worker::VERB)
            .arg(format!("{incarnation:x}"))
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| format!("cannot start a worker: {error}"))?;
        let (Some(input), Some(output)) = (child.stdin.take(), child.stdout.take()) else {
            return Err("the worker has no pipes".into());
        };
        let wire = Arc::clone(&self.wire);
        let voice = std::thread::spawn(move || {
            for printed in BufReader::new(output).lines().map_while(Result::ok) {
                let (word, text) = printed.split_once(' ').unwrap_or((&printed, ""));
                wire.star(word, &format!("{incarnation:x} {text}"));
            }
        });
        let nudges = Arc::new(AtomicBool::new(true));
        let nudger = nudge(Pid::from_child(&child), Arc::clone(&nudges));
        *place = Some(Worker { child, input, nudges, nudger, voice });
        Ok(format!("{incarnation:x}"))
    }

    /// Ends the worker after its current record. All its acknowledgements are sent before this returns.
    fn stop(&self) -> Result<String, String> {
        let Some(Worker { mut child, input, nudges, nudger, voice }) = self.worker().take() else {
            return Err("no worker is running".into());
        };
        // Stop the signals before the process id can be reused.
        nudges.store(false, Ordering::Relaxed);
        nudger.join().map_err(|_| "the thread that signals the worker panicked".to_owned())?;
        drop(input);
        let status = child.wait().map_err(|error| error.to_string())?;
        voice.join().map_err(|_| "the thread that reads the worker's output panicked".to_owned())?;
        if status.success() { Ok(String::new()) } else { Err(format!("the worker has ended: {status}")) }
    }

    fn worker(&self) -> std::sync::MutexGuard<'_, Option<Worker>> {
        self.worker.lock().expect("the lock is not poisoned")
    }
}

/// Repeatedly stops and continues a process. Like a signal with a handler, this interrupts a wait for an fcntl(2) lock.
fn nudge(pid: Pid, active: Arc<AtomicBool>) -> std::thread::JoinHandle<()> {
    std::thread::spawn(move || {
        while active.load(Ordering::Relaxed) {
            std::thread::sleep(NUDGE_EVERY);
            // The process may have exited, but it has not been reaped, so its id is still reserved.
            let _ = kill_process(pid, Signal::STOP).and_then(|()| kill_process(pid, Signal::CONT));
        }
    })
}

/// A random id for a run of a worker.
fn random_id() -> Result<u64, String> {
    let mut bytes = [0; 8];
    let source = "/dev/urandom";
    let read = fs::File::open(source).and_then(|mut file| std::io::Read::read_exact(&mut file, &mut bytes));
    read.map(|()| u64::from_le_bytes(bytes)).map_err(|error| format!("{source}: {error}"))
}

/// Writes whole lines and syncs them. The file is readable by root only, because a configuration contains the cluster's
/// key.
fn put(file: &str, text: &str, how: &mut OpenOptions) -> Result<String, String> {
    let done = how.mode(0o600).open(file).and_then(|mut file| {
        file.write_all(format!("{text}\n").as_bytes())?;
        file.sync_all()
    });
    done.map(|()| String::new()).map_err(|error| format!("{file}: {error}"))
}

fn run(program: &str, arguments: &[String]) -> Result<String, String> {
    let output = Process::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("{program}: {error}"))?;
    let printed = String::from_utf8_lossy_owned(output.stdout) + &String::from_utf8_lossy(&output.stderr);
    if output.status.success() { Ok(printed) } else { Err(format!("{}: {printed}", output.status)) }
}

/// Separates the flags of mount(2) from the options for the file system, as mount(8) does.
fn mount_options(options: &str) -> (MountFlags, String) {
    let mut flags = MountFlags::empty();
    let mut rest = Vec::new();
    for option in options.split(',').filter(|option| !option.is_empty()) {
        match option {
            "ro" => flags |= MountFlags::RDONLY,
            "noatime" => flags |= MountFlags::NOATIME,
            "nodiratime" => flags |= MountFlags::NODIRATIME,
            "relatime" => flags |= MountFlags::RELATIME,
            "remount" => flags |= MountFlags::from_bits_retain(MS_REMOUNT),
            "sync" => flags |= MountFlags::SYNCHRONOUS,
            other => rest.push(other),
        }
    }
    (flags, rest.join(","))
}

fn check(directory: &Path) -> Result<Report, String> {
    let mut report = Report::default();
    let mut names = Vec::new();
    let print = |error: std::io::Error| format!("{}: {error}", directory.display());
    for entry in fs::read_dir(directory).map_err(print)? {
        names.push(entry.map_err(print)?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    for name in names {
        let path = directory.join(&name);
        if path.is_file() {
            let bytes = fs::read(&path).map_err(|error| format!("{}: {error}", path.display()))?;
            report.file(&name, &bytes);
        }
    }
    Ok(report)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_taken_out_of_the_options() {
        let (flags, rest) = mount_options("noatime,errors=panic,ro,quota=off");
        assert_eq!(flags, MountFlags::NOATIME | MountFlags::RDONLY);
        assert_eq!(rest, "errors=panic,quota=off");
        assert_eq!(mount_options(""), (MountFlags::empty(), String::new()));
    }
}
