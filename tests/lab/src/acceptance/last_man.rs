//! Step 7: all nodes but one fail.

use std::time::Instant;

use anyhow::{Context, Result, ensure};

use super::steps::ACTIVE_WITHIN;
use crate::machines::Machines;
use crate::story::Story;
use crate::watch::Watch;

/// Switches off one node after the other, including the coordinator and the reservation holder, until one is left.
pub fn fall(story: &mut Story, watch: &Watch<'_, impl Machines>) -> Result<()> {
    let mut left = watch.ids();
    let mut took = Vec::new();
    let before = watch.together(&left)?;
    while left.len() > 1 {
        let node = left.remove(0);
        watch.hurry(&[node], &before)?;
        let (marks, since) = (watch.marks(), Instant::now());
        watch.lab.kill(node)?;
        story.did(format_args!("switched off node {node}"));
        let (after, line) = watch.wait_active(&left, &marks, since, ACTIVE_WITHIN)?;
        took.push(after.as_millis());
        story.saw(format_args!("activated after {} ms; {line}", after.as_millis()));
        let members = watch.together(&left)?;
        ensure!(
            members.iter().all(|(id, incarnation)| before[id] == *incarnation),
            "a survivor has been reset: {members:?}"
        );
        watch.keys_of(&members)?;
        watch.writing(&members)?;
        story.saw(watch.votes_table(left[0])?);
        story.saw(format_args!(
            "{} of {} votes; the workloads keep writing",
            watch.votes(left.len()),
            watch.votes(before.len())
        ));
    }
    let last = left[0];
    ensure!(watch.together(&left)?[&last] == before[&last], "the last node has been reset");
    ensure!(watch.holder()? == last, "the last node does not hold the reservation");
    story.saw(format_args!("node {last} is alone, has quorum with {} votes, and writes", watch.votes(1)));
    story.figure(format_args!("at most {} ms each", took.iter().max().unwrap_or(&0)));
    Ok(())
}

/// Switches the nodes on again one by one.
pub fn rise(story: &mut Story, watch: &Watch<'_, impl Machines>) -> Result<()> {
    let all = watch.ids();
    let mut back = vec![*all.last().context("there is a last node")?];
    for &node in &all[..all.len() - 1] {
        watch.lab.boot(node)?;
        story.did(format_args!("switched on node {node}"));
        back.insert(back.len() - 1, node);
        let members = watch.together(&back)?;
        watch.keys_of(&members)?;
        watch.writing(&members)?;
        story.saw(watch.votes_table(node)?);
        story.saw(format_args!("{} nodes in the view, {} votes, {0} keys", back.len(), watch.votes(back.len())));
    }
    Ok(())
}
