//! Targets that lose registrations, or seem to: which nodes must register again, on which disks, and which must not.

use super::*;

/// Write Exclusive: only the holder may write.
pub(super) const WRITE_EXCLUSIVE: u8 = 1;

/// A cluster on targets that lose their state without power. Returns the coordinator first, then the other nodes.
fn on_forgetful_targets(nodes: u8, disks: u8, qdisk: bool) -> (World, Vec<NodeId>) {
    let trace = std::env::var_os("SIM_TRACE").is_some();
    let calm = Options::calm(nodes, qdisk);
    let mut world = World::new(Options { target_persists: false, data_disks: disks, trace, ..calm });
    let all: NodeSet = (1..=nodes).map(node).collect();
    reach(&mut world, "all are members", |world| world.all_in(all));
    let leader = led_by(&world, node(1)).unwrap().coordinator().unwrap();
    let order = [leader].into_iter().chain(all.without(NodeSet::of(leader)).iter()).collect();
    (world, order)
}

/// Whether the node knows a view that tells it to register again on this data disk.
fn is_ordered(world: &World, node: NodeId, disk: u8) -> bool {
    led_by(world, node).is_some_and(|view| view.reregister.contains(node) && view.cleared_disks.contains(disk.into()))
}

/// Whether this incarnation is registered on every data disk, as far as the node knows.
fn is_registered(world: &World, node: NodeId) -> bool {
    world.status_of(node).is_some_and(|status| status.flags.contains(NodeFlags::REGISTERED))
}

/// F19: the coordinator reads the keys before a member registers, and learns of that registration before the reply
/// arrives. The reply lacks the key, but nothing is lost, so no node may be told to register again.
pub(super) fn f19_old_key_list_is_no_lost_registration() {
    let mut world = World::new(Options { trace: true, ..Options::calm(2, false) });
    let (leader, member) = (node(1), node(2));
    // The node boots first and stays the coordinator.
    world.keep_off(member);
    reach(&mut world, "booted", |world| world.is_on(leader));
    world.power_on(member, 400 * MS);
    stop(&mut world, leader, |action| matches!(action, Action::Send { message: Message::Accept { .. }, .. }));
    // The member's acceptance is delayed, so the next audit begins before the view is committed.
    world.pause(member, false);
    world.hold_answer(leader, |command| matches!(command, PrCommand::ReadKeys));
    reach(&mut world, "the keys are read, the reply is in flight", |world| world.holds_some(leader));
    world.resume(member);
    reach(&mut world, "the member registered", |world| is_registered(world, member));
    world.run_to(world.now() + 100 * MS);
    world.release_held(leader);
    world.run_to(world.now() + 3 * S);
    let orders = world.story().iter().filter(|line| line.contains("OrderedToRegister")).count();
    assert_eq!(orders, 0, "a node is told to register again although nothing was lost");
    check_recovery(world);
}

/// F20: one disk lost its registrations, and a member that cannot reach it keeps the re-registration order pending. A
/// node joins, then another disk loses its registrations. The order must not include the new node for both disks: it is
/// evicted next, and on the first disk its key was never lost, so it must not register there again.
pub(super) fn f20_open_order_is_not_extended_to_other_disks() {
    let mut world = World::new(Options {
        target_persists: false,
        data_disks: 2,
        trace: std::env::var_os("SIM_TRACE").is_some(),
        ..Options::calm(3, true)
    });
    let joiner = node(3);
    world.keep_off(joiner);
    reach(&mut world, "two members", |world| world.all_in(set(&[1, 2])));
    let leader = led_by(&world, node(1)).unwrap().coordinator().unwrap();
    let member = if leader == node(1) { node(2) } else { node(1) };
    world.hang_disk(member, 0, world.now() + 60 * S);
    world.reset_target(0);
    reach(&mut world, "the member must register again", |world| is_ordered(world, member, 0));
    world.power_on(joiner, 0);
    reach(&mut world, "all are members", |world| world.all_in(set(&[1, 2, 3])));
    assert!(is_ordered(&world, member, 0), "the order is already closed");
    // The new node sees the first disk again only after its eviction.
    let until = world.now() + 4 * S;
    world.hang_disk(joiner, 0, until);
    world.reset_target(1);
    world.run_to(world.now() + 1200 * MS);
    let evicted = world.key_of(joiner);
    world.cut(&[joiner], &[leader, member], true);
    world.hang_qdisk(joiner, world.now() + 30 * S);
    world.hang_disk(joiner, 1, world.now() + 30 * S);
    reach(&mut world, "fenced on the first disk", |world| !world.keys(0).contains(&evicted));
    assert!(world.now() < until, "the evicted node can see the disk already");
    world.run_to(until + S);
    holds(&world);
    assert_eq!(world.counters.self_fences.get("key gone"), Some(&1), "the node continues without its key");
    check_recovery(world);
}

