//! The context that every part of the core may read: the time, this node's identity, and the active configuration.

use super::event::{Boot, Grade, Packets, Reads, Score, SelfFence, Settings, Uplink};
use super::votes;
use crate::base::limits::NODES_MAX;
use crate::base::{ClusterId, ConfigStamp, Incarnation, NodeId, NodeSet, PrKey, View, ViewId};
use crate::disk::NodeFlags;

/// A slot is fresh for two and a half disk intervals after its last change. Counted in half intervals.
const FRESH_HALF_INTERVALS: u64 = 5;

/// The context of a step. Only `node` changes it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Cx {
    /// Time of the present step, or of the last one.
    pub now_ms: u64,
    pub boot: Boot,
    /// This incarnation; 0 while it is being chosen.
    pub incarnation: Incarnation,
    /// A good cycle has shown this incarnation in this node's slot.
    pub incarnation_stored: bool,
    /// Start of the waits for other nodes: when this node started, announced its incarnation, or switched to another
    /// configuration.
    pub started_ms: u64,
    /// The active configuration, by which this node counts votes.
    pub settings: Settings,
    /// Version and checksum of `settings`.
    pub config: ConfigStamp,
    pub score: Score,
    pub reads: Reads,
    /// See `Event::MissesLargeFrames`.
    pub misses_large_frames: bool,
    /// See `Event::OffLockNetwork`.
    pub is_off_lock_network: bool,
    pub packets: Packets,
    /// The last test of the clients' network.
    pub uplink: Uplink,
    /// Those of `RUNS_SERVICES` and `HAS_LOCKSPACES` that held after the last poll.
    pub load: NodeFlags,
    /// By the reports after the last poll.
    pub owners: Owners,
    /// How this incarnation has ended. No step follows.
    pub ended: Option<End>,
}

/// Where the services are, as far as the choice of survivors depends on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Owners {
    /// By node: the number of services that it owns.
    pub services: [u8; NODES_MAX],
    /// The owners none of whose services another member may start.
    pub irreplaceable: NodeSet,
}

impl Owners {
    /// No node owns a service.
    pub const NONE: Owners = Owners { services: [0; _], irreplaceable: NodeSet::EMPTY };
}

/// The end of an incarnation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum End {
    /// It resets its machine.
    SelfFence(SelfFence),
    /// It has left by this view.
    Left(ViewId),
}

/// The contents of a reservation key: cluster, node and incarnation.
#[derive(Debug, Clone, Copy)]
pub struct Identity {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub incarnation: Incarnation,
}

impl Identity {
    /// The key with these contents.
    pub fn key(self) -> PrKey {
        PrKey::new(self.cluster, self.node, self.incarnation)
    }
}

impl Cx {
    /// The context of a node that has just started.
    pub fn new(settings: Settings, boot: Boot, now_ms: u64) -> Cx {
        assert!(settings.nodes.contains(boot.node), "a node must be in its own configuration");
        Cx {
            now_ms,
            boot,
            incarnation: Incarnation::NONE,
            incarnation_stored: false,
            started_ms: now_ms,
            config: settings.stamp(),
            settings,
            score: Score { sum: u16::MAX, passed_ms: None },
            reads: Reads::default(),
            misses_large_frames: false,
            is_off_lock_network: false,
            packets: Packets::Pass,
            uplink: Uplink { grade: Grade::Good, tested_ms: u64::MAX },
            load: NodeFlags::empty(),
            owners: Owners::NONE,
            ended: None,
        }
    }

    // ---- identity ---------------------------------------------------------------------------------------------------

    pub fn me(&self) -> NodeId {
        self.boot.node
    }

    /// All configured nodes but this one.
    pub fn others(&self) -> NodeSet {
        self.settings.nodes.without(NodeSet::of(self.me()))
    }

    pub fn identity(&self) -> Identity {
        Identity { cluster: self.settings.cluster, node: self.me(), incarnation: self.incarnation }
    }

    pub fn own_key(&self) -> PrKey {
        self.identity().key()
    }

    /// The key of the incarnation of `node` that this view admits or evicts.
    pub fn key_in(&self, view: &View, node: NodeId) -> PrKey {
        PrKey::new(self.settings.cluster, node, view.incarnations.of(node))
    }

    /// Is this incarnation a member of the view?
    pub fn is_member_of(&self, view: &View) -> bool {
        view.has_member(self.me(), self.incarnation)
    }

