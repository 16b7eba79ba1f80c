//! The key of a fenced node comes back (docs/internals/protocol/storage.md, "A key that comes back").

use quorate::base::PrKey;

use super::*;
use crate::unit::Unit;

/// A paused node was fenced: the world, the target's state before that, the victim, and the members.
pub(super) fn after_a_fence(personality: Personality) -> (World, Unit, NodeId, NodeSet) {
    let (mut world, _, others) = all_in(Options::calm(3, true).on(personality));
    let (before, members) = (world.target_state(0), set(&[1, 2, 3]).without(NodeSet::of(others[0])));
    world.pause(others[0], false);
    reach(&mut world, "the victim is fenced", |world| world.all_in(members));
    world.run_to(world.now() + S);
    (world, before, others[0], members)
}

/// The nodes that the alarm in this node's status names.
fn alarm_on(world: &World, id: NodeId) -> NodeSet {
    world.status_of(id).unwrap().nodes.iter().fold(NodeSet::EMPTY, |all, node| all.union(node.returned_keys))
}

/// The key goes even if the coordinator cannot reach the disk. All members show the alarm until it is dismissed.
pub(super) fn i4_key_that_comes_back_is_removed_with_an_alarm() {
    for personality in [Personality::Spc4, Personality::Lio, Personality::Tgt, Personality::Nvmet] {
        let (mut world, before, victim, members) = after_a_fence(personality);
        let view = led_by(&world, members.first().unwrap()).unwrap();
        assert!(members.iter().all(|id| alarm_on(&world, id).is_empty()), "an alarm without a reason");
        world.unplug_disk(view.coordinator().unwrap(), 0, true);
        world.restore_target(0, before);
        world.run_to(world.now() + S);
        assert!(!world.keys(0).contains(&world.key_of(victim)), "the key is still there");
        world.run_to(world.now() + 60 * S);
        assert!(members.iter().all(|id| alarm_on(&world, id) == NodeSet::of(victim)), "a member shows no alarm");
        members.iter().for_each(|id| world.dismiss(id));
        world.run_to(world.now() + S);
        holds(&world);
        assert!(members.iter().all(|id| alarm_on(&world, id).is_empty()), "the alarm cannot be dismissed");
        check_recovery(world);
    }
}

/// The key is back on one of two disks. A minute later its node wakes up and writes.
pub(super) fn i4_key_that_comes_back_is_removed_from_any_disk() {
    for disk in [0, 1] {
        let (mut world, leader, others) = all_in(Options { data_disks: 2, app_every: MS, ..Options::calm(2, true) });
        let (before, victim, key) = (world.target_state(disk), others[0], world.key_of(others[0]));
        world.pause(victim, false);
        reach(&mut world, "the victim is fenced", |world| world.all_in(NodeSet::of(leader)));
        world.restore_target(disk, before);
        world.run_to(world.now() + 60 * S);
        let is_gone = !world.keys(disk).contains(&key);
        world.cut(&[victim], &[leader], true);
        world.hang_qdisk(victim, world.now() + S);
        world.hold(victim, |_| true);
        world.resume(victim);
        world.run_to(world.now() + S);
        holds(&world);
        assert!(is_gone, "the key is still there");
    }
}

pub(super) fn i4_key_that_keeps_coming_back_causes_no_view() {
    let (mut world, before, victim, members) = after_a_fence(Personality::Lio);
    let (view, removed) = (led_by(&world, members.first().unwrap()), world.counters.keys_removed);
    for _ in 0..2000 {
        if !world.keys(0).contains(&world.key_of(victim)) {
            world.restore_target(0, before.clone());
        }
        world.run_to(world.now() + 5 * MS);
    }
    let removals = world.counters.keys_removed - removed;
    assert!((10..100).contains(&removals), "{removals} removals in 10 s");
    assert_eq!(led_by(&world, members.first().unwrap()), view);
    check_recovery(world);
}

