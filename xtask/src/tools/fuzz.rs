//! Runs the fuzz targets of tests/fuzz with libFuzzer.
//!
//! The compiler flags are the same as cargo-fuzz's, but neither cargo-fuzz nor a nightly toolchain is needed:
//! RUSTC_BOOTSTRAP lets the stable compiler add the sanitizer. New inputs and findings stay in the target directory
//! until `--keep` adds those with new coverage to the saved corpus.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use argh::FromArgs;
use fs_err as fs;
use quorate_fuzz::{TARGETS, Target, corpus};

use crate::{paths, process};

/// The only platform of the project.
const TRIPLE: &str = "x86_64-unknown-linux-gnu";
/// Coverage for libFuzzer, with one codegen unit per crate so that its tables are complete.
const COVERAGE: [&str; 7] = [
    "--cfg=fuzzing",
    "-Cpasses=sancov-module",
    "-Cllvm-args=-sanitizer-coverage-level=4",
    "-Cllvm-args=-sanitizer-coverage-inline-8bit-counters",
    "-Cllvm-args=-sanitizer-coverage-pc-table",
    "-Cllvm-args=-sanitizer-coverage-trace-compares",
    "-Ccodegen-units=1",
];
/// The interval between progress lines.
const PROGRESS: Duration = Duration::from_secs(15);

/// Fuzz everything that takes external input, with coverage and AddressSanitizer. Needs a C++ compiler.
#[derive(FromArgs)]
#[argh(subcommand, name = "fuzz")]
pub struct Fuzz {
    /// fuzz only these targets (default: all)
    #[argh(positional)]
    targets: Vec<String>,
    /// seconds per target (default 60)
    #[argh(option, default = "60")]
    seconds: u64,
    /// random seed (default 1)
    #[argh(option, default = "1")]
    seed: u32,
    /// build without AddressSanitizer: faster, but detects only panics
    #[argh(switch)]
    no_sanitizer: bool,
    /// then rebuild the saved corpus: the seeds, and the smallest inputs that add coverage
    #[argh(switch)]
    keep: bool,
}

/// The result of one target.
struct Tally {
    executions: u64,
    edges: u64,
    took: Duration,
}

impl Fuzz {
    pub fn run(self) -> Result<()> {
        if let Some(odd) = self.targets.iter().find(|name| quorate_fuzz::target(name).is_none()) {
            let names: Vec<&str> = TARGETS.iter().map(|target| target.name).collect();
            bail!("there is no target `{odd}`; the targets are {}", names.join(", "));
        }
        let chosen = |target: &&Target| self.targets.is_empty() || self.targets.iter().any(|name| name == target.name);
        let targets: Vec<&Target> = TARGETS.iter().filter(chosen).collect();
        let binaries = self.build(&targets)?;
        let (mut tallies, mut found) = (Vec::new(), Vec::new());
        for (number, target) in (1..).zip(&targets) {
            println!("\n== {number} of {}: {}, {} s", targets.len(), target.name, self.seconds);
            match self.play(target, &binaries) {
                Ok(tally) => tallies.push((target.name, tally)),
                Err(error) => {
                    println!("== {} FOUND SOMETHING: {error:#}", target.name);
                    found.push(target.name);
                }
            }
        }
        println!("\n{:<10} {:>12} {:>8} {:>9}", "target", "executions", "edges", "time");
        for (name, Tally { executions, edges, took }) in &tallies {
            println!("{name:<10} {executions:>12} {edges:>8} {:>7.1} s", took.as_secs_f64());
        }
        let executions: u64 = tallies.iter().map(|(_, tally)| tally.executions).sum();
        let took: Duration = tallies.iter().map(|(_, tally)| tally.took).sum();
        println!("{:<10} {executions:>12} {:>8} {:>7.1} s", "all", "", took.as_secs_f64());
        ensure!(found.is_empty(), "found violations in {}", found.join(", "));
        println!("no violations found");
        if self.keep {
            targets.iter().try_for_each(|target| keep(target, &binaries))?;
        }
        Ok(())
    }

    fn build(&self, targets: &[&Target]) -> Result<PathBuf> {
        let output = dir().join(if self.no_sanitizer { "plain" } else { "address" });
        let mut flags = COVERAGE.map(String::from).to_vec();
        if !self.no_sanitizer {
            flags.push("-Zsanitizer=address".into());
        }
        let mut command = Command::new(env!("CARGO"));
        command.current_dir(paths::workspace().join("tests/fuzz/fuzz"));
        command.args(["build", "--quiet", "--release", "--target", TRIPLE]);
        targets.iter().for_each(|target| _ = command.args(["--bin", target.name]));
        command.env("RUSTC_BOOTSTRAP", "1").env("RUSTFLAGS", flags.join(" ")).env("CARGO_TARGET_DIR", &output);
        process::run(&mut command)?;
        Ok(output.join(TRIPLE).join("release"))
    }

