//! Paths to data disks that fail and recover, and the choice of the node that fences meanwhile.

use super::*;

/// `fence_timeout_ms` of the simulated configuration.
const FENCE_TIMEOUT: u64 = 10 * S;

fn three() -> (World, NodeId, [NodeId; 2]) {
    let mut world = world(3, &[1, 2, 3]);
    reach(&mut world, "all are members", |world| world.all_in(set(&[1, 2, 3])));
    let leader = led_by(&world, node(1)).unwrap().coordinator().unwrap();
    let others: Vec<NodeId> = set(&[1, 2, 3]).iter().filter(|other| *other != leader).collect();
    (world, leader, [others[0], others[1]])
}

/// F33: the target unmaps the data disk for a moment. If the nodes treated it as a disk without reservations from then
/// on, none could fence when another one dies later.
pub(super) fn f33_remapped_lun_is_used_again() {
    let (mut world, leader, [victim, other]) = three();
    world.unmap_disk(0, world.now() + 3 * S);
    reach(&mut world, "the loss is noticed", |world| {
        [leader, other].iter().all(|node| world.status_of(*node).is_some_and(|status| !status.disks[0].usable))
    });
    reach(&mut world, "the disk is in use again", |world| {
        [leader, other].iter().all(|node| world.status_of(*node).is_some_and(|status| status.disks[0].usable))
    });
    world.power_off(victim);
    let rest: NodeSet = [leader, other].into_iter().collect();
    reach(&mut world, "the victim is fenced", |world| world.all_in(rest));
    check_recovery(world);
}

/// F35: the coordinator has lost its data disk for some time when another node dies. It must not claim the fence for
/// itself, or `fence_timeout_ms` would pass before a node with access to the disk could begin.
pub(super) fn f35_coordinator_without_data_disk_delegates_fence() {
    let (mut world, leader, [victim, other]) = three();
    world.hang_disk(leader, 0, world.now() + 300 * S);
    world.run_to(world.now() + 8 * S);
    world.power_off(victim);
    let died = world.now();
    reach(&mut world, "the victim is fenced by the other node", |world| {
        world.view_of(other).is_some_and(|(view, phase)| phase == Phase::Active && !view.members.contains(victim))
    });
    assert!(world.now() - died < FENCE_TIMEOUT, "the coordinator waited for its own disk");
    check_recovery(world);
}

/// A6: the answer to a REGISTER is lost. A second one could undo a fence that came in between.
pub(super) fn a6_register_with_unknown_result_is_not_repeated() {
    let mut world = world(2, &[1, 2]);
    world.lose_answer(node(2), register);
    world.run_to(5 * S);
    holds(&world);
    assert_eq!(world.counters.self_fences.get("register unknown"), Some(&1));
    check_recovery(world);
}
