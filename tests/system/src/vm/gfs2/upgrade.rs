//! A cluster of images goes from the last release to this commit, back, forward again, and to format 3, as
//! docs/guide/images.md says. The other nodes keep writing to the GFS2 while one of them reboots.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use fs_err as fs;
use quorate::config::Format;
use quorate_lab::config::{self, Config};
use quorate_lab::machines::{ANSWER_WITHIN, Machines};
use quorate_lab::story::Story;
use quorate_lab::vm::lab::Lab;
use quorate_lab::wait;
use quorate_lab::watch::{Marks, RESETS, Watch};
use xtask::board::Compression;
use xtask::image::cpio::Archive;
use xtask::image::extras::Extras;
use xtask::{build, process};

use super::stage::{RECOVERED_WITHIN, Stage};
use super::{fsck, make_file_system, prepare};
use crate::released;
use crate::vm::Run;

const NODES: u8 = 3;

/// An initramfs, and what its binary answers to `version`.
struct Image {
    bytes: Vec<u8>,
    version: String,
}

impl Image {
    /// The lab's image with this binary, and with the configuration as that binary compiles it.
    fn of(lab: &Lab, base: &[u8], binary: &Path, config: &Config) -> Result<Image> {
        let (source, compiled) = (lab.files().join("my.toml"), lab.files().join("next.cred"));
        fs::write(&source, config::toml(&config.cluster()?)?)?;
        process::output(Command::new(binary).args(["config", "compile"]).arg(&source).arg("-o").arg(&compiled))?;
        // The kernel unpacks the archives in turn, and a later file replaces an earlier one.
        let mut archive = Archive::new()?;
        archive.file("init", 0o755, &fs::read(binary)?)?;
        archive.file("etc/quorate/config", 0o600, &fs::read(&compiled)?)?;
        let version = process::text(Command::new(binary).arg("version"))?;
        Ok(Image { bytes: [base, &archive.pack(Compression::None)?].concat(), version })
    }

    /// Makes it the image of each next boot.
    fn install(&self, lab: &Lab) -> Result<()> {
        let next = lab.files().join("next.cpio");
        fs::write(&next, &self.bytes)?;
        // A running QEMU has the old file mapped.
        Ok(fs::rename(next, lab.files().join("node1.cpio"))?)
    }
}

pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    let (last, this) = (released::binary()?, build::binary()?);
    let (mut config, _) = run.target.suit(Config::as_shipped("gfs2")?.first_nodes(NODES));
    config.cluster.format = Format::Two;
    let cluster = config.cluster()?;
    let mut lab = prepare(run, NODES, config.clone(), Extras::default())?;
    make_file_system(&lab, &cluster.name)?;
    let base = fs::read(lab.files().join("node1.cpio"))?;
    let (old, new) = (Image::of(&lab, &base, &last, &config)?, Image::of(&lab, &base, &this, &config)?);
    old.install(&lab)?;
    lab.boot_nodes()?;
    let done = lab.run(|lab| {
        let watch = Watch::new(lab, cluster);
        let stage = Stage::new(&watch, run)?;
        story.step("images of the last release form a cluster, and work", |story| {
            stage.mounted(&stage.ids(), &Marks::new())?;
            stage.ids().into_iter().try_for_each(|id| check_version(story, &stage, id, &old))?;
            stage.work(&stage.ids())
        })?;
        for (title, image) in [("they are upgraded", &new), ("they go back", &old), ("they are upgraded again", &new)] {
            story.step(title, |story| roll(story, &stage, image))?;
        }
        let mut next = config.later(1);
        next.cluster.format = Format::Three;
        let newest = Image::of(lab, &base, &this, &next)?;
        story.step("a pasted configuration begins format 3", |story| paste(story, &stage))?;
        story.step("they boot images of that format", |story| roll(story, &stage, &newest))?;
        story.step("no record is lost, and no node was reset", |story| {
            stage.verify(story, &stage.ids())?;
            for id in stage.ids() {
                ensure!(!watch.printed(id, &Marks::new())?.contains(RESETS), "NEEDLESS RESET of node {id}");
            }
            ensure!(stage.count_kernel_lines("Journal replayed")? == 0, "a node has gone without an unmount");
            stage.unmount(&stage.ids())?;
            fsck::run(&stage, &lab.data_file().path).map(|verdict| story.saw(verdict))
        })
    });
    run.finish(&mut lab, done)
}

/// Reboots one node after the other into this image.
fn roll(story: &Story, stage: &Stage<'_>, image: &Image) -> Result<()> {
    let (watch, lab) = (stage.watch, stage.watch.lab);
    image.install(lab)?;
    for id in stage.ids() {
        let (node, console) = (lab.node(id)?, watch.marks());
        node.console().type_line("poweroff\nyes")?;
        wait::until("the machine to be off", RECOVERED_WITHIN, || Ok(node.check_on().err().map(drop)))?;
        lab.kill(id)?;
        stage.forget_workers(&[id]);
        stage.works_on(&watch.but(&[id]))?;
        let lines = stage.marks()?;
        lab.boot(id)?;
        stage.mounted(&[id], &lines)?;
        watch.together(&stage.ids())?;
        check_version(story, stage, id, image)?;
        stage.work(&stage.ids())?;
        watch.check_no_reset_except(&[id], &console)?;
    }
    Ok(())
}

fn check_version(story: &Story, stage: &Stage<'_>, id: u8, image: &Image) -> Result<()> {
    let version = stage.program(id, "/init version")?;
    ensure!(version.lines().next() == image.version.lines().next(), "node {id} runs {version}");
    story.saw(format_args!("node {id} runs {}", version.trim()));
    Ok(())
}

/// Pastes the configuration of the image that was made last into a console.
fn paste(story: &Story, stage: &Stage<'_>) -> Result<()> {
    let (watch, console) = (stage.watch, stage.watch.marks());
    let before = watch.together(&stage.ids())?;
    let text = process::text(Command::new("base64").arg(watch.lab.files().join("next.cred")))?;
    let typed = format!("config apply\n{text}.\nyes");
    story.saw(watch.lab.node(1)?.ask(&typed, "Checking the configuration", ANSWER_WITHIN)?);
    for id in stage.ids() {
        watch.wait_for_line(id, "Now running configuration 2", &console, RECOVERED_WITHIN)?;
        let shown = stage.program(id, "/init config show --running")?;
        ensure!(shown.contains("format = 3"), "node {id} runs:\n{shown}");
    }
    ensure!(watch.together(&stage.ids())? == before, "the change has restarted a node");
    stage.works_on(&stage.ids())
}
