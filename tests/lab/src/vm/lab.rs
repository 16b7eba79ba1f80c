//! A cluster of VMs on shared disks, for scenarios and for manual use.

use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use xtask::apt;
use xtask::board::{Board, Format};
use xtask::image::Bake;
use xtask::image::extras::Extras;
use xtask::image::kernel::Kernel;
use xtask::paths::RunDir;

use super::console;
use super::distro::Installed;
use super::gateway::Gateway;
use super::initiator::{Disk, attach_disks};
use super::line::Line;
use super::node::{Guest, Node};
use super::open_iscsi;
use super::qemu::{Accelerator, Vm};
use super::relay::{self, Relay};
use super::switch::{GATEWAY_PORT, Switch};
use super::target::{Backing, DATA_BYTES, Kind, Layout, Lio, Place, Target, nvmet};
use super::toolbox;
use crate::config::Config;
use crate::disk_file::{self, DiskFile};
use crate::machines::{ANSWER_WITHIN, BOOT_WITHIN, Machines};

/// The timeout for booting with firmware, which is slow under emulation, or with a complete distribution.
const FIRMWARE_BOOT_WITHIN: Duration = Duration::from_secs(600);

/// The image format for nodes with firmware: the most complex one, so that it gets the most testing.
const INSTALLED: Format = Format::Vhdx;

/// The configuration of a lab.
pub struct LabOptions {
    pub target: Kind,
    /// The number of nodes, with ids from 1.
    pub nodes: u8,
    /// Adds a machine that is a copy of this node except for its MAC address. It is not booted with the others.
    pub copy_of: Option<u8>,
    pub board: String,
    /// Debian suites whose kernels the nodes boot, in turn. If empty, all boot the board's kernel.
    pub kernels: Vec<String>,
    /// The Debian suite whose kernel LIO runs in; by default that of this machine.
    pub target_kernel: Option<String>,
    /// The cluster configuration in the nodes' image; without one, the nodes boot toolboxes instead of agents.
    pub config: Option<Config>,
    /// Use KVM even if it does not seem usable.
    pub kvm: bool,
    /// Additions to the nodes' image, apart from the requirements of the configuration.
    pub extras: Extras,
    /// The size of the data disk.
    pub data_bytes: u64,
    /// Each node has a second path to each LUN, as SCSI id 1 and under another initiator name. That of an own initiator
    /// leads to a second portal group.
    pub two_paths: bool,
    /// An installed system that the nodes boot in place of our image.
    pub installed: Option<Installed>,
    /// A VHDX with the configuration, which the board's firmware boots in place of a new image.
    pub image: Option<PathBuf>,
    /// QEMU attaches no disk. A node has a card that leads to the target, and logs in by itself. Our image needs
    /// [`open_iscsi::add_to`](super::open_iscsi::add_to) for that.
    pub own_initiator: bool,
    /// That initiator finds a second empty LUN, of twice the size.
    pub second_lun: bool,
    /// Each node has a second card on its port of the switch.
    pub two_cards: bool,
    /// Each node has an ACPI ERST, whose records survive a reset and not a loss of power.
    pub pstore: bool,
    /// The paths to the disks have the ports from this one on, and not any that are free. A guest with its own
    /// initiator remembers its port, so a lab that is saved needs this.
    pub first_port: Option<u16>,
    /// The directory to which [`Lab::save`] has written a lab with the same options. The nodes and the target go on
    /// from there. The nodes' initiators find their connections closed, and log in again.
    pub saved: Option<PathBuf>,
}

impl Default for LabOptions {
    /// Five toolboxes on the smallest target that supports PREEMPT AND ABORT.
    fn default() -> Self {
        Self {
            target: Kind::Istgt,
            nodes: 5,
            copy_of: None,
            board: "qemu-q35".into(),
            kernels: Vec::new(),
            target_kernel: None,
            config: None,
            kvm: false,
            extras: Extras::default(),
            data_bytes: DATA_BYTES,
            two_paths: false,
            installed: None,
            image: None,
            own_initiator: false,
            second_lun: false,
            two_cards: false,
            pstore: false,
            first_port: None,
            saved: None,
        }
    }
}

