//! Three nodes with Debian: the agent starts in the initramfs and continues as a daemon of the system. A GFS2 in
//! /etc/fstab waits for the gate, and a service waits for the GFS2.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_lab::acceptance::steps::ACTIVE_WITHIN;
use quorate_lab::config::Config;
use quorate_lab::machines::ANSWER_WITHIN;
use quorate_lab::machines::Machines;
use quorate_lab::story::Story;
use quorate_lab::vm::distro::{self, MOUNT_POINT, SERVED, SERVES, Tool};
use quorate_lab::vm::lab::{Lab, LabOptions};
use quorate_lab::wait;
use quorate_lab::watch::RESETS;
use quorate_lab::watch::{Marks, Members, Watch, plain};
use xtask::board::Board;
use xtask::image::extras;
use xtask::paths::RunDir;
use xtask::process;

use super::Run;

const BOARD: &str = "debian";
/// Without a quorum disk, two of three nodes are a quorum and one is not.
const CONFIG: &str = "three-node-no-qdisk";
/// Complete systems that boot on two busy cores may be silent for a second.
const MAX_PAUSE_MS: u32 = 2200;
/// Sufficient for three journals.
const DATA_BYTES: u64 = 256 << 20;
/// Logged by an agent that knows its identity.
const AWAKE: &str = "quorate: this is node ";
/// Logged by the agent when the system leaves the initramfs.
const MOVED: &str = "switched to the real root";
/// A repeated message of the gate's systemd unit.
const WAITS: &str = "quorate wait: not active yet";
/// Logged by an agent that has left with the others' consent.
const LEFT: &str = "this node left the cluster";
/// The timeout for a recovery of the file system under emulation.
const RECOVERED_WITHIN: Duration = Duration::from_secs(120);
/// How many times the waiting message must repeat to prove that a lone node keeps waiting.
const REPEATS: usize = 3;

/// Installs Debian, boots it, and injects faults.
pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    let tool = if run.dracut { Tool::Dracut } else { Tool::InitramfsTools };
    let (config, given_up) = run.target.suit(Config::load(CONFIG)?.with_max_pause(MAX_PAUSE_MS));
    given_up.iter().for_each(|what| println!("with {what}"));
    let cluster = config.cluster()?;
    let table = format!("{}:storage", cluster.name);
    let files = RunDir::create()?;
    let name = format!("install Debian with {} and the package", tool.name());
    let system = story.step(&name, |story| {
        let system = distro::install(&run.suite, tool, &config, &table, &Board::for_qemu(BOARD)?, &files)?;
        let (with, without) = system.initrd_bytes;
        story.saw(format_args!("the initramfs is {with} bytes, {without} without the agent"));
        story.figure(format_args!("{} additional bytes", with.saturating_sub(without)));
        Ok(system)
    })?;
    let options = run.options(3, Some(config));
    let options = LabOptions { board: BOARD.into(), data_bytes: DATA_BYTES, installed: Some(system), ..options };
    let mut lab = Lab::prepare(&options)?;
    let mut make = extras::gfs2_program("mkfs.gfs2")?;
    make.args(["-O", "-p", "lock_dlm", "-t", &table, "-j", "3", "-J", "8"]).arg(&lab.data_file().path);
    process::output(&mut make)?;
    let done = lab.run(|lab| run_steps(story, &Watch::new(lab, cluster)));
    run.finish(&mut lab, done)
}

fn run_steps(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    story.step("one of three nodes boots: its mount waits, but the boot completes", |story| alone(story, watch))?;
    story.step("the second node boots: the gates open, and the file systems are mounted", |story| {
        joins(story, watch, 2, &[1, 2])?;
        serves(story, watch, 1, &Marks::new(), 1)
    })?;
    story.step("the third node joins", |story| joins(story, watch, 3, &[1, 2, 3]))?;
    let incarnation =
        story.step("it is paused: it is fenced, and the others continue", |story| pause(story, watch, 3))?;
    story.step("it is resumed: it resets, and its service runs again", |story| resume(story, watch, 3, incarnation))?;
    story.step("a clean reboot: the node unmounts and leaves", |story| reboot(story, watch, 2))?;
    story.step("an agent hangs: the watchdog resets its machine", |story| hang(story, watch, 1))
}

