//! POSIX locks of a cluster file system: the coordinator of the view keeps one table for all nodes.
//!
//! ```text
//! kernel -> Client (every node) -- PlockRequests --> Server (the coordinator)
//! kernel <-                     <- PlockAnswers --
//! ```
//!
//! Each direction is a stream of batches. A batch is retransmitted until it is acknowledged, and carried out once, in
//! order. The server belongs to one term. Its table is empty when the term begins. Every member first reports the locks
//! that its processes hold, and no request is served before all members have.
//!
//! Two owners never hold conflicting locks (P1). Within a term the server's table ensures that. Between terms:
//!
//! - A node takes answers only from the coordinator of the view that it follows. So once it has reported its locks to
//!   one coordinator, no earlier one can grant it more.
//! - A coordinator serves only while its view is active. So all nodes outside the view are proven fenced.

mod client;
mod server;
mod table;

pub use client::{Client, PendingOp};
pub use server::{Server, Waiter};
pub use table::Entry;

use crate::base::{Incarnation, NodeId, Plock, PlockRequest, PlockResult, View};
use crate::wire::Message;

/// Retransmission interval for a batch; half a heartbeat interval at the defaults.
const REPEAT_MS: u64 = 100;

/// POSIX locks on this node: the client, and the server if this node is the coordinator.
#[derive(Debug)]
pub struct Plocks {
    me: NodeId,
    incarnation: Incarnation,
    view: Option<View>,
    active: bool,
    /// Requests and locks of this node's processes.
    pub client: Client,
    /// The locks of all nodes. Empty unless this node is the coordinator.
    pub server: Server,
}

impl Plocks {
    /// No locks, and no view yet.
    pub const fn new(me: NodeId) -> Plocks {
        Plocks {
            me,
            incarnation: Incarnation::NONE,
            view: None,
            active: false,
            client: Client::new(me),
            server: Server::new(),
        }
    }

    /// Follows the committed view; `None` if this node is not a member. `active`: the view is active and quorate.
    pub fn follow(&mut self, now_ms: u64, incarnation: Incarnation, view: Option<&View>, active: bool) {
        if (self.incarnation, self.view.as_ref(), self.active) == (incarnation, view, active) {
            return;
        }
        (self.incarnation, self.view, self.active) = (incarnation, view.copied(), active);
        self.client.follow(view);
        match view.filter(|view| view.coordinator() == Some(self.me) && view.has_member(self.me, incarnation)) {
            Some(view) => self.server.follow(now_ms, view, active),
            None => self.server.end(),
        }
    }

    /// Handles a message about POSIX locks. `from`: the sender and its incarnation. `answer` is called with each
    /// request that is now answered, and its result.
    pub fn frame(
        &mut self,
        now_ms: u64,
        from: (NodeId, Incarnation),
        message: &Message,
        answer: &mut dyn FnMut(PlockRequest, &Plock, PlockResult),
    ) {
        match message {
            Message::PlockRequests { term, batch, items, received_batch } => {
                self.server.take_requests(now_ms, from, (*batch, items), *received_batch, *term);
            }
            // Answers to an earlier incarnation of this node are ignored.
            Message::PlockAnswers { term, incarnation, batch, answers, received_batch }
                if *incarnation == self.incarnation =>
            {
                self.client.take_answers(
                    now_ms,
                    self.view.as_ref(),
                    from,
                    (*batch, answers),
                    (*term, *received_batch),
                    answer,
                );
            }
            _ => {}
        }
    }

    /// Sends all messages that are due. Those to this node itself are carried out at once.
    pub fn turn(
        &mut self,
        now_ms: u64,
        send: &mut dyn FnMut(NodeId, &Message),
        answer: &mut dyn FnMut(PlockRequest, &Plock, PlockResult),
    ) {
        while let Some((to, message)) = self.server.next_message(now_ms).or_else(|| self.client.next_message(now_ms)) {
            match to == self.me {
                true => self.frame(now_ms, (self.me, self.incarnation), &message, answer),
                false => send(to, &message),
            }
        }
    }

    /// When `turn` has to be called next unless a message arrives first.
    pub fn deadline_ms(&self) -> u64 {
        [self.client.deadline_ms(), self.server.deadline_ms()].into_iter().flatten().min().unwrap_or(u64::MAX)
    }
}
