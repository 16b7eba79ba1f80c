//! Connects clients on this machine to a server in the nodes' network, without privileges.
//!
//! A QEMU without a machine joins its user-mode TCP/IP stack to a port of the switch. That stack's ARP cache never
//! expires, so clients follow an address to another node only if that node announces it.

use std::net::{SocketAddr, SocketAddrV4, TcpListener};
use std::process::Command;

use anyhow::Result;
use xtask::paths::RunDir;
use xtask::process::Process;

use super::switch;

/// The gateway's port of the switch, and the last byte of its address.
pub const PORT: u8 = 100;

/// A forwarded TCP port. Dropping it ends the forwarding.
pub struct Gateway {
    /// The address on this machine that leads to the server.
    pub entrance: SocketAddr,
    _qemu: Process,
}

impl Gateway {
    /// Starts forwarding to a server in 10.0.0.0/24.
    pub fn start(run: &RunDir, server: SocketAddrV4) -> Result<Self> {
        let entrance = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        // By default the stack would answer for the addresses of nodes 2 and 3.
        let stack = format!(
            "user,id=stack,restrict=on,ipv4=on,ipv6=off,net=10.0.0.0/24,host=10.0.0.{PORT},dns=10.0.0.101,\
             hostfwd=tcp:{entrance}-{server}"
        );
        let mut qemu = Command::new("qemu-system-x86_64");
        qemu.args(["-nodefaults", "-no-user-config", "-display", "none", "-machine", "none"]);
        qemu.args(["-netdev", &stack, "-netdev", "hubport,id=outer,hubid=0,netdev=stack"]);
        qemu.args(["-netdev", &switch::backend(run, PORT), "-netdev", "hubport,id=inner,hubid=0,netdev=wire"]);
        Ok(Self { entrance, _qemu: Process::start("gateway", &qemu, &run.file("gateway.qemu"))? })
    }
}

/// Recognises the SYNs that the gateway repeats, so that the switch can drop them.
///
/// The gateway tries a connection for over a minute, even if its client has gone. After an outage a server would be
/// left with dozens of silent connections, and Apache waits ten seconds for those when it stops.
#[derive(Default)]
pub struct Syns {
    /// The gateway's initial sequence numbers increase with each connection.
    newest: Option<u32>,
}

impl Syns {
    /// Whether this frame of the gateway is a SYN, but not that of a new connection.
    pub fn is_stale(&mut self, frame: &[u8]) -> bool {
        // IPv4 without options, TCP, and no flag but SYN.
        if frame.len() < 54 || frame[12..15] != [0x08, 0x00, 0x45] || frame[23] != 6 || frame[47] != 0x02 {
            return false;
        }
        let sequence = u32::from_be_bytes([frame[38], frame[39], frame[40], frame[41]]);
        let stale = self.newest.is_some_and(|newest| sequence.wrapping_sub(newest) as i32 <= 0);
        if !stale {
            self.newest = Some(sequence);
        }
        stale
    }
}
