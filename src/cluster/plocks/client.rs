//! The client for POSIX locks, which runs on every node. It sends the requests of the node's processes to the
//! coordinator, and records the locks that they hold, to report them to the next coordinator.

use heapless::Vec;

use super::REPEAT_MS;
use super::table::{Entry, Full, Table};
use crate::base::limits::{LOCKSPACES_MAX, PLOCK_ENTRIES_MAX, PLOCK_OPS_MAX};
use crate::base::{
    Incarnation, NodeId, PLOCK_ITEMS, Plock, PlockAnswer, PlockItem, PlockRequest, PlockResult, Term, View,
};
use crate::wire::Message;

/// A process's request that has not been answered yet.
#[derive(Debug, Clone, Copy)]
pub struct PendingOp {
    number: u32,
    /// The request.
    pub request: PlockRequest,
    /// The range.
    pub lock: Plock,
    /// The request is in a batch of this session.
    sent: bool,
    /// The request will fail with ENOLCK, because there is no room for it. Even so it goes to the server, as a `Get`,
    /// to keep its place: newer kernels match the answers to non-blocking requests by their order (`dev_write` of
    /// fs/dlm/plock.c).
    refused: bool,
    /// The file was closed after this request. The coordinator drops the lock when it carries out the close, so a grant
    /// is not recorded here.
    closed: bool,
}

/// The streams to and from the server of one term.
#[derive(Debug, Clone)]
struct Session {
    server: NodeId,
    term: Term,
    /// Number of the last batch sent.
    batch: u32,
    /// That batch, until it is acknowledged.
    items: Option<[Option<PlockItem>; PLOCK_ITEMS]>,
    /// Number of held locks that were reported to the server. `Ready` follows the last one.
    reported: usize,
    ready_sent: bool,
    /// The server has acknowledged `Ready`, so requests may follow.
    ready: bool,
    /// Number of the last batch of answers received.
    received_batch: u32,
    /// That batch has to be acknowledged.
    ack_due: bool,
    /// When the next message may be sent.
    next_ms: u64,
}

/// Requests and locks of this node's processes.
#[derive(Debug)]
pub struct Client {
    me: NodeId,
    session: Option<Session>,
    ops: Vec<PendingOp, PLOCK_OPS_MAX>,
    number: u32,
    /// Locks held, to be reported to a new coordinator. The current one makes sure that they fit.
    held: Table<PLOCK_ENTRIES_MAX>,
    refusals: u32,
    /// Lockspaces that this node has left without the server knowing yet.
    left_lockspaces: Vec<u32, LOCKSPACES_MAX>,
    /// If a signal interrupts a wait for a lock, the kernel reports that by an unlock with `closes`. Kernels before
    /// Linux 6.6 do so; newer ones send `Cancel`.
    pub closes_interrupt: bool,
}

impl Client {
    /// No requests and no locks.
    pub const fn new(me: NodeId) -> Client {
        Client {
            me,
            session: None,
            ops: Vec::new(),
            number: 0,
            held: Table::new(),
            refusals: 0,
            left_lockspaces: Vec::new(),
            closes_interrupt: false,
        }
    }

    /// Locks held.
    pub fn locks(&self) -> &[Entry] {
        self.held.entries()
    }

    /// Outstanding requests.
    pub fn ops(&self) -> &[PendingOp] {
        &self.ops
    }

