//! The whole loopback cluster, and the conditions that a run waits for.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use fs_err as fs;
use quorate::base::PrKey;
use quorate::base::limits::BLOB_BYTES_MAX;
use quorate::config::build::Loopback;
use quorate::config::{Address, Cluster as Config, Demand, Workload, blob};
use quorate::scsi::target::Personality;
use quorate::scsi::{abort_probe, knows_abort};
use quorate_guest::writer::{EMULATE, LOG, SOCKET};

use super::agent::{Agent, SELF_FENCE};
use super::disk::{self, DataDisk, QDISK, device, dir, qdisk_name};
use super::net::Net;
use super::paths::Paths;
use super::status::{Node, Socket, Status, View};
use crate::config::writer_at;
use crate::wait;

/// The id of the acceptance run's cluster.
const CLUSTER_ID: u16 = 0x63d2;
/// Keys in the sources are public and protect nothing.
const KEY: [u8; 32] = *b"lab-key-not-for-production-use!!";
/// The minimum drain time that a configuration accepts. An emulated disk has no queue.
const QUEUED_WRITES_MS: u32 = 1000;
/// The number of samples of a node's memory. In almost all of them the disk threads are idle.
const MEMORY_SAMPLES: u32 = 50;
/// The interval between samples. Together they span several heartbeats and disk cycles, and thus outlast temporary
/// allocations.
const MEMORY_POLL_EVERY: Duration = Duration::from_millis(40);
/// The number of lines of each log that are printed after a failure.
const TAIL_LINES: usize = 12;

/// The options of a cluster.
pub struct Options<'a> {
    /// The agent. The guest tool, which is the workload, lies beside it.
    pub binary: &'a Path,
    /// Start workloads behind open gates.
    pub workload: bool,
    /// The timeout of each condition. It does not affect the measured times.
    pub timeout: Duration,
}

/// Agents, network and disks. Dropping it ends all processes.
pub struct Cluster {
    // Dropped in this order: the agents before their disks and networks.
    agents: Vec<Agent>,
    net: Net,
    /// The data disks, in the order of the configuration. Workloads write to the first.
    pub data: Vec<DataDisk>,
    /// The configuration of the nodes, except for their ports.
    pub config: Config,
    timeout: Duration,
    files: PathBuf,
}

impl Cluster {
    /// Prepares nodes 1 to `nodes` with one vote each, a data disk and a quorum disk. Starts no agent.
    pub fn prepare(nodes: u8, options: &Options) -> Result<Cluster> {
        Cluster::prepare_on(Personality::default(), nodes, options)
    }

    /// The same with the data disk of another platform. The configuration accepts its shortcomings.
    pub fn prepare_on(personality: Personality, nodes: u8, options: &Options) -> Result<Cluster> {
        let cluster = Cluster::of(&Cluster::configuration(personality, nodes)?, options)?;
        cluster.data.iter().try_for_each(|disk| disk.install(&personality.target()))?;
        Ok(cluster)
    }

    /// The configuration that `prepare_on` uses.
    pub fn configuration(personality: Personality, nodes: u8) -> Result<Config> {
        let loopback = Loopback {
            name: "my-cluster",
            id: CLUSTER_ID,
            nodes,
            first_port: 1024,
            key: KEY,
            data: &device(0),
            qdisk: Some(QDISK),
        };
        let mut config = loopback.cluster().map_err(|error| anyhow!("{error}"))?;
        let probe = personality.target().execute(0, abort_probe(PrKey(1)));
        if knows_abort(&probe) == Some(false) {
            (config.fencing.abort, config.fencing.persist) = (Demand::Preferred, Demand::Preferred);
        }
        if personality == Personality::Lio || config.fencing.abort == Demand::Preferred {
            config.fencing.queued_writes_ms = QUEUED_WRITES_MS;
        }
        if personality == Personality::Nvmet {
            config.fencing.persist = Demand::Preferred;
        }
        Ok(config)
    }

