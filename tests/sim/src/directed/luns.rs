//! The qdisk on the LUN of the data: a reservation that refuses slot writes, and keys that are registered before a view
//! admits their nodes.

use super::*;
use quorate::cluster::status::{Status, Waiting};
use quorate::disk::DiskError;

/// A cluster with one LUN for qdisk and data, whose nodes are all members.
fn shared(nodes: u8) -> World {
    let trace = std::env::var_os("SIM_TRACE").is_some();
    let mut world = World::new(Options { trace, shares_lun: true, ..Options::calm(nodes, true) });
    let all: Vec<u8> = (1..=nodes).collect();
    reach(&mut world, "all are members", |world| world.all_in(set(&all)));
    world
}

/// Switches off all nodes but one, waits until the survivor has fenced them, and switches it off too. Its key and its
/// reservation remain.
fn leave_stale_reservation(world: &mut World, survivor: NodeId, others: &[NodeId]) {
    others.iter().for_each(|other| world.power_off(*other));
    reach(world, "only the survivor is a member", |world| {
        world.all_in(NodeSet::of(survivor)) && world.keys(0) == [world.key_of(survivor)]
    });
    world.power_off(survivor);
}

/// Checks that no node was reset so far, and how many keys were registered before a view admitted their nodes.
fn check_early_keys(world: &World, early_keys: u64) {
    if (all_resets(world), world.counters.early_registers) != (0, early_keys) {
        print_trace(world);
        panic!("early keys {}, resets {:?}", world.counters.early_registers, world.counters.self_fences);
    }
}

fn all_resets(world: &World) -> u64 {
    world.counters.self_fences.values().sum()
}

/// The node's key was preempted, so the reservation refuses its slot writes. The current view admits it without its
/// slot, which it writes as a member.
pub(super) fn u1_node_with_refused_slot_is_admitted() {
    let mut world = shared(3);
    let late = node(3);
    world.power_off(late);
    reach(&mut world, "evicted", |world| world.all_in(set(&[1, 2])));
    let before = world.slot_on_disk(late).unwrap();
    world.hold(late, register);
    world.power_on(late, 0);
    reach(&mut world, "a member, its REGISTER in flight", |world| world.holds_some(late));
    world.run_to(world.now() + 2 * S);
    assert!(world.counters.slots_refused > 0, "no slot write was refused");
    assert!(world.counters.slots_refused <= 2, "the node keeps trying: {}", world.counters.slots_refused);
    assert_eq!(world.slot_on_disk(late).unwrap().sequence, before.sequence);
    world.release_held(late);
    reach(&mut world, "the slot is written", |world| {
        world.slot_on_disk(late).is_some_and(|slot| slot.incarnation > before.incarnation)
    });
    check_early_keys(&world, 0);
    check_recovery(world);
}

/// All nodes were down. The node that fenced the others does not return, and the first of the others has to register
/// without a view.
pub(super) fn u2_cold_start_with_stale_reservation() {
    let mut world = shared(3);
    leave_stale_reservation(&mut world, node(1), &[node(2), node(3)]);
    world.power_on(node(2), 0);
    world.power_on(node(3), 0);
    reach(&mut world, "2 and 3 in", |world| world.all_in(set(&[2, 3])));
    check_early_keys(&world, 1);
    world.power_on(node(1), 0);
    check_recovery(world);
}

/// A node whose only link to the current view is the qdisk must not register: its key would be preempted, and it would
/// reset and start again.
pub(super) fn u3_no_early_key_while_a_view_is_alive() {
    let mut world = shared(3);
    let lonely = node(3);
    world.power_off(lonely);
    reach(&mut world, "evicted", |world| world.all_in(set(&[1, 2])));
    world.cut(&[lonely], &[node(1), node(2)], true);
    world.power_on(lonely, 0);
    world.run_to(world.now() + 60 * S);
    holds(&world);
    assert!(world.counters.slots_refused > 0, "no slot write was refused");
    check_early_keys(&world, 0);
    check_recovery(world);
}

