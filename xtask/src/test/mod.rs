//! `cargo xtask test`: chooses tests, runs them, and counts their results.

mod checks;
mod results;
mod scripts;
pub mod skips;
pub mod subjects;
mod system;

use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use argh::FromArgs;
use fs_err as fs;

use self::checks::{CHECKS, Check};
pub use self::results::passes;
use self::results::{Count, Results, Start};
use self::skips::NeedsRoot;
use crate::process::{self, Process};
use crate::{git, paths};

/// The committed table of `--full`.
pub const RESULTS: &str = "tests/results.md";

/// When a test runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tier {
    /// For every commit: `cargo xtask test`.
    Always,
    /// With `--changed` if its subject has changed (see [`subjects`]), and with `--full`.
    Subject,
    /// Only by its name. No release waits for it.
    OnRequest,
}

/// Run the tests, go on after a failure, and close with a table. Installs the Debian packages that they need.
#[derive(FromArgs)]
#[argh(subcommand, name = "test")]
pub struct Test {
    /// only the tests with these names, or below them: unit, sim, vm, vm::gfs2, vm::gfs2::pause
    #[argh(positional)]
    names: Vec<String>,
    /// also the slow tests of all that differs from --since
    #[argh(switch)]
    changed: bool,
    /// with --changed: the commit to compare with (default: the upstream branch)
    #[argh(option)]
    since: Option<String>,
    /// all that a release needs, which takes hours; writes the table to target/lab/full.md
    #[argh(switch)]
    full: bool,
    /// with --full: leave out the tests that have passed, here or by tests/results.md, and whose subject has not
    /// changed since
    #[argh(switch)]
    resume: bool,
    /// print the names of the tests instead of running them
    #[argh(switch)]
    list: bool,
    /// add the results to this file, and print no table
    #[argh(option, hidden_help)]
    results: Option<PathBuf>,
}

impl Test {
    pub fn run(self) -> Result<()> {
        ensure!(self.full || !self.resume, "--resume needs --full");
        ensure!(self.changed || self.since.is_none(), "--since needs --changed");
        ensure!(!(self.changed && self.full), "give only one of --changed and --full");
        let (started, all) = (Instant::now(), self.all()?);
        let mut chosen = choose(&all, &self.names, self.full || self.changed)?;
        let tier = |test: &str| all.iter().find(|(name, _)| name == test).map_or(Tier::Always, |(_, tier)| *tier);
        if self.changed {
            let touched = self.touched()?;
            chosen.retain(|test| tier(test) == Tier::Always || touched.iter().any(|subject| subject.has_test(test)));
        }
        if self.list {
            chosen.iter().for_each(|name| println!("{name}"));
            return Ok(());
        }
        if let Some(path) = &self.results {
            return self.in_turn(&chosen.iter().collect::<Vec<_>>(), &Results(path.clone()));
        }
        fs::create_dir_all(paths::lab())?;
        // A choice of a test's cases must not pass for that test in a release.
        let is_kept = self.full && std::env::var_os("ONLY").is_none();
        let results = Results(paths::lab().join(if is_kept { "full.jsonl" } else { "test.jsonl" }));
        // A part of the full run adds to its results.
        if !self.resume && (!is_kept || self.names.is_empty()) {
            fs::write(&results.0, "")?;
        }
        if self.resume {
            results.adopt(&fs::read_to_string(paths::workspace().join(RESULTS))?)?;
        }
        let write_table = || match is_kept {
            true => Ok(fs::write(paths::lab().join("full.md"), results.table(&choose(&all, &[], true)?)?.0)?),
            false => anyhow::Ok(()),
        };
        // An interrupted run must not leave the table of an earlier one.
        write_table()?;
        let counts = |commit: &str, test: &str| subjects::is_valid(paths::workspace(), commit, test, tier(test));
        let passed = if self.resume { results.passed(counts)? } else { Vec::new() };
        let ran = self.side_by_side(still_due(&chosen, &passed), &results);
        write_table().and(ran)?;
        let (table, count) = results.table(&chosen)?;
        println!("\n{table}\n{} s\n{count}", started.elapsed().as_secs());
        count.verdict(process::is_root())
    }