    /// Prepares disks, configurations and the network for any cluster. Starts no agent.
    ///
    /// Votes, timing and the specification of the quorum disk stay unchanged. Addresses become those of relays, disks
    /// become files, and heuristics are removed because their targets do not exist here.
    pub fn of(config: &Config, options: &Options) -> Result<Cluster> {
        let workload =
            if options.workload { writer_at(&options.binary.with_file_name("guest"))? } else { Workload::Nothing };
        let config = &Config { workload, ..localized(config)? };
        let files = disk::directory()?;
        let nodes = config.nodes.len() as u8;
        let net = Net::start(nodes)?;
        let mut names: Vec<String> = (0..config.data.len()).map(dir).collect();
        let data = disk::create_all(config, &files)?;
        // A partition uses the paths of its disk.
        if config.qdisk.is_some() && !config.shares_lun() {
            names.push(qdisk_name(config).into());
        }
        let mut agents = Vec::new();
        for id in config.nodes.iter().map(|node| node.id.get()) {
            let blob = files.join(format!("node{id}.config"));
            fs::write(&blob, blob_of(id, config, &net)?)?;
            // The file contains the key, and an agent warns if others can read it.
            fs::set_permissions(&blob, std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
            let socket = Socket(utf8(&files.join(format!("node{id}.socket")))?.into());
            let own = Paths::make(&files, id, &names)?;
            let args = [
                "agent",
                "--config",
                utf8(&blob)?,
                "--node",
                &id.to_string(),
                "--emulate",
                utf8(own.dir())?,
                "--socket",
                &socket.0,
                "--die-with-parent",
            ];
            let (args, log) = (args.map(String::from).into(), files.join(format!("node{id}.log")));
            let environment =
                vec![(SOCKET, PathBuf::from(&socket.0)), (EMULATE, own.dir().join(device(0))), (LOG, log.clone())];
            let mut agent = Agent::new(id, options.binary, args, socket, log);
            agent.environment = environment;
            agents.push(agent);
        }
        disk::format_qdisk(config, &files, options.binary, &files.join("node1.config"))?;
        Ok(Cluster { agents, net, data, config: config.clone(), timeout: options.timeout, files })
    }

    /// The directory of the disks and logs.
    pub fn files(&self) -> &Path {
        &self.files
    }

    /// Deletes all files after a successful run.
    pub fn remove_files(self) -> Result<()> {
        let files = self.files.clone();
        drop(self);
        Ok(fs::remove_dir_all(files)?)
    }

    /// The ids of all nodes.
    pub fn ids(&self) -> Vec<u8> {
        self.agents.iter().map(|agent| agent.id).collect()
    }

    /// The agent of a node.
    pub fn agent(&mut self, id: u8) -> &mut Agent {
        &mut self.agents[usize::from(id) - 1]
    }

    /// The status that a node reports.
    pub fn status(&self, id: u8) -> Result<Status> {
        self.agents[usize::from(id) - 1].socket.status()?.with_context(|| format!("node {id} does not respond"))
    }

    /// The least and the most bytes in use of a node's arena, over several samples. The use of an idle agent varies in
    /// both directions, because threads and timers allocate and free, so it has grown only if two ranges do not
    /// overlap.
    pub fn memory_used(&self, id: u8) -> Result<(u64, u64)> {
        let poll = |_| {
            std::thread::sleep(MEMORY_POLL_EVERY);
            Ok(self.status(id)?.memory.used)
        };
        let samples = (0..MEMORY_SAMPLES).map(poll).collect::<Result<Vec<_>>>()?;
        samples.iter().copied().min().zip(samples.iter().copied().max()).context("no samples were taken")
    }

    /// The committed view of a node.
    pub fn view(&self, id: u8) -> Result<Option<View>> {
        self.agents[usize::from(id) - 1].socket.view()
    }

    /// The nodes as this node sees them, including the quorum disk.
    pub fn nodes(&self, id: u8) -> Result<Vec<Node>> {
        self.agents[usize::from(id) - 1].socket.nodes()?.with_context(|| format!("node {id} does not respond"))
    }

    /// Pauses a whole machine, agent and workload, while neither has a command to the target in progress. Returns the
    /// time.
    pub fn pause(&mut self, id: u8) -> Result<Instant> {
        let Cluster { agents, data, .. } = self;
        disk::between_commands(data, || agents[usize::from(id) - 1].stop())
    }

    /// Cuts a node's path to a data disk, while no command is in progress. Disks are numbered from 0 as in the
    /// configuration.
    pub fn cut_path(&self, id: u8, disk: usize) -> Result<()> {
        disk::between_commands(&self.data, || Paths::of(&self.files, id).cut(&dir(disk)))
    }

    /// Restores that path.
    pub fn mend_path(&self, id: u8, disk: usize) -> Result<()> {
        Paths::of(&self.files, id).mend(&dir(disk))
    }

    /// Cuts or restores all links of a node.
    pub fn set_link(&self, id: u8, up: bool) {
        for other in self.ids().into_iter().filter(|other| *other != id) {
            self.net.set(id, other, up);
            self.net.set(other, id, up);
        }
    }

    /// Cuts all links between these nodes and the others, in both directions.
    pub fn split(&self, side: &[u8]) {
        for &one in side {
            for other in self.ids().into_iter().filter(|other| !side.contains(other)) {
                self.net.set(one, other, false);
                self.net.set(other, one, false);
            }
        }
    }

    /// Whether no link between these nodes is cut.
    pub fn are_connected(&self, ids: &[u8]) -> bool {
        self.net.connects(ids)
    }

    /// Restores all links.
    pub fn heal(&self) {
        self.net.heal();
    }

    /// Waits until exactly these nodes report the same active view with open gates, and exactly their keys are on
    /// every data disk. Returns the time it took, and the view.
    pub fn wait_active(&mut self, members: &[u8]) -> Result<(Duration, View)> {
        let started = Instant::now();
        let what = format!("an active view of nodes {}", list(members));
        let view = self.wait_for(&what, |cluster| {
            members.iter().try_for_each(|&id| cluster.agent(id).check_on())?;
            cluster.is_active(members)
        })?;
        Ok((started.elapsed(), view))
    }

    /// The view, if all conditions of [`Cluster::wait_active`] hold now.
    pub fn is_active(&self, members: &[u8]) -> Result<Option<View>> {
        let mut agreed: Option<View> = None;
        for &id in members {
            let Some(view) = self.view(id)? else { return Ok(None) };
            let same = agreed.as_ref().is_none_or(|agreed| agreed.id == view.id);
            if !same || !view.is_active() || view.ids() != members {
                return Ok(None);
            }
            agreed = Some(view);
        }
        for disk in &self.data {
            let registrations = disk.registrations()?;
            let holder_in = registrations.holder().is_some_and(|holder| members.contains(&holder));
            if registrations.nodes() != members || !holder_in {
                return Ok(None);
            }
        }
        for &id in members {
            let status = self.agents[usize::from(id) - 1].socket.status()?;
            if status.is_none_or(|status| status.gate_open.is_none()) {
                return Ok(None);
            }
        }
        Ok(agreed)
    }

    /// Waits until a node has fenced itself: its process exited with the code that stands in for a reset.
    pub fn self_fenced(&mut self, id: u8) -> Result<Duration> {
        let started = Instant::now();
        let status = self.wait_for(&format!("node {id} to reset"), |cluster| cluster.agent(id).ended())?;
        ensure!(status.code() == Some(SELF_FENCE), "node {id} exited with {status}, expected {SELF_FENCE}");
        Ok(started.elapsed())
    }

    /// Waits for a condition, with the cluster's timeout.
    pub fn wait_for<T>(&mut self, what: &str, mut poll: impl FnMut(&mut Cluster) -> Result<Option<T>>) -> Result<T> {
        let timeout = self.timeout;
        wait::until(what, timeout, || poll(self))
    }

    /// The tails of all logs with their paths, for diagnosis.
    pub fn log_tails(&self) -> String {
        let mut text = String::new();
        for agent in &self.agents {
            text += &format!("--- node {}: tail of {}\n{}\n", agent.id, agent.log.display(), agent.tail(TAIL_LINES));
        }
        text
    }
}

/// Formats node ids as a list.
pub fn list(ids: &[u8]) -> String {
    let args: Vec<String> = ids.iter().map(u8::to_string).collect();
    args.join(", ")
}

/// Removes everything that cannot exist on loopback.
fn localized(config: &Config) -> Result<Config> {
    let mut config = disk::emulated(config)?;
    // Their addresses, units and volume groups would be those of this machine.
    config.services = quorate::config::service::Services::NONE;
    for (node, expected) in config.nodes.iter_mut().zip(1..) {
        ensure!(node.id.get() == expected, "the nodes of a loopback cluster must be numbered from 1 without gaps");
        node.addresses.truncate(1);
        for address in &mut node.addresses {
            *address = Address { ip: Ipv4Addr::LOCALHOST.into(), port: 0, prefix: 8 };
        }
    }
    Ok(config)
}

/// The configuration for one node. It differs from the others' only in the peers' ports, which belong to relays.
fn blob_of(viewer: u8, config: &Config, net: &Net) -> Result<Vec<u8>> {
    let mut config = config.clone();
    for node in &mut config.nodes {
        for address in &mut node.addresses {
            address.port = net.port(viewer, node.id.get());
        }
    }
    let mut buffer = vec![0; BLOB_BYTES_MAX];
    match blob::encode(&config, &mut buffer) {
        Ok(bytes) => Ok(bytes.to_vec()),
        Err(error) => bail!("{error}"),
    }
}

fn utf8(path: &Path) -> Result<&str> {
    path.to_str().with_context(|| format!("{} is not UTF-8", path.display()))
}
