//! The benchmark: clusters of quorate and of corosync on this machine, side by side, with the same faults.
//!
//! The *tolerated pause* is the longest pause of a node after which it is still a member. Fail-over times are
//! comparable only at an equal tolerated pause, so the benchmark both configures and measures it.

mod agent;
mod cluster;
mod contestant;
mod corosync;
mod log;
mod net;
mod node;
mod parts;
mod report;
mod sandbox;
mod timeline;
mod timing;

use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Result, ensure};
use argh::{FromArgValue, FromArgs};
use fs_err as fs;
use xtask::{apt, build, paths, process};

use self::contestant::{Contestant, Program};
use self::corosync::Corosync;
use self::report::Report;

/// Measure quorate beside corosync, and write a table and a timeline to target/bench. Needs root.
#[derive(FromArgs)]
#[argh(subcommand, name = "compare")]
pub struct Compare {
    /// leave corosync out; at the shortest times it takes most of a core
    #[argh(switch)]
    no_corosync: bool,
    /// the binary to measure (default: build the static one)
    #[argh(option)]
    binary: Option<PathBuf>,
    /// an earlier build, for a column of its own
    #[argh(option)]
    before: Option<PathBuf>,
    /// run only this part, may be repeated: failover, pause, start, scale, flaps
    #[argh(option)]
    only: Vec<Part>,
    /// samples for each row of failover, pause and start (default 10)
    #[argh(option, default = "10")]
    rounds: usize,
    /// a cluster size for scale, may be repeated (default 5, 16, 32 and 64)
    #[argh(option)]
    nodes: Vec<u8>,
    /// view changes at each cluster size (default 10)
    #[argh(option, default = "10")]
    view_rounds: usize,
    /// how long each cluster size is measured at rest (default 30, to include corosync's periodic traffic)
    #[argh(option, default = "30")]
    rest_seconds: u32,
    /// how long flaps are counted under load (default 1)
    #[argh(option, default = "1.0")]
    flap_minutes: f64,
    /// print all samples as JSON instead of the table
    #[argh(switch)]
    json: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, FromArgValue)]
enum Part {
    Failover,
    Pause,
    Start,
    Scale,
    Flaps,
}

impl Compare {
    /// Runs the subcommand.
    pub fn run(self) -> Result<()> {
        process::be_quiet();
        if let Some(contestants) = sandbox::enter()? {
            return self.measure(&contestants);
        }
        ensure!(self.rounds > 0 && self.rest_seconds > 0, "--rounds and --rest-seconds must be at least 1");
        ensure!(self.flap_minutes > 0.0, "--flap-minutes must be above 0");
        ensure!(self.nodes.iter().all(|nodes| (3..=64).contains(nodes)), "--nodes must be between 3 and 64");
        apt::ensure_for_bench()?;
        if self.includes(Part::Flaps) {
            apt::ensure_for_load()?;
        }
        sandbox::rerun(&self.contestants()?)
    }

    fn includes(&self, part: Part) -> bool {
        self.only.is_empty() || self.only.contains(&part)
    }

    fn contestants(&self) -> Result<Vec<Contestant>> {
        let binary = self.binary.as_ref().map_or_else(build::binary, |path| Ok(fs::canonicalize(path)?))?;
        let mut programs = vec![("quorate", Program::Quorate(binary))];
        if let Some(before) = &self.before {
            programs.push(("before", Program::Quorate(fs::canonicalize(before)?)));
        }
        match (!self.no_corosync).then(Corosync::unpack) {
            None => {}
            Some(Ok(corosync)) => programs.push((corosync::NAME, Program::Corosync(corosync))),
            Some(Err(error)) => eprintln!("corosync is unavailable: {error:#}"),
        }
        Ok(programs.into_iter().map(|(name, program)| Contestant { name: name.into(), program }).collect())
    }

    /// Runs the parts. A failed part does not discard the results of the others.
    fn measure(&self, contestants: &[Contestant]) -> Result<()> {
        if logs().exists() {
            fs::remove_dir_all(logs())?;
        }
        fs::create_dir_all(logs())?;
        let mut report = Report::new(contestants);
        let mut failed = Vec::new();
        let all = [Part::Failover, Part::Pause, Part::Start, Part::Scale, Part::Flaps];
        for part in all.into_iter().filter(|part| self.includes(*part)) {
            let (name, started) = (format!("{part:?}").to_lowercase(), Instant::now());
            let run = match part {
                Part::Failover => parts::failover::run,
                Part::Pause => parts::pause::run,
                Part::Start => parts::start::run,
                Part::Scale => parts::scale::run,
                Part::Flaps => parts::flaps::run,
            };
            match run(self, contestants, &mut report) {
                Ok(()) => eprintln!("{name}: done in {} s", started.elapsed().as_secs()),
                Err(error) => {
                    eprintln!("{name}: {error:#}");
                    report.note(format!("The part {name} failed; its rows are incomplete."));
                    failed.push(name);
                }
            }
            fs::write(results().join("table.md"), report.markdown())?;
            fs::write(results().join("samples.json"), report.json()?)?;
        }
        println!("{}", if self.json { report.json()? } else { report.text() });
        eprintln!("results and logs are in {}", results().display());
        ensure!(failed.is_empty(), "these parts failed: {}", failed.join(", "));
        Ok(())
    }
}

fn results() -> PathBuf {
    paths::target().join("bench")
}

fn logs() -> PathBuf {
    results().join("logs")
}
