//! Systematic exploration with the simulator: one or two deviations at every output of small clusters.

use anyhow::Result;
use argh::FromArgs;

use crate::{build, process};

/// Inject every possible fault at every protocol output of small clusters.
#[derive(FromArgs)]
#[argh(subcommand, name = "explore")]
pub struct Explore {
    /// explore only this world (default: all)
    #[argh(positional)]
    world: Option<String>,
    /// do one run with these deviations, e.g. 17:pause,45:lost
    #[argh(option)]
    place: Option<String>,
    /// print the full trace of that run
    #[argh(switch)]
    trace: bool,
    /// try single deviations only
    #[argh(switch)]
    singles: bool,
    /// try one pair of deviations in this many (default: set by each world)
    #[argh(option)]
    every: Option<u64>,
    /// override the world's seed
    #[argh(option)]
    seed: Option<u64>,
    /// number of threads (default: one per core)
    #[argh(option)]
    jobs: Option<u64>,
}

impl Explore {
    pub fn run(self) -> Result<()> {
        let mut command = build::simulator("quorate-sim")?;
        command.arg("--explore").args(self.world);
        if let Some(place) = self.place {
            command.args(["--place".to_string(), place]);
        }
        for (name, value) in [("--every", self.every), ("--seed", self.seed), ("--jobs", self.jobs)] {
            if let Some(value) = value {
                command.args([name.to_string(), value.to_string()]);
            }
        }
        for (name, on) in [("--trace", self.trace), ("--singles", self.singles)] {
            if on {
                command.arg(name);
            }
        }
        process::run(&mut command)
    }
}
