//! The models: small clusters with their initial states and possible faults.

use quorate::base::{DiskChanges, DiskSet, NodeSet, View, ViewId};

use crate::model::{Faults, Model};
use crate::proposals::{Proposals, real, real_incarnations, set, term};
use crate::rules::{Property, Rule};
use crate::search::Limits;
use crate::state::{NODES, Node, Slot, State, fate, lead, phase, reg};

/// A model with its initial state.
pub struct Scenario {
    /// The name.
    pub name: &'static str,
    /// The model.
    pub model: Model,
    /// The initial state.
    pub begin: Begin,
    /// The limits of the search.
    pub limits: Limits,
    /// The search is known to stop at its cap, and runs only on request.
    pub is_large: bool,
}

/// The initial state of a model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Begin {
    /// All nodes have just booted; nothing is known, and no keys are registered.
    Cold,
    /// Like `Cold`, with keys of earlier incarnations on the disks, one of which holds the reservation.
    StaleKeys,
    /// These nodes are members of an active view with open gates; the others have just booted.
    Running(u8),
    /// Like `Running` with all nodes, but the gate of the last node is closed and its REGISTER is in flight.
    Joining,
    /// Like `Cold`, but the last node never boots, and no node has access to the qdisk.
    Majority,
    /// Like `Cold`, but the first node never has access to the data disks.
    Pathless,
    /// Like `Running` with only the first node, whose score is too low for the qdisk; no two nodes hear each other.
    LowScore,
    /// Like `Running` with only the first node; no two nodes hear each other.
    Apart,
    /// The last node has fenced all others, and has gone down. The others have just booted.
    SurvivorDown,
}

impl Begin {
    /// Creates the initial state.
    pub fn state(self, model: &Model, proposals: &mut Proposals) -> State {
        let disk = u8::from(model.has_qdisk());
        let mut s = State { qdisk: 1, ..State::default() };
        let incarnation = if self == Begin::StaleKeys { 2 } else { 1 };
        for node in &mut s.nodes[..model.nodes] {
            *node = Node { incarnation, last: incarnation, knows: disk, ..Node::default() };
        }
        match self {
            Begin::Cold => {}
            Begin::StaleKeys => {
                for disk in &mut s.disks[..model.disks] {
                    disk.keys[..model.nodes].fill(1);
                    disk.holder = model.nodes as u8;
                }
            }
            Begin::Running(members) => run(model, proposals, &mut s, members),
            Begin::Majority => {
                for node in &mut s.nodes[..model.nodes] {
                    node.qdisk_down = 1;
                    node.unread = 1;
                }
                let last = model.nodes - 1;
                s.nodes[last] = Node { last: model.faults.incarnations, qdisk_down: 1, ..Node::default() };
            }
            Begin::Pathless => s.pathless = 1,
            Begin::LowScore | Begin::Apart => {
                run(model, proposals, &mut s, 1);
                s.low_score = u8::from(self == Begin::LowScore);
                s.cut = 7;
            }
            Begin::SurvivorDown => {
                let last = model.nodes - 1;
                run(model, proposals, &mut s, 1 << last);
                s.nodes[last] = Node { last: 1, ..Node::default() };
            }
            Begin::Joining => {
                run(model, proposals, &mut s, model.all());
                let last = model.nodes - 1;
                s.nodes[last].gate = 0;
                for disk in &mut s.disks[..model.disks] {
                    disk.keys[last] = 0;
                    disk.flying[last] = 2;
                }
                s.nodes[last].registration[..model.disks].fill(reg::SENT);
            }
        }
        s
    }
}

