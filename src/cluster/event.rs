//! Input and output of the core: events, actions, and the settings.

use heapless::Vec;

use super::services::spec::ServiceSpec;
use crate::base::directives::ServiceRequest;
use crate::base::guards::Guarding;
use crate::base::limits::{ACTIONS_MAX, DATA_DISKS_MAX, SERVICES_MAX};
use crate::base::service::{Operation, Outcome};
use crate::base::{
    CRC32C, ConfigStamp, DiskSet, Incarnation, Incarnations, LockspaceCommand, LockspaceError, LockspaceName, NodeId,
    NodeSet, Nonce, ServiceId, ViewId,
};
use crate::config;
use crate::disk::{DiskError, Image, Slot};
use crate::scsi::sessions::Progress;
use crate::scsi::{PrCommand, PrError, PrOutcome};
use crate::wire::Message;

/// The input of a step. A completion carries the `op` of its action.
#[derive(Debug)]
pub enum Event<'a> {
    /// The deadline has passed.
    Tick,
    /// A frame that passed every check of `wire::verifier`: it is authentic, new, and sent to this incarnation.
    Frame {
        /// The sender.
        from: NodeId,
        /// Its incarnation.
        incarnation: Incarnation,
        /// Its nonce.
        nonce: Nonce,
        /// The message.
        message: &'a Message,
    },
    /// An authentic frame that has the incarnation of the sender's session but another nonce: a second agent uses the
    /// same incarnation.
    Clone {
        /// The sender.
        from: NodeId,
        /// The incarnation.
        incarnation: Incarnation,
    },
    /// The result of `QdiskWrite` or `QdiskRepair`.
    QdiskWritten {
        /// The number of that action.
        op: Op,
        /// The result.
        result: Result<(), DiskError>,
    },
    /// The result of `QdiskRead`.
    QdiskRead {
        /// The number of that action.
        op: Op,
        /// The decoded disk.
        result: Result<&'a Image, DiskError>,
    },
    /// The result of `Pr`.
    PrDone {
        /// Index of the data disk.
        disk: u8,
        /// The number of that action.
        op: Op,
        /// The result.
        outcome: PrOutcome,
    },
    /// The result of `Flush`.
    Flushed {
        /// Index of the data disk.
        disk: u8,
        /// The number of that action.
        op: Op,
        /// The disk has carried out both the read and the flush.
        good: bool,
    },
    /// The result of `EndSessions`.
    SessionsEnded {
        /// The number of that action.
        op: Op,
        /// How far its logins have come.
        progress: Progress,
    },
    /// A path to the data disk with this index has failed with writes in flight, which the target may still hold. This
    /// precedes the `PrDone` of each command that was issued after the failure, which may confirm a stop (rule V7).
    WritesGivenUp(u8),
    /// An operator requests the eviction of this member. Ignored if `Node::may_fence` refuses it.
    Fence(NodeId),
    /// An operator confirms that the machine of this node is off. Ignored if `Node::may_confirm_off` refuses it.
    ConfirmOff(NodeId),
    /// An operator gives up the data disk with this index. Ignored if `Node::may_give_up` refuses it.
    GiveUp(u8),
    /// Nothing on this machine uses these data disks, or can begin to, as long as `Node::withdrawals` names them.
    Withdrawn(DiskSet),
    /// An operator has seen this node's `LastingAlarms`.
    Dismiss,
    /// An operator admits this node although it has failed repeatedly.
    Admit(NodeId),
    /// The operator expects this node to be paused at some time within this many ms.
    ExpectPause(u32),
    /// This node has begun to stop its workload in order to leave, or with false has called that off. The others count
    /// it as gone when they ask whether they may leave too.
    IntendToLeave(bool),
    /// This node has to leave. Nothing on the machine can write to the shared disks any more. It leaves even if the
    /// others lose quorum; `Node::may_leave` checks for that in advance.
    Leave,
    /// Whether the small frames of every peer arrive, and their large ones do not.
    MissesLargeFrames(bool),
    /// Whether peers are heard only on the second network. The kernel's DLM uses the first.
    OffLockNetwork(bool),
    /// The agent's knowledge of this machine's own packets has changed.
    Packets(Packets),
    /// The heuristics' score changed.
    Score(Score),
    /// The data disks answer the agent's own reads in another way than before.
    Reads(Reads),
    /// A test of the clients' network has ended.
    Uplink(Uplink),
    /// A complete and verified configuration that may follow the present one.
    Config(&'a Settings),
    /// The kernel waits to enter a lockspace. May be repeated, but not while a command for this lockspace is in flight.
    LockspaceOnline(LockspaceName),
    /// The kernel waits to leave a lockspace. May be repeated.
    LockspaceOffline {
        /// The lockspace.
        name: LockspaceName,
        /// Its file system has withdrawn and left a dirty journal, which the other nodes must replay.
        failed: bool,
    },
    /// The lockspace has vanished from the kernel without a command to leave it.
    LockspaceGone(LockspaceName),
    /// The file system of a lockspace has grown beyond the data disks, or lies on them again.
    LockspaceUnfenced {
        /// The lockspace.
        name: LockspaceName,
        /// A node that is fenced can still write to a part of it.
        is_unfenced: bool,
    },
    /// The result of `Lockspace` or `Disconnect`.
    LockspaceDone {
        /// The number of that action.
        op: Op,
        /// The result.
        result: Result<(), LockspaceError>,
    },
    /// The operating system has finished booting, or is about to go down.
    System(System),
    /// One of the `Node::failed_starts` of an earlier agent on this machine. Ignored unless `Node::supervised` has that
    /// definition.
    StartFailedBefore(FailedStart),
    /// An operator's request about services. Ignored if `Node::may_request` refuses it.
    ServiceRequest(ServiceRequest),
    /// The result of `Resource`.
    ResourceDone {
        /// The number of that action.
        op: Op,
        /// The result.
        outcome: Outcome,
    },
}

