//! `check`: fsck.gfs2, while no node has the file system mounted.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde::Deserialize;

use super::site::{Site, at_once};
use super::update::data_device;
use super::user::say;
use crate::process::quote;

const TIMEOUT_S: u32 = 120;
/// A log line may cut into an answer.
const ATTEMPTS: usize = 3;

#[derive(Deserialize)]
struct Services {
    services: Vec<Service>,
}

#[derive(Deserialize)]
struct Service {
    name: String,
    enabled: bool,
}

impl Site {
    /// Checks the file system without changing it. Whatever happens, it tries to mount and serve again.
    pub fn check(&self) -> Result<()> {
        self.require_all_on()?;
        let names = self.names();
        let first = names.first().context("the kit has no nodes")?;
        let services = self.enabled_services(first)?;
        let checked = self.check_unmounted(first, &services);
        say("Mounting, and starting the services.");
        let directory = quote(&self.manifest.directory);
        let mount = format!("mountpoint -q {directory} || quorate fs mount --timeout {TIMEOUT_S} {directory}");
        let restored = at_once(&names, |name| self.run(name, &mount).map(drop))
            .and_then(|()| self.on_services(first, "start", &services));
        if let (Err(_), Err(error)) = (&checked, &restored) {
            say(format_args!("The cluster does not serve yet: {error:#}"));
        }
        checked.and(restored)?;
        say("The file system is clean.");
        Ok(())
    }

    fn check_unmounted(&self, first: &str, services: &[String]) -> Result<()> {
        say("Stopping the services, and unmounting on all nodes.");
        self.on_services(first, "stop", services)?;
        let unmount = format!("quorate fs umount --timeout {TIMEOUT_S} {}", quote(&self.manifest.directory));
        at_once(&self.names(), |name| self.run(name, &unmount).map(drop)).context("nothing was checked")?;
        let fsck = format!("fsck.gfs2 -n /dev/$(ls {}/block)", data_device());
        let ran = self.console(first)?.run_showing(&fsck, Duration::MAX, &mut |line| say(line))?;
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

    /// The services that no admin has stopped.
    fn enabled_services(&self, node: &str) -> Result<Vec<String>> {
        for _ in 0..ATTEMPTS {
            let printed = self.run(node, "quorate service list --json; true")?;
            if let Some(Services { services }) = printed.lines().find_map(|line| serde_json::from_str(line).ok()) {
                return Ok(services.into_iter().filter(|it| it.enabled).map(|it| it.name).collect());
            }
        }
        bail!("{node} does not list its services; see `status` on its console")
    }
}
