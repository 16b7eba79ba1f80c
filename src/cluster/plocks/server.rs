//! The server for POSIX locks, which runs on the coordinator. It knows which members use each file, delegates a file
//! that only one uses, and decides on the locks of all others. It begins each term empty, and is filled by the reports
//! of all members.

use core::ops::Bound;

use super::doubts::Doubts;
use super::limits::{SHARES, WINDOW};
use super::streams::{End, Streams};
use super::table::{Released, Table};
use crate::base::limits::NODES_MAX;
use crate::base::slab::Memory;
use crate::base::tree::{Item, Tree};
use crate::base::{FileId, Incarnation, NodeId, NodeSet, Plock, PlockRequest, PlockUsage, Term, View};
use crate::config::Locks;
use crate::wire::plocks::{Batch, Body, Frame, Opening, Probe, ToClient, ToServer};

/// A member's use of a file.
#[derive(Clone, Copy)]
struct Use {
    opening: Opening,
    node: NodeId,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    /// Its `Open` is not answered, because the file is being recalled from another member.
    Opening,
    /// Its locks and waiters are in the table.
    Shared,
    /// It decides alone.
    Delegated,
    /// It decides alone until it has returned the file.
    Recalled,
}

impl Item for Use {
    type Key = (FileId, u8);

    fn key(&self) -> Self::Key {
        (self.opening.file, self.node.get())
    }
}

#[derive(Clone, Copy, Default)]
struct Member {
    incarnation: Incarnation,
    /// The size of its own pool.
    pool: u32,
    /// Never less than the member believes, because it lowers its own before it tells.
    allowance: u32,
    usage: PlockUsage,
    /// The members whose last usage it has not been sent.
    untold: NodeSet,
}

/// Serves all members while this node is the coordinator.
pub struct Server<M: Memory> {
    /// The term in which this node is the coordinator; `None` if another node is.
    term: Option<Term>,
    /// The view is active and quorate.
    active: bool,
    /// The number of configured nodes.
    nodes: u32,
    members: NodeSet,
    /// The members that have been asked for their reports, and those that have completed them.
    asked: NodeSet,
    ready: NodeSet,
    states: [Member; NODES_MAX],
    uses: Tree<Use, M>,
    /// The locks and waiters of the shared files.
    pub table: Table<M>,
    doubts: Doubts<M>,
    streams: Streams<ToClient, M>,
}

impl<M: Memory> Server<M> {
    /// A server that is not in use, with room for all that the members can hold.
    pub fn new(limits: &Locks) -> Option<Self> {
        let entries = limits.max as usize + NODES_MAX * 2 * WINDOW;
        Some(Server {
            term: None,
            active: false,
            nodes: 0,
            members: NodeSet::EMPTY,
            asked: NodeSet::EMPTY,
            ready: NodeSet::EMPTY,
            states: [Member::default(); NODES_MAX],
            // Members also keep files in which they have no lock.
            uses: Tree::new(2 * entries)?,
            table: Table::new(entries)?,
            doubts: Doubts::new(entries / 2)?,
            // A file may be delegated and recalled before its member has read either.
            streams: Streams::new(End::Server, 4 * entries)?,
        })
    }

    /// The members whose reports are awaited. Nothing is served until they have come.
    pub fn missing_reports(&self) -> NodeSet {
        self.asked.without(self.ready)
    }

    /// Have the members reported more than fits, because an earlier coordinator had a larger pool? A lock that was lost
    /// could be granted again, so the server is silent for the rest of its term.
    pub fn has_overflowed(&self) -> bool {
        self.table.has_overflowed()
            || self.uses.has_overflowed()
            || self.doubts.has_overflowed()
            || self.streams.has_overflowed()
    }

    /// Does the server know the files and locks of all nodes that can write to the disks?
    fn serves(&self) -> bool {
        self.active && self.ready == self.members
    }

