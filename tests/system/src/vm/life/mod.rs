//! Clusters under load that are run with one command for each task.

use std::path::Path;

use anyhow::Result;
use fs_err as fs;
use quorate_lab::story::Story;
use quorate_lab::vm::distro::{NEWEST_SUITE, Tree};
use quorate_lab::vm::lab::{Lab, LabOptions};
use xtask::build;
use xtask::paths::RunDir;

use super::formed::{DISK_BYTES, PACKAGES};
use super::setup::{BOARD, into_disk, stock};
use super::{Run, postgres, transcript};
use crate::released;

const NEWEST_PACKAGES: &str =
    "sudo-rs rust-coreutils expect openssh-client open-iscsi multipath-tools lvm2 lvm2-lockd e2fsprogs";
const SHOP_PACKAGES: &str = "postgresql ansible-core";

/// The whole life of a cluster on two paths.
pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    let package = run.package()?;
    play(run, story, &package, ("opt/second-build", &build::second_binary()?), include_str!("life.txt"))
}

/// A cluster of the last release becomes one of this commit.
pub fn upgrade(run: &Run, story: &mut Story) -> Result<()> {
    let old = story.step("build the package of the last release", |_| released::package())?;
    play(run, story, &old, ("root/new.deb", &run.package()?), include_str!("upgrade.txt"))
}

/// A cluster that the manual of the last release has set up goes to this commit, back, and forward again.
pub fn upgrade_and_back(run: &Run, story: &mut Story) -> Result<()> {
    let old = story.step("build the package of the last release", |_| released::package())?;
    let packages = format!("{PACKAGES} {SHOP_PACKAGES}");
    let add_shop = |tree: &Tree| {
        tree.add_file("root/new.deb", 0o644, fs::read(run.package()?)?)?;
        tree.add_file("usr/local/sbin/shop", 0o755, include_str!("shop.sh"))?;
        tree.run(postgres::INSTALL)?;
        tree.run("/usr/local/sbin/shop prepare")
    };
    play_on(run, story, (2, "shop", &packages), &old, add_shop, include_str!("upgrade-and-back.txt"))
}

/// GFS2 on LVM on the newest systems.
pub fn newest_gfs2(run: &Run, story: &mut Story) -> Result<()> {
    on_newest(run, story, include_str!("newest-gfs2.txt"))
}

/// A service on the newest systems.
pub fn newest_service(run: &Run, story: &mut Story) -> Result<()> {
    on_newest(run, story, include_str!("newest-service.txt"))
}

/// A user with sudo runs two machines that have the newest versions of the programs that quorate calls.
fn on_newest(run: &Run, story: &mut Story, text: &str) -> Result<()> {
    let files = RunDir::create()?;
    let installed = Some(story.step("install Debian", |_| {
        let tree = Tree::with_second_shell(NEWEST_SUITE, "newest", &stock(NEWEST_PACKAGES), &files)?;
        tree.add_file("usr/local/sbin/life", 0o755, include_str!("life.sh"))?;
        tree.add_file("usr/local/sbin/as-admin", 0o755, include_str!("as-admin.exp"))?;
        tree.run(include_str!("newest.sh"))?;
        into_disk(tree, &run.package()?, &files)
    })?);
    let options = LabOptions { board: BOARD.into(), data_bytes: DISK_BYTES, installed, ..run.options(2, None) };
    let lab = Lab::prepare(&LabOptions { own_initiator: true, ..options })?;
    transcript::run(run, story, lab, &[include_str!("newest.txt"), text].concat())
}

/// Plays a transcript on three machines that have this package, and a copy of the file `next` at `place`.
fn play(run: &Run, story: &mut Story, package: &Path, (place, next): (&str, &Path), text: &str) -> Result<()> {
    let add_files = |tree: &Tree| {
        tree.add_file("usr/lib/ocf/resource.d/lab/vault", 0o755, include_str!("vault.sh"))?;
        tree.add_file(place, 0o755, fs::read(next)?)
    };
    play_on(run, story, (3, "formed", PACKAGES), package, add_files, text)
}

/// Plays a transcript on machines that have this package, and whatever `complete` adds.
fn play_on(
    run: &Run,
    story: &mut Story,
    (nodes, name, packages): (u8, &str, &str),
    package: &Path,
    complete: impl FnOnce(&Tree) -> Result<()>,
    text: &str,
) -> Result<()> {
    let files = RunDir::create()?;
    let installed = Some(story.step("install Debian and the package", |_| {
        let tree = Tree::with_second_shell(&run.suite, name, &stock(packages), &files)?;
        tree.add_file("tmp/quorate.deb", 0o644, fs::read(package)?)?;
        tree.add_file("usr/local/sbin/life", 0o755, include_str!("life.sh"))?;
        tree.run(include_str!("../formed/form.sh"))?;
        complete(&tree)?;
        into_disk(tree, package, &files)
    })?);
    let options = LabOptions { board: BOARD.into(), data_bytes: DISK_BYTES, installed, ..run.options(nodes, None) };
    let lab = Lab::prepare(&LabOptions { own_initiator: true, ..options })?;
    transcript::run(run, story, lab, text)
}
