//! Processes that lock and unlock without a pause, beside those of other nodes.
//!
//! The crowd obeys lines on its standard input, and answers each with a line. A number makes it watch for that many
//! seconds, and then until every process has been granted another lock. `stop` ends it. So does any error.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Instant;

use libc::{F_SETLK, F_SETLKW, F_UNLCK, F_WRLCK};

use crate::{join, open, sum, sys, until};

/// Only this many processes of a node write, because a page moves between nodes far more slowly than a lock.
const WRITERS: usize = 4;
/// The number of files that only this node uses.
const OWN_FILES: usize = 5;
/// The ledger has a count for each node id below this.
const NODES: usize = 8;

pub fn run(processes: usize, node: usize, directory: &Path) -> io::Result<()> {
    let grants = sys::counters(processes)?;
    let [stop, entries] = sys::counters(2)? else { unreachable!() };
    let (ledger, shared) = (open(directory.join("ledger"))?, open(directory.join("shared"))?);
    let own = (0..OWN_FILES).map(|number| open(directory.join(format!("own-{node}-{number}"))));
    let own = own.collect::<io::Result<Vec<_>>>()?;
    // Busy children would slow down the start of the others, so each waits for a byte from this pipe.
    let (mut gate, mut opener) = io::pipe()?;
    for (index, grants) in grants.iter().enumerate() {
        // Those that do not wait have other bytes than those that do, whose queues would starve them.
        let (file, command, byte) = match index % 4 {
            _ if index < WRITERS => (&ledger, F_SETLKW, 0),
            0 => (&shared, F_SETLKW, index - index % 16),
            1 => (&shared, F_SETLK, index),
            2 => (&own[index / 16 % OWN_FILES], F_SETLKW, index - index % 16),
            _ => (&own[index / 16 % OWN_FILES], F_SETLK, index),
        };
        sys::fork(|| {
            io::Read::read_exact(&mut gate, &mut [0])?;
            while stop.load(SeqCst) == 0 {
                if sys::fcntl(file, command, F_WRLCK, byte)? {
                    if index < WRITERS {
                        enter(file, node, entries)?;
                    }
                    sys::fcntl(file, F_SETLK, F_UNLCK, byte)?;
                    grants.fetch_add(1, SeqCst);
                }
            }
            Ok(())
        })?;
    }
    io::Write::write_all(&mut opener, &vec![0; processes])?;
    for line in io::stdin().lines() {
        let Ok(seconds) = line?.parse() else { break };
        watch(grants, seconds)?;
    }
    stop.store(1, SeqCst);
    join(processes)?;
    println!("ok: {} locks, {} of them around a write", sum(grants), entries.load(SeqCst));
    Ok(())
}

/// Adds one to this node's count, and writes the counts of all nodes back. Of two holders at a time, one overwrites the
/// entry of the other, whose node then finds fewer entries than it has made.
fn enter(ledger: &File, node: usize, entries: &AtomicU64) -> io::Result<()> {
    let mut counts = [[0; 8]; NODES];
    // A new ledger is empty, which reads as zeros here.
    ledger.read_at(counts.as_flattened_mut(), 0)?;
    let (found, made) = (u64::from_le_bytes(counts[node]), entries.fetch_add(1, SeqCst));
    if found != made {
        return Err(io::Error::other(format!("two holders: the ledger has {found} of this node's {made} entries")));
    }
    counts[node] = (made + 1).to_le_bytes();
    ledger.write_all_at(counts.as_flattened(), 0)
}

fn watch(grants: &[AtomicU64], seconds: u64) -> io::Result<()> {
    let (begun, before) = (Instant::now(), sum(grants));
    until(|| begun.elapsed().as_secs() >= seconds)?;
    let (watched, marks) = (Instant::now(), grants.iter().map(|count| count.load(SeqCst)).collect::<Vec<_>>());
    until(|| grants.iter().zip(&marks).all(|(count, mark)| count.load(SeqCst) > *mark))?;
    let rate = (sum(grants) - before) as f64 / begun.elapsed().as_secs_f64();
    println!("ok: {rate:.0} locks a second; every process got one within {:.1?}", watched.elapsed());
    Ok(())
}
