//! Fences on NVMe, where the key of a frozen victim is gone seconds before its writes have ended.

use super::*;

/// Three nodes, of which one is frozen: the world, the coordinator, the victim and the third node.
fn with_frozen_victim(personality: Personality) -> (World, NodeId, NodeId, NodeId) {
    let mut world = World::new(Options {
        personality,
        target_persists: personality != Personality::Nvmet,
        ..Options::calm(3, true)
    });
    reach(&mut world, "all are members", |world| world.all_in(set(&[1, 2, 3])));
    let leader = led_by(&world, node(1)).unwrap().coordinator().unwrap();
    let others: Vec<NodeId> = set(&[1, 2, 3]).iter().filter(|other| *other != leader).collect();
    world.pause(others[0], true);
    (world, leader, others[0], others[1])
}

fn key_is_gone(world: &World) -> bool {
    world.keys(0).len() < 3
}

/// The node is blocked until an operator confirms on it that the victim is off.
fn needs_an_operator(mut world: World, victim: NodeId, left: NodeSet) {
    assert!(!world.run_until(20 * S, |world| world.all_in(left)), "activated without a proof");
    let term = |world: &World| led_by(world, left.first().unwrap()).map(|view| view.id.term);
    let before = term(&world);
    assert!(!world.run_until(90 * S, |world| world.all_in(left)), "activated without a proof");
    assert_eq!(term(&world), before, "the coordinator gave up, although no other node can do better");
    holds(&world);
    world.power_off(victim);
    left.iter().for_each(|node| world.confirm_off(node, victim));
    reach(&mut world, "the operator's word activates the view", |world| world.all_in(left));
    check_recovery(world);
}

/// N1: an abort takes longer than `io_timeout_ms` and `fence_timeout_ms`. The coordinator waits for it.
pub(super) fn n1_slow_abort_is_awaited() {
    let (mut world, leader, _, other) = with_frozen_victim(Personality::Nvme);
    let term = led_by(&world, leader).unwrap().id.term;
    reach(&mut world, "the victim is fenced", |world| world.all_in([leader, other].into_iter().collect()));
    assert_eq!(led_by(&world, leader).unwrap().id.term, term, "the coordinator gave up");
    check_recovery(world);
}

/// N2: the answer to the abort is lost, and the victim's key is gone.
pub(super) fn n2_lost_answer_to_an_abort_is_no_proof() {
    for personality in [Personality::Nvmet, Personality::Nvme] {
        let (mut world, leader, victim, other) = with_frozen_victim(personality);
        world.lose_answer(leader, |command| matches!(command, PrCommand::PreemptAbort { .. }));
        let left = [leader, other].into_iter().collect();
        if personality == Personality::Nvme {
            return needs_an_operator(world, victim, left);
        }
        reach(&mut world, "a second abort is the proof", |world| world.all_in(left));
        world.run_to(world.now() + 15 * S);
        check_recovery(world);
    }
}

/// N3: the coordinator dies during the abort. Its successor never sees the victim's key.
pub(super) fn n3_abort_of_an_earlier_coordinator_is_no_proof() {
    for personality in [Personality::Nvmet, Personality::Nvme] {
        let (mut world, leader, victim, other) = with_frozen_victim(personality);
        reach(&mut world, "the abort has begun", key_is_gone);
        world.power_off(leader);
        if personality == Personality::Nvme {
            return needs_an_operator(world, victim, NodeSet::of(other));
        }
        reach(&mut world, "the successor has fenced both", |world| world.all_in(NodeSet::of(other)));
        check_recovery(world);
    }
}

/// N4: the target forgets all keys, so no abort can wait for the writes of the frozen node.
pub(super) fn n4_fence_after_a_loss_of_keys_waits_for_keyless_writes() {
    let (mut world, leader, _, other) = with_frozen_victim(Personality::Nvmet);
    let left = [leader, other].into_iter().collect();
    reach(&mut world, "the eviction is committed", |world| {
        led_by(world, leader).is_some_and(|view| view.members == left)
    });
    world.reset_target(0);
    assert!(!world.run_until(25 * S, |world| world.all_in(left)), "activated without the wait");
    let nodes = world.status_of(leader).unwrap().nodes;
    assert!(nodes.iter().all(|node| node.ack_refused.is_some()), "`ack` is accepted, but cannot end this wait");
    reach(&mut world, "the wait ends", |world| world.all_in(left));
    check_recovery(world);
}

/// N5: the target has no abort, and a frozen victim completes a write just before its keep-alive ends.
pub(super) fn n5_wait_without_an_abort_covers_the_keep_alive() {
    let options = Options { target_aborts: false, ..Options::calm(3, true).on(Personality::Nvme) };
    let (mut world, leader, others) = all_in(options);
    world.pause(others[0], true);
    reach(&mut world, "the key is gone", key_is_gone);
    assert!(world.has_queued_writes(others[0]), "not reached: a write in the target");
    reach(&mut world, "the victim is fenced", |world| world.all_in([leader, others[1]].into_iter().collect()));
    world.run_to(world.now() + 15 * S);
    check_recovery(world);
}

/// Operator request: a confirmation applies to the incarnation that was off at that time, not to a later one. One that
/// comes before the eviction does not count either.
pub(super) fn h5_confirmation_excludes_later_incarnations() {
    let (mut world, leader, victim, other) = with_frozen_victim(Personality::Nvme);
    let left: NodeSet = [leader, other].into_iter().collect();
    // The coordinator may change in each round. By the third, one of the two has had a confirmation before.
    for _ in 0..3 {
        world.lose_answer(led_by(&world, leader).unwrap().coordinator().unwrap(), fences);
        left.iter().for_each(|node| world.confirm_off(node, victim));
        assert!(!world.run_until(110 * S, |world| world.all_in(left)), "activated without a proof");
        world.power_off(victim);
        left.iter().for_each(|node| world.confirm_off(node, victim));
        reach(&mut world, "the operator's word activates the view", |world| world.all_in(left));
        world.power_on(victim, 0);
        // A node that fails repeatedly is kept out for a while.
        assert!(world.run_until(600 * S, |world| world.all_in(set(&[1, 2, 3]))), "not reached: the victim is back");
        world.run_to(world.now() + 5 * S);
        world.pause(victim, true);
    }
    holds(&world);
}

/// Operator request: the promises in a node's damaged slot are lost, and an operator allows the slot to be replaced.
/// The node is running, and the operator has not confirmed that its machine is off.
pub(super) fn h6_replaced_slot_confirms_no_fence() {
    let (mut world, ..) = all_in(Options::calm(5, true).on(Personality::Nvme));
    let (on, victim, left) = (set(&[1, 2, 3, 4]), node(4), set(&[1, 2, 3]));
    (1..=5).for_each(|id| world.power_off(node(id)));
    world.run_to(world.now() + S);
    world.rot_slot(victim);
    on.iter().for_each(|node| world.power_on(node, 0));
    world.run_to(world.now() + 20 * S);
    assert!(!world.all_in(on), "a view was activated although node 4's promises are unknown");
    // Any of these nodes may become the one that evicts.
    left.iter().for_each(|node| world.confirm_off(node, victim));
    // After its own reboot a coordinator waits as long as an abort may take.
    world.run_to(world.now() + 30 * S);
    reach(&mut world, "four of five are members", |world| world.all_in(on));
    world.run_to(world.now() + 5 * S);
    world.pause(victim, true);
    left.iter().for_each(|node| world.lose_answer(node, fences));
    needs_an_operator(world, victim, left);
}
