//! Events that a node runs programs for. Hooks are local to each node and not part of the configuration's stamp.

use core::fmt;

use serde::{Deserialize, Serialize};

/// An event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The node has quorum.
    Quorate,
    /// The node has lost quorum, and all activity is blocked.
    Inquorate,
    /// A view was activated.
    Active,
    /// This node's gate opened.
    GateOpen,
    /// A node became a member of the active view.
    NodeJoined,
    /// A node left on request.
    NodeLeft,
    /// A view that evicts a node was committed; the fence begins.
    Fencing,
    /// An evicted node is proven to be fenced.
    NodeFenced,
    /// This node, the coordinator, could not prove a fence in time.
    CannotFence,
    /// The quorum disk is in use.
    QdiskUp,
    /// The quorum disk is no longer in use.
    QdiskDown,
    /// The score of the heuristics suffices.
    ScoreOk,
    /// The score of the heuristics is too low.
    ScoreLow,
    /// An entry of the journal that begins with `ALARM`.
    Alarm,
    /// All resources of a service are started on some member.
    ServiceStarted,
    /// All resources of a service are stopped on some member.
    ServiceStopped,
    /// A start, a check or a stop of a resource has failed on some member.
    ServiceFailed,
    /// The reasons that count for the health are not those that the hook was last told.
    Health,
}

impl Kind {
    /// Every event.
    pub const ALL: [Kind; 18] = [
        Kind::Quorate,
        Kind::Inquorate,
        Kind::Active,
        Kind::GateOpen,
        Kind::NodeJoined,
        Kind::NodeLeft,
        Kind::Fencing,
        Kind::NodeFenced,
        Kind::CannotFence,
        Kind::QdiskUp,
        Kind::QdiskDown,
        Kind::ScoreOk,
        Kind::ScoreLow,
        Kind::Alarm,
        Kind::ServiceStarted,
        Kind::ServiceStopped,
        Kind::ServiceFailed,
        Kind::Health,
    ];

    /// The name in the configuration and in `QUORATE_EVENT`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Kind::Quorate => "quorate",
            Kind::Inquorate => "inquorate",
            Kind::Active => "active",
            Kind::GateOpen => "gate-open",
            Kind::NodeJoined => "node-joined",
            Kind::NodeLeft => "node-left",
            Kind::Fencing => "fencing",
            Kind::NodeFenced => "node-fenced",
            Kind::CannotFence => "cannot-fence",
            Kind::QdiskUp => "qdisk-up",
            Kind::QdiskDown => "qdisk-down",
            Kind::ScoreOk => "score-ok",
            Kind::ScoreLow => "score-low",
            Kind::Alarm => "alarm",
            Kind::ServiceStarted => "service-started",
            Kind::ServiceStopped => "service-stopped",
            Kind::ServiceFailed => "service-failed",
            Kind::Health => "health",
        }
    }

    const fn bit(self) -> u32 {
        1 << self as u8
    }
}

/// A set of events: one bit for each, in the order of `Kind::ALL`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kinds(u32);

impl Kinds {
    /// The empty set.
    pub const NONE: Kinds = Kinds(0);
    /// All events.
    pub const ALL: Kinds = Kinds((1 << Kind::ALL.len()) - 1);

    /// Adds an event.
    #[must_use]
    pub const fn with(self, kind: Kind) -> Kinds {
        Kinds(self.0 | kind.bit())
    }

    /// Is the event in the set?
    pub const fn has(self, kind: Kind) -> bool {
        self.0 & kind.bit() != 0
    }

    /// The events, in the order of `Kind::ALL`.
    pub fn iter(self) -> impl Iterator<Item = Kind> {
        Kind::ALL.into_iter().filter(move |kind| self.has(*kind))
    }

    /// Has it a bit that is no event of this version?
    pub(super) const fn has_unknown(self) -> bool {
        self.0 > Kinds::ALL.0
    }
}

/// Shows the names of all events.
pub struct KindNames;

impl fmt::Display for KindNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, kind) in Kind::ALL.into_iter().enumerate() {
            f.write_str(if index > 0 { ", " } else { "" })?;
            f.write_str(kind.as_str())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_a_bit_of_its_own() {
        let all = Kind::ALL.into_iter().fold(Kinds::NONE, |kinds, kind| {
            assert_ne!(kinds.with(kind), kinds, "{}", kind.as_str());
            kinds.with(kind)
        });
        assert_eq!(all, Kinds::ALL);
        assert!(all.iter().eq(Kind::ALL));
        assert!(Kinds::NONE.with(Kind::Alarm).iter().eq([Kind::Alarm]));
    }
}
