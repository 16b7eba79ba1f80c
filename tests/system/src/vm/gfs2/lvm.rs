//! GFS2 on a logical volume, as many RHCS users run it. Every node activates the volume for itself. Changes to the
//! volume group while several nodes have it active would have to be made on one node only; this trial makes no such
//! changes.

use std::io::{Seek, SeekFrom};

use anyhow::{Context, Result};
use fs_err as fs;
use quorate_guest::line::Command;
use quorate_lab::config::Config;
use quorate_lab::machines::Machines;
use quorate_lab::story::Story;
use quorate_lab::watch::Watch;
use xtask::image::extras::Extras;

use super::faults::{self, Fault};
use super::stage::Stage;
use super::{FILE_SYSTEM, JOURNAL_MIB, fsck, prepare};
use crate::vm::run::Run;

const NODES: u8 = 3;
const VOLUME: &str = "/dev/my-vg1/my-store1";

/// The workload mounts the file system, because the volume must be activated first.
pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    let config = run.target.suit(Config::as_shipped("gfs2")?.first_nodes(NODES)).0.without_mounts();
    let cluster = config.cluster()?;
    let mut lab = prepare(run, NODES, config, Extras::default().with_module("gfs2").with_storage_tools()?)?;
    lab.boot_nodes()?;
    lab.run(|lab| {
        let watch = Watch::new(lab, cluster);
        let stage = Stage::new(&watch, run)?;
        let done = play(story, &stage);
        if done.is_err() {
            stage.show_ends();
        }
        done
    })
}

fn play(story: &mut Story, stage: &Stage<'_>) -> Result<()> {
    let ids = stage.ids();
    let first = ids[0];
    story.step("lvm: create a volume group and a logical volume on the data disk", |story| {
        stage.watch.together(&ids)?;
        ids.iter().try_for_each(|&id| stage.ready(id, &Default::default()))?;
        let [disk, _] = stage.disks(first)?;
        story.saw(stage.program(first, &format!("/sbin/lvm vgcreate my-vg1 {disk}"))?.trim());
        story.saw(stage.program(first, "/sbin/lvm lvcreate --yes --extents 90%VG --name my-store1 my-vg1")?.trim());
        let table = format!("{}:{FILE_SYSTEM}", stage.watch.cluster.name);
        let journals = ids.len();
        let make = format!("/usr/sbin/mkfs.gfs2 -O -K -p lock_dlm -t {table} -j {journals} -J {JOURNAL_MIB} {VOLUME}");
        stage.program(first, &make)?;
        for &id in &ids[1..] {
            let printed = stage.program(id, "/sbin/lvm vgchange --activate y my-vg1")?;
            story.saw(format_args!("node {id}: {}", printed.trim()));
        }
        Ok(())
    })?;
    story.step("lvm: all nodes mount it and work", |story| {
        let reported = ids.iter().map(|&id| Ok((id, mount(stage, id)?))).collect::<Result<Vec<_>>>()?;
        reported.iter().try_for_each(|(id, asked)| stage.done(*id, asked))?;
        stage.work(&ids)?;
        stage.verify(story, &ids)?;
        stage.work(&ids)
    })?;
    story.step("lvm: a node is paused, its journal is replayed, and no record is lost", |story| {
        let fallen = faults::fall(story, stage, &[(*ids.last().context("there is a last node")?, Fault::Pause)])?;
        let report = stage.verify(story, &stage.watch.but(&fallen.gone()))?;
        fallen.check(&report)?;
        story.figure(format_args!("replayed after {} ms", fallen.replayed.as_millis()));
        stage.unmount(&stage.watch.but(&fallen.gone()))?;
        // The only volume of a new group is contiguous and starts at the group's first extent.
        let start = stage.program(first, "/sbin/lvm pvs --noheadings --nosuffix --units b --options pe_start")?;
        let volume = stage.watch.lab.files().join("volume.disk");
        let mut disk = fs::File::open(&stage.watch.lab.data_file().path)?;
        disk.seek(SeekFrom::Start(
            start.trim().parse().with_context(|| format!("invalid start of extents: {start}"))?,
        ))?;
        std::io::copy(&mut disk, &mut fs::File::create(&volume)?)?;
        story.saw(format_args!("unmounted; {}", fsck::run(stage, &volume)?));
        Ok(())
    })
}

fn mount(stage: &Stage<'_>, id: u8) -> Result<quorate_lab::vm::line::Asked> {
    stage.line(id)?.send(&Command::Mount {
        device: VOLUME.into(),
        directory: stage.directory().into(),
        kind: "gfs2".into(),
        options: "noatime".into(),
    })
}
