//! Ordered and reliable streams of items over datagrams, one in each direction for each peer (go-back-N).
//!
//! Acknowledgements ride on the frames of the opposite stream, so a request and its answer take two datagrams. Items
//! wait in a tree until they are acknowledged, so there is never a reason to refuse one.

use heapless::Vec;
use serde::Serialize;

use crate::base::limits::NODES_MAX;
use crate::base::slab::Memory;
use crate::base::tree::{Item, Tree};
use crate::base::{NodeId, NodeSet};
use crate::wire::plocks::{Batch, ITEMS_BYTES_MAX, encoded_bytes};

/// Items are sent again if none is acknowledged for this long; half a heartbeat interval at the defaults.
const RESEND_MS: u64 = 100;
/// An acknowledgement waits this long for a frame to ride on.
const ACK_MS: u64 = 20;
/// Items that are sent and not acknowledged: about seven full frames.
const FLIGHT_MAX: u64 = 256;
/// This many typical items fill a frame.
const FRAME_ITEMS: u64 = 32;

/// The end of the streams that an instance serves.
#[derive(Clone, Copy, PartialEq)]
pub enum End {
    /// While two frames are on their way, it collects items for a full one, as in Nagle's algorithm (RFC 896). It
    /// delays its acknowledgements, because the next request usually follows at once.
    Client,
    /// It sends and acknowledges at once.
    Server,
}

#[derive(Clone, Copy)]
struct Queued<T> {
    to: NodeId,
    position: u64,
    item: T,
}

impl<T: Copy> Item for Queued<T> {
    type Key = (NodeId, u64);

    fn key(&self) -> Self::Key {
        (self.to, self.position)
    }
}

/// The two streams of one peer. All counts are of items.
#[derive(Clone, Copy, Default)]
struct Link {
    pushed: u64,
    sent: u64,
    acked: u64,
    /// The position at which the last frame began.
    last_frame: u64,
    resend_ms: u64,
    received: u64,
    /// The value of `received` in the last frame.
    told: u64,
    ack_ms: Option<u64>,
}

/// The streams of items of type `T` to all peers, and the positions in the streams from them.
pub struct Streams<T: Copy, M: Memory> {
    end: End,
    queue: Tree<Queued<T>, M>,
    links: [Link; NODES_MAX],
    /// The peers for which something may be due.
    busy: NodeSet,
}

impl<T: Copy + Serialize, M: Memory> Streams<T, M> {
    /// Streams with room for this many unacknowledged items in all.
    pub fn new(end: End, capacity: usize) -> Option<Self> {
        Some(Streams { end, queue: Tree::new(capacity)?, links: [Link::default(); NODES_MAX], busy: NodeSet::EMPTY })
    }

    /// Has an item been lost for lack of room?
    pub fn has_overflowed(&self) -> bool {
        self.queue.has_overflowed()
    }

    /// Begins new streams with all peers.
    pub fn clear(&mut self) {
        self.queue.clear();
        (self.links, self.busy) = ([Link::default(); NODES_MAX], NodeSet::EMPTY);
    }

    /// Begins new streams with one peer.
    pub fn reset(&mut self, peer: NodeId) {
        let link = core::mem::take(&mut self.links[peer.index()]);
        (link.acked..link.pushed).for_each(|position| _ = self.queue.remove((peer, position)));
    }

    /// Appends an item to the stream to a peer.
    pub fn push(&mut self, to: NodeId, item: T) {
        let link = &mut self.links[to.index()];
        self.queue.put(Queued { to, position: link.pushed, item });
        link.pushed += 1;
        self.busy.insert(to);
    }

    /// Does the peer keep up? Items that can wait or be dropped are pushed only then, which bounds the queue.
    pub fn keeps_up(&self, peer: NodeId) -> bool {
        let link = &self.links[peer.index()];
        link.pushed - link.acked < FLIGHT_MAX
    }

    /// Takes the acknowledgement of a batch, and returns those of its items that are next in the stream. Call
    /// [`taken`](Self::taken) with the number that were used; the peer repeats the others.
    pub fn receive<'a, U>(&mut self, now_ms: u64, from: NodeId, batch: &'a Batch<U>) -> &'a [U] {
        let link = &mut self.links[from.index()];
        if link.acked < batch.received && batch.received <= link.pushed {
            (link.acked..batch.received).for_each(|position| _ = self.queue.remove((from, position)));
            (link.acked, link.sent) = (batch.received, link.sent.max(batch.received));
            link.resend_ms = now_ms + RESEND_MS;
        }
        let Some(known) = link.received.checked_sub(batch.first) else { return &[] };
        if known > 0 && !batch.items.is_empty() {
            // The acknowledgement was lost, or this is the copy from the second network. The latter is usual.
            link.ack_ms.get_or_insert(now_ms + ACK_MS);
            self.busy.insert(from);
        }
        batch.items.get(known as usize..).unwrap_or_default()
    }

    /// Advances the stream from a peer by this many items.
    pub fn taken(&mut self, now_ms: u64, from: NodeId, count: usize) {
        let link = &mut self.links[from.index()];
        if count > 0 {
            link.received += count as u64;
            let may_wait = self.end == End::Client && link.received - link.told < FLIGHT_MAX / 2;
            link.ack_ms = Some(if may_wait { link.ack_ms.unwrap_or(now_ms + ACK_MS) } else { now_ms });
            self.busy.insert(from);
        }
    }

    /// The next batch that is due, and its receiver.
    pub fn next(&mut self, now_ms: u64) -> Option<(NodeId, Batch<T>)> {
        for peer in self.busy.iter() {
            let link = &mut self.links[peer.index()];
            if link.sent > link.acked && now_ms >= link.resend_ms {
                (link.sent, link.last_frame) = (link.acked, link.acked);
            }
            let unsent = (link.pushed - link.sent).min(FLIGHT_MAX.saturating_sub(link.sent - link.acked));
            let collects = self.end == End::Client && link.acked < link.last_frame && unsent < FRAME_ITEMS;
            if (unsent > 0 && !collects) || link.ack_ms.is_some_and(|ack_ms| now_ms >= ack_ms) {
                return Some((peer, self.batch(now_ms, peer, unsent)));
            }
            self.busy.set(peer, link.pushed > link.acked || link.ack_ms.is_some());
        }
        None
    }

    fn batch(&mut self, now_ms: u64, to: NodeId, unsent: u64) -> Batch<T> {
        let link = &mut self.links[to.index()];
        let mut batch = Batch { first: link.sent, received: link.received, items: Vec::new() };
        let mut bytes = 0;
        for queued in (link.sent..link.sent + unsent).map_while(|position| self.queue.get((to, position))) {
            bytes += encoded_bytes(&queued.item);
            if bytes > ITEMS_BYTES_MAX || batch.items.push(queued.item).is_err() {
                break;
            }
        }
        if link.sent == link.acked {
            link.resend_ms = now_ms + RESEND_MS;
        }
        if !batch.items.is_empty() {
            link.last_frame = link.sent;
        }
        (link.sent, link.told, link.ack_ms) = (link.sent + batch.items.len() as u64, link.received, None);
        batch
    }

    /// When `next` has to be called again unless something happens first.
    pub fn deadline_ms(&self) -> Option<u64> {
        let links = self.busy.iter().map(|peer| &self.links[peer.index()]);
        links.flat_map(|link| [link.ack_ms, (link.sent > link.acked).then_some(link.resend_ms)]).flatten().min()
    }
}
