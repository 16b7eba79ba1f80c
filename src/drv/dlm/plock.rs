//! The kernel's interface for POSIX locks on GFS2: it sends requests and expects answers.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::fs::OFlags;
use rustix::io::Errno;
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout};

use super::misc::open_device;
use crate::base::{NodeId, Plock, PlockRequest, PlockResult};
use crate::drv::file_error::FileError;

/// Kernel name of the device.
const DEVICE: &str = "dlm_plock";
/// The only major version of the interface. Minor versions are compatible.
const VERSION: u32 = 1;

/// `struct dlm_plock_info` of include/uapi/linux/dlm_plock.h: a request and its answer, in native byte order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub struct Info {
    /// Major, minor, patch.
    pub version: [u32; 3],
    /// `OP_LOCK`, `OP_UNLOCK`, `OP_GET`, `OP_CANCEL`.
    pub optype: u8,
    /// 1 for a write lock.
    pub ex: u8,
    /// 1 to block until the lock is granted (F_SETLKW).
    pub wait: u8,
    /// `FL_CLOSE`.
    pub flags: u8,
    /// The process.
    pub pid: u32,
    /// Answer to `OP_GET`: the node that holds the conflicting lock.
    pub nodeid: i32,
    /// Answer: 0 or a negative errno. For `OP_GET` 1 means that there is a conflicting lock.
    pub rv: i32,
    /// The lockspace, as `LockspaceName::id`.
    pub fsid: u32,
    /// Inode number.
    pub number: u64,
    /// First byte.
    pub start: u64,
    /// Last byte; i64::MAX means to the end of the file.
    pub end: u64,
    /// The lock owner on its node.
    pub owner: u64,
}

const _: () = assert!(size_of::<Info>() == 64);
const _: () = assert!(core::mem::offset_of!(Info, pid) == 16);
const _: () = assert!(core::mem::offset_of!(Info, number) == 32);

/// Acquire a lock.
pub const OP_LOCK: u8 = 1;
/// Release a lock.
pub const OP_UNLOCK: u8 = 2;
/// Report a conflicting lock.
pub const OP_GET: u8 = 3;
/// Cancel a blocking request.
pub const OP_CANCEL: u8 = 4;
/// The file was closed. The kernel does not wait for an answer.
pub const FL_CLOSE: u8 = 1;

impl Info {
    /// True if the kernel waits for an answer.
    pub fn wants_answer(&self) -> bool {
        self.flags & FL_CLOSE == 0
    }

    /// The request in the types of `cluster::plocks`. `node` is this one.
    pub fn request(&self, node: NodeId) -> (PlockRequest, Plock) {
        let request = match self.optype {
            OP_LOCK => PlockRequest::Lock { waits: self.wait != 0 },
            OP_UNLOCK if self.wants_answer() => PlockRequest::Unlock,
            OP_UNLOCK => PlockRequest::Close,
            OP_GET => PlockRequest::Get,
            OP_CANCEL => PlockRequest::Cancel,
            other => PlockRequest::Other(other),
        };
        let Info { fsid: lockspace, number: inode, owner, pid, start, end, .. } = *self;
        (request, Plock { lockspace, inode, node, owner, pid, exclusive: self.ex != 0, start, end })
    }

    /// The answer to a request: the request's fields with the result (`dev_write`, `dlm_posix_get` in fs/dlm/plock.c).
    pub fn answer_to(request: PlockRequest, lock: &Plock, result: PlockResult) -> Info {
        let Plock { lockspace: fsid, inode: number, owner, pid, exclusive, start, end, .. } = *lock;
        let (optype, wait) = match request {
            PlockRequest::Lock { waits } => (OP_LOCK, u8::from(waits)),
            PlockRequest::Unlock | PlockRequest::Close => (OP_UNLOCK, 0),
            PlockRequest::Get => (OP_GET, 0),
            PlockRequest::Cancel => (OP_CANCEL, 0),
            PlockRequest::Other(other) => (other, 0),
        };
        let ex = u8::from(exclusive);
        let info = Info {
            version: [VERSION, 0, 0],
            optype,
            ex,
            wait,
            flags: 0,
            pid,
            nodeid: 0,
            rv: 0,
            fsid,
            number,
            start,
            end,
            owner,
        };
        match result {
            _ if matches!(request, PlockRequest::Other(_)) => Info { rv: -Errno::NOSYS.raw_os_error(), ..info },
            PlockResult::Done => info,
            PlockResult::Busy if wait != 0 => Info { rv: -Errno::INTR.raw_os_error(), ..info },
            PlockResult::Busy => Info { rv: -Errno::AGAIN.raw_os_error(), ..info },
            PlockResult::NoRoom | PlockResult::Queued => Info { rv: -Errno::NOLCK.raw_os_error(), ..info },
            PlockResult::Deadlock => Info { rv: -Errno::DEADLK.raw_os_error(), ..info },
            PlockResult::Free => Info { rv: -Errno::NOENT.raw_os_error(), ..info },
            // Keep the request's file and owner: the kernel uses them to match the answer to the request.
            PlockResult::Conflict(lock) => Info {
                rv: 1,
                nodeid: i32::from(lock.node.get()),
                pid: lock.pid,
                ex: u8::from(lock.exclusive),
                start: lock.start,
                end: lock.end,
                ..info
            },
        }
    }
}

