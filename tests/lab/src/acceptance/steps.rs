//! Steps 1, 2 and 4 to 6 of the acceptance run: formation, keys, a paused node, and one without its network.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::machines::{ANSWER_WITHIN, Machines};
use crate::story::Story;
use crate::wait;
use crate::watch::{Marks, Members, Watch, plain};
use crate::writes::LastWrite;

/// The timeout for the active view.
pub const ACTIVE_WITHIN: Duration = Duration::from_secs(60);

/// Step 1.
pub fn form(story: &mut Story, watch: &Watch<'_, impl Machines>) -> Result<()> {
    let ids = watch.ids();
    watch.together(&ids)?;
    story.saw(format_args!("all gates are open in one active view: {}", watch.names(&ids)));
    for &id in &ids {
        rhcs_terms(watch, id)?;
    }
    let votes = watch.votes(ids.len());
    story.saw(format_args!(
        "on every console `Nodes: {0} of {0} online`, `Expected votes: {votes}`, `Total votes: {votes}`, `Quorum: \
         {1}`; {0} nodes and the quorum disk Online",
        ids.len(),
        votes / 2 + 1
    ));
    Ok(())
}

/// Checks the terms that administrators know from cman_tool and clustat.
fn rhcs_terms(watch: &Watch<'_, impl Machines>, id: u8) -> Result<()> {
    let count = watch.ids().len();
    let votes = watch.votes(count);
    let wanted = [
        format!("Nodes: {count} of {count} online"),
        format!("Expected votes: {votes}"),
        format!("Quorum device votes: {}", votes as usize - count),
        format!("Total votes: {votes}"),
        "Node votes: 1".into(),
        format!("Quorum: {}", votes / 2 + 1),
    ];
    // Repeated, because the kernel or the workload may write to the console in the middle of a line.
    wait::until(&format!("the lines {wanted:?} from node {id}"), ANSWER_WITHIN, || {
        let status = watch.lab.command(id, "status -v", ANSWER_WITHIN)?;
        let nodes = watch.lab.command(id, "nodes", ANSWER_WITHIN)?;
        let online = nodes.lines().filter(|line| line.contains(" Online")).count();
        let qdisk = nodes.lines().any(|line| line.contains("Online, Quorum Disk"));
        let printed = wanted.iter().all(|expected| status.lines().any(|line| line == expected));
        Ok((printed && qdisk && online == count + 1).then_some(()))
    })
}

/// Step 2.
pub fn keys(story: &mut Story, watch: &Watch<'_, impl Machines>) -> Result<()> {
    let members = watch.together(&watch.ids())?;
    watch.keys_of(&members)?;
    let holder = watch.holder()?;
    story.saw(format_args!("the target lists these {}", watch.listing()?));
    let own = watch.lab.command(holder, "keys", ANSWER_WITHIN)?;
    story.saw(format_args!("node {holder}, which holds the reservation, lists the same:\n{own}"));
    watch.writing(&members)?;
    story.saw("the workload of every node writes to the data disk");
    Ok(())
}

/// A paused node.
pub struct Paused {
    pub node: u8,
    pub incarnation: u32,
    pub last_write: LastWrite,
}

