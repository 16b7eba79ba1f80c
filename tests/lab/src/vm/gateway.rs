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

/// Forwarded TCP ports. Dropping it ends the forwarding.
pub struct Gateway<const N: usize> {
    /// The addresses on this machine that lead to the servers.
    pub entrances: [SocketAddr; N],
    _qemu: Process,
}

impl<const N: usize> Gateway<N> {
    /// Starts forwarding to servers in 10.0.0.0/24.
    pub fn start(run: &RunDir, servers: [SocketAddrV4; N]) -> Result<Self> {
        // By default the stack would answer for the addresses of nodes 2 and 3.
        let mut stack = format!(
            "user,id=stack,restrict=on,ipv4=on,ipv6=off,net=10.0.0.0/24,host=10.0.0.{GATEWAY_PORT},dns=10.0.0.101"
        );
        let (mut entrances, mut taken) = (servers.map(SocketAddr::V4), Vec::new());
        for (entrance, server) in entrances.iter_mut().zip(servers) {
            // A port that is freed at once could be drawn again.
            let listener = TcpListener::bind("127.0.0.1:0")?;
            *entrance = listener.local_addr()?;
            stack += &format!(",hostfwd=tcp:{entrance}-{server}");
            taken.push(listener);
        }
        drop(taken);
        let mut qemu = Command::new("qemu-system-x86_64");
        qemu.args(["-nodefaults", "-no-user-config", "-display", "none", "-machine", "none"]);
        qemu.args(["-netdev", &stack, "-netdev", "hubport,id=outer,hubid=0,netdev=stack"]);
        qemu.args(["-netdev", &switch::backend(run, GATEWAY_PORT), "-netdev", "hubport,id=inner,hubid=0,netdev=wire"]);
        Ok(Self { entrances, _qemu: Process::start("gateway", &qemu, &run.file("gateway.qemu"))? })
    }
}
