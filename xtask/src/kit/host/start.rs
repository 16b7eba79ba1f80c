//! `start` and `stop`.

use std::time::Instant;

use anyhow::{Context, Result, ensure};

use super::console::BOOT_WITHIN;
use super::hypervisor::Power;
use super::site::{Site, wait_for};
use super::user::say;
use super::{storage, web};

const FORCE: &str = "`cargo xtask kit stop --force` cuts its power";

impl Site {
    /// Boots the cluster, and waits until it serves.
    pub fn start(&mut self) -> Result<()> {
        let started = Instant::now();
        self.bring_up()?;
        self.restore_after_check()?;
        self.wait_serving()?;
        self.grow_file_system()?;
        say(format_args!("{} is up after {} s.", self.record.name, started.elapsed().as_secs()));
        if let Some(port) = self.record.web_port {
            say(format_args!("Its page: http://127.0.0.1:{port}/"));
        }
        if self.is_outdated()? {
            say("The kit has changed; `cargo xtask kit update` brings that to the VMs.");
        }
        Ok(())
    }

    /// Boots all that is off, and mends what a test has left broken.
    pub fn bring_up(&mut self) -> Result<()> {
        self.power_off_paused()?;
        let mut detached = self.names();
        detached.retain(|name| self.detached_mark(name).exists());
        self.power_off(&detached)?;
        self.start_switch()?;
        self.start_storage()?;
        let off = self.nodes_with(Power::Off)?;
        if !off.is_empty() {
            say(format_args!("Booting {} ({}).", off.join(", "), self.hypervisor.describe()?));
        }
        self.power_on(&off)
    }

    fn start_switch(&mut self) -> Result<()> {
        if !self.switch().daemon().is_running()? {
            self.record.forget_forwarding();
            self.save()?;
            self.switch().start(self.manifest.gateway, self.manifest.prefix)?;
        }
        for name in self.nodes_with(Power::On)? {
            self.switch().set_link(self.node(&name)?.port, true)?;
        }
        self.forward_page()
    }

    /// Forwards a port to the floating IP that the cluster has. A forwarding that is still right stays.
    pub(super) fn forward_page(&mut self) -> Result<()> {
        let wanted = self.record.web.map(|web| (self.record.wanted_port, web));
        if self.record.forwarded == wanted {
            return Ok(());
        }
        let mut port = self.record.wanted_port;
        if let Some(old) = self.record.web_port {
            // The page keeps its URL if only the floating IP has changed.
            if self.record.forwarded.is_some_and(|(wanted_then, _)| wanted_then == port) {
                port = old;
            }
            self.record.forget_forwarding();
            self.switch().end_forwarding(old)?;
            self.save()?;
        }
        let Some(web) = self.record.web else { return Ok(()) };
        if port == 0 || !self.switch().forward(port, web)? {
            port = storage::free_tcp_port()?;
            ensure!(self.switch().forward(port, web)?, "cannot forward port {port} to {web}");
        }
        (self.record.web_port, self.record.forwarded) = (Some(port), wanted);
        self.save()
    }

    fn start_storage(&mut self) -> Result<()> {
        match self.hypervisor.power(storage::NAME)? {
            Power::On | Power::Silent => return self.storage().wait_ready(),
            Power::Paused => return self.hypervisor.resume(storage::NAME),
            Power::Off => {}
        }
        say("Booting the storage.");
        // Running nodes reconnect to the port that they know.
        if self.nodes_with(Power::On)?.is_empty() {
            self.record.storage_port = storage::free_tcp_port()?;
            self.save()?;
        }
        self.storage().prepare()?;
        self.storage().boot(&*self.hypervisor)
    }

    /// Waits for the page or, in a kit without one, until all nodes have mounted.
    pub fn wait_serving(&self) -> Result<()> {
        let Some(port) = self.record.web_port else {
            return self.names().iter().try_for_each(|name| self.wait_mounted(name));
        };
        wait_for("the page", BOOT_WITHIN, || Ok(web::fetch(port).is_ok()))
            .context("the cluster serves no page; see `cargo xtask kit console NODE`, and there `status`")
    }

    /// Shuts the nodes down in order, and then the storage and the switch. Only `may_cut` cuts the power of a node.
    pub fn stop(&mut self, may_cut: bool) -> Result<()> {
        if let Some(name) = self.nodes_with(Power::Paused)?.first() {
            ensure!(may_cut, "{name} is paused and cannot shut down; {FORCE}");
            self.power_off_paused()?;
        }
        // An unmount would wait for the disks.
        let lacks_storage = matches!(self.hypervisor.power(storage::NAME)?, Power::Off | Power::Paused);
        if lacks_storage && !may_cut && !self.nodes_with(Power::On)?.is_empty() {
            self.start_storage().with_context(|| format!("no node can shut down without the storage; {FORCE}"))?;
        }
        // One by one, because a node leaves with the consent of the others. The first one usually has the services.
        for name in self.names().iter().rev() {
            if self.hypervisor.power(name)? == Power::Off {
                continue;
            }
            say(format_args!("Shutting down {name}."));
            if let Err(error) = self.shut_down(name) {
                ensure!(may_cut, "{name} has not shut down: {error:#}\n{FORCE}");
                say(format_args!("Cutting the power of {name}: {error:#}"));
                self.hypervisor.power_off(name)?;
            }
        }
        self.stop_services_of_host()?;
        say(format_args!("{} is off.", self.record.name));
        Ok(())
    }

    /// Ends the storage and the switch. Neither holds anything that it has not written.
    pub(super) fn stop_services_of_host(&self) -> Result<()> {
        self.hypervisor.power_off(storage::NAME)?;
        self.switch().daemon().kill()
    }
}

#[cfg(test)]
mod tests {
    use super::super::hypervisor::OneNode;
    use super::super::site::tests::Found;
    use super::*;

    #[test]
    fn a_forwarding_stays_until_the_cluster_has_the_new_address() {
        let dir = tempfile::tempdir().unwrap();
        let mut site = Found::new(&dir.path().join("kit"));
        let old = [10, 0, 0, 10].into();
        (site.record.web, site.record.wanted_port) = (Some(old), 8080);
        (site.record.web_port, site.record.forwarded) = (Some(40000), Some((8080, old)));
        site.manifest.web = Some([10, 0, 0, 9].into());
        // There is no switch, so any change fails.
        site.forward_page().unwrap();
        assert_eq!(site.record.web_port, Some(40000));
        let manifest = site.manifest.clone();
        site.record.set_configured(&manifest);
        assert!(site.forward_page().unwrap_err().to_string().contains("kit_switch"));
    }

    #[test]
    fn only_a_forced_stop_cuts_the_power() {
        let dir = tempfile::tempdir().unwrap();
        let mut site = Found::new(&dir.path().join("kit"));
        for power in [Power::On, Power::Paused] {
            site.hypervisor = Box::new(OneNode(power.into()));
            let error = site.stop(false).unwrap_err().to_string();
            assert!(error.starts_with("anna") && error.contains("--force"), "{error}");
            assert_eq!(site.hypervisor.power("anna").unwrap(), power);
            site.stop(true).unwrap();
            assert_eq!(site.hypervisor.power("anna").unwrap(), Power::Off);
        }
    }
}