    /// Fuzzes one target. The error describes a violation.
    fn play(&self, target: &Target, binaries: &Path) -> Result<Tally> {
        let (grown, log) = (grown(target), dir().join(format!("{}.log", target.name)));
        fs::create_dir_all(&grown)?;
        for (number, input) in corpus::unpack(&kept(target))?.iter().enumerate() {
            fs::write(grown.join(format!("packed{number}")), input)?;
        }
        let mut command = libfuzzer(target, binaries);
        command.args([
            format!("-max_len={}", target.bytes_max),
            format!("-max_total_time={}", self.seconds),
            format!("-seed={}", self.seed),
            format!("-artifact_prefix={}/{}-", dir().display(), target.name),
            "-print_final_stats=1".into(),
        ]);
        command.args([&grown, &kept(target)]);
        eprintln!("+ {}", process::line(&command));
        let begun = Instant::now();
        let mut fuzzer = command.stderr(Stdio::piped()).spawn().context("cannot start the fuzzer")?;
        let mut printed = BufReader::new(fuzzer.stderr.take().context("stderr is piped")?);
        let (mut text, mut line, mut told_at) = (String::new(), Vec::new(), begun);
        while printed.read_until(b'\n', &mut line)? > 0 {
            let new = String::from_utf8_lossy(&line).into_owned();
            if new.contains("cov:") && told_at.elapsed() > PROGRESS {
                print!("{:>5.0} s  {new}", begun.elapsed().as_secs_f64());
                told_at = Instant::now();
            }
            text += &new;
            line.clear();
        }
        let status = fuzzer.wait()?;
        fs::write(&log, &text)?;
        ensure!(
            status.success(),
            "{status}\n{}\nthe complete output is in {}",
            process::tail(&text, 40),
            log.display()
        );
        let executions =
            number_after(&text, "stat::number_of_executed_units:").context("the fuzzer printed no statistics")?;
        let edges = number_after(&text, "cov:").unwrap_or(0);
        Ok(Tally { executions, edges, took: begun.elapsed() })
    }
}

/// Rebuilds the saved corpus of a target. Inputs named by a test stay; others must add coverage to the rest of the
/// corpus.
fn keep(target: &Target, binaries: &Path) -> Result<()> {
    let (kept, fresh) = (kept(target), dir().join("fresh").join(target.name));
    if fresh.exists() {
        fs::remove_dir_all(&fresh)?;
    }
    fs::create_dir_all(&fresh)?;
    for entry in fs::read_dir(&kept)? {
        let entry = entry?;
        fs::copy(entry.path(), fresh.join(entry.file_name()))?;
    }
    let mut command = libfuzzer(target, binaries);
    command.args(["-set_cover_merge=1".into(), format!("-max_len={}", target.bytes_max)]);
    command.args([&fresh, &grown(target)]);
    process::output(&mut command)?;
    let mut inputs = Vec::new();
    for entry in fs::read_dir(&fresh)? {
        let entry = entry?;
        if !kept.join(entry.file_name()).exists() {
            inputs.push(fs::read(entry.path())?);
        }
    }
    println!("{}: {} inputs packed", target.name, inputs.len());
    Ok(corpus::pack(&kept, inputs)?)
}

fn libfuzzer(target: &Target, binaries: &Path) -> Command {
    let mut command = Command::new(binaries.join(target.name));
    // The harness may leak memory at its end; only the product has fixed memory.
    command.env("ASAN_OPTIONS", "detect_leaks=0");
    command
}

/// The directory for all files that are not kept.
fn dir() -> PathBuf {
    paths::target().join("fuzz")
}

/// The inputs that earlier runs found.
fn grown(target: &Target) -> PathBuf {
    dir().join("grown").join(target.name)
}

fn kept(target: &Target) -> PathBuf {
    paths::workspace().join("tests/fuzz/corpus").join(target.name)
}

/// The number after the last occurrence of `word`.
fn number_after(text: &str, word: &str) -> Option<u64> {
    text.rsplit_once(word)?.1.split_ascii_whitespace().next()?.parse().ok()
}
