//! `cargo xtask demo`: the acceptance run on this machine, which needs only Rust and a C linker.

mod steps;
mod tell;

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use argh::FromArgs;
use quorate::scsi::target::Personality;

use crate::build;
use crate::loopback::{Cluster, Options};
use tell::Table;

/// The timeout of each condition, generous enough for a busy machine.
const PATIENCE: Duration = Duration::from_secs(30);

/// Demonstrate the complete failure behaviour on this machine: five agents on loopback, files as disks, EMULATED
/// reservations.
#[derive(FromArgs)]
#[argh(subcommand, name = "demo")]
pub struct Demo {
    /// keep disks, configurations and logs even if all steps succeed
    #[argh(switch)]
    keep: bool,
    /// platform whose disks are emulated: spc4 (default), lio, hyperv, azure or tgt
    #[argh(option, default = "Personality::default()")]
    personality: Personality,
}

impl Demo {
    pub fn run(self) -> Result<()> {
        println!("Building the agent (the first time takes a minute or two) ...");
        let binary = build::local()?;
        let started = Instant::now();
        let options = Options { binary: &binary, payload: true, patience: PATIENCE };
        let mut cluster = Cluster::prepare_on(self.personality, 5, &options)?;
        println!(
            "Five real agent processes on loopback UDP. The disks are files and their persistent reservations are"
        );
        println!(
            "EMULATED: nothing is actually fenced. A pause is SIGSTOP, a reset is exit code 86 and a new process."
        );
        println!("The data disk behaves like one of `{}` (docs/targets.md).", self.personality);
        println!("Files: {}", cluster.files().display());
        let mut table = Table::new(started);
        let done = steps::all(&mut cluster, &mut table);
        table.close();
        match done {
            Ok(()) if self.keep => println!("All steps succeeded. Files: {}", cluster.files().display()),
            Ok(()) => {
                cluster.remove_files()?;
                println!("All steps succeeded.");
            }
            Err(error) => {
                let words = cluster.log_tails();
                drop(cluster);
                eprintln!("{words}");
                return Err(error).context("the demo failed");
            }
        }
        Ok(())
    }
}
