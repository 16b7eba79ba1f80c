//! Scenarios with emulated agents on this machine. They need neither root nor VMs.

pub mod apply;
pub mod play;
pub mod releases;
pub mod rivals;
mod stage;

#[cfg(test)]
mod by_hand;
#[cfg(test)]
mod clusters;
#[cfg(test)]
mod two_disks;

use anyhow::Result;
use quorate_lab::splits::Split;
use xtask::{build, process};

/// The acceptance run as `cargo xtask demo` shows it, with the binary that ships.
pub fn acceptance() -> Result<()> {
    process::run(build::lab_program("quorate-lab")?.args(["demo", "--release"]))
}

/// Splits of five agents, of each kind in turn.
pub fn splits(rounds: u32) -> Result<()> {
    Split::of_rounds(rounds).run()
}
