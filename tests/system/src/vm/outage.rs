//! Routine incidents that must not reset any node: a restarting switch, with or without the disks behind it, and a copy
//! of a node's machine.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate_lab::acceptance::steps::ACTIVE_WITHIN;
use quorate_lab::machines::ANSWER_WITHIN;
use quorate_lab::story::Story;
use quorate_lab::vm::lab::Which;
use quorate_lab::vm::relay::Path;
use quorate_lab::watch::{Marks, Members, TOGETHER_WITHIN, Watch};

/// The time that a switch takes to restart.
const SILENCE: Duration = Duration::from_secs(10);
/// The node that is copied. The lab's last machine is the copy.
pub const COPIED: u8 = 2;
/// The message of a copy that hears the original, or sees it write to the quorum disk.
const RUNS_ELSEWHERE: &str = "another machine already runs as";
/// The message of a copy whose address is in use by the original.
const HAS_ADDRESS: &str = "another machine (";

/// The switch restarts this many times, with and without the disks. Then the copy boots, first in a network of its own
/// and later in the original's.
pub fn run(story: &mut Story, watch: &Watch<'_>, rounds: u32) -> Result<()> {
    let mut ids = watch.ids();
    let copy = ids.pop().expect("the lab has a copy");
    let before = story.step("the nodes boot and form a cluster", |_| watch.together(&ids))?;
    for round in 1..=rounds {
        for disks in [false, true] {
            let what = if disks { "network and disks" } else { "network" };
            story.step(&format!("round {round}: {what} silent for {} s", SILENCE.as_secs()), |story| {
                silence(story, watch, &ids, &before, disks)
            })?;
        }
    }
    story.step("a copy boots in a network of its own, with the disks", |story| {
        watch.lab.partition(&[&ids]);
        let marks = boot(story, watch, copy)?;
        let line = watch.wait_for_line(copy, RUNS_ELSEWHERE, &marks, TOGETHER_WITHIN)?;
        story.saw(format_args!("the copy: {line}"));
        unharmed(story, watch, &ids, &before)
    })?;
    story.step("the original is off, and the copy takes its place after a reboot", |story| {
        watch.lab.node(COPIED)?.kill();
        story.did(format_args!("switched off node {COPIED}"));
        watch.together(&watch.but(&[COPIED, copy]))?;
        watch.lab.heal();
        let marks = watch.marks();
        for line in ["reboot now", "yes"] {
            watch.lab.node(copy)?.console().type_line(line)?;
        }
        story.did("connected the copy to the others' network, and typed `reboot now` on its console");
        let (took, line) = watch.wait_active(&ids, &marks, Instant::now(), TOGETHER_WITHIN)?;
        story.saw(format_args!("after {} ms: {line}", took.as_millis()));
        watch.lab.node(copy)?.kill();
        watch.together(&watch.but(&[COPIED, copy]))?;
        watch.lab.node(COPIED)?.boot()?;
        story.did("switched off the copy, and switched on the original");
        watch.together(&ids).map(drop)
    })?;
    story.step("the copy boots in the original's network, with its address", |story| {
        let before = watch.together(&ids)?;
        let marks = boot(story, watch, copy)?;
        let line = watch.wait_for_line(copy, HAS_ADDRESS, &marks, TOGETHER_WITHIN)?;
        story.saw(format_args!("the copy: {line}"));
        watch.lasts(&ids, SILENCE * 2)?;
        unharmed(story, watch, &ids, &before)
    })
}

fn boot(story: &Story, watch: &Watch<'_>, copy: u8) -> Result<Marks> {
    let marks = watch.marks();
    watch.lab.node(copy)?.boot()?;
    story.did(format_args!("booted a copy of node {COPIED}"));
    Ok(marks)
}

/// All nodes are cut off from each other, as when their only switch restarts.
fn silence(story: &mut Story, watch: &Watch<'_>, ids: &[u8], before: &Members, disks: bool) -> Result<()> {
    let set_disks = |path| [Which::Data, Which::Qdisk].iter().try_for_each(|disk| watch.lab.set_path(ids, *disk, path));
    watch.lab.partition(&[]);
    watch.lab.drop_pings(ids);
    if disks {
        set_disks(Path::Hang)?;
    }
    watch.lasts(ids, SILENCE)?;
    let healed = Instant::now();
    watch.lab.heal();
    watch.lab.drop_pings(&[]);
    set_disks(Path::Good)?;
    let members = watch.together(ids)?;
    let took = healed.elapsed();
    ensure!(members == *before, "a node was reset: {members:?}, before {before:?}");
    ensure!(took < ACTIVE_WITHIN, "took {took:?} to converge on one active view");
    watch.writing(&members)?;
    story.figure(format_args!("0 resets; one active view {} ms later", took.as_millis()));
    Ok(())
}

fn unharmed(story: &Story, watch: &Watch<'_>, ids: &[u8], before: &Members) -> Result<()> {
    let members = watch.together(ids)?;
    ensure!(members == *before, "a node was reset: {members:?}, before {before:?}");
    watch.writing(&members)?;
    story.saw(watch.lab.node(ids[0])?.command("nodes", ANSWER_WITHIN)?);
    Ok(())
}