impl LabOptions {
    /// The nodes' kernels: at least one.
    pub fn fetch_kernels(&self, board: &Board) -> Result<Vec<Kernel>> {
        let fetch = |suite| Kernel::fetch(&board.kernel.package, suite);
        if self.kernels.is_empty() {
            return Ok(vec![fetch(board.kernel.suite.as_deref())?]);
        }
        ensure!(
            self.installed.is_none() && board.firmware.is_none(),
            "--kernel does not apply here: these nodes boot the kernel on their own disk"
        );
        let own = apt::suite()?;
        self.kernels.iter().map(|suite| fetch((*suite != own).then_some(suite))).collect()
    }

    /// The device names in the configuration tell whether both disks share a LUN.
    fn layout(&self) -> Result<Layout> {
        Ok(match &self.config {
            Some(config) if config.cluster()?.shares_lun() => Layout::OneLun,
            None if self.own_initiator && !self.second_lun => Layout::Empty,
            None if self.installed.is_some() => Layout::WithSpare,
            _ => Layout::TwoLuns,
        })
    }
}

/// One of the two shared disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Which {
    Data,
    Qdisk,
}

impl Which {
    /// The LUN in the guests, and the position in the target's list if each disk has its own LUN.
    const fn number(self) -> usize {
        self as usize
    }
}

impl std::fmt::Display for Which {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(match self {
            Self::Data => "data disk",
            Self::Qdisk => "quorum disk",
        })
    }
}

/// A node's path to a disk.
struct Wire {
    disk: Disk,
    relay: Relay,
}

/// A running cluster. Dropping it stops all its processes.
///
/// The files of the run (consoles, logs, disks) remain in its directory.
pub struct Lab {
    // Dropped in this order: the guests before their targets and networks.
    nodes: Vec<Node>,
    originals: usize,
    observer: Node,
    observer_ready: OnceLock<()>,
    /// For each node, its paths to all LUNs.
    paths: Vec<Vec<Wire>>,
    replugged: AtomicU32,
    switch: Switch,
    target: Target,
    run: RunDir,
    boot_within: Duration,
}

impl Lab {
    /// Prepares a lab and boots its nodes. Returns as soon as their VMs run; use [`Node::wait_ready`] or
    /// [`Vm::wait_console`] to wait for the boot.
    ///
    /// Call this and [`Vm::boot`] from a thread that lives as long as the lab, because the VMs are killed with that
    /// thread.
    pub fn start(options: &LabOptions) -> Result<Self> {
        let lab = Self::prepare(options)?;
        if let Some(config) = options.config.as_ref().filter(|config| config.cluster.qdisk.is_some()) {
            eprintln!("{}", lab.format_qdisk(config)?);
        }
        lab.boot_nodes()?;
        Ok(lab)
    }

    /// The timeout for the boot of a node.
    pub fn boot_within(&self) -> Duration {
        self.boot_within
    }

    /// Boots all nodes except for the copy.
    pub fn boot_nodes(&self) -> Result<()> {
        self.nodes.iter().take(self.originals).try_for_each(|node| node.boot())
    }