/// A service whose last start on this node has failed (rule S12).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailedStart {
    /// The service.
    pub service: ServiceId,
    /// The `ServiceSpec::resources_digest` of the definition that has failed.
    pub resources_digest: u32,
}

/// Whether the operating system can run services.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum System {
    /// Not yet: a mount made in an initramfs would be lost with it.
    Booting,
    /// Yes.
    Up,
    /// Hardly: its root disk fails. Services keep running until another node can take them (rule S13).
    RootFails,
    /// Not any more: it shuts down, or the node leaves. All services are stopped, also frozen ones.
    ShuttingDown,
}

/// Number of an operation, never reused within an incarnation.
pub type Op = u64;

/// The output of a step. The caller carries out all actions, in order, before the next step.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Action {
    /// Send a frame to each of these nodes.
    Send {
        /// The receivers.
        to: NodeSet,
        /// The message.
        message: Message,
    },
    /// Write this node's slot to the copy that `disk::slot::encode` returns. The result is `QdiskWritten`. At most one
    /// operation on the quorum disk is in flight at any time.
    QdiskWrite {
        /// Number of the operation.
        op: Op,
        /// Deadline for starting the operation. If it is missed, the operation is dropped and fails with `Stale`.
        not_after_ms: u64,
        /// The slot.
        slot: Slot,
    },
    /// Rewrite a damaged record. The result is `QdiskWritten`.
    QdiskRepair {
        /// Number of the operation.
        op: Op,
        /// See `QdiskWrite`.
        not_after_ms: u64,
        /// The record.
        what: Repair,
    },
    /// Read the header and all slots. The result is `QdiskRead`.
    QdiskRead {
        /// Number of the operation.
        op: Op,
        /// See `QdiskWrite`.
        not_after_ms: u64,
    },
    /// Send a persistent reservation command to a data disk. The result is `PrDone`. At most one command per disk is in
    /// flight.
    Pr {
        /// Index of the data disk.
        disk: u8,
        /// Number of the operation.
        op: Op,
        /// See `QdiskWrite`.
        not_after_ms: u64,
        /// The command.
        command: PrCommand,
    },
    /// Read a block of a data disk, and then have the disk flush its cache. The result is `Flushed`. At most one per
    /// disk is in flight, beside a `Pr`.
    Flush {
        /// Index of the data disk.
        disk: u8,
        /// Number of the operation.
        op: Op,
    },
    /// Make the next login that ends a session which these incarnations had with these disks on LIO. The result is
    /// `SessionsEnded`. The action is repeated with its number until that says `Over`, and another number replaces it.
    /// One without disks drops the lists of sessions, and has no result.
    EndSessions {
        /// Number of the operation.
        op: Op,
        /// See `QdiskWrite`.
        not_after_ms: u64,
        /// The data disks.
        disks: DiskSet,
        /// The fenced incarnations. None of their nodes is a member.
        writers: Incarnations,
    },
    /// Give the kernel a command for one of its lockspaces. The result is `LockspaceDone`. At most one `Lockspace` or
    /// `Disconnect` is in flight.
    Lockspace {
        /// Number of the operation.
        op: Op,
        /// The lockspace.
        name: LockspaceName,
        /// The command.
        command: LockspaceCommand,
    },
    /// End all connections of the kernel's DLM except those to these nodes in these incarnations. The result is
    /// `LockspaceDone`.
    Disconnect {
        /// Number of the operation.
        op: Op,
        /// The members of the cluster.
        cluster: NodeSet,
        /// Their incarnations.
        incarnations: Incarnations,
    },
    /// Carry out an operation on a resource. The result is `ResourceDone`, at the latest after the timeout. A service
    /// has one operation in flight: a new one replaces a probe or a check, whose result is then ignored.
    Resource {
        /// Number of the operation.
        op: Op,
        /// The service, as `Node::supervised` defines it.
        service: ServiceId,
        /// Index of the resource in the service.
        resource: u8,
        /// The operation.
        operation: Operation,
        /// Its effect on the guards of the service's devices.
        guarding: Guarding,
        /// Time limit of the operation.
        timeout_ms: u32,
    },
    /// Let the OS mount the shared storage. Emitted at most once in an incarnation.
    OpenGate {
        /// The active view.
        view: ViewId,
    },
    /// Reset the machine now, without sync. The core emits no action after this one.
    SelfFence(SelfFence),
    /// This node has left. Names the view that excludes it. The core emits no action after this one.
    Left(ViewId),
}

