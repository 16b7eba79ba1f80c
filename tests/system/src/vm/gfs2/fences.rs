//! Many fences in a row. With `--open-iscsi` each is a login in the place of a session that has writes in flight.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use quorate_lab::story::Story;

use super::faults::{self, Fault};
use super::stage::Stage;
use super::workload;

/// All records are read after this many rounds, and at the end.
const VERIFY_EVERY: usize = 20;
/// The victim of each keeps its connections or closes them. One that is reset may be back before its fence.
const FAULTS: [Fault; 3] = [Fault::Cut, Fault::Kill, Fault::Pause];

/// Makes each node fail in each way, in turn.
pub fn run(story: &mut Story, stage: &Stage<'_>) -> Result<()> {
    let (watch, ids, rounds) = (stage.watch, stage.ids(), stage.rounds as usize);
    let (mut fallen, mut ends) = (Vec::new(), BTreeMap::<String, usize>::new());
    for round in 0..rounds {
        let struck @ (victim, _) = (ids[round % ids.len()], FAULTS[round / ids.len() % FAULTS.len()]);
        let place = || format!("round {} of {rounds}", round + 1);
        let fall = faults::fall(story, stage, &[struck]).with_context(place)?;
        let fence = watch.last_fence(victim)?;
        let end = fence["why_timer"].as_str().or(fence["ended_on"].as_str()).context("the fence has no end")?;
        story.saw(format_args!("{}: {} ms after the eviction: {end}", place(), fence["took_ms"]));
        *ends.entry(end.into()).or_default() += 1;
        faults::reboot(story, stage, &fall).with_context(place)?;
        watch.readmit(victim).with_context(place)?;
        faults::work_again(story, stage, &fall).with_context(place)?;
        fallen.push(fall);
        if fallen.len() % VERIFY_EVERY == 0 || fallen.len() == rounds {
            workload::verify(story, stage, &fallen)?;
        }
    }
    let figures = format!("{rounds} fences: {ends:?}");
    story.saw(&figures);
    story.figure(figures);
    // A member's command between the list and the PREEMPT costs the evidence now and then.
    let missed = rounds - ends.get("evidence").unwrap_or(&0);
    ensure!(!watch.cluster.fencing.evidence || missed <= rounds.div_ceil(10), "{missed} fences had no evidence");
    Ok(())
}
