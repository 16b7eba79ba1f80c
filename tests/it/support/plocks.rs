//! The POSIX locks of some nodes on a network without losses. Node 1 is the coordinator.

use std::collections::VecDeque;

use quorate::base::slab::Memory;
use quorate::base::{
    ConfigStamp, Directives, DiskChanges, DiskSet, Incarnation, Incarnations, NodeId, NodeSet, Plock, PlockRequest,
    PlockResult, Term, View, ViewId,
};
use quorate::cluster::plocks::report::Report;
use quorate::cluster::plocks::{Membership, Plocks};
use quorate::config::{LOCKS, Locks};

const INCARNATION: Incarnation = Incarnation(1);
pub const TRIES: PlockRequest = PlockRequest::Lock { waits: false };
pub const WAITS: PlockRequest = PlockRequest::Lock { waits: true };
/// The user of all requests.
pub const USER: u32 = 1000;

pub type Answer = (PlockRequest, Plock, PlockResult);

/// A write lock on one byte. The owner is also the process.
pub fn byte(node: u8, owner: u64, inode: u64, byte: u64) -> Plock {
    let node = NodeId::new(node).unwrap();
    Plock { lockspace: 1, inode, node, owner, pid: owner as u32, exclusive: true, start: byte, end: byte }
}

pub struct Nodes<M: Memory> {
    nodes: Vec<Plocks<M>>,
    now_ms: u64,
}

impl<M: Memory> Nodes<M> {
    pub fn new(count: u8, locks: Locks) -> Self {
        let members: NodeSet = (1..=count).filter_map(NodeId::new).collect();
        let view = View {
            id: ViewId { term: Term { counter: 1, node: members.first(), incarnation: INCARNATION }, sequence: 1 },
            members,
            victims: NodeSet::EMPTY,
            reregister: NodeSet::EMPTY,
            cleared_disks: DiskSet::EMPTY,
            disks: DiskChanges::NONE,
            forgotten: NodeSet::EMPTY,
            incarnations: Incarnations([INCARNATION; _]),
            holds_qdisk: false,
            qdisk_uuid: 0,
            config: ConfigStamp::NONE,
            config_before: ConfigStamp::NONE,
            directives: Directives::NONE,
        };
        let membership = Membership { incarnation: INCARNATION, view: Some(view), active: true, nodes: count.into() };
        let mut nodes: Vec<_> = members.iter().map(|node| Plocks::new(node, locks, false).unwrap()).collect();
        nodes.iter_mut().for_each(|node| node.follow(&membership));
        let mut all = Nodes { nodes, now_ms: 0 };
        // The first request of a cluster waits for the reports, and is then repeated.
        let early = all.ask(PlockRequest::Get, &byte(1, 0, 0, 0)).len();
        assert_eq!(early + all.pass(1_000).len(), 1);
        all
    }

    /// Makes a request on the lock's node. Returns all answers that follow from it.
    pub fn ask(&mut self, request: PlockRequest, lock: &Plock) -> Vec<Answer> {
        self.nodes[lock.node.index()].request(self.now_ms, request, lock, USER);
        self.exchange([lock.node].into())
    }

    /// Lets time pass in steps of 100 ms.
    pub fn pass(&mut self, ms: u64) -> Vec<Answer> {
        let mut answers = Vec::new();
        for _ in 0..ms / 100 {
            self.now_ms += 100;
            answers.extend(self.exchange((0..self.nodes.len()).filter_map(NodeId::from_index).collect()));
        }
        answers
    }

    /// Gives these nodes a turn, and then each node that receives a frame.
    fn exchange(&mut self, mut due: VecDeque<NodeId>) -> Vec<Answer> {
        let (mut answers, mut sent) = (Vec::new(), Vec::new());
        let kernel = &mut |request, lock: &Plock, result| answers.push((request, *lock, result));
        while let Some(from) = due.pop_front() {
            self.nodes[from.index()].turn(self.now_ms, &mut |to, frame| sent.push((to, frame.clone())), kernel);
            for (to, frame) in &sent {
                self.nodes[to.index()].receive(self.now_ms, (from, INCARNATION), frame, kernel);
                due.push_back(*to);
            }
            sent.clear();
        }
        answers
    }

    pub fn report(&self, node: u8) -> Box<Report> {
        let mut report = Box::new(Report::new(LOCKS));
        self.nodes[usize::from(node) - 1].report(&mut report);
        report
    }
}