/// A damaged quorum disk record, to be rewritten by a node other than its owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Repair {
    /// The last known contents of a slot whose owner has stopped writing it.
    Slot(Slot),
    /// The header of the disk with this uuid. All other fields come from the configuration.
    Header(u128),
}

/// Why a node resets its machine. Invariant I8 lists these reasons.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SelfFence {
    /// A committed view evicts this incarnation.
    Evicted(ViewId),
    /// A view that may be committed excludes this node, and was not abandoned.
    Excluded(ViewId),
    /// This node's key is gone from a data disk.
    KeyGone {
        /// Index of the data disk.
        disk: u8,
    },
    /// This node's key is registered to an earlier I_T nexus, and the disk refuses writes of the present one.
    NexusLost {
        /// Index of the data disk.
        disk: u8,
    },
    /// The result of a REGISTER is unknown.
    RegisterUnknown {
        /// Index of the data disk.
        disk: u8,
    },
    /// Another machine uses this incarnation, according to this node's slot on the quorum disk or to a heartbeat.
    Clone,
    /// The cluster knows a later incarnation of this node.
    Overtaken(Incarnation),
    /// The file system of this lockspace has withdrawn and left a dirty journal. The other nodes replay only the
    /// journals of fenced nodes.
    JournalLeft(LockspaceName),
    /// This service cannot be stopped, and a view orders the reset so that another node can run it.
    ServiceStuck(ServiceId),
    /// This service cannot run here after a disk fault, and a view orders the reset so that another node can run it.
    DiskFault(ServiceId),
}

/// The part that a data disk plays.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DiskRole {
    /// It was added, and may not be used yet.
    Pending,
    /// It may be used, and every view fences on it.
    Active,
    /// An operator has given it up. It gets no commands.
    Dropped,
    /// It is no longer configured, and still has this node's key.
    Removed,
}

/// Why the target of a data disk is not used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum TargetRefusal {
    /// Another node has the same NVMe host identifier. The refusal lasts until the next boot: if this node registered
    /// once the other one is fenced, that one could write again.
    SharedHostId,
    /// It is LIO, `fencing.evidence` is on, and this machine's initiator name has capitals.
    Capitals,
    /// It does not support PREEMPT AND ABORT. `fencing.abort = "preferred"` accepts that.
    NoPreemptAbort,
    /// It cannot keep registrations over a power loss. `fencing.persist = "preferred"` accepts that.
    NoPersistence,
    /// It does not support persistent reservations.
    NoReservations(PrError),
    /// It belongs to dm-multipath (see `PrError::Multipath`).
    Multipath,
    /// It has no key of the members that use their disks, so its name leads them to another disk.
    OtherDisk,
    /// Other software holds a reservation of this type, under which no registration counts.
    OtherReservation(u8),
}

/// The actions of a step. The core asserts that they fit.
pub type Actions = Vec<Action, ACTIONS_MAX>;

