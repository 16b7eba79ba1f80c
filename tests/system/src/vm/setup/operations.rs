//! The procedures of the task pages in docs/guide. The commands come from the pages. This file does the part of the
//! hypervisor, causes the faults, and checks after each procedure that the cluster works and has its data.

use anyhow::{Result, ensure};
use quorate_lab::story::Story;
use quorate_lab::vm::console::{self, KERNEL_BANNER};
use quorate_lab::vm::lab::Which;
use quorate_lab::vm::relay::Path;
use quorate_lab::wait;
use quorate_lab::watch::GFS2_PANICS;

use super::admin::Admin;
use super::{MACHINES, THREE};
use crate::vm::run::Run;

const NODES: &str = "nodes.md";
const DISKS: &str = "disks.md";
const STOP: &str = "stop-and-uninstall.md";
const GFS2: &str = "gfs2.md";
/// Checks the file that the reader of quick-start.md writes.
const HAS_DATA: &str = "grep hello /storage/greeting";
/// The message of `gfs2_withdraw` in fs/gfs2/util.c without `errors=panic`.
const WITHDRAWS: &str = "about to withdraw";
/// The disk with which the cluster begins.
const FIRST: Which = Which::Data;
/// The larger disk that replaces it.
const SPARE: Which = Which::Qdisk;
/// Makes the first disk look like a new one, up to the backup of its partition table at the end.
const ERASE: &str = "sg_turs $data; sg_persist -n -o -I -S 1 $data && sg_persist -n -o -C -K 1 $data && \
                     dd if=/dev/zero of=$data bs=1M count=32 && dd if=/dev/zero of=$data bs=1M seek=159 count=1 \
                     conv=fsync";

