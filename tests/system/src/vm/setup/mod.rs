//! Machines with stock Debian and one empty shared disk become a cluster, by the commands of the documentation.

mod admin;
pub mod guest;
pub mod iscsi_target;
pub mod mistakes;
pub mod operations;
mod page;
mod terminal;
pub mod upkeep;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use quorate_lab::story::Story;
use quorate_lab::vm::distro::{Installed, Tree};
use quorate_lab::vm::lab::{Lab, LabOptions};
use xtask::board::Board;
use xtask::paths::RunDir;

use super::{QUICK_BOOT, Run};
use admin::{Admin, FILE};
use guest::System;

pub(super) const BOARD: &str = "debian";
const PAGE: &str = "quick-start.md";
/// The nodes of the first cluster.
const THREE: [u8; 3] = [1, 2, 3];
/// Two more machines stay off until a node is added or replaced.
const MACHINES: u8 = 5;
/// Small, because one procedure copies the disk.
const DISK_BYTES: u64 = 160 << 20;
const WITH_APACHE: System = ("web", "lvm2 apache2 curl");

/// Root may log in to every machine with a key, and has done so before.
const PREPARE: &str = r#"set -e
ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
cp /root/.ssh/id_ed25519.pub /root/.ssh/authorized_keys
echo "* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >/root/.ssh/known_hosts
echo 127.0.0.1 localhost >/etc/hosts
for n in 1 2 3 4 5; do echo 10.0.0.$n node$n; done >>/etc/hosts
printf 'auto lo\niface lo inet loopback\n' >>/etc/network/interfaces
rm -f /var/lib/dbus/machine-id
truncate -s 0 /etc/machine-id /etc/resolv.conf
echo 'Binary::apt::Dpkg::Progress-Fancy 0; Dpkg::Use-Pty 0; quiet 1;' >/etc/apt/apt.conf.d/lab
apt-get -qq update
"#;