    /// Starts everything but the nodes: target, switch and observer. Until the nodes boot, the disks' files can be
    /// written on the host, for example to format the quorum disk.
    pub fn prepare(options: &LabOptions) -> Result<Self> {
        apt::ensure_for_vms()?;
        options.target.ensure_installed()?;
        let board = Board::for_qemu(&options.board)?;
        let kernels = options.fetch_kernels(&board)?;
        // The kernel for target and observer, which does not depend on that of the nodes.
        let own_kernel = Kernel::fetch(&board.kernel.package, None)?;
        let run = RunDir::create()?;
        let accelerator = Accelerator::choose(options.kvm);
        eprintln!("run directory: {} ({accelerator:?})", run.files().display());
        let layout = options.layout()?;
        let tools = run.file("toolbox.cpio");
        let nvme = options.target == Kind::Nvmet;
        let setup = toolbox::node_setup(if nvme { &[] } else { layout.luns() });
        let (mut extras, mut for_observer) = (options.extras.clone(), Extras::default());
        if nvme {
            extras = nvmet::with_initiator(extras);
            for_observer = nvmet::with_initiator(for_observer).with_installed("/usr/sbin/nvme")?;
        }
        toolbox::initramfs_with(&for_observer, &board, &own_kernel, &[], &setup, &tools)?;
        let images: Vec<(&Kernel, PathBuf)> =
            kernels.iter().zip((1..).map(|id| run.file(&format!("node{id}.cpio")))).collect();
        let disk =
            options.image.clone().unwrap_or_else(|| run.file("node").with_added_extension(INSTALLED.extension()));
        let firmware = board.firmware.as_ref().filter(|_| options.config.is_some());
        let guest = match &options.config {
            _ if options.installed.is_some() => Guest::System,
            _ if options.image.is_some() => Guest::Agent,
            Some(config) => {
                let (cluster, blob) = (&config.cluster()?, &config.blob()?);
                extras = config.add_needs_to(extras)?;
                for (kernel, initrd) in &images {
                    let bake = Bake { board: &board, kernel, cluster, blob, extras: &extras };
                    match firmware {
                        Some(_) => bake.bootable(INSTALLED, &disk, true)?,
                        None => bake.initramfs(initrd)?,
                    }
                }
                Guest::Agent
            }
            None => {
                for (kernel, initrd) in &images {
                    toolbox::initramfs_with(&extras, &board, kernel, &[], &setup, initrd)?;
                }
                Guest::Toolbox
            }
        };

        let started = Instant::now();
        let place = Place {
            board: &board,
            kernel: &Kernel::fetch(&board.kernel.package, options.target_kernel.as_deref())?,
            accelerator,
            run: &run,
            data_bytes: options.data_bytes,
            saved: options.saved.as_deref(),
        };
        let target = Target::start(options.target, layout, &place)?;
        eprintln!("target {} is ready at {} after {:.1?}", options.target, target.portal, started.elapsed());
        let has_two_groups = options.own_initiator && options.two_paths;
        if has_two_groups {
            target.lio()?.add_portal_group()?;
        }
        let ids: Vec<u8> = (1..=options.nodes + u8::from(options.copy_of.is_some())).collect();
        let switch = Switch::start(&run, &[&ids[..], &[GATEWAY_PORT]].concat())?;
        let describe = |name: &str, host: u8, kernel: &Kernel, initrd: &Path, args: &[String], disks: &[Disk]| {
            let mut vm = Vm::describe(name, &board, kernel, initrd, args, accelerator, &run);
            if nvme {
                nvmet::attach(&mut vm, &target, &[host])
            } else {
                attach_disks(&mut vm, &board, disks)
            }
            vm
        };
        let wire = |id: u8, lun: u8| -> Result<Wire> {
            let port = options.first_port.map_or(0, |first| first + u16::from(2 * id + lun));
            let portal = if has_two_groups && lun == 1 { target.second_portal() } else { target.portal.clone() };
            let relay = Relay::start_on(port, &portal)?;
            let disk = Disk::of(&target, lun, &relay.portal(), &format!("node{id}"));
            Ok(Wire { disk, relay })
        };
        let paths = ids.iter().map(|&id| layout.luns().iter().map(|&lun| wire(id, lun)).collect());
        let paths = paths.collect::<Result<Vec<Vec<_>>>>()?;
        let nodes = ids.iter().zip(&paths).map(|(&id, wires)| {
            let attached = wires.len() - usize::from(layout == Layout::WithSpare);
            let first = wires[..attached].iter().map(|wire| &wire.disk);
            let second = first.clone().filter(|_| options.two_paths).map(|disk| disk.second_path(&target.portal));
            let disks: Vec<Disk> = first.cloned().chain(second).collect();
            let name = format!("node{id}");
            let mut vm = match (&options.installed, firmware) {
                (Some(system), _) => {
                    let host = format!("systemd.hostname={name}");
                    let mut vm = Vm::describe_system(&name, &board, system, &[host], accelerator, &run)?;
                    vm.add_line(&run.socket(&format!("{name}.shell")));
                    match options.own_initiator {
                        true => disks[0].offer(&mut vm),
                        false => attach_disks(&mut vm, &board, &disks),
                    }
                    vm
                }
                (None, Some(firmware)) => {
                    let disk = (disk.as_path(), INSTALLED.name());
                    let mut vm = Vm::describe_installed(&name, &board, firmware, disk, accelerator, &run)?;
                    attach_disks(&mut vm, &board, &disks);
                    vm
                }
                (None, None) => {
                    let chosen = options.copy_of.filter(|_| id > options.nodes).unwrap_or(id);
                    let (kernel, initrd) = &images[usize::from(chosen - 1) % images.len()];
                    let args = [format!("quorate.node={chosen}")];
                    let mut vm =
                        describe(&name, id, kernel, initrd, &args, if options.own_initiator { &[] } else { &disks });
                    if options.own_initiator {
                        open_iscsi::attach(&mut vm, &disks[..1 + usize::from(has_two_groups)]);
                    }
                    vm
                }
            };
            if options.pstore {
                vm.add(&["-object", "memory-backend-ram,id=erst,size=128k", "-device", "acpi-erst,memdev=erst"]);
            }
            match options.two_cards {
                true => vm.add_switched_pair(&board, id, &run),
                false => vm.add_switched_nic(&board, id, &run),
            }
            let node = Node::new(vm, guest);
            if !extras.has_guest() {
                return Ok(node);
            }
            let line = Line::new(run.socket(&format!("node{id}.line")), run.file(&format!("node{id}.line")))?;
            Ok(node.with_line(line))
        });
        let seen = layout.luns().iter().map(|&lun| Disk::of(&target, lun, &target.portal, "observer"));
        let seen: Vec<Disk> = seen.collect();
        let lab = Self {
            nodes: nodes.collect::<Result<_>>()?,
            originals: options.nodes.into(),
            observer: Node::new(describe("observer", u8::MAX, &own_kernel, &tools, &[], &seen), Guest::Toolbox),
            observer_ready: OnceLock::new(),
            paths,
            replugged: AtomicU32::new(0),
            switch,
            target,
            run,
            boot_within: if firmware.is_some() || options.installed.is_some() {
                FIRMWARE_BOOT_WITHIN
            } else {
                BOOT_WITHIN
            },
        };
        lab.observer.boot()?;
        if let Some(saved) = &options.saved {
            disk_file::copy_all("qcow2", saved, lab.files())?;
            lab.nodes.iter().try_for_each(|node| node.restore(saved))?;
            // Together, or the first ones would miss the others.
            lab.nodes.iter().try_for_each(|node| node.resume())?;
        }
        Ok(lab)
    }

