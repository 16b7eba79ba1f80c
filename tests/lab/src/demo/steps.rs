//! The steps of the acceptance run that need no file system in a kernel.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use quorate::scsi::TYPE_WERO;

use super::tell::{Table, Tell};
use crate::local::{Cluster, Evidence, SELF_FENCE, Split, list};

const ALL: [u8; 5] = [1, 2, 3, 4, 5];
/// The node that is paused. It holds the reservation, which makes its loss the hardest case.
const HOLDER: u8 = 5;
/// The node that loses its network.
const LONELY: u8 = 3;
/// The order in which nodes die. The coordinator is first, because its loss takes longest.
const DEATHS: [u8; 4] = [1, 5, 2, 4];
/// One side of the split; the other nodes form the other side.
const SIDE: [u8; 2] = [1, 2];

/// Runs all steps until one fails.
pub fn all(cluster: &mut Cluster, table: &mut Table) -> Result<()> {
    table.step("five nodes form a cluster", |tell| form(cluster, tell))?;
    table.step("five keys, one reservation", |tell| keys(cluster, tell))?;
    let mut evidence = Vec::new();
    table.step("the holder of the reservation is paused", |tell| pause(cluster, tell, &mut evidence))?;
    table.step("the evicted node is resumed", |tell| resume(cluster, tell, &evidence))?;
    table.step("a node loses its network but not its disks", |tell| isolate(cluster, tell))?;
    table.step("nodes die until one is left, and boot again", |tell| last_man(cluster, tell))?;
    table.step("the network splits 2 | 3; all nodes reach the quorum disk", |tell| split(cluster, tell))
}

fn form(cluster: &mut Cluster, tell: &mut Tell) -> Result<()> {
    let started = Instant::now();
    cluster.agent(HOLDER).start()?;
    tell.done(format!("started node {HOLDER} alone, so that it takes the reservation"));
    cluster.wait_active(&[HOLDER])?;
    tell.seen_in(
        started.elapsed(),
        format!("node {HOLDER} has quorum: its own vote and the quorum disk's 4 make 5 of 9"),
    );
    for id in ALL.into_iter().filter(|id| *id != HOLDER) {
        cluster.agent(id).start()?;
    }
    tell.done("started the other four");
    let (took, _) = cluster.wait_active(&ALL)?;
    tell.figure("four nodes joined", took);
    tell.seen_in(took, "all five are members and may use the storage");
    for id in ALL {
        votes(cluster, id, 9)?;
    }
    let status = cluster.status(1)?;
    tell.seen(format!(
        "Nodes: {}, Expected votes: {}, Quorum device votes: {}, Total votes: {}, Node votes: {}, Quorum: {}",
        status.nodes,
        status.expected_votes,
        status.qdisk_votes.unwrap_or(0),
        status.total_votes,
        status.node_votes,
        status.quorum
    ));
    let nodes = cluster.nodes(1)?;
    for line in &nodes {
        ensure!(line.state == quorate::api::report::NodeState::Online, "node {} is {:?}", line.id, line.state);
    }
    ensure!(nodes.iter().any(|line| line.id == 0), "the quorum disk is not among the nodes");
    tell.seen("nodes 1 to 5 Online; node 0 Online, Quorum Disk");
    Ok(())
}

fn keys(cluster: &mut Cluster, tell: &mut Tell) -> Result<()> {
    let seen = cluster.data[0].registrations()?;
    let words: Vec<String> = seen.keys.iter().map(|key| format!("{key:#x}")).collect();
    let low: Vec<u32> = seen.keys.iter().map(|key| *key as u32).collect();
    ensure!(low == ALL.map(|id| 0x63d2_0000 | u32::from(id)), "the keys are {}", words.join(" "));
    let (holder, kind) = seen.held.context("there is no reservation")?;
    ensure!(kind == TYPE_WERO, "the reservation has type {kind}");
    ensure!(seen.holder() == Some(HOLDER), "{holder:#x} holds the reservation, not node {HOLDER}");
    tell.seen(format!("registered keys, read from the target and not through an agent: {}", words.join(" ")));
    tell.seen(format!("reservation Write Exclusive, registrants only, held by {holder:#x}"));
    Ok(())
}

fn pause(cluster: &mut Cluster, tell: &mut Tell, evidence: &mut Vec<Evidence>) -> Result<()> {
    let survivors = [1, 2, 3, 4];
    let incarnation = cluster.status(HOLDER)?.incarnation;
    let paused = cluster.pause(HOLDER)?;
    tell.done(format!("paused node {HOLDER} (agent and workload), which holds the reservation"));
    cluster.wait_active(&survivors)?;
    let took = paused.elapsed();
    evidence.push(Evidence::take(cluster, HOLDER, incarnation)?);
    tell.figure("pause to fenced", took);
    tell.seen_in(took, format!("nodes {} have fenced node {HOLDER}: its key is off the disk", list(&survivors)));
    let seen = cluster.data[0].registrations()?;
    let holder = seen.holder().context("there is no reservation")?;
    tell.seen(format!("{} keys; node {holder} has taken over the reservation", seen.keys.len()));
    survivors.into_iter().try_for_each(|id| votes(cluster, id, 8))?;
    tell.seen("Total votes: 8");
    works_on(cluster, 1)?;
    tell.seen("the workloads of the survivors keep writing");
    Ok(())
}