/// The survivors' reaction to the loss of nodes at `since`, with the proof that these are fenced.
pub fn evicted(
    story: &mut Story,
    watch: &Watch<'_, impl Machines>,
    gone: &[u8],
    before: &Members,
    marks: &Marks,
    since: Instant,
) -> Result<Vec<LastWrite>> {
    let left = watch.but(gone);
    let (took, line) = watch.wait_active(&left, marks, since, ACTIVE_WITHIN)?;
    // Read immediately, because any later write is a late one.
    let file = watch.lab.data_file();
    let last = gone.iter().map(|id| LastWrite::of(file, *id, before[id])).collect::<Result<Vec<_>>>()?;
    story.saw(format_args!("activated {} ms after the fault; {line}", took.as_millis()));
    story.figure(format_args!("active after {} ms", took.as_millis()));
    let members: Members =
        before.iter().filter(|(id, _)| !gone.contains(id)).map(|(id, incarnation)| (*id, *incarnation)).collect();
    watch.keys_of(&members)?;
    let holder = watch.holder()?;
    ensure!(left.contains(&holder), "the evicted node {holder} holds the reservation");
    let now = watch.together(&left)?;
    ensure!(now == members, "a survivor was reset: {members:?} before, {now:?} now");
    let names: Vec<_> = gone.iter().map(|id| id.to_string()).collect();
    story.saw(format_args!(
        "{} keys, none belonging to node {}; node {holder} holds the reservation; Total votes: {}",
        members.len(),
        names.join(" or "),
        watch.votes(left.len())
    ));
    watch.writing(&members)?;
    story.saw("the workloads of all survivors keep writing");
    // One suspect time to notice the fault, and one for all the rest under emulation: 4 s with the timing of the lab.
    let budget =
        Duration::from_millis(2 * watch.cluster.timing.suspect_ms()) + watch.drain() + watch.lab.abort_within();
    ensure!(took <= budget, "the view was activated after {took:?}, which exceeds {budget:?}");
    Ok(last)
}

/// After the end of the fault: no late write, a self-fence, and a new incarnation in the cluster.
pub fn comes_back(
    story: &Story,
    watch: &Watch<'_, impl Machines>,
    node: u8,
    incarnation: u32,
    last: &LastWrite,
    marks: &Marks,
) -> Result<()> {
    let cause = watch.rebooted(node, marks)?;
    last.check()?;
    if let Some(refusal) = watch.printed(node, marks)?.lines().find(|line| line.contains("reservation conflict")) {
        story.saw(format_args!("the target refused its write: {}", plain(refusal)));
    }
    story.saw(format_args!("node {node} was reset, and boots: {cause}"));
    let members = watch.together(&watch.ids())?;
    ensure!(members[&node] > incarnation, "node {node} has rejoined with the same incarnation {incarnation}");
    watch.keys_of(&members)?;
    last.check()?;
    story.saw(format_args!(
        "it has rejoined as incarnation {}, with {} keys on the disk; the last write of incarnation {incarnation} is \
         number {}",
        members[&node],
        members.len(),
        last.counter()
    ));
    Ok(())
}

/// Step 4.
pub fn pause(story: &mut Story, watch: &Watch<'_, impl Machines>) -> Result<Paused> {
    let before = watch.together(&watch.ids())?;
    let node = watch.holder()?;
    watch.hurry(&[node], &before)?;
    let (marks, since) = (watch.marks(), Instant::now());
    watch.lab.pause(node)?;
    story.did(format_args!("paused node {node}, which holds the reservation"));
    let mut last = evicted(story, watch, &[node], &before, &marks, since)?;
    story.saw(format_args!("the target lists these {}", watch.listing()?));
    let last_write = last.pop().context("one node is gone")?;
    Ok(Paused { node, incarnation: before[&node], last_write })
}

/// Step 5.
pub fn resume(story: &mut Story, watch: &Watch<'_, impl Machines>, paused: Paused) -> Result<()> {
    let Paused { node, incarnation, last_write } = paused;
    let marks = watch.marks();
    watch.lab.resume(node)?;
    story.did(format_args!("resumed node {node}"));
    comes_back(story, watch, node, incarnation, &last_write, &marks)
}

/// Step 6.
pub fn unplug(story: &mut Story, watch: &Watch<'_, impl Machines>, node: u8) -> Result<()> {
    let before = watch.together(&watch.ids())?;
    watch.writing(&before)?;
    watch.hurry(&[node], &before)?;
    let (marks, since) = (watch.marks(), Instant::now());
    watch.lab.set_link(node, false)?;
    story.did(format_args!("unplugged the network of node {node}; it still reaches both disks"));
    let last = evicted(story, watch, &[node], &before, &marks, since)?;
    watch.rebooted(node, &marks)?;
    watch.lab.set_link(node, true)?;
    story.did(format_args!("plugged it in again after node {node} had fenced itself"));
    comes_back(story, watch, node, before[&node], &last[0], &marks)
}
