//! The counterexamples of docs/internals/protocol/counterexamples.md, each with the rule that prevents it. Without the
//! rule the search must find the counterexample, and with the rule it must not.

use crate::model::{Faults, Model};
use crate::proposals::Proposals;
use crate::rules::{Properties, Property, Rule, Rules};
use crate::scenarios::Begin;
use crate::search::{Limits, Outcome, search};
use crate::verdict::Verdict;

/// The change that reproduces a counterexample.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// A rule of the core is disabled.
    Without(Rule),
    /// No change: the core tolerates the behaviour, which this rule would exclude.
    UnlessWith(Rule),
    /// No change: the behaviour is the accepted price of this rule.
    PriceOf(Rule),
    /// No change: the violated property is too strong, and this weaker one holds in its place.
    Reworded(Property),
}

/// A counterexample.
pub struct Regression {
    /// The name in that document.
    pub name: &'static str,
    /// The failure.
    pub what: &'static str,
    /// The change that reproduces it.
    pub change: Change,
    /// The violated property.
    pub property: Property,
    /// The model in which it is searched for.
    pub model: Model,
    /// The initial state.
    pub begin: Begin,
    /// The maximum number of states per search.
    pub states: u32,
    /// The counterexample is found within a few thousand states.
    pub quick: bool,
    /// The search with the rule is known to stop at its cap.
    pub is_large: bool,
}

/// The result of a regression.
pub struct Consequence {
    /// The search without the rule.
    pub without: Outcome,
    /// The search with the rule, if it was asked for.
    pub with: Option<Outcome>,
    /// The proposals of both searches, for their traces.
    pub proposals: [Proposals; 2],
}

/// The default maximum number of states per search.
const STATES: u32 = 3_000_000;

/// Counterexamples that are found within a few thousand states.
const QUICK: [&str; 17] =
    ["A3", "A4", "A5", "A6", "B8", "B9", "C1", "C2", "C4", "D1", "D2", "D3", "D4", "D5", "U1", "U2", "U3"];

/// Counterexamples whose models have too many states for a complete search with the rule.
const LARGE: [&str; 5] = ["B2", "B4", "B6", "B8", "Q1"];

impl Regression {
    /// Searches without the rule, and if `both` is set with it too.
    pub fn run(&self, threads: usize, both: bool) -> Consequence {
        let asked = Properties::only(self.property);
        let (broken, mended) = match self.change {
            Change::Without(rule) => (
                self.model.clone().under(self.model.rules.without(rule)).asking(asked),
                self.model.clone().asking(asked),
            ),
            Change::UnlessWith(rule) => {
                (self.model.clone().asking(asked), self.model.clone().under(self.model.rules.with(rule)).asking(asked))
            }
            Change::PriceOf(rule) => (
                self.model.clone().asking(asked),
                self.model.clone().under(self.model.rules.without(rule)).asking(asked),
            ),
            Change::Reworded(better) => {
                (self.model.clone().asking(asked), self.model.clone().asking(Properties::only(better)))
            }
        };
        let limits = Limits { states: self.states, threads, liveness: self.property == Property::Trap };
        let explore = |model: &Model| {
            let mut proposals = Proposals::default();
            let first = self.begin.state(model, &mut proposals);
            (search(model, &proposals, first, limits), proposals)
        };
        let (without, proposals) = explore(&broken);
        let (with, other) = both.then(|| explore(&mended)).unzip();
        Consequence { without, with, proposals: [proposals, other.unwrap_or_default()] }
    }
}

impl Consequence {
    /// The counterexample must appear without the rule. A search with the rule must be complete.
    pub fn verdict(&self, property: Property) -> Verdict {
        let appears = self.without.violation.as_ref().is_some_and(|violation| violation.property == property);
        if appears { self.with.as_ref().map_or(Verdict::Complete, |with| with.verdict) } else { Verdict::Failed }
    }
}

