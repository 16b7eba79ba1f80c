//! The guards that keep a node from writing to the devices of services (docs/internals/protocol/guards.md).

use serde::{Deserialize, Serialize};

/// The effect of an operation on the guards of its service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Guarding {
    /// Nothing.
    Keep,
    /// This start lifts them first (rule X5).
    Release,
    /// This start lifts them, and starts nothing but a volume group (rule X6).
    ReleaseForRepair,
    /// This stop has succeeded only when they are back (rule X4).
    Restore,
    /// As `Restore`, and it fails for as long as a program has a device open for writing (rule X6).
    RestoreAfterRepair,
    /// As `Restore`, but only for the devices of this resource and of the later ones (rule X9).
    RestoreRest,
}

impl Guarding {
    /// Does the operation lift them?
    pub const fn releases(self) -> bool {
        matches!(self, Guarding::Release | Guarding::ReleaseForRepair)
    }

    /// Does the operation raise all of them?
    pub const fn restores(self) -> bool {
        matches!(self, Guarding::Restore | Guarding::RestoreAfterRepair)
    }
}

/// The flaws in the guards of a service on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Flaws {
    /// This node has a device of it that it does not own, and cannot guard.
    pub is_unguarded: bool,
    /// A bare mount point has files, which the mount would hide.
    pub hides_files: bool,
    /// A bare mount point has refused to become immutable.
    pub has_open_mount_point: bool,
    /// The gravest line of /etc/fstab for one of its file systems.
    pub fstab: Option<FstabLine>,
}

/// A line of /etc/fstab.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FstabLine {
    /// Counted from 1.
    pub number: u32,
    /// The boot waits for its mount, which the guard refuses.
    pub fails_boot: bool,
}
