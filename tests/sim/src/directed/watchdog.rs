//! Fencing by watchdog: which nodes are reset, by what, and before which event. In all these clusters the checkers
//! verify that at each activation only members of the view run with an open gate.

use super::*;
use crate::qdisk::Strange;

/// `lease_ms` with the timing of the simulated clusters.
const LEASE: Micros = 15 * S;
/// The part of the lease that may have passed when a fault begins: a heartbeat and a disk interval.
const LAST_SIGN_AGE: Micros = 700 * MS;
/// Maximum time for a command that a machine has already submitted to reach the disk, in these clusters.
const LANDS_WITHIN: Micros = 2_600 * MS;

/// A cluster with watchdogs in which only the nodes in `on` boot.
fn watched(nodes: u8, on: &[u8]) -> World {
    let mut world = World::new(Options { trace: true, ..Options::calm_with_watchdogs(nodes) });
    (1..=nodes).filter(|id| !on.contains(id)).for_each(|id| world.keep_off(node(id)));
    world
}

/// A cluster with watchdogs whose nodes are all members. Returns the coordinator first, then the others.
fn all_watched(nodes: u8) -> (World, Vec<NodeId>) {
    let all: NodeSet = (1..=nodes).map(node).collect();
    let mut world = watched(nodes, &all.iter().map(|node| node.get()).collect::<Vec<u8>>());
    let order = settled(&mut world, all);
    (world, order)
}

fn settled(world: &mut World, all: NodeSet) -> Vec<NodeId> {
    reach(world, "all are members", |world| world.all_in(all));
    let leader = led_by(world, all.first().unwrap()).unwrap().coordinator().unwrap();
    [leader].into_iter().chain(all.without(NodeSet::of(leader)).iter()).collect()
}

fn resets(world: &World, why: &str) -> u64 {
    world.counters.self_fences.get(why).copied().unwrap_or(0)
}

/// Cuts the victim off from all peers, and makes its qdisk commands hang.
fn isolate(world: &mut World, victim: NodeId, others: &[NodeId]) {
    world.cut(&[victim], others, true);
    world.hang_qdisk(victim, world.now() + 300 * S);
}

fn announced(world: &World) -> usize {
    world.story().iter().filter(|line| line.contains("Announced")).count()
}

/// Delays the victim's writes so that they land after it is off.
fn until_dead_with_late_writes(world: &mut World, victim: NodeId) {
    let bound = world.now() + 20 * S;
    while world.is_on(victim) && world.now() < bound {
        world.hang_disk(victim, 0, world.now() + LANDS_WITHIN);
        world.run_to(world.now() + 20 * MS);
        holds(world);
    }
    assert!(!world.is_on(victim), "the node continues without renewing its lease");
}

/// W1: the node reads on the qdisk that it was evicted, long before its watchdog would fire.
pub(super) fn w1_node_without_network_reads_its_eviction() {
    let (mut world, order) = all_watched(3);
    let (victim, others) = (order[2], &order[..2]);
    world.cut(&[victim], others, true);
    reach(&mut world, "reset", |world| !world.is_on(victim));
    assert_eq!(
        (resets(&world, "evicted"), resets(&world, "watchdog")),
        (1, 0),
        "the node was not reset by its eviction on the qdisk"
    );
    reach(&mut world, "activated without the victim", |world| world.all_in(others.iter().copied().collect()));
    check_recovery(world);
}

