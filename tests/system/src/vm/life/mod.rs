//! The whole life of a cluster on two paths, under load, with one command for each task.

use anyhow::Result;
use fs_err as fs;
use quorate_lab::story::Story;
use quorate_lab::vm::distro::Tree;
use quorate_lab::vm::lab::{Lab, LabOptions};
use xtask::build;
use xtask::paths::RunDir;

use super::formed::{DISK_BYTES, PACKAGES};
use super::setup::{BOARD, into_disk, stock};
use super::{Run, transcript};

pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    let (files, package) = (RunDir::create()?, run.package()?);
    let installed = Some(story.step("install Debian and the package", |_| {
        let tree = Tree::with_second_shell(&run.suite, "formed", &stock(PACKAGES), &files)?;
        tree.add_file("tmp/quorate.deb", 0o644, fs::read(&package)?)?;
        tree.add_file("usr/local/sbin/life", 0o755, include_str!("life.sh"))?;
        tree.add_file("opt/second-build", 0o755, fs::read(build::second_binary()?)?)?;
        tree.run(include_str!("../formed/form.sh"))?;
        into_disk(tree, &package, &files)
    })?);
    let options = LabOptions { board: BOARD.into(), data_bytes: DISK_BYTES, installed, ..run.options(3, None) };
    let lab = Lab::prepare(&LabOptions { own_initiator: true, ..options })?;
    transcript::run(run, story, lab, include_str!("life.txt"))
}
