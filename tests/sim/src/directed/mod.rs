//! The counterexamples that justify the protocol's rules. Each scenario steers a cluster into a situation in which
//! weaker rules fail, and continues from there; the checkers would detect that failure. Each scenario is a test
//! (tests/directed.rs), and `cargo xtask sim --mutants` runs them against the mutants.

use crate::queue::{MS, Micros, S};
use crate::{Accident, Options, World};
use quorate::base::{NodeId, NodeSet, Phase, View};
use quorate::cluster::Action;
use quorate::disk::NodeFlags;
use quorate::scsi::PrCommand;
use quorate::scsi::target::Personality;
use quorate::wire::Message;

mod accepted;
mod arbitration;
mod commands;
mod configurations;
mod coordinators;
mod detector;
mod drain;
mod evidence;
mod frames;
mod gates;
mod growth;
mod guards;
mod links;
mod list;
mod lockspaces;
mod losses;
mod luns;
mod multipath;
mod no_harm;
mod nvme;
mod orders;
mod outages;
mod path_jobs;
mod paths;
mod pauses;
mod plock_bench;
mod plock_holders;
mod plock_pool;
mod plock_service;
mod renames;
mod repairs;
mod returned_keys;
mod services;
mod services_changed;
mod services_optional;
mod services_placement;
mod services_plans;
mod signed;
mod slots;
mod stalls;
mod strangers;
mod strays;
mod taints;
mod take_backs;

use accepted::*;
use arbitration::*;
use commands::*;
use configurations::*;
use coordinators::*;
use detector::*;
use drain::*;
use evidence::*;
use frames::*;
use gates::*;
use growth::*;
use guards::*;
use links::*;
use lockspaces::*;
use losses::*;
use luns::*;
use multipath::*;
use no_harm::*;
use nvme::*;
use orders::*;
use outages::*;
use path_jobs::*;
use paths::*;
use pauses::*;
use plock_holders::*;
use plock_pool::*;
use plock_service::*;
use renames::*;
use repairs::*;
use returned_keys::*;
use services::*;
use services_changed::*;
use services_optional::*;
use services_placement::*;
use services_plans::*;
use signed::*;
use slots::*;
use stalls::*;
use strangers::*;
use strays::*;
use taints::*;
use take_backs::*;

/// A directed scenario.
pub struct Scenario {
    /// The name of its test. It begins with the number of its invariant, counterexample or fault.
    pub name: &'static str,
    /// Runs the scenario. Panics if an invariant is violated or the situation is not reached.
    pub play: fn(),
}

macro_rules! table {
    ($($name:ident),* $(,)?) => {
        /// All scenarios.
        pub const ALL: &[Scenario] = &[$(Scenario { name: stringify!($name), play: $name }),*];
    };
}

crate::each_directed_scenario!(table);

fn node(id: u8) -> NodeId {
    NodeId::new(id).unwrap()
}

fn set(ids: &[u8]) -> NodeSet {
    ids.iter().map(|&id| node(id)).collect()
}

fn register(command: &PrCommand) -> bool {
    matches!(command, PrCommand::Register { .. })
}

/// Matches a command that removes a key. The probe for the abort names the sender's own key, and removes none.
fn fences(command: &PrCommand) -> bool {
    matches!(command, PrCommand::PreemptAbort { own, victim } | PrCommand::Preempt { own, victim } if own != victim)
}

fn preempts(action: &Action) -> bool {
    matches!(action, Action::Pr { command, .. } if fences(command))
}

fn unregisters(action: &Action) -> bool {
    matches!(action, Action::Pr { command: PrCommand::Unregister { .. }, .. })
}

fn proposes(action: &Action) -> bool {
    matches!(action, Action::Send { message: Message::Accept { .. }, .. })
}

fn accepts(action: &Action) -> bool {
    matches!(action, Action::Send { message: Message::Accepted { .. }, .. })
}

fn prepares(action: &Action) -> bool {
    matches!(action, Action::Send { message: Message::Prepare { .. }, .. })
}

