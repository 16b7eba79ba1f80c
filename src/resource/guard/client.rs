//! Reaches the keeper. Its socket and its records are in a directory beside the agent's socket.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, RecvFlags, SocketAddrUnix, SocketFlags, SocketType};

use super::requests::{self, Request, Verdict};

/// The name of the socket.
pub(super) const SOCKET: &str = "keeper";
/// Longer than a round of the keeper.
const ROUND_WITHIN: Duration = Duration::from_secs(12);

/// The keeper's directory.
pub fn directory_of(agent_socket: &Path) -> PathBuf {
    agent_socket.with_added_extension("guards")
}

/// Binds or connects a new socket. The path of the directory may be too long for an address.
pub(super) fn with_address(
    directory: &Path,
    attach: impl FnOnce(&OwnedFd, &SocketAddrUnix) -> Result<(), Errno>,
) -> io::Result<OwnedFd> {
    let directory = File::open(directory)?;
    let address = SocketAddrUnix::new(format!("/proc/self/fd/{}/{SOCKET}", directory.as_raw_fd()))?;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
    attach(&socket, &address)?;
    Ok(socket)
}

/// Sends a request, and waits for the answer.
pub(super) fn ask(directory: &Path, request: Request, within: Option<Duration>) -> io::Result<(Verdict, OwnedFd)> {
    let socket = with_address(directory, |socket, address| rustix::net::connect(socket, address))?;
    set_socket_timeout(&socket, Timeout::Recv, within)?;
    requests::send(socket.as_fd(), &request)?;
    let verdict = requests::receive(socket.as_fd(), RecvFlags::empty())?.ok_or(Errno::TIMEDOUT)?;
    Ok((verdict, socket))
}

/// Rule X3: has the keeper guard the devices that have appeared, or miss those that have gone, and waits for that.
pub fn announce_devices(agent_socket: &Path) -> io::Result<()> {
    ask(&directory_of(agent_socket), Request::Look, Some(ROUND_WITHIN)).map(drop)
}

/// Rule X8: lets the caller claim whole disks until it drops the result. `None` if no keeper runs.
pub fn borrow_claims(agent_socket: &Path) -> Option<OwnedFd> {
    Some(ask(&directory_of(agent_socket), Request::LendClaims, Some(ROUND_WITHIN)).ok()?.1)
}