/// Makes these nodes members of an active view whose coordinator is the lowest of them.
fn run(model: &Model, proposals: &mut Proposals, s: &mut State, members: u8) {
    let leader = members.trailing_zeros() as usize;
    let incarnations: [u8; NODES] = std::array::from_fn(|node| u8::from(members & 1 << node != 0));
    let p = proposals.number(first_view(members, incarnations, leader, model.has_qdisk()), 0);
    let entry = proposals.get(p);
    s.remember(p, fate::ACTIVE);
    for node in (0..model.nodes).filter(|node| members & 1 << node != 0) {
        let n = &mut s.nodes[node];
        n.promised = entry.term;
        n.accepted = p;
        n.committed = p;
        n.phase = phase::ACTIVE;
        n.committed_phase = phase::ACTIVE;
        n.gate = 1;
        n.warm = 1;
        n.registration[..model.disks].fill(reg::DONE);
        if model.has_qdisk() {
            s.slots[node] = Slot { promised: entry.term, accepted: p, incarnation: 1, phase: phase::ACTIVE };
            s.before[node] = if model.faults.late_writes { s.slots[node] } else { Slot::default() };
        }
        for disk in &mut s.disks[..model.disks] {
            disk.keys[node] = 1;
            disk.holder = leader as u8 + 1;
        }
    }
    let n = &mut s.nodes[leader];
    n.lead = lead::LEADING;
    n.term = entry.term;
    n.base = p;
    n.sequence = 1;
    n.stopped = members;
    n.incarnations = (0..model.nodes)
        .filter(|node| members & 1 << node != 0)
        .fold(0, |incarnations, node| incarnations | 1 << (2 * node));
}

/// All models of a full run.
pub fn all() -> Vec<Scenario> {
    let two = |faults| Model::new(&[1, 1], 1, 1, faults);
    let three = |faults| Model::new(&[1, 1, 1], 0, 1, faults);
    let three_q = |faults| Model::new(&[1, 1, 1], 2, 1, faults);
    let live = Faults { give_up: true, ..Faults::NONE };
    let ill = Faults { evictions: true, ..Faults::NONE };
    let ill_and_live = Faults { give_up: true, ..ill };
    let mortal = Faults { crashes: 1, incarnations: 2, ..ill };
    vec![
        scenario("2 + q, cold", one_history(two(Faults { lost_answers: true, ..ill_and_live })), Begin::Cold).live(),
        scenario("2 + q, stale keys", two(Faults { incarnations: 2, ..live }), Begin::StaleKeys).live(),
        scenario("2 + q, stale keys, 1 crash", two(Faults { incarnations: 2, crashes: 1, ..live }), Begin::StaleKeys)
            .live(),
        scenario("2 + q, 1 crash", two(Faults { views: 4, lost_answers: true, ..mortal }), Begin::Running(3)),
        scenario("2 + q, 2 crashes", two(Faults { crashes: 2, incarnations: 3, ..mortal }), Begin::Running(3)),
        scenario("2 + q, stale requests", two(Faults { stale: true, views: 4, ..mortal }), Begin::Running(3)),
        scenario("2 + q, late slot writes", two(Faults { late_writes: true, ..mortal }), Begin::Running(3)),
        scenario(
            "2 + q, qdisk lost and back",
            two(Faults { qdisk_loss: true, others: 1, tries: 1, ..mortal }),
            Begin::Running(3),
        ),
        scenario("2 + q, qdisk wiped", two(Faults { wipe: true, others: 1, tries: 1, ..mortal }), Begin::Running(3)),
        scenario(
            "2 + q, slots damaged",
            two(Faults { damage: true, late_writes: true, others: 1, tries: 1, ..mortal }),
            Begin::Running(3),
        ),
        scenario(
            "3 + q, slots damaged",
            // If a proposer's abandonment of a view is lost with its slot, the other nodes have to assume that the view
            // may be committed.
            but(
                Property::ResetByAbandoned,
                three_q(Faults { damage: true, late_writes: true, others: 1, tries: 1, ..mortal }),
            ),
            Begin::Running(7),
        )
        .large(),
        scenario(
            "2 + q, two data disks",
            Model::new(&[1, 1], 1, 2, Faults { incarnations: 2, views: 4, ..ill }),
            Begin::Running(3),
        ),
        scenario(
            "2 + q, persistent target resets",
            two(Faults { target_reset: true, others: 2, ..mortal }),
            Begin::Running(3),
        ),
        scenario(
            "2 + q, target forgets",
            forgets(two(Faults { target_reset: true, others: 1, incarnations: 2, views: 4, ..ill })),
            Begin::Running(3),
        ),
        scenario(
            "2 + q, reservation released",
            unreserved(two(Faults { release: true, others: 2, ..mortal })),
            Begin::Running(3),
        ),
        scenario("2 + q, agents restart", two(Faults { agent_restart: true, ..mortal }), Begin::Running(3)),
        scenario("2, 1 crash", Model::new(&[1, 1], 0, 1, mortal), Begin::Running(3)),
        scenario("2, 2 crashes", Model::new(&[1, 1], 0, 1, Faults { crashes: 2, ..mortal }), Begin::Running(3)),
        scenario("3", three(Faults { lost_answers: true, ..ill }), Begin::Running(7)),
        scenario("3, 1 crash", three(Faults { tries: 1, ..mortal }), Begin::Running(7)).large(),
        scenario("3, joining", three(Faults { tries: 1, ..ill }), Begin::Joining),
        scenario("3 of votes 2 1 1", Model::new(&[2, 1, 1], 0, 1, Faults { tries: 1, ..ill }), Begin::Running(7)),
        scenario("3 + q", three_q(ill), Begin::Running(7)),
        scenario("3 + q, slots read one by one", three_q(Faults { split_reads: true, ..ill }), Begin::Running(7)),
        scenario("3 + q, 1 crash", three_q(mortal), Begin::Running(7)).large(),
        scenario("3 + q, joining", three_q(ill), Begin::Joining),
        scenario("3 + q, two data disks", Model::new(&[1, 1, 1], 2, 2, ill), Begin::Running(7)),
        scenario("3 + q of votes 2 1 1", Model::new(&[2, 1, 1], 3, 1, ill), Begin::Running(7)),
        scenario("one LUN: 2, 1 crash", two(Faults { tries: 1, ..mortal }).on_one_lun(), Begin::Running(3)),
        scenario("one LUN: 2, a joiner", one_history(two(Faults { tries: 1, ..ill }).on_one_lun()), Begin::Running(1)),
        scenario("one LUN: 2, survivor down", two(live).on_one_lun(), Begin::SurvivorDown).live(),
        scenario(
            "one LUN: 2, survivor back",
            in_order(two(Faults { incarnations: 2, tries: 1, ..ill }).on_one_lun()),
            Begin::SurvivorDown,
        ),
        scenario("one LUN: 3", three_q(Faults { tries: 1, ..ill }).on_one_lun(), Begin::Running(7)),
        scenario("one LUN: 3, survivor down", three_q(Faults { tries: 1, ..ill }).on_one_lun(), Begin::SurvivorDown),
    ]
}

