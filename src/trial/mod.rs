//! L2: the trials of `quorate cluster test`: which there are, how they are judged, and how the nodes talk about them.
//!
//! The *examiner* is the command. It asks for a fault, and watches. On each node a *witness* writes numbered records to
//! its *ledger* on the tested storage, and tells the examiner which of them the disk has confirmed.

pub mod call;
pub mod verdict;

use serde::{Deserialize, Serialize};

/// A fault, and what has to hold in spite of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Trial {
    /// A live migration resets no node.
    Migration,
    /// A backup of a VM resets no node.
    Backup,
    /// The loss of one path or controller resets no node.
    Path,
    /// The disk refuses a write of a fenced node.
    FencedWrite,
    /// A node that stays paused is fenced.
    Pause,
    /// A node without a network is fenced.
    Network,
    /// A node without its disks is fenced.
    StorageCut,
    /// A node that its host shuts down leaves in good order.
    Shutdown,
    /// As many nodes lose power as the cluster can spare.
    LastNode,
    /// A fence outlasts a restart of the storage.
    StorageRestart,
    /// The cluster starts again after everything has lost power.
    PowerLoss,
}

impl Trial {
    /// In the order in which they run. A migration may spread the nodes over the hosts, so it comes first. The fenced
    /// write precedes all trials in which a disk that fails it could be damaged.
    pub const ALL: [Trial; 11] = [
        Trial::Migration,
        Trial::Backup,
        Trial::Path,
        Trial::FencedWrite,
        Trial::Pause,
        Trial::Network,
        Trial::StorageCut,
        Trial::Shutdown,
        Trial::LastNode,
        Trial::StorageRestart,
        Trial::PowerLoss,
    ];

    /// Its name for `--only`, and in the report.
    pub const fn name(self) -> &'static str {
        match self {
            Trial::Migration => "migration",
            Trial::Backup => "backup",
            Trial::Path => "path",
            Trial::FencedWrite => "fenced-write",
            Trial::Pause => "pause",
            Trial::Network => "network",
            Trial::StorageCut => "storage-cut",
            Trial::Shutdown => "shutdown",
            Trial::LastNode => "last-node",
            Trial::StorageRestart => "storage-restart",
            Trial::PowerLoss => "power-loss",
        }
    }

    /// The interruption that it causes.
    pub const fn downtime(self) -> &'static str {
        match self {
            Trial::Migration => "one node is live-migrated",
            Trial::Backup => "one node is backed up",
            Trial::Path => "one storage path or controller fails",
            Trial::FencedWrite => "one node is fenced, and resets",
            Trial::Pause => "one node is paused until it is fenced, and resets",
            Trial::Network => "one node loses its network, and resets",
            Trial::StorageCut => "one node loses its shared disks, and resets",
            Trial::Shutdown => "one node is shut down",
            Trial::LastNode => "as many other nodes as possible lose power",
            Trial::StorageRestart => "one node loses power, and the storage restarts",
            Trial::PowerLoss => "all nodes and the storage lose power",
        }
    }

    /// True if every node has to stay a member.
    pub const fn is_gentle(self) -> bool {
        matches!(self, Trial::Migration | Trial::Backup | Trial::Path)
    }
}
