//! Verifies received frames. The checks have a fixed order, and every refusal is counted by its reason.
//!
//! No message is decoded before its signature is verified, and no state changes before the last check has passed.
//!
//! # Freshness
//! A frame is accepted only if it contains the nonce of this incarnation, so frames recorded in earlier boots or from a
//! copy of the cluster are rejected. All other signed frames are answered with a greeting that contains our nonce, so
//! the sender's next frame is accepted. The greeting also contains the nonce of the frame that it answers; the sender
//! accepts it only if it just sent that frame. Valid greetings are not answered. Thus a replayed frame causes at most
//! two greetings, and both are shorter than a full heartbeat.
//!
//! # Floods
//! Frames with our nonce are always verified. Verification of other frames is rate-limited while more frames are
//! refused than accepted.
//!
//! # Sessions and replays
//! A session is a peer's (incarnation, nonce) with a window over its sequence numbers. A node's incarnation only
//! increases, so frames from a lower incarnation are old, and a higher one replaces the session. A different nonce
//! under the *same* incarnation is never accepted: it is a replay from an agent that was restarted within the
//! incarnation, or a copy of the machine. A peer that really chose the same incarnation again is not locked out for
//! good: the caller is told (`Ungreeted::clone`), and if the other instance is silent, the greeting asks the peer to
//! choose a higher incarnation.

use core::fmt;

use zerocopy::FromBytes;

use super::envelope::{HEAD_BYTES, HeadBytes, MAGIC, TAG_BYTES, VERSION, decode};
use super::{Keys, Message};
use crate::base::limits::{FRAME_BYTES_MAX, NODES_MAX};
use crate::base::{ClusterId, Incarnation, Key, NodeId, NodeSet, Nonce};

/// A frame that passed all checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Opened {
    /// The sender.
    pub from: NodeId,
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// The sender's nonce.
    pub nonce: Nonce,
    /// The message.
    pub message: Message,
}

/// The sender of a refused frame, which needs a greeting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ungreeted {
    /// The node.
    pub node: NodeId,
    /// The nonce in its frame, which the greeting must contain.
    pub nonce: Nonce,
    /// After `Refusal::Clone`: the incarnation that the sender claims.
    pub clone: Option<Incarnation>,
    /// The sender knows our nonce but has no incarnation yet, and asks which of its incarnations are known. Only nodes
    /// with an incarnation answer that.
    pub asks: bool,
    /// The sender is not configured any more. It booted from an older image and must be told that it was removed.
    pub removed: bool,
    /// Index of the key that the sender used.
    key: u8,
}

/// Excess of refused over accepted frames that counts as a flood.
pub const NOISE_MAX: u16 = 32;
/// Rate limit for frames from unexpected addresses: one is verified per interval of this many ms.
pub const FOREIGN_MS: u64 = 100;

/// Why a frame was refused, in the order of the checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// The source address is not the sender's, and the limit for such frames is reached.
    Address,
    /// Shorter or longer than any frame.
    Length,
    /// Not a frame of this protocol.
    Magic,
    /// Another frame format version.
    Version,
    /// From another cluster.
    Cluster,
    /// Addressed to another node.
    Receiver,
    /// The sender has our own node id: a reflected frame or a copy of this machine.
    Own,
    /// The sender is not configured. It may be a removed node.
    UnknownSender,
    /// Not signed with any known key: a different key, forged or damaged.
    Tag,
    /// Does not contain our current nonce: the sender has not been greeted yet, or the frame is a replay.
    Stale,
    /// The message cannot be decoded.
    Message,
    /// From an earlier incarnation of the sender.
    OldIncarnation,
    /// The session's incarnation with another nonce: a replay, or two nodes with the same id.
    Clone,
    /// Received before, or older than the sequence window.
    Replay,
}

impl Refusal {
    /// All reasons in the order of the checks.
    pub const ALL: [Refusal; 14] = [
        Refusal::Address,
        Refusal::Length,
        Refusal::Magic,
        Refusal::Version,
        Refusal::Cluster,
        Refusal::Receiver,
        Refusal::Own,
        Refusal::UnknownSender,
        Refusal::Tag,
        Refusal::Stale,
        Refusal::Message,
        Refusal::OldIncarnation,
        Refusal::Clone,
        Refusal::Replay,
    ];

