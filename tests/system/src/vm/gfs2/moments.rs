//! Failures at critical moments: during a recovery, a mount, or an unmount.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use quorate_guest::line::Command;
use quorate_lab::story::Story;
use quorate_lab::wait;

use super::faults::{self, Fallen, Fault, Struck};
use super::stage::{RECOVERED_WITHIN, Stage};

/// A kernel message at the start of a DLM recovery, which removes a node from a lockspace or adds one.
const RECOVERY: &str = ": dlm_recover ";

/// The timeout from the loss of a mounting node to the end of another node's mount. It covers the eviction, the
/// recovery, and GFS2's own pauses between attempts.
const MOUNTED_WITHIN: Duration = Duration::from_secs(60);

/// Appears in a list of blocked tasks if GFS2 is in its known deadlock (docs/internals/protocol/lockspaces.md). No
/// agent can resolve it.
const WAITS_FOR_ITS_MOUNT: &str = "gfs2_recover_set+";

/// One node is paused. When the first kernel begins its recovery, possibly before the others, the coordinator fails
/// too.
pub fn coordinator(story: &mut Story, stage: &Stage<'_>) -> Result<()> {
    let watch = stage.watch;
    stage.works_on(&watch.ids())?;
    let first = watch.coordinator(watch.ids()[0])?;
    let victim = *faults::others(stage)?.last().context("there are others")?;
    let struck = Struck::soon(stage, &[(victim, Fault::Pause), (first, Fault::Kill)])?;
    Fault::Pause.inject(stage, victim)?;
    story.did(Fault::Pause.reported(victim));
    let by = wait::until("a kernel to begin its recovery", RECOVERED_WITHIN, || {
        for id in watch.but(&[victim]) {
            if stage.kernel(id, &struck.lines)?.iter().any(|line| line.contains(RECOVERY)) {
                return Ok(Some(id));
            }
        }
        Ok(None)
    })?;
    Fault::Kill.inject(stage, first)?;
    story.did(format_args!("{}, the coordinator, when node {by} began its recovery", Fault::Kill.reported(first)));
    let took = struck.replayed(story, stage)?;
    let fallen = faults::gone_on(story, stage, struck, took)?;
    back(story, stage, &fallen)
}

/// A node fails while another one is waiting to be admitted to the lockspace.
pub fn mounting(story: &mut Story, stage: &Stage<'_>) -> Result<()> {
    let (comes, falls) = comes_and_falls(stage)?;
    stage.unmount(&[comes])?;
    story.did(format_args!("unmounted on node {comes}"));
    let struck = Struck::soon(stage, &[(falls, Fault::Kill)])?;
    let mount = stage.begin_mount(comes)?;
    stage.wait_for_kernel_line(comes, "joining the lockspace group", &struck.lines)?;
    Fault::Kill.inject(stage, falls)?;
    story.did(format_args!("{}, while node {comes} mounts", Fault::Kill.reported(falls)));
    let took = struck.replayed(story, stage)?;
    stage.done(comes, &mount)?;
    story.saw(format_args!("node {comes} has mounted within {} ms of the fault", struck.since.elapsed().as_millis()));
    stage.work(&[comes])?;
    let fallen = faults::gone_on(story, stage, struck, took)?;
    back(story, stage, &fallen)
}

/// Two nodes mount at the same time and one of them loses power, at a later point in its mount in each round. The other
/// node's mount must finish promptly, unless it hits a known kernel deadlock. In every other round no other node has
/// the file system mounted, so that one of the two is the first to mount it.
pub fn race(story: &mut Story, stage: &Stage<'_>) -> Result<()> {
    let ids = stage.ids();
    stage.mount_on(&[])?;
    let pair = comes_and_falls(stage)?;
    let since = Instant::now();
    let mounts = [stage.begin_mount(pair.0)?, stage.begin_mount(pair.1)?];
    stage.done(pair.0, &mounts[0])?;
    stage.done(pair.1, &mounts[1])?;
    let whole = since.elapsed();
    story.saw(format_args!("a simultaneous mount on two nodes takes {} ms", whole.as_millis()));
    let (mut longest, mut deadlocks) = (Duration::ZERO, 0);
    for round in 0..stage.rounds {
        let coordinator = stage.watch.coordinator(ids[0])?;
        let other = *faults::others(stage)?.first().context("there are others")?;
        let (stays, falls) = if round % 4 < 2 { (coordinator, other) } else { (other, coordinator) };
        let mounted = if round % 2 == 0 { stage.watch.but(&[stays, falls]) } else { Vec::new() };
        stage.mount_on(&mounted)?;
        let (lines, since) = (stage.marks()?, Instant::now());
        let mount = stage.begin_mount(stays)?;
        stage.begin_mount(falls)?;
        let moment = whole * round / stage.rounds;
        std::thread::sleep(moment.saturating_sub(since.elapsed()));
        let since = Instant::now();
        Fault::Kill.inject(stage, falls)?;
        let done = stage.line(stays)?.answer(&mount, MOUNTED_WITHIN);
        let what = format!(
            "switched off node {falls} {} ms after the start of its mount, with {mounted:?} mounted",
            moment.as_millis()
        );
        let mut boot = vec![falls];
        match done {
            Ok(_) => {
                let took = since.elapsed();
                story.saw(format_args!("{what}: node {stays} mounted {} ms later", took.as_millis()));
                longest = longest.max(took);
            }
            Err(error) => {
                // The kernel lists its blocked tasks. The guest replies with an error, because this file cannot be
                // synced.
                stage.line(stays)?.send(&Command::Write { file: "/proc/sysrq-trigger".into(), text: "w".into() })?;
                stage
                    .wait_for_kernel_line(stays, WAITS_FOR_ITS_MOUNT, &lines)
                    .map_err(|_| error.context(what.clone()))?;
                story.saw(format_args!("{what}: GFS2 on node {stays} hit its known deadlock"));
                deadlocks += 1;
                Fault::Reset.inject(stage, stays)?;
                boot.push(stays);
            }
        }
        stage.watch.lab.node(falls)?.boot()?;
        stage.mounted(&boot, &lines)?;
        stage.watch.together(&ids)?;
    }
    let rounds = stage.rounds;
    story.figure(format_args!(
        "{rounds} rounds, at most {} ms; {deadlocks} with GFS2's known deadlock",
        longest.as_millis()
    ));
    stage.mount_on(&ids)?;
    stage.work(&ids)
}

