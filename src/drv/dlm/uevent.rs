//! Receives kernel uevents: a lockspace that is waiting to join or leave, and a GFS2 that withdraws or has recovered a
//! journal.
//!
//! Uevents can be lost. The kernel does not wait for readers, and drops what does not fit the socket buffer.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::io::Errno;
use rustix::net::netlink::{KOBJECT_UEVENT, SocketAddrNetlink};
use rustix::net::sockopt::{set_socket_recv_buffer_size, set_socket_recv_buffer_size_force};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, bind, recvfrom, socket_with};

use crate::base::LockspaceName;

/// The kernel's multicast group; group 2 is udev's.
const GROUP: u32 = 1;
/// Receive buffer for about 1000 events. A machine sends one per device when it starts or scans a bus.
const RECEIVE_BYTES: usize = 1 << 20;
/// Largest event in bytes: UEVENT_BUFFER_SIZE of linux/kobject.h, and a path.
const EVENT_BYTES_MAX: usize = 8192;

/// A relevant event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Uevent {
    /// A lockspace is waiting to join.
    Online(LockspaceName),
    /// A lockspace is waiting to leave.
    Offline {
        /// The lockspace.
        name: LockspaceName,
        /// Treat it as if this node had failed (RELEASE_RECOVER=1 of newer kernels). A withdrawn GFS2 has left a
        /// journal that nobody has replayed.
        failed: bool,
    },
    /// A GFS2 is withdrawing and waits for an acknowledgement.
    Withdraws,
    /// A GFS2 has recovered the journal with this number.
    Recovered(LockspaceName, u16),
    /// A block device is gone.
    DiskRemoved,
    /// Events were lost.
    Lost,
}

/// A socket that receives uevents.
pub struct Uevents {
    socket: OwnedFd,
}

impl Uevents {
    /// Starts receiving.
    pub fn open() -> io::Result<Uevents> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = socket_with(AddressFamily::NETLINK, SocketType::DGRAM, flags, Some(KOBJECT_UEVENT))?;
        // Exceeding the system-wide limit requires CAP_NET_ADMIN. A smaller buffer only loses more events, which is
        // detected.
        if set_socket_recv_buffer_size_force(&socket, RECEIVE_BYTES).is_err() {
            let _ = set_socket_recv_buffer_size(&socket, RECEIVE_BYTES);
        }
        bind(&socket, &SocketAddrNetlink::new(0, GROUP))?;
        Ok(Uevents { socket })
    }

    /// The next relevant event; `None` if there is none now.
    pub fn next(&self) -> Option<Uevent> {
        let mut buffer = [0; EVENT_BYTES_MAX];
        loop {
            match recvfrom(&self.socket, &mut buffer, RecvFlags::empty()) {
                Ok((length, _, from)) => {
                    let from = from.and_then(|from| SocketAddrNetlink::try_from(from).ok());
                    // Port 0 is the kernel. Other processes can send to this group too.
                    if from.is_some_and(|from| from.pid() == 0)
                        && let Some(event) = buffer.get(..length).and_then(parse)
                    {
                        return Some(event);
                    }
                }
                Err(Errno::INTR) => {}
                Err(Errno::NOBUFS) => return Some(Uevent::Lost),
                Err(_) => return None,
            }
        }
    }
}

