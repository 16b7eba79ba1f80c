//! Cases in which the design gives up a promise. Each scenario shows the case, and what still holds in it.

use quorate::cluster::event::DiskRole;

use super::*;

/// Without a qdisk nothing tells two old images of the disk that the third node writes to (docs/reference/limits.md).
pub(super) fn b8_old_images_fence_only_on_the_disks_that_they_know() {
    let (mut world, leader, others) = all_in(Options { spare_disks: 1, applies: true, ..Options::calm(3, false) });
    let all = set(&[1, 2, 3]);
    world.apply_disks(leader, &[0, 1]);
    reach(&mut world, "the second disk is in use", |world| {
        all.iter().all(|id| world.disks_in_role(id, DiskRole::Active).contains(1))
    });
    let key = world.key_of(leader);
    world.pause(leader, true);
    others.iter().for_each(|id| world.power_off(*id));
    others.iter().for_each(|id| world.power_on(*id, 0));
    reach(&mut world, "it is fenced on the first disk", |world| !world.keys(0).contains(&key));
    assert!(world.keys(1).contains(&key));
}

/// The other side cannot tell whether its eviction was committed, and resets (docs/internals/corner-cases.md).
pub(super) fn i8_eviction_on_the_qdisk_of_a_side_that_loses_it_costs_a_reset() {
    let (mut world, leader, others) = all_in(Options::calm(2, true));
    let other = others[0];
    world.cut(&[leader], &[other], true);
    let evicts = move |action: &Action| {
        matches!(action, Action::QdiskWrite { slot, .. }
            if slot.accepted.is_some_and(|held| !held.view.members.contains(other)))
    };
    stop(&mut world, leader, evicts);
    pause_at(&mut world, leader, |action| matches!(action, Action::QdiskRead { .. }));
    world.unplug_qdisk(leader, true);
    world.resume(leader);
    reach(&mut world, "the other side has reset", |world| !world.is_on(other));
    reach(&mut world, "it runs the cluster after its boot", |world| world.all_in(NodeSet::of(other)));
    world.cut(&[leader], &[other], false);
    world.unplug_qdisk(leader, false);
    check_recovery(world);
}

/// A slot write that is under way can hide a restore (docs/reference/limits.md). An echo still reveals it.
pub(super) fn f23_restore_during_a_slot_write_is_noticed_by_a_peer() {
    let (mut world, _, others) = all_in(Options { faults_for: 1_000 * S, ..Options::calm(2, true) });
    let back = world.now() + 8 * S;
    world.restore_later(others[0], back);
    world.run_to(back - S);
    world.hold_slot_writes(others[0]);
    reach(&mut world, "restored", |world| world.counters.restores == 1);
    reach(&mut world, "it has reset", |world| world.counters.self_fences.contains_key("clone"));
    world.release_held(others[0]);
    check_recovery(world);
}