/// F21: a member has registered again as ordered, and the target loses the registration once more. The member must stop
/// reporting its key, or it would be evicted because the key is missing.
pub(super) fn f21_key_lost_again_is_not_reported() {
    let (mut world, order) = on_forgetful_targets(2, 1, true);
    let (leader, member) = (order[0], order[1]);
    // Without the coordinator's own registration the order stays open.
    world.hold(leader, register);
    world.reset_target(0);
    reach(&mut world, "the coordinator's REGISTER in flight", |world| world.holds_some(leader));
    reach(&mut world, "the member registered", |world| is_registered(world, member));
    world.reset_target(0);
    reach(&mut world, "the member sees that its key is gone", |world| {
        world.status_of(member).is_some_and(|status| status.disks[0].key_count == 0)
    });
    let under = led_by(&world, member).unwrap().id;
    world.pause_before(
        member,
        move |action| matches!(action, Action::Send { message: Message::Registered { id, .. }, .. } if *id == under),
    );
    world.run_to(world.now() + S);
    assert!(!world.is_paused(member), "the member reports a key that the target has lost");
    world.release_held(leader);
    check_recovery(world);
}

/// F21: an outside initiator holds a reservation of another type. A node that has registered tries to reserve, and
/// reads the cause of the conflict. It must not try again in a busy loop.
pub(super) fn f21_foreign_reservation_causes_no_busy_loop() {
    let mut world = world(2, &[1]);
    world.reserve_from_outside_initiator(0, WRITE_EXCLUSIVE);
    reach(&mut world, "registered", |world| world.keys(0).contains(&world.key_of(node(1))));
    world.run_to(world.now() + 100 * MS);
    check_no_busy_loop(&mut world);
    check_recovery(world);
}

/// F22: a coordinator with an open order for one disk pauses, is evicted, and is fenced on both disks. Then both
/// targets lose their state, and the nodes that evicted it reboot and accept a view based on the old coordinator's own,
/// including the order. In that order the first disk is new, and the evicted node must not register there: no node in
/// this view knows whether it was evicted.
pub(super) fn f22_possibly_evicted_node_does_not_register() {
    let (mut world, order) = on_forgetful_targets(3, 2, false);
    let (evicted, others) = (order[0], &order[1..]);
    world.pause_before(evicted, activates(evicted));
    world.reset_target(1);
    reach(&mut world, "registered again, but not active", |world| world.is_paused(evicted));
    assert!(is_ordered(&world, evicted, 1), "the order is already closed");
    reach(&mut world, "activated without it", |world| world.all_in(others.iter().copied().collect()));
    others.iter().for_each(|node| world.power_off(*node));
    (0..2).for_each(|disk| world.reset_target(disk));
    others.iter().for_each(|node| world.power_on(*node, 0));
    world.resume(evicted);
    stop(&mut world, evicted, move |action| {
        matches!(action, Action::Send { message: Message::Accept { proposal, .. }, .. }
            if proposal.view.forgotten.contains(evicted) && proposal.view.members.count() == 3)
    });
    // The new keys of the others would reveal the eviction at once.
    world.hang_disk(evicted, 0, world.now() + 2 * S);
    world.hang_disk(evicted, 1, world.now() + 4 * S);
    reach(&mut world, "the order is in the view, but void", |world| {
        led_by(world, evicted).is_some_and(|view| view.forgotten.contains(evicted) && view.reregister.contains(evicted))
    });
    world.run_to(world.now() + 5 * S);
    check_recovery(world);
}

