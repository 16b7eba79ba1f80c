//! Agents of earlier releases beside agents of this commit, as during an upgrade.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use fs_err as fs;
use quorate::config::blob;
use quorate_lab::local::{Cluster, Options, Processes};
use quorate_lab::story::Story;
use quorate_lab::watch::Watch;
use quorate_lab::{acceptance, config};
use xtask::{build, paths, process};

/// The code of the last release: the commit that its page of evidence names.
const RELEASED: &str = "f324319e";
/// The code of 0.1.0, which has other formats.
const INCOMPATIBLE: &str = "071b61bb";
/// Generous, because the machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The node that would lead, and that has quorum by itself if it counts the quorum disk.
const OLD: u8 = 1;
const NEW: [u8; 2] = [2, 3];
/// The settings that 0.1.0 does not know.
const NEW_SETTINGS: [&str; 3] = ["max_disk_stall_ms", "queued_writes_ms", "trust_abort"];

/// Plays the acceptance run twice with agents of the last release, so that an old agent has each role once. Then
/// starts an agent of 0.1.0.
pub fn run() -> Result<()> {
    let (last, new) = (agent_of(RELEASED)?, build::local()?);
    let options = Options { binary: &new, workload: true, timeout: TIMEOUT };
    mixed(&last, &[1, 3, 5], &options)?;
    mixed(&last, &[2, 4], &options)?;
    forgotten(&agent_of(INCOMPATIBLE)?, &options)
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

/// The cluster must name an agent of 0.1.0 that was forgotten in an upgrade, and must keep its view, its keys and its
/// quorum disk.
fn forgotten(old: &Path, options: &Options<'_>) -> Result<()> {
    let usual = Cluster::prepare(3, options)?;
    // The old program refuses to compile the public key of the examples.
    let mut cluster = Cluster::of(&quorate::config::Cluster { key: [7; _], ..usual.config.clone() }, options)?;
    usual.remove_files()?;
    downgrade(&mut cluster, old)?;
    meet(&mut cluster).inspect_err(|_| eprintln!("{}", cluster.log_tails()))?;
    cluster.remove_files()
}

/// Gives one node the old program, and a configuration that this program has compiled.
fn downgrade(cluster: &mut Cluster, old: &Path) -> Result<()> {
    let compiled = cluster.files().join(format!("node{OLD}.config"));
    let source = compiled.with_extension("toml");
    let text = config::toml(&blob::decode(&fs::read(&compiled)?)?)?;
    let is_known = |line: &&str| !NEW_SETTINGS.iter().any(|name| line.starts_with(name));
    fs::write(&source, text.split_inclusive('\n').filter(is_known).collect::<String>())?;
    process::output(Command::new(old).args(["config", "compile"]).arg(source).arg("-o").arg(&compiled))?;
    let bytes = fs::read(compiled)?;
    ensure!(blob::decode(&bytes) == Err(blob::BlobError::Version(1)), "its configuration is not refused by its format");
    ensure!(blob::cluster_name_in_format_1(&bytes) == Some(&cluster.config.name), "setup would not know its cluster");
    cluster.agent(OLD).binary = old.into();
    Ok(())
}

fn meet(cluster: &mut Cluster) -> Result<()> {
    NEW.into_iter().try_for_each(|id| cluster.agent(id).start())?;
    let (_, view) = cluster.wait_active(&NEW)?;
    cluster.agent(OLD).start()?;
    // By then an agent that hears nobody has formed a cluster of its own, if it can.
    let timing = cluster.config.timing;
    let end = Instant::now() + Duration::from_millis((timing.join_wait_ms + 2 * timing.fence_timeout_ms).into());
    let named = format!("{} (127.0.0.1) runs an incompatible version", cluster.config.nodes[0].name);
    let status = cluster.wait_for("the old agent to be refused by name", |cluster| {
        cluster.agent(OLD).check_on()?;
        ensure!(cluster.is_active(&NEW)?.is_some_and(|now| now.id == view.id), "the view or the keys have changed");
        let status = cluster.agent(NEW[0]).socket.command("status -v")?.map(|(_, text)| text);
        Ok(status.filter(|text| text.contains(&named) && Instant::now() >= end))
    })?;
    println!("{status}");
    // The last node goes on only with the votes of the quorum disk.
    cluster.agent(NEW[0]).kill()?;
    cluster.wait_active(&NEW[1..]).map(drop)
}

/// Builds the agent of a commit.
fn agent_of(commit: &str) -> Result<PathBuf> {
    let source = source(commit)?;
    let mut cargo = build::cargo(&["build", "--quiet", "--locked", "--bin", "quorate", "--target-dir", "target"]);
    process::run(cargo.current_dir(&source))?;
    Ok(source.join("target/debug/quorate"))
}

/// Builds the Debian package of 0.1.0.
pub fn package() -> Result<PathBuf> {
    let source = source(INCOMPATIBLE)?;
    process::output(build::cargo(&["xtask", "deb"]).env_remove("CARGO_TARGET_DIR").current_dir(&source))?;
    Ok(source.join("target/lab/quorate_0.1.0_amd64.deb"))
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