    /// Ends a lab of installed systems on LIO, and writes its machines and their disks to this directory.
    pub fn save(self, saved: &Path) -> Result<()> {
        let machines: Vec<&Node> = self.nodes.iter().chain([self.lio()?.0]).collect();
        machines.iter().try_for_each(|machine| machine.pause())?;
        machines.iter().try_for_each(|machine| machine.save(saved))?;
        ["disk", "qcow2"].iter().try_for_each(|extension| disk_file::copy_all(extension, self.files(), saved))
    }

    /// The node with this id.
    pub fn node(&self, id: u8) -> Result<&Node> {
        usize::from(id)
            .checked_sub(1)
            .and_then(|index| self.nodes.get(index))
            .with_context(|| format!("no node {id}; there are 1 to {}", self.nodes.len()))
    }

    /// All nodes with their ids.
    pub fn nodes(&self) -> impl Iterator<Item = (u8, &Node)> {
        (1..).zip(&self.nodes)
    }

    /// Drops frames from one node to another, in that direction only.
    pub fn cut(&self, from: u8, to: u8) {
        self.switch.cut(from, to);
    }

    /// Drops only TCP from one node to another.
    pub fn cut_tcp(&self, from: u8, to: u8) {
        self.switch.cut_tcp(from, to);
    }

    /// Splits the network into these sets. Nodes in no set are isolated.
    pub fn partition(&self, sets: &[&[u8]]) {
        self.switch.partition(sets);
    }

    /// Makes the router ignore the pings of these nodes only.
    pub fn drop_pings(&self, of: &[u8]) {
        self.switch.drop_pings(of);
    }

    /// Changes the state of these nodes' paths to a disk.
    pub fn set_path(&self, nodes: &[u8], which: Which, path: relay::Path) -> Result<()> {
        nodes.iter().try_for_each(|&node| {
            self.wire(node, which)?.relay.set(path);
            Ok(())
        })
    }

    /// The number of sessions that a node has had with a disk. Each new session is a new I_T nexus.
    pub fn sessions(&self, node: u8, which: Which) -> Result<u32> {
        Ok(self.wire(node, which)?.relay.sessions())
    }

    /// The initiator's name in each login on the paths of a node.
    pub fn logins(&self, node: u8) -> Result<Vec<String>> {
        self.node(node)?;
        Ok(self.paths[usize::from(node) - 1].iter().flat_map(|wire| wire.relay.logins()).collect())
    }

    /// Lets every node keep its I_T nexus with the data disk when it logs in again: see [`Relay::keep_isid`].
    pub fn keep_isids(&self) -> Result<()> {
        self.nodes().try_for_each(|(id, _)| self.wire(id, Which::Data).map(|wire| wire.relay.keep_isid()))
    }