    /// The subjects that `--changed` runs.
    fn touched(&self) -> Result<Vec<&'static subjects::Subject>> {
        let since = self.since.as_deref().unwrap_or("@{upstream}");
        let files = git::changed_since(paths::workspace(), since)
            .with_context(|| format!("cannot compare with {since}; name a commit with --since"))?;
        let touched: Vec<_> = subjects::touched(&files).collect();
        let names: Vec<&str> = touched.iter().map(|subject| subject.name).collect();
        eprintln!("{} files differ from {since}; their subjects: [{}]", files.len(), names.join(", "));
        Ok(touched)
    }

    /// The known tests. Listing those on clusters means compiling them, which is left out if nobody asks for one.
    fn all(&self) -> Result<Vec<(String, Tier)>> {
        let mut all: Vec<_> = without_clusters().collect();
        if self.full || self.names.is_empty() || choose(&all, &self.names, true).is_err() {
            eprintln!("compiling the scenarios");
            all.extend(system::list()?);
        }
        Ok(all)
    }

    /// Clusters wait most of the time. Lint and the simulators use that time, in a second process that gets the
    /// processors only while they would be idle.
    fn side_by_side(&self, names: Vec<&String>, results: &Results) -> Result<()> {
        let computes = |name: &&String| check(name).is_some_and(|check| check.only_computes);
        let (beside, others): (Vec<&String>, Vec<&String>) = names.iter().copied().partition(computes);
        if beside.is_empty() || others.is_empty() {
            return self.in_turn(&names, results);
        }
        let (log, mut command) = (paths::lab().join("beside.log"), Command::new("chrt"));
        command.args(["--idle", "0"]).arg(std::env::current_exe()?).args(["test", "--results"]).arg(&results.0);
        let mut second = Process::start("simulators", command.args(beside), &log)?;
        self.in_turn(&others, results)?;
        println!("\n== waiting for lint and the simulators, whose output is in {}", log.display());
        second.wait_and_show()
    }

    fn in_turn(&self, names: &[&String], results: &Results) -> Result<()> {
        let is_together = |a: &&String, b: &&String| system::scenario(a) == system::scenario(b);
        let groups: Vec<&[&String]> = names.chunk_by(is_together).collect();
        for (number, group) in (1..).zip(&groups) {
            let (name, start) = (system::scenario(group[0]), Start::now());
            println!("\n== {number} of {}: {name}", groups.len());
            let Some(check) = check(name) else {
                system::run(group, results, &start)?;
                continue;
            };
            let count = (check.run)().or_else(|error| error.downcast::<NeedsRoot>().map(|why| Count::skip(&why)));
            let count = count.inspect_err(|error| println!("== {name} FAILED: {error:#}"));
            results.add(name, count, &start)?;
        }
        Ok(())
    }
}

/// The tests that need no cluster of the lab.
pub fn without_clusters() -> impl Iterator<Item = (String, Tier)> {
    CHECKS.iter().map(|check| (check.name.to_owned(), check.tier))
}

/// All tests of `--full`.
pub fn gates() -> Result<Vec<(String, Tier)>> {
    Ok(without_clusters().chain(system::list()?).filter(|(_, tier)| *tier != Tier::OnRequest).collect())
}

/// The tests of all scenarios in which one has not passed. The checks at the end of a scenario are about all its
/// trials, and a failed trial hides their result.
fn still_due<'a>(chosen: &'a [String], passed: &[String]) -> Vec<&'a String> {
    let scenarios = chosen.chunk_by(|a, b| system::scenario(a) == system::scenario(b));
    scenarios.filter(|tests| !tests.iter().all(|test| passed.contains(test))).flatten().collect()
}

fn check(name: &str) -> Option<&'static Check> {
    CHECKS.iter().find(|check| check.name == name)
}

/// The tests that these names select, in their usual order. A name selects tests of a later tier only if it
/// has none of the wanted ones.
fn choose(all: &[(String, Tier)], names: &[String], full: bool) -> Result<Vec<String>> {
    let mut chosen = Vec::new();
    for name in names.iter().map(Some).chain(names.is_empty().then_some(None)) {
        let is_below = |test: &str| name.is_none_or(|name| format!("{test}::").starts_with(&format!("{name}::")));
        let below: Vec<_> = all.iter().filter(|(test, _)| is_below(test)).collect();
        ensure!(
            !below.is_empty(),
            "there is no test `{}`; --full --list has their names",
            name.map_or("", |name| name)
        );
        let wanted = if full { Tier::Subject } else { Tier::Always };
        let last = below.iter().map(|(_, tier)| *tier).min().map_or(wanted, |first| first.max(wanted));
        chosen.extend(below.into_iter().filter(|(_, tier)| *tier <= last));
    }
    Ok(all.iter().filter(|test| chosen.contains(test)).map(|(test, _)| test.clone()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scenario_is_resumed_with_all_its_trials() {
        let chosen = ["unit", "vm::gfs2::cut", "vm::gfs2::kill", "vm::qdisk::deaf"].map(String::from);
        let passed = ["unit", "vm::gfs2::kill", "vm::qdisk::deaf"].map(String::from);
        assert_eq!(still_due(&chosen, &passed), ["vm::gfs2::cut", "vm::gfs2::kill"]);
    }

    #[test]
    fn a_name_selects_slow_tests_only_if_it_has_no_others() {
        let all = [
            ("unit", Tier::Always),
            ("book", Tier::OnRequest),
            ("vm::five", Tier::Always),
            ("vm::gfs2-short", Tier::Always),
            ("vm::gfs2::cut", Tier::Subject),
        ];
        let all = all.map(|(name, tier)| (name.to_owned(), tier));
        let chosen = |names: &str, full| {
            let names: Vec<String> = names.split_whitespace().map(String::from).collect();
            choose(&all, &names, full).map_or("refused".into(), |chosen| chosen.join(" "))
        };
        assert_eq!(chosen("", false), "unit vm::five vm::gfs2-short");
        assert_eq!(chosen("", true), "unit vm::five vm::gfs2-short vm::gfs2::cut");
        assert_eq!(chosen("book", false), "book");
        assert_eq!(chosen("vm", false), "vm::five vm::gfs2-short");
        assert_eq!(chosen("vm", true), "vm::five vm::gfs2-short vm::gfs2::cut");
        assert_eq!(chosen("vm::gfs2 unit", false), "unit vm::gfs2::cut");
        assert_eq!(chosen("unit vm::fiv", false), "refused");
    }
}