/// Two nodes that do not hear each other both register while there is no view. The key of one is preempted; it resets
/// once and then waits.
pub(super) fn u4_preempted_early_key_is_not_repeated() {
    let mut world = shared(3);
    leave_stale_reservation(&mut world, node(1), &[node(2), node(3)]);
    world.cut(&[node(2)], &[node(3)], true);
    world.power_on(node(2), 0);
    world.power_on(node(3), 0);
    reach(&mut world, "one of them is the only member", |world| {
        world.all_in(NodeSet::of(node(2))) || world.all_in(NodeSet::of(node(3)))
    });
    world.run_to(world.now() + 60 * S);
    holds(&world);
    assert!(all_resets(&world) <= 1, "the node keeps registering: {:?}", world.counters.self_fences);
    assert!(world.counters.early_registers <= 2, "{} keys registered early", world.counters.early_registers);
    check_recovery(world);
}

/// A view is committed but not yet activated when the key of a reachable node appears. That node must be admitted, not
/// evicted.
pub(super) fn u5_early_key_of_reachable_node_is_not_evicted() {
    let mut world = shared(3);
    leave_stale_reservation(&mut world, node(1), &[node(2), node(3)]);
    world.cut(&[node(2)], &[node(3)], true);
    // Node 3 decides to register first, but is paused before it does.
    world.pause_before(node(3), |action| matches!(action, Action::Pr { command, .. } if register(command)));
    world.pause_before(node(2), preempts);
    world.power_on(node(3), 0);
    world.power_on(node(2), 700 * MS);
    reach(&mut world, "3 about to register", |world| world.is_paused(node(3)));
    reach(&mut world, "2 about to fence", |world| world.is_paused(node(2)));
    world.cut(&[node(2)], &[node(3)], false);
    world.resume(node(3));
    reach(&mut world, "node 3's key is registered", |world| world.keys(0).contains(&world.key_of(node(3))));
    world.hold(node(2), |command| matches!(command, PrCommand::ReadKeys));
    world.resume(node(2));
    world.run_to(world.now() + 900 * MS);
    assert!(world.holds_some(node(2)), "node 2 has read the keys already");
    world.release_held(node(2));
    reach(&mut world, "both in", |world| world.all_in(set(&[2, 3])));
    check_early_keys(&world, 2);
    world.power_on(node(1), 0);
    check_recovery(world);
}

/// The key of a member is preempted, so its slot write is refused. It must then check its key, instead of continuing
/// without the qdisk.
pub(super) fn u6_member_with_refused_slot_checks_its_key() {
    let mut world = shared(3);
    let fenced = node(3);
    world.cut(&[fenced], &[node(1), node(2)], true);
    world.remove_key(fenced, 0);
    reach(&mut world, "reset", |world| all_resets(world) == 1);
    assert_eq!(world.counters.self_fences.get("key gone"), Some(&1), "{:?}", world.counters.self_fences);
    check_recovery(world);
}

/// Without a clock, only the slot determines the next incarnation. A node whose slot write is refused must wait, and
/// its status says why.
pub(super) fn u7_node_without_clock_waits_for_its_slot() {
    let trace = std::env::var_os("SIM_TRACE").is_some();
    let options = Options { trace, shares_lun: true, no_wall_clock: true, ..Options::calm(3, true) };
    let mut world = World::new(options);
    reach(&mut world, "all are members", |world| world.all_in(set(&[1, 2, 3])));
    let late = node(3);
    world.power_off(late);
    reach(&mut world, "evicted", |world| world.all_in(set(&[1, 2])));
    world.power_on(late, 0);
    world.run_to(world.now() + 30 * S);
    assert_eq!(world.status_of(late).map(|status| status.waiting_for), Some(Waiting::Clock));
    // It must not form a cluster of its own either when no other node is left.
    world.power_off(node(1));
    world.power_off(node(2));
    world.run_to(world.now() + 30 * S);
    holds(&world);
    check_early_keys(&world, 0);
}

