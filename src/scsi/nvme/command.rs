//! The four reservation commands of NVMe and their status (Base Specification 2.0, 7.2 to 7.5 and 3.3.3.2.1).

use heapless::Vec;

use crate::base::PrKey;
use crate::scsi::PrError;

/// The reservation types of SPC-4 in the order of NVMe and of linux/pr.h, which number them from 1.
pub const TYPES: [u8; 6] = [1, 3, 5, 6, 7, 8];

/// The operation codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Opcode {
    /// Registers, unregisters or replaces a key.
    Register = 0x0d,
    /// Lists the registrants and the reservation.
    Report = 0x0e,
    /// Reserves or preempts.
    Acquire = 0x11,
    /// Releases or clears.
    Release = 0x15,
}

/// One command to a namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Command {
    /// The operation.
    pub opcode: Opcode,
    /// Command dword 10: action and type, or the length of a report.
    pub cdw10: u32,
    /// Command dword 11: the format of a report.
    pub cdw11: u32,
    /// The sender's key, and the new one or the victim's.
    keys: [PrKey; 2],
}

impl Command {
    /// REGISTER as in SCSI, where 0 stands for no key. In NVMe 0 is a key like any other: a host that replaces its key
    /// by 0 stays registered.
    pub fn register(existing: PrKey, new: PrKey, persist: bool) -> Command {
        let is_first = existing.0 == 0 && new.0 != 0;
        if is_first {
            Command::registration(0, [existing, new], persist)
        } else {
            Command::replace(existing, new, persist)
        }
    }

    /// Replaces this host's key, or removes it if `new` is 0. A conflict if the key is not `existing`.
    pub fn replace(existing: PrKey, new: PrKey, persist: bool) -> Command {
        Command::registration(if new.0 == 0 { 1 } else { 2 }, [existing, new], persist)
    }

    /// Takes a reservation. `kind` is a type of SPC-4, here and below.
    pub fn reserve(key: PrKey, kind: u8) -> Command {
        Command::typed(Opcode::Acquire, 0, kind, [key, PrKey(0)])
    }

    /// Removes the victim's registrations. With `abort` the command ends only after the victim's commands have.
    pub fn preempt(own: PrKey, victim: PrKey, kind: u8, abort: bool) -> Command {
        Command::typed(Opcode::Acquire, if abort { 2 } else { 1 }, kind, [own, victim])
    }

    /// Gives up the reservation.
    pub fn release(key: PrKey, kind: u8) -> Command {
        Command::typed(Opcode::Release, 0, kind, [key, PrKey(0)])
    }

    /// Removes the reservation and all registrations.
    pub fn clear(key: PrKey) -> Command {
        Command::typed(Opcode::Release, 1, 0, [key, PrKey(0)])
    }

    /// Reads up to `bytes` bytes of the report, a multiple of 4. `extended`: with host identifiers of 128 bits.
    pub fn report(bytes: usize, extended: bool) -> Command {
        Command { opcode: Opcode::Report, cdw10: bytes as u32 / 4 - 1, cdw11: extended.into(), keys: [PrKey(0); 2] }
    }

    /// The data sent with the command.
    pub fn data(&self) -> Vec<u8, 16> {
        let keys = match self.opcode {
            Opcode::Report => 0,
            Opcode::Release => 1,
            Opcode::Register | Opcode::Acquire => 2,
        };
        self.keys[..keys].iter().flat_map(|key| key.0.to_le_bytes()).collect()
    }

    fn registration(action: u32, keys: [PrKey; 2], persist: bool) -> Command {
        // CPTPL: 11b turns persistence through power loss on, 00b leaves it as it is.
        let cptpl = if persist { 0b11 << 30 } else { 0 };
        Command { opcode: Opcode::Register, cdw10: cptpl | action, cdw11: 0, keys }
    }

    fn typed(opcode: Opcode, action: u32, kind: u8, keys: [PrKey; 2]) -> Command {
        Command { opcode, cdw10: u32::from(type_number(kind)) << 8 | action, cdw11: 0, keys }
    }
}

/// NVMe's number for a reservation type of SPC-4; 0 if there is no such type.
pub fn type_number(kind: u8) -> u8 {
    TYPES.iter().position(|&known| known == kind).map_or(0, |at| at as u8 + 1)
}

/// The reservation type of SPC-4 for a number of NVMe.
pub fn type_of(number: u8) -> Option<u8> {
    TYPES.get(usize::from(number).checked_sub(1)?).copied()
}

/// Status code type and status code of a completed command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Status(u16);

impl Status {
    /// Successful Completion.
    pub const SUCCESS: Status = Status(0x00);
    /// Invalid Field in Command.
    pub const INVALID_FIELD: Status = Status(0x02);
    /// Host Identifier Inconsistent Format.
    pub const HOST_ID_FORMAT: Status = Status(0x18);
    /// Reservation Conflict.
    pub const CONFLICT: Status = Status(0x83);
    /// Invalid Namespace or Format.
    pub const INVALID_NAMESPACE: Status = Status(0x0b);
    const INVALID_OPCODE: Status = Status(0x01);
    const NOT_READY: Status = Status(0x82);

    /// Takes the status field as Linux returns it, and drops the advice about retries.
    pub const fn new(field: u16) -> Status {
        Status(field & 0x7ff)
    }

    /// The equivalent of SCSI. After any status that is not named here the command may have been executed.
    pub const fn result(self) -> Result<(), PrError> {
        match self {
            Status::SUCCESS => Ok(()),
            Status::CONFLICT => Err(PrError::ReservationConflict),
            Status::INVALID_OPCODE => Err(PrError::IllegalRequest { asc: 0x20, ascq: 0 }),
            Status::INVALID_FIELD => Err(PrError::IllegalRequest { asc: 0x24, ascq: 0 }),
            Status::INVALID_NAMESPACE => Err(PrError::NoUnit),
            Status::NOT_READY => Err(PrError::NotReady { asc: 0x04, ascq: 0 }),
            _ => Err(PrError::Transport),
        }
    }
}
