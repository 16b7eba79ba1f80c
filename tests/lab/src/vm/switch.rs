//! The network between the VMs: a switch in the harness whose links can be cut separately in each direction. A router
//! is connected to it, which every node reaches even if links are cut.

use std::collections::HashSet;
use std::io::ErrorKind;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result};
use xtask::paths::RunDir;

use super::router;

/// The port of the gateway for clients on this machine, and the last byte of its address.
pub const GATEWAY_PORT: u8 = 100;
/// The interval at which an idle port checks whether the switch is being stopped.
const POLL_EVERY: Duration = Duration::from_millis(100);

/// A switch with a port for each node. QEMU sends each Ethernet frame as one datagram.
pub struct Switch {
    shared: Arc<Shared>,
    ports: Vec<JoinHandle<()>>,
}

struct Shared {
    /// The socket of each node's QEMU.
    nodes: Vec<(u8, PathBuf)>,
    /// Pairs (from, to) whose frames are dropped.
    cut: Mutex<HashSet<(u8, u8)>>,
    /// Pairs (from, to) of whose frames only those with TCP are dropped.
    cut_tcp: Mutex<HashSet<(u8, u8)>>,
    /// Nodes whose pings the router ignores.
    unanswered: Mutex<HashSet<u8>>,
    stop: AtomicBool,
}

/// The socket paths of a port: QEMU's, and the switch's.
fn socket_paths(run: &RunDir, node: u8) -> (PathBuf, PathBuf) {
    (run.socket(&format!("net{node}")), run.socket(&format!("port{node}")))
}

/// QEMU's network back end for a port. Its id is `wire`.
pub fn backend(run: &RunDir, node: u8) -> String {
    let (nic, port) = socket_paths(run, node);
    format!(
        "dgram,id=wire,local.type=unix,local.path={},remote.type=unix,remote.path={}",
        nic.display(),
        port.display()
    )
}

/// The MAC address of a node, as in configs/five-node.toml: QEMU's prefix, zeros, and the node id.
pub fn mac(node: u8) -> String {
    format!("52:54:00:00:00:{node:02x}")
}

impl Switch {
    /// Opens a port for each node. Ports persist when VMs are killed and booted again.
    pub fn start(run: &RunDir, nodes: &[u8]) -> Result<Self> {
        let shared = Arc::new(Shared {
            nodes: nodes.iter().map(|&node| (node, socket_paths(run, node).0)).collect(),
            cut: Mutex::default(),
            cut_tcp: Mutex::default(),
            unanswered: Mutex::default(),
            stop: AtomicBool::new(false),
        });
        let mut ports = Vec::new();
        for &node in nodes {
            let path = socket_paths(run, node).1;
            let port = UnixDatagram::bind(&path)
                .with_context(|| format!("cannot open a port of the switch at {}", path.display()))?;
            port.set_read_timeout(Some(POLL_EVERY))?;
            // A paused VM does not empty its queue. Its frames are dropped instead of blocking the switch, as on a real
            // network.
            let out = UnixDatagram::unbound()?;
            out.set_nonblocking(true)?;
            let shared = Arc::clone(&shared);
            ports.push(std::thread::spawn(move || shared.serve(node, &port, &out)));
        }
        Ok(Self { shared, ports })
    }

    /// Drops frames from `from` to `to`, in that direction only.
    pub fn cut(&self, from: u8, to: u8) {
        self.shared.cut().insert((from, to));
    }

    /// Drops TCP from `from` to `to`. That cuts the DLM, and lets heartbeats pass.
    pub fn cut_tcp(&self, from: u8, to: u8) {
        self.shared.cut_tcp().insert((from, to));
    }

    /// Makes the router ignore the pings of these nodes only.
    pub fn drop_pings(&self, of: &[u8]) {
        *self.shared.unanswered() = of.iter().copied().collect();
    }

    /// Undoes all cuts and partitions.
    pub fn heal(&self) {
        self.shared.cut().clear();
        self.shared.cut_tcp().clear();
    }

    /// Permits traffic only within each of these sets. Nodes in no set are isolated.
    pub fn partition(&self, sets: &[&[u8]]) {
        let together = |a: u8, b: u8| sets.iter().any(|set| set.contains(&a) && set.contains(&b));
        let nodes = || self.shared.nodes.iter().map(|(node, _)| *node);
        let apart = nodes().flat_map(|from| nodes().map(move |to| (from, to)));
        *self.shared.cut() = apart.filter(|&(from, to)| !together(from, to)).collect();
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        for port in self.ports.drain(..) {
            // If the port's thread panicked, the message is already on stderr.
            let _ = port.join();
        }
    }
}

