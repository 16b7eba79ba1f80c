//! The tests that need no cluster of the lab, the cheap ones first.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use fs_err as fs;

use super::Tier::{self, Always, OnRequest, Subject};
use super::results::{self, Count};
use super::scripts;
use super::skips::Skips;
use crate::build::{self, BINARY_BYTES_MAX};
use crate::package::{deb, rpm};
use crate::{apt, paths, process, release};

/// The simulator's tests that play random worlds. The others are directed scenarios, and tests of its own parts.
const RANDOM_WORLDS: [&str; 2] = ["coverage::", "plocks::"];
/// The one test of the fuzz targets that is a search.
const MUTATIONS: &str = "mutations_of_the_corpus";
/// Most unit tests that take time wait for processes, so more of them run at once than there are processors.
const UNIT_THREADS_MIN: usize = 8;

/// A test, or a program with many.
pub struct Check {
    pub name: &'static str,
    pub tier: Tier,
    /// It can use the processor time that the others leave.
    pub only_computes: bool,
    pub run: fn() -> Result<Count>,
}

const fn check(name: &'static str, tier: Tier, run: fn() -> Result<Count>) -> Check {
    Check { name, tier, only_computes: false, run }
}

const fn computation(name: &'static str, tier: Tier, run: fn() -> Result<Count>) -> Check {
    Check { name, tier, only_computes: true, run }
}

pub const CHECKS: &[Check] = &[
    check("packages", Always, packages),
    check("format", Always, || cargo(&["fmt", "--all", "--check"])),
    check("scripts", Always, scripts::lint),
    computation("lint", Always, lint),
    computation("no_std", Always, no_std),
    // Before the unit tests, some of which would build it while others measure times.
    check("binary", Always, binary),
    check("unit", Always, unit),
    check("package-lint", Always, || deb::lint().and(rpm::lint()).map(|()| Count::ONE)),
    check("page", Always, || apt::ensure_for_page().and_then(|()| this(&["page"]))),
    check("alerts", Always, alerts),
    computation("sim::directed", Always, || {
        optimised_tests("quorate-sim", RANDOM_WORLDS.map(|module| ["--skip", module]).as_flattened())
    }),
    computation("sim::smoke", Always, || this(&["sim", "--seeds", "100"])),
    computation("sim::kept", Subject, || optimised_tests("quorate-sim", &RANDOM_WORLDS)),
    computation("sim::seeds", Subject, || fresh_seeds(&["--seeds", "2000"])),
    computation("sim::commands", Subject, || fresh_seeds(&["--seeds", "500", "--accident", "command"])),
    computation("sim::links", Subject, || fresh_seeds(&["--seeds", "500", "--accident", "link"])),
    computation("sim::large", Subject, || fresh_seeds(&["--seeds", "20", "--large"])),
    computation("sim::original", Subject, || {
        process::run(&mut build::simulator("quorate-original")?).map(|()| Count::ONE)
    }),
    computation("explore", Subject, || this(&["explore", "--singles"])),
    computation("mutants", Subject, || this(&["sim", "--mutants"])),
    computation("policy", Subject, || this(&["sim", "--random-policy", "--seeds", "60"])),
    computation("model::tests", Subject, || optimised_tests("quorate-model", &[])),
    computation("model::all", Subject, || this(&["model"])),
    check("rustdoc", Subject, rustdoc),
    check("release", Subject, || release::compare_two_builds().map(|()| Count::ONE)),
    computation("fuzz::mutations", Subject, || optimised_tests("quorate-fuzz", &[MUTATIONS])),
    check("fuzz::guided", Subject, || this(&["fuzz", "--seconds", "10"])),
    check("bench", Subject, bench),
    check("book", OnRequest, books),
    // The advisories change without a commit, and need the internet. The workflow asks for them every night.
    check("deny", OnRequest, || {
        installed("cargo-deny", "0.19.0", &["--locked", "--workspace", "check", "bans", "licenses", "sources"])
    }),
];

fn packages() -> Result<Count> {
    // For any other user, each test names what it lacks.
    if process::is_root() {
        apt::ensure_for_tests()?;
    }
    Ok(Count::NONE)
}

