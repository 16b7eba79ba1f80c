//! Three nodes booted by their firmware from a shared image, as on machines where no harness provides a kernel.

use anyhow::{Result, ensure};
use quorate_lab::acceptance::steps::{self};
use quorate_lab::story::Story;
use quorate_lab::vm::console;
use quorate_lab::watch::BOOTS;
use quorate_lab::watch::Watch;

/// The firmware's message when it starts a program.
const STARTS: &str = "BdsDxe: starting";
/// Logged by an agent that knows its identity.
const AWAKE: &str = "quorate: this is node ";

/// Boot, formation, keys, pause and rejoin.
pub fn run(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    story.step("the firmware boots every node from the same image", |story| boot(story, watch))?;
    story.step("the nodes form a cluster", |story| steps::form(story, watch))?;
    story.step("one key for each node, one reservation", |story| steps::keys(story, watch))?;
    let paused = story.step("the holder of the reservation is paused", |story| steps::pause(story, watch))?;
    story.step("it is resumed, fences itself and rejoins", |story| resume(story, watch, &paused))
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
