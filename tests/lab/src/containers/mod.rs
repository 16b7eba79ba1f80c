//! A cluster of Debian containers with real systemd, the real package and real daemons. They boot in seconds. Disks
//! are files with emulated reservations, so nothing is really fenced, and the kernel of a paused container still
//! answers pings. A power cut or a reset loses what the node has cached of /dev/shared, but not of its root file
//! system. Needs root, control groups v2, and Linux 5.15 or later.

mod lun;

use std::cell::RefCell;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use quorate::config::Cluster;
use serde_json::Value;
use xtask::package::deb;
use xtask::paths::RunDir;
use xtask::process::{self, Process};
use xtask::{apt, build};

use self::lun::Lun;
use crate::config::{Config, WRITER};
use crate::disk_file::DiskFile;
use crate::local::disk::{self, DataDisk};
use crate::machines::{ANSWER_WITHIN, BOOT_WITHIN, Machines};
use crate::vm::console;
use crate::vm::distro::Tree;
use crate::wait;

/// The address of the switch, from which [`Containers::client`] connects.
const CLIENT: &str = "10.0.0.100/24";
/// The most sets into which the network can be split.
const BRIDGES: usize = 3;

/// The containers. Dropping this ends all their processes; logs and disks remain.
pub struct Containers {
    pub config: Cluster,
    nodes: Vec<Node>,
    /// A process whose network namespace has a bridge for each set of a split.
    switch: Process,
    data: Vec<DataDisk>,
    /// The directory that all nodes have as /disks.
    pub disks: PathBuf,
    run: RunDir,
    _system: Arc<System>,
}

/// The files from which any number of clusters boot.
pub struct System {
    tree: Tree,
    binary: PathBuf,
}

impl System {
    /// Installs the package in the system that `unpack` makes.
    pub fn install(unpack: impl FnOnce(&RunDir) -> Result<Tree>) -> Result<Arc<Self>> {
        apt::ensure_for_resources()?;
        let tree = unpack(&RunDir::create()?)?;
        tree.add_file("quorate.deb", 0o644, fs::read(deb::package()?)?)?;
        tree.run(include_str!("install.sh"))?;
        Ok(Arc::new(Self { binary: tree.root().join("usr/sbin/quorate"), tree }))
    }
}

struct Node {
    name: String,
    address: String,
    cgroup: PathBuf,
    state: RefCell<State>,
}

struct State {
    /// The parent of its systemd, while it is switched on.
    process: Option<Process>,
    lun: Option<Lun>,
    bridge: usize,
    link: bool,
}

impl Containers {
    /// Installs the package and this configuration in a system with [`Tree::with_servers`], and boots all nodes. They
    /// are numbered from 1, and have addresses in 10.0.0.0/24.
    pub fn start(config: &Config) -> Result<Self> {
        let system = System::install(Tree::with_servers)?;
        system.tree.add_file(&WRITER[1..], 0o755, fs::read(build::guest()?)?)?;
        let all = Self::boot_all(&system, disk::emulated(&config.cluster()?)?)?;
        println!("run directory: {}; logs and disks: {}", all.run.files().display(), all.disks.display());
        Ok(all)
    }

    /// Boots all nodes of a configuration that names the emulated disks. Each has the same ext4 as /dev/shared.
    pub fn boot_all(system: &Arc<System>, config: Cluster) -> Result<Self> {
        let (run, disks) = (RunDir::create()?, disk::directory()?);
        std::os::unix::fs::symlink(system.tree.root(), run.file("lower"))?;
        fs::write(run.file("config"), xtask::config::blob(&config)?)?;
        let data = disk::create_all(&config, &disks)?;
        disk::format_qdisk(&config, &disks, &system.binary, &run.file("config"))?;
        process::output(Command::new("mkfs.ext4").arg(run.file("shared")).arg("400M"))?;
        let nodes = config.nodes.iter().map(|node| Node::create(node, &run)).collect::<Result<_>>()?;
        let containers =
            Self { config, nodes, switch: start_switch(&run)?, data, disks, run, _system: Arc::clone(system) };
        containers.ids().into_iter().try_for_each(|id| containers.boot(id))?;
        Ok(containers)
    }

    /// Runs a shell command in a container, and returns its output. It must succeed.
    pub fn shell(&self, id: u8, line: &str) -> Result<String> {
        self.shell_within(id, line, ANSWER_WITHIN)
    }

    /// Like [`Self::shell`], for a command that takes longer.
    pub fn shell_within(&self, id: u8, line: &str, within: Duration) -> Result<String> {
        let output = self.enter(id, line, within)?;
        let text = console::text(&[output.stdout, output.stderr].concat());
        ensure!(output.status.success(), "`{line}` on node {id} failed with {}:\n{text}", output.status);
        Ok(text)
    }

    /// A program of this machine in the nodes' network. During a split it reaches the first set.
    pub fn client(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--net", "--target", &self.switch.id().to_string(), program]);
        command
    }

