//! Measures how fast processes lock and unlock, or test, a byte each.

use std::io::{self, Read};
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use libc::{F_GETLK, F_SETLKW, F_UNLCK, F_WRLCK};

use crate::{join, open, sum, sys, until};

const MEASURED: Duration = Duration::from_secs(2);

/// Prints the rounds per second, and the packets of this machine per round. A round is a lock with its unlock, or one
/// test. Byte 0 is left to a holder on another node.
pub fn run(only_test: bool, processes: usize, path: &str) -> io::Result<()> {
    let round: &[_] = if only_test { &[(F_GETLK, F_WRLCK)] } else { &[(F_SETLKW, F_WRLCK), (F_SETLKW, F_UNLCK)] };
    let (calls, stop) = (sys::counters(processes)?, &sys::counters(1)?[0]);
    let file = open(path)?;
    // Busy children would slow down the start of the others, so each waits for a byte from this pipe.
    let (mut gate, mut opener) = io::pipe()?;
    for (index, calls) in calls.iter().enumerate() {
        sys::fork(|| {
            gate.read_exact(&mut [0])?;
            while stop.load(SeqCst) == 0 {
                for &(command, kind) in round {
                    if !sys::fcntl(&file, command, kind, 1 + index)? {
                        return Err(io::Error::other("a free byte is said to be held"));
                    }
                    calls.fetch_add(1, SeqCst);
                }
            }
            Ok(())
        })?;
    }
    io::Write::write_all(&mut opener, &vec![0; processes])?;
    // The first call may have to find or move the owner of the file.
    until(|| calls.iter().all(|calls| calls.load(SeqCst) > 0))?;
    let (packets_before, calls_before, begun) = (packets()?, sum(calls), Instant::now());
    std::thread::sleep(MEASURED);
    let (calls_after, took, packets_after) = (sum(calls), begun.elapsed(), packets()?);
    stop.store(1, SeqCst);
    join(processes)?;
    let rounds = (calls_after - calls_before) as f64 / round.len() as f64;
    println!("{:.1} {:.3}", rounds / took.as_secs_f64(), (packets_after - packets_before) as f64 / rounds);
    Ok(())
}

/// The packets that the cards have received and sent, heartbeats included.
fn packets() -> io::Result<u64> {
    let table = std::fs::read_to_string("/proc/net/dev")?;
    let cards = table.lines().filter_map(|line| line.split_once(':')).filter(|(name, _)| name.trim() != "lo");
    let counts = cards.flat_map(|(_, columns)| columns.split_whitespace().skip(1).step_by(8));
    counts.map(|count| count.parse::<u64>().map_err(io::Error::other)).sum()
}
