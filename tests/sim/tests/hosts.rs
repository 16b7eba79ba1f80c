//! Compares a learning `[timing]` with fixed ones, over two weeks on hosts of four kinds. docs/reference/timing.md has
//! the table that this prints with `--nocapture`.

use quorate::base::{NodeId, NodeSet};
use quorate::config::Timing;
use quorate_sim::queue::{MS, Micros, S};
use quorate_sim::rng::Rng;
use quorate_sim::{Options, World};

const PAUSES_A_DAY: u64 = 6;
const PAUSES: u64 = 14 * PAUSES_A_DAY;
const ALL: NodeSet = NodeSet(0b111);

/// The range of a pause in ms, by its number. The three nodes take turns.
type Host = fn(u64) -> (u64, u64);

const QUIET: (u64, u64) = (50, 400);
const HOSTS: [(&str, Host); 4] = [
    ("quiet", |_| QUIET),
    ("bursty", |number| if number / PAUSES_A_DAY % 7 == 3 { (500, 5000) } else { QUIET }),
    ("one bad neighbour", |number| if number % 3 == 2 { (1000, 8000) } else { QUIET }),
    ("20 s each night", |number| if number % PAUSES_A_DAY == 5 { (19_000, 21_000) } else { QUIET }),
];

fn reach(world: &mut World, members: NodeSet) -> Micros {
    let since = world.now();
    assert!(world.run_until(120 * S, |world| world.all_in(members)), "{:?}", world.checker.violation);
    world.now() - since
}

fn pause(world: &mut World, nodes: NodeSet, time: Micros) {
    nodes.iter().for_each(|node| world.pause(node, true));
    world.run_to(world.now() + time);
    nodes.iter().for_each(|node| world.resume(node));
    world.run_to(world.now() + 6 * S);
}

/// The needless evictions, and the sorted times in ms that a death just before each pause would have cost.
fn two_weeks(host: Host, timing: Timing) -> (u64, Vec<u64>) {
    let mut world = World::new(Options { timing, heuristics: false, app_every: 600 * S, ..Options::calm(3, true) });
    let (mut rng, mut recoveries) = (Rng::new(1), Vec::new());
    for number in 0..PAUSES {
        reach(&mut world, ALL);
        // A pause of all nodes skips the uneventful hours.
        pause(&mut world, ALL, 24 * 3600 * S / PAUSES_A_DAY);
        let (node, mut death) = (NodeId::from_index(number as usize % 3).unwrap(), world.clone());
        death.power_off(node);
        recoveries.push(reach(&mut death, ALL.without(NodeSet::of(node))) / MS);
        let (least_ms, most_ms) = host(number);
        pause(&mut world, NodeSet::of(node), rng.between(least_ms, most_ms) * MS);
        world.power_on(node, 0);
    }
    recoveries.sort_unstable();
    (world.counters.self_fences.values().sum(), recoveries)
}

#[test]
fn learning_evicts_less_than_a_fixed_time_that_recovers_as_fast() {
    for (name, host) in HOSTS {
        let row = |setting: &str, timing: Timing| {
            let (evictions, ms) = two_weeks(host, timing);
            println!("| {name} | {setting} | {evictions} | {} | {} |", ms[ms.len() / 2], ms[ms.len() - 1]);
            (evictions, ms[ms.len() / 2] as u32)
        };
        let (learning, median_ms) =
            row("1000 to 30000", Timing { max_learned_pause_ms: Some(30_000), ..Timing::tolerating(1000) });
        let (fixed, _) = row(&median_ms.to_string(), Timing::tolerating(median_ms));
        row("3000", Timing::tolerating(3000));
        // Only pauses that repeat can be learned.
        assert!(
            if ["quiet", "bursty"].contains(&name) { learning <= fixed } else { learning < fixed },
            "{name}: {learning} evictions against {fixed}"
        );
    }
}