fn alone(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let (node, marks, started) = (watch.lab.node(1)?, watch.marks(), Instant::now());
    node.boot()?;
    for expected in [AWAKE, MOVED] {
        let line = watch.wait_for_line(1, expected, &marks, watch.lab.boot_within())?;
        story.saw(format_args!("after {:.1} s: {line}", started.elapsed().as_secs_f32()));
    }
    node.wait_ready(watch.lab.boot_within())?;
    story.saw(format_args!("the system accepts commands after {:.1} s", started.elapsed().as_secs_f32()));
    let reported = wait::until(&format!("`{WAITS}` {REPEATS} times"), watch.lab.boot_within(), || {
        let printed = watch.printed(1, &marks)?;
        let reported: Vec<String> = printed.lines().filter(|line| line.contains(WAITS)).map(plain).collect();
        Ok((reported.len() >= REPEATS).then_some(reported))
    })?;
    reported.iter().for_each(|line| story.saw(line));
    let (status, _) = node.shell(&format!("findmnt {MOUNT_POINT}"), ANSWER_WITHIN)?;
    ensure!(status != 0, "{MOUNT_POINT} is mounted without quorum");
    let units = "quorate.service quorate-active.service lab-served.service";
    let (_, states) = node.shell(&format!("systemctl is-active {units}"), ANSWER_WITHIN)?;
    story.saw(format_args!("{units}: {}", states.replace('\n', " ")));
    ensure!(states.split_whitespace().eq(["active", "activating", "inactive"]), "the units are {states}");
    agent(story, watch, 1).map(drop)
}

/// Checks that there is one agent process, started in the initramfs, that no longer uses any of its files.
/// Returns its process id.
fn agent(story: &Story, watch: &Watch<'_>, id: u8) -> Result<String> {
    let find = "for p in /proc/[0-9]*; do case $(tr '\\0' ' ' < $p/cmdline) in @quorate*) echo agent=${p#/proc/}; \
                ls -l $p/root $p/cwd $p/fd; esac; done 2>/dev/null";
    let printed = watch.lab.node(id)?.command(find, ANSWER_WITHIN)?;
    let found: Vec<&str> = printed.lines().filter_map(|line| line.split_once("agent=").map(|(_, pid)| pid)).collect();
    ensure!(found.len() == 1, "expected one agent:\n{printed}");
    let opened: BTreeSet<&str> = printed.lines().filter_map(|line| line.split_once(" -> ").map(|(_, to)| to)).collect();
    let opened: Vec<&str> = opened.into_iter().filter(|to| to.starts_with('/')).collect();
    story.saw(format_args!("one agent, process {}; open files: {}", found[0], opened.join(" ")));
    // Device nodes and kernel pseudo-files are the same under every root, and /run is moved to the new one.
    let is_kept = |to: &Path| ["/dev", "/proc", "/sys", "/run"].iter().any(|kept| to.starts_with(kept));
    let of_a_root = |to: &&&str| **to != "/" && !is_kept(to.as_ref());
    let other: Vec<&&str> = opened.iter().filter(of_a_root).collect();
    ensure!(other.is_empty(), "the agent still uses {other:?}");
    Ok(found[0].trim().into())
}

fn joins(story: &mut Story, watch: &Watch<'_>, id: u8, all: &[u8]) -> Result<()> {
    let (node, marks, started) = (watch.lab.node(id)?, watch.marks(), Instant::now());
    node.boot()?;
    watch.wait_for_line(id, AWAKE, &marks, watch.lab.boot_within())?;
    story.saw(format_args!("the agent is ready after {:.1} s", started.elapsed().as_secs_f32()));
    node.wait_ready(watch.lab.boot_within())?;
    let took = started.elapsed().as_secs_f32();
    story.saw(format_args!("the system accepts commands after {took:.1} s"));
    story.figure(format_args!("boots in {took:.1} s"));
    let members = watch.together(all)?;
    watch.keys_of(&members)?;
    story.saw(format_args!("one active view with open gates: {members:?} (node: incarnation)"));
    serves(story, watch, id, &marks, 1)
}

/// Waits until the service on the file system has run `times` times in total.
fn serves(story: &Story, watch: &Watch<'_>, id: u8, marks: &Marks, times: usize) -> Result<()> {
    watch.wait_for_line(id, SERVES, marks, RECOVERED_WITHIN)?;
    let node = watch.lab.node(id)?;
    let mount = node.command(&format!("findmnt -n {MOUNT_POINT}"), ANSWER_WITHIN)?;
    // The system also writes to this console.
    let mount = mount.lines().find(|line| line.starts_with(MOUNT_POINT)).context("findmnt shows no mount")?;
    story.saw(format_args!("node {id}: {}", mount.split_whitespace().collect::<Vec<_>>().join(" ")));
    // Read on another node, if there is one. That node may mount later than this one.
    let served = format!("cat {SERVED}node{id} | wc -l");
    wait::until(&format!("{times} runs of the service on node {id}"), RECOVERED_WITHIN, || {
        let printed = watch.lab.node(1)?.command(&served, RECOVERED_WITHIN)?;
        Ok(printed.lines().any(|line| line.trim() == times.to_string()).then_some(()))
    })?;
    story.saw(format_args!("the service has run {times} times in total, as read on node 1"));
    Ok(())
}

