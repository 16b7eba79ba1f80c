//! Agents of the last release beside agents of this commit, as during an upgrade, and the end of that upgrade.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use fs_err as fs;
use quorate::config::schema::text;
use quorate::config::{Cluster as Config, Format};
use quorate::scsi::target::Personality;
use quorate_lab::acceptance;
use quorate_lab::local::{Cluster, Options, Processes};
use quorate_lab::story::Story;
use quorate_lab::watch::Watch;
use xtask::{build, process};

use super::stage::Stage;
use crate::released::{self, COMMIT};

/// Generous, because the machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The parameter of a resource that no node has installed.
const PASSWORD: &str = "correct-horse";
/// It goes into the table `[fencing]`.
const EVIDENCE: &str = "evidence = true\n";
const OPTIONAL: &str = "[[service.resource]]\nkind = 'unit'\nunit = 'exporter.service'\noptional = true\n";

/// Plays the acceptance run twice with agents of the last release, so that an old agent has each role once.
pub fn run() -> Result<()> {
    let (last, new) = (released::binary()?, build::local()?);
    let options = Options { binary: &new, workload: true, timeout: TIMEOUT };
    mixed(&last, &[1, 3, 5], &options)?;
    mixed(&last, &[2, 4], &options)?;
    Stage::with(|stage| upgrade(stage, &last))
}

fn mixed(old: &Path, old_ids: &[u8], options: &Options<'_>) -> Result<()> {
    println!("nodes {old_ids:?} run {COMMIT}");
    let config = Cluster::configuration(Personality::default(), 5)?;
    let mut cluster = Cluster::of(&Config { format: Format::Two, ..config }, options)?;
    for id in old_ids {
        cluster.agent(*id).binary = old.into();
    }
    let (config, mut story) = (cluster.config.clone(), Story::begin());
    let nodes = Processes::start(&mut cluster);
    let done = nodes.and_then(|nodes| acceptance::run(&mut story, &Watch::new(&nodes, config)));
    story.end(done).inspect_err(|_| eprintln!("{}", cluster.log_tails()))?;
    cluster.remove_files()
}

/// A file as the last release knows it, with `more` at the end of its service. Its keys are public.
fn file(more: &str) -> String {
    let node = |id| format!("[[node]]\nid = {id}\nname = 'my-vm{id}'\naddresses = ['127.0.0.1:{}']\n", 17_400 + 2 * id);
    let (fencing, more) = if more == EVIDENCE { (more, "") } else { ("", more) };
    format!(
        "[cluster]\nname = 'upgrade'\nkey = '{}'\n[fencing]\ntrust_abort = true\n{fencing}\
         [[data]]\ndevice = 'data.img'\n[qdisk]\ndevice = 'qdisk.img'\nlabel = 'q'\nsigning_key = '{}'\n{}\
         [[service]]\nname = 'db'\n[[service.resource]]\nkind = 'agent'\nagent = 'lab:absent'\n\
         parameters = ['password={PASSWORD}']\n{more}",
        "ab".repeat(32),
        "cd".repeat(32),
        [1, 2, 3].map(node).concat(),
    )
}

