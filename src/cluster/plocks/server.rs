//! The server for POSIX locks, which runs on the coordinator: one table with the locks of all nodes. It is empty at the
//! beginning of a term, and then filled by the reports of all members.

use heapless::Vec;

use super::REPEAT_MS;
use super::table::{Entry, Full, Table};
use crate::base::limits::{NODES_MAX, PLOCK_ENTRIES_MAX, PLOCK_WAITERS_MAX, PLOCKS_MAX};
use crate::base::{
    Incarnation, NodeId, NodeSet, PLOCK_ITEMS, Plock, PlockAnswer, PlockItem, PlockRequest, PlockResult, Term, View,
};
use crate::wire::Message;

/// A request that is blocked by a conflicting lock, or whose result is not yet in a batch of answers.
#[derive(Debug, Clone, Copy)]
pub struct Waiter {
    /// The node of the process.
    pub node: NodeId,
    op: u32,
    /// The requested lock.
    pub lock: Plock,
    /// The result, once the wait is over.
    outcome: Option<PlockResult>,
}

/// The streams from and to one member.
#[derive(Debug, Clone)]
struct Member {
    incarnation: Incarnation,
    /// The member has reported all locks that it holds.
    ready: bool,
    /// Number of the last batch that was carried out.
    received_batch: u32,
    /// That batch has to be acknowledged.
    ack_due: bool,
    /// Number of the last batch of answers.
    batch: u32,
    /// That batch, until it is acknowledged.
    answers: Option<[Option<PlockAnswer>; PLOCK_ITEMS]>,
    /// When the next message may be sent.
    next_ms: u64,
    /// Table entries reserved for this member: the most locks it could report to a new coordinator. Until it has
    /// acknowledged an answer, it may report locks that are no longer in the table.
    reserved: usize,
}

/// Serves the requests of all members while this node is the coordinator.
#[derive(Debug)]
pub struct Server {
    /// The term in which this node is the coordinator; `None` if another node is.
    term: Option<Term>,
    /// The view is active and quorate.
    active: bool,
    members: [Option<Member>; NODES_MAX],
    table: Table<PLOCK_ENTRIES_MAX>,
    /// A member reported a lock that did not fit. No lock is granted in this term, since it could conflict with that
    /// one.
    overfull: bool,
    waiters: Vec<Waiter, PLOCK_WAITERS_MAX>,
}

impl Server {
    /// A server that is not in use, because another node is the coordinator.
    pub const fn new() -> Server {
        Server {
            term: None,
            active: false,
            members: [const { None }; NODES_MAX],
            table: Table::new(),
            overfull: false,
            waiters: Vec::new(),
        }
    }

    /// Is this node the coordinator?
    pub fn is_coordinator(&self) -> bool {
        self.term.is_some()
    }

    /// Members that have not reported all their locks. No request is served until they have.
    pub fn missing_reports(&self) -> NodeSet {
        let members = self.members.iter().enumerate();
        let silent = members.filter(|(_, member)| member.as_ref().is_some_and(|member| !member.ready));
        silent.filter_map(|(index, _)| NodeId::new(index as u8 + 1)).collect()
    }

    /// All locks.
    pub fn locks(&self) -> &[Entry] {
        self.table.entries()
    }

    /// Requests blocked by a conflicting lock.
    pub fn waiters(&self) -> impl Iterator<Item = &Waiter> {
        self.waiters.iter().filter(|waiter| waiter.outcome.is_none())
    }

    /// Ends the term. The table is emptied, because another coordinator may grant locks that this one does not learn
    /// of.
    pub fn end(&mut self) {
        if self.is_coordinator() {
            (self.term, self.active, self.overfull) = (None, false, false);
            self.members = [const { None }; NODES_MAX];
            self.table.retain(|_| false);
            self.waiters.clear();
        }
    }

    /// Follows a view of which this node is the coordinator. `active`: the view is quorate and active, so nodes
    /// outside it cannot write any more.
    pub fn follow(&mut self, now_ms: u64, view: &View, active: bool) {
        if self.term != Some(view.id.term) {
            // Another node may have coordinated in between, and granted locks that are missing from this table.
            self.end();
            self.term = Some(view.id.term);
        }
        for index in 0..NODES_MAX {
            let Some(node) = NodeId::new(index as u8 + 1) else { continue };
            let incarnation = view.members.contains(node).then(|| view.incarnations.of(node));
            let place = &mut self.members[index];
            if place.as_ref().map(|member| member.incarnation) == incarnation {
                continue;
            }
            if place.is_some() {
                // The locks of a former member are void once the view is active, and no request is served before
                // that.
                self.table.retain(|entry| entry.node != node);
                self.waiters.retain(|waiter| waiter.node != node);
            }
            *place = incarnation.map(|incarnation| Member {
                incarnation,
                ready: false,
                received_batch: 0,
                ack_due: false,
                batch: 0,
                answers: None,
                next_ms: now_ms,
                reserved: 0,
            });
        }
        self.active = active;
        self.serve_waiters(now_ms);
    }

