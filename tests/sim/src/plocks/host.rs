//! A host: its kernel, and the agent's thread that serves it.

use std::collections::BTreeMap;

use quorate::base::limits::FRAME_BYTES_MAX;
use quorate::base::{ClusterId, Incarnation, Key, NodeId, Nonce, Plock, PlockRequest, PlockResult, Term};
use quorate::cluster::plocks::report::Report;
use quorate::cluster::plocks::{Membership, Plocks};
use quorate::config::Locks;
use quorate::wire::Envelope;
use quorate::wire::plocks::{Body, Frame, ToClient, seal};

use super::heap::Heap;
use super::kernel::Kernel;
use super::ledger::Ledger;

/// Fewer items always fit into a frame, and signing takes time.
const SEALED_FROM: usize = 8;

/// A frame on its way.
#[derive(Clone)]
pub struct Datagram {
    pub from: (NodeId, Incarnation),
    pub to: NodeId,
    pub frame: Box<Frame>,
}

pub struct Host {
    pub id: NodeId,
    pub kernel: Kernel,
    pub inbox: Vec<Datagram>,
    /// The thread does not run before this time.
    pub stalled_until_ms: u64,
    pub limits: Locks,
    /// The last orders of the main loop, and whether the thread has still to read them.
    pub membership: Membership,
    has_orders: bool,
    plocks: Box<Plocks<Heap>>,
    deadline_ms: Option<u64>,
    /// The number of items that have been counted in each stream from this host's server.
    counted: BTreeMap<(Term, NodeId, Incarnation), u64>,
}

impl Host {
    pub fn new(id: NodeId, kernel: Kernel, limits: Locks) -> Host {
        let plocks = Box::new(Plocks::new(id, limits, kernel.is_old).expect("the heap has room"));
        let (inbox, stalled_until_ms, has_orders, deadline_ms, counted) = Default::default();
        let membership = Membership::NONE;
        Host { id, kernel, inbox, stalled_until_ms, limits, membership, has_orders, plocks, deadline_ms, counted }
    }

    /// The main loop posts its state.
    pub fn follow(&mut self, membership: &Membership) {
        if self.membership != *membership {
            (self.membership, self.has_orders) = (*membership, true);
        }
    }

    /// When the thread runs next unless something happens first.
    pub fn due_ms(&self) -> Option<u64> {
        let can_read = !self.kernel.unread.is_empty() && self.plocks.has_room();
        let is_woken = can_read || self.has_orders || !self.inbox.is_empty() || !self.kernel.left.is_empty();
        if is_woken { Some(0) } else { self.deadline_ms }.map(|due_ms| due_ms.max(self.stalled_until_ms))
    }

    /// One turn of the thread. Returns the frames that it has sent.
    pub fn turn(&mut self, ledger: &mut Ledger) -> Vec<Datagram> {
        let Host { id, kernel, plocks, membership, .. } = self;
        let (now_ms, from) = (ledger.now_ms, (*id, membership.incarnation));
        if std::mem::take(&mut self.has_orders) {
            plocks.follow(membership);
        }
        for Datagram { from, frame, .. } in self.inbox.drain(..) {
            plocks.receive(now_ms, from, &frame, &mut |it, lock, result| _ = kernel.answer(ledger, it, lock, result));
        }
        for lockspace in std::mem::take(&mut kernel.left) {
            plocks.leave_lockspace(now_ms, lockspace, &mut |it, lock, result| {
                _ = kernel.answer(ledger, it, lock, result)
            });
        }
        let first_new = kernel.unread.front().map_or(usize::MAX, |op| op.ticket);
        while plocks.has_room()
            && let Some(op) = kernel.read()
        {
            plocks.request(now_ms, op.request, &op.lock, op.user);
        }
        let is_coordinator = membership.view.as_ref().is_some_and(|view| view.coordinator() == Some(*id));
        let answer = &mut |request, lock: &Plock, result| {
            let is_new = kernel.answer(ledger, request, lock, result).is_some_and(|op| op.ticket >= first_new);
            if is_new && !is_coordinator && matches!((request, result), (PlockRequest::Lock { .. }, PlockResult::Done))
            {
                ledger.count("local grants");
            }
        };
        let mut sent = Vec::new();
        plocks.turn(now_ms, &mut |to, frame| sent.push(Datagram { from, to, frame: Box::new(frame.clone()) }), answer);
        if !plocks.has_room() {
            ledger.count("full windows");
        }
        self.deadline_ms = plocks.deadline_ms();
        if self.deadline_ms.is_some_and(|deadline_ms| deadline_ms <= now_ms) {
            ledger.fail("busy", format!("n{id} has a deadline in the past"));
        }
        sent.iter().for_each(|datagram| self.inspect(ledger, datagram));
        sent
    }

    /// Counts a frame and its news, and checks its size.
    fn inspect(&mut self, ledger: &mut Ledger, Datagram { from, to, frame }: &Datagram) {
        ledger.log(|| format!("n{} to n{to} in {}: {:?}", from.0, frame.term, frame.body));
        ledger.count("frames");
        let items = match &frame.body {
            Body::ToServer(batch) => batch.items.len(),
            Body::ToClient(batch) => {
                let counted = self.counted.entry((frame.term, *to, frame.incarnation)).or_default();
                for item in batch.items.iter().skip(counted.saturating_sub(batch.first) as usize) {
                    match item {
                        ToClient::Recall(_) => ledger.count("recalls"),
                        ToClient::Delegated(_) => ledger.count("delegations"),
                        _ => {}
                    }
                }
                *counted = (*counted).max(batch.first + batch.items.len() as u64);
                batch.items.len()
            }
        };
        let (cluster, nonce) = (ClusterId(1), Nonce(1));
        let envelope =
            Envelope { cluster, from: from.0, to: *to, incarnation: from.1, nonce, to_nonce: nonce, sequence: 0 };
        if items >= SEALED_FROM && seal(&Key::new(&[1; 32]), &envelope, frame, &mut [0; FRAME_BYTES_MAX]).is_none() {
            ledger.fail("FRAME", format!("{items} items do not fit into a frame"));
        }
    }

    /// The state that the agent would show.
    pub fn report(&self) -> Report {
        let mut report = Report::new(self.limits);
        self.plocks.report(&mut report);
        report
    }
}
