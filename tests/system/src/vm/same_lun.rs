//! Data and quorum disk on one LUN, which has a single reservation: a fenced node cannot write its slot either until it
//! is admitted.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate::base::{Incarnation, NodeId};
use quorate::disk::{Expect, Image, Unit, decode_image};
use quorate_lab::acceptance::last_man;
use quorate_lab::acceptance::steps::{self, Paused};
use quorate_lab::machines::BOOT_WITHIN;
use quorate_lab::machines::Machines;
use quorate_lab::story::Story;
use quorate_lab::vm::lab::Which;
use quorate_lab::vm::relay::Path;
use quorate_lab::wait;
use quorate_lab::watch::{BOOTS, RESETS};
use quorate_lab::watch::{Marks, Members, Watch, plain};

use super::qdisk::{LOGGED_WITHIN, Seen, coordinator, lasts};

/// Logged by an agent when the reservation blocks its slot write.
const REFUSED: &str = "the LUN's reservation refuses this node";
/// Logged by an agent that has written its slot.
const USED: &str = "Using the quorum disk.";
/// The status of a node while its LUN hangs.
const HUNG: [(&str, &str); 2] = [
    ("status -v", "Quorum disk: NOT usable: it does not answer"),
    ("status -v", "Waiting for: data disk data1, which does not answer"),
];
/// The timeout for two nodes that boot, wait for a possible quorate node, and register before they are in a view.
const BEGUN_WITHIN: Duration = Duration::from_secs(120);

/// Runs the nodes of configs/same-lun.toml.
pub fn run(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    story.step("the nodes boot and form a cluster", |story| steps::form(story, watch))?;
    story.step("one key for each node, one reservation covering both partitions", |story| reserved(story, watch))?;
    let paused = story.step("the holder of the reservation is paused", |story| steps::pause(story, watch))?;
    story.step("it is resumed: only its new incarnation writes the slot", |story| resume(story, watch, paused))?;
    story.step("a node loses its network, boots, and waits", |story| cut_off(story, watch))?;
    story.step("the LUN hangs for one node", |story| hangs(story, watch))?;
    story.step("the connection of one node to the LUN is closed", |story| closed(story, watch))?;
    story.step("the hypervisor detaches the LUN from one node", |story| detached(story, watch))?;
    story.step("nodes fail until one is left", |story| last_man::fall(story, watch))?;
    story.step("they return one by one", |story| last_man::rise(story, watch))?;
    story.step("all nodes fail: the fenced ones start without the last survivor", |story| begin(story, watch))
}

/// Shows the registrations with sg_persist, and checks that an initiator without a key cannot write to either
/// partition.
fn reserved(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    steps::keys(story, watch)?;
    story.saw(watch.lab.observe("grep ${data#/dev/} /proc/partitions")?);
    for (partition, file) in [(1, watch.lab.qdisk_file()), (2, watch.lab.data_file())] {
        // The last block, which is unused.
        let last = file.bytes / 4096 - 1;
        let write = format!("dd if=/dev/zero of=${{data}}{partition} bs=4096 seek={last} count=1 oflag=direct");
        let printed = watch.lab.observe(&format!("{write}; true"))?;
        // Linux reports a reservation conflict as EBADE, unlike any other failed write.
        let refused = printed.lines().find(|line| line.contains("Invalid exchange"));
        let refused =
            refused.with_context(|| format!("a write to partition {partition} was not refused:\n{printed}"))?;
        story.saw(format_args!("another initiator, without a key: {refused}"));
    }
    Ok(())
}

/// The incarnation and sequence number in a node's slot, decoded from the file behind the LUN by the agent's own code.
fn slot(watch: &Watch<'_>, node: u8) -> Result<(Incarnation, u64)> {
    let expect = Expect::of(&watch.cluster).context("the configuration has a quorum disk")?;
    let mut records = vec![0; expect.read_len(Unit::SMALLEST)];
    watch.lab.qdisk_file().read_at(&mut records, 0)?;
    let mut image = Image::empty();
    decode_image(&mut image, &records, Unit::SMALLEST, &expect);
    let index = NodeId::new(node).context("lab node ids are in range")?.index();
    let slot = image.slots[index].valid().with_context(|| format!("node {node} has no slot on the disk"))?;
    Ok((slot.incarnation, slot.sequence))
}

