//! `create` and `remove`.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, bail, ensure};
use fs_err as fs;

use super::daemon::QEMU;
use super::record::Record;
use super::site::{FOLDER, Site};
use super::user::{self, say};
use super::{libvirt, storage, switch};
use crate::kit::manifest::{self, Manifest};
use crate::{apt, process};

const WEB_PORT: u16 = 8080;

/// The owner's choices, which a host remembers.
#[derive(Clone, Debug, Default)]
pub struct Choices {
    pub libvirt: bool,
    /// The URI of libvirt, in place of the default one. It implies `libvirt`.
    pub connect: Option<String>,
    /// The port of the page.
    pub port: Option<u16>,
}

impl Choices {
    fn wants_libvirt(&self) -> bool {
        self.libvirt || self.connect.is_some()
    }
}

impl Site {
    /// Checks the host, and then makes whatever the VMs still lack.
    pub fn create(folder: &Path, choices: &Choices) -> Result<Self> {
        let mut obstacles = Vec::new();
        let known = Self::find(folder)?;
        let is_new = known.is_none();
        if let Err(error) = apt::ensure_for_kits(choices.wants_libvirt()) {
            obstacles.push(format!("{error:#}"));
        }
        let mut site = match known {
            Some(site) => site,
            None => Self::plan(folder, choices, &mut obstacles)?,
        };
        obstacles.extend(site.obstacles(choices));
        if !obstacles.is_empty() {
            bail!("the kit cannot run here, and nothing was changed:\n- {}", obstacles.join("\n- "));
        }
        if is_new {
            site.record.claim(&site.place.files)?;
            site = Self::new(site.folder, site.manifest, site.record);
        }
        site.renew_lost_sockets()?;
        site.record.wanted_port = choices.port.unwrap_or(site.record.wanted_port);
        site.save()?;
        site.make_disks()?;
        site.make_nodes()?;
        Ok(site)
    }

    /// A site of which nothing exists yet.
    fn plan(folder: &Path, choices: &Choices, obstacles: &mut Vec<String>) -> Result<Self> {
        let manifest = Manifest::read(folder)?;
        let mut libvirt = choices.connect.clone();
        if choices.libvirt && libvirt.is_none() {
            match libvirt::default_uri() {
                Ok(uri) => libvirt = Some(uri),
                Err(error) => obstacles.push(libvirt::no_answer(None, &error)),
            }
        }
        let record = Record {
            id: manifest.id.clone(),
            name: manifest.name.clone(),
            libvirt,
            storage_port: storage::free_tcp_port()?,
            wanted_port: WEB_PORT,
            version: manifest.version,
            ..Record::default()
        };
        Ok(Self::new(fs::canonicalize(folder)?, manifest, record))
    }

    pub(super) fn obstacles(&self, choices: &Choices) -> Vec<String> {
        let mut names: Vec<&str> = self.manifest.nodes.iter().map(|node| node.name.as_str()).collect();
        names.push(storage::NAME);
        let mut obstacles = self.hypervisor.obstacles(&names);
        for node in self.manifest.nodes.iter().filter(|node| [storage::NAME, switch::NAME].contains(&&*node.name)) {
            obstacles.push(format!("the kit needs the name {} itself; rename that node in cluster.toml", node.name));
        }
        if self.record.id != self.manifest.id {
            obstacles.push(format!("{FOLDER}/ has the VMs of an earlier kit; `cargo xtask kit remove` deletes them"));
        }
        let moves = choices.connect.is_some() && choices.connect != self.record.libvirt;
        let is_plain = self.record.libvirt.is_none() && !self.record.nodes.is_empty();
        if moves || (choices.libvirt && is_plain) {
            obstacles.push("the VMs exist elsewhere; `cargo xtask kit remove` deletes them with their data".into());
        }
        for file in [manifest::IMAGE, manifest::CONFIG].into_iter().chain(manifest::DISKS.map(|(file, _)| file)) {
            if !self.folder.join(file).is_file() {
                obstacles.push(format!("the kit has no {file}; run `cargo xtask kit`"));
            }
        }
        let networks = process::text(Command::new(QEMU).args(["-machine", "none", "-netdev", "help"]));
        if networks.is_ok_and(|kinds| !kinds.contains("stream")) {
            obstacles.push("QEMU is too old; install 7.2 or later".into());
        }
        let needed_mib = u64::from(self.manifest.memory_mib) * names.len() as u64;
        let system = rustix::system::sysinfo();
        let memory_mib = (system.totalram * u64::from(system.mem_unit)) >> 20;
        if needed_mib > memory_mib {
            obstacles.push(format!("the VMs need {needed_mib} MiB of memory, of {memory_mib}; use fewer nodes"));
        }
        obstacles
    }

    fn make_disks(&mut self) -> Result<()> {
        let disks = self.storage().disks;
        for ((vhdx, _), raw) in manifest::DISKS.iter().zip(&disks) {
            if !raw.exists() {
                say(format_args!("Copying {vhdx}."));
                self.copy_disk(vhdx, raw)?;
            }
        }
        if self.record.grown_bytes == 0 {
            self.record.grown_bytes = fs::metadata(&disks[0])?.len();
            self.enlarge_data()?;
            self.storage().prepare()?;
            self.hypervisor.define(&self.storage().machine()?)?;
        }
        self.save()
    }

    /// A node with a newer configuration than the others would only wait, so adding one is left to `update`.
    fn make_nodes(&mut self) -> Result<()> {
        if self.record.nodes.is_empty() {
            self.record.set_configured(&self.manifest);
        }
        if self.record.version == self.manifest.version {
            for node in self.manifest.nodes.clone() {
                if self.node(&node.name).is_err() {
                    say(format_args!("Creating {}.", node.name));
                    self.install(&node)?;
                }
            }
        }
        Ok(())
    }

    /// Removes the VMs and their disks. Unless `is_confirmed`, the user has to type the cluster's name.
    pub fn remove(self, is_confirmed: bool) -> Result<()> {
        let name = &self.record.name;
        if !is_confirmed {
            say(format_args!("This deletes the VMs of {name}, and all files on their shared disk."));
            let typed = user::ask("Type the cluster's name: ")?;
            ensure!(typed.trim() == name, "that is not `{name}`; nothing was removed");
        }
        self.power_off(&self.names())?;
        self.stop_services_of_host()?;
        for name in self.names().iter().map(String::as_str).chain([storage::NAME]) {
            self.hypervisor.forget(name)?;
        }
        self.place.remove()?;
        say("The VMs and their disks are removed. The kit itself is still there.");
        Ok(())
    }
}
