//! Verifies the tolerated pause: stops a node, resumes it, and looks for an eviction.

use anyhow::Result;
use rustix::process::Signal;

use super::{COMPARED, NODES, complete, create};
use crate::compare::Compare;
use crate::compare::cluster::Cluster;
use crate::compare::contestant::Contestant;
use crate::compare::log::{Event, now_ms, sleep_until};
use crate::compare::report::Report;

/// Further pauses, in percent of the configured one. Each is tried once, to find the actual limit.
const LADDER: [u32; 8] = [90, 103, 106, 110, 115, 125, 150, 180];
/// The time from the start of a pause until the slowest contestant has evicted the node, if it does.
const VERDICT_MS: i64 = 2600;

struct Trial {
    pause_ms: i64,
    evicted: bool,
    /// A new view was formed, even if it had the same members.
    disturbed: bool,
}

pub fn run(bench: &Compare, contestants: &[Contestant], report: &mut Report) -> Result<()> {
    let mut clusters = create(contestants, NODES, &COMPARED, report)?;
    let mut rounds = Vec::new();
    for (round, percent) in std::iter::repeat_n(100, bench.rounds).chain(LADDER).enumerate() {
        eprintln!("pause: {percent} % of the tolerated pause, round {} of {}", round + 1, bench.rounds + LADDER.len());
        complete(&mut clusters)?;
        rounds.push(pause(&mut clusters, (round % usize::from(NODES)) as u8 + 1, percent)?);
    }
    for (index, cluster) in clusters.iter().enumerate() {
        let section = format!("Pause by SIGSTOP; {}", cluster.timing);
        let trials = || rounds.iter().map(|round| &round[index]);
        let alarms = trials().take(bench.rounds).filter(|trial| trial.evicted).count();
        report.add(&section, &format!("false alarms in {}", bench.rounds), cluster, Some(alarms as i64));
        let views = trials().take(bench.rounds).filter(|trial| trial.disturbed).count();
        report.add(&section, &format!("new views in {}", bench.rounds), cluster, Some(views as i64));
        let pauses = |evicted| trials().filter(move |trial| trial.evicted == evicted).map(|trial| trial.pause_ms);
        for (row, ms) in [("longest tolerated, ms", pauses(false).max()), ("shortest evicted, ms", pauses(true).min())]
        {
            if ms.is_some() {
                report.add(&section, row, cluster, ms);
            }
        }
    }
    Ok(())
}

/// Pauses the same node in every cluster.
fn pause(clusters: &mut [Cluster], id: u8, percent: u32) -> Result<Vec<Trial>> {
    let mut ends = Vec::new();
    for (index, cluster) in clusters.iter_mut().enumerate() {
        cluster.begin()?;
        cluster.node(id).signal(Signal::STOP)?;
        let pause_ms = cluster.timing.max_pause_ms().unwrap_or_default() * percent / 100;
        ends.push((cluster.began_ms + i64::from(pause_ms), index));
    }
    let verdict_ms = now_ms() + VERDICT_MS;
    let mut actual_ms = vec![0; clusters.len()];
    ends.sort();
    for (end_ms, index) in ends {
        sleep_until(end_ms);
        actual_ms[index] = now_ms() - clusters[index].began_ms;
        clusters[index].node(id).signal(Signal::CONT)?;
    }
    sleep_until(verdict_ms);
    clusters.iter_mut().try_for_each(Cluster::poll)?;
    let eviction = |event| event == Event::Exited || matches!(event, Event::Active(size) if size < NODES.into());
    let trial = |(cluster, pause_ms): (&Cluster, i64)| {
        let saw = |matches: fn(Event) -> bool| cluster.nodes.iter().any(|node| node.count(matches) > 0);
        Trial { pause_ms, evicted: saw(eviction), disturbed: saw(|event| event == Event::Committed) }
    };
    Ok(clusters.iter().zip(actual_ms).map(trial).collect())
}
