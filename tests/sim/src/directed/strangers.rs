//! Keys of other clusters on a data disk, and nodes that fail repeatedly.

use super::*;

/// A cluster of three members. Returns the coordinator and the others.
fn three_members() -> (World, NodeId, [NodeId; 2]) {
    let mut world = World::new(Options { trace: std::env::var_os("SIM_TRACE").is_some(), ..Options::calm(3, true) });
    let all = set(&[1, 2, 3]);
    reach(&mut world, "all are members", |world| world.all_in(all));
    let leader = led_by(&world, node(1)).unwrap().coordinator().unwrap();
    let others: Vec<NodeId> = all.without(NodeSet::of(leader)).iter().collect();
    (world, leader, others.try_into().unwrap())
}

/// O6: a machine of another cluster registers on the disk, and then a node fails. The key was there before the failure,
/// on an I_T nexus that belongs to none of our nodes.
pub(super) fn o6_foreign_key_does_not_prevent_recovery() {
    for coordinator_fails in [false, true] {
        let (mut world, leader, others) = three_members();
        world.set_foreign_initiator(0, true);
        world.run_to(world.now() + 10 * S);
        let victim = if coordinator_fails { leader } else { others[0] };
        world.power_off(victim);
        let left = set(&[1, 2, 3]).without(NodeSet::of(victim));
        reach(&mut world, "the others continue", |world| world.all_in(left));
        check_recovery(world);
    }
}

/// O6: all nodes lose power while a foreign key is registered. Their earlier incarnations have ended, and cannot write
/// with that key.
pub(super) fn o6_foreign_key_does_not_prevent_restart() {
    let (mut world, _, _) = three_members();
    world.set_foreign_initiator(0, true);
    let all = set(&[1, 2, 3]);
    all.iter().for_each(|node| world.power_off(node));
    all.iter().for_each(|node| world.power_on(node, 0));
    world.run_to(world.now() + S);
    reach(&mut world, "all are members", |world| world.all_in(all));
    check_recovery(world);
}

/// O6: a node is paused, and its path is registered again with a foreign key. Its own key is missing, as after a fence,
/// but the node would be able to write when it resumes.
pub(super) fn o6_victim_with_foreign_key_is_not_fenced() {
    // One of the two does not hold the reservation, which would be another reason to wait.
    for turn in 0..2 {
        let (mut world, _, others) = three_members();
        let [victim, other] = [others[turn], others[1 - turn]];
        world.pause(victim, true);
        world.register_foreign_key(victim, 0);
        let is_evicted = |world: &World, phase| {
            world.view_of(other).is_some_and(|view| !view.0.members.contains(victim) && view.1 == phase)
        };
        reach(&mut world, "the victim is evicted", |world| is_evicted(world, Phase::Committed));
        // Longer than the timer that stands in for an abort.
        assert!(
            !world.run_until(40 * S, |world| is_evicted(world, Phase::Active)),
            "the others did not wait for the foreign key"
        );
        world.resume(victim);
        world.run_to(world.now() + 2 * S);
        world.set_foreign_initiator(0, false);
        world.remove_key(victim, 0);
        reach(&mut world, "the others continue", |world| {
            world.all_in(set(&[1, 2, 3]).without(NodeSet::of(victim))) || world.all_in(set(&[1, 2, 3]))
        });
        check_recovery(world);
    }
}

/// O6: a forged key names one of our nodes with the highest possible incarnation, which leaves no later one for the
/// node itself.
pub(super) fn o6_forged_key_excludes_no_node() {
    let (mut world, _, [node, _]) = three_members();
    world.forge_key(node, u32::MAX, 0);
    world.run_to(world.now() + 5 * S);
    assert!(world.all_in(set(&[1, 2, 3])), "the forged key reset a member");
    assert_eq!(world.keys(0).len(), 3, "the forged key was not removed");
    world.power_off(node);
    world.forge_key(node, u32::MAX, 0);
    world.power_on(node, S);
    reach(&mut world, "the node still joins", |world| world.all_in(set(&[1, 2, 3])));
    check_recovery(world);
    // Without this node's vote, no node can remove the key.
    let mut world = World::new(Options { trace: std::env::var_os("SIM_TRACE").is_some(), ..Options::calm(2, false) });
    world.forge_key(node, u32::MAX, 0);
    reach(&mut world, "both are members", |world| world.all_in(set(&[1, 2])));
    check_recovery(world);
}

