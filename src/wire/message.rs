//! The messages that nodes exchange. [`super::envelope`] wraps them into frames.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::base::directives::ServiceRequest;
use crate::base::limits::{BLOB_BYTES_MAX, PAGE_LOCKSPACES_MAX, SERVICES_MAX};
use crate::base::service::{Plan, ServiceId, ServiceReport, State};
use crate::base::{
    Change, ConfigStamp, DiskSet, Incarnation, JoinGeneration, JoinGenerations, LockspaceName, NodeFailure, NodeId,
    NodeSet, Nonce, Phase, Proposal, Term, Version, View, ViewId, serde_array,
};
use crate::disk::NodeFlags;

/// All messages. The envelope contains the sender, its incarnation and the nonces of both nodes.
///
/// The encoding is not self-describing, so any change here is a new format (docs/internals/formats.md).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Message {
    /// Sent periodically to every configured peer.
    Heartbeat(Heartbeat),
    /// Paxos phase 1: asks for a promise.
    Prepare {
        /// The proposer's new ballot.
        term: Term,
    },
    /// Accepts a `Prepare`.
    Promise {
        /// The promised term.
        term: Term,
        /// The highest proposal that the sender has accepted.
        accepted: Option<Proposal>,
        /// Progress of `accepted` as known to the sender.
        phase: Phase,
        /// The sender's flags when it promised.
        flags: NodeFlags,
    },
    /// Rejects a `Prepare` or an `Accept`, because a higher term is promised.
    Refuse {
        /// The rejected term.
        term: Term,
        /// The promised term.
        promised: Term,
    },
    /// Paxos phase 2. With a new round it also serves as the leadership check if the quorum has no quorum disk.
    Accept {
        /// Replies are valid only for the round that requested them.
        round: u32,
        /// The view and its predecessor.
        proposal: Proposal,
    },
    /// Accepts an `Accept`.
    Accepted {
        /// The round.
        round: u32,
        /// The view.
        id: ViewId,
        /// The sender's flags.
        flags: NodeFlags,
    },
    /// The view is committed or active. Repeated until acknowledged.
    Commit {
        /// The view.
        view: View,
        /// `Committed` or `Active`.
        phase: Phase,
    },
    /// The sender has stopped everything that belongs to views older than this committed one.
    Ack {
        /// The view.
        id: ViewId,
        /// The version of the sender's lockspace state, as in its heartbeats.
        lockspaces: u32,
    },
    /// The sender's key is registered on every data disk; its last REGISTER has returned.
    Registered {
        /// The committed view that the sender follows.
        id: ViewId,
        /// Identifies the report; the answer echoes it.
        nonce: Nonce,
    },
    /// Lets the receiver open its gate. Sent after a leadership check and a READ KEYS that both began after its report
    /// had arrived.
    JoinAnswer {
        /// The active view.
        id: ViewId,
        /// The nonce of the report.
        nonce: Nonce,
    },
    /// The sender abandoned this proposal before it was committed.
    Abandoned {
        /// The proposal.
        id: ViewId,
    },
    /// To the coordinator: the state of the sender's lockspaces, in one or more pages. Repeated with every heartbeat.
    Lockspaces(LockspacesPage),
    /// From the coordinator: one step of a lockspace change. Repeated until the reports show it done.
    LockspaceOrder {
        /// The change.
        change: Change,
        /// The lockspace.
        name: LockspaceName,
        /// The step.
        order: LockspaceOrder,
    },
    /// Requests a piece of a configuration that the receiver has.
    ConfigAsk {
        /// The configuration.
        config: ConfigStamp,
        /// Byte offset in the blob.
        offset: u16,
    },
    /// A piece of a configuration.
    ConfigChunk {
        /// The configuration.
        config: ConfigStamp,
        /// Byte offset in the blob.
        offset: u16,
        /// Size of the whole blob in bytes.
        total: u16,
        /// The data, padded with zeros after the end of the blob.
        #[serde(with = "serde_array")]
        bytes: [u8; CONFIG_CHUNK_BYTES],
    },
    /// Announces the sender's nonce, which the receiver must include for its frames to be accepted. Sent in reply to a
    /// rejected frame, and by nodes that are choosing their incarnation.
    Greeting {
        /// The highest incarnation of the receiver known to the sender. A receiver that is choosing takes a higher one.
        known_incarnation: Incarnation,
        /// Time since the sender last saw the receiver, in ms; `None` if never.
        seen_ms_ago: Option<u32>,
    },
    /// Tells a node that it is not in the sender's configuration any more.
    Removed {
        /// The active configuration.
        config: ConfigStamp,
    },
    /// To all members: the state of the sender's services. Sent when it changes, and repeated.
    Services(ServicesReport),
    /// A heartbeat whose other fields are those of one that the receiver has echoed.
    ShortHeartbeat {
        /// See `Heartbeat::number`.
        number: u32,
        /// See `Heartbeat::echo`.
        echo: u32,
    },
    /// A sign of life between heartbeats, or the announcement of a pause.
    Alive {
        /// The sender may be paused at any time until this many ms from now.
        pause_ms: u32,
    },
    /// Information about the sender, for display only. Sent when it changes, and repeated.
    About {
        /// The version of its agent.
        version: Version,
        /// CRC-32C of its records of failures, as they are encoded here, in the order of their nodes.
        failures: u32,
    },
    /// The sender's last words, or a record that the receiver may lack.
    NodeFailure(NodeFailure),
    /// Fills a frame of the largest size, once a second. It shows a link that drops only large frames.
    Padded {
        /// The receiver's padded frames arrive, so it need not send long messages in pieces.
        gets_yours: bool,
        /// The rest of the frame.
        padding: Padding,
    },
    /// A part of a long message.
    Piece(Piece),
}

