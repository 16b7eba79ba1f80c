//! Installed Debians with open-iscsi and a GFS2, as `quorate setup` leaves them. Forming them takes minutes, so
//! their memory and disks are saved, and each scenario goes on from there.

pub mod guards;
pub mod platform;
pub mod storage;
mod trial;

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use fs_err as fs;
use quorate_lab::story::Story;
use quorate_lab::vm::distro::{Installed, Tree};
use quorate_lab::vm::lab::{Lab, LabOptions};
use quorate_lab::vm::qemu::Accelerator;
use quorate_lab::vm::target::Kind;
use xtask::paths::{self, RunDir};
use xtask::{apt, process};

use self::trial::{Trial, in_rounds, once, with_all};
use super::setup::{BOARD, into_disk, stock};
use super::{Run, transcript};

pub const GFS2: [Trial; 3] = [
    ("works", once(include_str!("works.txt"))),
    ("dlm-guard", once(include_str!("dlm-guard.txt"))),
    ("pause", once(include_str!("pause.txt"))),
];

/// Adds a GFS2 on a shared volume, and a service that requires /storage.
pub const SECOND_GFS2: &str = include_str!("fstab/volume.txt");
/// The last trial leaves two nodes.
pub const FSTAB: [Trial; 10] = [
    ("boots", in_rounds(&[], include_str!("fstab/boots.txt"))),
    ("stop", once(include_str!("fstab/stop.txt"))),
    ("options", once(include_str!("fstab/options.txt"))),
    ("missing", once(include_str!("fstab/missing.txt"))),
    ("no-quorum", once(include_str!("fstab/no-quorum.txt"))),
    ("ocfs2", once(include_str!("fstab/ocfs2.txt"))),
    ("no-marker", once(include_str!("fstab/no-marker.txt"))),
    ("late-lun", once(include_str!("fstab/late-lun.txt"))),
    ("off", once(include_str!("fstab/off.txt"))),
    ("removal", once(include_str!("fstab/removal.txt"))),
];

/// Adds a service on a thin LUN.
pub const THIN_LUN: &str = include_str!("thin-pool/service.txt");
pub const THIN_POOL: [Trial; 2] = [
    (
        "move",
        once(concat!(
            include_str!("thin-pool/fill.txt"),
            include_str!("thin-pool/move.txt"),
            include_str!("thin-pool/room.txt")
        )),
    ),
    (
        "restart",
        once(concat!(
            include_str!("thin-pool/fill.txt"),
            include_str!("thin-pool/restart.txt"),
            include_str!("thin-pool/room.txt")
        )),
    ),
];

pub(super) const PACKAGES: &str = "open-iscsi multipath-tools lvm2 lvm2-lockd e2fsprogs xfsprogs sg3-utils less nano \
    firewalld ocfs2-tools cryptsetup-bin";
pub(super) const DISK_BYTES: u64 = 400 << 20;
/// Below the ports that the kernel hands out.
const FIRST_PORT: u16 = 23260;

/// Prints a digest of all that a saved cluster is made of, with the package in $0. Its documents do not count.
const INPUTS: &str = "{ dpkg-deb --fsys-tarfile \"$0\" | tar -xO --exclude ./usr/share/doc && \
    qemu-system-x86_64 --version && pwd && cat boards/debian.toml dist/debian/DEBIAN/* && cd tests && \
    cat lab/src/vm/{distro,lab,qemu}.rs lab/src/vm/target/* system/src/vm/{*.sh,setup/*.sh,formed/form.*}; } | \
    sha256sum";

/// Plays the transcript `first` on three nodes, and then the chosen trials.
pub fn run(run: &Run, story: &mut Story, first: &str, trials: &[Trial]) -> Result<()> {
    run_on(3, run, story, first, trials)
}

/// Does the work of [`run`] on up to five nodes.
pub fn run_on(nodes: u8, run: &Run, story: &mut Story, first: &str, trials: &[Trial]) -> Result<()> {
    let mut lab = start(nodes, run, story)?;
    let done = lab.run(|lab| {
        transcript::steps(story, lab, &with_all(nodes, include_str!("restored.txt")))?;
        transcript::steps(story, lab, &with_all(nodes, first))?;
        for (name, script) in trials.iter().filter(|(name, _)| run.wants(name)) {
            let play = |story: &mut Story| script.play(story, lab, nodes, run.rounds);
            ensure!(story.trial(name, play), "the trial {name} has failed");
        }
        Ok(())
    });
    run.finish(&mut lab, done)
}

/// Restores the cluster, after forming it if its inputs have changed. So every run begins in the same way.
fn start(nodes: u8, run: &Run, story: &mut Story) -> Result<Lab> {
    ensure!(run.target == Kind::Lio, "only a cluster on LIO can be saved");
    apt::ensure_for_systems()?;
    apt::ensure_for_vms()?;
    process::be_quiet();
    let package = story.step("build the package", |_| run.package())?;
    let mut digest = Command::new("bash");
    digest.args(["-o", "pipefail", "-c", INPUTS]).arg(&package).current_dir(paths::workspace());
    let inputs = format!("{:?} {DISK_BYTES} {PACKAGES} {}", Accelerator::choose(run.kvm), process::text(&mut digest)?);
    let saved = paths::cache()?.join(format!("formed-{nodes}-{}", run.suite));
    // It is written last, so an interrupted run leaves nothing that counts.
    let stamp = saved.join("inputs");
    if !fs::read_to_string(&stamp).is_ok_and(|before| before == inputs) {
        form(nodes, run, story, &package, &saved)?;
        fs::write(stamp, inputs)?;
    }
    let options = LabOptions { saved: Some(saved.clone()), ..options(nodes, run, &saved) };
    story.step("restore the saved cluster", |_| Lab::prepare(&options))
}

fn options(nodes: u8, run: &Run, saved: &Path) -> LabOptions {
    LabOptions {
        board: BOARD.into(),
        data_bytes: DISK_BYTES,
        installed: Some(system(saved)),
        own_initiator: true,
        first_port: Some(FIRST_PORT),
        ..run.options(nodes, None)
    }
}

fn system(saved: &Path) -> Installed {
    Installed { kernel: saved.join("grub"), initrd: None, root: saved.join("root"), initrd_bytes: (0, 0) }
}

fn form(nodes: u8, run: &Run, story: &mut Story, package: &Path, saved: &Path) -> Result<()> {
    if saved.exists() {
        fs::remove_dir_all(saved)?;
    }
    fs::create_dir(saved)?;
    story.step("install Debian and the package", |_| {
        let files = RunDir::create()?;
        let tree = Tree::with_second_shell(&run.suite, "formed", &stock(PACKAGES), &files)?;
        tree.add_file("tmp/quorate.deb", 0o644, fs::read(package)?)?;
        tree.run(include_str!("form.sh"))?;
        let (made, kept) = (into_disk(tree, package, &files)?, system(saved));
        Ok(fs::rename(made.kernel, kept.kernel).and(fs::rename(made.root, kept.root))?)
    })?;
    let mut lab = Lab::prepare(&options(nodes, run, saved))?;
    lab.run(|lab| transcript::steps(story, lab, &with_all(nodes, include_str!("form.txt"))))?;
    story.step("save the cluster for later runs", |_| lab.save(saved))
}
