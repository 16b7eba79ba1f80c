//! T2: an attacker who can write to the quorum disk but lacks its key can cause an alarm at most, and a damaged slot
//! does not cost the disk's votes.

use std::assert_matches;

use quorate::disk::SlotRead;

use super::*;
use crate::qdisk::Strange;

fn signed(on: &[u8]) -> World {
    let trace = std::env::var_os("SIM_TRACE").is_some();
    let mut world = World::new(Options { trace, ..Options::calm(5, true) });
    (1..=5).filter(|id| !on.contains(id)).for_each(|id| world.keep_off(node(id)));
    reach(&mut world, "all are members", |world| world.all_in(set(on)));
    world
}

/// Every kind of record, each with every kind of forged contents.
fn forgeries() -> impl Iterator<Item = (Option<NodeId>, u8, u64)> {
    let header = (0..4).map(|bits| (None, 0, bits));
    let records = [1, 5].into_iter().flat_map(|owner| (0..2).map(move |record| (owner, record)));
    header.chain(records.flat_map(|(owner, record)| (0..4).map(move |bits| (Some(node(owner)), record, bits))))
}

fn no_resets(world: &World) {
    assert!(world.counters.self_fences.is_empty(), "a node was reset: {:?}", world.counters.self_fences);
}

/// Node 5 is off, so that the others need the disk's votes.
pub(super) fn t2_forged_record_disturbs_no_running_cluster() {
    let mut world = signed(&[1, 2, 3, 4]);
    let view = led_by(&world, node(2)).unwrap();
    for (owner, record, bits) in forgeries() {
        world.forge_record(owner, record, bits);
        world.run_to(world.now() + 6 * S);
        holds(&world);
        no_resets(&world);
        assert_eq!(led_by(&world, node(2)).unwrap().id, view.id, "forged: {owner:?} {record} {bits}");
        assert!(world.all_in(set(&[1, 2, 3, 4])), "forged: {owner:?} {record} {bits}");
    }
    assert!(world.counters.repairs > 0, "the header was not repaired");
    check_recovery(world);
}

pub(super) fn t2_forged_record_prevents_no_start() {
    for (owner, record, bits) in forgeries() {
        let mut world = signed(&[1, 2, 3, 4, 5]);
        // Avoid cutting power during a write: a torn write would damage the second copy too.
        world.run_to(world.now() + S);
        (1..=5).for_each(|id| world.power_off(node(id)));
        world.run_to(world.now() + S);
        world.forge_record(owner, record, bits);
        (1..=4).for_each(|id| world.power_on(node(id), 0));
        reach(&mut world, "four of five are members", |world| world.all_in(set(&[1, 2, 3, 4])));
        no_resets(&world);
        check_recovery(world);
    }
}

/// Both copies are damaged. The owner is off and cannot repair them, and without a repair no node could count the
/// disk's votes.
pub(super) fn t2_damaged_slot_of_absent_node_is_repaired() {
    let mut world = signed(&[1, 2, 3, 4, 5]);
    world.power_off(node(5));
    reach(&mut world, "the others continue", |world| world.all_in(set(&[1, 2, 3, 4])));
    world.run_to(world.now() + 5 * S);
    let (view, before) = (led_by(&world, node(2)).unwrap(), world.slot_read(node(5)));
    world.rot_slot(node(5));
    reach(&mut world, "the slot is restored", |world| world.slot_read(node(5)) == before);
    assert_matches!(before, SlotRead::Valid(_));
    assert_eq!(led_by(&world, node(2)).unwrap().id, view.id);
    assert!(world.all_in(set(&[1, 2, 3, 4])));
    no_resets(&world);
    check_recovery(world);
}

/// No running node remembers the slot, so an operator has to confirm that its owner is off.
pub(super) fn t2_operator_confirms_owner_of_lost_slot_is_off() {
    let mut world = signed(&[1, 2, 3, 4, 5]);
    (1..=5).for_each(|id| world.power_off(node(id)));
    world.run_to(world.now() + S);
    world.rot_slot(node(5));
    (1..=4).for_each(|id| world.power_on(node(id), 0));
    world.run_to(world.now() + 20 * S);
    assert!(
        (1..=4).all(|id| !world.gate_open(node(id))),
        "a view was activated although node 5's promises are unknown"
    );
    world.confirm_off(node(2), node(5));
    reach(&mut world, "four of five are members", |world| world.all_in(set(&[1, 2, 3, 4])));
    no_resets(&world);
    check_recovery(world);
}