    /// The first PREEMPT that any node has sent to the data disk since then, with its sender.
    pub fn first_preempt(&self, since: Instant) -> Result<Option<(u8, relay::Preempt)>> {
        let mut sent = Vec::new();
        for (id, _) in self.nodes() {
            sent.extend(self.wire(id, Which::Data)?.relay.preempts().into_iter().map(|preempt| (id, preempt)));
        }
        Ok(sent.into_iter().filter(|(_, preempt)| preempt.sent >= since).min_by_key(|(_, preempt)| preempt.sent))
    }

    /// The nodes whose writes the data disk has accepted since then, in their order. Consecutive writes of a node count
    /// once.
    pub fn writers(&self, since: Instant) -> Result<Vec<u8>> {
        let mut writes = Vec::new();
        for (id, _) in self.nodes() {
            let accepted = self.wire(id, Which::Data)?.relay.accepted_writes();
            writes.extend(accepted.into_iter().filter(|at| *at >= since).map(|at| (at, id)));
        }
        writes.sort_unstable();
        writes.dedup_by_key(|(_, id)| *id);
        Ok(writes.into_iter().map(|(_, id)| id).collect())
    }

    /// Lets this machine connect to servers in the nodes' network. A lab has one gateway at a time.
    pub fn gateway<const N: usize>(&self, servers: [SocketAddrV4; N]) -> Result<Gateway<N>> {
        Gateway::start(&self.run, servers)
    }

    /// Detaches a disk from a running node.
    pub fn unplug_disk(&self, node: u8, which: Which) -> Result<()> {
        self.wire(node, which)?.disk.unplug(self.node(node)?)
    }

    /// Attaches it again.
    pub fn plug_disk(&self, node: u8, which: Which) -> Result<()> {
        let times = self.replugged.fetch_add(1, Ordering::Relaxed);
        self.wire(node, which)?.disk.plug(self.node(node)?, times)
    }

    fn wire(&self, node: u8, which: Which) -> Result<&Wire> {
        self.node(node)?;
        anyhow::ensure!(self.target.kind != Kind::Nvmet, "the lab cannot interfere with paths to nvmet");
        let wires = &self.paths[usize::from(node) - 1];
        // Two disks on one LUN share a path.
        Ok(&wires[which.number().min(wires.len() - 1)])
    }

    /// Undoes all cuts and partitions.
    pub fn heal(&self) {
        self.switch.heal();
    }

    /// The keys on the data disk, read with sg_persist or nvme-cli on another initiator.
    pub fn listed_keys(&self) -> Result<String> {
        self.listed_keys_on(Which::Data)
    }

    /// The keys on a LUN, as numbers.
    pub fn keys_on(&self, which: Which) -> Result<Vec<u64>> {
        Ok(hex(&self.listed_keys_on(which)?))
    }

    fn listed_keys_on(&self, which: Which) -> Result<String> {
        let device = ["$data", "$qdisk"][which.number()];
        match self.target.kind {
            Kind::Nvmet => nvmet::listings(&self.observe(&nvmet::report(which.number()))?).map(|[keys, _]| keys),
            _ => self.observe(&format!("sg_persist --no-inquiry --in --read-keys {device}")),
        }
    }

    /// The reservation of the data disk, read with sg_persist or nvme-cli on another initiator.
    pub fn listed_reservation(&self) -> Result<String> {
        match self.target.kind {
            Kind::Nvmet => nvmet::listings(&self.observe(&nvmet::report(0))?).map(|[_, reservation]| reservation),
            _ => self.observe("sg_persist --no-inquiry --in --read-reservation $data"),
        }
    }

    /// Runs a command on the observer, another initiator that has the disks as $data and $qdisk.
    pub fn observe(&self, command: &str) -> Result<String> {
        if self.observer_ready.get().is_none() {
            self.observer.wait_ready(BOOT_WITHIN)?;
            self.observer_ready.get_or_init(|| ());
        }
        self.observer.command(command, ANSWER_WITHIN)
    }

    /// The file behind the quorum disk.
    pub fn qdisk_file(&self) -> &DiskFile {
        &self.target.qdisk
    }

    /// Formats the quorum disk of this cluster. Nodes may count it from their first boot.
    pub fn format_qdisk(&self, config: &Config) -> Result<String> {
        let scratch = self.run.file("qdisk.partition");
        self.qdisk_file().in_file(&scratch, |file| config.format_qdisk(file, &["--adopt"]))
    }

