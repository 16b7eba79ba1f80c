//! Targets with persistent reservations. Each has a data disk (LUN 0) and a quorum disk (LUN 1), or both on one
//! LUN.

mod backing;
mod in_vm;
mod istgt;
mod lio;
pub mod nvmet;
mod tgt;

use std::fmt;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use anyhow::{Result, bail};
use quorate::config::{Cluster, Demand};
use xtask::apt;
use xtask::board::Board;
use xtask::image::kernel::Kernel;
use xtask::paths::RunDir;
use xtask::process::Process;

use super::node::Node;
use super::qemu::Accelerator;
use crate::config::Config;
use crate::disk_file::DiskFile;
pub use backing::Backing;
pub use lio::Lio;

const IQN_BASE: &str = "iqn.2016-01.test.quorate";
const IQN_NAME: &str = "shared";
/// The default size of the data disk.
pub const DATA_BYTES: u64 = 64 << 20;
const QDISK_BYTES: u64 = 16 << 20;
/// The size that configs/same-lun.toml recommends.
const QDISK_PARTITION_BYTES: u64 = 8 << 20;

/// The implementation of the target.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    /// The kernel's own target in a separate VM, used as the reference.
    Lio,
    /// A target in a userspace process, the smallest one with PREEMPT AND ABORT. With three or more registrations it
    /// refuses writes of the preempted node but still lists its key, and omits another one. Therefore it is suitable
    /// only for tests with two nodes.
    Istgt,
    /// A userspace target without PREEMPT AND ABORT.
    Tgt,
    /// The kernel's NVMe target in a separate VM. Its namespaces stand for the LUNs.
    Nvmet,
}

impl Kind {
    /// Names the disks as the guests of this target know them.
    pub fn name_disks(self, mut config: Config) -> Config {
        let Cluster { data, qdisk, mounts, .. } = &mut config.cluster;
        let disks = data.iter_mut().map(|disk| &mut disk.device).chain(qdisk.iter_mut().map(|disk| &mut disk.device));
        for device in disks.chain(mounts.iter_mut().map(|mount| &mut mount.device)) {
            *device = self.device(device).as_str().try_into().expect("a device's name is short");
        }
        config
    }

    /// The name under which the guests of this target know a disk such as `lun:0`.
    pub fn device(self, scsi: &str) -> String {
        if self == Kind::Nvmet { nvmet::device(scsi) } else { scsi.into() }
    }

    /// Relaxes the configuration to the capabilities of the target. Returns a description of each change.
    pub fn suit(self, config: Config) -> (Config, Vec<String>) {
        let mut config = self.name_disks(config);
        let mut given_up = Vec::new();
        let fencing = &mut config.cluster.fencing;
        if !self.can_persist() && fencing.persist != Demand::Preferred {
            fencing.persist = Demand::Preferred;
            given_up.push(format!("fencing.persist = \"preferred\": {self} loses registrations in a power loss"));
        }
        if !self.can_abort() && fencing.abort != Demand::Preferred {
            fencing.abort = Demand::Preferred;
            given_up.push(format!("fencing.abort = \"preferred\": {self} does not support PREEMPT AND ABORT"));
        }
        (config, given_up)
    }

    /// Ensures that the programs of this target are installed.
    pub fn ensure_installed(self) -> Result<()> {
        match self {
            // A kernel module, which runs in a VM of its own.
            Kind::Lio => Ok(()),
            Kind::Istgt => apt::ensure_program("/usr/sbin/istgt", "istgt"),
            Kind::Nvmet => apt::ensure_program("/usr/sbin/nvme", "nvme-cli"),
            Kind::Tgt => apt::ensure_program("/usr/sbin/tgtd", "tgt"),
        }
    }

    /// Whether PREEMPT AND ABORT works.
    pub fn can_abort(self) -> bool {
        self != Self::Tgt
    }

    /// Whether registrations survive a power loss, and the target reports that.
    pub fn can_persist(self) -> bool {
        self == Self::Lio
    }

    fn first_lun(self) -> u8 {
        match self {
            Self::Lio | Self::Istgt | Self::Nvmet => 0,
            // tgt uses LUN 0 for a controller.
            Self::Tgt => 1,
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Lio => "lio",
            Self::Istgt => "istgt",
            Self::Tgt => "tgt",
            Self::Nvmet => "nvmet",
        })
    }
}

impl FromStr for Kind {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        match name {
            "lio" => Ok(Self::Lio),
            "istgt" => Ok(Self::Istgt),
            "tgt" => Ok(Self::Tgt),
            "nvmet" => Ok(Self::Nvmet),
            _ => Err(format!("unknown target `{name}`; expected lio, istgt, tgt or nvmet")),
        }
    }
}

/// The assignment of disks to LUNs.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Layout {
    /// Data disk and quorum disk each have their own LUN.
    TwoLuns,
    /// The quorum disk is the first partition of the only LUN, and the data disk is the second.
    OneLun,
    /// Two empty LUNs. The second is a spare of twice the size, which nodes see only when it is plugged in.
    WithSpare,
    /// One empty LUN.
    Empty,
}

impl Layout {
    /// The LUNs as numbered in the guests.
    pub fn luns(self) -> &'static [u8] {
        match self {
            Self::TwoLuns | Self::WithSpare => &[0, 1],
            Self::OneLun | Self::Empty => &[0],
        }
    }
}