/// A member is ordered to register again, but cannot reach the disk before `until`. The nodes that gave the order
/// reboot and lose their state; they will form a view that cannot rule out an earlier eviction of the member. Returns
/// these nodes, and the member.
fn ordered_by_the_forgetful(world: &mut World, order: &[NodeId], until: u64) -> (Vec<NodeId>, NodeId) {
    let (others, member) = (order[..2].to_vec(), order[2]);
    world.hang_disk(member, 0, until);
    world.reset_target(0);
    reach(world, "ordered to register again", |world| is_ordered(world, member, 0));
    others.iter().for_each(|node| world.power_off(*node));
    world.reset_target(0);
    // Wait until the member notices that its disk is unreachable, or it would become the coordinator.
    world.run_to(world.now() + 6 * S);
    others.iter().for_each(|node| world.power_on(*node, 0));
    (others, member)
}

/// F22: such an order is void. The member's key is missing, which may equally be the result of a fence, so it must not
/// register again.
pub(super) fn f22_order_of_forgotten_view_is_void() {
    let (mut world, order) = on_forgetful_targets(3, 1, false);
    let until = world.now() + 8 * S;
    let (others, member) = ordered_by_the_forgetful(&mut world, &order, until);
    others.iter().for_each(|node| world.hold(*node, register));
    // The next view follows at once and evicts the member, which must not learn of it.
    others.iter().for_each(|node| {
        world.pause_before(*node, move |action| {
            matches!(action, Action::Send { message: Message::Accept { proposal, .. }, .. }
                if proposal.view.victims.contains(member))
        });
    });
    reach(&mut world, "a view that cannot rule out an earlier eviction", |world| {
        led_by(world, member).is_some_and(|view| view.forgotten.contains(member) && view.reregister.contains(member))
    });
    assert!(world.now() < until, "the member can see the disk already");
    world.cut(&[member], &others, true);
    others.iter().for_each(|node| world.resume(*node));
    let who = world.key_of(member);
    world.pause_before(
        member,
        move |action| matches!(action, Action::Pr { command: PrCommand::Register { key, .. }, .. } if *key == who),
    );
    world.run_to(until + 500 * MS);
    assert!(!world.is_paused(member), "the member registers on a void order");
    others.iter().for_each(|node| world.release_held(*node));
    world.run_to(world.now() + 2 * S);
    assert_eq!(world.counters.self_fences.get("key gone"), Some(&1), "the member continues without a key");
    check_recovery(world);
}

/// F22: no view may be activated with such a member, whose gate is open although its key will not return.
pub(super) fn f22_no_activation_with_open_gate_without_key() {
    let (mut world, order) = on_forgetful_targets(3, 1, false);
    let until = world.now() + 60 * S;
    let (others, member) = ordered_by_the_forgetful(&mut world, &order, until);
    let with = |world: &World| world.view_of(others[0]).filter(|(view, _)| view.forgotten.contains(member));
    reach(&mut world, "a view that cannot rule out an earlier eviction", |world| with(world).is_some());
    reach(&mut world, "active, or superseded by a view without the member", |world| {
        with(world).is_none_or(|(_, phase)| phase == Phase::Active)
    });
    assert!(with(&world).is_none(), "a view is activated with a member whose key is gone");
    check_recovery(world);
}

/// F26: one member reported that it has registered again, and another one cannot reach the disk. Each report must be
/// answered once, and not repeatedly at network speed until the last member has reported.
pub(super) fn f26_report_is_answered_once() {
    let (mut world, order) = on_forgetful_targets(3, 1, true);
    world.hang_disk(order[2], 0, world.now() + 20 * S);
    world.reset_target(0);
    reach(&mut world, "ordered to register again", |world| is_ordered(world, order[1], 0));
    world.run_to(world.now() + 15 * S);
    check_recovery(world);
}

/// The wait for queued writes on LIO.
const DRAIN: u64 = quorate::config::defaults::QUEUED_WRITES_MS as u64 * MS;