    /// Starts a thread in the same place.
    pub fn spawn_client(&self, client: impl FnOnce() + Send + 'static) -> Result<()> {
        let network = fs::File::open(format!("/proc/{}/ns/net", self.switch.id()))?.into_file();
        std::thread::spawn(move || rustix::thread::move_into_link_name_space(network.as_fd(), None).map(|()| client()));
        Ok(())
    }

    /// Lets the nodes' default router answer.
    pub fn add_router(&self) -> Result<()> {
        process::output(self.client("ip").args(["address", "add", "10.0.0.254/24", "dev", "bridge0"])).map(drop)
    }

    /// Connects a node to this set of a split. Its carrier stays.
    pub fn set_bridge(&self, id: u8, bridge: usize) -> Result<()> {
        self.node(id)?.state.borrow_mut().bridge = bridge;
        self.plug(self.node(id)?)
    }

    /// Returns after a time in which no data disk has answered, nor a quorum disk on the same LUN.
    pub fn silence_storage(&self, length: Duration) -> Result<()> {
        disk::between_commands(&self.data, || {
            std::thread::sleep(length);
            Ok(())
        })
    }

    /// False if a node that was switched on has reset itself.
    pub fn is_on(&self, id: u8) -> Result<bool> {
        self.node(id)?.is("populated")
    }

    /// Ends the containers, and removes their logs and disks too.
    pub fn remove(self) -> Result<()> {
        drop(self.nodes);
        Ok(fs::remove_dir_all(self.run.files()).and(fs::remove_dir_all(&self.disks))?)
    }

    fn node(&self, id: u8) -> Result<&Node> {
        self.nodes.get(usize::from(id).wrapping_sub(1)).with_context(|| format!("there is no node {id}"))
    }

    fn enter(&self, id: u8, line: &str, within: Duration) -> Result<Output> {
        let parent = self.node(id)?.state.borrow().process.as_ref().map(Process::id).context("the node is off")?;
        let systemd = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children"))?;
        let mut command = Command::new("timeout");
        command.args(["--signal=KILL", &within.as_secs_f64().to_string(), "nsenter", "--target", systemd.trim()]);
        command.args(["--mount", "--pid", "--net", "--uts", "--ipc", "--root", "--wd", "/bin/sh", "-c", line]);
        Ok(command.env_clear().env("PATH", "/usr/sbin:/usr/bin").env("DEBIAN_FRONTEND", "noninteractive").output()?)
    }

    /// Connects a node's port to the bridge of its set, or to none.
    fn plug(&self, node: &Node) -> Result<()> {
        let state = node.state.borrow();
        if state.process.is_none() {
            return Ok(());
        }
        let how = format!("master bridge{} {}", state.bridge, if state.link { "up" } else { "down" });
        process::output(self.client("ip").args(["link", "set", &node.port()]).args(how.split(' '))).map(drop)
    }

    fn has_port(&self, node: &Node) -> Result<bool> {
        Ok(self.client("ip").args(["link", "show", &node.port()]).output()?.status.success())
    }

    fn log(&self, id: u8) -> Result<PathBuf> {
        Ok(self.disks.join(&self.node(id)?.name).with_added_extension("log"))
    }
}

impl Machines for Containers {
    fn ids(&self) -> Vec<u8> {
        (1..=self.nodes.len() as u8).collect()
    }

    fn boot(&self, id: u8) -> Result<()> {
        let node = self.node(id)?;
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", include_str!("boot.sh"), "boot", &node.name, &node.address]);
        command.args([&self.run.file(&node.name), &node.cgroup, &self.disks]).arg(self.switch.id().to_string());
        fs::create_dir(&node.cgroup)?;
        let lun = Lun::attach(&self.run.file("shared"))?;
        command.args([lun.device(), lun.cable()]);
        node.state.borrow_mut().lun = Some(lun);
        let mut process = Process::start(&node.name, &command, &self.run.file(&format!("{}.boot", node.name)))?;
        wait::until("the container's network", BOOT_WITHIN, || {
            process.check_alive()?;
            Ok(self.has_port(node)?.then_some(()))
        })?;
        node.state.borrow_mut().process = Some(process);
        self.plug(node)
    }

    fn kill(&self, id: u8) -> Result<()> {
        let node = self.node(id)?;
        node.switch_off()?;
        // The kernel removes a network namespace some time after its last process.
        wait::until("the container's network to end", BOOT_WITHIN, || Ok((!self.has_port(node)?).then_some(())))
    }

    fn pause(&self, id: u8) -> Result<()> {
        let node = self.node(id)?;
        disk::between_commands(&self.data, || {
            fs::write(node.cgroup.join("cgroup.freeze"), "1")?;
            wait::until("the container to freeze", ANSWER_WITHIN, || Ok(node.is("frozen")?.then_some(())))
        })
    }

