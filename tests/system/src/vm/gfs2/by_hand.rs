//! Operator requests on serial consoles: one node leaves while its file system is mounted and in use, a healthy one is
//! fenced, and both return.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use quorate_lab::story::Story;

use super::console::{back, run_command};
use super::faults;
use super::stage::{RECOVERED_WITHIN, Stage};

/// The last message of an agent that has left.
const LEFT: &str = "this node left the cluster";

/// Runs `leave` and `fence` on the consoles.
pub fn run(story: &mut Story, stage: &Stage<'_>) -> Result<()> {
    let ids = stage.ids();
    let others = faults::others(stage)?;
    let (operator, victim) =
        (*others.first().context("there are others")?, *others.last().context("there are others")?);
    for topic in ["status", "nodes", "view", "votes", "keys", "lockspaces", "clustat"] {
        run_command(story, stage, operator, topic)?;
    }
    leaves(story, stage, stage.watch.coordinator(ids[0])?)?;
    is_fenced(story, stage, operator, victim)?;
    stage.verify(story, &ids)?;
    stage.work(&ids)
}

/// The coordinator leaves, and another node has to replace it.
fn leaves(story: &mut Story, stage: &Stage<'_>, leaver: u8) -> Result<()> {
    let watch = stage.watch;
    let left = watch.but(&[leaver]);
    stage.works_on(&stage.ids())?;
    let (journal, console, lines) = (stage.journal(leaver)?, watch.marks(), stage.marks()?);
    let replays = format!("jid={journal}: Replaying");
    let since = Instant::now();
    run_command(story, stage, leaver, "leave\nyes")?;
    watch.wait_for_line(leaver, LEFT, &console, RECOVERED_WITHIN)?;
    let all = since.elapsed().as_millis();
    let (active, line) = watch.wait_active(&left, &console, since, RECOVERED_WITHIN)?;
    story.saw(format_args!("node {leaver} left after {all} ms; activated after {} ms; {line}", active.as_millis()));
    let printed = watch.printed(leaver, &console)?;
    for line in
        printed.lines().filter(|line| ["mount ", "workload", "leave", "left"].iter().any(|word| line.contains(word)))
    {
        story.saw(format_args!("node {leaver}: {}", quorate_lab::watch::plain(line)));
    }
    watch.keys_of(&watch.together(&left)?)?;
    stage.forget_workers(&[leaver]);
    stage.works_on(&left)?;
    // The node had unmounted, so there is no journal to replay, and no other node may be reset.
    for id in &left {
        let kernel = stage.kernel(*id, &lines)?;
        ensure!(
            !kernel.iter().any(|line| line.contains(&replays)),
            "node {id} replayed the journal of the node that left"
        );
    }
    watch.check_no_reset_except(&[], &console)?;
    story.saw("its key is removed, the others keep working, no journal was replayed, and no node was reset");
    for topic in ["status", "fences"] {
        run_command(story, stage, if topic == "status" { leaver } else { left[0] }, topic)?;
    }
    let (console, lines) = (watch.marks(), stage.marks()?);
    for line in ["reboot", "yes"] {
        watch.lab.node(leaver)?.console().type_line(line)?;
    }
    back(story, stage, leaver, &console, &lines)
}

/// A healthy node is evicted at the request of an operator on another node.
fn is_fenced(story: &mut Story, stage: &Stage<'_>, operator: u8, victim: u8) -> Result<()> {
    let watch = stage.watch;
    let left = watch.but(&[victim]);
    stage.works_on(&stage.ids())?;
    let (journal, console, lines) = (stage.journal(victim)?, watch.marks(), stage.marks()?);
    let since = Instant::now();
    let name = watch.names(&[victim]);
    run_command(story, stage, operator, &format!("fence {name}\nyes"))?;
    let (active, line) = watch.wait_active(&left, &console, since, RECOVERED_WITHIN)?;
    story.saw(format_args!("activated after {} ms; {line}", active.as_millis()));
    let (took, printed) = stage.replayed(&left, journal, &lines, since)?;
    story.saw(format_args!("journal {journal} of node {victim} is replayed after {} ms; {printed}", took.as_millis()));
    run_command(story, stage, operator, "fences")?;
    stage.forget_workers(&[victim]);
    back(story, stage, victim, &console, &lines)?;
    watch.check_no_reset_except(&[victim], &console)
}
