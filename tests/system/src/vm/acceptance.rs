//! The acceptance run in VMs, with the steps that only VMs can show.

use std::time::Instant;

use anyhow::{Result, ensure};
use quorate_lab::acceptance::{self, steps};
use quorate_lab::budget::RESIDENT_KIB_MAX;
use quorate_lab::story::Story;
use quorate_lab::watch::Watch;

/// The whole run.
pub fn five(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    acceptance::run(story, watch)?;
    story.step("4b, 5b a node is frozen with a write in flight", |story| freeze_and_thaw(story, watch))?;
    memory(story, watch)
}

/// Its first steps.
pub fn smoke(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    acceptance::until_rejoin(story, watch)?;
    memory(story, watch)
}

/// Stops QEMU itself, including I/O that the guest has issued and QEMU has not sent yet. This is a harsher test than a
/// pause.
fn freeze_and_thaw(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let before = watch.together(&watch.ids())?;
    let node = watch.holder()?;
    watch.writing(&before)?;
    watch.hurry(&[node], &before)?;
    let (marks, since) = (watch.marks(), Instant::now());
    watch.lab.node(node)?.freeze()?;
    story.did(format_args!("stopped the host process of node {node} during its writes"));
    let last = steps::evicted(story, watch, &[node], &before, &marks, since)?;
    watch.lab.node(node)?.thaw()?;
    story.did("resumed it: it sends its queued I/O");
    steps::comes_back(story, watch, node, before[&node], &last[0], &marks)
}

fn memory(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    story.step("the agents' memory at the end", |story| {
        let (resident, high_water) = watch.memory(&watch.ids())?;
        story.saw(format_args!("the largest agent: {resident} KiB resident, {high_water} KiB of the arena at most"));
        story.figure(format_args!("{resident} KiB resident"));
        ensure!(resident <= RESIDENT_KIB_MAX, "{resident} KiB exceeds the limit of {RESIDENT_KIB_MAX}");
        Ok(())
    })
}
