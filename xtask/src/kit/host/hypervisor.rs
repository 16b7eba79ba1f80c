//! The VMs of a kit, and what a hypervisor must be able to do with them.

use std::path::PathBuf;
use std::sync::Mutex;

use anyhow::{Context, Result};
use fs_err as fs;

use super::daemon::escaped;
use crate::apt;
use crate::board::Board;
use crate::image::unpacked::Unpacked;
use crate::qemu::Accelerator;

/// A VM.
#[derive(Clone, Debug)]
pub struct Machine {
    pub name: String,
    pub memory_mib: u32,
    /// The socket of its serial console.
    pub console: PathBuf,
    pub role: Role,
}

#[derive(Clone, Debug)]
pub enum Role {
    Node(Node),
    Storage(Target),
}

/// A VM that boots the kit's image.
#[derive(Clone, Debug)]
pub struct Node {
    /// The boot disk, in raw format.
    pub image: PathBuf,
    /// The contents of that disk. Plain QEMU then boots them without firmware.
    pub unpacked: Option<Unpacked>,
    pub mac: String,
    /// The socket of its port on the switch.
    pub wire: PathBuf,
    /// `None` for a VM without the shared disks.
    pub login: Option<Login>,
}

/// How a node's initiator reaches the shared disks.
#[derive(Clone, Debug)]
pub struct Login {
    /// On the host's loopback.
    pub tcp_port: u16,
    pub initiator: String,
    /// The file with the secret for CHAP.
    pub secret: PathBuf,
}

/// The VM that serves the shared disks.
#[derive(Clone, Debug)]
pub struct Target {
    pub kernel: PathBuf,
    pub initrd: PathBuf,
    pub command_line: String,
    /// Raw files, with their serial numbers.
    pub disks: Vec<(&'static str, PathBuf)>,
    /// On the host's loopback.
    pub tcp_port: u16,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Power {
    Off,
    On,
    Paused,
    /// Its process exists, but its monitor does not answer. It may run, be paused, or be about to end.
    Silent,
}

/// Runs VMs, which it knows by their names.
pub trait Hypervisor: Sync {
    /// Its name and version, for the report.
    fn describe(&self) -> Result<String>;
    /// All that would keep VMs with these names from running, each with the way out.
    fn obstacles(&self, names: &[&str]) -> Vec<String>;
    /// Makes the VM known, or updates it, without starting it.
    fn define(&self, machine: &Machine) -> Result<()>;
    /// Removes what `define` has made, if anything. The VM is off.
    fn forget(&self, name: &str) -> Result<()>;
    fn power(&self, name: &str) -> Result<Power>;
    /// Boots a VM that is off.
    fn power_on(&self, machine: &Machine) -> Result<()>;
    /// Cuts the power, if it is on.
    fn power_off(&self, name: &str) -> Result<()>;
    fn pause(&self, name: &str) -> Result<()>;
    fn resume(&self, name: &str) -> Result<()>;
    /// Takes the shared disks from a node, until its next `power_on`.
    fn detach_disks(&self, name: &str) -> Result<()>;
    /// Enlarges the data disk of the running storage VM.
    fn grow_data(&self, name: &str, bytes: u64) -> Result<()>;
}

impl Machine {
    /// QEMU's arguments for the network card. libvirt has no words for either of the two kinds.
    pub fn card(&self) -> [String; 4] {
        let (wire, mac) = match &self.role {
            Role::Node(Node { wire, mac, .. }) => {
                (format!("stream,server=on,addr.type=unix,addr.path={}", escaped(wire)), format!(",mac={mac}"))
            }
            Role::Storage(Target { tcp_port, .. }) => {
                (format!("user,restrict=on,ipv6=off,hostfwd=tcp:127.0.0.1:{tcp_port}-:3260"), String::new())
            }
        };
        // libvirt leaves this slot free. Without a ROM the firmware does not try to boot from the network.
        let card = format!("virtio-net-pci,netdev=wire,bus=pcie.0,addr=0x10,romfile={mac}");
        ["-netdev".into(), format!("{wire},id=wire"), "-device".into(), card]
    }
}

/// KVM by the lab's rule, if this user may use it.
pub fn accelerator() -> Accelerator {
    match fs::OpenOptions::new().read(true).write(true).open("/dev/kvm") {
        Ok(_) => Accelerator::choose(false),
        Err(_) => Accelerator::Emulation,
    }
}

/// The accelerator's name, for people.
pub fn acceleration() -> &'static str {
    match accelerator() {
        Accelerator::Kvm => "KVM",
        Accelerator::Emulation => "emulation",
    }
}

/// The code of the nodes' firmware, and the template of its variables.
pub fn firmware() -> Result<[PathBuf; 2]> {
    // VMs start in threads of their own, and only one of them may download the package.
    static FETCHING: Mutex<()> = Mutex::new(());
    let _alone = FETCHING.lock().expect("the lock is not poisoned");
    let firmware = Board::load("kit")?.firmware.context("boards/kit.toml has no [firmware]")?;
    let package = apt::unpack(&firmware.package, &[&firmware.package])?;
    Ok([package.join(firmware.code), package.join(firmware.variables)])
}

/// A hypervisor with one node, anna, which has no console. The storage runs while anna does.
#[cfg(test)]
pub struct OneNode(pub Mutex<Power>);

#[cfg(test)]
impl Hypervisor for OneNode {
    fn power(&self, name: &str) -> Result<Power> {
        let anna = *self.0.lock().unwrap();
        Ok(match name {
            "anna" => anna,
            super::storage::NAME if anna == Power::On => Power::On,
            _ => Power::Off,
        })
    }

    fn power_off(&self, name: &str) -> Result<()> {
        if name == "anna" {
            *self.0.lock().unwrap() = Power::Off;
        }
        Ok(())
    }

    fn describe(&self) -> Result<String> {
        unreachable!()
    }

    fn obstacles(&self, _: &[&str]) -> Vec<String> {
        unreachable!()
    }

    fn define(&self, _: &Machine) -> Result<()> {
        unreachable!()
    }

    fn forget(&self, _: &str) -> Result<()> {
        unreachable!()
    }

    fn power_on(&self, _: &Machine) -> Result<()> {
        unreachable!()
    }

    fn pause(&self, _: &str) -> Result<()> {
        unreachable!()
    }

    fn resume(&self, _: &str) -> Result<()> {
        unreachable!()
    }

    fn detach_disks(&self, _: &str) -> Result<()> {
        unreachable!()
    }

    fn grow_data(&self, _: &str, _: u64) -> Result<()> {
        unreachable!()
    }
}
