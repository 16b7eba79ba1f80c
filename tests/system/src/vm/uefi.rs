//! Three nodes booted by their firmware from a shared image, as on machines where no harness provides a kernel.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use quorate::config::Workload;
use quorate_lab::acceptance::steps::{self};
use quorate_lab::config::Config;
use quorate_lab::story::Story;
use quorate_lab::vm::console;
use quorate_lab::vm::lab::LabOptions;
use quorate_lab::watch::BOOTS;
use quorate_lab::watch::Watch;
use xtask::{apt, paths, process, release};

use super::Run;

/// The firmware's message when it starts a program.
const STARTS: &str = "BdsDxe: starting";
/// Logged by an agent that knows its identity.
const AWAKE: &str = "quorate: this is node ";

/// Boot, formation, keys, pause and rejoin.
pub fn run(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    form(story, watch)?;
    story.step("one key for each node, one reservation", |story| steps::keys(story, watch))?;
    let paused = story.step("the holder of the reservation is paused", |story| steps::pause(story, watch))?;
    story.step("it is resumed, fences itself and rejoins", |story| resume(story, watch, &paused))
}

/// Gives the image of a release a configuration as docs/guide/images.md does, and boots three nodes from it.
pub fn released(run: &Run, story: &mut Story) -> Result<()> {
    let mut config = Config::as_shipped("five-node")?.first_nodes(3);
    config.cluster.workload = Workload::Nothing;
    let (scratch, config) = (tempfile::tempdir()?, run.target.suit(config).0);
    story.step("add the configuration to the image", |_| {
        apt::ensure_for_vms().and_then(|()| apt::ensure_program("/usr/bin/mcopy", "mtools"))?;
        let files = run.release.clone().map_or_else(release::candidate, Ok)?;
        fs::copy(release::file(&files, "-uefi.qcow2")?, scratch.path().join("quorate-any-uefi.qcow2"))?;
        fs::write(scratch.path().join("quorate.cred"), config.blob()?)?;
        let page = fs::read_to_string(paths::workspace().join("docs/guide/images.md"))?;
        let recipe = page.split_once("-o quorate.cred\n").and_then(|(_, rest)| rest.split_once("```"));
        let script =
            format!("{}qemu-img convert -O vhdx node.raw node.vhdx", recipe.context("the page has no recipe")?.0);
        process::run(Command::new("sh").args(["-ec", &script]).current_dir(&scratch))
    })?;
    let (board, image) = ("uefi".into(), Some(scratch.path().join("node.vhdx")));
    run.watch(
        config,
        |options| LabOptions { board, image, ..options },
        |watch| {
            form(story, watch)?;
            story.step("one key for each node", |_| watch.keys_of(&watch.together(&watch.ids())?))
        },
    )
}

fn form(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    story.step("the firmware boots every node from the same image", |story| boot(story, watch))?;
    story.step("the nodes form a cluster", |story| steps::form(story, watch))
}

fn boot(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    for (id, node) in watch.lab.nodes() {
        node.wait_ready(watch.lab.boot_within())?;
        let printed = console::text(&node.console().since(0)?);
        let line = |text: &str| printed.lines().find_map(|line| line.find(text).map(|at| &line[at..]));
        ensure!(line(STARTS).is_some(), "node {id} was not started by its firmware");
        let who = line(AWAKE).unwrap_or_default();
        ensure!(who.starts_with(&format!("{AWAKE}{id} ")), "node {id} has the wrong identity: {who}");
        for text in [STARTS, "EFI stub: Loaded initrd", BOOTS, AWAKE] {
            line(text).iter().for_each(|line| story.saw(format_args!("node {id}: {line}")));
        }
    }
    Ok(())
}

fn resume(story: &mut Story, watch: &Watch<'_>, paused: &steps::Paused) -> Result<()> {
    let steps::Paused { node, incarnation, last_write } = paused;
    let marks = watch.marks();
    watch.lab.node(*node)?.resume()?;
    story.did(format_args!("resumed node {node}"));
    // Includes the time for the firmware.
    watch.wait_for_line(*node, BOOTS, &marks, watch.lab.boot_within())?;
    steps::comes_back(story, watch, *node, *incarnation, last_write, &marks)
}