    /// Handles a member's batch of requests. `received_batch`: the last batch of answers that it has received.
    pub fn take_requests(
        &mut self,
        now_ms: u64,
        from: (NodeId, Incarnation),
        (batch, items): (u32, &[Option<PlockItem>; PLOCK_ITEMS]),
        received_batch: u32,
        term: Term,
    ) {
        let (node, incarnation) = from;
        if self.term != Some(term) {
            return;
        }
        let serves = self.serves();
        let Some(member) = self.members[node.index()].as_mut().filter(|member| member.incarnation == incarnation)
        else {
            return;
        };
        if received_batch == member.batch {
            member.answers = None;
        }
        // Answers must go out in the order in which the table changed: otherwise the member's own table could differ
        // from this one.
        let acknowledged = self.reserve(node);
        let Some(member) = &mut self.members[node.index()] else { return };
        let has_requests = items.iter().flatten().any(|item| matches!(item, PlockItem::Request { .. }));
        if batch == member.received_batch && batch > 0 {
            // The batch was retransmitted, so the acknowledgement was lost.
            member.ack_due = true;
        } else if batch == member.received_batch + 1 && acknowledged && (serves || !has_requests) {
            (member.received_batch, member.ack_due) = (batch, true);
            let mut answers = Vec::<PlockAnswer, PLOCK_ITEMS>::new();
            for item in items.iter().flatten() {
                if let Some(answer) = self.carry_out(node, item) {
                    // There are at most as many answers as items.
                    let _ = answers.push(answer);
                }
            }
            self.answer(now_ms, node, &answers);
        }
        self.serve_waiters(now_ms);
        self.reserve(node);
    }

    /// Once a member has acknowledged all answers, reserves only as many entries as it has locks. Returns whether all
    /// answers are acknowledged.
    fn reserve(&mut self, node: NodeId) -> bool {
        let Some(member) = &mut self.members[node.index()] else { return false };
        let unsent = self.waiters.iter().any(|waiter| waiter.node == node && waiter.outcome.is_some());
        let acknowledged = member.answers.is_none() && !unsent;
        if acknowledged {
            member.reserved = self.table.count(node);
        }
        acknowledged
    }

    /// Entries reserved for all members.
    fn reserved(&self) -> usize {
        self.members.iter().flatten().map(|member| member.reserved).sum()
    }

    /// Is the table full, so that new locks fail with ENOLCK?
    pub fn is_full(&self) -> bool {
        self.overfull || self.reserved() >= PLOCKS_MAX
    }

    /// Do the members hold more locks than fit? Then none is granted until another node becomes the coordinator.
    pub fn is_overfull(&self) -> bool {
        self.overfull
    }

    /// Changes a member's entries, unless that needs more than `limit` entries for all members. Entries reserved for
    /// other members count as used, so that everything the members report fits into the table of a new coordinator.
    fn change(
        &mut self,
        node: NodeId,
        limit: usize,
        change: impl FnOnce(&mut Table<PLOCK_ENTRIES_MAX>, usize) -> Result<(), Full>,
    ) -> Result<(), Full> {
        let reserved = self.reserved();
        let Some(member) = &mut self.members[node.index()] else { return Err(Full) };
        let node_limit = member.reserved + limit.saturating_sub(reserved);
        change(&mut self.table, node_limit)?;
        member.reserved = member.reserved.max(self.table.count(node));
        Ok(())
    }

    fn lock(&mut self, node: NodeId, lock: &Plock) -> Result<(), Full> {
        if self.overfull {
            return Err(Full);
        }
        self.change(node, PLOCKS_MAX, |table, node_limit| table.lock(node, lock, node_limit))
    }

    /// Are requests served? Only while the table has the locks of all nodes that can write to the disks.
    pub fn serves(&self) -> bool {
        self.active && self.members.iter().flatten().all(|member| member.ready)
    }

    /// Carries out one item of a batch. Returns the answer, if there is one now.
    fn carry_out(&mut self, node: NodeId, item: &PlockItem) -> Option<PlockAnswer> {
        match *item {
            PlockItem::Holds(lock) => {
                // Always fits, unless the previous coordinator ran a version with a larger table.
                let recorded =
                    self.change(node, PLOCK_ENTRIES_MAX, |table, node_limit| table.lock(node, &lock, node_limit));
                self.overfull |= recorded.is_err();
                None
            }
            PlockItem::Ready => {
                if let Some(member) = &mut self.members[node.index()] {
                    member.ready = true;
                }
                None
            }
            PlockItem::Leaves(lockspace) => {
                self.table.retain(|entry| entry.node != node || entry.lock.lockspace != lockspace);
                self.waiters.retain(|waiter| waiter.node != node || waiter.lock.lockspace != lockspace);
                None
            }
            PlockItem::Request { op, request, lock } => {
                self.request(node, op, request, &lock).map(|result| PlockAnswer { op, result })
            }
        }
    }

