//! Lists and runs the tests on clusters, which are in tests/system.

use std::process::Command;

use anyhow::{Result, anyhow};
use fs_err as fs;
use serde::Deserialize;

use super::Tier;
use super::results::{Count, Results, Start};
use super::skips::Skips;
use crate::{build, paths, process};

/// The time after which a scenario is taken for hung.
const TIMEOUT: &str = "120m";

/// A line of the log of libtest-mimic.
#[derive(Deserialize)]
struct Event {
    name: Option<String>,
    event: String,
    stdout: Option<String>,
}

fn program() -> Command {
    build::cargo(&["test", "--quiet", "--profile=dev", "--package", "quorate-system", "--test", "system", "--"])
}

/// All tests, each with its tier.
pub fn list() -> Result<Vec<(String, Tier)>> {
    let names = |args: &[&str]| -> Result<Vec<String>> {
        let listing = String::from_utf8(process::output(program().arg("--list").args(args))?)?;
        Ok(listing.lines().filter_map(|line| line.strip_suffix(": test")).map(String::from).collect())
    };
    let ignored = names(&["--ignored"])?;
    let tier = |name: &String| if ignored.contains(name) { Tier::Subject } else { Tier::Always };
    Ok(names(&[])?.into_iter().map(|name| (name.clone(), tier(&name))).collect())
}

/// The scenario of a test: `vm::gfs2` for `vm::gfs2::pause`.
pub fn scenario(test: &str) -> &str {
    test.match_indices("::").nth(1).map_or(test, |(at, _)| &test[..at])
}

/// Runs tests of one scenario in one process, so that they share a boot, and records their results.
pub fn run(tests: &[&String], results: &Results, start: &Start) -> Result<()> {
    let (log, cargo, mut command) = (tempfile::NamedTempFile::new()?, program(), Command::new("setpriv"));
    // `timeout` starts a process group of its own, which Ctrl-C does not reach. It passes this signal on to the group.
    command.args(["--pdeathsig", "TERM", "timeout", TIMEOUT]);
    command.current_dir(paths::workspace()).arg(cargo.get_program()).args(cargo.get_args());
    command.args(["--include-ignored", "--exact", "--format", "json", "--logfile"]).arg(log.path());
    // libtest-mimic takes one name to run, but any number of names to skip.
    for (other, _) in list()?.iter().filter(|(name, _)| !tests.contains(&name)) {
        command.args(["--skip", other]);
    }
    // The log decides: a test without a good result in it has failed.
    let skips = Skips::of(&mut command)?;
    let status = command.status()?;
    let reasons = skips.reasons()?;
    let log = fs::read_to_string(log.path())?;
    let events: Vec<Event> = log.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    for test in tests {
        let outcome = match events.iter().rfind(|event| event.name.as_ref() == Some(test)) {
            Some(Event { event, .. }) if event == "ok" => Ok(Count::ONE),
            // The skip of one trial must not hide the failure of another.
            Some(Event { stdout: Some(why), .. }) if let Some(reason) = reasons.iter().find(|it| why.contains(*it)) => {
                Ok(Count::skip(reason))
            }
            Some(Event { stdout: Some(why), .. }) => Err(anyhow!("{}", why.trim_end())),
            _ => Err(anyhow!("no result; {status}")),
        };
        results.add(test, outcome.inspect_err(|error| println!("== {test} FAILED: {error}")), start)?;
    }
    Ok(())
}
