//! Directives: the decisions about services that must outlive a coordinator, such as an operator's `stop`. They are
//! part of the view, so they are agreed and stored like the membership (rule V6).

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::limits::SERVICES_MAX;
use super::{NodeId, NodeSet, ServiceId, serde_array};

/// The kinds of requests. The numbers are those on the quorum disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Verb {
    /// Let the service run, on the named node if there is one, and forget its failures.
    Start = 1,
    /// Stop the service, and keep it stopped. A named node gets its devices for a repair (rule X6).
    Stop,
    /// Stop the service and start it on the same node.
    Restart,
    /// Move the service to the named node.
    Move,
    /// Neither check, start nor stop the service.
    Freeze,
    /// End a freeze.
    Thaw,
    /// Move all services off the named node, and keep them off.
    Drain,
    /// End a drain.
    Undrain,
    /// By the coordinator only: the named node cannot stop the service, and resets itself (rule V3).
    Reset,
    /// By the coordinator only: the service is active on several nodes, and is stopped on all (rule V4).
    Conflict,
    /// By the coordinator only: the named node has had a disk fault, and resets itself so that it is fenced (rule V7).
    ResetAfterFault,
    /// By the coordinator only: the named node could not stop the service for a move, and runs it again (rule S3).
    Pin,
    /// Believe that the script of an outdated definition has stopped (rule S8). No view records this.
    Forget,
    /// By the named node only: its drain ends, because the service has found no other node (rule S3).
    DrainFailed,
}

impl Verb {
    /// True if the operator may have repaired something before this request, so that earlier failures are forgotten.
    pub const fn forgets_failures(self) -> bool {
        matches!(self, Verb::Start | Verb::Move | Verb::Restart | Verb::Thaw)
    }

    /// All verbs, in the order of their numbers.
    pub const ALL: [Verb; 14] = {
        use Verb::*;
        [
            Start,
            Stop,
            Restart,
            Move,
            Freeze,
            Thaw,
            Drain,
            Undrain,
            Reset,
            Conflict,
            ResetAfterFault,
            Pin,
            Forget,
            DrainFailed,
        ]
    };
}

/// A request to change the directives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ServiceRequest {
    /// The change.
    pub verb: Verb,
    /// The service; `NONE` for `Drain` and `Undrain`.
    pub service: ServiceId,
    /// The node that the verb names.
    pub node: Option<NodeId>,
    /// The owner is reset if it cannot stop the service.
    pub force: bool,
}

impl ServiceRequest {
    /// Does it give the devices of a stopped service to a node?
    pub fn is_repair(&self) -> bool {
        self.verb == Verb::Stop && self.node.is_some()
    }

    /// May it stop a service that is then to start again?
    pub fn interrupts(&self) -> bool {
        matches!((self.verb, self.node), (Verb::Restart | Verb::Move | Verb::Drain, _) | (Verb::Start, Some(_)))
    }
}

/// A request that a view has carried out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Amendment {
    /// Tells a request from an equal one before it. Wraps around.
    pub serial: u8,
    /// The node on which the request was made.
    pub by: NodeId,
    /// The request.
    pub request: ServiceRequest,
}

bitflags::bitflags! {
    /// The flags of a directive.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
    pub struct Flags: u8 {
        /// The service stays stopped until an operator starts it.
        const STOPPED = 1;
        /// It was stopped because it was active on several nodes.
        const CONFLICT = 2;
        /// An operator has frozen it.
        const FROZEN = 4;
        /// A node was reset because it could not stop the service. No further node is.
        const RESET_USED = 8;
        /// A node was evicted for a disk fault under the service. No further node is, until it has run well for a
        /// while.
        const FAULT_RESET_USED = 16;
        /// Its owner could not stop it for a move or a restart. It stays on `moved_to` for as long as it can run there.
        const PINNED = 32;
    }
}

/// The directive for one service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Directive {
    /// Its flags.
    pub flags: Flags,
    /// The node to which an operator has moved it, for as long as it can run there.
    pub moved_to: Option<NodeId>,
    /// A node on which its last start has failed. That node would forget this when it reboots (rule S12).
    pub failed_on: Option<NodeId>,
}

impl Directive {
    /// The directive of a service about which nothing was decided.
    pub const NONE: Directive = Directive { flags: Flags::empty(), moved_to: None, failed_on: None };

    /// Does this request declare the nodes repaired on which the start has failed? Only `service start` does, and only
    /// for a service that is not stopped. A start after a stop is routine, as a thaw or a move is.
    pub fn is_vouched_for(&self, verb: Verb) -> bool {
        verb == Verb::Start && !self.flags.contains(Flags::STOPPED)
    }

    /// Carries out a request about this service.
    fn amend(&mut self, request: ServiceRequest) {
        let cleared = Flags::STOPPED | Flags::CONFLICT | Flags::RESET_USED | Flags::FAULT_RESET_USED;
        if self.is_vouched_for(request.verb) {
            self.failed_on = None;
        }
        match request.verb {
            Verb::Start | Verb::Move => {
                (self.flags, self.moved_to) = (self.flags - cleared - Flags::PINNED, request.node)
            }
            Verb::Restart => self.flags -= cleared,
            Verb::Stop => (self.flags, self.moved_to) = (self.flags | Flags::STOPPED, None),
            Verb::Freeze => self.flags |= Flags::FROZEN,
            Verb::Thaw => self.flags -= Flags::FROZEN,
            Verb::Reset => self.flags |= Flags::RESET_USED,
            Verb::ResetAfterFault => self.flags |= Flags::FAULT_RESET_USED,
            Verb::Conflict => self.flags |= Flags::STOPPED | Flags::CONFLICT,
            Verb::Pin => (self.flags, self.moved_to) = (self.flags | Flags::PINNED, request.node),
            Verb::Drain | Verb::Undrain | Verb::DrainFailed | Verb::Forget => {}
        }
    }
}