/// A LUN of a target.
pub struct Lun {
    /// The LUN on the target. Guests always see the first as LUN 0 and the second as LUN 1.
    pub number: u8,
    /// `data` or `qdisk`; `data` if both disks share the LUN.
    pub name: &'static str,
    /// The file behind it. All targets write through the host's page cache, so a reader of the file sees all
    /// acknowledged writes.
    pub file: PathBuf,
}

/// A running target. Dropping it stops it.
pub struct Target {
    pub kind: Kind,
    /// Address and port.
    pub portal: String,
    /// The target's iSCSI name.
    pub iqn: String,
    /// The LUNs of data disk and quorum disk, in this order, or their common LUN.
    pub luns: Vec<Lun>,
    pub data: DiskFile,
    pub qdisk: DiskFile,
    server: Server,
}

enum Server {
    Vm(Box<Node>),
    Process(Process),
}

/// The requirements for starting a target.
pub struct Place<'a> {
    pub board: &'a Board,
    pub kernel: &'a Kernel,
    pub accelerator: Accelerator,
    pub run: &'a RunDir,
    /// The size of the data disk. Its file is sparse.
    pub data_bytes: u64,
    /// See `LabOptions::saved`.
    pub saved: Option<&'a Path>,
}

impl Target {
    /// Starts a target with new disks, and waits until it is ready.
    pub fn start(kind: Kind, layout: Layout, place: &Place<'_>) -> Result<Self> {
        let file = |name: &str, bytes| DiskFile::create(place.run.file(&format!("{name}.disk")), bytes);
        let lun = |number, name, file: &DiskFile| Lun { number, name, file: file.path.clone() };
        let first = file("data", place.data_bytes)?;
        let mut luns = vec![lun(kind.first_lun(), "data", &first)];
        let [qdisk, data] = match layout {
            Layout::OneLun => first.partition(QDISK_PARTITION_BYTES)?,
            Layout::Empty => [first.clone(), first],
            Layout::TwoLuns | Layout::WithSpare => {
                let second = file("qdisk", if layout == Layout::TwoLuns { QDISK_BYTES } else { 2 * place.data_bytes })?;
                luns.push(lun(kind.first_lun() + 1, "qdisk", &second));
                [second, first]
            }
        };
        let port = free_port()?;
        let server = match kind {
            Kind::Lio => Server::Vm(Box::new(lio::start(place, port, &luns)?)),
            Kind::Nvmet => Server::Vm(Box::new(nvmet::start(place, port, &luns)?)),
            Kind::Istgt => Server::Process(istgt::start(place.run, port, &luns)?),
            Kind::Tgt => Server::Process(tgt::start(place.run, port, &luns)?),
        };
        Ok(Self { kind, portal: format!("127.0.0.1:{port}"), iqn: iqn(), luns, data, qdisk, server })
    }

    /// The machine of the target, which must be LIO.
    pub fn lio(&self) -> Result<Lio<'_>> {
        match &self.server {
            Server::Vm(machine) if self.kind == Kind::Lio => Ok(Lio(machine)),
            _ => bail!("only LIO can be controlled in this way, not {}", self.kind),
        }
    }

    /// The disk behind the data LUN, if the target runs in a VM.
    pub fn backing(&self) -> Result<Backing<'_>> {
        match &self.server {
            Server::Vm(machine) => Ok(Backing(machine)),
            Server::Process(_) => bail!("the disk of {} cannot be slowed down", self.kind),
        }
    }

    /// The portal of [`Lio::add_portal_group`].
    pub fn second_portal(&self) -> String {
        self.portal.replace("127.0.0.1", in_vm::SECOND_ADDRESS)
    }

    /// Fails if the target has exited.
    pub fn check_alive(&mut self) -> Result<()> {
        match &mut self.server {
            Server::Vm(vm) => vm.qmp("query-status", serde_json::Value::Null).map(drop),
            Server::Process(process) => process.check_alive(),
        }
    }
}

impl Lun {
    /// Its name and its file, as a disk of the target's VM.
    fn disk(&self) -> (&str, &Path) {
        (self.name, &self.file)
    }

    /// The serial number in the disk's vital product data, the same on every target.
    fn serial(&self) -> String {
        format!("QUORATE-{}", self.name.to_uppercase())
    }
}

fn iqn() -> String {
    format!("{IQN_BASE}:{IQN_NAME}")
}

/// A free port. If another process takes it before the target does, the target reports an error.
fn free_port() -> Result<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

/// Whether the port accepts connections. Fails if `server` has exited.
fn accepts(port: u16, server: &mut Process) -> Result<Option<()>> {
    server.check_alive()?;
    Ok(std::net::TcpStream::connect(("127.0.0.1", port)).ok().map(drop))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_capabilities_are_relaxed() {
        let config = Config::load("five-node").unwrap();
        assert_eq!(Kind::Lio.suit(config.clone()).1.len(), 0);
        assert_eq!(Kind::Istgt.suit(config.clone()).1.len(), 1);
        let (suited, given_up) = Kind::Tgt.suit(config);
        assert_eq!(given_up.len(), 2);
        assert_eq!(suited.cluster().unwrap().fencing.abort, Demand::Preferred);
    }

    #[test]
    fn an_unknown_target_is_answered_with_a_list() {
        assert_eq!("istgt".parse(), Ok(Kind::Istgt));
        assert!(Kind::from_str("scst").unwrap_err().contains("lio, istgt, tgt or nvmet"));
    }
}