/// All counterexamples.
pub fn all() -> Vec<Regression> {
    let ill = Faults { evictions: true, ..Faults::NONE };
    let mortal = Faults { crashes: 1, incarnations: 2, ..ill };
    let live = Faults { give_up: true, tries: 1, strict_turns: true, ..Faults::NONE };
    let two = |faults| Model::new(&[1, 1], 1, 1, faults);
    let three_q = |faults| Model::new(&[1, 1, 1], 2, 1, faults);
    let forgets = |faults| two(faults).under(Rules::AS_CODED.without(Rule::Persistence));
    let entry = |name, what, change, property, model, begin| Regression {
        name,
        what,
        change,
        property,
        model,
        begin,
        states: STATES,
        quick: QUICK.contains(&name),
        is_large: LARGE.contains(&name),
    };
    use Change::{PriceOf, Reworded, UnlessWith, Without};
    use Property as Is;
    vec![
        entry(
            "A1",
            "a superseded coordinator answers a joiner from memory",
            Without(Rule::FreshAnswer),
            Is::NoWriteAfterEviction,
            three_q(ill),
            Begin::Joining,
        ),
        entry(
            "A2",
            "a paused, evicted node acts on a stale request to register",
            Without(Rule::OrderedIsDoubtful),
            Is::NoWayBack,
            forgets(Faults { target_reset: true, others: 1, views: 4, ..ill }),
            Begin::Running(3),
        ),
        entry(
            "A3",
            "the target loses its state, and an evicted node writes",
            Without(Rule::Persistence),
            Is::NoWriteAfterEviction,
            two(Faults { target_reset: true, others: 1, ..ill }),
            Begin::Running(3),
        ),
        entry(
            "A4",
            "active although a member still runs the older view",
            Without(Rule::Stop),
            Is::AllStopped,
            two(ill),
            Begin::Running(1),
        ),
        entry(
            "A5",
            "a restarted agent leaves the old mount active",
            Without(Rule::BootMarker),
            Is::NoWriteAfterEviction,
            two(Faults { agent_restart: true, ..mortal }),
            Begin::Running(3),
        ),
        entry(
            "A6",
            "a repeated REGISTER is executed after the fence",
            Without(Rule::OneRegister),
            Is::NoWayBack,
            two(ill),
            Begin::Joining,
        ),
        entry(
            "A7",
            "a REGISTER outlasts a reboot, a join and a fence",
            UnlessWith(Rule::RegistersInOrder),
            Is::NoWriteAfterEviction,
            two(Faults { tries: 1, ..mortal }),
            Begin::Joining,
        ),
        entry(
            "B1",
            "a late coordinator preempts its successor",
            Without(Rule::CheckAfterRegister),
            Is::NewerActivePreempted,
            two(ill).under(Rules::AS_CODED.without(Rule::OnlyVictims)),
            Begin::Cold,
        ),
        entry(
            "B2",
            "names repeat after all nodes lost their memory",
            Without(Rule::LivesInNames),
            Is::NamesGrow,
            Model::new(&[1, 1, 1], 0, 1, Faults { tries: 1, ..mortal }),
            Begin::Running(7),
        ),
        entry(
            "B3",
            "a new incarnation starts with an empty slot",
            Without(Rule::CarryOn),
            Is::OneHistory,
            two(Faults { views: 2, ..mortal }),
            Begin::Cold,
        ),
        entry(
            "B4",
            "a view without the qdisk is unknown to the next one",
            UnlessWith(Rule::QdiskInEveryView),
            Is::OneHistory,
            two(Faults { qdisk_loss: true, others: 2, ..mortal }),
            Begin::Running(3),
        ),
        entry(
            "B5",
            "a pause between the check and the action",
            Reworded(Is::NewerActivePreempted),
            Is::NobodyActsLate,
            two(ill),
            Begin::Cold,
        ),
        entry(
            "B6",
            "an isolated coordinator overrides a later term",
            Without(Rule::TermFirst),
            Is::OneHistory,
            two(Faults { give_up: true, views: 5, tries: 3, ..ill }),
            Begin::Running(3),
        ),
        entry(
            "B7",
            "a torn slot write loses a promise",
            Without(Rule::TwoCopies),
            Is::OneHistory,
            two(Faults { torn_writes: true, views: 2, ..mortal }),
            Begin::Cold,
        ),
        entry(
            "B8",
            "quorums of two configurations do not intersect",
            Without(Rule::OneConfiguration),
            Is::OneHistory,
            Model::new(&[1, 1, 1], 0, 1, Faults { tries: 1, ..ill }),
            Begin::Cold,
        ),
        entry(
            "B9",
            "an evicted incarnation is admitted again",
            Without(Rule::HigherLife),
            Is::NoReturn,
            two(Faults { views: 4, ..ill }),
            Begin::Running(3),
        ),
        entry(
            "C1",
            "a conflict is mistaken for an eviction",
            Without(Rule::ConflictIsNoDefeat),
            Is::NeedlessReset,
            two(mortal),
            Begin::Running(3),
        ),
        entry(
            "C2",
            "a lost reservation resets all nodes",
            Without(Rule::ReserveAgain),
            Is::NeedlessReset,
            two(Faults { release: true, others: 1, ..ill }),
            Begin::Running(3),
        ),
        entry(
            "C3",
            "the successor's key is preempted as foreign",
            Without(Rule::OnlyVictims),
            Is::ForeignPreempted,
            two(ill),
            Begin::Cold,
        ),
        entry(
            "C4",
            "reset by a view that was abandoned",
            Without(Rule::Abandoned),
            Is::ResetByAbandoned,
            two(Faults { give_up: true, ..ill }),
            Begin::Running(3),
        ),
        entry(
            "D1",
            "no node may register before an activation",
            Without(Rule::RegisterWhenCommitted),
            Is::Trap,
            two(Faults { incarnations: 2, ..live }),
            Begin::StaleKeys,
        ),
        entry(
            "D2",
            "a coordinator that cannot fence does not yield",
            Without(Rule::Yield),
            Is::Trap,
            two(live),
            Begin::Pathless,
        ),
        entry(
            "D3",
            "a coordinator without quorum delays the others",
            Without(Rule::LivingIsQuorate),
            Is::Trap,
            two(live),
            Begin::LowScore,
        ),
        entry(
            "D4",
            "a newly formatted qdisk counts",
            Without(Rule::Adoption),
            Is::OneHistory,
            two(Faults { wipe: true, others: 1, ..ill }),
            Begin::Running(3),
        ),
        entry(
            "Q1",
            "a slot is taken over after the node's own promise was counted",
            Without(Rule::OwnSlotCounts),
            Is::OneHistory,
            two(Faults { qdisk_loss: true, others: 2, ..mortal }).under(Rules::AS_CODED.with(Rule::QdiskInEveryView)),
            Begin::Running(3),
        ),
        entry(
            "Q2",
            "a proposal is committed on a newly formatted qdisk",
            Without(Rule::SameDisk),
            Is::OneHistory,
            two(Faults { wipe: true, others: 1, ..ill }),
            Begin::Running(3),
        ),
        entry(
            "D5",
            "a rebooted majority without the qdisk waits for all",
            PriceOf(Rule::ColdVotes),
            Is::Trap,
            Model::new(&[2, 2, 2], 1, 1, live),
            Begin::Majority,
        ),
        entry(
            "U1",
            "a node whose slot writes are refused claims the qdisk",
            Without(Rule::RefusedIsFailed),
            Is::OneHistory,
            two(Faults { tries: 1, ..ill }).on_one_lun(),
            Begin::Running(1),
        ),
        entry(
            "U2",
            "on one LUN no node can start after the survivor's end",
            Without(Rule::EarlyRegister),
            Is::Trap,
            two(live).on_one_lun(),
            Begin::SurvivorDown,
        ),
        entry(
            "U3",
            "a node registers early beside a running cluster",
            Without(Rule::EarlyOnlyAlone),
            Is::EarlyKeyPreempted,
            two(live).on_one_lun(),
            Begin::Apart,
        ),
    ]
}