/// True if this kernel cancels an interrupted request explicitly, as Linux 6.6 and later do. Older kernels unlock with
/// `FL_CLOSE`.
pub fn kernel_cancels() -> bool {
    let name = rustix::system::uname();
    let release = name.release().to_string_lossy();
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map_while(|number| number.parse::<u32>().ok());
    (numbers.next(), numbers.next()) >= (Some(6), Some(6))
}

/// The channel for the kernel's requests.
pub struct Device {
    device: OwnedFd,
}

impl Device {
    /// Opens the device, and creates its node if necessary.
    pub fn open() -> Result<Device, FileError> {
        open_device(DEVICE, OFlags::RDWR | OFlags::NONBLOCK).map(|device| Device { device })
    }

    /// The next request; `None` if there is none now.
    pub fn take(&self) -> io::Result<Option<Info>> {
        let mut info = Info::new_zeroed();
        match rustix::io::read(&self.device, info.as_mut_bytes()) {
            Ok(length) if length == size_of::<Info>() && info.version[0] == VERSION => Ok(Some(info)),
            Ok(_) => Err(io::Error::new(io::ErrorKind::InvalidData, "unsupported version of a POSIX lock request")),
            Err(Errno::AGAIN | Errno::INTR) => Ok(None),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Sends an answer. Never blocks.
    pub fn answer(&self, info: &Info) -> io::Result<()> {
        rustix::io::write(&self.device, info.as_bytes()).map(|_| ()).map_err(io::Error::from)
    }
}

impl AsFd for Device {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.device.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One end of a socket pair can stand in for the device.
    impl From<OwnedFd> for Device {
        fn from(device: OwnedFd) -> Device {
            Device { device }
        }
    }

    const NODE: NodeId = NodeId::new(1).unwrap();

    #[test]
    fn requests_match_linux_dlm_plock_h() {
        let mut bytes = [0u8; 64];
        for (at, value) in [(0, 1u32), (4, 2), (16, 4711), (20, 3), (24, -11i32 as u32), (28, 0x6417_9744)] {
            bytes[at..at + 4].copy_from_slice(&value.to_ne_bytes());
        }
        bytes[12..16].copy_from_slice(&[OP_LOCK, 1, 1, FL_CLOSE]);
        for (at, value) in [(32, 66), (40, 10), (48, i64::MAX as u64), (56, 0xffff_8880_0000_0000)] {
            bytes[at..at + 8].copy_from_slice(&value.to_ne_bytes());
        }
        let info = Info::read_from_bytes(&bytes).unwrap();
        let want = Info {
            version: [1, 2, 0],
            optype: OP_LOCK,
            ex: 1,
            wait: 1,
            flags: FL_CLOSE,
            pid: 4711,
            nodeid: 3,
            rv: -11,
            fsid: 0x6417_9744,
            number: 66,
            start: 10,
            end: i64::MAX as u64,
            owner: 0xffff_8880_0000_0000,
        };
        assert_eq!(info, want);
        assert!(!info.wants_answer());
        assert_eq!(info.as_bytes(), bytes);
    }

    #[test]
    fn answers_are_matched_by_their_request() {
        let asked = Info {
            version: [1, 2, 0],
            optype: OP_LOCK,
            ex: 1,
            wait: 1,
            flags: 0,
            pid: 4711,
            nodeid: 0,
            rv: 0,
            fsid: 0x6417_9744,
            number: 66,
            start: 10,
            end: 19,
            owner: 7,
        };
        let (request, lock) = asked.request(NODE);
        assert_eq!(request, PlockRequest::Lock { waits: true });
        assert_eq!(Info::answer_to(request, &lock, PlockResult::Done), Info { version: [1, 0, 0], ..asked });
        assert_eq!(Info::answer_to(request, &lock, PlockResult::Busy).rv, -4);
        assert_eq!(Info::answer_to(PlockRequest::Lock { waits: false }, &lock, PlockResult::Busy).rv, -11);
        assert_eq!(Info::answer_to(request, &lock, PlockResult::NoRoom).rv, -37);
        assert_eq!(Info::answer_to(request, &lock, PlockResult::Deadlock).rv, -35);
        let (get, lock) = Info { optype: OP_GET, wait: 0, ..asked }.request(NODE);
        assert_eq!(Info::answer_to(get, &lock, PlockResult::Free).rv, -2);
        let theirs =
            Plock { node: NodeId::new(3).unwrap(), owner: 8, pid: 12, exclusive: false, start: 15, end: 99, ..lock };
        let reported = Info::answer_to(get, &lock, PlockResult::Conflict(theirs));
        assert_eq!(
            (reported.rv, reported.nodeid, reported.pid, reported.ex, reported.start, reported.end),
            (1, 3, 12, 0, 15, 99)
        );
        assert_eq!((reported.owner, reported.number), (7, 66));
        let (cancel, lock) = Info { optype: 4, wait: 0, ..asked }.request(NODE);
        let answer = |request, result| Info::answer_to(request, &lock, result);
        let reported = [PlockResult::Done, PlockResult::Free].map(|result| answer(cancel, result));
        assert_eq!(reported.map(|info| (info.optype, info.wait, info.rv)), [(4, 0, 0), (4, 0, -2)]);
        let (other, _) = Info { optype: 5, ..asked }.request(NODE);
        assert_eq!((answer(other, PlockResult::NoRoom).optype, answer(other, PlockResult::NoRoom).rv), (5, -38));
        let close = Info { optype: OP_UNLOCK, flags: FL_CLOSE, ..asked };
        assert_eq!(close.request(NODE).0, PlockRequest::Close);
    }
}
