//! The time from a node's failure until the last survivor works in the new view.

use anyhow::Result;
use fs_err as fs;

use super::{COMPARED, NODES, TIMEOUT_MS, complete, create, settle};
use crate::compare::cluster::Fault;
use crate::compare::contestant::Contestant;
use crate::compare::log::{now_ms, sleep_until};
use crate::compare::report::Report;
use crate::compare::{Compare, results, timeline};

#[derive(Clone, Copy)]
enum Role {
    Member,
    Coordinator,
}

/// A node evicts nobody in its first 3 s, and the one that has just rejoined may be the next coordinator.
const GRACE_MS: i64 = 2000;
/// The row, the victim, its fault, and the file for the timeline.
const CASES: [(&str, Role, Fault, Option<&str>); 4] = [
    ("member killed", Role::Member, Fault::Killed, Some("failover-killed.svg")),
    ("coordinator killed", Role::Coordinator, Fault::Killed, None),
    ("member's host dead", Role::Member, Fault::DeadHost, Some("failover.svg")),
    ("coordinator's host dead", Role::Coordinator, Fault::DeadHost, None),
];

pub fn run(bench: &Compare, contestants: &[Contestant], report: &mut Report) -> Result<()> {
    let mut clusters = create(contestants, NODES, &COMPARED, report)?;
    report.note("Faults come after quorate's first 3 s, and nodes that fail repeatedly are admitted by hand.".into());
    for (row, role, fault, file) in CASES {
        let mut pictures = Vec::new();
        for round in 0..bench.rounds {
            eprintln!("failover: {row}, round {} of {}", round + 1, bench.rounds);
            complete(&mut clusters)?;
            if matches!(role, Role::Coordinator) {
                sleep_until(now_ms() + GRACE_MS);
            }
            let mut victims = Vec::new();
            for cluster in &mut clusters {
                let id = match role {
                    Role::Member => cluster.member(round)?,
                    Role::Coordinator => cluster.coordinator()?,
                };
                victims.push((cluster, id));
            }
            // corosync goes first: freeing its memory would take the CPU from a fail-over of a few milliseconds.
            victims.sort_by_key(|(cluster, _)| cluster.contestant.is_quorate());
            victims.into_iter().try_for_each(|(cluster, id)| cluster.fail(id, fault))?;
            settle(&mut clusters, TIMEOUT_MS)?;
            for cluster in &clusters {
                let section = format!("Fault to last survivor activated, ms; {}", cluster.timing);
                report.add(&section, row, cluster, cluster.activated_ms());
            }
            pictures.push((clusters[0].activated_ms(), timeline::draw(row, &clusters[..contestants.len()])));
        }
        if let Some(file) = file {
            // The picture shows quorate's median round.
            pictures.sort();
            fs::write(results().join(file), &pictures[pictures.len() / 2].1)?;
        }
    }
    Ok(())
}