/// O7: one node has a loose cable. Its link flaps: each rejoin and eviction briefly stalls the others.
pub(super) fn o7_repeatedly_failing_node_is_kept_out() {
    let (mut world, _, [loose, other]) = three_members();
    let rest: Vec<NodeId> = [1, 2, 3].map(node).into_iter().filter(|id| *id != loose).collect();
    let boots = world.counters.boots;
    for _ in 0..20 {
        world.cut(&[loose], &rest, true);
        world.run_to(world.now() + 6 * S);
        world.cut(&[loose], &rest, false);
        world.run_to(world.now() + 9 * S);
    }
    let resets = world.counters.boots - boots;
    assert!((3..=4).contains(&resets), "{resets} resets of 20");
    assert!(!world.all_in(set(&[1, 2, 3])), "the node was not kept out");
    // Another member fails, so the node is needed in spite of its failures.
    let mut needed = world.clone();
    needed.power_off(other);
    let left = set(&[1, 2, 3]).without(NodeSet::of(other));
    assert!(needed.run_until(5 * S, |world| world.all_in(left)), "the node was kept out while a member was lost");
    // An operator has repaired the cable and admits the node.
    world.admit_all();
    assert!(world.run_until(5 * S, |world| world.all_in(set(&[1, 2, 3]))), "the node was not admitted at once");
    check_recovery(world);
}

/// O6: a forged key has the highest incarnation that a view adopts, so its node has to take an implausible one. After a
/// power cut only the views on the qdisk remember the key.
///
/// F59: A made-up key with incarnation 0xfeffffff is adopted. The later incarnations of its node must not be evicted as
/// implausible.
pub(super) fn o6_highest_plausible_key_excludes_no_node() {
    let (mut world, _, [named, _]) = three_members();
    let all = set(&[1, 2, 3]);
    world.power_off(named);
    world.forge_key(named, 0xfeff_ffff, 0);
    world.run_to(world.now() + 5 * S);
    assert_eq!(world.keys(0).len(), 2, "the forged key was not removed");
    for _ in 0..2 {
        all.iter().for_each(|node| world.power_off(node));
        all.iter().for_each(|node| world.power_on(node, S));
        reach(&mut world, "all are members", |world| world.all_in(all));
        let view = world.view_of(named);
        check_no_busy_loop(&mut world);
        assert_eq!(world.view_of(named), view, "a member's key caused another view");
    }
    assert!(world.counters.self_fences.is_empty(), "a node was reset");
    check_recovery(world);
}

/// O6: a member's key disappears between READ KEYS and READ FULL STATUS.
///
/// F62: A foreign key and that of a member disappear between READ KEYS and READ FULL STATUS. The two answers must not
/// pass as a proof together, since neither does alone.
pub(super) fn o6_keys_that_change_during_the_proof_are_read_again() {
    let (mut world, leader, [victim, other]) = three_members();
    world.set_foreign_initiator(0, true);
    world.run_to(world.now() + 10 * S);
    world.power_off(victim);
    reach(&mut world, "the victim's key is removed", |world| world.keys(0).len() == 3);
    world.hold(leader, |command| *command == PrCommand::ReadFullStatus);
    reach(&mut world, "the ports are being read", |world| world.holds_some(leader));
    world.remove_key(other, 0);
    world.release_held(leader);
    reach(&mut world, "the coordinator continues alone", |world| world.all_in(NodeSet::of(leader)));
    check_recovery(world);
}

/// I3: only a member's reservation of our type keeps a victim from writing. Here a member holds one of another type, or
/// a machine of another cluster, whose key has been harmless so far, holds one of ours.
pub(super) fn i3_other_reservation_is_no_proof() {
    for by_member in [true, false] {
        let (mut world, leader, [victim, other]) = three_members();
        if by_member {
            world.reserve_by_hand(leader, 0, WRITE_EXCLUSIVE);
        } else {
            world.reserve_from_outside_initiator(0, quorate::scsi::TYPE_WERO);
        }
        world.run_to(world.now() + 10 * S);
        world.power_off(victim);
        let left = [leader, other].into_iter().collect();
        assert!(!world.run_until(5 * S, |world| world.all_in(left)), "activated under that reservation");
        holds(&world);
        world.release_reservation(0);
        reach(&mut world, "activated under our own reservation", |world| world.all_in(left));
    }
}

/// A key of this cluster appears that no view knows. A view has to evict it before any member may remove it.
pub(super) fn c3_unknown_key_is_evicted_and_then_removed() {
    let mut world = World::new(Options { timing: quorate::config::TIMING, ..Options::calm(3, true) });
    world.keep_off(node(3));
    reach(&mut world, "two are members", |world| world.all_in(set(&[1, 2])));
    let leader = led_by(&world, node(1)).unwrap().coordinator().unwrap();
    world.pause(leader, true);
    world.forge_key(node(3), 5, 0);
    world.run_to(world.now() + 2 * S);
    world.resume(leader);
    reach(&mut world, "the key is gone", |world| world.keys(0).len() == 2);
    holds(&world);
}
