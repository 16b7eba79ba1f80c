//! Unusual starts of an incarnation: restores from a snapshot, and agents that restart in the same boot.

use quorate::base::{NodeId, NodeSet};
use quorate::disk::NodeFlags;
use quorate_sim::queue::S;
use quorate_sim::{Options, World};

fn node(id: u8) -> NodeId {
    NodeId::new(id).unwrap()
}

fn all(nodes: u8) -> NodeSet {
    (1..=nodes).map(node).collect()
}

fn calm(seed: u64, qdisk: bool) -> World {
    World::new(Options { seed, faults_for: 1_000 * S, ..Options::calm(3, qdisk) })
}

fn resets(world: &World, why: &str) -> u64 {
    world.counters.self_fences.get(why).copied().unwrap_or(0)
}

/// Otherwise the node would use the same names and promises for other views, and register a second time. It can tell by
/// peers that echo heartbeats it has not sent yet.
#[test]
fn a_machine_restored_from_a_snapshot_resets_itself() {
    for (seed, qdisk) in (1..8).flat_map(|seed| [(seed, true), (seed, false)]) {
        let mut world = calm(seed, qdisk);
        assert!(world.run_until(15 * S, |world| world.all_in(all(3))));
        world.restore_later(node(2), world.now() + 10 * S);
        world.run_to(world.now() + 9 * S);
        assert!(world.counters.restores == 0 && world.counters.self_fences.is_empty());
        assert!(world.run_until(2 * S, |world| world.counters.restores == 1), "seed {seed}: no snapshot");
        assert!(
            world.run_until(S, |world| resets(world, "clone") == 1),
            "seed {seed}, qdisk {qdisk}: the machine did not reset itself"
        );
        assert!(world.run_until(40 * S, |world| world.all_in(all(3))), "{:?}", world.checker.violation);
        assert_eq!(world.counters.self_fences.len(), 1, "another node was reset");
    }
}

#[test]
fn an_agent_does_not_restart_after_its_gate_has_opened() {
    let mut world = calm(1, true);
    assert!(world.run_until(15 * S, |world| world.all_in(all(3))));
    let before = world.key_of(node(3));
    world.restart_agent(node(3));
    assert!(world.run_until(10 * S, |world| resets(world, "stale boot") == 1));
    assert!(world.run_until(60 * S, |world| world.all_in(all(3))), "{:?}", world.checker.violation);
    assert!(!world.keys(0).contains(&before), "the key of the old incarnation is still registered");
}

/// The previous agent's key is still registered for the same I_T nexus, and the machine is not reset.
#[test]
fn an_agent_restarts_as_a_new_incarnation_if_its_gate_was_closed() {
    for (seed, qdisk) in (1..8).flat_map(|seed| [(seed, true), (seed, false)]) {
        let mut world = calm(seed, qdisk);
        world.keep_off(node(3));
        assert!(world.run_until(15 * S, |world| world.all_in(all(2))));
        world.power_on(node(3), 0);
        let registered =
            |world: &World| world.status_of(node(3)).is_some_and(|status| status.flags.contains(NodeFlags::REGISTERED));
        assert!(world.run_until_exactly(15 * S, registered) && !world.gate_open(node(3)));
        let boots = world.counters.boots;
        let before = world.key_of(node(3));
        world.restart_agent(node(3));
        assert!(world.run_until(60 * S, |world| world.all_in(all(3))), "seed {seed}: {:?}", world.checker.violation);
        assert_eq!(
            (world.counters.agent_starts, world.counters.boots),
            (1, boots),
            "seed {seed}: the machine was rebooted"
        );
        assert!(
            world.key_of(node(3)) != before && !world.keys(0).contains(&before),
            "seed {seed}: the same incarnation"
        );
    }
}
