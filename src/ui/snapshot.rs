//! Input to the renderers: the core's status plus the agent's own state.

use core::fmt::{self, Display, Formatter};

use super::input::request::{NodeName, Request, ServiceName, Word};
use super::text::date::WallClock;
use crate::base::directives::ServiceRequest;
use crate::base::guards::Flaws;
use crate::base::limits::{OUTPUT_LINE_BYTES_MAX, PATH_BYTES_MAX, RESOURCE_LINE_BYTES_MAX, SERVICES_MAX};
use crate::base::lockspace::{LockspaceError, LockspaceName};
use crate::base::trace::Ring;
use crate::base::{ConfigStamp, Durations, NodeFailure, NodeId, NodeSet, ServiceId, Text, Version};
use crate::cluster::leaving;
use crate::cluster::plocks::report::{Notice, Report};
use crate::cluster::requests::{Departure, DepartureReason};
use crate::cluster::services::{Overview, ServiceRefused};
use crate::cluster::status::{Barrier, DataStatus, NodeStatus, Stage, Status};
use crate::cluster::trace::Trace;
use crate::config::defaults::MAX_PAUSE_MS;
use crate::config::{Cluster, Mount};
use crate::drv::mount::Fault;
use crate::health::{Subjects, Troubles};
use crate::heuristics::{Note, Tracker};
use crate::scsi::paths::PathCount;

/// The state of this agent's process and configuration, gathered for each answer.
#[derive(Debug, Clone, Copy)]
pub struct AgentInfo<'a> {
    /// The configuration: names, addresses, devices.
    pub cluster: &'a Cluster,
    /// Version of the binary.
    pub version: &'a str,
    /// Version of the binary that the next agent will run, if a command has told.
    pub installed: Option<Version>,
    /// The subjects of reasons for bad health that have outlasted their grace time.
    pub lasting: Subjects,
    /// The time, on the event log's clock.
    pub now_ms: u64,
    /// The time of day.
    pub clock: WallClock,
    /// Time since the agent started.
    pub uptime_ms: u64,
    /// CPU time used since the agent started.
    pub cpu_ms: u64,
    /// Memory.
    pub memory: Memory,
    /// Timing of the run loop.
    pub pace: &'a Pace,
    /// Dropped frames and other input, by reason.
    pub drops: &'a [Counter],
    /// Number of keys that this node has preempted since the agent started.
    pub preempts: u64,
    /// The node's heuristics.
    pub heuristics: &'a Tracker,
    /// State of the configured mounts, in the order of the configuration.
    pub mounts: &'a [MountInfo],
    /// The shared file systems of /etc/fstab.
    pub fstab: &'a [FstabMount],
    /// Every mount of a GFS2 that uses the DLM.
    pub gfs2_mounts: &'a [Gfs2Mount],
    /// The directory of a GFS2 that uses the DLM, and is mounted without `errors=panic`.
    pub without_panic: Option<&'a str>,
    /// The core has opened the gate, but the agent cannot record that for its successor in this boot.
    pub lacks_boot_marker: bool,
    /// The lockspaces that this node's kernel is in, joining or leaving.
    pub lockspaces: &'a [LockspaceInfo],
    /// POSIX locks.
    pub plocks: &'a Report,
    /// The services.
    pub services: ServiceInfo<'a>,
    /// Progress of leaving the cluster, if it was requested.
    pub leaving: Option<Leaving>,
    /// A request was accepted in this turn of the loop; the status does not reflect it yet.
    pub request_pending: bool,
    /// Recent evictions, oldest first.
    pub departures: &'a [Departure],
    /// The last failure of each node, as far as any node remembers it.
    pub failures: &'a [NodeFailure],
    /// The version that each node was last heard to run.
    pub versions: &'a [(NodeId, Version)],
    /// Peers that share two networks with this node, and are heard on only one.
    pub on_one_network: NodeSet,
    /// Those of them that are silent on the first network.
    pub off_first_network: NodeSet,
    /// The peers whose small frames arrive, and whose large ones do not.
    pub large_frames_lost: NodeSet,
    /// Peers that last used the previous cluster key.
    pub old_key: NodeSet,
    /// Nodes whose frames are refused for a reason that an admin has to remove.
    pub mismatches: &'a [(NodeId, Mismatch)],
    /// The data disks, by index.
    pub disks: &'a [DiskInfo],
    /// A configuration that this node refused recently, and why.
    pub refused_config: Option<(ConfigStamp, &'a str)>,
    /// The remaining work for the active configuration.
    pub config: ConfigInfo,
    /// The hooks of this agent.
    pub hooks: HooksInfo,
    /// The disks are files and reservations are emulated: nothing is actually fenced.
    pub emulated: bool,
    /// The agent is PID 1, so no other program shuts the machine down.
    pub is_init: bool,
    /// SELinux runs the agent in the domain `kernel_t`.
    pub in_kernel_domain: bool,
    /// Reads from this node's root disk fail or hang.
    pub root_disk_is_in_trouble: bool,
    /// A watchdog resets this machine if the agent hangs or is killed.
    pub has_watchdog: bool,
    /// The safeguards of the operating system that are missing.
    pub gaps: Gaps,
}