    /// The reason as one word, for counters and logs.
    pub const fn name(self) -> &'static str {
        match self {
            Refusal::Address => "address",
            Refusal::Length => "length",
            Refusal::Magic => "magic",
            Refusal::Version => "version",
            Refusal::Cluster => "cluster",
            Refusal::Receiver => "receiver",
            Refusal::Own => "own",
            Refusal::UnknownSender => "unknown-sender",
            Refusal::Tag => "tag",
            Refusal::Stale => "stale",
            Refusal::Message => "message",
            Refusal::OldIncarnation => "old-incarnation",
            Refusal::Clone => "clone",
            Refusal::Replay => "replay",
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Number of refused frames by reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Drops([u64; Refusal::ALL.len()]);

impl Drops {
    /// Count for one reason.
    pub const fn of(&self, refusal: Refusal) -> u64 {
        self.0[refusal as usize]
    }

    /// All reasons with their counts, including zeros.
    pub fn iter(&self) -> impl Iterator<Item = (Refusal, u64)> + '_ {
        Refusal::ALL.into_iter().map(|refusal| (refusal, self.of(refusal)))
    }

    fn count(&mut self, refusal: Refusal) {
        self.0[refusal as usize] = self.0[refusal as usize].saturating_add(1);
    }
}

/// The latest session of a peer.
#[derive(Debug, Clone, Copy)]
struct Session {
    incarnation: Incarnation,
    nonce: Nonce,
    /// Highest sequence number received.
    newest: u64,
    /// Bit i is set if `newest - i` was received.
    seen: u64,
}

impl Session {
    /// The session after this frame, or why the frame is refused.
    fn after(self, incarnation: Incarnation, nonce: Nonce, sequence: u64) -> Result<Session, Refusal> {
        if incarnation < self.incarnation {
            return Err(Refusal::OldIncarnation);
        }
        if incarnation > self.incarnation {
            return Ok(Session::begin(incarnation, nonce, sequence));
        }
        if nonce != self.nonce {
            return Err(Refusal::Clone);
        }
        if sequence > self.newest {
            let ahead = sequence - self.newest;
            let seen = if ahead < 64 { self.seen << ahead } else { 0 };
            return Ok(Session { newest: sequence, seen: seen | 1, ..self });
        }
        let behind = self.newest - sequence;
        if behind >= 64 || self.seen & (1 << behind) != 0 {
            return Err(Refusal::Replay);
        }
        Ok(Session { seen: self.seen | (1 << behind), ..self })
    }

    fn begin(incarnation: Incarnation, nonce: Nonce, sequence: u64) -> Session {
        Session { incarnation, nonce, newest: sequence, seen: 1 }
    }
}

/// Verifies frames received by one incarnation of this node.
#[derive(Debug, Clone)]
pub struct Verifier {
    cluster: ClusterId,
    me: NodeId,
    nonce: Nonce,
    peers: NodeSet,
    keys: Keys,
    sessions: [Option<Session>; NODES_MAX],
    drops: Drops,
    ungreeted: Option<Ungreeted>,
    /// Excess of refused over accepted frames since the last flood.
    noise: u16,
    /// When the next frame from an unexpected address may be verified.
    foreign_ms: u64,
}

impl Verifier {
    /// `peers` are the configured nodes, with or without this one.
    ///
    /// # Panics
    /// If the nonce is 0, which stands for an unknown nonce. All frames of peers that do not know us would be accepted.
    pub fn new(cluster: ClusterId, me: NodeId, nonce: Nonce, peers: NodeSet, keys: Keys) -> Verifier {
        assert!(nonce.0 != 0, "nonce 0 means unknown");
        Verifier {
            cluster,
            me,
            nonce,
            peers,
            keys,
            sessions: [None; NODES_MAX],
            drops: Drops::default(),
            ungreeted: None,
            noise: 0,
            foreign_ms: 0,
        }
    }

    /// Sets the configured nodes. Frames of all others are refused. Sessions of removed nodes are kept, so that their
    /// old frames stay invalid if they are added again.
    pub fn admit(&mut self, peers: NodeSet) {
        self.peers = peers;
    }

    /// Verifies a frame and decodes its message. Refusals are counted.
    pub fn open(&mut self, frame: &[u8]) -> Result<Opened, Refusal> {
        let opened = self.check(frame);
        match opened {
            Ok(_) => self.noise = self.noise.saturating_sub(1),
            Err(refusal) => self.refuse(refusal),
        }
        opened
    }

    /// True if a frame from an address that is not its sender's may be verified now. Ten per second are allowed for all
    /// senders together, which is enough to notice a removed machine.
    pub fn admits_foreign_address(&mut self, now_ms: u64) -> bool {
        let admits = now_ms >= self.foreign_ms;
        if admits {
            self.foreign_ms = now_ms + FOREIGN_MS;
        } else {
            self.refuse(Refusal::Address);
        }
        admits
    }