/// The result of the heuristics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Score {
    /// Sum of the scores of all heuristics that are up. A heuristic stays up after a single failure.
    pub sum: u16,
    /// Earliest start time, on the core's clock, among the heuristics' latest runs. Set only if those runs alone yield
    /// a sufficient score.
    pub passed_ms: Option<u64>,
}

/// How the active data disks answer the reads that the agent sends once a second. Reservation commands do not show
/// that: a target may answer them from memory, and a busy node may find no room for them in its queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Reads {
    /// On these disks the read has failed, or it waits while no other request completes either.
    pub stalled: DiskSet,
    /// A disk has stalled, or its read is overdue.
    pub are_late: bool,
    /// A stalled disk is below a GFS2 or OCFS2, so the node may hold locks that it cannot give back.
    pub is_blocking: bool,
}

/// How likely it is that clients reach a node (rule S7), from the least to the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Grade {
    /// Their network has no carrier.
    Down,
    /// A router that has answered before, or answers a peer, is silent.
    Silent,
    /// There is nobody to ask.
    Unknown,
    /// The router answers.
    Good,
}

/// A machine's knowledge of its own IP packets (rule S7). A firewall lets ARP pass, so its grade stays good.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Packets {
    /// Nothing speaks against them.
    Pass,
    /// The kernel refuses to send any frame, because of a firewall or a route.
    Unsent,
    /// The router has stopped answering pings, and still answers ARP.
    Blocked,
}

/// The result of a test of the clients' network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Uplink {
    /// The result.
    pub grade: Grade,
    /// When the test began, on the core's clock.
    pub tested_ms: u64,
}

/// Input of the core at its start.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Boot {
    /// The id of this node.
    pub node: NodeId,
    /// Drawn from the kernel's random source, never 0.
    pub nonce: Nonce,
    /// Kernel boot id.
    pub boot_id: u128,
    /// Seconds of the wall clock, a lower bound of the incarnation. 0 if the clock is not set; then only the quorum
    /// disk reliably remembers this node's earlier incarnations.
    pub clock_s: u32,
    /// Seed of the random back-off.
    pub random: u64,
}

/// The part of the configuration that the core needs.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Settings {
    /// 16-bit cluster id.
    pub cluster: crate::base::ClusterId,
    /// The configuration's version.
    pub config_version: u32,
    /// Check value of the cluster's key.
    pub key_check: u32,
    /// All configured nodes.
    pub nodes: NodeSet,
    /// Votes by node index; 0 for nodes that are not configured.
    pub votes: [u16; crate::base::limits::NODES_MAX],
    /// The quorum disk; `None` if none is configured.
    pub qdisk: Option<QdiskSettings>,
    /// The data disks.
    pub data_disks: DiskList,
    /// Those that are named by their WWID. Any other name may lead to another disk on each machine.
    pub named_by_wwid: DiskSet,
    /// The quorum disk is on the LUN of the first data disk, so that disk's reservation applies to it too.
    pub shares_lun: bool,
    /// Timing.
    pub timing: config::Timing,
    /// Settings for fencing by persistent reservations.
    pub fencing: config::Fencing,
    /// The first view needs all nodes. Only without a quorum disk.
    pub wait_for_all: bool,
    /// The services.
    pub services: Vec<ServiceSpec, SERVICES_MAX>,
}

/// For each index, a checksum of the name of the data disk; 0 if there is none.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct DiskList(pub [u32; DATA_DISKS_MAX]);

impl DiskList {
    /// Made-up disks with the first `count` indices, for simulators and tests.
    pub fn first(count: u8) -> DiskList {
        DiskList(core::array::from_fn(|index| u32::from(index < count.into())))
    }

    /// The entry for a disk with this name.
    pub fn checksum(device: &str) -> u32 {
        CRC32C.checksum(device.as_bytes()).max(1)
    }

    /// The indices that have a disk.
    pub fn indices(&self) -> DiskSet {
        self.kept_in(self)
    }

    /// The indices that have the same disk in both lists.
    pub fn kept_in(&self, next: &DiskList) -> DiskSet {
        (0..DATA_DISKS_MAX).filter(|index| self.0[*index] != 0 && self.0[*index] == next.0[*index]).collect()
    }
}

/// The disks from which the agent has to keep everything on its machine away. `Event::Withdrawn` reports success.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Withdrawals {
    /// All of them.
    pub disks: DiskSet,
    /// Those that are given up. Their devices are removed from the kernel, so that queued I/O fails.
    pub cut_off: DiskSet,
}

