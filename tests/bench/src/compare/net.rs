//! The network of one cluster: a bridge in the sandbox, and a namespace for each node.

use std::io::Write;
use std::process::Command;

use anyhow::Result;
use xtask::process;

/// Covers all nodes, and is more specific than the route of their subnet.
const ALL_NODES: &str = "10.9.0.0/25";

/// A node's address. All clusters use the same addresses, since their bridges are not connected.
pub fn address(id: u8) -> String {
    format!("10.9.0.{id}")
}

fn mac(id: u8) -> String {
    format!("02:00:00:00:00:{id:02x}")
}

/// A network. It lasts as long as the sandbox, so that its removal cannot disturb a later measurement.
pub struct Net {
    bridge: String,
}

impl Net {
    /// Connects nodes 1 to `nodes`. `serial` is unique in the run.
    pub fn create(serial: usize, nodes: u8) -> Result<Net> {
        let net = Net { bridge: format!("br{serial}") };
        let bridge = &net.bridge;
        // Without IPv6 addresses, the kernel sends nothing of its own.
        let up = |link: &str| format!("link set {link} addrgenmode none\nlink set {link} up\n");
        let mut outside = format!("link add name {bridge} type bridge mcast_snooping 0\n{}", up(bridge));
        for id in 1..=nodes {
            let (name, mac) = (net.namespace(id), mac(id));
            outside += &format!("netns add {name}\n");
            outside += &format!("link add {name} master {bridge} type veth peer eth0 address {mac} netns {name}\n");
            outside += &up(&name);
        }
        ip(&[], &outside)?;
        for id in 1..=nodes {
            let mut inside = format!("link set lo up\naddress add {}/24 dev eth0\n{}", address(id), up("eth0"));
            // All namespaces share a limit of 1024 learned neighbours, and 64 nodes need 4032. Permanent ones are
            // exempt.
            for peer in (1..=nodes).filter(|peer| *peer != id) {
                inside += &format!("neighbour add {} lladdr {} dev eth0 nud permanent\n", address(peer), mac(peer));
            }
            ip(&["-netns", &net.namespace(id)], &inside)?;
        }
        Ok(net)
    }

    /// The name of a node's namespace, and of its port on the bridge.
    pub fn namespace(&self, id: u8) -> String {
        format!("{}-{id}", self.bridge)
    }

    /// Discards everything that a node sends, including its kernel's ICMP errors, or stops doing so.
    pub fn set_silent(&self, id: u8, silent: bool) -> Result<()> {
        let verb = if silent { "add" } else { "delete" };
        ip(&["-netns", &self.namespace(id)], &format!("route {verb} blackhole {ALL_NODES}\n"))
    }
}

fn ip(options: &[&str], commands: &str) -> Result<()> {
    let mut batch = tempfile::NamedTempFile::new_in("/run")?;
    batch.write_all(commands.as_bytes())?;
    process::output(Command::new("ip").args(options).arg("-batch").arg(batch.path())).map(drop)
}
