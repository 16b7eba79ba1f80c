//! Measures quorate's own share of a failover: from the end of the tolerated pause to the active view. The nodes are
//! idle, use open-iscsi, and have `fencing.evidence`.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use quorate_lab::splits::draw::Dice;
use quorate_lab::story::Story;
use quorate_lab::vm::lab::{Lab, LabOptions};
use quorate_lab::vm::open_iscsi;
use quorate_lab::watch::Watch;
use xtask::image::extras::Extras;

use super::victim::ACTIVE_WITHIN;
use crate::vm::run::Run;
use crate::vm::spread;

/// The trials by their names for `--only`, with their numbers of nodes and of data disks.
pub const TRIALS: [(&str, (u8, u8)); 4] =
    [("3-nodes-1-disk", (3, 1)), ("3-nodes-8-disks", (3, 8)), ("5-nodes-1-disk", (5, 1)), ("5-nodes-8-disks", (5, 8))];

/// Runs the chosen trials.
pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    for (name, (nodes, disks)) in TRIALS.into_iter().filter(|(name, _)| run.wants(name)) {
        story.trial(name, |story| story.step(name, |story| in_lab(run, story, nodes, disks)));
    }
    Ok(())
}

fn in_lab(run: &Run, story: &mut Story, nodes: u8, disks: u8) -> Result<()> {
    // LUN 0 is the first data disk, and LUN 1 the quorum disk.
    let further_luns = 2..=disks;
    let mut config = super::config_of(run, nodes)?;
    config.cluster.fencing.evidence = true;
    for lun in further_luns.clone() {
        config = config.with_second_disk(&format!("lun:{lun}"));
    }
    let (extras, options) = (open_iscsi::add_to(Extras::default(), "")?, run.options(nodes, Some(config.clone())));
    let mut lab = Lab::prepare(&LabOptions { extras, own_initiator: true, ..options })?;
    for lun in further_luns {
        lab.lio()?.shell(&format!("add_lun {lun} 4"))?;
    }
    lab.format_qdisk(&config)?;
    lab.boot_nodes()?;
    let done = lab.run(|lab| measure(story, &Watch::new(lab, config.cluster()?), run.rounds));
    run.finish(&mut lab, done)
}

fn measure(story: &mut Story, watch: &Watch<'_>, rounds: u32) -> Result<()> {
    let (mut shares_ms, mut fences_ms) = (Vec::new(), Vec::new());
    for round in 0..rounds {
        let (share_ms, fence_ms) = fail_once(story, watch, round)?;
        shares_ms.push(share_ms);
        fences_ms.push(fence_ms);
    }
    let (share, fence) = (spread(&mut shares_ms, 0), spread(&mut fences_ms, 0));
    story.figure(format_args!("{share} ms; since the eviction {fence} ms"));
    Ok(())
}

/// Returns the milliseconds to the active view: since the end of the tolerated pause, and since the eviction.
fn fail_once(story: &Story, watch: &Watch<'_>, round: u32) -> Result<(f64, f64)> {
    watch.together(&watch.ids())?;
    let coordinator = watch.coordinator(1)?;
    let victim = if round % 3 == 1 { coordinator } else { watch.but(&[coordinator])[0] };
    // Otherwise the fault would always come at the same point between two heartbeats.
    std::thread::sleep(Duration::from_millis(1000 + Dice::new(u64::from(round) + 1).below(1000) as u64));
    let (node, marks, since) = (watch.lab.node(victim)?, watch.marks(), Instant::now());
    node.kill();
    let (took, _) = watch.wait_active(&watch.but(&[victim]), &marks, since, ACTIVE_WITHIN)?;
    let share_ms = took.as_secs_f64() * 1000.0 - f64::from(watch.cluster.timing.max_pause_ms);
    let fence = watch.last_fence(victim)?;
    story.saw(format_args!("node {victim} loses power, and node {coordinator} leads: {share_ms:.0} ms; {fence}"));
    node.boot()?;
    watch.readmit(victim)?;
    Ok((share_ms, fence["took_ms"].as_f64().context("the fence has no duration")?))
}
