//! Every ordering of events around a data disk that comes and goes, with nodes that are evicted, reboot or restart.
//!
//! Views are given, as one history, and another disk fences all the time. The rules G1 to G3 and G5 are written a
//! second time, and each can be disabled. docs/internals/model.md, "The model of a disk that comes and goes", has the
//! assumptions.

mod world;

pub use self::world::{Step, World};
use crate::orderings::{self, Outcome, Scenario};

/// A rule of the core.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Rule {
    /// A node registers only on a disk that has lacked its key (`DataDisk::blank_op`).
    Blank,
    /// After that read, the active disks must still have had the key (`disk_changes::may_try`).
    Witness,
    /// A REGISTER or UNREGISTER without a result is the last one of its incarnation (`Disks::has_unanswered_register`).
    NeverAgain,
    /// A disk becomes active only when all members are registered (`disk_changes::pending_are_guarded`).
    AllReady,
    /// And when it has no other key (the same).
    NoStrangers,
    /// And when no evicted node can still register (`disk_changes::unsettled`).
    AwaitRegisters,
    /// That record outlasts a cancelled add (`disk_changes::of_next_view`).
    KeepRecord,
    /// And when earlier writes have ended (`Disks::pending_are_drained`).
    Drain,
    /// A disk is removed only when all members have withdrawn it (`disk_changes::may_follow`).
    AllWithdraw,
    /// The holder unregisters only when all nodes are members (`disk_changes::may_unregister`).
    HolderLast,
    /// A disk is dropped only when all members have cut it off (`disk_changes::to_drop`).
    AllCutOff,
    /// A joiner cuts off a dropped disk before its gate opens (`disk_changes::has_cut_off`).
    JoinerCutsOff,
    /// No restart follows a write that the kernel has given up (`departure::needs_reboot`).
    RebootAfterFault,
    /// No restart follows a REGISTER without a result (the same).
    RebootAfterRegister,
}

/// I4: a disk with the cluster's data accepts a write of an evicted incarnation.
pub const LATE_WRITE: &str = "I4 write after the activation";
/// A member uses a disk on which its eviction would not fence it.
pub const UNFENCED_USE: &str = "member uses an unfenced disk";
/// An active disk refuses the write of a member.
pub const NO_ACCESS: &str = "member is refused";

/// The part of a world that never changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Setup {
    /// The number of nodes. Only the first one suffers faults, unless there are two.
    pub nodes: usize,
    /// The new disk is the other one under a second name.
    pub is_alias: bool,
    /// The rule that is disabled.
    pub without: Option<Rule>,
}

/// Each rule, whether its search has an alias, and the property that is violated without it.
pub const NEEDS: [(Rule, bool, &str); 14] = [
    (Rule::Blank, true, LATE_WRITE),
    (Rule::Witness, true, LATE_WRITE),
    (Rule::NeverAgain, false, LATE_WRITE),
    (Rule::AllReady, false, NO_ACCESS),
    (Rule::NoStrangers, false, LATE_WRITE),
    (Rule::AwaitRegisters, false, LATE_WRITE),
    (Rule::KeepRecord, false, LATE_WRITE),
    (Rule::Drain, false, LATE_WRITE),
    (Rule::AllWithdraw, false, UNFENCED_USE),
    (Rule::HolderLast, false, LATE_WRITE),
    (Rule::AllCutOff, false, UNFENCED_USE),
    (Rule::JoinerCutsOff, false, UNFENCED_USE),
    (Rule::RebootAfterFault, false, LATE_WRITE),
    (Rule::RebootAfterRegister, false, LATE_WRITE),
];

fn scenario(name: &'static str, setup: Setup) -> Scenario<World> {
    Scenario { name, first: World::new(setup), bounds: (), states: 8_000_000 }
}

/// All searches, with all rules.
pub fn scenarios() -> Vec<Scenario<World>> {
    let all = [("growth: 2", 2, false), ("growth: 2, one LUN twice", 2, true), ("growth: 3", 3, false)];
    all.map(|(name, nodes, is_alias)| scenario(name, Setup { nodes, is_alias, without: None })).into()
}

/// Searches two nodes without this rule.
pub fn without(rule: Rule, is_alias: bool) -> Outcome<Step> {
    orderings::search(&scenario("growth", Setup { nodes: 2, is_alias, without: Some(rule) }))
}
