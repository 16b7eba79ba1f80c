//! The examiner's side of the calls. A thread of its own notes when each report arrives, so that nothing else that the
//! examiner waits for looks like a pause of a node.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::gap::Gaps;
use super::site::Site;
use crate::base::limits::FRAME_BYTES_MAX;
use crate::base::{Key, NodeId, NodeSet};
use crate::trial::call::{Call, Datagram, Outcome, Report, Task};

const CALL_EVERY: Duration = Duration::from_millis(500);
/// The time between two records of any nodes. It bounds the precision of the waits, and the load.
const RECORD_EVERY_MS: u32 = 150;

/// The state of one node's witness.
pub struct Entry {
    address: SocketAddr,
    pub report: Option<Report>,
    pub reports: Gaps,
    /// Counts the records of all witnesses that the node has had.
    pub records: u32,
    /// When the last record was reported.
    pub wrote: Option<Instant>,
    /// Between two records in this trial.
    waits: Gaps,
    /// A task, its number, and the witness that it is for. A later witness of the node must not repeat it.
    task: Option<(u32, Task, u32)>,
    /// The end of that task. It is kept here because the node may reset.
    pub outcome: Option<Outcome>,
}

/// The reports of all witnesses.
pub struct Heard {
    pub nodes: BTreeMap<NodeId, Entry>,
    /// The confirmed records of each ledger.
    pub ledgers: BTreeMap<u32, u32>,
    /// Between two records of any nodes, in the whole trial and since its fault was asked for.
    waits: Gaps,
    pub stalls: Gaps,
    /// The pause of each witness between two records.
    interval_ms: u32,
}

#[derive(Clone)]
pub struct Roll(Arc<Mutex<Heard>>);

impl Roll {
    /// Begins to call all nodes, and thereby to write.
    pub fn start(site: &Site, run: u32, ledgers: BTreeMap<u32, u32>) -> io::Result<Roll> {
        let entries = site.cluster.nodes.iter().map(|node| {
            let address = SocketAddr::new(node.addresses[0].ip, node.addresses[0].port);
            let reports = Gaps::new();
            (
                node.id,
                Entry {
                    address,
                    report: None,
                    reports,
                    records: 0,
                    wrote: None,
                    waits: reports,
                    task: None,
                    outcome: None,
                },
            )
        });
        let nodes: BTreeMap<NodeId, Entry> = entries.collect();
        let socket = UdpSocket::bind((nodes[&site.me].address.ip(), 0))?;
        socket.set_read_timeout(Some(CALL_EVERY / 5))?;
        let writers = if site.place.service.is_some() { 1 } else { nodes.len() as u32 };
        let examiner = socket.local_addr()?;
        let call = Call { run, examiner, witness: None, interval_ms: writers * RECORD_EVERY_MS, task: None };
        let heard = Heard { nodes, ledgers, waits: Gaps::new(), stalls: Gaps::new(), interval_ms: call.interval_ms };
        let roll = Roll(Arc::new(Mutex::new(heard)));
        let (theirs, key) = (roll.clone(), site.key.clone());
        std::thread::Builder::new().spawn(move || theirs.call(&socket, &key, &call))?;
        Ok(roll)
    }

    pub fn heard(&self) -> MutexGuard<'_, Heard> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn call(&self, socket: &UdpSocket, key: &Key, blank: &Call) {
        let mut datagram = [0; FRAME_BYTES_MAX];
        let mut due = Instant::now();
        loop {
            if Instant::now() >= due {
                due = Instant::now() + CALL_EVERY;
                for entry in self.heard().nodes.values() {
                    // A node that is off is called again.
                    let _ = socket.send_to(entry.call(blank).seal(key, &mut datagram), entry.address);
                }
            }
            if let Ok(length) = socket.recv(&mut datagram)
                && let Some(report) = Report::open(key, &datagram[..length])
                && report.run == blank.run
            {
                self.heard().take(report);
            }
        }
    }
}

impl Entry {
    fn witness(&self) -> Option<u32> {
        self.report.as_ref().map(|report| report.ledger.id)
    }

    fn call(&self, blank: &Call) -> Call {
        let task = self.task.clone().filter(|(.., witness)| Some(*witness) == self.witness());
        Call { witness: self.witness(), task: task.map(|(number, task, _)| (number, task)), ..blank.clone() }
    }

    /// True if the witness that got the task is gone.
    pub fn has_dropped_its_task(&self) -> bool {
        self.task.as_ref().is_none_or(|(.., witness)| Some(*witness) != self.witness())
    }
}

impl Heard {
    fn take(&mut self, report: Report) {
        let Some(entry) = self.nodes.get_mut(&report.node) else { return };
        let is_old = |last: &Report| last.ledger.id == report.ledger.id && last.serial >= report.serial;
        if entry.report.as_ref().is_some_and(is_old) {
            return;
        }
        let now = Instant::now();
        entry.reports.mark(now);
        let known = self.ledgers.get(&report.ledger.id).copied().unwrap_or(0);
        if report.ledger.confirmed > known {
            self.ledgers.insert(report.ledger.id, report.ledger.confirmed);
            entry.records += report.ledger.confirmed - known;
            entry.wrote = Some(now);
            entry.waits.mark(now);
            self.waits.mark(now);
            self.stalls.mark(now);
        }
        if let (Some((asked, ..)), Some((done, outcome))) = (&entry.task, &report.done)
            && asked == done
        {
            entry.outcome = Some(outcome.clone());
        }
        entry.report = Some(report);
    }

    /// Gives a task to the present witness of a node.
    pub fn give(&mut self, node: NodeId, task: Task) {
        if let Some(entry) = self.nodes.get_mut(&node) {
            // A witness may have had its last task from an earlier examiner.
            let done = entry.report.as_ref().and_then(|report| report.done.as_ref()).map(|(number, _)| *number);
            let last = done.max(entry.task.as_ref().map(|(number, ..)| *number)).unwrap_or(0);
            entry.task = entry.witness().map(|witness| (last + 1, task, witness));
            entry.outcome = None;
        }
    }

    /// The nodes whose entries pass the test.
    pub fn those(&self, test: impl Fn(NodeId, &Entry) -> bool) -> NodeSet {
        self.nodes.iter().filter(|(node, entry)| test(**node, entry)).map(|(node, _)| *node).collect()
    }

    /// The longest time between two reports of one of these nodes.
    pub fn pause_ms(&self, nodes: NodeSet) -> u32 {
        nodes.iter().map(|node| self.nodes[&node].reports.longest_ms()).max().unwrap_or(0)
    }

    /// The longest time in which no node has written, or one of `writers` had to wait. The node that has had the lock
    /// last may go on while all others are blocked.
    pub fn wait_ms(&self, writers: NodeSet) -> u32 {
        let own = writers.iter().map(|node| self.nodes[&node].waits.longest_ms().saturating_sub(self.interval_ms));
        own.fold(self.waits.longest_ms(), u32::max)
    }

    pub fn forget_waits(&mut self) {
        self.nodes.values_mut().for_each(|entry| entry.waits = Gaps::new());
        self.waits = Gaps::new();
    }

    /// Forgets the gaps between reports, and the stalls.
    pub fn forget_gaps(&mut self) {
        self.nodes.values_mut().for_each(|entry| entry.reports = Gaps::new());
        self.stalls = Gaps::new();
    }
}
