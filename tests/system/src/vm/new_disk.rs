//! A second data disk is added on the console, fenced and removed, on any target. An observer reads its keys.

use anyhow::{Result, ensure};
use fs_err as fs;
use quorate_lab::acceptance::steps::{self, ACTIVE_WITHIN};
use quorate_lab::config::Config;
use quorate_lab::machines::{ANSWER_WITHIN, BOOT_WITHIN};
use quorate_lab::story::Story;
use quorate_lab::vm::lab::{LabOptions, Which};
use quorate_lab::wait;
use quorate_lab::watch::{Members, Watch};
use xtask::image::extras::Extras;
use xtask::paths::RunDir;

use super::Run;

/// Runs three nodes without a quorum disk, whose LUN is the new disk.
pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    let mut first = Config::for_lab("five-node")?.first_nodes(3);
    first.cluster.qdisk = None;
    let later = [("more", first.clone().with_second_disk("lun:1").later(1)), ("fewer", first.clone().later(2))];
    let (files, mut extras) = (RunDir::create()?, Extras::default());
    for (name, config) in later {
        fs::write(files.file(name), run.target.suit(config).0.blob()?)?;
        extras = extras.with_file(name, 0o600, &files.file(name));
    }
    run.watch(run.target.suit(first).0, |options| LabOptions { extras, ..options }, |watch| play(story, watch))
}

fn play(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    story.step("the disk is added while all nodes write", |story| apply(story, watch, "more", true))?;
    let paused = story.step("a paused node is fenced on both disks", |story| {
        let paused = steps::pause(story, watch)?;
        let members = watch.together(&watch.but(&[paused.node]))?;
        ensure!(has_keys_of(watch, &members)?, "the new disk has other keys than those of {members:?}");
        Ok(paused)
    })?;
    story.step("it boots the image that lacks the disk, and registers on both", |story| {
        steps::resume(story, watch, paused)?;
        let members = watch.together(&watch.ids())?;
        ensure!(has_keys_of(watch, &members)?, "the new disk has other keys than those of {members:?}");
        Ok(())
    })?;
    story.step("the disk is removed, and is free", |story| apply(story, watch, "fewer", false))
}

/// Applies a configuration of the image, and waits until the second disk is active, or gone.
fn apply(story: &Story, watch: &Watch<'_>, name: &str, has_disk: bool) -> Result<()> {
    let (members, marks) = (watch.together(&watch.ids())?, watch.marks());
    story.saw(watch.lab.node(1)?.command(&format!("config apply /{name}\nyes"), ACTIVE_WITHIN)?);
    for id in watch.ids() {
        wait::until(&format!("the change on node {id}"), BOOT_WITHIN, || {
            let keys = watch.lab.node(id)?.report("keys", ANSWER_WITHIN)?;
            let role = &keys["disks"][1]["role"];
            Ok((if has_disk { role == "active" } else { role.is_null() }).then_some(()))
        })?;
    }
    let registered = if has_disk { members.clone() } else { Members::new() };
    ensure!(has_keys_of(watch, &registered)?, "the disk has other keys than those of {registered:?}");
    watch.writing(&members)?;
    watch.check_no_reset_except(&[], &marks)
}

fn has_keys_of(watch: &Watch<'_>, members: &Members) -> Result<bool> {
    let keys = watch.lab.keys_on(Which::Qdisk)?;
    let is_listed = |(id, incarnation): (&u8, &u32)| keys.contains(&watch.key(*id, *incarnation));
    Ok(keys.len() == members.len() && members.iter().all(is_listed))
}