/// Another node unmounts before the failure is detected. It can leave the lockspace only after the others have
/// recovered.
pub fn leaving(story: &mut Story, stage: &Stage<'_>) -> Result<()> {
    let (leaves, falls) = comes_and_falls(stage)?;
    stage.rest(&[leaves])?;
    let struck = Struck::soon(stage, &[(falls, Fault::Kill)])?;
    Fault::Kill.inject(stage, falls)?;
    story.did(Fault::Kill.reported(falls));
    let unmount = stage.begin_unmount(leaves)?;
    story.did(format_args!("started to unmount on node {leaves}"));
    let took = struck.replayed(story, stage)?;
    stage.done(leaves, &unmount)?;
    story
        .saw(format_args!("node {leaves} has unmounted within {} ms of the fault", struck.since.elapsed().as_millis()));
    stage.done(leaves, &stage.begin_mount(leaves)?)?;
    story.did(format_args!("mounted again on node {leaves}"));
    stage.work(&[leaves])?;
    let fallen = faults::gone_on(story, stage, struck, took)?;
    back(story, stage, &fallen)
}

/// Two nodes other than the coordinator.
fn comes_and_falls(stage: &Stage<'_>) -> Result<(u8, u8)> {
    let others = faults::others(stage)?;
    Ok((others[0], others[1]))
}

fn back(story: &mut Story, stage: &Stage<'_>, fallen: &Fallen) -> Result<()> {
    faults::rise(story, stage, fallen)?;
    faults::verify(story, stage, fallen)?;
    story.figure(format_args!("replayed after {} ms", fallen.replayed.as_millis()));
    Ok(())
}

/// Without any fault, all nodes unmount, including the last one, and mount again.
pub fn remount(story: &mut Story, stage: &Stage<'_>) -> Result<()> {
    let ids = stage.ids();
    let marks = stage.watch.marks();
    stage.verify(story, &ids)?;
    for &id in &ids {
        stage.unmount(&[id])?;
        story.did(format_args!("unmounted on node {id}"));
    }
    for &id in &ids {
        stage.done(id, &stage.begin_mount(id)?)?;
        story.did(format_args!("mounted on node {id}"));
    }
    stage.work(&ids)?;
    stage.verify(story, &ids)?;
    stage.watch.check_no_reset_except(&[], &marks)?;
    stage.work(&ids)
}

/// A kernel that has erased the slots must not begin the next recovery. The exchange takes milliseconds. To hold it
/// open, the lowest node, which collects the slots, waits for two whose kernels do not reach each other.
pub fn slots(story: &mut Story, stage: &Stage<'_>) -> Result<()> {
    let (ids, watch) = (stage.ids(), stage.watch);
    let [low, ..] = ids[..] else { bail!("no nodes") };
    let others: Vec<u8> = faults::others(stage)?.into_iter().filter(|id| *id != low).collect();
    let [.., stays, falls] = others[..] else { bail!("this trial needs four nodes") };
    let mounts = *watch.but(&[low, stays, falls]).first().context("this trial needs four nodes")?;
    stage.unmount(&[mounts])?;
    stage.works_on(&[low, stays, falls])?;
    let (console, lines) = (watch.marks(), stage.marks()?);
    watch.lab.cut_tcp(stays, falls);
    stage.begin_mount(mounts)?;
    stage.wait_for_kernel_line(low, &format!("dlm_recover_members {} nodes", ids.len()), &lines)?;
    Fault::Kill.inject(stage, falls)?;
    story.did(Fault::Kill.reported(falls));
    story.saw(stage.wait_for_kernel_line(low, "dlm_recover_members_wait error", &lines)?);
    watch.wait_for_line(low, "forgotten the GFS2 journal", &console, RECOVERED_WITHIN)?;
    story.saw(format_args!("node {low} has reset itself"));
    ensure!(!stage.kernel(low, &lines)?.concat().contains("recover_slot jid"), "node {low} has skipped a journal");
    // The mount may never end, which is a limit of the kernel.
    stage.calm()?;
    stage.verify(story, &ids)?;
    stage.work(&ids)
}