/// The reason why a safeguard is missing.
pub type Gap = crate::base::Text<128>;

/// The safeguards of the operating system that this node needs, and lacks.
#[derive(Debug, Clone, Copy, Default)]
pub struct Gaps {
    /// The firewall table of the DLM cannot be loaded.
    pub firewall: Option<Gap>,
    /// The files of multipathd would let it undo a fence.
    pub multipath: Option<Gap>,
    /// What is wrong with the guards of each service, by its position.
    pub guards: [Flaws; SERVICES_MAX],
    /// The node's `mac` at the agent's start, if no card had it.
    pub stale_mac: Option<[u8; 6]>,
}

/// The agent's knowledge of a data disk.
#[derive(Debug, Clone, Default)]
pub struct DiskInfo {
    /// Its name, also after it was removed from the configuration.
    pub device: heapless::String<PATH_BYTES_MAX>,
    /// Its paths.
    pub paths: PathCount,
    /// Why the last attempt to withdraw it from the machine has failed.
    pub user: Option<Text<OUTPUT_LINE_BYTES_MAX>>,
    /// Why its last command has failed, if this machine knows.
    pub outage: Option<Outage>,
    /// This machine has registered on it through an iSCSI session of its own.
    pub is_on_iscsi: bool,
}

/// Why a machine does not reach a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outage {
    /// The kernel has set this device offline.
    Offline(DeviceNode),
    /// The machine is not logged in to an iSCSI target.
    NoLogin,
}

/// A lasting reason why frames of a node are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mismatch {
    /// They are signed with an unknown key.
    Key,
    /// They have a different version of the frame format.
    Version,
    /// They have another cluster id.
    Cluster,
    /// They come from a second machine, while the first is still heard.
    Clone,
}

/// The core's knowledge of the services.
#[derive(Clone, Copy)]
pub struct ServiceInfo<'a> {
    /// The members' reports; `None` if this node is not a member.
    pub overview: Option<Overview<'a>>,
    /// The request of this node's operator that no view has carried out yet.
    pub pending: Option<ServiceRequest>,
    /// Asks the core whether it would accept a request.
    pub may_request: &'a dyn Fn(ServiceRequest) -> Result<ServiceRequest, ServiceRefused>,
    /// Asks the core which resource of a service this node is starting or stopping.
    pub busy_resource: &'a dyn Fn(ServiceId) -> Option<u8>,
    /// The names of services, including those that recent configurations have removed.
    pub names: &'a [ServiceName],
}

impl ServiceInfo<'_> {
    /// The value for a cluster without services.
    pub const NONE: ServiceInfo<'static> = ServiceInfo {
        overview: None,
        pending: None,
        may_request: &|_| Err(ServiceRefused::Unknown),
        busy_resource: &|_| None,
        names: &[],
    };
}

impl fmt::Debug for ServiceInfo<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceInfo").field("overview", &self.overview).finish_non_exhaustive()
    }
}

/// Progress of leaving the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leaving {
    /// The workload is stopping, or a mount or lockspace remains.
    Closing,
    /// Waiting until the services run elsewhere, and the others can go on without this node.
    Checking,
    /// Waiting for a view without this node.
    Asking,
    /// The node has left.
    Gone,
}

impl Leaving {
    /// `None` if the node is not leaving.
    pub const fn of(leaving: leaving::Leaving) -> Option<Leaving> {
        match leaving {
            leaving::Leaving::No => None,
            leaving::Leaving::Closing { .. } => Some(Leaving::Closing),
            leaving::Leaving::Checking { .. } => Some(Leaving::Checking),
            leaving::Leaving::Asking { .. } => Some(Leaving::Asking),
            leaving::Leaving::Gone => Some(Leaving::Gone),
        }
    }
}