/// Upgrades two of three nodes while the third is off, changes the configuration, and then brings the third one in.
fn upgrade(stage: &mut Stage, old: &Path) -> Result<()> {
    let image = form_old_cluster(stage, old)?;
    stage.agents[2].kill()?;
    stage.step("node 3 is off", &[1, 2], 4)?;
    replace_agent(stage, 1, &[1, 2])?;
    let refusal = apply(stage, OPTIONAL, &[]).err().map_or_default(|why| format!("{why:#}"));
    ensure!(refusal.contains("`optional`") && refusal.contains("my-vm2"), "a new setting was answered: {refusal}");
    let refusal = apply(stage, EVIDENCE, &[]).err().map_or_default(|why| format!("{why:#}"));
    ensure!(refusal.contains("evidence") && refusal.contains("my-vm2"), "evidence was answered: {refusal}");
    apply(stage, "[locks]\nmax = 2048\n", &["--is-off", "my-vm3"])?;
    ensure!(disk_has_password(stage)?, "a change beside an old agent has left format 2");

    replace_agent(stage, 2, &[1, 2])?;
    apply(stage, "[locks]\nmax = 4096\n", &[])?;
    ensure!(disk_has_password(stage)?, "format 3 has begun although nobody has said that node 3 is off");
    let plan = apply(stage, "[locks]\nmax = 8192\n", &["--is-off", "my-vm3"])?;
    ensure!(plan.contains("begins format 3"), "the plan does not end the way back: {plan}");
    ensure!(!disk_has_password(stage)?, "the quorum disk has a clear copy in format 3");

    stage.agents[2].start()?;
    stage
        .wait("the old agent of node 3 names the format", |it| Ok(it.agents[2].log_text().contains("has format 3")))?;
    stage.agents[2].check_on()?;
    ensure!(stage.socket(3).status()?.is_some_and(|status| status.gate_open.is_none()), "node 3 has opened its gate");
    stage.step("the others go on without it", &[1, 2], 4)?;
    replace_agent(stage, 3, &[1, 2, 3])?;
    ensure!(fs::read(&image)?[4] == 2, "node 3 has not booted with its old configuration");
    ensure!(stage.quorate(3, &["config", "show", "--running"])?.contains("format = 3"), "node 3 has not caught up");
    for (more, is_on) in [(EVIDENCE, true), ("", false)] {
        apply(stage, more, &[])?;
        stage.step(&format!("fencing.evidence is {is_on}"), &[1, 2, 3], 5)?;
        let running = stage.quorate(3, &["config", "show", "--running"])?;
        ensure!(running.contains("evidence = true") == is_on, "node 3 runs with\n{running}");
    }
    Ok(())
}

/// Returns the compiled file with which the nodes boot.
fn form_old_cluster(stage: &mut Stage, old: &Path) -> Result<PathBuf> {
    for disk in ["data.img", "qdisk.img"] {
        fs::File::create(stage.dir.join(disk))?.set_len(1 << 20)?;
    }
    let (source, image) = (stage.dir.join("cluster.toml"), stage.dir.join("old.config"));
    fs::write(&source, file(""))?;
    process::output(Command::new(old).args(["config", "compile"]).arg(&source).arg("-o").arg(&image))?;
    let again = stage.write("new", &text::cluster(&file("")).map_err(|error| anyhow!("{error}"))?)?;
    ensure!(fs::read(again)? == fs::read(&image)?, "this commit compiles the same file to other bytes");
    let mut format = Command::new(old);
    format.args(["qdisk", "format", "--yes", "--adopt", "--config"]).arg(&image);
    process::output(format.arg("--device").arg(stage.dir.join("qdisk.img")))?;
    let new = std::mem::replace(&mut stage.binary, old.into());
    (1..=3).try_for_each(|id| stage.start(id, &image))?;
    stage.binary = new;
    stage.step(&format!("three nodes run {COMMIT}"), &[1, 2, 3], 5)?;
    Ok(image)
}

/// Restarts a node with this commit's agent, and waits until each of these members knows the versions of all.
fn replace_agent(stage: &mut Stage, id: u8, members: &[u8]) -> Result<()> {
    let agent = &mut stage.agents[usize::from(id) - 1];
    agent.kill()?;
    agent.binary.clone_from(&stage.binary);
    agent.start()?;
    stage.step(&format!("node {id} is upgraded"), members, members.len() as u32 + 2)?;
    stage.wait("node 1 knows the versions", |stage| {
        let nodes = stage.socket(1).nodes()?.unwrap_or_default();
        let version = |id: u8| nodes.iter().find(|node| node.id == id).and_then(|node| node.version.as_deref());
        Ok(version(id) == version(1) && members.iter().all(|member| version(*member).is_some()))
    })
}

/// Applies a template on node 1. Returns what the command has printed, on one line.
fn apply(stage: &Stage, more: &str, options: &[&str]) -> Result<String> {
    let source = stage.dir.join("cluster.toml");
    fs::write(&source, file(more))?;
    let printed = stage.quorate(1, &[&["config", "apply", "--yes", &source.to_string_lossy()], options].concat())?;
    Ok(printed.split_whitespace().collect::<Vec<_>>().join(" "))
}

fn disk_has_password(stage: &Stage) -> Result<bool> {
    Ok(fs::read(stage.dir.join("qdisk.img"))?.windows(PASSWORD.len()).any(|window| window == PASSWORD.as_bytes()))
}