/// A power cut of all machines on LIO, whose initiators return with new session names. The removal of the earlier
/// incarnations' keys must not leave only the reservation holder with write access, since no node could then fence the
/// holder.
pub(super) fn f50_all_nodes_write_and_fence_after_power_cut() {
    let options = Options { personality: Personality::Lio, ..Options::calm(5, true) };
    let mut world = World::new(Options { trace: std::env::var_os("SIM_TRACE").is_some(), ..options });
    let all = set(&[1, 2, 3, 4, 5]);
    reach(&mut world, "all are members", |world| world.all_in(all));
    for _ in 0..3 {
        all.iter().for_each(|node| world.power_off(node));
        all.iter().for_each(|node| world.power_on(node, u64::from(node.get()) * 100 * MS));
        let begun = world.now();
        world.run_to(begun + S);
        reach(&mut world, "all are members after the power cut", |world| world.all_in(all));
        assert!(
            world.now() - begun < 5 * S + DRAIN,
            "all nodes took {} ms to become members",
            (world.now() - begun) / MS
        );
        let holder = all.iter().find(|node| world.holder(0) == Some(world.key_of(*node))).unwrap();
        world.power_off(holder);
        let begun = world.now();
        reach(&mut world, "activated without the holder", |world| world.all_in(all.without(NodeSet::of(holder))));
        assert!(world.now() - begun < 3 * S + DRAIN, "activated after {} ms", (world.now() - begun) / MS);
        world.power_on(holder, 0);
        reach(&mut world, "the holder is a member again", |world| world.all_in(all));
    }
    let renewed = world.counters.registrations_renewed;
    assert!(renewed <= 3 * 2, "{renewed} renewals, but only a coordinator may register beside its earlier key");
    assert_eq!(world.counters.self_fences.values().sum::<u64>(), 0, "a node had to reset");
    check_recovery(world);
}

/// The next coordinator removes its own earlier key before that of the reservation holder, on one disk or on both.
pub(super) fn f50_earlier_keys_are_removed_in_any_order() {
    for data_disks in [1, 2] {
        let options = Options { personality: Personality::Lio, data_disks, ..Options::calm(2, true) };
        let mut world = World::new(Options { trace: std::env::var_os("SIM_TRACE").is_some(), ..options });
        let all = set(&[1, 2]);
        let reserved = std::cell::Cell::new(0);
        world.hold(node(1), move |command| {
            let reserves = matches!(command, PrCommand::Reserve { .. });
            reserves && reserved.replace(reserved.get() + 1) == data_disks - 1
        });
        reach(&mut world, "all reserved", |world| {
            (0..usize::from(data_disks)).all(|disk| world.holder(disk).is_some())
        });
        world.release_held(node(1));
        reach(&mut world, "all are members", |world| world.all_in(all));
        assert!((0..usize::from(data_disks)).any(|disk| world.holder(disk) == Some(world.key_of(node(2)))));
        all.iter().for_each(|node| world.power_off(node));
        all.iter().for_each(|node| world.power_on(node, 0));
        let begun = world.now();
        world.run_to(begun + S);
        reach(&mut world, "all are members after the power cut", |world| world.all_in(all));
        assert!(
            world.now() - begun < 8 * S + DRAIN,
            "all nodes took {} ms to become members",
            (world.now() - begun) / MS
        );
        check_recovery(world);
    }
}

/// Only the reservation holder returns. LIO does not let it fence its own earlier key, and the status says what is
/// needed.
pub(super) fn f50_lone_holder_waits_for_another_node() {
    let options = Options { personality: Personality::Lio, ..Options::calm(2, true) };
    let mut world = World::new(Options { trace: std::env::var_os("SIM_TRACE").is_some(), ..options });
    let all = set(&[1, 2]);
    reach(&mut world, "all are members", |world| world.all_in(all));
    let holder = all.iter().find(|node| world.holder(0) == Some(world.key_of(*node))).unwrap();
    all.iter().for_each(|node| world.power_off(node));
    world.power_on(holder, 0);
    for _ in 0..60 {
        world.run_to(world.now() + S);
        assert!(
            world.status_of(holder).is_none_or(|status| status.gate_open.is_none()),
            "the gate is open, but writes would be refused"
        );
    }
    assert_eq!(world.status_of(holder).unwrap().waiting_for, quorate::cluster::status::Waiting::EarlierKey { disk: 0 });
    all.iter().filter(|node| *node != holder).for_each(|node| world.power_on(node, 0));
    reach(&mut world, "all are members after the power cut", |world| world.all_in(all));
    check_recovery(world);
}

