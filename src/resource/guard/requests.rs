//! What operations and commands ask of the keeper, and its answers. Each request has a connection of its own.

use std::fmt::Arguments;
use std::io;
use std::os::fd::BorrowedFd;

use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::base::ServiceId;
use crate::resource::task::DeviceId;

/// A request to the keeper.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Raise or verify the guards of the resource at this position.
    Verify(ServiceId, u8),
    /// Lift the guards of a service, for the start of the resource at this position.
    Release(ServiceId, u8),
    /// Raise the guards of a service that this node has used.
    Restore {
        /// The service.
        service: ServiceId,
        /// Raise none while a program has a device open for writing.
        spares_writers: bool,
    },
    /// Raise the guards of the resources from this position on. The earlier resources stay active.
    RestoreRest(ServiceId, u8),
    /// Does the keeper hold the claim on this device?
    HasClaim(DeviceId),
    /// Has the keeper refused to release this service, because another one has its devices? The resource at this
    /// position is not concerned if it was started before that.
    WasRefused(ServiceId, u8),
    /// A device has appeared, or has gone.
    Look,
    /// Drop all claims for as long as this connection lasts. The flags stay.
    LendClaims,
}

/// The answer to a request. The texts are lines for the event log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// Done, or yes.
    Done,
    /// Something else has claimed a device.
    Held(String),
    /// A program has a device open for writing.
    Written(String),
    /// Such a program was killed, and may not have ended yet.
    Killed(String),
    /// Another service has the same sectors.
    Overlaps(String),
    /// A system call has failed with this errno.
    Failed(u8, String),
}

impl Verdict {
    pub(super) fn failed(error: &io::Error, what: Arguments<'_>) -> Verdict {
        Verdict::Failed(error.raw_os_error().unwrap_or(libc::EIO) as u8, format!("cannot {what}: {error}"))
    }
}

/// Sends a message without blocking.
pub fn send(socket: BorrowedFd<'_>, message: &impl Serialize) -> Result<(), Errno> {
    let mut bytes = Vec::new();
    postcard::to_extend(message, &mut bytes).map_err(|_| Errno::MSGSIZE)?;
    rustix::net::send(socket, &bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL).map(drop)
}

/// Receives a message of any length; `None` if there is none yet. An error means that the other process is gone.
pub fn receive<T: DeserializeOwned>(socket: BorrowedFd<'_>, flags: RecvFlags) -> Result<Option<T>, Errno> {
    let length = match rustix::net::recv(socket, &mut [0; 0], flags | RecvFlags::PEEK | RecvFlags::TRUNC) {
        Ok((_, 0)) => return Err(Errno::PIPE),
        Ok((_, length)) => length,
        Err(Errno::AGAIN | Errno::INTR) => return Ok(None),
        Err(errno) => return Err(errno),
    };
    let mut bytes = vec![0; length];
    rustix::net::recv(socket, &mut bytes[..], flags)?;
    postcard::from_bytes(&bytes).map(Some).map_err(|_| Errno::PIPE)
}
