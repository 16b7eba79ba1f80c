//! Agents of the last release beside agents of this commit, as during an upgrade.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use fs_err as fs;
use quorate_lab::acceptance;
use quorate_lab::local::{Cluster, Options, Processes};
use quorate_lab::story::Story;
use quorate_lab::watch::Watch;
use xtask::{build, paths, process};

/// The code of the last release: the commit that its page of evidence names.
const RELEASED: &str = "f324319e";
/// Generous, because the machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Plays the acceptance run twice with agents of the last release, so that an old agent has each role once.
pub fn run() -> Result<()> {
    let (last, new) = (agent_of(RELEASED)?, build::local()?);
    let options = Options { binary: &new, workload: true, timeout: TIMEOUT };
    mixed(&last, &[1, 3, 5], &options)?;
    mixed(&last, &[2, 4], &options)
}

fn mixed(old: &Path, old_ids: &[u8], options: &Options<'_>) -> Result<()> {
    println!("nodes {old_ids:?} run {RELEASED}");
    let mut cluster = Cluster::prepare(5, options)?;
    for id in old_ids {
        cluster.agent(*id).binary = old.into();
    }
    let (config, mut story) = (cluster.config.clone(), Story::begin());
    let nodes = Processes::start(&mut cluster);
    let done = nodes.and_then(|nodes| acceptance::run(&mut story, &Watch::new(&nodes, config)));
    story.end(done).inspect_err(|_| eprintln!("{}", cluster.log_tails()))?;
    cluster.remove_files()
}

/// Builds the agent of a commit.
fn agent_of(commit: &str) -> Result<PathBuf> {
    let source = source(commit)?;
    let mut cargo = build::cargo(&["build", "--quiet", "--locked", "--bin", "quorate", "--target-dir", "target"]);
    process::run(cargo.current_dir(&source))?;
    Ok(source.join("target/debug/quorate"))
}

/// Unpacks the source of a commit from the history of this repository.
fn source(commit: &str) -> Result<PathBuf> {
    let source = paths::cache()?.join(format!("release-{commit}"));
    fs::create_dir_all(&source)?;
    let mut unpack = Command::new("bash");
    unpack.args(["-o", "pipefail", "-c", r#"git archive "$0" | tar -x -C "$1""#, commit]).arg(&source);
    process::run(unpack.current_dir(paths::workspace()))?;
    Ok(source)
}