type Trial = fn(&mut Story, &mut Admin<'_>) -> Result<()>;

/// Each can run on a new cluster. The last one leaves a single node.
pub const TRIALS: [(&str, Trial); 4] =
    [("gfs2", file_system), ("nodes", nodes), ("replace", replace), ("disks", disks)];

/// Makes the first cluster, and runs all trials or the named ones.
pub fn run(run: &Run, story: &mut Story, admin: &mut Admin<'_>) -> Result<()> {
    super::create(story, admin)?;
    super::shorten_initramfs_updates(admin)?;
    for (name, trial) in TRIALS.into_iter().filter(|(name, _)| run.wants(name)) {
        ensure!(story.trial(name, |story| trial(story, admin)), "a failed procedure has left the cluster half changed");
    }
    Ok(())
}

fn file_system(story: &mut Story, admin: &mut Admin<'_>) -> Result<()> {
    for heading in ["How it is mounted", "Locks", "Journals"] {
        admin.follow(story, GFS2, heading)?;
    }
    panic_on_errors(story, admin)?;
    admin.follow(story, GFS2, "Check and repair")?;
    works(story, admin, &THREE)
}

fn panic_on_errors(story: &mut Story, admin: &mut Admin<'_>) -> Result<()> {
    admin.follow(story, GFS2, "Panic on errors")?;
    for step in ["a write fails on node 1", "a write fails again after its reboot"] {
        story.step(step, |story| panics_after_failed_write(story, admin))?;
    }
    Ok(())
}

/// Node 1 must panic without beginning to withdraw, and the others must keep what it has synced.
fn panics_after_failed_write(story: &Story, admin: &mut Admin<'_>) -> Result<()> {
    let (log, vm) = (admin.machine(1)?.console(), admin.vm(1));
    let start = log.length();
    let synced = admin.check(1, "dmesg -n 7 && tee /storage/synced </proc/sys/kernel/random/uuid")?;
    // The first write fills the caches. Otherwise a read could fail first, which is no reason to withdraw.
    let write = "touch /storage/x && sync /storage/x";
    admin.check(1, &format!("sync /storage/synced && {write} && setsid -f sh -c 'while {write}; do :; done'"))?;
    // The agent also resets a node whose write has failed, and could be faster than the kernel.
    admin.check(1, "pkill -STOP -f ^@quorate")?;
    admin.expect_boot(1)?;
    admin.lab.set_path(&[vm], FIRST, Path::Errors)?;
    let last_words = wait::until("the end of node 1", admin.lab.boot_within(), || {
        let text = console::text(&log.since(start)?);
        Ok([GFS2_PANICS, WITHDRAWS, KERNEL_BANNER]
            .into_iter()
            .filter_map(|words| Some((text.find(words)?, words)))
            .min())
    });
    admin.lab.set_path(&[vm], FIRST, Path::Good)?;
    let (_, words) = last_words?;
    ensure!(words == GFS2_PANICS, "the console of node 1 shows `{words}` before any panic");
    ensure!(admin.check(2, "cat /storage/synced")? == synced, "the synced write of node 1 is lost");
    story.saw("its kernel panics, and node 2 reads its last file");
    admin.share_storage(story, &THREE)
}

fn nodes(story: &mut Story, admin: &mut Admin<'_>) -> Result<()> {
    story.step("a fourth machine boots", |_| admin.install(&[4]))?;
    admin.follow(story, NODES, "Add a node")?;
    works(story, admin, &[1, 2, 3, 4])?;
    admin.follow(story, NODES, "Remove a node")?;
    admin.machine(4)?.kill();
    works(story, admin, &THREE)
}

fn replace(story: &mut Story, admin: &mut Admin<'_>) -> Result<()> {
    story.step("node 3 is destroyed, and a fresh machine gets its name and address", |_| {
        admin.machine(3)?.kill();
        admin.vms[2] = MACHINES;
        admin.install(&[3])?;
        // No admin installs a machine before the others have forgotten the old MAC address.
        admin.until(1, "timeout 2 bash -c '</dev/tcp/node3/22'")
    })?;
    admin.follow(story, NODES, "Replace a node")?;
    works(story, admin, &THREE)
}

fn disks(story: &mut Story, admin: &mut Admin<'_>) -> Result<()> {
    admin.follow(story, DISKS, "Format the quorum disk again")?;
    admin.until(1, "quorate qdisk status | grep ', counted'")?;

    admin.follow(story, STOP, "Stop the cluster")?;
    attach(admin, SPARE)?;
    admin.follow(story, DISKS, "Copy the data")?;
    detach(admin, FIRST)?;
    admin.follow(story, DISKS, "Change over")?;
    works(story, admin, &THREE)?;
    admin.follow(story, GFS2, "Grow")?;

    admin.follow(story, STOP, "Stop the cluster")?;
    admin.lab.observe(ERASE)?;
    attach(admin, FIRST)?;
    admin.follow(story, DISKS, "Replace the quorum disk")?;
    works(story, admin, &THREE)?;
    admin.until(1, "quorate qdisk status | grep ', counted'")?;
    disaster(story, admin)
}

fn disaster(story: &mut Story, admin: &mut Admin<'_>) -> Result<()> {
    story.step("the quorum disk and two nodes are destroyed, and the last one is reset", |_| {
        detach(admin, FIRST)?;
        admin.machine(2)?.kill();
        admin.machine(3)?.kill();
        admin.until(1, "! quorate status")?;
        admin.expect_boot(1)?.reset()
    })?;
    admin.follow(story, "disaster-recovery.md", "Most nodes are gone for good")?;
    works(story, admin, &[1])
}

fn attach(admin: &mut Admin<'_>, disk: Which) -> Result<()> {
    THREE.iter().try_for_each(|&id| admin.lab.plug_disk(admin.vm(id), disk))?;
    await_disks(admin, 2)
}

fn detach(admin: &mut Admin<'_>, disk: Which) -> Result<()> {
    THREE.iter().try_for_each(|&id| admin.lab.unplug_disk(admin.vm(id), disk))?;
    await_disks(admin, 1)
}

fn await_disks(admin: &mut Admin<'_>, count: u8) -> Result<()> {
    THREE.iter().try_for_each(|&id| admin.until(id, &format!("[ $(lsblk -nS | wc -l) = {count} ] && udevadm settle")))
}

fn works(story: &mut Story, admin: &mut Admin<'_>, ids: &[u8]) -> Result<()> {
    story.step("the cluster works, and has its data", |story| {
        admin.share_storage(story, ids)?;
        let keys = admin.check(1, "quorate pr keys $(findmnt -no SOURCE /storage)")?;
        ensure!(keys.matches(" of cluster ").count() == ids.len(), "only members may have keys:\n{keys}");
        ids.iter().try_for_each(|&id| admin.check(id, HAS_DATA).map(drop))
    })
}
