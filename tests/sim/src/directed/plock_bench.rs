//! The controls of the scenarios about POSIX locks. These run under synthetic views, and node 1 coordinates at first.

use std::ops::RangeInclusive;

use quorate::base::{NodeSet, Plock, PlockRequest, PlockResult};
use quorate::cluster::plocks::report::Report;
use quorate::config::{LOCKS, Locks};

use super::node;
use crate::plocks::{Cluster, GREEDY, Ticket, lock_of};
use crate::rng::Rng;

/// F_SETLK.
pub const TRIES: PlockRequest = PlockRequest::Lock { waits: false };
/// Time enough for any exchange, with a few repeated frames.
const SETTLE_MS: u64 = 400;

/// A write lock of a process, which is given by its node and its pid.
pub fn write((id, pid): (u8, u32), inode: u64, bytes: RangeInclusive<u64>) -> Plock {
    lock_of(node(id), pid, (0, inode), true, *bytes.start(), *bytes.end())
}

/// A read lock.
pub fn read(process: (u8, u32), inode: u64, bytes: RangeInclusive<u64>) -> Plock {
    Plock { exclusive: false, ..write(process, inode, bytes) }
}

pub struct Bench {
    pub cluster: Cluster,
    /// The user who makes the calls.
    pub user: u32,
}

impl Bench {
    /// Three nodes with the default limits and new kernels.
    pub fn new() -> Bench {
        Bench::of([LOCKS; 3], false)
    }

    pub fn of(limits: [Locks; 3], are_old: bool) -> Bench {
        let mut cluster = Cluster::new(Rng::new(1), &limits.map(|limits| (limits, are_old)));
        cluster.hosts.ledger.traces = std::env::var_os("SIM_TRACE").is_some();
        Bench { cluster, user: 0 }
    }

    /// Three nodes that share file 1 for good.
    pub fn sharing() -> Bench {
        let mut bench = Bench::new();
        bench.share(1);
        bench
    }

    /// Each node keeps a read lock near the end of this file.
    pub fn share(&mut self, inode: u64) {
        (1..=3).for_each(|id| self.gets(TRIES, read((id, 99), inode, 63..=63)));
    }

    /// Lets time pass, in which no checker may fail.
    pub fn run(&mut self, ms: u64) {
        let hosts = &mut self.cluster.hosts;
        hosts.run_to(hosts.ledger.now_ms + ms);
        if let Some(violation) = &hosts.ledger.violation {
            panic!("{} at {} us: {}", violation.checker, violation.at, violation.text);
        }
    }

    pub fn settle(&mut self) {
        self.run(SETTLE_MS);
    }

    /// Makes a call without letting time pass.
    pub fn call(&mut self, request: PlockRequest, lock: Plock) -> Ticket {
        let hosts = &mut self.cluster.hosts;
        let host = hosts.all[lock.node.index()].as_mut().expect("the node runs");
        host.kernel.call(&mut hosts.ledger, request, lock, self.user).expect("the owner has something to unlock")
    }

    /// Makes a call, and gives it time.
    pub fn asks(&mut self, request: PlockRequest, lock: Plock) -> Ticket {
        let ticket = self.call(request, lock);
        self.settle();
        ticket
    }

    /// Makes a call that must succeed.
    #[track_caller]
    pub fn gets(&mut self, request: PlockRequest, lock: Plock) {
        let ticket = self.asks(request, lock);
        self.expect(ticket, Some(PlockResult::Done));
    }

    /// Asks for a lock that another owner must hold.
    #[track_caller]
    pub fn is_refused(&mut self, lock: Plock) {
        let ticket = self.asks(TRIES, lock);
        self.expect(ticket, Some(PlockResult::Busy));
    }

    pub fn result(&self, ticket: Ticket) -> Option<PlockResult> {
        self.cluster.hosts.ledger.results[ticket]
    }

    #[track_caller]
    pub fn expect(&self, ticket: Ticket, result: Option<PlockResult>) {
        assert_eq!(self.result(ticket), result, "the result of call {ticket}");
    }

    /// The greedy user takes 31 locks in each of these files. Returns how many it has got.
    pub fn grabs(&mut self, process: (u8, u32), inodes: RangeInclusive<u64>) -> usize {
        let user = std::mem::replace(&mut self.user, GREEDY);
        let locks = inodes.flat_map(|inode| (0..31).map(move |at| write(process, inode, 2 * at..=2 * at)));
        let tickets: Vec<Ticket> = locks.map(|lock| self.call(TRIES, lock)).collect();
        self.user = user;
        self.run(30_000);
        assert!(tickets.iter().all(|ticket| self.result(*ticket).is_some()), "a lock is not answered");
        tickets.iter().filter(|ticket| self.result(**ticket) == Some(PlockResult::Done)).count()
    }

    /// A signal reaches the thread that waits in this call.
    pub fn signal(&mut self, id: u8, ticket: Ticket) {
        let hosts = &mut self.cluster.hosts;
        hosts.all[node(id).index()].as_mut().expect("the node runs").kernel.signal(&mut hosts.ledger, ticket);
        self.settle();
    }

    /// The file system of a node goes away without closing its files.
    pub fn unmount(&mut self, id: u8) {
        let hosts = &mut self.cluster.hosts;
        hosts.all[node(id).index()].as_mut().expect("the node runs").kernel.unmount(&mut hosts.ledger, 0);
        self.settle();
    }

    /// Frames in this direction are lost.
    pub fn cut(&mut self, from: u8, to: u8) {
        self.cluster.hosts.cut[node(from).index()].insert(node(to));
    }

    /// Ends all cuts, and gives the nodes time.
    pub fn mend(&mut self) {
        self.cluster.hosts.cut.fill(NodeSet::EMPTY);
        self.settle();
    }

    /// The latest view becomes active, and all members learn of it.
    pub fn activate(&mut self) {
        self.cluster.activate();
        self.cluster.tell_members();
        self.settle();
    }

    /// Node 1 begins a new term, in which the report of this node is the last to arrive.
    pub fn new_term(&mut self, last: u8) {
        self.cluster.hosts.cut.fill(NodeSet::EMPTY);
        self.cut(last, 1);
        self.cluster.new_term(node(1));
        self.activate();
    }

    pub fn report(&self, id: u8) -> Report {
        self.cluster.hosts.all[node(id).index()].as_ref().expect("the node runs").report()
    }

    /// The frames that have been sent so far.
    pub fn frames(&self) -> u64 {
        self.cluster.hosts.ledger.totals.get("frames").copied().unwrap_or(0)
    }

    /// All processes end, and nothing may be left.
    pub fn finish(mut self) {
        self.cluster.hosts.check_pool();
        self.cluster.hosts.wind_up();
        self.run(0);
    }
}
