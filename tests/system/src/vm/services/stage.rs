//! Two nodes with Debian, one service, and its client.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_lab::machines::Machines;
use quorate_lab::story::Story;
use quorate_lab::vm::shell;
use quorate_lab::wait;
use quorate_lab::watch::Watch;
use serde_json::Value;

use super::{DONE_WITHIN, NODES, other};
use crate::vm::client::Client;

/// The data disk, whatever the kernel has named it.
const DISK: &str = "/dev/disk/by-path/*-scsi-0:0:0:0";
/// The logical volume of the service.
pub const VOLUME: &str = "/dev/shared/data";

pub struct Stage<'a> {
    pub watch: Watch<'a>,
    pub client: Client,
    pub service: &'static str,
    /// The mount point of the volume.
    pub directory: &'static str,
    /// The name of the server's processes.
    pub daemon: &'static str,
}

impl Stage<'_> {
    /// Runs a command on a node's second serial line, where the kernel does not interrupt the output. Returns whether
    /// it succeeded, and the output.
    pub fn shell(&self, id: u8, line: &str, within: Duration) -> Result<(bool, String)> {
        shell::run(&shell::socket(self.watch.lab, id), line, within)
    }

    /// The output of a command that must succeed.
    pub fn output(&self, id: u8, line: &str) -> Result<String> {
        let (succeeded, printed) = self.shell(id, line, DONE_WITHIN)?;
        ensure!(succeeded, "`{line}` failed on node {id}:\n{printed}");
        Ok(printed)
    }

    /// Runs a command and prints it with its output. Returns whether it succeeded.
    pub fn attempt(&self, story: &Story, id: u8, line: &str) -> Result<bool> {
        story.did(format_args!("node{id}# {line}"));
        let (succeeded, printed) = self.shell(id, line, DONE_WITHIN)?;
        story.saw(printed);
        Ok(succeeded)
    }

    /// The same for a command that must succeed.
    pub fn run(&self, story: &Story, id: u8, line: &str) -> Result<()> {
        ensure!(self.attempt(story, id, line)?, "`{line}` failed on node {id}");
        Ok(())
    }

    /// Waits until a command succeeds on a node, which may still be booting or about to be reset.
    pub fn wait_for(&self, id: u8, line: &str) -> Result<()> {
        shell::wait_for(&shell::socket(self.watch.lab, id), line, DONE_WITHIN)
    }

    /// One of the agent's reports.
    pub fn report(&self, id: u8, topic: &str) -> Result<Value> {
        let (_, printed) = self.shell(id, &format!("quorate {topic} --json"), DONE_WITHIN)?;
        serde_json::from_str(&printed).with_context(|| format!("no report `{topic}` from node {id}:\n{printed}"))
    }

    /// Waits until both nodes count all votes and accept services.
    pub fn wait_ready(&self) -> Result<()> {
        let ready = "quorate status --json | grep -q '\"total_votes\":3' && systemctl -q is-active quorate-services";
        // An evicted node may answer before it knows, so the first node is asked again after the second.
        [1, 2, 1].into_iter().try_for_each(|id| self.wait_for(id, ready))
    }

    /// Waits until the service runs and could move. Checks that the owner's kernel has the file system, and that the
    /// other one has neither that nor the address.
    pub fn owner(&self) -> Result<u8> {
        self.client.wait_answer()?;
        let owner = wait::until("a running service with a node to go to", DONE_WITHIN, || {
            let report = self.report(1, "services")?;
            let service = &report["services"][0];
            let settled = service["state"] == "running" && service["next"].is_string();
            Ok(NODES.into_iter().find(|id| settled && service["owner"] == format!("node{id}")))
        })?;
        ensure!(self.has_mounted(owner)?, "node {owner} is the owner, but has not mounted the volume");
        ensure!(!self.has_mounted(other(owner))?, "TWO MOUNTS: both kernels have the file system");
        ensure!(!self.has_address(other(owner))?, "the owner is node {owner}, but the other node has the address");
        Ok(owner)
    }

    /// Whether the kernel has the file system, in any mount namespace.
    pub fn has_mounted(&self, id: u8) -> Result<bool> {
        Ok(self.output(id, "echo /sys/fs/ext4/*")?.contains("dm-"))
    }

    pub fn has_address(&self, id: u8) -> Result<bool> {
        Ok(self.output(id, "ip -brief address")?.contains(&super::ADDRESS.to_string()))
    }

    /// Creates group, volume and file system on the empty disk. `fill` runs while that is mounted on /mnt.
    pub fn create_volume(&self, story: &Story, fill: &str) -> Result<()> {
        let disk = self.output(1, &format!("readlink -f {DISK}"))?;
        let commands = [
            &format!("vgcreate --setautoactivation n shared {disk}"),
            "lvcreate --name data --extents 100%FREE shared",
            &format!("mkfs.ext4 -q {VOLUME} && mount {VOLUME} /mnt"),
            fill,
            "umount /mnt && vgchange --activate n shared",
        ];
        commands.into_iter().try_for_each(|line| self.run(story, 1, line))
    }

    /// Waits for the cluster, gives the service its volume, and starts it.
    pub fn set_up(&self, story: &mut Story, fill: &str) -> Result<()> {
        story.step("two nodes boot with an empty disk", |story| {
            self.wait_ready()?;
            self.wait_for(1, "quorate services | grep -q 'node2.*no such device'")?;
            self.attempt(story, 1, "quorate services")?;
            self.run(story, 1, &format!("quorate service stop {} --yes", self.service))
        })?;
        story.step("the volume is created, and the service starts", |story| {
            self.create_volume(story, fill)?;
            self.run(story, 1, &format!("quorate service start {}", self.service))?;
            self.run(story, self.owner()?, "quorate services")
        })
    }

    /// Stops the service and checks its file system on this machine.
    pub fn check_file_system(&self, story: &Story) -> Result<()> {
        self.run(story, 1, &format!("quorate service stop {} --yes", self.service))?;
        let start = self.output(1, "pvs --foreign --noheadings --nosuffix --units b --options pe_start")?;
        let volume = format!("{}?offset={}", self.watch.lab.data_file().path.display(), start.trim());
        xtask::process::run(std::process::Command::new("/sbin/e2fsck").args(["-f", "-n", &volume]))
    }
}