/// The directives of a view.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Directives {
    /// The services that have a directive. Unused entries have `ServiceId::NONE`.
    entries: [(ServiceId, Directive); SERVICES_MAX],
    /// Nodes that run no services.
    pub drained: NodeSet,
    /// The last request. Every member sees every request, because the next one waits for an active view.
    pub last: Option<Amendment>,
}

const UNUSED: (ServiceId, Directive) = (ServiceId::NONE, Directive::NONE);
const ENTRY_BYTES: usize = 5;

/// A frame carries the same bytes as a slot.
impl Serialize for Directives {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serde_array::serialize(&self.encode(), serializer)
    }
}

impl<'de> Deserialize<'de> for Directives {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Directives, D::Error> {
        let bytes = serde_array::deserialize(deserializer)?;
        Directives::decode(&bytes).ok_or_else(|| de::Error::custom("invalid directives"))
    }
}

impl Directives {
    /// No directives. Encoded as zeros.
    pub const NONE: Directives = Directives { entries: [UNUSED; SERVICES_MAX], drained: NodeSet::EMPTY, last: None };
    /// Size of the encoding, which docs/internals/qdisk-format.md describes.
    pub const BYTES: usize = 8 + 7 + ENTRY_BYTES * SERVICES_MAX;

    /// The directive for a service.
    pub fn of(&self, service: ServiceId) -> Directive {
        self.entries.iter().find(|(id, _)| *id == service).map_or(Directive::NONE, |(_, directive)| *directive)
    }

    /// Replaces the directive for a service. There is room once `retain` has dropped those of other configurations.
    pub fn set(&mut self, service: ServiceId, directive: Directive) {
        let position = |wanted| self.entries.iter().position(|(id, _)| *id == wanted);
        if let Some(index) = position(service).or_else(|| position(ServiceId::NONE)) {
            self.entries[index] = if directive == Directive::NONE { UNUSED } else { (service, directive) };
        }
    }

    /// Drops the directives of services that are not configured.
    pub fn retain(&mut self, is_configured: impl Fn(ServiceId) -> bool) {
        self.entries.iter_mut().filter(|(id, _)| !is_configured(*id)).for_each(|entry| *entry = UNUSED);
    }

    /// Carries out a request that was made on node `by`.
    pub fn amend(&mut self, by: NodeId, request: ServiceRequest) {
        self.last = Some(Amendment { serial: self.last.map_or(0, |last| last.serial.wrapping_add(1)), by, request });
        match (request.verb, request.node) {
            (Verb::Drain | Verb::Undrain | Verb::DrainFailed, Some(node)) => {
                self.drained.set(node, request.verb == Verb::Drain)
            }
            _ => {
                let mut directive = self.of(request.service);
                directive.amend(request);
                self.set(request.service, directive);
            }
        }
    }

    /// The bytes in a slot and in a frame.
    pub fn encode(&self) -> [u8; Directives::BYTES] {
        let byte = |node: Option<NodeId>| node.map_or(0, NodeId::get);
        let mut bytes = [0; Directives::BYTES];
        bytes[..8].copy_from_slice(&self.drained.0.to_le_bytes());
        if let Some(Amendment { serial, by, request: ServiceRequest { verb, service, node, force } }) = self.last {
            let [low, high] = service.0.to_le_bytes();
            bytes[8..15].copy_from_slice(&[verb as u8, serial, by.get(), low, high, byte(node), force.into()]);
        }
        for (bytes, (service, directive)) in bytes[15..].as_chunks_mut().0.iter_mut().zip(&self.entries) {
            let [low, high] = service.0.to_le_bytes();
            *bytes = [low, high, directive.flags.bits(), byte(directive.moved_to), byte(directive.failed_on)];
        }
        bytes
    }

    /// The inverse of `encode`. `None` for bytes that it cannot have written.
    pub fn decode(bytes: &[u8; Directives::BYTES]) -> Option<Directives> {
        if *bytes == [0; Directives::BYTES] {
            return Some(Directives::NONE);
        }
        let id = |low, high| ServiceId(u16::from_le_bytes([low, high]));
        let (drained, rest) = bytes.split_first_chunk()?;
        let (&[verb, serial, by, low, high, node, force], rest) = rest.split_first_chunk()?;
        let verb = Verb::ALL.into_iter().find(|known| *known as u8 == verb);
        let last = verb.zip(NodeId::new(by)).map(|(verb, by)| {
            let request = ServiceRequest { verb, service: id(low, high), node: NodeId::new(node), force: force == 1 };
            Amendment { serial, by, request }
        });
        let mut directives = Directives { drained: NodeSet(u64::from_le_bytes(*drained)), last, ..Directives::NONE };
        for (entry, &[low, high, flags, moved_to, failed_on]) in directives.entries.iter_mut().zip(rest.as_chunks().0) {
            let flags = Flags::from_bits_truncate(flags);
            let [moved_to, failed_on] = [moved_to, failed_on].map(NodeId::new);
            *entry = (id(low, high), Directive { flags, moved_to, failed_on });
        }
        // Values out of range were dropped above, so they show as a difference.
        (directives.encode() == *bytes).then_some(directives)
    }
}