/// W2: regardless of clock drift and of when the watchdog was last fed, the victim's last write is on the disk before
/// the others activate their view. They wait no longer than a lease.
pub(super) fn w2_watchdog_resets_node_without_network_and_qdisk() {
    for phase in 0..6 {
        let (mut world, order) = all_watched(3);
        let (victim, others) = (order[2], &order[..2]);
        others.iter().for_each(|other| world.set_clock_rates(*other, 9_900, 0));
        world.set_clock_rates(victim, -9_900, -9_900);
        world.run_to(world.now() + 3 * S + phase * 420 * MS);
        let since = world.now();
        isolate(&mut world, victim, others);
        until_dead_with_late_writes(&mut world, victim);
        world.power_off(victim);
        reach(&mut world, "activated without the victim", |world| world.all_in(others.iter().copied().collect()));
        assert_eq!(resets(&world, "watchdog"), 1, "the watchdog did not fire");
        let took = world.now() - since;
        // The coordinator's clock may be 1 % fast.
        let lease = LEASE - LEASE / 100;
        assert!(took + LAST_SIGN_AGE >= lease && took <= lease + 2 * S, "activated after {} ms", took / MS);
        check_recovery(world);
    }
}

/// W3: a hanging agent does not feed the watchdog, but its kernel keeps writing until the machine is reset.
pub(super) fn w3_watchdog_resets_hanging_agent() {
    let (mut world, order) = all_watched(3);
    let (victim, others) = (order[2], &order[..2]);
    world.pause(victim, true);
    let written = world.counters.writes_taken;
    reach(&mut world, "reset", |world| !world.is_on(victim));
    assert!(world.counters.writes_taken > written, "the kernel did not write in the meantime");
    assert_eq!(resets(&world, "watchdog"), 1);
    reach(&mut world, "activated without the victim", |world| world.all_in(others.iter().copied().collect()));
    check_recovery(world);
}

/// W4: the next coordinator inherits the victim, and the previous coordinator becomes a second victim.
pub(super) fn w4_next_coordinator_awaits_both_leases() {
    let (mut world, order) = all_watched(3);
    let (leader, heir, victim) = (order[0], order[1], order[2]);
    let since = world.now();
    [leader, victim].iter().for_each(|node| world.keep_off(*node));
    isolate(&mut world, victim, &[leader, heir]);
    reach(&mut world, "announced", |world| announced(world) == 1);
    world.run_to(world.now() + 3 * S);
    world.pause(leader, true);
    reach(&mut world, "the next coordinator activated a view alone", |world| world.all_in(NodeSet::of(heir)));
    assert!(world.now() - since >= LEASE + 2 * S, "view activated before the previous coordinator's lease expired");
    assert_eq!(resets(&world, "watchdog"), 2);
    check_recovery(world);
}

/// W5: the qdisk hangs for all nodes when the eviction is committed. The victim cannot be told, so it must not be
/// considered dead, however long it takes.
pub(super) fn w5_no_activation_without_announcement() {
    let (mut world, order) = all_watched(3);
    let (leader, others) = (order[0], &order[..2]);
    let victim = order[2];
    isolate(&mut world, victim, others);
    reach(&mut world, "committed without the victim", |world| {
        world.view_of(leader).is_some_and(|(view, phase)| phase == Phase::Committed && !view.members.contains(victim))
    });
    let active = world.checker.active().count();
    others.iter().for_each(|other| {
        world.hang_qdisk(*other, world.now() + 100 * S);
        // Without the qdisk and without the victim they would reset too.
        world.keep_off(*other);
    });
    world.run_to(world.now() + 40 * S);
    holds(&world);
    assert_eq!(announced(&world), 0, "announced on a hung disk");
    assert_eq!(world.checker.active().count(), active, "activated without an announcement");
    check_recovery(world);
}

/// W6: the reply that lets a joiner open its gate is delayed until the joiner has been evicted and its lease has
/// expired.
pub(super) fn w6_late_join_answer_opens_no_gate() {
    let mut world = watched(3, &[1, 2]);
    let order = settled(&mut world, set(&[1, 2]));
    let (leader, joiner) = (order[0], node(3));
    world.power_on(joiner, 0);
    world.pause_before(leader, |action| matches!(action, Action::Send { message: Message::JoinAnswer { .. }, .. }));
    reach(&mut world, "about to reply", |world| world.is_paused(leader));
    world.delay_frames(25 * S);
    world.resume(leader);
    world.run_to(world.now() + MS);
    world.delay_frames(500);
    isolate(&mut world, joiner, &order);
    reach(&mut world, "activated without the joiner", |world| world.all_in(set(&[1, 2])));
    world.run_to(world.now() + 12 * S);
    assert!(world.is_on(joiner) && !world.gate_open(joiner), "the gate of an evicted joiner is open");
    holds(&world);
    check_recovery(world);
}