impl AsFd for Uevents {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// Parses an event: `action@path`, then `NAME=value`, each with a final NUL (lib/kobject_uevent.c). `None` if invalid
/// or irrelevant.
pub fn parse(event: &[u8]) -> Option<Uevent> {
    let mut parts = event.split(|&byte| byte == 0);
    // The header only repeats values that follow.
    parts.next().filter(|head| head.contains(&b'@'))?;
    let (mut action, mut subsystem, mut place, mut recover) = (None, None, None, None);
    let (mut journal, mut recovered) = (None, false);
    for part in parts {
        let Some((name, value)) = core::str::from_utf8(part).ok().and_then(|part| part.split_once('=')) else {
            continue;
        };
        match name {
            "ACTION" => action = Some(value),
            "SUBSYSTEM" => subsystem = Some(value),
            "DEVPATH" => place = Some(value),
            "RELEASE_RECOVER" => recover = Some(value),
            "JID" => journal = value.parse().ok(),
            // A node also reports "Failed" when another one is already recovering the journal.
            "RECOVERY" => recovered = value == "Done",
            _ => {}
        }
    }
    let object = place?.rsplit('/').next()?;
    match (subsystem?, action?) {
        // The object name is the lockspace name, except that it cannot contain slashes.
        ("dlm", "online") => LockspaceName::new(object).map(Uevent::Online),
        ("dlm", "offline") => {
            LockspaceName::new(object).map(|name| Uevent::Offline { name, failed: recover == Some("1") })
        }
        ("block", "remove") => Some(Uevent::DiskRemoved),
        ("gfs2", "offline") => Some(Uevent::Withdraws),
        ("gfs2", "change") if recovered => {
            Some(Uevent::Recovered(LockspaceName::new(object.split_once(':')?.1)?, journal?))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn event(parts: &[&str]) -> Vec<u8> {
        parts.iter().flat_map(|part| part.bytes().chain([0])).collect()
    }

    fn storage() -> LockspaceName {
        LockspaceName::new("storage").unwrap()
    }

    const ONLINE: [&str; 6] = [
        "online@/kernel/dlm/storage",
        "ACTION=online",
        "DEVPATH=/kernel/dlm/storage",
        "SUBSYSTEM=dlm",
        "LOCKSPACE=storage",
        "SEQNUM=1423",
    ];

    #[test]
    fn uevents_of_a_lockspace_are_parsed() {
        assert_eq!(parse(&event(&ONLINE)), Some(Uevent::Online(storage())));
        let offline = |more: &[&str]| {
            let head =
                ["offline@/kernel/dlm/storage", "ACTION=offline", "DEVPATH=/kernel/dlm/storage", "SUBSYSTEM=dlm"];
            parse(&event(&[&head[..], more, &["LOCKSPACE=storage", "SEQNUM=1424"]].concat()))
        };
        assert_eq!(offline(&[]), Some(Uevent::Offline { name: storage(), failed: false }));
        assert_eq!(offline(&["RELEASE_RECOVER=0"]), Some(Uevent::Offline { name: storage(), failed: false }));
        assert_eq!(offline(&["RELEASE_RECOVER=1"]), Some(Uevent::Offline { name: storage(), failed: true }));
    }

    #[test]
    fn the_uevent_of_a_withdrawn_gfs2_is_parsed() {
        let withdraws = event(&[
            "offline@/fs/gfs2/vault:storage",
            "ACTION=offline",
            "DEVPATH=/fs/gfs2/vault:storage",
            "SUBSYSTEM=gfs2",
            "LOCKTABLE=vault:storage",
            "LOCKPROTO=lock_dlm",
            "JOURNALID=0",
            "UUID=6a5a1f1e-3c9e-4b8c-9a94-d3bd1cfa6ac0",
            "SEQNUM=1500",
        ]);
        assert_eq!(parse(&withdraws), Some(Uevent::Withdraws));
    }

    #[test]
    fn only_a_completed_recovery_of_a_journal_is_reported() {
        let recovery = |result| {
            let place = "DEVPATH=/fs/gfs2/vault:storage";
            parse(&event(&["change@/fs", "ACTION=change", place, "SUBSYSTEM=gfs2", "JID=2", result, "JOURNALID=0"]))
        };
        assert_eq!(recovery("RECOVERY=Done"), Some(Uevent::Recovered(storage(), 2)));
        assert_eq!(recovery("RECOVERY=Failed"), None);
    }

    #[test]
    fn other_events_and_garbage_are_ignored() {
        let mut added = ONLINE;
        added[1] = "ACTION=add";
        assert_eq!(parse(&event(&added)), None);
        let mut elsewhere = ONLINE;
        elsewhere[3] = "SUBSYSTEM=block";
        assert_eq!(parse(&event(&elsewhere)), None);
        let mut unfit = ONLINE;
        unfit[2] = "DEVPATH=/kernel/dlm/a name";
        assert_eq!(parse(&event(&unfit)), None);
        assert_eq!(parse(b""), None);
        assert_eq!(
            parse(b"libudev\0\xfe\xed\xca\xfe\0ACTION=online\0SUBSYSTEM=dlm\0DEVPATH=/kernel/dlm/storage\0"),
            None
        );
        assert_eq!(parse(&[0xff; 64]), None);
        let whole = event(&ONLINE);
        for length in 0..whole.len() {
            // A truncated event may lose its last number, but must never become another event.
            assert_matches!(parse(&whole[..length]), None | Some(Uevent::Online(_)), "cut to {length}");
        }
    }

    #[test]
    fn uevents_from_processes_are_ignored() {
        let Ok(hearer) = Uevents::open() else { return };
        let speaker =
            socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::empty(), Some(KOBJECT_UEVENT));
        let flags = rustix::net::SendFlags::empty();
        let port = rustix::net::getsockname(&hearer.socket).unwrap();
        let _ = rustix::net::sendto(speaker.unwrap(), &event(&ONLINE), flags, &port);
        assert_ne!(hearer.next(), Some(Uevent::Online(storage())));
    }
}
