//! Persistent reservations through the kernel's ioctls (linux/pr.h). They are for disks that are neither SCSI nor NVMe,
//! and for dm-multipath, where the kernel sends a registration down every path.
//!
//! Two requests are refused, because the kernel does something else (Linux 6.1 to 7.3, drivers/md/dm.c and
//! drivers/nvme/host/pr.c). On a mapped device "preempt and abort" does not abort, since `dm_pr_preempt` drops the
//! flag. On NVMe a new key of 0 does not unregister, since `nvme_pr_register` sends "replace".
//!
//! The ioctls offer less than SG_IO: no capabilities, only the six SPC-4 types, and always APTPL. Reading keys and the
//! reservation needs Linux 6.19.

use std::fmt;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rustix::fs::OFlags;
use rustix::io::Errno;

use super::scan;
use crate::base::PrKey;
use crate::base::limits::KEYS_MAX;
use crate::drv::sys::{self, BlockPr};
use crate::scsi::nvme::command::TYPES;
use crate::scsi::target::Request;
use crate::scsi::{Held, PrCommand, PrError, PrReply};

/// `PR_FL_IGNORE_KEY`.
const IGNORE_KEY: u32 = 1;

/// Why a request failed.
#[derive(Debug)]
pub enum Refused {
    /// The disk refused it.
    Disk(PrError),
    /// The kernel or its driver for this disk does not support the request.
    Unsupported,
    /// Mapped device: the kernel would preempt without aborting.
    ForgetsAbort,
    /// NVMe: the kernel would register key 0 instead of unregistering.
    KeepsRegistration,
    /// Missing privileges.
    Permission,
    /// Anything else.
    Os(io::Error),
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refused::Disk(PrError::ReservationConflict) => f.write_str(
                "reservation conflict: this machine is not registered with that key, or the victim's key is not \
                 registered; `quorate pr keys` lists the registered keys",
            ),
            Refused::Disk(PrError::IllegalRequest { .. }) => {
                f.write_str("the disk does not support the command or one of its parameters")
            }
            Refused::Disk(error) => error.fmt(f),
            Refused::Unsupported => f.write_str(
                "the kernel does not support this request for this disk; use --backend sg for a SCSI disk (reading \
                 needs Linux 6.19)",
            ),
            Refused::ForgetsAbort => f.write_str(
                "on a mapped device the kernel would preempt without aborting, and writes of the victim could still \
                 complete; use --backend sg",
            ),
            Refused::KeepsRegistration => f.write_str(
                "the kernel's NVMe driver would register key 0 instead of unregistering; name the namespace itself, \
                 without --backend",
            ),
            Refused::Permission => f.write_str("permission denied; this needs root and CAP_SYS_ADMIN"),
            Refused::Os(error) => error.fmt(f),
        }
    }
}

impl From<io::Error> for Refused {
    fn from(error: io::Error) -> Refused {
        match Errno::from_io_error(&error) {
            // The errno of the block layer for a RESERVATION CONFLICT.
            Some(Errno::BADE) => Refused::Disk(PrError::ReservationConflict),
            Some(Errno::OPNOTSUPP | Errno::NOTTY | Errno::NOSYS) => Refused::Unsupported,
            Some(Errno::INVAL) => Refused::Disk(PrError::IllegalRequest { asc: 0, ascq: 0 }),
            Some(Errno::PERM | Errno::ACCESS) => Refused::Permission,
            _ => Refused::Os(error),
        }
    }
}

/// An open block device.
#[derive(Debug)]
pub struct PrDevice {
    file: File,
    made_of: MadeOf,
}

/// The kernel drivers that a device's ioctls go through.
#[derive(Debug, Clone, Copy, Default)]
struct MadeOf {
    /// Device mapper.
    mapped: bool,
    /// NVMe, directly or below a mapped device.
    nvme: bool,
}

impl MadeOf {
    /// The error for a request that the kernel would execute incorrectly.
    fn refuses(self, request: &Request) -> Option<Refused> {
        match request {
            Request::Preempt { abort: true, .. } if self.mapped => Some(Refused::ForgetsAbort),
            Request::Register { new: PrKey(0), .. } if self.nvme => Some(Refused::KeepsRegistration),
            _ => None,
        }
    }
}

