//! Step 7 of the acceptance run: all nodes but one fail while the file system is mounted. Also, a power cut of all
//! nodes.

use anyhow::{Context, Result, ensure};
use quorate_lab::story::Story;

use super::faults::{self, Fault};
use super::stage::{RECOVERED_WITHIN, Stage};

/// Switches the nodes off one after the other, and on again.
pub fn run(story: &mut Story, stage: &Stage<'_>) -> Result<()> {
    let watch = stage.watch;
    let mut left = watch.ids();
    let before = watch.together(&left)?;
    let mut last = Vec::new();
    let mut took = Vec::new();
    while left.len() > 1 {
        let node = left.remove(0);
        let journal = stage.journal(node)?;
        let (console, lines, since) = (watch.marks(), stage.marks()?, std::time::Instant::now());
        Fault::Kill.inject(stage, node)?;
        story.did(Fault::Kill.reported(node));
        watch.wait_active(&left, &console, since, RECOVERED_WITHIN)?;
        let (replayed, _) = stage.replayed(&left, journal, &lines, since)?;
        took.push(replayed.as_millis());
        stage.works_on(&left)?;
        last.extend(stage.last_records(&[node], left[0])?);
        story.saw(format_args!("its journal is replayed after {} ms; {left:?} keep working", replayed.as_millis()));
    }
    let members = watch.together(&left)?;
    ensure!(
        members.iter().all(|(id, incarnation)| before[id] == *incarnation),
        "the last survivor was reset: {members:?}"
    );
    watch.keys_of(&members)?;
    story.saw(watch.votes_table(left[0])?);
    stage.verify(story, &left)?;
    stage.work(&left)?;
    story.saw(format_args!("node {} is alone, and keeps working", left[0]));
    for node in watch.but(&left) {
        let lines = stage.marks()?;
        watch.lab.node(node)?.boot()?;
        story.did(format_args!("switched on node {node}"));
        left.insert(left.len() - 1, node);
        watch.together(&left)?;
        stage.mounted(&[node], &lines)?;
        stage.work(&[node])?;
        story.saw(format_args!("node {node} has mounted and is working"));
    }
    let report = stage.verify(story, &watch.ids()).context("after the last node has returned")?;
    last.iter().try_for_each(|last| last.check(&report))?;
    story.figure(format_args!("replayed after {took:?} ms"));
    stage.work(&watch.ids())
}

/// The first node that mounts again replays every journal. All nodes must be able to write and to fence, whichever node
/// held the reservation.
pub fn blackout(story: &mut Story, stage: &Stage<'_>) -> Result<()> {
    let mut active = Vec::new();
    for round in 1..=stage.rounds {
        black_out(story, stage)?;
        let holder = stage.watch.holder()?;
        let fallen = faults::fall(story, stage, &[(holder, Fault::Kill)])?;
        active.push(fallen.active.as_millis());
        faults::rise(story, stage, &fallen)?;
        faults::verify(story, stage, &fallen)?;
        story.saw(format_args!("round {round} of {}", stage.rounds));
    }
    story.figure(format_args!("activated {active:?} ms after the loss of the holder"));
    Ok(())
}

fn black_out(story: &mut Story, stage: &Stage<'_>) -> Result<()> {
    let watch = stage.watch;
    let before = watch.together(&watch.ids())?;
    stage.works_on(&watch.ids())?;
    let lines = stage.marks()?;
    watch.ids().iter().try_for_each(|&id| Fault::Kill.inject(stage, id))?;
    stage.forget_workers(&watch.ids());
    story.did("switched off all nodes");
    watch.lab.boot_nodes()?;
    story.did("switched on all nodes");
    let now = watch.together(&watch.ids())?;
    ensure!(now.iter().all(|(id, incarnation)| before[id] < *incarnation), "{before:?} before, {now:?} now");
    watch.keys_of(&now)?;
    stage.mounted(&watch.ids(), &lines)?;
    let mut replayed = 0;
    for id in watch.ids() {
        let printed = stage.kernel(id, &lines)?;
        replayed += printed.iter().filter(|line| line.contains(": Journal replayed")).count();
    }
    story.saw(format_args!("all nodes have mounted again, and {replayed} journals were replayed"));
    stage.work(&watch.ids())?;
    stage.verify(story, &watch.ids())?;
    stage.work(&watch.ids())
}
