//! `cargo xtask bench split`: repeats the split that qdiskd could not decide. Five agents run with default timing, and
//! all parts of the split network reach the quorum disk and the data disk. Exactly one part may survive.

pub mod draw;
mod report;
mod round;

use anyhow::{Result, bail, ensure};
use argh::FromArgs;
use xtask::build;

use crate::local::{Cluster, Options};
use draw::{Dice, Kind};
use report::Report;
use round::{ALL, TIMEOUT};

/// The budget from the split to the active view of the surviving side.
const ACTIVATION_MS_MAX: u64 = 2500;
/// The default number of rounds.
const ROUNDS: u32 = 100;
const ROUNDS_OF_BENCH: u32 = 20;

/// Split five agents on this machine repeatedly, while all of them reach the quorum disk. Exactly one side must survive
/// each time.
#[derive(FromArgs)]
#[argh(subcommand, name = "split")]
pub struct Split {
    /// number of splits (default: 100; with --bench 20)
    #[argh(option)]
    rounds: Option<u32>,
    /// use only this kind of split: 2-3, 1-4, 2-2-1 or coordinator (isolated alone); default: all four in turn
    #[argh(option)]
    kind: Option<Kind>,
    /// random seed that selects the nodes of each side (default: a new one each time)
    #[argh(option)]
    seed: Option<u64>,
    /// compare the time from the split to the active view with its budget
    #[argh(switch)]
    bench: bool,
    /// print a JSON object to standard output at the end, and the progress to standard error
    #[argh(switch)]
    json: bool,
}

impl Split {
    /// This many splits of all kinds, without a budget.
    pub fn of_rounds(rounds: u32) -> Self {
        Self { rounds: Some(rounds), kind: None, seed: None, bench: false, json: false }
    }

    pub fn run(self) -> Result<()> {
        let rounds = self.rounds.unwrap_or(if self.bench { ROUNDS_OF_BENCH } else { ROUNDS });
        ensure!(rounds > 0, "--rounds must be at least 1");
        let seed = self.seed.unwrap_or_else(any_seed);
        let binary = build::local()?;
        let options = Options { binary: &binary, workload: true, timeout: TIMEOUT };
        let mut dice = Dice::new(seed);
        let mut report = Report::begin(seed, rounds, self.json);
        let mut running: Option<Cluster> = None;
        for number in 1..=rounds {
            let kind = self.kind.unwrap_or(Kind::ALL[(number as usize - 1) % Kind::ALL.len()]);
            let mut cluster = match running.take() {
                Some(cluster) => cluster,
                None => Cluster::prepare(ALL.len() as u8, &options)?,
            };
            let early = boots_cut_off(number) && !self.bench;
            match round::play(&mut cluster, kind, early, &mut dice, &mut report) {
                Ok(()) => running = Some(cluster),
                // After a failed round the cluster may be in any state, so the next round gets a new one.
                Err(error) => report.missed(&error, &cluster),
            }
        }
        if let Some(cluster) = running {
            cluster.remove_files()?;
        }
        let budget_ms = self.bench.then_some(ACTIVATION_MS_MAX);
        let late = report.close(budget_ms)?;
        match (report.misses(), late) {
            (0, 0) => Ok(()),
            (0, late) => bail!("{late} budgets are exceeded"),
            (misses, _) => bail!("{misses} of {rounds} rounds failed (seed {seed})"),
        }
    }
}

/// Whether the losers boot while the network is still split: in every other round, and also in every other round of
/// each kind. The benchmark skips this to save time.
fn boots_cut_off(number: u32) -> bool {
    (number + (number - 1) / Kind::ALL.len() as u32).is_multiple_of(2)
}

/// A seed from the clock. It is printed, and short enough to be typed.
fn any_seed() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    u64::from(now.subsec_micros())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn losers_of_every_kind_boot_during_and_after_the_split() {
        for kind in 1..=4 {
            assert_ne!(boots_cut_off(kind), boots_cut_off(kind + 4));
        }
        assert_eq!((1..=100).filter(|number| boots_cut_off(*number)).count(), 50);
    }
}
