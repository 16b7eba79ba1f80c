//! Lockspaces of the kernel's distributed lock manager (DLM): names, members and commands.

use core::fmt;
use crc::{CRC_32_ISO_HDLC, Crc};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::limits::{LOCKSPACE_NAME_BYTES_MAX, NODES_MAX};
use super::{Incarnation, Incarnations, NodeId, NodeSet, ViewId, serde_array};

/// The name of a lockspace as in /sys/kernel/dlm. For GFS2 it is the part of the lock table name after the colon. 1 to
/// 64 bytes (DLM_LOCKSPACE_LEN in include/uapi/linux/dlmconstants.h) of printable ASCII without slashes, because it is
/// used as a directory name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LockspaceName {
    bytes: [u8; LOCKSPACE_NAME_BYTES_MAX],
    len: u8,
}

impl LockspaceName {
    /// `None` if the name is not valid for a lockspace.
    pub fn new(name: &str) -> Option<LockspaceName> {
        let fits = (1..=LOCKSPACE_NAME_BYTES_MAX).contains(&name.len()) && !matches!(name, "." | "..");
        if !fits || !name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'/') {
            return None;
        }
        let mut bytes = [0; LOCKSPACE_NAME_BYTES_MAX];
        bytes[..name.len()].copy_from_slice(name.as_bytes());
        Some(LockspaceName { bytes, len: name.len() as u8 })
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        core::str::from_utf8(&self.bytes[..usize::from(self.len)]).unwrap_or_default()
    }

    /// The id that kernels use for the lockspace in their messages; the same on all nodes. It is the CRC-32 of
    /// `dlm:ls:`, the name and a NUL, as in dlm_controld (dlm/dlm_controld/crc.c).
    pub fn id(&self) -> u32 {
        const CRC32: Crc<u32> = Crc::<u32>::new(&CRC_32_ISO_HDLC);
        let mut digest = CRC32.digest();
        digest.update(b"dlm:ls:");
        digest.update(self.as_str().as_bytes());
        digest.update(&[0]);
        digest.finalize()
    }
}

impl fmt::Display for LockspaceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl fmt::Debug for LockspaceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Serialize for LockspaceName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for LockspaceName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<LockspaceName, D::Error> {
        let name = <&str>::deserialize(deserializer)?;
        LockspaceName::new(name).ok_or_else(|| serde::de::Error::custom("not a valid lockspace name"))
    }
}

/// Counts how often a node has entered lockspaces in one incarnation. A node that leaves and returns has a new number;
/// the other kernels must drop its previous entry before they add the new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct JoinGeneration(pub u16);

/// The join generation of each node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct JoinGenerations(#[serde(with = "serde_array")] pub [JoinGeneration; NODES_MAX]);

impl JoinGenerations {
    /// No node has joined.
    pub const NONE: JoinGenerations = JoinGenerations([JoinGeneration(0); NODES_MAX]);

    /// The entry of one node.
    pub const fn of(&self, node: NodeId) -> JoinGeneration {
        self.0[node.index()]
    }
}

impl fmt::Debug for JoinGenerations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries((0..NODES_MAX).filter(|&i| self.0[i].0 != 0).map(|i| (i + 1, self.0[i].0))).finish()
    }
}

/// The members of a lockspace, as given to the kernel of every member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Roster {
    /// The members.
    pub members: NodeSet,
    /// Incarnations of the members; 0 for all other nodes.
    pub incarnations: Incarnations,
    /// Join generations of the members; 0 for all other nodes.
    pub generations: JoinGenerations,
}

impl Roster {
    /// No members.
    pub const EMPTY: Roster =
        Roster { members: NodeSet::EMPTY, incarnations: Incarnations::NONE, generations: JoinGenerations::NONE };

    /// True if exactly this join generation of this incarnation is a member.
    pub fn has(&self, node: NodeId, incarnation: Incarnation, generation: JoinGeneration) -> bool {
        self.members.contains(node)
            && self.incarnations.of(node) == incarnation
            && self.generations.of(node) == generation
    }
}

/// Identifies one membership change of one lockspace by the view and a counter within the view. It is unique, because a
/// view has exactly one coordinator incarnation. Ordered like views.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Change {
    /// The view under which the change was made.
    pub view: ViewId,
    /// Counter within the view, from 1.
    pub number: u32,
}

impl Change {
    /// Less than every real change.
    pub const ZERO: Change = Change { view: ViewId::ZERO, number: 0 };
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.view.number(), self.number)
    }
}

/// A command for one lockspace of the local kernel. Steps and order follow dlm_controld's action.c.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum LockspaceCommand {
    /// Stop granting locks (`control` = 0). They are stopped when the command returns.
    Stop,
    /// Set the members and start recovery (`control` = 1). Failed nodes must be removed from `comms` first, or the
    /// kernel does not replay their journals.
    Start {
        /// The new members of the lockspace.
        roster: Roster,
        /// The cluster members. The kernel may have connections to these nodes only.
        cluster: NodeSet,
        /// Incarnations of the cluster members. A new incarnation needs a new connection.
        incarnations: Incarnations,
        /// The kernel is waiting for the result of its request to join.
        entering: bool,
    },
    /// Remove all members and complete the kernel's request to leave.
    Leave,
    /// Refuse the kernel's request to join.
    Refuse,
}

/// Why a command to the kernel failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum LockspaceError {
    /// A system call failed with this errno.
    Errno(i32),
    /// The write succeeded but had no effect. Only the kernel log has the reason.
    Ignored,
    /// The lockspace no longer exists.
    Gone,
    /// The start was not tried, because GFS2 would skip the journal of a failed node. The machine has to be reset.
    SkipsJournal,
}

impl fmt::Display for LockspaceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LockspaceError::Errno(errno) => write!(f, "kernel error {errno}"),
            LockspaceError::Ignored => f.write_str("the kernel did not start the lockspace; see dmesg"),
            LockspaceError::Gone => f.write_str("the lockspace no longer exists"),
            LockspaceError::SkipsJournal => f.write_str("the kernel has forgotten the GFS2 journal of a failed node"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_valid_directory_names() {
        assert_eq!(LockspaceName::new("storage").unwrap().as_str(), "storage");
        assert!(LockspaceName::new(&"x".repeat(64)).is_some());
        for bad in ["", ".", "..", "a/b", "a b", "a\n", "ä", &"x".repeat(65)] {
            assert!(LockspaceName::new(bad).is_none(), "{bad:?}");
        }
    }

    #[test]
    fn the_id_equals_that_of_dlm_controld() {
        // The expected value comes from zlib.crc32(b"dlm:ls:storage\0").
        assert_eq!(LockspaceName::new("storage").unwrap().id(), 0x6417_9744);
    }
}