fn lint() -> Result<Count> {
    // These two compile the sources of other packages a second time.
    let packages = ["--workspace", "--exclude=quorate-mutated", "--exclude=quorate-original"];
    cargo_apart(&[&["clippy", "--quiet", "--all-targets"], &packages[..], &["--", "--deny", "warnings"]].concat())
}

/// The library without its default feature is `no_std`. Its own sources cannot bring std or alloc back unseen
/// (tests/it/repo/layers.rs reads them for that); what it depends on could, by a feature.
fn no_std() -> Result<Count> {
    let library = ["--package", "quorate", "--no-default-features"];
    cargo_apart(&[&["check", "--quiet", "--lib"], &library[..]].concat())?;
    let mut tree = build::cargo(&["tree", "--prefix", "none", "--edges", "normal,no-proc-macro,features"]);
    let tree = process::output(tree.args(library))?;
    let tree = String::from_utf8_lossy(&tree);
    let heavy: Vec<&str> =
        tree.lines().filter(|line| line.contains("feature \"std\"") || line.contains("feature \"alloc\"")).collect();
    ensure!(heavy.is_empty(), "a dependency of the core has a feature that wants a heap: {}", heavy.join(", "));
    Ok(Count::ONE)
}

/// The simulators' own tests run faster with their optimisation, and are built with what they test.
fn unit() -> Result<Count> {
    let simulators = ["sim", "model", "mutated", "mutants", "original"].map(|name| format!("--exclude=quorate-{name}"));
    let threads = std::thread::available_parallelism()?.get().max(UNIT_THREADS_MIN).to_string();
    let simulators = simulators.each_ref().map(String::as_str);
    let run = |targets: &[&str]| {
        let options = ["--", "--skip", MUTATIONS, "--test-threads", &threads];
        cargo_test(&[&["--workspace"][..], &simulators, targets, &options].concat())
    };
    // The tests inside the libraries are not worth optimising, and share what xtask has built.
    [run(&["--profile=dev", "--lib", "--bins"]), run(&["--exclude=quorate-system", "--test=*"])].into_iter().sum()
}

fn optimised_tests(package: &str, filters: &[&str]) -> Result<Count> {
    cargo_test(&[&["--profile", "sim", "--package", package, "--"], filters].concat())
}

fn binary() -> Result<Count> {
    let bytes = fs::metadata(build::binary()?)?.len();
    println!("{bytes} bytes, at most {BINARY_BYTES_MAX}");
    ensure!(bytes <= BINARY_BYTES_MAX, "the static binary has {bytes} bytes, above {BINARY_BYTES_MAX}");
    Ok(Count::ONE)
}

/// The rules for Prometheus that the package ships.
fn alerts() -> Result<Count> {
    // Unpacked, because installing the package would start a server.
    let promtool = apt::unpack("prometheus", &["prometheus"])?.join("usr/bin/promtool");
    let tests = paths::workspace().join("tests/data/tables/alerts.yml");
    process::run(Command::new(promtool).args(["test", "rules"]).arg(tests)).map(|()| Count::ONE)
}

fn rustdoc() -> Result<Count> {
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

/// The admin's book comes first, because its build empties the directory that will contain the developer's book.
fn books() -> Result<Count> {
    installed("mdbook", "0.5.2", &["build"])?;
    installed("mdbook", "0.5.2", &["build", "docs/internals"])
}

/// The first seed is made of the commit, so that each commit is tried with seeds of its own, and with the same ones
/// whenever it is tried again. It is 1 without git.
fn fresh_seeds(options: &[&str]) -> Result<Count> {
    let first = results::commit().and_then(|commit| u64::from_str_radix(&commit, 16).ok()).unwrap_or(1);
    this(&[&["sim", "--from", &first.to_string()], options].concat())
}

/// Shows that the measurements work. Their figures are too few for a verdict.
fn bench() -> Result<Count> {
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

/// Runs cargo with a directory of its own, whose lock holds up no test that runs at the same time.
fn cargo_apart(args: &[&str]) -> Result<Count> {
    process::run(build::cargo(args).env("CARGO_TARGET_DIR", paths::target().join("lint"))).map(|()| Count::ONE)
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