/// Every starting node has lost its slot, so none can repair another's.
pub(super) fn t2_operator_gives_up_own_lost_slot() {
    let mut world = signed(&[1, 2, 3, 4, 5]);
    (1..=5).for_each(|id| world.power_off(node(id)));
    world.run_to(world.now() + S);
    let started = set(&[1, 2]);
    for id in started.iter() {
        world.rot_slot(id);
        world.power_on(id, 0);
    }
    world.run_to(world.now() + 20 * S);
    for id in started.iter() {
        assert!(!world.gate_open(id), "a view was activated although promises are unknown");
        assert_eq!(world.status_of(id).unwrap().qdisk.unwrap().lost, NodeSet::of(id));
        world.confirm_off(id, id);
    }
    reach(&mut world, "both are members", |world| world.all_in(started));
    no_resets(&world);
    check_recovery(world);
}

/// The lost slot was the only record of the last view. The next view has a lower name, and still fences its member.
pub(super) fn t2_view_that_was_given_up_with_a_slot_is_fenced() {
    let mut world = signed(&[1, 2, 3, 4, 5]);
    (1..=4).for_each(|id| world.power_off(node(id)));
    reach(&mut world, "5 is the only member", |world| world.all_in(set(&[5])));
    let (last, key) = (led_by(&world, node(5)).unwrap(), world.key_of(node(5)));
    world.power_off(node(5));
    world.run_to(world.now() + S);
    world.rot_slot(node(5));
    world.power_on(node(1), 0);
    let lost = |world: &World| world.status_of(node(1)).and_then(|status| status.qdisk).map(|qdisk| qdisk.lost);
    reach(&mut world, "1 finds the slot lost", |world| lost(world) == Some(set(&[5])));
    world.confirm_off(node(1), node(5));
    reach(&mut world, "1 is the only member", |world| world.all_in(set(&[1])));
    assert!(led_by(&world, node(1)).unwrap().id < last.id, "the last view was known after all");
    assert!(!world.keys(0).contains(&key), "the member of the last view keeps its key");
    check_recovery(world);
}

/// F67: every node writes its slot once to a foreign disk before it notices. Those slots do not make it a quorum disk.
pub(super) fn f67_foreign_disk_with_stray_slots_is_not_used() {
    for (what, misled) in [(Strange::Blank, set(&[1, 2, 3, 4, 5])), (Strange::Ext4, set(&[2]))] {
        let mut world = signed(&[1, 2, 3, 4, 5]);
        world.make_other_qdisk(what, 79);
        for id in misled.iter() {
            pause_at(&mut world, id, |action| matches!(action, Action::QdiskWrite { .. }));
            world.redirect_qdisk(id, true);
            world.resume(id);
        }
        world.run_to(world.now() + 20 * S);
        let is_refused = |id| world.status_of(id).unwrap().qdisk.unwrap().fault.is_some();
        assert!(misled.iter().all(is_refused), "{what:?} passes for the quorum disk");
        assert_eq!(world.counters.repairs, 0, "{what:?} was repaired");
        check_recovery(world);
    }
}

/// F67: between two cycles the path may change, and a header would turn the other disk into a duplicate.
pub(super) fn f67_header_is_repaired_only_right_after_a_read() {
    let mut world = signed(&[1, 2, 3, 4, 5]);
    (2..=5).for_each(|id| world.power_off(node(id)));
    for round in 1..=5 {
        world.forge_record(None, 0, 0);
        pause_at(&mut world, node(1), |action| matches!(action, Action::QdiskRepair { .. }));
        assert!(world.now() - world.last_qdisk_read(node(1)) < 20 * MS, "round {round}: the read is old");
        world.resume(node(1));
        world.run_to(world.now() + 2 * S);
    }
    check_recovery(world);
}