/// As in F50, but the coordinator that registered alongside the key of its earlier incarnation leaves the fence to
/// another node, which removes that earlier key. The new registration loses write access with it, so the node must
/// remove it and register again.
///
/// F51: The same for a coordinator that registers beside the key of its earlier incarnation, and leaves the fence to
/// another node.
pub(super) fn f51_registration_without_access_is_renewed() {
    let options = Options { personality: Personality::Lio, ..Options::calm(3, true) };
    let mut world = World::new(Options { trace: std::env::var_os("SIM_TRACE").is_some(), ..options });
    let all = set(&[1, 2, 3]);
    reach(&mut world, "all are members", |world| world.all_in(all));
    let holder = all.iter().find(|node| world.holder(0) == Some(world.key_of(*node))).unwrap();
    all.iter().for_each(|node| world.power_off(node));
    let first = all.without(NodeSet::of(holder)).first().unwrap();
    world.hold(first, fences);
    all.iter().for_each(|node| world.power_on(node, 0));
    reach(&mut world, "the first coordinator has begun to fence", |world| world.holds_some(first));
    reach(&mut world, "its earlier key is gone", |world| world.keys(0).len() <= 3);
    world.release_held(first);
    reach(&mut world, "all are members after the power cut", |world| world.all_in(all));
    assert!(world.counters.registrations_renewed >= 2, "one for each node that has been coordinator");
    assert_eq!(world.counters.self_fences.values().sum::<u64>(), 0, "a node had to reset");
    check_recovery(world);
}

/// After a power cut of all nodes on LIO, an operator releases the reservation and another node takes it. Whichever key
/// had held it before, and whether or not sessions keep their names, no node may lose its access or reset.
///
/// F63: On LIO the release can cost a member its access. It would stay a member, although the shared LUN refuses its
/// slot and its data.
pub(super) fn f53_release_by_hand_costs_no_node_its_access() {
    for seed in 0..24 {
        let (new_session_at_boot, shares_lun, unreserved) = (seed % 2 == 0, seed / 2 % 2 == 0, seed / 4 % 2 == 0);
        let lio =
            Options { seed, new_session_at_boot, shares_lun, personality: Personality::Lio, ..Options::calm(2, true) };
        let ((mut world, ..), all) = (all_in(lio), set(&[1, 2]));
        let holder = |world: &World| all.iter().find(|id| world.holder(0) == Some(world.key_of(*id)));
        // Where sessions keep their names, the holder returns alone and replaces its own key.
        let first = holder(&world).filter(|_| !new_session_at_boot);
        all.iter().for_each(|id| world.power_off(id));
        if unreserved {
            world.release_reservation(0);
        }
        all.iter().for_each(|id| world.power_on(id, if first.is_none_or(|first| first == id) { 0 } else { 15 * S }));
        world.run_to(world.now() + S);
        reach(&mut world, "all are members after the power cut", |world| world.all_in(all));
        let before = holder(&world).unwrap();
        world.hold(before, |command| matches!(command, PrCommand::Reserve { .. }));
        world.release_reservation(0);
        reach(&mut world, "the other node holds the reservation", |world| holder(world).is_some_and(|id| id != before));
        world.release_held(before);
        world.run_to(world.now() + 5 * S);
        holds(&world);
        assert!(world.converged() && world.counters.self_fences.is_empty(), "{seed}: {:?}", world.counters.self_fences);
    }
}

/// A target that has restarted refuses a member's Confirm, and restores all keys before the member reads them.
pub(super) fn f3_key_that_is_restored_after_a_refusal_resets_no_node() {
    let (mut world, leader, others) = all_in(Options { target_persists: false, ..Options::calm(2, true) });
    let (state, member) = (world.target_state(0), others[0]);
    world.hold(member, |command| matches!(command, PrCommand::Confirm { .. }));
    reach(&mut world, "a Confirm is on its way", |world| world.holds_some(member));
    world.hold(leader, |_| true);
    world.reset_target(0);
    world.clear_attentions(member, 0);
    world.pause_before(member, |action| matches!(action, Action::Pr { command: PrCommand::ReadKeys, .. }));
    world.release_held(member);
    reach(&mut world, "the member is about to read the keys", |world| world.is_paused(member));
    world.restore_target(0, state);
    world.resume(member);
    world.release_held(leader);
    world.run_to(world.now() + 30 * S);
    assert!(world.counters.self_fences.is_empty(), "nodes were reset: {:?}", world.counters.self_fences);
    check_recovery(world);
}