/// Boots three fresh machines, and runs a scenario on them.
pub fn run(
    run: &Run,
    story: &mut Story,
    scenario: impl FnOnce(&mut Story, &mut Admin<'_>) -> Result<()>,
) -> Result<()> {
    if run.open_iscsi {
        return run_on(guest::WITH_ISCSI, SharedDisk::LoggedIn, &THREE, run, story, scenario);
    }
    run_on(("stock", ""), SharedDisk::Attached, &THREE, run, story, scenario)
}

/// How fresh machines get the lab's shared disk.
#[derive(Clone, Copy, PartialEq)]
enum SharedDisk {
    /// By the hypervisor.
    Attached,
    /// By open-iscsi.
    LoggedIn,
    /// Not at all.
    None,
}

fn run_on(
    system: System,
    disk: SharedDisk,
    nodes: &[u8],
    run: &Run,
    story: &mut Story,
    scenario: impl FnOnce(&mut Story, &mut Admin<'_>) -> Result<()>,
) -> Result<()> {
    let files = RunDir::create()?;
    let installed = story.step("build the package and a disk with Debian", |_| {
        into_disk(stock_debian(system, run, &files)?, &run.package()?, &files)
    })?;
    let installed = Some(installed);
    let options = LabOptions { board: BOARD.into(), data_bytes: DISK_BYTES, installed, ..run.options(MACHINES, None) };
    let mut lab = Lab::prepare(&LabOptions { own_initiator: disk != SharedDisk::Attached, ..options })?;
    let done = lab.run(|lab| {
        let mut admin = Admin::new(lab);
        story.step("the machines boot, without quorate and gfs2-utils", |_| {
            admin.install(nodes)?;
            if disk == SharedDisk::LoggedIn {
                nodes.iter().try_for_each(|&id| admin.check(id, "lab iscsi automatic").map(drop))?;
            }
            admin.check(1, "! command -v quorate mkfs.gfs2 && mv /opt/*.deb .")
        })?;
        let done = scenario(story, &mut admin);
        admin.outdated.iter().for_each(|line| println!("{line}"));
        ensure!(done.is_err() || admin.outdated.is_empty(), "the pages show output that the commands do not print");
        done
    });
    let gateway = run.keep.then(|| lab.gateway(["10.0.0.1:22".parse()?])).transpose()?;
    gateway.iter().for_each(|to| println!("ssh to node 1: {}, with its key /root/.ssh/id_ed25519", to.entrances[0]));
    run.finish(&mut lab, done)
}

fn stock_debian((name, packages): System, run: &Run, files: &RunDir) -> Result<Tree> {
    let tree = Tree::extended(&run.suite, name, &stock(packages), files)?;
    tree.add_unit("lab-terminal.service", terminal::UNIT)?;
    Ok(tree)
}

/// The script that installs a stock system with these further packages.
pub(super) fn stock(packages: &str) -> String {
    format!("packages='{packages}'\n{}", include_str!("stock.sh"))
}

/// Writes the disk of a stock system, with our package in /opt.
pub(super) fn into_disk(tree: Tree, package: &Path, files: &RunDir) -> Result<Installed> {
    let name = package.file_name().context("the package is a file")?;
    tree.add_file(&format!("opt/{}", name.display()), 0o644, fs::read(package)?)?;
    tree.add_file("usr/local/sbin/lab", 0o755, include_str!("lab.sh"))?;
    tree.add_file("tmp/prepare", 0o644, PREPARE)?;
    tree.run("sh /tmp/prepare").and_then(|()| tree.run(QUICK_BOOT))?;
    tree.into_disk_with_grub(&Board::for_qemu(BOARD)?, files)
}

/// Follows docs/guide/quick-start.md.
pub fn first_cluster(story: &mut Story, admin: &mut Admin<'_>) -> Result<()> {
    create(story, admin)?;
    let before = fingerprints(admin)?;
    admin.follow(story, PAGE, "4. Run it again")?;
    ensure!(fingerprints(admin)? == before, "the second run has changed a machine");
    admin.follow(story, PAGE, "5. Reboot a node")?;
    story.step("its agent ran in the initramfs, and its network is complete", |story| {
        admin.check(2, "dmesg | sed /EXT4-fs/q | grep 'this is node 2' && ip route | grep default")?;
        admin.check(2, "lab healthy && lab quiet -b -1").map(|output| story.saw(output))?;
        admin.check(1, "lab healthy").map(|output| story.saw(output))?;
        admin.share_storage(story, &THREE)
    })?;
    admin.machine(3)?.pause()?;
    admin.until(1, "quorate fences | grep node3 && quorate gate")?;
    admin.follow(story, PAGE, "6. Break something")?;
    story.step("the paused node resumes, resets itself, and mounts again", |story| {
        admin.expect_boot(3)?.resume()?;
        admin.share_storage(story, &THREE)
    })?;
    story.step("setup has turned evidence on if the machines use open-iscsi", |story| evidence(story, admin))
}

fn evidence(story: &Story, admin: &mut Admin<'_>) -> Result<()> {
    let has_sessions = admin.check(1, "ls /sys/class/iscsi_session; true")?.contains("session1");
    let fences = admin.check(1, "quorate fences; ssh node2 quorate fences")?;
    story.saw(&fences);
    let fences = fences.split_whitespace().collect::<Vec<_>>().join(" ");
    ensure!(fences.contains("ended on evidence") == has_sessions, "the fence has ended in the wrong way");
    shorten_initramfs_updates(admin)?;
    for word in ["off", "on"] {
        story.saw(admin.check(1, &format!("quorate cluster evidence {word} --yes"))?);
        let status = admin.check(2, "quorate status")?;
        ensure!(status.contains("ends on evidence") == (has_sessions && word == "on"), "after `{word}`:\n{status}");
    }
    Ok(())
}

/// Follows docs/guide/services.md, until the page is back after a power loss.
pub fn web_server(run: &Run, story: &mut Story) -> Result<()> {
    run_on(WITH_APACHE, SharedDisk::Attached, &[1, 2], run, story, |story, admin| {
        for heading in ["1. Install", "2. Make the cluster", "3. Add Apache"] {
            admin.follow(story, "services.md", heading)?;
        }
        fail_over(story, admin)
    })
}

/// Adds a web server to the cluster of quick-start.md, and cuts the power of its owner.
pub fn web_server_on_gfs2(run: &Run, story: &mut Story) -> Result<()> {
    run_on(WITH_APACHE, SharedDisk::Attached, &THREE, run, story, |story, admin| {
        create(story, admin)?;
        admin.follow(story, "services.md", "On a cluster with GFS2")?;
        fail_over(story, admin)
    })
}

fn fail_over(story: &mut Story, admin: &mut Admin<'_>) -> Result<()> {
    story.step("the owner loses power, and another node serves its page", |_| {
        admin.check(1, "systemctl is-active apache2 && sync -f /var/www/html")?;
        admin.machine(1)?.kill();
        admin.until(2, "curl -sm 2 http://10.0.0.50/ | grep Hello")
    })
}

/// Follows quick-start.md until the file system is in use.
fn create(story: &mut Story, admin: &mut Admin<'_>) -> Result<()> {
    ["1. Install", "2. Set up", "3. Look at it"].iter().try_for_each(|heading| admin.follow(story, PAGE, heading))?;
    admin.share_storage(story, &THREE)
}

/// Formats the quorum disk of a stopped cluster. As the pages say, a reservation that refuses the write is cleared.
fn format_qdisk(story: &Story, admin: &mut Admin<'_>) -> Result<()> {
    let format = format!("quorate qdisk format --config {FILE} --force --adopt --yes");
    let (status, output) = admin.type_with(story, 1, &format, |_| None)?;
    if status == 0 {
        return Ok(());
    }
    ensure!(output.contains("reservation"), "`{format}` failed with {status}");
    for command in
        ["quorate pr register /dev/sda --key 1 --force", "quorate pr clear /dev/sda --key 1 --force", &format]
    {
        admin.type_line(story, 1, command, &[])?;
    }
    Ok(())
}

/// From now on, an update of the initramfs only replaces the configuration in it.
fn shorten_initramfs_updates(admin: &mut Admin<'_>) -> Result<()> {
    THREE.iter().try_for_each(|&id| admin.write(id, "/usr/sbin/update-initramfs", include_str!("update-initramfs.sh")))
}

/// The times of all files that setup writes, and the registrations, which change with any restart of an agent.
fn fingerprints(admin: &mut Admin<'_>) -> Result<Vec<String>> {
    let command = "stat -c '%n %z' /etc/quorate/* /etc/fstab /boot/* /var/lib/dpkg/status && quorate pr keys /dev/sda \
        | grep node";
    THREE.iter().map(|&id| admin.check(id, command)).collect()
}
