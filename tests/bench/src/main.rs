//! `cargo xtask bench`: measurements. They are no tests, because their figures depend on the machine.

mod changes;
mod compare;
mod guards;
mod latency;
mod locks;
mod size;
mod spread;

use std::process::ExitCode;

use argh::FromArgs;
use quorate_lab::splits;
use xtask::process;

/// Measure agents on this machine, alone or beside corosync.
#[derive(FromArgs)]
struct Bench {
    #[argh(subcommand)]
    command: Command,
}

#[derive(FromArgs)]
#[argh(subcommand)]
enum Command {
    Changes(changes::Changes),
    Compare(compare::Compare),
    Guards(guards::Guards),
    Latency(latency::Latency),
    Locks(locks::Locks),
    Size(size::Size),
    Split(splits::Split),
}

fn main() -> ExitCode {
    process::exit_code(match argh::from_env::<Bench>().command {
        Command::Changes(changes) => changes.run(),
        Command::Compare(compare) => compare.run(),
        Command::Guards(guards) => guards.run(),
        Command::Latency(latency) => latency.run(),
        Command::Locks(locks) => locks.run(),
        Command::Size(size) => size.run(),
        Command::Split(split) => split.run(),
    })
}