    /// Call this after each batch of frames. True if there was a flood; the caller should then pause, so that it does
    /// not wake up for every single frame.
    pub fn take_flood(&mut self) -> bool {
        let flooded = self.is_flooded();
        if flooded {
            self.noise = 0;
        }
        flooded
    }

    fn is_flooded(&self) -> bool {
        self.noise >= NOISE_MAX
    }

    fn refuse(&mut self, refusal: Refusal) {
        self.drops.count(refusal);
        self.noise = self.noise.saturating_add(1);
    }

    /// The sender to greet after a refusal, if any.
    pub fn take_ungreeted(&mut self) -> Option<Ungreeted> {
        self.ungreeted.take()
    }

    /// The key with which to sign the greeting.
    pub fn key_of(&self, ungreeted: &Ungreeted) -> &Key {
        self.keys.numbered(ungreeted.key)
    }

    /// The nonce to put into frames for this peer; 0 if unknown.
    pub fn address(&self, peer: NodeId) -> Nonce {
        self.session(peer).map_or(Nonce(0), |(_, nonce)| nonce)
    }

    /// The peer's incarnation and nonce in its latest session.
    pub fn session(&self, peer: NodeId) -> Option<(Incarnation, Nonce)> {
        self.sessions[peer.index()].map(|session| (session.incarnation, session.nonce))
    }

    /// The keys by peer.
    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    /// The keys by peer, mutable.
    pub fn keys_mut(&mut self) -> &mut Keys {
        &mut self.keys
    }

    /// Refused frames by reason.
    pub fn drops(&self) -> &Drops {
        &self.drops
    }

    fn check(&mut self, frame: &[u8]) -> Result<Opened, Refusal> {
        if frame.len() <= HEAD_BYTES + TAG_BYTES || frame.len() > FRAME_BYTES_MAX {
            return Err(Refusal::Length);
        }
        let (head, _) = HeadBytes::ref_from_prefix(frame).map_err(|_| Refusal::Length)?;
        if head.magic != *MAGIC {
            return Err(Refusal::Magic);
        }
        if head.version != VERSION {
            return Err(Refusal::Version);
        }
        if head.cluster.get() != self.cluster.0 {
            return Err(Refusal::Cluster);
        }
        if head.to != self.me.get() {
            return Err(Refusal::Receiver);
        }
        if head.from == self.me.get() {
            return Err(Refusal::Own);
        }
        let from = NodeId::new(head.from).ok_or(Refusal::UnknownSender)?;
        let (signed, tag) = frame.split_at(frame.len() - TAG_BYTES);
        let removed = !self.peers.contains(from);
        let fresh = head.to_nonce.get() == self.nonce.0;
        if !fresh && self.is_flooded() {
            return Err(Refusal::Stale);
        }
        let key =
            self.keys.find(from, signed, tag).ok_or(if removed { Refusal::UnknownSender } else { Refusal::Tag })?;
        let (incarnation, nonce, sequence) =
            (Incarnation(head.incarnation.get()), Nonce(head.nonce.get()), head.sequence.get());
        let ungreeted = Ungreeted { node: from, nonce, clone: None, asks: false, removed, key };
        if removed || !fresh {
            self.ungreeted = Some(ungreeted);
            return Err(if removed { Refusal::UnknownSender } else { Refusal::Stale });
        }
        let message: Message = decode(&signed[HEAD_BYTES..]).ok_or(Refusal::Message)?;
        let session = match self.sessions[from.index()] {
            None => Session::begin(incarnation, nonce, sequence),
            Some(session) => session.after(incarnation, nonce, sequence).inspect_err(|refusal| {
                // The sender must learn that there is a later incarnation. Greetings are not answered, or two nodes
                // could exchange them forever, unless the sender has no incarnation yet.
                let greeting = matches!(message, Message::Greeting { .. });
                let asks = greeting && incarnation == Incarnation::NONE;
                if *refusal != Refusal::Replay && (asks || !greeting) && !self.is_flooded() {
                    let clone = (*refusal == Refusal::Clone).then_some(incarnation);
                    self.ungreeted = Some(Ungreeted { clone, asks, ..ungreeted });
                }
            })?,
        };
        self.sessions[from.index()] = Some(session);
        let configs = if let Message::Heartbeat(beat) = &message { Some([beat.config, beat.staged]) } else { None };
        self.keys.record_frame(from, key, configs);
        Ok(Opened { from, incarnation, nonce, message })
    }
}
