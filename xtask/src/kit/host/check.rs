//! `check`: fsck.gfs2, while no node has the file system mounted.

use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::site::{Site, at_once};
use super::update::data_device;
use super::user::say;
use crate::process::quote;

const TIMEOUT_S: u32 = 120;

impl Site {
    /// Checks the file system without changing it. Whatever happens, it tries to mount and serve again.
    pub fn check(&mut self) -> Result<()> {
        self.require_all_on()?;
        self.restore_after_check()?;
        let names = self.names();
        let first = names.first().context("the kit has no nodes")?;
        let services: Vec<String> =
            self.services(first)?.into_iter().filter(|it| it.enabled).map(|it| it.name).collect();
        self.record.stopped_for_check = Some(services.clone());
        self.save()?;
        let checked = self.check_unmounted(first, &services);
        let restored = self.restore_after_check();
        if let (Err(_), Err(error)) = (&checked, &restored) {
            say(format_args!("The cluster does not serve yet: {error:#}"));
        }
        checked.and(restored)?;
        say("The file system is clean.");
        Ok(())
    }

    /// Undoes what a check has done, if that is still to do. All nodes are on.
    pub(super) fn restore_after_check(&mut self) -> Result<()> {
        let Some(stopped) = &self.record.stopped_for_check else { return Ok(()) };
        say("Mounting, and starting the services that `check` has stopped.");
        let (names, directory) = (self.names(), quote(&self.manifest.directory));
        let first = names.first().context("the kit has no nodes")?;
        // An interrupted fsck still runs there. Reaching the prompt ends it, before any node mounts.
        self.console(first)?;
        let is_mounted = format!("mountpoint -q {directory}");
        // A node that has just booted mounts by itself, and may be faster.
        let mount = format!("{is_mounted} || quorate fs mount --timeout {TIMEOUT_S} {directory} || {is_mounted}");
        at_once(&names, |name| self.run(name, &mount).map(drop))?;
        // The configuration may have lost a service since.
        let mut services: Vec<String> = self.services(first)?.into_iter().map(|it| it.name).collect();
        services.retain(|name| stopped.contains(name));
        self.on_services(first, "start", &services)?;
        self.record.stopped_for_check = None;
        self.save()
    }

    fn check_unmounted(&self, first: &str, services: &[String]) -> Result<()> {
        say("Stopping the services, and unmounting on all nodes.");
        self.on_services(first, "stop", services)?;
        let unmount = format!("quorate fs umount --timeout {TIMEOUT_S} {}", quote(&self.manifest.directory));
        at_once(&self.names(), |name| self.run(name, &unmount).map(drop)).context("nothing was checked")?;
        let fsck = format!("fsck.gfs2 -n /dev/$(ls {}/block)", data_device());
        let ran = self.console(first)?.run_showing(&fsck, Duration::MAX, &mut |line| say(line))?;
        let is_unmounted = format!("! mountpoint -q {}", quote(&self.manifest.directory));
        at_once(&self.names(), |name| self.run(name, &is_unmounted).map(drop))
            .context("a node may have mounted during the check, so the result means nothing; run it again")?;
        if ran.status != 0 {
            bail!("fsck.gfs2 has ended with status {}; it has changed nothing", ran.status);
        }
        Ok(())
    }

    fn on_services(&self, node: &str, verb: &str, services: &[String]) -> Result<()> {
        for service in services {
            self.run(node, &format!("quorate service {verb} --yes {}", quote(service)))?;
        }
        Ok(())
    }
}