    /// The directory with the files of the run.
    pub fn files(&self) -> &Path {
        self.run.files()
    }

    /// The path of a socket that belongs to the run.
    pub fn socket(&self, name: &str) -> PathBuf {
        self.run.socket(name)
    }

    /// The machine of the target, which must be LIO.
    pub fn lio(&self) -> Result<Lio<'_>> {
        self.target.lio()
    }

    /// The disk behind the data LUN, if the target runs in a VM.
    pub fn backing(&self) -> Result<Backing<'_>> {
        self.target.backing()
    }

    /// Fails if the target has died.
    pub fn check_target(&mut self) -> Result<()> {
        self.target.check_alive()
    }

    /// Runs a scenario. If it fails, prints the last lines of every console.
    pub fn run<T>(&mut self, scenario: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let error = match scenario(self) {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        for (id, node) in self.nodes() {
            let log = node.console().log().display().to_string();
            eprintln!("---- node {id}, tail of {log}\n{}", node.console().tail(25));
        }
        if let Err(dead) = self.check_target() {
            bail!("{error:#}\nand the target has died: {dead:#}");
        }
        // This puts the stacks of tasks that hang into the log of the target's console, whose level hides them.
        if let Ok(lio) = self.lio()
            && let Err(silent) = lio.shell("echo w >/proc/sysrq-trigger && dmesg | tail -n 200")
        {
            eprintln!("the target does not show its blocked tasks: {silent:#}");
        }
        Err(error)
    }
}

impl Machines for Lab {
    fn ids(&self) -> Vec<u8> {
        self.nodes().map(|(id, _)| id).collect()
    }

    fn boot(&self, id: u8) -> Result<()> {
        self.node(id)?.boot()
    }

    fn kill(&self, id: u8) -> Result<()> {
        self.node(id).map(|node| node.kill())
    }

    fn pause(&self, id: u8) -> Result<()> {
        self.node(id)?.pause()
    }

    fn resume(&self, id: u8) -> Result<()> {
        self.node(id)?.resume()
    }

    fn set_link(&self, id: u8, up: bool) -> Result<()> {
        self.node(id)?.set_link(up)
    }

    fn split(&self, sets: &[&[u8]]) -> Result<()> {
        match sets {
            [_] => self.heal(),
            _ => self.partition(sets),
        }
        Ok(())
    }

    fn command(&self, id: u8, line: &str, within: Duration) -> Result<String> {
        self.node(id)?.command(line, within)
    }

    fn report(&self, id: u8, topic: &str, within: Duration) -> Result<Value> {
        self.node(id)?.report(topic, within)
    }

    fn log_length(&self, id: u8) -> u64 {
        self.node(id).map_or(0, |node| node.console().length())
    }

    fn log_since(&self, id: u8, start: u64) -> Result<String> {
        Ok(console::text(&self.node(id)?.console().since(start)?))
    }

    fn keys(&self) -> Result<Vec<u64>> {
        self.keys_on(Which::Data)
    }

    fn holder(&self) -> Result<u64> {
        let listing = self.listed_reservation()?;
        let key = hex(&listing).pop().filter(|_| listing.contains("Write Exclusive, registrants only"));
        key.with_context(|| format!("there is no reservation `Write Exclusive, registrants only`:\n{listing}"))
    }

    fn data_file(&self) -> &DiskFile {
        &self.target.data
    }

    /// On NVMe twice the default keep-alive time.
    fn abort_within(&self) -> Duration {
        Duration::from_secs(if self.target.kind == Kind::Nvmet { 10 } else { 0 })
    }
}

/// The keys in a listing of sg_persist or of [`nvmet::listings`].
fn hex(listing: &str) -> Vec<u64> {
    let lines = listing.lines().filter(|line| !line.contains("PR generation="));
    let words = lines.flat_map(|line| line.split(|c: char| c.is_whitespace() || c == '=' || c == ','));
    words.filter_map(|word| word.strip_prefix("0x")).filter_map(|digits| u64::from_str_radix(digits, 16).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_found_in_the_output_of_sg_persist() {
        let listing = "  PR generation=0x10, 1 registered reservation key follows:\n    0x6b031a3a63d20002\n";
        assert_eq!(hex(listing), [0x6b03_1a3a_63d2_0002]);
        assert_eq!(hex("  Key=0x63d20001\n scope: LU_SCOPE"), [0x63d2_0001]);
    }
}