/// As many zeros as fit into a frame, beside the other two bytes of `Message::Padded`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Padding;

pub(super) const PADDING: [u8; 1330] = [0; _];

impl Serialize for Padding {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serde_array::serialize(&PADDING, serializer)
    }
}

impl<'de> Deserialize<'de> for Padding {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Padding, D::Error> {
        let bytes: [u8; PADDING.len()] = serde_array::deserialize(deserializer)?;
        if bytes == PADDING { Ok(Padding) } else { Err(D::Error::custom("the padding is not zero")) }
    }
}

/// A member's report on all services. The coordinator's report also publishes its plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ServicesReport {
    /// The committed view that the sender follows.
    pub view: ViewId,
    /// Increases with every change of the report, because frames may overtake each other.
    pub version: u32,
    /// The plan that the sender follows. It starts nothing by an earlier one.
    pub plan: Plan,
    /// The services, by their indices in the view's configuration. The unused entries are not sent.
    #[serde(with = "serde_array::trimmed")]
    pub services: [ServiceReport; SERVICES_MAX],
    /// A service that the sender still holds by an outdated definition, and its state (rule S8).
    pub outdated: Option<(ServiceId, State)>,
    /// The request of the sender's operator, until a view has carried it out.
    pub request: Option<ServiceRequest>,
}

/// Bytes of a blob that fit into a frame.
pub const CONFIG_CHUNK_BYTES: usize = 1024;

const _: () = assert!(BLOB_BYTES_MAX <= u16::MAX as usize);

/// One frame's share of a member's report on its lockspaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LockspacesPage {
    /// The committed view that the sender follows. It no longer starts changes from older views.
    pub view: ViewId,
    /// The version of the report, as in the sender's heartbeats. Only pages of one view and version belong together.
    pub version: u32,
    /// The position of this page, from 0.
    pub index: u8,
    /// The number of pages.
    pub count: u8,
    /// The lockspaces on this page.
    #[serde(with = "serde_array")]
    pub lockspaces: [Option<LockspaceReport>; PAGE_LOCKSPACES_MAX],
}

