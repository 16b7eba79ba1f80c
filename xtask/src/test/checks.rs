//! The tests that need no cluster of the lab, the cheap ones first.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use fs_err as fs;

use super::results::{self, Count};
use super::skips::Skips;
use crate::build::{self, BINARY_BYTES_MAX};
use crate::package::{deb, rpm};
use crate::{apt, paths, process, release};

/// Simulated clusters for each commit: a minute or two on two cores.
const SEEDS: &str = "200";
const POLICY_SEEDS: &str = "60";
/// Each commit plays one of this many shares of the core's mutants. `--full` plays them all.
const MUTANT_SHARES: u64 = 8;
/// Models of some seconds; `cargo xtask model` explores them all, and brings the counterexamples back.
const MODELS: [&str; 12] = [
    "growth: 2",
    "2 + q, 1 crash",
    "3 of votes 2 1 1",
    "2 + q, two data disks",
    "one LUN: 2, a joiner",
    "survivor down",
    "queue: 2,",
    "queue: 3, LIO, a key returns",
    "earlier key: 2, blackout",
    "earlier key: 2, it returns",
    "locks:",
    "service:",
];

/// A test, or a program with many.
pub struct Check {
    pub name: &'static str,
    pub kind: Kind,
    /// Gets whether `--full` was given.
    pub run: fn(bool) -> Result<Count>,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Kind {
    Plain,
    /// It only computes, so it can use the processor time that the others leave.
    Computes,
    /// Only `--full` runs it.
    Full,
}

const fn check(name: &'static str, kind: Kind, run: fn(bool) -> Result<Count>) -> Check {
    Check { name, kind, run }
}

pub const CHECKS: &[Check] = &[
    check("packages", Kind::Plain, packages),
    check("format", Kind::Plain, |_| cargo(&["fmt", "--all", "--check"])),
    check("lint", Kind::Plain, lint),
    check("no_std", Kind::Plain, no_std),
    check("unit", Kind::Plain, unit),
    check("binary", Kind::Plain, binary),
    check("package-lint", Kind::Plain, |_| deb::lint().and(rpm::lint()).map(|()| Count::ONE)),
    check("page", Kind::Plain, |_| apt::ensure_for_page().and_then(|()| this(&["page"]))),
    check("alerts", Kind::Plain, alerts),
    check("sim::tests", Kind::Computes, |_| cargo_test(&build::SIMULATORS)),
    check("sim::seeds", Kind::Computes, |_| this(&["sim", "--seeds", SEEDS, "--from", &first_seed().to_string()])),
    check("explore", Kind::Computes, |_| this(&["explore", "--singles"])),
    check("mutants", Kind::Computes, mutants),
    check("policy", Kind::Computes, |_| this(&["sim", "--random-policy", "--seeds", POLICY_SEEDS])),
    check("model", Kind::Computes, model),
    check("rustdoc", Kind::Full, rustdoc),
    check("book", Kind::Full, |_| installed("mdbook", "0.5.2", &["build"])),
    // The advisories change without a commit, and need the internet. The workflow asks for them every night.
    check("deny", Kind::Full, |_| {
        installed("cargo-deny", "0.19.0", &["--locked", "--workspace", "check", "bans", "licenses", "sources"])
    }),
    check("release", Kind::Full, |_| release::compare_two_builds().map(|()| Count::ONE)),
    check("fuzz", Kind::Full, |_| this(&["fuzz", "--seconds", "10"])),
    check("bench", Kind::Full, bench),
];

fn packages(_: bool) -> Result<Count> {
    // For any other user, each test names what it lacks.
    if process::is_root() {
        apt::ensure_for_tests()?;
    }
    Ok(Count::NONE)
}

fn lint(_: bool) -> Result<Count> {
    cargo(&["clippy", "--quiet", "--workspace", "--all-targets", "--", "--deny", "warnings"])
}

/// The library without its default feature is `no_std`. Its own sources cannot bring std or alloc back unseen
/// (tests/it/repo/layers.rs reads them for that); what it depends on could, by a feature.
fn no_std(_: bool) -> Result<Count> {
    let library = ["--package", "quorate", "--no-default-features"];
    cargo(&[&["check", "--quiet", "--lib"], &library[..]].concat())?;
    let mut tree = build::cargo(&["tree", "--prefix", "none", "--edges", "normal,no-proc-macro,features"]);
    let tree = process::output(tree.args(library))?;
    let tree = String::from_utf8_lossy(&tree);
    let heavy: Vec<&str> =
        tree.lines().filter(|line| line.contains("feature \"std\"") || line.contains("feature \"alloc\"")).collect();
    ensure!(heavy.is_empty(), "a dependency of the core has a feature that wants a heap: {}", heavy.join(", "));
    Ok(Count::ONE)
}

/// The simulators' own tests run faster with their optimisation, and are built with what they test.
fn unit(_: bool) -> Result<Count> {
    cargo_test(&["--workspace", "--exclude", "quorate-sim", "--exclude", "quorate-model"])
}

fn binary(_: bool) -> Result<Count> {
    let bytes = fs::metadata(build::binary()?)?.len();
    println!("{bytes} bytes, at most {BINARY_BYTES_MAX}");
    ensure!(bytes <= BINARY_BYTES_MAX, "the static binary has {bytes} bytes, above {BINARY_BYTES_MAX}");
    Ok(Count::ONE)
}

/// The rules for Prometheus that the package ships.
fn alerts(_: bool) -> Result<Count> {
    // Unpacked, because installing the package would start a server.
    let promtool = apt::unpack("prometheus", &["prometheus"])?.join("usr/bin/promtool");
    let tests = paths::workspace().join("tests/data/tables/alerts.yml");
    process::run(Command::new(promtool).args(["test", "rules"]).arg(tests)).map(|()| Count::ONE)
}

fn rustdoc(_: bool) -> Result<Count> {
    let mut doc = build::cargo(&["doc", "--quiet", "--workspace", "--lib", "--no-deps", "--document-private-items"]);
    process::run(doc.env("RUSTDOCFLAGS", "--deny warnings")).map(|()| Count::ONE)
}

/// Runs a program from crates.io. If the machine lacks it, this version is built in the lab's cache.
fn installed(name: &str, version: &str, args: &[&str]) -> Result<Count> {
    let mut program = std::path::PathBuf::from(name);
    if process::output(Command::new(name).arg("--version")).is_err() {
        let root = paths::cache()?.join("cargo");
        process::run(build::cargo(&["install", "--locked", name, "--version", version, "--root"]).arg(&root))?;
        program = root.join("bin").join(name);
    }
    process::run(Command::new(program).args(args).current_dir(paths::workspace())).map(|()| Count::ONE)
}

/// Made of the commit, so that each one is tried with seeds of its own, and the same ones whenever it is tried again. 1
/// without git.
fn first_seed() -> u64 {
    results::commit().and_then(|commit| u64::from_str_radix(&commit, 16).ok()).unwrap_or(1)
}

fn mutants(full: bool) -> Result<Count> {
    let shares = if full { 1 } else { MUTANT_SHARES };
    this(&["sim", "--mutants", "--share", &format!("{}/{shares}", first_seed() % shares)])
}

fn model(full: bool) -> Result<Count> {
    if full {
        return this(&["model"]);
    }
    MODELS.iter().map(|name| this(&["model", "--models", name])).sum()
}

/// Shows that the measurements work. Their figures are too few for a verdict.
fn bench(_: bool) -> Result<Count> {
    apt::ensure_for_bench()?;
    let runs: [&[&str]; 3] = [
        &["bench", "compare", "--only", "failover", "--rounds", "1"],
        &["bench", "latency", "--seconds", "2"],
        &["bench", "size", "--quick"],
    ];
    runs.into_iter().map(this).sum()
}

fn cargo(args: &[&str]) -> Result<Count> {
    process::run(&mut build::cargo(args)).map(|()| Count::ONE)
}

/// A subcommand as a user calls it, in a process of its own.
fn this(args: &[&str]) -> Result<Count> {
    process::run(Command::new(std::env::current_exe()?).args(args)).map(|()| Count::ONE)
}

/// Runs `cargo test`, and adds up the summaries of its programs. The stable libtest has no other form of them.
fn cargo_test(args: &[&str]) -> Result<Count> {
    let mut command = build::cargo(&["test", "--quiet", "--no-fail-fast"]);
    let skips = Skips::of(&mut command)?;
    let mut child = command.args(args).stdout(Stdio::piped()).spawn().context("cannot start cargo")?;
    let lines = BufReader::new(child.stdout.take().context("no pipe from cargo")?).lines().map_while(Result::ok);
    let mut count: Count = lines.inspect(|line| println!("{line}")).filter_map(|line| summary(&line)).sum();
    let status = child.wait()?;
    ensure!(status.success() || count.failed > 0, "failed with {status}: {}", process::line(&command));
    ensure!(count != Count::NONE, "no test has run: {}", process::line(&command));
    // libtest has counted them as passed.
    let skipped = skips.reasons()?;
    count.passed = count.passed.saturating_sub(skipped.len());
    count.skipped.extend(skipped);
    Ok(count)
}

fn summary(line: &str) -> Option<Count> {
    let fields: Vec<&str> = line.strip_prefix("test result: ")?.split(' ').collect();
    let [_, passed, "passed;", failed, "failed;", ignored, "ignored;", ..] = fields[..] else { return None };
    let skipped = vec!["marked as ignored".into(); ignored.parse().ok()?];
    Some(Count { passed: passed.parse().ok()?, failed: failed.parse().ok()?, skipped })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_of_libtest_is_read() {
        let line = "test result: FAILED. 12 passed; 3 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.01s";
        assert_eq!(summary(line).unwrap().to_string(), "12 passed, 3 failed, 1 skipped");
        assert_eq!(summary("test result_is_ok ... ok"), None);
    }
}
