//! `test`, and the faults that this host can cause.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use fs_err as fs;

use super::script::{Faults, Outcome, Script};
use super::site::{Site, at_once};
use super::storage;

pub const REPORT: &str = "report.txt";
/// Stands in for the snapshot of a backup.
const BACKUP_PAUSE: Duration = Duration::from_secs(2);
/// Stands in for the change to another controller.
const FAIL_OVER_PAUSE: Duration = Duration::from_secs(3);

impl Site {
    /// Runs the test with the faults of `faults`, and saves its report. Fails if a trial has.
    pub fn test(&self, faults: &dyn Faults, only: Option<&str>, is_confirmed: bool) -> Result<()> {
        self.require_all_on()?;
        let node = self.names().pop().context("the kit has no nodes")?;
        let confirmation = is_confirmed.then_some(self.record.name.as_str());
        let script = Script { faults, console: &self.console_socket(&node), node: &node, only, confirmation };
        let report = script.run().context("the test was broken off; `cargo xtask kit start` mends its faults")?;
        let path = self.folder.join(REPORT);
        fs::write(&path, format!("{}\n\n{}", report.text.trim_end(), self.about_host()?))?;
        println!("The report is in {}", path.display());
        ensure!(report.failed == 0, "{} of the trials failed; the report says what to do", report.failed);
        Ok(())
    }

    fn about_host(&self) -> Result<String> {
        Ok(format!(
            "Hypervisor:   {}\n\
             Shared disks: iSCSI from LIO in a VM, through QEMU's initiator\n\
             Hosts:        one, for all nodes and the storage\n",
            self.hypervisor.describe()?
        ))
    }

    fn pause_for(&self, name: &str, time: Duration) -> Result<()> {
        self.hypervisor.pause(name)?;
        std::thread::sleep(time);
        self.hypervisor.resume(name)
    }

    fn set_links(&self, nodes: &[String], up: bool) -> Result<()> {
        nodes.iter().try_for_each(|name| self.switch().set_link(self.node(name)?.port, up))
    }

    fn detach_disks(&self, name: &str) -> Result<()> {
        if self.detached_mark(name).exists() {
            return Ok(());
        }
        fs::write(self.detached_mark(name), "")?;
        self.hypervisor.detach_disks(name)
    }

    fn attach_disks(&self, nodes: &[String]) -> Result<()> {
        let mut detached = nodes.to_vec();
        detached.retain(|name| self.detached_mark(name).exists());
        self.power_off(&detached)?;
        self.power_on(&detached)
    }

    /// Cuts the power of the storage and of these nodes at once, and switches them on again.
    fn cut_power_with_storage(&self, nodes: &[String]) -> Result<()> {
        self.power_off_paused()?;
        self.power_off(&[nodes, &[storage::NAME.into()]].concat())?;
        self.storage().boot(&*self.hypervisor)?;
        self.power_on(nodes)
    }
}

impl Faults for Site {
    fn cause(&self, action: &str, nodes: &[String]) -> Result<Outcome> {
        nodes.iter().try_for_each(|name| self.node(name).map(drop))?;
        let mut note = String::new();
        match action {
            "pause" => at_once(nodes, |name| self.hypervisor.pause(name))?,
            "resume" => at_once(nodes, |name| self.hypervisor.resume(name))?,
            "disconnect" => self.set_links(nodes, false)?,
            "connect" => self.set_links(nodes, true)?,
            "detach-disks" => at_once(nodes, |name| self.detach_disks(name))?,
            "attach-disks" => self.attach_disks(nodes)?,
            "power-off" => self.power_off(nodes)?,
            "power-on" => self.power_on(nodes)?,
            "shut-down" => at_once(nodes, |name| self.shut_down(name))?,
            "restart-storage" => self.cut_power_with_storage(&[])?,
            "power-loss" => self.cut_power_with_storage(&self.names())?,
            "backup" => {
                at_once(nodes, |name| self.pause_for(name, BACKUP_PAUSE))?;
                note = format!("the VM was paused for {} s", BACKUP_PAUSE.as_secs());
            }
            "fail-over" => {
                self.pause_for(storage::NAME, FAIL_OVER_PAUSE)?;
                note = format!("the storage was paused for {} s", FAIL_OVER_PAUSE.as_secs());
            }
            "migrate" => return Ok(Outcome::Skipped("the kit has only one host".into())),
            _ => return Ok(Outcome::Skipped("the script does not know this fault".into())),
        }
        Ok(Outcome::Done(note))
    }
}
