//! Agents of the last release and of this commit in one cluster, as during an upgrade.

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
const RELEASED: &str = "071b61bb";
/// Generous, because the machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Plays the acceptance run twice, so that each role is once that of an old agent.
pub fn run() -> Result<()> {
    let (old, new) = (released()?, build::local()?);
    [&[1, 3, 5][..], &[2, 4]].into_iter().try_for_each(|ids| mixed(&old, ids, &new))
}

fn mixed(old: &Path, old_ids: &[u8], new: &Path) -> Result<()> {
    println!("nodes {old_ids:?} run {RELEASED}");
    let mut cluster = Cluster::prepare(5, &Options { binary: new, workload: true, timeout: TIMEOUT })?;
    old_ids.iter().for_each(|id| cluster.agent(*id).binary = old.into());
    let (config, mut story) = (cluster.config.clone(), Story::begin());
    let done =
        Processes::start(&mut cluster).and_then(|nodes| acceptance::run(&mut story, &Watch::new(&nodes, config)));
    story.end(done).inspect_err(|_| eprintln!("{}", cluster.log_tails()))?;
    cluster.remove_files()
}

/// Builds the old agent from the history of this repository.
fn released() -> Result<PathBuf> {
    let source = paths::cache()?.join(format!("release-{RELEASED}"));
    fs::create_dir_all(&source)?;
    let mut unpack = Command::new("bash");
    unpack.args(["-o", "pipefail", "-c", r#"git archive "$0" | tar -x -C "$1""#, RELEASED]).arg(&source);
    process::run(unpack.current_dir(paths::workspace()))?;
    let mut cargo = build::cargo(&["build", "--quiet", "--locked", "--bin", "quorate", "--target-dir", "target"]);
    process::run(cargo.current_dir(&source))?;
    Ok(source.join("target/debug/quorate"))
}