fn pause(story: &mut Story, watch: &Watch<'_>, id: u8) -> Result<u32> {
    let before = watch.together(&watch.ids())?;
    let (marks, since) = (watch.marks(), Instant::now());
    watch.lab.node(id)?.pause()?;
    story.did(format_args!("paused node {id}"));
    let left = watch.but(&[id]);
    let (took, line) = watch.wait_active(&left, &marks, since, ACTIVE_WITHIN)?;
    story.saw(format_args!("activated after {} ms; {line}", took.as_millis()));
    story.figure(format_args!("activated after {} ms", took.as_millis()));
    let members: Members =
        before.iter().filter(|(node, _)| **node != id).map(|(id, incarnation)| (*id, *incarnation)).collect();
    watch.keys_of(&members)?;
    for other in left {
        let write = format!("date > {MOUNT_POINT}/after-the-fence-{other} && sync -f {MOUNT_POINT}");
        watch.lab.node(other)?.command(&write, RECOVERED_WITHIN)?;
        story.saw(format_args!("node {other} writes to {MOUNT_POINT} after {:.1} s", since.elapsed().as_secs_f32()));
    }
    before.get(&id).copied().context("the node was a member")
}

fn resume(story: &mut Story, watch: &Watch<'_>, id: u8, incarnation: u32) -> Result<()> {
    let marks = watch.marks();
    watch.lab.node(id)?.resume()?;
    story.did(format_args!("resumed node {id}"));
    let awake = watch.wait_for_line(id, AWAKE, &marks, watch.lab.boot_within())?;
    let printed = watch.printed(id, &marks)?;
    let why = printed.lines().find(|line| line.contains(RESETS)).map(plain);
    story.saw(why.unwrap_or_else(|| "it was reset by its watchdog".into()));
    story.saw(format_args!("it boots: {awake}"));
    returns(story, watch, id, incarnation, &marks)
}

/// A stopped agent cannot reset its machine. Only the watchdog can.
fn hang(story: &mut Story, watch: &Watch<'_>, id: u8) -> Result<()> {
    let incarnation = watch.together(&watch.ids())?[&id];
    let (node, pid) = (watch.lab.node(id)?, agent(story, watch, id)?);
    // The record of the service's first run has to outlast the reset.
    node.command("sync", RECOVERED_WITHIN)?;
    let marks = watch.marks();
    node.command(&format!("kill -STOP {pid}"), ANSWER_WITHIN)?;
    story.did(format_args!("stopped the agent of node {id}"));
    let awake = watch.wait_for_line(id, AWAKE, &marks, watch.lab.boot_within())?;
    let printed = watch.printed(id, &marks)?;
    ensure!(!printed.contains(RESETS) && !printed.contains("Kernel panic"), "not reset by the watchdog: {printed}");
    story.saw(format_args!("it boots: {awake}"));
    returns(story, watch, id, incarnation, &marks)
}

fn returns(story: &Story, watch: &Watch<'_>, id: u8, incarnation: u32, marks: &Marks) -> Result<()> {
    wait::until(&format!("node {id} to finish booting"), watch.lab.boot_within(), || {
        Ok(watch.printed(id, marks)?.contains(quorate_lab::vm::toolbox::READY).then_some(()))
    })?;
    let members = watch.together(&watch.ids())?;
    ensure!(members[&id] > incarnation, "node {id} has rejoined with the same incarnation {incarnation}");
    watch.keys_of(&members)?;
    story.saw(format_args!("it is a member again, as incarnation {}", members[&id]));
    serves(story, watch, id, marks, 2)
}

fn reboot(story: &mut Story, watch: &Watch<'_>, id: u8) -> Result<()> {
    let incarnation = watch.together(&watch.ids())?[&id];
    let (marks, since) = (watch.marks(), Instant::now());
    watch.lab.node(id)?.command("systemctl --no-block reboot", ANSWER_WITHIN)?;
    story.did(format_args!("ran `systemctl reboot` on node {id}"));
    let left = watch.wait_for_line(id, LEFT, &marks, RECOVERED_WITHIN)?;
    story.saw(format_args!("after {:.1} s: {left}", since.elapsed().as_secs_f32()));
    let (took, line) = watch.wait_active(&watch.but(&[id]), &marks, since, RECOVERED_WITHIN)?;
    story.saw(format_args!("activated after {} ms; {line}", took.as_millis()));
    let report = watch.lab.node(1)?.report("fences", ANSWER_WITHIN)?;
    let last = report["fences"].as_array().and_then(|fences| fences.last()).context("the report lists no fence")?;
    ensure!(last["node"] == id && last["why"] == "left", "node {id} should have left: {report}");
    watch.wait_for_line(id, AWAKE, &marks, watch.lab.boot_within())?;
    returns(story, watch, id, incarnation, &marks)
}
