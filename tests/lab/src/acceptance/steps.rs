//! Steps 1, 2 and 4 to 6 of the acceptance run: formation, keys, a paused node, a frozen one, and one without its
//! network.

use std::time::{Duration, Instant};

use crate::budget::RESIDENT_KIB_MAX;
use anyhow::{Context, Result, ensure};

use super::{last_man, split};
use crate::story::Story;
use crate::vm::lab::{ANSWER_WITHIN, BOOT_WITHIN};
use crate::wait;
use crate::watch::{Marks, Members, Watch};
use crate::writes::LastWrite;

/// The budget from a fault to the active view, under emulation.
const ACTIVE_WITHIN_BUDGET: Duration = Duration::from_secs(4);
/// The timeout for the active view.
pub const ACTIVE_WITHIN: Duration = Duration::from_secs(60);
/// The message that the agent writes to the kernel's log before it resets the machine.
pub const RESETS: &str = "self-fence: ";
/// The first message of the agent after every boot.
pub const BOOTS: &str = "running as PID 1";

/// Steps 1, 2 and 4 to 8 of the acceptance run.
pub fn five(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    smoke(story, watch)?;
    story.step("4b, 5b a node is frozen with a write in flight", |story| freeze_and_thaw(story, watch))?;
    story.step("6  node 3 loses its network", |story| unplug(story, watch, 3))?;
    story.step("7a nodes fail until one is left", |story| last_man::fall(story, watch))?;
    story.step("7b they return one by one", |story| last_man::rise(story, watch))?;
    story.step("8  the network splits 2 | 3", |story| split::run(story, watch))?;
    story.step("the agents' memory at the end", |story| memory(story, watch))
}

/// Formation, keys, pause, resume and rejoin.
pub fn smoke(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    story.step("1  the nodes boot and form a cluster", |story| form(story, watch))?;
    story.step("2  one key for each node, one reservation", |story| keys(story, watch))?;
    let paused = story.step("4  the holder of the reservation is paused", |story| pause(story, watch))?;
    story.step("5  it is resumed, fences itself and rejoins", |story| resume(story, watch, paused))
}

pub fn form(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let ids = watch.ids();
    let members = watch.together(&ids)?;
    story.saw(format_args!("all gates are open in one active view: {members:?} (node: incarnation)"));
    for &id in &ids {
        words(watch, id)?;
    }
    let votes = watch.votes(ids.len());
    story.saw(format_args!(
        "on every console `Nodes: {0} of {0} online`, `Expected votes: {votes}`, `Total votes: {votes}`, `Quorum: \
         {1}`; {0} nodes and \
         the quorum disk Online",
        ids.len(),
        votes / 2 + 1
    ));
    memory(story, watch)
}

/// Checks the terms that administrators know from cman_tool and clustat.
fn words(watch: &Watch<'_>, id: u8) -> Result<()> {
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
    wait::until(&format!("the words {wanted:?} from node {id}"), ANSWER_WITHIN, || {
        let node = watch.lab.node(id)?;
        let status = node.command("status", ANSWER_WITHIN)?;
        let nodes = node.command("nodes", ANSWER_WITHIN)?;
        let online = nodes.lines().filter(|line| line.contains(" Online")).count();
        let qdisk = nodes.lines().any(|line| line.contains("Online, Quorum Disk"));
        let said = wanted.iter().all(|words| status.lines().any(|line| line == words));
        Ok((said && qdisk && online == count + 1).then_some(()))
    })
}

fn memory(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let (resident, high_water) = watch.memory(&watch.ids())?;
    story.saw(format_args!("the largest agent: {resident} KiB resident, at most {high_water} KiB of the arena used"));
    story.figure(format_args!("{resident} KiB resident"));
    ensure!(resident <= RESIDENT_KIB_MAX, "{resident} KiB exceeds the limit of {RESIDENT_KIB_MAX}");
    Ok(())
}

