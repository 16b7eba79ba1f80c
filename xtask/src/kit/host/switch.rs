//! The kit's network: a QEMU without a machine, whose hub joins the nodes and their router.

use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::json;
use socket2::{Domain, SockFilter, Socket, Type};

use super::daemon::Daemon;
use super::place::Place;
use crate::qemu::BARE;

/// The name of the process.
pub const NAME: &str = "kit_switch";
/// One for each node of the largest cluster. They count from 0.
pub const PORTS: u8 = 16;
const CONNECTS_WITHIN: Duration = Duration::from_millis(100);
const LISTENS_WITHIN: Duration = Duration::from_secs(30);
const ETHERTYPE_AT: u32 = 12;
const ARP: u32 = 0x0806;
/// The router's MAC address is this, followed by its IP address.
const ROUTER_MAC_PREFIX: u32 = 0x5255;

pub struct Switch<'a>(pub &'a Place);

impl Switch<'_> {
    pub fn daemon(&self) -> Daemon<'_> {
        Daemon { place: self.0, name: NAME }
    }

    /// The socket on which a node's card listens.
    pub fn socket(&self, port: u8) -> PathBuf {
        self.0.socket(&format!("port{port}"), "net")
    }

    /// Starts the switch with a router that answers pings, and lets nothing out.
    pub fn start(&self, gateway: Ipv4Addr, prefix: u8) -> Result<()> {
        let mask = Ipv4Addr::from_bits(u32::MAX.unbounded_shl(32_u32.saturating_sub(prefix.into())));
        // QEMU wants addresses for its DNS and DHCP. No node can have these two.
        let (network, broadcast) = (gateway & mask, gateway | !mask);
        let [outer, inner] = router_cable(gateway)?;
        let [sink, _drain] = dead_end()?;
        let ends = [
            format!(
                "user,id=router,restrict=on,ipv6=off,net={network}/{prefix},host={gateway},dns={network},\
                 dhcpstart={broadcast}"
            ),
            format!("dgram,id=outer,local.type=fd,local.str={}", outer.as_raw_fd()),
            format!("dgram,id=inner,local.type=fd,local.str={}", inner.as_raw_fd()),
            format!("dgram,id=sink,local.type=fd,local.str={}", sink.as_raw_fd()),
            "hubport,id=to-sink,hubid=0,netdev=sink".into(),
            "hubport,id=to-outer,hubid=0,netdev=outer".into(),
            "hubport,id=to-inner,hubid=1,netdev=inner".into(),
            "hubport,id=to-router,hubid=1,netdev=router".into(),
        ];
        let mut arguments: Vec<String> = BARE.map(String::from).into();
        arguments.extend(["-name", NAME, "-machine", "none"].map(String::from));
        arguments.extend(ends.into_iter().flat_map(|end| ["-netdev".into(), end]));
        self.daemon().start(&arguments)
    }

    /// Connects a port to the card of its running VM, or disconnects it. A VM that has just started needs this.
    ///
    /// The switch has to be the client: QEMU 7.2 blocks on a socket that it has accepted, so one VM that is paused or
    /// boots would stop all traffic.
    pub fn set_link(&self, port: u8, up: bool) -> Result<()> {
        let (hub_end, wire) = (format!("port{port}"), format!("wire{port}"));
        let started = Instant::now();
        loop {
            for id in [&hub_end, &wire] {
                // It fails for a port that was never connected.
                let _ = self.daemon().qmp("netdev_del", json!({ "id": id }));
            }
            if !up {
                return Ok(());
            }
            let address = json!({ "type": "unix", "path": self.socket(port) });
            self.daemon()
                .qmp("netdev_add", json!({ "type": "stream", "id": wire, "server": false, "addr": address }))?;
            // QEMU listens and connects in the background.
            std::thread::sleep(CONNECTS_WITHIN);
            let is_connected = |line: &str| line.contains(&format!("{wire}:")) && line.contains("unix:");
            if self.monitor("info network")?.lines().any(is_connected) {
                let end = json!({ "type": "hubport", "id": hub_end, "hubid": 0, "netdev": wire });
                return self.daemon().qmp("netdev_add", end).map(drop);
            }
            ensure!(started.elapsed() < LISTENS_WITHIN, "no VM listens on {}", self.socket(port).display());
        }
    }

    /// Forwards a TCP port of the host's loopback to port 80 of `web`. False if that port cannot be had.
    pub fn forward(&self, tcp_port: u16, web: Ipv4Addr) -> Result<bool> {
        Ok(self.monitor(&format!("hostfwd_add router tcp:127.0.0.1:{tcp_port}-{web}:80"))?.is_empty())
    }

    /// Ends such a forwarding, if there is one.
    pub fn end_forwarding(&self, tcp_port: u16) -> Result<()> {
        self.monitor(&format!("hostfwd_remove router tcp:127.0.0.1:{tcp_port}")).map(drop)
    }

    /// QMP has no commands for forwardings.
    fn monitor(&self, line: &str) -> Result<String> {
        let printed = self.daemon().qmp("human-monitor-command", json!({ "command-line": line }))?;
        Ok(printed.as_str().unwrap_or_default().into())
    }
}

/// Two connected sockets for QEMU to inherit. The second receives only ARP, and frames for the router's MAC address.
///
/// A hub repeats every frame, and QEMU's router would answer a connection between two nodes with a reset.
fn router_cable(gateway: Ipv4Addr) -> Result<[Socket; 2]> {
    // The instructions of classic BPF. A jump skips its first number of them if true, and its second if not.
    let load_16_bits = |at| SockFilter::new(0x28, 0, 0, at);
    let load_32_bits = |at| SockFilter::new(0x20, 0, 0, at);
    let jump_if_equal = |value, then, otherwise| SockFilter::new(0x15, then, otherwise, value);
    filtered_pair(&[
        load_16_bits(ETHERTYPE_AT),
        jump_if_equal(ARP, 4, 0),
        load_16_bits(0),
        jump_if_equal(ROUTER_MAC_PREFIX, 0, 3),
        load_32_bits(2),
        jump_if_equal(gateway.to_bits(), 0, 1),
        pass_bytes(u32::MAX),
        pass_bytes(0),
    ])
}

/// Two such sockets, of which the second receives nothing.
///
/// If a frame of the router finds no port that takes it, as before the first node has booted, QEMU never reads another.
fn dead_end() -> Result<[Socket; 2]> {
    filtered_pair(&[pass_bytes(0)])
}

fn pass_bytes(count: u32) -> SockFilter {
    SockFilter::new(0x06, 0, 0, count)
}

fn filtered_pair(filter: &[SockFilter]) -> Result<[Socket; 2]> {
    let (outer, inner) = Socket::pair(Domain::UNIX, Type::DGRAM, None)?;
    inner.attach_filter(filter)?;
    outer.set_cloexec(false)?;
    inner.set_cloexec(false)?;
    Ok([outer, inner])
}
