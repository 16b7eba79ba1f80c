//! The VMs behind the stand-ins: the orders that those send, carried out with the parts of the kit's Linux host.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use serde::Deserialize;
use serde_json::Value;
use xtask::image::unpacked::Unpacked;
use xtask::kit::host::console::{BOOT_WITHIN, Console};
use xtask::kit::host::hypervisor::{Hypervisor, Machine, Node, Power, Role};
use xtask::kit::host::place::Place;
use xtask::kit::host::qemu::Qemu;
use xtask::kit::host::site::wait_for;
use xtask::kit::host::storage::{self, LUNS, Storage};
use xtask::kit::host::switch::Switch;
use xtask::kit::host::web;
use xtask::kit::manifest::Manifest;
use xtask::process;

/// A VM is known by its MAC address, in the form of Hyper-V.
#[derive(Deserialize)]
#[serde(tag = "order", rename_all = "kebab-case")]
pub enum Order {
    /// Starts the storage and the switch if they are off, and enlarges the data disk if it is smaller.
    Serve {
        disks: [Disk; 2],
    },
    Boot {
        mac: String,
        image: PathBuf,
        memory_mib: u32,
    },
    IsOn {
        mac: String,
    },
    Kill {
        mac: String,
    },
    ShutDown {
        mac: String,
    },
    Pause {
        mac: String,
    },
    Resume {
        mac: String,
    },
    Link {
        mac: String,
        is_up: bool,
    },
    Detach {
        mac: String,
    },
    StallStorage {
        seconds: u64,
    },
    Page {
        url: String,
    },
}

#[derive(Deserialize)]
pub struct Disk {
    /// The VHDX from which the VHD Set was made.
    source: PathBuf,
    bytes: u64,
}

/// Dropping it ends all VMs.
pub struct Machines {
    qemu: Qemu,
    kit: PathBuf,
    storage_port: u16,
    /// The port of the host's loopback that leads to the floating IP.
    pub web_port: u16,
    web: Option<Ipv4Addr>,
    /// The name and the port of the switch of each VM that has run, by its MAC address.
    nodes: BTreeMap<String, (String, u8)>,
}

impl Machines {
    pub fn new(files: &Path, kit: &Path) -> Result<Self> {
        let (storage_port, web_port) = (storage::free_tcp_port()?, storage::free_tcp_port()?);
        let qemu = Qemu(Place::create(files)?);
        Ok(Self { qemu, kit: kit.into(), storage_port, web_port, web: None, nodes: BTreeMap::new() })
    }

    pub fn place(&self) -> &Place {
        &self.qemu.0
    }

    pub fn obey(&mut self, order: Order) -> Result<Value> {
        match order {
            Order::Boot { mac, image, memory_mib } => return self.boot(mac, &image, memory_mib),
            Order::IsOn { mac } => return Ok((self.qemu.power(self.name(&mac)?)? != Power::Off).into()),
            Order::Page { url } => return self.page(&url),
            Order::Serve { disks } => self.serve(&disks)?,
            Order::Kill { mac } => self.qemu.power_off(self.name(&mac)?)?,
            Order::ShutDown { mac } => self.shut_down(self.name(&mac)?)?,
            Order::Pause { mac } => self.qemu.pause(self.name(&mac)?)?,
            Order::Resume { mac } => self.qemu.resume(self.name(&mac)?)?,
            Order::Link { mac, is_up } => self.switch().set_link(self.node(&mac)?.1, is_up)?,
            Order::Detach { mac } => self.qemu.detach_disks(self.name(&mac)?)?,
            Order::StallStorage { seconds } => {
                self.qemu.pause(storage::NAME)?;
                std::thread::sleep(Duration::from_secs(seconds));
                self.qemu.resume(storage::NAME)?;
            }
        }
        Ok(Value::Null)
    }

    /// Ends all nodes and the storage.
    pub fn cut_power(&self) -> Result<()> {
        let nodes = self.nodes.values().map(|(name, _)| name.as_str());
        let ended: Vec<Result<()>> = nodes.chain([storage::NAME]).map(|name| self.qemu.power_off(name)).collect();
        ended.into_iter().collect()
    }

    pub fn running_nodes(&self) -> Result<usize> {
        self.nodes.values().map(|(name, _)| Ok(usize::from(self.qemu.power(name)? != Power::Off))).sum()
    }

