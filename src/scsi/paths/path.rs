//! The state of one path: its registration, its place in the map, and its job in flight.

use crate::scsi::{PrCommand, PrError};

/// Orders the starts and results of jobs. A job that started at a later tick than a result was executed after it.
pub type Tick = u64;

/// Work for one path. A path has at most one job in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Job {
    /// Send a command through this path.
    Send {
        /// The command.
        command: PrCommand,
        /// After this time the job fails with `Stale`.
        not_after_ms: u64,
    },
    /// Take the path out of the map. After a success it carries no write until `Offer`, even if the agent ends.
    Hold,
    /// Let the path into the map. Succeeds once it is there.
    Offer,
}

/// This incarnation's registration on one path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum KeyState {
    /// Not tested yet.
    #[default]
    Untested,
    /// A Confirm met a conflict.
    Missing(Tick),
    /// A REGISTER is in flight, or its result is unknown.
    Sent,
    /// Registered, but possibly after this node was fenced.
    Landed(Tick),
    /// Registered before any fence of this node, so a fence removes it.
    Admitted,
}

/// The place of a path with respect to the map.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Place {
    /// It may carry writes.
    #[default]
    Unknown,
    /// A `Hold` has not succeeded yet, so it may still carry writes.
    Leaving,
    /// It is kept out of the map.
    Held,
    /// It is in the map.
    Mapped,
}

/// The number of paths of a disk. Both are 0 for a disk without a map.
#[derive(Debug, Clone, Copy, Default)]
pub struct PathCount {
    /// Those that carry writes.
    pub in_use: u8,
    /// All that have a device, or the most that were ever in use.
    pub known: u8,
}

/// A job in flight.
#[derive(Debug, Clone, Copy)]
pub(super) struct Flight {
    pub job: Job,
    pub tick: Tick,
    pub since_ms: u64,
    /// It carries the core's pending command.
    pub awaited: bool,
}

/// One path device.
#[derive(Debug, Clone, Copy, Default)]
pub struct Path {
    /// Its registration.
    pub key: KeyState,
    /// Its place.
    pub place: Place,
    /// Its last command failed in a way that another path might not.
    pub failed: bool,
    pub(super) flight: Option<Flight>,
    /// After a failed job, no maintenance starts before this time.
    pub(super) not_before_ms: u64,
    /// When its next periodic Confirm is due.
    pub(super) confirm_ms: u64,
}

impl Path {
    pub(super) fn is_admitted(&self) -> bool {
        self.key == KeyState::Admitted
    }

    /// Is it registered, in the map, and working?
    pub fn carries_writes(&self) -> bool {
        self.is_admitted() && self.place == Place::Mapped && !self.failed
    }

    /// Could it bring the key back after a fence?
    pub(super) fn is_doubtful(&self) -> bool {
        matches!(self.key, KeyState::Sent | KeyState::Landed(_))
    }

    pub(super) fn is_awaited(&self) -> bool {
        self.flight.is_some_and(|flight| flight.awaited)
    }

    /// Has a REGISTER ended without a result? The path is then of use only if that command turns out to have arrived.
    pub fn register_is_lost(&self) -> bool {
        let registers = |flight: Flight| matches!(flight.job, Job::Send { command: PrCommand::Register { .. }, .. });
        self.key == KeyState::Sent && !self.flight.is_some_and(registers)
    }
}

/// Could the command succeed through another path?
pub(super) fn is_path_error(error: PrError) -> bool {
    error.outcome_unknown() || matches!(error, PrError::NoUnit | PrError::NotReady { .. } | PrError::Busy)
}