fn resume(story: &mut Story, watch: &Watch<'_>, paused: Paused) -> Result<()> {
    let Paused { node, incarnation, last_write } = paused;
    let fenced = slot(watch, node)?;
    ensure!(fenced.0.0 == incarnation, "the slot of node {node} belongs to another incarnation: {fenced:?}");
    let marks = watch.marks();
    watch.lab.node(node)?.resume()?;
    story.did(format_args!("resumed node {node}"));
    watch.wait_for_line(node, BOOTS, &marks, BOOT_WITHIN)?;
    no_late_slot(story, watch, node, fenced)?;
    steps::comes_back(story, watch, node, incarnation, &last_write, &marks)?;
    let_in(story, watch, node, &marks).map(drop)
}

/// Fails if a fenced incarnation has written its slot since.
fn no_late_slot(story: &Story, watch: &Watch<'_>, node: u8, fenced: (Incarnation, u64)) -> Result<()> {
    let (incarnation, sequence) = slot(watch, node)?;
    ensure!(
        (incarnation, sequence) == fenced || incarnation > fenced.0,
        "LATE SLOT: node {node} had written {fenced:?} when it was fenced, and now {sequence} is on the disk"
    );
    story.saw(format_args!("the last slot write of its incarnation {1} is number {0}", fenced.1, fenced.0));
    Ok(())
}

/// The console output of a node since its first boot after these marks; empty if it has not booted.
fn booted(watch: &Watch<'_>, node: u8, marks: &Marks) -> Result<String> {
    let printed = watch.printed(node, marks)?;
    Ok(printed.split_once(BOOTS).map(|(_, booted)| booted.to_owned()).unwrap_or_default())
}

/// Waits for a message of a node after its boot, and returns the line.
fn logged_after_boot(watch: &Watch<'_>, node: u8, text: &str, marks: &Marks) -> Result<String> {
    wait::until(&format!("`{text}` from node {node} after its boot"), BOOT_WITHIN, || {
        Ok(booted(watch, node, marks)?.lines().find(|line| line.contains(text)).map(plain))
    })
}

/// Checks that a booted node writes its slot without another reset. Returns whether the write was refused before, which
/// depends on whether its key was registered in time.
fn let_in(story: &Story, watch: &Watch<'_>, node: u8, marks: &Marks) -> Result<bool> {
    let used = logged_after_boot(watch, node, USED, marks)?;
    let printed = booted(watch, node, marks)?;
    ensure!(!printed.contains(RESETS), "node {node} has fenced itself before it joined:\n{printed}");
    let refused = printed.lines().find(|line| line.contains(REFUSED));
    refused.iter().for_each(|line| story.saw(plain(line)));
    story.saw(used);
    Ok(refused.is_some())
}

/// The node can read the disk but not write to it. While others have quorum there, it must not register by itself.
fn cut_off(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let node = *watch.ids().last().context("there is a last node")?;
    let left = watch.but(&[node]);
    let before = watch.together(&watch.ids())?;
    let (marks, since) = (watch.marks(), Instant::now());
    watch.lab.node(node)?.set_link(false)?;
    story.did(format_args!("unplugged the network of node {node}; it still reaches the LUN"));
    let last = steps::evicted(story, watch, &[node], &before, &marks, since)?;
    let fenced = slot(watch, node)?;
    story.saw(logged_after_boot(watch, node, REFUSED, &marks)?);
    no_late_slot(story, watch, node, fenced)?;
    watch.lasts(&[node], Duration::from_millis(2 * u64::from(watch.cluster.timing.io_timeout_ms)))?;
    let members = watch.together(&left)?;
    watch.keys_of(&members)?;
    ensure!(!booted(watch, node, &marks)?.contains(RESETS), "node {node} registered, was preempted and reset again");
    story.saw(format_args!("it waits, and does not register alongside {left:?}"));
    watch.lab.node(node)?.set_link(true)?;
    story.did("plugged it in again");
    steps::comes_back(story, watch, node, before[&node], &last[0], &marks)?;
    let_in(story, watch, node, &marks).map(drop)
}

fn hangs(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let node = coordinator(watch)?.1[0];
    let fault = || {
        watch.lab.set_path(&[node], Which::Data, Path::Hang)?;
        Ok(format!("made the path to the LUN hang for node {node}"))
    };
    without_disks(story, watch, node, &HUNG, fault, || watch.lab.set_path(&[node], Which::Data, Path::Good))
}