/// A member's session is renewed between its REGISTER and the join answer: its key is listed for a nexus that is gone.
/// The refused writes to the quorum disk reveal this before any reply from the data disk does.
pub(super) fn u9_gate_stays_closed_while_writes_are_refused() {
    let trace = std::env::var_os("SIM_TRACE").is_some();
    let mut world = World::new(Options { trace, shares_lun: true, ..Options::calm(3, true) });
    let late = node(3);
    world.keep_off(late);
    reach(&mut world, "two in", |world| world.all_in(set(&[1, 2])));
    let leader = led_by(&world, node(1)).and_then(|view| view.coordinator()).unwrap();
    world.power_on(late, 0);
    world.pause_before(leader, |action| matches!(action, Action::Send { message: Message::JoinAnswer { .. }, .. }));
    reach(&mut world, "about to answer", |world| world.is_paused(leader));
    world.hold(late, |_| true);
    world.renew_session(0, late.index());
    let refused = |status: Status| status.qdisk.is_some_and(|qdisk| qdisk.error == Some(DiskError::Conflict));
    reach(&mut world, "refused", |world| world.status_of(late).is_some_and(refused));
    world.resume(leader);
    world.run_to(world.now() + 100 * MS);
    assert!(!world.gate_open(late));
    world.release_held(late);
    check_recovery(world);
}

/// Of two nodes that hear each other, the second waits for its turn even if the REGISTER of the first takes a while.
pub(super) fn u2_early_keys_are_registered_in_turn() {
    let mut world = shared(3);
    leave_stale_reservation(&mut world, node(1), &[node(2), node(3)]);
    for id in [node(2), node(3)] {
        world.hold(id, register);
        world.power_on(id, 0);
    }
    reach(&mut world, "a REGISTER is in flight", |world| world.counters.early_registers > 0);
    world.run_to(world.now() + world.options().timing.suspect_ms() * MS / 2);
    check_early_keys(&world, 1);
}

/// F68: the reservations of eight disks alternate between two nodes, and both come back with new sessions. A third
/// node stays off, and its key is the first or the last on each disk.
pub(super) fn f68_mixed_holders_cost_one_change_of_coordinator() {
    for (seed, (nodes, back)) in (1..=18).zip([(2, [1, 2]), (3, [2, 3]), (3, [1, 2])].into_iter().cycle()) {
        let trace = std::env::var_os("SIM_TRACE").is_some();
        let options = Options { seed, ..Options::calm(nodes, nodes > 2).on(Personality::Lio) };
        let (mut world, all) = (World::new(Options { data_disks: 8, trace, ..options }), (1..=nodes).map(node));
        reach(&mut world, "all are members", |world| world.all_in(all.clone().collect()));
        for disk in 0..8 {
            world.reserve_by_hand(node(back[disk % 2]), disk, quorate::scsi::TYPE_WERO);
        }
        all.for_each(|node| world.power_off(node));
        back.iter().for_each(|id| world.power_on(node(*id), S));
        let timeout = Micros::from(world.options().timing.fence_timeout_ms) * MS;
        let limit = 2 * timeout + 3 * world.options().longest_drain();
        let coordinators = std::cell::RefCell::new(Vec::new());
        let is_active = world.run_until(limit, |world| {
            let view = led_by(world, node(back[0])).filter(|view| view.members == set(&back));
            coordinators.borrow_mut().extend(view.and_then(|view| view.coordinator()));
            world.all_in(set(&back))
        });
        let mut coordinators = coordinators.into_inner();
        coordinators.dedup();
        assert!(is_active && coordinators.len() <= 2, "{back:?} of {nodes} take turns: {coordinators:?}");
        check_recovery(world);
    }
}

/// F68: in a second history, node 1 is refused on the first disk. So it must not fence its rival on the second.
pub(super) fn f68_first_disk_still_decides_a_race() {
    let (mut world, ..) = all_in(Options { data_disks: 2, ..Options::calm(2, true).on(Personality::Lio) });
    world.reserve_by_hand(node(1), 0, quorate::scsi::TYPE_WERO);
    world.reserve_by_hand(node(2), 1, quorate::scsi::TYPE_WERO);
    world.run_to(world.now() + 2 * S);
    world.power_off(node(1));
    world.cut(&[node(1)], &[node(2)], true);
    world.copy_qdisk();
    world.redirect_qdisk(node(1), true);
    let key = world.key_of(node(2));
    world.pause(node(2), false);
    world.power_on(node(1), S);
    reach(&mut world, "1 leads alone", |world| led_by(world, node(1)).is_some_and(|view| view.members == set(&[1])));
    assert!(!world.run_until(20 * S, |world| !world.keys(1).contains(&key)), "2 is fenced on the second disk only");
}