impl Display for Leaving {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Leaving::Closing => "stopping everything that uses the shared storage",
            Leaving::Checking => "everything is stopped; waiting for the other nodes to take over",
            Leaving::Asking => "everything is unmounted; waiting for the other nodes to confirm",
            Leaving::Gone => "this node has left",
        })
    }
}

/// The remaining work for the active configuration on one node: its installation, a restart, and its copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ConfigInfo {
    /// With the version, this is its revision.
    pub fingerprint: u64,
    /// The node's compiled file has another one. Of an image, the agent knows only the one that it has booted with.
    pub boots_with_another: bool,
    /// It changes settings that an agent takes only at its start.
    pub has_old_settings: bool,
    /// The id of the cluster secret that the node was given for the next change.
    pub next_secret: Option<u32>,
    /// Its copy on the quorum disk.
    pub copy: DiskCopy,
    /// An operator's next configuration, which the core gets once it is on the quorum disk.
    pub held: Option<ConfigStamp>,
    /// This node takes it back unless the services that it has changed run.
    pub is_on_probation: bool,
    /// It has restored the services that this version had changed.
    pub taken_back: Option<(u32, TakeBackCause)>,
}

/// Why a change was taken back. It is written at once, because the resources that it names are gone afterwards.
pub type TakeBackCause = Text<132>;

/// An agent's knowledge of the copy of the active configuration on the quorum disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum DiskCopy {
    /// The agent has not stored it, or seen it there.
    #[default]
    Unknown,
    /// It was there at this time.
    Stored(u64),
    /// The disk is too small.
    NoRoom,
    /// The last attempt has failed.
    Failed,
}

/// The hooks of an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HooksInfo {
    /// A bit for the position of each hook whose last run has failed.
    pub failed: u64,
    /// A test alarm has not ended yet.
    pub is_testing: bool,
    /// The number of the first hook that has failed the last test alarm.
    pub failed_test: Option<usize>,
    /// Some hook is for `health` or `alarm`.
    pub can_page: bool,
}

/// Memory of the process, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Memory {
    /// Size of the fixed arena.
    pub arena: u64,
    /// Bytes of the arena in use.
    pub used: u64,
    /// Peak arena usage in bytes.
    pub high_water: u64,
    /// Resident set of the process; `None` where it cannot be read.
    pub resident: Option<u64>,
}

/// Timing of the run loop since the agent started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Pace {
    /// Duration of each turn, excluding idle time.
    pub turns: Durations,
    /// Wakeup latency: the delay from a deadline to the loop iteration that handles it. Heartbeats are late by the same
    /// amount.
    pub lateness: Durations,
}

/// A named count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Counter {
    /// The reason, like `bad-mac`.
    pub name: &'static str,
    /// The count.
    pub value: u64,
}

/// A shared file system of /etc/fstab.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FstabMount {
    /// Its line. Fields that are too long have lost their ends.
    pub mount: Mount,
    /// The line has no `noauto`.
    pub is_automatic: bool,
    /// The mount table has it.
    pub is_mounted: bool,
    /// The state that follows from these facts, and from the earlier ones.
    pub info: MountInfo,
}

/// A GFS2 that uses the DLM, whoever has mounted it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gfs2Mount {
    /// Its mount point, or the beginning of a longer one.
    pub directory: heapless::String<PATH_BYTES_MAX>,
    /// The id of its lockspace.
    pub lockspace: u32,
    /// What it does about failed nodes.
    pub recovery: Recovery,
}

/// The recovery of journals in a mounted GFS2.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Recovery {
    /// Another node has used a journal that was added after this node's mount.
    pub has_unknown_journal: bool,
    /// It grants no locks until a journal is recovered.
    pub is_awaited: bool,
}

/// The state of a mount, with its age.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MountInfo {
    /// Its state.
    pub state: MountState,
    /// Start of this state, on the event log's clock.
    pub since_ms: u64,
}