impl Shared {
    fn cut(&self) -> std::sync::MutexGuard<'_, HashSet<(u8, u8)>> {
        self.cut.lock().expect("the lock is not poisoned")
    }

    fn cut_tcp(&self) -> std::sync::MutexGuard<'_, HashSet<(u8, u8)>> {
        self.cut_tcp.lock().expect("the lock is not poisoned")
    }

    fn unanswered(&self) -> std::sync::MutexGuard<'_, HashSet<u8>> {
        self.unanswered.lock().expect("the lock is not poisoned")
    }

    fn serve(&self, from: u8, port: &UnixDatagram, out: &UnixDatagram) {
        // Larger than any frame, because QEMU offers the guest no segmentation offload on a datagram socket.
        let mut frame = [0; 0x1_0000];
        let mut syns = Syns::default();
        while !self.stop.load(Ordering::Relaxed) {
            match port.recv(&mut frame) {
                Ok(length) if from == GATEWAY_PORT && syns.is_stale(&frame[..length]) => {}
                Ok(length) => self.forward(from, &frame[..length], out),
                Err(error) => match error.kind() {
                    // No frame arrived. A wait with a timeout also ends early when the process is stopped and
                    // continued.
                    ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted => {}
                    _ => eprintln!("switch: port of node {from}: {error}"),
                },
            }
        }
    }

    fn forward(&self, from: u8, frame: &[u8], out: &UnixDatagram) {
        let own = self.nodes.iter().find(|(node, _)| *node == from);
        let answers_pings = !self.unanswered().contains(&from);
        if let (Some(reply), Some((_, socket))) = (router::answer(frame, answers_pings), own) {
            let _ = out.send_to(&reply, socket);
        }
        if frame.starts_with(&router::MAC) {
            return;
        }
        let addressee = addressee(frame, &self.nodes);
        for (to, socket) in &self.nodes {
            let wanted = *to != from && addressee.is_none_or(|addressee| addressee == *to);
            let is_filtered = is_tcp(frame) && self.cut_tcp().contains(&(from, *to));
            if wanted && !is_filtered && !self.cut().contains(&(from, *to)) {
                // Fails if the VM is off or its queue is full. The frame is lost then, which Ethernet permits.
                let _ = out.send_to(frame, socket);
            }
        }
    }
}

/// Whether a frame has TCP in IPv4 without options.
fn is_tcp(frame: &[u8]) -> bool {
    frame.len() >= 54 && frame[12..15] == [0x08, 0x00, 0x45] && frame[23] == 6
}

/// The receiver of a frame; `None` for all nodes (broadcast, multicast, or an unknown address).
fn addressee(frame: &[u8], nodes: &[(u8, PathBuf)]) -> Option<u8> {
    let (address, _) = frame.split_first_chunk::<6>()?;
    let text = address.map(|byte| format!("{byte:02x}")).join(":");
    let found = nodes.iter().find(|(node, _)| mac(*node) == text)?;
    Some(found.0)
}

/// Recognises the SYNs that the gateway repeats, so that the switch can drop them.
///
/// The gateway tries a connection for over a minute, even if its client has gone. After an outage a server would be
/// left with dozens of silent connections, and Apache waits ten seconds for those when it stops.
#[derive(Default)]
struct Syns {
    /// The gateway's initial sequence numbers increase with each connection.
    newest: Option<u32>,
}

impl Syns {
    /// Whether this frame of the gateway is a SYN, but not that of a new connection.
    fn is_stale(&mut self, frame: &[u8]) -> bool {
        // No flag but SYN.
        if !is_tcp(frame) || frame[47] != 0x02 {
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

#[cfg(test)]
mod tests {
    use super::*;

    fn send(run: &RunDir, from: u8, to: &[u8; 6]) {
        let sender = UnixDatagram::unbound().unwrap();
        sender.send_to(to, socket_paths(run, from).1).unwrap();
    }

    #[test]
    fn a_cut_has_one_direction_and_a_partition_both() {
        let run = RunDir::create().unwrap();
        let nics: Vec<UnixDatagram> =
            [1, 2, 3].map(|node| UnixDatagram::bind(socket_paths(&run, node).0).unwrap()).into();
        for nic in &nics {
            nic.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
        }
        let has_received = |nic: usize| nics[nic - 1].recv(&mut [0; 64]).is_ok();
        let switch = Switch::start(&run, &[1, 2, 3]).unwrap();
        let to = |node| [0x52, 0x54, 0x00, 0x00, 0x00, node];

        send(&run, 1, &[0xff; 6]);
        assert_eq!([1, 2, 3].map(has_received), [false, true, true], "a broadcast goes to all others");
        send(&run, 1, &to(2));
        assert_eq!([1, 2, 3].map(has_received), [false, true, false], "a unicast to one");

        switch.cut(1, 2);
        send(&run, 1, &to(2));
        assert!(!has_received(2));
        send(&run, 2, &to(1));
        assert!(has_received(1), "the other direction still works");

        switch.partition(&[&[1, 2], &[3]]);
        send(&run, 1, &[0xff; 6]);
        assert_eq!([1, 2, 3].map(has_received), [false, true, false]);
        switch.heal();
        send(&run, 3, &to(1));
        assert!(has_received(1));
        fs_err::remove_dir_all(run.files()).unwrap();
    }
}