/// W7: the next incarnation of the victim is heard, with a closed gate, so the writes of the old one have ended.
pub(super) fn w7_rebooted_victim_is_not_awaited() {
    let (mut world, order) = all_watched(3);
    let since = world.now();
    world.power_off(order[2]);
    world.power_on(order[2], 300 * MS);
    reach(&mut world, "all are members again", |world| world.all_in(set(&[1, 2, 3])) && world.now() > since + S);
    assert!(world.now() < since + LEASE - 2 * S, "the activation waited for the lease to expire");
    check_recovery(world);
}

/// W8: the qdisk is lost, but every node's lease is renewed by the heartbeats of all others.
pub(super) fn w8_qdisk_lost_by_all_resets_no_node() {
    let (mut world, order) = all_watched(3);
    order.iter().for_each(|node| world.hang_qdisk(*node, world.now() + 100 * S));
    world.run_to(world.now() + 90 * S);
    assert!(world.counters.self_fences.is_empty(), "a node was reset: {:?}", world.counters.self_fences);
    assert!(order.iter().all(|node| world.gate_open(*node)));
    check_recovery(world);
}

/// W9: the cluster cannot know whether the missing node is running.
pub(super) fn w9_cold_start_awaits_missing_node() {
    let mut world = watched(3, &[1, 2]);
    reach(&mut world, "two nodes are members", |world| world.all_in(set(&[1, 2])));
    assert!(world.now() >= LEASE, "the gates opened after {} ms", world.now() / MS);
    check_recovery(world);
}

/// W10: a path leads to another disk of this cluster. That disk works, but an eviction would not be announced there.
pub(super) fn w10_foreign_qdisk_renews_no_node() {
    let (mut world, order) = all_watched(3);
    let (victim, others) = (order[2], &order[..2]);
    world.make_other_qdisk(Strange::OtherUuid, 0x77);
    world.redirect_qdisk(victim, true);
    world.cut(&[victim], others, true);
    reach(&mut world, "activated without the victim", |world| world.all_in(others.iter().copied().collect()));
    assert_eq!(resets(&world, "watchdog"), 1);
    check_recovery(world);
}

/// W11: the disk is formatted again, adopted while all nodes are connected, and serves as before.
pub(super) fn w11_adopted_disk_takes_announcements() {
    let (mut world, order) = all_watched(3);
    world.new_qdisk(0x77);
    reach(&mut world, "adopted", |world| {
        world.all_in(set(&[1, 2, 3])) && led_by(world, node(1)).is_some_and(|view| view.qdisk_uuid == 0x77)
    });
    assert!(world.counters.self_fences.is_empty(), "a node was reset");
    let (leader, victim) = (led_by(&world, node(1)).unwrap().coordinator().unwrap(), order[2]);
    let victim = if victim == leader { order[0] } else { victim };
    let others: Vec<NodeId> = order.iter().copied().filter(|node| *node != victim).collect();
    isolate(&mut world, victim, &others);
    reach(&mut world, "activated without the victim", |world| world.all_in(others.iter().copied().collect()));
    assert_eq!(resets(&world, "watchdog"), 1);
    check_recovery(world);
}