/// State of a mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MountState {
    /// Nothing can be done yet.
    Waiting(MountWait),
    /// The kernel is mounting it.
    Mounting,
    /// The file system is mounted.
    Mounted {
        /// How long the kernel took; `None` if it was mounted already.
        took_ms: Option<u32>,
    },
    /// The last attempt failed and will be retried.
    Failed(Fault),
    /// Somebody unmounted it by hand.
    Unmounted,
    /// Of /etc/fstab: it was unmounted, or systemd has not mounted it in time.
    Missing,
}

impl MountState {
    /// True if the file system is not mounted, and should be once the gate is open.
    pub const fn is_due(self) -> bool {
        !matches!(self, MountState::Mounted { .. } | MountState::Waiting(MountWait::Hand | MountWait::Noauto))
    }
}

/// The condition that a mount waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MountWait {
    /// The gate must open.
    Gate,
    /// The previous mount must complete.
    Turn,
    /// Its device must appear.
    Device,
    /// An operator must mount it: this agent runs with `--no-workload`.
    Hand,
    /// Of /etc/fstab: systemd must mount it.
    Systemd,
    /// Of /etc/fstab: an operator must mount it.
    Noauto,
}

/// The path of a block device by the kernel's name, which has at most 31 bytes (DISK_NAME_LEN) and a partition number.
pub type DeviceNode = Word<40>;

/// A lockspace of the kernel's DLM.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LockspaceInfo {
    /// Its name.
    pub name: LockspaceName,
    /// The id that the kernels use in their messages.
    pub id: u32,
    /// Its members.
    pub members: NodeSet,
    /// The last change of its members: the view's sequence number, and the number within it.
    pub change: (u64, u32),
    /// Its state.
    pub state: LockspaceState,
    /// The condition that it waits for, if any.
    pub waits: Option<LockspaceWait>,
    /// Start of this state, on the event log's clock.
    pub since_ms: u64,
    /// The kernel's last error, until its next success.
    pub error: Option<LockspaceError>,
    /// The device of its file system, if that has grown beyond the data disks.
    pub unfenced: Option<DeviceNode>,
}

/// State of a lockspace on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockspaceState {
    /// The kernel wants to join it.
    Entering,
    /// The kernel knows the members and is starting.
    Starting,
    /// Locks are granted.
    Running,
    /// The kernel is recovering the locks of former members.
    Recovering,
    /// The kernel is suspending locking.
    Stopping,
    /// No lock is granted.
    Stopped,
    /// The kernel wants to leave it.
    Leaving,
}

/// The condition that a lockspace waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockspaceWait {
    /// Quorum.
    Quorum,
    /// The activation of the view, whose victims are not all proven fenced.
    Activation,
    /// These nodes must stop the lockspace.
    ToStop(NodeSet),
    /// These nodes must start the lockspace.
    ToStart(NodeSet),
    /// These nodes must report whether they have joined the lockspace.
    Report(NodeSet),
    /// These evicted nodes must be off, since the file system reaches beyond the data disks.
    Off(NodeSet),
    /// These nodes must have a link to each other, or one of them must be evicted.
    Link(NodeSet),
    /// This node's kernel.
    Kernel,
    /// An instruction from the coordinator, whose status says more.
    Coordinator(NodeId),
}

/// Everything that a renderer may use.
#[derive(Debug, Clone, Copy)]
pub struct Snapshot<'a> {
    /// From the core.
    pub status: &'a Status,
    /// From the agent.
    pub agent: &'a AgentInfo<'a>,
    /// The event log.
    pub traces: &'a Ring<AgentEvent>,
}

/// An event on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AgentEvent {
    /// An event of the core.
    Core(Trace),
    /// An event of the heuristics.
    Heuristics(Note),
    /// The kinds of reasons that count for the health have changed to these.
    Health(Troubles),
    /// A former member is proven fenced. Every member logs this, whereas only the coordinator logs the steps.
    Fenced(Departure),
    /// GFS2 on this node has recovered the journal with this number.
    JournalRecovered(LockspaceName, u16),
    /// The file system of this lockspace was not mounted, because its device is unknown or not entirely on data disks.
    MountRefused(LockspaceName, Option<DeviceNode>),
    /// The device of this lockspace's mounted file system has grown beyond the data disks.
    Unfenced(LockspaceName, DeviceNode),
    /// An operator's request was accepted.
    Requested(Request),
    /// A leave was called off.
    Stayed(leaving::Stay),
    /// An operator's configuration was accepted.
    Applied(ConfigStamp),
    /// This node takes back the configuration with this version.
    TakingBack(u32, TakeBackCause),
    /// Frames of the given node are refused.
    Mismatch(NodeId, Mismatch),
    /// This cluster uses the key of the example files, which is public.
    ExampleKey,
    /// A line from an operation on a resource of this service.
    OutputLine(ServiceId, Text<RESOURCE_LINE_BYTES_MAX>),
    /// An event of POSIX locks.
    Plock(Notice),
}

