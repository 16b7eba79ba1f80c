//! L1: types and encoding of SCSI persistent reservations. No I/O.
//!
//! One `PrCommand` is one CDB, and one `PrOutcome` is its result. `cdb` encodes commands, `sense::outcome` decodes
//! results, and `reply` decodes the data of PR IN commands. `target` models a SCSI target, for the simulator and the
//! emulated disk. `nvme` carries out the same commands on NVMe. `sessions` and `login` end the iSCSI sessions of
//! fenced nodes.

pub mod cdb;
pub mod identity;
pub mod login;
pub mod nvme;
pub mod paths;
pub mod quirks;
pub mod reply;
mod request;
pub mod sense;
pub mod sessions;
pub mod target;
mod text;

pub use cdb::Cdb;
pub use sense::outcome;
pub use target::Target;

use heapless::Vec;
use serde::{Deserialize, Serialize};

use crate::base::PrKey;
use crate::base::limits::{KEYS_MAX, REGISTRANTS_MAX};

/// A command to one disk (SPC-4 6.15 PERSISTENT RESERVE IN, 6.16 OUT; TEST UNIT READY 6.47).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PrCommand {
    /// TEST UNIT READY. Also clears a pending unit attention of the I_T nexus.
    TestUnitReady,
    /// INQUIRY with the Device Identification page, to recognize the target (see `identity`).
    Identify,
    /// PR IN, READ KEYS.
    ReadKeys,
    /// PR IN, READ RESERVATION.
    ReadReservation,
    /// PR IN, REPORT CAPABILITIES.
    ReportCapabilities,
    /// PR IN, READ FULL STATUS: the keys with their initiator ports. Not supported by every target.
    ReadFullStatus,
    /// PR OUT, REGISTER AND IGNORE EXISTING KEY with this key as the new one.
    Register {
        /// The key to register.
        key: PrKey,
        /// Ask the target to preserve it through power loss (APTPL).
        aptpl: bool,
    },
    /// PR OUT, REGISTER with identical old and new keys. It changes nothing if this I_T nexus holds the key, and is a
    /// RESERVATION CONFLICT otherwise, even if another nexus holds it. Unlike `Register` it never creates a
    /// registration, so it is safe to repeat or delay.
    Confirm {
        /// Our key.
        key: PrKey,
        /// Same as in the registration, because the last REGISTER sets APTPL for the whole logical unit.
        aptpl: bool,
    },
    /// PR OUT, REGISTER from this key to none: removes our own registration. A RESERVATION CONFLICT if this I_T nexus
    /// does not hold the key.
    Unregister {
        /// Our key.
        key: PrKey,
        /// Same as in the registration.
        aptpl: bool,
    },
    /// PR OUT, RESERVE, type 5 (Write Exclusive, Registrants Only).
    Reserve {
        /// Our key.
        key: PrKey,
    },
    /// PR OUT, PREEMPT AND ABORT, type 5.
    PreemptAbort {
        /// Our key.
        own: PrKey,
        /// The key whose registrations are removed.
        victim: PrKey,
    },
    /// PR OUT, PREEMPT, type 5. Used on LIO, and on targets without PREEMPT AND ABORT.
    Preempt {
        /// Our key.
        own: PrKey,
        /// The key whose registrations are removed.
        victim: PrKey,
    },
}

impl PrCommand {
    /// True for PERSISTENT RESERVE OUT.
    pub const fn is_out(self) -> bool {
        use PrCommand::{Identify, ReadFullStatus, ReadKeys, ReadReservation, ReportCapabilities, TestUnitReady};
        !matches!(self, TestUnitReady | Identify | ReadKeys | ReadReservation | ReportCapabilities | ReadFullStatus)
    }
}

/// The fields of REPORT CAPABILITIES that are used here.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Capabilities {
    /// PTPL_C: registrations can persist through power loss.
    pub ptpl_capable: bool,
    /// PTPL_A: persistence through power loss is active.
    pub ptpl_active: bool,
    /// Type 5 is supported, or the target returns no type mask.
    pub write_exclusive_registrants_only: bool,
    /// Set for NVMe.
    pub slow_abort: Option<SlowAbort>,
}

/// Describes a disk on which PREEMPT AND ABORT removes the key at once, and then waits for the victim's commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SlowAbort {
    /// The longest time that an abort takes, or a command that waits behind one.
    pub within_ms: u32,
    /// No other abort is answered before this one has ended. Known of Linux's target only (`pr_sem` in
    /// drivers/nvme/target/pr.c).
    pub in_order: bool,
    /// The longest time for which the target keeps the commands of a host that is silent.
    pub silent_host_ms: u32,
}

impl SlowAbort {
    /// A target gives up a frozen host after at most twice its keep-alive time. 30 s is Linux's own timeout for I/O.
    pub fn new(keep_alive_s: u32, in_order: bool) -> SlowAbort {
        let within_ms = keep_alive_s.saturating_mul(3000).max(30_000);
        SlowAbort { within_ms, in_order, silent_host_ms: keep_alive_s.saturating_mul(2000) }
    }
}

/// The answer to a successful command.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum PrReply {
    /// GOOD status, no data.
    Good,
    /// The answer to `Identify`.
    Identity {
        /// The target is the Linux kernel's, LIO. It deviates from SPC-4 in ways that no command reveals.
        lio: bool,
    },
    /// READ KEYS.
    Keys {
        /// PRGENERATION.
        generation: u32,
        /// All registered keys, one per I_T nexus, in the target's order.
        keys: Vec<PrKey, KEYS_MAX>,
    },
    /// READ FULL STATUS.
    Registrants(Vec<Registrant, REGISTRANTS_MAX>),
    /// READ RESERVATION.
    Reservation {
        /// PRGENERATION.
        generation: u32,
        /// The holder's key and the reservation type; `None` if there is no reservation.
        held: Option<Held>,
    },
    /// REPORT CAPABILITIES.
    Capabilities(Capabilities),
}