/// A target lists no key for a moment, and then all of them again. Only a plain member has seen that.
pub(super) fn f3_keys_that_are_restored_reset_no_node() {
    let (mut world, leader, others) = all_in(Options { target_persists: false, ..Options::calm(2, true) });
    let state = world.target_state(0);
    world.hold(leader, |_| true);
    world.reset_target(0);
    reach(&mut world, "the member has read no key", |world| {
        world.status_of(others[0]).is_some_and(|status| status.disks[0].key_count == 0)
    });
    world.restore_target(0, state);
    world.release_held(leader);
    world.run_to(world.now() + 30 * S);
    assert!(world.counters.self_fences.is_empty(), "nodes were reset: {:?}", world.counters.self_fences);
    check_recovery(world);
}

/// F31: a node that had no key when the target lost them is not ordered to register again, since it could then take a
/// fence for that loss. Here it is a joiner.
pub(super) fn f31_joiner_that_lost_nothing_gets_no_order() {
    let (mut world, order) = on_forgetful_targets(2, 1, true);
    let (leader, joiner) = (order[0], order[1]);
    world.power_off(joiner);
    world.hold(joiner, register);
    world.power_on(joiner, 0);
    reach(&mut world, "the joiner's REGISTER is in flight", |world| world.holds_some(joiner));
    world.reset_target(0);
    reach(&mut world, "the order is given", |world| is_ordered(world, leader, 0));
    assert_eq!(led_by(&world, leader).unwrap().reregister, NodeSet::of(leader));
    world.release_held(joiner);
    check_recovery(world);
}

/// F31: the same for a coordinator that has just booted, beside a member that cannot reach the disk.
pub(super) fn f31_coordinator_that_lost_nothing_gets_no_order() {
    let (mut world, order) = on_forgetful_targets(2, 1, true);
    let (leader, member) = (order[0], order[1]);
    world.unplug_disk(member, 0, true);
    world.run_to(world.now() + S);
    world.power_off(leader);
    world.reset_target(0);
    world.power_on(leader, 0);
    reach(&mut world, "the order is given", |world| is_ordered(world, member, 0));
    assert_eq!(led_by(&world, member).unwrap().reregister, NodeSet::of(member));
    check_recovery(world);
}

/// A coordinator waits to follow its own order. The target restores its key, and a fence could remove that key.
pub(super) fn i5_restored_key_uses_the_order_up() {
    let options = Options { target_persists: false, timing: quorate::config::TIMING, ..Options::calm(2, true) };
    let (mut world, leader, others) = all_in(options);
    let (with_its_key, mut fenced) = (world.target_state(0), world.clone());
    fenced.power_off(leader);
    fenced.run_to(fenced.now() + 30 * S);
    world.reset_target(0);
    pause_at(&mut world, leader, proposes);
    world.cut(&[leader], &others, true);
    world.hang_qdisk(others[0], world.now() + 4 * S);
    world.resume(leader);
    world.run_to(world.now() + 1500 * MS);
    assert!(is_ordered(&world, leader, 0) && !is_ordered(&world, others[0], 0), "not reached: an unknown order");
    for (state, count) in [(with_its_key, 2), (fenced.target_state(0), 1)] {
        world.restore_target(0, state);
        reach(&mut world, "it reads the keys", |it| {
            it.status_of(leader).is_none_or(|it| it.disks[0].key_count == count)
        });
    }
    world.heal();
    check_recovery(world);
}

/// A member that does not know of the order yet would take the coordinator's new key for a sign of its own fence.
pub(super) fn i8_coordinator_registers_again_last() {
    let options = Options { target_persists: false, timing: quorate::config::TIMING, ..Options::calm(2, true) };
    let (mut world, leader, others) = all_in(options);
    world.reset_target(0);
    pause_at(&mut world, leader, proposes);
    world.cut(&[leader], &others, true);
    world.hang_qdisk(others[0], world.now() + 2 * S);
    world.resume(leader);
    world.run_to(world.now() + 1500 * MS);
    assert!(is_ordered(&world, leader, 0) && !is_ordered(&world, others[0], 0), "not reached: an unknown order");
    world.heal();
    world.run_to(world.now() + 5 * S);
    assert!(world.counters.self_fences.is_empty(), "nodes were reset: {:?}", world.counters.self_fences);
    check_recovery(world);
}
