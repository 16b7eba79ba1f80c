//! VMs as domains of libvirt, through virsh.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use sha2::{Digest, Sha256};
use uuid::{Builder, Uuid};

use super::domain::{self, Domain};
use super::hypervisor::{self, Hypervisor, Login, Machine, Node, Power, Role};
use super::place::Place;
use super::storage::{self, LUNS};
use crate::process;

pub struct Libvirt {
    pub place: Place,
    pub uri: String,
    /// The id of host/.
    pub id: String,
    /// The cluster's name, with which the names of the domains begin.
    pub cluster: String,
}

/// The URI that virsh uses by itself.
pub fn default_uri() -> Result<String> {
    Ok(process::text(Command::new("virsh").arg("uri"))?.trim().into())
}

/// What to tell if there is no daemon at this URI, or at the default one.
pub fn no_answer(uri: Option<&str>, error: &anyhow::Error) -> String {
    let way_out = match uri {
        Some(uri) if uri.contains(":///session") => "start its daemon",
        _ => "install libvirt-daemon-system and start its daemon",
    };
    format!("libvirt does not answer; {way_out}, or use --connect:\n{error:#}")
}

impl Libvirt {
    fn virsh(&self, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new("virsh");
        command.env("LC_ALL", "C").args(["--quiet", "--connect", &self.uri]).args(arguments);
        Ok(process::text(&mut command)?.trim().into())
    }

    /// Commands name a domain only by this, so they never reach one that the kit has not made.
    fn uuid(&self, name: &str) -> Uuid {
        let digest = Sha256::digest(format!("{} {name}", self.id));
        Builder::from_custom_bytes(std::array::from_fn(|at| digest[at])).into_uuid()
    }

    fn secret_uuid(&self) -> String {
        self.uuid("the secret").to_string()
    }

    fn domain_name(&self, name: &str) -> String {
        format!("{}-{name}", self.cluster)
    }

    fn on_domain(&self, command: &str, name: &str, more: &[&str]) -> Result<()> {
        self.virsh(&[&[command, &self.uuid(name).to_string()], more].concat()).map(drop)
    }

    fn is_listed(&self, name: &str, filter: &[&str]) -> Result<bool> {
        Ok(self.virsh(&[&["list", "--uuid"], filter].concat())?.contains(&self.uuid(name).to_string()))
    }

    fn define_secret(&self, name: &str, login: &Login) -> Result<()> {
        let (uuid, file) = (self.secret_uuid(), self.place.file(name, "secret.xml"));
        fs::write(&file, domain::secret(&uuid))?;
        self.virsh(&["secret-define", &file.to_string_lossy()])?;
        self.virsh(&["secret-set-value", &uuid, "--plain", "--file", &login.secret.to_string_lossy()]).map(drop)
    }
}

impl Hypervisor for Libvirt {
    fn describe(&self) -> Result<String> {
        let version = self.virsh(&["version"])?;
        let after = |label: &str| version.lines().find_map(|line| line.strip_prefix(label)).unwrap_or_default();
        let (library, qemu) = (after("Using library: "), after("Running hypervisor: "));
        Ok(format!("{library}, {qemu}, {}", hypervisor::acceleration()))
    }

    fn obstacles(&self, names: &[&str]) -> Vec<String> {
        let uri = &self.uri;
        if !["qemu:///", "qemu+unix:///"].iter().any(|local| uri.starts_with(local)) {
            return vec![format!("{uri} is not a QEMU on this machine; try --connect qemu:///session")];
        }
        if let Err(error) = self.virsh(&["version"]) {
            return vec![no_answer(Some(uri), &error)];
        }
        let mut obstacles = Vec::new();
        for name in names {
            let domain = self.domain_name(name);
            if self.virsh(&["domuuid", &domain]).is_ok_and(|uuid| uuid != self.uuid(name).to_string()) {
                obstacles.push(format!("the domain {domain} was not made from this folder; rename or remove it"));
            }
        }
        obstacles
    }

    fn define(&self, machine: &Machine) -> Result<()> {
        let name = &machine.name;
        if let Role::Node(Node { login: Some(login), .. }) = &machine.role {
            self.define_secret(name, login)?;
        }
        let domain = Domain {
            machine,
            name: self.domain_name(name),
            uuid: self.uuid(name).to_string(),
            secret_uuid: self.secret_uuid(),
            place: &self.place,
            is_system: self.uri.contains(":///system"),
        };
        let file = self.place.file(name, "xml");
        fs::write(&file, domain.xml()?)?;
        self.virsh(&["define", &file.to_string_lossy()]).with_context(|| format!("cannot define {name}")).map(drop)
    }

    fn forget(&self, name: &str) -> Result<()> {
        if self.is_listed(name, &["--all"])? {
            self.on_domain("undefine", name, &["--nvram", "--managed-save"])?;
        }
        if name == storage::NAME && self.virsh(&["secret-list"])?.contains(&self.secret_uuid()) {
            self.virsh(&["secret-undefine", &self.secret_uuid()])?;
        }
        Ok(())
    }

    fn power(&self, name: &str) -> Result<Power> {
        if !self.is_listed(name, &[])? {
            return Ok(Power::Off);
        }
        Ok(if self.is_listed(name, &["--state-paused"])? { Power::Paused } else { Power::On })
    }

    fn power_on(&self, machine: &Machine) -> Result<()> {
        // Ports and sockets may have changed since the last boot.
        self.define(machine)?;
        // A shutdown of the host may have saved the VM, and a saved node must never go on.
        self.on_domain("start", &machine.name, &["--force-boot"])
    }

    fn power_off(&self, name: &str) -> Result<()> {
        let Err(error) = self.on_domain("destroy", name, &[]) else { return Ok(()) };
        ensure!(self.power(name)? == Power::Off, error);
        Ok(())
    }

    fn pause(&self, name: &str) -> Result<()> {
        self.on_domain("suspend", name, &[])
    }

    fn resume(&self, name: &str) -> Result<()> {
        self.on_domain("resume", name, &[])
    }

    fn detach_disks(&self, name: &str) -> Result<()> {
        LUNS.iter()
            .try_for_each(|(_, lun)| self.on_domain("detach-disk", name, &[&domain::drive("sd", *lun), "--live"]))
    }

    fn grow_data(&self, name: &str, bytes: u64) -> Result<()> {
        self.on_domain("blockresize", name, &[&domain::drive("vd", 0), &format!("{bytes}B")])
    }
}