fn but(property: Property, model: Model) -> Model {
    let properties = model.properties.but(property);
    model.asking(properties)
}

fn scenario(name: &'static str, model: Model, begin: Begin) -> Scenario {
    Scenario { name, model, begin, limits: Limits::default(), is_large: false }
}

impl Scenario {
    /// Also searches for traps.
    fn live(mut self) -> Scenario {
        self.limits.liveness = true;
        self
    }

    fn large(self) -> Scenario {
        Scenario { is_large: true, ..self }
    }
}

/// Without the gap B4: of any two committed views one descends from the other.
fn one_history(model: Model) -> Model {
    let properties = model.properties.and(Property::OneHistory);
    model.asking(properties)
}

/// Without the gap A7: no REGISTER is overtaken by that of the next incarnation.
fn in_order(model: Model) -> Model {
    let rules = model.rules.with(Rule::RegistersInOrder);
    model.under(rules)
}

/// Permits a target without persistence: I4 is violated until there is a new reservation.
pub fn forgets(model: Model) -> Model {
    let rules = model.rules.without(Rule::Persistence);
    let properties = model.properties.but(Property::NoWriteAfterEviction);
    model.under(rules).asking(properties)
}

/// After an operator's RELEASE all initiators can write until the members have reserved again.
fn unreserved(model: Model) -> Model {
    let properties = model.properties.but(Property::NoWriteAfterEviction);
    model.asking(properties)
}

/// The view of a running cluster, for initial states.
fn first_view(members: u8, incarnations: [u8; NODES], leader: usize, qdisk: bool) -> View {
    View {
        id: ViewId { term: real(term(1, leader, incarnations[leader])), sequence: 1 },
        members: set(members),
        victims: NodeSet::EMPTY,
        reregister: NodeSet::EMPTY,
        cleared_disks: DiskSet::EMPTY,
        disks: DiskChanges::NONE,
        forgotten: NodeSet::EMPTY,
        incarnations: real_incarnations(incarnations),
        holds_qdisk: qdisk,
        qdisk_uuid: u128::from(qdisk),
        config: quorate::base::ConfigStamp { version: 1, digest: 0 },
        config_before: quorate::base::ConfigStamp::NONE,
        directives: quorate::base::Directives::NONE,
    }
}