/// W12: the victim's lease was renewed by heartbeats alone for longer than a lease, without the qdisk. Its slot is old,
/// but its last frame is not.
pub(super) fn w12_heartbeats_extend_the_lease() {
    let (mut world, order) = all_watched(3);
    let (victim, others) = (order[2], &order[..2]);
    world.hang_qdisk(victim, world.now() + 300 * S);
    world.run_to(world.now() + 16 * S);
    assert!(world.gate_open(victim), "the gate closed although all nodes were heard");
    let since = world.now();
    isolate(&mut world, victim, others);
    until_dead_with_late_writes(&mut world, victim);
    reach(&mut world, "activated without the victim", |world| world.all_in(others.iter().copied().collect()));
    assert!(world.now() - since + LAST_SIGN_AGE >= LEASE, "activated after {} ms", (world.now() - since) / MS);
    check_recovery(world);
}

/// W13: a read of the qdisk that shows no announcement returns almost five seconds later. It is evidence only for the
/// time at which its cycle began.
pub(super) fn w13_slow_read_renews_from_its_start() {
    for phase in 0..40 {
        let (mut world, order) = all_watched(3);
        let (victim, others) = (order[2], &order[..2]);
        world.run_to(world.now() + S + phase % 5 * 500 * MS);
        world.pause_before(victim, |action| matches!(action, Action::QdiskRead { .. }));
        reach(&mut world, "about to read", |world| world.is_paused(victim));
        world.resume(victim);
        // The read has been issued and is in flight.
        world.run_to(world.now() + (1 + phase / 5) * MS / 2);
        let until = world.now() + 4_900 * MS;
        world.cut(&[victim], others, true);
        world.hang_qdisk(victim, until);
        world.run_to(until - MS);
        isolate_after(&mut world, victim, until);
        until_dead_with_late_writes(&mut world, victim);
        reach(&mut world, "activated without the victim", |world| world.all_in(others.iter().copied().collect()));
        check_recovery(world);
    }
}

/// Commands in flight return at `until`; later ones hang.
fn isolate_after(world: &mut World, victim: NodeId, until: Micros) {
    world.run_to(until + MS / 10);
    world.hang_qdisk(victim, until + 300 * S);
}

/// W14: a coordinator that has just booted sees slots for the first time, which may have been written a moment ago.
pub(super) fn w14_first_read_of_a_slot_does_not_date_it() {
    let (mut world, order) = all_watched(3);
    let (victim, others) = (order[2], &order[..2]);
    isolate(&mut world, victim, others);
    others.iter().for_each(|other| world.power_off(*other));
    world.power_on(others[0], 0);
    reach(&mut world, "reset by its watchdog", |world| !world.is_on(victim));
    assert_eq!(resets(&world, "watchdog"), 1);
    reach(&mut world, "activated without them", |world| world.all_in(NodeSet::of(others[0])));
    check_recovery(world);
}

/// W15: a view without the qdisk admitted a node. All nodes that knew that view rebooted, and the qdisk does not
/// contain it. Their next view has to exclude a node that they have never heard of. Fencing by reservations would
/// reveal it by its key.
pub(super) fn w15_cold_quorum_awaits_unknown_members() {
    let mut world = watched(3, &[2, 3]);
    let forgetful = [node(2), node(3)];
    reach(&mut world, "two nodes are members", |world| world.all_in(set(&[2, 3])));
    let joiner = node(1);
    // The node has an incarnation, but does not claim the qdisk for itself.
    world.cut(&[joiner], &forgetful, true);
    world.fail_heuristics(joiner);
    world.power_on(joiner, 0);
    world.run_to(world.now() + 3 * S);
    [1, 2, 3].iter().for_each(|id| world.hang_qdisk(node(*id), world.now() + 300 * S));
    world.cut(&[joiner], &forgetful, false);
    reach(&mut world, "all are members, without the qdisk", |world| world.all_in(set(&[1, 2, 3])));
    world.cut(&[joiner], &forgetful, true);
    forgetful.iter().for_each(|node| {
        world.power_off(*node);
        world.hang_qdisk(*node, 0);
        world.power_on(*node, 0);
    });
    reach(&mut world, "reset by its watchdog", |world| !world.is_on(joiner));
    reach(&mut world, "two nodes are members again", |world| world.all_in(set(&[2, 3])));
    check_recovery(world);
}