    /// Follows a view of which this node is the coordinator, or none. `active`: the view is quorate and active, so
    /// nodes outside it cannot write any more. `nodes`: the number of configured nodes.
    pub fn follow(&mut self, view: Option<&View>, active: bool, nodes: u32) {
        if self.term != view.map(|view| view.id.term) {
            // Another node may coordinate in between, and grant locks that this one does not learn of.
            self.term = view.map(|view| view.id.term);
            (self.members, self.asked, self.ready) = (NodeSet::EMPTY, NodeSet::EMPTY, NodeSet::EMPTY);
            self.uses.clear();
            self.table.clear();
            self.doubts.clear();
            self.streams.clear();
        }
        (self.active, self.nodes) = (active, nodes);
        let Some(view) = view else { return };
        let is_used = !self.asked.is_empty();
        for node in self.members.iter() {
            if !view.has_member(node, self.states[node.index()].incarnation) {
                self.forget(node);
            }
        }
        for node in view.members.without(self.members).iter() {
            let incarnation = view.incarnations.of(node);
            self.states[node.index()] = Member { incarnation, untold: view.members, ..Member::default() };
        }
        self.members = view.members;
        if is_used {
            self.ask_for_reports();
        }
        self.resume();
    }

    /// Forgets a former member. Its locks are void once the view is active, and nothing is served before that.
    fn forget(&mut self, node: NodeId) {
        [&mut self.members, &mut self.asked, &mut self.ready].into_iter().for_each(|set| set.remove(node));
        self.streams.reset(node);
        let mut from = Bound::Unbounded;
        while let Some(found) = self.uses.seek(from, 0) {
            from = Bound::Excluded(found.key());
            if found.node == node {
                self.close(node, found.opening.file);
            }
        }
    }

    fn ask_for_reports(&mut self) {
        self.members.without(self.asked).iter().for_each(|node| self.streams.push(node, ToClient::Report));
        self.asked = self.members;
    }

    /// Handles a member's batch. Apart from its report, its items are left to be repeated while nothing is served.
    pub fn receive(&mut self, now_ms: u64, from: (NodeId, Incarnation), term: Term, batch: &Batch<ToServer>) {
        let (node, incarnation) = from;
        let is_member = self.members.contains(node) && self.states[node.index()].incarnation == incarnation;
        if self.term != Some(term) || !is_member {
            return;
        }
        self.ask_for_reports();
        let mut count = 0;
        for item in self.streams.receive(now_ms, node, batch) {
            if self.ready.contains(node) && !self.serves() {
                break;
            }
            self.carry_out(now_ms, node, *item);
            count += 1;
        }
        self.streams.taken(now_ms, node, count);
    }

    fn carry_out(&mut self, now_ms: u64, node: NodeId, item: ToServer) {
        match item {
            ToServer::Has { file: opening, delegated } => {
                self.uses.put(Use { opening, node, stage: if delegated { Stage::Delegated } else { Stage::Shared } });
            }
            ToServer::Holds(lock) => _ = self.table.lock(&lock),
            ToServer::Waits(lock) => self.table.waiters.add(now_ms, &lock),
            ToServer::Downgrades(lock) => self.doubts.downgrades.add(now_ms, &lock),
            ToServer::Unlocks(lock) => self.doubts.unlocks.add(now_ms, &lock),
            ToServer::Ready { allowance, pool } => {
                self.states[node.index()] = Member { allowance, pool, ..self.states[node.index()] };
                self.ready.insert(node);
                self.resume();
            }
            ToServer::Open(opening) => {
                self.uses.put(Use { opening, node, stage: Stage::Opening });
                self.settle(opening.file);
            }
            ToServer::Close(file) => {
                self.close(node, file);
                self.wake(Released::all(file));
                self.settle(file);
            }
            ToServer::Returned(file) => {
                if let Some(found) = self.uses.get((file, node.get())) {
                    self.uses.put(Use { stage: Stage::Shared, ..found });
                }
                self.settle(file);
            }
            ToServer::Request { op, request, lock } => self.request(now_ms, op, request, &lock),
            ToServer::Wants(entries) => self.allow(node, entries),
            ToServer::Usage(usage) => {
                self.states[node.index()].usage = usage;
                self.members.iter().for_each(|other| self.states[other.index()].untold.insert(node));
            }
            ToServer::Probe(probe) => {
                if let Some(lock) = self.table.conflict(&probe.lock).filter(|lock| self.streams.keeps_up(lock.node)) {
                    self.streams.push(lock.node, ToClient::Probe(Probe { lock, ..probe }));
                }
            }
        }
    }

    fn request(&mut self, now_ms: u64, op: u32, request: PlockRequest, lock: &Plock) {
        // The request has crossed a `Delegated`, and the member carries it out itself.
        if self.uses.get((lock.file(), lock.node.get())).is_none_or(|found| found.stage != Stage::Shared) {
            return;
        }
        let result = self.table.decide(request, lock);
        self.streams.push(lock.node, ToClient::Answer { op, result });
        if let Some(released) = self.table.record(now_ms, request, lock, result) {
            self.wake(released);
        }
    }