/// Matches the first action by which this coordinator tells other nodes, by frame or qdisk, that its view is active.
fn activates(leader: NodeId) -> impl Fn(&Action) -> bool {
    let own = move |view: &View| view.coordinator() == Some(leader);
    move |action| match action {
        Action::Send { message: Message::Commit { view, phase }, .. } => *phase == Phase::Active && own(view),
        Action::QdiskWrite { slot, .. } => {
            slot.phase == Phase::Active && slot.accepted.is_some_and(|proposal| own(&proposal.view))
        }
        _ => false,
    }
}

/// A cluster in which only the nodes in `on` boot.
fn world(nodes: u8, on: &[u8]) -> World {
    let mut world =
        World::new(Options { trace: std::env::var_os("SIM_TRACE").is_some(), ..Options::calm(nodes, true) });
    (1..=nodes).filter(|id| !on.contains(id)).for_each(|id| world.keep_off(node(id)));
    world
}

/// A cluster whose nodes are all members. Returns the coordinator and the others.
fn all_in(options: Options) -> (World, NodeId, Vec<NodeId>) {
    let all: NodeSet = (1..=options.nodes).map(node).collect();
    let mut world = World::new(Options { trace: std::env::var_os("SIM_TRACE").is_some(), ..options });
    reach(&mut world, "all are members", |world| world.all_in(all));
    let leader = led_by(&world, node(1)).unwrap().coordinator().unwrap();
    let others = all.without(NodeSet::of(leader)).iter().collect();
    (world, leader, others)
}

/// Runs until the condition holds. A violation on the way is reported instead.
fn reach(world: &mut World, what: &str, condition: impl Fn(&World) -> bool) {
    if !world.run_until_exactly(30 * S, condition) {
        holds(world);
        print_trace(world);
        panic!("not reached: {what}");
    }
}

fn print_trace(world: &World) {
    if std::env::var_os("SIM_TRACE").is_some() {
        world.story().iter().for_each(|line| println!("{line}"));
    }
}

/// Runs until the node is about to perform a matching action, and leaves it paused there.
fn pause_at(world: &mut World, node: NodeId, before: impl Fn(&Action) -> bool + 'static) {
    world.pause_before(node, before);
    reach(world, "about to act", |world| world.is_paused(node));
}

/// Like `pause_at`, but lets the node continue.
fn stop(world: &mut World, node: NodeId, before: impl Fn(&Action) -> bool + 'static) {
    pause_at(world, node, before);
    world.resume(node);
}

/// Checks that the node performs no matching action for this long. It may do so afterwards.
#[track_caller]
fn check_never(world: &World, node: NodeId, length: Micros, action: impl Fn(&Action) -> bool + 'static) {
    let mut world = world.clone();
    world.pause_before(node, action);
    assert!(!world.run_until(length, |world| world.is_paused(node)), "node {node} has acted");
    holds(&world);
}

fn holds(world: &World) {
    if let Some(violation) = &world.checker.violation {
        print_trace(world);
        panic!("{} at {} us: {}", violation.checker, violation.at, violation.text);
    }
}

/// Runs an accident scenario with the first 30 seeds.
fn check_accident(accident: Accident) {
    for seed in 1..=30 {
        if let Some(violation) = crate::run(Options::draw_for_accident(seed, accident)).violation {
            panic!("{} at {} us of {accident:?}, seed {seed}: {}", violation.checker, violation.at, violation.text);
        }
    }
}

/// Heals all faults. All nodes must become members again, and no invariant may have been violated.
fn check_recovery(mut world: World) {
    world.heal();
    let nodes = world.options().nodes;
    let all: NodeSet = (1..=nodes).map(node).collect();
    reach(&mut world, "all nodes are members again", |world| world.all_in(all));
    world.run_to(world.now() + 2 * S);
    print_trace(&world);
    holds(&world);
}

/// Checks that no node repeats a command in a busy loop.
fn check_no_busy_loop(world: &mut World) {
    let (nodes, steps) = (u64::from(world.options().nodes), world.counters.steps);
    world.run_to(world.now() + 2 * S);
    let steps = world.counters.steps - steps;
    assert!(steps < 200 * nodes, "{steps} core steps in two seconds");
}

/// The view that this node knows.
fn led_by(world: &World, by: NodeId) -> Option<View> {
    world.view_of(by).map(|(view, _)| view)
}
