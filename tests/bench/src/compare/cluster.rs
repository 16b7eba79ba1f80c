//! One contestant's cluster, and the faults that it can suffer.

use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result};
use fs_err as fs;
use rustix::process::Signal;

use super::contestant::{Contestant, Program};
use super::log::{Event, now_ms};
use super::net::Net;
use super::node::{Node, Trigger};
use super::timing::Timing;
use super::{agent, corosync};

#[derive(Clone, Copy, PartialEq)]
pub enum Fault {
    /// The daemon is killed, and its kernel refuses further datagrams.
    Killed,
    /// The daemon is killed, and its kernel is silent too.
    DeadHost,
}

/// Dropping a cluster kills its daemons and saves their logs.
pub struct Cluster {
    pub contestant: Contestant,
    pub timing: Timing,
    pub nodes: Vec<Node>,
    /// Unique in the run; the names of the saved logs begin with it.
    pub label: String,
    /// The beginning of the current measurement.
    pub began_ms: i64,
    /// The node that was killed and not yet started again.
    victim: Option<(u8, Fault)>,
    net: Net,
    directory: PathBuf,
}

impl Cluster {
    /// Creates network, configuration and disks, and starts no daemon. `note` gets a line with the timing keys.
    pub fn create(contestant: &Contestant, size: u8, timing: Timing, note: impl FnOnce(String)) -> Result<Cluster> {
        static SERIAL: AtomicUsize = AtomicUsize::new(1);
        let serial = SERIAL.fetch_add(1, Ordering::Relaxed);
        let label = format!("{serial:02}-{}", contestant.name);
        let directory = PathBuf::from("/dev/shm").join(&label);
        fs::create_dir(&directory)?;
        let keys = match &contestant.program {
            Program::Quorate(binary) => agent::configure(binary, &directory, size, timing)?,
            Program::Corosync(_) => corosync::configure(&directory, size, timing)?,
        };
        if let Some(ms) = timing.max_pause_ms() {
            let keys: Vec<&str> = keys.lines().filter(|line| !line.ends_with(['{', '}'])).collect();
            note(format!("{} at {ms} ms: `{}`", contestant.name, keys.join(", ")));
        }
        let net = Net::create(serial, size)?;
        let node = |id| {
            let (setup, daemon) = match &contestant.program {
                Program::Quorate(binary) => (String::new(), agent::daemon(binary, &directory, id)),
                Program::Corosync(program) => (program.mounts(&directory, id), program.daemon()),
            };
            Node::new(id, &net.namespace(id), &setup, &daemon, directory.join(format!("{id}.log")))
        };
        let nodes = (1..=size).map(node).collect::<Result<_>>()?;
        Ok(Cluster { contestant: contestant.clone(), timing, nodes, label, began_ms: 0, victim: None, net, directory })
    }

    pub fn node(&mut self, id: u8) -> &mut Node {
        &mut self.nodes[usize::from(id) - 1]
    }

    pub fn poll(&mut self) -> Result<()> {
        self.nodes.iter_mut().try_for_each(Node::poll)
    }

    /// Begins a measurement: discards earlier events and notes the time.
    pub fn begin(&mut self) -> Result<()> {
        self.poll()?;
        self.nodes.iter_mut().for_each(|node| node.events.clear());
        self.began_ms = now_ms();
        Ok(())
    }

    /// Prepares the start of every node that is not running.
    pub fn prepare(&mut self) -> Result<Vec<Trigger>> {
        if let Some((id, Fault::DeadHost)) = self.victim.take() {
            self.net.set_silent(id, false)?;
        }
        let has_gate = self.contestant.is_quorate();
        self.nodes.iter_mut().filter(|node| !node.is_running()).map(|node| node.prepare(has_gate)).collect()
    }

    /// Starts every node that is not running.
    pub fn start(&mut self) -> Result<()> {
        self.prepare()?.into_iter().try_for_each(Trigger::pull)
    }

    /// Begins a measurement with a fault of this node.
    pub fn fail(&mut self, id: u8, fault: Fault) -> Result<()> {
        self.begin()?;
        self.victim = Some((id, fault));
        if fault == Fault::DeadHost {
            // The signal gives the fault an exact time; changing the route takes milliseconds.
            self.node(id).signal(Signal::STOP)?;
            self.net.set_silent(id, true)?;
        }
        self.node(id).kill()
    }

    /// Lets a node leave in good order, and waits for the end of its process.
    pub fn leave(&mut self, id: u8) -> Result<()> {
        match &self.contestant.program {
            Program::Quorate(binary) => agent::leave(binary, &self.directory, id)?,
            _ => self.node(id).signal(Signal::TERM)?,
        }
        let has_ended = || self.node(id).poll().map(|()| (!self.node(id).is_running()).then_some(()));
        quorate_lab::wait::until("a node to leave", std::time::Duration::from_secs(60), has_ended)
    }

    /// Kills all nodes, none of which sees another one fail.
    pub fn power_off(&mut self) -> Result<()> {
        self.nodes.iter().try_for_each(|node| node.signal(Signal::STOP))?;
        self.nodes.iter_mut().try_for_each(Node::kill)
    }

    pub fn survivors(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| self.victim.is_none_or(|(id, _)| id != node.id))
    }

    /// Whether every survivor works in a view of all survivors.
    pub fn is_settled(&self) -> bool {
        let members = self.survivors().count();
        self.survivors().all(|node| node.members == members)
    }

    /// The time from the beginning of the measurement until the last survivor activated a view of all survivors.
    pub fn activated_ms(&self) -> Option<i64> {
        let active = Event::Active(self.survivors().count());
        self.survivors().try_fold(0, |last, node| Some(last.max(node.first(active)? - self.began_ms)))
    }

    /// The time from the first loss that any survivor noticed until the last survivor was activated.
    pub fn view_change_ms(&self) -> Option<i64> {
        let noticed_ms = self.survivors().filter_map(|node| node.first(Event::Lost)).min()?;
        Some(self.began_ms + self.activated_ms()? - noticed_ms)
    }

    /// The coordinator. Its counterpart in corosync is the ring's representative, the member with the lowest id.
    pub fn coordinator(&self) -> Result<u8> {
        let Program::Quorate(binary) = &self.contestant.program else { return Ok(1) };
        let member = self.nodes.iter().find(|node| node.members > 0);
        agent::coordinator(binary, &self.directory, member.with_context(|| format!("{} has no view", self.label))?.id)
    }

    /// A member other than the coordinator; each in turn.
    pub fn member(&self, round: usize) -> Result<u8> {
        let size = self.nodes.len();
        Ok(((usize::from(self.coordinator()?) + round % (size - 1)) % size + 1) as u8)
    }

    /// Lifts the admission delay of all joining nodes, if there is a coordinator to ask.
    pub fn admit(&self) -> Result<()> {
        let Program::Quorate(binary) = &self.contestant.program else { return Ok(()) };
        let mut joiners = self.nodes.iter().filter(|node| node.members == 0).peekable();
        let Some(coordinator) = joiners.peek().and_then(|_| self.coordinator().ok()) else { return Ok(()) };
        joiners.try_for_each(|joiner| agent::admit(binary, &self.directory, coordinator, joiner.id))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Best effort: the sandbox removes anything that is left.
        let _ = self.power_off();
        for node in &self.nodes {
            let _ = fs::copy(&node.log, super::logs().join(format!("{}-{}.log", self.label, node.id)));
        }
        let _ = fs::remove_dir_all(&self.directory);
    }
}