    /// Has the server received the locks of this node, so that it accepts requests?
    pub fn is_served(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.ready)
    }

    /// Requests that failed with ENOLCK since this agent started.
    pub fn refusals(&self) -> u32 {
        self.refusals
    }

    /// Is there room for another request? While there is none, requests stay in the kernel.
    pub fn has_room(&self) -> bool {
        !self.ops.is_full()
    }

    /// Queues a request from the kernel. Must be called only if `has_room`.
    pub fn request(&mut self, request: PlockRequest, lock: &Plock) {
        if request == (PlockRequest::Unlock { closes: true }) {
            let is_closed = |other: &Plock| other.owner == lock.owner && other.same_file(lock);
            // The kernel has dropped these locks already: do not report them to a new coordinator.
            self.forget(is_closed);
            // A request whose wait was interrupted gets no answer, because the kernel might give it to another thread.
            // If the coordinator has granted the lock, it drops it with this close. All other requests must be
            // answered, since a thread may sleep in the kernel until then.
            let interrupts = self.closes_interrupt;
            self.ops
                .retain(|op| !(interrupts && is_closed(&op.lock) && op.request == PlockRequest::Lock { waits: true }));
            self.ops.iter_mut().filter(|op| is_closed(&op.lock)).for_each(|op| op.closed = true);
        }
        // Half of the entries are reserved for unlocks and cancellations, because blocked requests depend on them.
        let releases = matches!(request, PlockRequest::Unlock { .. } | PlockRequest::Cancel);
        let room = self.ops.len() < PLOCK_OPS_MAX / 2;
        let refused = lock.start > lock.end || (!releases && !room) || matches!(request, PlockRequest::Other(_));
        self.number = self.number.wrapping_add(1);
        let pushed =
            self.ops.push(PendingOp { number: self.number, request, lock: *lock, sent: false, refused, closed: false });
        debug_assert!(pushed.is_ok(), "the caller has checked that there is room");
    }

    /// The kernel has left a lockspace, and has dropped all its locks and requests.
    pub fn leave_lockspace(&mut self, lockspace: u32) {
        self.forget(|lock| lock.lockspace == lockspace);
        self.ops.retain(|op| op.lock.lockspace != lockspace);
        if !self.left_lockspaces.contains(&lockspace) {
            // Full only if `LOCKSPACES_MAX` other lockspaces were left since the last batch. Then the server keeps the
            // locks of this one until its term ends.
            let _ = self.left_lockspaces.push(lockspace);
        }
    }

    /// Drops the locks for which `dropped` is true: the kernel has dropped them already.
    fn forget(&mut self, dropped: impl Fn(&Plock) -> bool) {
        if let Some(session) = &mut self.session {
            let reported = self.held.entries().iter().take(session.reported);
            session.reported -= reported.filter(|entry| dropped(&entry.lock)).count();
        }
        self.held.retain(|entry| !dropped(&entry.lock));
    }

    /// Called when this node follows another view, or none. Ends the session unless the term is still the same.
    pub fn follow(&mut self, view: Option<&View>) {
        if self.session.as_ref().is_some_and(|session| view.is_none_or(|view| view.id.term != session.term)) {
            self.session = None;
        }
    }

    /// Handles a batch of answers from the server. `received_batch`: the last batch of requests that the server has
    /// carried out. `answer` is called with each request that is now answered, and its result.
    pub fn take_answers(
        &mut self,
        now_ms: u64,
        view: Option<&View>,
        from: (NodeId, Incarnation),
        (batch, answers): (u32, &[Option<PlockAnswer>; PLOCK_ITEMS]),
        (term, received_batch): (Term, u32),
        answer: &mut dyn FnMut(PlockRequest, &Plock, PlockResult),
    ) {
        // Only the coordinator that this node follows may grant locks. Locks granted by an earlier or a later one would
        // be missing from the report to this one.
        if view.is_none_or(|view| server_of(view) != Some(from) || term != view.id.term) {
            return;
        }
        if self.session.is_none() {
            self.begin(now_ms, from.0, term);
        }
        let Some(session) = &mut self.session else { return };
        if received_batch == session.batch
            && let Some(items) = session.items.take()
        {
            session.ready |= items.contains(&Some(PlockItem::Ready));
            for item in items.into_iter().flatten() {
                if let PlockItem::Request { op, request: PlockRequest::Unlock { closes: true }, .. } = item {
                    // The server does not answer a close.
                    self.ops.retain(|other| other.number != op);
                }
            }
        }
        let any = answers.iter().any(Option::is_some);
        if any && batch == session.received_batch + 1 {
            (session.received_batch, session.ack_due) = (batch, true);
            for PlockAnswer { op, result } in answers.iter().flatten() {
                self.answered(*op, *result, answer);
            }
        } else if any && batch == session.received_batch {
            session.ack_due = true;
        }
    }

    /// Begins a session with the server of a new term.
    fn begin(&mut self, now_ms: u64, server: NodeId, term: Term) {
        // A new server knows neither the lockspaces that were left nor the outstanding requests.
        self.left_lockspaces.clear();
        self.ops.iter_mut().for_each(|op| op.sent = false);
        self.session = Some(Session {
            server,
            term,
            batch: 0,
            items: None,
            reported: 0,
            ready_sent: false,
            ready: false,
            received_batch: 0,
            ack_due: false,
            next_ms: now_ms,
        });
    }

    /// Handles one answer: records the change of the held locks, and calls `answer` with the result.
    fn answered(
        &mut self,
        number: u32,
        result: PlockResult,
        answer: &mut dyn FnMut(PlockRequest, &Plock, PlockResult),
    ) {
        let Some(place) = self.ops.iter().position(|op| op.number == number && op.sent) else { return };
        let PendingOp { request, lock, refused, closed, .. } = self.ops.remove(place);
        if (request, result) == (PlockRequest::Cancel, PlockResult::Done) {
            // The coordinator will not answer the cancelled request. If several are equal, both sides cancel the first
            // one.
            let waits = |op: &PendingOp| {
                op.request == PlockRequest::Lock { waits: true } && op.lock == lock && op.sent && !op.refused
            };
            if let Some(place) = self.ops.iter().position(waits) {
                self.ops.remove(place);
            }
        }
        let result = match (request, result) {
            // The close has dropped the lock before the waiting thread learned that it was granted.
            (PlockRequest::Lock { waits: true }, PlockResult::Done) if closed => PlockResult::Busy,
            _ => result,
        };
        let recorded = match request {
            _ if refused => Err(Full),
            PlockRequest::Lock { .. } if result == PlockResult::Done && !closed => {
                self.held.lock(self.me, &lock, PLOCK_ENTRIES_MAX)
            }
            PlockRequest::Unlock { .. } if result == PlockResult::Done => {
                self.held.unlock(self.me, &lock, PLOCK_ENTRIES_MAX)
            }
            _ => Ok(()),
        };
        // The coordinator never grants a lock that does not fit here. If that happens anyway, the process must not rely
        // on it, because it would not be reported to a new coordinator.
        let result = if recorded.is_ok() { result } else { PlockResult::NoRoom };
        self.refusals += u32::from(result == PlockResult::NoRoom);
        answer(request, &lock, result);
    }

    /// The next message to the server, if one is due.
    pub fn next_message(&mut self, now_ms: u64) -> Option<(NodeId, Message)> {
        self.compose(now_ms);
        let session = self.session.as_mut()?;
        if !session.ack_due && (session.items.is_none() || now_ms < session.next_ms) {
            return None;
        }
        (session.ack_due, session.next_ms) = (false, now_ms + REPEAT_MS);
        let items = session.items.unwrap_or([None; PLOCK_ITEMS]);
        let Session { term, batch, received_batch, server, .. } = *session;
        Some((server, Message::PlockRequests { term, batch, items, received_batch }))
    }

    /// Builds the next batch if the last one was acknowledged. A session begins with the locks that are held, followed
    /// by `Ready`. After that come the lockspaces that were left, and the requests.
    fn compose(&mut self, now_ms: u64) {
        let Client { session: Some(session), held, ops, left_lockspaces, .. } = self else { return };
        if session.items.is_some() {
            return;
        }
        let mut items = Vec::<PlockItem, PLOCK_ITEMS>::new();
        if !session.ready_sent {
            for entry in held.entries().iter().skip(session.reported).take(PLOCK_ITEMS) {
                let _ = items.push(PlockItem::Holds(entry.lock));
            }
            session.reported += items.len();
            // If the batch has room for `Ready`, it has all remaining locks. Otherwise another batch follows.
            session.ready_sent = items.push(PlockItem::Ready).is_ok();
        } else if session.ready {
            while !items.is_full()
                && let Some(lockspace) = left_lockspaces.pop()
            {
                let _ = items.push(PlockItem::Leaves(lockspace));
            }
            for op in ops.iter_mut().filter(|op| !op.sent) {
                let request = if op.refused { PlockRequest::Get } else { op.request };
                if items.push(PlockItem::Request { op: op.number, request, lock: op.lock }).is_err() {
                    break;
                }
                op.sent = true;
            }
        }
        if items.is_empty() {
            return;
        }
        let mut batch = [None; PLOCK_ITEMS];
        batch.iter_mut().zip(&items).for_each(|(place, item)| *place = Some(*item));
        session.batch += 1;
        session.items = Some(batch);
        session.next_ms = now_ms;
    }

    /// When the next message is due unless one arrives first.
    pub fn deadline_ms(&self) -> Option<u64> {
        self.session.as_ref().filter(|session| session.items.is_some()).map(|session| session.next_ms)
    }
}

/// The node that serves POSIX locks under this view, with its incarnation.
fn server_of(view: &View) -> Option<(NodeId, Incarnation)> {
    view.coordinator().map(|node| (node, view.incarnations.of(node)))
}