    fn resume(&self, id: u8) -> Result<()> {
        Ok(fs::write(self.node(id)?.cgroup.join("cgroup.freeze"), "0")?)
    }

    fn boot_if_reset(&self, id: u8) -> Result<()> {
        if self.is_on(id)? { Ok(()) } else { self.kill(id).and_then(|()| self.boot(id)) }
    }

    fn set_link(&self, id: u8, up: bool) -> Result<()> {
        self.node(id)?.state.borrow_mut().link = up;
        self.plug(self.node(id)?)
    }

    fn split(&self, sets: &[&[u8]]) -> Result<()> {
        for (bridge, set) in sets.iter().enumerate() {
            set.iter().try_for_each(|id| self.set_bridge(*id, bridge))?;
        }
        Ok(())
    }

    /// The exit code may only say that the node has no quorum, so the output decides.
    fn command(&self, id: u8, line: &str, within: Duration) -> Result<String> {
        let output = self.enter(id, &format!("quorate {line}"), within)?;
        ensure!(!output.stdout.is_empty(), "`quorate {line}` on node {id}: {}", console::text(&output.stderr));
        Ok(console::text(&output.stdout))
    }

    fn report(&self, id: u8, topic: &str, within: Duration) -> Result<Value> {
        Ok(serde_json::from_str(&self.command(id, &format!("{topic} --json"), within)?)?)
    }

    fn log_length(&self, id: u8) -> u64 {
        self.log(id).map_or(0, |log| console::length(&log))
    }

    fn log_since(&self, id: u8, start: u64) -> Result<String> {
        Ok(console::text(&console::since(&self.log(id)?, start)?))
    }

    fn keys(&self) -> Result<Vec<u64>> {
        Ok(self.data[0].registrations()?.keys)
    }

    fn holder(&self) -> Result<u64> {
        self.data[0].registrations()?.holder_key()
    }

    fn data_file(&self) -> &DiskFile {
        &self.data[0].file
    }
}

impl Node {
    /// Creates the directories of the node's own layer of the file system, which lasts over its boots.
    fn create(node: &quorate::config::Node, run: &RunDir) -> Result<Self> {
        let (name, own) = (node.name.to_string(), run.file(&node.name));
        ["upper/etc/quorate", "work", "root"].iter().try_for_each(|dir| fs::create_dir_all(own.join(dir)))?;
        fs::write(own.join("upper/etc/quorate/node"), node.id.to_string())?;
        fs::copy(run.file("config"), own.join("upper/etc/quorate/config"))?;
        let mounts = fs::read_to_string("/proc/self/mounts")?;
        let cgroups = mounts.lines().map(|line| line.split(' ').collect::<Vec<_>>()).find(|of| of[2] == "cgroup2");
        let cgroups = Path::new(cgroups.context("control groups v2 are not mounted")?[1]);
        Ok(Self {
            address: format!("{}/24", node.addresses[0].ip),
            cgroup: cgroups
                .join(format!("quorate-lab-{}-{name}", run.files().file_name().unwrap_or_default().display())),
            state: RefCell::new(State { process: None, lun: None, bridge: 0, link: true }),
            name,
        })
    }

    /// The switch's end of its cable.
    fn port(&self) -> String {
        format!("to-{}", self.name)
    }

    /// Whether its control group is `frozen` or `populated`.
    fn is(&self, state: &str) -> Result<bool> {
        Ok(fs::read_to_string(self.cgroup.join("cgroup.events"))?.contains(&format!("{state} 1")))
    }

    fn switch_off(&self) -> Result<()> {
        let lun = self.state.borrow_mut().lun.take();
        lun.as_ref().map_or(Ok(()), Lun::cut)?;
        fs::write(self.cgroup.join("cgroup.kill"), "1")?;
        self.state.borrow_mut().process = None;
        wait::until("the container's processes to end", BOOT_WITHIN, || Ok((!self.is("populated")?).then_some(())))?;
        lun.map_or(Ok(()), Lun::discard)?;
        process::output(Command::new("find").arg(&self.cgroup).args(["-type", "d", "-delete"])).map(drop)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Fails if the node is off already.
        let _ = self.switch_off();
    }
}

fn start_switch(run: &RunDir) -> Result<Process> {
    let log = run.file("switch.log");
    let bridges: String =
        (0..BRIDGES).map(|n| format!("ip link add bridge{n} address 02:00:00:00:01:0{n} up type bridge; ")).collect();
    let script = format!(
        "{bridges}echo 1 >/proc/sys/net/ipv4/conf/all/arp_ignore; ip address add {CLIENT} dev bridge0; \
         echo ready; exec sleep infinity"
    );
    let mut switch = Process::start("switch", Command::new("unshare").args(["--net", "sh", "-ec", &script]), &log)?;
    wait::until("the switch", ANSWER_WITHIN, || {
        switch.check_alive()?;
        Ok((fs::read_to_string(&log)? == "ready\n").then_some(()))
    })?;
    Ok(switch)
}
