//! Fencing by watchdog: a node that has lost the quorum disk and all peers is reset by its own watchdog, and the others
//! continue only after that.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_lab::machines::Machines;
use quorate_lab::machines::{ANSWER_WITHIN, BOOT_WITHIN};
use quorate_lab::story::Story;
use quorate_lab::vm::lab::Which;
use quorate_lab::vm::relay::Path;
use quorate_lab::watch::BOOTS;
use quorate_lab::watch::RESETS;
use quorate_lab::watch::Watch;
use quorate_lab::writes::LastWrite;
use xtask::board::Watchdog;

/// The lease, and the time to detect the loss of a node.
const ACTIVE_WITHIN: Duration = Duration::from_secs(60);
/// The last message of a kernel whose softdog was not fed. A hardware watchdog resets the machine without any message.
const SOFTDOG_FIRES: &str = "softdog: Initiating system reboot";

/// Runs three nodes of configs/watchdog.toml on machines with this watchdog.
pub fn run(story: &mut Story, watch: &Watch<'_>, watchdog: &Watchdog) -> Result<()> {
    story.step("the nodes boot and form a cluster", |story| form(story, watch))?;
    story.step("one node is cut off from everything but its data disk", |story| cut_off(story, watch, watchdog, 3))?;
    story.step("one node leaves and is still reset", |story| leaves(story, watch, 2))
}

/// The others rely on the watchdog of the node that leaves, so it must fire.
fn leaves(story: &mut Story, watch: &Watch<'_>, node: u8) -> Result<()> {
    let before = watch.together(&watch.ids())?;
    let (marks, since) = (watch.marks(), Instant::now());
    watch.lab.node(node)?.command("leave\nyes", ANSWER_WITHIN)?;
    story.did(format_args!("typed `leave` on node {node}"));
    watch.wait_for_line(node, "this node left the cluster", &marks, ACTIVE_WITHIN)?;
    story.saw(format_args!("it left after {} ms", since.elapsed().as_millis()));
    let (took, line) = watch.wait_active(&watch.but(&[node]), &marks, since, ACTIVE_WITHIN)?;
    story.saw(format_args!("activated after {} ms; {line}", took.as_millis()));
    watch.wait_for_line(node, BOOTS, &marks, BOOT_WITHIN)?;
    let printed = watch.printed(node, &marks)?;
    ensure!(!printed.contains(RESETS), "the node fenced itself: {printed}");
    let now = watch.together(&watch.ids())?;
    ensure!(watch.but(&[node]).iter().all(|id| now[id] == before[id]), "{before:?} before, {now:?} now");
    story.saw(format_args!("it was reset by its watchdog, and has rejoined as incarnation {}", now[&node]));
    Ok(())
}

fn form(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let members = watch.together(&watch.ids())?;
    watch.writing(&members)?;
    story.saw(format_args!("all gates are open, and every workload writes: {members:?} (node: incarnation)"));
    let status = watch.answers(1, "status", "Watchdog: may be fed", ANSWER_WITHIN)?;
    status.lines().filter(|line| line.contains("atchdog")).for_each(|line| story.saw(line));
    Ok(())
}

fn cut_off(story: &mut Story, watch: &Watch<'_>, watchdog: &Watchdog, node: u8) -> Result<()> {
    let before = watch.together(&watch.ids())?;
    let left = watch.but(&[node]);
    let (marks, since) = (watch.marks(), Instant::now());
    watch.lab.partition(&[&left, &[node]]);
    watch.lab.set_path(&[node], Which::Qdisk, Path::Hang)?;
    story.did(format_args!(
        "cut node {node} off from the others and from the quorum disk; it still writes to the data disk"
    ));
    let (took, line) = watch.wait_active(&left, &marks, since, ACTIVE_WITHIN)?;
    // Read immediately, because any later write is a late one.
    let last = LastWrite::of(watch.lab.data_file(), node, before[&node])?;
    story.saw(format_args!("activated after {} ms; {line}", took.as_millis()));
    story.figure(format_args!("activated after {} ms", took.as_millis()));
    let lease = watch.cluster.fencing.watchdog.context("the configuration fences by watchdog")?;
    ensure!(
        took > Duration::from_millis(lease.timeout_ms()),
        "activated before the watchdog could have fired: {took:?}"
    );
    // QEMU's reset waits for commands in flight. If the watchdog had not fired, the agent would now read its eviction
    // on the qdisk.
    watch.lab.set_path(&[node], Which::Qdisk, Path::Good)?;
    watch.wait_for_line(node, BOOTS, &marks, BOOT_WITHIN)?;
    let printed = watch.printed(node, &marks)?;
    ensure!(
        !printed.contains(RESETS),
        "the node fenced itself although it could not have learned of its eviction: {printed}"
    );
    let fired = printed.lines().find(|line| line.contains(SOFTDOG_FIRES));
    ensure!(fired.is_some() == watchdog.is_softdog(), "not reset by {}: {printed}", watchdog.module);
    fired.iter().for_each(|line| story.saw(format_args!("node {node}: {line}")));
    last.check()?;
    story.saw(format_args!(
        "it was reset by its {} and boots; the last write on the disk is number {}",
        watchdog.module,
        last.counter()
    ));
    watch.lab.heal();
    let now = watch.together(&watch.ids())?;
    ensure!(left.iter().all(|id| now[id] == before[id]), "another node was reset: {before:?} before, {now:?} now");
    last.check()?;
    story.saw(format_args!("it has rejoined as incarnation {}, and no other node was reset", now[&node]));
    Ok(())
}