/// The part of the quorum disk's configuration that the core needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct QdiskSettings {
    /// Votes of the quorum disk.
    pub votes: u16,
    /// Score that a node needs to use these votes.
    pub min_score: u16,
    /// Check value of the key that signs the disk.
    pub key_check: u32,
}

/// Check value of a key: 32 bits of an HMAC, which do not reveal the key.
fn key_check(key: &[u8; 32]) -> u32 {
    crate::base::Key::new(key).id()
}

impl Settings {
    /// Extracts the settings from a checked configuration.
    pub fn from_cluster(cluster: &config::Cluster) -> Settings {
        let mut votes = [0; crate::base::limits::NODES_MAX];
        for node in &cluster.nodes {
            votes[node.id.index()] = node.votes;
        }
        let (mut data_disks, mut named_by_wwid) = (DiskList::first(0), DiskSet::EMPTY);
        for (index, disk) in cluster.disks() {
            data_disks.0[index] = DiskList::checksum(&disk.device);
            named_by_wwid.set(index, disk.device.starts_with("wwid:"));
        }
        Settings {
            cluster: cluster.id,
            config_version: cluster.version,
            key_check: key_check(&cluster.key),
            nodes: cluster.nodes.iter().map(|node| node.id).collect(),
            votes,
            qdisk: cluster.qdisk.as_ref().map(|qdisk| QdiskSettings {
                votes: qdisk.votes,
                min_score: qdisk.min_score,
                key_check: key_check(&qdisk.signing_key),
            }),
            data_disks,
            named_by_wwid,
            shares_lun: cluster.shares_lun(),
            timing: cluster.timing,
            fencing: cluster.fencing,
            wait_for_all: cluster.wait_for_all,
            services: cluster.services.iter().map(|service| ServiceSpec::of(&service, cluster)).collect(),
        }
    }

    /// Can a running node change from these settings to `next`? Nodes, votes, timing and data disks may differ, but
    /// nothing that is tied to the quorum disk, a reservation key or an earlier promise. Keys are the agent's business.
    pub fn may_become(&self, next: &Settings, me: NodeId) -> bool {
        next.config_version > self.config_version
            && next.nodes.contains(me)
            && self.cluster == next.cluster
            && self.qdisk.is_some() == next.qdisk.is_some()
            && (!self.shares_lun || self.data_disks.0[0] == next.data_disks.0[0])
            && self.shares_lun == next.shares_lun
            && self.fencing.may_become(next.fencing)
            && self.wait_for_all == next.wait_for_all
    }

    /// Identifies the configuration by all settings that affect decisions, and by its key. Nodes with different stamps
    /// do not vote together.
    pub fn stamp(&self) -> ConfigStamp {
        let Settings {
            cluster,
            config_version,
            key_check,
            nodes,
            votes,
            qdisk,
            data_disks,
            // The checksums of the names cover it.
            named_by_wwid: _,
            shares_lun,
            timing,
            fencing,
            wait_for_all,
            services,
        } = self;
        let (qdisk_votes, min_score, qdisk_key_check) =
            qdisk.map_or((0, 0, 0), |qdisk| (qdisk.votes, qdisk.min_score, qdisk.key_check));
        let demand = |demand: config::Demand| u32::from(demand == config::Demand::Required);
        let numbers = [
            u32::from(cluster.0),
            *key_check,
            u32::from(qdisk.is_some()),
            u32::from(qdisk_votes),
            u32::from(min_score),
            qdisk_key_check,
            u32::from(*shares_lun),
            u32::from(*wait_for_all),
        ];
        let waits =
            [demand(fencing.abort), demand(fencing.persist), fencing.queued_writes_ms, fencing.trust_abort.into()];
        let mut digest = CRC32C.digest();
        digest.update(&config_version.to_le_bytes());
        digest.update(&nodes.0.to_le_bytes());
        votes.iter().for_each(|votes| digest.update(&votes.to_le_bytes()));
        numbers.iter().chain(&data_disks.0).for_each(|number| digest.update(&number.to_le_bytes()));
        timing.each(&mut |number| digest.update(&number.to_le_bytes()));
        waits.iter().for_each(|number| digest.update(&number.to_le_bytes()));
        // Without the setting, the stamp is that of quorate 0.2.
        if fencing.evidence {
            digest.update(b"evidence");
        }
        services.iter().for_each(|service| digest.update(&service.digest.to_le_bytes()));
        ConfigStamp { version: *config_version, digest: digest.finalize() }
    }
}