/// F67: the header is damaged, and every slot has one copy of the last boot and one of this.
pub(super) fn f67_nodes_that_boot_together_need_no_header() {
    let mut world = signed(&[1, 2, 3, 4, 5]);
    let all = set(&[1, 2, 3, 4, 5]);
    world.run_to(world.now() + S);
    all.iter().for_each(|id| world.power_off(id));
    world.run_to(world.now() + S);
    world.forge_record(None, 0, 0);
    for id in all.iter() {
        world.power_on(id, 0);
        stop(&mut world, id, |action| matches!(action, Action::QdiskWrite { .. }));
        pause_at(&mut world, id, |action| matches!(action, Action::QdiskRead { .. }));
    }
    all.iter().for_each(|id| world.resume(id));
    reach(&mut world, "the header is repaired", |world| world.counters.repairs > 0);
    check_recovery(world);
}

/// F67: two writes in a row go to a foreign disk, and the read between them does not. So the node notices nothing.
pub(super) fn f67_one_node_makes_no_duplicate() {
    let mut world = signed(&[1, 2, 3, 4, 5]);
    world.make_other_qdisk(Strange::Ext4, 79);
    for is_write in [true, false, true] {
        pause_at(&mut world, node(2), move |action| match is_write {
            true => matches!(action, Action::QdiskWrite { .. }),
            false => matches!(action, Action::QdiskRead { .. }),
        });
        world.redirect_qdisk(node(2), is_write);
        world.resume(node(2));
    }
    world.run_to(world.now() + 20 * S);
    assert!(world.status_of(node(2)).unwrap().qdisk.unwrap().fault.is_some(), "it passes for the quorum disk");
    assert_eq!(world.counters.repairs, 0, "the foreign disk was repaired");
    check_recovery(world);
}

/// F67: most nodes have written to a foreign disk once. One path comes back for a read, and so the next write goes
/// there as well.
pub(super) fn f67_two_excursions_of_a_path_make_no_duplicate() {
    let mut world = signed(&[1, 2, 3, 4, 5]);
    world.make_other_qdisk(Strange::Ext4, 79);
    for id in [3, 4, 5].map(node) {
        pause_at(&mut world, id, |action| matches!(action, Action::QdiskWrite { .. }));
        world.redirect_qdisk(id, true);
        world.resume(id);
    }
    for length in [2 * S, 20 * S] {
        world.redirect_qdisk(node(2), false);
        pause_at(&mut world, node(2), |action| matches!(action, Action::QdiskWrite { .. }));
        world.redirect_qdisk(node(2), true);
        world.resume(node(2));
        world.run_to(world.now() + length);
        assert!(world.status_of(node(2)).unwrap().qdisk.unwrap().fault.is_some(), "it passes for the quorum disk");
    }
    check_recovery(world);
}

/// Garbage covers the header and the slot of one of two nodes, which is half of all slots. Its owner repairs both.
pub(super) fn t2_two_nodes_repair_the_header_and_a_slot() {
    let (mut world, ..) = all_in(Options::calm(2, true));
    world.run_to(world.now() + 2 * S);
    pause_at(&mut world, node(1), |action| matches!(action, Action::QdiskRead { .. }));
    world.forge_record(None, 0, 0);
    (0..2).for_each(|copy| world.forge_record(Some(node(1)), copy, 0));
    world.resume(node(1));
    world.run_to(world.now() + 20 * S);
    assert!([1, 2].iter().all(|id| world.status_of(node(*id)).unwrap().qdisk.unwrap().usable), "the disk is lost");
    no_resets(&world);
    check_recovery(world);
}

/// The header is damaged, and a slot with promises is blank.
pub(super) fn t2_wiped_disk_is_not_used() {
    let mut world = signed(&[1, 2, 3, 4, 5]);
    world.power_off(node(1));
    reach(&mut world, "1 is evicted", |world| world.all_in(set(&[2, 3, 4, 5])));
    world.zero_qdisk_up_to(node(1));
    world.run_to(world.now() + 20 * S);
    assert!(world.status_of(node(2)).unwrap().qdisk.unwrap().fault.is_some(), "the disk is still used");
    holds(&world);
}