pub fn keys(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let members = watch.together(&watch.ids())?;
    watch.keys_of(&members)?;
    let holder = watch.holder()?;
    story.saw(format_args!("another initiator lists:\n{}", listing(watch)?));
    let own = watch.lab.node(holder)?.command("keys", ANSWER_WITHIN)?;
    story.saw(format_args!("node {holder}, which holds the reservation, lists the same:\n{own}"));
    watch.writing(&members)?;
    story.saw("the workload of every node writes to the data disk");
    Ok(())
}

pub fn listing(watch: &Watch<'_>) -> Result<String> {
    Ok(format!("{}\n{}", watch.lab.listed_keys()?, watch.lab.listed_reservation()?))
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
    watch: &Watch<'_>,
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
    story.figure(format_args!("activated after {} ms", took.as_millis()));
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
    let budget = ACTIVE_WITHIN_BUDGET + watch.drain() + watch.lab.abort_within();
    ensure!(took <= budget, "the view was activated after {took:?}, which exceeds {budget:?}");
    Ok(last)
}

/// After the end of the fault: no late write, a self-fence, and a new incarnation in the cluster.
pub fn comes_back(
    story: &Story,
    watch: &Watch<'_>,
    node: u8,
    incarnation: u32,
    last: &LastWrite,
    marks: &Marks,
) -> Result<()> {
    let booted = watch.heard(node, BOOTS, marks, BOOT_WITHIN)?;
    last.check()?;
    let why = watch.said(node, marks)?;
    let why = why.lines().find_map(|line| line.split_once(RESETS)).map(|(_, why)| why.trim().to_owned());
    let why = why.unwrap_or_else(|| "its watchdog was not fed".into());
    story.saw(format_args!("node {node} was reset ({why}) and boots: {booted}"));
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

pub fn pause(story: &mut Story, watch: &Watch<'_>) -> Result<Paused> {
    let before = watch.together(&watch.ids())?;
    let node = watch.holder()?;
    story.saw(format_args!("before:\n{}", listing(watch)?));
    let (marks, since) = (watch.marks(), Instant::now());
    watch.lab.node(node)?.pause()?;
    story.did(format_args!("paused node {node}, which holds the reservation"));
    let mut last = evicted(story, watch, &[node], &before, &marks, since)?;
    story.saw(format_args!("after:\n{}", listing(watch)?));
    let last_write = last.pop().context("one node is gone")?;
    Ok(Paused { node, incarnation: before[&node], last_write })
}

fn resume(story: &mut Story, watch: &Watch<'_>, paused: Paused) -> Result<()> {
    let Paused { node, incarnation, last_write } = paused;
    let marks = watch.marks();
    watch.lab.node(node)?.resume()?;
    story.did(format_args!("resumed node {node}"));
    comes_back(story, watch, node, incarnation, &last_write, &marks)
}

/// Stops QEMU itself, including I/O that the guest has issued and QEMU has not sent yet. This is a harsher test than a
/// pause.
fn freeze_and_thaw(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let before = watch.together(&watch.ids())?;
    let node = watch.holder()?;
    watch.writing(&before)?;
    let (marks, since) = (watch.marks(), Instant::now());
    watch.lab.node(node)?.freeze()?;
    story.did(format_args!("stopped the host process of node {node} during its writes"));
    let last = evicted(story, watch, &[node], &before, &marks, since)?;
    watch.lab.node(node)?.thaw()?;
    story.did(format_args!("resumed it: it sends its queued I/O"));
    comes_back(story, watch, node, before[&node], &last[0], &marks)
}

fn unplug(story: &mut Story, watch: &Watch<'_>, node: u8) -> Result<()> {
    let before = watch.together(&watch.ids())?;
    let (marks, since) = (watch.marks(), Instant::now());
    watch.lab.node(node)?.set_link(false)?;
    story.did(format_args!("unplugged the network of node {node}; it still reaches both disks"));
    let last = evicted(story, watch, &[node], &before, &marks, since)?;
    watch.heard(node, BOOTS, &marks, BOOT_WITHIN)?;
    watch.lab.node(node)?.set_link(true)?;
    story.did(format_args!("plugged it in again after node {node} had fenced itself"));
    comes_back(story, watch, node, before[&node], &last[0], &marks)
}