/// On LIO the removal takes the access from the node's present session. Each node in turn has rebooted and works, and
/// does not read the keys while its earlier one is back, or does.
pub(super) fn i4_earlier_key_that_comes_back_leaves_no_member_without_access() {
    for (id, reads) in [1, 2, 3].map(node).into_iter().flat_map(|id| [(id, false), (id, true)]) {
        let (mut world, ..) = all_in(Options::calm(3, true).on(Personality::Lio));
        let (earlier, all) = (world.key_of(id), set(&[1, 2, 3]));
        world.power_off(id);
        world.power_on(id, S);
        reach(&mut world, "the node has rejoined", |world| world.all_in(all) && world.key_of(id) != earlier);
        world.run_to(world.now() + S);
        if reads {
            // Only the node itself reads, and so it removes the key itself.
            all.without(NodeSet::of(id)).iter().for_each(|other| world.hang_disk(other, 0, world.now() + 2 * S));
        } else {
            world.hang_disk(id, 0, world.now() + 2 * S);
        }
        world.register_earlier_session(id, 0, earlier);
        reach(&mut world, "the key is gone", |world| !world.keys(0).contains(&earlier));
        assert!(world.run_until(60 * S, World::converged), "not reached: all members can write");
        holds(&world);
    }
}

/// Under a view that is not active, the coordinator has to see the key, so that it waits for the writes behind it.
pub(super) fn i4_member_leaves_a_returned_key_to_a_fence_in_progress() {
    let (mut world, before, _, members) = after_a_fence(Personality::Spc4);
    let view = led_by(&world, members.first().unwrap()).unwrap();
    let leader = view.coordinator().unwrap();
    let member = members.without(NodeSet::of(leader)).first().unwrap();
    world.hold(leader, |_| true);
    let number = world.make_configuration(|_| ());
    members.iter().for_each(|id| world.give_configuration(id, number));
    reach(&mut world, "the next view is committed", |world| led_by(world, member) != Some(view));
    world.restore_target(0, before);
    check_never(&world, member, 2 * S, preempts);
}

/// Four members on LIO: the world, the coordinator, the others, and the earlier key of the first of them.
fn after_a_reboot() -> (World, NodeId, Vec<NodeId>, PrKey) {
    let options = Options { timing: quorate::config::TIMING, ..Options::calm(4, true) };
    let (mut world, leader, others) = all_in(options.on(Personality::Lio));
    let earlier = world.key_of(others[0]);
    world.power_off(others[0]);
    world.power_on(others[0], 0);
    reach(&mut world, "the node has rejoined", |world| world.all_in(set(&[1, 2, 3, 4])));
    world.run_to(world.now() + S);
    (world, leader, others, earlier)
}

/// The member's eviction has to wait, since another one is silent. Neither the audit nor the proof of another fence may
/// remove the earlier key meanwhile.
pub(super) fn i4_earlier_key_stays_until_its_member_is_evicted() {
    for during_a_fence in [false, true] {
        let (mut world, leader, others, earlier) = after_a_reboot();
        if during_a_fence {
            world.request_eviction(leader, others[2]);
            reach(&mut world, "the victim's key is gone", |world| world.keys(0).len() == 3);
        }
        world.hold(others[0], |_| true);
        world.pause(others[1], true);
        world.run_to(world.now() + 2200 * MS);
        world.register_earlier_session(others[0], 0, earlier);
        assert!(!world.run_until(700 * MS, |world| !world.keys(0).contains(&earlier)), "the key was removed");
        holds(&world);
    }
}

/// The earlier key of a member comes back, and goes together with the reservation. Behind an open gate the member must
/// not register again: a fence between its two keys would go unnoticed.
pub(super) fn i5_member_with_an_open_gate_never_unregisters() {
    let (mut world, leader, others, earlier) = after_a_reboot();
    [leader, others[1], others[2]].into_iter().for_each(|id| world.hold(id, |_| true));
    let before = world.target_state(0);
    world.register_earlier_session(others[0], 0, earlier);
    pause_at(&mut world, others[0], preempts);
    world.restore_target(0, before);
    world.release_reservation(0);
    world.resume(others[0]);
    check_never(&world, others[0], 2 * S, unregisters);
}

/// Only one node reads the key, and loses power soon after.
pub(super) fn i4_alarm_outlives_its_witness() {
    let (mut world, before, victim, members) = after_a_fence(Personality::Spc4);
    let (witness, other) = (members.iter().next().unwrap(), members.iter().last().unwrap());
    world.hang_disk(other, 0, world.now() + S);
    world.restore_target(0, before);
    world.run_to(world.now() + S);
    world.power_off(witness);
    world.run_to(world.now() + 5 * S);
    assert_eq!(alarm_on(&world, other), NodeSet::of(victim));
}
