//! The time from the start of daemons until all five work in one view.

use anyhow::Result;

use super::{NODES, TIMEOUT_MS, create, settle};
use crate::compare::Compare;
use crate::compare::cluster::{Cluster, Fault};
use crate::compare::contestant::Contestant;
use crate::compare::log::{now_ms, sleep_until};
use crate::compare::node::Trigger;
use crate::compare::report::Report;
use crate::compare::timing::Timing;

/// corosync brings its links up at a pace that follows its token, unless it is tuned.
const TIMINGS: [Timing; 2] = [Timing::Default, Timing::Tuned(3000)];
/// Rounds that share the wait for an eviction, which takes corosync 11 s. Each has clusters of its own.
const BATCH: usize = 5;
/// How long a killed node stays off at least. If it returned earlier, it would wait as a possible clone.
const REBOOT_MS: i64 = 6000;
/// Starting costs CPU time, so a cluster has the machine to itself for this long, or until it has settled.
const HEAD_START_MS: i64 = 600;

pub fn run(bench: &Compare, contestants: &[Contestant], report: &mut Report) -> Result<()> {
    for timing in TIMINGS {
        for first in (0..bench.rounds).step_by(BATCH) {
            let rounds = BATCH.min(bench.rounds - first);
            let mut clusters = create(contestants, NODES, &vec![timing; rounds], report)?;
            let section = format!("Start to all five activated, ms; {timing}");
            let mut measure = |row: &str, clusters: &mut [Cluster]| {
                eprintln!("start: {row}, {timing}, rounds {} to {} of {}", first + 1, first + rounds, bench.rounds);
                start(clusters)
                    .map(|()| clusters.iter().for_each(|one| report.add(&section, row, one, one.activated_ms())))
            };
            measure("first start", &mut clusters)?;

            clusters.iter_mut().try_for_each(|cluster| cluster.fail(cluster.member(first)?, Fault::Killed))?;
            sleep_until(now_ms() + REBOOT_MS);
            settle(&mut clusters, TIMEOUT_MS)?;
            measure("one node rejoins", &mut clusters)?;

            for round in clusters.chunks_mut(contestants.len()) {
                round.iter_mut().try_for_each(|one| one.fail(one.member(first + 1)?, Fault::Killed))?;
                measure("one restarts at once", round)?;
                round.iter_mut().try_for_each(|one| one.leave(one.member(first + 2)?))?;
                measure("one leaves and starts again", round)?;
            }

            clusters.iter_mut().try_for_each(Cluster::power_off)?;
            measure("restart on used disks", &mut clusters)?;
        }
    }
    Ok(())
}

fn start(clusters: &mut [Cluster]) -> Result<()> {
    let triggers = clusters.iter_mut().map(Cluster::prepare).collect::<Result<Vec<_>>>()?;
    let mut queue: Vec<_> = clusters.iter_mut().zip(triggers).collect();
    // corosync goes last: its start occupies the CPUs at the highest priority.
    queue.sort_by_key(|(cluster, _)| !cluster.contestant.is_quorate());
    for (cluster, triggers) in queue {
        cluster.begin()?;
        triggers.into_iter().try_for_each(Trigger::pull)?;
        settle(std::slice::from_mut(cluster), HEAD_START_MS)?;
    }
    settle(clusters, TIMEOUT_MS).map(drop)
}