    pub fn has_incarnation(&self) -> bool {
        self.incarnation != Incarnation::NONE
    }

    /// Is this node still without an announced incarnation? A machine without a clock first writes the incarnation to
    /// its slot. If it announced it earlier and died, its next boot could take the same number.
    pub fn is_starting(&self) -> bool {
        !self.has_incarnation() || (self.boot.clock_s == 0 && !self.incarnation_stored)
    }

    /// Has this incarnation ended, by a self-fence or by leaving?
    pub fn is_over(&self) -> bool {
        self.ended.is_some()
    }

    // ---- votes ------------------------------------------------------------------------------------------------------

    pub fn has_qdisk(&self) -> bool {
        self.settings.qdisk.is_some()
    }

    /// The votes of these nodes, and those of the quorum disk if `with_qdisk`.
    pub fn votes(&self, nodes: NodeSet, with_qdisk: bool) -> u32 {
        let qdisk = self.settings.qdisk.filter(|_| with_qdisk);
        votes::votes_of(&self.settings, nodes) + qdisk.map_or(0, |qdisk| u32::from(qdisk.votes))
    }

    /// The votes that a quorum needs.
    pub fn quorum(&self) -> u32 {
        votes::quorum(&self.settings)
    }

    /// Is the heuristics' score sufficient to use the quorum disk's votes?
    pub fn score_ok(&self) -> bool {
        self.settings.qdisk.is_none_or(|qdisk| self.score.sum >= qdisk.min_score)
    }

    pub fn needs_heuristics(&self) -> bool {
        self.settings.qdisk.is_some_and(|qdisk| qdisk.min_score > 0)
    }

    /// Is the score sufficient if only the last run of each heuristic counts? True if no score is required.
    pub fn heuristics_passed(&self) -> bool {
        !self.needs_heuristics() || self.score.passed_ms.is_some()
    }

    /// How likely clients reach this node. Heuristics take the place of a router, but do not outweigh one that has
    /// fallen silent: they may test another network than that of the clients.
    pub fn grade(&self) -> Grade {
        match self.uplink.grade {
            grade if matches!(grade, Grade::Down | Grade::Silent) || !self.needs_heuristics() => grade,
            _ if self.heuristics_passed() => Grade::Good,
            _ => Grade::Silent,
        }
    }

    // ---- times ------------------------------------------------------------------------------------------------------

    pub fn heartbeat_ms(&self) -> u64 {
        self.settings.timing.heartbeat_ms.into()
    }

    /// A peer is lost if it has not echoed any heartbeat that was sent within this time.
    pub fn suspect_ms(&self) -> u64 {
        self.settings.timing.suspect_ms()
    }

    pub fn disk_interval_ms(&self) -> u64 {
        self.settings.timing.disk_interval_ms.into()
    }

    pub fn io_timeout_ms(&self) -> u64 {
        self.settings.timing.io_timeout_ms.into()
    }

    pub fn fence_timeout_ms(&self) -> u64 {
        self.settings.timing.fence_timeout_ms.into()
    }

    /// The slot of a node that can write to the quorum disk changes within this time.
    pub fn fresh_ms(&self) -> u64 {
        self.disk_interval_ms() * FRESH_HALF_INTERVALS / 2
    }

    /// The time for which a starting node waits for the answers of its peers.
    pub fn inquiry_ms(&self) -> u64 {
        self.heartbeat_ms() * 2
    }

    /// The time since `started_ms`.
    pub fn waited_ms(&self) -> u64 {
        self.now_ms - self.started_ms
    }

    /// The latest time at which a disk command issued now may start. If the process is stalled until then, the command
    /// is dropped, and the core decides again.
    pub fn not_after_ms(&self) -> u64 {
        self.now_ms + self.disk_interval_ms()
    }
}

#[cfg(test)]
impl Cx {
    /// Node 1 of a cluster of `nodes` nodes with a quorum disk and a data disk, just started.
    pub fn of_test(nodes: u8) -> Cx {
        let plan = crate::config::build::Loopback {
            name: "a",
            id: 1,
            nodes,
            first_port: 1,
            key: [7; 32],
            data: "d",
            qdisk: Some("q"),
        };
        let settings = Settings::from_cluster(&plan.cluster().expect("it is in order"));
        let node = NodeId::new(1).expect("1 is an id");
        Cx::new(settings, Boot { node, nonce: crate::base::Nonce(1), boot_id: 1, clock_s: 1, random: 1 }, 0)
    }
}
