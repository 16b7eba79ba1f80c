//! Answers for an operator: why a request is refused, the record of former members, and the alarms that wait for
//! `dismiss`.

use crate::base::{DiskSet, Incarnation, NodeId, NodeSet, ViewId};
use crate::scsi::sessions::Gap;

/// Size of the departure history. When it is full, the oldest entry is dropped.
pub const DEPARTURES_MAX: usize = 16;

/// Why a request is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RequestRefused {
    /// The configuration has no such node.
    Unknown,
    /// A node does not evict itself: it leaves.
    Myself,
    /// This node is not a member of an active view.
    NotActive,
    /// The node is not a member.
    NotMember,
    /// The remaining members would have no quorum.
    Votes {
        /// Votes of the remaining members, and of the quorum disk if they can use it.
        have: u32,
        /// Votes needed.
        need: u32,
    },
    /// The view without this node could not become active.
    Impeded(Impediment),
    /// The remaining members would evict one of these two, which do not hear each other.
    BrokenLink(NodeId, NodeId),
    /// This node is about to leave.
    Leaving,
    /// This node still waits for the eviction of another node, and a heartbeat has room for one request only.
    Pending(NodeId),
    /// Only the coordinator takes this request. Names the coordinator, if one is known.
    NotCoordinator(Option<NodeId>),
    /// The cluster is not waiting for proof that this node is off.
    NotAwaited,
    /// The node has no admission delay to lift.
    NotKeptOut,
    /// The node is heard and runs a different configuration, so it is not off.
    Runs,
}

/// Why a new view could not become active now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Impediment {
    /// This node is not a member of a view that has quorum.
    NoQuorum,
    /// These members would have to acknowledge it, and are not heard.
    Silent(NodeSet),
    /// None of its members reaches all data disks. This is one that is missing.
    NoDisk(u8),
    /// This data disk has a key of another cluster, which may be that of a node outside the view.
    ForeignKey(u8),
}

/// Why a data disk cannot be given up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum GiveUpRefused {
    /// No view fences on it, so nothing waits for it.
    NotActive,
    /// No other disk would be left to fence on.
    Last,
    /// The quorum disk is on its LUN.
    HasQdisk,
    /// These nodes have not lost it.
    Reached(NodeSet),
}

/// Why a node that leaves cannot join again without a reboot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum NeedsReboot {
    /// A data disk has failed, so a write that was given up may still be on its way.
    DiskFault,
    /// A REGISTER may still be on its way.
    Register,
}

/// Why an incarnation is no longer a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DepartureReason {
    /// It was silent, its key was gone, or it did not acknowledge a view.
    Lost,
    /// It had reported that a disk below a cluster file system has stalled.
    StorageLost,
    /// It left at the request of an operator.
    Left,
    /// An operator on the given node requested the eviction.
    Requested(NodeId),
    /// A later incarnation of the same node is a member now.
    Rebooted,
}

/// How the wait for the queued writes of fenced nodes ends. Of several disks, the last in this order stands for all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum WaitEnd {
    /// The target shows that the writes are over.
    Evidence,
    /// The target has answered the abort, and `trust_abort` is set.
    TrustedAbort,
    /// The timer decides.
    Timer(NoEvidence),
    /// The target leaves a login open, so the long timer decides.
    OpenLogin,
}

/// Why a wait has no evidence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NoEvidence {
    /// `fencing.evidence` is off.
    Off,
    /// The target is of no kind that gives any.
    Target,
    /// A node that may have writes queued is a member again.
    Rebooted,
    /// There may be writes that no key names.
    UnknownWriters,
    /// The writers may not have run with the setting.
    WasOff,
    /// Somebody else has removed a key, or may have.
    NotOwnFence,
    /// A session was not ended.
    Sessions(Gap),
}

/// An incarnation that was a member and was evicted, or has left.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Departure {
    /// The node.
    pub node: NodeId,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// The view that evicted it.
    pub view: ViewId,
    /// The reason.
    pub reason: DepartureReason,
    /// When this node learned that the view is committed.
    pub since_ms: u64,
    /// When this node learned that the view, or a later one, is active. The incarnation was proven fenced before
    /// that.
    pub activated_ms: Option<u64>,
    /// How the wait for its queued writes has ended. Only the coordinator of that activation knows.
    pub wait_end: Option<WaitEnd>,
    /// An operator has admitted the node since then, in spite of its failures.
    pub tolerated: bool,
}

/// Faults that may be over, and that an operator has to know of all the same. They stay until `Event::Dismiss`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct LastingAlarms {
    /// The steps that were cut short by a livelock, which is a bug.
    pub unfinished_steps: u32,
    /// The nodes whose keys have come back after they were fenced. They may have written.
    pub returned_keys: NodeSet,
    /// The removed data disks that have kept the key of this node, or of a former member.
    pub keys_left: DiskSet,
    /// This node has ended a fence while the target left a login open. Writes may have landed later.
    pub has_open_login: bool,
}
