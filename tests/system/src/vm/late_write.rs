//! Large writes of a frozen machine. The target has accepted their commands, and their data arrive when it thaws.

use std::time::Instant;

use anyhow::{Result, ensure};
use quorate::config::Workload;
use quorate_lab::acceptance::steps::ACTIVE_WITHIN;
use quorate_lab::config::Config;
use quorate_lab::machines::Machines;
use quorate_lab::machines::{ANSWER_WITHIN, BOOT_WITHIN};
use quorate_lab::story::Story;
use quorate_lab::vm::lab::{Lab, LabOptions};
use quorate_lab::wait;
use quorate_lab::watch::BOOTS;
use quorate_lab::watch::Watch;
use xtask::image::extras::Extras;

use super::Run;

const VICTIM: u8 = 3;
/// The part of the data disk that the victim fills with zeros.
const REGION_BYTES: usize = 4 << 20;
const WORKLOAD: &str = r#"#!/bin/busybox sh
/bin/busybox --install -s /bin
# The kernel probes SCSI disks in parallel, so sda may be either LUN.
disk=/dev/$(ls /sys/class/scsi_device/*:0:0:0/device/block 2>/dev/null || echo nvme0n1)
grep -q quorate.node=3 /proc/cmdline && for at in 0 1 2 3; do
    while dd if=/dev/zero of=$disk bs=64k count=16 seek=$((at * 16)) oflag=direct conv=notrunc 2>/dev/null; do :; done &
done
exec sleep inf
"#;

/// Runs three nodes. In every second round the coordinator is switched off as soon as the victim's key is gone.
pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    let workload = Workload::Program("/workload".try_into()?);
    let (config, _) = run.target.suit(Config::for_lab("five-node")?.first_nodes(3).with_workload(workload));
    let extras =
        Extras::default().with_program("bin/busybox", "/bin/busybox".as_ref()).with_script("workload", WORKLOAD);
    let cluster = config.cluster()?;
    Lab::start(&LabOptions { extras, ..run.options(3, Some(config)) })?.run(|lab| {
        let watch = Watch::new(lab, cluster);
        (0..run.rounds).try_for_each(|_| {
            story.step("a node is frozen in its writes", |story| round(story, &watch, false))?;
            story.step("and the coordinator dies during the abort", |story| round(story, &watch, true))
        })
    })
}

fn round(story: &mut Story, watch: &Watch<'_>, coordinator_dies: bool) -> Result<()> {
    let (disk, ones) = (watch.lab.data_file(), vec![0xff; REGION_BYTES]);
    let zeros = || {
        let mut region = vec![0; REGION_BYTES];
        disk.read_at(&mut region, 0).map(|()| region.iter().filter(|byte| **byte == 0).count())
    };
    watch.together(&watch.ids())?;
    let coordinator = watch.coordinator(1)?;
    let dead = (coordinator_dies && coordinator != VICTIM).then_some(coordinator);
    disk.write(&ones)?;
    wait::until("the victim's writes", ANSWER_WITHIN, || Ok((zeros()? == REGION_BYTES).then_some(())))?;

    let (marks, since) = (watch.marks(), Instant::now());
    watch.lab.node(VICTIM)?.freeze()?;
    wait::until("the victim's key to go", ACTIVE_WITHIN, || Ok((!watch.keys()?.contains_key(&VICTIM)).then_some(())))?;
    let key_ms = since.elapsed().as_millis();
    if let Some(dead) = dead {
        watch.lab.node(dead)?.kill();
        story.did(format_args!("switched off node {dead}"));
    }
    let left = watch.but(&[VICTIM, dead.unwrap_or(VICTIM)]);
    let (took, _) = watch.wait_active(&left, &marks, since, ACTIVE_WITHIN)?;
    disk.write(&ones)?;
    // Without its network the victim cannot join again, and write as a member, before the region is read.
    watch.lab.partition(&[&watch.but(&[VICTIM])]);
    watch.lab.node(VICTIM)?.thaw()?;
    watch.wait_for_line(VICTIM, BOOTS, &marks, BOOT_WITHIN)?;
    let late = zeros()?;
    watch.lab.heal();
    story
        .figure(format_args!("key gone after {key_ms} ms, activated after {} ms, {late} late bytes", took.as_millis()));
    ensure!(late == 0, "LATE WRITE: {late} bytes of the victim landed after the activation");
    watch.check_no_reset_except(&[VICTIM], &marks)?;
    dead.map_or(Ok(()), |dead| watch.lab.node(dead)?.boot())
}
