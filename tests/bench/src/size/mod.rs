//! `cargo xtask bench size`: measures the budgets and compares them with their limits.

mod measure;

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail};
use argh::FromArgs;
use fs_err as fs;
use quorate_lab::budget::{Rows, median};
use quorate_lab::local::{Cluster, Options};
use xtask::build;
use xtask::build::BINARY_BYTES_MAX;

/// The CPU load of an idle node, in percent of a core.
const CPU_PERCENT_MAX: f64 = 0.5;
/// The time from a pause of the reservation holder to the active view without its key.
const ACTIVATION_MS_MAX: f64 = 1600.0;
/// The resident memory of an agent in a cluster of five. The limit in the VMs is 1 MiB lower, but the kernel of this
/// machine may map nearly all of the binary, whether its pages are used or not.
const RESIDENT_MIB_MAX: f64 = 8.0;
const MIB: f64 = 1024.0 * 1024.0;
/// The timeout of each condition.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Measure binary size, memory, idle CPU load and time to activation. Fails if a budget is exceeded.
#[derive(FromArgs)]
#[argh(subcommand, name = "size")]
pub struct Size {
    /// use a tenth of the idle time and three pauses instead of ten; checks that the measurement works, but is too
    /// short for a verdict
    #[argh(switch)]
    quick: bool,
    /// measure the binary only
    #[argh(switch)]
    binary: bool,
}

impl Size {
    pub fn run(self) -> Result<()> {
        let binary = build::guest().and(build::binary())?;
        let mut rows = Rows::default();
        rows.at_most(
            "stripped static binary, MiB",
            fs::metadata(&binary)?.len() as f64 / MIB,
            BINARY_BYTES_MAX as f64 / MIB,
        );
        if !self.binary {
            let (idle, pauses) = if self.quick { (3, 3) } else { (30, 10) };
            self.memory_and_cpu(&binary, Duration::from_secs(idle), &mut rows)?;
            self.activation(&binary, pauses, &mut rows)?;
        }
        if rows.missed > 0 {
            bail!("{} budgets are exceeded", rows.missed);
        }
        Ok(())
    }

    fn memory_and_cpu(&self, binary: &Path, idle: Duration, rows: &mut Rows) -> Result<()> {
        let options = Options { binary, workload: false, timeout: TIMEOUT };
        let mut cluster = Cluster::prepare(5, &options)?;
        let seen = measure::idle(&mut cluster, idle)?;
        rows.at_most("resident, worst of five agents, MiB", seen.resident as f64 / MIB, RESIDENT_MIB_MAX);
        rows.at_most("  growth while idle, bytes", seen.resident_growth as f64, 0.0);
        rows.at_most("arena, peak use, KiB", seen.high_water as f64 / 1024.0, seen.arena as f64 / 1024.0);
        rows.at_most("  growth while idle, bytes", seen.used_growth as f64, 0.0);
        rows.at_most(&format!("idle CPU over {} s, worst node, %", idle.as_secs()), seen.cpu_percent, CPU_PERCENT_MAX);
        cluster.remove_files()
    }

    fn activation(&self, binary: &Path, pauses: u32, rows: &mut Rows) -> Result<()> {
        let options = Options { binary, workload: true, timeout: TIMEOUT };
        let mut cluster = Cluster::prepare(5, &options)?;
        match measure::activations(&mut cluster, pauses) {
            Ok(all) => {
                let name = format!("holder paused to active, median of {pauses}, ms");
                rows.at_most(&name, median(&all), ACTIVATION_MS_MAX);
                println!("  all values, ms: {all:?}");
                cluster.remove_files()
            }
            Err(error) => {
                eprintln!("{}", cluster.log_tails());
                Err(error)
            }
        }
    }
}