/// The state of one lockspace on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LockspaceReport {
    /// The lockspace.
    pub name: LockspaceName,
    /// The sender's current join generation in it.
    pub generation: JoinGeneration,
    /// The kernel is waiting to leave.
    pub leaving: bool,
    /// The kernel may be granting locks, started by this change with these members.
    pub running: Option<(Change, NodeSet)>,
    /// Number of the change, within the report's view, for which the kernel is stopped; 0 if none. No older change will
    /// restart it.
    pub stopped: u32,
    /// The change of the report's view for which starting the kernel failed; 0 if none.
    pub failed: u32,
}

/// One step of a lockspace change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum LockspaceOrder {
    /// Stop granting locks.
    Stop,
    /// All members have stopped, and all failed nodes are proven fenced: start with these members. A node that stopped
    /// for this change and is not listed has left the lockspace.
    Start {
        /// The members, in the incarnations that the view admitted.
        members: NodeSet,
        /// The members' join generations.
        generations: JoinGenerations,
    },
}

/// The heartbeat: liveness, flags, and all state that must be repeated because other frames may get lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Heartbeat {
    /// Increases by one with every heartbeat of this incarnation.
    pub number: u32,
    /// The receiver's latest heartbeat number received in this session; 0 if none.
    pub echo: u32,
    /// The highest incarnation of the receiver known to the sender. After a reboot the receiver chooses a higher one.
    pub known_incarnation: Incarnation,
    /// Highest term promised.
    pub promised: Term,
    /// Highest committed view known.
    pub committed: ViewId,
    /// True if that view is active.
    pub active: bool,
    /// The committed view for which all older activity has stopped.
    pub acked_view: ViewId,
    /// Peers with working communication in both directions, and the sender itself.
    pub reachable: NodeSet,
    /// The sender's heuristics score.
    pub score: u16,
    /// Flags.
    pub flags: NodeFlags,
    /// The configuration that the sender runs.
    pub config: ConfigStamp,
    /// The staged configuration; `ConfigStamp::NONE` if none.
    pub staged: ConfigStamp,
    /// Increases with every change of the sender's lockspace state; 0 if it never had a lockspace.
    pub lockspaces: u32,
    /// The eviction that the sender requests. It names the sender itself if the sender is leaving the cluster.
    pub eviction_request: Option<EvictionRequest>,
    /// The sender is stopping its workload in order to leave, or has done so.
    pub intends_to_leave: bool,
    /// The sender gets no large frames from any peer, so it would miss their promises.
    pub misses_large_frames: bool,
    /// The fenced nodes whose keys the sender has seen come back. It may have removed them before any other node read.
    pub returned_keys: NodeSet,
    /// The state of the sender's data disks, and its part in their changes.
    pub disks: DiskReport,
}

/// A node's report on the data disks of the configuration that it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct DiskReport {
    /// The active disks that it cannot reach.
    pub unreachable: DiskSet,
    /// See `Reads::are_late`.
    pub reads_are_late: bool,
    /// See `Reads::is_blocking`.
    pub is_blocking: bool,
    /// The disks that nothing on its machine uses, or can begin to use.
    pub withdrawn: DiskSet,
    /// The disks that its operator gives up.
    pub give_up: DiskSet,
    /// None of its REGISTERs to a disk that is not active is on its way, and it sends no more under this configuration.
    pub settled: bool,
    /// It has settled, and can write to all pending disks.
    pub ready: bool,
}

/// A request to remove one incarnation of a node from the membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EvictionRequest {
    /// The node.
    pub node: NodeId,
    /// The incarnation; the request never affects a later one.
    pub incarnation: Incarnation,
}

/// With the envelope and the headers of UDP and IPv4, a piece has at most 200 bytes.
pub const PIECE_BYTES: usize = 95;

/// A part of an encoded message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Piece {
    /// Tells the sender's messages apart.
    pub number: u32,
    /// Size of the whole message in bytes.
    pub total: u16,
    /// The position of this piece, from 0.
    pub index: u8,
    /// The data, padded with zeros after the end of the message.
    #[serde(with = "serde_array")]
    pub bytes: [u8; PIECE_BYTES],
}