    fn wake(&mut self, mut released: Released) {
        while let Some(lock) = self.table.grant_next(&mut released) {
            self.streams.push(lock.node, ToClient::Granted(lock));
        }
    }

    fn close(&mut self, node: NodeId, file: FileId) {
        self.uses.remove((file, node.get()));
        self.table.remove_node(file, node);
    }

    /// Takes the next step towards this: a file that one member uses is delegated to it, and any other is shared.
    fn settle(&mut self, file: FileId) {
        let uses: heapless::Vec<Use, NODES_MAX> = self.uses.range((file, 0)..=(file, u8::MAX), 0).collect();
        let is_away = uses.iter().any(|found| matches!(found.stage, Stage::Delegated | Stage::Recalled));
        for found in &uses {
            let (stage, item) = match (found.stage, uses.len()) {
                (Stage::Opening | Stage::Shared, 1) => {
                    // The member has heard all answers before it hears this, so its own record is complete.
                    self.table.remove_node(file, found.node);
                    (Stage::Delegated, ToClient::Delegated(found.opening))
                }
                (Stage::Delegated, 2..) => (Stage::Recalled, ToClient::Recall(found.opening)),
                (Stage::Opening, _) if !is_away => (Stage::Shared, ToClient::Shared(found.opening)),
                _ => continue,
            };
            self.uses.put(Use { stage, ..*found });
            self.streams.push(found.node, item);
        }
    }

    /// Catches up on all files if the server has begun to serve: members may have gone, with their locks.
    fn resume(&mut self) {
        if !self.serves() {
            return;
        }
        self.repeat_downgrades();
        let mut from = Bound::Unbounded;
        while let Some(Use { opening: Opening { file, .. }, .. }) = self.uses.seek(from, 0) {
            from = Bound::Excluded((file, u8::MAX));
            self.wake(Released::all(file));
            self.settle(file);
        }
    }

    /// The last coordinator may have granted a downgrade, and let another reader in, without the owner knowing. If the
    /// request failed now, the owner would rely on its write lock beside that reader. So downgrades come before all
    /// other requests. One that was granted before can be in conflict only with another one that is not repeated yet.
    fn repeat_downgrades(&mut self) {
        while let Some(lock) = self.doubts.take_downgrade(&self.table) {
            // Its node may have left the view since its report.
            if self.uses.get((lock.file(), lock.node.get())).is_some() {
                self.table.lock(&lock);
                if self.table.waiters.take(&lock) {
                    self.streams.push(lock.node, ToClient::Granted(lock));
                }
            }
        }
        self.doubts.clear();
    }

    /// Changes a member's allowance. All allowances fit into the smallest pool, so that any member can take over as the
    /// coordinator, and a share is kept for every other configured node.
    fn allow(&mut self, node: NodeId, wanted: u32) {
        let state = |node: NodeId| &self.states[node.index()];
        let pool = self.members.iter().map(|member| state(member).pool).min().unwrap_or(0);
        let nodes = self.nodes.max(self.members.count());
        let share = pool / (SHARES * nodes);
        let others = self.members.without(NodeSet::of(node)).iter().map(|other| state(other).allowance.max(share));
        let kept = others.fold((nodes - self.members.count()) * share, u32::saturating_add);
        let allowance = wanted.max(share).min(pool.saturating_sub(kept).max(state(node).allowance));
        self.states[node.index()].allowance = allowance;
        self.streams.push(node, ToClient::Allows { allowance, share });
    }

    /// The next frame that is due, and its receiver.
    pub fn next(&mut self, now_ms: u64) -> Option<(NodeId, Frame)> {
        for to in self.ready.iter() {
            if !self.states[to.index()].untold.is_empty() && self.streams.keeps_up(to) {
                let untold = core::mem::take(&mut self.states[to.index()].untold).intersection(self.members);
                for of in untold.without(NodeSet::of(to)).iter() {
                    self.streams.push(to, ToClient::Usage(of, self.states[of.index()].usage));
                }
            }
        }
        let term = self.term.filter(|_| !self.has_overflowed())?;
        let (to, batch) = self.streams.next(now_ms)?;
        Some((to, Frame { term, incarnation: self.states[to.index()].incarnation, body: Body::ToClient(batch) }))
    }

    /// When `next` has to be called again unless something happens first.
    pub fn deadline_ms(&self) -> Option<u64> {
        self.streams.deadline_ms().filter(|_| !self.has_overflowed())
    }
}
