//! Connects clients on this machine to a server in the nodes' network, without privileges.
//!
//! A QEMU without a machine joins its user-mode TCP/IP stack to a port of the switch. That stack's ARP cache never
//! expires, so clients follow an address to another node only if that node announces it.

use std::net::{SocketAddr, SocketAddrV4, TcpListener};
use std::process::Command;

use anyhow::Result;
use xtask::paths::RunDir;
use xtask::process::Process;

use super::switch::{self, GATEWAY_PORT};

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
            "user,id=stack,restrict=on,ipv4=on,ipv6=off,net=10.0.0.0/24,host=10.0.0.{GATEWAY_PORT},dns=10.0.0.101,\
             hostfwd=tcp:{entrance}-{server}"
        );
        let mut qemu = Command::new("qemu-system-x86_64");
        qemu.args(["-nodefaults", "-no-user-config", "-display", "none", "-machine", "none"]);
        qemu.args(["-netdev", &stack, "-netdev", "hubport,id=outer,hubid=0,netdev=stack"]);
        qemu.args(["-netdev", &switch::backend(run, GATEWAY_PORT), "-netdev", "hubport,id=inner,hubid=0,netdev=wire"]);
        Ok(Self { entrance, _qemu: Process::start("gateway", &qemu, &run.file("gateway.qemu"))? })
    }
}
