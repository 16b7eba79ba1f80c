//! `update`: brings a changed kit to its VMs.

use std::process::Command;

use anyhow::{Context, Result, anyhow, ensure};
use fs_err as fs;

use super::console::{ANSWER_WITHIN, BOOT_WITHIN};
use super::create::Choices;
use super::hypervisor::Power;
use super::place;
use super::site::{Site, at_once, wait_for};
use super::storage::{self, LUNS};
use super::user::say;
use crate::kit::manifest;
use crate::process;

/// The data disk in a node's /sys.
pub(super) fn data_device() -> String {
    format!("/sys/class/scsi_device/*:{}/device", LUNS[0].1)
}

/// The agent's own advice is for an installed system.
fn with_advice(refusal: anyhow::Error) -> anyhow::Error {
    if !refusal.to_string().contains("/etc/quorate/") {
        return refusal;
    }
    anyhow!(
        "{refusal:#}\nThe running VMs need that file first. Put it below files/, take the new resource out of \
         cluster.toml, and run `cargo xtask kit` and `cargo xtask kit update`. Then add the resource again."
    )
}

impl Site {
    /// On a running cluster, only one node is away at a time.
    pub fn update(&mut self) -> Result<()> {
        let obstacles = self.obstacles(&Choices::default());
        ensure!(
            obstacles.is_empty(),
            "the kit cannot run here, and nothing was changed:\n- {}",
            obstacles.join("\n- ")
        );
        let is_running = self.nodes_with(Power::Off)? != self.names();
        let mut removed = self.names();
        removed.retain(|name| self.manifest.nodes.iter().all(|node| node.name != *name));
        let has_work = self.is_outdated()?;
        let was_served = is_running && self.serves_page();
        if is_running {
            self.bring_up()?;
            self.restore_after_check()?;
            self.reconfigure(&removed)?;
        }
        removed.iter().try_for_each(|name| self.remove_node(name))?;
        self.enlarge_data()?;
        if is_running {
            self.grow_file_system()?;
        }
        self.renew_all(is_running, was_served)?;
        self.record.set_configured(&self.manifest);
        self.save()?;
        if is_running && !self.is_page_stopped()? {
            self.wait_serving()?;
        }
        if has_work {
            say("The VMs are up to date.");
        } else {
            say("The VMs have the last build already. After an edit, run `cargo xtask kit` first.");
        }
        Ok(())
    }

    /// Whether `update` has anything to do.
    pub(super) fn is_outdated(&self) -> Result<bool> {
        let is_small = fs::metadata(&self.storage().disks[0])?.len() < self.manifest.data_bytes;
        let has_old_node = self.manifest.nodes.iter().any(|node| !self.is_current(node));
        Ok(is_small || has_old_node || self.record.version != self.manifest.version)
    }

    fn reconfigure(&mut self, removed: &[String]) -> Result<()> {
        let mut staying = self.names();
        staying.retain(|name| !removed.contains(name));
        let first = staying.first().context("the kit keeps none of the running nodes; stop them first")?;
        staying.iter().try_for_each(|name| self.wait_mounted(name))?;
        for name in removed {
            say(format_args!("Shutting down {name}, which the kit no longer has."));
            self.shut_down(name)?;
        }
        let version = self.manifest.version;
        let has_version = format!("quorate status --json | grep -q '\"config_version\": *{version}[,}}]'");
        let mut console = self.console(first)?;
        if console.run(&has_version, ANSWER_WITHIN)?.status != 0 {
            say(format_args!("Applying version {version} of the configuration."));
            let text = process::text(Command::new("base64").arg(self.folder.join(manifest::CONFIG)))?;
            console.apply(&text, &removed.iter().map(String::as_str).collect::<Vec<_>>()).map_err(with_advice)?;
            let answer = console.serial.tail();
            let is_applied = || {
                console.reach_prompt()?;
                Ok(console.run(&has_version, ANSWER_WITHIN)?.status == 0)
            };
            wait_for("the new configuration", 2 * ANSWER_WITHIN, is_applied)
                .with_context(|| format!("{first} has answered:\n{answer}\n"))?;
        }
        self.record.set_configured(&self.manifest);
        self.save()?;
        self.forward_page()
    }

    fn remove_node(&mut self, name: &str) -> Result<()> {
        say(format_args!("Removing {name}."));
        self.hypervisor.forget(name)?;
        self.record.nodes.retain(|node| node.name != name);
        self.save()?;
        place::remove_file(&self.place.file(name, "img"))
    }

    /// If the cluster serves its page, a node with the new image has to do so before the next old one goes down.
    fn renew_all(&mut self, is_running: bool, was_served: bool) -> Result<()> {
        let mut outdated = self.manifest.nodes.clone();
        outdated.retain(|node| !self.is_current(node));
        let has_page = is_running && self.manifest.web.is_some();
        let mut owed = if has_page && !outdated.is_empty() { self.plan_proof(was_served)? } else { None };
        // New nodes come first, and can then stand in for the others.
        outdated.sort_by_key(|node| (self.node(&node.name).is_ok(), owed.as_ref().map(|proof| proof.rank(&node.name))));
        for node in &outdated {
            if let Some(proof) = &owed
                && self.node(&node.name).is_ok()
                && self.prove(proof)?
            {
                owed = None;
            }
            self.renew(node, is_running)?;
        }
        Ok(())
    }

    fn renew(&mut self, node: &manifest::Node, is_running: bool) -> Result<()> {
        let name = &node.name;
        if self.node(name).is_ok() {
            say(format_args!("Giving {name} the new image."));
            self.shut_down(name)?;
        } else {
            say(format_args!("Creating {name}."));
        }
        self.install(node)?;
        if is_running {
            self.power_on(std::slice::from_ref(name))?;
            self.wait_mounted(name)?;
        }
        Ok(())
    }

    /// Gives the data disk the size that the kit names, unless it is larger.
    pub(super) fn enlarge_data(&self) -> Result<()> {
        let ([data, _], bytes) = (self.storage().disks, self.manifest.data_bytes);
        if fs::metadata(&data)?.len() >= bytes {
            return Ok(());
        }
        say(format_args!("Enlarging the data disk to {} MiB.", bytes >> 20));
        if self.hypervisor.power(storage::NAME)? == Power::Off {
            return Ok(fs::OpenOptions::new().write(true).open(data)?.set_len(bytes)?);
        }
        self.hypervisor.grow_data(storage::NAME, bytes)
    }

    /// Lets the GFS2 of the running cluster fill its disk, if that has grown.
    pub(super) fn grow_file_system(&mut self) -> Result<()> {
        let bytes = fs::metadata(&self.storage().disks[0])?.len();
        if bytes <= self.record.grown_bytes {
            return Ok(());
        }
        let (names, device, sectors) = (self.names(), data_device(), bytes / 512);
        // The storage VM learns of the new size in the background.
        let rescan =
            format!("cd {device} && until echo 1 >rescan && [ $(cat block/*/size) -ge {sectors} ]; do sleep 1; done");
        at_once(&names, |name| self.wait_mounted(name).and_then(|()| self.run(name, &rescan)).map(drop))?;
        say("Growing the file system.");
        let grow = format!("gfs2_grow {}", process::quote(&self.manifest.directory));
        let ran = self.console(names.first().context("the kit has no nodes")?)?.run(&grow, BOOT_WITHIN)?;
        if ran.printed.contains("has not grown") {
            say("The new space is too small for GFS2 to use.");
        } else {
            ran.output()?;
        }
        self.record.grown_bytes = bytes;
        self.save()
    }
}