/// Operator request: an operator confirms that a machine is off. The others must not wait for its watchdog.
pub(super) fn h4_watchdog_of_confirmed_node_is_not_awaited() {
    let (mut world, order) = all_watched(3);
    let (leader, victim) = (order[0], order[2]);
    let rest = order[..2].iter().copied().collect();
    world.power_off(victim);
    world.confirm_off(leader, victim);
    let since = world.now();
    reach(&mut world, "evicted", |world| led_by(world, leader).is_some_and(|view| !view.members.contains(victim)));
    // A confirmation from before the view evicted the machine does not count, and the machine's commands in flight
    // must end first.
    world.run_to(since + LANDS_WITHIN + S);
    assert!(!world.all_in(rest), "the activation did not wait for the watchdog");
    world.confirm_off(leader, victim);
    world.run_to(world.now() + S);
    assert!(
        world.all_in(rest),
        "still waiting for the watchdog although an operator confirmed that the machine is off"
    );
    assert!(world.now() < since + LEASE - S, "the confirmation came no earlier than the watchdog");
    check_recovery(world);
}

/// Operator request: a confirmation applies to the incarnation that was off at that time, not to a later one.
pub(super) fn h5_confirmation_excludes_later_incarnations() {
    let (mut world, order) = all_watched(3);
    let (leader, victim) = (order[0], order[2]);
    let rest = order[..2].iter().copied().collect();
    world.power_off(victim);
    reach(&mut world, "evicted", |world| led_by(world, leader).is_some_and(|view| !view.members.contains(victim)));
    world.run_to(world.now() + LANDS_WITHIN);
    world.confirm_off(leader, victim);
    reach(&mut world, "activated without the victim", |world| world.all_in(rest));
    world.power_on(victim, 0);
    reach(&mut world, "all are members", |world| world.all_in((1..=3).map(node).collect()));
    isolate(&mut world, victim, &order[..2]);
    world.run_to(world.now() + 8 * S);
    assert!(!world.all_in(rest), "the confirmation for an earlier incarnation was applied to a later one");
    reach(&mut world, "activated without the victim", |world| world.all_in(rest));
    check_recovery(world);
}

/// Operator request: the promises in a node's damaged slot are lost, and an operator allows the slot to be replaced.
/// The node is running, and the operator has not confirmed that its machine is off.
pub(super) fn h6_replaced_slot_confirms_no_fence() {
    let all: NodeSet = (1..=5).map(node).collect();
    let (mut world, _) = all_watched(5);
    all.iter().for_each(|node| world.power_off(node));
    world.run_to(world.now() + S);
    world.rot_slot(node(4));
    let on = all.without(NodeSet::of(node(5)));
    on.iter().for_each(|node| world.power_on(node, 0));
    world.run_to(world.now() + 20 * S);
    assert!(!world.all_in(on), "a view was activated although node 4's promises are unknown");
    world.confirm_off(node(1), node(4));
    // Only node 1 has the operator's word, so it has to be the one that evicts.
    let leader = settled(&mut world, on)[0];
    if set(&[2, 3]).contains(leader) {
        world.power_off(leader);
        world.power_on(leader, 20 * S);
        world.run_to(world.now() + 21 * S);
        assert_eq!(settled(&mut world, on)[0], node(1));
    }
    world.run_to(world.now() + 5 * S);
    isolate(&mut world, node(4), &[node(1), node(2), node(3)]);
    world.run_to(world.now() + 8 * S);
    let rest = on.without(NodeSet::of(node(4)));
    assert!(!world.all_in(rest), "the activation did not wait for the watchdog");
    reach(&mut world, "activated without the node", |world| world.all_in(rest));
    check_recovery(world);
}
