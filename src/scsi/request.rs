//! All commands about reservations, including those that the agent never sends.

use crate::base::PrKey;
use crate::scsi::PrCommand;

/// A command issued by the agent, or only by tests and operator tools.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Request {
    /// A command that the agent issues.
    Pr(PrCommand),
    /// REGISTER: compares the existing key (0 for none) and replaces it with `new` (0 to unregister).
    Register {
        /// The key that the sender assumes to be registered; 0 for none.
        existing: PrKey,
        /// The new key; 0 removes the registration.
        new: PrKey,
        /// Persist through power loss.
        aptpl: bool,
    },
    /// RESERVE with any type.
    Reserve {
        /// The sender's key.
        key: PrKey,
        /// 1, 3, 5, 6, 7 or 8.
        kind: u8,
    },
    /// RELEASE.
    Release {
        /// The sender's key.
        key: PrKey,
        /// Must match the reservation.
        kind: u8,
    },
    /// CLEAR: removes the reservation and all registrations.
    Clear {
        /// The sender's key.
        key: PrKey,
    },
    /// PREEMPT or PREEMPT AND ABORT with any type.
    Preempt {
        /// The sender's key.
        own: PrKey,
        /// The key whose registrations are removed; 0 means all registrants of an All Registrants reservation.
        victim: PrKey,
        /// The type of the new reservation if the holder is preempted.
        kind: u8,
        /// PREEMPT AND ABORT.
        abort: bool,
    },
}

impl Request {
    /// The command whose answer has the same form. Only those of the agent return data.
    pub const fn answered_like(self) -> PrCommand {
        if let Request::Pr(command) = self { command } else { PrCommand::TestUnitReady }
    }
}

impl From<PrCommand> for Request {
    fn from(command: PrCommand) -> Request {
        Request::Pr(command)
    }
}

/// The kind of medium access that reservations distinguish.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Access {
    /// Reads the medium.
    Read,
    /// Writes the medium.
    Write,
}
