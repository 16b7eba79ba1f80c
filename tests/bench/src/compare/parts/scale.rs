//! The cost of a node at rest and the duration of a view change, by cluster size, at the default timing.

use std::collections::BTreeSet;

use anyhow::Result;

use super::usage::Usage;
use super::{TIMEOUT_MS, complete, create, settle};
use crate::compare::Compare;
use crate::compare::cluster::{Cluster, Fault};
use crate::compare::contestant::Contestant;
use crate::compare::log::{Event, now_ms, sleep_until};
use crate::compare::node::Node;
use crate::compare::report::Report;
use crate::compare::timing::Timing;

const SIZES: [u8; 4] = [5, 16, 32, 64];
/// Larger clusters run without corosync, and one at a time: one build must not starve the other.
const SIDE_BY_SIDE_MAX: u8 = 16;
/// The pause that quorate tolerates by default. corosync is measured at it too: its own default is longer, grows with
/// the cluster, and so costs less.
const EQUAL_PAUSE_MS: u32 = 3000;
/// The time for the traffic of the start to end.
const WARM_UP_MS: i64 = 1000;
const FAILOVER: &str = "Fault to last survivor activated, ms; member's host dead, default timing";
const VIEW_CHANGE: &str = "First loss noticed to last survivor activated, ms; member's host dead";
const STARVED: &str = "Starved nodes: stalled, reset, or lost contact with a running peer";

type Rate = fn(&Usage, &Usage) -> i64;
/// The sections, each with the difference that is divided by the elapsed milliseconds.
const RATES: [(&str, Rate); 4] = [
    ("CPU ms a minute, per node at rest", |from, to| (to.cpu_ns - from.cpu_ns) * 60 / 1000),
    ("Context switches a minute, per node at rest", |from, to| (to.switches - from.switches) * 60_000),
    ("Bytes sent a second with headers, per node at rest", |from, to| (to.sent_bytes - from.sent_bytes) * 1000),
    ("Bytes a second from and to disks, per node at rest", |from, to| (to.file_bytes - from.file_bytes) * 1000),
];

pub fn run(bench: &Compare, contestants: &[Contestant], report: &mut Report) -> Result<()> {
    report.note(format!("Seconds at rest: {}. View changes at each size: {}.", bench.rest_seconds, bench.view_rounds));
    let mut outcome = Ok(());
    for &size in if bench.nodes.is_empty() { &SIZES[..] } else { &bench.nodes } {
        let together = if size <= SIDE_BY_SIDE_MAX { contestants.len() } else { 1 };
        for group in contestants.chunks(together).filter(|group| group[0].is_quorate()) {
            // A cluster that is too large for this machine does not prevent the remaining measurements.
            outcome = outcome.and(measure(bench, group, size, report));
        }
    }
    outcome
}

fn measure(bench: &Compare, contestants: &[Contestant], size: u8, report: &mut Report) -> Result<()> {
    let row = format!("{size} nodes");
    let names: Vec<&str> = contestants.iter().map(|contestant| contestant.name.as_str()).collect();
    eprintln!("scale: {row} at rest ({})", names.join(", "));
    let mut clusters = create(contestants, size, &[Timing::Default], report)?;
    for corosync in contestants.iter().filter(|contestant| !contestant.is_quorate()) {
        clusters.push(Cluster::create(corosync, size, Timing::Plain(EQUAL_PAUSE_MS), |line| report.note(line))?);
    }
    complete(&mut clusters)?;
    rest(&mut clusters, bench.rest_seconds, &row, report)?;

    // corosync's view change is its consensus timeout: 6 s with 5 nodes, and 15 s with 16.
    clusters.retain(|cluster| cluster.contestant.is_quorate());
    let mut starved: Vec<BTreeSet<u8>> = clusters.iter().map(|cluster| starved_nodes(cluster, 0)).collect();
    for round in 0..bench.view_rounds {
        eprintln!("scale: {row}, view change {} of {}", round + 1, bench.view_rounds);
        complete(&mut clusters)?;
        for (cluster, starved) in clusters.iter_mut().zip(&mut starved) {
            starved.extend(starved_nodes(cluster, 1));
            cluster.fail(cluster.member(round)?, Fault::DeadHost)?;
        }
        settle(&mut clusters, TIMEOUT_MS)?;
        for cluster in &clusters {
            report.add(FAILOVER, &row, cluster, cluster.activated_ms());
            report.add(VIEW_CHANGE, &row, cluster, cluster.view_change_ms());
        }
    }
    for (cluster, starved) in clusters.iter().zip(starved) {
        report.add(STARVED, &row, cluster, Some(starved.union(&starved_nodes(cluster, 1)).count() as i64));
    }
    Ok(())
}

/// Reports each node as one sample.
fn rest(clusters: &mut [Cluster], seconds: u32, row: &str, report: &mut Report) -> Result<()> {
    let usage = |node: &Node| node.pid().and_then(Usage::of).ok();
    clusters.iter_mut().try_for_each(Cluster::begin)?;
    sleep_until(now_ms() + WARM_UP_MS);
    let before: Vec<Vec<_>> = clusters.iter().map(|cluster| cluster.nodes.iter().map(usage).collect()).collect();
    sleep_until(now_ms() + i64::from(seconds) * 1000);
    for (cluster, before) in clusters.iter_mut().zip(before) {
        cluster.poll()?;
        let row = &cluster.timing.max_pause_ms().map_or(row.into(), |ms| format!("{row}, at {ms} ms"));
        for (node, from) in cluster.nodes.iter().zip(before) {
            let span = from.zip(usage(node));
            for (section, rate) in RATES {
                report.add(
                    section,
                    row,
                    cluster,
                    span.as_ref().map(|(from, to)| rate(from, to) / (to.at_ms - from.at_ms)),
                );
            }
        }
    }
    Ok(())
}

/// The nodes with a sign of starvation in the current measurement, in which `killed` nodes really failed.
fn starved_nodes(cluster: &Cluster, killed: usize) -> BTreeSet<u8> {
    let starved = |node: &&Node| {
        node.count(|event| matches!(event, Event::Stalled | Event::Exited)) > 0
            || node.count(|event| event == Event::Lost) > killed
    };
    cluster.nodes.iter().filter(starved).map(|node| node.id).collect()
}
