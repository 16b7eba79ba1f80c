//! The workload: appends records to the node's own file and to the shared one. A record is acknowledged after fsync has
//! succeeded for both.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_guest::check::{SHARED, own_file};
use quorate_guest::line::{ACKNOWLEDGED, FAILED, Lock};
use quorate_guest::record::Record;
use rustix::fs::{FlockOperation, fcntl_lock, flock};

/// The argument with which the tool starts itself as a worker, followed by the id of the run and the words of the
/// command.
pub const VERB: &str = "--worker";

/// Writes until standard input is closed.
pub fn run(args: &[&str]) -> Result<(), String> {
    let [incarnation, directory, node, lock, pause_ms] = args else {
        return Err("a worker needs five arguments".into());
    };
    let incarnation = u64::from_str_radix(incarnation, 16).map_err(|error| error.to_string())?;
    let node = node.parse().map_err(|_| format!("`{node}` is not a node id"))?;
    let lock: Lock = lock.parse()?;
    let pause =
        Duration::from_millis(pause_ms.parse().map_err(|_| format!("`{pause_ms}` is not a number of milliseconds"))?);
    let stop = Arc::new(AtomicBool::new(false));
    let reported = Arc::clone(&stop);
    std::thread::spawn(move || {
        // Standard input carries no data; it only ends when the guest closes it or dies.
        let _ = io::stdin().read(&mut [0]);
        reported.store(true, Ordering::Relaxed);
    });
    let done = work(Path::new(directory), Record { node, incarnation, counter: 0 }, lock, pause, &stop);
    if let Err(error) = &done {
        print(FAILED, &error.to_string());
    }
    done.map_err(|error| error.to_string())
}

fn work(directory: &Path, last: Record, lock: Lock, pause: Duration, stop: &AtomicBool) -> io::Result<()> {
    let append = |name: &str| OpenOptions::new().append(true).create(true).open(directory.join(name));
    let own = append(&own_file(last.node))?;
    let shared = append(SHARED)?;
    let mut record = last;
    while !stop.load(Ordering::Relaxed) {
        record.counter += 1;
        put(&own, &record)?;
        // O_APPEND alone does not prevent two nodes from appending at the same offset.
        take(&shared, lock)?;
        put(&shared, &record)?;
        release(&shared, lock)?;
        print(ACKNOWLEDGED, &record.counter.to_string());
        // Limits the load; no other code depends on it.
        std::thread::sleep(pause);
    }
    Ok(())
}

fn put(mut file: &File, record: &Record) -> io::Result<()> {
    let bytes = record.encode();
    // A single call, because two writes would be two appends.
    let count = file.write(&bytes)?;
    if count != bytes.len() {
        return Err(io::Error::other(format!("{count} of {} bytes of record {}", bytes.len(), record.counter)));
    }
    file.sync_all()
}

fn take(file: &File, lock: Lock) -> io::Result<()> {
    match lock {
        Lock::Flock => flock(file, FlockOperation::LockExclusive)?,
        // The guest keeps interrupting the wait.
        Lock::Posix => rustix::io::retry_on_intr(|| fcntl_lock(file, FlockOperation::LockExclusive))?,
    }
    Ok(())
}

fn release(file: &File, lock: Lock) -> io::Result<()> {
    match lock {
        Lock::Flock => flock(file, FlockOperation::Unlock)?,
        Lock::Posix => fcntl_lock(file, FlockOperation::Unlock)?,
    }
    Ok(())
}

fn print(word: &str, text: &str) {
    let mut output = io::stdout().lock();
    // A failure of the pipe itself cannot be reported.
    let _ = writeln!(output, "{word} {text}").and_then(|()| output.flush());
}