impl<'a> Snapshot<'a> {
    /// A node's name; empty if the configuration does not know it.
    pub fn name(&self, node: NodeId) -> &'a str {
        self.agent.cluster.node(node).map_or("", |node| node.name.as_str())
    }

    /// A node's name as a request argument; `?` if the configuration does not know it.
    pub fn short_name(&self, node: NodeId) -> NodeName {
        NodeName::of(self.name(node)).unwrap_or(NodeName::UNKNOWN)
    }

    /// Resolves a node name or id. Names take precedence, since a name may be numeric.
    pub fn find(&self, name: &NodeName) -> Option<NodeId> {
        let cluster = self.agent.cluster;
        let by_name = cluster.nodes.iter().find(|node| node.has_name(name.as_str()));
        by_name.or_else(|| cluster.node(NodeId::new(name.as_str().parse().ok()?)?)).map(|node| node.id)
    }

    /// The configured nodes that an operator has drained.
    pub fn drained(&self) -> NodeSet {
        let drained = self.agent.services.overview.map_or(NodeSet::EMPTY, |overview| overview.view.directives.drained);
        drained.iter().filter(|node| self.agent.cluster.node(*node).is_some()).collect()
    }

    /// The evidence that this node can get from a data disk. A login needs a session of its own.
    pub fn barrier(&self, disk: &DataStatus) -> Option<Barrier> {
        let is_on_iscsi = self.agent.disks.get(usize::from(disk.index)).is_some_and(|info| info.is_on_iscsi);
        disk.barrier.filter(|barrier| *barrier == Barrier::Abort || is_on_iscsi)
    }

    /// Device of a data disk.
    pub fn data_device(&self, disk: usize) -> &'a str {
        let former = || self.agent.disks.get(disk).map(|info| info.device.as_str()).filter(|name| !name.is_empty());
        self.agent.cluster.device(disk).or_else(former).unwrap_or("?")
    }

    /// Device of the quorum disk.
    pub fn qdisk_device(&self) -> &'a str {
        self.agent.cluster.qdisk.as_ref().map_or("-", |qdisk| qdisk.device.as_str())
    }

    /// Whether a peer is seen, or this node itself. An evicted incarnation does not count: it is about to end.
    pub fn is_seen(&self, node: &NodeStatus) -> bool {
        let is_gone = |gone: &Departure| (gone.node, gone.incarnation) == (node.id, node.incarnation);
        node.id == self.status.node || (node.alive && (node.member || !self.agent.departures.iter().any(is_gone)))
    }

    /// For how long a member has been paused, if that is noticeable and still tolerated.
    pub fn paused_ms(&self, node: &NodeStatus) -> Option<u64> {
        let timing = &self.agent.cluster.timing;
        let noticeable_ms = timing.echo_lag_ms().max(MAX_PAUSE_MS.into()).min(timing.silence_ms());
        node.seen_ms_ago.filter(|ms| *ms > noticeable_ms && node.member && node.alive && node.id != self.status.node)
    }

    /// The version of a node's agent, if it is seen and has told it.
    pub fn version(&self, node: &NodeStatus) -> Option<Version> {
        self.agent.versions.iter().find(|(id, _)| *id == node.id && self.is_seen(node)).map(|(_, version)| *version)
    }

    /// The mismatch that keeps this node from hearing a peer.
    pub fn mismatch(&self, node: NodeId) -> Option<Mismatch> {
        self.agent.mismatches.iter().find(|(id, why)| *id == node && *why != Mismatch::Clone).map(|(_, why)| *why)
    }

    /// The file systems of the configuration, then those of /etc/fstab.
    pub fn mounts(&self) -> impl Iterator<Item = (&'a Mount, &'a MountInfo)> + use<'a> {
        let configured = self.agent.cluster.mounts.iter().zip(self.agent.mounts);
        configured.chain(self.agent.fstab.iter().map(|listed| (&listed.mount, &listed.info)))
    }

    /// The lockspace of a mount, if this node has it and knows which it is.
    pub fn lockspace_of(&self, mount: &Mount) -> Option<&'a LockspaceInfo> {
        let id = self.gfs2_on(mount)?.lockspace;
        self.agent.lockspaces.iter().find(|lockspace| lockspace.id == id)
    }

    /// The GFS2 that is mounted on the directory of this mount.
    pub fn gfs2_on(&self, mount: &Mount) -> Option<&'a Gfs2Mount> {
        let directory = mount.directory.trim_end_matches('/');
        self.agent.gfs2_mounts.iter().rfind(|gfs2| gfs2.directory == directory)
    }

    /// The mount point of the first GFS2 whose recovery is in this state.
    pub fn gfs2_with(&self, is_in_state: fn(Recovery) -> bool) -> Option<&'a str> {
        self.agent.gfs2_mounts.iter().find(|gfs2| is_in_state(gfs2.recovery)).map(|gfs2| gfs2.directory.as_str())
    }

    /// The file systems that should be mounted and are not, each with its index as a subject of the health.
    pub fn missing_mounts(&self) -> impl Iterator<Item = (usize, &'a Mount)> + use<'a> {
        let due = self.mounts().enumerate().filter(|(_, (_, info))| info.state.is_due());
        due.map(|(position, (mount, _))| (position % u64::BITS as usize, mount))
    }

    /// Whether the gate has opened, and the boot marker says so.
    pub fn storage_is_open(&self) -> bool {
        self.status.gate_open.is_some() && !self.agent.lacks_boot_marker
    }

    /// Whether shared storage may be mounted here. `gate`, `wait --active` and `mount` all give this answer.
    pub fn may_mount(&self) -> bool {
        // The view may be activated before this node is admitted.
        self.status.stage == Stage::Active && self.storage_is_open() && self.agent.leaving.is_none()
    }

    /// Configured peers that we are not hearing from.
    pub fn missing(&self) -> NodeSet {
        let is_alive = |node: &&NodeStatus| node.alive || node.id == self.status.node;
        self.status.nodes.iter().filter(|node| !is_alive(node)).map(|node| node.id).collect()
    }

    /// Whether a silent peer is still writing to the quorum disk, which means that only its network connection can have
    /// failed.
    pub fn is_on_qdisk(&self, node: &NodeStatus) -> bool {
        let timing = &self.agent.cluster.timing;
        let interval_ms = u64::from(timing.disk_interval_ms);
        let fresh_ms = timing.tolerated_pause_ms().clamp(2 * interval_ms, 6 * interval_ms);
        let reads = self.status.qdisk.is_some_and(|qdisk| qdisk.usable);
        // The last write of a node that has left looks fresh for a while.
        let just_left = self.agent.departures.iter().any(|gone| {
            gone.node == node.id
                && gone.reason == DepartureReason::Left
                && self.agent.now_ms <= gone.since_ms + 2 * fresh_ms
        });
        let other_cause = just_left || node.other_config.is_some() || self.mismatch(node.id).is_some();
        reads && !node.alive && !other_cause && node.slot_ms_ago.is_some_and(|age_ms| age_ms <= fresh_ms)
    }

    /// Nodes whose quorum disk slots are damaged and of which this node has no cached copy.
    pub fn lost_slots(&self) -> NodeSet {
        self.status.qdisk.map_or(NodeSet::EMPTY, |qdisk| qdisk.lost)
    }

    /// Members of the committed view.
    pub fn members(&self) -> NodeSet {
        self.status.view.as_ref().map_or(NodeSet::EMPTY, |(view, _)| view.members)
    }

    /// Was this node a member when that one went? A cold start evicts the last members, however they have ended.
    pub fn has_witnessed(&self, gone: &Departure) -> bool {
        self.status.gate_open.is_some_and(|opened| gone.view > opened)
    }

    /// Does this node know at first hand that the departure is a failure? Behind a broken link a leave looks like a
    /// loss, so the account of a loss is left to its coordinator.
    pub fn has_seen_fail(&self, gone: &Departure) -> bool {
        let is_coordinator =
            |node: &NodeStatus| node.alive && node.id != self.status.node && Some(node.id) == gone.view.term.node;
        let is_for_another = gone.reason == DepartureReason::Lost && self.status.nodes.iter().any(is_coordinator);
        gone.reason != DepartureReason::Left && self.has_witnessed(gone) && !is_for_another
    }
}
