//! The rules of the protocol, each of which can be disabled, and the properties that then fail.

use std::fmt;

/// A rule of the core. `Rules` holds the set active.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Rule {
    /// A join reply needs a check and a read of the keys that both began after the report (`activation::poll_joins`).
    FreshAnswer,
    /// The missing key of a victim with an unconfirmed order to register does not prove a fence
    /// (`activation::prove`).
    OrderedIsDoubtful,
    /// Targets that lose reservations are refused (`failures::judge_persistence`).
    Persistence,
    /// A view is active only when all members have stopped older work (`register::unacknowledged`).
    Stop,
    /// An agent that starts in a boot in which the gate has opened resets the machine (`src/agent/workload/gate.rs`).
    BootMarker,
    /// One REGISTER per incarnation and disk; an unknown result leads to a reset (`failures::failed`).
    OneRegister,
    /// The check before the fence follows the coordinator's own REGISTER (`activation::prove`).
    CheckAfterRegister,
    /// Without the qdisk, sequences and counters grow with incarnations (`next_view::sequence`, `paxos::next_term`).
    LivesInNames,
    /// A cold acceptance counts only from the incarnation that promised (`paxos::may_count`).
    PromisedLife,
    /// A new incarnation takes over the contents of its slot (`transitions::restore`).
    CarryOn,
    /// Not in the core: no new view while a configured qdisk is missing.
    QdiskInEveryView,
    /// There is a check between proof and activation (`activation::poll_activation`).
    CheckBeforeActivation,
    /// Views are ordered by term, then sequence (`ViewId`).
    TermFirst,
    /// A slot has two copies, written alternately (`disk::slot`).
    TwoCopies,
    /// All nodes count votes by the same configuration.
    OneConfiguration,
    /// Only an incarnation that no view evicts may join (`View::may_admit`).
    HigherLife,
    /// RESERVATION CONFLICT on PREEMPT proves nothing (`failures::failed`).
    ConflictIsNoDefeat,
    /// A lost reservation is re-established (`DataDisk::next_command`).
    ReserveAgain,
    /// Only keys that the coordinator's own committed view evicts are preempted (`proof::of_disk`).
    OnlyVictims,
    /// An abandoned view resets no node (`exclusion::on_qdisk`).
    Abandoned,
    /// Members of a committed view register before it is active (`register::may_register`).
    RegisterWhenCommitted,
    /// A coordinator that cannot fence yields (`activation::poll_activation`).
    Yield,
    /// Other nodes wait only for a coordinator with quorum (`partition::qdisk_shows_coordinator`).
    LivingIsQuorate,
    /// A newly formatted qdisk counts only once it is adopted (`quorum::qdisk_is_adopted`).
    Adoption,
    /// A slot that was taken over after the node's own promise was counted still contributes to the base
    /// (`paxos::first_view`).
    OwnSlotCounts,
    /// Later cycles of a view count only on the qdisk on which its first phase was won (`Qdisk::confirms_view`).
    SameDisk,
    /// Without the configured qdisk, cold votes count only if all nodes agree (`votes::is_quorum`).
    ColdVotes,
    /// A slot write that a reservation refuses has failed, so its node cannot claim the qdisk (`Qdisk::is_usable`).
    RefusedIsFailed,
    /// On one LUN a node that needs the qdisk's votes registers before it is admitted (`register::may_register_early`).
    EarlyRegister,
    /// It does so only while no cluster runs (`election::should_register_early`).
    EarlyOnlyAlone,
    /// Not in the core, which cannot enforce it: a REGISTER is not executed after one of a later incarnation.
    RegistersInOrder,
}

/// A set of rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rules(u32);

impl Rules {
    /// The rules of the core.
    pub const AS_CODED: Rules = Rules(!(1 << Rule::QdiskInEveryView as u32 | 1 << Rule::RegistersInOrder as u32));

    /// Whether the rule is active.
    pub const fn has(self, rule: Rule) -> bool {
        self.0 & 1 << rule as u32 != 0
    }

    /// The set without this rule.
    #[must_use]
    pub const fn without(self, rule: Rule) -> Rules {
        Rules(self.0 & !(1 << rule as u32))
    }

    /// The set with this rule.
    #[must_use]
    pub const fn with(self, rule: Rule) -> Rules {
        Rules(self.0 | 1 << rule as u32)
    }
}

/// A property of every state or step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Property {
    /// I1: two different views have the same name.
    OneName,
    /// I1: of two committed views, neither descends from the other.
    OneHistory,
    /// I1: a view is committed whose name is lower than that of an active view that it does not know.
    NamesGrow,
    /// I2 in a form that is too strong: nothing is fenced or active once a higher view is committed.
    NobodyActsLate,
    /// I2: the key of a member of a newer active view is preempted.
    NewerActivePreempted,
    /// I3: at an activation, a node with an open gate has a key on a disk but is not a member.
    FencedAtActivation,
    /// I4: a disk accepts a write of an incarnation after the activation of the view that evicted it.
    NoWriteAfterEviction,
    /// I5: the key of an evicted incarnation with an open gate is registered.
    NoWayBack,
    /// I5: a committed view admits an incarnation that a lower active view evicted.
    NoReturn,
    /// A4: a view is active while a member still runs an older one.
    AllStopped,
    /// I8: a node is reset without a permitted reason.
    NeedlessReset,
    /// C4: a node is reset by a view that its proposer has abandoned, although the next view could keep it.
    ResetByAbandoned,
    /// C3: the key of a member of a newer committed view is preempted although the preempting view does not evict it.
    ForeignPreempted,
    /// The key of a node that has registered before its admission is preempted, so that node resets.
    EarlyKeyPreempted,
    /// L1: no good state can be reached from some state.
    Trap,
}

/// A set of properties.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Properties(u32);

impl Properties {
    /// The properties that hold with the rules of the core under all faults, as long as targets keep their
    /// reservations.
    pub const ALWAYS: Properties = Properties(
        !(1 << Property::OneHistory as u32
            | 1 << Property::NamesGrow as u32
            | 1 << Property::NobodyActsLate as u32
            | 1 << Property::EarlyKeyPreempted as u32),
    );

    /// The set with this property.
    #[must_use]
    pub const fn and(self, property: Property) -> Properties {
        Properties(self.0 | 1 << property as u32)
    }

    /// The set without this property.
    #[must_use]
    pub const fn but(self, property: Property) -> Properties {
        Properties(self.0 & !(1 << property as u32))
    }

    /// Only this property.
    pub const fn only(property: Property) -> Properties {
        Properties(1 << property as u32)
    }

    /// Whether the set contains the property.
    pub const fn has(self, property: Property) -> bool {
        self.0 & 1 << property as u32 != 0
    }
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Property::OneName => "I1 one name",
            Property::OneHistory => "I1 one history",
            Property::NamesGrow => "I1 names grow",
            Property::NobodyActsLate => "I2 first version",
            Property::NewerActivePreempted => "I2 newer active preempted",
            Property::FencedAtActivation => "I3 fenced at activation",
            Property::NoWriteAfterEviction => "I4 write after eviction",
            Property::NoWayBack => "I5 evicted key registered",
            Property::NoReturn => "I5 no return",
            Property::AllStopped => "all stopped",
            Property::NeedlessReset => "I8 needless reset",
            Property::ResetByAbandoned => "I8 reset by abandoned",
            Property::ForeignPreempted => "I8 foreign preempted",
            Property::EarlyKeyPreempted => "early key preempted",
            Property::Trap => "L1 trap",
        })
    }
}