/// A registration with its initiator port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Registrant {
    /// The key.
    pub key: PrKey,
    /// The initiator port that registered it.
    pub port: Port,
}

/// Identifies an initiator port: by its name on Fibre Channel and SAS, otherwise by a hash of its name. All sessions of
/// an iSCSI initiator are the same port here, because they belong to the same machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Port(pub u64);

impl Port {
    /// Hashes a name with FNV-1a. 64 bits are enough for 128 names that were not chosen to collide.
    fn named(name: &[u8]) -> Port {
        let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        Port(name.iter().fold(0xcbf2_9ce4_8422_2325, mix))
    }
}

/// A reservation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Held {
    /// The holder's key (0 for the all-registrants types).
    pub key: PrKey,
    /// Reservation type (SPC-4 table 50): 1, 3, 5, 6, 7 or 8. quorate uses `TYPE_WERO`.
    pub kind: u8,
}

/// Write Exclusive, Registrants Only.
pub const TYPE_WERO: u8 = 5;

/// True for the six persistent reservation types of SPC-4 (6.15.3.4).
pub const fn is_type(kind: u8) -> bool {
    matches!(kind, 1 | 3 | 5..=8)
}

/// Why a command failed, distinguished by how the caller must react.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PrError {
    /// RESERVATION CONFLICT: not registered, wrong key, or (PREEMPT) the victim's key is not registered.
    ReservationConflict,
    /// Sense key 6: the command was not executed; repeat it. 2Ah/03h..05h concern reservations.
    UnitAttention {
        /// Additional sense code.
        asc: u8,
        /// Its qualifier.
        ascq: u8,
    },
    /// Sense key 2: the logical unit is not ready. LIO (Linux 6.1) also returns this, with 08h/00h, for a RESERVE from
    /// an unregistered nexus, so read the keys before repeating a RESERVE.
    NotReady {
        /// Additional sense code.
        asc: u8,
        /// Its qualifier.
        ascq: u8,
    },
    /// Sense key 5: the target does not support the command or one of its fields.
    IllegalRequest {
        /// Additional sense code.
        asc: u8,
        /// Its qualifier.
        ascq: u8,
    },
    /// Sense key 5, LOGICAL UNIT NOT SUPPORTED (25h): the unit is currently not mapped to this initiator. It may
    /// return, for example after an array failover. This says nothing about the commands that the unit supports.
    NoUnit,
    /// BUSY or TASK SET FULL: not executed; retry later.
    Busy,
    /// The path or host adapter failed, or the command was aborted or timed out. **The command may or may not have been
    /// executed.**
    Transport,
    /// Not sent, because the deadline had passed before it could be issued.
    Stale,
    /// Not sent, because the disk belongs to a dm-multipath map whose paths the agent cannot manage.
    Multipath,
    /// More than `KEYS_MAX` keys.
    Overflow,
    /// Not registered, because another node of the cluster is registered under this machine's NVMe host identifier.
    SharedHostId,
    /// Not registered, because `fencing.evidence` is on and the initiator's name has capitals.
    Capitals,
    /// The answer cannot be decoded.
    Malformed,
    /// Any other status or sense key. According to SPC the command was not executed.
    Other {
        /// SCSI status byte.
        status: u8,
        /// Sense key.
        sense_key: u8,
    },
}

impl PrError {
    /// INSUFFICIENT REGISTRATION RESOURCES (SPC-4 annex F): the target has no room for another key.
    pub const NO_ROOM_TO_REGISTER: PrError = PrError::IllegalRequest { asc: 0x55, ascq: 0x04 };

    /// True if the command may have been executed despite the error. For a REGISTER, the registration state is then
    /// unknown.
    pub const fn outcome_unknown(self) -> bool {
        matches!(self, PrError::Transport | PrError::Other { .. } | PrError::Malformed)
    }

    /// True if the command should be retried soon.
    pub const fn is_passing(self) -> bool {
        matches!(
            self,
            PrError::UnitAttention { .. } | PrError::NotReady { .. } | PrError::NoUnit | PrError::Busy | PrError::Stale
        )
    }
}

/// The result of one command.
pub type PrOutcome = Result<PrReply, PrError>;

/// Probes whether the target supports PREEMPT AND ABORT. Sent before anything is registered.
///
/// The probe is a PREEMPT AND ABORT in which both keys are the one that this incarnation *will* register. No nexus has
/// that key yet. A target that supports the service action must answer RESERVATION CONFLICT, because the sender is not
/// registered with the key (SPC-4 5.13.11.2.6); others answer ILLEGAL REQUEST. Even a target that checks nothing could
/// only remove a key that nobody has. If an earlier boot left a registration of this nexus, it has another incarnation,
/// and the answer is the same.
///
/// It gives a wrong result for a target that checks the registration before the service action. Such a target passes,
/// and answers the first real fence with ILLEGAL REQUEST. Nothing is fenced then, and the caller must report that.
pub const fn abort_probe(own: PrKey) -> PrCommand {
    PrCommand::PreemptAbort { own, victim: own }
}

/// Evaluates the answer to `abort_probe`: `Some(true)` if supported, `Some(false)` if not, `None` if unknown: ask again
/// or refuse the disk. GOOD also means unknown: the target executed a command of an unregistered nexus, so its
/// reservations protect nothing.
pub const fn knows_abort(outcome: &PrOutcome) -> Option<bool> {
    match outcome {
        Err(PrError::ReservationConflict) => Some(true),
        Err(PrError::IllegalRequest { .. }) => Some(false),
        _ => None,
    }
}
