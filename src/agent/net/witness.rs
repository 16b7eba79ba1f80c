//! Passes the calls of `quorate cluster test` to this node's witness, which is a process of its own.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::process::Stdio;

use rustix::io::Errno;
use rustix::net::{AddressFamily, SendFlags, SocketFlags, SocketType, send, socketpair};

use crate::agent::workload::gate;
use crate::base::Key;
use crate::drv::net::udp::Socket;
use crate::drv::os::process;
use crate::trial::call::{self, Call, Datagram};

/// A witness that ends at once is not started again for this long.
const RESTART_MS: u64 = 2_000;

/// The way to the witness, if one has been started.
#[derive(Default)]
pub struct Witness {
    input: Option<OwnedFd>,
    start_after_ms: u64,
}

impl Witness {
    /// Takes a datagram if it is a call under this cluster secret. The witness reports through `socket`.
    pub fn take(&mut self, datagram: &[u8], secret: &Key, socket: &Socket, now_ms: u64) -> bool {
        if Call::verified(&Key::new(&call::key_from(secret)), datagram).is_none() {
            return false;
        }
        if !self.pass(datagram) && now_ms >= self.start_after_ms {
            self.start_after_ms = now_ms + RESTART_MS;
            self.input = start(socket).inspect_err(|why| log::warn!("cannot take part in the test: {why}")).ok();
            self.pass(datagram);
        }
        true
    }

    /// False if no witness runs. One that is behind misses the call, and gets the next.
    fn pass(&self, call: &[u8]) -> bool {
        let sent = self.input.as_ref().map(|input| send(input, call, SendFlags::DONTWAIT | SendFlags::NOSIGNAL));
        matches!(sent, Some(Ok(_) | Err(Errno::AGAIN)))
    }
}

/// The loop reaps it like an orphan.
fn start(socket: &Socket) -> io::Result<OwnedFd> {
    let (ours, theirs) = socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
    let mut command = gate::this_binary("child");
    command.arg("witness").stdin(theirs).stdout(socket.as_fd().try_clone_to_owned()?).stderr(Stdio::null());
    process::spawn_with_priority(&mut command)?;
    Ok(ours)
}