    fn node(&self, mac: &str) -> Result<&(String, u8)> {
        self.nodes.get(mac).with_context(|| format!("no VM with the MAC address {mac} has run"))
    }

    fn name(&self, mac: &str) -> Result<&str> {
        Ok(&self.node(mac)?.0)
    }

    fn switch(&self) -> Switch<'_> {
        Switch(self.place())
    }

    fn storage(&self) -> Storage<'_> {
        let disks = LUNS.map(|(name, _)| self.place().file(name, "raw"));
        Storage { place: self.place(), disks, tcp_port: self.storage_port }
    }

    fn serve(&mut self, disks: &[Disk; 2]) -> Result<()> {
        if !self.switch().daemon().is_running()? {
            let manifest = Manifest::read(&self.kit)?;
            self.switch().start(manifest.gateway, manifest.prefix)?;
            let web = manifest.web.context("the kit has no page")?;
            ensure!(self.switch().forward(self.web_port, web)?, "port {} is taken", self.web_port);
            self.web = Some(web);
        }
        let storage = self.storage();
        let is_off = self.qemu.power(storage::NAME)? == Power::Off;
        for (disk, raw) in disks.iter().zip(&storage.disks) {
            if !raw.exists() {
                convert(&disk.source, raw)?;
            }
            if fs::metadata(raw)?.len() == disk.bytes {
                continue;
            }
            match is_off {
                true => fs::OpenOptions::new().write(true).open(raw)?.set_len(disk.bytes)?,
                false => self.qemu.grow_data(storage::NAME, disk.bytes)?,
            }
        }
        if is_off {
            storage.prepare()?;
            storage.boot(&self.qemu)?;
        }
        Ok(())
    }

    /// Returns the socket of the console.
    fn boot(&mut self, mac: String, vhdx: &Path, memory_mib: u32) -> Result<Value> {
        let manifest = Manifest::read(&self.kit)?;
        let node = manifest.nodes.into_iter().find(|node| node.mac.replace(':', "") == mac);
        let node = node.with_context(|| format!("no node has the MAC address {mac}"))?;
        let next_port = u8::try_from(self.nodes.len())?;
        let (name, port) = self.nodes.entry(mac).or_insert((node.name, next_port)).clone();
        let (image, console) = (self.place().file(&name, "img"), self.place().socket(&name, "tty"));
        convert(vhdx, &image)?;
        let (wire, login) = (self.switch().socket(port), Some(self.storage().login(port)));
        // Under emulation OVMF is slow, and now and then hangs in its timer's interrupt after a reset.
        let unpacked = Unpacked(self.place().file(&name, "unpacked"));
        if unpacked.0.exists() {
            fs::remove_dir_all(&unpacked.0)?;
        }
        unpacked.make(&image)?;
        let role = Role::Node(Node { image, unpacked: Some(unpacked), mac: node.mac, wire, login });
        self.qemu.power_on(&Machine { name, memory_mib, console: console.clone(), role })?;
        self.switch().set_link(port, true)?;
        Ok(console.to_string_lossy().into())
    }

    fn shut_down(&self, name: &str) -> Result<()> {
        let mut console = Console::open(&self.place().socket(name, "tty"), name)?;
        console.power_off()?;
        wait_for(&format!("{name} to switch itself off"), BOOT_WITHIN, || Ok(self.qemu.power(name)? == Power::Off))
    }

    fn page(&self, url: &str) -> Result<Value> {
        ensure!(self.web.is_some_and(|web| url == format!("http://{web}/")), "no route leads to {url}");
        Ok(web::fetch(self.web_port)?.into())
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        // The files stay, for the logs of the consoles.
        let ended = [self.cut_power(), self.switch().daemon().kill(), remove_sockets(self.place())];
        ended.iter().filter_map(|it| it.as_ref().err()).for_each(|error| println!("cannot clean up: {error:#}"));
    }
}

fn remove_sockets(place: &Place) -> Result<()> {
    Ok(fs::remove_dir_all(&place.sockets)?)
}

fn convert(vhdx: &Path, raw: &Path) -> Result<()> {
    process::output(Command::new("qemu-img").args(["convert", "-f", "vhdx", "-O", "raw"]).arg(vhdx).arg(raw)).map(drop)
}