fn closed(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let node = coordinator(watch)?.1[0];
    let sessions = watch.lab.sessions(node, Which::Data)?;
    let fault = || {
        watch.lab.set_path(&[node], Which::Data, Path::Cut)?;
        Ok(format!("closed node {node}'s connection to the LUN, and every new one it opens"))
    };
    without_disks(story, watch, node, &HUNG, fault, || {
        watch.lab.set_path(&[node], Which::Data, Path::Good)?;
        wait::until("QEMU's initiator to log in again", BOOT_WITHIN, || {
            Ok((watch.lab.sessions(node, Which::Data)? > sessions).then_some(()))
        })
    })
}

fn detached(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let node = coordinator(watch)?.1[0];
    let expected = [
        ("status -v", "Quorum disk: NOT usable: the device is missing"),
        ("keys", "Last error: the device is missing"),
    ];
    let fault = || {
        watch.lab.unplug_disk(node, Which::Data)?;
        Ok(format!("detached the LUN from node {node}"))
    };
    without_disks(story, watch, node, &expected, fault, || watch.lab.plug_disk(node, Which::Data))
}

/// One node loses both disks for a while, and no node is reset because of it. If its initiator had to log in again, the
/// node has a new I_T nexus, cannot write to either disk, and resets.
fn without_disks(
    story: &mut Story,
    watch: &Watch<'_>,
    node: u8,
    expected: &[(&str, &str)],
    fault: impl FnOnce() -> Result<String>,
    heal: impl FnOnce() -> Result<()>,
) -> Result<()> {
    // Only the coordinator counts the quorum disk, so another node's loss of it does not change the total.
    let seen = Seen { by: &[node], expected, votes: Some(watch.votes(watch.ids().len())) };
    let meanwhile = |story: &mut Story, before: &Members| {
        let well: Members =
            before.iter().filter(|(id, _)| **id != node).map(|(id, incarnation)| (*id, *incarnation)).collect();
        watch.writing(&well)?;
        let asked = watch.but(&[node])[0];
        let line = watch.answers(asked, "nodes", "no disks", LOGGED_WITHIN)?;
        story.saw(format_args!("node {asked}, `nodes`: {}; all others write", line.trim()));
        Ok(())
    };
    lasts(story, watch, &seen, fault, meanwhile, || {
        heal()?;
        Ok("restored the LUN".into())
    })?;
    watch.answers(node, "qdisk", "State: usable", LOGGED_WITHIN).map(drop)
}

/// The first node fences all others and then fails. The others were preempted, so none of them can write to the disk,
/// but they need its votes for a quorum.
fn begin(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let ids = watch.ids();
    let (survivor, fenced) = ids.split_first().context("there is a first node")?;
    let before = watch.together(&ids)?;
    let (marks, since) = (watch.marks(), Instant::now());
    for node in fenced {
        watch.lab.node(*node)?.kill();
    }
    story.did(format_args!("switched off nodes {fenced:?}"));
    let last = steps::evicted(story, watch, fenced, &before, &marks, since)?;
    watch.lab.node(*survivor)?.kill();
    story.did(format_args!("switched off node {survivor}; the registrations on the LUN:\n{}", watch.listing()?));
    let (marks, since) = (watch.marks(), Instant::now());
    fenced.iter().try_for_each(|node| watch.lab.node(*node)?.boot())?;
    story.did(format_args!("switched on nodes {fenced:?}"));
    let (took, line) = watch.wait_active(fenced, &marks, since, BEGUN_WITHIN)?;
    story.saw(format_args!("activated {} ms after they were switched on; {line}", took.as_millis()));
    story.figure(format_args!("activated {} ms after they were switched on", took.as_millis()));
    let refused = fenced.iter().map(|node| let_in(story, watch, *node, &marks)).collect::<Result<Vec<_>>>()?;
    ensure!(refused.contains(&true), "no slot write was refused, although only a foreign key was registered");
    let members = watch.together(fenced)?;
    watch.keys_of(&members)?;
    watch.writing(&members)?;
    story.saw(format_args!("{}\n{}", watch.votes_table(fenced[0])?, watch.listing()?));
    watch.lab.node(*survivor)?.boot()?;
    story.did(format_args!("switched on node {survivor}"));
    let members = watch.together(&ids)?;
    watch.keys_of(&members)?;
    watch.writing(&members)?;
    last.iter().try_for_each(|last| last.check())?;
    story.saw(format_args!("all nodes are in one view, with {} keys; no late write", members.len()));
    Ok(())
}
