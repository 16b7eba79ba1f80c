//! Every test of the project, the cheap ones first.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use argh::FromArgs;
use fs_err as fs;

use crate::build::BINARY_BYTES_MAX;
use crate::package::deb;
use crate::{apt, build, paths, process};

/// Simulated clusters: a minute or two on two cores.
const SEEDS: &str = "300";
const POLICY_SEEDS: &str = "100";
/// Splits of five agents, one of each form; a hundred are a matter of ten minutes.
const SPLITS: &str = "3";
/// Models of some seconds; `cargo xtask model` explores them all, and brings the counterexamples back.
const MODELS: [&str; 11] = [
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

/// Run all tests in order, go on after a failure, close with a table. Installs the Debian packages that the VMs need.
#[derive(FromArgs)]
#[argh(subcommand, name = "test")]
pub struct Test {
    /// only these parts (packages, format, lint, no_std, unit, sim, explore, mutants, policy, model, binary, loopback,
    /// page, play, vm)
    #[argh(positional)]
    parts: Vec<String>,
}

struct Part {
    name: &'static str,
    what: &'static str,
    run: fn() -> Result<()>,
}

const PARTS: [Part; 14] = [
    Part { name: "packages", what: "the Debian packages that the tests need", run: packages },
    Part { name: "format", what: "rustfmt changes nothing", run: format },
    Part { name: "lint", what: "clippy finds nothing", run: lint },
    Part { name: "no_std", what: "the core builds without std and without a heap", run: no_std },
    Part { name: "unit", what: "unit, table and golden tests", run: unit },
    Part { name: "sim", what: "simulated clusters keep every invariant; other ones for each commit", run: sim },
    Part { name: "explore", what: "one deviation at every output of small clusters", run: explore },
    Part { name: "mutants", what: "each rule of the core is removed in turn, and a test fails", run: mutants },
    Part { name: "policy", what: "data stays safe while the core's policy answers at random", run: policy },
    Part { name: "model", what: "every state of a few small models", run: model },
    Part { name: "binary", what: "the size of the static binary; lintian on the packages", run: binary },
    Part { name: "loopback", what: "five agents on this machine (cargo xtask demo, apply, split)", run: loopback },
    Part { name: "page", what: "the Cockpit page in a browser (cargo xtask page)", run: page },
    Part {
        name: "vm",
        what: "VMs on a real SCSI target (cargo xtask vm run smoke, gfs2-short, services-short, lio-queued, \
            lio-restart)",
        run: vm,
    },
];

impl Test {
    /// Runs the subcommand.
    pub fn run(self) -> Result<()> {
        if let Some(odd) = self.parts.iter().find(|name| PARTS.iter().all(|part| part.name != name.as_str())) {
            let names: Vec<&str> = PARTS.iter().map(|part| part.name).collect();
            bail!("there is no part `{odd}`; the parts are {}", names.join(", "));
        }
        let chosen = |part: &&Part| self.parts.is_empty() || self.parts.iter().any(|name| name == part.name);
        let parts: Vec<&Part> = PARTS.iter().filter(chosen).collect();
        let begun = Instant::now();
        let mut done = Vec::new();
        for (number, part) in (1..).zip(&parts) {
            println!("\n== {number} of {}: {}: {}", parts.len(), part.name, part.what);
            let part_begun = Instant::now();
            let result = (part.run)();
            let took = part_begun.elapsed();
            match &result {
                Ok(()) => println!("== {} passed in {}", part.name, seconds(took)),
                Err(error) => println!("== {} FAILED after {}: {error:#}", part.name, seconds(took)),
            }
            done.push((part.name, part.what, took, result.is_ok()));
        }
        println!("\n{:<10} {:<6} {:>9}  what", "part", "result", "time");
        for (name, what, took, passed) in &done {
            println!("{name:<10} {:<6} {:>9}  {what}", if *passed { "passed" } else { "FAILED" }, seconds(*took));
        }
        println!("{:<10} {:<6} {:>9}", "all", "", seconds(begun.elapsed()));
        let failed = done.iter().filter(|(.., passed)| !passed).count();
        println!("{} passed, {failed} failed", done.len() - failed);
        if failed == 0 { Ok(()) } else { bail!("{failed} of {} parts failed", done.len()) }
    }
}

fn packages() -> Result<()> {
    apt::ensure_for_resources()?;
    apt::ensure_for_packages()?;
    apt::ensure_for_page()?;
    apt::ensure_for_vms()
}

fn format() -> Result<()> {
    cargo(&["fmt", "--all", "--check"])
}

fn lint() -> Result<()> {
    cargo(&["clippy", "--quiet", "--workspace", "--all-targets", "--", "--deny", "warnings"])
}

/// The library without its default feature is `no_std`. Its own sources cannot bring std or alloc back unseen
/// (tests/it/repo/layers.rs reads them for that); what it depends on could, by a feature.
fn no_std() -> Result<()> {
    let library = ["--package", "quorate", "--no-default-features"];
    cargo(&[&["check", "--quiet", "--lib"], &library[..]].concat())?;
    let mut tree = build::cargo(&["tree", "--prefix", "none", "--edges", "normal,no-proc-macro,features"]);
    let tree = process::output(tree.args(library))?;
    let tree = String::from_utf8_lossy(&tree);
    let heavy: Vec<&str> =
        tree.lines().filter(|line| line.contains("feature \"std\"") || line.contains("feature \"alloc\"")).collect();
    ensure!(heavy.is_empty(), "a dependency of the core has a feature that wants a heap: {}", heavy.join(", "));
    Ok(())
}

/// The simulators' own tests belong to the part `sim`: they run faster with its optimisation, and are built there with
/// what they test.
fn unit() -> Result<()> {
    cargo(&["test", "--quiet", "--workspace", "--exclude", "quorate-sim", "--exclude", "quorate-model"])
}

fn sim() -> Result<()> {
    cargo(&[&["test", "--quiet"], &build::SIMULATORS[..]].concat())?;
    let from = first_seed().to_string();
    this(&["sim", "--seeds", SEEDS, "--from", &from])
}

/// Made of the commit, so that each one is tried with seeds of its own, and the same ones whenever it is tried again. 1
/// without git.
fn first_seed() -> u64 {
    let mut git = Command::new("git");
    let commit = process::output(git.current_dir(paths::workspace()).args(["rev-parse", "--short=8", "HEAD"]));
    let commit = commit.unwrap_or_default();
    let digits = String::from_utf8_lossy(&commit);
    u64::from_str_radix(digits.trim(), 16).unwrap_or(1)
}

fn explore() -> Result<()> {
    this(&["explore", "--singles"])
}

fn mutants() -> Result<()> {
    this(&["sim", "--mutants"])
}

fn policy() -> Result<()> {
    this(&["sim", "--random-policy", "--seeds", POLICY_SEEDS])
}

fn model() -> Result<()> {
    MODELS.iter().try_for_each(|name| this(&["model", "--models", name]))
}

fn binary() -> Result<()> {
    let bytes = fs::metadata(build::binary()?)?.len();
    println!("{bytes} bytes, at most {BINARY_BYTES_MAX}");
    ensure!(bytes <= BINARY_BYTES_MAX, "the static binary has {bytes} bytes, above {BINARY_BYTES_MAX}");
    deb::lint()
}

fn loopback() -> Result<()> {
    this(&["demo", "--release"])?;
    this(&["bench", "split", "--rounds", SPLITS])
}

fn page() -> Result<()> {
    this(&["page"])
}

fn vm() -> Result<()> {
    this(&["vm", "run", "smoke"])?;
    this(&["vm", "run", "gfs2-short", "--lock", "posix"])?;
    this(&["vm", "run", "services-short"])?;
    // Four writes leave the default drain a margin on a busy machine, and land late without it.
    this(&["vm", "run", "lio-queued", "--only", "cut-holder", "--rounds", "1", "--writes", "4"])?;
    this(&["vm", "run", "lio-restart", "--only", "old-keys"])
}

fn cargo(words: &[&str]) -> Result<()> {
    process::run(&mut build::cargo(words))
}

/// A subcommand as a user calls it, in a process of its own.
fn this(words: &[&str]) -> Result<()> {
    process::run(Command::new(std::env::current_exe()?).args(words))
}

fn seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}