    /// Carries out a request. `None` if the answer follows later, or if the request has none.
    fn request(&mut self, node: NodeId, op: u32, request: PlockRequest, lock: &Plock) -> Option<PlockResult> {
        match request {
            PlockRequest::Get => Some(match self.table.conflicting(node, lock) {
                None => PlockResult::Free,
                Some(entry) => PlockResult::Conflict { node: entry.node, lock: entry.lock },
            }),
            PlockRequest::Cancel => {
                let waits = |waiter: &Waiter| waiter.node == node && waiter.lock == *lock && waiter.outcome.is_none();
                let place = self.waiters.iter().position(waits);
                Some(place.map_or(PlockResult::Free, |place| {
                    self.waiters.remove(place);
                    PlockResult::Done
                }))
            }
            PlockRequest::Other(_) => Some(PlockResult::NoRoom),
            PlockRequest::Unlock { closes: false } => {
                Some(result(
                    self.change(node, PLOCK_ENTRIES_MAX, |table, node_limit| table.unlock(node, lock, node_limit)),
                ))
            }
            PlockRequest::Unlock { closes: true } => {
                self.table.retain(|entry| !entry.is_owners(node, lock));
                // Other threads of the process may wait for a lock on this file. A lock granted now would outlive the
                // close.
                let is_closed = |waiter: &&mut Waiter| {
                    waiter.node == node && waiter.lock.owner == lock.owner && waiter.lock.same_file(lock)
                };
                self.waiters.iter_mut().filter(is_closed).for_each(|waiter| waiter.outcome = Some(PlockResult::Busy));
                None
            }
            PlockRequest::Lock { waits } => match (self.table.conflicting(node, lock), waits) {
                (None, _) => Some(result(self.lock(node, lock))),
                (Some(_), false) => Some(PlockResult::Busy),
                (Some(_), true) => {
                    let waiter = Waiter { node, op, lock: *lock, outcome: None };
                    self.waiters.push(waiter).is_err().then_some(PlockResult::NoRoom)
                }
            },
        }
    }

    /// Grants waiting requests in arrival order, and builds batches of answers for the members that have acknowledged
    /// their last one.
    fn serve_waiters(&mut self, now_ms: u64) {
        if !self.serves() {
            return;
        }
        for place in 0..self.waiters.len() {
            let Waiter { node, lock, outcome, .. } = self.waiters[place];
            if outcome.is_none() && self.table.conflicting(node, &lock).is_none() {
                self.waiters[place].outcome = Some(result(self.lock(node, &lock)));
            }
        }
        for index in 0..NODES_MAX {
            let Some(node) = NodeId::new(index as u8 + 1) else { continue };
            if self.members[index].as_ref().is_none_or(|member| member.answers.is_some()) {
                continue;
            }
            let mut answers = Vec::<PlockAnswer, PLOCK_ITEMS>::new();
            self.waiters.retain(|waiter| {
                let Some(result) = waiter.outcome.filter(|_| waiter.node == node) else { return true };
                // A result that does not fit is kept for the next batch.
                answers.push(PlockAnswer { op: waiter.op, result }).is_err()
            });
            self.answer(now_ms, node, &answers);
        }
    }

    /// Builds the next batch of answers to a member.
    fn answer(&mut self, now_ms: u64, node: NodeId, answers: &[PlockAnswer]) {
        let Some(member) = self.members[node.index()].as_mut().filter(|_| !answers.is_empty()) else { return };
        let mut batch = [None; PLOCK_ITEMS];
        batch.iter_mut().zip(answers).for_each(|(place, answer)| *place = Some(*answer));
        member.batch += 1;
        member.answers = Some(batch);
        member.next_ms = now_ms;
    }

    /// The next message that is due, and its receiver.
    pub fn next_message(&mut self, now_ms: u64) -> Option<(NodeId, Message)> {
        let term = self.term?;
        let due = |member: &Member| {
            member.ack_due || (now_ms >= member.next_ms && (member.answers.is_some() || !member.ready))
        };
        let index = self.members.iter().position(|member| member.as_ref().is_some_and(due))?;
        let member = self.members[index].as_mut()?;
        (member.ack_due, member.next_ms) = (false, now_ms + REPEAT_MS);
        let (incarnation, batch, received_batch) = (member.incarnation, member.batch, member.received_batch);
        let answers = member.answers.unwrap_or([None; PLOCK_ITEMS]);
        Some((
            NodeId::new(index as u8 + 1)?,
            Message::PlockAnswers { term, incarnation, batch, answers, received_batch },
        ))
    }

    /// When the next message is due unless one arrives first.
    pub fn deadline_ms(&self) -> Option<u64> {
        let waits = |member: &&Member| member.answers.is_some() || !member.ready;
        self.members.iter().flatten().filter(waits).map(|member| member.next_ms).min()
    }
}

fn result(done: Result<(), Full>) -> PlockResult {
    if done.is_ok() { PlockResult::Done } else { PlockResult::NoRoom }
}

impl Default for Server {
    fn default() -> Server {
        Server::new()
    }
}