fn resume(cluster: &mut Cluster, tell: &mut Tell, evidence: &[Evidence]) -> Result<()> {
    let log_before = cluster.agent(HOLDER).log_text().len();
    cluster.agent(HOLDER).resume_workload()?;
    tell.done("resumed the workload first, so that its agent cannot stop it in time");
    cluster.wait_for("a write by the evicted workload to be refused", |cluster| {
        let text = cluster.agent(HOLDER).log_text();
        Ok(text[log_before..].contains("reservation conflict (EBADE)").then_some(()))
    })?;
    tell.seen("the target refused its write: reservation conflict");
    cluster.agent(HOLDER).resume()?;
    tell.done("resumed the agent");
    let took = cluster.self_fenced(HOLDER)?;
    tell.figure("resume to reset", took);
    tell.seen_in(took, format!("the node fenced itself (exit code {SELF_FENCE})"));
    for evidence in evidence {
        nothing_later(tell, evidence.node, evidence.check(cluster)?);
    }
    reboot(cluster, tell, &[HOLDER])
}

fn isolate(cluster: &mut Cluster, tell: &mut Tell) -> Result<()> {
    let survivors: Vec<u8> = ALL.into_iter().filter(|id| *id != LONELY).collect();
    let incarnation = cluster.status(LONELY)?.incarnation;
    let started = Instant::now();
    cluster.isolate(LONELY);
    tell.done(format!(
        "cut node {LONELY} off from all others; it still reaches both disks, and its workload keeps writing"
    ));
    let (took, _) = cluster.wait_active(&survivors)?;
    let evidence = Evidence::take(cluster, LONELY, incarnation)?;
    tell.figure("cut to fenced", took);
    tell.seen_in(took, format!("nodes {} have fenced it and continue", list(&survivors)));
    cluster.self_fenced(LONELY)?;
    tell.seen_in(started.elapsed(), format!("node {LONELY} fenced itself (exit code {SELF_FENCE})"));
    nothing_later(tell, evidence.node, evidence.check(cluster)?);
    cluster.heal();
    reboot(cluster, tell, &[LONELY])
}

fn last_man(cluster: &mut Cluster, tell: &mut Tell) -> Result<()> {
    let mut left = ALL.to_vec();
    for id in DEATHS {
        cluster.agent(id).kill()?;
        left.retain(|other| *other != id);
        let (took, _) = cluster.wait_active(&left)?;
        let total = left.len() as u32 + 4;
        left.iter().try_for_each(|&id| votes(cluster, id, total))?;
        tell.figure(&format!("node {id} killed to fenced"), took);
        tell.seen_in(took, format!("node {id} killed and fenced; members: {}; {total} of 9 votes", list(&left)));
    }
    let last = left[0];
    works_on(cluster, last)?;
    tell.seen(format!("node {last} alone has quorum (1 + 4 = 5 of 9), and its workload keeps writing"));
    for id in DEATHS {
        cluster.agent(id).start()?;
        left.push(id);
        left.sort_unstable();
        let (took, _) = cluster.wait_active(&left)?;
        tell.seen_in(took, format!("node {id} is a member again: {} keys", left.len()));
    }
    Ok(())
}

fn split(cluster: &mut Cluster, tell: &mut Tell) -> Result<()> {
    let other: Vec<u8> = ALL.into_iter().filter(|id| !SIDE.contains(id)).collect();
    let split = Split::begin(cluster, &[SIDE.to_vec(), other.clone()])?;
    tell.done(format!("cut all links between nodes {} and nodes {}", list(&SIDE), list(&other)));
    let outcome = split.outcome(cluster)?;
    let (winners, losers) = (&outcome.winners, &outcome.losers);
    tell.figure("split to fenced", outcome.took);
    tell.seen_in(outcome.took, format!("nodes {} have fenced the others and continue", list(winners)));
    outcome.losers_reset(cluster)?;
    tell.seen_in(split.elapsed(), format!("nodes {} fenced themselves (exit code {SELF_FENCE})", list(losers)));
    outcome.last_writes(cluster)?.into_iter().for_each(|(node, last)| nothing_later(tell, node, last));
    let lines = split.one_side_only(cluster, &outcome)?;
    tell.seen(format!("only one side ever continued, according to {lines} lines in the five logs"));
    split.check_winners_not_reset(cluster, &outcome)?;
    cluster.heal();
    tell.done("restored the network");
    reboot(cluster, tell, losers)
}

/// Reports the last write of an evicted incarnation.
fn nothing_later(tell: &mut Tell, node: u8, last: u64) {
    tell.seen(format!("node {node} wrote nothing after it was fenced: its last write is still {last}"));
}

/// Boots nodes again and waits for the complete cluster.
fn reboot(cluster: &mut Cluster, tell: &mut Tell, ids: &[u8]) -> Result<()> {
    for &id in ids {
        cluster.agent(id).start()?;
    }
    tell.done(format!("booted node {} again", list(ids)));
    let (took, _) = cluster.wait_active(&ALL)?;
    tell.figure("boot to member", took);
    tell.seen_in(took, "all five are members again, 5 keys");
    Ok(())
}

/// Waits until a node counts this many votes.
fn votes(cluster: &mut Cluster, id: u8, total: u32) -> Result<()> {
    cluster.wait_for(&format!("node {id} to count {total} votes"), |cluster| {
        let status = cluster.status(id)?;
        let seed = (status.expected_votes, status.quorum, status.node_votes, status.qdisk_votes);
        let right = status.quorate && status.total_votes == total && seed == (9, 5, 1, Some(4));
        Ok(right.then_some(()))
    })
}

/// Waits until the workload of a node has written again.
fn works_on(cluster: &mut Cluster, id: u8) -> Result<()> {
    let incarnation = cluster.status(id)?.incarnation;
    let before = cluster.data[0].writes(id)?.counter(incarnation);
    cluster.wait_for(&format!("node {id} to write"), |cluster| {
        Ok((cluster.data[0].writes(id)?.counter(incarnation) > before).then_some(()))
    })
}