impl PrDevice {
    /// Opens the device for reading: see `drv::disk::sg` for the reason. With CAP_SYS_ADMIN the ioctls work on a
    /// read-only descriptor.
    pub fn open(path: &Path) -> io::Result<PrDevice> {
        let flags = (OFlags::NONBLOCK | OFlags::CLOEXEC).bits() as i32;
        let file = OpenOptions::new().read(true).custom_flags(flags).open(path)?;
        let units = scan::units(path);
        let named = |start: &str| {
            units
                .iter()
                .any(|unit| unit.file_name().and_then(|name| name.to_str()).is_some_and(|name| name.starts_with(start)))
        };
        Ok(PrDevice { file, made_of: MadeOf { mapped: named("dm-"), nvme: named("nvme") } })
    }

    /// Executes one request. The timeout is that of the device's driver.
    pub fn ask(&self, request: &Request) -> Result<PrReply, Refused> {
        if matches!(request, Request::Pr(PrCommand::ReadKeys)) {
            return self.keys();
        }
        if let Some(refused) = self.made_of.refuses(request) {
            return Err(refused);
        }
        let Some((what, mut words)) = encode(request) else { return Err(Refused::Unsupported) };
        status(sys::block_pr(self.file.as_fd(), what, &mut words)?)?;
        Ok(if what == BlockPr::ReadReservation { reservation(words) } else { PrReply::Good })
    }

    fn keys(&self) -> Result<PrReply, Refused> {
        let mut room = [0; KEYS_MAX];
        let (result, generation, count) = sys::block_pr_keys(self.file.as_fd(), &mut room)?;
        status(result)?;
        let all = room.get(..count as usize).ok_or(Refused::Disk(PrError::Overflow))?;
        // Cannot overflow: bounded by the size of `room`.
        Ok(PrReply::Keys { generation, keys: all.iter().copied().map(PrKey).collect() })
    }
}

/// Decodes the driver's result, `enum pr_status`.
pub fn status(result: i32) -> Result<(), Refused> {
    match result {
        0 => Ok(()),
        0x18 => Err(Refused::Disk(PrError::ReservationConflict)),
        // PR_STS_RETRY_PATH_FAILURE, _PATH_FAST_FAILED and _PATH_FAILED: the request may have been executed.
        0x0e_0000 | 0x0f_0000 | 0x01_0000 => Err(Refused::Disk(PrError::Transport)),
        other => Err(Refused::Disk(PrError::Other { status: other as u8, sense_key: 0 })),
    }
}

/// Encodes a request for linux/pr.h: each structure has one or two keys and two 32-bit fields packed into one word, the
/// first in the low half.
pub fn encode(request: &Request) -> Option<(BlockPr, [u64; 3])> {
    let kind = |kind: u8| TYPES.iter().position(|&known| known == kind).map(|at| at as u64 + 1);
    let both = |low: u64, high: u32| low | u64::from(high) << 32;
    Some(match *request {
        // The kernel's drivers always ask for APTPL.
        Request::Pr(PrCommand::Register { key, .. }) => (BlockPr::Register, [0, key.0, IGNORE_KEY.into()]),
        Request::Register { existing, new, .. } => (BlockPr::Register, [existing.0, new.0, 0]),
        Request::Reserve { key, kind: wanted } => (BlockPr::Reserve, [key.0, both(kind(wanted)?, 0), 0]),
        Request::Release { key, kind: wanted } => (BlockPr::Release, [key.0, both(kind(wanted)?, 0), 0]),
        Request::Clear { key } => (BlockPr::Clear, [key.0, 0, 0]),
        // The drivers send `old_key` as the sender's key and `new_key` as the victim's, despite their names.
        Request::Preempt { own, victim, kind: wanted, abort } => {
            (if abort { BlockPr::PreemptAbort } else { BlockPr::Preempt }, [own.0, victim.0, both(kind(wanted)?, 0)])
        }
        Request::Pr(PrCommand::ReadReservation) => (BlockPr::ReadReservation, [0; 3]),
        Request::Pr(_) => return None,
    })
}

