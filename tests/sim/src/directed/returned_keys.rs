//! The key of a fenced node comes back (docs/PROTOCOL.md, "A key that comes back").

use super::*;
use crate::unit::Unit;

/// A paused node was fenced: the world, the target's state before that, the victim, and the members.
fn after_a_fence(personality: Personality) -> (World, Unit, NodeId, NodeSet) {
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
