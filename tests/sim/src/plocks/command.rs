//! The command line of `cargo xtask sim --plocks`.

use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Instant;

use argh::FromArgs;

use super::dense;
use super::ledger::Totals;
use crate::check::Violation;
use crate::panic_text;
use crate::print::{note, print_line};

/// Simulate POSIX locks under synthetic views and check their invariants.
#[derive(FromArgs)]
struct Arguments {
    /// number of seeds to run (default 200)
    #[argh(option, default = "200")]
    seeds: u64,
    /// first seed (default 1)
    #[argh(option, default = "1")]
    from: u64,
    /// run only this seed, and print its trace
    #[argh(option)]
    seed: Option<u64>,
}

/// The run ends after this many seeds have failed.
const FAILURES_MAX: usize = 10;

/// Runs a command line. `name` is the command as the user typed it.
pub fn command(name: &str, args: &[&str]) -> ExitCode {
    let Arguments { seeds, from, seed } = match Arguments::from_args(&[name], args) {
        Ok(arguments) => arguments,
        Err(exit) => {
            note(format_args!("{}", exit.output.trim_end()));
            return if exit.status.is_ok() { ExitCode::SUCCESS } else { ExitCode::from(2) };
        }
    };
    let (begun, traces) = (Instant::now(), seed.is_some());
    let left = Mutex::new(seed.map_or(from..from + seeds, |seed| seed..seed + 1));
    let sums = Mutex::new((0, Vec::new(), Totals::new()));
    let next = || left.lock().expect("no thread died").next();
    let work = || {
        while let Some(seed) = next() {
            let (violation, totals) = std::panic::catch_unwind(|| dense::run(seed, traces)).unwrap_or_else(|panic| {
                (Some(Violation { checker: "assert", at: 0, text: panic_text(panic.as_ref()) }), Totals::new())
            });
            let (runs, failed, sums) = &mut *sums.lock().expect("no thread died");
            *runs += 1;
            totals.into_iter().for_each(|(what, times)| *sums.entry(what).or_default() += times);
            if let Some(Violation { checker, at, text }) = violation {
                let at_ms = at / 1_000;
                print_line(format_args!("{checker} violated at {at_ms} ms: {text}\n    replay: {name} --seed {seed}"));
                failed.push(seed);
            }
            if failed.len() >= FAILURES_MAX {
                return;
            }
        }
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| (0..cores).for_each(|_| _ = scope.spawn(work)));
    let (runs, failed, totals) = sums.into_inner().expect("no thread died");
    let took_s = begun.elapsed().as_secs_f64();
    print_line(format_args!("{runs} seeds in {took_s:.1} s, {} failed {failed:?}", failed.len()));
    totals.iter().for_each(|(what, times)| print_line(format_args!("{times:>12} {what}")));
    if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
