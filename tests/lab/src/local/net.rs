//! The network between the agents. Each node knows its peers by the address of a relay, which forwards datagrams, or
//! drops them if the link is cut. Agents and frames cannot distinguish a relay from a direct link.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result};

/// Below the range from which Linux assigns ports automatically, so that no other process gets the port of an agent
/// that is down.
const PORTS: std::ops::Range<u16> = 20_000..32_000;
/// The interval at which a relay checks whether it should exit.
const POLL_EVERY: Duration = Duration::from_millis(200);
/// Longer than any frame, so that an oversized datagram stays oversized.
const DATAGRAM_BYTES_MAX: usize = 4096;

/// Cut links, as sender and receiver.
type Cuts = Mutex<BTreeSet<(u8, u8)>>;

/// The relays of all nodes.
pub struct Net {
    lines: Vec<Line>,
    cuts: Arc<Cuts>,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

/// The ports of one node.
#[derive(Debug, Clone, Copy)]
struct Line {
    /// The agent's own port.
    agent: u16,
    /// The port to which its peers send.
    relay: u16,
}

impl Net {
    /// Chooses ports and starts one relay for each node.
    pub fn start(nodes: u8) -> Result<Net> {
        let mut ports = free_ports();
        let mut lines = Vec::new();
        let mut sockets = Vec::new();
        for _ in 0..nodes {
            let (agent, _) = ports.next().context("no free UDP port for an agent")?;
            let (relay, socket) = ports.next().context("no free UDP port for a relay")?;
            lines.push(Line { agent, relay });
            sockets.push(socket);
        }
        let cuts = Arc::new(Cuts::default());
        let stop = Arc::new(AtomicBool::new(false));
        let senders: BTreeMap<u16, u8> = lines.iter().zip(1..).map(|(line, id)| (line.agent, id)).collect();
        let mut threads = Vec::new();
        for (socket, to) in sockets.into_iter().zip(1..) {
            socket.set_read_timeout(Some(POLL_EVERY))?;
            let relay = Relay {
                socket,
                to,
                agent: SocketAddr::from((Ipv4Addr::LOCALHOST, lines[usize::from(to) - 1].agent)),
                senders: senders.clone(),
                cuts: Arc::clone(&cuts),
                stop: Arc::clone(&stop),
            };
            threads.push(std::thread::Builder::new().name(format!("relay-{to}")).spawn(move || relay.run())?);
        }
        Ok(Net { lines, cuts, stop, threads })
    }

    /// The port of `node` in the configuration of `viewer`: its own port for itself, and its relay's port for the
    /// others.
    pub fn port(&self, viewer: u8, node: u8) -> u16 {
        let line = self.lines[usize::from(node) - 1];
        if viewer == node { line.agent } else { line.relay }
    }

    /// Restores the link from `from` to `to`, or drops everything on it.
    pub fn set(&self, from: u8, to: u8, up: bool) {
        let mut cuts = self.cuts.lock().unwrap_or_else(PoisonError::into_inner);
        match up {
            true => cuts.remove(&(from, to)),
            false => cuts.insert((from, to)),
        };
    }

    /// Whether no link between these nodes is cut.
    pub fn connects(&self, ids: &[u8]) -> bool {
        let cuts = self.cuts.lock().unwrap_or_else(PoisonError::into_inner);
        !cuts.iter().any(|(from, to)| ids.contains(from) && ids.contains(to))
    }

    /// Restores all links.
    pub fn heal(&self) {
        self.cuts.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // If the relay panicked, the message has already been printed.
            let _ = thread.join();
        }
    }
}

/// Forwards frames to one node.
struct Relay {
    socket: UdpSocket,
    to: u8,
    agent: SocketAddr,
    /// Maps source port to node id.
    senders: BTreeMap<u16, u8>,
    cuts: Arc<Cuts>,
    stop: Arc<AtomicBool>,
}

impl Relay {
    fn run(self) {
        // The same priority as the agents, above the workloads, because a real network does not slow down on a busy
        // machine. If that is not permitted, the agents have reported it.
        let _ = quorate::drv::os::process::raise_priority();
        let mut datagram = [0; DATAGRAM_BYTES_MAX];
        while !self.stop.load(Ordering::Relaxed) {
            let (length, sender) = match self.socket.recv_from(&mut datagram) {
                Ok(received) => received,
                // WouldBlock: check `stop`. Other errors: the agent's port was closed when the last frame arrived.
                Err(error) if error.kind() == ErrorKind::Unsupported => return,
                Err(_) => continue,
            };
            let Some(&from) = self.senders.get(&sender.port()) else { continue };
            let cut = self.cuts.lock().unwrap_or_else(PoisonError::into_inner).contains(&(from, self.to));
            if !cut {
                // The port of a dead agent refuses datagrams, which counts as a machine that does not respond.
                let _ = self.socket.send_to(&datagram[..length], self.agent);
            }
        }
    }
}

/// Free ports with the sockets that reserve them, starting at a different port in each run. A process never returns a
/// port twice: the port of an agent is free until the agent has started, and another cluster must not take it.
fn free_ports() -> impl Iterator<Item = (u16, UdpSocket)> {
    static STEPS: AtomicU32 = AtomicU32::new(0);
    let span = u32::from(PORTS.end - PORTS.start);
    let first = std::process::id().wrapping_mul(97);
    std::iter::from_fn(move || Some(STEPS.fetch_add(1, Ordering::Relaxed)))
        .take_while(move |step| *step < span)
        .filter_map(move |step| {
            let port = PORTS.start + (first.wrapping_add(step) % span) as u16;
            UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok().map(|socket| (port, socket))
        })
}