/// Decodes `struct pr_read_reservation`: key, generation, type (0 for none).
pub fn reservation([key, both, _]: [u64; 3]) -> PrReply {
    let kind = ((both >> 32) as usize).checked_sub(1).and_then(|at| TYPES.get(at));
    PrReply::Reservation { generation: both as u32, held: kind.map(|&kind| Held { key: PrKey(key), kind }) }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const OWN: PrKey = PrKey(0x0102_0304_0506_0708);
    const OTHER: PrKey = PrKey(0x1112_1314_1516_1718);

    /// Request numbers and bytes as printed by a C program with linux/pr.h.
    #[test]
    fn requests_match_linux_pr_h() {
        let bytes = |words: [u64; 3], count: usize| {
            words.iter().flat_map(|word| word.to_le_bytes()).take(count).collect::<Vec<_>>()
        };
        let own = OWN.0.to_le_bytes();
        let other = OTHER.0.to_le_bytes();
        for (request, number, want) in [
            (
                PrCommand::Register { key: OWN, aptpl: false }.into(),
                0x4018_70c8_u32,
                [[0; 8], own, [1, 0, 0, 0, 0, 0, 0, 0]].concat(),
            ),
            (Request::Register { existing: OTHER, new: OWN, aptpl: true }, 0x4018_70c8, [other, own, [0; 8]].concat()),
            (Request::Reserve { key: OWN, kind: 5 }, 0x4010_70c9, [own, [3, 0, 0, 0, 0, 0, 0, 0]].concat()),
            (Request::Release { key: OWN, kind: 8 }, 0x4010_70ca, [own, [6, 0, 0, 0, 0, 0, 0, 0]].concat()),
            (
                Request::Preempt { own: OWN, victim: OTHER, kind: 1, abort: false },
                0x4018_70cb,
                [own, other, [1, 0, 0, 0, 0, 0, 0, 0]].concat(),
            ),
            (
                Request::Preempt { own: OWN, victim: OTHER, kind: 6, abort: true },
                0x4018_70cc,
                [own, other, [4, 0, 0, 0, 0, 0, 0, 0]].concat(),
            ),
            (Request::Clear { key: OWN }, 0x4010_70cd, [own, [0; 8]].concat()),
            (PrCommand::ReadReservation.into(), 0x8010_70cf, vec![0; 16]),
        ] {
            let (what, words) = encode(&request).unwrap();
            assert_eq!(what.number(), number, "{request:?}");
            assert_eq!(bytes(words, (number >> 16 & 0xff) as usize), want, "{request:?}");
        }
        for unknown in [Request::Reserve { key: OWN, kind: 2 }, PrCommand::ReportCapabilities.into()] {
            assert_eq!(encode(&unknown), None);
        }
    }

    #[test]
    fn commands_that_the_kernel_would_change_are_refused() {
        let preempt = |abort| Request::Preempt { own: OWN, victim: OTHER, kind: 5, abort };
        let register = |new| Request::Register { existing: OWN, new, aptpl: false };
        let (dm, nvme) = (MadeOf { mapped: true, nvme: false }, MadeOf { mapped: false, nvme: true });
        assert_matches!(dm.refuses(&preempt(true)), Some(Refused::ForgetsAbort));
        assert_matches!(nvme.refuses(&register(PrKey(0))), Some(Refused::KeepsRegistration));
        for (device, request) in [
            (dm, preempt(false)),
            (dm, register(PrKey(0))),
            (nvme, preempt(true)),
            (nvme, register(OTHER)),
            (MadeOf::default(), preempt(true)),
            (MadeOf::default(), register(PrKey(0))),
        ] {
            assert!(device.refuses(&request).is_none(), "{device:?} {request:?}");
        }
    }

    #[test]
    fn the_reservation_of_the_kernel_is_parsed() {
        let held = |kind| Some(Held { key: OWN, kind });
        for (kind, want) in [(0, None), (1, held(1)), (2, held(3)), (3, held(5)), (6, held(8)), (7, None)] {
            let reply = reservation([OWN.0, 9 | kind << 32, 0]);
            assert_eq!(reply, PrReply::Reservation { generation: 9, held: want });
        }
    }

    #[test]
    fn errors_have_a_text() {
        let errno = |errno: Errno| Refused::from(io::Error::from(errno)).to_string();
        assert!(errno(Errno::BADE).starts_with("reservation conflict"));
        assert!(errno(Errno::OPNOTSUPP).contains("--backend sg"));
        assert_eq!(errno(Errno::NOTTY), errno(Errno::OPNOTSUPP));
        assert_eq!(errno(Errno::PERM), "permission denied; this needs root and CAP_SYS_ADMIN");
        assert!(errno(Errno::IO).contains("os error 5"));
        assert!(status(0).is_ok());
        assert_matches!(status(0x18), Err(Refused::Disk(PrError::ReservationConflict)));
        assert_matches!(status(0x01_0000), Err(Refused::Disk(PrError::Transport)));
        assert_matches!(status(2), Err(Refused::Disk(PrError::Other { status: 2, .. })));
    }
}
