//! Without faults, all nodes become members quickly, and none is reset.

use quorate::base::{NodeId, NodeSet};
use quorate_sim::queue::S;
use quorate_sim::{Options, World};

fn all(nodes: u8) -> NodeSet {
    (1..=nodes).filter_map(NodeId::new).collect()
}

#[test]
fn calm_clusters_form_and_stay() {
    for nodes in [2, 3, 5, 8] {
        for (seed, qdisk) in (1..20).flat_map(|seed| [(seed, true), (seed, false)]) {
            let mut world = World::new(Options { seed, ..Options::calm(nodes, qdisk) });
            let formed = world.run_until(15 * S, |world| world.all_in(all(nodes)));
            assert!(formed, "seed {seed}, {nodes} nodes, qdisk {qdisk}: {:?}", world.checker.violation);
            world.run_to(world.now() + 20 * S);
            assert_eq!(world.checker.violation, None, "seed {seed}, {nodes} nodes, qdisk {qdisk}");
            assert!(world.converged(), "seed {seed}, {nodes} nodes, qdisk {qdisk}: the cluster fell apart");
            let resets: u64 = world.counters.self_fences.values().sum();
            assert_eq!(resets, 0, "seed {seed}, {nodes} nodes, qdisk {qdisk}: a node was reset");
        }
    }
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let story = || quorate_sim::run(Options { trace: true, ..Options::draw(4) });
    let (one, other) = (story(), story());
    assert_eq!(one.counters, other.counters);
    assert_eq!(one.trace, other.trace);
}

#[test]
fn a_digest_changes_with_the_run_and_with_nothing_else() {
    let digest = |seed, trace| {
        let mut world = World::new(Options { seed, trace, ..Options::calm(3, true) });
        quorate_sim::digest::of(|| world.run_to(5 * S)).1
    };
    assert_eq!(digest(1, false), digest(1, true));
    assert_ne!(digest(1, false), digest(2, false));
}

#[test]
fn a_cloned_world_continues_like_the_original() {
    let mut world = World::new(Options { trace: true, ..Options::draw(4) });
    world.run_to(20 * S);
    let mut copy = world.clone();
    world.run_to(40 * S);
    assert!(copy.story().len() < world.story().len());
    copy.run_to(40 * S);
    assert_eq!(copy.counters, world.counters);
    assert_eq!(copy.story(), world.story());
}
